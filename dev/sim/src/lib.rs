//! The store's members in one thread under a seeded world that tries to break them.
//!
//! The member, the machine, the watch hub and the log's recovery are the real ones; time, network, disks
//! and clients are simulated. A seed is a run: it can be repeated, traced, and debugged.
//! Start at `world.rs` (the events), then `invariants.rs` (the checks) and `host.rs` (the shell).

mod agents;
mod bugs;
mod clock;
mod faults;
mod host;
mod invariants;
mod net;
mod plan;
mod proxies;
mod queue;
mod rng;
mod run;
mod watcher;
mod workload;
mod world;

use checker::{history, model};

pub use bugs::{ALL as BUGS, Bug};
pub use invariants::Violation;
pub use run::{Options, Outcome, current_seed, run};
