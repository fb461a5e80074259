//! Connects to the store on another host from the files of the data folder alone, for a host whose own parts do not run.
//! It writes nothing, so a slow disk does not delay it. `client_port.rs` does the same for a running host.

use std::net::Ipv4Addr;

use agent::Failure;
use catalog::fleet::Host;
use certs::identity::Identity;
use futures::StreamExt as _;
use tokio::time::timeout;
use transport::Stream;

use crate::folder::{Folder, State};
use crate::message::{GrantCaller, Hello, Reply, Request};
use crate::wire;

/// A majority of five voters still answers if two hosts are silent.
const CALLS_AT_ONCE: usize = 3;

pub struct VoterCall {
    identity: Identity,
    pub state: State,
}

impl VoterCall {
    /// `None` outside a fleet.
    pub fn new(folder: &Folder) -> Result<Option<Self>, Failure> {
        let Some(state) = folder.state()? else {
            return Ok(None);
        };
        let identity = folder.identity()?;
        Ok(Some(Self { identity, state }))
    }

    /// A client's connection with the rights of this host, or of one of its grants. `None` if no other voter has a leader.
    pub async fn open(&self, grant: Option<String>) -> Option<Stream> {
        let request = grant.map_or(Request::Store { loopback: false }, |grant| {
            let addresses = Vec::new();
            Request::Grant(GrantCaller { grant, addresses })
        });
        // It announces no address, because the saved one may be out of date.
        let (state, nowhere) = (&self.state, (Ipv4Addr::UNSPECIFIED, 0).into());
        let hello = Hello::new(&state.fleet, state.table.version, nowhere, request);
        let others = (state.table.members()).filter(|host| host.id != self.identity.id);
        let mut calls = futures::stream::iter(others)
            .map(|host| self.call(host, &hello))
            .buffer_unordered(CALLS_AT_ONCE)
            .filter_map(std::future::ready);
        calls.next().await
    }

    async fn call(&self, host: &Host, hello: &Hello) -> Option<Stream> {
        let connected = wire::connect(&self.identity, &host.id, host.socket()).await;
        let mut stream = connected.ok()?;
        let reply = hello.ask(&mut stream, wire::OTHER_BYTES_MAX);
        let reply = timeout(wire::CONNECT_TIMEOUT, reply).await;
        matches!(reply, Ok(Ok(Reply::Open { has_leader: true }))).then_some(stream)
    }
}
