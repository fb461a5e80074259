//! `lock`: holds a named lock until interrupted, or while a command runs. By default clients queue up as with etcd's
//! `lock`; with `--exclusive` the first client to create the key holds it. A lock is a key with a lease, so a holder
//! that stalls for longer than the TTL loses it without noticing. A protected resource should therefore check the
//! fencing token (the key's create revision) and reject any token lower than the highest it has seen.

use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::time::Duration;

use agent::shutdown;
use bytes::Bytes;
use clap::Args;
use store_client::link::{Link, Retry};
use store_client::lock::{HeldKey, acquire_key, acquire_queued, wait_lost};
use store_client::mirror::KeyRange;
use store_client::ops;
use store_client::session::Session;
use store_proto::etcdserverpb::RangeResponse;
use syntax::flags::integer;

use crate::child::Job;
use crate::failure::Failure;
use crate::flags::{Globals, duration};
use crate::format::{CommandOutput, Printer, RangeStyle};
use crate::holding::{expired_error, run_while_held, with_lease};
use crate::process::{TOKEN, as_json, client_id, print_line, validate_ttl};

/// `lock NAME [COMMAND …]`
#[derive(Debug, Args)]
pub(crate) struct Lock {
    args: Vec<OsString>,
    /// Seconds after which the lock of an unresponsive holder is released
    #[arg(long, default_value_t = 10, value_parser = integer)]
    ttl: i64,
    /// Lock by creating the key NAME itself instead of queueing under NAME/
    #[arg(long)]
    exclusive: bool,
    /// Fail immediately if the lock is held
    #[arg(long = "try")]
    at_once: bool,
    /// Time the command gets to exit when the lock is lost; it is killed before another client can acquire it [default:
    /// a third of the ttl]
    #[arg(long, value_parser = duration, value_name = "DURATION")]
    grace: Option<Duration>,
}

impl Lock {
    pub(super) async fn run(self, globals: &Globals, printer: &Printer) -> Result<(), Failure> {
        let [name, command @ ..] = self.args.as_slice() else {
            return Err(Failure::bad_arguments(
                "lock takes a lock name argument and an optional command to execute",
            ));
        };
        if self.exclusive {
            validate_ttl(self.ttl)?;
        }
        with_lease(
            self.ttl,
            self.grace,
            globals,
            async |link, session, grace| {
                self.hold(name.as_bytes(), command, link, session, grace, printer)
                    .await
            },
        )
        .await
    }

    async fn hold(
        &self,
        name: &[u8],
        command: &[OsString],
        link: &Link,
        session: &mut Session,
        grace: Duration,
        printer: &Printer,
    ) -> Result<(), Failure> {
        let lease = session.lease();
        let acquire = async {
            if self.exclusive {
                acquire_key(link, name, client_id(), lease, self.at_once).await
            } else {
                acquire_queued(link, name, Bytes::new(), lease, self.at_once).await
            }
        };
        // One listener for all steps: a signal that arrives between two listeners is lost.
        let mut interrupted = std::pin::pin!(shutdown::interrupted());
        // Each is safe to cancel: any created key is attached to the lease, which is revoked next.
        let held = tokio::select! {
            held = acquire => held?,
            () = session.lost() => return Err(expired_error()),
            () = &mut interrupted => return Err(Failure::error("context canceled")),
        };
        if command.is_empty() {
            self.show(&held, link, printer).await?;
            return tokio::select! {
                () = wait_lost(session, link, &held) => Err(expired_error()),
                () = &mut interrupted => Ok(()),
            };
        }
        let variables = vec![
            ("ETCD_LOCK_REV", held.revision.to_string()),
            (TOKEN, held.token.to_string()),
        ];
        let job = Job {
            args: command,
            variables,
            byte_variables: vec![("ETCD_LOCK_KEY", OsString::from_vec(held.key.to_vec()))],
            grace,
            ..Job::default()
        };
        run_while_held(session, link, &held, job).await
    }

    async fn show(&self, held: &HeldKey, link: &Link, printer: &Printer) -> Result<(), Failure> {
        if self.exclusive && !as_json(printer).unwrap_or(true) {
            let key = String::from_utf8_lossy(&held.key);
            return print_line(format_args!("{key}\n{}", held.token));
        }
        show(&held.key, link, printer).await
    }
}

/// Prints a key as `get` does.
pub(super) async fn show(key: &[u8], link: &Link, printer: &Printer) -> Result<(), Failure> {
    let request = ops::read(&KeyRange::key(key));
    let range: RangeResponse = link.range(Retry::Short, request).await?;
    if range.kvs.is_empty() {
        return Err(Failure::error("lock lost on init"));
    }
    printer.print(&CommandOutput::Range(range, RangeStyle::default()))
}
