//! Which requests the steps of a round may cost. A request that fails beyond that has no cause.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};

use super::clients::Failure;
use super::shop::{self, HOSTS, PROGRAMS};
use super::steps::{Kind, Step};

/// The manual's statement of the costs, from which all seconds are read.
const PAGE: &str = include_str!("../../docs/concepts/faults.md");

/// One for each container that calls the API.
const RACES_MAX: usize = 3;

/// The first number after these words of the page, as seconds.
fn stated(words: &str) -> Duration {
    let (_, rest) = PAGE.split_once(words).unwrap();
    let mut parts = rest.split(|one: char| !one.is_ascii_digit());
    Duration::from_secs(parts.find_map(|part| part.parse().ok()).unwrap())
}

/// A step with its times.
#[derive(Clone, Debug)]
pub(super) struct Taken {
    pub(super) step: Step,
    pub(super) action: Range<Instant>,
    pub(super) repair: Range<Instant>,
}

/// The time after a step, or after its repair, in which any request may fail. With zero, the step costs only the requests that
/// nothing else can serve.
fn window(kind: Kind) -> Duration {
    stated(match kind {
        Kind::Stop | Kind::Kill | Kind::Recreate | Kind::Swap => "| a container",
        Kind::Engine => "| the engine",
        Kind::Muster => "| muster is",
        Kind::Disk => "| the disk",
        Kind::Proxy => "| the proxy",
        Kind::Relay => "| the relay",
        Kind::Reboot => "| a host loses power",
        Kind::Partition => "| the network",
        Kind::Rejoin => "| a worker",
        Kind::Drain => "| a host is drained",
        Kind::Grant => "| a grant",
        Kind::Deploy | Kind::Command => "| `muster deploy`",
        Kind::Config | Kind::Password | Kind::Addition | Kind::Certificate => "| a key of",
        Kind::Upgrade | Kind::Recover => "| a host is upgraded",
    })
}

/// What the steps take away until their repair.
#[derive(Debug, Default)]
struct Damage {
    instances: BTreeSet<(usize, String)>,
    /// The hosts whose containers get no new requests, but keep running.
    withdrawn: BTreeSet<usize>,
    /// The programs that cannot call.
    callers: BTreeSet<(usize, String)>,
    cuts: BTreeSet<(usize, usize)>,
    fronts: BTreeSet<usize>,
    /// Whether the copies of `conf` restart, one at a time.
    is_configured: bool,
}

impl Damage {
    fn of(steps: &[&Taken]) -> Self {
        let mut damage = Self::default();
        for one in steps {
            damage.add(one);
        }
        damage
    }

    fn explains(&self, failure: &Failure) -> bool {
        let (front, service) = (failure.front, failure.service);
        // A stream cannot move to another instance.
        let is_cut = |host: usize| {
            self.instances.contains(&(host, service.to_owned()))
                || self.cuts.contains(&(host, front))
                || self.cuts.contains(&(front, host))
        };
        self.fronts.contains(&front)
            || (failure.instance).map_or_else(|| self.may_fail(front, service), is_cut)
    }

    fn add(&mut self, taken: &Taken) {
        let (step, host) = (&taken.step, taken.step.host);
        let is_long = taken.repair.end - taken.action.start > stated("records last for");
        match step.kind {
            Kind::Stop | Kind::Kill | Kind::Recreate | Kind::Swap | Kind::Deploy => {
                match step.word(0).strip_suffix("-link") {
                    Some(caller) => self.callers.insert((host, caller.to_owned())),
                    None => self.instances.insert((host, step.word(0).to_owned())),
                };
            }
            Kind::Grant => (self.callers).extend(HOSTS.map(|host| (host, step.word(0).to_owned()))),
            Kind::Config => self.is_configured = true,
            Kind::Engine => self.empty(host),
            Kind::Drain => self.withdrawn.extend([host]),
            Kind::Muster | Kind::Disk if is_long => self.withdrawn.extend([host]),
            Kind::Proxy => self.fronts.extend([host]),
            Kind::Partition => self.cuts.extend(step.cuts()),
            Kind::Relay | Kind::Rejoin => self.cuts.extend(HOSTS.map(|other| (host, other))),
            Kind::Reboot => {
                self.fronts.extend(step.hosts());
                step.hosts().into_iter().for_each(|host| self.empty(host));
            }
            _ => {}
        }
    }

    fn empty(&mut self, host: usize) {
        (self.instances).extend(PROGRAMS.map(|one| (host, one.0.to_owned())));
    }

    /// Whether a call from a host finds no instance, or may find one whose own calls fail.
    fn may_fail(&self, from: usize, service: &str) -> bool {
        let is_reached =
            |to: usize| !self.cuts.contains(&(from, to)) && !self.cuts.contains(&(to, from));
        let hosts = shop::hosts_of(service).iter().copied();
        let hosts = hosts.filter(|host| !self.withdrawn.contains(host));
        let left =
            Vec::from_iter(hosts.filter(|&to| {
                is_reached(to) && !self.instances.contains(&(to, service.to_owned()))
            }));
        let is_broken = |host: usize| {
            self.callers.contains(&(host, service.to_owned()))
                || shop::callee(service).is_some_and(|next| self.may_fail(host, next))
        };
        let restarting = usize::from(self.is_configured && service == "conf");
        left.len() <= restarting || left.into_iter().any(is_broken)
    }
}

/// The failures that no step explains. `deploys` lists when each `muster deploy` began.
/// The time that a bad version may have traffic starts again with each deploy. `start_time` is that of the slowest program.
pub(super) fn unexplained<'a>(
    taken: &[Taken],
    deploys: &[Instant],
    start_time: Duration,
    failures: &'a [Failure],
) -> Vec<&'a Failure> {
    let is_bad_version = |one: &&Failure| one.text.contains("-failing");
    let first_bad = |failure: &Failure| {
        let deploy = deploys
            .iter()
            .filter(|start| **start <= failure.time.start)
            .max();
        let times = failures
            .iter()
            .filter(is_bad_version)
            .map(|one| one.time.start);
        times.filter(|time| Some(time) >= deploy).min()
    };
    let is_judged = taken.iter().all(|one| one.step.spares_clients());
    let is_explained = |failure: &Failure| {
        let overlaps =
            |start: Instant, end: Instant| failure.time.end >= start && failure.time.start <= end;
        let is_near = |one: &Taken| {
            let after = window(one.step.kind);
            let times = [&one.action, &one.repair];
            !after.is_zero()
                && times
                    .iter()
                    .any(|time| overlaps(time.start, time.end + after))
        };
        let end = |one: &Taken| one.repair.end + start_time + stated("answers again within");
        let lasting = Vec::from_iter(
            taken
                .iter()
                .filter(|one| overlaps(one.action.start, end(one))),
        );
        // One step may have been repaired before the other.
        let mut groups = lasting.chunks(1).chain([&lasting[..]]);
        // No relay can tell whether a call is on its way when the old version closes an idle connection.
        let is_race = |one: &Taken| {
            one.step.kind == Kind::Deploy
                && one.step.word(0) == "api"
                && failure.text.contains("! pooled ")
                && failures
                    .iter()
                    .filter(|other| other.text.contains("! pooled "))
                    .count()
                    <= RACES_MAX
        };
        taken.iter().any(|one| is_near(one) || is_race(one))
            || groups.any(|steps| Damage::of(steps).explains(failure))
    };
    let all = failures.iter().filter(|failure| {
        match first_bad(failure).filter(|_| is_bad_version(failure)) {
            Some(first) => is_judged && failure.time.start > first + stated("has traffic for"),
            None => !is_explained(failure),
        }
    });
    all.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::steps::{self, Round};

    /// Whether a round of a minute explains a failure at h1 in its middle.
    fn explains(steps: &str, service: &'static str) -> bool {
        let start = Instant::now();
        let at = |seconds| {
            start + Duration::from_secs(seconds)..start + Duration::from_secs(seconds + 1)
        };
        let steps = Round::parse(&format!("{steps}, line 0, 60 s"))
            .steps
            .into_iter();
        let taken = Vec::from_iter(steps.map(|step| Taken {
            step,
            action: at(0),
            repair: at(60),
        }));
        let failure = Failure {
            front: 0,
            service,
            instance: None,
            time: at(30),
            text: String::new(),
        };
        unexplained(&taken, &[], Duration::ZERO, &[failure]).is_empty()
    }

    #[test]
    fn the_page_states_the_cost_of_each_step() {
        let kinds = steps::OPERATIONS.into_iter().chain(steps::FAULTS);
        assert_eq!(kinds.map(window).max(), Some(stated("| the network")));
    }

    #[test]
    fn only_a_request_that_nothing_can_serve_may_fail_for_long() {
        assert!(explains("kill h3 db", "web"));
        assert!(!explains("kill h3 db", "pub"));
        assert!(!explains("kill h2 api", "web"));
        assert!(explains("kill h2 api + stop h3 api", "web"));
        assert!(explains("relay h4 pause + kill h4 web-link", "web"));
        assert!(!explains("reboot h2 one", "web"));
        assert!(explains("reboot h1 one", "pub"));
        assert!(!explains("config h1 fatal", "conf"));
        assert!(!explains("kill h2 conf", "conf"));
        assert!(explains("kill h2 conf + config h1 fatal", "conf"));
    }
}
