//! Looks at the proxy's workers, and ends the old ones that `generations.rs` chooses.

use std::time::{Duration, Instant};

use catalog::agent::OldWorkers;
use rustix::process::{Pid, Signal, kill_process};
use tokio::sync::watch;

use crate::generations::{Generations, Worker};
use crate::process::Process;
use crate::proxy::{Front, Proxy};

/// At most a few reloads fit between two looks.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Without old workers, the looks end this long after the configuration has changed. That covers a slow reload.
const WATCH_TIME: Duration = Duration::from_secs(30);
/// nginx has a worker for each core.
const BYTES_PER_CORE: u64 = 128 << 20;

pub(crate) async fn bound(front: Front, report: watch::Sender<OldWorkers>) {
    let cores = std::thread::available_parallelism().map_or(1, usize::from) as u64;
    let bytes_max = front
        .requests
        .options
        .old_bytes_max
        .unwrap_or(cores * BYTES_PER_CORE);
    let slots_max = if front.proxy == Proxy::Nginx {
        front.requests.files
    } else {
        0
    };
    let mut generations = Generations::new(bytes_max, slots_max);
    let (mut version, mut since) = (None, Instant::now());
    loop {
        report.send_if_modified(|last| std::mem::replace(last, generations.report) != *last);
        tokio::time::sleep(POLL_INTERVAL).await;
        let found = front
            .file()
            .metadata()
            .and_then(|file| file.modified())
            .ok();
        if std::mem::replace(&mut version, found) != found || generations.report.count > 0 {
            since = Instant::now();
        } else if since.elapsed() > WATCH_TIME {
            continue;
        }
        let folder = front.folder.clone();
        let look = move || {
            Some(
                Process::find(&folder)?
                    .workers()
                    .map(|all| Vec::from_iter(all.into_iter().filter_map(worker))),
            )
        };
        let [old, current] = tokio::task::spawn_blocking(look)
            .await
            .ok()
            .flatten()
            .unwrap_or_default();
        let is_first = generations.report.ended == 0;
        let ended = generations.step(&old, &current);
        if is_first && !ended.is_empty() {
            tracing::warn!(
                "the proxy's old workers have reached the {} MiB of --proxy-reload-memory; ending the oldest with their connections",
                bytes_max >> 20
            );
        }
        for pid in ended.iter().filter_map(|one| Pid::from_raw(one.id.0)) {
            // Fails only if it has just ended.
            let _ = kill_process(pid, Signal::TERM);
        }
    }
}

/// Every user may read a process's status, unlike its memory maps and its list of files (proc_pid_status(5)).
fn worker(id: (i32, u64)) -> Option<Worker> {
    let status = agent::process::status(id.0)?;
    Some(Worker {
        id,
        bytes: status.rssanon? << 10,
        files: status.fdsize.into(),
    })
}
