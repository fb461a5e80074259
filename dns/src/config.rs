//! Validates the flags and loads the certificates they name.
//! The rest of the crate uses only [`Config`].

use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use hickory_proto::rr::Name;
use ipnet::IpNet;
use store_client::access::AccessError;
use store_client::connect::Options;
use store_client::endpoint::EndpointError;

use crate::args::{Args, RegistryArgs};
use crate::forward::Servers;
use crate::table::Settings;

/// `.internal` is reserved for private use (ICANN, 2024), so it cannot collide with a public name.
const DOMAIN_DEFAULT: &str = "muster.internal";
const PORT_DEFAULT: u16 = 53;
const PREFIX_DEFAULT: &str = "/services";
/// 1 s: clients drop a removed address within a second, and a busy client sends one query per second.
const TTL_DEFAULT: Duration = Duration::from_secs(1);
const TTL_MAX: Duration = Duration::from_secs(3_600);
/// 5,000 queries per second: more than an application sends, and a tenth of what one core can serve.
const RATE_DEFAULT: u32 = 5_000;

#[derive(Clone, Debug)]
pub struct Config {
    pub settings: Settings,
    /// An unspecified address means all addresses of this host.
    pub listen: Vec<SocketAddr>,
    /// Networks that may query.
    pub allow: Vec<IpNet>,
    /// Whether this host and its containers may query as well.
    pub allow_local: bool,
    /// Upstream servers for names outside the registry.
    pub forward: Option<Servers>,
    /// The container engine, as in `DOCKER_HOST`.
    pub engine: String,
    /// How long to keep answering while the store is unreachable; `None` for no limit.
    pub stale_max: Option<Duration>,
    /// Folder for the saved copy of the registry; `None` keeps no copy.
    pub state_dir: Option<PathBuf>,
    /// Queries per second for each client; 0 for no limit.
    pub rate: u32,
    /// Where to serve the HTTP API.
    pub status_listen: Option<SocketAddr>,
    pub store: Options,
    /// Whether it reads the table of a fleet's hosts, as under `muster up`.
    pub follows_fleet: bool,
    /// Set if this process runs a registrator: its node's name, while it sees the engine and has registered its containers.
    pub registered: Option<tokio::sync::watch::Receiver<Option<String>>>,
}

#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
    #[error(transparent)]
    Access(#[from] AccessError),
    #[error("--{name} {text}: expected {expected}")]
    Value {
        /// Name of the flag.
        name: &'static str,
        /// The value as given.
        text: String,
        expected: &'static str,
    },
}

impl ConfigError {
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Endpoint(error) => error.hint(),
            Self::Access(error) => error.hint(),
            Self::Value { .. } => Some("`muster dns --help` explains every flag".to_owned()),
        }
    }
}

impl Config {
    /// Validates the flags and returns the first error.
    pub fn resolve(args: &Args) -> Result<Self, ConfigError> {
        let registry = &args.registry;
        let listen = match &args.listen {
            None => vec![SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), PORT_DEFAULT)],
            Some(text) => addresses(text, "listen")?,
        };
        let (mut allow, mut allow_local) = (Vec::new(), args.allow.is_none());
        for part in parts(args.allow.as_deref().unwrap_or_default()) {
            if part == "local" {
                allow_local = true;
            } else {
                allow.push(network(part)?);
            }
        }
        if allow.is_empty() && !allow_local {
            return Err(invalid(
                "allow",
                "",
                "networks such as 10.0.0.0/8, or local",
            ));
        }
        let forward = match args.forward.as_deref() {
            None | Some("host") => Some(Servers::System),
            Some("off") => None,
            Some(text) => Some(Servers::Configured(addresses(text, "forward")?)),
        };
        let ttl = duration(args.ttl.as_deref(), "ttl")?.unwrap_or(TTL_DEFAULT);
        let is_valid = ttl.subsec_nanos() == 0 && ttl <= TTL_MAX;
        let ttl = u32::try_from(ttl.as_secs()).ok().filter(|_| is_valid);
        let status_listen = args.status_listen.as_deref().map(|text| {
            let expected = "an address with a port, such as 127.0.0.1:9105";
            let text = match text.starts_with(':') {
                true => format!("0.0.0.0{text}"),
                false => text.to_owned(),
            };
            text.parse()
                .map_err(|_| invalid("status-listen", &text, expected))
        });
        Ok(Self {
            follows_fleet: false,
            settings: Settings {
                domains: domains(registry.domain.as_deref().unwrap_or(DOMAIN_DEFAULT))?,
                prefix: registry
                    .prefix
                    .as_deref()
                    .unwrap_or(PREFIX_DEFAULT)
                    .to_owned(),
                node: args.node.clone().unwrap_or_else(host_name),
                zone: args.zone.clone(),
                ttl: ttl.ok_or_else(|| {
                    let text = args.ttl.as_deref().unwrap_or_default();
                    invalid("ttl", text, "whole seconds from 0s to 1h")
                })?,
            },
            listen,
            allow,
            allow_local,
            forward,
            engine: args
                .docker_host
                .clone()
                .filter(|address| !address.is_empty())
                .unwrap_or_else(engine_client::default_host),
            stale_max: duration(args.stale_max.as_deref(), "stale-max")?,
            state_dir: (args.state_dir.clone())
                .or_else(default_state_dir)
                .filter(|folder| folder.as_os_str() != "off"),
            rate: args.rate.unwrap_or(RATE_DEFAULT),
            status_listen: status_listen.transpose()?,
            store: store(registry)?,
            registered: None,
        })
    }
}

fn invalid(name: &'static str, text: &str, expected: &'static str) -> ConfigError {
    ConfigError::Value {
        name,
        text: text.to_owned(),
        expected,
    }
}

fn parts(text: &str) -> impl Iterator<Item = &str> {
    let parts = text.split(',').map(str::trim);
    parts.filter(|part| !part.is_empty())
}

fn domains(text: &str) -> Result<Vec<Name>, ConfigError> {
    let domain = |part: &str| -> Result<Name, ConfigError> {
        let name = Name::from_utf8(part).ok().filter(|name| !name.is_root());
        let mut name =
            name.ok_or_else(|| invalid("domain", part, "a domain such as muster.internal"))?;
        name.set_fqdn(true);
        Ok(name.to_lowercase())
    };
    let all: Vec<Name> = parts(text).map(domain).collect::<Result<_, _>>()?;
    match all.is_empty() {
        true => Err(invalid("domain", text, "a domain such as muster.internal")),
        false => Ok(all),
    }
}

/// Parses a list of addresses. The default port is 53.
fn addresses(text: &str, name: &'static str) -> Result<Vec<SocketAddr>, ConfigError> {
    let socket_address = |part: &str| {
        let bare = part.trim_start_matches('[').trim_end_matches(']');
        let address = bare.parse::<IpAddr>();
        let socket_address = address.map(|address| SocketAddr::new(address, PORT_DEFAULT));
        let expected = "addresses such as 172.17.0.1 or 127.0.0.1:5353";
        socket_address
            .or_else(|_| part.parse())
            .map_err(|_| invalid(name, part, expected))
    };
    let all: Vec<SocketAddr> = parts(text).map(socket_address).collect::<Result<_, _>>()?;
    match all.is_empty() {
        true => Err(invalid(name, text, "addresses such as 127.0.0.1:5353")),
        false => Ok(all),
    }
}

fn network(text: &str) -> Result<IpNet, ConfigError> {
    let network = text.parse().map(|network: IpNet| network.trunc());
    let address = || text.parse::<IpAddr>().map(IpNet::from);
    let expected = "networks such as 10.0.0.0/8, or local";
    network
        .or_else(|_| address())
        .map_err(|_| invalid("allow", text, expected))
}

fn duration(text: Option<&str>, name: &'static str) -> Result<Option<Duration>, ConfigError> {
    let read = |text| {
        syntax::duration::parse_setting(text)
            .ok_or_else(|| invalid(name, text, "a time such as 30s"))
    };
    text.map(read).transpose()
}

/// The kernel's host name. Registrators get the same name from the container engine.
fn host_name() -> String {
    let name = rustix::system::uname();
    name.nodename().to_string_lossy().into_owned()
}

/// The unit's `StateDirectory` (systemd.exec(5)), or else the folder that `muster up` would use.
fn default_state_dir() -> Option<PathBuf> {
    let variable = |name| {
        let value = std::env::var_os(name)?;
        std::env::split_paths(&value).find(|path| path.is_absolute())
    };
    let data = || match rustix::process::geteuid().is_root() {
        true => Some(PathBuf::from("/var/lib")),
        false => variable("XDG_DATA_HOME").or_else(|| Some(variable("HOME")?.join(".local/share"))),
    };
    variable("STATE_DIRECTORY").or_else(|| Some(data()?.join("muster/dns")))
}

fn store(args: &RegistryArgs) -> Result<Options, ConfigError> {
    let flags = args.connection.clone().with_variables();
    let endpoints = flags.parse_endpoints()?;
    Ok(flags.load(endpoints)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolved(change: impl FnOnce(&mut Args)) -> Result<Config, String> {
        let mut args = Args::default();
        change(&mut args);
        Config::resolve(&args).map_err(|error| error.to_string())
    }

    #[test]
    fn defaults() {
        let config = resolved(|_| {}).unwrap();
        assert_eq!(config.listen, ["[::]:53".parse().unwrap()]);
        assert_eq!(config.settings.domains[0].to_ascii(), "muster.internal.");
        assert_eq!((config.settings.ttl, config.allow_local), (1, true));
        assert_eq!(config.forward, Some(Servers::System));
        assert!(!config.settings.node.is_empty());
    }

    #[test]
    fn values_are_read() {
        let some = |text: &str| Some(text.to_owned());
        let config = resolved(|args| {
            args.registry.domain = some("Muster.Internal., service.consul");
            args.listen = some("172.17.0.1,[fd00::1]:5353,::1, 127.0.0.1:0");
            args.allow = some("local,10.1.2.3/8,192.0.2.1");
            args.forward = some("192.0.2.53");
            args.ttl = some("0");
        });
        let config = config.unwrap();
        let domains: Vec<String> = config.settings.domains.iter().map(Name::to_ascii).collect();
        assert_eq!(domains, ["muster.internal.", "service.consul."]);
        let listen: Vec<String> = config.listen.iter().map(ToString::to_string).collect();
        assert_eq!(
            listen,
            ["172.17.0.1:53", "[fd00::1]:5353", "[::1]:53", "127.0.0.1:0"]
        );
        let allow: Vec<String> = config.allow.iter().map(ToString::to_string).collect();
        assert_eq!(allow, ["10.0.0.0/8", "192.0.2.1/32"]);
        assert!(config.allow_local);
        let named = Servers::Configured(vec!["192.0.2.53:53".parse().unwrap()]);
        assert_eq!(config.forward, Some(named));
        assert_eq!(config.settings.ttl, 0);
        let only = resolved(|args| args.allow = some("10.0.0.0/8")).unwrap();
        assert!(!only.allow_local);
    }

    #[test]
    fn invalid_values_are_refused() {
        type Change = fn(&mut Args, Option<String>);
        let cases: [(Change, &str, &str); 9] = [
            (
                |args, text| args.registry.domain = text,
                "..",
                "--domain ..: expected a domain such as muster.internal",
            ),
            (
                |args, text| args.registry.domain = text,
                "",
                "--domain : expected a domain such as muster.internal",
            ),
            (
                |args, text| args.listen = text,
                "eth0",
                "--listen eth0: expected addresses such as 172.17.0.1 or 127.0.0.1:5353",
            ),
            (
                |args, text| args.allow = text,
                "10.0.0.0/40",
                "--allow 10.0.0.0/40: expected networks such as 10.0.0.0/8, or local",
            ),
            (
                |args, text| args.forward = text,
                "on",
                "--forward on: expected addresses such as 172.17.0.1 or 127.0.0.1:5353",
            ),
            (
                |args, text| args.ttl = text,
                "1500ms",
                "--ttl 1500ms: expected whole seconds from 0s to 1h",
            ),
            (
                |args, text| args.ttl = text,
                "2h",
                "--ttl 2h: expected whole seconds from 0s to 1h",
            ),
            (
                |args, text| args.stale_max = text,
                "long",
                "--stale-max long: expected a time such as 30s",
            ),
            (
                |args, text| args.registry.connection.user = text,
                "root",
                "--user root: expected NAME:PASSWORD, or a separate --password",
            ),
        ];
        for (change, text, wanted) in cases {
            let result = resolved(|args| change(args, Some(text.to_owned())));
            assert_eq!(result.map(|_| ()), Err(wanted.to_owned()));
        }
    }
}
