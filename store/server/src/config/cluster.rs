//! The initial membership.
//! Parses `--initial-cluster` and checks it against this member's name and peer URLs.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;

use store_wal::{RealDisk, Wal};

use super::address::{self, Address, Scheme};
use super::args::Args;
use super::error::ConfigError;

/// One member of `--initial-cluster`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialMember {
    pub name: String,
    /// Never empty. The member id is derived from these.
    pub peer_urls: Vec<Address>,
}

impl InitialMember {
    /// The normalized peer URLs.
    #[must_use]
    pub fn urls(&self) -> Vec<String> {
        self.peer_urls.iter().map(Address::to_string).collect()
    }
}

/// The value of `--initial-cluster-state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterState {
    /// Bootstrap a new cluster.
    New,
    /// Join a running cluster. A member that has data simply restarts.
    Existing,
}

/// Returns the initial members, sorted by name. Fails unless they include `name` with its advertised URLs.
pub fn initial_members(
    name: &str,
    advertised: &str,
    cluster: Option<&str>,
) -> Result<Vec<InitialMember>, ConfigError> {
    const ADVERTISED: &str = "initial-advertise-peer-urls";
    let ours = address::list(ADVERTISED, advertised)?;
    let Some(cluster) = cluster else {
        return Ok(vec![InitialMember {
            name: name.to_owned(),
            peer_urls: ours,
        }]);
    };
    let members = parse(cluster)?;
    let listed = members.iter().find(|member| member.name == name);
    if !listed.is_some_and(|listed| same_urls(&listed.peer_urls, &ours)) {
        return Err(ConfigError::SelfNotListed {
            cluster: cluster.to_owned(),
            name: name.to_owned(),
            urls: texts(&ours),
            listed: listed.map(|listed| texts(&listed.peer_urls)),
        });
    }
    Ok(members)
}

/// Calls [`initial_members`] with the values of the flags.
pub(super) fn members(args: &Args) -> Result<Vec<InitialMember>, ConfigError> {
    let advertised = &args.initial_advertise_peer_urls;
    initial_members(&args.name, advertised, args.initial_cluster.as_deref())
}

/// Drops an `--initial-cluster` that is invalid or lacks this member, if `data_dir` is initialized. The folder then
/// holds the membership, and etcd does not read the flag either. Returns a warning.
pub(super) fn drop_unusable(args: &mut Args, data_dir: &Path) -> Option<String> {
    args.initial_cluster.as_ref()?;
    let error = members(args).err()?;
    Wal::identity(&RealDisk, data_dir).ok()??;
    args.initial_cluster = None;
    Some(format!(
        "--initial-cluster is ignored, because the data folder holds the membership: {error}"
    ))
}

/// The source address for `--set-member-localaddr`: the first advertised IP that is neither loopback nor unspecified.
/// As in etcd, a missing one is not an error.
pub(super) fn own_address(
    advertised: &str,
    warnings: &mut Vec<String>,
) -> Result<Option<IpAddr>, ConfigError> {
    let urls = address::list("initial-advertise-peer-urls", advertised)?;
    let addresses = urls
        .iter()
        .filter(|url| url.file().is_none())
        .filter_map(|url| url.host.parse::<IpAddr>().ok());
    let mut own = addresses.filter(|ip| !ip.is_loopback() && !ip.is_unspecified());
    let own = own.next();
    if own.is_none() {
        warnings.push(format!(
            "--set-member-localaddr has no effect: --initial-advertise-peer-urls={advertised} contains no \
             non-loopback IP address"
        ));
    }
    Ok(own)
}

pub(super) fn state(args: &Args) -> Result<ClusterState, ConfigError> {
    match args.initial_cluster_state.as_str() {
        "new" => Ok(ClusterState::New),
        "existing" => Ok(ClusterState::Existing),
        _ => Err(ConfigError::InvalidValue {
            flag: "initial-cluster-state",
            value: args.initial_cluster_state.clone(),
            expected: "new, existing",
        }),
    }
}

/// Parses `name=url,…`. A repeated name is one member with several URLs, as in etcd. URLs must be unique.
fn parse(cluster: &str) -> Result<Vec<InitialMember>, ConfigError> {
    let mut urls_by_name: BTreeMap<&str, Vec<Address>> = BTreeMap::new();
    let mut owners: Vec<(NormalizedUrl, &str)> = Vec::new();
    for member in cluster.split(',') {
        let form = || ConfigError::InvalidMember {
            member: member.to_owned(),
        };
        let (name, url) = member.split_once('=').ok_or_else(form)?;
        let name = name.trim();
        if name.is_empty() {
            return Err(form());
        }
        let url = Address::parse("initial-cluster", url.trim())?;
        if url.port == 0 && url.file().is_none() {
            return Err(ConfigError::BadUrl {
                flag: "initial-cluster",
                url: url.to_string(),
                reason: "peers need a fixed port, not 0",
            });
        }
        if let Some((_, owner)) = owners
            .iter()
            .find(|(normalized, _)| *normalized == NormalizedUrl::new(&url))
        {
            return Err(ConfigError::DuplicateMemberUrl {
                url: url.to_string(),
                names: ((*owner).to_owned(), name.to_owned()),
            });
        }
        owners.push((NormalizedUrl::new(&url), name));
        urls_by_name.entry(name).or_default().push(url);
    }
    Ok(urls_by_name
        .into_iter()
        .map(|(name, peer_urls)| InitialMember {
            name: name.to_owned(),
            peer_urls,
        })
        .collect())
}

/// A URL normalized for comparison, so that `localhost` equals 127.0.0.1.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct NormalizedUrl {
    scheme: Scheme,
    host: String,
    port: u16,
}

impl NormalizedUrl {
    fn new(url: &Address) -> Self {
        Self {
            scheme: url.scheme,
            host: url
                .bind_ip()
                .map_or_else(|| url.host.clone(), |ip| ip.to_string()),
            port: url.port,
        }
    }
}

/// Whether both lists contain the same normalized URLs, in any order.
pub(crate) fn same_urls(listed: &[Address], ours: &[Address]) -> bool {
    let normalized = |urls: &[Address]| {
        let mut normalized: Vec<NormalizedUrl> = urls.iter().map(NormalizedUrl::new).collect();
        normalized.sort_unstable();
        normalized
    };
    normalized(listed) == normalized(ours)
}

pub(crate) fn texts(urls: &[Address]) -> String {
    let urls: Vec<String> = urls.iter().map(Address::to_string).collect();
    urls.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn args(name: &str, own_url: &str, cluster: &str) -> Args {
        let mut args = Args::defaults();
        args.name = name.to_owned();
        args.initial_advertise_peer_urls = own_url.to_owned();
        args.initial_cluster = Some(cluster.to_owned());
        args
    }

    const THREE: &str = "a=http://10.0.0.1:2380,b=http://10.0.0.2:2380,c=http://10.0.0.3:2380";

    #[test]
    fn members_are_read_and_ordered_by_name() {
        let backwards = "c=http://10.0.0.3:2380,b=http://10.0.0.2:2380,a=http://10.0.0.1:2380";
        for cluster in [THREE, backwards] {
            let members = members(&args("b", "http://10.0.0.2:2380", cluster)).unwrap();
            let names: Vec<_> = members.iter().map(|member| member.name.as_str()).collect();
            assert_eq!(names, ["a", "b", "c"]);
            assert_eq!(members[1].urls(), ["http://10.0.0.2:2380"]);
        }
    }

    #[test]
    fn a_name_twice_is_a_member_with_two_urls() {
        let cluster = "a=http://h1:1,b=http://h2:1,a=http://h1:2";
        let members = members(&args("a", "http://h1:2,http://h1:1", cluster)).unwrap();
        assert_eq!(members[0].urls(), ["http://h1:1", "http://h1:2"]);
        assert_eq!(members.len(), 2);
    }

    #[test]
    fn localhost_and_its_address_are_one_place() {
        let cluster = "a=http://localhost:2380";
        assert!(members(&args("a", "http://127.0.0.1:2380", cluster)).is_ok());
    }

    #[test]
    fn the_own_address_is_the_first_that_others_can_use() {
        for (advertised, wanted) in [
            (
                "http://10.0.0.2:2380,http://10.0.0.3:2380",
                Some("10.0.0.2"),
            ),
            ("http://127.0.0.1:1,https://[fd00::2]:2", Some("fd00::2")),
            ("http://localhost:2380", None),
            ("http://0.0.0.0:2380,http://db.example:2380", None),
            ("unix:///run/peer.sock", None),
        ] {
            let mut warnings = Vec::new();
            let own = own_address(advertised, &mut warnings).unwrap();
            assert_eq!(own, wanted.map(|ip| ip.parse().unwrap()), "{advertised}");
            assert_eq!(warnings.is_empty(), wanted.is_some(), "{advertised}");
        }
    }

    #[test]
    fn inconsistent_cluster_flags_are_refused_with_a_hint() {
        for (name, own_url, cluster, expected, hint) in [
            (
                "d",
                "http://10.0.0.4:2380",
                THREE,
                "does not list a member d",
                "set --name to this member's name",
            ),
            (
                "a",
                "http://10.0.0.9:2380",
                THREE,
                "a as http://10.0.0.1:2380, but --initial-advertise-peer-urls is http://10.0.0.9:2380",
                "--initial-advertise-peer-urls=http://10.0.0.1:2380",
            ),
            (
                "a",
                "http://h1:1",
                "a=http://h1:1,a=http://h2:1,b=http://h3:1",
                "a as http://h1:1,http://h2:1, but",
                "a name given twice is one member with two URLs",
            ),
            (
                "a",
                "http://h1:1",
                "a=http://h1:1,b=http://h1:1",
                "http://h1:1 is given to a and to b",
                "a different URL",
            ),
            (
                "a",
                "http://h1:1",
                "a=http://h1:1,a=http://h1:1",
                "http://h1:1 is given twice",
                "remove the duplicate",
            ),
            ("a", "http://h1:1", "http://h1:1", "form name=url", "="),
            ("a", "http://h1:1", "=http://h1:1", "form name=url", "="),
            ("a", "http://h1:1", "a=h1", "invalid URL", "http://"),
            ("a", "http://h1:0", "a=http://h1:0", "not 0", "http://"),
        ] {
            let error = members(&args(name, own_url, cluster)).unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
            let actual_hint = error.hint().unwrap();
            assert!(actual_hint.contains(hint), "{actual_hint}");
        }
    }
}
