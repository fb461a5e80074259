//! Retries idempotent requests, even when the outcome of an attempt is unknown. The underlying connection
//! (`channel.rs`) never retries a write in that case.

use std::future::Future;
use std::sync::Arc;

use store_client::retry::FailureKind;
use store_proto::etcdserverpb::kv_client::KvClient;
use store_proto::etcdserverpb::{RangeRequest, RangeResponse, TxnRequest, TxnResponse};
use tokio::time::{Instant, sleep};
use tonic::{Response, Status};

pub(crate) use crate::channel::backoff;
use crate::connect::{Connection, RESPONSE_BYTES_MAX, connect};
use crate::failure::Failure;
use crate::flags::Globals;

/// How long a request is retried.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Retry {
    /// No retries, for requests that are not idempotent.
    Once,
    /// Until the command timeout.
    Short,
    /// Until the caller cancels.
    Endless,
}

/// The connection of a recipe. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Link {
    globals: Arc<Globals>,
    connection: Connection,
}

impl Link {
    pub(crate) async fn open(globals: &Globals) -> Result<Self, Failure> {
        Ok(Self {
            globals: Arc::new(globals.clone()),
            connection: connect(globals).await?,
        })
    }

    pub(crate) fn globals(&self) -> &Globals {
        &self.globals
    }

    /// Returns the connection and its generation.
    pub(crate) fn connection(&self) -> (Connection, usize) {
        (self.connection.clone(), self.connection.number())
    }

    /// See [`Connection::replace`].
    pub(crate) async fn replace(&self, number: usize) {
        self.connection.replace(number).await;
    }

    /// Sends a request, failing over between members until one responds or the retry limit is reached.
    pub(crate) async fn call<T, F>(
        &self,
        retry: Retry,
        call: impl Fn(Connection) -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let started = Instant::now();
        let limit = self.globals.command_timeout;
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

    pub(crate) async fn range(
        &self,
        retry: Retry,
        request: RangeRequest,
    ) -> Result<RangeResponse, Failure> {
        self.call(retry, |connection| {
            let request = request.clone();
            async move { kv(connection).range(request).await }
        })
        .await
    }

    /// Allow retries only if the transaction's comparisons make a second attempt harmless.
    pub(crate) async fn txn(
        &self,
        retry: Retry,
        request: TxnRequest,
    ) -> Result<TxnResponse, Failure> {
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
