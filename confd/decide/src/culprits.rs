//! Pure: Finds the routes for which a proxy rejects its file, and remembers them until they change. A certificate from
//! the folder or the store is suspected like a route, and so is an addition.
//!
//! A search first looks for a file that passes: without the routes that changed since the last good file, else without
//! any. It then admits those routes again, and halves each group that fails. One new bad route takes two checks. The
//! first file that passes decides the [`Form`]; if several routes are found, each is then tried in the milder forms.
//! `agent/unit/routes.rs` runs the checks, and `confd/templates/src/render/left_out.rs` renders the result.
//!
//! The search is needed because a check's message has no common format. It only checks, because reloading trial files
//! would interrupt the good routes.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;

use confd_templates::render::additions::SUSPECT;
use confd_templates::render::left_out::{CERTIFICATE, Fingerprints, Form, LeftOut};

/// 100 checks find at least four culprits among 10,000 routes. The routes that remain untested are left out of one file,
/// and the next search continues with them.
const CHECKS_MAX: usize = 100;

/// The routes of one resource.
#[derive(Debug, Default)]
pub(crate) struct Culprits {
    /// The routes of the last render.
    claimed: Arc<Fingerprints>,
    /// The routes of the last good file, and those that it left out; `None` before the first.
    good: Option<(Arc<Fingerprints>, LeftOut)>,
    /// The resource has changed since the last good file. If a route of that file fails now, the resource is the cause:
    /// a mistake in the template, or in its variables.
    is_edited: bool,
    known: BTreeMap<String, Culprit>,
    /// The routes with which a search blamed the template. That search is not repeated.
    hopeless: Option<Arc<Fingerprints>>,
    /// The wider routes that the last render left out, each with its culprit.
    wider: BTreeMap<String, String>,
    /// Log lines about new culprits.
    news: Vec<String>,
}

#[derive(Debug, Clone)]
struct Culprit {
    form: Form,
    /// The check's message; `None` for an untested route.
    reason: Option<String>,
    /// The version of the route that was rejected; `None` if it must be tested again.
    fingerprint: Option<u64>,
}

/// A search in progress. The caller checks [`Search::left_out`] and passes the result to [`Search::step`].
#[derive(Debug)]
pub(crate) struct Search {
    /// The known culprits that are not tested again.
    kept: LeftOut,
    /// The routes that the last good file serves as they are now, then the others. An earlier route wins a conflict.
    suspects: Vec<String>,
    /// The number of the former.
    unchanged: usize,
    /// Whether a proxy may be serving routes that this process does not know.
    has_unknown_file: bool,
    /// The remaining attempts to find a file that passes, the next one last: the first suspect to leave out, and how.
    /// Empty once a file has passed.
    attempts: Vec<(usize, Form)>,
    form: Form,
    /// The group that the current check admits.
    trying: Vec<String>,
    /// The groups that wait to be admitted, the next one last.
    waiting: Vec<Vec<String>>,
    /// Whether `trying` is known to fail together with the next group.
    fails_with_next: bool,
    /// The rejected routes, with the check's message.
    found: BTreeMap<String, (String, Form)>,
    /// The milder forms that remain to be checked, the current one last. Empty until all groups are decided.
    milder: Vec<(String, Form)>,
    checks: usize,
}

/// The end of a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The file passes without the routes that were found, if any.
    Passes,
    /// The routes are not the cause, or the check gave no result.
    Undecided,
    /// So many routes fail that the template is the likely cause. The old file serves them, so it must stay.
    Template,
}

impl Culprits {
    /// Takes in the routes of a render.
    pub(crate) fn rendered(&mut self, claimed: Fingerprints) {
        let has_omitted = self.known.values().any(|one| one.form != Form::Held);
        let before = self.known.len();
        self.known.retain(|name, _| claimed.contains_key(name));
        // A route may have failed only because it was wider than the omitted one that is gone.
        if self.known.len() < before && has_omitted {
            self.expire();
        }
        self.claimed = Arc::new(claimed);
    }

    /// Takes in the wider routes that a render left out.
    pub(crate) fn widened(&mut self, wider: BTreeMap<String, String>) {
        let new = wider
            .iter()
            .filter(|(name, _)| !self.wider.contains_key(*name));
        self.news
            .extend(new.map(|(name, cause)| describe(name, &wider_reason(cause))));
        self.wider = wider;
    }

    /// Records that the last render was accepted.
    pub(crate) fn accepted(&mut self) {
        self.good = Some((self.claimed.clone(), self.left_out()));
        self.hopeless = None;
        self.is_edited = false;
    }

    /// Records a new version of the resource.
    pub(crate) fn edited(&mut self) {
        self.is_edited = true;
        self.expire();
    }

    /// Has all culprits tested again, because the template or the proxy may have changed.
    pub(crate) fn expire(&mut self) {
        self.hopeless = None;
        for culprit in self.known.values_mut() {
            culprit.fingerprint = None;
        }
    }

    pub(crate) fn left_out(&self) -> LeftOut {
        let all = self.known.iter();
        all.map(|(name, one)| (name.clone(), one.form)).collect()
    }

    /// Why each route is left out.
    pub(crate) fn reasons(&self) -> BTreeMap<String, String> {
        let untested = "it arrived together with many rejected routes, and is tested next";
        let reason = |one: &Culprit| one.reason.as_deref().unwrap_or(untested).to_owned();
        let all = self.known.iter();
        all.map(|(name, one)| (name.clone(), reason(one))).collect()
    }

    pub(crate) fn take_news(&mut self) -> Vec<String> {
        mem::take(&mut self.news)
    }

    /// Whether a route that is left out should be tested again.
    pub(crate) fn is_retry_due(&self) -> bool {
        self.known.keys().any(|name| !self.stays_out(name))
    }

    fn stays_out(&self, name: &str) -> bool {
        let known = self.known.get(name);
        known.is_some_and(|one| one.fingerprint == self.claimed.get(name).copied())
    }

    /// Starts a search, unless there is no route to suspect. `is_rejected` says that the last render failed the check,
    /// and `is_serving` that the proxy may be running.
    pub(crate) fn search(&self, is_rejected: bool, is_serving: bool) -> Option<Search> {
        let is_unchanged = |name: &String| {
            self.good.as_ref().is_some_and(|(routes, left_out)| {
                routes.get(name) == self.claimed.get(name) && !left_out.contains_key(name)
            })
        };
        let names = self.claimed.keys().filter(|name| !self.stays_out(name));
        let (mut suspects, changed): (Vec<_>, Vec<_>) = names.cloned().partition(is_unchanged);
        let unchanged = suspects.len();
        suspects.extend(changed);
        let mut attempts = Vec::new();
        let forms_from = |first: usize| Form::ALL.into_iter().rev().map(move |form| (first, form));
        if unchanged > 0 && !self.is_edited {
            attempts.extend(forms_from(0));
        }
        if unchanged < suspects.len() {
            attempts.extend(forms_from(unchanged));
        }
        if attempts.is_empty() || self.hopeless.as_ref() == Some(&self.claimed) {
            return None;
        }
        if !is_rejected {
            attempts.push((suspects.len(), Form::Held));
        }
        let mut kept = self.left_out();
        kept.retain(|name, _| self.stays_out(name));
        Some(Search {
            kept,
            suspects,
            unchanged,
            has_unknown_file: is_serving && self.good.is_none(),
            attempts,
            form: Form::Held,
            trying: Vec::new(),
            waiting: Vec::new(),
            fails_with_next: false,
            found: BTreeMap::new(),
            milder: Vec::new(),
            checks: 0,
        })
    }

    /// Adopts the result of a search. Returns whether other routes are left out now.
    pub(crate) fn conclude(&mut self, search: Search, verdict: Verdict) -> bool {
        let before = self.left_out();
        if verdict != Verdict::Passes {
            self.hopeless = (verdict == Verdict::Template).then(|| self.claimed.clone());
            for (name, culprit) in &mut self.known {
                culprit.fingerprint = self.claimed.get(name).copied();
            }
            return false;
        }
        let old = mem::take(&mut self.known);
        let found = search.found.into_iter();
        let found = found.map(|(name, (reason, form))| (name, Some(reason), form));
        let untested = search.waiting.into_iter().flatten();
        for (name, reason, form) in found.chain(untested.map(|name| (name, None, search.form))) {
            let reported = old.get(&name).and_then(|one| one.reason.clone());
            // The agent reports an addition together with what takes its place.
            if let (Some(reason), None) = (&reason, &reported)
                && !name.starts_with(SUSPECT)
            {
                self.news.push(describe(&name, reason));
            }
            let culprit = Culprit {
                form,
                fingerprint: reason.as_ref().and(self.claimed.get(&name).copied()),
                reason: reason.or(reported),
            };
            self.known.insert(name, culprit);
        }
        let old = old.into_iter();
        self.known
            .extend(old.filter(|(name, _)| search.kept.contains_key(name)));
        self.left_out() != before
    }
}

/// The line for the log and the status.
pub(crate) fn describe(name: &str, reason: &str) -> String {
    match name.starts_with(CERTIFICATE) {
        true => format!("{name} is left out, because the proxy rejects it: {reason}"),
        false => format!("route {name} is left out, and the other routes are applied: {reason}"),
    }
}

/// Why a route is left out although the proxy accepts it.
pub(crate) fn wider_reason(cause: &str) -> String {
    format!("it would get the requests for {cause}, whose host or path the proxy rejects")
}

impl Search {
    /// The routes to leave out of the next check.
    pub(crate) fn left_out(&self) -> LeftOut {
        let (names, form): (Vec<&String>, _) = match self.attempts.last() {
            Some((first, form)) => (self.suspects[*first..].iter().collect(), *form),
            None => (self.waiting.iter().flatten().collect(), self.form),
        };
        let mut all = self.kept.clone();
        all.extend(names.into_iter().map(|name| (name.clone(), form)));
        all.extend(
            self.found
                .iter()
                .map(|(name, (_, form))| (name.clone(), *form)),
        );
        all.extend(self.milder.last().cloned());
        all
    }

    fn rejected_or_untested(&self) -> impl Iterator<Item = &String> {
        self.found.keys().chain(self.waiting.iter().flatten())
    }

    /// Takes in the result of a check. Returns `None` if another check must follow.
    pub(crate) fn step(&mut self, result: Result<(), String>) -> Option<Verdict> {
        self.checks += 1;
        if let Some((name, form)) = self.milder.pop() {
            if let (Ok(()), Some(found)) = (result, self.found.get_mut(&name)) {
                found.1 = form;
                self.milder.retain(|(other, _)| *other != name);
            }
            return self.verdict_unless_milder();
        }
        let next_fails = match (self.attempts.pop(), result) {
            (Some(_), Err(_)) => return self.attempts.is_empty().then_some(Verdict::Undecided),
            (Some((first, form)), Ok(())) => {
                self.attempts.clear();
                self.form = form;
                let group = self.suspects[first..].to_vec();
                self.waiting.extend((!group.is_empty()).then_some(group));
                true
            }
            (None, Ok(())) => self.fails_with_next,
            (None, Err(reason)) if self.trying.len() == 1 => {
                self.found
                    .insert(self.trying.remove(0), (reason, self.form));
                false
            }
            (None, Err(_)) => {
                self.waiting.push(mem::take(&mut self.trying));
                true
            }
        };
        let Some(mut group) = (self.checks < CHECKS_MAX)
            .then(|| self.waiting.pop())
            .flatten()
        else {
            // A single route has failed in the milder forms already.
            for name in self.found.keys().filter(|_| self.found.len() > 1) {
                let forms = Form::ALL.into_iter().rev().filter(|form| *form < self.form);
                self.milder.extend(forms.map(|form| (name.clone(), form)));
            }
            return self.verdict_unless_milder();
        };
        // A single route is always checked, so that a check which failed by chance blames no route.
        self.fails_with_next = next_fails && group.len() > 1;
        if self.fails_with_next {
            self.waiting.push(group.split_off(group.len() / 2));
        }
        self.trying = group;
        None
    }

    fn verdict_unless_milder(&self) -> Option<Verdict> {
        (self.milder.is_empty() || self.checks >= CHECKS_MAX).then(|| self.verdict())
    }

    fn verdict(&self) -> Verdict {
        let served = &self.suspects[..self.unchanged];
        let is_served = |name: &&String| served.binary_search(name).is_ok();
        let lost = self.rejected_or_untested().filter(is_served).count();
        let none_passes = self.rejected_or_untested().count() == self.suspects.len();
        if lost * 2 > served.len()
            || self.waiting.iter().flatten().any(|name| is_served(&name))
            || (self.has_unknown_file && none_passes && self.suspects.len() > 1)
        {
            Verdict::Template
        } else {
            Verdict::Passes
        }
    }
}

#[cfg(test)]
#[path = "culprits_tests.rs"]
mod tests;
