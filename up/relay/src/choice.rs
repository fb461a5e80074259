//! Pure: Chooses the instances that a connection is offered to, one after another, until one accepts it.

use std::collections::BTreeSet;
use std::fmt;

use catalog::relay::Target;
use catalog::relay::services::Choice;
use http::StatusCode;

use crate::instances::{BUSY, LATE};
use crate::limits::OFFERS_MAX;

/// Why an instance has not got a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// The answer of its host's relay.
    Status(StatusCode),
    /// Its host gave no answer.
    Silent,
}

/// The instances that one connection has been offered to, in order.
#[derive(Debug, Default)]
pub(crate) struct Offers(Vec<(Target, Refusal)>);

impl Offers {
    pub(crate) fn add(&mut self, target: Target, refusal: Refusal) {
        self.0.push((target, refusal));
    }

    /// Whether the first instance has just refused, as its own address would have. Its listener then refuses too. A busy or
    /// silent host says nothing about the instance. A late one may take the next connection, which matters if it `is_alone`.
    pub(crate) fn closes_listener(&self, is_alone: bool) -> bool {
        match self.0[..] {
            [(_, Refusal::Status(LATE))] => !is_alone,
            [(_, Refusal::Status(status))] => status != BUSY,
            _ => false,
        }
    }

    /// The last instance once more, if it was only late. Call this when there is no other. A proxy would try again too,
    /// but it takes the relay's connection for the instance's and repeats no POST.
    pub(crate) fn late(&self) -> Option<&Target> {
        let (target, refusal) = self.0.last()?;
        (*refusal == Refusal::Status(LATE) && self.0.len() < OFFERS_MAX).then_some(target)
    }

    /// The next instance of a listener's `group`: the first that is not known to be `refusing`, or else the first on a
    /// live host.
    pub(crate) fn stand_in<'a>(
        &self,
        group: &'a [Target],
        refusing: &BTreeSet<String>,
        is_alive: impl Fn(&str) -> bool,
    ) -> Option<&'a Target> {
        if self.0.len() >= OFFERS_MAX {
            return None;
        }
        let usable = group
            .iter()
            .filter(|one| self.is_new(one) && is_alive(&one.host));
        usable.min_by_key(|one| refusing.contains(&one.instance))
    }

    /// The next instance of a whole service: the lowest priority, then those on the host `own`, then by weight.
    pub(crate) fn next_of_service<'a>(
        &self,
        choices: &'a [Choice],
        own: &str,
        is_alive: impl Fn(&str) -> bool,
        random: u64,
    ) -> Option<&'a Target> {
        let usable = choices
            .iter()
            .filter(|one| self.is_new(&one.target) && is_alive(&one.target.host));
        let rank = |one: &Choice| (one.priority, one.target.host != own);
        let best = usable.clone().map(rank).min()?;
        let equal = usable.filter(|one| rank(one) == best);
        let total = equal.clone().map(|one| u64::from(one.weight)).sum();
        let mut point = random.checked_rem(total)?;
        for one in equal {
            if point < u64::from(one.weight) {
                return Some(&one.target);
            }
            point -= u64::from(one.weight);
        }
        None
    }

    /// Describes the last refusal; `None` if there was no instance to ask.
    pub(crate) fn failure(&self) -> Option<String> {
        let (target, refusal) = self.0.last()?;
        Some(format!("the instance on {} {refusal}", target.host))
    }

    fn is_new(&self, target: &Target) -> bool {
        self.0.iter().all(|(tried, _)| tried != target)
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match *self {
            Self::Status(LATE) => "did not accept it in time; it may hang or be overloaded",
            Self::Status(StatusCode::BAD_GATEWAY) => {
                "did not accept it; check that it listens on all addresses of its container"
            }
            Self::Status(StatusCode::FORBIDDEN) => "is not granted to this worker",
            Self::Status(BUSY) => "has too many connections",
            Self::Status(_) => "has stopped",
            Self::Silent => "was not reached",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLOSED: Refusal = Refusal::Status(StatusCode::BAD_GATEWAY);

    /// The instance `a` on the host `a`.
    fn target(name: char) -> Target {
        Target {
            host: name.to_string(),
            instance: name.to_string(),
        }
    }

    fn refused_by(names: &str, refusal: Refusal) -> Offers {
        Offers(names.chars().map(|name| (target(name), refusal)).collect())
    }

    #[test]
    fn a_stand_in_is_untried_and_alive_and_if_possible_not_known_to_refuse() {
        let group = Vec::from_iter("abcde".chars().map(target));
        for (tried, refusing, dead, expected) in [
            ("a", "", "", "b"),
            ("c", "", "", "a"),
            ("a", "b", "", "c"),
            ("a", "", "bc", "d"),
            ("a", "bcde", "b", "c"),
            ("ab", "", "", "c"),
            ("abc", "", "", ""),
            ("a", "", "bcde", ""),
        ] {
            let known = refusing.chars().map(String::from).collect();
            let next =
                refused_by(tried, CLOSED).stand_in(&group, &known, |host| !dead.contains(host));
            assert_eq!(
                next.map_or("", |one| &one.host),
                expected,
                "{tried}, {refusing}, {dead}"
            );
        }
    }

    #[test]
    fn priority_comes_before_the_own_host_and_that_before_weights() {
        let choices =
            [('a', 10, 1), ('b', 10, 3), ('c', 20, 9)].map(|(name, priority, weight)| Choice {
                target: target(name),
                priority,
                weight,
            });
        for (own, tried, dead, expected) in [
            ("c", "", "", "abbb"),
            ("a", "", "", "aaaa"),
            ("a", "a", "", "bbbb"),
            ("a", "ab", "", "cccc"),
            ("a", "a", "b", "cccc"),
            ("a", "abc", "", ""),
        ] {
            let offers = refused_by(tried, CLOSED);
            let chosen = (0..4).filter_map(|random| {
                offers.next_of_service(&choices, own, |host| !dead.contains(host), random)
            });
            assert_eq!(String::from_iter(chosen.map(|one| &*one.host)), expected);
        }
    }

    #[test]
    fn only_a_refusal_of_its_own_instance_closes_a_listener() {
        assert!(refused_by("a", CLOSED).closes_listener(true));
        assert!(!refused_by("ab", CLOSED).closes_listener(false));
        assert!(!refused_by("a", Refusal::Status(BUSY)).closes_listener(false));
        assert!(!refused_by("a", Refusal::Silent).closes_listener(false));
    }

    #[test]
    fn only_a_late_instance_is_asked_again_and_not_forever() {
        let late = Refusal::Status(LATE);
        assert_eq!(refused_by("aa", late).late(), Some(&target('a')));
        for (tried, refusal) in [("aaa", late), ("a", CLOSED), ("a", Refusal::Silent)] {
            assert_eq!(refused_by(tried, refusal).late(), None);
        }
    }

    #[test]
    fn the_failure_names_the_last_instance() {
        assert_eq!(Offers::default().failure(), None);
        let failure = refused_by("ab", Refusal::Silent).failure();
        assert_eq!(failure.unwrap(), "the instance on b was not reached");
    }
}
