//! Which services get the requests of a proxy. A service is *served* if a route leads to it, or if the template of the user's own
//! proxy reads it. `muster deploy`, `muster config`, the warnings and `muster explain` all ask here.

use std::net::SocketAddr;

use crate::agent::{Agent, Confd, Contents, Listing, Protocol};
use crate::record::Record;
use crate::relay::is_loopback;
use crate::site::Site;

/// A server on one of these ports speaks HTTP, unless its proxy's file says otherwise. A file with only an upstream says nothing.
const HTTP_PORTS: [u16; 8] = [80, 3000, 4000, 5000, 8000, 8080, 8081, 8888];

/// The rendered files that configure a proxy.
#[derive(Clone, Debug, Default)]
pub struct Served {
    pub files: Vec<ProxyFile>,
}

#[derive(Clone, Debug)]
pub struct ProxyFile {
    /// `HOST/RESOURCE`.
    pub name: String,
    pub node: String,
    pub listing: Listing,
    /// The proxy does not run, and reads the newest file at its start.
    pub is_stopped: bool,
    /// Why the last pass has failed.
    pub error: Option<String>,
}

impl Served {
    /// `statuses` are the values below [`crate::agent::CONFD_PREFIX`].
    pub fn from_statuses<'a>(statuses: impl IntoIterator<Item = &'a [u8]>) -> Self {
        let mut served = Self::default();
        for status in statuses {
            if let Some(Agent::Confd(confd)) = Agent::from_json(status) {
                served.add(&confd);
            }
        }
        served
    }

    pub fn add(&mut self, confd: &Confd) {
        for (name, listing) in &confd.listings {
            if listing.is_proxy || listing.is_frozen_proxy {
                let resource = confd
                    .resources
                    .iter()
                    .find(|resource| resource.name == *name);
                let failure = resource.and_then(|resource| resource.failure.as_ref());
                self.files.push(ProxyFile {
                    name: format!("{}/{name}", confd.node),
                    node: confd.node.clone(),
                    listing: listing.clone(),
                    is_stopped: listing.is_proxy_gone
                        || resource.is_some_and(|resource| resource.reload_due),
                    error: failure.map(|failure| failure.message.clone()),
                });
            }
        }
    }

    #[must_use]
    pub fn contains(&self, key: &str, record: &Record) -> bool {
        !record.routes.is_empty() || self.files_of(key, record).next().is_some()
    }

    /// The files that read the service of this record.
    pub fn files_of<'a>(
        &'a self,
        key: &'a str,
        record: &'a Record,
    ) -> impl Iterator<Item = &'a ProxyFile> {
        self.files
            .iter()
            .filter(move |file| file.reads(key, record))
    }

    /// What the files' proxies speak to this record. `None` if no file reads it.
    #[must_use]
    pub fn protocol(&self, key: &str, record: &Record) -> Option<Protocol> {
        self.files_of(key, record).next()?;
        let port = record
            .container
            .as_ref()
            .map_or(record.port, |container| container.port);
        let usual = if HTTP_PORTS.contains(&port) {
            Protocol::Http
        } else {
            Protocol::Other
        };
        Some(self.stated_protocol(key).unwrap_or(usual))
    }

    /// The same, if a proxy's configuration says.
    #[must_use]
    pub fn stated_protocol(&self, key: &str) -> Option<Protocol> {
        let stated = self
            .contents()
            .filter_map(|contents| contents.protocols.get(folder_of(key)));
        stated.min().copied()
    }

    /// A path that a proxy passes to the service of this key; `/` if no configuration says. `None` if only patterns lead to it.
    #[must_use]
    pub fn path(&self, key: &str) -> Option<&str> {
        let stated = self
            .contents()
            .find_map(|contents| contents.paths.get(folder_of(key)));
        stated.map_or(Some("/"), Option::as_deref)
    }

    fn contents(&self) -> impl Iterator<Item = &Contents> {
        self.files
            .iter()
            .filter_map(|file| file.listing.contents.as_ref())
    }

    /// A host name under which a proxy serves the service of this key, if a file says.
    #[must_use]
    pub fn host(&self, key: &str) -> Option<&str> {
        self.contents()
            .find_map(|contents| contents.hosts.get(folder_of(key)))
            .map(String::as_str)
    }

    /// The sites that may get a request, each with the file that has its servers. The path `/` stands for the whole host.
    #[must_use]
    pub fn sites(&self, host: &str, path: &str) -> Vec<(&ProxyFile, &Site)> {
        let mut found: Vec<(&ProxyFile, &Site)> = Vec::new();
        for file in &self.files {
            found.extend(file.listing.sites.iter().map(|site| (file, site)));
        }
        let best = found.iter().filter_map(|(_, site)| site.rank(host)).max();
        found.retain(|(_, site)| best.is_some() && site.rank(host) == best);
        if path != "/" {
            let prefixes = found.iter().map(|&(_, site)| &site.path);
            let longest = prefixes.filter(|prefix| path.starts_with(*prefix)).max();
            found.retain(|(_, site)| Some(&site.path) == longest || !site.path.starts_with('/'));
        }
        found
    }

    /// The relay's addresses that the files have for this record, each with the host on which it is valid.
    pub fn relay_addresses<'a>(
        &'a self,
        key: &'a str,
    ) -> impl Iterator<Item = (&'a str, SocketAddr)> {
        self.files.iter().filter_map(move |file| {
            let address = file.listing.contents.as_ref()?.relay_addresses.get(key)?;
            Some((file.node.as_str(), *address))
        })
    }
}

impl ProxyFile {
    /// Whether the template names the record's service, or the file has a server of that service. A template that reads all
    /// services may have a use for only a few.
    #[must_use]
    pub fn reads(&self, key: &str, record: &Record) -> bool {
        let (folder, old) = (folder_of(key), &self.listing.old_servers);
        let mut listed = self.listing.contents.iter().flat_map(Contents::listed);
        self.listing.drains.prefixes.contains(folder)
            || listed.any(|other| folder_of(other) == folder)
            || old.contains(&(record.address, record.port).into())
            // Only that host can tell which instance such an address stands for.
            || (record.node != self.node && old.iter().any(|server| is_loopback(*server)))
    }

    /// Whether the running proxy has this record as a server. `None` if it does not follow the records, or confd does not say.
    #[must_use]
    pub fn lists(&self, key: &str) -> Option<bool> {
        let contents = self.listing.contents.as_ref();
        let contents = contents.filter(|_| !self.is_stopped && self.listing.stuck.is_none())?;
        Some(contents.listed().any(|listed| listed == key))
    }

    /// Whether an error keeps new instances out of the file.
    #[must_use]
    pub const fn is_frozen(&self) -> bool {
        self.listing.is_frozen_proxy && self.listing.stuck.is_some() && !self.is_stopped
    }
}

/// The prefix of the records of a key's service, with the slash.
#[must_use]
pub fn folder_of(key: &str) -> &str {
    &key[..key.rfind('/').map_or(0, |slash| slash + 1)]
}

/// The service that a template names, if it reads this prefix of the registry.
#[must_use]
pub fn named_service<'a>(prefix: &'a str, registry: &str) -> Option<&'a str> {
    let name = prefix.strip_prefix(registry)?.strip_suffix('/')?;
    (!name.is_empty() && !name.contains('/')).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::tests::example;

    fn served(listing: &str) -> Served {
        let mut served = Served::default();
        served.add(&Confd {
            node: "front".to_owned(),
            listings: serde_json::from_str(&format!(r#"{{"file": {{{listing}}}}}"#)).unwrap(),
            ..Confd::default()
        });
        served
    }

    fn record(port: u16) -> Record {
        Record {
            address: [10, 0, 0, 1].into(),
            port,
            container: None,
            routes: Vec::new(),
            ..example()
        }
    }

    #[test]
    fn a_service_is_served_if_the_file_of_a_proxy_names_it_or_has_a_server_of_it() {
        for (listing, expected) in [
            (r#""is_proxy": true, "prefixes": ["/s/web/"]"#, true),
            (r#""is_proxy": true, "prefixes": ["/s/web-2/"]"#, false),
            (r#""prefixes": ["/s/web/"]"#, false),
            (
                r#""is_proxy": true, "prefixes": ["/s/"], "contents": {}"#,
                false,
            ),
            (
                r#""is_proxy": true, "prefixes": ["/s/"], "contents": {"addresses": {"/s/web/b": "10.0.0.2:80"}}"#,
                true,
            ),
            (
                r#""is_frozen_proxy": true, "old_servers": ["10.0.0.1:80"]"#,
                true,
            ),
            (
                r#""is_frozen_proxy": true, "old_servers": ["10.0.0.2:80"]"#,
                false,
            ),
            (
                r#""is_frozen_proxy": true, "old_servers": ["127.200.0.1:63000"]"#,
                true,
            ),
        ] {
            assert_eq!(
                served(listing).contains("/s/web/a", &record(80)),
                expected,
                "{listing}"
            );
        }
    }

    #[test]
    fn the_file_says_what_a_service_speaks_and_otherwise_its_port_does() {
        for (stated, port, expected) in [
            ("", 8080, Protocol::Http),
            ("", 6379, Protocol::Other),
            (r#""/s/web/": "http""#, 6379, Protocol::Http),
            (r#""/s/web/": "tcp""#, 8080, Protocol::Tcp),
            (r#""/s/web/": "quic""#, 8080, Protocol::Other),
        ] {
            let listing = format!(
                r#""is_proxy": true, "prefixes": ["/s/web/"], "contents": {{"protocols": {{{stated}}}}}"#
            );
            assert_eq!(
                served(&listing).protocol("/s/web/a", &record(port)),
                Some(expected)
            );
            assert_eq!(served(&listing).protocol("/s/db/a", &record(port)), None);
        }
    }

    #[test]
    fn the_best_host_name_and_the_longest_path_win() {
        let sites = [
            ("a.test", "/", "web"),
            ("a.test", "/api/", "api"),
            ("*.test", "/", "wide"),
            ("www.*", "/", "www"),
            ("*", "/", "default"),
        ];
        let sites = sites.map(|(host, path, upstream)| Site {
            hosts: vec![host.to_owned()],
            path: path.to_owned(),
            upstream: upstream.to_owned(),
            ..Site::default()
        });
        let file = ProxyFile {
            name: String::new(),
            node: String::new(),
            listing: Listing {
                sites: sites.into(),
                ..Listing::default()
            },
            is_stopped: false,
            error: None,
        };
        let served = Served { files: vec![file] };
        for (host, path, expected) in [
            ("a.test", "/", &["web", "api"][..]),
            ("a.test", "/api/items", &["api"]),
            ("a.test", "/about", &["web"]),
            ("b.test", "/", &["wide"]),
            ("www.example", "/", &["www"]),
            ("other.example", "/", &["default"]),
        ] {
            let found = served.sites(host, path);
            let upstreams: Vec<&str> = found.iter().map(|(_, site)| &*site.upstream).collect();
            assert_eq!(upstreams, expected, "{host}{path}");
        }
    }
}
