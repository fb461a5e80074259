//! The health check of `service register --check-http`: the registrator's HTTP probe and thresholds, for one instance.
//! A task runs the probes, so that a slow store delays none of them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use catalog::record::{Record, State};
use registrator::rules::check::{CheckSpec, Streak};
use store_ctl::failure::Failure;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// A tenth of the registrator's default, which is meant for all containers of a host. A failing instance is deregistered
/// after about three seconds.
const INTERVAL: &str = "1s";

/// A running check. Dropping it ends the probes.
pub(super) struct Check {
    state: watch::Receiver<State>,
    _task: JoinSet<()>,
}

impl Check {
    pub(super) fn start(spec: CheckSpec, record: &Record) -> Self {
        let address = SocketAddr::new(record.address, record.port);
        let host = registrator::rules::check::host_of(&record.routes);
        let (sender, state) = watch::channel(State::Starting);
        let mut task = JoinSet::new();
        task.spawn(probe(spec, address, host, sender));
        Self { state, _task: task }
    }

    /// Waits until the check has this state. Safe to cancel.
    pub(super) async fn becomes(&mut self, wanted: State) {
        // The sender lives as long as `self`.
        let _ = self.state.wait_for(|state| *state == wanted).await;
    }
}

/// Reads the value of `--check-http` as the label `muster.check.http` is read.
pub(super) fn spec(path: &str) -> Result<CheckSpec, Failure> {
    let labels = [("http", path), ("interval", INTERVAL)];
    let labels = BTreeMap::from(labels.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let is_path = !path.is_empty()
        && !path.starts_with(':')
        && !path.starts_with("http://")
        && !path.starts_with("https://")
        && http::Uri::try_from(format!("/{path}")).is_ok();
    let spec = CheckSpec::read(&labels, false, &mut Vec::new());
    spec.filter(|_| is_path).ok_or_else(|| {
        Failure::bad_arguments(format!("--check-http {path:?} is not a path"))
            .hint("write it like /health; the check uses the instance's address and port")
    })
}

/// Probes forever, and prints each failure and recovery once.
async fn probe(
    spec: CheckSpec,
    address: SocketAddr,
    host: Option<String>,
    state: watch::Sender<State>,
) {
    let mut streak = Streak::default();
    loop {
        let result = registrator::probe_http(&spec, address, host.as_deref()).await;
        if streak.record(result.is_ok(), &spec, false) {
            let before = state.send_replace(streak.state());
            match (before, result) {
                (State::Starting, Ok(())) => {}
                (State::Starting, Err(reason)) => {
                    eprintln!("waiting for the check of {address} to pass: {reason}");
                }
                (_, Ok(())) => eprintln!("the check of {address} passes; registering"),
                (_, Err(reason)) => {
                    eprintln!("the check of {address} fails: {reason}; deregistering");
                }
            }
        }
        sleep(Duration::from_millis(spec.interval_ms)).await;
    }
}
