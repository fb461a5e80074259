//! `monitor`: group membership based on heartbeats. `watch` can run a command for each member that joins or leaves.
//! Each member is a key under its own lease.

use std::time::Duration;

use agent::shutdown;
use clap::{Args, Subcommand, ValueEnum};
use store_client::link::{Link, Retry};
use store_client::lock::{HeldKey, acquire_key, wait_lost};
use store_client::mirror::{Change, Event, Follow, KeyRange};
use store_client::ops;
use store_client::session::Session;
use store_ctl::child::Job;
use store_ctl::connect;
use store_ctl::failure::Failure;
use store_ctl::flags::{Globals, duration};
use store_ctl::format::Printer;
use store_ctl::holding::{run_while_held, with_lease};
use store_ctl::process::{TOKEN, as_json, client_id, print_line, validate_ttl};

use super::hooks::Hooks;
use crate::recipes::rules::membership::{MembershipEvent, membership_events};
use crate::recipes::rules::name::Name;

/// Group membership subcommands.
#[derive(Debug, Subcommand)]
pub enum Monitor {
    /// Join a group while a command runs, or until interrupted
    Join(Join),
    /// List the live members
    List(GroupArgs),
    /// Print the current members, then every join and leave
    Watch(Watch),
}

/// A group.
#[derive(Debug, Args)]
pub struct GroupArgs {
    /// Name of the group
    group: Name,
    /// Key prefix of groups
    #[arg(long, default_value = "/groups")]
    prefix: String,
}

/// `monitor join GROUP ID [-- COMMAND]`
#[derive(Debug, Args)]
pub struct Join {
    #[command(flatten)]
    target: GroupArgs,
    /// Name of this member; if it is taken, wait until it is free
    id: Name,
    /// Fail immediately if the name is taken
    #[arg(long = "try")]
    at_once: bool,
    /// Seconds without a heartbeat after which the member is dropped
    #[arg(long, default_value_t = 10)]
    ttl: i64,
    /// Time the command gets to exit when the membership is lost [default: a third of the ttl]
    #[arg(long, value_parser = duration, value_name = "DURATION")]
    grace: Option<Duration>,
    /// Command to run while in the group
    #[arg(last = true)]
    command: Vec<std::ffi::OsString>,
}

/// `monitor watch GROUP [-- COMMAND]`
#[derive(Debug, Args)]
pub struct Watch {
    #[command(flatten)]
    target: GroupArgs,
    /// Report only joins or only leaves
    #[arg(long, value_enum)]
    only: Option<Only>,
    /// Command to run for each event, with the details in `MUSTER_…` variables
    #[arg(last = true)]
    command: Vec<std::ffi::OsString>,
}

/// Event filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Only {
    Joined,
    Left,
}

impl Monitor {
    pub(super) async fn run(self, globals: &Globals, printer: &Printer) -> Result<(), Failure> {
        let json = as_json(printer)?;
        match self {
            Self::Join(join) => join.run(globals).await,
            Self::List(target) => list(&target, globals, json).await,
            Self::Watch(watch) => watch.run(globals, json).await,
        }
    }
}

impl GroupArgs {
    fn root(&self) -> String {
        format!("{}/{}/", self.prefix.trim_end_matches('/'), self.group)
    }
}

impl Join {
    async fn run(self, globals: &Globals) -> Result<(), Failure> {
        validate_ttl(self.ttl)?;
        with_lease(
            self.ttl,
            self.grace,
            globals,
            async |link, session, grace| self.join(link, session, grace).await,
        )
        .await
    }

    async fn join(
        &self,
        link: &Link,
        session: &mut Session,
        grace: Duration,
    ) -> Result<(), Failure> {
        let lost_error =
            || Failure::error("the heartbeat was lost: this member is no longer in the group");
        let key = format!("{}{}", self.target.root(), self.id);
        let lease = session.lease();
        // One listener for all steps: a signal that arrives between two listeners is lost.
        let mut interrupted = std::pin::pin!(shutdown::interrupted());
        // Each is safe to cancel: any created key is attached to the lease, which is revoked next.
        let held: HeldKey = tokio::select! {
            held = acquire_key(link, &key, client_id(), lease, self.at_once) => held?,
            () = session.lost() => return Err(lost_error()),
            () = &mut interrupted => return Err(Failure::error("context canceled")),
        };
        print_line(format_args!("{key}\n{}", held.token))?;
        if self.command.is_empty() {
            return tokio::select! {
                () = wait_lost(session, link, &held) => Err(lost_error()),
                () = &mut interrupted => Ok(()),
            };
        }
        let job = Job {
            args: &self.command,
            variables: vec![
                ("MUSTER_GROUP", self.target.group.to_string()),
                ("MUSTER_ID", self.id.to_string()),
                (TOKEN, held.token.to_string()),
            ],
            grace,
            ..Job::default()
        };
        run_while_held(session, link, &held, job).await
    }
}

async fn list(target: &GroupArgs, globals: &Globals, json: bool) -> Result<(), Failure> {
    let root = target.root();
    let link = connect::link(globals).await?;
    let request = ops::read(&KeyRange::prefix(root.as_bytes()));
    let range = link.range(Retry::Short, request).await?;
    let mut rows = Vec::new();
    // Skip the group's own key, which is the directory marker of the v2 API.
    for kv in range.kvs.iter().filter(|kv| kv.key.len() > root.len()) {
        let id = String::from_utf8_lossy(&kv.key[root.len()..]);
        let value = String::from_utf8_lossy(&kv.value);
        if json {
            rows.push(serde_json::json!({
                "id": id, "value": value, "token": kv.create_revision,
            }));
        } else {
            print_line(format_args!("{id}\t{value}"))?;
        }
    }
    if json {
        print_line(serde_json::Value::Array(rows))?;
    }
    Ok(())
}

impl Watch {
    async fn run(self, globals: &Globals, json: bool) -> Result<(), Failure> {
        let root = self.target.root();
        let link = connect::link(globals).await?;
        let mut follow = Follow::new(&link, KeyRange::prefix(root.as_bytes()));
        let hooks = Hooks::default();
        let followed = async {
            loop {
                let (Event::Listed { changes, .. } | Event::Advanced { changes, .. }) =
                    follow.next().await?;
                for change in changes.iter().filter(|entry| entry.key.len() > root.len()) {
                    self.emit(&hooks, &root, change, json).await?;
                }
            }
        };
        hooks.until_interrupted(followed).await
    }

    async fn emit(
        &self,
        hooks: &Hooks,
        root: &str,
        change: &Change,
        json: bool,
    ) -> Result<(), Failure> {
        let create_revision = |entry: &Option<store_client::mirror::KeyState>| {
            entry.as_ref().map(|entry| entry.create_revision)
        };
        let id = String::from_utf8_lossy(&change.key[root.len()..]).into_owned();
        for event in membership_events(
            create_revision(&change.before),
            create_revision(&change.after),
        ) {
            let (entry, only) = match event {
                MembershipEvent::Joined => (&change.after, Only::Joined),
                MembershipEvent::Left => (&change.before, Only::Left),
            };
            if self.only.is_some_and(|requested| requested != only) {
                continue;
            }
            let label = event.as_str();
            let value = entry.as_ref().map(|entry| entry.value.clone());
            let value = String::from_utf8_lossy(&value.unwrap_or_default()).into_owned();
            if json {
                print_line(serde_json::json!({
                    "event": label, "id": id, "value": value, "token": create_revision(entry),
                }))?;
            } else {
                print_line(format_args!("{label}\t{id}\t{value}"))?;
            }
            let job = Job {
                args: &self.command,
                variables: vec![
                    ("MUSTER_EVENT", label.to_owned()),
                    ("MUSTER_GROUP", self.target.group.to_string()),
                    ("MUSTER_ID", id.clone()),
                    ("MUSTER_VALUE", value.replace('\0', "")),
                ],
                ..Job::default()
            };
            hooks.run(job).await;
        }
        Ok(())
    }
}
