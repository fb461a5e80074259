//! Pure: Turns a hand-written configuration into a template, for `confd init --from`. `nginx.rs` and `haproxy.rs` find the servers,
//! `selection.rs` finds the `services()` call that selects exactly their containers, and `edits.rs` replaces only their lines.
//! If a server's requests could change in any other way than by its address, it stays as it is.

mod edits;
pub mod haproxy;
pub mod nginx;
mod selection;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Range;

use catalog::record::Record;
use store_client::mirror::{KeyState, Snapshot};

use self::edits::Edit;
pub use self::selection::Registry;
use self::selection::Selection;

/// What this host's engine runs.
#[derive(Debug, Default)]
pub struct Containers {
    pub endpoints: Vec<Endpoint>,
    /// By key, with those that are registered only when a template names their service.
    pub records: BTreeMap<String, Record>,
    pub has_registrator: bool,
    /// The folders that the running confds of this host read.
    pub confdirs: Vec<String>,
}

/// An address at which a container takes TCP connections.
#[derive(Debug, Clone)]
pub struct Endpoint {
    pub container_id: String,
    pub container_name: String,
    /// Unspecified for all addresses of the host.
    pub address: IpAddr,
    /// The port at that address, and the one inside the container. `None` for the container's own address.
    pub ports: Option<(u16, u16)>,
}

/// The result for a configuration.
#[derive(Debug, Default)]
pub struct Plan {
    /// One for each server, in the order of files and lines.
    pub findings: Vec<Finding>,
    /// The label that gives a container a lasting name, with the container in words.
    pub labels: BTreeSet<(String, String)>,
    edits: BTreeMap<String, Vec<Edit>>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    pub file: String,
    pub line: usize,
    pub address: String,
    /// The service and the container in words, or why the server stays.
    pub result: Result<String, String>,
}

/// A `server` line, or the target of a `proxy_pass`.
#[derive(Debug, Clone)]
struct Server {
    file: String,
    line: usize,
    /// Without a comment after it.
    span: Range<usize>,
    address: String,
    /// For an address without a port.
    default_port: Option<u16>,
    parameters: Vec<String>,
    /// Why it must stay, although it may lead to a container.
    obstacle: Option<String>,
    /// Why it must stay if its service is registered at another address.
    obstacle_to_move: Option<String>,
}

impl Containers {
    /// Adds the records that the registrator writes as soon as a template names their service.
    pub fn complete(&self, keys: &mut Snapshot) {
        let revision = keys.revision();
        for (key, record) in &self.records {
            if (record.is_unpublished() || !self.has_registrator)
                && keys.get(key.as_bytes()).is_none()
            {
                let state = KeyState {
                    value: record.to_json().into(),
                    create_revision: revision,
                    mod_revision: revision,
                };
                keys.insert(key.clone().into(), state);
            }
        }
    }
}

impl Plan {
    /// The template of a file with this text; `None` if no server in it is adopted.
    pub fn template(&self, file: &str, text: &str) -> Option<String> {
        Some(edits::apply(text, self.edits.get(file)?))
    }

    fn edit(&mut self, file: &str, edit: Edit) {
        self.edits.entry(file.to_owned()).or_default().push(edit);
    }

    fn report(&mut self, server: &Server, result: Result<String, String>) {
        let finding = Finding {
            file: server.file.clone(),
            line: server.line,
            address: server.address.clone(),
            result,
        };
        // A file may be included twice.
        if let Err(at) = self.findings.binary_search(&finding) {
            self.findings.insert(at, finding);
        }
    }

    /// Decides about the servers of one upstream. Returns each group that one loop replaces.
    fn choose<'s>(
        &mut self,
        registry: &Registry<'_>,
        servers: &'s [Server],
    ) -> Vec<(Selection, Vec<&'s Server>)> {
        let mut by_service: BTreeMap<_, Vec<(&Server, &Record)>> = BTreeMap::new();
        for server in servers {
            match registry.locate(server) {
                Ok(record) => {
                    let service = (&record.name, selection::compose_filter(record));
                    by_service
                        .entry(service)
                        .or_default()
                        .push((server, record));
                }
                Err(reason) => self.report(server, Err(reason)),
            }
        }
        let mut groups = Vec::new();
        for members in by_service.into_values() {
            let selected = registry.select(&members);
            for (server, record) in &members {
                let (container, service) = (selection::container_name(record), &record.name);
                let (result, label) = match &selected {
                    Ok(_) => (
                        Ok(format!("{container}, service {service}")),
                        selection::lasting_label(record),
                    ),
                    Err(refusal) => (Err(refusal.reason.clone()), refusal.label.clone()),
                };
                self.report(server, result);
                self.labels
                    .extend(label.map(|label| (selection::owner_in_words(record), label)));
            }
            let servers: Vec<&Server> = members.iter().map(|(server, _)| *server).collect();
            groups.extend(selected.ok().map(|selection| (selection, servers)));
        }
        groups
    }

    /// Replaces the first server with a loop, and removes the others.
    fn replace(&mut self, text: &str, servers: &[&Server], lines: &[String]) {
        for (index, server) in servers.iter().enumerate() {
            let lines = if index == 0 { lines } else { &[] };
            self.edit(
                &server.file,
                edits::replace(text, server.span.clone(), lines),
            );
        }
    }
}
