//! The shell around confd's machine in `simulate --proxies`. It answers each effect as `confd/src/daemon/run/jobs.rs` and the
//! reload drivers do. Each step takes time before and after its action, so any event can come in between.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::record::Record;
use confd::decide::agent::{Done, Effect, Fault, Input, Machine, Options, Phase, Replaced};
use confd::decide::output::render;
use confd::decide::plan::Manifest;
use confd::decide::reload::Driver;
use confd::render::engine::Globals;
use confd::render::hash::ContentHash;
use store_client::mirror::{Event as StoreEvent, Snapshot};

use super::inputs::{Inputs, Reload, TIMEOUTS, UPSTREAMS};
use super::proxy::check_file;
use super::{Event, World};
use crate::bugs::Bug;
use crate::clock::Time;
use crate::invariants::Check;
use crate::invariants::followed::{self, Content, Files};
use crate::plan::MS;
use crate::rng::Rng;

pub(super) struct Shell {
    options: Options,
    machine: Machine,
    saved: Manifest,
    pub(super) disk: Files,
    staged: Files,
    copies: BTreeMap<ContentHash, Arc<[u8]>>,
    running_steps: usize,
    /// The instances that the last render of [`UPSTREAMS`] was given.
    pub(super) rendered: Content,
    wake_at: Time,
    /// Set while the machine waits for the proxy to appear.
    awaited: Option<Driver>,
}

impl Shell {
    pub(super) fn new(seed: u64) -> Self {
        let options = Options {
            once: false,
            fail_fast: false,
            noop: false,
            sync_only: false,
            resync: Duration::from_secs(600),
            seed,
        };
        Self {
            machine: Machine::new(options.clone(), Manifest::default()),
            options,
            saved: Manifest::default(),
            disk: Files::new(),
            staged: Files::new(),
            copies: BTreeMap::new(),
            running_steps: 0,
            rendered: Content::default(),
            wake_at: 0,
            awaited: None,
        }
    }

    /// Whether no pass is running. A pass may wait for a shared reload.
    pub(super) fn is_at_rest(&self) -> bool {
        let is_idle = |name| self.machine.is_applied(name).is_some();
        self.running_steps == 0 && [UPSTREAMS, TIMEOUTS].into_iter().all(is_idle)
    }

    /// Whether the running confd reports both files as loaded.
    pub(super) fn is_confirmed(&self) -> bool {
        let reports = self.machine.reports();
        reports
            .values()
            .all(|report| report.phase == Phase::Current && !report.is_reload_due)
    }

    fn save(&mut self, manifest: Option<&Manifest>) {
        if let Some(manifest) = manifest.filter(|new| new.version() > self.saved.version()) {
            self.saved = manifest.clone();
        }
    }

    /// Keeps a copy of a file for a rollback.
    fn copy(&mut self, name: &str) -> Option<ContentHash> {
        let content = self.disk.get(name)?;
        let hash = ContentHash::of(content);
        self.copies.insert(hash, content.clone());
        Some(hash)
    }
}

impl World {
    /// Kills confd if it runs, and starts it.
    pub(super) fn start_confd(&mut self) {
        self.trace(format_args!("confd starts"));
        let is_step = |event: &Event| matches!(event, Event::Perform(_) | Event::Done(..));
        self.queue.retain(|_, event| !is_step(event));
        let shell = &mut self.shell;
        shell.machine = Machine::new(shell.options.clone(), shell.saved.clone());
        (shell.running_steps, shell.awaited, self.known) = (0, None, None);
        self.load();
        self.change_keys(|_, _| {});
    }

    pub(super) fn load(&mut self) {
        let resources = self.inputs.resources().into_iter();
        let loaded = resources.map(|(name, compiled)| (name.to_owned(), Ok(compiled.into())));
        self.step(Input::Resources(loaded.collect()));
    }

    pub(super) fn change_keys(&mut self, change: fn(&mut Inputs, &mut Rng)) {
        change(&mut self.inputs, &mut self.rng);
        let (snapshot, changes) = self.inputs.commit();
        for change in &changes {
            let value = change.after.as_ref().map(|entry| &entry.value[..]);
            let value = value.map(|value| String::from_utf8_lossy(&value[..value.len().min(8)]));
            self.trace(format_args!("{:?} = {value:?}", change.key));
        }
        self.step(Input::Store(StoreEvent::Advanced { snapshot, changes }));
    }

    /// The shell's next look comes a moment after the proxy has become reachable.
    pub(super) fn look_for_proxy(&mut self) {
        let delay = self.rng.between(MS, 50 * MS);
        self.after(delay, Event::Tick);
    }

    pub(super) fn tick(&mut self) {
        if let Some(driver) = self
            .shell
            .awaited
            .take_if(|_| self.proxy.loaded().is_some())
        {
            let now = Duration::from_micros(self.now);
            self.shell.machine.service_appeared(now, &driver, None);
        }
        self.step(Input::Tick);
    }

    pub(super) fn step_done(&mut self, name: String, pass: u64, done: Done) {
        self.shell.running_steps -= 1;
        self.step(Input::Done { name, pass, done });
    }

    fn step(&mut self, input: Input) {
        let mut effects = Vec::new();
        let now = Duration::from_micros(self.now);
        self.shell.machine.step(now, input, &mut effects);
        for effect in effects {
            match effect {
                Effect::Save { manifest } => self.shell.save(Some(&manifest)),
                Effect::SaveCopy { name, .. } => _ = self.shell.copy(&name),
                Effect::Discard { name } => _ = self.shell.staged.remove(&name),
                Effect::AwaitService { driver } => {
                    self.shell.awaited = Some(driver);
                    self.look_for_proxy();
                }
                Effect::Warn { name, text } => self.trace(format_args!("{name}: {text}")),
                effect => {
                    self.shell.running_steps += 1;
                    let delay = self.rng.skewed(100, 100 * MS);
                    self.after(delay, Event::Perform(Box::new(effect)));
                }
            }
        }
        let due = self.shell.machine.next_deadline();
        if let Some(due) = due.and_then(|due| Time::try_from(due.as_micros() + 1).ok())
            && due != std::mem::replace(&mut self.shell.wake_at, due)
        {
            self.after(due.saturating_sub(self.now), Event::Tick);
        }
    }

    pub(super) fn perform(&mut self, effect: Effect) -> Check {
        let shell = &mut self.shell;
        let (name, pass, done) = match effect {
            Effect::Render {
                name,
                pass,
                snapshot,
                accepted,
                ..
            } => {
                let done = self.render(&name, snapshot, accepted);
                (name, pass, done)
            }
            Effect::Stage { name, pass, text } => {
                let is_same = shell.disk.get(&name) == Some(&text);
                shell.staged.insert(name.clone(), text);
                (name, pass, Done::Staged(Ok(is_same)))
            }
            Effect::Check { name, pass } => {
                let result = check_file(&shell.staged[&name]).map_err(Fault::new);
                (name, pass, Done::Checked(result))
            }
            Effect::Replace {
                name,
                pass,
                manifest,
                first,
            } => {
                shell.save(manifest.as_deref());
                let original = first.then(|| shell.copy(&name)).flatten();
                let content = shell.staged[&name].clone();
                let file = Content::parse(&content);
                followed::protected(&file, &file)?;
                let replaced = Replaced {
                    notes: Vec::new(),
                    original,
                    is_created: shell.disk.insert(name.clone(), content).is_none(),
                };
                self.placed += 1;
                (name, pass, Done::Replaced(Ok(replaced)))
            }
            Effect::Reload { name, pass, .. } => {
                let result = self.reload(&name);
                (name, pass, Done::Reloaded(result))
            }
            Effect::Verify { name, pass } => {
                let loaded = self.proxy.loaded().and_then(|files| files.get(&name));
                let is_loaded = loaded.is_some() && loaded == shell.disk.get(&name);
                let result = is_loaded.then_some(());
                let result = result.ok_or_else(|| Fault::new("no answer from this file"));
                (name, pass, Done::Verified(result))
            }
            Effect::Restore {
                name,
                pass,
                content,
                manifest,
            } => {
                shell.save(manifest.as_deref());
                let copy = shell.copies.get(&content).cloned();
                let restore =
                    |copy: Arc<[u8]>| shell.disk.insert(name.clone(), copy.clone()) == Some(copy);
                let result = copy.map(restore).ok_or_else(|| Fault::new("no copy"));
                (name, pass, Done::Restored(result))
            }
            Effect::Withdraw { name, pass } => {
                shell.disk.remove(&name);
                (name, pass, Done::Withdrawn(Ok(())))
            }
            other => unreachable!("no resource here asks for {other:?}"),
        };
        if let Done::Rendered(output) = &done {
            let result = output.result.as_ref().map(|text| ContentHash::of(text));
            let result = result.map_err(|fault| &fault.message);
            self.trace(format_args!("{name}, pass {pass}: rendered {result:?}"));
        } else {
            self.trace(format_args!("{name}, pass {pass}: {done:?}"));
        }
        let delay = self.rng.skewed(100, 100 * MS);
        self.after(delay, Event::Done(name, pass, Box::new(done)));
        Ok(())
    }

    fn render(
        &mut self,
        name: &str,
        mut snapshot: Snapshot,
        accepted: Option<ContentHash>,
    ) -> Done {
        let [newest, timeouts] = self.inputs.resources().map(|(_, compiled)| compiled);
        let mut editions = self.inputs.editions.iter();
        let compiled = if name == UPSTREAMS {
            self.shell.rendered = Content::of(snapshot.iter());
            let edition = editions.find(|edition| Some(edition.version) == accepted);
            edition.unwrap_or(newest)
        } else {
            timeouts
        };
        let on_disk = String::from_utf8_lossy(self.shell.disk.get(name).map_or(&[], |file| file));
        for (key, entry) in self.inputs.records().filter(|_| accepted.is_some()) {
            let is_listed = |record: Record| on_disk.contains(&format!(" {} ", record.address));
            match self.options.bug {
                Some(Bug::FallbackHasNewServices) => {
                    snapshot.insert(key.clone(), entry.clone());
                }
                Some(Bug::FallbackOnlyRemoves)
                    if !Record::from_json(&entry.value).is_ok_and(is_listed) =>
                {
                    snapshot.remove(key);
                }
                _ => {}
            }
        }
        let (resource, template) = (&compiled.resource, &*compiled.template);
        Done::Rendered(render(resource, template, &snapshot, &Globals::default()))
    }

    fn reload(&mut self, name: &str) -> Result<(), Fault> {
        let disk = &self.shell.disk;
        if self.setup.reload == Reload::Nginx {
            self.proxy.check(disk).map_err(Fault::new)?;
        }
        if self.proxy.loaded().is_some() {
            return self.proxy.reload(disk).map_err(Fault::new);
        }
        let fault = Fault::new("the proxy does not run");
        let content = disk.get(name).map(|file| ContentHash::of(file));
        let is_known = content.is_some_and(|content| self.shell.copies.contains_key(&content));
        match self.options.bug {
            Some(Bug::AbsenceIsSuccess) => Ok(()),
            Some(Bug::AbsenceIsRejection) if !is_known => Err(fault),
            _ if self.setup.reload == Reload::Command => Err(fault),
            _ => Err(fault.absent(self.setup.absent == "fine")),
        }
    }
}
