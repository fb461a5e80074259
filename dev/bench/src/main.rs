//! Measures muster and etcd side by side: the same load, in alternating rounds, on fresh data folders.
//! Compares muster's proxies with Traefik and Caddy, and confd with consul-template, in the same way.
//! Measures fleets in network namespaces.
//!
//! `cases` lists the measurements, `cluster` starts the stores and `proxy` the proxies, `grpc` and `load` generate
//! the load on one thread, and `report` writes the results.

mod args;
mod cases;
mod cluster;
mod grpc;
mod load;
mod proxy;
mod report;
mod usage;

use std::process::ExitCode;

use clap::Parser;

use crate::args::Args;
use crate::cases::{CASES, FLEET_CASES, PROXY_CASES, Run, Running, TEMPLATE_CASES};
use crate::cluster::Store;
use crate::report::{Figures, Measurement, Report, Subject};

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
        let run = |store| run_once((case.run)(Run { args, store }));
        alternate(args, &mut report, case.name, &args.stores, run)?;
    }
    for case in PROXY_CASES.iter().filter(|case| args.selects(case)) {
        let run = |proxy| run_once((case.run)(args, proxy));
        alternate(args, &mut report, case.name, &args.proxies, run)?;
    }
    for case in TEMPLATE_CASES.iter().filter(|case| args.selects(case)) {
        let run = |renderer| run_once((case.run)(args, renderer));
        alternate(args, &mut report, case.name, &args.renderers, run)?;
    }
    for case in FLEET_CASES.iter().filter(|case| args.selects(case)) {
        let run = |_| (case.run)(args);
        alternate(args, &mut report, case.name, &[Store::Muster], run)?;
    }
    print!("{}", report.tables(|_| true));
    match &args.document {
        Some(path) => report.publish(path),
        None => Ok(()),
    }
}

/// Runs one case for all rounds, with each subject in turn.
fn alternate<S: Copy + Into<Subject>>(
    args: &Args,
    report: &mut Report,
    case: &str,
    subjects: &[S],
    run: impl Fn(S) -> Result<Figures>,
) -> Result<()> {
    let mut measurement = Measurement::new(args, subjects.iter().map(|&one| one.into()))?;
    for round in 1..=args.rounds {
        for &subject in subjects {
            let figures = run(subject)?;
            let subject: Subject = subject.into();
            eprintln!("{case} {round}/{} {subject:?}: {figures:.3?}", args.rounds);
            measurement.add(subject, figures);
        }
    }
    report.insert(case, measurement);
    // After every case, so that a later failure loses nothing.
    args.json.as_ref().map_or(Ok(()), |path| report.write(path))
}

/// Each run has its own runtime, so none of its connections or tasks outlives it.
fn run_once(running: Running<'_>) -> Result<Figures> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    tokio::task::LocalSet::new().block_on(&runtime, running)
}
