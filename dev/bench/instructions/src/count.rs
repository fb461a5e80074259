//! Runs one path under valgrind.

use std::io;
use std::process::{Command, ExitStatus};

use crate::paths::Path;

/// A path could not be counted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CountError {
    #[error("start valgrind (Debian's package valgrind)")]
    Start(#[source] io::Error),
    #[error("count {path}: valgrind ended with {status}: {stderr}")]
    Failed {
        path: &'static str,
        status: ExitStatus,
        /// The last line of its output.
        stderr: String,
    },
    #[error("count {path}: valgrind says no \"Collected\"")]
    NoCount { path: &'static str },
}

/// Instructions per operation.
pub(crate) fn each(path: &'static Path) -> Result<u64, CountError> {
    let prepared = collected(path, true)?;
    let whole = collected(path, false)?;
    Ok(whole.saturating_sub(prepared) / path.times)
}

fn collected(path: &'static Path, prepare_only: bool) -> Result<u64, CountError> {
    let own = std::env::current_exe().map_err(CountError::Start)?;
    let mut command = Command::new("valgrind");
    command
        .args(["--tool=callgrind", "--callgrind-out-file=/dev/null"])
        .arg(own)
        .args(["--run", path.name]);
    if prepare_only {
        command.arg("--prepare-only");
    }
    let output = command.output().map_err(CountError::Start)?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    if !output.status.success() {
        return Err(CountError::Failed {
            path: path.name,
            status: output.status,
            stderr: stderr.lines().last().unwrap_or_default().to_owned(),
        });
    }
    number(&stderr).ok_or(CountError::NoCount { path: path.name })
}

/// The number in `==123== Collected : 456`.
fn number(stderr: &str) -> Option<u64> {
    let (_, rest) = stderr.split_once("Collected : ")?;
    rest.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valgrind_instruction_count_is_parsed() {
        for (stderr, wanted) in [
            (
                "==7== Events    : Ir\n==7== Collected : 3604581\n==7== \n",
                Some(3_604_581),
            ),
            ("==7== Collected : \n", None),
            ("valgrind: no such tool", None),
        ] {
            assert_eq!(number(stderr), wanted, "{stderr:?}");
        }
    }
}
