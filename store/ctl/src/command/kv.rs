//! Keys: `get`, `put`, `del` and `compaction`.
//! `txn.rs` reuses their flags and request builders.

use std::ffi::OsString;
use std::io::IsTerminal as _;
use std::os::unix::ffi::OsStrExt as _;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use store_proto::etcdserverpb::kv_client::KvClient;
use store_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use store_proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, PutRequest, RangeRequest, RangeResponse,
};
use store_proto::range::prefix_end;
use syntax::flags::integer;
use tonic::Code;

use super::{bad_number, bytes, lease_id, with_timeout};
use crate::connect::{Connection, connect};
use crate::failure::Failure;
use crate::flags::Globals;
use crate::format::{CommandOutput, Format, Printer, RangeStyle, quoted};

pub(super) async fn client(globals: &Globals) -> Result<KvClient<Connection>, Failure> {
    let client = KvClient::new(connect(globals).await?);
    Ok(client.max_decoding_message_size(globals.response_bytes_max()))
}

/// `get KEY [END]`
#[derive(Debug, Args)]
pub(crate) struct Get {
    args: Vec<OsString>,
    /// Linearizable (l) or serializable (s)
    #[arg(long, default_value = "l")]
    consistency: String,
    /// Sort order: ASCEND or DESCEND
    #[arg(long, default_value = "")]
    order: String,
    /// Sort target: CREATE, KEY, MODIFY, VALUE or VERSION
    #[arg(long, default_value = "")]
    sort_by: String,
    /// Maximum number of keys
    #[arg(long, default_value_t = 0, value_parser = integer)]
    limit: i64,
    /// Get all keys with the prefix KEY
    #[arg(long)]
    prefix: bool,
    /// Get all keys greater than or equal to KEY
    #[arg(long)]
    from_key: bool,
    /// Read at this revision
    #[arg(long, default_value_t = 0, value_parser = integer)]
    rev: i64,
    /// Get only the keys
    #[arg(long)]
    keys_only: bool,
    /// Get only the count
    #[arg(long)]
    count_only: bool,
    /// Print only the values
    #[arg(long)]
    print_value_only: bool,
    /// Only keys that were created at this revision or later
    #[arg(long, value_name = "REVISION", default_value_t = 0, value_parser = integer)]
    min_create_rev: i64,
    /// Only keys that were created at this revision or earlier
    #[arg(long, value_name = "REVISION", default_value_t = 0, value_parser = integer)]
    max_create_rev: i64,
    /// Only keys that were last changed at this revision or later
    #[arg(long, value_name = "REVISION", default_value_t = 0, value_parser = integer)]
    min_mod_rev: i64,
    /// Only keys that were last changed at this revision or earlier
    #[arg(long, value_name = "REVISION", default_value_t = 0, value_parser = integer)]
    max_mod_rev: i64,
    /// Stream the response in chunks (etcd 3.7 and later); the simple format prints each chunk as it arrives
    #[arg(long)]
    stream: bool,
}

impl Get {
    pub(super) fn request(&self) -> Result<RangeRequest, Failure> {
        if self.args.is_empty() {
            return Err(Failure::bad_arguments(
                "get command needs one argument as key and an optional argument as range_end",
            ));
        }
        let (key, range_end) = range(&self.args, self.prefix, self.from_key)?;
        if self.keys_only && self.count_only {
            return Err(Failure::bad_arguments(
                "`--keys-only` and `--count-only` cannot be set at the same time, choose one",
            ));
        }
        let serializable = match self.consistency.as_str() {
            "l" => false,
            "s" => true,
            other => {
                return Err(Failure::bad_feature(format!(
                    "unknown consistency flag {other:?}"
                )));
            }
        };
        let order = match self.order.to_ascii_uppercase().as_str() {
            "" => SortOrder::None,
            "ASCEND" => SortOrder::Ascend,
            "DESCEND" => SortOrder::Descend,
            _ => {
                return Err(Failure::bad_feature(format!(
                    "bad sort order {}",
                    self.order
                )));
            }
        };
        let target = match self.sort_by.to_ascii_uppercase().as_str() {
            "" | "KEY" => SortTarget::Key,
            "CREATE" => SortTarget::Create,
            "MODIFY" => SortTarget::Mod,
            "VALUE" => SortTarget::Value,
            "VERSION" => SortTarget::Version,
            _ => {
                return Err(Failure::bad_feature(format!(
                    "bad sort target {}",
                    self.sort_by
                )));
            }
        };
        for (name, min, max) in [
            ("Create", self.min_create_rev, self.max_create_rev),
            ("Mod", self.min_mod_rev, self.max_mod_rev),
        ] {
            if max > 0 && min > max {
                return Err(Failure::bad_feature(format!(
                    "getMin{name}Rev(={min}) > getMax{name}Rev(={max})"
                )));
            }
        }
        Ok(RangeRequest {
            key,
            range_end,
            limit: self.limit,
            revision: self.rev.max(0),
            sort_order: order.into(),
            sort_target: target.into(),
            serializable,
            keys_only: self.keys_only,
            count_only: self.count_only,
            min_create_revision: self.min_create_rev.max(0),
            max_create_revision: self.max_create_rev.max(0),
            min_mod_revision: self.min_mod_rev.max(0),
            max_mod_revision: self.max_mod_rev.max(0),
        })
    }

    /// Prints each chunk as it arrives if the format allows it. Otherwise merges the chunks into one response.
    async fn run_streaming(
        &self,
        request: RangeRequest,
        globals: &Globals,
        printer: &Printer,
    ) -> Result<(), Failure> {
        let style = RangeStyle {
            values_only: self.print_value_only,
        };
        let mut client = client(globals).await?;
        let mut chunks = match client.range_stream(request.clone()).await {
            Ok(chunks) => chunks.into_inner(),
            // The store does not support range streams, or not with sorting or filters.
            Err(status) if status.code() == Code::Unimplemented => {
                let response = with_timeout(globals, client.range(request)).await?;
                return printer.print(&CommandOutput::Range(response, style));
            }
            Err(status) => return Err(status.into()),
        };
        let mut response = RangeResponse::default();
        while let Some(chunk) = chunks.message().await? {
            let Some(mut chunk) = chunk.range_response else {
                continue;
            };
            if printer.format == Format::Simple {
                printer.print(&CommandOutput::Range(chunk, style))?;
                continue;
            }
            response.kvs.append(&mut chunk.kvs);
            // All chunks are read at the revision of the first.
            response.header = response.header.or(chunk.header);
            response.more |= chunk.more;
            response.count = response.count.max(chunk.count);
        }
        match printer.format {
            Format::Simple => Ok(()),
            _ => printer.print(&CommandOutput::Range(response, style)),
        }
    }

    pub(super) async fn run(self, globals: &Globals, printer: &Printer) -> Result<(), Failure> {
        let request = self.request()?;
        if self.count_only && printer.format != Format::Fields {
            return Err(Failure::bad_arguments(
                "--count-only is only for `--write-out=fields`",
            ));
        }
        if self.print_value_only && printer.format != Format::Simple {
            return Err(Failure::bad_arguments(
                "print-value-only is only for `--write-out=simple`",
            ));
        }
        if self.stream {
            return self.run_streaming(request, globals, printer).await;
        }
        let range = with_timeout(globals, client(globals).await?.range(request)).await?;
        let style = RangeStyle {
            values_only: self.print_value_only,
        };
        printer.print(&CommandOutput::Range(range, style))
    }
}

/// `put KEY [VALUE]`
#[derive(Debug, Args)]
pub(crate) struct Put {
    args: Vec<OsString>,
    /// Lease ID (in hex) to attach the key to
    #[arg(long, default_value = "0")]
    lease: String,
    /// Print the previous key and value
    #[arg(long)]
    prev_kv: bool,
    /// Keep the key's current value
    #[arg(long)]
    ignore_value: bool,
    /// Keep the key's current lease
    #[arg(long)]
    ignore_lease: bool,
}

impl Put {
    /// Builds the request. `typed` supplies the value if it is not an argument.
    pub(super) fn request(
        &self,
        typed: impl FnOnce() -> Result<Vec<u8>, Failure>,
    ) -> Result<PutRequest, Failure> {
        let (key, value) = match self.args.as_slice() {
            [key] => (key, None),
            [_, _, ..] if self.ignore_value => {
                return Err(Failure::bad_arguments(
                    "put command needs only 1 argument when 'ignore-value' is set",
                ));
            }
            [key, value, ..] => (key, Some(value)),
            [] => return Err(no_value()),
        };
        let lease = lease_id(&self.lease, "")?;
        let value = match value {
            Some(value) => bytes(value),
            None if self.ignore_value => Bytes::new(),
            None => Bytes::from(typed()?),
        };
        Ok(PutRequest {
            key: bytes(key),
            value,
            lease,
            prev_kv: self.prev_kv,
            ignore_value: self.ignore_value,
            ignore_lease: self.ignore_lease,
        })
    }

    pub(super) async fn run(self, globals: &Globals, printer: &Printer) -> Result<(), Failure> {
        let request = self.request(|| {
            let value = agent::input::read_value()
                .map_err(|cause| Failure::io(format!("read the value from stdin: {cause}")))?;
            if value.is_empty() {
                return Err(no_value());
            }
            Ok(value)
        })?;
        globals.check_request_size(&request)?;
        let put = with_timeout(globals, client(globals).await?.put(request)).await?;
        printer.print(&CommandOutput::Put(put))
    }
}

fn no_value() -> Failure {
    Failure::bad_arguments("put command needs 1 argument and input from stdin or 2 arguments")
}

/// 2 s, as in etcdctl: time for the user to interrupt a range delete after the warning.
const RANGE_DELETE_DELAY: Duration = Duration::from_secs(2);

/// `del KEY [END]`
#[derive(Debug, Args)]
pub(crate) struct Del {
    args: Vec<OsString>,
    /// Delete all keys with the prefix KEY
    #[arg(long)]
    prefix: bool,
    /// Print the deleted keys and values
    #[arg(long)]
    prev_kv: bool,
    /// Delete all keys greater than or equal to KEY
    #[arg(long)]
    from_key: bool,
    /// Delete from KEY up to END without the warning and 2 s delay that apply on a terminal
    #[arg(long)]
    range: bool,
}

impl Del {
    pub(super) fn request(&self) -> Result<DeleteRangeRequest, Failure> {
        if !(1..=2).contains(&self.args.len()) {
            return Err(Failure::bad_arguments(
                "del command needs one argument as key and an optional argument as range_end",
            ));
        }
        let (key, range_end) = range(&self.args, self.prefix, self.from_key)?;
        Ok(DeleteRangeRequest {
            key,
            range_end,
            prev_kv: self.prev_kv,
        })
    }

    pub(super) async fn run(self, globals: &Globals, printer: &Printer) -> Result<(), Failure> {
        let request = self.request()?;
        if let [first, end] = self.args.as_slice()
            && !self.range
            && std::io::stderr().is_terminal()
        {
            eprintln!(
                "Warning: Keys between {} and {} will be deleted. Please interrupt the command within next 2 seconds to \
                 cancel. You can provide `--range` flag to avoid the delay.",
                quoted(first.as_bytes()),
                quoted(end.as_bytes())
            );
            tokio::time::sleep(RANGE_DELETE_DELAY).await;
        }
        let deleted = with_timeout(globals, client(globals).await?.delete_range(request)).await?;
        printer.print(&CommandOutput::Delete(deleted))
    }
}

/// `compaction REVISION`
#[derive(Debug, Args)]
pub(crate) struct Compaction {
    args: Vec<String>,
    /// Wait until the memory is released
    #[arg(long)]
    physical: bool,
}

impl Compaction {
    pub(super) async fn run(self, globals: &Globals, printer: &Printer) -> Result<(), Failure> {
        let [revision] = self.args.as_slice() else {
            return Err(Failure::bad_arguments(
                "compaction command needs 1 argument",
            ));
        };
        let revision = revision
            .parse()
            .map_err(|_| Failure::error(bad_number(revision)))?;
        let request = CompactionRequest {
            revision,
            physical: self.physical,
        };
        let done = with_timeout(globals, client(globals).await?.compact(request)).await?;
        printer.print(&CommandOutput::Compaction(done, revision))
    }
}

/// Returns the key and range end for the arguments. A range end of one zero byte means "all following keys".
pub(super) fn range(
    args: &[OsString],
    prefix: bool,
    from_key: bool,
) -> Result<(Bytes, Bytes), Failure> {
    const ZERO: Bytes = Bytes::from_static(b"\0");
    if prefix && from_key {
        return Err(Failure::bad_arguments(
            "`--prefix` and `--from-key` cannot be set at the same time, choose one",
        ));
    }
    if args.len() > 1 && (prefix || from_key) {
        return Err(Failure::bad_arguments(
            "too many arguments, only accept one argument when `--prefix` or `--from-key` is set",
        ));
    }
    let mut args = args.iter().map(|arg| bytes(arg));
    let key = args.next().unwrap_or_default();
    Ok(match (prefix || from_key, key.is_empty()) {
        (false, _) => (key, args.next().unwrap_or_default()),
        (true, true) => (ZERO, ZERO),
        (true, false) if from_key => (key, ZERO),
        (true, false) => {
            let end = prefix_end(&key);
            (key, end)
        }
    })
}
