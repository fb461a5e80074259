//! The shipped deployment files: an image, a package, files for Compose, units for systemd, manifests for Kubernetes, alerts and
//! dashboards. The programs they are for read them, and the commands in them run as written.

mod booted;
mod compose;
mod dashboards;
mod demo;
mod examples;
mod images;
mod kubernetes;
mod leftovers;
mod machine;
mod monitoring;
mod name_service;
mod package;
mod project;
mod published;
mod release;
mod set_up;
mod systemd;
mod up_compose;
mod up_unit;
mod upgrade;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");
/// Enough for a start on a machine that is busy.
const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) fn shipped(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("deploy")
        .join(path)
}

/// The trimmed output of a command that must succeed.
#[track_caller]
pub(crate) fn output_of(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {stderr}");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}
