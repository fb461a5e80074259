//! Joins a running cluster: fetches the member list from the peers, finds this member in it and adopts its ids.
//! Mismatches are rejected before the data folder is created.

use std::thread;
use std::time::{Duration, Instant};

use agent::chain;
use store_member::response::MemberInfo;
use store_wal::Identity;
use thiserror::Error;

use super::StoreConfig;
use super::bootstrap::Bootstrap;
use crate::config::address::Address;
use crate::config::cluster::{same_urls, texts};
use crate::replica::peers::Dialer;
use crate::replica::peers::inquiry::{self, MemberList};

/// How long to retry unreachable members, which may still be starting.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long to retry members that do not list this one. A `member add` reaches all of them within a few heartbeats.
const UNLISTED_TIMEOUT: Duration = Duration::from_secs(1);

/// Delay between retries.
const PAUSE: Duration = Duration::from_millis(100);

/// Why a cluster cannot be joined.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum JoinError {
    #[error("--initial-cluster lists no other member to contact")]
    NoOtherMembers,
    #[error("no member of --initial-cluster returned the member list: {reasons}")]
    NoResponse {
        /// The error for each URL.
        reasons: String,
    },
    /// The cluster does not know this member.
    #[error("cluster {cluster:016x} has no member at {urls}: its members are {listed}")]
    NotListed {
        /// The cluster that answered.
        cluster: u64,
        /// This member's advertised peer URLs.
        urls: String,
        /// The cluster's member list.
        listed: String,
        /// `--name`.
        name: String,
    },
    /// This member has already run with another data folder.
    #[error(
        "member {member:016x} at {urls} has been started before, as {started}, and this data folder is empty"
    )]
    Started {
        member: u64,
        urls: String,
        started: String,
    },
    /// `--initial-cluster` differs from the cluster's member list.
    #[error("--initial-cluster is {given}, but cluster {cluster:016x} has {listed}")]
    OtherList {
        /// The cluster that answered.
        cluster: u64,
        given: String,
        /// The cluster's member list.
        listed: String,
    },
    /// The data folder belongs to another member or cluster.
    #[error(
        "the data folder belongs to member {found:016x} of cluster {found_cluster:016x}, but cluster \
         {cluster:016x} expects member {member:016x} at {urls}"
    )]
    OtherFolder {
        /// The member id stored in the folder.
        found: u64,
        found_cluster: u64,
        /// This member's advertised peer URLs.
        urls: String,
        /// The cluster that answered.
        cluster: u64,
        /// The member id that the cluster expects at `urls`.
        member: u64,
    },
    #[error("set up the network")]
    System(#[from] std::io::Error),
}

impl JoinError {
    pub(super) fn hint(&self) -> String {
        match self {
            Self::NoOtherMembers => "list all members in --initial-cluster, as `member add` prints it, or start a new \
             cluster with --initial-cluster-state=new"
                .to_owned(),
            Self::NoResponse { .. } => {
                "the URLs must match the --listen-peer-urls of running members; to create a new cluster, start \
                 all members with --initial-cluster-state=new"
                    .to_owned()
            }
            Self::NotListed { name, urls, .. } => format!(
                "add this member first: member add {name} --peer-urls={urls}; or check that --initial-cluster \
                 points to the right cluster and --initial-advertise-peer-urls matches the added URLs"
            ),
            Self::Started { member, .. } => format!(
                "point --data-dir at this member's data; if that is lost, run member remove {member:x} and \
                 member add, then start with --initial-cluster-state=existing"
            ),
            Self::OtherList { .. } => {
                "list all members with all their URLs in --initial-cluster, as `member add` prints it".to_owned()
            }
            Self::OtherFolder { .. } => {
                "point --data-dir at this member's own folder, or at an empty one".to_owned()
            }
            Self::System(_) => "raise the limit on processes and threads".to_owned(),
        }
    }
}

/// Queries the peers to determine this member's identity. `found` is the identity in its data folder, if any.
pub(super) fn join(config: &StoreConfig, found: Option<Identity>) -> Result<Bootstrap, JoinError> {
    let (_, urls) = own_and_others(config);
    if urls.is_empty() {
        return Err(JoinError::NoOtherMembers);
    }
    let started = Instant::now();
    loop {
        let mut reasons = Vec::new();
        let mut refusal = None;
        let (mut settled, mut mismatch) = (None, None);
        let member_list = query_peers(&urls, &config.dialer)?;
        for (url, member_list) in urls.iter().zip(member_list) {
            match member_list.map(|member_list| resolve(config, found, &member_list)) {
                Ok(Ok(bootstrap)) => settled = Some(bootstrap),
                // Another peer may have a newer list.
                Ok(Err(error @ JoinError::NotListed { .. })) => refusal = Some(error),
                // Final: a peer that disagrees has an older list.
                Ok(Err(error @ JoinError::Started { .. })) => return Err(error),
                Ok(Err(error)) => mismatch = Some(error),
                Err(error) => reasons.push(format!("{url}: failed to {}", chain(&error))),
            }
        }
        if let Some(bootstrap) = settled {
            return Ok(bootstrap);
        }
        if let Some(error) = mismatch {
            return Err(error);
        }
        let timeout = if refusal.is_some() {
            UNLISTED_TIMEOUT
        } else {
            UNREACHABLE_TIMEOUT
        };
        if started.elapsed() >= timeout {
            let reasons = reasons.join("; ");
            return Err(refusal.unwrap_or(JoinError::NoResponse { reasons }));
        }
        tracing::info!(
            waits_for = refusal.map_or_else(|| reasons.join("; "), |refusal| refusal.to_string()),
            "waiting for the member list of the cluster to join"
        );
        thread::sleep(PAUSE);
    }
}

/// Rejects an empty data folder for an initial member that has already served. Queries the reachable peers once, before
/// anything is written. `admission.rs` in `store_member` covers peers that respond later.
pub(super) fn check_new(config: &StoreConfig) -> Result<(), JoinError> {
    let (ours, urls) = own_and_others(config);
    for member_list in query_peers(&urls, &config.dialer)?.into_iter().flatten() {
        let mut members = member_list.members.iter();
        let known = members.find(|member| same_urls(&addresses(&member.peer_urls), &ours));
        // A member has client URLs only after it has served.
        if let Some(known) = known.filter(|known| !known.client_urls.is_empty()) {
            return Err(JoinError::Started {
                member: known.id,
                urls: texts(&ours),
                started: known.name.clone(),
            });
        }
    }
    Ok(())
}

/// Splits the URLs of `--initial-cluster` into this member's and all others.
fn own_and_others(config: &StoreConfig) -> (Vec<Address>, Vec<Address>) {
    let (own, others): (Vec<_>, Vec<_>) = config
        .members
        .iter()
        .partition(|(name, _)| *name == config.name);
    let addresses_of = |members: Vec<&(String, Vec<String>)>| {
        let urls = members.into_iter().flat_map(|(_, urls)| addresses(urls));
        urls.collect()
    };
    (addresses_of(own), addresses_of(others))
}

/// Queries all URLs concurrently. Uses a separate thread, because the caller may be inside a runtime.
fn query_peers(
    urls: &[Address],
    dialer: &Dialer,
) -> std::io::Result<Vec<Result<MemberList, inquiry::InquiryError>>> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .enable_time()
        .build()?;
    let queries = async {
        let queries = urls.iter().map(|url| inquiry::fetch_members(url, dialer));
        futures::future::join_all(queries).await
    };
    thread::scope(
        |scope| match scope.spawn(|| runtime.block_on(queries)).join() {
            Ok(member_list) => Ok(member_list),
            Err(panic) => std::panic::resume_unwind(panic),
        },
    )
}

/// Checks a peer's member list against the configuration and derives this member's identity.
fn resolve(
    config: &StoreConfig,
    found: Option<Identity>,
    member_list: &MemberList,
) -> Result<Bootstrap, JoinError> {
    let (ours, _) = own_and_others(config);
    let cluster = member_list.responder.cluster;
    let urls = texts(&ours);
    let has_own_urls = |member: &&MemberInfo| same_urls(&addresses(&member.peer_urls), &ours);
    let Some(own) = member_list.members.iter().find(has_own_urls) else {
        return Err(JoinError::NotListed {
            cluster,
            urls,
            listed: list(&member_list.members),
            name: config.name.clone(),
        });
    };
    let expected = Identity {
        cluster,
        member: own.id,
    };
    if let Some(found) = found.filter(|found| *found != expected) {
        return Err(JoinError::OtherFolder {
            found: found.member,
            found_cluster: found.cluster,
            urls,
            cluster,
            member: own.id,
        });
    }
    // A member with a name has voted and acknowledged entries. It must not rejoin without that data.
    if !own.name.is_empty() && found.is_none() {
        return Err(JoinError::Started {
            member: own.id,
            urls,
            started: own.name.clone(),
        });
    }
    if !same_lists(config, &member_list.members) {
        let configured = config.members.iter();
        let configured: Vec<String> = configured.map(|(name, urls)| entry(name, urls)).collect();
        return Err(JoinError::OtherList {
            cluster,
            given: configured.join(","),
            listed: list(&member_list.members),
        });
    }
    let members = member_list.members.iter().map(|member| {
        if member.id != own.id {
            return member.clone();
        }
        MemberInfo {
            name: config.name.clone(),
            client_urls: config.client_urls.clone(),
            ..member.clone()
        }
    });
    Ok(Bootstrap {
        identity: expected,
        members: members.collect(),
        joining: true,
        unverified_cluster: None,
    })
}

/// Whether the configured list contains exactly these members.
fn same_lists(config: &StoreConfig, members: &[MemberInfo]) -> bool {
    let has = |member: &MemberInfo| {
        let member_addresses = addresses(&member.peer_urls);
        let mut configured = config.members.iter();
        configured.any(|(_, urls)| same_urls(&addresses(urls), &member_addresses))
    };
    config.members.len() == members.len() && members.iter().all(has)
}

/// Parses URLs, skipping invalid ones.
pub(super) fn addresses(urls: &[String]) -> Vec<Address> {
    let read = urls
        .iter()
        .map(|url| Address::parse("initial-cluster", url));
    read.filter_map(Result::ok).collect()
}

fn list(members: &[MemberInfo]) -> String {
    let entries = members
        .iter()
        .map(|member| entry(&member.name, &member.peer_urls));
    entries.collect::<Vec<_>>().join(",")
}

/// Formats a member in `--initial-cluster` syntax. A member has no name before its first start.
fn entry(name: &str, urls: &[String]) -> String {
    let name = if name.is_empty() {
        "(not started)"
    } else {
        name
    };
    let entries = urls.iter().map(|url| format!("{name}={url}"));
    entries.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(name: &str, list: &[(&str, &str)]) -> StoreConfig {
        StoreConfig {
            name: name.to_owned(),
            members: list
                .iter()
                .map(|(name, url)| ((*name).to_owned(), vec![(*url).to_owned()]))
                .collect(),
            members_given: true,
            client_urls: vec!["http://clients:1".to_owned()],
            ..StoreConfig::new("folder")
        }
    }

    fn member_list(members: &[(u64, &str, &str)]) -> MemberList {
        let info = |&(id, name, url): &(u64, &str, &str)| MemberInfo {
            id,
            name: name.to_owned(),
            peer_urls: vec![url.to_owned()],
            client_urls: Vec::new(),
            learner: false,
        };
        MemberList {
            responder: Identity {
                cluster: 7,
                member: 1,
            },
            members: members.iter().map(info).collect(),
        }
    }

    const A: &str = "http://a:1";
    const B: &str = "http://b:1";
    const C: &str = "http://127.0.0.1:1";

    #[test]
    fn a_member_finds_itself_by_its_urls() {
        let cluster = member_list(&[(1, "a", A), (2, "b", B), (3, "", C)]);
        // Names of other members are ignored, and all loopback spellings are equal.
        let config = config("c", &[("x", A), ("b", B), ("c", "http://localhost:1")]);
        let bootstrap = resolve(&config, None, &cluster).ok().unwrap();
        assert!(bootstrap.joining);
        assert_eq!(
            (bootstrap.identity.cluster, bootstrap.identity.member),
            (7, 3)
        );
        assert_eq!(bootstrap.members.len(), 3);
        assert_eq!(bootstrap.members[0], cluster.members[0]);
        assert_eq!(bootstrap.members[2].name, "c");
        assert_eq!(bootstrap.members[2].client_urls, ["http://clients:1"]);
        // A member has a name once it has started. An interrupted start can resume.
        let cluster = member_list(&[(1, "a", A), (2, "b", B), (3, "c", C)]);
        let again = resolve(&config, Some(bootstrap.identity), &cluster);
        assert_eq!(again.ok().unwrap().identity, bootstrap.identity);
    }

    #[test]
    fn inconsistent_join_settings_are_refused_with_a_hint() {
        let whole = [("a", A), ("c", C)];
        let id = |cluster, member| Some(Identity { cluster, member });
        for (name, list, found, members, expected, hint) in [
            (
                "c",
                &whole[..],
                None,
                &[(1, "a", A)][..],
                "0000000000000007 has no member at http://127.0.0.1:1: its members are a=http://a:1",
                "member add c --peer-urls=http://127.0.0.1:1",
            ),
            (
                "c",
                &whole,
                None,
                &[(1, "a", A), (3, "d", C)],
                "member 0000000000000003 at http://127.0.0.1:1 has been started before, as d",
                "member remove 3",
            ),
            (
                "c",
                &whole,
                None,
                &[(1, "a", A), (2, "b", B), (3, "", C)],
                "is a=http://a:1,c=http://127.0.0.1:1, but cluster 0000000000000007 has \
                 a=http://a:1,b=http://b:1,(not started)=http://127.0.0.1:1",
                "as `member add` prints it",
            ),
            (
                "c",
                &[("a", A), ("b", B), ("c", C)],
                None,
                &[(1, "a", A), (3, "", C)],
                "--initial-cluster is",
                "as `member add` prints it",
            ),
            (
                "c",
                &whole,
                id(7, 2),
                &[(1, "a", A), (3, "", C)],
                "belongs to member 0000000000000002 of cluster 0000000000000007",
                "own folder",
            ),
            (
                "c",
                &whole,
                id(8, 3),
                &[(1, "a", A), (3, "", C)],
                "of cluster 0000000000000008",
                "own folder",
            ),
        ] {
            let error = resolve(&config(name, list), found, &member_list(members));
            let error = error.err().unwrap();
            assert!(error.to_string().contains(expected), "{error}");
            assert!(error.hint().contains(hint), "{}", error.hint());
        }
    }

    #[test]
    fn joining_without_other_members_is_an_error() {
        let error = join(&config("a", &[("a", A)]), None).err().unwrap();
        assert!(matches!(error, JoinError::NoOtherMembers), "{error}");
        assert!(error.hint().contains("--initial-cluster-state=new"));
    }
}
