//! Trials against a model of a service, whose agent and front end follow the stages at once.
//! Each test spoils the model in one way.

use std::time::Duration;

use catalog::overrides::Stage;
use catalog::record::State;
use catalog::route::Route;
use catalog::traffic::Tally;

use super::sight::{Seen, Sight, regression};
use super::trial::{Terms, Trial};
use crate::errors::{Requests, Routed};

fn seen(name: &str, stage: Stage) -> Seen {
    let (record, in_flight) = match stage {
        Stage::Held => (None, Some(0)),
        Stage::Serving | Stage::Standby => (Some(State::Up), None),
        Stage::Draining => (Some(State::Draining), Some(0)),
    };
    Seen {
        name: name.to_owned(),
        health: Some(State::Up),
        ports: [(80, vec![Route::parse("a.test").unwrap()])].into(),
        open_ports: [80].into(),
        records: vec![record],
        in_flight: vec![("h/proxy".to_owned(), in_flight)],
        ..Seen::default()
    }
}

/// Looks once a second. Returns the changes of stages with their times, then the progress and the verdict.
fn transcript(spoil: impl Fn(u64, &mut Sight)) -> String {
    let terms = Terms {
        ready_within: Duration::from_secs(60),
        monitor: Duration::from_secs(10),
        link_wait: Duration::from_secs(20),
        ..Terms::default()
    };
    let mut before = Sight {
        old: vec![seen("old", Stage::Serving)],
        ..Sight::default()
    };
    // The old version's routes and callers were the same before the update.
    let mut first = Sight {
        new: before.old.clone(),
        ..before.clone()
    };
    spoil(0, &mut first);
    let mut second = first.clone();
    spoil(2, &mut second);
    first.callers.adopt_present(&second.callers);
    (before.old[0].ports, before.callers) = (first.old.remove(0).ports, first.callers);
    let mut trial = Trial::new(terms, before);
    let mut changes = Vec::new();
    for second in 0..300 {
        let (old, new) = trial.stages();
        assert!(old == Stage::Serving || new == Stage::Serving);
        let mut sight = Sight {
            old: vec![seen("old", old)],
            new: vec![seen("new", new)],
            ..Sight::default()
        };
        sight.old[0].end = trial.stops_old().then(|| "exited".to_owned());
        spoil(second, &mut sight);
        if let Some(verdict) = trial.step(Duration::from_secs(second), &sight) {
            let loser = if verdict.is_ok() { old } else { new };
            assert!(matches!(loser, Stage::Held | Stage::Draining), "{loser:?}");
            changes.push(format!(
                "{second} {}",
                if verdict.is_ok() { "passed" } else { "failed" }
            ));
            return format!("{}\n{}", changes.join(", "), trial.lines.join("\n"));
        }
        if trial.stages() != (old, new) {
            changes.push(format!(
                "{second} {:?}/{:?}",
                trial.stages().0,
                trial.stages().1
            ));
        }
    }
    panic!("no verdict: {changes:?}");
}

#[track_caller]
fn check(spoil: impl Fn(u64, &mut Sight), parts: &[&str]) {
    let text = format!("^{}", transcript(spoil));
    assert!(parts.iter().all(|part| text.contains(part)), "{text}");
}

#[test]
fn a_good_version_passes_and_missing_counts_are_named() {
    let stages = "^5 Serving/Serving, 6 Standby/Serving, 16 Draining/Serving, 18 passed";
    check(|_, _| {}, &[stages, "no request came"]);
    check(
        |_, sight| sight.uncounted = Some("h is silent".into()),
        &[stages, "unseen: h is silent"],
    );
}

#[test]
fn a_crash_at_any_time_fails_the_version() {
    for at in 0..=18 {
        check(
            |second, sight| sight.new[0].end = (second >= at).then(|| "exited".into()),
            &["failed", "new exited"],
        );
    }
}

#[test]
fn a_version_that_is_not_ready_or_loses_a_route_is_never_released() {
    check(
        |_, sight| sight.new[0].open_ports.clear(),
        &["^61 failed", "does not listen on port 80"],
    );
    check(
        |_, sight| sight.new[0].health = Some(State::Starting),
        &["^61 failed", "health check"],
    );
    check(
        |_, sight| sight.new[0].ports.clear(),
        &["^1 failed", "lacks the route a.test"],
    );
    let renamed = |_, sight: &mut Sight| {
        sight.new[0].ports.get_mut(&80).unwrap()[0].owned_by = Some("shop".into());
    };
    check(renamed, &["^1 failed", "another service name than shop"]);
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
        let spoil = |_, sight: &mut Sight| {
            (sight.old[0].tally.requests, sight.old[0].served) = (old, old);
            let new = &mut sight.new[0];
            (new.is_called, new.tally.requests, new.served) = (is_called, requests, served);
        };
        check(spoil, &[verdict]);
    }
}

#[test]
fn errors_turn_the_traffic_back_at_the_first_look() {
    let fails = |second, sight: &mut Sight| {
        let count = if second >= 8 { 20 } else { 0 };
        sight.new[0].tally = Tally {
            requests: count,
            errors: count,
        };
    };
    check(fails, &["8 Serving/Standby, 9 Serving/Draining, 11 failed"]);
    let with_options = |second, sight: &mut Sight| {
        fails(second, sight);
        sight.new[0].ports.get_mut(&80).unwrap()[0].strip = true;
    };
    check(with_options, &["9 Serving/Held"]);
}

#[test]
fn errors_that_the_standby_has_hidden_count_during_its_drain() {
    let busy = |second, sight: &mut Sight| {
        let errors = if second > 16 { 20 } else { 0 };
        sight.new[0].tally = Tally {
            requests: 100 * second,
            errors,
        };
    };
    check(busy, &["17 Serving/Standby", "20 of 100"]);
    let quiet = |second, sight: &mut Sight| {
        let count = u64::from(second > 22);
        sight.old[0].tally.requests = 2;
        sight.new[0].tally = Tally {
            requests: count,
            errors: count,
        };
    };
    check(quiet, &["26 Serving/Standby", "1 of 1"]);
}

#[test]
fn a_long_request_only_delays_the_end_and_a_stuck_front_end_keeps_the_old_version() {
    check(
        |_, sight| sight.old[0].in_flight[0].1 = Some(1),
        &["106 passed", "although h/proxy has requests"],
    );
    check(
        |_, sight| sight.old[0].in_flight[0].1 = None,
        &["failed", "h/proxy has not confirmed"],
    );
}

fn caller(total: Tally, recent: Tally) -> Routed {
    Routed {
        front_ends: vec!["h".to_owned()],
        instances: [("web".to_owned(), Requests { total, recent })].into(),
    }
}

/// A service without a route whose caller serves ten requests a second, and fails in the seconds of `failing`.
fn linked(is_pooled: bool, failing: std::ops::Range<u64>) -> impl Fn(u64, &mut Sight) {
    move |second, sight| {
        let is_kept = is_pooled && sight.old[0].end.is_none();
        for (one, open) in [(&mut sight.old[0], is_kept), (&mut sight.new[0], is_pooled)] {
            one.ports.insert(80, Vec::new());
            one.links = vec![("h".to_owned(), Some(usize::from(open)))];
        }
        let total = Tally {
            requests: 10 * second,
            errors: 10 * (second.clamp(failing.start, failing.end) - failing.start),
        };
        sight.callers = caller(total, Tally::default());
    }
}

#[test]
fn a_service_behind_a_link_is_judged_by_its_callers() {
    check(linked(false, 0..0), &["18 passed", "did not rise"]);
    check(
        linked(false, 7..99),
        &["8 Serving/Standby", "failed", "web answered 10 of 20"],
    );
    let unseen = |second, sight: &mut Sight| {
        linked(false, 0..0)(second, sight);
        sight.callers = Routed::default();
    };
    check(unseen, &["18 passed", "only exits and health"]);
}

#[test]
fn a_look_without_counts_does_not_hide_the_callers_errors() {
    // The baseline is taken in second 0, and the watch begins in second 6.
    for blind in 0..=7 {
        let spoil = |second, sight: &mut Sight| {
            linked(false, 7..99)(second, sight);
            if second == blind {
                sight.callers = Routed::default();
            }
        };
        check(spoil, &["failed", "it may call the new version"]);
    }
}

#[test]
fn the_past_of_a_front_end_that_was_silent_does_not_dilute_the_callers_errors() {
    let spoil = |failing: std::ops::Range<u64>| {
        move |second, sight: &mut Sight| {
            linked(false, failing.clone())(second, sight);
            if matches!(second, 6 | 18) {
                sight.uncounted = Some("busy is silent".to_owned());
            } else {
                sight.callers.front_ends.push("busy".to_owned());
                sight
                    .callers
                    .instances
                    .get_mut("web")
                    .unwrap()
                    .total
                    .requests += 1_000_000;
            }
        }
    };
    check(spoil(7..99), &["failed", "web answered 10 of 10"]);
    check(spoil(0..0), &["18 passed", "unseen: busy is silent"]);
}

#[test]
fn the_errors_of_a_failing_old_version_are_not_held_against_its_repair() {
    // The pool stays with the old version until its stop.
    check(linked(true, 0..38), &["49 passed"]);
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
        assert_eq!(first.instances["web"].recent, tally(expected));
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
fn an_ended_outage_of_the_old_version_does_not_excuse_the_new_one() {
    let tally = |errors, requests| Tally { requests, errors };
    let look = |total| {
        let mut old = seen("old", Stage::Serving);
        old.tally = total;
        Sight {
            old: vec![old],
            recent: total,
            callers: caller(total, total),
            ..Sight::default()
        }
    };
    let mut before = look(tally(300, 600));
    let mut routed = before.routed();
    routed.adopt_present(&look(tally(300, 700)).routed());
    before.set_baseline(routed);
    assert_eq!(before.recent, tally(0, 100));
    assert_eq!(Vec::from_iter(before.callers.instances.keys()), ["web"]);
}

#[test]
fn after_a_gap_the_callers_have_half_of_the_watch_to_recover() {
    for (failing, expected) in [(0..5, Ok(())), (0..99, Err(()))] {
        let terms = Terms {
            monitor: Duration::from_secs(10),
            ..Terms::default()
        };
        let look = |second| {
            let (old, new) = (seen("old", Stage::Serving), seen("new", Stage::Serving));
            let mut sight = Sight {
                old: vec![old],
                new: vec![new],
                ..Sight::default()
            };
            linked(false, failing.clone())(second, &mut sight);
            sight
        };
        let mut trial = Trial::new(terms, look(0));
        let verdict = (0..30).find_map(|second| {
            let sight = Sight {
                old: Vec::new(),
                ..look(second)
            };
            trial.step(Duration::from_secs(second), &sight)
        });
        assert_eq!(verdict.map(|one| one.map_err(drop)), Some(expected));
    }
}

#[test]
fn pooled_connections_end_while_the_old_version_can_still_return() {
    let stopped = "so that its callers on h connect";
    check(linked(true, 0..0), &["--link-wait", stopped, "49 passed"]);
    // Neither errors during the long wait nor those at the stop are the new version's.
    check(linked(true, 20..38), &[stopped, "49 passed"]);
    let back = "40 Serving/Serving, 41 Serving/Standby, 42 Serving/Draining, 44 failed";
    check(
        linked(true, 39..99),
        &[back, "starting the old version again"],
    );
    let slow = |second, sight: &mut Sight| {
        linked(true, 39..99)(second, sight);
        sight.old[0].health = Some(if (40..50).contains(&second) {
            State::Starting
        } else {
            State::Up
        });
    };
    check(slow, &["40 Serving/Serving, 50 Serving/Standby"]);
}

#[test]
fn an_old_version_without_a_record_is_stopped_because_pools_may_still_call_it() {
    let unhealthy = |second, sight: &mut Sight| {
        let is_stopped = sight.old[0].end.is_some();
        // Its links count no connections, and the errors begin when the pool loses it.
        linked(false, if is_stopped { 0..99 } else { 0..0 })(second, sight);
        (sight.old[0].is_linked, sight.old[0].records) = (true, vec![None]);
    };
    check(unhealthy, &["stopping the old version", "failed"]);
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
