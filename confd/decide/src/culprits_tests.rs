//! Searches against checks that are functions of the routes left out.

use super::*;

fn routes(count: usize) -> Fingerprints {
    (0..count).map(|at| (format!("{at:05}"), 0)).collect()
}

/// A resource whose last good file has `before` routes, and whose last render has `now`.
fn grown(before: usize, now: usize) -> Culprits {
    let mut culprits = Culprits::default();
    culprits.rendered(routes(before));
    culprits.accepted();
    culprits.rendered(routes(now));
    culprits
}

/// Returns the verdict and the number of checks.
fn run(culprits: &mut Culprits, mut passes: impl FnMut(&LeftOut) -> bool) -> (Verdict, usize) {
    let mut search = culprits.search(!culprits.is_retry_due(), true).unwrap();
    loop {
        let result = passes(&search.left_out()).then_some(());
        if let Some(verdict) = search.step(result.ok_or("no".to_owned())) {
            let checks = search.checks;
            culprits.conclude(search, verdict);
            return (verdict, checks);
        }
    }
}

fn rejects(bad: &[usize]) -> impl Fn(&LeftOut) -> bool {
    move |out| bad.iter().all(|at| out.contains_key(&format!("{at:05}")))
}

fn left_out(culprits: &Culprits) -> Vec<usize> {
    let names = culprits.left_out().into_keys();
    names.map(|name| name.parse().unwrap()).collect()
}

#[test]
fn every_set_of_new_bad_routes_is_found_exactly() {
    for set in 1..128_usize {
        let bad: Vec<usize> = (3..10).filter(|at| set >> (at - 3) & 1 == 1).collect();
        let mut culprits = grown(3, 10);
        assert_eq!(run(&mut culprits, rejects(&bad)).0, Verdict::Passes);
        assert_eq!(left_out(&culprits), bad);
        assert_eq!(culprits.take_news().len(), bad.len());
    }
}

#[test]
fn one_new_route_takes_two_checks_and_an_old_one_a_bisection() {
    let found = run(&mut grown(9_999, 10_000), rejects(&[9_999]));
    assert_eq!(found, (Verdict::Passes, 2));
    let mut culprits = grown(9_999, 10_000);
    assert!(run(&mut culprits, rejects(&[17])).1 <= 31);
    assert_eq!(left_out(&culprits), [17]);
}

#[test]
fn the_newer_of_two_conflicting_routes_is_left_out() {
    let mut culprits = grown(0, 4);
    culprits.accepted();
    let mut now = routes(4);
    now.insert("00000".into(), 1);
    culprits.rendered(now);
    run(&mut culprits, |out| {
        rejects(&[0])(out) || rejects(&[3])(out)
    });
    assert_eq!(left_out(&culprits), [0]);
}

#[test]
fn a_route_is_omitted_if_it_is_rejected_even_as_a_held_one() {
    let mut culprits = grown(2, 3);
    run(&mut culprits, |out| {
        out.get("00002") == Some(&Form::Omitted)
    });
    assert_eq!(
        culprits.left_out(),
        [("00002".into(), Form::Omitted)].into()
    );
}

#[test]
fn other_causes_blame_no_route() {
    let mut culprits = grown(2, 3);
    assert_eq!(run(&mut culprits, |_| false), (Verdict::Undecided, 6));
    // The check failed once by chance.
    assert_eq!(run(&mut culprits, |_| true), (Verdict::Passes, 2));
    // The template is wrong for every route.
    let mut restarted = Culprits::default();
    restarted.rendered(routes(3));
    for culprits in [&mut culprits, &mut restarted] {
        assert_eq!(run(culprits, rejects(&[0, 1, 2])).0, Verdict::Template);
        assert!(culprits.left_out().is_empty() && culprits.search(true, true).is_none());
    }
}

#[test]
fn an_edit_of_the_resource_never_costs_a_served_route() {
    let mut culprits = grown(5, 6);
    culprits.edited();
    assert_eq!(run(&mut culprits, rejects(&[1])), (Verdict::Undecided, 3));
    run(&mut culprits, rejects(&[5]));
    assert_eq!(left_out(&culprits), [5]);
}

#[test]
fn a_culprit_is_tested_again_when_it_changes_and_reported_once() {
    let mut culprits = grown(2, 3);
    run(&mut culprits, rejects(&[2]));
    culprits.accepted();
    culprits.rendered(routes(4));
    assert!(!culprits.is_retry_due());
    for (version, bad) in [(1, &[2][..]), (2, &[])] {
        let mut now = routes(4);
        now.insert("00002".into(), version);
        culprits.rendered(now);
        assert!(culprits.is_retry_due());
        run(&mut culprits, rejects(bad));
        assert_eq!(left_out(&culprits), bad);
    }
    assert_eq!(culprits.take_news().len(), 1);
}

#[test]
fn many_bad_routes_take_several_bounded_searches_and_never_stop_the_served_ones() {
    let bad: Vec<usize> = (100..1_000).step_by(9).collect();
    let mut culprits = grown(100, 1_000);
    for _ in 0..bad.len() {
        let (verdict, checks) = run(&mut culprits, rejects(&bad));
        assert!(verdict == Verdict::Passes && checks <= CHECKS_MAX);
        assert!(rejects(&bad)(&culprits.left_out()) && left_out(&culprits)[0] == 100);
        culprits.accepted();
        if !culprits.is_retry_due() {
            break;
        }
    }
    assert_eq!(left_out(&culprits), bad);
}

#[test]
fn each_route_is_left_out_in_the_mildest_form_that_passes() {
    let needs = ["00003", "00004", "00005"].map(str::to_owned);
    let needs: LeftOut = needs.into_iter().zip(Form::ALL).collect();
    let passes = |out: &LeftOut| needs.iter().all(|(name, form)| out.get(name) >= Some(form));
    for mut culprits in [grown(3, 7), grown(0, 7)] {
        assert_eq!(run(&mut culprits, passes).0, Verdict::Passes);
        assert_eq!(culprits.left_out(), needs);
        culprits.rendered(routes(5));
        assert!(culprits.is_retry_due());
    }
}
