//! One resource on its way: its pass, its quiet period, its retries. What happens when its service does not take the
//! new content is in `refusal.rs`.

mod account;
mod group;
mod refusal;
mod service;
mod version;

use std::sync::Arc;
use std::time::Duration;

use store_client::backoff::Backoff;
use store_client::mirror::{Change, ChangeKind};

use super::child::Kept;
use super::report::{Counts, Step};
use super::{Done, Effect, Fault, Loaded, Options, Output};
use crate::decide::plan::{Book, Generation, Plan, Trials};
use crate::decide::quiet::{Quiet, Spread};
use crate::decide::resource::Resource;
use crate::render::hash::ContentHash;
use crate::render::reads::ReadSet;
use crate::render::tree::Scope;

/// First wait after a failed pass. 500 ms: what heals by itself (a service that restarts) does so within seconds.
const RETRY_FLOOR: Duration = Duration::from_millis(500);
/// Longest wait: a fixed cause is noticed within half a minute without anybody telling us.
const RETRY_CEILING: Duration = Duration::from_secs(30);
/// Changes remembered while a render is under way; with more the resource is rendered again without looking.
const UNSEEN_MAX: usize = 1024;

/// What follows a step.
pub(super) enum Next {
    /// The unit has what it needs; nothing is to be done now.
    Nothing,
    /// The next step of this pass.
    Do(Box<dyn FnOnce(String, u64) -> Effect>),
    /// The pass ended well with this content, and the book changed.
    Settled(ContentHash),
    /// The pass ended and the book changed.
    Save,
    /// The pass failed with a file staged.
    Discard,
}

#[derive(Debug)]
pub(super) struct Unit {
    resource: Arc<Resource>,
    scope: Scope,
    /// How the service is told, if others may tell it as well.
    group: Option<String>,
    version: ContentHash,
    /// The pass under way, or the last one.
    pass: u64,
    at: At,
    /// Revision of the snapshot of the pass under way or the last one.
    rendering_at: i64,
    quiet: Quiet,
    /// Time that a change waits beside the quiet period, another one for each pass.
    spread: Spread,
    /// Where chance begins.
    seed: u64,
    /// A pass is due now, whatever the quiet period says.
    urgent: Option<Duration>,
    /// What the last render read; `None` before the first.
    reads: Option<ReadSet>,
    /// Changes that came while a render was under way; its reads decide about them.
    unseen: Vec<(String, ChangeKind)>,
    /// Content known to be in place and running; a render with this hash is not even compared.
    settled: Option<ContentHash>,
    /// The next pass compares with the disk even if the content is settled.
    thorough: bool,
    backoff: Backoff,
    /// Content that the failed passes since the last good one tried to apply; other content starts the waits anew.
    attempted: Option<ContentHash>,
    retry_at: Option<Duration>,
    /// Content the service was proven to run on when the pass replaced it.
    running: Option<ContentHash>,
    /// Why the content under way is being taken back.
    refused: Option<(Step, Fault)>,
    /// It is a person who takes it back.
    by_hand: bool,
    /// Files of others of the group were as new when the service did not take this one's: any of them may be to blame.
    pub(super) is_in_group: bool,
    /// One of those files was put in place for the first time, so that the service may take the old ones of the others.
    pub(super) beside_new: bool,
    /// The pass that is due or under way has none, so it shows whether this file is to blame.
    pub(super) is_alone: bool,
    /// The service took neither new nor old content last: going back helps nothing the next time.
    in_vain: bool,
    /// The service that confd keeps was only just started: nothing is taken back before it has taken something.
    is_fresh: bool,
    /// The service that confd keeps itself.
    pub(super) kept: Kept,
    /// What is wanted, or the last that was taken, has been put in place in this life.
    in_place: bool,
    /// What is in place was there when that service started, and is not proven yet: to tell it is needless.
    pub(super) is_read: bool,
    /// No pass begins before: the last reload, of this one or of another that shares it, is not long enough ago.
    pub(super) gate: Option<Duration>,
    resync: Duration,
    resync_at: Option<Duration>,
    stale: Option<(Step, Fault, Duration)>,
    /// The change that began the quiet period: its path and revision.
    woken_by: Option<(String, i64)>,
    /// Why the last pass ran.
    because: String,
    load_fault: Option<Fault>,
    /// A newer version. It is in force as soon as it renders, or if the one in force does not either.
    next: Option<Loaded>,
    /// The one that the render under way tries.
    tried: Option<Loaded>,
    /// The backends that it names were not read yet: it can do nothing.
    waits_for_keys: bool,
    /// The resource is gone; the unit goes too when its pass ends.
    pub(super) removed: bool,
    succeeded: Option<(Duration, i64)>,
    pub(super) counts: Counts,
    /// When the service was told last.
    pub(super) telling_since: Duration,
    notes: Vec<String>,
    would_change: bool,
    once: bool,
    noop: bool,
    sync_only: bool,
    outcome: Option<bool>,
}

/// The step a pass is at.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum At {
    Idle,
    Render,
    Stage(ContentHash),
    Check(ContentHash),
    Replace(ContentHash),
    Reload(ContentHash),
    Verify(ContentHash),
    /// The first is taken back, the second put in its place.
    Restore(ContentHash, Generation),
    ReloadRestored(ContentHash, Generation),
    VerifyRestored(ContentHash, Generation),
    Compare,
}

impl Unit {
    /// As it was left by an earlier life.
    pub(super) fn new(
        now: Duration,
        loaded: Loaded,
        options: &Options,
        seed: u64,
        trials: Trials,
    ) -> Self {
        let resource = loaded.resource;
        Self {
            scope: resource.scope(),
            group: resource.group(),
            quiet: Quiet::new(resource.quiet_first, resource.quiet_min, resource.quiet_max),
            spread: Spread::new(seed, resource.splay),
            seed,
            resource,
            version: loaded.version,
            pass: 0,
            at: At::Idle,
            rendering_at: 0,
            urgent: Some(now),
            reads: None,
            unseen: Vec::new(),
            settled: None,
            thorough: true,
            backoff: Backoff::new(RETRY_FLOOR, RETRY_CEILING, seed).after(trials.failed),
            attempted: trials.content,
            retry_at: None,
            running: None,
            refused: None,
            by_hand: false,
            is_in_group: false,
            beside_new: false,
            is_alone: false,
            in_vain: false,
            is_fresh: false,
            kept: Kept::default(),
            in_place: false,
            is_read: false,
            gate: None,
            resync: options.resync,
            resync_at: None,
            stale: None,
            woken_by: None,
            because: String::new(),
            load_fault: None,
            next: None,
            tried: None,
            waits_for_keys: false,
            removed: false,
            succeeded: None,
            counts: Counts::default(),
            telling_since: now,
            notes: Vec::new(),
            would_change: false,
            once: options.once,
            noop: options.noop,
            sync_only: options.sync_only,
            outcome: None,
        }
    }

    pub(super) fn pass(&self) -> u64 {
        self.pass
    }

    pub(super) fn is_busy(&self) -> bool {
        self.at != At::Idle
    }

    /// Whether the keys it needs are those that it had before.
    pub(super) fn knows_its_keys(&self) -> bool {
        self.reads.is_some() && self.next.is_none()
    }

    /// Whether its quiet period is under way.
    pub(super) fn gathers(&self) -> bool {
        self.quiet.due().is_some()
    }

    /// When changes have waited long enough.
    fn calm(&self) -> Option<Duration> {
        self.quiet.due().map(|due| due + self.spread.wait())
    }

    pub(super) fn outcome(&self) -> Option<bool> {
        (!self.is_busy() && self.urgent.is_none()).then_some(self.outcome?)
    }

    /// When the next pass is due; `None` while one is under way.
    pub(super) fn due(&self) -> Option<Duration> {
        if self.is_busy() || self.waits_for_keys || (self.once && self.outcome.is_some()) {
            return None;
        }
        let wishes = [self.urgent, self.calm(), self.retry_at, self.resync_at];
        let due = wishes.into_iter().flatten().min()?;
        // Held back, never dropped: the wish stays until a pass begins.
        Some(self.gate.map_or(due, |gate| due.max(gate)))
    }

    /// The pass ended, well or not.
    fn end(&mut self) {
        self.at = At::Idle;
        self.refused = None;
        self.by_hand = false;
        self.is_alone = false;
    }

    /// A newer version cannot be used.
    pub(super) fn faulty(&mut self, fault: Fault) {
        self.load_fault = Some(fault);
    }

    /// Keys changed; wakes up if they matter.
    pub(super) fn changed(&mut self, now: Duration, changes: &[Change]) {
        let Self {
            scope,
            reads,
            unseen,
            woken_by,
            ..
        } = self;
        let Some(reads) = reads else { return };
        let rendering = self.at == At::Render;
        let mut matters = false;
        for change in changes {
            let kind = change.kind();
            let Some(path) = scope.path(&change.key) else {
                continue;
            };
            matters |= reads.matches(path, kind) || unseen.len() >= UNSEEN_MAX;
            if matters {
                let entry = change.after.as_ref().or(change.before.as_ref());
                let revision = entry.map_or(0, |entry| entry.mod_revision);
                woken_by.get_or_insert_with(|| (path.to_owned(), revision));
                break;
            }
            if rendering {
                unseen.push((path.to_owned(), kind));
            }
        }
        if matters {
            self.counts.joined += u64::from(self.gathers());
            self.quiet.note(now);
        }
    }

    /// A pass begins with rendering.
    pub(super) fn begin(&mut self, now: Duration, pass: u64, revision: i64) {
        if self.resync_at.is_some_and(|at| at <= now) {
            self.thorough = true;
        }
        self.because = self.reason(now);
        self.tried = self.next.clone();
        self.pass = pass;
        self.running = None;
        self.at = At::Render;
        self.rendering_at = revision;
        self.quiet.fire(now);
        self.spread.draw();
        self.is_in_group = false;
        self.urgent = None;
        self.retry_at = None;
        self.resync_at = None;
        self.unseen.clear();
        // Until this render has told what it reads, every change is kept for its decision.
        self.reads.get_or_insert_default();
        self.counts.passes += 1;
    }

    /// Why a pass begins now.
    fn reason(&mut self, now: Duration) -> String {
        let due = |at: Option<Duration>| at.is_some_and(|at| at <= now);
        match self.woken_by.take() {
            _ if self.is_read => "the service was started".to_owned(),
            _ if self.urgent.is_some() => "the resource or its template was loaded".to_owned(),
            Some((path, revision)) => format!("{path} changed at revision {revision}"),
            None if due(self.retry_at) => "the pass before failed".to_owned(),
            None if due(self.calm()) => "keys changed during the pass before".to_owned(),
            None => "file and keys are compared now and then".to_owned(),
        }
    }

    /// A step of the current pass ended.
    pub(super) fn done(&mut self, now: Duration, done: Done, book: &mut Book) -> Next {
        match (self.at, done) {
            (At::Render, Done::Rendered(output)) => {
                if let Some(tried) = self.tried.take() {
                    self.take_over(now, tried, book);
                }
                self.rendered(now, output, book)
            }
            (At::Render, Done::RenderedOlder(output, fault)) => {
                self.load_fault = Some(*fault);
                if output.reads.has_machine() {
                    self.retry_at = Some(now + RETRY_CEILING);
                }
                self.rendered(now, output, book)
            }
            (At::Stage(hash), Done::Staged(result)) => match result {
                Ok(same) => self.staged(now, hash, same, book),
                Err(fault) => self.failed(now, Step::Stage, fault),
            },
            (At::Check(hash), Done::Checked(result)) => match result {
                Ok(()) => self.replace(hash, book),
                Err(fault) => self.failed(now, Step::Check, fault),
            },
            (At::Replace(hash), Done::Replaced(result)) => match result {
                Ok(replaced) => {
                    self.notes.extend(replaced.notes);
                    self.counts.replaced += 1;
                    if let Some(found) = replaced.found {
                        book.found(&self.resource.dest, found);
                    }
                    self.reload(now, hash, book)
                }
                Err(fault) => self.failed(now, Step::Replace, fault),
            },
            (At::Reload(hash), Done::Reloaded(result)) => match result {
                Ok(()) => {
                    self.counts.reloaded += 1;
                    self.verify(now, hash, book)
                }
                Err(fault) => self.refused(now, hash, Step::Reload, fault, book),
            },
            (At::Verify(hash), Done::Verified(result)) => match result {
                Ok(()) => self.settle(now, hash, book),
                Err(fault) => self.refused(now, hash, Step::Verify, fault, book),
            },
            (At::Restore(bad, good), Done::Restored(result)) => match result {
                Ok(same) => self.put_back(now, bad, good, same, book),
                Err(fault) => {
                    // Nothing to go back to: on with the new one.
                    self.in_vain = true;
                    self.failed(now, Step::Restore, fault)
                }
            },
            (At::ReloadRestored(bad, good), Done::Reloaded(result)) => {
                self.verify_restored(now, bad, good, result, book)
            }
            (At::VerifyRestored(bad, good), Done::Verified(result)) => {
                self.restored(now, bad, good, result, book)
            }
            (At::Compare, Done::Compared(result)) => match result {
                Ok(changed) => {
                    self.would_change = changed;
                    self.succeed(now);
                    Next::Nothing
                }
                Err(fault) => self.failed(now, Step::Stage, fault),
            },
            // An answer to a step that is not under way.
            _ => Next::Nothing,
        }
    }

    fn rendered(&mut self, now: Duration, output: Output, book: &mut Book) -> Next {
        let unseen = std::mem::take(&mut self.unseen);
        if unseen
            .iter()
            .any(|(path, kind)| output.reads.matches(path, *kind))
        {
            self.quiet.note(now);
        }
        self.reads = Some(output.reads);
        self.notes = output.notes;
        if let Some(key) = output.waits_for {
            self.notes
                .push(format!("key {key} does not exist: the file stays as it is"));
            self.succeed(now);
            return Next::Nothing;
        }
        let rendered = output.result.map(|text| (ContentHash::of(&text), text));
        let attempt = rendered.as_ref().ok().map(|(hash, _)| *hash);
        if attempt != self.attempted {
            self.attempted = attempt;
            self.backoff.reset();
        }
        let (hash, text) = match rendered {
            Ok(rendered) => rendered,
            Err(fault) => return self.failed(now, Step::Render, fault),
        };
        if self.noop {
            self.at = At::Compare;
            return Next::Do(Box::new(|name, pass| Effect::Compare { name, pass, text }));
        }
        if book.is_bad(&self.resource.dest, hash) {
            return self.stays_back(now, hash, book);
        }
        if self.settled == Some(hash) && !self.thorough {
            self.succeed(now);
            return Next::Nothing;
        }
        self.at = At::Stage(hash);
        Next::Do(Box::new(|name, pass| Effect::Stage { name, pass, text }))
    }

    fn staged(&mut self, now: Duration, hash: ContentHash, same: bool, book: &mut Book) -> Next {
        match book.plan(&self.resource.dest, hash, same, self.reloads()) {
            Plan::Nothing => self.settle(now, hash, book),
            Plan::Reload => self.reload(now, hash, book),
            Plan::Replace if self.resource.is_checked() && !self.sync_only => {
                self.at = At::Check(hash);
                Next::Do(Box::new(|name, pass| Effect::Check { name, pass }))
            }
            Plan::Replace => self.replace(hash, book),
        }
    }

    fn replace(&mut self, hash: ContentHash, book: &mut Book) -> Next {
        self.at = At::Replace(hash);
        self.settled = None;
        self.is_read = false;
        self.running = book
            .record(&self.resource.dest)
            .and_then(|record| record.reloaded);
        book.begin(&self.resource.dest, hash, self.rendering_at);
        let first = !book.has_good(&self.resource.dest);
        let owner = self.resource.owner_of.as_ref();
        let owned = owner.is_some_and(|owner| book.own(&self.resource.dest, owner));
        // What a crash can leave undone is the reload, and what it can leave behind is a file that is nobody's; without
        // either there is nothing to remember before.
        let book = (self.reloads() || owned).then(|| Arc::new(book.clone()));
        Next::Do(Box::new(move |name, pass| Effect::Replace {
            name,
            pass,
            book,
            first,
        }))
    }

    fn reload(&mut self, now: Duration, hash: ContentHash, book: &mut Book) -> Next {
        if !self.reloads() {
            return self.settle(now, hash, book);
        }
        if self.kept.is_to_come() {
            return self.wait_for_service(now);
        }
        if !self.is_told() || self.is_read {
            return self.verify(now, hash, book);
        }
        self.at = At::Reload(hash);
        let running = self.running;
        Next::Do(Box::new(move |name, pass| Effect::Reload {
            name,
            pass,
            running,
        }))
    }

    fn verify(&mut self, now: Duration, hash: ContentHash, book: &mut Book) -> Next {
        if !self.resource.is_verified() || self.sync_only {
            return self.settle(now, hash, book);
        }
        self.at = At::Verify(hash);
        Next::Do(Box::new(|name, pass| Effect::Verify { name, pass }))
    }

    fn settle(&mut self, now: Duration, hash: ContentHash, book: &mut Book) -> Next {
        self.settled = Some(hash);
        self.thorough = false;
        self.in_vain = false;
        self.is_fresh = false;
        self.is_read = false;
        let dest = &self.resource.dest;
        if self.resource.is_removed() {
            book.forget(dest);
            self.succeed(now);
            return Next::Save;
        }
        let settled = book.settle(dest, hash, self.rendering_at);
        // Of the version that this pass used: a newer one is taken over below.
        let reloads = self.reloads();
        if !reloads {
            book.has_no_copy(dest, hash);
        }
        let owner = self.resource.owner_of.as_ref();
        let owned = owner.is_some_and(|owner| book.own(dest, owner));
        self.succeed(now);
        match () {
            () if settled && reloads => Next::Settled(hash),
            () if owned => Next::Save,
            () => Next::Nothing,
        }
    }

    fn succeed(&mut self, now: Duration) {
        self.end();
        self.stale = None;
        self.backoff.reset();
        self.outcome = Some(true);
        self.succeeded = Some((now, self.rendering_at));
        self.plan_resync(now);
    }

    fn failed(&mut self, now: Duration, step: Step, fault: Fault) -> Next {
        let staged = matches!(self.at, At::Check(_) | At::Replace(_));
        self.end();
        self.counts.failed += 1;
        self.outcome = Some(false);
        // Whatever is on disk now, the next pass looks at it.
        self.settled = None;
        let since = self.stale.as_ref().map_or(now, |(_, _, since)| *since);
        self.stale = Some((step, fault, since));
        if self.once {
            return if staged { Next::Discard } else { Next::Nothing };
        }
        let asks_machine = self.reads.as_ref().is_some_and(ReadSet::has_machine);
        if step == Step::Render && !asks_machine {
            // The same keys give the same fault: only a change, a new template or the slow resync helps.
            let _ = self.backoff.delay();
            self.plan_resync(now);
        } else {
            self.retry_at = Some(now + self.backoff.delay());
        }
        if staged { Next::Discard } else { Next::Nothing }
    }

    fn plan_resync(&mut self, now: Duration) {
        self.resync_at = (!self.resync.is_zero() && !self.once).then(|| now + self.resync);
    }
}
