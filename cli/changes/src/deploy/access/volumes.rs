//! Finds out whether a volume has changed since the old version of a service ended. Any doubt counts as a change, and
//! the writing of a log does not.
//!
//! Compose stops the old container and starts the new one in one call, so nothing can be measured in between. The files' times
//! are compared with the time of the old container's end instead.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use engine_client::models::EventMessage;
use engine_client::query_parameters::EventsOptionsBuilder;
use futures::TryStreamExt as _;
use serde_json::Value;

use crate::deploy::access::engine::Engine;
use crate::deploy::decide::container::Container;
use crate::deploy::decide::log_files::{SAMPLE_BYTES, is_log_folder, is_text};

/// A few seconds of work while the service is down.
const ENTRIES_MAX: usize = 1_000_000;
const NANOS_PER_SECOND: i64 = 1_000_000_000;

impl Engine<'_> {
    /// When the first of these containers ended after `since`; both in nanoseconds since 1970. `None` unless the engine still
    /// has the end of each among its last events.
    pub(crate) async fn first_end(self, ids: &[&str], since: i64) -> Option<i64> {
        let now = UNIX_EPOCH.elapsed().ok()?;
        let filters = HashMap::from([
            ("type", vec!["container"]),
            ("event", vec!["die"]),
            ("container", ids.to_vec()),
        ]);
        let options = EventsOptionsBuilder::new()
            .since(&(since / NANOS_PER_SECOND).to_string())
            .until(&format!("{}.{:09}", now.as_secs(), now.subsec_nanos()))
            .filters(&filters)
            .build();
        let events =
            self.require(async |client| client.library.events(Some(options)).try_collect().await);
        let events: Vec<EventMessage> = events.await.ok()?;
        let end = |id: &&str| {
            let own = events.iter().filter(|event| {
                event.actor.as_ref().and_then(|actor| actor.id.as_deref()) == Some(*id)
            });
            own.filter_map(|event| event.time_nano).min()
        };
        // `None` is the smallest.
        ids.iter().map(end).min()?
    }

    /// Says why the old version must not get this mount of a new container, unless nothing in it has changed `since`.
    pub(crate) async fn data_change(
        self,
        container: &Container,
        mount: &Value,
        since: i64,
    ) -> Option<String> {
        let path = mount["Destination"].as_str().unwrap_or_default();
        let has_changed = match self.look_on_host(mount, since).await {
            Some(has_changed) => Ok(has_changed),
            None => self.look_in_archive(container, path, since).await,
        };
        match has_changed {
            Ok(has_changed) => has_changed.then(|| format!("the data in {path} has changed")),
            Err(reason) => Some(format!("the data in {path} may have changed ({reason})")),
        }
    }

    /// `None` if this user cannot read all files.
    async fn look_on_host(self, mount: &Value, since: i64) -> Option<bool> {
        if mount["Type"] == "volume" {
            // The folder of any other volume is empty while no container runs.
            let name = mount["Name"].as_str()?;
            let volume = self
                .require(async |client| client.library.inspect_volume(name).await)
                .await
                .ok()?;
            if volume.driver != "local" || !volume.options.is_empty() {
                return None;
            }
        }
        let source = PathBuf::from(mount["Source"].as_str()?);
        let target = PathBuf::from(mount["Destination"].as_str()?);
        let walk = tokio::task::spawn_blocking(move || has_changed_below(&source, &target, since));
        walk.await.ok()?.ok()
    }

    /// The engine shows the files to every user, but only with their content, and with whole seconds.
    async fn look_in_archive(
        self,
        container: &Container,
        path: &str,
        since: i64,
    ) -> Result<bool, &'static str> {
        let body = self.archive(container, path).await;
        let body = body
            .ok()
            .flatten()
            .ok_or("it cannot be read here, and is too large for the engine to show")?;
        has_changed_entry(&body, Path::new(path), since)
            .map_err(|_| "the engine's archive of it is damaged")
    }
}

/// Compares the time of each inode's last change, which no program can set. A deleted file changes its folder.
/// The container has `root` at `target`.
fn has_changed_below(root: &Path, target: &Path, since: i64) -> io::Result<bool> {
    let root = root.canonicalize()?;
    let mut open = vec![root.clone()];
    for _ in 0..ENTRIES_MAX {
        let Some(path) = open.pop() else {
            return Ok(false);
        };
        let status = path.symlink_metadata()?;
        // Some file systems keep only whole seconds.
        let nanos = Some(status.ctime_nsec()).filter(|nanos| *nanos > 0);
        let seconds = status.ctime().saturating_mul(NANOS_PER_SECOND);
        if seconds.saturating_add(nanos.unwrap_or(NANOS_PER_SECOND)) >= since {
            let inner = target.join(path.strip_prefix(&root).map_err(io::Error::other)?);
            let content = status.is_file().then(|| File::open(&path)).transpose()?;
            if !is_log(&inner, content)? {
                return Ok(true);
            }
        }
        if status.is_dir() {
            for entry in path.read_dir()? {
                open.push(entry?.path());
            }
        }
    }
    Err(io::Error::other("too many files"))
}

/// The paths in the archive of `target` begin with the last name of `target`.
fn has_changed_entry(archive: &[u8], target: &Path, since: i64) -> io::Result<bool> {
    let mut has_changed = Err(io::ErrorKind::UnexpectedEof.into());
    for entry in tar::Archive::new(archive).entries()? {
        let entry = entry?;
        let inner = target.parent().unwrap_or(target).join(entry.path()?);
        let is_new = entry.header().mtime()? >= (since / NANOS_PER_SECOND).unsigned_abs();
        let is_file = entry.header().entry_type().is_file();
        if is_new && !is_log(&inner, is_file.then_some(entry))? {
            return Ok(true);
        }
        has_changed = Ok(false);
    }
    has_changed
}

/// Whether this path of a container is a text file in a folder for logs. A folder or a link there has no `content`, and counts
/// too, because a rotation changes it.
fn is_log(path: &Path, content: Option<impl Read>) -> io::Result<bool> {
    let Some(content) = content else {
        return Ok(is_log_folder(path));
    };
    let mut sample = Vec::new();
    content.take(SAMPLE_BYTES).read_to_end(&mut sample)?;
    Ok(path.parent().is_some_and(is_log_folder) && is_text(&sample))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_archive_has_changed_if_an_entry_may_be_newer() {
        let mut builder = tar::Builder::new(Vec::new());
        for (name, seconds) in [("data/a", 100), ("data/b", 50)] {
            let mut header = tar::Header::new_gnu();
            header.set_mtime(seconds);
            header.set_size(0);
            builder.append_data(&mut header, name, io::empty()).unwrap();
        }
        let archive = builder.into_inner().unwrap();
        for (since_ms, has_changed) in [(99_000, true), (100_900, true), (101_000, false)] {
            let found = has_changed_entry(&archive, Path::new("/data"), since_ms * 1_000_000);
            assert_eq!(found.unwrap(), has_changed, "{since_ms}");
        }
        assert!(has_changed_entry(&[], Path::new("/data"), 0).is_err());
    }

    #[test]
    fn only_text_in_a_folder_for_logs_is_no_change() {
        for (target, file, content, has_changed) in [
            ("/logs", "app.log", "started\n", false),
            (
                "/var/log/nginx",
                "error",
                "\x1b[31mfailed: \u{fc}\r\n",
                false,
            ),
            ("/app/Log", "2027/empty", "", false),
            ("/logs", "00000000.log", "text, and then\0", true),
            ("/data", "appendonly.aof", "*2\r\n$6\r\nSELECT\r\n", true),
            ("/data", "log", "text", true),
            ("/blog", "post", "text", true),
        ] {
            let home = tempfile::tempdir().unwrap();
            let (path, target) = (home.path().join(file), Path::new(target));
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, content).unwrap();
            let mut builder = tar::Builder::new(Vec::new());
            builder
                .append_dir_all(target.file_name().unwrap(), home.path())
                .unwrap();
            let found = [
                has_changed_below(home.path(), target, 0),
                has_changed_entry(&builder.into_inner().unwrap(), target, 0),
            ];
            assert_eq!(found.map(Result::unwrap), [has_changed; 2], "{file}");
        }
    }
}
