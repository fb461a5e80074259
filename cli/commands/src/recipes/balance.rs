//! `balance`: lists the instances that take traffic, and picks one of them round-robin or by weight.
//! The selection algorithms are in `crate::recipes::rules::strategy`.

use catalog::record::Record;
use clap::{Args, Subcommand, ValueEnum};
use store_client::link::{Link, Retry};
use store_client::ops;
use store_ctl::connect;
use store_ctl::failure::Failure;
use store_ctl::flags::Globals;
use store_ctl::format::Printer;
use store_ctl::process::{as_json, print_line};

use super::service::{PrefixArgs, print_record};
use crate::recipes::instances::{Registry, host_port, no_instance_error};
use crate::recipes::rules::name::Name;
use crate::recipes::rules::strategy;
use crate::recipes::rules::table::eligible;

/// Load balancing subcommands.
#[derive(Debug, Subcommand)]
pub enum Balance {
    /// List the instances that take traffic, with their shares
    Table(Table),
    /// Pick the next instance
    Pick(Pick),
}

/// `balance table NAME`
#[derive(Debug, Args)]
pub struct Table {
    name: String,
    #[command(flatten)]
    prefix_args: PrefixArgs,
}

/// `balance pick NAME`
#[derive(Debug, Args)]
pub struct Pick {
    name: String,
    /// Selection strategy
    #[arg(long, value_enum, default_value_t = Strategy::RoundRobin)]
    by: Strategy,
    /// Number of picks
    #[arg(long, default_value_t = 1)]
    count: u64,
    /// Key prefix of the shared round-robin counters
    #[arg(long, default_value = "/balance")]
    turns: String,
    #[command(flatten)]
    prefix_args: PrefixArgs,
}

/// How an instance is chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Strategy {
    /// Round-robin, using a counter in the store that all clients share
    RoundRobin,
    /// Round-robin in proportion to the weights
    WeightedRoundRobin,
    /// At random by weight; writes nothing
    Weighted,
}

impl Balance {
    pub(super) async fn run(self, globals: &Globals, printer: &Printer) -> Result<(), Failure> {
        let json = as_json(printer)?;
        match self {
            Self::Table(table) => table.run(globals, json).await,
            Self::Pick(pick) => pick.run(globals, json).await,
        }
    }
}

async fn table(name: &str, at: &PrefixArgs, link: &Link) -> Result<Vec<Record>, Failure> {
    let eligible = eligible(Registry::new(&at.prefix).read(link, Some(name)).await?);
    if eligible.is_empty() {
        return Err(no_instance_error(name));
    }
    Ok(eligible)
}

impl Table {
    async fn run(self, globals: &Globals, json: bool) -> Result<(), Failure> {
        let link = connect::link(globals).await?;
        let eligible = table(&self.name, &self.prefix_args, &link).await?;
        let sum: f64 = eligible.iter().map(|record| f64::from(record.weight)).sum();
        let share = |record: &Record| f64::from(record.weight) / sum;
        if json {
            let rows = eligible.iter().map(|record| {
                serde_json::json!({
                    "instance": record.instance, "address": host_port(record),
                    "weight": record.weight, "share": share(record),
                })
            });
            return print_line(serde_json::Value::Array(rows.collect()));
        }
        eligible.iter().try_for_each(|record| {
            print_line(format_args!(
                "{}\t{}\t{}\t{:.1}%",
                record.instance,
                host_port(record),
                record.weight,
                share(record) * 100.0
            ))
        })
    }
}

impl Pick {
    async fn run(self, globals: &Globals, json: bool) -> Result<(), Failure> {
        let invalid = |error: crate::recipes::rules::name::NameError| {
            Failure::bad_arguments(error.to_string())
        };
        let name: Name = self.name.replace('/', "-").parse().map_err(invalid)?;
        let key = format!("{}/{name}", self.turns.trim_end_matches('/'));
        let link = connect::link(globals).await?;
        let eligible = table(&self.name, &self.prefix_args, &link).await?;
        let weights: Vec<u32> = eligible.iter().map(|record| record.weight).collect();
        for _ in 0..self.count {
            let chosen = match self.by {
                Strategy::Weighted => strategy::weighted(rand::random(), &weights),
                Strategy::RoundRobin => {
                    strategy::round_robin(next_counter(&key, &link).await?, eligible.len())
                }
                Strategy::WeightedRoundRobin => {
                    strategy::weighted_round_robin(next_counter(&key, &link).await?, &weights)
                }
            };
            let chosen = chosen.and_then(|at| eligible.get(at));
            print_record(chosen.ok_or_else(|| no_instance_error(&self.name))?, json)?;
        }
        Ok(())
    }
}

/// Increments the shared counter and returns its previous value, starting at 0. No two callers get the same value. A
/// value is skipped if its response is lost.
async fn next_counter(key: &str, link: &Link) -> Result<u64, Failure> {
    let mut last_seen = (0, 0);
    loop {
        let (turn, changed): (u64, i64) = last_seen;
        let request = ops::txn(
            [ops::modified_at(key, changed)],
            [ops::put(key, turn.wrapping_add(1).to_string(), 0)],
            [ops::get_key(key)],
        );
        let response = link.txn(Retry::Short, request).await?;
        if response.succeeded {
            return Ok(turn);
        }
        last_seen = match ops::key_of(&response, 0) {
            None => (0, 0),
            Some(kv) => {
                let text = std::str::from_utf8(&kv.value).unwrap_or_default();
                let turn = text.parse().map_err(|_| {
                    Failure::error(format!("invalid round-robin counter in {key}: {text:?}"))
                        .hint("delete the key, or choose another prefix with --turns")
                })?;
                (turn, kv.mod_revision)
            }
        };
    }
}
