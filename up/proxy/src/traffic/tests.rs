//! Lines and rosters go into a counter, and summaries and metrics come out.

use catalog::traffic::{Instance, NO_ROUTE, Query, Summary, Tally};
use confd::{ListedRoute, ListedServer, Roster};

use super::counter::Counter;
use super::{line, metrics};

/// One route, with each container at an address.
fn roster(containers: &[(&str, &str)]) -> Roster {
    let server = |(name, address): &(&str, &str)| ListedServer {
        instance: Instance {
            host: "h".into(),
            container: (*name).into(),
            container_id: (*name).into(),
            id: (*name).into(),
            ..Instance::default()
        },
        names: vec![(*address).into()],
        serves: true,
    };
    let route = ListedRoute {
        service: "shop".into(),
        names: vec!["r".into()],
        servers: containers.iter().map(server).collect(),
    };
    [("shop.test".into(), route)].into()
}

fn counter() -> Counter {
    let mut counter = Counter::default();
    counter.follow(0, &roster(&[("a", "1"), ("b", "2")]));
    counter
}

fn count(counter: &mut Counter, second: u64, times: usize, words: &str) {
    let text = format!("<70>1 \"mark {words}\"\n");
    let request = line::parse(&text, "mark").unwrap();
    (0..times).for_each(|_| counter.count(second * 1000, &request));
}

fn summary(counters: &mut [&mut Counter], second: u64) -> Summary {
    let query = Query {
        route: Some("shop.test".into()),
        ..Query::default()
    };
    let samples = counters.iter_mut().enumerate();
    Summary::new(
        &query,
        samples
            .map(|(at, one)| (at.to_string(), Ok(one.sample(second * 1000, &query))))
            .collect(),
    )
}

fn problems(counter: &mut Counter, second: u64) -> String {
    summary(&mut [counter], second).routes[0]
        .problems()
        .map(|(_, text)| text)
        .collect()
}

#[test]
fn lines_of_both_proxies_are_read() {
    for (text, expected) in [
        (
            r#""mark r 200 1.012 - a:1, unix:/b""#,
            Some(("unix:/b", 1, Some(1012))),
        ),
        (
            r#""mark r 502 0.000 - a:1 : page:2""#,
            Some(("a:1", 4, Some(0))),
        ),
        (r#""mark r 404 0.000 - ""#, Some(("", 3, Some(0)))),
        (r#""mark r 101 99.000 - a""#, Some(("a", 0, None))),
        (r#""mark r 009 0.001 - a""#, Some(("a", 3, Some(1)))),
        (
            r#"[muster@0 c="mark r 999 7 -- a"] "GET /""#,
            Some(("a", 4, Some(7))),
        ),
        (
            r#"[muster@0 c="mark r 503 7 CC a"]"#,
            Some(("a", 3, Some(7))),
        ),
        (
            r#"[muster@0 c="mark r -1 7 CD a"]"#,
            Some(("a", 3, Some(7))),
        ),
        (r#""forged r 500 0.000 - a""#, None),
        (r#""mark r 500 0.000 - cut"#, None),
    ] {
        let found = line::parse(text, "mark").map(|one| (one.server, one.class, one.duration_ms));
        assert_eq!(found, expected, "{text}");
    }
}

#[test]
fn a_status_and_its_method_decide_the_outcome() {
    use line::Outcome::{Abandoned, Answered, Failed, Inconclusive};
    for (words, expected) in [
        ("302 0.001 -GET", Answered),
        ("404 0.001 -GET/asset", Answered),
        ("400 0.001 -", Answered),
        ("500 0.001 -PROPFIND", Failed),
        ("501 0.001 -PROPFIND", Inconclusive),
        ("501 1 --TRACE/-", Inconclusive),
        ("501 1 --POST/-", Failed),
        ("501 1 --GET/asset", Failed),
        ("501 0.001 -", Failed),
        ("501 1 --", Failed),
        ("501 0.001 -GET", Failed),
        ("501 1 --HEAD", Failed),
        ("499 0.999 -GET", Inconclusive),
        ("503 1000 CCGET", Abandoned),
        ("500 0.001 -CC", Failed),
    ] {
        let text = format!("\"mark r {words} a\"");
        let request = line::parse(&text, "mark").unwrap();
        assert_eq!(
            (request.outcome, request.server),
            (expected, "a"),
            "{words}"
        );
    }
}

#[test]
fn percentiles_are_those_of_all_front_ends_together() {
    let (mut busy, mut slow) = (counter(), counter());
    count(&mut busy, 90, 588, "r 200 20 - 1");
    count(&mut slow, 97, 12, "r 404 900 - 1");
    let route = summary(&mut [&mut busy, &mut slow], 100).routes.remove(0);
    let figures = route.figures;
    assert_eq!(
        (
            figures.requests,
            figures.status_4xx,
            figures.median_ms,
            figures.p99_ms
        ),
        (600, 12, Some(20), Some(900))
    );
    assert_eq!(figures.per_second.to_string(), "10");
    assert_eq!([0, 1, 2].map(|at| route.history[at].requests), [12, 588, 0]);
}

#[test]
fn a_busy_instance_fails_within_two_seconds_and_recovers_within_ten() {
    let mut counter = counter();
    for second in 0..130 {
        let status = if (104..110).contains(&second) {
            500
        } else {
            200
        };
        count(&mut counter, second, 50, "r 200 1 - 1");
        count(&mut counter, second, 50, &format!("r {status} 1 - 2"));
        let found = problems(&mut counter, second);
        assert_eq!(
            found.contains("to b on h"),
            (104..115).contains(&second),
            "{second}"
        );
        assert!(!found.contains("to a"));
    }
}

#[test]
fn a_quiet_instance_fails_with_its_third_error_until_it_is_out() {
    let mut counter = counter();
    for second in [10, 30, 50] {
        assert_eq!(problems(&mut counter, second), "");
        count(&mut counter, second, 1, "r 500 1 - 2");
    }
    assert_eq!(
        problems(&mut counter, 50),
        "3 of the last 3 requests to b on h failed with 5xx"
    );
    counter.follow(51_000, &roster(&[]));
    assert_eq!(problems(&mut counter, 51), "");
    count(&mut counter, 52, 3, "r 503 0 - ");
    assert!(problems(&mut counter, 52).ends_with("reached no instance"));
    counter.follow(53_000, &roster(&[("a", "1")]));
    assert_eq!(problems(&mut counter, 53), "");
}

#[test]
fn a_problem_ends_with_a_success_and_not_with_silence() {
    const DAY: u64 = 86_400;
    for (failure, text) in [
        ("r 500 1 - 2", "to b on h failed with 5xx"),
        ("r 499 5.000 - 2", "to b on h got no response"),
        ("r 503 0 - ", "reached no instance"),
    ] {
        let mut counter = counter();
        count(&mut counter, 20, 50, "r 200 1 - 2");
        count(&mut counter, 40, 10, failure);
        for second in (70..400).step_by(30) {
            count(&mut counter, second, 1, failure);
            let found = problems(&mut counter, second + 29);
            assert!(found.contains(text), "{second}: {found}");
        }
        let found = problems(&mut counter, DAY);
        assert!(found.starts_with("21 of the last 21 requests"), "{found}");
        let with_errors = counter.sample(DAY * 1000, &Query::of_errors());
        assert_eq!(with_errors.routes.len(), 1);
        count(&mut counter, DAY, 1, "r 200 1 - 2");
        assert_eq!(problems(&mut counter, DAY), "");
        assert_eq!(problems(&mut counter, 2 * DAY), "");
    }
}

#[test]
fn a_problem_outlives_a_restart_until_a_request_succeeds() {
    let mut before = counter();
    count(&mut before, 10, 15, "r 500 1 - 2");
    let json = serde_json::to_vec(&before.failing()).unwrap();
    let mut after = counter();
    after.restore(serde_json::from_slice(&json).unwrap());
    assert!(problems(&mut after, 5000).starts_with("15 of the last 15 requests"));
    count(&mut after, 5000, 1, "r 200 1 - 2");
    assert_eq!(problems(&mut after, 5000), "");
    assert!(after.failing().is_empty());
}

#[test]
fn a_mix_of_timeouts_and_errors_outlives_a_restart() {
    // The file has the counts of the moment at which the instance began to fail.
    let mut before = counter();
    count(&mut before, 10, 2, "r 499 5.000 - 2");
    count(&mut before, 10, 1, "r 500 1 - 2");
    let mut after = counter();
    after.restore(before.failing());
    assert!(problems(&mut after, 5000).starts_with("2 of the last 3 requests"));
}

#[test]
fn only_a_later_success_of_the_same_instance_at_any_proxy_ends_its_problem() {
    let (mut first, mut second) = (counter(), counter());
    let count_problems = |counters: &mut [&mut Counter], second| {
        summary(counters, second).routes[0].problems().count()
    };
    count(&mut second, 10, 1, "r 200 1 - 2");
    count(&mut first, 20, 15, "r 500 1 - 2");
    count(&mut second, 30, 1, "r 200 1 - 1");
    assert_eq!(count_problems(&mut [&mut first, &mut second], 1000), 1);
    count(&mut second, 1000, 1, "r 200 1 - 2");
    assert_eq!(count_problems(&mut [&mut first, &mut second], 2000), 0);
}

#[test]
fn errors_at_several_proxies_are_brief_only_if_they_are_close_together() {
    for (pause, is_brief) in [(2, true), (20, false)] {
        let mut counters = [counter(), counter(), counter()];
        for (step, counter) in (0..).zip(&mut counters) {
            count(counter, step * pause, 1, "r 500 1 - 2");
        }
        let route = &summary(&mut counters.each_mut(), 1000).routes[0];
        let has_note = route.instances.iter().any(|one| one.note.is_some());
        let has_problem = route.problems().next().is_some();
        assert_eq!((has_note, has_problem), (is_brief, !is_brief));
    }
}

#[test]
fn chance_does_not_make_an_instance_fail() {
    // An hour at two requests a second, spread over three front ends.
    for (percent, expected) in [(2, 0..=0), (30, 350..=360)] {
        let (mut counters, mut seed, mut warnings) = ([counter(), counter(), counter()], 1_u64, 0);
        for request in 0..7200_u64 {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let status = if (seed >> 33) % 100 < percent {
                500
            } else {
                200
            };
            count(
                &mut counters[request as usize % 3],
                request / 2,
                1,
                &format!("r {status} 1 - 1"),
            );
            if request % 20 == 19 {
                warnings += summary(&mut counters.each_mut(), request / 2).routes[0]
                    .problems()
                    .count();
            }
        }
        assert!(expected.contains(&warnings), "{percent} %: {warnings}");
    }
}

#[test]
fn an_instance_hangs_if_nearly_all_its_clients_give_up_after_waiting() {
    let mut counter = counter();
    count(&mut counter, 1, 5, "r 499 0.020 - 1");
    count(&mut counter, 1, 9, "r 499 5.000 - 2");
    assert_eq!(
        problems(&mut counter, 2),
        "9 of the last 9 requests to b on h got no response before their clients gave up"
    );
    assert_eq!(counter.sample(2000, &Query::of_errors()).routes.len(), 1);
    assert_eq!(
        summary(&mut [&mut counter], 2).routes[0].figures.abandoned,
        9
    );
    count(&mut counter, 2, 2, "r 200 0.020 - 2");
    assert_eq!(problems(&mut counter, 3), "");
    count(&mut counter, 9, 3, "r 499 3.000 - 2");
    assert!(problems(&mut counter, 10).starts_with("3 of the last 3 requests to b"));
}

#[test]
fn a_new_container_at_an_old_address_begins_at_zero() {
    let mut counter = counter();
    count(&mut counter, 1, 5, "r 500 1 - 2");
    counter.follow(2000, &roster(&[("c", "2")]));
    count(&mut counter, 3, 2, "r 200 1 - 2");
    count(&mut counter, 3, 1, "r 200 2500 - 1");
    let found = summary(&mut [&mut counter], 4);
    let expected = [(1, 0), (5, 5), (2, 0)].map(|(requests, errors)| Tally { requests, errors });
    assert_eq!(["a", "b", "c"].map(|id| found.of_container(id)), expected);
    let changes = found.routes[0]
        .changes
        .iter()
        .map(|one| (&*one.instance.container, one.serves, one.seconds_ago));
    assert_eq!(
        Vec::from_iter(changes),
        [("c", true, 2), ("a", false, 2), ("b", false, 2)]
    );
}

#[test]
fn former_instances_and_routes_are_bounded_and_expire() {
    let mut counter = counter();
    for number in 0..1000 {
        counter.follow(number, &roster(&[(&number.to_string(), "1")]));
    }
    let sizes = |counter: &mut Counter, second| {
        let found = summary(&mut [counter], second);
        found
            .routes
            .first()
            .map(|one| (one.instances.len(), one.changes.len(), one.history.len()))
    };
    assert_eq!(sizes(&mut counter, 5), Some((201, 200, 1)));
    assert_eq!(sizes(&mut counter, 910), Some((1, 0, 180)));
    counter.follow(910_000, &Roster::new());
    assert_eq!(sizes(&mut counter, 1820), None);
}

#[test]
fn a_million_names_add_no_series() {
    let mut counter = counter();
    let mut series = |numbers: std::ops::Range<u32>| {
        for name in numbers.map(|number| format!("x{number}")) {
            for route in [&name, "r"] {
                counter.count(
                    1000,
                    &line::Request {
                        outcome: line::Outcome::Answered,
                        is_asset: false,
                        forwarder: None,
                        route,
                        server: &name,
                        class: 3,
                        duration_ms: Some(0),
                    },
                );
            }
        }
        metrics::page(&counter.totals(1000))
    };
    let (first, last) = (series(0..1), series(1..1_000_000));
    assert_eq!(first.lines().count(), last.lines().count());
    assert!(
        last.contains(&format!(
            "_count{{route=\"{NO_ROUTE}\",service=\"\"}} 1000000"
        )),
        "{last}"
    );
}

#[test]
fn a_sender_counts_as_a_refused_forwarder_only_if_the_proxy_has_refused_it() {
    for (words, expected) in [
        ("r 403 0.000 -GET/10.0.0.1 ", Some("10.0.0.1")),
        ("r 403 0.000 -GET/asset/fd00::1 ", Some("fd00::1")),
        ("r 403 0 PRGET/-/10.0.0.1 <NOSRV>", Some("10.0.0.1")),
        ("r 403 0 PRGET/-/- <NOSRV>", None),
        ("r 403 0.000 -GET ", None),
        ("r 403 0.000 -GET/10.0.0.1 1", None),
        ("r 503 0 SCGET/-/10.0.0.1 <NOSRV>", None),
    ] {
        let mut counter = counter();
        count(&mut counter, 1, 2, words);
        let mut senders = |second| {
            let route = summary(&mut [&mut counter], second).routes.remove(0);
            let senders = route.forwarders.into_iter();
            senders
                .map(|(_, sender)| sender.to_string())
                .collect::<Vec<_>>()
        };
        assert_eq!(senders(2), expected.as_slice(), "{words}");
        assert!(senders(120).is_empty(), "{words}");
    }
}
