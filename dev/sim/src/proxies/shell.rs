//! The process around confd's machine in `simulate --proxies`. It answers each effect as `confd/daemon/src/daemon/run.rs` and its jobs do.
//! Each step takes time before and after its action, so any event can come in between. `drivers.rs` has the steps that involve
//! the proxy.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use confd::daemon::run::instances::{Instances, expand_item};
use confd::daemon::run::versions::Versions;
use confd::settings::confdir::{CompiledResource, CompiledResources};
use confd_decide::agent::{
    Done, Effect, Fault, Input, Machine, Options, Output, Replaced, SavedInputs, Sent,
};
use confd_decide::for_each::Item;
use confd_decide::output::render;
use confd_decide::plan::Manifest;
use confd_decide::reload::Driver;
use confd_templates::render::engine::Globals;
use confd_templates::render::hash::ContentHash;
use store_client::mirror::{Event as StoreEvent, Snapshot};

use super::drivers::Call;
use super::exec::Supervisor;
use super::proxy::check_file;
use super::state_folder::StateFolder;
use super::{Event, RECOVERY_WITHIN, REST_AFTER, RESYNC, World};
use crate::bugs::Bug;
use crate::clock::Time;
use crate::invariants::followed::{File, Files, Resource};
use crate::plan::MS;

const UPSTREAMS: &str = Resource::Upstreams.name();
/// The pause between two saves of the accepted inputs.
const SAVE_PAUSE: Time = 250 * MS;

/// An event inside confd.
pub(super) enum Work {
    /// The keys have been read.
    List,
    Perform(Box<Effect>),
    Call(Call),
    Done(String, u64, Box<Done>),
    Save(Arc<Manifest>),
    CollectInputs,
    SaveInputs(SavedInputs),
    Tick,
}

/// What ends with the process.
pub(super) struct Confd {
    pub(super) is_running: bool,
    pub(super) started_at: Time,
    /// The template with the instances has not parsed since the start, and no file of it had been accepted before.
    pub(super) lacks_template: bool,
    pub(super) machine: Machine,
    pub(super) supervisor: Option<Supervisor>,
    instances: Instances,
    versions: Versions,
    /// The version of the inputs that were last collected.
    collected: u64,
    collected_at: Time,
    is_collecting: bool,
    /// The version of each file's pass.
    passes: BTreeMap<String, CompiledResource>,
    staged: Files,
    running_steps: usize,
    /// When the last step has ended.
    worked_at: Time,
    wake_at: Option<Time>,
    /// Set while the machine waits for the proxy to appear.
    awaited: Option<Driver>,
}

impl Confd {
    pub(super) fn stopped() -> Self {
        Self::new(0, Manifest::default())
    }

    fn new(seed: u64, manifest: Manifest) -> Self {
        let options = Options {
            once: false,
            fail_fast: false,
            noop: false,
            sync_only: false,
            resync: Duration::from_micros(RESYNC),
            seed,
        };
        Self {
            is_running: false,
            started_at: 0,
            lacks_template: false,
            machine: Machine::new(options, manifest),
            supervisor: None,
            instances: Instances::default(),
            versions: Versions::default(),
            collected: 0,
            collected_at: 0,
            is_collecting: false,
            passes: BTreeMap::new(),
            staged: Files::new(),
            running_steps: 0,
            worked_at: 0,
            wake_at: None,
            awaited: None,
        }
    }

    pub(super) fn is_idle_since(&self, time: Time) -> bool {
        self.is_running && self.running_steps == 0 && self.worked_at <= time
    }
}

impl World {
    pub(super) fn kill_confd(&mut self) {
        self.fault("confd is killed");
        self.queue
            .retain(|_, event| !matches!(event, Event::Confd(_)));
        self.confd = Confd::stopped();
        self.followed.confd_ended(&self.disk, self.setup.is_exec());
        if self.setup.is_exec() {
            self.proxy.stop();
        }
    }

    pub(super) fn start_confd(&mut self) {
        self.fault("confd starts");
        if self.options.bug == Some(Bug::StateLostAtRestart) {
            self.state = StateFolder::default();
        }
        self.confd = Confd {
            is_running: true,
            started_at: self.now,
            lacks_template: !self
                .state
                .inputs
                .files
                .keys()
                .any(|name| name.starts_with(UPSTREAMS)),
            worked_at: self.now,
            ..Confd::new(self.rng.next(), self.state.read_manifest())
        };
        self.enable_exec();
        self.restore_inputs();
        self.load();
        self.soon(Work::List);
    }

    fn restore_inputs(&mut self) {
        let Confd {
            machine,
            instances,
            versions,
            ..
        } = &mut self.confd;
        let expand = |name: &str, saved: &CompiledResource, item: Option<Item>| {
            let compiled = match item {
                Some(item) => {
                    instances.restore(saved);
                    expand_item(saved, name, &item)
                }
                None => saved.clone(),
            };
            versions.restore(name, &compiled);
            Some((&compiled).into())
        };
        machine.restore_inputs(self.state.read_inputs(expand));
        self.confd.collected = machine.inputs_version();
    }

    pub(super) fn hang_up(&mut self) {
        if self.confd.is_running {
            self.trace(format_args!("* confd gets SIGHUP"));
            self.allow(RECOVERY_WITHIN);
            let now = self.uptime();
            self.confd.machine.resync(now);
            self.load();
        }
    }

    /// Tells a running confd about the changed templates and keys. `before` are the resources before the change.
    pub(super) fn pass_changes(&mut self, before: &CompiledResources) {
        let changes = self.inputs.commit();
        let versions = |resources: &CompiledResources| -> Vec<_> {
            let resources = resources.values();
            resources
                .map(|loaded| loaded.as_ref().ok().map(|compiled| compiled.version))
                .collect()
        };
        if self.confd.is_running && versions(before) != versions(&self.inputs.load(&self.setup)) {
            self.load();
        }
        if self.confd.machine.snapshot().is_some() && !changes.is_empty() {
            let snapshot = self.inputs.snapshot();
            self.step(Input::Store(StoreEvent::Advanced { snapshot, changes }));
        }
    }

    /// The machine's time.
    pub(super) fn uptime(&self) -> Duration {
        Duration::from_micros(self.now - self.confd.started_at)
    }

    pub(super) fn later(&mut self, delay: Time, work: Work) {
        self.after(delay, Event::Confd(work));
    }

    pub(super) fn soon(&mut self, work: Work) {
        let delay = self.rng.skewed(100, 100 * MS);
        self.later(delay, work);
    }

    pub(super) fn look_for_proxy(&mut self) {
        if self.confd.awaited.is_some() {
            self.soon(Work::Tick);
        }
    }

    pub(super) fn work(&mut self, work: Work) {
        match work {
            Work::List => {
                let (snapshot, changes) = (self.inputs.snapshot(), Vec::new());
                self.step(Input::Store(StoreEvent::Advanced { snapshot, changes }));
            }
            Work::Perform(effect) => self.perform(*effect),
            Work::Call(call) => self.call(call),
            Work::Done(name, pass, done) => {
                self.confd.running_steps -= 1;
                self.confd.worked_at = self.now;
                let done = *done;
                self.step(Input::Done { name, pass, done });
                if self.confd.running_steps == 0 {
                    self.after(REST_AFTER, Event::Check);
                }
            }
            Work::Save(manifest) => self.state.save(Some(&manifest)),
            Work::CollectInputs => {
                let machine = &self.confd.machine;
                let (version, inputs) = (machine.inputs_version(), machine.saved_inputs());
                let manifest = Arc::new(machine.manifest().clone());
                self.soon(Work::Save(manifest));
                self.soon(Work::SaveInputs(inputs));
                (self.confd.collected, self.confd.is_collecting) = (version, false);
                self.confd.collected_at = self.now;
            }
            Work::SaveInputs(inputs) => self.state.inputs = inputs,
            Work::Tick => {
                let has_appeared = self.proxy.loaded().is_some() && !self.proxy.is_paused;
                if let Some(driver) = self.confd.awaited.take_if(|_| has_appeared) {
                    let now = self.uptime();
                    self.confd.machine.service_appeared(now, &driver, None);
                }
                self.tick_supervisor();
                self.step(Input::Tick);
            }
        }
    }

    fn load(&mut self) {
        let loaded = self.inputs.load(&self.setup);
        self.confd.lacks_template &= loaded[UPSTREAMS].is_err();
        self.confd.instances.load(loaded);
        let resources = self.expand();
        self.step(resources);
    }

    fn expand(&mut self) -> Input {
        let Confd {
            machine,
            instances,
            versions,
            ..
        } = &mut self.confd;
        let resources = instances.expand(machine.snapshot(), machine.manifest());
        versions.load(&resources);
        let resources = resources.into_iter();
        let loaded =
            resources.map(|(name, compiled)| (name, compiled.map(|compiled| (&compiled).into())));
        Input::Resources(loaded.collect())
    }

    fn step(&mut self, input: Input) {
        let (now, mut effects) = (self.uptime(), Vec::new());
        self.follow_service();
        let Confd {
            machine, instances, ..
        } = &mut self.confd;
        machine.observe(now, input, &mut effects);
        if instances.is_outdated(machine.snapshot(), machine.manifest()) {
            let resources = self.expand();
            self.confd.machine.observe(now, resources, &mut effects);
        }
        self.confd.machine.start_due(now, &mut effects);
        let exec_due = self.run_exec(&mut effects);
        for effect in effects {
            self.order(effect);
        }
        let confd = &mut self.confd;
        confd
            .versions
            .retain(|name| confd.machine.has_resource(name));
        if confd.collected != confd.machine.inputs_version() && !confd.is_collecting {
            confd.is_collecting = true;
            let delay = (confd.collected_at + SAVE_PAUSE).saturating_sub(self.now);
            self.later(delay.max(1), Work::CollectInputs);
        }
        let due = self
            .confd
            .machine
            .next_deadline()
            .into_iter()
            .chain(exec_due)
            .min();
        let due = due.and_then(|due| Time::try_from(due.as_micros() + 1).ok());
        let due = due.map(|due| self.confd.started_at + due);
        if let Some(due) = due
            && self
                .confd
                .wake_at
                .is_none_or(|at| due < at || at <= self.now)
        {
            self.confd.wake_at = Some(due);
            self.later(due.saturating_sub(self.now).max(1), Work::Tick);
        }
    }

    fn order(&mut self, effect: Effect) {
        match effect {
            Effect::Save { manifest } => self.soon(Work::Save(manifest)),
            Effect::SaveCopy { name, .. } => _ = self.state.keep(self.disk.get(&name)),
            Effect::Discard { name } => _ = self.confd.staged.remove(&name),
            Effect::AwaitService { driver } => {
                self.confd.awaited = Some(driver);
                self.look_for_proxy();
            }
            Effect::Warn { name, text } => self.trace(format_args!("{name}: {text}")),
            Effect::Revive => self.revive(),
            Effect::Render {
                name,
                pass,
                snapshot,
                accepted,
                ..
            } => {
                self.confd.running_steps += 1;
                let done = self.render(&name, snapshot, accepted);
                self.finish(name, pass, done);
            }
            effect => {
                self.confd.running_steps += 1;
                self.soon(Work::Perform(Box::new(effect)));
            }
        }
    }

    fn perform(&mut self, effect: Effect) {
        let (name, pass, done) = match effect {
            Effect::Stage { name, pass, text } => {
                let file =
                    (!self.confd.passes[&name].resource.is_removed()).then(|| File::parse(text));
                let is_same = self.disk.get(&name) == file.as_ref();
                self.confd.staged.remove(&name);
                self.confd
                    .staged
                    .extend(file.map(|file| (name.clone(), file)));
                (name, pass, Done::Staged(Ok(is_same)))
            }
            Effect::SendServers {
                name,
                pass,
                text,
                running,
                manifest,
            } => {
                let sent = self.send_servers(&name, running, &File::parse(text));
                self.state.save((sent != Sent::None).then_some(&*manifest));
                (name, pass, Done::Sent(sent))
            }
            Effect::Check { name, pass } => {
                let result = check_file(&self.confd.staged[&name]).map_err(Fault::new);
                (name, pass, Done::Checked(result))
            }
            Effect::Replace {
                name,
                pass,
                manifest,
                first,
            } => {
                self.state.save(manifest.as_deref());
                let before = self.disk.get(&name);
                let replaced = Replaced {
                    notes: Vec::new(),
                    original: self.state.keep(before.filter(|_| first)),
                    is_created: first && before.is_none(),
                };
                let file = self.confd.staged.remove(&name);
                self.place(&name, file);
                (name, pass, Done::Replaced(Ok(replaced)))
            }
            Effect::Restore {
                name,
                pass,
                content,
                manifest,
            } => {
                let result = match self.state.copies.get(&content).cloned() {
                    Some(copy) if self.disk.get(&name) == Some(&copy) => Ok(true),
                    Some(copy) => {
                        self.state.save(manifest.as_deref());
                        self.place(&name, Some(copy));
                        Ok(false)
                    }
                    None => Err(Fault::new("no copy")),
                };
                (name, pass, Done::Restored(result))
            }
            Effect::Withdraw { name, pass } => {
                self.place(&name, None);
                (name, pass, Done::Withdrawn(Ok(())))
            }
            Effect::Start => {
                self.start_child();
                (String::new(), 0, Done::Started)
            }
            effect => return self.call(Call::new(effect, self.now)),
        };
        self.finish(name, pass, done);
    }

    /// Reports the end of a step to the machine, a moment later.
    pub(super) fn finish(&mut self, name: String, pass: u64, done: Done) {
        if let Done::Rendered(output) | Done::RenderedOlder(output, _) = &done {
            let result = output.result.as_ref().map(|text| ContentHash::of(text));
            let result = result.map_err(|fault| &fault.message);
            self.trace(format_args!("{name}, pass {pass}: rendered {result:?}"));
        } else {
            self.trace(format_args!("{name}, pass {pass}: {done:?}"));
        }
        self.soon(Work::Done(name, pass, Box::new(done)));
    }

    /// Replaces or removes a file.
    pub(super) fn place(&mut self, name: &str, file: Option<Rc<File>>) {
        let content = file.as_ref().map(|file| (&file.settings, &file.servers));
        self.trace(format_args!("{name} on disk: {content:?}"));
        self.placed += 1;
        self.followed
            .placed(name, file.as_deref(), &self.inputs.truth);
        match file {
            Some(file) => self.disk.insert(name.to_owned(), file),
            None => self.disk.remove(name),
        };
    }

    fn render(
        &mut self,
        name: &str,
        mut snapshot: Snapshot,
        accepted: Option<ContentHash>,
    ) -> Done {
        if accepted.is_some() {
            self.distort_fallback(name, &mut snapshot);
        }
        let output = |compiled: &CompiledResource| {
            if compiled.resource.deleted {
                return unread(Ok(Arc::default()));
            }
            render(
                &compiled.resource,
                &*compiled.template,
                &snapshot,
                &Globals::default(),
            )
        };
        let versions = &mut self.confd.versions;
        let compiled = match accepted {
            Some(version) => versions.accepted(name, version),
            None => versions.newest(name).cloned(),
        };
        let Some(mut compiled) = compiled else {
            return Done::Rendered(unread(Err(Fault::new("no such version"))));
        };
        let newest = output(&compiled);
        if accepted.is_some() {
            return Done::Rendered(newest);
        }
        let older = versions.older(name).filter(|_| newest.result.is_err());
        let older = older.map(output).filter(|older| older.result.is_ok());
        let done = match (older, newest.result.clone()) {
            (Some(mut older), Err(fault)) => {
                older.reads.merge(newest.reads);
                Done::RenderedOlder(older, Box::new(fault))
            }
            _ => Done::Rendered(newest),
        };
        versions.record_render(name, &done, &mut compiled);
        self.confd.passes.insert(name.to_owned(), compiled);
        done
    }

    /// Injects the bugs of a render with accepted keys.
    fn distort_fallback(&self, name: &str, snapshot: &mut Snapshot) {
        let Some(bug) = self.options.bug else { return };
        let servers = self.disk.get(name).map(|file| &file.servers);
        for (key, entry) in self.inputs.snapshot().prefix(b"/services/") {
            let record = String::from_utf8_lossy(&entry.value);
            let mut addresses = servers.into_iter().flatten().map(|server| &server.address);
            let is_listed = addresses.any(|address| record.contains(&format!("{address:?}")));
            match bug {
                Bug::FallbackHasNewServices => _ = snapshot.insert(key.clone(), entry.clone()),
                Bug::FallbackOnlyRemoves if !is_listed => _ = snapshot.remove(key),
                _ => {}
            }
        }
    }
}

/// The output of a render that has read no keys.
fn unread(result: Result<Arc<[u8]>, Fault>) -> Output {
    Output {
        result,
        reads: Default::default(),
        notes: Vec::new(),
        waits_for: None,
    }
}
