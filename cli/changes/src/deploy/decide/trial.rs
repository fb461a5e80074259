//! [pure] The trial of a new version, as a state machine over looks at the service. Its phase gives the stage of the old
//! and of the new containers:
//!
//! ```text
//! phase   Starting → Joining → Watching → Retiring → passed     after a fault: Returning → Leaving → failed
//! old     serving    serving   standby    draining                             serving     serving
//! new     held       serving   serving    serving                              standby     draining
//! ```
//! On standby, the old containers take the requests of a new one that crashes. That also hides a version that drops
//! connections, so the judging goes on while they drain.
//!
//! A caller's pool keeps its connections through a link, so the new version may get no request while the old one runs. Then
//! Stopping and Proving follow Retiring: the old containers are stopped but kept, and the new ones are watched again. After a
//! fault there, Reviving starts the old ones before Returning.

use std::collections::BTreeSet;
use std::time::Duration;

use agent::Failure;
use catalog::overrides::Stage;
use catalog::record::State;
use catalog::traffic::Tally;
use syntax::duration::format;

use super::sight::{Seen, Sight, regression, sum};
use crate::errors::{Routed, SETTLE, difference};

/// 5 s without requests, as for `drain --unless-last`: many programs listen first and then fail to reach their database.
const STEADY: Duration = Duration::from_secs(5);
/// 90 s for requests in flight, as for `drain`. The status of a dead front end expires before that.
pub(crate) const DRAIN_MAX: Duration = Duration::from_secs(90);

const STALL_HINT: &str =
    "if its requests take that long, raise deploy.update_config.monitor; 1ms accepts it unwatched";
const CALLER_HINT: &str = "if that has another cause, deploy again; deploy.update_config.monitor: 1ms accepts a version unwatched";

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Terms {
    pub(crate) ready_within: Duration,
    pub(crate) monitor: Duration,
    /// How long open connections through links delay the old version's stop.
    pub(crate) link_wait: Duration,
    pub(crate) may_drop_routes: bool,
    pub(crate) exit: Exit,
}

/// What an exit with status 0 means.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Exit {
    #[default]
    Fault,
    Allowed,
    Awaited,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Starting,
    Joining,
    Watching,
    /// Lasts at least this long.
    Retiring(Duration),
    Stopping,
    Proving,
    Reviving,
    Returning,
    /// The new containers drain, or lose their records at once.
    Leaving(Stage),
}

/// The end of a trial. The containers of the losing version have no requests any more.
pub(crate) type Verdict = Result<(), Failure>;

pub(crate) struct Trial {
    terms: Terms,
    /// The service before anything changed.
    before: Sight,
    phase: Phase,
    /// When the phase began. All times count from the start of the trial.
    since: Duration,
    /// The new version's counts when the phase began.
    earlier: Tally,
    /// The callers' counts at that time.
    callers: Routed,
    /// Whether a caller had a request while the new version was watched.
    was_called: bool,
    fault: Option<Failure>,
    /// The last reason to wait, so that it is told once.
    awaited: String,
    /// Progress for the user; the caller takes it.
    pub(crate) lines: Vec<String>,
}

impl Trial {
    pub(crate) fn new(terms: Terms, before: Sight) -> Self {
        Self {
            terms,
            before,
            phase: Phase::Starting,
            since: Duration::ZERO,
            earlier: Tally::default(),
            callers: Routed::default(),
            was_called: false,
            fault: None,
            awaited: String::new(),
            lines: Vec::new(),
        }
    }

    /// The stages of the old and of the new containers.
    pub(crate) fn stages(&self) -> (Stage, Stage) {
        match self.phase {
            Phase::Starting => (Stage::Serving, Stage::Held),
            Phase::Joining | Phase::Reviving => (Stage::Serving, Stage::Serving),
            Phase::Watching => (Stage::Standby, Stage::Serving),
            Phase::Retiring(_) | Phase::Stopping | Phase::Proving => {
                (Stage::Draining, Stage::Serving)
            }
            Phase::Returning => (Stage::Serving, Stage::Standby),
            Phase::Leaving(stage) => (Stage::Serving, stage),
        }
    }

    /// Whether the old containers should be stopped. They are started again if this turns false.
    pub(crate) fn stops_old(&self) -> bool {
        matches!(self.phase, Phase::Stopping | Phase::Proving)
    }

    /// Turns back. Only the first fault counts.
    pub(crate) fn fail(&mut self, now: Duration, fault: Failure) {
        if self.fault.is_some() {
            return;
        }
        self.lines.push(format!("giving up: {}", fault.message));
        self.fault = Some(fault);
        if self.stops_old() {
            self.lines.push("starting the old version again".to_owned());
            (self.phase, self.since) = (Phase::Reviving, now);
        } else if self.phase != Phase::Starting {
            (self.phase, self.since) = (Phase::Returning, now);
        }
    }

    pub(crate) fn step(&mut self, now: Duration, sight: &Sight) -> Option<Verdict> {
        if self.fault.is_some() {
            return self
                .retreat(now, sight)
                .then(|| self.fault.clone())?
                .map(Err);
        }
        match self.advance(now, sight) {
            Ok(has_passed) => has_passed.then_some(Ok(())),
            Err(fault) => {
                self.fail(now, fault);
                None
            }
        }
    }

    /// Returns whether the new version has passed.
    fn advance(&mut self, now: Duration, sight: &Sight) -> Result<bool, Failure> {
        if self.terms.exit != Exit::Fault && sight.new.iter().all(|one| one.has_completed) {
            return Ok(true);
        }
        self.judge(sight, false)?;
        self.judge_callers(now, sight)?;
        match self.phase {
            Phase::Starting => self.start(now, sight)?,
            Phase::Joining => match sight.new.iter().find_map(Seen::unregistered) {
                Some(reason) => self.await_ready(now, reason)?,
                None if self.terms.monitor.is_zero() && sight.old.is_empty() => return Ok(true),
                None => {
                    self.lines.push(format!(
                        "watching the new version for {}",
                        format(self.terms.monitor)
                    ));
                    self.enter(Phase::Watching, now, sight);
                }
            },
            Phase::Watching if now - self.since < self.terms.monitor => {}
            Phase::Watching if sight.old.is_empty() => return self.conclude(sight),
            Phase::Watching => {
                self.judge(sight, true)?;
                match sight
                    .stall(&self.before)
                    .filter(|_| !self.terms.monitor.is_zero())
                {
                    Some(_) if now - self.since < STEADY => return Ok(false),
                    Some(text) => return Err(Failure::new(text).hint(STALL_HINT)),
                    None => {}
                }
                let was_hidden = sum(&sight.new).requests == 0
                    && sum(&sight.old).requests > sum(&self.before.old).requests;
                let span = if was_hidden {
                    self.terms.monitor
                } else {
                    SETTLE
                };
                self.lines.push("draining the old version".to_owned());
                self.enter(
                    Phase::Retiring(span.max(SETTLE + self.before.drain_delay())),
                    now,
                    sight,
                );
            }
            Phase::Retiring(span) if now - self.since >= span => return self.retire(now, sight),
            // The next look follows the stop, however long that took.
            Phase::Stopping => {
                let span = format(self.terms.monitor);
                self.lines
                    .push(format!("watching the new version alone for {span}"));
                self.enter(Phase::Proving, now, sight);
            }
            Phase::Proving if now - self.since >= SETTLE + self.terms.monitor => {
                return self.conclude(sight);
            }
            _ => {}
        }
        Ok(false)
    }

    /// Any routed instance may fail for a cause of its own, so the callers count only while the new version is watched.
    fn judge_callers(&mut self, now: Duration, sight: &Sight) -> Result<(), Failure> {
        match self.phase {
            // The old version may have cut some requests at its stop.
            Phase::Proving if now - self.since < SETTLE => self.callers.clone_from(&sight.callers),
            // After a gap, the callers need time to connect again.
            Phase::Watching
                if sight.old.is_empty()
                    && now - self.since < SETTLE.max(self.terms.monitor / 2) =>
            {
                self.callers.clone_from(&sight.callers);
            }
            Phase::Watching | Phase::Proving if !self.terms.monitor.is_zero() => {
                self.callers.skip_gap(&sight.callers);
                self.was_called |=
                    (sight.callers.since(&self.callers)).any(|(_, calls)| calls.requests > 0);
                if let Some(text) = sight.callers.failing(&self.callers, &self.before.callers) {
                    let text = format!("{text}; it may call the new version");
                    return Err(Failure::new(text).hint(CALLER_HINT));
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn judge(&self, sight: &Sight, is_last_look: bool) -> Result<(), Failure> {
        let mut running = sight
            .new
            .iter()
            .filter(|one| self.terms.exit == Exit::Fault || !one.has_completed);
        let all = sum(&sight.new);
        let latest = difference(all, self.earlier);
        let was_registered = !matches!(self.phase, Phase::Starting | Phase::Joining);
        let fault = running
            .find_map(Seen::crash)
            .or_else(|| {
                sight
                    .new
                    .iter()
                    .find_map(Seen::unregistered)
                    .filter(|_| was_registered)
            })
            .or_else(|| sight.rejection(&self.before))
            .or_else(|| regression(&all, &self.before.recent, is_last_look))
            .or_else(|| regression(&latest, &self.before.recent, false));
        fault.map_or(Ok(()), |text| Err(Failure::new(text)))
    }

    fn start(&mut self, now: Duration, sight: &Sight) -> Result<(), Failure> {
        if self.terms.exit == Exit::Awaited {
            return self.await_ready(now, "it has not finished".to_owned());
        }
        if let Some(reason) = sight.new.iter().find_map(|one| one.unready(&self.before)) {
            return self.await_ready(now, reason);
        }
        let mut new = sight.new.iter();
        if let Some(fault) =
            new.find_map(|one| one.lost_route(&self.before, self.terms.may_drop_routes))
        {
            return Err(fault);
        }
        if sight.old.is_empty() || now >= STEADY.min(self.terms.monitor) {
            self.enter(Phase::Joining, now, sight);
        }
        Ok(())
    }

    fn retire(&mut self, now: Duration, sight: &Sight) -> Result<bool, Failure> {
        let (elapsed, link_wait) = (now - self.since, self.terms.link_wait);
        match busy(&sight.old, elapsed < link_wait) {
            Some((reason, _)) if elapsed < DRAIN_MAX.max(link_wait) => {
                self.wait(now, reason);
                return Ok(false);
            }
            // That front end may know only the old containers.
            Some((reason, false)) => {
                return Err(Failure::new(reason).hint("`muster agents` shows its state"));
            }
            Some((reason, true)) => self.lines.push(format!(
                "going on after {}, although {reason}",
                format(DRAIN_MAX)
            )),
            None => {}
        }
        // Links count only the connections to a drained record, and an unhealthy container has none.
        let is_uncounted = |one: &Seen| one.is_linked && one.unregistered().is_some();
        let callers = match linking_hosts(&sight.old) {
            Some(hosts) => Some(format!("its callers on {hosts}")),
            None => sight
                .old
                .iter()
                .any(is_uncounted)
                .then(|| "its callers".to_owned()),
        };
        if let Some(callers) = callers.filter(|_| !self.terms.monitor.is_zero()) {
            self.lines.push(format!(
                "stopping the old version, so that {callers} connect to the new one"
            ));
            self.enter(Phase::Stopping, now, sight);
            return Ok(false);
        }
        self.conclude(sight)
    }

    fn conclude(&mut self, sight: &Sight) -> Result<bool, Failure> {
        self.judge(sight, true)?;
        let gap = (sight.uncounted.as_ref())
            .map(|reason| format!("5xx responses may have gone unseen: {reason}"));
        if sight.new.iter().flat_map(Seen::routes).next().is_none() {
            if !self.before.old.is_empty() {
                self.lines.push(match self.was_called {
                    true => "it has no route, so muster watched the fleet's routes instead; their share of 5xx did not rise",
                    false => "muster saw none of its responses, so only exits and health were checked",
                }.to_owned());
            }
            self.lines.extend(gap.filter(|_| self.was_called));
            return Ok(true);
        }
        let Tally { requests, errors } = sum(&sight.new);
        if requests > 0 {
            self.lines.push(format!(
                "the new version answered {requests} requests, {errors} of them with 5xx"
            ));
        }
        match gap {
            Some(line) => self.lines.push(line),
            None if requests == 0 => self.lines.push(
                "no request came during the watch, so only exits and health were checked"
                    .to_owned(),
            ),
            None => {}
        }
        Ok(true)
    }

    /// Returns whether the new containers may be removed.
    fn retreat(&mut self, now: Duration, sight: &Sight) -> bool {
        let elapsed = now - self.since;
        match self.phase {
            _ if sight.old.iter().all(|one| one.end.is_some()) => true,
            Phase::Reviving => {
                let is_ready = |one: &Seen| {
                    one.end.is_some() || one.unready(&self.before).or(one.unregistered()).is_none()
                };
                if sight.old.iter().all(is_ready) || elapsed >= self.terms.ready_within {
                    self.enter(Phase::Returning, now, sight);
                }
                false
            }
            Phase::Returning => {
                let is_draining = sight
                    .old
                    .iter()
                    .any(|one| one.records.contains(&Some(State::Draining)));
                if !is_draining || elapsed >= SETTLE {
                    // A draining record would keep its options on the route.
                    let is_known = |route| {
                        sight
                            .old
                            .iter()
                            .flat_map(Seen::routes)
                            .any(|old| old == route)
                    };
                    let is_same = sight.new.iter().flat_map(Seen::routes).all(is_known);
                    self.lines
                        .push("the old version has the traffic again".to_owned());
                    self.enter(
                        Phase::Leaving(if is_same {
                            Stage::Draining
                        } else {
                            Stage::Held
                        }),
                        now,
                        sight,
                    );
                }
                false
            }
            // The requests of a version that hangs would never end, and a pool would go on calling a bad one.
            Phase::Leaving(_) => match busy(&sight.new, false).filter(|(_, is_confirmed)| {
                elapsed < DRAIN_MAX
                    && !(*is_confirmed && elapsed >= STEADY && sight.stall(&self.before).is_some())
            }) {
                Some((reason, _)) => {
                    self.wait(now, reason);
                    false
                }
                None => elapsed >= SETTLE + self.before.drain_delay(),
            },
            _ => true,
        }
    }

    fn await_ready(&mut self, now: Duration, reason: String) -> Result<(), Failure> {
        let limit = self.terms.ready_within;
        if now - self.since >= limit {
            return Err(Failure::new(format!("after {}, {reason}", format(limit)))
                .hint("--timeout gives a slow start more time"));
        }
        self.wait(now, reason);
        Ok(())
    }

    /// Tells the reason once a wait is longer than usual: agents report every 3 s.
    fn wait(&mut self, now: Duration, reason: String) {
        if now - self.since >= 2 * SETTLE && self.awaited != reason {
            self.lines.push(format!("waiting: {reason}"));
            self.awaited = reason;
        }
    }

    fn enter(&mut self, phase: Phase, now: Duration, sight: &Sight) {
        (self.phase, self.since, self.earlier) = (phase, now, sum(&sight.new));
        self.callers.clone_from(&sight.callers);
    }
}

/// The hosts whose links have connections to these containers.
fn linking_hosts(containers: &[Seen]) -> Option<String> {
    let links = containers.iter().flat_map(|one| &one.links);
    let open = links.filter(|(_, count)| count.is_some_and(|count| count > 0));
    let hosts = BTreeSet::from_iter(open.map(|(host, _)| host.as_str()));
    (!hosts.is_empty()).then(|| Vec::from_iter(hosts).join(", "))
}

/// Why these containers may still have requests, and whether all front ends and links have confirmed their drain. Open
/// connections through links count only if it `waits_for_links`.
pub(crate) fn busy(containers: &[Seen], waits_for_links: bool) -> Option<(String, bool)> {
    if let Some(one) = containers
        .iter()
        .find(|one| one.records.contains(&Some(State::Up)))
    {
        return Some((
            format!("the registrator has not drained {}", one.name),
            false,
        ));
    }
    let mut links = containers.iter().flat_map(|one| &one.links);
    if let Some((host, _)) = links.find(|(_, count)| count.is_none()) {
        return Some((
            format!("a link on {host} has not confirmed the drain"),
            false,
        ));
    }
    let counts = containers.iter().flat_map(|one| &one.in_flight);
    let open = BTreeSet::from_iter(
        counts
            .filter(|(_, count)| *count != Some(0))
            .map(|(name, count)| (count.is_some(), name)),
    );
    let front_end = open.first().map(|(is_confirmed, name)| match is_confirmed {
        true => (format!("{name} has requests in flight"), true),
        false => (format!("{name} has not confirmed the drain"), false),
    });
    front_end.or_else(|| {
        let hosts = linking_hosts(containers).filter(|_| waits_for_links)?;
        let text = format!("links on {hosts} have open connections, perhaps idle ones; --link-wait limits this wait");
        Some((text, true))
    })
}
