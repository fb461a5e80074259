//! Pure: The state machine of one name. [`next`] says what is due and when, and the `record_` functions apply a result to
//! the stored history. The step of an order in progress is not repeated here: the CA knows it.

use catalog::certificate::order::{Account, Order, Pending};
use catalog::hash::fnv_1a;

use crate::fault::{Fault, Scope};

pub(crate) const MINUTE: i64 = 60;
pub(crate) const HOUR: i64 = 60 * MINUTE;
pub(crate) const DAY: i64 = 24 * HOUR;
pub(crate) const WEEK: i64 = 7 * DAY;

/// Waits after consecutive failures: four attempts in the first hour, where Let's Encrypt allows five. Later it is one a
/// day, which never pauses the account.
const ORDER_RETRIES: [i64; 9] = [
    15,
    2 * MINUTE,
    15 * MINUTE,
    45 * MINUTE,
    HOUR,
    2 * HOUR,
    4 * HOUR,
    8 * HOUR,
    DAY,
];
/// Waits after a failure that costs none of the CA's limits.
const STEP_RETRIES: [i64; 7] = [2, 10, 30, 2 * MINUTE, 5 * MINUTE, 15 * MINUTE, HOUR];
/// The least time from a certificate to the next, by the number in the last week. It ends the loop that a wrong clock or
/// a wrong renewal window would cause.
const RENEWAL_GAPS: [i64; 4] = [0, HOUR, 16 * HOUR, WEEK];
/// Let's Encrypt allows this many failed validations of a name in an hour, and this many certificates in a week.
const HISTORY_MAX: usize = 5;
/// The longest wait that is believed. A stored time beyond it was written under a wrong clock.
const WAIT_MAX: i64 = WEEK;
/// A certificate that lasts less is renewed at half of its lifetime instead of two thirds.
const SHORT_LIFETIME: i64 = 10 * DAY;
/// How long the CA may deny an order that has no certificate yet. Its replicas lag by seconds.
const DOUBT_MAX: i64 = 2 * MINUTE;
/// Refusals in a row, over 12 s or more, after which another account is registered. It cannot continue the orders of this
/// one, and an external binding may be valid only once.
const REFUSALS_MAX: u32 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Validity {
    pub(crate) not_before: i64,
    pub(crate) not_after: i64,
}

impl Validity {
    fn lifetime(self) -> i64 {
        (self.not_after - self.not_before).max(1)
    }

    /// A CA's clock may be a little ahead.
    fn is_plausible(self, now: i64) -> bool {
        (self.not_before - HOUR..=self.not_after).contains(&now)
    }

    /// The renewal time without a window from the CA. Names that were ordered together spread over 2 % of the lifetime.
    pub(crate) fn renewal(self, name: &str) -> i64 {
        let lifetime = self.lifetime();
        let left = lifetime / if lifetime < SHORT_LIFETIME { 2 } else { 3 };
        self.not_after - left - spread(name, lifetime / 50)
    }
}

/// What is known about a name besides its history.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Facts<'a> {
    pub(crate) name: &'a str,
    /// Its usable certificate from this CA.
    pub(crate) own: Option<Validity>,
    /// Until when a certificate from elsewhere makes an order needless.
    pub(crate) covered_until: i64,
    pub(crate) is_requested: bool,
    pub(crate) is_lets_encrypt: bool,
}

/// In order of urgency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Step {
    /// Continue the order in progress.
    Continue,
    Create,
    /// Ask the CA for the renewal window.
    Ask,
}

/// The next step, and the time from which it is due.
pub(crate) fn next(order: &Order, facts: Facts<'_>, now: i64) -> (Step, i64) {
    let forced = limit(order, facts.is_lets_encrypt, now);
    let step = match &order.pending {
        // Orders expire within a week. One that the CA has accepted may have a certificate by now.
        Some(pending) if pending.url.is_some() && (now - pending.since).abs() < WEEK => {
            Step::Continue
        }
        Some(pending) if (now - pending.since).abs() < DAY => Step::Continue,
        _ => Step::Create,
    };
    if facts.is_requested {
        return (step, forced);
    }
    let allowed = forced.max(believed(order.retry_at, now));
    if step == Step::Continue {
        return (step, allowed);
    }
    let recent = within(&order.issued_at, WEEK, now);
    // A name that has lost its certificate does not rest.
    let lifetime = facts.own.map_or(0, Validity::lifetime);
    let rested = recent.last().map_or(0, |last| {
        last + nth(&RENEWAL_GAPS, recent.len()).min(lifetime / 3)
    });
    let renewal = facts.own.map_or(0, |own| {
        order.renew_at.unwrap_or_else(|| own.renewal(facts.name))
    });
    let due = renewal.max(facts.covered_until).max(rested).max(allowed);
    let ask_at = believed(order.ask_at, now);
    match facts.own {
        Some(own) if due > now.max(ask_at) && ask_at.max(now) < own.not_after => {
            (Step::Ask, ask_at)
        }
        _ => (Step::Create, due),
    }
}

/// The time before which an attempt would exceed a limit of the CA.
pub(crate) fn limit(order: &Order, is_lets_encrypt: bool, now: i64) -> i64 {
    let full_until = |times: &[i64], span| {
        let recent = within(times, span, now);
        let is_full = is_lets_encrypt && recent.len() >= HISTORY_MAX;
        recent
            .first()
            .filter(|_| is_full)
            .map_or(0, |first| first + span)
    };
    believed(order.limited_until, now)
        .max(full_until(&order.failed_at, HOUR))
        .max(full_until(&order.issued_at, WEEK))
}

/// The time before which the CA gets no request. A user's request ends only a wait of our own.
pub(crate) fn pause(account: &Account, is_requested: bool, now: i64) -> i64 {
    match is_requested && !account.is_limited {
        true => 0,
        false => believed(account.retry_at, now),
    }
}

/// Whether an unclaimed name's history has no effect any more.
pub(crate) fn is_obsolete(order: &Order, now: i64) -> bool {
    let orders = order.pending.iter().chain(&order.uncollected);
    let since = orders.map(|pending| &pending.since);
    let times = order.failed_at.iter().chain(&order.issued_at).chain(since);
    times.max().is_none_or(|last| now > last + WEEK)
}

/// The part of a stored history that counts at this CA. Of another CA's, that is only a certificate that was not collected.
pub(crate) fn at_directory(mut order: Order, directory: &str) -> Option<Order> {
    if order.directory == directory {
        return Some(order);
    }
    set_aside(&mut order);
    Some(Order {
        version: order.version,
        directory: directory.to_owned(),
        uncollected: Some(order.uncollected?),
        ..Order::default()
    })
}

/// Ends the order in progress if it may have a certificate, and keeps what is needed to collect that.
pub(crate) fn set_aside(order: &mut Order) {
    if let Some(pending) = order.pending.take_if(|one| one.credentials.is_some()) {
        order.uncollected = Some(Pending {
            directory: Some(order.directory.clone()),
            ..pending
        });
    }
}

/// Stored before the CA is asked, so that a process that cannot write, or has lost the election, orders nothing.
pub(crate) fn record_start(order: &mut Order, sealed_key: String, now: i64) {
    order.pending = Some(Pending {
        since: now,
        key: sealed_key,
        ..Pending::default()
    });
}

/// Stored before the CA is asked to issue.
pub(crate) fn record_finalize(pending: &mut Pending, now: i64) {
    if pending.finalized_at.replace(now).is_none() {
        pending.doubted_since = None;
    }
}

/// Whether an order that the CA has not finished is given up.
pub(crate) fn is_overdue(pending: &Pending, now: i64) -> bool {
    now - pending.finalized_at.unwrap_or(pending.since) >= DAY
}

/// Whether a failure ends the order in progress. One that may have a certificate outlasts long doubts.
pub(crate) fn is_lost(order: &Order, fault: &Fault, own: Option<Validity>, now: i64) -> bool {
    match (fault.scope, &order.pending) {
        (Scope::Doubt, Some(pending)) => {
            let span = pending
                .finalized_at
                .map_or(DOUBT_MAX, |_| wait_max(own, now));
            pending
                .doubted_since
                .is_some_and(|since| now - since >= span)
        }
        (scope, _) => scope == Scope::Order,
    }
}

/// The longest wait of our own. A certificate that is about to end shortens it.
fn wait_max(own: Option<Validity>, now: i64) -> i64 {
    let left = own.map(|own| own.not_after - now).filter(|left| *left > 0);
    left.map_or(DAY, |left| (left / 8).clamp(30 * MINUTE, DAY))
}

pub(crate) fn record_certificate(order: &mut Order, validity: Validity, now: i64) {
    let is_plausible = validity.is_plausible(now);
    push(&mut order.issued_at, now);
    *order = Order {
        version: order.version,
        directory: std::mem::take(&mut order.directory),
        issued_at: std::mem::take(&mut order.issued_at),
        retry_at: if is_plausible { 0 } else { now + DAY },
        error: (!is_plausible).then(|| {
            "the clock of the ordering host is wrong: by it, the new certificate is not valid"
                .to_owned()
        }),
        ..Order::default()
    };
}

pub(crate) fn record_failure(order: &mut Order, fault: &Fault, own: Option<Validity>, now: i64) {
    order.failures = order.failures.saturating_add(1);
    order.error = Some(fault.text.clone());
    order.limited_until = retry_after(fault, now).unwrap_or(0);
    let count = order.failures as usize;
    let wait = if is_lost(order, fault, own, now) {
        set_aside(order);
        order.pending = None;
        push(&mut order.failed_at, now);
        nth(&ORDER_RETRIES, count).min(wait_max(own, now))
    } else {
        if let Some(pending) = &mut order.pending {
            let since = pending.doubted_since.unwrap_or(now).min(now);
            pending.doubted_since = (fault.scope == Scope::Doubt).then_some(since);
        }
        nth(&STEP_RETRIES, count)
    };
    let rest = fault
        .retry_after
        .map_or(fault.rest.as_secs().cast_signed(), |_| 0);
    order.retry_at = now + wait.max(rest);
}

/// `window` is `None` if the CA gave none. A window in which the certificate would end is ignored.
pub(crate) fn record_window(
    order: &mut Order,
    (name, own): (&str, Validity),
    window: Option<(i64, i64)>,
    (wait, now): (i64, i64),
) {
    let chosen = window.filter(|(start, end)| start < end);
    let chosen = chosen.map(|(start, end)| start + spread(name, end - start));
    let latest = own.not_after - own.lifetime() / 10;
    order.renew_at = chosen.filter(|time| *time <= latest).or(order.renew_at);
    order.ask_at = now + wait.clamp(MINUTE, DAY);
    // A wrong clock has been corrected.
    if order.failures == 0 && own.is_plausible(now) {
        (order.error, order.retry_at) = (None, 0);
    }
}

/// Orders that run together fail together, which counts once.
pub(crate) fn record_outage(account: &mut Account, fault: &Fault, now: i64) {
    let is_paused = believed(account.retry_at, now) > now;
    if !is_paused {
        account.failures = account.failures.saturating_add(1);
        account.retry_at = now + nth(&STEP_RETRIES, account.failures as usize);
        account.is_limited = false;
    }
    if let Some(until) = retry_after(fault, now) {
        account.retry_at = account.retry_at.max(until);
        account.is_limited = true;
    }
    account.refusals = match fault.scope {
        Scope::Account => account.refusals.saturating_add(1),
        // If a registration has failed, the stored account gets the next attempt.
        _ => account.refusals.min(REFUSALS_MAX - 1),
    };
    account.error = Some(fault.text.clone());
}

/// The credentials to use; `None` to register. Refused ones stay stored until others exist.
pub(crate) fn credentials(account: &Account) -> Option<&str> {
    account
        .credentials
        .as_deref()
        .filter(|_| account.refusals < REFUSALS_MAX)
}

/// The account is open. `failures` stays until the CA answers an order, so that an account that is always refused is
/// registered rarely.
pub(crate) fn record_account(account: &mut Account, credentials: String) {
    if account.credentials.as_ref() != Some(&credentials) {
        (account.credentials, account.refusals) = (Some(credentials), 0);
    }
    (account.error, account.retry_at) = (None, 0);
}

/// The CA has answered. That ends no pause that another order has caused meanwhile.
pub(crate) fn record_answer(account: &mut Account, now: i64) {
    if pause(account, true, now) <= now {
        (account.error, account.failures, account.refusals) = (None, 0, 0);
        (account.retry_at, account.is_limited) = (0, false);
    }
}

pub(crate) fn within(times: &[i64], span: i64, now: i64) -> Vec<i64> {
    let is_recent = |time: &i64| (now - span + 1..=now + HOUR).contains(time);
    times.iter().copied().filter(is_recent).collect()
}

fn retry_after(fault: &Fault, now: i64) -> Option<i64> {
    let seconds = i64::try_from(fault.retry_after?.as_secs()).unwrap_or(WAIT_MAX);
    // `now` is rounded down.
    Some(now + seconds.min(WAIT_MAX - 1) + 1)
}

fn believed(time: i64, now: i64) -> i64 {
    if time > now + WAIT_MAX { 0 } else { time }
}

/// The wait after `count` events; the last one repeats.
fn nth(waits: &[i64], count: usize) -> i64 {
    waits[count.clamp(1, waits.len()) - 1]
}

fn push(times: &mut Vec<i64>, now: i64) {
    times.push(now);
    times.drain(..times.len().saturating_sub(HISTORY_MAX));
}

/// A number below `span` that depends only on the name, so that every orderer chooses the same.
fn spread(name: &str, span: i64) -> i64 {
    (fnv_1a(name.bytes()) % span.unsigned_abs().max(1)).cast_signed()
}
