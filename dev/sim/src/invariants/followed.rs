//! A proxy's files follow the instances, whatever else fails. `proxies.rs` checks these invariants during the faults too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use catalog::record::{Record, State};
use store_client::mirror::KeyState;

use crate::invariants::{Check, broken};

/// The content of each resource's file.
pub(crate) type Files = BTreeMap<String, Arc<[u8]>>;

/// What a file lists.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Content {
    /// Each instance that is up: its service with its routes, and its address.
    servers: BTreeSet<(String, String)>,
    /// The names of those instances' services and routes.
    published: BTreeSet<String>,
    /// The names that have their protection.
    protected: BTreeSet<String>,
}

impl Content {
    /// Reads the lines `auth NAME` and `server SERVICE ADDRESS HOST… ;`.
    pub(crate) fn parse(file: &[u8]) -> Self {
        let mut content = Self::default();
        for line in String::from_utf8_lossy(file).lines() {
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["auth", name] => _ = content.protected.insert(name.to_owned()),
                ["server", service, address, ref hosts @ .., ";"] => {
                    content.add(service, address.to_owned(), hosts.iter().copied());
                }
                _ => {}
            }
        }
        content
    }

    /// What a file of these keys should list.
    pub(crate) fn of<'a>(keys: impl Iterator<Item = (&'a Bytes, &'a KeyState)>) -> Self {
        let mut content = Self::default();
        for (key, entry) in keys {
            if let Some(name) = key.strip_prefix(b"/settings/auth/") {
                let name = String::from_utf8_lossy(name).into_owned();
                content.protected.insert(name);
            } else if let Ok(record) = Record::from_json(&entry.value)
                && record.state == State::Up
            {
                let hosts = record.routes.iter().map(|route| route.host.as_str());
                content.add(&record.name, record.address.to_string(), hosts);
            }
        }
        content
    }

    fn add<'a>(&mut self, service: &'a str, address: String, hosts: impl Iterator<Item = &'a str>) {
        let names: Vec<&str> = [service].into_iter().chain(hosts).collect();
        self.servers.insert((names.join(" "), address));
        self.published.extend(names.into_iter().map(str::to_owned));
    }

    /// A service counts once for each set of routes, because an instance with other routes waits during an error.
    pub(crate) fn services(&self) -> BTreeSet<String> {
        let servers = self.servers.iter();
        servers.map(|(service, _)| service.clone()).collect()
    }
}

/// A while after the last event, a running proxy has loaded the files on disk.
pub(crate) fn loaded(disk: &Files, loaded: &Files) -> Check {
    let mut files = disk.iter();
    match files.find(|(name, content)| loaded.get(*name) != Some(content)) {
        None => Ok(()),
        Some((name, _)) => broken(
            "a reload is due until it is done",
            format!("the proxy runs, and has not loaded the file {name}"),
        ),
    }
}

/// confd leaves no file with an instance that its last render has dropped.
pub(crate) fn dropped(file: &Content, rendered: &Content) -> Check {
    match file.servers.difference(&rendered.servers).next() {
        None => Ok(()),
        Some((service, address)) => broken(
            "no dropped instance stays in the file",
            format!("the file lists {address} of {service}, which the last render did not have"),
        ),
    }
}

/// While an input is invalid, the file lists exactly the current instances of its services, and keeps the `known` ones.
pub(crate) fn current(file: &Content, current: &Content, known: &BTreeSet<String>) -> Check {
    let listed = file.services();
    let mut different = file.servers.symmetric_difference(&current.servers);
    match different.find(|(service, _)| known.contains(service) || listed.contains(service)) {
        None => Ok(()),
        Some((service, address)) => broken(
            "a failure holds back no instance",
            format!("the file and the registry disagree about {address} of {service}"),
        ),
    }
}

/// No file has a service or route whose protection, which was written before it, is missing from `protections`.
pub(crate) fn protected(file: &Content, protections: &Content) -> Check {
    match file.published.difference(&protections.protected).next() {
        None => Ok(()),
        Some(name) => broken(
            "nothing new is published with older keys",
            format!("the file has {name} without its protection"),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(text: &str) -> Content {
        Content::parse(text.replace(", ", "\n").as_bytes())
    }

    #[test]
    fn each_check_accepts_a_right_file_and_rejects_a_wrong_one() {
        let (old, new) = (
            file("server web 1 ;"),
            file("server web 2 ;, server api 3 ;"),
        );
        assert_eq!(dropped(&file("server web 2 ;"), &new), Ok(()));
        assert!(dropped(&old, &new).is_err());

        let known = old.services();
        assert_eq!(current(&file("server web 2 ;"), &new, &known), Ok(()));
        assert!(current(&old, &new, &known).is_err());
        assert!(current(&file(""), &new, &known).is_err());

        let site = file("server web 1 a ;");
        assert_eq!(protected(&site, &file("auth web, auth a")), Ok(()));
        assert!(protected(&site, &file("auth web")).is_err());
        assert!(protected(&site, &file("auth a")).is_err());

        let files = |content: &str| Files::from([("web".to_owned(), content.as_bytes().into())]);
        assert_eq!(loaded(&files("new"), &files("new")), Ok(()));
        assert!(loaded(&files("new"), &files("old")).is_err());
    }
}
