//! The shell around confd's machine in `simulate --proxies`. It answers each effect as `confd/src/daemon/run/jobs.rs` and the
//! reload drivers do. Each step takes time before and after its action, so any event can come in between.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use confd::decide::agent::{Done, Effect, Fault, Input, Machine, Options, Replaced};
use confd::decide::output::render;
use confd::decide::plan::Manifest;
use confd::render::engine::Globals;
use confd::render::hash::ContentHash;
use store_client::mirror::{Event as StoreEvent, Snapshot};

use super::inputs::{Inputs, Reload, UPSTREAMS};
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
    pub(super) running_steps: usize,
    /// The instances that the last render of [`UPSTREAMS`] was given.
    pub(super) rendered: Content,
    wake_at: Time,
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
        }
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
        (shell.running_steps, self.known) = (0, None);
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

    pub(super) fn tick(&mut self) {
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
                ..
            } => {
                let done = self.render(&name, snapshot);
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
                let original = shell.copy(&name).filter(|_| first);
                let content = shell.staged[&name].clone();
                followed::protected(&Content::parse(&content))?;
                let replaced = Replaced {
                    notes: Vec::new(),
                    original,
                    is_created: shell.disk.insert(name.clone(), content).is_none(),
                };
                self.placed += 1;
                (name, pass, Done::Replaced(Ok(replaced)))
            }
            Effect::Reload { name, pass, .. } => {
                let result = self.reload();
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

    fn render(&mut self, name: &str, snapshot: Snapshot) -> Done {
        let [upstreams, timeouts] = self.inputs.resources().map(|(_, compiled)| compiled);
        let compiled = if name == UPSTREAMS {
            self.shell.rendered = Content::of(snapshot.iter());
            upstreams
        } else {
            timeouts
        };
        let (resource, template) = (&compiled.resource, &*compiled.template);
        Done::Rendered(render(resource, template, &snapshot, &Globals::default()))
    }

    fn reload(&mut self) -> Result<(), Fault> {
        let disk = &self.shell.disk;
        if self.setup.reload == Reload::Nginx {
            self.proxy.check(disk).map_err(Fault::new)?;
        }
        if self.proxy.loaded().is_some() {
            return self.proxy.reload(disk).map_err(Fault::new);
        }
        let _: Option<Bug> = None;
        let fault = Fault::new("the proxy does not run");
        match (self.setup.reload, self.setup.absent) {
            (Reload::Command, _) => Err(fault),
            (_, "fine") => Ok(()),
            _ => Err(fault.unheard()),
        }
    }
}
