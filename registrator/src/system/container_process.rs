//! Names the main process of a container, so that a reader of its record can tell whether that run still lasts,
//! and the host of its engine.

use std::time::{Duration, UNIX_EPOCH};

use agent::process::{Stat, boot_id, is_in_container, run_name};

use crate::rules::container::Container;

/// The longest time between the start of the process and the start time that the engine reports.
const START_GAP_MAX: Duration = Duration::from_secs(2);

/// `pid` is the engine's. Returns `None` if it names another process here, as in another PID namespace or on another host.
pub(crate) fn name(pid: i64, container: &Container) -> Option<String> {
    let pid = i32::try_from(pid).ok()?;
    let name = run_name(pid)?;
    // A rootless engine may give its containers no cgroups.
    let started_with_it = || {
        let reported = UNIX_EPOCH + Duration::from_nanos(container.started_nanos?.try_into().ok()?);
        let gap = reported.duration_since(Stat::of(pid)?.started_at()?);
        Some(gap.unwrap_or_else(|early| early.duration()) < START_GAP_MAX)
    };
    (is_in_container(pid, &container.id) || started_with_it() == Some(true)).then_some(name)
}

/// This host's boot id, with the network namespace of the runtime that started process `pid`, if that is visible.
pub(crate) fn engine(pid: Option<i64>) -> Option<String> {
    let namespace = pid.and_then(|pid| {
        let runtime = Stat::of(pid.try_into().ok()?)?.parent;
        std::fs::read_link(format!("/proc/{runtime}/ns/net")).ok()
    });
    let boot = Some(boot_id()).filter(|boot| !boot.is_empty())?;
    Some(match namespace {
        Some(namespace) => format!("{boot}/{}", namespace.display()),
        None => boot.to_owned(),
    })
}
