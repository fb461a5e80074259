//! Barriers. A simple barrier blocks clients while its key exists. A double barrier makes a fixed number of
//! participants start and finish together.
//! ```text
//!   <prefix>/<name>                      a simple barrier
//!   <prefix>/<name>/participants/<id>    a participant, under its lease
//!   <prefix>/<name>/ready                exists once all participants have entered
//! ```

/// The state of a participant that is entering a double barrier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// Some participants are still missing.
    Wait { present: usize },
    /// All participants are present, but the `ready` key is not written yet.
    Complete,
    /// The participant may proceed.
    Open,
    /// Earlier participants have filled the barrier.
    Full,
    /// The participant's own key was deleted.
    Deleted,
}

/// Decides whether a participant may enter. `participants` and `own` are create revisions, and `ready` is whether that
/// key exists. Only the first `required` arrivals are admitted.
#[must_use]
pub(crate) fn admission(participants: &[i64], own: i64, ready: bool, required: usize) -> Admission {
    if !participants.contains(&own) {
        return Admission::Deleted;
    }
    let earlier = participants.iter().filter(|at| **at < own).count();
    match (earlier < required, ready) {
        (false, _) => Admission::Full,
        (true, true) => Admission::Open,
        (true, false) if participants.len() >= required => Admission::Complete,
        (true, false) => Admission::Wait {
            present: participants.len(),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admission_depends_on_position_and_readiness() {
        for (participants, mine, ready, wanted, stands) in [
            (&[5][..], 5, false, 2, Admission::Wait { present: 1 }),
            (&[5, 6], 5, false, 2, Admission::Complete),
            (&[5, 6], 6, true, 2, Admission::Open),
            // One has left already, or died: the participants that began continue.
            (&[6], 6, true, 2, Admission::Open),
            (&[5, 6, 7], 7, true, 2, Admission::Full),
            (&[5, 6, 7], 7, false, 2, Admission::Full),
            (&[5, 6], 7, true, 2, Admission::Deleted),
        ] {
            assert_eq!(
                admission(participants, mine, ready, wanted),
                stands,
                "{participants:?}"
            );
        }
    }

    #[test]
    fn participants_beyond_the_wanted_count_are_turned_away() {
        for wanted in 1..5 {
            for present in 1..8_i64 {
                let all: Vec<i64> = (1..=present).collect();
                for ready in [false, true] {
                    let stands = all.iter().map(|mine| admission(&all, *mine, ready, wanted));
                    let turned_away = stands.filter(|stands| *stands == Admission::Full).count();
                    assert_eq!(turned_away, all.len().saturating_sub(wanted));
                }
            }
        }
    }
}
