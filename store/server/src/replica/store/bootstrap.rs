//! Determines this member's identity from its data folder or, on the first start, from the initial member list.
//! Contradictions are rejected before anything is written.

use std::fmt;
use std::path::{Path, PathBuf};

use store_machine::MemberRecord;
use store_member::response::MemberInfo;
use store_wal::Identity;
use thiserror::Error;

use super::StoreConfig;
use super::joining::{self, JoinError, addresses};
use crate::config::cluster::ClusterState;
use crate::config::cluster::same_urls;
use crate::process::identity;

/// The member list contradicts the data folder or the running cluster.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum BootstrapError {
    /// The folder belongs to another member of the cluster.
    #[error(
        "data folder {} belongs to member {owner} ({found:016x}), not to {name} ({expected:016x})",
        .dir.display()
    )]
    OtherMember {
        dir: PathBuf,
        /// `--name`.
        name: String,
        /// This member's id according to the list.
        expected: u64,
        owner: FolderOwner,
        /// Id of the folder's owner.
        found: u64,
    },
    #[error(
        "data folder {} belongs to cluster {found:016x}, but --initial-cluster and --initial-cluster-token \
         specify cluster {expected:016x}",
        .dir.display()
    )]
    OtherCluster {
        dir: PathBuf,
        /// The cluster id derived from the flags.
        expected: u64,
        /// Id of the folder's cluster.
        found: u64,
    },
    #[error("join the cluster")]
    Joining(#[from] JoinError),
}

impl BootstrapError {
    #[must_use]
    pub fn hint(&self) -> String {
        match self {
            Self::OtherMember { owner: FolderOwner::Unnamed(_), .. } => {
                "point --data-dir at this member's own folder".to_owned()
            }
            Self::OtherMember { owner: FolderOwner::Named(name), .. } => format!(
                "point --data-dir at this member's own folder, or start it as --name={name}"
            ),
            Self::OtherCluster { .. } => {
                "point --data-dir at this cluster's folder, or at an empty one to start over; if the \
                 membership has changed since the cluster was created, start with \
                 --initial-cluster-state=existing"
                    .to_owned()
            }
            Self::Joining(error) => error.hint(),
        }
    }
}

/// The member that a data folder belongs to.
#[derive(Debug)]
pub enum FolderOwner {
    Named(String),
    /// The member has not published its name yet. Holds its peer URLs.
    Unnamed(Vec<String>),
}

impl fmt::Display for FolderOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Named(name) => f.write_str(name),
            Self::Unnamed(peer_urls) => write!(f, "at {}", peer_urls.join(",")),
        }
    }
}

/// This member's identity and the initial membership.
pub(super) struct Bootstrap {
    pub(super) identity: Identity,
    pub(super) members: Vec<MemberInfo>,
    /// This is not an initial member, so it receives its state from its peers.
    pub(super) joining: bool,
    /// The cluster id derived from the flags, if it differs from the folder's. Only the log can show whether it is the
    /// same cluster: see [`check_cluster`].
    pub(super) unverified_cluster: Option<u64>,
}

/// Resolves identity and membership. `found` is the identity stored in the data folder.
pub(super) fn resolve(
    config: &StoreConfig,
    found: Option<Identity>,
) -> Result<Bootstrap, BootstrapError> {
    let token = &config.cluster_token;
    let mut own = 0;
    let mut members = Vec::new();
    for (name, urls) in &config.members {
        let id = identity::member_id(urls, token);
        let ours = *name == config.name;
        if ours {
            own = id;
        }
        members.push(MemberInfo {
            id,
            name: name.clone(),
            peer_urls: urls.clone(),
            client_urls: if ours {
                config.client_urls.clone()
            } else {
                Vec::new()
            },
            learner: false,
        });
    }
    let ids: Vec<u64> = members.iter().map(|member| member.id).collect();
    let expected = identity::for_member(&ids, own);
    let Some(found) = found else {
        if config.cluster_state == ClusterState::Existing {
            return Ok(joining::join(config, None)?);
        }
        return Ok(Bootstrap {
            identity: expected,
            members,
            joining: false,
            unverified_cluster: None,
        });
    };
    let mut unverified_cluster = None;
    if config.members_given {
        check(config, &config.data_dir, &members, expected, found)?;
        // A member id derives from its URLs and the token. If it matches, only the list has changed.
        let other = found.cluster != expected.cluster && found.member != expected.member;
        unverified_cluster =
            (other && config.cluster_state == ClusterState::New).then_some(expected.cluster);
    }
    // A data folder keeps its original ids, as in etcd.
    for member in &mut members {
        if member.id == own {
            member.id = found.member;
        }
    }
    Ok(Bootstrap {
        identity: found,
        members,
        joining: config.cluster_state == ClusterState::Existing || found != expected,
        unverified_cluster,
    })
}

fn check(
    config: &StoreConfig,
    dir: &Path,
    members: &[MemberInfo],
    expected: Identity,
    found: Identity,
) -> Result<(), BootstrapError> {
    let other = members.iter().find(|member| member.id == found.member);
    if let Some(other) = other.filter(|other| other.id != expected.member) {
        return Err(BootstrapError::OtherMember {
            dir: dir.to_owned(),
            name: config.name.clone(),
            expected: expected.member,
            owner: FolderOwner::Named(other.name.clone()),
            found: found.member,
        });
    }
    Ok(())
}

/// Rejects a data folder of another cluster.
///
/// Ids alone cannot decide this: an updated member list yields a different cluster id, and the ids of members added
/// later do not derive from the token. So the membership in the log must contain this member with the listed URLs, and
/// must not show that the cluster was created with another token.
pub(super) fn check_cluster(
    config: &StoreConfig,
    found: Identity,
    expected: u64,
    members: &[MemberRecord],
) -> Result<(), BootstrapError> {
    let listed = config.members.iter().find(|(name, _)| *name == config.name);
    let ours = listed.map(|(_, urls)| addresses(urls)).unwrap_or_default();
    let is_self = |member: &MemberRecord| {
        member.id == found.member && same_urls(&addresses(&member.peer_urls), &ours)
    };
    let matches_token = |member: &MemberRecord| {
        member.id == identity::member_id(&member.peer_urls, &config.cluster_token)
    };
    let ids: Vec<u64> = members.iter().map(|member| member.id).collect();
    let changed = identity::cluster_id(&ids) != found.cluster;
    if members.iter().any(is_self) && (changed || members.iter().any(matches_token)) {
        return Ok(());
    }
    Err(BootstrapError::OtherCluster {
        dir: config.data_dir.clone(),
        expected,
        found: found.cluster,
    })
}

/// Rejects a data folder of another member. Uses the replicated membership, because the initial list does not yield the
/// ids of members added later. A changed name or address alone is accepted.
pub(super) fn check_folder(
    config: &StoreConfig,
    found: u64,
    members: &[MemberRecord],
) -> Result<(), BootstrapError> {
    let listed = config.members.iter().find(|(name, _)| *name == config.name);
    let ours = listed.map(|(_, urls)| addresses(urls)).unwrap_or_default();
    let is_ours = |member: &MemberRecord| same_urls(&addresses(&member.peer_urls), &ours);
    let (Some(owner), Some(expected)) = (
        members.iter().find(|member| member.id == found),
        members.iter().find(|member| is_ours(member)),
    ) else {
        return Ok(());
    };
    if !config.members_given || expected.id == found {
        return Ok(());
    }
    Err(BootstrapError::OtherMember {
        dir: config.data_dir.clone(),
        name: config.name.clone(),
        expected: expected.id,
        owner: if owner.name.is_empty() {
            FolderOwner::Unnamed(owner.peer_urls.clone())
        } else {
            FolderOwner::Named(owner.name.clone())
        },
        found,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(name: &str, token: &str, state: ClusterState) -> StoreConfig {
        StoreConfig {
            name: name.to_owned(),
            cluster_token: token.to_owned(),
            members: ["a", "b", "c"]
                .map(|name| (name.to_owned(), vec![format!("http://{name}:2380")]))
                .to_vec(),
            members_given: true,
            cluster_state: state,
            ..StoreConfig::new("folder")
        }
    }

    #[test]
    fn all_members_derive_the_same_cluster_id() {
        let settled = ["a", "b", "c"].map(|name| {
            let bootstrap = resolve(&config(name, "t", ClusterState::New), None);
            bootstrap.ok().unwrap()
        });
        for bootstrap in &settled {
            assert_eq!(bootstrap.identity.cluster, settled[0].identity.cluster);
            assert_eq!(bootstrap.members.len(), 3);
            let own = bootstrap
                .members
                .iter()
                .filter(|member| member.id == bootstrap.identity.member);
            assert_eq!(own.count(), 1);
        }
    }

    #[test]
    fn a_folder_that_does_not_fit_is_refused() {
        use ClusterState::{Existing, New};
        let of = |name: &str, token: &str| {
            let bootstrap = resolve(&config(name, token, New), None);
            Some(bootstrap.ok().unwrap().identity)
        };
        let added_later = of("a", "t").map(|found| Identity { member: 9, ..found });
        for (name, token, state, found, wanted) in [
            ("a", "t", New, None, None),
            ("a", "t", New, of("a", "t"), None),
            ("a", "t", Existing, of("a", "t"), None),
            ("a", "t", Existing, added_later, None),
            ("a", "t", New, of("b", "t"), Some("belongs to member b")),
            (
                "a",
                "t",
                Existing,
                of("b", "t"),
                Some("belongs to member b"),
            ),
            ("a", "t", Existing, of("a", "u"), None),
        ] {
            let actual = resolve(&config(name, token, state), found).err();
            let actual = actual.map(|error| error.to_string());
            assert_eq!(actual.is_some(), wanted.is_some(), "{actual:?}");
            if let (Some(actual), Some(wanted)) = (actual, wanted) {
                assert!(actual.contains(wanted), "{actual}");
            }
        }
    }

    #[test]
    fn a_list_that_was_brought_up_to_date_is_not_another_cluster() {
        fn url(name: &str) -> Vec<String> {
            vec![format!("http://{name}:2380")]
        }
        fn founder(name: &str) -> (u64, &str) {
            (identity::member_id(&url(name), "t"), name)
        }
        let cluster = identity::cluster_id(&["a", "b", "c"].map(|name| founder(name).0));
        // b was replaced by d, which has an id of its own.
        let mut now = config("a", "t", ClusterState::New);
        now.members[1] = ("d".to_owned(), url("d"));
        let all = [founder("a"), founder("c"), (9, "d")];
        let original = ["a", "b", "c"].map(founder);
        for (name, token, members, fits) in [
            ("a", "t", &all[..], true),
            ("d", "t", &all, true),
            // All first members are gone.
            ("d", "t", &[(8, "a"), (9, "d")], true),
            // Another token makes another cluster.
            ("a", "u", &original, false),
            // The member of this folder is elsewhere.
            ("d", "t", &original, false),
        ] {
            let config = StoreConfig {
                name: name.to_owned(),
                cluster_token: token.to_owned(),
                ..now.clone()
            };
            let records: Vec<MemberRecord> = members
                .iter()
                .map(|(id, name)| MemberRecord {
                    id: *id,
                    peer_urls: url(name),
                    ..MemberRecord::default()
                })
                .collect();
            let own = members.iter().find(|(_, it)| *it == name);
            let found = Identity {
                cluster,
                member: own.map_or(7, |(id, _)| *id),
            };
            let checked = check_cluster(&config, found, 1, &records);
            assert_eq!(checked.is_ok(), fits, "{name} {token} {members:?}");
        }
        let found = Identity {
            cluster,
            member: founder("a").0,
        };
        let settled = resolve(&now, Some(found)).ok().unwrap();
        assert_eq!(settled.unverified_cluster, None, "the same URLs and token");
    }

    #[test]
    fn the_folder_of_a_member_that_joined_later_is_matched_by_peer_url() {
        use ClusterState::Existing;
        let record = |id, name: &str, url: &str| MemberRecord {
            id,
            name: name.to_owned(),
            peer_urls: vec![url.to_owned()],
            ..MemberRecord::default()
        };
        let members = [
            record(1, "a", "http://a:2380"),
            record(9, "later", "http://later:2380"),
        ];
        let a = config("a", "t", Existing);
        for (config, found, fits) in [
            (&a, 1, true),
            (&a, 9, false),
            // It moved, or is called otherwise.
            (&config("b", "t", Existing), 9, true),
            (&config("c", "t", Existing), 1, true),
        ] {
            let checked = check_folder(config, found, &members);
            assert_eq!(checked.is_ok(), fits, "{} {found}", config.name);
            if let Err(error) = checked {
                assert!(
                    error.to_string().contains("belongs to member later"),
                    "{error}"
                );
            }
        }
    }
}
