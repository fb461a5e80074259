//! `lock`: holds a named lock until interrupted, or while a command runs. By default clients queue up as with etcd's
//! `lock`; with `--exclusive` the first client to create the key holds it. A lock is a key with a lease, so a holder
//! that stalls for longer than the TTL loses it without noticing. A protected resource should therefore check the
//! fencing token (the key's create revision) and reject any token lower than the highest it has seen.

use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use store_client::mirror::KeyRange;
use store_proto::etcdserverpb::RangeResponse;
use syntax::flags::integer;

use crate::child::{self, Job};
use crate::failure::Failure;
use crate::flags::{Globals, duration};
use crate::format::{CommandOutput, Printer, RangeStyle};
use crate::recipe::link::{Link, Retry};
use crate::recipe::waiter::Waiter;
use crate::recipe::{TOKEN, as_json, client_id, follow, ops, print_line, validate_ttl};
use crate::session::Session;

/// `lock NAME [COMMAND …]`
#[derive(Debug, Args)]
pub struct Lock {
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
                acquire_key(link, name, lease, self.at_once).await
            } else {
                acquire_queued(link, name, lease, self.at_once).await
            }
        };
        // One listener for all steps: a signal that arrives between two listeners is lost.
        let mut interrupted = std::pin::pin!(child::interrupted());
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

/// An acquired key: a lock, a leadership or a claim.
#[derive(Debug)]
pub(super) struct HeldKey {
    pub(super) key: Bytes,
    /// Create revision of the key.
    pub(super) token: i64,
    /// Store revision at which the key was known to be held.
    pub(super) revision: i64,
}

/// Runs `work` with a new lease and revokes the lease afterwards. `work` also receives the grace period.
pub(super) async fn with_lease(
    ttl_seconds: i64,
    configured: Option<Duration>,
    globals: &Globals,
    work: impl AsyncFnOnce(&Link, &mut Session, Duration) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let link = Link::open(globals).await?;
    let grace = grace(configured, ttl_seconds);
    let mut session = Session::open(&link, ttl_seconds, grace).await?;
    let done = work(&link, &mut session, grace).await;
    session.close().await;
    done
}

/// Returns the child's grace period, by default a third of the TTL.
pub(super) fn grace(configured: Option<Duration>, ttl_seconds: i64) -> Duration {
    configured.unwrap_or_else(|| Duration::from_secs(ttl_seconds.unsigned_abs()) / 3)
}

/// Waits until the lease is lost or the key is deleted.
pub(super) async fn wait_lost(session: &mut Session, link: &Link, held: &HeldKey) {
    // If the store rejects the watch, rely on the lease alone.
    let deleted = async {
        if follow::wait_deleted(link, &held.key, held.token)
            .await
            .is_err()
        {
            std::future::pending::<()>().await;
        }
    };
    // Both are safe to cancel: they only wait.
    tokio::select! {
        () = session.lost() => {}
        () = deleted => {}
    }
}

/// Runs a command while the key is held.
pub(super) async fn run_while_held(
    session: &mut Session,
    link: &Link,
    held: &HeldKey,
    job: Job<'_>,
) -> Result<(), Failure> {
    let mut is_lost = false;
    let on_loss = async {
        wait_lost(session, link, held).await;
        is_lost = true;
    };
    let done = job.run(on_loss).await;
    if is_lost { Err(expired_error()) } else { done }
}

/// Joins the wait queue and returns once this client is first.
async fn acquire_queued(
    link: &Link,
    name: &[u8],
    lease: i64,
    no_wait: bool,
) -> Result<HeldKey, Failure> {
    let waiter = Waiter::enqueue(link, name, Bytes::new(), lease).await?;
    let revision = if no_wait {
        match waiter.is_first(link).await? {
            Ok(revision) => revision,
            Err(holder) => return Err(held_error(&String::from_utf8_lossy(&holder))),
        }
    } else {
        waiter.wait(link).await?
    };
    Ok(HeldKey {
        key: waiter.key,
        token: waiter.token,
        revision,
    })
}

/// Acquires `key` by creating it if it does not exist.
pub(super) async fn acquire_key(
    link: &Link,
    key: impl AsRef<[u8]>,
    lease: i64,
    no_wait: bool,
) -> Result<HeldKey, Failure> {
    let key = key.as_ref();
    loop {
        let request = ops::txn(
            [ops::absent(key)],
            [ops::put(key, client_id(), lease), ops::get_key(key)],
            [ops::get_key(key), ops::get_key(key)],
        );
        let response = link.txn(Retry::Endless, request).await?;
        let Some(found) = ops::key_of(&response, 1) else {
            return Err(expired_error());
        };
        // Compare leases: a retried transaction finds the key that its first attempt created.
        if found.lease == lease {
            return Ok(HeldKey {
                key: Bytes::copy_from_slice(key),
                token: found.create_revision,
                revision: ops::revision_of(&response),
            });
        }
        if no_wait {
            return Err(held_error(&String::from_utf8_lossy(&found.value)));
        }
        follow::wait_absent(link, key).await?;
    }
}

fn held_error(by: &str) -> Failure {
    Failure::error(format!("already held by {by}")).hint("omit --try to wait for it")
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

pub(super) fn expired_error() -> Failure {
    Failure::error("session expired")
}
