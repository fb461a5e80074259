//! Closed-loop load: each client waits for its response before it sends the next request.
//!
//! A failed operation fails the run, so an error can never count as a fast response.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use end_to_end::process::Process;
use tokio::task::JoinSet;

use crate::cases::Run;
use crate::report::{Figures, Metric, quantile};
use crate::{Result, usage};

const WARM_UP: Duration = Duration::from_secs(1);

/// Longest wait for a fixed amount of work: several times the time that etcd needs to load five million keys.
const WORK_TIMEOUT: Duration = Duration::from_secs(900);

/// Clients that repeat an operation, and the latencies of the completed ones in milliseconds.
struct Load {
    clients: JoinSet<Result<()>>,
    latencies: Rc<RefCell<Vec<f64>>>,
}

impl Load {
    fn start(
        clients: impl IntoIterator<Item = impl AsyncFnMut() -> Result<()> + 'static>,
        times: usize,
    ) -> Self {
        let mut load = Self {
            clients: JoinSet::new(),
            latencies: Rc::default(),
        };
        for mut operation in clients {
            let latencies = Rc::clone(&load.latencies);
            load.clients.spawn_local(async move {
                for _ in 0..times {
                    let sent = Instant::now();
                    operation().await?;
                    latencies.borrow_mut().push(millis(sent.elapsed()));
                }
                Ok(())
            });
        }
        load
    }

    /// Runs until all clients have finished or `limit` has passed; returns the latencies of that time.
    async fn run(&mut self, limit: Duration) -> Result<Vec<f64>> {
        let deadline = tokio::time::Instant::now() + limit;
        while let Ok(Some(ended)) =
            tokio::time::timeout_at(deadline, self.clients.join_next()).await
        {
            ended??;
        }
        Ok(self.latencies.take())
    }

    async fn measure(&mut self, server: &Process, limit: Duration) -> Result<Figures> {
        let server_cpu = usage::cpu_seconds(server.pid())?;
        let own_cpu = usage::cpu_seconds(std::process::id())?;
        let started = Instant::now();
        let latencies = self.run(limit).await?;
        let (count, seconds) = (latencies.len() as f64, started.elapsed().as_secs_f64());
        let server_cpu = usage::cpu_seconds(server.pid())? - server_cpu;
        let own_cpu = usage::cpu_seconds(std::process::id())? - own_cpu;
        let mut figures = summarize(latencies)?;
        figures.extend([
            (Metric::PerSecond, count / seconds),
            (Metric::CpuUs, server_cpu * 1e6 / count),
            (Metric::ResidentMib, usage::resident_mib(server)),
            (Metric::GeneratorCores, own_cpu / seconds),
        ]);
        Ok(figures)
    }
}

/// Repeats each client's operation for `--seconds`, after a warm-up.
pub(crate) async fn timed(
    run: Run<'_>,
    server: &Process,
    clients: impl IntoIterator<Item = impl AsyncFnMut() -> Result<()> + 'static>,
) -> Result<Figures> {
    let mut load = Load::start(clients, usize::MAX);
    load.run(WARM_UP).await?;
    load.measure(server, Duration::from_secs(run.args.seconds))
        .await
}

/// Repeats each client's operation a fixed number of times.
pub(crate) async fn counted(
    times: usize,
    server: &Process,
    clients: impl IntoIterator<Item = impl AsyncFnMut() -> Result<()> + 'static>,
) -> Result<Figures> {
    let mut load = Load::start(clients, times);
    let figures = load.measure(server, WORK_TIMEOUT).await?;
    if !load.clients.is_empty() {
        return Err(format!("the load did not finish within {WORK_TIMEOUT:?}").into());
    }
    Ok(figures)
}

/// The median and the 99th percentile of latencies in milliseconds.
pub(crate) fn summarize(mut latencies: Vec<f64>) -> Result<Figures> {
    let mut at = |share| quantile(&mut latencies, share).ok_or("no operation completed");
    Ok([(Metric::MedianMs, at(0.5)?), (Metric::P99Ms, at(0.99)?)].into())
}

pub(crate) fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn every_operation_counts_once_and_one_failure_fails_the_run() {
        let client = |works| async move || if works { Ok(()) } else { Err("refused".into()) };
        let checks = async {
            let mut load = Load::start([true, true].map(client), 3);
            assert_eq!(load.run(WORK_TIMEOUT).await.unwrap().len(), 6);
            assert!(summarize(load.run(WORK_TIMEOUT).await.unwrap()).is_err());
            let mut load = Load::start([true, false].map(client), 3);
            assert_eq!(
                load.run(WORK_TIMEOUT).await.unwrap_err().to_string(),
                "refused"
            );
        };
        tokio::task::LocalSet::new().run_until(checks).await;
    }
}
