//! Keys that change for long below a confd that follows them, and what memory does meanwhile.
//!
//! Each sample is a line on standard error at once; the report has the levels of each twelfth of the time, and the slope of
//! the line that fits the second half best: a leak climbs there as well, a cache that fills does not.

use std::error::Error;
use std::fmt::Write;
use std::time::{Duration, Instant};

use crate::args::Args;
use crate::cases::Run;
use crate::cases::churn::Churn;
use crate::cases::kept::Whose;
use crate::contender::{Contender, Server};
use crate::process::{ProcessError, Usage};
use crate::report::{self, Machine, Report};
use crate::sample::Meter;
use crate::tournament;

/// Time between two looks at memory.
const SAMPLE_EVERY: Duration = Duration::from_secs(10);

/// Samples between two compactions and editions of the template: a minute.
const HOUSE_EVERY: usize = 6;

/// Rows of the table.
const PARTS: usize = 12;

/// How things stood at one time.
#[derive(Clone, Copy, Debug)]
struct Point {
    at: Duration,
    confd: Usage,
    store: Usage,
}

/// Lets `pace` keys change per second for so many minutes, on the first store that is chosen.
pub(crate) fn run(args: &Args, minutes: u32, pace: u32) -> Result<(), Box<dyn Error>> {
    let (programs, settings) = (args.programs(), args.settings());
    let contender = *args.contenders.first().unwrap_or(&Contender::Muster);
    let mut server = Server::start(
        contender,
        &programs,
        &args.data_dir,
        args.port,
        settings.value_bytes,
        1,
    )?;
    let run = Run {
        server: &mut server,
        programs: &programs,
        settings: &settings,
        seed: 0,
    };
    let mut churn = Churn::start(&run, Whose::Muster)?;
    let begun = Instant::now();
    let look = |churn: &Churn| {
        Ok::<_, ProcessError>(Point {
            at: begun.elapsed(),
            confd: Usage::of(&[churn.kept.process()])?,
            store: Usage::of(&run.server.processes())?,
        })
    };
    let first = look(&churn)?;
    let mut points = Vec::new();
    let end = Duration::from_secs(60) * minutes;
    while begun.elapsed() < end {
        churn.run_for(SAMPLE_EVERY, pace, &mut Meter::idle())?;
        let point = look(&churn)?;
        eprintln!(
            "{:6.0} s  confd {:7} KiB {:7.2} s of CPU, store {:7} KiB {:7.2} s",
            point.at.as_secs_f64(),
            point.confd.resident_bytes / 1024,
            point.confd.cpu.as_secs_f64(),
            point.store.resident_bytes / 1024,
            point.store.cpu.as_secs_f64(),
        );
        points.push(point);
        if points.len().is_multiple_of(HOUSE_EVERY) {
            churn.keep_house(&run, (points.len() / HOUSE_EVERY) as u64)?;
        }
    }
    // Whatever happened to it, it still does its work.
    churn.settle()?;
    let head = Report {
        date: report::today(),
        commit: tournament::commit(),
        command: tournament::command(),
        note: args.note.clone(),
        machine: Machine::this(&args.data_dir),
        versions: vec![programs.version(contender)],
        settings: settings.clone(),
        rounds: 1,
        rows: Vec::new(),
        failures: Vec::new(),
    };
    let text = format!(
        "{}\n{}",
        report::tables(&head).trim_end(),
        table(first, &points, pace)
    );
    println!("{text}");
    if let Some(document) = &args.document {
        report::insert(document, args.part.as_deref(), &text)?;
    }
    Ok(())
}

/// The levels, and the slopes.
fn table(first: Point, points: &[Point], pace: u32) -> String {
    let mut out = format!(
        "{pace} changes per second of 10,000 keys, all in one file; each minute a compaction and an edited template.\n\n\
         | minute | confd resident | CPU | store resident | CPU |\n|--:|--:|--:|--:|--:|\n"
    );
    let mib = |bytes: u64| bytes as f64 / f64::from(1 << 20);
    let mut first = &first;
    for part in points.chunks(points.len().div_ceil(PARTS).max(1)) {
        let last = &part[part.len() - 1];
        let elapsed = (last.at - first.at).as_secs_f64().max(f64::MIN_POSITIVE);
        let share = |of: fn(&Point) -> Usage| {
            let used = of(last).cpu.saturating_sub(of(first).cpu);
            used.as_secs_f64() / elapsed * 100.0
        };
        // Writing into a string cannot fail.
        let _ = writeln!(
            out,
            "| {:.0} | {:.1} MiB | {:.1} % | {:.1} MiB | {:.1} % |",
            last.at.as_secs_f64() / 60.0,
            mib(last.confd.resident_bytes),
            share(|point| point.confd),
            mib(last.store.resident_bytes),
            share(|point| point.store),
        );
        first = last;
    }
    let half = &points[points.len() / 2..];
    let slope = |of: fn(&Point) -> Usage| {
        let pairs = half.iter().map(|point| {
            (
                point.at.as_secs_f64() / 3600.0,
                mib(of(point).resident_bytes),
            )
        });
        slope(&pairs.collect::<Vec<_>>())
    };
    let _ = write!(
        out,
        "\nSlope of the second half: confd {:+.2} MiB per hour, store {:+.2} MiB per hour.",
        slope(|point| point.confd),
        slope(|point| point.store)
    );
    out
}

/// Of the straight line with the least squares; 0 where there is none.
fn slope(points: &[(f64, f64)]) -> f64 {
    let count = points.len().max(1) as f64;
    let mean = |of: fn(&(f64, f64)) -> f64| points.iter().map(of).sum::<f64>() / count;
    let (middle, level) = (mean(|point| point.0), mean(|point| point.1));
    let (mut rise, mut run) = (0.0, 0.0);
    for (at, value) in points {
        rise += (at - middle) * (value - level);
        run += (at - middle) * (at - middle);
    }
    if run > 0.0 { rise / run } else { 0.0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leak_has_a_slope_and_noise_has_none() {
        let of = |value: fn(f64) -> f64| {
            let points = (0..100).map(|number| f64::from(number) / 100.0);
            slope(&points.map(|at| (at, value(at))).collect::<Vec<_>>())
        };
        assert!((of(|at| 30.0 + 5.0 * at) - 5.0).abs() < 1e-9);
        assert!(of(|_| 30.0).abs() < 1e-9);
        assert!(of(|at| 30.0 + (at * 314.0).sin()).abs() < 0.5);
        assert_eq!(slope(&[]), 0.0);
        assert_eq!(slope(&[(1.0, 2.0)]), 0.0);
    }

    #[test]
    fn the_table_has_levels_and_what_was_used_between_them() {
        let mut points = (0..=24).map(|number| Point {
            at: Duration::from_secs(300 * number),
            confd: Usage {
                cpu: Duration::from_secs(30 * number),
                resident_bytes: 20 << 20,
                peak_bytes: 0,
            },
            store: Usage {
                resident_bytes: number << 20,
                ..Usage::default()
            },
        });
        let first = points.next().unwrap();
        let table = table(first, &points.collect::<Vec<_>>(), 7);
        assert!(
            table.contains("| 10 | 20.0 MiB | 10.0 % | 2.0 MiB | 0.0 % |"),
            "{table}"
        );
        assert!(
            table.contains("| 120 | 20.0 MiB | 10.0 % | 24.0 MiB | 0.0 % |"),
            "{table}"
        );
        assert!(
            table.ends_with("confd +0.00 MiB per hour, store +12.00 MiB per hour."),
            "{table}"
        );
    }
}
