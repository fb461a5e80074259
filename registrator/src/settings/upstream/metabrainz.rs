//! The flags of metabrainz' serviceregistrator that gliderlabs registrator does not have, in our words. It knows no registry
//! URI: a flag for Consul's host or port says that Consul is the registry.

use std::ffi::OsString;

/// A flag of theirs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flag {
    /// Takes a value, which is that of our flag.
    Ours(&'static str),
    ConsulHost,
    ConsulPort,
    Socket,
    Level,
    /// Takes no value: more is logged.
    Debug,
    /// Has nothing to do here: engine and registry are tried again by themselves.
    Delay,
}

const FLAGS: [(&str, &str, Flag); 12] = [
    ("i", "ip", Flag::Ours("ip")),
    ("t", "tags", Flag::Ours("tags")),
    // Its short form is -h, which asks gliderlabs registrator for help.
    ("", "consul-host", Flag::ConsulHost),
    ("p", "consul-port", Flag::ConsulPort),
    ("k", "dockersock", Flag::Socket),
    ("d", "delay", Flag::Delay),
    ("s", "resync", Flag::Ours("resync")),
    ("f", "logfile", Flag::Ours("log-file")),
    ("l", "loglevel", Flag::Level),
    ("G", "debug", Flag::Debug),
    ("R", "debug-requests", Flag::Debug),
    ("P", "service-prefix", Flag::Ours("service-prefix")),
];

/// The flag with this name; `is_long` when it stood behind two dashes.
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

    /// The word that says the same, if one does; what is about Consul is noted in `consul`.
    pub(super) fn in_our_words(
        self,
        value: Option<String>,
        consul: &mut Consul,
    ) -> Option<OsString> {
        let text = value.clone().unwrap_or_default();
        let word = match self {
            Self::Ours(ours) if value.is_none() => format!("--{ours}"),
            Self::Ours(ours) => format!("--{ours}={text}"),
            Self::ConsulHost => {
                consul.host = value;
                return None;
            }
            Self::ConsulPort => {
                consul.port = value;
                return None;
            }
            Self::Socket => format!("--docker-host=unix://{text}"),
            // The highest of Python's levels has no name here.
            Self::Level if text.eq_ignore_ascii_case("critical") => "--log-level=error".to_owned(),
            Self::Level => format!("--log-level={}", text.to_lowercase()),
            Self::Debug => "--log-level=debug".to_owned(),
            Self::Delay => return None,
        };
        Some(OsString::from(word))
    }
}

/// Where Consul is, as far as flags say so.
#[derive(Debug, Default)]
pub(super) struct Consul {
    host: Option<String>,
    port: Option<String>,
}

impl Consul {
    /// The registry that they name, where only what has a name is registered.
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
