//! Runs the plan and the schedule against a model of Let's Encrypt, under a simulated clock. Nothing but the stored
//! state passes from one step to the next, so every step is also a change of the orderer.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use catalog::certificate::order::{Account, Order};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::fault::{Fault, Scope};
use crate::plan::{Pace, RUNNING_MAX, State};
use crate::schedule::{self, DAY, HOUR, Step, Validity, WEEK, within};

const START: i64 = 1_800_000_000;
const YEAR: i64 = 365 * DAY;

struct World {
    state: State,
    account: Account,
    now: i64,
    /// How far the orderer's clock is ahead.
    skew: i64,
    lifetime: i64,
    /// The CA's renewal window, in percent of the lifetime.
    window: Option<(i64, i64)>,
    /// The share of orders that fail, and of those that meet a CA that is down.
    failure_rate: f64,
    /// The next order gets this.
    fault: Option<Fault>,
    random: SmallRng,
    attempts: BTreeMap<String, Vec<i64>>,
    issued: BTreeMap<String, Vec<i64>>,
    /// Whether a certificate ended before its successor came.
    has_lapsed: bool,
}

impl World {
    /// A name that starts with `bad` does not point here.
    fn new(lifetime: i64, names: &[&str]) -> Self {
        let wanted = names
            .iter()
            .map(|name| ((*name).to_owned(), (*name).to_owned()));
        Self {
            state: State {
                wanted: wanted.collect(),
                is_lets_encrypt: true,
                ..State::default()
            },
            account: Account::default(),
            now: START,
            skew: 0,
            lifetime,
            window: None,
            failure_rate: 0.0,
            fault: None,
            random: SmallRng::seed_from_u64(1),
            attempts: BTreeMap::new(),
            issued: BTreeMap::new(),
            has_lapsed: false,
        }
    }

    fn run(&mut self, span: i64) {
        let end = self.now + span;
        while self.now < end {
            let seen = self.now + self.skew;
            let plan = self.state.plan(&self.account, &BTreeSet::new(), seen);
            for (name, _) in &plan.refused {
                self.state.requests.remove(name);
            }
            for name in &plan.forget {
                self.state.orders.remove(name);
                self.state.own.remove(name);
            }
            for (name, step) in &plan.start {
                self.perform(name, *step, seen);
            }
            self.account.held_back = plan.held_back;
            self.now = match plan.start.is_empty() {
                true => (plan.wake_at - self.skew).min(end),
                false => self.now + 1,
            };
        }
    }

    fn perform(&mut self, name: &str, step: Step, seen: i64) {
        let own = self.state.own.get(name).copied();
        let order = self.state.orders.entry(name.to_owned()).or_default();
        if let (Step::Ask, Some(own)) = (step, own) {
            let at = |percent| own.not_before + self.lifetime * percent / 100;
            let window = self.window.map(|(start, end)| (at(start), at(end)));
            return schedule::record_window(order, (name, own), window, (6 * HOUR, seen));
        }
        self.state.requests.remove(name);
        if step == Step::Create {
            schedule::record_start(order, String::new(), seen);
        }
        self.attempts
            .entry(name.to_owned())
            .or_default()
            .push(self.now);
        let is_invalid = name.starts_with("bad") || self.random.random_bool(self.failure_rate);
        let is_down = self.random.random_bool(self.failure_rate);
        let scope = [(is_down, Scope::Authority), (is_invalid, Scope::Order)]
            .into_iter()
            .find(|(applies, _)| *applies);
        match self
            .fault
            .take()
            .or(scope.map(|(_, scope)| Fault::new(scope, "failed", "")))
        {
            Some(fault) if fault.scope == Scope::Authority => {
                schedule::record_outage(&mut self.account, &fault, seen);
            }
            Some(fault) => schedule::record_failure(order, &fault, own, seen),
            None => {
                let validity = Validity {
                    not_before: self.now,
                    not_after: self.now + self.lifetime,
                };
                self.has_lapsed |= own.is_some_and(|own| own.not_after < self.now);
                schedule::record_certificate(order, validity, seen);
                schedule::record_answer(&mut self.account, seen);
                self.state.own.insert(name.to_owned(), validity);
                self.issued
                    .entry(name.to_owned())
                    .or_default()
                    .push(self.now);
            }
        }
    }

    fn claim_many(&mut self, name: impl Fn(usize) -> String) {
        let names = (0..1_000).map(|number| (name(number), "greedy".to_owned()));
        self.state.wanted.extend(names);
    }
}

fn most_within(times: &[i64], span: i64) -> usize {
    let count = |end: &i64| {
        within(times, span, *end)
            .iter()
            .filter(|time| *time <= end)
            .count()
    };
    times.iter().map(count).max().unwrap_or(0)
}

const SHOP: &str = "shop.example.com";

#[test]
fn no_certificate_lapses_in_three_years_although_a_fifth_of_the_orders_fail() {
    for lifetime in [90 * DAY, 45 * DAY, 160 * HOUR] {
        for window in [None, Some((48, 52))] {
            let mut world = World::new(lifetime, &[SHOP]);
            (world.window, world.failure_rate) = (window, 0.1);
            world.run(3 * YEAR);
            let issued = &world.issued[SHOP];
            assert!(!world.has_lapsed && world.state.own[SHOP].not_after > world.now);
            assert!(most_within(issued, WEEK) <= 3, "{lifetime}");
            let percent = if window.is_some() || lifetime < WEEK {
                47..=56
            } else {
                64..=68
            };
            let mean =
                (issued[issued.len() - 1] - issued[0]) / (i64::try_from(issued.len()).unwrap() - 1);
            assert!(
                percent.contains(&(100 * mean / lifetime)),
                "{lifetime} {window:?}: {mean}"
            );
        }
    }
}

#[test]
fn a_name_that_never_validates_stays_within_the_limits_and_delays_no_other() {
    let mut world = World::new(90 * DAY, &["bad.example.com", SHOP]);
    world.run(YEAR);
    let attempts = &world.attempts["bad.example.com"];
    assert_eq!(most_within(attempts, HOUR), 4);
    assert!((360..=375).contains(&attempts.len()), "{}", attempts.len());
    assert_eq!(world.issued[SHOP][0], START);
}

#[test]
fn a_wrong_clock_or_window_does_not_exceed_five_certificates_a_week() {
    for (skew, window) in [(YEAR, None), (-YEAR, None), (0, Some((-2, -1)))] {
        let mut world = World::new(90 * DAY, &[SHOP]);
        (world.skew, world.window, world.state.is_lets_encrypt) = (skew, window, false);
        world.run(60 * DAY);
        assert!(most_within(&world.issued[SHOP], WEEK) <= 5, "{skew}");
        assert_eq!(world.state.orders[SHOP].error.is_some(), skew != 0);
        assert!(skew == 0 || most_within(&world.issued[SHOP], DAY) == 1);
        world.skew = 0;
        world.run(HOUR);
        assert_eq!(world.state.orders[SHOP].error, None);
    }
}

#[test]
fn waits_that_were_stored_under_a_wrong_clock_end_when_it_is_corrected() {
    let mut world = World::new(90 * DAY, &[SHOP]);
    (world.skew, world.failure_rate) = (10 * YEAR, 1.0);
    world.run(DAY);
    (world.skew, world.failure_rate) = (0, 0.0);
    world.run(1);
    assert_eq!(world.issued[SHOP].len(), 1);
}

#[test]
fn a_window_that_moves_into_the_past_renews_within_hours_and_a_late_one_is_ignored() {
    for (window, days) in [((0, 1), 10), ((100, 200), 59)] {
        let mut world = World::new(90 * DAY, &[SHOP]);
        world.run(10 * DAY);
        world.window = Some(window);
        while world.issued[SHOP].len() < 2 {
            world.run(HOUR);
        }
        assert!(
            ((world.issued[SHOP][1] - START) / DAY - days).abs() <= 1,
            "{window:?}"
        );
    }
}

#[test]
fn retry_after_holds_even_against_a_request() {
    for scope in [Scope::Step, Scope::Authority] {
        let mut world = World::new(90 * DAY, &[SHOP]);
        world.fault = Some(Fault {
            retry_after: Some(Duration::from_secs(86_400)),
            ..Fault::new(scope, "limited", "")
        });
        world.run(HOUR);
        world.state.requests.insert(SHOP.to_owned());
        world.run(2 * DAY);
        let attempts = &world.attempts[SHOP];
        assert_eq!((attempts.len(), world.issued[SHOP].len()), (2, 1));
        assert!((DAY..DAY + HOUR).contains(&(attempts[1] - attempts[0])));
    }
}

#[test]
fn requests_order_at_once_until_a_limit_of_lets_encrypt_is_reached() {
    for name in [SHOP, "bad.example.com"] {
        let mut world = World::new(90 * DAY, &[name]);
        for _ in 0..8 {
            world.state.requests.insert(name.to_owned());
            world.run(1);
        }
        assert_eq!(world.attempts[name].len(), 5, "{name}");
    }
}

#[test]
fn a_service_with_a_thousand_names_leaves_the_limits_to_the_others() {
    type Naming = fn(usize) -> String;
    let cases: [(Naming, usize); 3] = [
        (|number| format!("bad.example{number}.com"), 60),
        (|number| format!("www.example{number}.com"), 100),
        (|number| format!("n{number}.example.com"), 25),
    ];
    for (name, most) in cases {
        let mut world = World::new(90 * DAY, &["zebra.example.com"]);
        world.claim_many(name);
        world.run(3 * HOUR);
        assert_eq!(world.issued["zebra.example.com"], [START]);
        let attempts = world.attempts.values().map(Vec::len).sum::<usize>() - 1;
        assert!((most / 3..=most).contains(&attempts), "{attempts}");
        assert!(world.account.held_back["greedy"].contains("the others wait"));
    }
}

#[test]
fn another_ca_gets_one_order_for_each_of_a_thousand_names() {
    let mut world = World::new(90 * DAY, &[]);
    world.state.is_lets_encrypt = false;
    world.claim_many(|number| format!("n{number}.example.com"));
    world.run(125);
    assert_eq!(world.issued.len(), 1_000);
    assert!(world.attempts.values().all(|times| times.len() == 1));
}

#[test]
fn an_unclaimed_name_is_not_renewed_and_is_forgotten_after_its_end() {
    let mut world = World::new(90 * DAY, &[SHOP]);
    world.run(DAY);
    world.state.wanted.clear();
    world.run(100 * DAY);
    assert!(world.state.own.contains_key(SHOP));
    world.run(30 * DAY);
    assert!(world.state.own.is_empty() && world.state.orders.is_empty());
    assert_eq!(world.issued[SHOP].len(), 1);
}

#[test]
fn a_covered_name_is_ordered_only_when_its_cover_is_due_or_fails() {
    let mut world = World::new(90 * DAY, &[SHOP]);
    world
        .state
        .others
        .insert("*.example.com".to_owned(), START + 20 * DAY);
    world.run(21 * DAY);
    assert_eq!((world.issued[SHOP][0] - START) / DAY, 20);
    for (has_dns, fault, expected) in [
        (true, None, "*.example.com"),
        (
            true,
            Some(Fault::new(Scope::Order, "the command failed", "")),
            SHOP,
        ),
        (false, None, SHOP),
    ] {
        let mut world = World::new(90 * DAY, &["*.example.com", SHOP]);
        (world.state.has_dns, world.fault) = (has_dns, fault);
        world.run(10);
        assert_eq!(Vec::from_iter(world.issued.keys()), [expected]);
        assert_eq!(world.account.held_back.is_empty(), has_dns);
    }
}

#[test]
fn a_name_that_has_lost_its_second_certificate_is_ordered_at_once() {
    let mut world = World::new(90 * DAY, &[SHOP]);
    for count in 1..=3 {
        world.state.own.clear();
        world.run(1);
        assert_eq!(world.issued[SHOP].len(), count);
    }
}

#[test]
fn a_denied_order_is_kept_for_minutes_and_for_a_day_if_it_may_have_a_certificate() {
    for (is_finalized, kept) in [(false, 2 * 60..5 * 60), (true, DAY..DAY + HOUR + 1)] {
        let (mut order, mut now) = (Order::default(), START);
        schedule::record_start(&mut order, String::new(), now);
        if is_finalized {
            schedule::record_finalize(order.pending.as_mut().unwrap(), now);
        }
        while order.pending.is_some() {
            assert!(order.failed_at.is_empty());
            now = now.max(order.retry_at);
            schedule::record_failure(
                &mut order,
                &Fault::new(Scope::Doubt, "not found", ""),
                None,
                now,
            );
        }
        assert!(kept.contains(&(now - START)), "{}", now - START);
    }
}

#[test]
fn an_accepted_order_is_continued_after_days_without_an_orderer() {
    let mut world = World::new(90 * DAY, &[SHOP]);
    let order = world.state.orders.entry(SHOP.to_owned()).or_default();
    schedule::record_start(order, String::new(), START);
    order.pending.as_mut().unwrap().url = Some("https://ca.test/order/1".to_owned());
    for (days, step) in [(3, Step::Continue), (8, Step::Create)] {
        let plan = world
            .state
            .plan(&world.account, &BTreeSet::new(), START + days * DAY);
        assert_eq!(plan.start, [(SHOP.to_owned(), step)]);
    }
}

#[test]
fn a_limit_without_retry_after_waits_an_hour_or_until_a_request() {
    let mut world = World::new(90 * DAY, &[SHOP]);
    world.fault = Some(Fault::from_problem(SHOP, "rateLimited", SHOP, 429));
    world.run(HOUR - 60);
    assert_eq!(world.attempts[SHOP].len(), 1);
    world.state.requests.insert(SHOP.to_owned());
    world.run(1);
    assert_eq!(world.issued[SHOP].len(), 1);
}

#[test]
fn eight_names_start_in_a_second_and_a_single_one_at_once() {
    let (mut pace, second) = (Pace::default(), Duration::from_secs(1));
    let delays: Vec<_> = (0..RUNNING_MAX).map(|_| pace.delay(second)).collect();
    assert_eq!(delays[0], Duration::ZERO);
    assert!(
        delays.windows(9).all(|nine| nine[8] - nine[0] >= second),
        "{delays:?}"
    );
    assert_eq!(pace.delay(60 * second), Duration::ZERO);
}
