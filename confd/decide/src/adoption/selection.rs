//! Pure: Finds the record behind a server's address, and the expression that selects a group of servers. The expression is rendered
//! to see what it selects, so no rule of `services()` is repeated here.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use catalog::grant::RECORDS;
use catalog::merged::{unnamed_in, wait_in_words};
use catalog::record::{Proto, Record, State};
use confd_templates::render::engine::{self, CompileOptions, Globals, Sources};
use confd_templates::render::tree::{Reader, Scope};
use store_client::mirror::Snapshot;

use super::{Endpoint, Server};

/// The containers and records as a template on this host sees them.
pub struct Registry<'a> {
    endpoints: &'a [Endpoint],
    /// Of this host's interfaces.
    host_addresses: Vec<IpAddr>,
    records: BTreeMap<String, Record>,
    keys: &'a Snapshot,
    scope: Scope,
    globals: Globals,
}

pub(super) struct Selection {
    /// For the name of a new upstream.
    pub(super) service: String,
    /// The tag that opens the loop over `instance`.
    pub(super) open: String,
}

pub(super) struct Refusal {
    pub(super) reason: String,
    /// The label that would separate the containers from others of their image.
    pub(super) label: Option<String>,
}

impl From<String> for Refusal {
    fn from(reason: String) -> Self {
        Self {
            reason,
            label: None,
        }
    }
}

impl<'a> Registry<'a> {
    pub fn new(
        endpoints: &'a [Endpoint],
        host_addresses: Vec<IpAddr>,
        (keys, scope): (&'a Snapshot, Scope),
        globals: &Globals,
    ) -> Self {
        let records = keys.prefix(RECORDS.as_bytes()).filter_map(|(key, entry)| {
            let key = String::from_utf8_lossy(key).into_owned();
            Some((key, Record::from_json(&entry.value).ok()?))
        });
        Self {
            endpoints,
            host_addresses,
            records: records.collect(),
            keys,
            scope,
            globals: Globals {
                proxy: Some("the file configures a proxy".to_owned()),
                ..globals.clone()
            },
        }
    }

    /// The record of the container that gets the server's requests.
    pub(super) fn locate(&self, server: &Server) -> Result<&Record, String> {
        let addresses = parse(&server.address, server.default_port)?;
        let mut unregistered = None;
        let records = || {
            self.records
                .values()
                .filter(|record| record.proto == Proto::Tcp && record.container.is_some())
        };
        for address in &addresses {
            for endpoint in self.endpoints {
                let Some(port) = self.container_port(endpoint, *address) else {
                    continue;
                };
                let is_it =
                    |record: &&Record| identity(record) == Some((&endpoint.container_id, port));
                let own = records()
                    .filter(is_it)
                    .min_by_key(|record| record.is_secondary());
                if let Some(record) = own {
                    return Ok(record);
                }
                let name = &endpoint.container_name;
                unregistered = Some(format!(
                    "muster does not register port {port} of {name}; `muster explain {name}` says why"
                ));
            }
        }
        // A published port of another host.
        let mut published = records().filter(|record| {
            record
                .container
                .as_ref()
                .is_some_and(|container| container.engine.is_none())
                && !record.is_unpublished()
        });
        match unregistered {
            Some(reason) => Err(reason),
            None => published
                .find(|record| addresses.contains(&(record.address, record.port).into()))
                .ok_or_else(|| "no running container has this address".to_owned()),
        }
    }

    /// The port inside the container, if the address leads to this endpoint.
    fn container_port(&self, endpoint: &Endpoint, address: SocketAddr) -> Option<u16> {
        let ip = address.ip();
        let is_host = ip.is_loopback() || self.host_addresses.contains(&ip);
        let is_bound = endpoint.address == ip
            || (is_host
                && endpoint.address.is_unspecified()
                && endpoint.address.is_ipv4() == ip.is_ipv4());
        match endpoint.ports {
            Some((outer, inner)) => (is_bound && outer == address.port()).then_some(inner),
            None => is_bound.then_some(address.port()),
        }
    }

    /// The loop that gives exactly these servers of one service.
    pub(super) fn select(&self, members: &[(&Server, &Record)]) -> Result<Selection, Refusal> {
        let (first, model) = members[0];
        let service = &model.name;
        if let Some(reason) = members
            .iter()
            .find_map(|(server, record)| obstacle(server, record))
        {
            return Err(reason.into());
        }
        if members
            .iter()
            .any(|(server, _)| server.parameters != first.parameters || server.file != first.file)
        {
            return Err(format!(
                "the servers of the service {service} differ in their parameters or files"
            )
            .into());
        }
        let separate = |reason: String| Refusal {
            reason,
            label: unnamed_in(model).map(|_| format!("muster.name={}", own_name(model))),
        };
        // Only the registrator can tell which project gets the name.
        let mut namesakes = self.records.values().filter(|other| other.name == *service);
        let rival = namesakes.find(|other| project(other) != project(model));
        if let Some(rival) = rival.filter(|_| unnamed_in(model).is_some() && !model.owns_name()) {
            let rival = container_name(rival);
            return Err(separate(format!(
                "{rival} has the service name {service} too"
            )));
        }
        let call = format!(
            "services(name={})",
            serde_json::Value::from(service.as_str())
        );
        let list = match compose_filter(model).map(serde_json::Value::from) {
            Some(name) => format!("[each for each in {call} if each.container?.service == {name}]"),
            None => call,
        };
        let open = format!("{{% for instance in {list} %}}");
        let selected = self.render(&open)?;
        let wanted: BTreeSet<_> = members.iter().map(|(_, record)| identity(record)).collect();
        if let Some((_, record)) = members
            .iter()
            .find(|(_, record)| !selected.contains(record))
        {
            return Err(omission(record).into());
        }
        if let Some(other) = selected
            .iter()
            .find(|other| !wanted.contains(&identity(other)))
        {
            let other = container_name(other);
            return Err(separate(format!(
                "the service {service} also has {other}, which is no server here"
            )));
        }
        if selected.len() != members.len() {
            return Err(format!(
                "a container of the service {service} is listed or registered twice"
            )
            .into());
        }
        Ok(Selection {
            service: compose_filter(model).unwrap_or(service).to_owned(),
            open,
        })
    }

    /// The records over which a loop goes.
    fn render(&self, open: &str) -> Result<Vec<&Record>, String> {
        const NAME: &str = "selection.tera";
        let source = format!("{open}{{{{ instance.key }}}}\n{{% endfor %}}");
        let sources = Sources::from([(NAME.to_owned(), source.into_bytes())]);
        let options = CompileOptions { trim_blocks: true };
        let template = engine::for_file(NAME, None).compile(NAME, &sources, &options);
        let reader =
            Reader::new(self.keys.clone(), self.scope.clone()).with_host(self.globals.host.clone());
        let text = template.and_then(|template| template.render(reader, &self.globals).result);
        let text =
            text.map_err(|error| format!("its service cannot be selected: {}", error.message))?;
        let keys = String::from_utf8_lossy(&text);
        Ok(keys
            .lines()
            .filter_map(|key| self.records.get(key))
            .collect())
    }
}

/// The addresses for which a server's address stands.
fn parse(text: &str, default_port: Option<u16>) -> Result<Vec<SocketAddr>, String> {
    let split = text
        .rsplit_once(':')
        .and_then(|(host, port)| Some((host, Some(port.parse().ok()?))));
    let (host, port) = split.unwrap_or((text, default_port));
    let addresses = match host.trim_matches(['[', ']']).parse() {
        // The kernel connects to this host.
        Ok(IpAddr::V4(Ipv4Addr::UNSPECIFIED)) => vec![Ipv4Addr::LOCALHOST.into()],
        Ok(address) => vec![address],
        Err(_) if host.eq_ignore_ascii_case("localhost") => {
            vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]
        }
        Err(_)
            if ["/", "unix:", "unix@"]
                .iter()
                .any(|start| text.starts_with(start)) =>
        {
            return Err("it is a Unix socket".to_owned());
        }
        Err(_) if text.contains('$') => return Err("its address has a variable".to_owned()),
        Err(_) => return Err("it is not an IP address; the proxy resolves it".to_owned()),
    };
    let port = port.ok_or("it has no fixed port")?;
    Ok(addresses
        .into_iter()
        .map(|address| SocketAddr::new(address, port))
        .collect())
}

fn obstacle(server: &Server, record: &Record) -> Option<String> {
    let registered = SocketAddr::new(record.address, record.port);
    let moves =
        parse(&server.address, server.default_port).is_ok_and(|old| !old.contains(&registered));
    server
        .obstacle
        .clone()
        .or_else(|| server.obstacle_to_move.clone().filter(|_| moves))
}

/// Why `services()` leaves out a record.
fn omission(record: &Record) -> String {
    let (name, service) = (container_name(record), &record.name);
    match wait_in_words(record) {
        Some(wait) => format!("{name} {wait}"),
        None if record.state != State::Up => format!("{name} is {}", record.state),
        None if record.is_secondary() => format!(
            "the name {service} stands for another port of {name}; the label muster.port chooses one"
        ),
        None => format!("templates do not get {name}; `muster explain {name}` says why"),
    }
}

/// The container's id and port.
fn identity(record: &Record) -> Option<(&String, u16)> {
    let container = record.container.as_ref()?;
    Some((&container.id, container.port))
}

fn project(record: &Record) -> Option<&str> {
    record.container.as_ref()?.project.as_deref()
}

/// The Compose service of a container that only its image names. Other services of its project may run that image too, unless
/// Compose has named the image after the service.
pub(super) fn compose_filter(record: &Record) -> Option<&str> {
    unnamed_in(record)?;
    let service = record.container.as_ref()?.service.as_deref()?;
    let is_own_image = record
        .name
        .replace('_', "-")
        .starts_with(&own_name(record).replace('_', "-"));
    (!is_own_image).then_some(service)
}

pub(super) fn container_name(record: &Record) -> &str {
    record
        .container
        .as_ref()
        .map_or(&record.id, |container| &container.name)
}

/// A name that no other site has.
fn own_name(record: &Record) -> String {
    let service = record
        .container
        .as_ref()
        .and_then(|container| container.service.as_ref());
    match project(record).zip(service) {
        Some((project, service)) => format!("{project}-{service}"),
        None => container_name(record).to_owned(),
    }
}

/// Where its labels are set.
pub(super) fn owner_in_words(record: &Record) -> String {
    let service = record
        .container
        .as_ref()
        .and_then(|container| container.service.as_ref());
    match project(record).zip(service) {
        Some((project, service)) => format!("service {service} of the Compose project {project}"),
        None => format!("container {}", container_name(record)),
    }
}

/// The label that keeps the name which the record has from its image.
pub(super) fn lasting_label(record: &Record) -> Option<String> {
    unnamed_in(record)?;
    let (name, (_, port)) = (&record.name, identity(record)?);
    Some(if name.ends_with(&format!("-{port}")) {
        format!("SERVICE_{port}_NAME={name}")
    } else {
        format!("muster.name={name}")
    })
}
