//! The links that other hosts open. The receiver decides: it knows each caller by its key, delivers only for members, and
//! ends a host's streams when the host leaves the table.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::task::Poll;

use catalog::fleet::Role;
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

use crate::budget::Budget;
use crate::instances::{BUSY, Instances};
use crate::limits::{
    DIAL_TIMEOUT, HANDSHAKES_MAX, LINK_SILENCE_TICKS_MAX, LINKS_PER_HOST_MAX, STREAMS_PER_LINK_MAX,
};
use crate::pipe::Pipe;
use crate::wire::{self, Chunk, HEARTBEAT, Pulse, Wire, configured};

/// Twice what a caller opens, since it may count a stream as closed before this end does.
const STREAMS_MAX: u32 = 2 * STREAMS_PER_LINK_MAX as u32;

type Call = (Request<RecvStream>, SendResponse<Chunk>);

pub(crate) struct Receiver {
    identity: Rc<Identity>,
    instances: Rc<Instances>,
    budget: Rc<Budget>,
    hosts: watch::Receiver<Hosts>,
    /// Handshakes by address, all handshakes under the empty name, and links by host.
    counts: RefCell<BTreeMap<String, usize>>,
    pub(crate) is_retiring: Cell<bool>,
}

/// One entry of [`Receiver::counts`].
struct Counted<'a>(&'a Receiver, String);

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        let mut counts = self.0.counts.borrow_mut();
        if let Some(count) = counts.remove(&self.1).filter(|count| *count > 1) {
            counts.insert(std::mem::take(&mut self.1), count - 1);
        }
    }
}

impl Receiver {
    pub(crate) fn new(
        identity: Rc<Identity>,
        instances: Rc<Instances>,
        budget: Rc<Budget>,
        hosts: watch::Receiver<Hosts>,
    ) -> Self {
        Self {
            identity,
            instances,
            budget,
            hosts,
            counts: RefCell::default(),
            is_retiring: Cell::default(),
        }
    }

    pub(crate) fn has_links(&self) -> bool {
        !self.counts.borrow().is_empty()
    }

    /// Serves a connection to the fleet's port.
    pub(crate) async fn serve(self: Rc<Self>, socket: TcpStream) -> io::Result<()> {
        let address = socket.peer_addr()?.ip().to_canonical();
        let handshake = (
            self.count(address.to_string(), HANDSHAKES_MAX.0)?,
            self.count(String::new(), HANDSHAKES_MAX.1)?,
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
        let _link = self.count(id.clone(), LINKS_PER_HOST_MAX)?;
        drop(handshake);
        let mut hosts = self.hosts.clone();
        tokio::select! {
            // Cancelling it resets the streams, which is the purpose.
            served = self.serve_link(wire, &caller) => served?,
            // Safe to cancel: it only observes.
            _ = hosts.wait_for(|hosts| find(hosts).as_ref() != Some(&caller)) => {}
        }
        drop(file);
        Ok(())
    }

    fn count(&self, name: String, count_max: usize) -> io::Result<Counted<'_>> {
        let mut counts = self.counts.borrow_mut();
        let count = counts.entry(name.clone()).or_default();
        if *count >= count_max {
            return Err(io::ErrorKind::ResourceBusy.into());
        }
        *count += 1;
        Ok(Counted(self, name))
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

    async fn serve_link(self: &Rc<Self>, wire: Wire, caller: &(String, Role)) -> io::Result<()> {
        let mut builder = configured!(h2::server::Builder::new());
        let handshake = builder
            .max_concurrent_streams(STREAMS_MAX)
            .handshake(wire.clone());
        let mut connection = timeout(DIAL_TIMEOUT, handshake)
            .await?
            .map_err(io::Error::other)?;
        let (mut pulse, mut streams) = (Pulse::new(wire.clone()), JoinSet::new());
        loop {
            tokio::select! {
                // All arms are safe to cancel.
                call = accept(&mut connection, &wire) => match call {
                    Some((request, mut respond)) if authority(&request) == Some(HEARTBEAT) => {
                        let send = respond.send_response(Response::new(()), false);
                        pulse.stream = send.ok().map(|send| (send, request.into_body()));
                    }
                    Some(call) if caller.1 == Role::Member => drop(streams.spawn_local(Rc::clone(self).deliver(call))),
                    Some((_, respond)) => {
                        self.budget.warn(format!("the relay refused a connection from {}, which is a worker", caller.0));
                        refuse(respond, StatusCode::FORBIDDEN);
                    }
                    None => break,
                },
                silent_ticks = pulse.tick(self.is_retiring.get()) => {
                    pulse.is_other_retiring();
                    while streams.try_join_next().is_some() {}
                    if silent_ticks >= LINK_SILENCE_TICKS_MAX {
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

/// `None` when the link has ended.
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
