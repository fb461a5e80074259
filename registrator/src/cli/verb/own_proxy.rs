//! The last part of `muster explain` for a container or a service: reads the records and confd's statuses, and connects if asked.
//! `verdict::trace::instances` has the steps. A service needs no engine, so this also runs in the container of a proxy.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use catalog::agent::{Agent, CONFD_PREFIX, Confd, REGISTRATOR_PREFIX};
use catalog::instance::{LABEL_BYTES_MAX, label};
use catalog::layout::{Kind, Layout, ParsedInstance};
use catalog::reach::{Place, Source, Standing};
use catalog::relay::is_loopback;
use catalog::route::Route;
use catalog::served::{Served, folder_of};
use catalog::table::order;
use futures::{StreamExt as _, stream};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::time::timeout;
use verdict::trace::instances::{Connection, Instance};
use verdict::trace::{Trace, request, sites};

use super::inspector::{Inspector, override_store};
use super::report::Report;
use super::running_agent;
use super::show::printable;
use crate::registry::OverrideStore;
use crate::settings::config::{Args, Config};

/// 3 s: time for two lost SYN packets.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// 300 ms: an engine that forwards a published port closes the connection within milliseconds if the container refuses it.
const CLOSE_WAIT: Duration = Duration::from_millis(300);
/// 64 connections at once, far below the usual limit of 1,024 open files. The others wait.
const CONNECTIONS_MAX: usize = 64;

/// What `muster explain` was asked.
pub struct Question<'a> {
    /// A container of this host, or a service.
    pub name: &'a str,
    /// This host's name in records.
    pub node: &'a str,
    pub connect: bool,
    /// The earlier steps have explained the way through a grant.
    pub is_granted: bool,
    /// The earlier steps have taken the name for an address, unless a container has it.
    pub is_address: bool,
}

/// Reports the steps, and returns whether a connection that was asked for has failed or could not be tried.
pub async fn explain(args: &Args, question: &Question<'_>, report: &mut Report) -> bool {
    // The earlier steps have reported invalid settings, and a store that does not answer.
    let trace = Box::pin(trace(args, question)).await;
    let Some(trace) = trace else {
        return question.connect;
    };
    if !trace.text.is_empty() {
        let name = printable(question.name);
        let heading = format!("\n{name}, as your own proxy sees it");
        report.add_trace("own_proxy", &name, &trace, &heading);
    }
    trace.has_failed
}

async fn trace(args: &Args, question: &Question<'_>) -> Option<Trace> {
    let config = Config::resolve(args).ok()?;
    let (name, mut trace) = (question.name, Trace::default());
    let container = if name.contains(['/', ':']) {
        None
    } else {
        Inspector::find_container(&config, name).await.ok()
    };
    // The engine would also match a short name such as `db` as an id prefix.
    let container = container.filter(|(_, found)| found.name == name || name.len() >= 12);
    let is_address = container.is_none() && question.is_address;
    let relay_address = name.parse().ok().filter(|address| is_loopback(*address));
    let store = override_store(&config).await.ok()?;
    let config = running_agent::merge(args, config).await.0;
    let all = registered(&config, &*store).await?;
    let statuses = store.read_prefix(CONFD_PREFIX).await.ok();
    let confds = statuses.as_ref().map(confds);
    let served = Served::from_statuses(
        statuses
            .iter()
            .flatten()
            .map(|(_, status)| status.as_slice()),
    );
    let instances = match &container {
        None if is_address => {
            let mut instances = select(&all, |_| true);
            let route = narrowest_route(name, all.values());
            let of_sites = services_of_sites(name, &served);
            instances.retain(|instance| {
                stands_for(name, route, instance, &served)
                    || (route.is_none() && of_sites.contains(folder_of(&instance.key)))
            });
            instances
        }
        Some((inspector, container)) => {
            // A plain entry has only its id, which usually names the host and the container.
            let node = config.node.as_ref().unwrap_or(&inspector.rules.node);
            let prefix = format!("{node}:{}:", container.name);
            select(&all, |found| match container_of(found) {
                Some((id, _)) => id == container.id,
                None => found.id.starts_with(&prefix),
            })
        }
        None => select(&all, |found| is_service(&found.name, name)),
    };
    if is_address && instances.is_empty() {
        if let Some(address) = relay_address {
            let text =
                format!("{address} is an address of the relay, and no proxy's file has it now");
            trace.fail::<()>("relay", text, "its container was replaced, or has left traffic; `muster explain SERVICE` shows the present addresses");
        } else if question.connect {
            eprintln!(
                "note: --connect applies to a container or a service; an address always gets a request"
            );
        }
        return Some(trace);
    }
    if let Some(address) = relay_address {
        trace.pass(
            "relay",
            format!("{address} is the relay's address for this instance on another host"),
        );
    }
    let own = instances
        .iter()
        .filter_map(|instance| instance.record.as_deref());
    let services: BTreeSet<&str> = own.map(|record| record.name.as_str()).collect();
    let records = all.values().filter_map(|found| found.record.as_deref());
    trace.shared_names(records.filter(|record| services.contains(record.name.as_str())));
    let is_read = |instance: &Instance| instance.is_read_by(confds.as_deref().unwrap_or_default());
    let has_route = |instance: &Instance| {
        (instance.record.as_ref()).is_some_and(|record| !record.routes.is_empty())
    };
    // The steps before these have said enough about a service that no custom template reads.
    let is_answered =
        (question.is_granted || instances.iter().any(has_route)) && !instances.iter().any(is_read);
    if is_answered && !question.connect {
        return Some(trace);
    }
    trace_records(&mut trace, &*store, &instances).await;
    if container.is_none() && !is_address {
        trace_withheld(&mut trace, &*store, name).await;
        if instances.is_empty() {
            trace_container_name(&mut trace, &config, &all, name).await;
        }
    }
    if instances.is_empty() {
        if question.connect {
            let hint = "the lines above say why; `muster services` lists the records";
            trace.fail::<()>("connection", "there is no record to connect to", hint);
        }
        return Some(trace);
    }
    if question.connect {
        trace_connections(&mut trace, &instances, &served, &place::here(question.node)).await;
    } else {
        let text = "not checked: add --connect, and run this where your proxy runs";
        trace.note("connection", text);
    }
    match confds {
        _ if is_answered => {}
        Some(confds) => trace.files(&instances, &confds),
        None => trace.note("file", format!("not checked: cannot read {CONFD_PREFIX}")),
    }
    Some(trace)
}

async fn trace_records(trace: &mut Trace, store: &dyn OverrideStore, instances: &[Instance]) {
    let mut keys = verdict::Keys::default();
    let overrides = store.read_prefix(catalog::overrides::PREFIX).await;
    for (key, value) in overrides.unwrap_or_default() {
        keys.add(&key, &value, 0);
    }
    for instance in instances {
        trace.record(instance, &keys);
    }
}

/// The entries of the layouts `native` and `registrator`, by key. Without an engine the agent's layouts are unknown, so each
/// prefix is read as both.
async fn registered(
    config: &Config,
    store: &dyn OverrideStore,
) -> Option<BTreeMap<String, ParsedInstance>> {
    const KINDS: [Kind; 2] = [Kind::Native, Kind::Registrator];
    let mut all = BTreeMap::new();
    let layouts = config.rules.layouts.iter();
    for layout in layouts.filter(|layout| KINDS.contains(&layout.kind())) {
        let readers = KINDS.map(|kind| Layout::new(kind, &layout.root()));
        for (key, value) in store.read_prefix(&layout.root()).await.ok()? {
            let found = (readers.iter()).find_map(|reader| reader.read(&key, &value).ok());
            all.extend(found.map(|found| (key, found)));
        }
    }
    Some(all)
}

/// Leaves out request queues, and the plain entry of an instance that also has a record.
fn select(
    all: &BTreeMap<String, ParsedInstance>,
    is_wanted: impl Fn(&ParsedInstance) -> bool,
) -> Vec<Instance> {
    let wanted = all.iter().filter(|(_, found)| is_wanted(found));
    let wanted: Vec<_> = wanted.collect();
    let has_record =
        |id: &str| (wanted.iter()).any(|(_, other)| other.record.is_some() && other.id == id);
    let shown = wanted.iter().filter(|(_, found)| match &found.record {
        Some(record) => !record.is_stand_in(),
        None => !has_record(&found.id),
    });
    shown
        .map(|(key, found)| Instance {
            key: (*key).clone(),
            address: SocketAddr::new(found.address, found.port),
            record: found.record.clone(),
        })
        .collect()
}

/// The route that gets the requests for an address.
fn narrowest_route<'a>(
    address: &str,
    all: impl Iterator<Item = &'a ParsedInstance>,
) -> Option<&'a Route> {
    let requested = request(address).ok()?;
    let records = all.filter_map(|found| found.record.as_deref());
    records
        .flat_map(|record| &record.routes)
        .filter(|route| route.matches(&requested.host, &requested.path))
        .min_by_key(|route| order(route))
}

/// The prefixes of the services behind the sites that the user's own proxies have for an address.
fn services_of_sites<'a>(address: &str, served: &'a Served) -> BTreeSet<&'a str> {
    let requested = request(address)
        .ok()
        .filter(|_| !address.parse().is_ok_and(is_loopback));
    let found = requested
        .iter()
        .flat_map(|route| served.sites(&route.host, &route.path));
    found
        .flat_map(|(file, site)| sites::services(file, site))
        .collect()
}

/// Whether an address is the relay's for an instance, or its `route` leads to an instance that the user's own proxy reads.
fn stands_for(address: &str, route: Option<&Route>, instance: &Instance, served: &Served) -> bool {
    let Some(record) = instance.record.as_deref() else {
        return false;
    };
    let mut own = record.routes.iter();
    let is_routed = route.is_some_and(|route| own.any(|own| own.match_key() == route.match_key()));
    served
        .relay_addresses(&instance.key)
        .any(|(_, relay)| relay.to_string() == address)
        || (is_routed
            && !address.parse().is_ok_and(is_loopback)
            && served.files_of(&instance.key, record).next().is_some())
}

/// The id and the name.
fn container_of(found: &ParsedInstance) -> Option<(&str, &str)> {
    let container = found.record.as_ref()?.container.as_ref()?;
    Some((&container.id, &container.name))
}

/// As in DNS, `shop-web` also finds `Shop_Web`.
fn is_service(service: &str, name: &str) -> bool {
    service == name || label(service, LABEL_BYTES_MAX).eq_ignore_ascii_case(name)
}

fn confds(statuses: &BTreeMap<String, Vec<u8>>) -> Vec<Confd> {
    let agents = statuses.values().filter_map(|json| Agent::from_json(json));
    agents
        .filter_map(|agent| match agent {
            Agent::Confd(confd) => Some(confd),
            Agent::Registrator(_) | Agent::Dns(_) => None,
        })
        .collect()
}

/// Adds the containers of the service that a registrator keeps out of the registry.
async fn trace_withheld(trace: &mut Trace, store: &dyn OverrideStore, service: &str) {
    let statuses = store.read_prefix(REGISTRATOR_PREFIX).await;
    for json in statuses.unwrap_or_default().values() {
        let Some(Agent::Registrator(status)) = Agent::from_json(json) else {
            continue;
        };
        for withheld in &status.withheld {
            if is_service(&withheld.service, service) {
                trace.report(
                    "container",
                    &verdict::Finding::withheld(&status.node, withheld),
                    true,
                );
            }
        }
    }
}

/// Names the service of a container that only the records know.
async fn trace_container_name(
    trace: &mut Trace,
    config: &Config,
    all: &BTreeMap<String, ParsedInstance>,
    name: &str,
) {
    let is_named = |found: &&ParsedInstance| container_of(found).is_some_and(|own| own.1 == name);
    if let Some(ParsedInstance { name: service, .. }) = all.values().find(is_named) {
        let text = format!(
            "{name} is a container of the service {service}; without its engine, run `muster explain {service}`"
        );
        trace.note("record", text);
    }
    if let Err(reason) = Box::pin(Inspector::new(config)).await {
        trace.note("container", format!("not looked up: {reason}"));
    }
}

async fn trace_connections(
    trace: &mut Trace,
    instances: &[Instance],
    served: &Served,
    here: &Place,
) {
    let networks = place::networks();
    let attempt = async |instance: &Instance| {
        let refusal = instance.record.as_deref().and_then(|record| {
            here.refusal(Source::of(record), Standing::Alone, record.address, || {
                &networks[..]
            })
        });
        let relay = served
            .relay_addresses(&instance.key)
            .find(|(node, _)| *node == here.node);
        if !instance.is_tcp() {
            Connection::NotTcp
        } else if let Some((_, address)) = relay {
            connect(address).await
        } else if refusal.is_some() {
            Connection::OfAnotherHost
        } else {
            connect(instance.address).await
        }
    };
    let attempts = stream::iter(instances.iter().map(attempt));
    let connections: Vec<Connection> = attempts.buffered(CONNECTIONS_MAX).collect().await;
    for (instance, connection) in instances.iter().zip(&connections) {
        trace.connection(instance, connection, here.is_container);
    }
}

/// Opens one connection, sends nothing, and closes it.
async fn connect(address: SocketAddr) -> Connection {
    match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
        Ok(Ok(mut stream)) => match timeout(CLOSE_WAIT, stream.read(&mut [0])).await {
            Ok(Ok(0) | Err(_)) => Connection::Closed,
            Ok(Ok(_)) | Err(_) => Connection::Accepted,
        },
        Ok(Err(error)) => match error.kind() {
            ErrorKind::ConnectionRefused => Connection::Refused,
            ErrorKind::ConnectionReset => Connection::Closed,
            _ => Connection::Failed(error.to_string()),
        },
        Err(_) => Connection::TimedOut(CONNECT_TIMEOUT),
    }
}
