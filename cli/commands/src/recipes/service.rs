//! `service`: registers, lists, watches and resolves service instances. It writes the same records as the registrator
//! does for containers, so templates and balancers treat both alike.

mod check;
mod granted;
mod overridden;
mod register;

use catalog::record::Record;
use clap::{Args, Subcommand};
use store_client::mirror::{Change, ChangeKind, Event, Follow};
use store_ctl::child::Job;
use store_ctl::connect;
use store_ctl::failure::Failure;
use store_ctl::flags::Globals;
use store_ctl::format::Printer;
use store_ctl::process::{as_json, print_line};

use self::register::Register;
use super::hooks::Hooks;
use crate::recipes::instances::{Registry, host_port, no_instance_error};
use crate::recipes::rules::strategy;
use crate::recipes::rules::table::eligible;

/// Service subcommands.
#[derive(Debug, Subcommand)]
pub enum Service {
    /// Register an instance while a command runs, or until interrupted
    Register(Box<Register>),
    /// List the registered instances
    List(List),
    /// Print the current instances, then every change
    Watch(Watch),
    /// Print one instance that takes traffic, chosen at random by weight
    Resolve(Resolve),
}

/// Location of the registry.
#[derive(Debug, Args)]
pub(super) struct PrefixArgs {
    /// Key prefix of the registry
    #[arg(long, default_value = "/services")]
    pub(super) prefix: String,
}

/// `service list [NAME]`
#[derive(Debug, Args)]
pub struct List {
    name: Option<String>,
    #[command(flatten)]
    prefix_args: PrefixArgs,
}

/// `service watch [NAME] [-- COMMAND]`
#[derive(Debug, Args)]
pub struct Watch {
    name: Option<String>,
    #[command(flatten)]
    prefix_args: PrefixArgs,
    /// Command to run for each change, with the details in `MUSTER_…` variables
    #[arg(last = true)]
    command: Vec<std::ffi::OsString>,
}

/// `service resolve NAME`
#[derive(Debug, Args)]
pub struct Resolve {
    name: String,
    #[command(flatten)]
    prefix_args: PrefixArgs,
}

impl Service {
    pub(super) async fn run(self, globals: &Globals, printer: &Printer) -> Result<(), Failure> {
        let json = as_json(printer)?;
        match self {
            Self::Register(register) => register.run(globals, json).await,
            Self::List(list) => list.run(globals, json).await,
            Self::Watch(watch) => watch.run(globals, json).await,
            Self::Resolve(resolve) => resolve.run(globals, json).await,
        }
    }
}

impl List {
    async fn run(self, globals: &Globals, json: bool) -> Result<(), Failure> {
        let registry = Registry::new(&self.prefix_args.prefix);
        let link = connect::link(globals).await?;
        let records = registry.read(&link, self.name.as_deref()).await?;
        if json {
            let records: Vec<String> = records.iter().map(Record::to_json).collect();
            return print_line(format_args!("[{}]", records.join(",")));
        }
        records
            .iter()
            .try_for_each(|record| print_line(line(record)))
    }
}

impl Watch {
    async fn run(self, globals: &Globals, json: bool) -> Result<(), Failure> {
        let registry = Registry::new(&self.prefix_args.prefix);
        let link = connect::link(globals).await?;
        let mut follow = Follow::new(&link, registry.range(self.name.as_deref()));
        let hooks = Hooks::default();
        let followed = async {
            loop {
                let (Event::Listed { changes, .. } | Event::Advanced { changes, .. }) =
                    follow.next().await?;
                for change in &changes {
                    self.emit(&hooks, &registry, change, json).await?;
                }
            }
        };
        hooks.until_interrupted(followed).await
    }

    async fn emit(
        &self,
        hooks: &Hooks,
        registry: &Registry,
        change: &Change,
        json: bool,
    ) -> Result<(), Failure> {
        let (label, entry) = match change.kind() {
            ChangeKind::Created => ("joined", &change.after),
            ChangeKind::Modified => ("changed", &change.after),
            ChangeKind::Deleted => ("left", &change.before),
            // Only its lease was changed.
            ChangeKind::Rewritten => return Ok(()),
        };
        let value = entry.as_ref().map(|entry| &entry.value[..]);
        let Some(record) = registry.record(&change.key, value.unwrap_or_default()) else {
            return Ok(());
        };
        if self.name.as_ref().is_some_and(|name| *name != record.name) {
            return Ok(());
        }
        if json {
            let record = record.to_json();
            print_line(format_args!(r#"{{"event":"{label}","record":{record}}}"#))?;
        } else {
            print_line(format_args!("{label}\t{}", line(&record)))?;
        }
        let job = Job {
            args: &self.command,
            variables: vec![
                ("MUSTER_EVENT", label.to_owned()),
                ("MUSTER_SERVICE", record.name.clone()),
                ("MUSTER_INSTANCE", record.instance.clone()),
                ("MUSTER_ADDRESS", host_port(&record)),
                ("MUSTER_STATE", record.state.to_string()),
            ],
            ..Job::default()
        };
        hooks.run(job).await;
        Ok(())
    }
}

impl Resolve {
    async fn run(self, globals: &Globals, json: bool) -> Result<(), Failure> {
        let registry = Registry::new(&self.prefix_args.prefix);
        let link = connect::link(globals).await?;
        let eligible = eligible(registry.read(&link, Some(&self.name)).await?);
        let weights: Vec<u32> = eligible.iter().map(|record| record.weight).collect();
        let chosen = strategy::weighted(rand::random(), &weights);
        let chosen = chosen.and_then(|at| eligible.get(at));
        print_record(chosen.ok_or_else(|| no_instance_error(&self.name))?, json)
    }
}

pub(super) fn print_record(record: &Record, json: bool) -> Result<(), Failure> {
    if json {
        print_line(record.to_json())
    } else {
        print_line(host_port(record))
    }
}

fn line(record: &Record) -> String {
    let (name, instance, state) = (&record.name, &record.instance, record.state);
    format!("{name}\t{instance}\t{}\t{state}", host_port(record))
}
