//! Measures muster and etcd side by side: the same load, in alternating rounds, on fresh data folders.
//!
//! `cases` lists the measurements, `cluster` starts the stores, `grpc` and `load` generate the load on one thread,
//! and `report` writes the results.

mod args;
mod cases;
mod cluster;
mod grpc;
mod load;
mod report;
mod usage;

use std::process::ExitCode;

use clap::Parser;

use crate::args::Args;
use crate::cases::{CASES, Case, Run};
use crate::report::{Figures, Measurement, Report};

/// Any failure ends the benchmark, so callers never need to tell errors apart.
type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// With the system allocator, the generator can become the bottleneck.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    match measure(&Args::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {}", agent::chain(&*error));
            ExitCode::FAILURE
        }
    }
}

fn measure(args: &Args) -> Result<()> {
    let mut report = Report::read(args.json.as_deref())?;
    for case in CASES.iter().filter(|case| args.selects(case)) {
        let mut measurement = Measurement::new(args)?;
        for round in 1..=args.rounds {
            for &store in &args.stores {
                let figures = run_once(case, Run { args, store })?;
                eprintln!(
                    "{} {round}/{} {store:?}: {figures:.3?}",
                    case.name, args.rounds
                );
                measurement.add(store, figures);
            }
        }
        report.insert(case.name, measurement);
        // After every case, so that a later failure loses nothing.
        if let Some(path) = &args.json {
            report.write(path)?;
        }
    }
    print!("{}", report.table(CASES.iter()));
    match &args.document {
        Some(path) => report.publish(path),
        None => Ok(()),
    }
}

/// Each run has its own runtime, so none of its connections or tasks outlives it.
fn run_once(case: &Case, run: Run<'_>) -> Result<Figures> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    tokio::task::LocalSet::new().block_on(&runtime, (case.run)(run))
}
