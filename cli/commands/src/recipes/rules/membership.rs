//! Derives joins and leaves from two states of a group. Each member has the key `<prefix>/<group>/<id>` under its own
//! lease, so the key expires when its heartbeats stop.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MembershipEvent {
    Joined,
    Left,
}

impl MembershipEvent {
    /// The event's name in the output.
    #[must_use]
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Joined => "joined",
            Self::Left => "left",
        }
    }
}

/// Returns a member's events from the old and new create revision of its key (`None` if absent). A different create
/// revision means that the member left and joined again.
#[must_use]
pub(crate) fn membership_events(
    before: Option<i64>,
    after: Option<i64>,
) -> &'static [MembershipEvent] {
    match (before, after) {
        (None, Some(_)) => &[MembershipEvent::Joined],
        (Some(_), None) => &[MembershipEvent::Left],
        (Some(before), Some(after)) if before != after => {
            &[MembershipEvent::Left, MembershipEvent::Joined]
        }
        _ => &[],
    }
}

#[cfg(test)]
mod tests {
    use super::MembershipEvent::{Joined, Left};
    use super::*;

    #[test]
    fn a_recreated_member_is_reported_as_left_then_joined() {
        for (before, after, wanted) in [
            (None, None, &[][..]),
            (None, Some(3), &[Joined]),
            (Some(3), None, &[Left]),
            (Some(3), Some(3), &[]),
            (Some(3), Some(9), &[Left, Joined]),
        ] {
            assert_eq!(membership_events(before, after), wanted);
        }
    }
}
