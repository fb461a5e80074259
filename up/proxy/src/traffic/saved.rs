//! Keeps the failing instances in a file, so that a restart of muster ends no alert. Only a recovery does that.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use super::counter::Failing;

pub(super) const FILE: &str = "failing.json";
const INTERVAL: Duration = Duration::from_secs(2);

/// Empty without a usable file.
pub(super) fn read(path: &Path) -> Vec<Failing> {
    let Ok(json) = std::fs::read(path) else {
        return Vec::new();
    };
    serde_json::from_slice(&json).unwrap_or_else(|error| {
        tracing::warn!("{} is damaged: {error}", path.display());
        Vec::new()
    })
}

/// Writes the file whenever other instances fail than before, but not for each further failure. Never returns.
pub(super) fn keep(path: &Path, mut saved: Vec<Failing>) {
    loop {
        std::thread::sleep(INTERVAL);
        let current = super::lock().0.counter.failing();
        let (before, now) = (
            saved.iter().map(Failing::name),
            current.iter().map(Failing::name),
        );
        // A failed write is tried again.
        if !before.eq(now) && write(path, &current).is_ok() {
            saved = current;
        }
    }
}

fn write(path: &Path, failing: &[Failing]) -> std::io::Result<()> {
    if !failing.is_empty() {
        return agent::atomic_file::replace(path, &serde_json::to_vec(failing)?);
    }
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
