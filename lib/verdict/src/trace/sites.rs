//! The steps from a host name to the services behind it in your own proxy: the site, its upstream, the service and its instances.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use catalog::route::Route;
use catalog::served::{ProxyFile, folder_of, named_service};
use catalog::site::Site;

use super::Trace;
use crate::services::name_of;
use crate::{Keys, listed, word};

/// The keys of the records of a site's servers.
fn instances<'a>(file: &'a ProxyFile, site: &Site) -> Vec<&'a str> {
    let Some(contents) = &file.listing.contents else {
        return Vec::new();
    };
    let all = contents.addresses.iter().chain(&contents.relay_addresses);
    let own = all.filter(|(_, address)| site.servers.contains(address));
    own.map(|(key, _)| key.as_str()).collect()
}

/// The prefixes of the services behind a site. An upstream without servers names none, so these are then the services that the
/// template reads and the file lacks: all of them, unless one has the upstream's name.
#[must_use]
pub fn services<'a>(file: &'a ProxyFile, site: &'a Site) -> Vec<&'a str> {
    if !site.servers.is_empty() {
        let mut prefixes: Vec<&str> = instances(file, site).into_iter().map(folder_of).collect();
        prefixes.dedup();
        return prefixes;
    }
    let contents = file.listing.contents.iter();
    let present: BTreeSet<&str> = contents
        .flat_map(|contents| contents.listed())
        .map(|key| folder_of(key))
        .collect();
    let read = file.listing.drains.prefixes.iter().map(String::as_str);
    let absent: Vec<&str> = read.filter(|prefix| !present.contains(prefix)).collect();
    let own = format!("/{}/", site.upstream);
    let named = absent.iter().copied().find(|prefix| prefix.ends_with(&own));
    named.map_or(absent, |prefix| vec![prefix])
}

impl Trace {
    /// Returns whether a site of the user's own proxy gets the request.
    pub fn sites(&mut self, keys: &Keys, requested: &Route) -> bool {
        let mut sites = keys.served.sites(&requested.host, &requested.path);
        // Beside a proxy for routes, an unknown name more likely lacks its route.
        sites.retain(|(_, site)| !site.is_default() || keys.proxies.is_empty());
        for (file, site) in &sites {
            let name = if site.is_default() {
                "the default site".to_owned()
            } else {
                listed(&site.hosts)
            };
            let (path, upstream) = (&site.path, &site.upstream);
            self.pass(
                "site",
                format!(
                    "your own proxy on {} passes {path} of {name} to {upstream}",
                    file.node
                ),
            );
            self.upstream(keys, file, site);
        }
        !sites.is_empty()
    }

    fn upstream(&mut self, keys: &Keys, file: &ProxyFile, site: &Site) {
        let prefixes = services(file, site).into_iter();
        let names: Vec<&str> = prefixes
            .filter_map(|prefix| named_service(prefix, keys.registry()))
            .collect();
        let upstream = format!("{} in {}", site.upstream, file.name);
        if site.servers.is_empty() {
            let (cause, subject) = match names[..] {
                [] => (String::new(), "SERVICE".to_owned()),
                [name] => (
                    format!(": the file has no instance of the service {name}"),
                    word(name),
                ),
                _ => (
                    format!(
                        ": the file has no instance of the services {}",
                        listed(&names)
                    ),
                    "SERVICE".to_owned(),
                ),
            };
            let hint = format!(
                "start a container of the service, or correct its name in the template; `muster explain {subject}` says why a container is left out"
            );
            self.fail::<()>("upstream", format!("{upstream} has no server{cause}"), hint);
            return;
        }
        self.pass(
            "upstream",
            format!(
                "{upstream} has the servers of the service {}",
                listed(&names)
            ),
        );
        let own = instances(file, site);
        let records = keys.records.iter().filter(|record| {
            let key = format!("{}{}/{}", keys.registry(), record.name, record.instance);
            own.contains(&key.as_str())
        });
        let described = records.map(|record| {
            let address = SocketAddr::new(record.address, record.port);
            format!(
                "{} at {address} on {} is {}",
                name_of(record),
                record.node,
                record.state
            )
        });
        self.pass("instances", listed(described));
    }
}
