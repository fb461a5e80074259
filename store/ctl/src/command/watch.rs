//! `watch`: prints changes from now or from a given revision, and optionally runs a command for each event.
//! `watch/interactive.rs` implements `-i`.

mod interactive;

use std::ffi::OsString;
use std::sync::Arc;

use clap::{ArgAction, Args};
use store_client::channel::backoff;
use store_client::retry::FailureKind;
use store_proto::etcdserverpb::watch_request::RequestUnion;
use store_proto::etcdserverpb::{
    WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use syntax::flags::integer;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Code, Status, Streaming};

use super::kv;
use crate::connect::{Connection, connect};
use crate::failure::Failure;
use crate::flags::{Globals, go_bool};
use crate::format::{CommandOutput, Format, Printer, quoted};

/// `watch [KEY [END]] [-- COMMAND]`
#[derive(Clone, Debug, Args)]
pub(crate) struct Watch {
    args: Vec<OsString>,
    /// Read requests from stdin, one per line: watch KEY [END] [-- COMMAND], or progress
    #[arg(short, long, value_name = "BOOL", default_value = "false", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = go_bool, action = ArgAction::Set)]
    interactive: bool,
    /// Command to run for each event, with the details in `ETCD_WATCH_…` variables
    #[arg(last = true)]
    exec: Vec<OsString>,
    /// Watch all keys with the prefix KEY
    #[arg(long)]
    prefix: bool,
    /// Start at this revision
    #[arg(long, default_value_t = 0, value_parser = integer)]
    rev: i64,
    /// Print the previous key and value
    #[arg(long)]
    prev_kv: bool,
    /// Request periodic progress notifications
    #[arg(long)]
    progress_notify: bool,
    #[arg(env = "ETCDCTL_WATCH_KEY", long, hide = true)]
    watch_key: Option<OsString>,
    #[arg(env = "ETCDCTL_WATCH_RANGE_END", long, hide = true)]
    watch_range_end: Option<OsString>,
}

impl Watch {
    fn request(&self) -> Result<WatchCreateRequest, Failure> {
        let mut args = self.args.clone();
        if args.is_empty() {
            args.extend(self.watch_key.clone());
            args.extend(self.watch_range_end.clone());
        }
        if !(1..=2).contains(&args.len()) {
            return Err(Failure::bad_arguments("bad number of arguments"));
        }
        if args.len() == 2 && self.prefix {
            return Err(Failure::bad_arguments(
                "`range_end` and `--prefix` are mutually exclusive",
            ));
        }
        let (key, range_end) = kv::range(&args, self.prefix, false)?;
        Ok(WatchCreateRequest {
            key,
            range_end,
            start_revision: self.rev.max(0),
            prev_kv: self.prev_kv,
            progress_notify: self.progress_notify,
            ..WatchCreateRequest::default()
        })
    }

    pub(super) async fn run(self, globals: &Globals, printer: Printer) -> Result<(), Failure> {
        if self.watch_key.is_none()
            && let Some(end) = &self.watch_range_end
        {
            return Err(Failure::bad_arguments(format!(
                "ETCDCTL_WATCH_KEY is empty but got ETCDCTL_WATCH_RANGE_END={end:?}"
            )));
        }
        let source = Source {
            connection: connect(globals).await?,
            response_bytes_max: globals.response_bytes_max(),
        };
        let printer = Arc::new(printer);
        if self.interactive {
            return interactive::run(self, source, printer).await;
        }
        let request = self.request()?;
        // Only interactive mode sends progress requests.
        let (_progress_tx, progress_rx) = mpsc::unbounded_channel();
        self.follow(source, request, progress_rx, &printer).await?;
        Err(Failure::interrupted("watch is canceled by the server"))
    }

    /// Prints events until the store cancels the watch. Reopens a broken stream at the next revision.
    async fn follow(
        &self,
        source: Source,
        mut request: WatchCreateRequest,
        mut progress_rx: mpsc::UnboundedReceiver<Progress>,
        printer: &Printer,
    ) -> Result<(), Failure> {
        let mut backoff = backoff();
        loop {
            let number = source.connection.number();
            let from = request.start_revision;
            match self
                .stream(&source, &mut request, &mut progress_rx, printer)
                .await
            {
                Ended::Cancelled => return Ok(()),
                Ended::Failed(failure) => return Err(failure),
                Ended::Broken(meaning, failure) if !meaning.may_resume() => return Err(failure),
                Ended::Broken(..) => {}
            }
            if request.start_revision != from {
                backoff.reset();
            }
            sleep(backoff.delay()).await;
            source.connection.recover(number).await?;
        }
    }

    /// Prints the events of one stream and advances the start revision in `request`.
    async fn stream(
        &self,
        source: &Source,
        request: &mut WatchCreateRequest,
        progress_rx: &mut mpsc::UnboundedReceiver<Progress>,
        printer: &Printer,
    ) -> Ended {
        let (requests, mut responses) = match source.open(request.clone()).await {
            Ok(stream) => stream,
            Err(status) => return status.into(),
        };
        loop {
            let response = tokio::select! {
                // Both are safe to cancel: a half-read message stays in the stream.
                response = responses.message() => response,
                Some(Progress) = progress_rx.recv() => {
                    // A closed stream is detected by the other branch.
                    let _ = requests.send(RequestUnion::ProgressRequest(WatchProgressRequest {}));
                    continue;
                }
            };
            let response = match response {
                Ok(Some(response)) => response,
                Ok(None) => return Status::unavailable("the store ended the stream").into(),
                Err(status) => return status.into(),
            };
            let revision = response.header.unwrap_or_default().revision;
            if response.canceled {
                let reason = reason(&response);
                let meaning = FailureKind::from_response(Code::Ok, reason);
                if matches!(
                    meaning,
                    FailureKind::AuthOutdated | FailureKind::NotExecuted
                ) {
                    return Ended::Broken(meaning, Failure::error(reason));
                }
                eprintln!("watch was canceled ({reason})");
                return match printer.format {
                    Format::Simple => Ended::Cancelled,
                    _ => match printer.print(&CommandOutput::Watch(response)) {
                        Ok(()) => Ended::Cancelled,
                        Err(failure) => Ended::Failed(failure),
                    },
                };
            }
            if response.created {
                if request.start_revision == 0 {
                    request.start_revision = revision + 1;
                }
                continue;
            }
            let next = match response.events.last().and_then(|event| event.kv.as_ref()) {
                Some(kv) => kv.mod_revision + 1,
                None => {
                    println!("progress notify: {revision}");
                    revision + 1
                }
            };
            if let Err(failure) = self.handle_response(response, printer).await {
                return Ended::Failed(failure);
            }
            request.start_revision = request.start_revision.max(next);
        }
    }

    async fn handle_response(
        &self,
        response: WatchResponse,
        printer: &Printer,
    ) -> Result<(), Failure> {
        let response = CommandOutput::Watch(response);
        printer.print(&response)?;
        let (CommandOutput::Watch(response), [program, arguments @ ..]) =
            (response, self.exec.as_slice())
        else {
            return Ok(());
        };
        let revision = response.header.unwrap_or_default().revision;
        for event in &response.events {
            let kv = event.kv.clone().unwrap_or_default();
            let status = tokio::process::Command::new(program)
                .args(arguments)
                .env("ETCD_WATCH_REVISION", revision.to_string())
                .env(
                    "ETCD_WATCH_EVENT_TYPE",
                    quoted(event.r#type().as_str_name().as_bytes()),
                )
                .env("ETCD_WATCH_KEY", quoted(&kv.key))
                .env("ETCD_WATCH_VALUE", quoted(&kv.value))
                .status()
                .await;
            match status {
                Ok(status) if status.success() => {}
                Ok(status) => {
                    return Err(Failure::error(format!(
                        "command {program:?} error ({status})"
                    )));
                }
                Err(cause) => {
                    return Err(Failure::error(format!(
                        "command {program:?} error ({cause})"
                    )));
                }
            }
        }
        Ok(())
    }
}

/// A progress request from the user.
#[derive(Debug)]
struct Progress;

/// Why a watch stream ended.
enum Ended {
    /// The store cancelled the watch. The reason has been printed.
    Cancelled,
    /// Printing a response or running the command failed.
    Failed(Failure),
    Broken(FailureKind, Failure),
}

impl From<Status> for Ended {
    fn from(status: Status) -> Self {
        Self::Broken(FailureKind::from_status(&status), status.into())
    }
}

/// Opens watch streams.
#[derive(Clone, Debug)]
struct Source {
    connection: Connection,
    response_bytes_max: usize,
}

/// The request side of a stream. Dropping it closes the stream.
type Requests = mpsc::UnboundedSender<RequestUnion>;

impl Source {
    /// Opens a new stream with one watch.
    async fn open(
        &self,
        create: WatchCreateRequest,
    ) -> Result<(Requests, Streaming<WatchResponse>), Status> {
        let (requests, receiver) = mpsc::unbounded_channel();
        let _ = requests.send(RequestUnion::CreateRequest(create));
        let outgoing = UnboundedReceiverStream::new(receiver).map(|union| WatchRequest {
            request_union: Some(union),
        });
        let responses = self.connection.watch(outgoing, self.response_bytes_max);
        Ok((requests, responses.await?))
    }
}

pub(super) fn reason(response: &WatchResponse) -> &str {
    if response.compact_revision != 0 {
        "etcdserver: mvcc: required revision has been compacted"
    } else {
        &response.cancel_reason
    }
}
