//! Configuration errors.
//! Each one names the setting and has a hint on how to fix it.

use thiserror::Error;
use transport::tls::PolicyError;

#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum ConfigError {
    #[error("--{flag}: invalid URL {url:?}: {reason}")]
    BadUrl {
        flag: &'static str,
        url: String,
        reason: &'static str,
    },
    #[error("--{flag}: cannot listen on TLS for {url}: no certificate is given")]
    CertificateMissing {
        flag: &'static str,
        url: String,
        /// `""` for clients, `"peer-"` for peers.
        ports: &'static str,
    },
    /// A flag that requires another flag.
    #[error("--{flag} is given without --{needs}")]
    Requires { flag: String, needs: String },
    /// Two settings that exclude each other.
    #[error("--{one} and --{other} cannot be used together")]
    Conflict { one: String, other: String },
    /// Invalid TLS versions or cipher suites.
    #[error("--{flag}")]
    Tls {
        flag: &'static str,
        #[source]
        source: PolicyError,
    },
    /// A listen URL with a host name instead of an IP address.
    #[error("--{flag}: cannot listen on {host:?}: not an IP address, nor localhost")]
    HostNotBindable { flag: &'static str, host: String },
    #[error("--{flag}: {url} is given twice")]
    DuplicateAddress { flag: &'static str, url: String },
    /// The advertised URL cannot be derived from a wildcard listen address.
    #[error(
        "--advertise-client-urls is missing, and clients cannot connect to the wildcard address {listen}"
    )]
    AdvertiseMissing { listen: String },
    #[error("--initial-cluster: {member:?} is not of the form name=url")]
    InvalidMember { member: String },
    #[error("--initial-cluster: {url} is given {}", duplicate_owners(.names))]
    DuplicateMemberUrl {
        url: String,
        /// The members that list the URL. Both names may be the same.
        names: (String, String),
    },
    /// `--initial-cluster` omits this member or lists it with other URLs.
    #[error("--initial-cluster={cluster} {}", requires(.name, .urls, .listed.as_deref()))]
    SelfNotListed {
        cluster: String,
        /// `--name`.
        name: String,
        /// `--initial-advertise-peer-urls`.
        urls: String,
        /// The URLs listed for that name, if it is listed.
        listed: Option<String>,
    },
    /// A value outside the accepted set.
    #[error("--{flag}: invalid value {value:?}")]
    InvalidValue {
        flag: &'static str,
        value: String,
        /// Describes the accepted values.
        expected: &'static str,
    },
    #[error("--{flag} must be at least 1")]
    Zero { flag: &'static str },
    #[error("the limit on open files is {files}, too few to serve clients")]
    TooFewFiles { files: usize },
    #[error(
        "--election-timeout={election_ms} is out of range for --heartbeat-interval={heartbeat_ms}"
    )]
    ElectionTimeout { election_ms: u64, heartbeat_ms: u64 },
    #[error("read configuration file {path}: {reason}")]
    File { path: String, reason: String },
    /// An unsupported setting. Ignoring it could make the store less safe than requested.
    #[error("{setting}: {feature} is not supported by this version")]
    Unsupported {
        setting: String,
        /// The unsupported feature.
        feature: &'static str,
        /// The suggested alternative.
        alternative: &'static str,
    },
}

fn duplicate_owners((one, other): &(String, String)) -> String {
    if one == other {
        "twice".to_owned()
    } else {
        format!("to {one} and to {other}")
    }
}

fn requires(name: &str, urls: &str, listed: Option<&str>) -> String {
    match listed {
        Some(listed) => {
            format!("lists {name} as {listed}, but --initial-advertise-peer-urls is {urls}")
        }
        None => format!("does not list a member {name}"),
    }
}

impl ConfigError {
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        Some(match self {
            Self::BadUrl { .. } => "write for example http://127.0.0.1:2379".into(),
            Self::CertificateMissing { ports, .. } => format!(
                "set --{ports}cert-file and --{ports}key-file, or --{ports}auto-tls for a self-signed certificate"
            ),
            Self::Requires { flag, needs } => format!("add --{needs}, or remove --{flag}"),
            Self::Conflict { one, other } => format!("remove --{one} or --{other}"),
            Self::Tls { source, .. } => source.hint(),
            Self::HostNotBindable { .. } => {
                "use 127.0.0.1, an address of this machine, or 0.0.0.0 for all of them".into()
            }
            Self::DuplicateAddress { .. } => "remove the duplicate".into(),
            Self::AdvertiseMissing { .. } => {
                "add --advertise-client-urls with the address clients reach this machine by, for \
                 example http://10.0.0.5:2379"
                    .into()
            }
            Self::InvalidMember { .. } => "write for example default=http://localhost:2380".into(),
            Self::DuplicateMemberUrl { names, .. } if names.0 == names.1 => {
                "remove the duplicate".into()
            }
            Self::DuplicateMemberUrl { .. } => "give each member a different URL".into(),
            Self::SelfNotListed {
                listed: Some(listed),
                ..
            } => {
                let mut hint = format!(
                    "the two must match: correct --initial-cluster on all members, or start this one with \
                     --initial-advertise-peer-urls={listed}"
                );
                if listed.contains(',') {
                    hint.push_str("; a name given twice is one member with two URLs");
                }
                hint
            }
            Self::SelfNotListed { name, urls, .. } => {
                let ours: Vec<String> =
                    urls.split(',').map(|url| format!("{name}={url}")).collect();
                format!(
                    "set --name to this member's name in the list, or add {} to --initial-cluster",
                    ours.join(",")
                )
            }
            Self::InvalidValue { expected, .. } => format!("expected: {expected}"),
            Self::TooFewFiles { .. } => {
                "raise the limit (ulimit -n, or systemd's LimitNOFILE=), or set --max-client-connections"
                    .into()
            }
            Self::Zero { .. } => "omit the flag to use the default".into(),
            Self::ElectionTimeout { heartbeat_ms, .. } => format!(
                "the election timeout must be between five heartbeats ({}) and 50000 milliseconds",
                heartbeat_ms.saturating_mul(5)
            ),
            Self::File { .. } => {
                "the file must be YAML, with a line `name: value` for each flag, without the leading dashes".into()
            }
            Self::Unsupported { alternative, .. } => (*alternative).into(),
        })
    }
}
