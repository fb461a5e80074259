//! Which project has a service name that only an image gives. The project that has the name keeps it, and a later project waits.
//!
//! Each host stores its own [`Claim`]s without a lease, below its own overrides, where a worker may write too. Every registrator
//! derives the same owner from all claims, and marks its records with their [`Standing`]. `merged.rs` has the readers' side.

use std::collections::BTreeMap;
use std::ops::Not;

use serde::{Deserialize, Serialize};

use crate::record::{Wait, WaitReason};
use crate::timestamp;

/// The version written into entries. Readers accept later ones: fields are only ever added.
pub const VERSION: u32 = 1;

/// Has all claims, among other overrides.
pub const PREFIX: &str = "/muster/overrides/container/";
/// Stands between the host and the prefix of the service's records. No container's name has a colon.
const INFIX: &str = "/name:";

/// The entries of one name, by host.
pub type Entries = BTreeMap<String, Entry>;
/// The entries of one registry, by service.
pub type Table = BTreeMap<String, Entries>;

/// One host's claims to one name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Entry {
    pub version: u32,
    /// Rises when an operator gives the name to a project. The host then drops its own copy of the entry.
    pub decisions: u64,
    /// Rises with each change that the host makes.
    pub serial: u64,
    pub claims: Vec<Claim>,
}

/// The containers of one project on one host that have the name either by their image or by a label.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Claim {
    /// Empty outside Compose.
    pub project: String,
    #[serde(skip_serializing_if = "Not::not")]
    pub labelled: bool,
    /// Orders the claims: Unix time in milliseconds, but later than each claim that its host knew.
    pub since: u64,
    /// The ids of some of its containers, running or stopped. Empty once the last one is removed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub containers: Vec<String>,
    /// The end of the hold after that removal, as Unix time in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub free_at: Option<u64>,
    /// It has served under the name. Only such a claim is held, and makes later projects wait for good.
    #[serde(skip_serializing_if = "Not::not")]
    pub owned: bool,
    /// It has started beside the owner, so only an operator can give it the name.
    #[serde(skip_serializing_if = "Not::not")]
    pub waits: bool,
    /// It was the owner until another project took the free name.
    #[serde(skip_serializing_if = "Not::not")]
    pub former: bool,
    /// It served beside labelled containers outside Compose before any claim was stored, and counts as one project with them.
    #[serde(skip_serializing_if = "Not::not")]
    pub joined: bool,
    /// Before any claim was stored, the templates of its host served it, because the owner's ports are not published to that host.
    /// Its records stay without a mark, so only the readers that see the owner leave them out.
    #[serde(skip_serializing_if = "Not::not")]
    pub apart: bool,
    /// Its containers are known not to listen, so it yields to every other claim.
    #[serde(skip_serializing_if = "Not::not")]
    pub deaf: bool,
}

/// Claims of one party share the name. A party is a Compose project, the unlabelled containers outside Compose, or the labelled ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Party<'a> {
    Compose(&'a str),
    Plain,
    LabelledPlain,
}

/// Whether an unlabelled container has the name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    Owner,
    Waits(Wait),
}

/// The claims of all hosts to one name, at one time.
#[derive(Clone, Debug)]
pub struct Claims<'a> {
    all: Vec<&'a Claim>,
    now_ms: u64,
}

/// `registry` is the prefix of the records, with a slash at the end.
#[must_use]
pub fn key(host: &str, registry: &str, service: &str) -> String {
    format!("{PREFIX}{host}{INFIX}{registry}{service}")
}

/// The host in the key of an entry, and the registry's prefix together with the service.
#[must_use]
pub fn parse_key(key: &str) -> Option<(&str, &str)> {
    key.strip_prefix(PREFIX)?.split_once(INFIX)
}

/// Gives the name to a project. Every other project waits from then on. Returns false if the project has no claim.
pub fn give(entries: &mut Entries, project: &str) -> bool {
    let all = || entries.values().flat_map(|entry| &entry.claims);
    if !all().any(|claim| claim.project == project) {
        return false;
    }
    let first = all().map(|claim| claim.since).min().unwrap_or(0);
    for entry in entries.values_mut() {
        entry.decisions += 1;
        for claim in &mut entry.claims {
            let is_chosen = claim.project == project;
            claim.since = if is_chosen {
                first
            } else {
                claim.since.max(first.saturating_add(1))
            };
            (claim.owned, claim.waits) = (is_chosen, !is_chosen && !claim.labelled);
            (claim.former, claim.apart, claim.deaf) = (false, false, false);
            claim.joined &= is_chosen;
        }
    }
    true
}

impl Entry {
    #[must_use]
    pub fn to_json(&self) -> String {
        // Serialising strings and numbers cannot fail.
        serde_json::to_string(self).unwrap_or_default()
    }

    #[must_use]
    pub fn from_json(value: &[u8]) -> Option<Self> {
        serde_json::from_slice(value).ok()
    }
}

impl<'a> Party<'a> {
    #[must_use]
    pub const fn new(project: &'a str, is_labelled: bool) -> Self {
        match (project.is_empty(), is_labelled) {
            (false, _) => Self::Compose(project),
            (true, false) => Self::Plain,
            (true, true) => Self::LabelledPlain,
        }
    }
}

impl Claim {
    #[must_use]
    pub fn party(&self) -> Party<'_> {
        if self.joined {
            Party::LabelledPlain
        } else {
            Party::new(&self.project, self.labelled)
        }
    }

    #[must_use]
    pub const fn has_container(&self) -> bool {
        !self.containers.is_empty()
    }
}

impl<'a> Claims<'a> {
    pub fn new(all: impl IntoIterator<Item = &'a Claim>, now_ms: u64) -> Self {
        Self {
            all: all.into_iter().collect(),
            now_ms,
        }
    }

    #[must_use]
    pub fn of_entries(entries: &'a Entries, now_ms: u64) -> Self {
        Self::new(entries.values().flat_map(|entry| &entry.claims), now_ms)
    }

    pub fn iter(&self) -> impl Iterator<Item = &'a Claim> {
        self.all.iter().copied()
    }

    pub fn of_party(&self, party: Party<'_>) -> impl Iterator<Item = &'a Claim> {
        self.iter().filter(move |claim| claim.party() == party)
    }

    /// Whether the claim has a container, or its hold lasts.
    #[must_use]
    pub fn is_in_force(&self, claim: &Claim) -> bool {
        claim.has_container() || (claim.owned && claim.free_at > Some(self.now_ms))
    }

    /// The oldest claim that does not wait. Containers with a label may displace it.
    #[must_use]
    pub fn owner(&self) -> Option<&'a Claim> {
        let candidates = self
            .iter()
            .filter(|claim| !claim.waits && self.is_in_force(claim));
        candidates.min_by_key(|claim| (claim.deaf, claim.since, claim.party()))
    }

    /// The next end of a hold, at which the owner may change.
    #[must_use]
    pub fn next_change_ms(&self) -> Option<u64> {
        let ends = self
            .iter()
            .filter(|claim| claim.owned)
            .filter_map(|claim| claim.free_at);
        ends.filter(|at_ms| *at_ms > self.now_ms).min()
    }

    /// What the unlabelled containers of a project get, whether or not they have a claim yet. `None` leaves their records without a mark.
    #[must_use]
    pub fn standing(&self, project: &str) -> Option<Standing> {
        let own = Party::new(project, false);
        let joined = self
            .iter()
            .find(|claim| claim.joined && claim.project == project);
        let party = joined.map_or(own, Claim::party);
        let owner = self.owner();
        let is_owner = owner.is_some_and(|owner| owner.party() == party);
        let labelled = || {
            self.iter()
                .filter(|claim| claim.labelled && claim.has_container())
        };
        let waits = |reason, other: Option<&Claim>, until_ms: Option<u64>| {
            Some(Standing::Waits(Wait {
                reason,
                owner: other.map(|claim| claim.project.clone()),
                labelled: labelled().next().is_some(),
                until: until_ms.map(timestamp::format_millis),
                project: None,
            }))
        };
        let was_owner = self
            .of_party(party)
            .any(|claim| claim.former || claim.owned);
        let is_marked = self.of_party(party).any(|claim| claim.waits);
        let taken = if was_owner {
            WaitReason::Former
        } else {
            WaitReason::Taken
        };
        match (labelled().min_by_key(|claim| claim.since), owner) {
            _ if labelled().any(|claim| [own, party].contains(&claim.party())) => {
                Some(Standing::Owner)
            }
            _ if !is_owner && self.of_party(party).any(|claim| claim.apart) => None,
            (Some(label), _) if is_owner => waits(WaitReason::Displaced, Some(label), None),
            (Some(label), _) => waits(taken, Some(label), None),
            _ if is_owner => Some(Standing::Owner),
            (None, Some(owner)) => {
                let claims = || self.of_party(owner.party());
                if is_marked || claims().any(Claim::has_container) {
                    waits(taken, Some(owner), None)
                } else {
                    waits(
                        WaitReason::Held,
                        Some(owner),
                        claims().filter_map(|claim| claim.free_at).max(),
                    )
                }
            }
            (None, None) if is_marked => waits(WaitReason::Undecided, None, None),
            (None, None) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As a registrator has written it for a removed owner, beside a project that waits.
    const FIRST_FORMAT: &str = concat!(
        r#"{"version":1,"decisions":0,"serial":4,"claims":[{"project":"prod","since":100,"free_at":900,"owned":true},"#,
        r#"{"project":"staging","since":200,"containers":["c2"],"waits":true}]}"#
    );

    fn entries() -> Entries {
        [(
            "h1".to_owned(),
            Entry::from_json(FIRST_FORMAT.as_bytes()).unwrap(),
        )]
        .into()
    }

    fn reason(entries: &Entries, now_ms: u64, project: &str) -> Option<Result<(), WaitReason>> {
        let standing = Claims::of_entries(entries, now_ms).standing(project)?;
        Some(match standing {
            Standing::Owner => Ok(()),
            Standing::Waits(wait) => Err(wait.reason),
        })
    }

    #[test]
    fn an_entry_is_read_as_it_was_first_stored() {
        let stored = "/muster/overrides/container/h1/name:/services/db";
        assert_eq!(key("h1", "/services/", "db"), stored);
        assert_eq!(parse_key(stored), Some(("h1", "/services/db")));
        let entries = entries();
        assert_eq!(entries["h1"].to_json(), FIRST_FORMAT);
        for (now_ms, project, expected) in [
            (899, "prod", Some(Ok(()))),
            (899, "staging", Some(Err(WaitReason::Taken))),
            (899, "new", Some(Err(WaitReason::Held))),
            (900, "staging", Some(Err(WaitReason::Undecided))),
            (900, "new", None),
        ] {
            assert_eq!(
                reason(&entries, now_ms, project),
                expected,
                "{now_ms} {project}"
            );
        }
    }

    #[test]
    fn an_operator_gives_the_name_only_to_a_project_with_a_claim() {
        let mut entries = entries();
        assert!(!give(&mut entries, "typo"));
        assert_eq!(entries["h1"].to_json(), FIRST_FORMAT);
        assert!(give(&mut entries, "staging"));
        assert_eq!(reason(&entries, 0, "staging"), Some(Ok(())));
        assert_eq!(reason(&entries, 0, "prod"), Some(Err(WaitReason::Taken)));
    }
}
