//! `queue`: a FIFO queue in which one consumer at a time processes each item. A consumer claims an item under its lease
//! and removes it after its command succeeds (at least once), or removes it first (at most once). An optional condition
//! key delays the start of consumption.

mod consumer;

use std::collections::BTreeMap;
use std::time::Duration;

use clap::{Args, Subcommand};
use store_client::link::Retry;
use store_client::mirror::KeyRange;
use store_client::ops;
use store_ctl::connect;
use store_ctl::failure::Failure;
use store_ctl::flags::{Globals, duration};
use store_ctl::format::Printer;
use store_ctl::process::{as_json, print_line};
use store_proto::mvccpb::KeyValue;

use self::consumer::Consumer;
use crate::recipes::rules::condition::{Condition, ConditionError};
use crate::recipes::rules::name::Name;
use crate::recipes::rules::queue::{self, Queue as Keys};

/// Queue subcommands.
#[derive(Debug, Subcommand)]
pub enum Queue {
    /// Append an item; without VALUE, read it from stdin
    Push(Push),
    /// Take the first item: print it, or run a command for it
    Pop(Pop),
    /// Run a command for each item in turn, until interrupted
    Work(Work),
    /// List the items and their consumers
    List(QueueArgs),
    /// Show or set the start condition: count=N, item=NAME, told (wait for `queue start`), or none
    Condition(SetCondition),
    /// Allow consumers to start taking items
    Start(QueueArgs),
}

/// A queue.
#[derive(Debug, Args)]
pub struct QueueArgs {
    /// Name of the queue
    queue: Name,
    /// Key prefix of queues
    #[arg(long, default_value = "/queues")]
    prefix: String,
}

/// `queue push QUEUE [VALUE]`
#[derive(Debug, Args)]
pub struct Push {
    #[command(flatten)]
    target: QueueArgs,
    value: Option<std::ffi::OsString>,
    /// Name of the item, for the item=NAME condition
    #[arg(long, value_name = "NAME")]
    item: Option<Name>,
}

/// Consumer flags.
#[derive(Debug, Args)]
struct ConsumerArgs {
    /// Remove the item before running the command; the item is lost if the consumer dies
    #[arg(long)]
    at_most_once: bool,
    /// Seconds after which the item of an unresponsive consumer is released
    #[arg(long, default_value_t = 10)]
    ttl: i64,
    /// Time the command gets to exit when its claim is lost [default: a third of the ttl]
    #[arg(long, value_parser = duration, value_name = "DURATION")]
    grace: Option<Duration>,
}

/// `queue pop QUEUE [-- COMMAND]`
#[derive(Debug, Args)]
pub struct Pop {
    #[command(flatten)]
    target: QueueArgs,
    /// Fail instead of waiting if no item is available
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    consumer: ConsumerArgs,
    /// Command to run, with the item on stdin
    #[arg(last = true)]
    command: Vec<std::ffi::OsString>,
}

/// `queue work QUEUE -- COMMAND`
#[derive(Debug, Args)]
pub struct Work {
    #[command(flatten)]
    target: QueueArgs,
    /// Exit successfully when no item is available
    #[arg(long)]
    until_empty: bool,
    #[command(flatten)]
    consumer: ConsumerArgs,
    /// Command to run, with the item on stdin
    #[arg(last = true, required = true)]
    command: Vec<std::ffi::OsString>,
}

/// `queue condition QUEUE [CONDITION]`
#[derive(Debug, Args)]
pub struct SetCondition {
    #[command(flatten)]
    target: QueueArgs,
    condition: Option<String>,
}

impl Queue {
    pub(super) async fn run(self, globals: &Globals, printer: &Printer) -> Result<(), Failure> {
        let json = as_json(printer)?;
        match self {
            Self::Push(push) => push.run(globals).await,
            Self::Pop(pop) => pop.run(globals).await,
            Self::Work(work) => work.run(globals).await,
            Self::List(target) => list(&target, globals, json).await,
            Self::Condition(set) => set.run(globals).await,
            Self::Start(target) => start(&target, globals).await,
        }
    }
}

impl QueueArgs {
    fn keys(&self) -> Keys {
        Keys::new(&self.prefix, &self.queue)
    }
}

impl Push {
    async fn run(self, globals: &Globals) -> Result<(), Failure> {
        let value = super::publish::value(self.value)?;
        let keys = self.target.keys();
        let link = connect::link(globals).await?;
        // The item's number is the next revision. If an item with that number or higher exists, another client has
        // pushed in between, and we retry.
        let probe = ops::txn([], [ops::get_key(keys.condition())], []);
        let mut response = link.txn(Retry::Short, probe).await?;
        loop {
            let number = ops::revision_of(&response) + 1;
            let key = keys.item(&queue::id(number, self.item.as_ref()));
            let end = KeyRange::prefix(keys.items().as_bytes()).end;
            let behind = KeyRange {
                start: keys.item(&queue::id(number, None)).into(),
                end,
            };
            let request = ops::txn(
                [ops::empty(&behind)],
                [ops::put(&key, value.clone(), 0)],
                [ops::get_key(keys.condition())],
            );
            response = link.txn(Retry::Once, request).await?;
            if response.succeeded {
                return print_line(key);
            }
        }
    }
}

impl Pop {
    async fn run(self, globals: &Globals) -> Result<(), Failure> {
        let mut consumer = Consumer::open(&self.target, self.consumer, globals).await?;
        let popped = consumer.process_one(self.no_wait, &self.command).await;
        consumer.close().await;
        match popped? {
            true => Ok(()),
            false => Err(Failure::error(format!(
                "no item is available in queue {}",
                self.target.queue
            ))),
        }
    }
}

impl Work {
    async fn run(self, globals: &Globals) -> Result<(), Failure> {
        let mut consumer = Consumer::open(&self.target, self.consumer, globals).await?;
        let result = consumer.process_all(self.until_empty, &self.command).await;
        consumer.close().await;
        result
    }
}

async fn list(target: &QueueArgs, globals: &Globals, json: bool) -> Result<(), Failure> {
    let keys = target.keys();
    let link = connect::link(globals).await?;
    let request = ops::txn(
        [],
        [
            ops::get_keys(&KeyRange::prefix(keys.items().as_bytes()), 0),
            ops::get(&KeyRange::prefix(keys.claims().as_bytes())),
        ],
        [],
    );
    let response = link.txn(Retry::Short, request).await?;
    let items = keys.items();
    let claims = ops::kvs_of(&response, 1);
    let claims = claims.iter().map(|kv| (key_suffix(&keys.claims(), kv), kv));
    let claims: BTreeMap<&str, &KeyValue> = claims.collect();
    let mut rows = Vec::new();
    for item in ops::kvs_of(&response, 0) {
        let id = key_suffix(&items, item);
        if !queue::is_id(id) {
            continue;
        }
        let claim = claims.get(id);
        let worker = claim.map(|claim| String::from_utf8_lossy(&claim.value).into_owned());
        if json {
            rows.push(serde_json::json!({
                "item": id, "name": queue::name(id), "worker": worker,
                "token": claim.map(|claim| claim.create_revision),
            }));
        } else {
            print_line(format_args!(
                "{id}\t{}",
                worker.as_deref().unwrap_or("free")
            ))?;
        }
    }
    if json {
        print_line(serde_json::Value::Array(rows))?;
    }
    Ok(())
}

/// Returns the part of the key after `prefix`.
fn key_suffix<'a>(prefix: &str, kv: &'a KeyValue) -> &'a str {
    let key = std::str::from_utf8(&kv.key).unwrap_or_default();
    key.strip_prefix(prefix).unwrap_or_default()
}

impl SetCondition {
    async fn run(self, globals: &Globals) -> Result<(), Failure> {
        let keys = self.target.keys();
        let (condition, started) = (keys.condition(), keys.started());
        let Some(text) = self.condition else {
            let link = connect::link(globals).await?;
            let reads = [ops::get_key(&condition), ops::get_key(&started)];
            let response = link.txn(Retry::Short, ops::txn([], reads, [])).await?;
            let Some(found) = ops::key_of(&response, 0) else {
                return print_line("none");
            };
            let state = ops::key_of(&response, 1).map_or("waiting", |_| "started");
            return print_line(format_args!(
                "{}\t{state}",
                String::from_utf8_lossy(&found.value)
            ));
        };
        let set = if text == "none" {
            ops::delete(&condition)
        } else {
            let requested: Condition = text
                .parse()
                .map_err(|error: ConditionError| Failure::bad_arguments(error.to_string()))?;
            ops::put(&condition, requested.to_string(), 0)
        };
        let link = connect::link(globals).await?;
        let request = ops::txn([], [set, ops::delete(&started)], []);
        link.txn(Retry::Short, request).await?;
        Ok(())
    }
}

async fn start(target: &QueueArgs, globals: &Globals) -> Result<(), Failure> {
    let started = target.keys().started();
    let link = connect::link(globals).await?;
    let put = [ops::put(&started, "told", 0)];
    let request = ops::txn([ops::absent(&started)], put, []);
    link.txn(Retry::Short, request).await?;
    Ok(())
}
