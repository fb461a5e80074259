//! One method per effect of the machine.
//! Each looks up the data of the pass and starts the work inline, on the blocking pool or as a task.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use confd_decide::additions::locate;
use confd_decide::agent::{Done, Fault, FaultKind, LastGood, Output, Replaced};
use confd_decide::plan::Manifest;
use confd_decide::reload::Driver;
use confd_decide::resource::Resource;
use confd_decide::secrecy::marked;
use confd_deliver::disk::Disk;
use confd_deliver::files::{self, Staged};
use confd_deliver::{drivers, mode_records, side_files, switch};
use confd_templates::render::engine::Globals;
use confd_templates::render::hash::ContentHash;
use confd_templates::render::kept::Kept;
use confd_templates::render::left_out::LeftOut;
use confd_templates::render::relayed::Way;
use store_client::mirror::Snapshot;

use super::{INLINE_RENDER_TIMEOUT, Job, Jobs, Storage, run_timed};
use crate::daemon::run::listeners::Delivery;
use crate::daemon::run::preview::print_diff;
use crate::daemon::run::render_timer::{GRACE_MIN, PassTimer};
use crate::daemon::run::writer::Subject;
use crate::daemon::run::{copies, services, staging, versions};

impl Jobs {
    pub(super) fn render(
        &mut self,
        name: String,
        pass: u64,
        snapshot: Snapshot,
        left_out: Arc<LeftOut>,
        accepted: Option<ContentHash>,
    ) {
        let (compiled, delivered) = match accepted {
            Some(version) => (
                self.versions.accepted(&name, version),
                self.jobs.get(&name).map(|last| &last.compiled),
            ),
            None => (
                self.versions.newest(&name).cloned(),
                self.versions.newest(&name),
            ),
        };
        let (Some(compiled), Some(delivered)) = (compiled, delivered) else {
            return self.fail_without_pass(name, pass, rendered);
        };
        let kept =
            (self.jobs.get(&name)).map_or_else(Kept::between_renders, |last| last.kept.clone());
        let delivered = delivered.clone();
        let mut asking = (self.jobs.get_mut(&name))
            .map(|last| std::mem::take(&mut last.asking))
            .unwrap_or_default();
        asking.left_out =
            (accepted.is_none() && self.is_newest(&snapshot)).then(|| left_out.clone());
        let job = Job {
            asking,
            kept: kept.clone(),
            runtime: (self.jobs.get(&name))
                .map(|last| last.runtime.clone())
                .unwrap_or_default(),
            is_ahead: false,
            compiled: delivered,
            snapshot: Some(snapshot.clone()),
            accepted: accepted.map(|_| (compiled.clone(), snapshot.clone())),
            globals: self.globals.clone(),
            side_files: Default::default(),
            secret_files: (self.jobs.get(&name))
                .map(|last| last.secret_files.clone())
                .unwrap_or_default(),
            staged: Vec::new(),
        };
        self.jobs.insert(name.clone(), job);
        if compiled.resource.deleted {
            let done = deliver(self.relay.as_ref(), &name, || rendered(Ok(Arc::default())));
            return self.run_inline(name, pass, || (done, Vec::new()));
        }
        let (globals, times) = (self.globals_with(&name, left_out), self.times.clone());
        let older = self
            .versions
            .older(&name)
            .filter(|_| accepted.is_none())
            .cloned();
        let disk = self.storage.disk.clone();
        // The relay may be slow to answer.
        let may_block = compiled.resource.reach != Way::Direct;
        let (relay, resource) = (self.relay.clone(), name.clone());
        let render = move |timer: PassTimer| {
            let globals = Globals {
                timer: Some(Arc::new(timer.clone())),
                kept: kept.clone(),
                ..Globals::clone(&globals)
            };
            let versions = (&compiled, older.as_ref());
            let render = || versions::render(&*disk, &times, versions, &snapshot, &globals);
            let done = deliver(relay.as_ref(), &resource, render);
            kept.sweep();
            match timer.is_cancelled() {
                true => (Done::Superseded, Vec::new()),
                false => (done, Vec::new()),
            }
        };
        // The time of a failed render says nothing about that of the accepted inputs.
        if self.renders_inline.contains(&name) && !may_block && accepted.is_none() {
            let timer = PassTimer::new(INLINE_RENDER_TIMEOUT);
            timer.mark_outdated();
            let result = run_timed(name.clone(), pass, || render(timer.clone()));
            if !timer.is_cancelled() {
                self.running_steps += 1;
                return self.ready.push_back(result);
            }
        }
        let timer = PassTimer::new(self.grace.get(&name).copied().unwrap_or(GRACE_MIN));
        self.timers.insert(name.clone(), timer.clone());
        self.spawn_blocking(name, pass, move || render(timer));
    }

    fn globals_with(&self, name: &str, left_out: Arc<LeftOut>) -> Arc<Globals> {
        let globals = self
            .jobs
            .get(name)
            .map_or(&self.globals, |job| &job.globals);
        match left_out.is_empty() {
            true => globals.clone(),
            false => Arc::new(Globals {
                left_out,
                ..Globals::clone(globals)
            }),
        }
    }

    /// The file is never installed, so no guard applies and no side file is removed.
    pub(super) fn probe(&mut self, name: String, pass: u64, left_out: Arc<LeftOut>) {
        self.discard(&name);
        let job = self.jobs.get(&name);
        let job = job.and_then(|job| Some((job.compiled.clone(), job.snapshot.clone()?)));
        let Some((compiled, snapshot)) = job else {
            return self.fail_without_pass(name, pass, Done::Probed);
        };
        let mut resource = Resource::clone(&compiled.resource);
        resource.check_cmd = resource.implied_check_cmd().or(resource.check_cmd.take());
        let (globals, disk) = (
            self.globals_with(&name, left_out),
            self.storage.disk.clone(),
        );
        let storage = self.storage.clone();
        let inconclusive = |fault: Fault| fault.with_kind(FaultKind::Inconclusive);
        let await_writes = self.earlier_writes(&name);
        let stage = move || {
            await_writes();
            let output = staging::render_all(&compiled, &snapshot, &globals);
            let text = output.result?;
            if let Some(routes) = &output.reads.routes {
                side_files::add(&routes.side_files).map_err(inconclusive)?;
            }
            let resource = marked(&compiled.resource, &output.reads.secret_files);
            let staged = staging::stage(&*disk, &resource, &text, false);
            Ok((staged.map_err(inconclusive)?, text))
        };
        self.spawn(name, pass, Done::Probed, async move {
            let (staged, text) = match staging::blocking(stage).await {
                Ok(Ok(staged)) => staged,
                Ok(Err(fault)) => return (Err(fault), String::new()),
                Err(fault) => return (Err(inconclusive(fault)), String::new()),
            };
            let mut outcome = services::check(&resource, &staged).await;
            let path = staged.first().map_or(&resource.dest, |one| &one.path);
            if let Err(fault) = &mut outcome.0
                && let Some((_, message)) = locate(
                    &fault.message,
                    &path.to_string_lossy(),
                    &String::from_utf8_lossy(&text),
                )
            {
                fault.message = message;
            }
            staging::discard(storage.disk.clone(), staged).await;
            outcome
        });
    }

    pub(super) fn compare(&mut self, name: String, pass: u64, text: Arc<[u8]>) {
        let Some(job) = self.jobs.get(&name) else {
            return self.fail_without_pass(name, pass, Done::Compared);
        };
        let (mut compiled, keys) = (job.compiled.clone(), job.snapshot.clone());
        compiled.resource = Arc::new(marked(&compiled.resource, &job.secret_files));
        let disk = self.storage.disk.clone();
        let secrets = keys.map(|keys| self.secrets.secrets(&compiled, &keys));
        self.spawn_blocking(name, pass, move || {
            let differs = print_diff(&*disk, &compiled, &secrets.unwrap_or_default(), &text);
            (Done::Compared(differs), Vec::new())
        });
    }

    pub(super) fn stage(&mut self, name: String, pass: u64, text: Arc<[u8]>) {
        let Some(resource) = self.resource(&name) else {
            return self.fail_without_pass(name, pass, Done::Staged);
        };
        let (disk, is_guarded) = (self.storage.disk.clone(), !self.accepts_loss);
        let storage = self.storage.clone();
        let job = self.jobs.get(&name);
        let side_files = job.map(|job| job.side_files.clone()).unwrap_or_default();
        let await_writes = self.earlier_writes(&name);
        self.spawn_blocking(name.clone(), pass, move || {
            await_writes();
            if resource.is_removed() {
                let is_gone = stage_removal(&*disk, &resource, is_guarded);
                return (Done::Staged(is_gone), Vec::new());
            }
            let staged = side_files::write(&resource, &side_files).and_then(|()| {
                // Not when staging only for a check: a rollback may be switching the set then.
                if resource.is_set() {
                    switch::recover(&*disk, &resource)?;
                }
                staging::stage(&*disk, &resource, &text, is_guarded)
            });
            if staged.as_ref().is_ok_and(Vec::is_empty) {
                storage.edits.remember(&resource);
                storage.note_exposure(&name, &resource);
            }
            match staged {
                Ok(staged) => (Done::Staged(Ok(staged.is_empty())), staged),
                Err(fault) => (Done::Staged(Err(fault)), Vec::new()),
            }
        });
    }

    /// Moves the staged files into place, or deletes the file of a removed `for_each` item.
    pub(super) fn replace(
        &mut self,
        name: String,
        pass: u64,
        manifest: Option<Arc<Manifest>>,
        first: bool,
    ) {
        let staged = self.staged(&name);
        let resource = match self.resource(&name) {
            Some(resource) if resource.is_removed() || !staged.is_empty() => resource,
            _ => return self.fail_without_pass(name, pass, Done::Replaced),
        };
        let keeps_original = first && self.keeps_copies(&resource);
        let storage = self.storage.clone();
        self.spawn_blocking(name.clone(), pass, move || {
            if let Some(manifest) = manifest {
                storage.save(&manifest);
            }
            let disk = &*storage.disk;
            let replaced = if resource.is_removed() {
                let remove = || files::remove(disk, &resource.dest);
                mode_records::forget(&resource);
                (storage.edits.overwrite(&resource, remove)).map(|()| Replaced::default())
            } else {
                let keep = || storage.save_original(&resource);
                let original = keeps_original.then(keep).flatten();
                let is_missing =
                    |part: &Resource| matches!(files::is_missing(disk, &part.dest), Ok(true));
                let is_created = keeps_original && resource.parts().iter().all(is_missing);
                let replace = || staging::replace(disk, &resource, &staged);
                storage
                    .edits
                    .overwrite(&resource, replace)
                    .map(|notes| Replaced {
                        notes,
                        original,
                        is_created,
                    })
            };
            if replaced.is_ok() {
                storage.note_exposure(&name, &resource);
            }
            (Done::Replaced(replaced.map_err(Fault::from)), Vec::new())
        });
    }

    pub(super) fn reload(&mut self, name: String, pass: u64, running: Option<ContentHash>) {
        let Some(resource) = self.resource(&name) else {
            return self.fail_without_pass(name, pass, Done::Reloaded);
        };
        if let Some(exec) = &self.exec {
            exec.reloads.send_replace(());
        }
        if let Some(exec) = self.exec.clone().filter(|_| !resource.has_reload()) {
            let reload = services::reload_exec(exec, resource.reload_cmd_timeout);
            return self.spawn(name, pass, Done::Reloaded, reload);
        }
        let planned = self.plan_reload(&resource, running);
        let exec = self.exec.clone();
        let (dests, reaches_fleet) = self.files_of_driver(&resource);
        let includes = self.includes.clone();
        let reload = async move {
            let outcome = services::reload_or_start(&resource, planned.await, exec).await;
            match (&outcome.0, &resource.reload) {
                (Ok(()), Some(Driver::Nginx(nginx))) => {
                    // Only logged: a problem in the status would change the result of `doctor --strict`.
                    for dest in includes
                        .find_unread(nginx, dests, resource.check_cmd_timeout)
                        .await
                    {
                        tracing::warn!(
                            hint = "include the file, or change dest; Debian's nginx includes conf.d/*.conf and sites-enabled/*",
                            "nginx does not read {}, so the file has no effect",
                            dest.display()
                        );
                    }
                    outcome
                }
                (Ok(()), Some(driver)) if outcome.1.is_empty() => (
                    Ok(()),
                    drivers::container_warnings(driver, &dests, reaches_fleet)
                        .await
                        .join("\n"),
                ),
                _ => outcome,
            }
        };
        self.spawn(name, pass, Done::Reloaded, reload);
    }

    /// With the drivers `docker` and `nginx`: the files of all resources that share the reload, and whether one has
    /// `reach: fleet`.
    fn files_of_driver(&self, resource: &Resource) -> (Vec<PathBuf>, bool) {
        if !matches!(
            resource.reload,
            Some(Driver::Docker { .. } | Driver::Nginx(_))
        ) {
            return (Vec::new(), false);
        }
        let all = self.versions.all().map(|compiled| &compiled.resource);
        let sharing = all.filter(|other| other.reload == resource.reload);
        let parts = Vec::from_iter(sharing.flat_map(|other| other.parts()));
        (
            parts.iter().map(|part| part.dest.clone()).collect(),
            parts.iter().any(|part| part.reach == Way::Loopback),
        )
    }

    pub(super) fn restore(
        &mut self,
        name: String,
        pass: u64,
        content: ContentHash,
        manifest: Option<Arc<Manifest>>,
    ) {
        let Some(resource) = self.resource(&name) else {
            return self.fail_without_pass(name, pass, Done::Restored);
        };
        self.planned_restores
            .extend(manifest.is_some().then_some(pass));
        let storage = self.storage.clone();
        let await_writes = self.earlier_writes(&name);
        self.spawn_blocking(name, pass, move || {
            // Rejected content needs no copy, and its rollback is urgent.
            if manifest.is_some() {
                await_writes();
            }
            let save = || manifest.iter().for_each(|manifest| storage.save(manifest));
            let (disk, generations) = (&*storage.disk, &storage.generations);
            let restore = || copies::restore(disk, generations, &resource, content, save);
            let restored = storage.edits.overwrite(&resource, restore);
            (Done::Restored(restored), Vec::new())
        });
    }

    pub(super) fn withdraw(&mut self, name: String, pass: u64) {
        let Some(resource) = self.resource(&name) else {
            return self.fail_without_pass(name, pass, Done::Withdrawn);
        };
        let storage = self.storage.clone();
        self.spawn_blocking(name, pass, move || {
            (Done::Withdrawn(remove(&storage, &resource)), Vec::new())
        });
    }

    /// Makes sure that the last good content is in place, and returns whether it is. Runs inline, before the service starts.
    pub(in crate::daemon::run) fn reinstate(&self, last: &LastGood) -> bool {
        let Some(resource) = self.resource(&last.name) else {
            return false;
        };
        let (disk, generations) = (&*self.storage.disk, &self.storage.generations);
        let Some(content) = last.content else {
            return remove(&self.storage, &resource).is_ok();
        };
        let exists = |part: &Resource| matches!(files::is_missing(disk, &part.dest), Ok(false));
        let restore = || copies::restore(disk, generations, &resource, content, || ());
        (last.is_newest && resource.parts().iter().all(exists))
            || self.storage.edits.overwrite(&resource, restore).is_ok()
    }

    pub(super) fn save_copy(&self, name: String, content: ContentHash, manifest: Arc<Manifest>) {
        if let Some(resource) = self.resource(&name)
            && self.keeps_copies(&resource)
        {
            let storage = self.storage.clone();
            let save = move || storage.save_copy(&resource, content, &manifest);
            self.writer.write(Subject::Resource(name), save);
        }
    }

    /// Returns a function that blocks until the resource's last file is copied, and its last staged file is gone.
    pub(super) fn earlier_writes(&self, name: &str) -> impl FnOnce() + use<> {
        let (writer, name) = (self.writer.clone(), name.to_owned());
        move || writer.await_resource(&name)
    }

    pub(super) fn discard(&mut self, name: &str) {
        let Some(job) = self.jobs.get_mut(name) else {
            return;
        };
        for staged in job.staged.drain(..) {
            if self.keep_staged {
                tracing::info!(resource = name, path = %staged.path.display(), "staged file kept");
            } else {
                let disk = self.storage.disk.clone();
                let discard = move || files::discard(&*disk, &staged);
                self.writer
                    .write(Subject::Resource(name.to_owned()), discard);
            }
        }
    }

    pub(super) fn start_service(&mut self) {
        if let Some(exec) = self.exec.clone() {
            let start = services::notify_exec(exec.changes, Duration::MAX);
            self.spawn(String::new(), 0, |_| Done::Started, start);
        }
    }

    pub(super) fn staged(&self, name: &str) -> Vec<Staged> {
        let job = self.jobs.get(name);
        job.map(|job| job.staged.clone()).unwrap_or_default()
    }

    /// Whether copies are kept for rollback, which needs a service. A file without one may change constantly, and a copy
    /// would add a read and a write to every change.
    fn keeps_copies(&self, resource: &Resource) -> bool {
        resource.has_service() || self.exec.is_some()
    }

    /// Fails a step whose pass has no data. That is a bug, but it must not leave the resource waiting forever.
    pub(super) fn fail_without_pass<T>(
        &mut self,
        name: String,
        pass: u64,
        done: fn(Result<T, Fault>) -> Done,
    ) {
        let done = done(Err(Fault::new(
            "internal error: step requested without a pass in progress",
        )));
        self.spawn_blocking(name, pass, || (done, Vec::new()));
    }
}

fn remove(storage: &Storage, resource: &Resource) -> Result<(), Fault> {
    let mut parts = resource.parts().iter();
    let remove = || parts.try_for_each(|part| files::remove(&*storage.disk, &part.dest));
    Ok(storage.edits.overwrite(resource, remove)?)
}

fn deliver(relay: Option<&Delivery>, name: &str, render: impl Fn() -> Done) -> Done {
    match relay {
        Some(relay) => relay.render(name, render),
        None => render(),
    }
}

/// The result of a render that read no keys.
fn rendered(result: Result<Arc<[u8]>, Fault>) -> Done {
    Done::Rendered(Output {
        result,
        reads: Default::default(),
        notes: Vec::new(),
        waits_for: None,
    })
}

/// Applies the guard to the deletion of a file. Returns whether the file is already gone.
fn stage_removal(disk: &dyn Disk, resource: &Resource, is_guarded: bool) -> Result<bool, Fault> {
    if is_guarded {
        copies::check_guard(disk, resource, resource, b"")?;
    }
    Ok(files::is_missing(disk, &resource.dest)?)
}
