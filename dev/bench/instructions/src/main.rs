//! Counts the instructions of the hot paths with valgrind. Unlike times, counts do not depend on the machine's load.
//!
//! `paths` calls the internals without network or threads. `count` runs each path twice, with only its set-up and
//! completely, and takes the difference.

mod count;
mod lone;
mod paths;
mod table;

use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

use crate::paths::{PATHS, Path};

/// The same allocator as in muster.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Counts the instructions of the hot paths
#[derive(Parser)]
struct Args {
    /// Only these paths
    #[arg(long, value_name = "NAME", value_parser = named)]
    path: Vec<&'static Path>,
    /// Compare with the counts in this file
    #[arg(
        long,
        value_name = "FILE",
        default_value = "dev/bench/instructions/counts.json"
    )]
    against: PathBuf,
    /// Keep the counts in that file, for later comparisons
    #[arg(long, conflicts_with = "path")]
    keep: bool,
    /// Run one path; valgrind starts this
    #[arg(long, value_name = "NAME", value_parser = named, hide = true)]
    run: Option<&'static Path>,
    /// Only prepare what `--run` would run
    #[arg(long, requires = "run", hide = true)]
    prepare_only: bool,
}

fn named(name: &str) -> Result<&'static Path, String> {
    PATHS.iter().find(|path| path.name == name).ok_or_else(|| {
        let names: Vec<_> = PATHS.iter().map(|path| path.name).collect();
        format!("expected one of {}", names.join(", "))
    })
}

fn main() -> ExitCode {
    let args = Args::parse();
    let done = match args.run {
        Some(path) => {
            path.go(args.prepare_only);
            Ok(())
        }
        None => compare(&args),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // `agent::chain` would add tokio and hyper to this build, which CI optimises only for the counts.
            let causes = std::iter::successors(Some(&*error), |&cause| cause.source());
            let causes: Vec<_> = causes.map(ToString::to_string).collect();
            eprintln!("error: {}", causes.join(": "));
            ExitCode::FAILURE
        }
    }
}

fn compare(args: &Args) -> Result<(), Box<dyn Error>> {
    let before = table::read(&args.against)?;
    let chosen: Vec<&Path> = if args.path.is_empty() {
        PATHS.iter().collect()
    } else {
        args.path.clone()
    };
    let mut counts = Vec::new();
    let mut regressed = Vec::new();
    for path in chosen {
        let count = count::each(path)?;
        println!(
            "{}",
            table::line(path, count, before.get(path.name).copied())
        );
        if before
            .get(path.name)
            .is_some_and(|before| table::is_regression(*before, count))
        {
            regressed.push(path.name);
        }
        counts.push((path.name.to_owned(), count));
    }
    if args.keep {
        table::write(&args.against, counts)?;
    } else if !regressed.is_empty() {
        let names = regressed.join(", ");
        let hint = "if that is intended, record the new counts with `make instructions KEEP=1`";
        return Err(format!("more instructions than recorded: {names}\nhint: {hint}").into());
    }
    Ok(())
}
