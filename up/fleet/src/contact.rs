//! Keeps a host in contact with its fleet. While the leader's pings arrive, there is nothing to do. Otherwise the host
//! calls members itself, which tells them its address and brings it their table.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;

use catalog::fleet::Host;
use certs::identity::Identity;
use futures::future::join_all;
use tokio::time::timeout;

use crate::address;
use crate::folder::State;
use crate::keys::no_majority;
use crate::leader::ROUND_PAUSE;
use crate::message::{Hello, Problem, Reply, Report, Request};
use crate::node::{Node, ORDER_AGE_MAX};
use crate::table::Version;
use crate::wire;

/// Members that are called at once: up to five voters, and some others at random.
const CALLS_MAX: usize = 8;

pub(crate) async fn run(node: Arc<Node>) {
    let started = Instant::now();
    let mut had_leader = false;
    loop {
        let has_moved = follow_address(&node);
        node.publish_address();
        let ordered = node.order.borrow().as_ref().map(|(_, at)| *at);
        let is_silent = ordered.unwrap_or(started).elapsed() >= ORDER_AGE_MAX;
        if has_moved {
            node.has_moved.cancel();
        }
        let mut problem = None;
        if is_silent || has_moved || ordered.is_none() {
            let answers = ping_members(&node).await;
            if !answers.iter().any(Result::is_ok) {
                use_token(&node).await;
            }
            let has_leader = answers.iter().flatten().any(|report| report.has_leader);
            // After a network fault, the leader gets one round to call back.
            let is_certain = std::mem::replace(&mut had_leader, has_leader) || !has_leader;
            problem = (is_silent && is_certain).then(|| diagnose(&node, has_leader, &answers));
        } else {
            had_leader = false;
        }
        // A clone that started while this host was off has taken its entry.
        let (name, socket) = {
            let state = node.state();
            (state.name.clone(), state.socket)
        };
        let listed = node.host(&node.identity.id).map(|own| own.socket());
        if let Some(listed) =
            listed.filter(|listed| *listed != socket && address::is_own(listed.ip()) == Some(false))
            && let Err(clone) = check_no_original(&node.identity, &name, listed).await
        {
            let text = format!(
                "a second host with the key of {name} is running at {}",
                listed.ip()
            );
            problem = Some(Problem {
                message: text,
                ..clone
            });
        }
        // A leader reports its own problem.
        if crate::leader::leading(&node).is_none() {
            *node.problem.lock() = problem;
        }
        tokio::time::sleep(ROUND_PAUSE).await;
    }
}

/// Ends the callbacks of each member that this host can connect to again.
pub(crate) async fn retry_direct_ways(node: Arc<Node>) {
    loop {
        tokio::time::sleep(ROUND_PAUSE).await;
        let callers = node.callbacks.callers();
        let hosts = Vec::from_iter(callers.iter().filter_map(|id| node.host(id)));
        join_all(hosts.iter().map(|host| node.connect(host))).await;
    }
}

pub(crate) async fn ping_members(node: &Node) -> Vec<Result<Report, String>> {
    let pings = node
        .members()
        .into_iter()
        .take(CALLS_MAX)
        .map(async |host| {
            let answer = node.ping(&host, None).await;
            answer
                .map(|(report, _)| report)
                .map_err(|error| format!("{}: {error}", host.name))
        });
    join_all(pings).await
}

/// Only a new token counts: the one with which the host joined may name members that were removed since.
async fn use_token(node: &Node) {
    let known = node.state().invitation.clone();
    let Some(token) = node
        .config
        .token
        .as_ref()
        .filter(|token| known != Some(token.id()))
    else {
        return;
    };
    let answers = join_all(
        token
            .contacts
            .iter()
            .map(|contact| node.ping_contact(contact)),
    )
    .await;
    if answers.iter().any(Result::is_ok) && !node.removed.is_cancelled() {
        // If this fails, the token is only used again.
        let _ = node.update(|state| state.invitation = Some(token.id()));
    }
}

fn diagnose(node: &Node, has_leader: bool, answers: &[Result<Report, String>]) -> Problem {
    let socket = node.state().socket;
    if has_leader {
        return Problem::new(format!(
            "the leader does not reach port {} of this host at {}",
            socket.port(),
            socket.ip()
        ))
        .hint("open that port in the firewall, or set the right address with --fleet-address");
    }
    match answers.first() {
        Some(Err(error)) if node.store.state().id.is_none() && !answers.iter().any(Result::is_ok) => {
            Problem::new(format!("no member answers; {error}"))
                .hint("if the members have all moved or been replaced, restart with --join and a new token")
        }
        _ if node.is_member() && node.store.state().id.is_none() => {
            Problem::new(format!("{}, and this host has no copy of the store", no_majority().message))
                .hint("start the voters; if their stores are lost, `muster recover` says what to do")
        }
        _ => no_majority(),
    }
}

/// Fails if this host's key answers at an address that is not this host's. Two hosts with one key would share a vote.
pub(crate) async fn check_no_original(
    identity: &Identity,
    name: &str,
    socket: SocketAddr,
) -> Result<(), Problem> {
    if wire::connect(identity, &identity.id, socket).await.is_err() {
        return Ok(());
    }
    Err(Problem::new(format!("this data folder is a copy of that of {name}, which is running at {}", socket.ip()))
        .hint("stop one of the two; to make this a host of its own, delete its data folder and join with --join"))
}

/// This host's address in the members' latest table. A copy of its folder may be older than its last move.
pub(crate) async fn listed_address(identity: &Identity, state: &State) -> Option<SocketAddr> {
    let request = Request::Ping {
        table: None,
        order: None,
    };
    // It announces no address yet, and asks for the table whatever its version.
    let nowhere = (Ipv4Addr::UNSPECIFIED, 0).into();
    let hello = Hello::new(&state.fleet, Version::default(), nowhere, request);
    let table = async |host: &Host| {
        let mut stream = wire::connect(identity, &host.id, host.socket())
            .await
            .ok()?;
        match hello.ask(&mut stream, wire::MEMBER_BYTES_MAX).await {
            Ok(Reply::Pong { table, .. }) => table,
            _ => None,
        }
    };
    let members = state.table.members().filter(|host| host.id != identity.id);
    let calls = members
        .take(CALLS_MAX)
        .map(|host| timeout(wire::CONNECT_TIMEOUT, table(host)));
    let tables = join_all(calls).await.into_iter().flatten().flatten();
    let latest = tables.max_by_key(|table| table.version)?;
    latest.by_id(&identity.id).map(Host::socket)
}

/// Replaces an address that the host has lost, and returns to its first one when that is back. Returns whether it did.
fn follow_address(node: &Node) -> bool {
    let (socket, home) = match &*node.state() {
        state if state.is_own_address => (state.socket, state.home.unwrap_or(state.socket.ip())),
        _ => return false,
    };
    let routed = || {
        let members = node.members();
        let routes = members
            .iter()
            .filter_map(|host| address::towards(host.address));
        // Members may be on several networks; the current address stays while it leads to one of them.
        let found = routes.min_by_key(|ip| (*ip != socket.ip(), *ip));
        found.or_else(address::of_this_host)
    };
    let Some(ip) = address::next(socket.ip(), home, address::is_own, routed) else {
        return false;
    };
    tracing::warn!(
        "this host's address in the fleet changes from {} to {ip}",
        socket.ip()
    );
    let change = |state: &mut State| {
        (state.socket, state.home) = (SocketAddr::new(ip, socket.port()), Some(home));
    };
    node.update(change).is_ok()
}
