//! No live container's key is ever removed (design, "Simulation"; design of the registrator: a container that runs stays
//! registered). The exact rule: a registrator's transaction deletes a pair only if at some moment since the look at the container
//! on which the pair was written was asked for (the answer is from a moment between question and answer, which only the engine
//! knows) no container demanded it: none that runs, is healthy, and has received no stop signal. The only other way to lose keys is
//! the end of a lease, which `invariants/lease.rs` allows only after a whole TTL without a keep-alive.

use std::collections::BTreeMap;

use catalog::record::eq_ignoring_time;

use crate::clock::Time;
use crate::invariants::{Check, broken};

#[derive(Debug, Default)]
pub(crate) struct Kept {
    /// Value and since when without a break, by key and container.
    demands: BTreeMap<(String, String), (String, Time)>,
    /// When the write of the current pair was ordered, by key.
    written: BTreeMap<String, Time>,
    /// Inspections of a container: when each answer arrived, and when it was requested.
    looks: BTreeMap<String, Vec<(Time, Time)>>,
}

impl Kept {
    /// From now on a container demands these keys with these values, and no others.
    pub(crate) fn demanded(&mut self, now: Time, id: &str, wanted: &BTreeMap<String, String>) {
        self.demands
            .retain(|(key, container), _| container != id || wanted.contains_key(key));
        for (key, value) in wanted {
            let place = (key.clone(), id.to_owned());
            let demand = self
                .demands
                .entry(place)
                .or_insert_with(|| (value.clone(), now));
            if !eq_ignoring_time(demand.0.as_bytes(), value.as_bytes()) {
                *demand = (value.clone(), now);
            }
        }
    }

    /// A registrator now receives a container's state, which it requested at an earlier time.
    pub(crate) fn looked(&mut self, now: Time, id: &str, at: Time) {
        self.looks.entry(id.to_owned()).or_default().push((now, at));
    }

    /// The time of the observation of a container that was current at `when`.
    fn known(&self, id: &str, when: Time) -> Time {
        let looks = self.looks.get(id).map_or(&[][..], Vec::as_slice);
        let before = looks.iter().rev().find(|(known, _)| *known <= when);
        before.map_or(0, |(_, at)| *at)
    }

    /// A registrator's transaction, ordered then, has written a key.
    pub(crate) fn put(&mut self, key: &str, ordered: Time) {
        self.written.insert(key.to_owned(), ordered);
    }

    /// A registrator's transaction has deleted a pair.
    pub(crate) fn deleted(&self, key: &str, value: &[u8]) -> Check {
        let Some(written) = self.written.get(key) else {
            return Ok(());
        };
        let from = (key.to_owned(), String::new());
        let same = |((_, id), (wanted, since)): &(&(String, String), &(String, Time))| {
            *since <= self.known(id, *written) && eq_ignoring_time(wanted.as_bytes(), value)
        };
        let mut demands = self
            .demands
            .range(from..)
            .take_while(|((at, _), _)| at == key);
        match demands.find(same) {
            None => Ok(()),
            Some(((_, id), (_, since))) => broken(
                "no live container's key is ever removed",
                format!(
                    "{key} was written by an order at {written} µs and is deleted, and container {id} has demanded it since {since} µs"
                ),
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wants(value: &str) -> BTreeMap<String, String> {
        BTreeMap::from([("k".to_owned(), value.to_owned())])
    }

    /// A step of a history; each takes one microsecond.
    enum Move {
        Wants(&'static str, &'static str),
        /// The registrator learns the container's state as of this many moves ago.
        Looks(&'static str, Time),
        Ends(&'static str),
        Put,
    }
    use Move::{Ends, Looks, Put, Wants};

    #[test]
    fn a_key_may_be_deleted_only_after_it_was_briefly_unwanted() {
        let cases: [(&str, &[Move], bool); 10] = [
            (
                "it runs all the time",
                &[Wants("a", "1"), Looks("a", 0), Put],
                false,
            ),
            (
                "it ran, ended unseen, and runs again when it is written",
                &[
                    Wants("a", "1"),
                    Ends("a"),
                    Wants("a", "1"),
                    Looks("a", 3),
                    Put,
                ],
                true,
            ),
            (
                "not inspected since it started",
                &[Looks("a", 0), Wants("a", "1"), Put],
                true,
            ),
            (
                "it has ended",
                &[Wants("a", "1"), Looks("a", 0), Put, Ends("a")],
                true,
            ),
            (
                "it was stopped for a moment",
                &[
                    Wants("a", "1"),
                    Looks("a", 0),
                    Put,
                    Ends("a"),
                    Wants("a", "1"),
                ],
                true,
            ),
            (
                "it was stopped only before the write",
                &[
                    Wants("a", "1"),
                    Ends("a"),
                    Wants("a", "1"),
                    Looks("a", 0),
                    Put,
                ],
                false,
            ),
            (
                "it wants another value now",
                &[Wants("a", "1"), Looks("a", 0), Put, Wants("a", "2")],
                true,
            ),
            (
                "it wanted another value for a moment",
                &[
                    Wants("a", "1"),
                    Looks("a", 0),
                    Put,
                    Wants("a", "2"),
                    Wants("a", "1"),
                ],
                true,
            ),
            (
                "another one wants the same key with its own value",
                &[
                    Wants("a", "1"),
                    Wants("b", "2"),
                    Looks("b", 0),
                    Put,
                    Ends("a"),
                ],
                true,
            ),
            (
                "one of two that want the same pair has ended",
                &[
                    Wants("a", "1"),
                    Wants("b", "1"),
                    Looks("b", 0),
                    Put,
                    Ends("a"),
                ],
                false,
            ),
        ];
        for (case, moves, kept) in cases {
            let mut state = Kept::default();
            for (now, one) in moves.iter().enumerate() {
                let now = now as Time;
                match one {
                    Wants(id, value) => state.demanded(now, id, &wants(value)),
                    Looks(id, ago) => state.looked(now, id, now - ago),
                    Ends(id) => state.demanded(now, id, &BTreeMap::new()),
                    Put => state.put("k", now),
                }
            }
            assert_eq!(state.deleted("k", b"1").is_ok(), kept, "{case}");
        }
    }

    #[test]
    fn a_key_that_no_registrator_wrote_may_be_deleted() {
        let mut state = Kept::default();
        state.demanded(1, "a", &wants("1"));
        assert_eq!(state.deleted("k", b"1"), Ok(()));
    }
}
