//! `make-mirror`: mirrors a key range to another store. Copies the existing keys, then every change, with one
//! transaction per revision where it fits. A broken watch resumes where it stopped. `mirror/leases.rs` carries the leases over.

mod leases;

use std::collections::VecDeque;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;
use std::time::Duration;

use agent::shutdown::Shutdown;
use bytes::Bytes;
use clap::{ArgAction, Args};
use futures::future::OptionFuture;
use store_client::link::Link;
use store_proto::etcdserverpb::kv_client::KvClient;
use store_proto::etcdserverpb::request_op::Request;
use store_proto::etcdserverpb::watch_request::RequestUnion;
use store_proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest,
    WatchRequest, WatchResponse,
};
use store_proto::mvccpb::KeyValue;
use store_proto::mvccpb::event::EventType;
use store_proto::range::prefix_end;
use syntax::flags::integer;
use tokio_stream::StreamExt as _;

use self::leases::Leases;
use super::{bytes, with_timeout};
use crate::connect::{Connection, RESPONSE_BYTES_MAX, connect};
use crate::failure::Failure;
use crate::flags::{Globals, go_bool};

/// How often the number of keys that were copied is printed.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);
/// Keys per range request: manageable even with the largest values that etcd accepts.
const PAGE_KEYS: i64 = 1000;
/// Payload of one transaction: etcd accepts 1.5 MiB, including the encoding overhead.
const TXN_BYTES_MAX: usize = 1 << 20;
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// `make-mirror DESTINATION`
#[derive(Debug, Args)]
pub(crate) struct MakeMirror {
    args: Vec<String>,
    /// Mirror only keys with this prefix
    #[arg(long, default_value = "")]
    prefix: OsString,
    /// Skip the initial copy and mirror changes starting at this revision
    #[arg(long, default_value_t = 0, value_parser = integer)]
    rev: i64,
    /// Maximum number of operations per transaction
    #[arg(long, default_value_t = 128)]
    max_txn_ops: usize,
    /// Replace --prefix with this prefix in the destination
    #[arg(long, default_value = "")]
    dest_prefix: OsString,
    /// Strip the prefix in the destination
    #[arg(long)]
    no_dest_prefix: bool,
    /// Certificate authorities to trust at the destination (PEM)
    #[arg(long, value_name = "FILE")]
    dest_cacert: Option<PathBuf>,
    /// Client certificate for the destination (PEM)
    #[arg(long, value_name = "FILE")]
    dest_cert: Option<PathBuf>,
    /// Private key for --dest-cert (PEM)
    #[arg(long, value_name = "FILE")]
    dest_key: Option<PathBuf>,
    /// Connect without TLS if the destination has no scheme
    #[arg(long, value_name = "BOOL", default_value = "true", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = go_bool, action = ArgAction::Set)]
    dest_insecure_transport: bool,
    /// User at the destination, as `name` or `name:password`
    #[arg(long)]
    dest_user: Option<String>,
    /// Password for --dest-user
    #[arg(long)]
    dest_password: Option<String>,
}

impl MakeMirror {
    pub(super) async fn run(self, globals: &Globals) -> Result<(), Failure> {
        let [destination] = self.args.as_slice() else {
            return Err(Failure::bad_arguments(
                "make-mirror takes one destination argument",
            ));
        };
        if self.no_dest_prefix && !self.dest_prefix.is_empty() {
            return Err(Failure::bad_arguments(
                "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one",
            ));
        }
        let mut dest_flags = globals.clone();
        dest_flags.endpoints = vec![destination.clone()];
        dest_flags.connection.cacert.clone_from(&self.dest_cacert);
        dest_flags.connection.cert.clone_from(&self.dest_cert);
        dest_flags.connection.key.clone_from(&self.dest_key);
        dest_flags.insecure_transport = self.dest_insecure_transport;
        dest_flags.connection.user.clone_from(&self.dest_user);
        dest_flags
            .connection
            .password
            .clone_from(&self.dest_password);
        dest_flags.connection.password_file = None;
        dest_flags.validate()?;
        dest_flags.ask_password()?;
        agent::output::never_wait();
        let destination = connect(&dest_flags).await?;
        let mut shutdown = Shutdown::listen().map_err(|failure| Failure::error(failure.message))?;
        let mut copying = Copier {
            destination: KvClient::new(destination.clone()),
            dest_link: Link::new(destination).await?,
            leases: None,
            has_lost_keys: false,
            has_first_copy: false,
            dest_flags: &dest_flags,
            source_flags: globals,
            source: None,
            has_failed: false,
            mirror: &self,
            copied: 0,
        };
        // Safe to cancel: what was copied stays copied.
        tokio::select! {
            ended = copying.run() => return ended,
            () = shutdown.requested() => {}
        }
        if copying.has_first_copy {
            Ok(())
        } else {
            Err(Failure::error(
                "interrupted before all existing keys were copied",
            ))
        }
    }

    /// The key and range end of the mirrored range.
    fn range(&self) -> (Bytes, Bytes) {
        if self.prefix.is_empty() {
            (Bytes::from_static(b"\0"), Bytes::from_static(b"\0"))
        } else {
            let prefix = bytes(&self.prefix);
            let end = prefix_end(&prefix);
            (prefix, end)
        }
    }

    /// Maps a source key to its destination key.
    fn dest_key_for(&self, key: &Bytes) -> Bytes {
        let prefix = self.prefix.as_bytes();
        if !self.no_dest_prefix && (self.dest_prefix.is_empty() || !key.starts_with(prefix)) {
            return key.clone();
        }
        let rest = key.strip_prefix(prefix).unwrap_or(key);
        let first = if self.no_dest_prefix {
            b""
        } else {
            self.dest_prefix.as_bytes()
        };
        Bytes::from([first, rest].concat())
    }
}

struct Copier<'a> {
    mirror: &'a MakeMirror,
    source_flags: &'a Globals,
    /// Kept across failures, because a new connection would start at the first endpoint again.
    source: Option<Connection>,
    /// The last attempt failed. A frozen member still accepts connections, so the next attempt must leave it.
    has_failed: bool,
    dest_flags: &'a Globals,
    destination: KvClient<Connection>,
    dest_link: Link,
    /// `None` until the source is connected.
    leases: Option<Leases>,
    /// A lease has ended only in the destination, and its keys have not been copied again.
    has_lost_keys: bool,
    has_first_copy: bool,
    copied: u64,
}

impl Copier<'_> {
    async fn run(&mut self) -> Result<(), Failure> {
        // `--rev` is inclusive.
        let mut seen = self.mirror.rev.saturating_sub(1).max(0);
        while seen == 0 {
            match self.copy_existing(|_| true).await {
                Ok(revision) => seen = revision,
                Err(failure) if !failure.is_transient() => return Err(failure),
                Err(_) => self.back_off().await,
            }
        }
        self.has_first_copy = true;
        let mut report_timer = tokio::time::interval(REPORT_INTERVAL);
        report_timer.tick().await;
        loop {
            let failure = self.copy_changes(&mut seen, &mut report_timer).await;
            if !failure.is_transient() {
                return Err(failure);
            }
            self.back_off().await;
        }
    }

    async fn source(&mut self) -> Result<Connection, Failure> {
        if let Some(source) = &self.source {
            if std::mem::take(&mut self.has_failed) {
                source.recover(source.number()).await?;
            } else {
                // The token may have expired during the initial copy.
                source.log_in().await?;
            }
            return Ok(source.clone());
        }
        let source = connect(self.source_flags).await?;
        let keeps_names =
            self.mirror.dest_key_for(&bytes(&self.mirror.prefix)) == self.mirror.prefix.as_bytes();
        let link = Link::new(source.clone()).await?;
        self.leases = Some(Leases::new(link, self.dest_link.clone(), keeps_names));
        Ok(self.source.insert(source).clone())
    }

    async fn back_off(&mut self) {
        self.has_failed = self.source.is_some();
        tokio::time::sleep(RETRY_DELAY).await;
    }

    /// Copies the wanted keys as of one revision, and returns that revision.
    async fn copy_existing(&mut self, is_wanted: fn(&KeyValue) -> bool) -> Result<i64, Failure> {
        let (key, range_end) = self.mirror.range();
        let mut request = RangeRequest {
            key,
            range_end,
            limit: PAGE_KEYS,
            ..RangeRequest::default()
        };
        let mut source = KvClient::new(self.source().await?)
            .max_decoding_message_size(self.source_flags.response_bytes_max());
        loop {
            let page = with_timeout(self.source_flags, source.range(request.clone())).await?;
            if request.revision == 0 {
                request.revision = page.header.unwrap_or_default().revision;
            }
            if let Some(last) = page.kvs.last() {
                request.key = Bytes::from([&last.key[..], b"\0"].concat());
            }
            let mut writes = Vec::new();
            for kv in page.kvs.into_iter().filter(is_wanted) {
                writes.extend(self.put(kv).await?);
            }
            self.write(writes).await?;
            if !page.more {
                return Ok(request.revision);
            }
        }
    }

    /// Copies the changes after `seen` until an error occurs, and returns the error.
    async fn copy_changes(
        &mut self,
        seen: &mut i64,
        report_timer: &mut tokio::time::Interval,
    ) -> Failure {
        let mut responses = match self.watch(*seen + 1).await {
            Ok(responses) => responses,
            Err(failure) => return failure,
        };
        loop {
            if self.has_lost_keys {
                if let Err(failure) = self.copy_existing(|kv| kv.lease != 0).await {
                    return failure;
                }
                self.has_lost_keys = false;
            }
            // All are safe to cancel.
            let response = tokio::select! {
                response = responses.message() => response,
                Some(()) = OptionFuture::from(self.leases.as_mut().map(Leases::lost)) => {
                    self.has_lost_keys = true;
                    continue;
                }
                _ = report_timer.tick() => {
                    println!("{}", self.copied);
                    continue;
                }
            };
            let response = match response {
                Ok(Some(response)) => response,
                Ok(None) => return Failure::transient("the source ended the stream"),
                Err(status) => return Failure::transient(status.message()),
            };
            if response.canceled {
                return Failure::error(super::watch::reason(&response));
            }
            if let Err(failure) = self.copy_events(response, seen).await {
                return failure;
            }
        }
    }

    async fn watch(&mut self, revision: i64) -> Result<tonic::Streaming<WatchResponse>, Failure> {
        let (key, range_end) = self.mirror.range();
        let create = WatchCreateRequest {
            key,
            range_end,
            start_revision: revision,
            ..WatchCreateRequest::default()
        };
        let create = WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(create)),
        };
        let connection = self.source().await.map_err(Failure::into_transient)?;
        let requests = tokio_stream::once(create).chain(tokio_stream::pending());
        let responses = connection.watch(requests, RESPONSE_BYTES_MAX).await;
        responses.map_err(|status| Failure::transient(status.message()))
    }

    /// Writes the events of a watch response, one revision at a time.
    async fn copy_events(
        &mut self,
        response: WatchResponse,
        seen: &mut i64,
    ) -> Result<(), Failure> {
        let mut writes = Vec::new();
        // `seen` advances only after a write, so a new watch redelivers unwritten events.
        let mut last_revision = *seen;
        for event in response.events {
            let deleted = event.r#type() == EventType::Delete;
            let kv = event.kv.unwrap_or_default();
            if kv.mod_revision > last_revision && !writes.is_empty() {
                self.write(std::mem::take(&mut writes)).await?;
                *seen = last_revision;
            }
            last_revision = kv.mod_revision;
            if deleted {
                writes.push(Request::RequestDeleteRange(DeleteRangeRequest {
                    key: self.mirror.dest_key_for(&kv.key),
                    ..DeleteRangeRequest::default()
                }));
            } else {
                writes.extend(self.put(kv).await?);
            }
        }
        self.write(writes).await?;
        *seen = last_revision;
        Ok(())
    }

    /// `None` for a key whose lease has ended.
    async fn put(&mut self, kv: KeyValue) -> Result<Option<Request>, Failure> {
        let leases = self.leases.as_mut().expect("the key comes from the source");
        let lease = Box::pin(leases.copy_of(kv.lease)).await?;
        Ok(lease.map(|lease| {
            Request::RequestPut(PutRequest {
                key: self.mirror.dest_key_for(&kv.key),
                value: kv.value,
                lease,
                ..PutRequest::default()
            })
        }))
    }

    /// Sends the writes in as few transactions as possible.
    async fn write(&mut self, writes: Vec<Request>) -> Result<(), Failure> {
        let mut left = VecDeque::from(writes);
        while !left.is_empty() {
            let mut bytes = 0;
            let fits = left
                .iter()
                .take(self.mirror.max_txn_ops.max(1))
                .take_while(|write| {
                    bytes += size(write);
                    bytes <= TXN_BYTES_MAX
                });
            // An oversized write is sent alone; the destination decides whether to reject it.
            let count = fits.count().max(1);
            let success = left.drain(..count).map(|request| RequestOp {
                request: Some(request),
            });
            let txn = TxnRequest {
                success: success.collect(),
                ..TxnRequest::default()
            };
            let mut lacks_lease = false;
            let call = async {
                let result = self.destination.txn(txn).await;
                result.inspect_err(|status| lacks_lease = status.code() == tonic::Code::NotFound)
            };
            if let Err(failure) = with_timeout(self.dest_flags, call).await {
                if let Some(leases) = self.leases.as_mut().filter(|_| lacks_lease) {
                    leases.forget();
                    self.has_lost_keys = true;
                    return Err(failure.into_transient());
                }
                return Err(failure);
            }
            self.copied += count as u64;
        }
        Ok(())
    }
}

fn size(write: &Request) -> usize {
    match write {
        Request::RequestPut(put) => put.key.len() + put.value.len(),
        Request::RequestDeleteRange(delete) => delete.key.len(),
        Request::RequestRange(_) | Request::RequestTxn(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        mirror: MakeMirror,
    }

    #[test]
    fn keys_are_renamed_as_asked() {
        for (flags, key, wanted) in [
            ("", "/a/k", "/a/k"),
            ("--prefix=/a", "/a/k", "/a/k"),
            ("--prefix=/a --dest-prefix=/b", "/a/a/k", "/b/a/k"),
            ("--prefix=/a --no-dest-prefix", "/a/k", "/k"),
            ("--dest-prefix=/b", "k", "/bk"),
        ] {
            let args = format!("x dest {flags}");
            let line = Line::try_parse_from(args.split_whitespace()).unwrap();
            let renamed = line.mirror.dest_key_for(&Bytes::from(key));
            assert_eq!(renamed, wanted, "{flags} {key}");
        }
    }
}
