//! What the store forgets and remembers when a host is removed. A removed host returns with a new key, so only its name
//! can tie it to the invitations that it must not use.

use catalog::fleet::{Host, VERSION};
use catalog::overrides::{self, Target};
use serde::{Deserialize, Serialize};
use store_machine::request::TxnOp;

use crate::keys::{self, Stored};

/// Followed by the host's name in lower case; the value is a [`Removal`]. Versions that do not know it leave it alone.
pub(crate) const PREFIX: &str = "/muster/fleet/removed/";

/// The leader reads them all in each round. Beyond this number, the name that was removed first may join again.
const REMOVALS_MAX: usize = 1000;

/// Kept until a later removal finds none of its invitations in the store.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Removal {
    version: u32,
    /// The ids of the invitations that existed when the host was removed.
    invitations: Vec<String>,
}

fn key(name: &str) -> String {
    format!("{PREFIX}{}", name.to_ascii_lowercase())
}

/// The ids of the invitations that are older than the last removal of a host with this name.
pub(crate) fn older_invitations<'a>(stored: &'a Stored, name: &str) -> &'a [String] {
    let removal = stored.removals.get(&key(name));
    removal.map_or(&[], |removal| &removal.invitations)
}

/// The writes of one transaction. They also delete the host's overrides, which would apply to the next host of its name.
pub(crate) fn writes(stored: &Stored, host: &Host) -> Vec<TxnOp> {
    let (own, name) = (key(&host.name), &host.name);
    let mut deleted = vec![
        host.key(),
        keys::status_key(name),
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
    let containers = format!("{}container/{name}/", overrides::PREFIX);
    writes.push(keys::delete(keys::below(&containers)));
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
