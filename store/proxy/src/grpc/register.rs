//! The proxy registry (`--resolver-prefix`). Each proxy registers under a prefix with a lease and returns all
//! registered proxies as the member list. Keys and values match etcd's proxy, so both can share a registry.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use serde_json::{Value, json};
use store_proto::etcdserverpb::kv_client::KvClient;
use store_proto::etcdserverpb::lease_client::LeaseClient;
use store_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest, Member, PutRequest, RangeRequest,
};
use store_proto::mvccpb::KeyValue;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::IntervalStream;
use tonic::Status;

use super::pool::{Pool, PoolService};

/// Short, because a client's `MemberList` call waits for the request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay between registration attempts, as in etcd.
const PAUSE: Duration = Duration::from_secs(1);
/// Renewals per TTL.
const RENEWALS: u32 = 3;

pub(crate) struct ProxyRegistry {
    pool: Arc<Pool>,
    /// Ends with a slash.
    prefix: String,
    ttl_seconds: u32,
    /// This proxy's URL and host name.
    own: (String, String),
    /// The registration's lease, or 0 if not registered.
    lease: AtomicI64,
}

impl ProxyRegistry {
    pub(crate) fn new(pool: Arc<Pool>, prefix: &str, ttl_seconds: u32, url: &str) -> Self {
        Self {
            pool,
            prefix: format!("{prefix}/"),
            ttl_seconds,
            own: (url.to_owned(), host()),
            lease: AtomicI64::new(0),
        }
    }

    /// Lists the registered proxies. Falls back to this proxy, so the result is never empty.
    pub(crate) async fn members(&self) -> Vec<Member> {
        let mut end = self.prefix.clone().into_bytes();
        if let Some(last) = end.last_mut() {
            *last += 1;
        }
        let request = RangeRequest {
            key: self.prefix.clone().into(),
            range_end: end.into(),
            ..RangeRequest::default()
        };
        let mut client = KvClient::new(PoolService(Arc::clone(&self.pool)));
        // Safe to cancel: it only reads.
        let listed = match tokio::time::timeout(REQUEST_TIMEOUT, client.range(request)).await {
            Ok(Ok(response)) => {
                let pairs = response.into_inner().kvs;
                pairs.iter().filter_map(entry).collect()
            }
            Ok(Err(status)) => {
                tracing::warn!(%status, "failed to list the registered proxies");
                Vec::new()
            }
            Err(_) => Vec::new(),
        };
        match listed.is_empty() {
            true => vec![member(&self.own.0, &self.own.1)],
            false => listed,
        }
    }

    /// Keeps this proxy registered. Never completes.
    pub(crate) async fn keep_registered(&self) {
        loop {
            let Err(status) = self.register_once().await;
            tracing::warn!(%status, "proxy registration failed or was lost; retrying");
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Registers and renews the lease until an error occurs.
    async fn register_once(&self) -> Result<Infallible, Status> {
        let mut leases = LeaseClient::new(PoolService(Arc::clone(&self.pool)));
        let granted = leases.lease_grant(LeaseGrantRequest {
            ttl: self.ttl_seconds.into(),
            id: 0,
        });
        let granted = granted.await?.into_inner();
        self.lease.store(granted.id, Relaxed);
        let (url, host) = &self.own;
        let put = PutRequest {
            key: format!("{}{url}", self.prefix).into(),
            value: encode_entry(url, host),
            lease: granted.id,
            ..PutRequest::default()
        };
        KvClient::new(PoolService(Arc::clone(&self.pool)))
            .put(put)
            .await?;
        tracing::info!(url, prefix = self.prefix, "registered this proxy");
        let seconds = u64::try_from(granted.ttl).unwrap_or(1);
        let period = Duration::from_secs(seconds) / RENEWALS;
        let id = granted.id;
        let renewals = IntervalStream::new(tokio::time::interval(period));
        let renewals = renewals.map(move |_| LeaseKeepAliveRequest { id });
        let mut responses = leases.lease_keep_alive(renewals).await?.into_inner();
        while let Some(response) = responses.message().await? {
            if response.ttl <= 0 {
                return Err(Status::not_found("the lease has expired"));
            }
        }
        Err(Status::unavailable(
            "the member closed the keep-alive stream",
        ))
    }

    /// Deregisters by revoking the lease.
    pub(crate) async fn deregister(&self) {
        let id = self.lease.swap(0, Relaxed);
        if id != 0 {
            let mut leases = LeaseClient::new(PoolService(Arc::clone(&self.pool)));
            let revoked = leases.lease_revoke(LeaseRevokeRequest { id });
            // If this fails, the lease expires after its TTL.
            let _ = tokio::time::timeout(REQUEST_TIMEOUT, revoked).await;
        }
    }
}

/// The name of this host.
pub(crate) fn host() -> String {
    let system = rustix::system::uname();
    system.nodename().to_string_lossy().into_owned()
}

/// Represents a proxy as a cluster member.
pub(crate) fn member(url: &str, name: &str) -> Member {
    Member {
        name: name.to_owned(),
        client_ur_ls: vec![url.to_owned()],
        ..Member::default()
    }
}

/// Encodes a registration in the format of etcd's name resolver.
fn encode_entry(url: &str, host: &str) -> Bytes {
    let metadata = json!({ "name": host }).to_string();
    let entry = json!({ "Op": 0, "Addr": url, "Metadata": metadata });
    entry.to_string().into()
}

/// Decodes a registration. Returns `None` for other values.
fn entry(pair: &KeyValue) -> Option<Member> {
    let entry: Value = serde_json::from_slice(&pair.value).ok()?;
    let metadata: Value = serde_json::from_str(entry["Metadata"].as_str()?).ok()?;
    let name = metadata["name"].as_str().unwrap_or_default();
    Some(member(entry["Addr"].as_str()?, name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_have_etcd_s_format_and_round_trip() {
        let value = encode_entry("10.0.0.5:23790", "h");
        assert_eq!(
            value,
            r#"{"Op":0,"Addr":"10.0.0.5:23790","Metadata":"{\"name\":\"h\"}"}"#
        );
        let pair = |value: Bytes| KeyValue {
            value,
            ..KeyValue::default()
        };
        assert_eq!(entry(&pair(value)), Some(member("10.0.0.5:23790", "h")));
        for other in ["", "x", "{}", r#"{"Addr":"a:1","Metadata":null}"#] {
            assert_eq!(entry(&pair(other.into())), None, "{other}");
        }
    }
}
