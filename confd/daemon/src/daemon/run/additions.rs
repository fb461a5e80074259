//! Reads the folder of `--proxy-include` whenever it changes, and saves what the proxy has accepted of it, so that the last
//! good content outlasts a restart. `confd/decide/src/additions.rs` chooses between the two.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use confd_decide::agent::{FaultKind, Phase, Step};
use confd_templates::render::additions::{Additions, Texts, is_backup, names, target};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::writer::{Subject, Writer};
use super::{Runner, folder_poll};
use crate::settings::config::Config;

/// In the state folder.
const SAVED_FILE: &str = "proxy-additions.json";
/// Enough for a map of 20,000 lines. A file is parsed at every render.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// The cause of a rejection may lie outside the file, such as a missing folder or a name that did not resolve.
const RETRY_INTERVAL: Duration = Duration::from_secs(15);

/// As [`Additions::files`], or why the folder cannot be listed.
type Files = Result<BTreeMap<String, Result<String, String>>, String>;

pub(super) struct AdditionWatch {
    resource: &'static str,
    proxy: &'static str,
    /// The folder's stamp and files.
    found: watch::Receiver<(u64, Files)>,
    saved: Saved,
    saved_path: Option<PathBuf>,
    /// One line for each file that is not used as it is, and whether the file is rejected.
    messages: Vec<(String, bool)>,
    /// See [`catalog::agent::Addition::refused`].
    refused_lines: Vec<String>,
    /// See [`Additions::round`].
    round: u64,
    retries_at: Instant,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Saved {
    good: Texts,
    /// The files that passed the check and failed the reload, as with a port that is taken, each with the reason.
    refused: BTreeMap<String, String>,
    /// They are tried again when the folder no longer has this stamp.
    refused_at: u64,
}

impl AdditionWatch {
    /// Reads the folder, so that the first render has its files.
    pub(super) fn start(config: &Config) -> Option<Self> {
        let built_in = config.built_in.as_ref()?;
        let (top, proxy) = built_in.additions()?;
        let (sender, found) = watch::channel(read(&top, proxy));
        tokio::spawn(async move {
            loop {
                let (known, own) = (sender.borrow().0, top.clone());
                folder_poll::changed(&top, &[top.join(proxy)], known).await;
                if let Ok(found) = tokio::task::spawn_blocking(move || read(&own, proxy)).await {
                    drop(sender.send_replace(found));
                }
            }
        });
        let saved_path = config
            .state_dir
            .as_ref()
            .map(|state| state.join(SAVED_FILE));
        let saved = saved_path
            .as_ref()
            .and_then(|path| serde_json::from_slice(&fs::read(path).ok()?).ok());
        Some(Self {
            resource: built_in.name(),
            proxy,
            found,
            saved: saved.unwrap_or_default(),
            saved_path,
            messages: Vec::new(),
            refused_lines: Vec::new(),
            round: 0,
            retries_at: Instant::now() + RETRY_INTERVAL,
        })
    }

    pub(super) fn problems(&self) -> impl Iterator<Item = String> {
        self.rejected().chain(&self.refused_lines).cloned()
    }

    fn rejected(&self) -> impl Iterator<Item = &String> {
        let rejected = self.messages.iter().filter(|(_, is_rejected)| *is_rejected);
        rejected.map(|(message, _)| message)
    }

    pub(super) fn additions(&self) -> Additions {
        let (stamp, files) = self.found.borrow().clone();
        // Every known file keeps its content. If none is known, the outermost stands for those that may be there.
        let mut files = files.unwrap_or_else(|reason| {
            let unknown = names(self.proxy)
                .next()
                .filter(|_| self.saved.good.is_empty());
            let all = self.saved.good.keys().cloned().chain(unknown);
            all.map(|name| (name, Err(reason.clone()))).collect()
        });
        let refused = self
            .saved
            .refused
            .iter()
            .filter(|_| self.saved.refused_at == stamp);
        files.extend(refused.map(|(name, reason)| (name.clone(), Err(reason.clone()))));
        Additions {
            proxy: self.proxy,
            files,
            good: self.saved.good.clone(),
            round: self.round,
        }
    }

    fn save(&self, writer: &Arc<Writer>) {
        let (saved, path) = (self.saved.clone(), self.saved_path.clone());
        writer.write(Subject::State(SAVED_FILE), move || {
            let write = |path| agent::atomic_file::replace(path, &serde_json::to_vec(&saved)?);
            if let Some(Err(error)) = path.as_deref().map(write) {
                tracing::warn!(%error, "cannot save the last good additions for the next start");
            }
        });
    }
}

/// Waits until the folder has been read again, or rejected files are due for another try. Cancel safe.
pub(super) async fn changed(watch: &mut Option<AdditionWatch>) -> Option<()> {
    let watch = watch.as_mut()?;
    let has_rejected = watch.rejected().next().is_some();
    tokio::select! {
        // Both only observe.
        changed = watch.found.changed() => changed.ok()?,
        () = sleep_until(watch.retries_at), if has_rejected => {}
    }
    watch.round += u64::from(has_rejected);
    watch.retries_at = Instant::now() + RETRY_INTERVAL;
    Some(())
}

impl Runner {
    /// Gives the next render the additions, and has it start if a file has changed.
    pub(super) fn pass_additions(&mut self) {
        let Some(watch) = &self.additions else { return };
        let additions = Arc::new(watch.additions());
        let last = &self.jobs.globals.additions;
        if additions.files != last.files || additions.round != last.round {
            self.machine.additions_changed(self.now(), watch.resource);
        }
        Arc::make_mut(&mut self.jobs.globals).additions = additions;
    }

    /// Call this after each step of a pass.
    pub(super) fn follow_additions(&mut self, name: &str) -> Option<()> {
        let watch = self.additions.as_mut().filter(|one| one.resource == name)?;
        let report = self
            .machine
            .report_at_rest(name)
            .filter(|one| one.phase != Phase::Waiting)?;
        let (routing, before) = (report.routing?, watch.saved.clone());
        let tried = &routing.read.additions.good;
        if let Some((step, fault, _)) = report.stale {
            let may_be_innocent = fault.is_unheard() || fault.kind == FaultKind::Inconclusive;
            (step == Step::Reload && !may_be_innocent).then_some(())?;
            let stamp = watch.found.borrow().0;
            if std::mem::replace(&mut watch.saved.refused_at, stamp) != stamp {
                watch.saved.refused.clear();
            }
            let edited = tried
                .iter()
                .filter(|(name, text)| before.good.get(*name) != Some(text));
            let reason = format!(
                "it passed the check, but the reload failed: {}",
                fault.message
            );
            watch
                .saved
                .refused
                .extend(edited.map(|(name, _)| (name.clone(), reason.clone())));
        } else {
            watch.saved.good.clone_from(tried);
            let all = routing.additions.iter();
            let messages = Vec::from_iter(
                all.filter_map(|(name, one)| Some((one.message(name)?, !one.host.is_empty()))),
            );
            for (message, _) in messages.iter().filter(|one| !watch.messages.contains(one)) {
                tracing::warn!("{message}");
            }
            watch.messages = messages;
            let all = routing.additions.values();
            let lines = Vec::from_iter(all.flat_map(|one| one.refused.clone()));
            for line in lines
                .iter()
                .filter(|one| !watch.refused_lines.contains(one))
            {
                tracing::warn!("{line}");
            }
            watch.refused_lines = lines;
        }
        if watch.saved != before {
            watch.save(&self.jobs.writer);
            self.pass_additions();
        }
        Some(())
    }
}

/// The files of a proxy's subfolder, and those that are meant for it but lie one level too high.
pub(crate) fn read(top: &Path, proxy: &str) -> (u64, Files) {
    let folder = top.join(proxy);
    let stamp = folder_poll::stamp(top, std::slice::from_ref(&folder));
    let stray = list(top).unwrap_or_default().into_iter();
    let stray = stray.filter(|file| target(&format!("{proxy}/{file}")).is_some());
    let mut files = BTreeMap::from_iter(stray.map(|file| (file, Ok(String::new()))));
    match list(&folder) {
        Ok(own) => files.extend(
            own.iter()
                .map(|file| (format!("{proxy}/{file}"), text(&folder.join(file)))),
        ),
        // The default folder's parent may be closed to this user.
        Err(error) if error.kind() == ErrorKind::NotFound || !top.is_dir() => {}
        Err(error) => return (stamp, Err(format!("read {}: {error}", folder.display()))),
    }
    (stamp, Ok(files))
}

fn list(folder: &Path) -> io::Result<Vec<String>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder)? {
        let file = entry?
            .file_name()
            .to_string_lossy()
            .replace(char::is_control, "?");
        files.extend((!is_backup(&file) && !folder.join(&file).is_dir()).then_some(file));
    }
    Ok(files)
}

fn text(path: &Path) -> Result<String, String> {
    let file = path.metadata().map_err(|error| error.to_string())?;
    if !file.is_file() {
        return Err("it must be a regular file".to_owned());
    }
    let bytes =
        agent::input::read_at_most(path, FILE_BYTES_MAX).map_err(|error| error.to_string())?;
    let text = syntax::textfile::decode(bytes).map_err(|error| error.to_string())?;
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}
