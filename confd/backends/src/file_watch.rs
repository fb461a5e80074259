//! Watches files with inotify, and falls back to polling if the inotify limits are exhausted.

use std::sync::Arc;
use std::time::Duration;

use notify::{Config, ErrorKind, Event, PollWatcher, Watcher, recommended_watcher};

/// Polling a few hundred files every 10 s causes no load, and a saved file waits at most that long.
pub const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Dropping the watcher stops it.
pub type FileWatcher = Box<dyn Watcher + Send>;

/// The warning that the watcher fell back to polling.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PollingFallback {
    pub message: String,
    pub hint: &'static str,
}

/// Calls `on_event` for each change. `begin` registers the paths with the watcher; it is called again on a fallback to
/// polling.
pub fn watch<T>(
    on_event: impl Fn(notify::Result<Event>) + Send + Sync + 'static,
    begin: impl FnMut(&mut dyn Watcher) -> notify::Result<T>,
) -> notify::Result<(FileWatcher, T, Option<PollingFallback>)> {
    watch_every(POLL_INTERVAL, on_event, begin)
}

fn watch_every<T>(
    interval: Duration,
    on_event: impl Fn(notify::Result<Event>) + Send + Sync + 'static,
    mut begin: impl FnMut(&mut dyn Watcher) -> notify::Result<T>,
) -> notify::Result<(FileWatcher, T, Option<PollingFallback>)> {
    let on_event = Arc::new(on_event);
    let handler = on_event.clone();
    let native = recommended_watcher(move |event| handler(event)).and_then(|mut watcher| {
        let started = begin(&mut watcher)?;
        Ok((watcher, started))
    });
    let (error, hint) = match native {
        Ok((watcher, started)) => return Ok((Box::new(watcher), started, None)),
        Err(error) => match limit_hint(&error) {
            Some(hint) => (error, hint),
            None => return Err(error),
        },
    };
    let config = Config::default().with_poll_interval(interval);
    let mut watcher = PollWatcher::new(move |event| on_event(event), config)?;
    let started = begin(&mut watcher)?;
    let slow = PollingFallback {
        message: format!("cannot use inotify, checking files every {interval:?} instead: {error}"),
        hint,
    };
    Ok((Box::new(watcher), started, Some(slow)))
}

/// Returns a hint if the error is an exhausted inotify limit (inotify(7), "/proc interfaces" and "Errors").
fn limit_hint(error: &notify::Error) -> Option<&'static str> {
    const ENFILE: i32 = 23;
    const EMFILE: i32 = 24;
    match &error.kind {
        ErrorKind::MaxFilesWatch => Some(
            "this user has reached the limit of inotify watches; raise sysctl fs.inotify.max_user_watches",
        ),
        ErrorKind::Io(error) if matches!(error.raw_os_error(), Some(ENFILE | EMFILE)) => Some(
            "this user has reached the limit of inotify instances; raise sysctl fs.inotify.max_user_instances",
        ),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use notify::RecursiveMode;

    use super::*;

    #[test]
    fn without_inotify_files_are_polled() {
        let home = tempfile::tempdir().unwrap();
        let (on_event, events) = mpsc::sync_channel(1024);
        let mut tries = 0;
        let watched = watch_every(
            Duration::from_millis(50),
            move |event| drop(on_event.send(event)),
            |watcher| {
                tries += 1;
                match tries {
                    1 => Err(notify::Error::new(ErrorKind::MaxFilesWatch)),
                    _ => watcher.watch(home.path(), RecursiveMode::Recursive),
                }
            },
        );
        let (_watcher, (), slow) = watched.unwrap();
        assert!(slow.unwrap().hint.contains("max_user_watches"));
        std::fs::write(home.path().join("new"), "x").unwrap();
        let event = events
            .recv_timeout(Duration::from_secs(60))
            .unwrap()
            .unwrap();
        assert!(event.paths.iter().any(|path| path.starts_with(home.path())));
    }

    #[test]
    fn an_exhausted_inotify_limit_has_a_hint_naming_its_setting() {
        for (kind, setting) in [
            (ErrorKind::MaxFilesWatch, Some("max_user_watches")),
            (
                ErrorKind::Io(std::io::Error::from_raw_os_error(24)),
                Some("max_user_instances"),
            ),
            (ErrorKind::PathNotFound, None),
        ] {
            let hint = limit_hint(&notify::Error::new(kind));
            assert_eq!(hint.is_some(), setting.is_some());
            assert!(hint.is_none_or(|hint| hint.contains(setting.unwrap())));
        }
    }

    #[test]
    fn watching_a_missing_folder_is_an_error() {
        let begin = |watcher: &mut dyn Watcher| {
            watcher.watch("/nonexistent/folder".as_ref(), RecursiveMode::NonRecursive)
        };
        assert!(watch(|_| {}, begin).is_err());
    }
}
