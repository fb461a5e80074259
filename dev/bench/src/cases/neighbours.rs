//! The latency of good clients beside bad ones, with the load of the end-to-end test. The store may use all cores.

use std::time::Duration;

use end_to_end::neighbours;

use super::Run;
use crate::cluster::Cluster;
use crate::report::{Figures, Metric};
use crate::{Result, load};

/// Both stores get the same mix.
const SEED: u64 = 1;

/// Long enough for each bad client to change its offence.
const SECONDS_MIN: u64 = 10;

pub(super) async fn latency(run: Run<'_>) -> Result<Figures> {
    let cluster = Cluster::start(run, 1).await?;
    let span = Duration::from_secs(run.args.seconds.max(SECONDS_MIN));
    let durations = neighbours::run(cluster.address(), SEED, span)?;
    let mut figures = load::summarize(durations.into_iter().map(load::millis).collect())?;
    let peak_mib = cluster.process().peak_kib() as f64 / 1024.0;
    figures.insert(Metric::ResidentMib, peak_mib);
    Ok(figures)
}
