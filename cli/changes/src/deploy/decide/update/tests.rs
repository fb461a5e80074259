//! Tests the rules of an update against a model of a service, whose registrator and proxy follow the stages at once. Each test
//! breaks the model in a different way.

use std::time::Duration;

use catalog::connection::Connection;
use catalog::drain::Wait;
use catalog::overrides::Stage;
use catalog::record::State;
use catalog::route::Route;
use catalog::traffic::Tally;

use super::baseline::{Answers, Baseline};
use super::drain::{DRAIN_DEFAULT, Limits};
use super::effect::{Effect, Input, Outcome};
use super::machine::Update;
use super::observation::{ContainerState, Observation, regression};
use super::options::{Options, Peer};
use crate::errors::{InstanceKey, Requests, Routed};
use crate::probe::{Probe, Target};

pub(super) fn state(name: &str, stage: Stage) -> ContainerState {
    let record = match stage {
        Stage::Held => None,
        Stage::Serving | Stage::Standby => Some(State::Up),
        Stage::Draining => Some(State::Draining),
    };
    ContainerState {
        name: name.to_owned(),
        health: Some(State::Up),
        ports: [(80, vec![Route::parse("a.test").unwrap()])].into(),
        open_ports: [80].into(),
        records: vec![record],
        ..ContainerState::default()
    }
}

/// With these options, a failure ends the update at once, as with `failure_action: pause`. `simulation.rs` covers the rollbacks.
pub(super) fn options() -> Options {
    Options {
        is_stop_first: true,
        monitor: Duration::from_secs(10),
        monitor_alone: Duration::from_secs(5),
        drain: Limits::new(DRAIN_DEFAULT, None),
        ..Options::default()
    }
}

/// Runs an update with an observation every second. The first line of the result has the changes of stages and the decisions,
/// each with a time. The lines that the update prints follow.
fn transcript(options: Options, spoil: impl Fn(u64, &mut Observation)) -> String {
    let observe = |second, (old, new), is_stopped: bool| {
        let mut observation = Observation {
            old: vec![state("old", old)],
            new: vec![state("new", new)],
            ..Observation::default()
        };
        observation.old[0].end = is_stopped.then(|| "exited".to_owned());
        spoil(second, &mut observation);
        observation
    };
    // The old version's routes and callers were the same before the update.
    let [first, second] =
        [0, 2].map(|second| observe(second, (Stage::Serving, Stage::Serving), false));
    let mut routed = first.callers.clone();
    routed.adopt_present(&second.callers);
    let before = Baseline {
        requests: 0,
        ..Baseline::new(&first, routed, Answers::default())
    };
    let created = Input::Created {
        peers: options.peers.clone(),
        has_data: options.has_data,
        restarts: 0,
    };
    let (mut update, mut effects) = (Update::new(options, before), Vec::new());
    update.step(Duration::ZERO, created, &mut Vec::new());
    let (mut stages, mut is_stopped) = ((Stage::Serving, Stage::Held), false);
    let (mut changes, mut lines) = (Vec::new(), Vec::new());
    for second in 0..2000 {
        let observation = Box::new(observe(second, stages, is_stopped));
        let mut result = None;
        update.step(
            Duration::from_secs(second),
            Input::Observed(observation),
            &mut effects,
        );
        for effect in effects.drain(..) {
            let end = match effect {
                Effect::Stage { old, new } if (old, new) != stages => {
                    assert!(old == Stage::Serving || new == Stage::Serving);
                    stages = (old, new);
                    changes.push(format!("{second} {old:?}/{new:?}"));
                    continue;
                }
                Effect::RestartCaller(name) => {
                    changes.push(format!("{second} restart {name}"));
                    continue;
                }
                Effect::Say(line) => {
                    lines.push(line);
                    continue;
                }
                Effect::End(Outcome::Finished) => "passed".to_owned(),
                Effect::End(Outcome::Pending { .. }) => "provisional".to_owned(),
                Effect::End(Outcome::Left(failure)) => format!("left: {}", failure.message),
                Effect::End(Outcome::Failed(failure) | Outcome::RolledBack(failure)) => {
                    format!("failed: {} {:?}", failure.message, failure.hint)
                }
                other => {
                    is_stopped |= other == Effect::StopOld;
                    continue;
                }
            };
            result = Some(end);
        }
        if let Some(end) = result {
            changes.push(format!("{second} {end}"));
            return format!("{}\n{}", changes.join(", "), lines.join("\n"));
        }
    }
    panic!("no result: {changes:?}");
}

#[track_caller]
pub(super) fn check_with(options: Options, spoil: impl Fn(u64, &mut Observation), parts: &[&str]) {
    let text = format!("^{}", transcript(options, spoil));
    assert!(parts.iter().all(|part| text.contains(part)), "{text}");
}

#[track_caller]
pub(super) fn check(spoil: impl Fn(u64, &mut Observation), parts: &[&str]) {
    check_with(options(), spoil, parts);
}

/// The results at `second` of the test requests to a service. The requests fail during the seconds in `failing`.
pub(crate) fn probe(service: &str, second: u64, failing: &std::ops::Range<u64>) -> Probe {
    let age = |then: u64| Duration::from_secs(second - then);
    let has_failed = failing.contains(&second);
    Probe {
        target: Target {
            service: service.to_owned(),
            container: service.to_owned(),
            name: "its route".to_owned(),
            is_check: false,
            is_named: false,
            has_succeeded: false,
            address: ([127, 0, 0, 1], 80).into(),
            is_tls: false,
            host: String::new(),
            has_invented_host: false,
            path: String::new(),
        },
        passed: if has_failed {
            failing.start.checked_sub(1).map(age)
        } else {
            Some(age(second))
        },
        failures: (failing.start..=second)
            .filter(|_| has_failed)
            .map(|then| (age(then), age(then)))
            .collect(),
        reason: "answers 500".to_owned(),
        status: Some(if has_failed { 500 } else { 200 }),
    }
}

#[test]
fn a_good_version_passes_and_missing_counts_are_named() {
    let stages = "^5 Serving/Serving, 6 Standby/Serving, 16 Draining/Serving, 18 passed";
    check(|_, _| {}, &[stages, "no request came"]);
    check(
        |_, seen| seen.uncounted = Some("h is silent".into()),
        &[stages, "unseen: h is silent"],
    );
}

#[test]
fn a_crash_at_any_time_fails_the_version() {
    for at in 0..=18 {
        let end = format!("{at} failed: new exited");
        check(
            |second, seen| seen.new[0].end = (second >= at).then(|| "exited".into()),
            &[&end],
        );
        check(
            |second, seen| seen.new[0].restarts = u64::from(second >= at),
            &[&end],
        );
    }
}

#[test]
fn a_version_that_a_proxy_holds_back_fails_before_and_after_its_release() {
    for (at, expected) in [
        (2, "^2 failed: h1/web gives"),
        (8, "8 failed: h1/web gives"),
    ] {
        check(
            |second, seen| seen.held_back_by = (second >= at).then(|| "h1/web".into()),
            &[expected],
        );
    }
}

#[test]
fn a_first_start_may_restart_until_the_timeout() {
    let first = Options {
        is_first: true,
        ..options()
    };
    for (last, expected) in [(20, "27 passed"), (999, "60 failed: after 1m")] {
        let spoil = |second: u64, seen: &mut Observation| {
            seen.new[0].restarts = second.min(last) / 2;
            seen.old.clear();
        };
        check_with(first.clone(), spoil, &[expected]);
    }
}

#[test]
fn a_version_that_is_not_ready_or_loses_a_route_is_never_released() {
    check(
        |_, seen| seen.new[0].open_ports.clear(),
        &["^60 failed", "does not listen on port 80", "0.0.0.0"],
    );
    check(
        |_, seen| (seen.new[0].open_ports, seen.new[0].listening) = ([].into(), [8080].into()),
        &["does not listen on port 80, only on 8080"],
    );
    check(
        |_, seen| seen.new[0].health = Some(State::Starting),
        &["^60 failed", "health check"],
    );
    let slow_check = |_, seen: &mut Observation| {
        (seen.new[0].health, seen.new[0].check_time) =
            (Some(State::Starting), Duration::from_secs(200));
    };
    check(slow_check, &["^200 failed"]);
    check(
        |_, seen| seen.new[0].ports.clear(),
        &["^0 failed", "lacks the route a.test"],
    );
    let closed = |_, seen: &mut Observation| {
        seen.new[0].ports.get_mut(&80).unwrap()[0]
            .options
            .access
            .close("no user");
    };
    check(closed, &["^0 failed", "would close the route"]);
    let renamed = |_, seen: &mut Observation| {
        seen.new[0].ports.get_mut(&80).unwrap()[0].owned_by = Some("shop".into());
    };
    check(renamed, &["^0 failed", "another service name than shop"]);
}

#[test]
fn a_version_gets_traffic_only_once_its_routes_answer_and_must_keep_answering() {
    for (failing, expected) in [
        (
            0..15,
            "^15 Serving/Serving, 16 Standby/Serving, 26 Draining/Serving, 28 passed",
        ),
        (0..999, "^60 failed: after 1m"),
        (9..11, "18 passed"),
        (9..99, "11 failed: own answers 500"),
    ] {
        check(
            |second, seen| seen.probes = vec![probe("own", second, &failing)],
            &[expected],
        );
    }
}

#[test]
fn a_rename_is_accepted_once_each_file_reads_both_names_and_lists_the_new_version() {
    let pair = |service: &str, file: &str| (service.to_owned(), file.to_owned());
    let before = Baseline {
        proxied: ["www".to_owned()].into(),
        listed: [pair("www", "a"), pair("www", "b")].into(),
        ..Baseline::default()
    };
    for (readers, listers, is_lost, is_awaited) in [
        (&["a", "b"][..], &["a", "b"][..], false, false),
        (&["a", "b"], &["a"], false, true),
        (&["a"], &["a"], true, true),
        (&[], &[], true, true),
    ] {
        let new = ContainerState {
            services: [pair("site", "")].into(),
            readers: readers.iter().map(|file| pair("site", file)).collect(),
            listed: ["a", "b"]
                .map(|file| (pair("site", file), listers.contains(&file)))
                .into(),
            ..ContainerState::default()
        };
        let seen = Observation {
            new: vec![new],
            ..Observation::default()
        };
        let found = (
            seen.loss(&before, false).is_some(),
            seen.unlisted(&before).is_some(),
        );
        assert_eq!(found, (is_lost, is_awaited), "{readers:?} {listers:?}");
    }
}

#[test]
fn a_caller_that_fails_after_the_stop_is_restarted_once() {
    for (failing, is_pending, expected) in [
        (0..0, false, "11 Draining/Serving, 19 passed"),
        (14..19, false, "16 restart web, 26 passed"),
        (14..99, false, "16 restart web, 23 failed: web answers 500"),
        (14..99, true, "16 restart web, 23 provisional"),
        // The old version still runs, so a stale address cannot explain the caller's failure.
        (8..99, false, "10 failed: web answers 500"),
    ] {
        let peers = vec![Peer {
            service: "web".to_owned(),
            is_direct_caller: true,
            is_pending,
            ..Peer::default()
        }];
        let spoil =
            |second, seen: &mut Observation| seen.probes = vec![probe("web", second, &failing)];
        check_with(Options { peers, ..options() }, spoil, &[expected]);
    }
}

#[test]
fn errors_fail_the_version_at_the_first_observation_also_those_that_the_standby_has_hidden() {
    let tally = |errors, requests| Tally { requests, errors };
    check(
        |second, seen| {
            seen.new[0].tally = if second >= 8 {
                tally(20, 20)
            } else {
                tally(0, 0)
            }
        },
        &["8 failed"],
    );
    let busy = |second, seen: &mut Observation| {
        seen.new[0].tally = tally(if second > 16 { 20 } else { 0 }, 100 * second);
    };
    check(busy, &["17 failed", "20 of 100"]);
    let quiet = |second, seen: &mut Observation| {
        let count = u64::from(second > 22);
        (seen.old[0].tally.requests, seen.new[0].tally) =
            (u64::from(second > 10), tally(count, count));
    };
    check(quiet, &["26 failed", "1 of 1"]);
}

#[test]
fn a_long_request_only_delays_the_end_and_a_stuck_front_end_keeps_the_old_version() {
    let request = |_, seen: &mut Observation| {
        seen.waits = vec![Wait::Requests {
            front_end: "h/proxy".to_owned(),
            count: 1,
        }];
    };
    check(request, &["106 passed", "although h/proxy has 1 request"]);
    let drain = Limits::new(Duration::from_secs(200), None);
    check_with(Options { drain, ..options() }, request, &["216 passed"]);
    check(
        |_, seen| seen.waits = vec![Wait::FrontEnd("h/proxy".to_owned())],
        &["106 failed: h/proxy has not confirmed"],
    );
}

fn web() -> InstanceKey {
    InstanceKey::new("web", "h")
}

fn caller(total: Tally, recent: Tally) -> Routed {
    Routed {
        front_ends: vec!["h".to_owned()],
        instances: [(web(), Requests { total, recent })].into(),
    }
}

/// Models a service without a route. The service's caller gets ten requests a second, which fail during the seconds in `failing`.
fn linked(is_pooled: bool, failing: std::ops::Range<u64>) -> impl Fn(u64, &mut Observation) {
    move |second, seen| {
        for one in seen.old.iter_mut().chain(&mut seen.new) {
            one.ports.insert(80, Vec::new());
        }
        if is_pooled && seen.old[0].end.is_none() {
            seen.waits = vec![Wait::Connections {
                host: "h".to_owned(),
                open: 1,
                idle: 1,
            }];
        }
        let total = Tally {
            requests: 10 * second,
            errors: 10 * (second.clamp(failing.start, failing.end) - failing.start),
        };
        seen.callers = caller(total, Tally::default());
    }
}

#[test]
fn a_service_behind_a_link_is_judged_by_its_callers() {
    check(linked(false, 0..0), &["18 passed", "did not rise"]);
    check(
        linked(false, 7..99),
        &["8 failed", "web on h answered 10 of 20"],
    );
    let unseen = |second, seen: &mut Observation| {
        linked(false, 0..0)(second, seen);
        seen.callers = Routed::default();
    };
    check(
        unseen,
        &[
            "18 passed",
            "only that the new version kept running and failed no health check",
        ],
    );
}

#[test]
fn only_a_call_delays_the_stop_and_the_callers_errors_count_meanwhile() {
    check(
        linked(true, 0..0),
        &["so that its callers on h connect", "24 passed"],
    );
    check(linked(true, 20..99), &["21 failed"]);
    let drain = Limits::new(DRAIN_DEFAULT, Some(Duration::from_secs(20)));
    check_with(
        Options { drain, ..options() },
        linked(true, 0..0),
        &["--link-wait", "42 passed"],
    );
    for (failing, expected) in [(0..0, "112 passed"), (100..999, "101 failed")] {
        let calling = |second, seen: &mut Observation| {
            linked(false, failing.clone())(second, seen);
            seen.waits = vec![Wait::Connections {
                host: "h".to_owned(),
                open: 2,
                idle: 1,
            }];
        };
        check(calling, &[expected]);
    }
}

#[test]
fn the_errors_of_a_failing_old_version_are_not_held_against_its_repair() {
    // The caller's connection pool uses the old version until that version stops.
    check(linked(true, 0..18), &["24 passed"]);
}

#[test]
fn an_ended_outage_of_the_old_version_does_not_excuse_the_new_one() {
    let tally = |errors, requests| Tally { requests, errors };
    let observe = |total| Observation {
        old: vec![ContainerState {
            tally: total,
            ..state("old", Stage::Serving)
        }],
        recent: total,
        callers: caller(total, total),
        ..Observation::default()
    };
    let first = observe(tally(300, 600));
    let mut routed = first.routed();
    routed.adopt_present(&observe(tally(300, 700)).routed());
    let before = Baseline::new(&first, routed, Answers::default());
    assert_eq!(before.recent, tally(0, 100));
    assert_eq!(Vec::from_iter(before.callers.keys()), [&web()]);
}

#[test]
fn after_a_gap_the_callers_have_half_of_the_watch_to_recover() {
    for (failing, expected) in [(2..5, "11 passed"), (2..99, "6 failed")] {
        let spoil = |second, seen: &mut Observation| {
            linked(false, failing.clone())(second, seen);
            seen.old.clear();
        };
        check(spoil, &[expected]);
    }
}

#[test]
fn an_old_version_without_a_record_is_stopped_because_pools_may_still_call_it() {
    let unhealthy = |second, seen: &mut Observation| {
        let is_stopped = seen.old[0].end.is_some();
        // The links count no connections to the old version, and the errors begin when the pool loses that version.
        linked(false, if is_stopped { 0..99 } else { 0..0 })(second, seen);
        (seen.old[0].is_linked, seen.old[0].records) = (true, vec![None]);
    };
    check(unhealthy, &["stopping the old version", "failed"]);
}

#[test]
fn the_usual_share_of_errors_follows_an_outage_that_has_begun_or_ended() {
    let tally = |(errors, requests)| Tally { requests, errors };
    for (minute, present, expected) in [
        ((10, 1000), (40, 40), (40, 40)),
        ((900, 1000), (0, 40), (0, 40)),
        ((180, 600), (0, 20), (0, 20)),
        ((900, 1000), (0, 0), (900, 1000)),
    ] {
        let mut first = caller(Tally::default(), tally(minute));
        first.adopt_present(&caller(tally(present), Tally::default()));
        assert_eq!(first.instances[&web()].recent, tally(expected));
    }
}

#[test]
fn a_baseline_needs_enough_requests_of_each_failing_instance_that_is_in_use() {
    let tally = |(errors, requests)| Tally { requests, errors };
    for (minute, present, is_unclear) in [
        ((180, 600), (0, 20), true),
        ((300, 600), (10, 20), true),
        ((180, 600), (0, 100), false),
        ((180, 600), (0, 0), false),
        ((1, 600), (0, 20), false),
    ] {
        let first = caller(Tally::default(), tally(minute));
        let later = caller(tally(present), Tally::default());
        assert_eq!(
            first.is_unclear(&later),
            is_unclear,
            "{minute:?} {present:?}"
        );
    }
}

#[test]
fn only_a_clear_rise_of_errors_is_a_regression() {
    let tally = |(errors, requests)| Tally { requests, errors };
    for (new, old, expected) in [
        ((0, 0), (0, 0), [false, false]),
        ((5, 5), (0, 0), [true, true]),
        ((2, 2), (0, 9), [false, true]),
        ((1, 9), (0, 9), [false, false]),
        ((40, 1000), (0, 1000), [false, false]),
        ((60, 1000), (0, 1000), [true, true]),
        ((40, 100), (300, 1000), [false, false]),
        ((90, 100), (300, 1000), [true, true]),
        ((50, 50), (50, 50), [false, false]),
    ] {
        let found =
            [false, true].map(|is_last| regression(&tally(new), &tally(old), is_last).is_some());
        assert_eq!(found, expected, "{new:?} after {old:?}");
    }
}

#[test]
fn the_past_of_a_front_end_that_was_silent_does_not_dilute_the_callers_errors() {
    let spoil = |failing: std::ops::Range<u64>| {
        move |second, observation: &mut Observation| {
            linked(false, failing.clone())(second, observation);
            if matches!(second, 6 | 18) {
                observation.uncounted = Some("busy is silent".to_owned());
            } else {
                observation.callers.front_ends.push("busy".to_owned());
                observation
                    .callers
                    .instances
                    .get_mut(&web())
                    .unwrap()
                    .total
                    .requests += 1_000_000;
            }
        }
    };
    check(spoil(7..99), &["failed", "web on h answered 10 of 10"]);
    check(spoil(0..0), &["18 passed", "unseen: busy is silent"]);
}

#[test]
fn an_observation_without_counts_does_not_hide_the_callers_errors() {
    // The baseline is taken in second 0, and the monitoring begins in second 6.
    for blind in 0..=7 {
        let spoil = |second, observation: &mut Observation| {
            linked(false, 7..99)(second, observation);
            if second == blind {
                observation.callers = Routed::default();
            }
        };
        check(spoil, &["failed", "it may call the new version"]);
    }
}

#[test]
fn a_version_that_serves_nothing_fails_only_if_it_gets_the_requests_of_a_busy_service() {
    for (old, (is_called, requests, served), verdict) in [
        (50, (true, 0, 0), "accepts requests and has served none"),
        (50, (false, 9, 0), "served none of 9 requests"),
        (50, (true, 9, 1), "18 passed"),
        (50, (false, 0, 0), "passed"),
        (1, (true, 0, 0), "passed"),
    ] {
        let spoil = |_, observation: &mut Observation| {
            (
                observation.old[0].tally.requests,
                observation.old[0].responses.served,
            ) = (old, old);
            let new = &mut observation.new[0];
            (new.is_called, new.tally.requests) = (is_called, requests);
            (new.responses.served, new.responses.abandoned) = (served, requests - served);
        };
        check(spoil, &[verdict]);
    }
}

#[test]
fn errors_before_a_version_listens_are_not_its_own() {
    for is_first in [false, true] {
        let spoil = |second: u64, seen: &mut Observation| {
            seen.old.clear();
            seen.new[0].open_ports.retain(|_| second >= 5);
            seen.new[0].tally = Tally {
                requests: 8 * second,
                errors: 8 * second.min(5),
            };
        };
        let parts = ["^5 Serving/Serving", "16 passed", " 0 of them with 5xx"];
        check_with(
            Options {
                is_first,
                ..options()
            },
            spoil,
            &parts,
        );
    }
}

#[test]
fn a_few_errors_that_the_other_hosts_have_too_do_not_count() {
    for (own, (errors, requests), expected) in [
        (3, (3, 3), "18 passed"),
        (9, (8, 10), "18 passed"),
        (3, (0, 3), "16 failed"),
        (50, (50, 50), "9 failed"),
    ] {
        let spoil = |second, seen: &mut Observation| {
            seen.siblings.total.requests = 1000;
            if second > 8 {
                seen.new[0].tally = Tally {
                    requests: own,
                    errors: own,
                };
                seen.siblings.total.add(Tally { requests, errors });
            }
        };
        check(spoil, &[expected]);
    }
}

#[test]
fn errors_that_have_ended_need_no_measurement() {
    let tally = |(errors, requests)| Tally { requests, errors };
    for (last_seconds, has_recovered, usual) in [
        ((0, 40), true, (0, 40)),
        ((0, 0), true, (50, 500)),
        ((1, 40), false, (50, 500)),
    ] {
        let [mut minute, last] =
            [(50, 500), last_seconds].map(|one| caller(Tally::default(), tally(one)));
        assert_eq!(minute.adopt_recovery(&last), has_recovered);
        assert_eq!(minute.instances[&web()].recent, tally(usual));
    }
}

#[test]
fn an_idle_stream_does_not_delay_the_end_unless_a_slow_request_is_open_too() {
    let minute = Duration::from_secs(60);
    let slow = Connection {
        sent: minute,
        seems_answered: true,
        ..Connection::default()
    };
    let stream = Connection {
        received: Some(minute),
        ..slow
    };
    for (connections, expected) in [
        (vec![stream], "18 passed"),
        (vec![stream, slow], "106 passed"),
    ] {
        let spoil = |_, seen: &mut Observation| {
            seen.waits = vec![Wait::Requests {
                front_end: "h/proxy".to_owned(),
                count: connections.len(),
            }];
            seen.connections.clone_from(&connections);
        };
        check(spoil, &[expected]);
    }
}

#[test]
fn the_errors_of_callers_during_the_downtime_are_reported() {
    let peers = vec![Peer {
        service: "web".to_owned(),
        instances: vec![web()],
        ..Peer::default()
    }];
    let spoil = |second, seen: &mut Observation| {
        linked(false, 2..4)(second, seen);
        seen.old.clear();
    };
    let text = transcript(
        Options {
            peers,
            service: "db".to_owned(),
            ..options()
        },
        spoil,
    );
    let parts = [
        "11 passed",
        "answered 20 requests with 5xx",
        "if its depends_on names db",
    ];
    assert!(
        parts.iter().all(|part| text.contains(part)) && !text.contains("did not rise"),
        "{text}"
    );
}

#[test]
fn an_update_stays_pending_for_a_shared_image_unless_it_has_data() {
    for (has_data, expected) in [(false, "18 provisional"), (true, "18 passed")] {
        check_with(
            Options {
                shares_image: true,
                has_data,
                ..options()
            },
            |_, _| {},
            &[expected],
        );
    }
}
