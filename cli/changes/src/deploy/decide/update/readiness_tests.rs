//! The start of a new version after downtime, in the model of `tests.rs`.

use std::time::Duration;

use catalog::record::State;

use super::activity::Activity;
use super::observation::Observation;
use super::options::{Options, Peer};
use super::tests::{check, check_with, options, probe};
use crate::probe::Probe;

#[test]
fn work_on_a_volume_is_awaited_and_never_stopped() {
    for (works_until, ready_at, is_unhealthy, timeout, expected) in [
        (120, 120, false, None, "131 passed"),
        (120, 120, true, None, "131 passed"),
        (120, 120, false, Some(30), "^30 left: after 30s"),
        (120, 120, true, Some(30), "^30 left"),
        (9999, 9999, false, None, "^1800 left"),
        (100, 9999, false, None, "^160 failed: after 2m40s"),
        (10, 9999, false, None, "^60 failed"),
        (2, 9999, false, Some(10), "^10 failed"),
        (
            2,
            9999,
            true,
            None,
            "^15 failed: new fails its health check",
        ),
    ] {
        let spoil = |second: u64, seen: &mut Observation| {
            seen.old.clear();
            let (new, log) = (
                &mut seen.new[0],
                format!("step {}.", second.min(works_until)),
            );
            new.activity = Some(Activity {
                log,
                ..Activity::default()
            });
            new.open_ports.retain(|_| second >= ready_at);
            if is_unhealthy && second < ready_at {
                new.health = Some(State::Down);
            }
        };
        let timeout = timeout.map(Duration::from_secs);
        check_with(
            Options {
                has_data: true,
                timeout,
                ..options()
            },
            spoil,
            &[expected],
        );
    }
}

#[test]
fn a_version_may_answer_with_errors_while_it_starts() {
    for (status, until, is_urgent, timeout, expected) in [
        (500, 45, false, None, "56 passed"),
        (500, 999, false, None, "^60 failed"),
        (500, 999, true, None, "^15 failed"),
        (500, 45, true, Some(50), "56 passed"),
        (503, 45, true, None, "56 passed"),
    ] {
        let spoil = |second, seen: &mut Observation| {
            seen.old.clear();
            seen.probes = vec![Probe {
                status: Some(if second < until { status } else { 200 }),
                ..probe("own", second, &(0..until))
            }];
        };
        let timeout = timeout.map(Duration::from_secs);
        check_with(
            Options {
                timeout,
                is_urgent,
                ..options()
            },
            spoil,
            &[expected],
        );
    }
}

#[test]
fn a_service_without_registered_ports_is_ready_on_those_of_its_old_version() {
    for (port, expected) in [
        (Some(9000), "^20 Serving"),
        (Some(9001), "^20 Serving"),
        (None, "^60 Serving"),
    ] {
        let spoil = |second, seen: &mut Observation| {
            for one in seen.old.iter_mut().chain(&mut seen.new) {
                one.ports.clear();
                one.open_ports.clear();
            }
            seen.old[0].listening.insert(9000);
            seen.new[0].listening.extend(port.filter(|_| second >= 20));
        };
        check(spoil, &[expected, "passed"]);
    }
}

#[test]
fn the_commands_own_health_check_counts_until_the_engine_has_a_result() {
    for (result_at, expected) in [(30, "13 passed"), (9, "9 failed")] {
        let spoil = |second, seen: &mut Observation| {
            seen.old.clear();
            seen.new[0].is_checked = second >= 2;
            seen.new[0].health = Some(if second < result_at {
                State::Starting
            } else {
                State::Down
            });
        };
        check(spoil, &["^2 Serving/Serving", expected]);
    }
}

#[test]
fn a_worker_with_an_inherited_route_is_told_how_to_decline_it() {
    for (has_port, expected) in [(false, "^15 failed"), (true, "^60 failed")] {
        let spoil = |_, seen: &mut Observation| {
            seen.old.clear();
            seen.new[0].open_ports.clear();
            seen.new[0].ports.retain(|_, _| has_port);
            seen.new[0].unrouted = (!has_port).then(|| "no port".to_owned());
        };
        check(spoil, &[expected, "muster.route=none"]);
    }
}

#[test]
fn a_first_start_beside_other_instances_waits_only_for_its_backend() {
    for (status, expected) in [(502, "^20 Serving"), (500, "^0 Serving")] {
        let spoil = |second, seen: &mut Observation| {
            seen.old.clear();
            seen.probes = vec![Probe {
                status: Some(status),
                ..probe("own", second, &(0..20))
            }];
        };
        check_with(
            Options {
                is_first: true,
                ..options()
            },
            spoil,
            &[expected],
        );
    }
}

#[test]
fn work_is_also_awaited_if_only_a_proxy_in_front_shows_that_it_is_not_ready() {
    for (status, works_until, expected) in [
        (502, 120, "passed"),
        (502, 2, "8 failed"),
        (500, 120, "8 failed"),
    ] {
        let spoil = |second: u64, seen: &mut Observation| {
            seen.old.clear();
            let log = format!("step {}.", second.min(works_until));
            seen.new[0].activity = Some(Activity {
                log,
                ..Activity::default()
            });
            seen.probes = vec![Probe {
                status: Some(status),
                ..probe("web", second, &(0..120))
            }];
        };
        let peers = vec![Peer {
            service: "web".to_owned(),
            ..Peer::default()
        }];
        check_with(
            Options {
                has_data: true,
                peers,
                ..options()
            },
            spoil,
            &[expected],
        );
    }
}
