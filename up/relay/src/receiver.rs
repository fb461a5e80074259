//! The peer connections that other hosts open. The receiver decides: it knows each caller by its key, delivers for a worker only
//! what a grant gives it, and ends a host's streams when the host or its grant leaves the table.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::task::Poll;

use catalog::fleet::Role;
use catalog::relay::services::Services;
use catalog::relay::{GREETING, Hosts};
use certs::identity::Identity;
use h2::RecvStream;
use h2::server::{Connection, SendResponse};
use http::{Method, Request, Response, StatusCode};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::budget::{Budget, Tally};
use crate::instances::{BUSY, Instances};
use crate::limits::{
    ADMISSION_WAIT, CONNECTIONS_PER_HOST_MAX, DIAL_TIMEOUT, HANDSHAKES_MAX, SILENCE_TICKS_MAX,
    STREAMS_PER_CONNECTION_MAX,
};
use crate::pipe::Pipe;
use crate::wire::{self, Chunk, HEARTBEAT, Heartbeat, Stage, Wire, configured};

/// Twice what a caller opens, since it may count a stream as closed before this end does.
const STREAMS_MAX: u32 = 2 * STREAMS_PER_CONNECTION_MAX as u32;

type Call = (Request<RecvStream>, SendResponse<Chunk>);

pub(crate) struct Receiver {
    identity: Rc<Identity>,
    instances: Rc<Instances>,
    budget: Rc<Budget>,
    hosts: watch::Receiver<Hosts>,
    /// Handshakes by address, all handshakes under the empty name, and peer connections by host.
    counts: Tally,
    /// The streams of each worker.
    streams: Tally,
    services: watch::Receiver<Services>,
    pub(crate) stage: Cell<Stage>,
}

impl Receiver {
    pub(crate) fn new(
        identity: Rc<Identity>,
        instances: Rc<Instances>,
        budget: Rc<Budget>,
        hosts: watch::Receiver<Hosts>,
        services: watch::Receiver<Services>,
    ) -> Self {
        Self {
            identity,
            instances,
            budget,
            hosts,
            counts: Tally::default(),
            streams: Tally::default(),
            services,
            stage: Cell::default(),
        }
    }

    pub(crate) fn has_connections(&self) -> bool {
        !self.counts.0.borrow().is_empty()
    }

    /// Serves a connection to the fleet's port.
    pub(crate) async fn serve(self: Rc<Self>, socket: TcpStream) -> io::Result<()> {
        let address = socket.peer_addr()?.ip().to_canonical();
        let handshake = (
            self.counts.count(address.to_string(), HANDSHAKES_MAX.0)?,
            self.counts.count(String::new(), HANDSHAKES_MAX.1)?,
        );
        let file = self.budget.fixture().ok_or(io::ErrorKind::ResourceBusy)?;
        let (id, wire) = timeout(DIAL_TIMEOUT, Box::pin(self.identify(socket))).await??;
        let find = |hosts: &Hosts| {
            let found = hosts.others.iter().find(|(_, peer)| peer.id == id);
            found.map(|(name, peer)| (name.clone(), peer.role))
        };
        let Some(caller) = find(&self.hosts.borrow()) else {
            self.budget.warn(format!(
                "the relay refused a caller at {address}, whose key is not that of a host in the fleet"
            ));
            return Ok(());
        };
        let _connection = self.counts.count(id.clone(), CONNECTIONS_PER_HOST_MAX)?;
        drop(handshake);
        let mut hosts = self.hosts.clone();
        tokio::select! {
            // Cancelling it resets the streams, which is the purpose.
            served = self.serve_connection(wire, &caller) => served?,
            // Safe to cancel: it only observes.
            _ = hosts.wait_for(|hosts| find(hosts).as_ref() != Some(&caller)) => {}
        }
        drop(file);
        Ok(())
    }

    async fn identify(&self, mut socket: TcpStream) -> io::Result<(String, Wire)> {
        let mut greeting = [0; GREETING.len()];
        socket.read_exact(&mut greeting).await?;
        if greeting != *GREETING {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let (tls, caller) = self.identity.answer(wire::buffered(socket)).await?;
        Ok((caller.id, Wire::new(tls)))
    }

    async fn serve_connection(
        self: &Rc<Self>,
        wire: Wire,
        caller: &(String, Role),
    ) -> io::Result<()> {
        let mut builder = configured!(h2::server::Builder::new());
        let handshake = builder
            .max_concurrent_streams(STREAMS_MAX)
            .handshake(wire.clone());
        let mut connection = timeout(DIAL_TIMEOUT, handshake)
            .await?
            .map_err(io::Error::other)?;
        let (mut heartbeat, mut streams) = (Heartbeat::new(wire.clone()), JoinSet::new());
        loop {
            tokio::select! {
                // All arms are safe to cancel.
                call = accept(&mut connection, &wire) => match call {
                    Some((request, mut respond)) if authority(&request) == Some(HEARTBEAT) => {
                        let send = respond.send_response(Response::new(()), false);
                        heartbeat.stream = send.ok().map(|send| (send, request.into_body()));
                    }
                    Some(call) if caller.1 == Role::Member => drop(streams.spawn_local(Rc::clone(self).deliver(call))),
                    Some(call) => drop(streams.spawn_local(Rc::clone(self).deliver_granted(call, caller.0.clone()))),
                    None => break,
                },
                silent_ticks = heartbeat.tick(self.stage.get()) => {
                    heartbeat.receive();
                    while streams.try_join_next().is_some() {}
                    if silent_ticks >= SILENCE_TICKS_MAX {
                        return Err(io::ErrorKind::TimedOut.into());
                    }
                }
            }
        }
        drop(connection);
        wire.close().await;
        // A stream that has received all of its data may still be writing it.
        while streams.join_next().await.is_some() {}
        Ok(())
    }

    async fn deliver_granted(self: Rc<Self>, (request, respond): Call, worker: String) {
        let Ok(_stream) = self
            .streams
            .count(worker.clone(), self.budget.grant_connections_max())
        else {
            return refuse(respond, BUSY);
        };
        let (mut table, instance) = (
            self.services.clone(),
            authority(&request).unwrap_or_default(),
        );
        let is_admitted = |table: &Services| table.admitting(&worker, instance).next().is_some();
        drop(timeout(ADMISSION_WAIT, table.wait_for(is_admitted)).await);
        let services = Vec::from_iter(table.borrow().admitting(&worker, instance).cloned());
        if services.is_empty() {
            self.budget.warn(format!("the relay refused a connection from {worker}, which is a worker without a grant for that service"));
            return refuse(respond, StatusCode::FORBIDDEN);
        }
        let is_revoked = |table: &Services| {
            let mut callers = services
                .iter()
                .filter_map(|service| table.callers.get(service));
            !callers.any(|one| one.hosts.contains(&worker))
        };
        tokio::select! {
            // Cancelling it resets both ends, which is the purpose.
            () = Rc::clone(&self).deliver((request, respond)) => {}
            _ = table.wait_for(is_revoked) => {}
        }
    }

    async fn deliver(self: Rc<Self>, (request, mut respond): Call) {
        let (Some(instance), Some(_file)) = (authority(&request), self.budget.connection()) else {
            return refuse(respond, BUSY);
        };
        let socket = match Box::pin(self.instances.connect(instance)).await {
            Ok(socket) => socket,
            Err(status) => return refuse(respond, status),
        };
        if let Ok(send) = respond.send_response(Response::new(()), false) {
            let stream = (send, request.into_body());
            drop(respond);
            Pipe::new(socket, stream, self.budget.share()).run().await;
        }
    }
}

/// `None` when the peer connection has ended.
async fn accept(connection: &mut Connection<Wire, Chunk>, wire: &Wire) -> Option<Call> {
    poll_fn(|cx| {
        let call = connection.poll_accept(cx).map(|call| call?.ok());
        match wire.poll_send(cx) {
            Poll::Ready(Err(_)) => Poll::Ready(None),
            _ => call,
        }
    })
    .await
}

fn authority(request: &Request<RecvStream>) -> Option<&str> {
    let authority = request.uri().authority()?.as_str();
    (request.method() == Method::CONNECT).then_some(authority)
}

fn refuse(mut respond: SendResponse<Chunk>, status: StatusCode) {
    let mut response = Response::new(());
    *response.status_mut() = status;
    // Fails only if the caller has given up.
    let _ = respond.send_response(response, true);
}
