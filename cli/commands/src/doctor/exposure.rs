//! Finds ways around the protections: routed ports that are published on a public address, and client ports that
//! answer other machines or containers without a login.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use catalog::fleet::HOSTS_PREFIX;
use catalog::fleet::Port;
use catalog::record::Record;
use futures::future::join_all;
use serde_json::Value;
use store_client::connect::Options;
use store_client::endpoint::Endpoint;
use store_client::majority::probe_port;
use store_ctl::connect::Connection;
use store_ctl::flags::Globals;
use store_proto::etcdserverpb::{Member, MemberListResponse, RangeResponse};
use verdict::Finding;
use verdict::hosts::Fleet;

use super::engine;
use crate::overview::fleet::range;
use crate::overview::table::printable;

const CHECK: &str = "exposed";
const CLIENT_PORT_DEFAULT: u16 = 2379;
/// 2 s: the port has just accepted a connection, and the read needs no majority.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(2);
/// One cause is enough to act on, and a host may have hundreds of containers.
const SHOWN_MAX: usize = 10;

/// Reports nothing without routes.
pub(super) async fn published_ports(routed: &[Record], docker_host: &str) -> Vec<Finding> {
    if routed.is_empty() {
        return Vec::new();
    }
    evaluate_published(routed, &engine::containers(docker_host).await)
}

/// `containers` is the local engine's list. Of other hosts, only the addresses in the records are known.
fn evaluate_published(routed: &[Record], containers: &[Value]) -> Vec<Finding> {
    const ADVICE: &str = "requests to it bypass the proxy's logins and limits, and Docker opens it in spite of ufw \
                          or firewalld: remove -p (ports: in Compose), or name a private address, as in \
                          -p 127.0.0.1:8000:80, or the address of --ip if you have set that";
    let by_id = containers
        .iter()
        .filter_map(|one| Some((one["Id"].as_str()?, one)));
    let (by_id, mut details) = (BTreeMap::from_iter(by_id), BTreeMap::new());
    for record in routed {
        let Some(container) = &record.container else {
            continue;
        };
        let local = by_id.get(container.id.as_str());
        let mut published = match local {
            Some(local) => published_at(local, container.port),
            // With `engine`, the address is the container's own.
            None if container.engine.is_some() => Vec::new(),
            None => vec![SocketAddr::new(record.address, record.port)],
        };
        published.retain(|address| is_public(address.ip()));
        let place = match published.first() {
            Some(at) if at.ip().is_unspecified() => format!("port {} of all addresses", at.port()),
            Some(at) => at.to_string(),
            None => continue,
        };
        let detail = printable(&format!(
            "{} on {}: its routed port {} is published on {place}",
            container.name, record.node, container.port
        ));
        details.insert(detail, format!("{} on {}", record.name, record.node));
    }
    let more = details.len().saturating_sub(SHOWN_MAX);
    let shown = details.into_iter().take(SHOWN_MAX);
    let rest = (more > 0).then(|| (format!("and {more} more"), String::new()));
    let warning =
        |(detail, subject)| Finding::warning(CHECK, detail, "").about("published-port", subject);
    let mut found = Vec::from_iter(shown.chain(rest).map(warning));
    if let Some(last) = found.last_mut() {
        ADVICE.clone_into(&mut last.hint);
    }
    found
}

/// Where the engine publishes a container's TCP port.
fn published_at(container: &Value, port: u16) -> Vec<SocketAddr> {
    let all = container["Ports"].as_array().into_iter().flatten();
    let all = all.filter(|one| one["PrivatePort"] == port && one["Type"] == "tcp");
    let address = |one: &Value| {
        let port = u16::try_from(one["PublicPort"].as_u64()?).ok()?;
        // Podman leaves the address empty for all addresses.
        let ip = one["IP"].as_str().filter(|ip| !ip.is_empty());
        Some(SocketAddr::new(ip.unwrap_or("0.0.0.0").parse().ok()?, port))
    };
    all.filter_map(address).collect()
}

/// The wildcard counts, because it includes any public address that the host has or gets.
fn is_public(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(ip) => {
            // 100.64.0.0/10 (RFC 6598), which Tailscale uses.
            let is_shared = matches!(ip.octets(), [100, 64..128, ..]);
            !(ip.is_private() || ip.is_loopback() || ip.is_link_local() || is_shared)
        }
        IpAddr::V6(ip) => !(ip.is_loopback() || ip.is_unique_local() || ip.is_unicast_link_local()),
    }
}

/// Tries each host's address at the client ports that are known here, without credentials.
pub(super) async fn client_ports(
    fleet: &Fleet,
    listed: &[Member],
    globals: &Globals,
) -> Vec<Finding> {
    let ports: BTreeSet<u16> = known_ports(listed, globals)
        .chain([CLIENT_PORT_DEFAULT])
        .collect();
    let hosts = fleet.rows.iter().map(|row| &row.host);
    let hosts = hosts.filter(|host| !host.address.is_loopback());
    let targets = hosts.flat_map(|host| ports.iter().map(move |port| (host, *port)));
    let checks = targets.map(|(host, port)| async move {
        let address = SocketAddr::new(host.address, port);
        Box::pin(read_as_anybody(address, globals)).await.filter(|table| table.count > 0).map(|_| {
            Finding::warning(
                CHECK,
                format!("{}: the store answers at {address} without a login", host.name),
                format!(
                    "anybody who reaches that port acts as a {} of the fleet: start `muster up` there without \
                     --listen-client-urls, and give containers their keys with `muster grant`",
                    host.role
                ),
            ).about("open-store", address.to_string())
        })
    });
    join_all(checks).await.into_iter().flatten().collect()
}

/// Tries this host's container bridges in the same way.
pub(super) async fn bridges(list: &MemberListResponse, globals: &Globals) -> Option<Finding> {
    // Inside a container, these are its own addresses, which its neighbours are meant to reach.
    (!place::here("").is_container).then_some(())?;
    let (ports, networks) = (
        BTreeSet::from_iter(known_ports(&list.members, globals)),
        place::networks(),
    );
    let addresses = networks.iter().flat_map(|one| {
        ports
            .iter()
            .map(|port| SocketAddr::new(one.range.addr(), *port))
    });
    let checks = addresses.map(|address| async move {
        let read = Box::pin(read_as_anybody(address, globals)).await?;
        (read.header?.cluster_id == list.header?.cluster_id).then_some(address)
    });
    let address = join_all(checks).await.into_iter().flatten().next()?;
    Some(Finding::warning(
        CHECK,
        format!("containers can write to the store at {address} without a login"),
        "under `muster up`, remove --listen-client-urls and give each container its keys with `muster grant`; give a \
         separate store users (`muster ctl auth enable`)",
    ).about("open-store", "containers"))
}

fn known_ports<'a>(listed: &'a [Member], globals: &'a Globals) -> impl Iterator<Item = u16> + 'a {
    let urls = listed.iter().flat_map(|member| &member.client_ur_ls);
    urls.chain(&globals.endpoints)
        .filter_map(|url| url.trim_end_matches('/').rsplit_once(':')?.1.parse().ok())
}

/// Reads the table of hosts without credentials.
async fn read_as_anybody(address: SocketAddr, globals: &Globals) -> Option<RangeResponse> {
    let read = async {
        let endpoint = Endpoint::parse(&format!("http://{address}")).ok()?;
        let connection = Connection::open(&Options::new(vec![endpoint])).await.ok()?;
        range(HOSTS_PREFIX, true, &connection, globals).await.ok()
    };
    (probe_port(address).await == Port::Open).then_some(())?;
    // Safe to cancel: it only reads.
    tokio::time::timeout(LOGIN_TIMEOUT, read).await.ok()?
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn record(id: &str, address: &str, engine: Option<&str>) -> Record {
        let record = json!({
            "version": 1, "id": id, "instance": id, "name": "shop", "node": "h1", "address": address,
            "addresses": [{ "address": address, "family": "ipv4" }], "port": 8000, "proto": "tcp",
            "port_name": "80", "weight": 100, "priority": 10, "state": "up", "tags": [], "meta": {},
            "container": { "id": id, "name": id, "image": "", "port": 80, "started_at": "", "engine": engine },
            "updated_at": "",
        });
        Record::from_json(record.to_string().as_bytes()).unwrap()
    }

    #[test]
    fn only_a_routed_port_on_a_public_address_is_reported() {
        let place = |found: Vec<Finding>| {
            let detail = &found.first()?.text;
            Some(detail.split_once("published on ")?.1.to_owned())
        };
        for (ip, port, expected) in [
            ("0.0.0.0", 80, Some("port 8000 of all addresses")),
            ("::", 80, Some("port 8000 of all addresses")),
            ("", 80, Some("port 8000 of all addresses")),
            ("203.0.113.5", 80, Some("203.0.113.5:8000")),
            ("0.0.0.0", 9090, None),
            ("127.0.0.1", 80, None),
            ("10.0.0.5", 80, None),
            ("100.100.1.1", 80, None),
            ("fd00::1", 80, None),
        ] {
            let ports = json!([
                { "PrivatePort": 80, "Type": "tcp" },
                { "IP": "0.0.0.0", "PrivatePort": 80, "PublicPort": 8001, "Type": "udp" },
                { "IP": ip, "PrivatePort": port, "PublicPort": 8000, "Type": "tcp" },
            ]);
            let found = evaluate_published(
                &[record("a", "172.17.0.2", Some("boot"))],
                &[json!({ "Id": "a", "Ports": ports })],
            );
            assert_eq!(place(found).as_deref(), expected, "{ip} {port}");
        }
        let remote = |engine| {
            place(evaluate_published(
                &[record("a", "203.0.113.5", engine)],
                &[],
            ))
        };
        assert_eq!(remote(None).as_deref(), Some("203.0.113.5:8000"));
        assert_eq!(remote(Some("boot")), None);
    }

    #[test]
    fn many_published_ports_share_one_advice() {
        let all = (0..13).map(|id| record(&id.to_string(), "203.0.113.5", None));
        let found = evaluate_published(&all.collect::<Vec<_>>(), &[]);
        assert_eq!((found.len(), found[10].text.as_str()), (11, "and 3 more"));
        assert_eq!(found.iter().filter(|one| !one.hint.is_empty()).count(), 1);
    }
}
