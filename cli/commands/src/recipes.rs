//! The recipes: commands of `muster ctl` that etcdctl does not have. `docs/store/recipes.md` describes their key layout.
//! `rules/` decides without contacting a store.

mod balance;
mod barrier;
mod hooks;
pub(crate) mod instances;
mod monitor;
mod progress;
mod publish;
mod queue;
mod rules;
mod service;

use clap::Subcommand;
use store_ctl::failure::Failure;
use store_ctl::flags::Globals;
use store_ctl::format::Printer;

/// Coordination recipes.
#[derive(Debug, Subcommand)]
pub enum Recipe {
    /// Services and their instances: register, list, watch, resolve
    #[command(subcommand)]
    Service(service::Service),
    /// Choose among the instances of a service, round-robin or by weight
    #[command(subcommand)]
    Balance(balance::Balance),
    /// Work queues, with one consumer per item: push, pop, work, list
    #[command(subcommand)]
    Queue(Box<queue::Queue>),
    /// Publish a value to its subscribers
    Publish(publish::Publish),
    /// Read and watch a value, optionally running a command on each change
    Subscribe(publish::Subscribe),
    /// Track the live members of a group: join, list, watch
    #[command(subcommand)]
    Monitor(monitor::Monitor),
    /// Track the progress of tasks: run, report, show, watch
    #[command(subcommand)]
    Progress(Box<progress::Progress>),
    /// Synchronize processes: hold, set, release, wait, enter
    #[command(subcommand)]
    Barrier(barrier::Barrier),
}

impl store_ctl::Extension for Recipe {
    async fn run(self, globals: &Globals, printer: &Printer) -> Result<(), Failure> {
        match self {
            Self::Service(service) => service.run(globals, printer).await,
            Self::Balance(balance) => balance.run(globals, printer).await,
            Self::Queue(queue) => queue.run(globals, printer).await,
            Self::Publish(publish) => publish.run(globals, printer).await,
            Self::Subscribe(subscribe) => subscribe.run(globals, printer).await,
            Self::Monitor(monitor) => monitor.run(globals, printer).await,
            Self::Progress(progress) => progress.run(globals, printer).await,
            Self::Barrier(barrier) => barrier.run(globals, printer).await,
        }
    }
}
