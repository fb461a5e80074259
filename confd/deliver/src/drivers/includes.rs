//! Finds rendered files that nginx does not include. A reload succeeds with such a file, but changes nothing.
//!
//! `nginx -T` prints every file that nginx reads. Looking for a file's text there, and not for its path, also works through
//! symlinks and mounts.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use confd_decide::reload::NginxSettings;
use confd_templates::render::directives;
use parking_lot::{Mutex, MutexGuard};
use rustix::process::Pid;

use super::process::read_pid;
use crate::command::ProcessGroup;

/// A file with one of these directives is meant for an `include`. Others, such as certificates and pages, are never printed.
const INCLUDED_DIRECTIVES: [&str; 8] = [
    "server", "upstream", "location", "map", "geo", "allow", "deny", "set",
];

/// The files that have been looked for. Each is looked for once, because `nginx -T` takes as long as a reload.
#[derive(Debug, Default)]
pub struct Includes {
    examined: Mutex<BTreeSet<PathBuf>>,
}

impl Includes {
    /// The files among `dests` that nginx does not read, and that no earlier call has returned. None if that is uncertain.
    pub async fn find_unread(
        &self,
        nginx: &NginxSettings,
        dests: Vec<PathBuf>,
        timeout: Duration,
    ) -> Vec<PathBuf> {
        let mut parts = Vec::new();
        for dest in dests {
            if self.examined().contains(&dest) {
                continue;
            }
            let text = std::fs::read_to_string(&dest).unwrap_or_default();
            let parsed = directives::parse(&text, None);
            // It may get its directives later.
            if parsed.as_ref().is_ok_and(Vec::is_empty) {
                continue;
            }
            self.examined().insert(dest.clone());
            let is_part = (parsed.iter().flatten())
                .any(|directive| INCLUDED_DIRECTIVES.contains(&directive.name()));
            parts.extend(is_part.then_some((dest, text)));
        }
        if parts.is_empty() || nginx.command.is_empty() || runs_on_another_file(nginx) {
            return Vec::new();
        }
        let Some(dump) = dump(&nginx.command, timeout).await else {
            return Vec::new();
        };
        // Another resource's pass may have replaced its file meanwhile.
        let is_unchanged = |dest: &PathBuf, text: &str| {
            std::fs::read(dest).is_ok_and(|content| content == text.as_bytes())
        };
        parts.retain(|(dest, text)| !dump.contains(text) && is_unchanged(dest, text));
        parts.into_iter().map(|(dest, _)| dest).collect()
    }

    /// Forgets the files of deleted resources. Names of `for_each` come and go without limit.
    pub fn retain(&self, dests: &BTreeSet<&PathBuf>) {
        self.examined().retain(|dest| dests.contains(dest));
    }

    fn examined(&self) -> MutexGuard<'_, BTreeSet<PathBuf>> {
        self.examined.lock()
    }
}

/// Whether nginx was started with a main file or prefix that the driver's `command` does not name.
fn runs_on_another_file(nginx: &NginxSettings) -> bool {
    let master = read_pid(&nginx.pid_file).ok();
    let title = master.and_then(|pid| agent::process::command_line(pid.as_raw_nonzero().get()));
    let title = title.unwrap_or_default();
    [" -c", " -p"]
        .iter()
        .any(|flag| title.contains(flag) && !nginx.command.contains(flag))
}

async fn dump(command: &str, timeout: Duration) -> Option<String> {
    let child = tokio::process::Command::new("/bin/sh")
        .args(["-c", &format!("{command} -T")])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .process_group(0)
        .spawn()
        .ok()?;
    let mut group = ProcessGroup(child.id().and_then(|id| Pid::from_raw(id.cast_signed())));
    let output = tokio::time::timeout(timeout, child.wait_with_output())
        .await
        .ok()?;
    group.0 = None;
    let output = output.ok().filter(|output| output.status.success())?;
    let dump = String::from_utf8_lossy(&output.stdout).into_owned();
    dump.contains("# configuration file ").then_some(dump)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_outside_the_includes_is_found_once() {
        let home = tempfile::tempdir().unwrap();
        let files = [
            (
                "nginx.conf",
                "pid pid; events {} http { access_log off; include *.site; }",
            ),
            ("read.site", "upstream a { server 127.0.0.1:1; }\n"),
            ("linked", "upstream b { server 127.0.0.1:1; }\n"),
            ("unread.cfg", "upstream c { server 127.0.0.1:1; }\n"),
            ("users", "anna:{PLAIN}word\n"),
            ("later.cfg", "# no instances\n"),
        ];
        let path = |name: &str| home.path().join(name);
        for (name, text) in files {
            std::fs::write(path(name), text).unwrap();
        }
        std::os::unix::fs::symlink("linked", path("link.site")).unwrap();
        let nginx = NginxSettings {
            pid_file: path("pid"),
            command: format!("nginx -e stderr -p {} -c nginx.conf", home.path().display()),
            proof_timeout: Duration::ZERO,
            is_fast: false,
            may_be_absent: false,
        };
        let (dests, timeout) = (files.map(|(name, _)| path(name)), Duration::from_secs(60));
        let includes = Includes::default();
        let unread = includes.find_unread(&nginx, dests.to_vec(), timeout).await;
        assert_eq!(unread, [path("unread.cfg")]);
        std::fs::write(path("later.cfg"), "server 127.0.0.1:1;\n").unwrap();
        let unread = includes.find_unread(&nginx, dests.to_vec(), timeout).await;
        assert_eq!(unread, [path("later.cfg")]);

        for command in ["", "true", "false"] {
            let silent = NginxSettings {
                command: command.to_owned(),
                ..nginx.clone()
            };
            let unread = Includes::default()
                .find_unread(&silent, dests.to_vec(), timeout)
                .await;
            assert!(unread.is_empty(), "{command}: {unread:?}");
        }
    }
}
