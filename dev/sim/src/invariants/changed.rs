//! The keys of a change change together or not at all, and never hold a value that a check or a service rejects. An agent
//! that tries a change sees all of it, and the stored state of every other key.
//! `rendered.rs` checks that at rest every agent has rendered the stored keys.

use bytes::Bytes;
use store_client::mirror::Snapshot;
use store_machine::reply::Event;

use crate::invariants::{Check, broken};

/// Every writer gives both the same value.
pub(crate) const KEYS: [&str; 2] = ["/conf/tried", "/settings/tried"];
/// Checks fail for values that begin with this.
pub(crate) const REJECTED: &str = "rejected";
/// Services refuse files that contain this.
pub(crate) const FATAL: &str = "fatal";

/// One entry of the log has these events.
pub(crate) fn written(events: &[Event]) -> Check {
    let values = KEYS.map(|key| {
        events
            .iter()
            .find(|event| event.kv.key == key)
            .map(|event| &event.kv.value)
    });
    together("the store writes", values, &[REJECTED, FATAL])
}

/// A pass begins from this snapshot.
pub(crate) fn seen(snapshot: &Snapshot) -> Check {
    together(
        "a pass sees",
        KEYS.map(|key| snapshot.get(key.as_bytes()).map(|entry| &entry.value)),
        &[REJECTED],
    )
}

/// The snapshot with the stored state of the changed keys.
pub(crate) fn without_proposal(mut snapshot: Snapshot, stored: &Snapshot) -> Snapshot {
    for key in KEYS {
        match stored.get(key.as_bytes()) {
            Some(entry) => snapshot.insert(key.into(), entry.clone()),
            None => snapshot.remove(key.as_bytes()),
        };
    }
    snapshot
}

fn together(subject: &str, [first, second]: [Option<&Bytes>; 2], forbidden: &[&str]) -> Check {
    if first == second
        && first.is_none_or(|value| {
            !forbidden
                .iter()
                .any(|bad| value.starts_with(bad.as_bytes()))
        })
    {
        return Ok(());
    }
    broken(
        "a change is whole, and is written only if it is good",
        format!("{subject} {first:?} and {second:?}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_a_change_and_a_bad_value_are_violations() {
        let (good, bad) = (Bytes::from("good1"), Bytes::from("fatal1"));
        let cases = [
            [None, None],
            [Some(&good); 2],
            [Some(&good), None],
            [Some(&bad); 2],
        ];
        assert_eq!(
            cases.map(|values| together("", values, &[FATAL]).is_ok()),
            [true, true, false, false]
        );
    }
}
