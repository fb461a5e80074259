//! Pure: Decides which names are worked on now. It shares the CA among the services, so that one with a thousand names
//! neither delays the others nor uses up their limits.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use catalog::certificate::names_for;
use catalog::certificate::order::{Account, NOT_NEEDED, Order};

use crate::fault::registered_domain;
use crate::schedule::{self, DAY, Facts, HOUR, MINUTE, Step, Validity, WEEK, within};

/// Names in progress at once. Let's Encrypt refuses more than about 20 requests a second.
pub(crate) const RUNNING_MAX: usize = 16;
/// Eight starts a second. Each start may ask for a nonce, and Let's Encrypt allows a burst of ten such requests.
const START_INTERVAL: Duration = Duration::from_millis(125);
/// One service leaves half of them to the others.
const RUNNING_PER_SERVICE_MAX: usize = RUNNING_MAX / 2;
/// New names of one service that may fail in an hour.
const FAILING_MAX: usize = 10;
/// A third of the 300 orders in three hours that Let's Encrypt allows an account.
const NEW_PER_SERVICE_MAX: usize = 100;
/// Half of the 50 new names in a week that Let's Encrypt allows a domain.
const NEW_PER_DOMAIN_MAX: usize = 25;
/// How long after its end an unclaimed certificate is deleted.
const KEPT_AFTER_END: i64 = 30 * DAY;

/// All that a plan depends on. Maps are by name.
#[derive(Debug, Default)]
pub(crate) struct State {
    /// The claiming service.
    pub(crate) wanted: BTreeMap<String, String>,
    pub(crate) orders: BTreeMap<String, Order>,
    /// The usable certificates from this CA.
    pub(crate) own: BTreeMap<String, Validity>,
    /// The renewal times of certificates from elsewhere, which may be wildcards.
    pub(crate) others: BTreeMap<String, i64>,
    pub(crate) requests: BTreeSet<String>,
    pub(crate) is_lets_encrypt: bool,
    pub(crate) has_dns: bool,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) start: Vec<(String, Step)>,
    /// Requests that are not followed, each with the reason.
    pub(crate) refused: Vec<(String, String)>,
    /// Names whose history and certificate are deleted.
    pub(crate) forget: Vec<String>,
    /// Why names are not ordered, by service.
    pub(crate) held_back: BTreeMap<String, String>,
    /// When the plan may change without an input.
    pub(crate) wake_at: i64,
}

/// Spreads the starts of the names in progress.
#[derive(Default)]
pub(crate) struct Pace {
    next_at: Duration,
}

impl Pace {
    /// How long a job must wait that is planned at `now`, on any steady clock.
    pub(crate) fn delay(&mut self, now: Duration) -> Duration {
        let at = self.next_at.max(now);
        self.next_at = at + START_INTERVAL;
        at - now
    }
}

/// What one service has taken of the CA.
#[derive(Default)]
struct Usage<'a> {
    running: usize,
    failing: usize,
    new: usize,
    new_by_domain: BTreeMap<&'a str, usize>,
    due: usize,
}

impl<'a> Usage<'a> {
    fn add_new(&mut self, name: &'a str, is_recent: bool) {
        self.new += usize::from(is_recent);
        *self
            .new_by_domain
            .entry(registered_domain(name))
            .or_default() += 1;
    }

    fn objection(&self, name: &str, is_lets_encrypt: bool) -> Option<String> {
        let domain = registered_domain(name);
        let in_domain = self.new_by_domain.get(domain).copied().unwrap_or(0);
        if self.failing >= FAILING_MAX {
            Some(format!(
                "{FAILING_MAX} of its names failed within an hour, so the others wait"
            ))
        } else if is_lets_encrypt && self.new >= NEW_PER_SERVICE_MAX {
            Some(format!(
                "it got {NEW_PER_SERVICE_MAX} new names within three hours, so the others wait"
            ))
        } else if is_lets_encrypt && in_domain >= NEW_PER_DOMAIN_MAX {
            Some(format!(
                "it got {NEW_PER_DOMAIN_MAX} new names below {domain} within a week, so the others wait; a wildcard would cover them"
            ))
        } else {
            None
        }
    }
}

impl State {
    pub(crate) fn plan(&self, account: &Account, running: &BTreeSet<String>, now: i64) -> Plan {
        let mut plan = Plan {
            wake_at: now + HOUR,
            forget: self.obsolete(running, now),
            ..Plan::default()
        };
        // Nothing is due during a pause, which must not end the reasons and have them reported again.
        if schedule::pause(account, false, now) > now {
            plan.held_back.clone_from(&account.held_back);
        }
        let mut usage = self.usage(running, now);
        let (unused, mut due) = (Order::default(), Vec::new());
        for name in self
            .requests
            .iter()
            .filter(|name| !self.wanted.contains_key(*name))
        {
            plan.refused.push((name.clone(), NOT_NEEDED.to_owned()));
        }
        for (name, service) in self
            .wanted
            .iter()
            .filter(|(name, _)| !running.contains(*name))
        {
            let (order, facts) = (
                self.orders.get(name).unwrap_or(&unused),
                self.facts(name, now),
            );
            let (step, at) = schedule::next(order, facts, now);
            let at = at.max(schedule::pause(account, facts.is_requested, now));
            if name.starts_with('*') && !self.has_dns && step != Step::Ask {
                let reason = format!("the wildcard {name} needs --acme-dns");
                plan.refused
                    .extend(facts.is_requested.then(|| (name.clone(), reason.clone())));
                plan.held_back
                    .extend((at <= now).then(|| (service.clone(), reason)));
            } else if at <= now {
                usage.entry(service).or_default().due += 1;
                due.push((facts, step, order.failures, service));
            } else if facts.is_requested {
                plan.refused.push((
                    name.clone(),
                    format!("a limit of the CA forbids an order for {} s", at - now),
                ));
            } else {
                plan.wake_at = plan.wake_at.min(at);
            }
        }
        due.sort_by_key(|(facts, step, failures, service)| {
            (
                !facts.is_requested,
                *step,
                facts.own.is_none(),
                usage[service.as_str()].due,
                *failures,
            )
        });
        // One order tries out a CA that has failed.
        let running_max = if account.failures > 0 { 1 } else { RUNNING_MAX };
        // A name and its wildcard share one TXT record.
        let mut busy: BTreeSet<&str> = running
            .iter()
            .map(|name| name.trim_start_matches("*."))
            .collect();
        for (facts, step, _, service) in due {
            let used = usage.entry(service).or_default();
            let is_new = step == Step::Create && facts.own.is_none() && !facts.is_requested;
            if let Some(reason) = is_new
                .then(|| used.objection(facts.name, self.is_lets_encrypt))
                .flatten()
            {
                plan.held_back.entry(service.clone()).or_insert(reason);
                plan.wake_at = plan.wake_at.min(now + MINUTE);
            } else if busy.len() < running_max
                && used.running < RUNNING_PER_SERVICE_MAX
                && busy.insert(facts.name.trim_start_matches("*."))
            {
                used.running += 1;
                if is_new {
                    used.add_new(facts.name, true);
                }
                plan.start.push((facts.name.to_owned(), step));
            }
        }
        plan
    }

    fn facts<'a>(&self, name: &'a str, now: i64) -> Facts<'a> {
        let wildcard = names_for(name).into_iter().nth(1).unwrap_or_default();
        let is_failing = self
            .orders
            .get(&wildcard)
            .is_some_and(|order| order.failures > 0);
        let by_wildcard = if self.has_dns && self.wanted.contains_key(&wildcard) && !is_failing {
            Some(now + WEEK)
        } else {
            self.own.get(&wildcard).map(|own| own.renewal(&wildcard))
        };
        let others = [name, wildcard.as_str()].map(|name| self.others.get(name).copied());
        Facts {
            name,
            own: self.own.get(name).copied(),
            covered_until: others
                .into_iter()
                .chain([by_wildcard])
                .flatten()
                .max()
                .unwrap_or(0),
            is_requested: self.requests.contains(name),
            is_lets_encrypt: self.is_lets_encrypt,
        }
    }

    fn usage(&self, running: &BTreeSet<String>, now: i64) -> BTreeMap<&str, Usage<'_>> {
        let mut all: BTreeMap<&str, Usage<'_>> = BTreeMap::new();
        for (name, service) in &self.wanted {
            let (used, order) = (all.entry(service).or_default(), self.orders.get(name));
            let (has_none, is_running) = (!self.own.contains_key(name), running.contains(name));
            used.running += usize::from(is_running);
            let has_failed =
                order.is_some_and(|order| !within(&order.failed_at, HOUR, now).is_empty());
            used.failing += usize::from(has_none && has_failed);
            match order.map(|order| &order.issued_at[..]) {
                Some(&[first]) if now < first + WEEK => used.add_new(name, now < first + 3 * HOUR),
                _ if has_none && is_running => used.add_new(name, true),
                _ => {}
            }
        }
        all
    }

    fn obsolete(&self, running: &BTreeSet<String>, now: i64) -> Vec<String> {
        let is_obsolete = |(name, order): &(&String, &Order)| {
            !self.wanted.contains_key(*name)
                && !running.contains(*name)
                && self
                    .own
                    .get(*name)
                    .is_none_or(|own| now > own.not_after + KEPT_AFTER_END)
                && schedule::is_obsolete(order, now)
        };
        self.orders
            .iter()
            .filter(is_obsolete)
            .map(|(name, _)| name.clone())
            .collect()
    }
}
