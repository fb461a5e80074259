//! Retries idempotent requests, even when the outcome of an attempt is unknown. The underlying connection
//! (`channel.rs`) never retries a write in that case.

use std::sync::Arc;

use etcd_client::{Channel, Client, ConnectOptions};
use store_proto::etcdserverpb::kv_client::KvClient;
use store_proto::etcdserverpb::{RangeRequest, RangeResponse, TxnRequest, TxnResponse};
use tokio::time::{Instant, sleep};
use tonic::{Response, Status};
use tower::util::BoxCloneSyncService;

use crate::channel::{Connection, RESPONSE_BYTES_MAX, backoff};
use crate::connect::Options;
use crate::error::Error;
use crate::retry::FailureKind;

/// How long a request is retried.
#[derive(Clone, Copy, Debug)]
pub enum Retry {
    /// No retries, for requests that are not idempotent.
    Once,
    /// Until the request timeout.
    Short,
    /// Until the caller cancels.
    Endless,
}

/// A connection that outlives the loss of a member. Clones share it.
#[derive(Clone)]
pub struct Link {
    connection: Connection,
    /// Shared, because it takes several kilobytes.
    client: Arc<Client>,
}

impl Link {
    pub async fn new(connection: Connection) -> Result<Self, Error> {
        let channel = Channel::Custom(BoxCloneSyncService::new(connection.clone()));
        // A partitioned member must fail a watch instead of staying silent. The connection adds the credentials.
        let options = ConnectOptions::new().with_require_leader(true);
        let client = Arc::new(Client::from_channel(channel, Some(options)).await?);
        Ok(Self { connection, client })
    }

    /// `etcd-client`'s interface to this connection.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Like [`Link::client`], for reads that a member without a leader may answer.
    pub async fn client_of_any_member(&self) -> Result<Client, Error> {
        Ok(Client::from_channel(
            Channel::Custom(BoxCloneSyncService::new(self.connection.clone())),
            None,
        )
        .await?)
    }

    pub fn options(&self) -> &Options {
        self.connection.options()
    }

    /// Returns the connection and its generation.
    pub fn connection(&self) -> (Connection, usize) {
        (self.connection.clone(), self.connection.number())
    }

    /// See [`Connection::replace`].
    pub async fn replace(&self, number: usize) {
        self.connection.replace(number).await;
    }

    /// Sends a request, failing over between members until one responds or the retry limit is reached.
    pub async fn call<T, F>(&self, retry: Retry, call: impl Fn(Connection) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let started = Instant::now();
        let limit = self.options().request_timeout;
        let mut backoff = backoff();
        loop {
            let (connection, number) = self.connection();
            // The connection has already made the retries that are safe for any request.
            let status = match call(connection).await {
                Ok(response) => return Ok(response.into_inner()),
                Err(status) => status,
            };
            let is_transient = FailureKind::from_status(&status).may_resume();
            match retry {
                Retry::Once => return Err(status.into()),
                _ if !is_transient => return Err(status.into()),
                Retry::Short if started.elapsed() >= limit => return Err(status.into()),
                Retry::Short | Retry::Endless => {}
            }
            sleep(backoff.delay()).await;
            self.replace(number).await;
        }
    }

    pub async fn range(&self, retry: Retry, request: RangeRequest) -> Result<RangeResponse, Error> {
        self.call(retry, |connection| {
            let request = request.clone();
            async move { kv(connection).range(request).await }
        })
        .await
    }

    /// Allow retries only if the transaction's comparisons make a second attempt harmless.
    pub async fn txn(&self, retry: Retry, request: TxnRequest) -> Result<TxnResponse, Error> {
        self.call(retry, |connection| {
            let request = request.clone();
            async move { kv(connection).txn(request).await }
        })
        .await
    }
}

fn kv(connection: Connection) -> KvClient<Connection> {
    KvClient::new(connection).max_decoding_message_size(RESPONSE_BYTES_MAX)
}
