//! The schedule against a reference model that looks at every lease each time.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::input::Token;

#[derive(Clone, Debug)]
enum Step {
    Grant(i64, i64),
    Renew(i64),
    Revoke(i64),
    Pass(u64),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        (1..6i64, 1..20i64).prop_map(|(id, ttl)| Step::Grant(id, ttl)),
        (1..6i64).prop_map(Step::Renew),
        (1..6i64).prop_map(Step::Revoke),
        (0..8_000u64).prop_map(Step::Pass),
    ]
}

/// All that is needed when speed does not matter.
#[derive(Default)]
struct Model {
    /// Time to live, end, revoke under way.
    leases: BTreeMap<LeaseId, (i64, Moment, bool)>,
}

impl Model {
    fn due(&mut self, now: Moment) -> Vec<LeaseId> {
        let mut due = Vec::new();
        for (&id, (_, ends, revoking)) in &mut self.leases {
            if *ends <= now && !*revoking {
                *revoking = true;
                due.push(id);
            }
        }
        due
    }
}

proptest! {
    #[test]
    fn expiry_matches_the_reference_model(steps in prop::collection::vec(step(), 1..60)) {
        let mut now = Moment(1_000);
        let mut expiry = Expiry::default();
        expiry.start(now, Vec::new(), 1_000);
        let mut model = Model::default();
        for step in steps {
            match step {
                Step::Grant(id, ttl) => {
                    let id = LeaseId(id);
                    if model.leases.contains_key(&id) {
                        continue;
                    }
                    expiry.on_granted(now, id, ttl);
                    let ends = now.plus_ms(1_000 * ttl.cast_unsigned());
                    model.leases.insert(id, (ttl, ends, false));
                }
                Step::Renew(id) => {
                    let id = LeaseId(id);
                    let expected = match model.leases.get_mut(&id) {
                        None => Renewal::Unknown,
                        Some((_, ends, revoking)) if *revoking || *ends <= now => Renewal::Deferred,
                        Some((ttl, ends, _)) => {
                            *ends = now.plus_ms(1_000 * ttl.cast_unsigned());
                            Renewal::Renewed(*ttl)
                        }
                    };
                    let mut renewal = expiry.renew(now, id, Requester::Client(Token(1)), Moment::NEVER);
                    if renewal == Renewal::DeferredUntilReset {
                        renewal = Renewal::Renewed(expiry.on_checkpointed(now, id, 0).1);
                    }
                    prop_assert_eq!(renewal, expected);
                }
                Step::Revoke(id) => {
                    expiry.on_revoked(LeaseId(id));
                    model.leases.remove(&LeaseId(id));
                }
                Step::Pass(ms) => now = now.plus_ms(ms),
            }
            let expected = model.due(now);
            prop_assert!(expected.is_empty() || expiry.next_deadline() <= now);
            let mut due = Vec::new();
            expiry.due(now, |id| due.push(id));
            due.sort_unstable();
            prop_assert_eq!(due, expected);
            for (&id, &(_, ends, _)) in &model.leases {
                prop_assert_eq!(expiry.remaining_ms(now, id), Some(ends.ms_since(now)));
            }
        }
    }
}

#[test]
fn revokes_under_way_are_bounded_and_go_on() {
    let mut expiry = Expiry::default();
    expiry.start(Moment(0), Vec::new(), 1_000);
    let count = REVOKES_IN_FLIGHT_MAX + 10;
    for id in 1..=count {
        expiry.on_granted(Moment(0), LeaseId(i64::try_from(id).unwrap()), 1);
    }
    let now = Moment(1_000);
    let mut due = Vec::new();
    // The clock's tick is not under test.
    expiry.clock = LeaseClock::new(now, 1_000);
    expiry.due(now, |id| due.push(id));
    assert_eq!(due.len(), REVOKES_IN_FLIGHT_MAX);
    assert!(expiry.next_deadline() > now, "must not spin");
    for &id in &due[..4] {
        expiry.on_revoked(id);
    }
    assert!(expiry.next_deadline() <= now);
    let mut more = 0;
    expiry.due(now, |_| more += 1);
    assert_eq!(more, 4);
}

#[test]
fn a_revoke_that_was_refused_is_tried_again() {
    let mut expiry = Expiry::default();
    expiry.start(Moment(0), Vec::new(), 1_000);
    let due = |expiry: &mut Expiry, now| {
        let mut due = Vec::new();
        expiry.due(now, |id| due.push(id));
        due
    };
    let id = LeaseId(1);
    expiry.on_granted(Moment(0), id, 10);
    assert_eq!(due(&mut expiry, Moment(10_000)), [id]);
    assert_eq!(due(&mut expiry, Moment(60_000)), [], "it is under way");
    expiry.on_revoke_refused(Moment(60_000), id);
    assert_eq!(due(&mut expiry, Moment(60_000 + REVOKE_RETRY_MS - 1)), []);
    assert_eq!(due(&mut expiry, Moment(60_000 + REVOKE_RETRY_MS)), [id]);
    // Another's refusal changes nothing of one that is not under way.
    let other = LeaseId(2);
    expiry.on_granted(Moment(60_000), other, 10);
    expiry.on_revoke_refused(Moment(60_000), other);
    assert_eq!(due(&mut expiry, Moment(69_999)), []);
    assert_eq!(due(&mut expiry, Moment(70_000)), [other]);
}

#[test]
fn checkpoints_hold_long_leases_that_have_run_for_a_while() {
    let hour = 3_600;
    let mut expiry = Expiry::default();
    expiry.start(Moment(0), Vec::new(), 1_000);
    expiry.on_granted(Moment(0), LeaseId(1), hour);
    expiry.on_granted(Moment(0), LeaseId(2), 60);
    expiry.on_granted(Moment(0), LeaseId(3), hour);
    let now = Moment(CHECKPOINT_AGE_MS);
    let renewed = expiry.renew(
        Moment(now.0 - 1),
        LeaseId(3),
        Requester::Client(Token(1)),
        Moment::NEVER,
    );
    assert_eq!(renewed, Renewal::Renewed(hour));
    let mut recorded = Vec::new();
    expiry.due(now, |_| {});
    expiry.take_checkpoints(|remaining| recorded.extend(remaining));
    assert_eq!(recorded, [(LeaseId(1), hour - 300)]);
    // A renewal must take it back before it counts, even if it is not recorded yet.
    let renewal = expiry.renew(now, LeaseId(1), Requester::Client(Token(2)), Moment::NEVER);
    assert_eq!(renewal, Renewal::DeferredUntilReset);
    let renewal = expiry.renew(now, LeaseId(1), Requester::Client(Token(3)), Moment::NEVER);
    assert_eq!(renewal, Renewal::Deferred);
    assert_eq!(expiry.on_checkpointed(now, LeaseId(1), hour - 300).0, []);
    let (tokens, ttl) = expiry.on_checkpointed(now, LeaseId(1), 0);
    assert_eq!(
        (tokens, ttl),
        (
            vec![Requester::Client(Token(2)), Requester::Client(Token(3))],
            hour
        )
    );
}

#[test]
fn a_short_lease_is_recorded_from_half_its_time_on_and_not_too_often() {
    let mut expiry = Expiry::default();
    expiry.start(Moment(0), Vec::new(), 1_000);
    expiry.on_granted(Moment(0), LeaseId(1), 160);
    expiry.on_granted(Moment(0), LeaseId(2), 160);
    let mut recorded = Vec::new();
    for second in 0..160 {
        let now = Moment(second * 1_000);
        if second % 50 == 0 {
            // As clients do it: a third of the time to live.
            expiry.renew(now, LeaseId(2), Requester::Client(Token(1)), Moment::NEVER);
        }
        expiry.due(now, |_| {});
        expiry.take_checkpoints(|remaining| recorded.extend(remaining));
    }
    let expected = [80, 60, 40, 20].map(|left| (LeaseId(1), left));
    assert_eq!(recorded, expected);
}
