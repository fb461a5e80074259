//! What the store forgets and remembers when a host is removed. A removed host returns with a new key and perhaps another
//! name, so the invitations that it may hold are revoked. The others are refused to its name.
//!
//! They are listed in a key of their own. A time would depend on clocks, and an earlier version would drop a new field
//! of the invitation.

use catalog::agent;
use catalog::fleet::{Host, Role, VERSION};
use catalog::overrides::reservation;
use catalog::overrides::{self, Target};
use store_machine::request::{KeyRange, RangeEnd, TxnOp};

use crate::admission::Invitation;
use crate::keys::{self, REMOVALS_PREFIX, Removal, Stored};

/// The leader reads them all in each round. Beyond this number, the name that was removed first may join again.
const REMOVALS_MAX: usize = 1000;

fn key(name: &str) -> String {
    format!("{REMOVALS_PREFIX}{}", name.to_ascii_lowercase())
}

/// Whether a host may know the secret of an invitation. A member can make one itself, and a worker knows the one that it used.
/// One that replaces this host is meant for its successor.
pub(crate) fn may_hold(host: &Host, invitation: &Invitation) -> bool {
    let terms = &invitation.terms;
    let is_for_successor = terms
        .replace
        .as_ref()
        .is_some_and(|name| name.eq_ignore_ascii_case(&host.name));
    !is_for_successor
        && (host.role == Role::Member || (terms.role == Role::Worker && invitation.uses > 0))
}

/// The ids of the invitations that are older than the last removal of a host with this name.
pub(crate) fn older_invitations<'a>(stored: &'a Stored, name: &str) -> &'a [String] {
    let removal = stored.removals.get(&key(name));
    removal.map_or(&[], |removal| &removal.invitations)
}

/// The writes of one transaction. They also delete the host's overrides, which would apply to the next host of its name.
/// They delete the statuses of its agents, or a drain would wait for its proxy and `doctor` would report its containers as missing.
/// Its reservations stay, as holders do: a worker is removed and joins again to get another invitation.
pub(crate) fn writes(stored: &Stored, host: &Host) -> Vec<TxnOp> {
    let (own, name) = (key(&host.name), &host.name);
    let mut deleted = vec![
        host.key(),
        keys::status_key(name),
        agent::registrator_key(name),
        Target::Node(name.clone()).key(),
    ];
    let ids = Vec::from_iter(stored.invitations.iter().map(|one| one.id.clone()));
    let mut kept = Vec::new();
    for (key, removal) in stored.removals.iter().filter(|(key, _)| **key != own) {
        match removal.invitations.iter().any(|id| ids.contains(id)) {
            true => kept.push(key.clone()),
            false => deleted.push(key.clone()),
        }
    }
    kept.sort_by_key(|key| std::cmp::Reverse(stored.changed_at(key)));
    deleted.extend(kept.into_iter().skip(REMOVALS_MAX - 1));
    let mut writes = Vec::from_iter(deleted.iter().map(|key| keys::delete(keys::single(key))));
    let statuses = [
        agent::registrator_key(name) + "/",
        agent::confd_key(name, ""),
        agent::dns_key(name, ""),
    ];
    writes.extend(statuses.map(|prefix| keys::delete(keys::below(&prefix))));
    let containers = format!("{}container/{name}/", overrides::PREFIX);
    let (all, spared) = (
        keys::below(&containers),
        keys::below(&reservation::prefix_of(name)),
    );
    writes.push(keys::delete(KeyRange {
        start: all.start,
        end: RangeEnd::Before(spared.start),
    }));
    if let RangeEnd::Before(start) = spared.end {
        writes.push(keys::delete(KeyRange {
            start,
            end: all.end,
        }));
    }
    writes.push(match ids.is_empty() {
        true => keys::delete(keys::single(&own)),
        false => keys::put(
            own,
            &Removal {
                version: VERSION,
                invitations: ids,
            },
        ),
    });
    writes
}
