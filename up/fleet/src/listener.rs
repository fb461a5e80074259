//! The fleet's port. Identifies each caller by its key, serves what its role allows, and closes its connections when it
//! leaves the table. It also opens the connections of hosts that cannot reach this port; see `callbacks.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use catalog::fleet::{Host, Role};
use certs::identity::Caller;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::timeout;
use transport::{Listener, Remote, Socket, Stream};

use crate::client_port;
use crate::commands;
use crate::grant_port::{GrantConnection, GrantServer};
use crate::message::{
    Command, GrantCaller, Hello, PROTOCOL, Problem, RESTORE_REFUSAL, Reply, Request,
};
use crate::node::{Node, PROGRAM};
use crate::welcome::Welcome;
use crate::wire;
use crate::worker::Worker;

/// For the handshake and the first message, so that silent connections do not stay.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// Open connections per address before the hello, and per host after it. A host needs about ten; further ones are closed.
const CONNECTIONS_MAX: usize = 256;
/// Connections before the hello, from all addresses.
const HANDSHAKES_MAX: usize = 2048;

/// Connections for the grants of all hosts: a quarter of the files that the service may open.
const GRANT_CONNECTIONS_MAX: usize = 16_384;

/// Counts the open connections of each caller.
#[derive(Default)]
struct Connections(Mutex<BTreeMap<String, usize>>);

struct Slot<'a>(&'a Connections, String);

impl Connections {
    fn enter(&self, caller: String, total_max: usize) -> Option<Slot<'_>> {
        let mut open = self.0.lock();
        if open.values().sum::<usize>() >= total_max || open.get(&caller) >= Some(&CONNECTIONS_MAX)
        {
            return None;
        }
        *open.entry(caller.clone()).or_default() += 1;
        Some(Slot(self, caller))
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        let mut open = self.0.0.lock();
        if let Some(count) = open.remove(&self.1).filter(|count| *count > 1) {
            open.insert(std::mem::take(&mut self.1), count - 1);
        }
    }
}

struct Service {
    node: Arc<Node>,
    welcome: Welcome,
    grant_server: Arc<dyn GrantServer>,
    handshakes: Connections,
    hosts: Connections,
    grants: Connections,
}

pub(crate) async fn run(node: Arc<Node>, listener: Listener, grant_server: Arc<dyn GrantServer>) {
    let service = Arc::new(Service {
        node,
        welcome: Welcome::default(),
        grant_server,
        handshakes: Connections::default(),
        hosts: Connections::default(),
        grants: Connections::default(),
    });
    let serve = |socket, remote| {
        let service = Arc::clone(&service);
        async move {
            if let Err(error) = Box::pin(service.serve(socket, remote)).await {
                tracing::debug!(%remote, %error, "a connection from another host failed");
            }
        }
    };
    tokio::join!(
        client_port::accept(&listener, serve),
        call_back(Arc::clone(&service))
    );
}

/// Keeps one unused connection open to each host in [`Node::called_back`], and serves the calls that come on them.
async fn call_back(service: Arc<Service>) {
    let node = &service.node;
    let (mut wanted, mut started) = (node.called_back.subscribe(), BTreeSet::new());
    let (mut waiting, mut serving) = (FuturesUnordered::new(), JoinSet::new());
    loop {
        let ids = wanted.borrow_and_update().clone();
        for id in ids.into_iter().filter(|id| started.insert(id.clone())) {
            waiting.push(async move { (await_call(node, &id).await, id) });
        }
        tokio::select! {
            // All arms are safe to cancel: the ids stay in their channel, and a future in its set until it is returned.
            _ = wanted.changed() => {}
            Some(_) = serving.join_next() => {}
            Some((call, id)) = waiting.next() => {
                started.remove(&id);
                if let Some((stream, remote, host, hello)) = call {
                    let service = Arc::clone(&service);
                    serving.spawn(async move { Box::pin(service.serve_listed(stream, remote, &host, hello)).await });
                } else {
                    // The host reaches this one again, or asks again in the leader's next round.
                    node.called_back.send_if_modified(|ids| ids.remove(&id));
                }
            }
        }
    }
}

/// Opens a connection to the host, and waits for its call on it.
async fn await_call(node: &Node, id: &str) -> Option<(Stream, Remote, Host, Hello)> {
    let host = node.host(id)?;
    let (Reply::Open { .. }, mut stream, socket) =
        node.call(&host, Request::Callback).await.ok()?
    else {
        return None;
    };
    let hello = wire::receive(&mut stream, wire::OTHER_BYTES_MAX)
        .await
        .ok()?;
    // The host may have been removed meanwhile.
    Some((stream, Remote::Tcp(socket), node.host(id)?, hello))
}

impl Service {
    async fn serve(&self, socket: Socket, remote: Remote) -> io::Result<()> {
        let address = remote.ip().map(|ip| ip.to_string()).unwrap_or_default();
        let slot = self
            .handshakes
            .enter(address, HANDSHAKES_MAX)
            .ok_or(io::ErrorKind::ResourceBusy)?;
        let Some(socket) = timeout(HELLO_TIMEOUT, self.node.relay.divert(socket)).await?? else {
            return Ok(());
        };
        let (mut stream, caller, hello) = timeout(HELLO_TIMEOUT, self.open(socket)).await??;
        let node = &self.node;
        let refusal = |text: String| Reply::Refused(Problem::new(text));
        let is_own_fleet = hello.fleet == node.state().fleet;
        node.was_reached.fetch_or(is_own_fleet, Ordering::Relaxed);
        let reply = match (&hello.request, node.host(&caller.id)) {
            _ if hello.protocol != PROTOCOL => refusal(format!(
                "it runs muster {PROGRAM}, which speaks another protocol between hosts"
            )),
            _ if !is_own_fleet => refusal("it belongs to another fleet".to_owned()),
            (
                Request::Join {
                    application,
                    commit,
                },
                _,
            ) => {
                let answer = self
                    .welcome
                    .answer(node, &caller, remote, application, *commit);
                answer.await.unwrap_or_else(Reply::Refused)
            }
            (_, None) => Reply::Stranger(node.version()),
            (_, Some(host)) => {
                drop(slot);
                return self.serve_listed(stream, remote, &host, hello).await;
            }
        };
        wire::send(&mut stream, &reply).await
    }

    async fn serve_listed(
        &self,
        mut stream: Stream,
        remote: Remote,
        host: &Host,
        hello: Hello,
    ) -> io::Result<()> {
        if host.role == Role::Member && self.node.refuses(hello.version) {
            return wire::send(&mut stream, &Reply::Refused(Problem::new(RESTORE_REFUSAL))).await;
        }
        // A container's connections must not use up those of its host.
        let _slot = match &hello.request {
            Request::Grant(one) => self
                .grants
                .enter(format!("{}/{}", host.id, one.grant), GRANT_CONNECTIONS_MAX),
            _ => self.hosts.enter(host.id.clone(), usize::MAX),
        }
        .ok_or(io::ErrorKind::ResourceBusy)?;
        self.node.note_address(host, hello.socket);
        self.serve_host(stream, remote, host, hello).await
    }

    async fn open(&self, socket: Socket) -> io::Result<(Stream, Caller, Hello)> {
        wire::tune(&socket);
        let (mut stream, caller) = self.node.identity.accept(socket).await?;
        let bytes_max = match self.node.host(&caller.id).map(|host| host.role) {
            Some(Role::Member) => wire::MEMBER_BYTES_MAX,
            _ => wire::OTHER_BYTES_MAX,
        };
        let hello = wire::receive(&mut stream, bytes_max).await?;
        Ok((stream, caller, hello))
    }

    async fn serve_host(
        &self,
        mut stream: Stream,
        remote: Remote,
        host: &Host,
        hello: Hello,
    ) -> io::Result<()> {
        let node = &self.node;
        let is_member = host.role == Role::Member;
        let reply = match hello.request {
            Request::Ping { table, order } => {
                if is_member {
                    if let Some(table) = table {
                        node.adopt(table);
                    }
                    match order {
                        Some(order) => node.receive_order(order),
                        None => node.wake_leader.notify_one(),
                    }
                }
                let is_later = node.version() > hello.version && node.is_member();
                let table = is_later.then(|| node.state().table.clone());
                let mut report = Box::new(node.report());
                report.wants_callback = node.callbacks.is_wanted(&host.id);
                report.problem = report.problem.or_else(|| node.callbacks.problem(&host.id));
                Reply::Pong { report, table }
            }
            Request::Callback if is_member => {
                wire::send(&mut stream, &Reply::Open { has_leader: false }).await?;
                node.callbacks.offer(&host.id, stream);
                return Ok(());
            }
            Request::Peer if is_member => {
                let store = node.store.state();
                if store.running.is_some() && store.generation == hello.version.generation {
                    wire::send(&mut stream, &Reply::Open { has_leader: false }).await?;
                    return self
                        .while_listed(host, true, node.store.tunnel.carry(stream, remote))
                        .await;
                }
                Reply::NoVote
            }
            _ if host.leaving => {
                Reply::Refused(Problem::new(format!("{} is being removed", host.name)))
            }
            Request::Store { loopback } => {
                return self.serve_client(stream, host, loopback, None).await;
            }
            Request::Grant(caller) => {
                return self.serve_client(stream, host, false, Some(caller)).await;
            }
            Request::Command(Command::Remove { name: None, .. }) => {
                let name = Some(host.name.clone());
                self.execute(Command::Remove {
                    name,
                    revoke: false,
                })
                .await
            }
            Request::Command(command) if is_member => self.execute(command).await,
            Request::Traffic(query) if is_member => {
                Reply::Traffic(node.config.sampler.map(|sampler| sampler(&query)))
            }
            Request::Connections(seconds) if is_member => {
                Reply::Connections((node.config.connections)(Some(seconds)))
            }
            Request::Unknown(_) => Reply::Refused(Problem::new(format!(
                "muster {PROGRAM} does not know this request"
            ))),
            _ => Reply::Refused(
                Problem::new(format!("{} is a worker", host.name)).hint("run this on a member"),
            ),
        };
        wire::send(&mut stream, &reply).await
    }

    async fn execute(&self, command: Command) -> Reply {
        match self.node.store.voter().await {
            Some(store) => commands::execute(&self.node, &store.handle, command)
                .await
                .map_or_else(Reply::Refused, Reply::Done),
            None => Reply::NoVote,
        }
    }

    async fn serve_client(
        &self,
        mut stream: Stream,
        host: &Host,
        loopback: bool,
        caller: Option<GrantCaller>,
    ) -> io::Result<()> {
        let Some(store) = self.node.store.usable_voter().await else {
            return wire::send(&mut stream, &Reply::NoVote).await;
        };
        let has_leader = store.handle.counters().leader.get() != 0;
        wire::send(&mut stream, &Reply::Open { has_leader }).await?;
        let serve = async {
            match (caller, host.role) {
                (Some(caller), _) => {
                    let connection = GrantConnection {
                        stream,
                        caller,
                        host: host.clone(),
                        hosts: Some(self.node.hosts.subscribe()),
                        store: store.handle,
                        entrance: store.entrance,
                    };
                    self.grant_server.serve(connection).await;
                }
                (None, Role::Member) => store.entrance.serve(stream, loopback).await,
                (None, Role::Worker) => {
                    let guard = Arc::new(Worker::new(host, self.node.hosts.subscribe()));
                    store
                        .entrance
                        .serve_with(stream, loopback, Some(guard))
                        .await;
                }
            }
            Ok(())
        };
        tokio::select! {
            // Cancelling it closes the connection, and the client's host finds another voter.
            served = self.while_listed(host, false, serve) => served,
            () = self.node.store.bypassed() => Ok(()),
        }
    }

    /// Runs `serve` until the host is removed, or begins to leave unless that is allowed.
    async fn while_listed(
        &self,
        host: &Host,
        may_leave: bool,
        serve: impl Future<Output = io::Result<()>>,
    ) -> io::Result<()> {
        let mut hosts = self.node.hosts.subscribe();
        let is_listed =
            |one: &Host| one.id == host.id && one.role == host.role && (may_leave || !one.leaving);
        tokio::select! {
            // Cancelling it closes the connection, which is the purpose.
            served = serve => served,
            // Safe to cancel: it only observes.
            _ = hosts.wait_for(|hosts| !hosts.iter().any(is_listed)) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_callers_connections_leave_room_for_the_others() {
        let open = Connections::default();
        let enter = |caller: &str| open.enter(caller.to_owned(), CONNECTIONS_MAX + 1);
        let many: Vec<_> = std::iter::from_fn(|| enter("a")).collect();
        assert_eq!(many.len(), CONNECTIONS_MAX);
        let other = enter("b");
        assert!(other.is_some() && enter("c").is_none());
        drop((many, other));
        assert!(open.0.lock().is_empty());
    }
}
