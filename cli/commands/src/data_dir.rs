//! Finds the data folder of `muster up`.

use std::path::{Path, PathBuf};

use agent::Failure;

/// The value of `--data-dir`, or its default.
pub fn data_dir(given: Option<&Path>) -> Result<PathBuf, Failure> {
    let missing = || {
        Failure::usage("no default data folder: HOME is not set").hint("set one with --data-dir")
    };
    given
        .map(Path::to_owned)
        .or_else(default_data_dir)
        .ok_or_else(missing)
}

/// The data folder of `muster up`: `/var/lib/muster` for root, the XDG data folder for other users.
#[must_use]
pub fn default_data_dir() -> Option<PathBuf> {
    if rustix::process::geteuid().is_root() {
        return Some(PathBuf::from("/var/lib/muster"));
    }
    let from = |name: &str| {
        std::env::var_os(name)
            .map(PathBuf::from)
            .filter(|path| path.is_absolute())
    };
    let data = from("XDG_DATA_HOME").or_else(|| Some(from("HOME")?.join(".local/share")));
    Some(data?.join("muster"))
}
