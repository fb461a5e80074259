//! `barrier`: a simple barrier blocks clients while its key exists. A double barrier (`enter`) makes a fixed number of
//! participants start and finish together.

use std::time::Duration;

use agent::shutdown;
use clap::{Args, Subcommand};
use store_client::link::{Link, Retry};
use store_client::lock::{HeldKey, acquire_key, wait_lost};
use store_client::mirror::{Event, Follow, KeyRange, Snapshot};
use store_client::ops;
use store_client::session::Session;
use store_ctl::child::Job;
use store_ctl::connect;
use store_ctl::failure::Failure;
use store_ctl::flags::{Globals, duration};
use store_ctl::format::Printer;
use store_ctl::holding::{expired_error, run_while_held, with_lease};
use store_ctl::process::{TOKEN, as_json, client_id, print_line, validate_ttl};

use crate::recipes::rules::barrier::{Admission, admission};
use crate::recipes::rules::name::Name;

/// Barrier subcommands.
#[derive(Debug, Subcommand)]
pub enum Barrier {
    /// Hold the barrier while a command runs, or until interrupted
    Hold(Hold),
    /// Set the barrier until it is released
    Set(BarrierArgs),
    /// Release the barrier
    Release(BarrierArgs),
    /// Wait until the barrier is released
    Wait(BarrierArgs),
    /// Enter a double barrier: run a command once --count participants have entered, then wait until all have finished
    Enter(Enter),
}

/// A barrier.
#[derive(Debug, Args)]
pub struct BarrierArgs {
    /// Name of the barrier
    barrier: Name,
    /// Key prefix of barriers
    #[arg(long, default_value = "/barriers")]
    prefix: String,
}

/// Lease flags.
#[derive(Debug, Args)]
struct LeaseArgs {
    /// Seconds after which an unresponsive client is dropped
    #[arg(long, default_value_t = 10)]
    ttl: i64,
    /// Time the command gets to exit when the lease is lost [default: a third of the ttl]
    #[arg(long, value_parser = duration, value_name = "DURATION")]
    grace: Option<Duration>,
}

/// `barrier hold NAME [-- COMMAND]`
#[derive(Debug, Args)]
pub struct Hold {
    #[command(flatten)]
    target: BarrierArgs,
    #[command(flatten)]
    lease_args: LeaseArgs,
    /// Command to run while the barrier is held
    #[arg(last = true)]
    command: Vec<std::ffi::OsString>,
}

/// `barrier enter NAME --count N [-- COMMAND]`
#[derive(Debug, Args)]
pub struct Enter {
    #[command(flatten)]
    target: BarrierArgs,
    /// Number of participants
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    count: u32,
    #[command(flatten)]
    lease_args: LeaseArgs,
    /// Command to run once all participants have entered
    #[arg(last = true)]
    command: Vec<std::ffi::OsString>,
}

impl Barrier {
    pub(super) async fn run(self, globals: &Globals, printer: &Printer) -> Result<(), Failure> {
        as_json(printer)?;
        match self {
            Self::Hold(hold) => hold.run(globals).await,
            Self::Set(target) => set(&target, globals).await,
            Self::Release(target) => release(&target, globals).await,
            Self::Wait(target) => wait(&target, globals).await,
            Self::Enter(enter) => enter.run(globals).await,
        }
    }
}

impl BarrierArgs {
    fn key(&self) -> String {
        format!("{}/{}", self.prefix.trim_end_matches('/'), self.barrier)
    }
}

async fn set(target: &BarrierArgs, globals: &Globals) -> Result<(), Failure> {
    let (link, key) = (connect::link(globals).await?, target.key());
    let put = [ops::put(&key, client_id(), 0)];
    let request = ops::txn([ops::absent(&key)], put, [ops::get_key(&key)]);
    let response = link.txn(Retry::Short, request).await?;
    match ops::key_of(&response, 0) {
        None => print_line(key),
        // A retried transaction finds the key that its first attempt created.
        Some(kv) if kv.lease == 0 => print_line(key),
        Some(_) => Err(Failure::error(format!(
            "{key} is already held by another client"
        ))),
    }
}

async fn release(target: &BarrierArgs, globals: &Globals) -> Result<(), Failure> {
    let link = connect::link(globals).await?;
    let request = ops::txn([], [ops::delete(target.key())], []);
    Ok(link.txn(Retry::Short, request).await.map(drop)?)
}

async fn wait(target: &BarrierArgs, globals: &Globals) -> Result<(), Failure> {
    let (link, key) = (connect::link(globals).await?, target.key());
    // Safe to cancel: it only waits.
    tokio::select! {
        deleted = Follow::wait_absent(&link, key.as_bytes()) => Ok(deleted?),
        () = shutdown::interrupted() => Err(Failure::error("context canceled")),
    }
}

impl Hold {
    async fn run(self, globals: &Globals) -> Result<(), Failure> {
        validate_ttl(self.lease_args.ttl)?;
        with_lease(
            self.lease_args.ttl,
            self.lease_args.grace,
            globals,
            async |link, session, grace| self.hold(link, session, grace).await,
        )
        .await
    }

    async fn hold(
        &self,
        link: &Link,
        session: &mut Session,
        grace: Duration,
    ) -> Result<(), Failure> {
        let (key, lease) = (self.target.key(), session.lease());
        let held = acquire_key(link, &key, client_id(), lease, true).await;
        let held = held.map_err(|error| error.hint("wait for it, or release it"))?;
        print_line(format_args!("{key}\n{}", held.token))?;
        if self.command.is_empty() {
            return tokio::select! {
                () = wait_lost(session, link, &held) => Err(expired_error()),
                () = shutdown::interrupted() => Ok(()),
            };
        }
        let job = Job {
            args: &self.command,
            variables: vec![
                ("MUSTER_BARRIER", self.target.barrier.to_string()),
                (TOKEN, held.token.to_string()),
            ],
            grace,
            ..Job::default()
        };
        run_while_held(session, link, &held, job).await
    }
}

impl Enter {
    async fn run(self, globals: &Globals) -> Result<(), Failure> {
        validate_ttl(self.lease_args.ttl)?;
        with_lease(
            self.lease_args.ttl,
            self.lease_args.grace,
            globals,
            async |link, session, grace| self.pass_barrier(link, session, grace).await,
        )
        .await
    }

    fn participants(&self) -> String {
        format!("{}/participants/", self.target.key())
    }

    fn ready(&self) -> String {
        format!("{}/ready", self.target.key())
    }

    async fn pass_barrier(
        &self,
        link: &Link,
        session: &mut Session,
        grace: Duration,
    ) -> Result<(), Failure> {
        let lease = session.lease();
        let own = format!("{}{lease:x}", self.participants());
        let enter = async {
            let held = acquire_key(link, &own, client_id(), lease, true).await?;
            self.wait_all_entered(link, &held).await?;
            Ok::<_, Failure>(held)
        };
        // Each is safe to cancel: the participant's key is attached to the lease, which is revoked next.
        let held = tokio::select! {
            held = enter => held?,
            () = session.lost() => return Err(expired_error()),
            () = shutdown::interrupted() => return Err(Failure::error("context canceled")),
        };
        let job = Job {
            args: &self.command,
            variables: vec![
                ("MUSTER_BARRIER", self.target.barrier.to_string()),
                (TOKEN, held.token.to_string()),
            ],
            grace,
            ..Job::default()
        };
        let done = run_while_held(session, link, &held, job).await;
        // Leave even if the command failed, so that the others stop waiting for this participant.
        let left = async {
            let request = ops::txn([ops::created_at(&own, held.token)], [ops::delete(&own)], []);
            link.txn(Retry::Endless, request).await?;
            self.wait_all_left(link).await
        };
        // Safe to cancel: it only waits.
        tokio::select! {
            left = left => done.and(left),
            () = shutdown::interrupted() => done.and(Err(Failure::error("context canceled"))),
        }
    }

    /// Waits until all participants have entered.
    async fn wait_all_entered(&self, link: &Link, held: &HeldKey) -> Result<(), Failure> {
        let root = format!("{}/", self.target.key());
        let required = usize::try_from(self.count).unwrap_or(usize::MAX);
        let (participants, ready) = (self.participants(), self.ready());
        let admission_of = |snapshot: &Snapshot| {
            let revisions: Vec<i64> = snapshot
                .prefix(participants.as_bytes())
                .map(|(_, entry)| entry.create_revision)
                .collect();
            let is_ready = snapshot.get(ready.as_bytes()).is_some();
            admission(&revisions, held.token, is_ready, required)
        };
        let mut follow = Follow::new(link, KeyRange::prefix(root.as_bytes()));
        loop {
            let (Event::Listed { snapshot, .. } | Event::Advanced { snapshot, .. }) =
                follow.next().await?;
            // This snapshot predates our own key.
            if snapshot.revision() < held.token {
                continue;
            }
            match admission_of(&snapshot) {
                Admission::Open => return Ok(()),
                Admission::Wait { .. } => {}
                Admission::Complete => {
                    let put = [ops::put(&ready, client_id(), 0)];
                    let request = ops::txn([ops::absent(&ready)], put, []);
                    link.txn(Retry::Endless, request).await?;
                }
                Admission::Full => {
                    let line = format!(
                        "barrier {} already has {required} participants",
                        self.target.barrier
                    );
                    return Err(Failure::error(line).hint("try again when they have finished"));
                }
                Admission::Deleted => return Err(expired_error()),
            }
        }
    }

    /// Waits until all participants have left, then deletes the `ready` key.
    async fn wait_all_left(&self, link: &Link) -> Result<(), Failure> {
        let (participants, ready) = (self.participants(), self.ready());
        let range = KeyRange::prefix(participants.as_bytes());
        let mut follow = Follow::new(link, range.clone());
        loop {
            let (Event::Listed { snapshot, .. } | Event::Advanced { snapshot, .. }) =
                follow.next().await?;
            if snapshot.is_empty() {
                // Keep the key if a new round has started.
                let request = ops::txn([ops::empty(&range)], [ops::delete(&ready)], []);
                return Ok(link.txn(Retry::Endless, request).await.map(drop)?);
            }
        }
    }
}
