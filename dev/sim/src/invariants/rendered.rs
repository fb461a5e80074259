//! The renderer converges (design, "Simulation": every rendered file equals a fresh render; confd's promise: the service runs on
//! it): once faults end and the keys stop changing, each file equals its template's output for the current keys, and its
//! service has loaded exactly that.

use crate::invariants::{Check, broken};

const INVARIANT: &str = "the renderer converges";

/// Compares a file, and the content that its service has loaded, with a fresh render.
pub(crate) fn converged(
    name: &str,
    fresh: &str,
    file: Option<&[u8]>,
    runs: Option<&[u8]>,
) -> Check {
    let text =
        |bytes: Option<&[u8]>| bytes.map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    if file != Some(fresh.as_bytes()) {
        let file = text(file);
        return broken(
            INVARIANT,
            format!("file {name} is {file:?}, a fresh render gives {fresh:?}"),
        );
    }
    if runs != file {
        let runs = text(runs);
        return broken(
            INVARIANT,
            format!("the service of {name} runs on {runs:?}, its file is {fresh:?}"),
        );
    }
    Ok(())
}

/// The service rejected the fresh render, which was rolled back. The service must then run on the restored file.
pub(crate) fn taken_back(name: &str, file: Option<&[u8]>, runs: Option<&[u8]>) -> Check {
    if runs == file {
        return Ok(());
    }
    broken(
        INVARIANT,
        format!("{name} was rolled back, but its service has not loaded the restored file"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_must_run_on_the_rolled_back_file() {
        assert_eq!(taken_back("f", Some(b"old"), Some(b"old")), Ok(()));
        assert!(taken_back("f", Some(b"old"), Some(b"new")).is_err());
    }

    #[test]
    fn the_file_is_fresh_and_the_service_runs_on_it() {
        let cases: [(Option<&str>, Option<&str>, Option<&str>); 5] = [
            (Some("new"), Some("new"), None),
            (Some("old"), Some("old"), Some("file f is")),
            (None, None, Some("file f is None")),
            (Some("new"), Some("old"), Some("the service of f runs on")),
            (Some("new"), None, Some("the service of f runs on None")),
        ];
        for (file, runs, expected) in cases {
            let bytes = |text: Option<&'static str>| text.map(str::as_bytes);
            let broke = converged("f", "new", bytes(file), bytes(runs)).err();
            match expected {
                None => assert_eq!(broke, None),
                Some(expected) => assert!(
                    broke
                        .as_ref()
                        .is_some_and(|it| it.detail.starts_with(expected)),
                    "{file:?} {runs:?}: {broke:?}"
                ),
            }
        }
    }
}
