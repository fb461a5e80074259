//! Parses gliderlabs registrator's registry URI.
//! The scheme selects the backend and the layout, and the path the key prefix.

use std::path::PathBuf;

use catalog::layout::{Kind, Layout};
use store_client::endpoint::Endpoint;
use transport::dial::{Destination, Target};

use super::ConfigError;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Registry {
    pub(super) location: Location,
    /// The layout that gliderlabs registrator writes for this scheme.
    pub(super) layout: Layout,
}

/// Where a registry is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Location {
    /// Members of a store that speaks etcd's protocol.
    Etcd(Vec<Endpoint>),
    /// A Consul agent that keeps services.
    Consul(Target),
    /// The key-value store of a Consul agent.
    ConsulKv(Target),
    /// Comma-separated `host:port` list.
    ZooKeeper(String),
}

/// Parses `scheme://host:port/path`. etcd and ZooKeeper accept several hosts, comma-separated.
pub(super) fn parse(text: &str) -> Result<Registry, ConfigError> {
    let invalid = |expected| ConfigError::Value {
        name: "registry",
        text: text.to_owned(),
        expected,
    };
    let expected = "a registry such as etcd://127.0.0.1:2379/services";
    let (scheme, rest) = text.split_once("://").ok_or_else(|| invalid(expected))?;
    let (hosts, path) = rest.split_once('/').unwrap_or((rest, ""));
    let consul = |secure| {
        let target = consul(hosts, secure);
        target
            .ok_or_else(|| invalid("a URI with a host and a port, such as consul://127.0.0.1:8500"))
    };
    let (location, layout) = match scheme {
        // The versioned schemes come from fayrus' fork. In muster's store, the v2 API shares its keys with v3.
        "etcd" | "etcdv3" | "etcd2" | "etcd-legacy" => {
            let layout = Layout::new(Kind::Registrator, path);
            (Location::Etcd(endpoints(hosts, "http://")?), layout)
        }
        "etcds" | "etcd-tls" => {
            let layout = Layout::new(Kind::Registrator, path);
            (Location::Etcd(endpoints(hosts, "https://")?), layout)
        }
        "skydns2" => {
            let layout = Layout::parse(&format!("skydns={path}"), "")?;
            (Location::Etcd(endpoints(hosts, "http://")?), layout)
        }
        "coredns" => {
            let zone = coredns_zone(path).ok_or_else(|| {
                invalid("a URI with CoreDNS' own path, such as coredns://127.0.0.1:2379/skydns?zone=service.local")
            })?;
            let layout = Layout::parse(&format!("skydns={zone}"), "")?;
            (Location::Etcd(endpoints(hosts, "http://")?), layout)
        }
        "consul" => (
            Location::Consul(consul(false)?),
            Layout::new(Kind::Consul, ""),
        ),
        "consul-tls" => (
            Location::Consul(consul(true)?),
            Layout::new(Kind::Consul, ""),
        ),
        "consul-unix" => (
            Location::Consul(socket(rest)),
            Layout::new(Kind::Consul, ""),
        ),
        "consulkv" => {
            let layout = Layout::new(Kind::Registrator, path);
            (Location::ConsulKv(consul(false)?), layout)
        }
        "consulkv-tls" => {
            let layout = Layout::new(Kind::Registrator, path);
            (Location::ConsulKv(consul(true)?), layout)
        }
        "consulkv-unix" => {
            // gliderlabs registrator's syntax: `<socket path>:<prefix>`.
            let (file, prefix) = rest.split_once(':').unwrap_or((rest, ""));
            let layout = Layout::new(Kind::Registrator, prefix);
            (Location::ConsulKv(socket(file)), layout)
        }
        "zookeeper" => {
            let hosts = if hosts.is_empty() {
                "127.0.0.1:2181"
            } else {
                hosts
            };
            let layout = Layout::new(Kind::ZooKeeper, path);
            (Location::ZooKeeper(hosts.to_owned()), layout)
        }
        "zookeeper-tls" | "zookeepers" => {
            return Err(invalid(
                "supported: the ZooKeeper client has no TLS, so use zookeeper:// and put a tunnel in front of it",
            ));
        }
        _ => {
            return Err(invalid(
                "of a known kind: etcd://, etcdv3://, skydns2://, consul://, consulkv:// or zookeeper://",
            ));
        }
    };
    Ok(Registry { location, layout })
}

/// Returns the zone of `skydns?zone=service.local` (the syntax of fayrus' fork); defaults to `local`.
fn coredns_zone(path: &str) -> Option<&str> {
    let (root, query) = path.split_once('?').unwrap_or((path, ""));
    let zone = query.split('&').find_map(|pair| pair.strip_prefix("zone="));
    matches!(root.trim_matches('/'), "" | "skydns")
        .then(|| zone.filter(|zone| !zone.is_empty()).unwrap_or("local"))
}

pub(super) fn endpoints(hosts: &str, scheme: &str) -> Result<Vec<Endpoint>, ConfigError> {
    let hosts = if hosts.is_empty() {
        "127.0.0.1:2379"
    } else {
        hosts
    };
    let hosts = hosts.split(',').filter(|host| !host.is_empty());
    Ok(hosts
        .map(|host| Endpoint::parse(&format!("{scheme}{host}")))
        .collect::<Result<_, _>>()?)
}

/// Parses Consul's address, adding the default host and port.
fn consul(host: &str, secure: bool) -> Option<Target> {
    let host = if host.is_empty() { "127.0.0.1" } else { host };
    let port = if secure { 8501 } else { 8500 };
    let has_port = host
        .rsplit_once(':')
        .is_some_and(|(_, last)| !last.ends_with(']'));
    let host = if has_port {
        host.to_owned()
    } else {
        format!("{host}:{port}")
    };
    let mut target = Target::parse(&host).ok()?;
    target.secure = Some(secure);
    Some(target)
}

fn socket(path: &str) -> Target {
    Target {
        secure: Some(false),
        destination: Destination::File(PathBuf::from(path)),
        authority: "localhost".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_scheme() {
        for (text, endpoints, root) in [
            ("etcd://h1:2379/services", "http://h1:2379", "/services/"),
            ("etcd://h1", "http://h1:2379", "/"),
            ("etcd:///p", "http://127.0.0.1:2379", "/p/"),
            (
                "etcdv3://h1:1,[fd00::5]:2/a/b/",
                "http://h1:1 http://[fd00::5]:2",
                "/a/b/",
            ),
            ("etcd-tls://h1/p", "https://h1:2379", "/p/"),
            (
                "skydns2://h1:2379/cluster.local",
                "http://h1:2379",
                "/skydns/local/cluster/",
            ),
            (
                "coredns://h1:2379/skydns?zone=service.local",
                "http://h1:2379",
                "/skydns/local/service/",
            ),
            ("coredns://h1", "http://h1:2379", "/skydns/local/"),
            ("etcd2://h1/p", "http://h1:2379", "/p/"),
            ("etcd-legacy://h1/p", "http://h1:2379", "/p/"),
        ] {
            let got = parse(text).unwrap_or_else(|error| panic!("{text}: {error}"));
            let Location::Etcd(at) = &got.location else {
                panic!("{text}: {got:?}")
            };
            let at: Vec<String> = at.iter().map(ToString::to_string).collect();
            assert_eq!(
                (at.join(" ").as_str(), got.layout.root().as_str()),
                (endpoints, root),
                "{text}"
            );
        }
    }

    #[test]
    fn other_registries() {
        for (text, want) in [
            ("consul://", "consul 127.0.0.1:8500 plain, "),
            ("consul://h1", "consul h1:8500 plain, "),
            ("consul-tls://[fd00::1]", "consul [fd00::1]:8501 tls, "),
            ("consul-unix:///run/c.sock", "consul /run/c.sock plain, "),
            ("consulkv://h1:1/a/b", "keys h1:1 plain, /a/b/"),
            ("consulkv://h1", "keys h1:8500 plain, /"),
            (
                "consulkv-unix:///run/c.sock:/a",
                "keys /run/c.sock plain, /a/",
            ),
            ("zookeeper://h1:1,h2:2/base", "nodes h1:1,h2:2, /base/"),
            (
                "zookeeper:///base/more",
                "nodes 127.0.0.1:2181, /base/more/",
            ),
        ] {
            let got = parse(text).unwrap_or_else(|error| panic!("{text}: {error}"));
            let place = |target: &Target| {
                let how = if target.secure == Some(true) {
                    "tls"
                } else {
                    "plain"
                };
                match &target.destination {
                    Destination::Host(..) => format!("{} {how}", target.authority),
                    Destination::File(path) => format!("{} {how}", path.display()),
                }
            };
            let at = match &got.location {
                Location::Etcd(_) => "etcd".to_owned(),
                Location::Consul(target) => format!("consul {}", place(target)),
                Location::ConsulKv(target) => format!("keys {}", place(target)),
                Location::ZooKeeper(hosts) => format!("nodes {hosts}"),
            };
            assert_eq!(format!("{at}, {}", got.layout.root()), want, "{text}");
        }
    }

    #[test]
    fn an_invalid_uri_is_refused_with_a_reason() {
        for (text, part) in [
            ("skydns2://h1:2379", "is not a DNS name"),
            ("redis://h1", "of a known kind"),
            ("coredns://h1/elsewhere", "with CoreDNS' own path"),
            ("zookeeper-tls://h1", "put a tunnel in front of it"),
            ("consul://h1:x", "with a host and a port"),
            ("etcd://h1:x/p", "the port is not a number"),
            ("nothing", "is not a registry"),
        ] {
            let why = parse(text).unwrap_err().to_string();
            assert!(why.contains(part), "{text}: {why}");
        }
    }
}
