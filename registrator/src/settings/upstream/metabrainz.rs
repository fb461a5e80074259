//! Translates the additional flags of metabrainz' serviceregistrator. It has no registry URI: a flag for Consul's host
//! or port selects Consul.

use std::ffi::OsString;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flag {
    /// Maps to this flag of ours, with the same value.
    Mapped(&'static str),
    ConsulHost,
    ConsulPort,
    Socket,
    Level,
    /// Enables debug logging; takes no value.
    Debug,
    /// Ignored: the agent has its own retry backoff.
    Delay,
}

const FLAGS: [(&str, &str, Flag); 12] = [
    ("i", "ip", Flag::Mapped("ip")),
    ("t", "tags", Flag::Mapped("tags")),
    // Its short form -h is omitted, because that means help in gliderlabs registrator.
    ("", "consul-host", Flag::ConsulHost),
    ("p", "consul-port", Flag::ConsulPort),
    ("k", "dockersock", Flag::Socket),
    ("d", "delay", Flag::Delay),
    ("s", "resync", Flag::Mapped("resync")),
    ("f", "logfile", Flag::Mapped("log-file")),
    ("l", "loglevel", Flag::Level),
    ("G", "debug", Flag::Debug),
    ("R", "debug-requests", Flag::Debug),
    ("P", "service-prefix", Flag::Mapped("service-prefix")),
];

/// Looks up a flag. `is_long` means that it was given with two dashes.
pub(super) fn flag(name: &str, is_long: bool) -> Option<Flag> {
    let is_named =
        |(short, long, _): &&(&str, &str, Flag)| *long == name || (!is_long && *short == name);
    let found = FLAGS.iter().filter(|_| !name.is_empty()).find(is_named);
    found.map(|(_, _, flag)| *flag)
}

impl Flag {
    pub(super) fn takes_value(self) -> bool {
        self != Self::Debug
    }

    /// Returns the equivalent argument, if any. Consul's host and port are collected in `consul`.
    pub(super) fn translate(self, value: Option<String>, consul: &mut Consul) -> Option<OsString> {
        let text = value.clone().unwrap_or_default();
        let arg = match self {
            Self::Mapped(ours) if value.is_none() => format!("--{ours}"),
            Self::Mapped(ours) => format!("--{ours}={text}"),
            Self::ConsulHost => {
                consul.host = value;
                return None;
            }
            Self::ConsulPort => {
                consul.port = value;
                return None;
            }
            Self::Socket => format!("--docker-host=unix://{text}"),
            // Python's `critical` level has no equivalent.
            Self::Level if text.eq_ignore_ascii_case("critical") => "--log-level=error".to_owned(),
            Self::Level => format!("--log-level={}", text.to_lowercase()),
            Self::Debug => "--log-level=debug".to_owned(),
            Self::Delay => return None,
        };
        Some(OsString::from(arg))
    }
}

/// Consul's address from the flags.
#[derive(Debug, Default)]
pub(super) struct Consul {
    host: Option<String>,
    port: Option<String>,
}

impl Consul {
    /// Returns the arguments that select this Consul. Adds `--explicit`, because the fork registers only named
    /// services.
    pub(super) fn registry(self) -> Vec<OsString> {
        if self.host.is_none() && self.port.is_none() {
            return Vec::new();
        }
        let host = self.host.as_deref().unwrap_or("127.0.0.1");
        let port = self.port.as_deref().unwrap_or("8500");
        let registry = format!("--registry=consul://{host}:{port}");
        vec![registry.into(), "--explicit".into()]
    }
}
