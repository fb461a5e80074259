//! The store's members in one thread under a seeded world that tries to break them.
//!
//! The member, the machine, the watch hub and the log's recovery are the real ones; time, network, disks
//! and clients are simulated. A seed is a run: it can be repeated, traced, and debugged.
//! Start at `world.rs` (the events), then `promises.rs` (the checks) and `host.rs` (the shell).

mod agents;
mod bugs;
mod chance;
mod clock;
mod faults;
mod host;
mod net;
mod plan;
mod promises;
mod queue;
mod run;
mod watcher;
mod workload;
mod world;

use checker::{history, model};

pub use bugs::{ALL as BUGS, Bug};
pub use promises::Violation;
pub use run::{Options, Outcome, current_seed, run};
