//! The agent as transcripts (`agent/transcripts/*.txt`) and in a small world with failures and crashes.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;

use bytes::Bytes;
use proptest::prelude::*;
use store_client::mirror::{Change, ChangeKind, KeyState};

use super::queue::WORKING_MAX;
use super::*;
use crate::reader::Reader;

/// A snapshot and its changes against the one before.
pub(super) fn event(
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
    revision: i64,
) -> Event {
    let entry = |value: &String| KeyState {
        value: Bytes::from(value.clone()),
        create_revision: 1,
        mod_revision: revision,
    };
    let entries = after
        .iter()
        .map(|(key, value)| (Bytes::from(key.clone()), entry(value)))
        .collect();
    let keys: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let changes = keys
        .into_iter()
        .filter(|key| before.get(*key) != after.get(*key))
        .map(|key| Change {
            key: Bytes::from(key.clone()),
            before: before.get(key).map(entry),
            after: after.get(key).map(entry),
        })
        .collect();
    Event::Advanced {
        snapshot: Snapshot::from_entries(revision, entries),
        changes,
    }
}

pub(super) fn loaded(name: &str, words: &[&str]) -> LoadedResource {
    let mut text = format!("src: {name}.tera\ndest: /dest/{name}\nkeys: [/]\n");
    if !words.contains(&"hasty") && !words.contains(&"eager") {
        text.push_str("quiet_min: 50ms\n");
    }
    for word in words {
        match *word {
            "nginx" => text.push_str("output_format: nginx\n"),
            "including" => text.push_str("check_cmd: check /dest/*\n"),
            "check" => text.push_str("check_cmd: check\n"),
            "reload" => text.push_str("reload_cmd: reload {{dest}}\n"),
            "shared" => text.push_str("reload_cmd: reload\n"),
            "waiting" => text.push_str("reload_cmd: pkill -HUP app; sleep 8\n"),
            "driver" => text.push_str("reload: {driver: signal, pid_file: /pid}\n"),
            "runtime" => {
                text.push_str("reload: {driver: haproxy_runtime, socket: /s, master: /m}\n");
            }
            "verify" => text.push_str("verify_cmd: verify\n"),
            "forward" => text.push_str("rollback: false\n"),
            "hasty" => text.push_str("quiet_min: 0\n"),
            "splayed" => text.push_str("splay: 30s\n"),
            "spaced" => text.push_str("min_reload_interval: 10s\n"),
            _ => {}
        }
    }
    let resource = crate::resource::parse(
        &format!("{name}.yaml"),
        &text,
        &crate::defaults::Defaults::default(),
    )
    .unwrap();
    LoadedResource {
        resource: Arc::new(resource),
        version: ContentHash::of(words.concat().as_bytes()),
    }
}

pub(super) fn fault(message: &str) -> Fault {
    Fault::new(message)
}

pub(super) fn options() -> Options {
    Options {
        fail_fast: false,
        once: false,
        noop: false,
        sync_only: false,
        resync: Duration::from_secs(600),
        seed: 1,
    }
}

struct Script {
    agent: Machine,
    now: Duration,
    keys: BTreeMap<String, String>,
    revision: i64,
    passes: BTreeMap<String, u64>,
}

impl Script {
    fn new() -> Self {
        Self {
            agent: Machine::new(options(), Manifest::default()),
            now: Duration::ZERO,
            keys: BTreeMap::new(),
            revision: 0,
            passes: BTreeMap::new(),
        }
    }

    fn command(&mut self, line: &str) -> String {
        let words: Vec<&str> = line.split_whitespace().collect();
        let (verb, rest) = words.split_first().unwrap();
        match *verb {
            "options" => {
                let mut options = options();
                let mut keeps = None;
                for head in rest {
                    match *head {
                        "once" => options.once = true,
                        "fail-fast" => options.fail_fast = true,
                        "noop" => options.noop = true,
                        "sync-only" => options.sync_only = true,
                        "exec" => keeps = Some(None),
                        other => match other.strip_prefix("exec:") {
                            Some(only) => keeps = Some(Some(only.to_owned())),
                            None => panic!("option {other}"),
                        },
                    }
                }
                self.agent = Machine::new(options, Manifest::default());
                if let Some(only) = keeps {
                    self.agent.enable_exec(only);
                }
                String::new()
            }
            "started" => self.step(Input::Done {
                name: String::new(),
                pass: 0,
                done: Done::Started,
            }),
            "exited" | "restarted" => {
                let failure = (*verb == "exited").then(|| crate::child::Failure {
                    cause: "1".to_owned(),
                    is_down: true,
                    blames_files: true,
                    is_crash: true,
                    ran: Duration::ZERO,
                });
                self.agent.set_service_failure(self.now, failure);
                self.step(Input::Tick)
            }
            "crash" => {
                // A restarted agent knows only what was saved.
                self.agent.record_trials(self.now, &mut Vec::new());
                let manifest = Manifest::from_json(&self.agent.manifest.to_json());
                let inputs = self.agent.saved_inputs().only_read_keys();
                self.agent = Machine::new(options(), manifest);
                if !rest.contains(&"without-inputs") {
                    self.agent.restore_inputs(inputs);
                }
                if rest.contains(&"exec") {
                    self.agent.enable_exec(None);
                }
                self.keys.clear();
                String::new()
            }
            "appeared" => {
                let driver = loaded("any", &["driver"]).resource.reload.clone().unwrap();
                let age = rest
                    .first()
                    .map(|age| syntax::duration::parse(age).unwrap());
                self.agent.service_appeared(self.now, &driver, age);
                self.step(Input::Tick)
            }
            "propose" | "withdraw" => {
                let values = if *verb == "propose" {
                    Values::Proposed
                } else {
                    Values::Stored
                };
                let names = [rest[0].to_owned()];
                self.agent.render_again(self.now, names.iter(), values);
                String::new()
            }
            "resync" => {
                self.agent.resync(self.now);
                self.step(Input::Tick)
            }
            "gives-way" => format!("gives way: {}\n", self.agent.should_give_way(rest[0])),
            "pause" => format!("at rest: {}\n", self.agent.pause(|_| true)),
            "last-good" => format!("{:?}\n", self.agent.last_good_files().unwrap().resources),
            "resources" => {
                let resources = rest.iter().map(|head| {
                    let mut parts = head.split(',');
                    let name = parts.next().unwrap();
                    let words: Vec<&str> = parts.collect();
                    let result = match words.first() {
                        Some(&"bad") => Err(Fault {
                            reader: Some(Box::new(Reader::of(&loaded(name, &words).resource))),
                            ..fault("does not parse")
                        }),
                        _ => Ok(loaded(name, &words)),
                    };
                    (name.to_owned(), result)
                });
                self.step(Input::Resources(resources.collect()))
            }
            "store" => {
                let before = self.keys.clone();
                for head in rest {
                    match head.split_once('=') {
                        Some((key, value)) => self.keys.insert(key.to_owned(), value.to_owned()),
                        None => self.keys.remove(*head),
                    };
                }
                self.revision += 1;
                let event = event(&before, &self.keys, self.revision);
                self.step(Input::Store(event))
            }
            "wait" => {
                self.now += syntax::duration::parse(rest[0]).unwrap();
                self.step(Input::Tick)
            }
            "back" => {
                let mut effects = Vec::new();
                let good = self
                    .agent
                    .start_rollback(rest[0], None, &mut effects)
                    .unwrap();
                if let Some(Effect::Restore { name, pass, .. }) = effects.pop() {
                    self.passes.insert(name, pass);
                }
                format!("back to generation {}\n", good.number)
            }
            "report" => self.report(),
            step => {
                let name = rest[0].to_owned();
                let head = rest[1];
                let result = |head: &str| match head {
                    "ok" | "created" => Ok(()),
                    "unheard" => Err(fault("away").unheard()),
                    "absent" | "absent-fine" => Err(fault("absent").absent(head != "absent")),
                    "other" => Err(fault("other")),
                    _ => Err(fault("boom")),
                };
                let done = match step {
                    "rendered" => {
                        let mut reads = ReadSet::default();
                        for path in &rest[2..] {
                            if path.ends_with('/') {
                                reads.record_tree(path);
                            } else {
                                reads.record_key(path);
                            }
                        }
                        let result = match head {
                            "fault" | "waits" => Err(fault("boom")),
                            text => Ok(Arc::from(text.as_bytes())),
                        };
                        Done::Rendered(Output {
                            result,
                            reads,
                            notes: Vec::new(),
                            waits_for: (head == "waits").then(|| rest[2].to_owned()),
                        })
                    }
                    "staged" => Done::Staged(match head {
                        "full" => Err(fault("full").with_kind(FaultKind::NoSpace)),
                        "fault" => Err(fault("boom")),
                        head => Ok(head == "same"),
                    }),
                    "sent" => Done::Sent(match head {
                        "all" => Sent::All,
                        "some" => Sent::Some,
                        _ => Sent::None,
                    }),
                    "cancelled" => Done::Superseded,
                    "compared" => Done::Compared(Ok(head == "differs")),
                    "checked" => Done::Checked(result(head)),
                    "replaced" => Done::Replaced(result(head).map(|()| Replaced {
                        notes: Vec::new(),
                        original: rest.get(2).map(|found| ContentHash::of(found.as_bytes())),
                        is_created: head == "created",
                    })),
                    "reloaded" => Done::Reloaded(result(head)),
                    "withdrawn" => Done::Withdrawn(result(head)),
                    "verified" => Done::Verified(result(head)),
                    "restored" => Done::Restored(match head {
                        "fault" => Err(fault("boom")),
                        head => Ok(head == "same"),
                    }),
                    other => panic!("command {other}"),
                };
                let pass = self.passes[&name];
                self.step(Input::Done { name, pass, done })
            }
        }
    }

    fn report(&self) -> String {
        let mut out = String::new();
        for (name, report) in self.agent.reports() {
            write!(out, "{name} {}", report.phase.as_str()).unwrap();
            if report.phase != Phase::Broken {
                write!(
                    out,
                    " revision={} attempts={}",
                    report.revision, report.attempts
                )
                .unwrap();
            }
            if let Some((step, fault, since)) = &report.stale {
                write!(
                    out,
                    " stale={}({}) since={since:?}",
                    step.as_str(),
                    fault.message
                )
                .unwrap();
            }
            if let Some(fault) = &report.load_fault {
                write!(out, " load({})", fault.message).unwrap();
            }
            if report.is_reload_due {
                out.push_str(" reload-due");
            }
            if report.has_current_instances {
                out.push_str(" instances-current");
            }
            if let Some(waiting) = &report.waiting {
                write!(out, " ({waiting})").unwrap();
            }
            if report.would_change {
                out.push_str(" would-change");
            }
            out.push('\n');
        }
        if let Some(finished) = self.agent.finished() {
            writeln!(out, "finished {finished}").unwrap();
        }
        out
    }

    fn step(&mut self, input: Input) -> String {
        let mut effects = Vec::new();
        self.agent.step(self.now, input, &mut effects);
        self.agent.start_service(&mut effects);
        let mut out = String::new();
        for effect in effects {
            match effect {
                Effect::Render {
                    name,
                    pass,
                    snapshot,
                    accepted,
                    ..
                } => {
                    write!(out, "render {name} at revision {}", snapshot.revision()).unwrap();
                    if let Some(version) = accepted {
                        write!(out, " with version {version:?} and").unwrap();
                        for (key, value) in snapshot.values() {
                            write!(out, " {}={}", key.escape_ascii(), value.escape_ascii())
                                .unwrap();
                        }
                    } else {
                        let mut keys = self.keys.keys();
                        if let Some(key) = keys.find(|key| snapshot.get(key.as_bytes()).is_none()) {
                            write!(out, " without {key}").unwrap();
                        }
                    }
                    out.push('\n');
                    self.passes.insert(name, pass);
                }
                Effect::Stage { name, text, .. } => {
                    let text = String::from_utf8_lossy(&text);
                    writeln!(out, "stage {name} {text}").unwrap();
                }
                Effect::SendServers { name, text, .. } => {
                    let text = String::from_utf8_lossy(&text);
                    writeln!(out, "save, send the servers of {name} {text}").unwrap();
                }
                Effect::Check { name, .. } => writeln!(out, "check {name}").unwrap(),
                Effect::Replace { name, manifest, .. } => {
                    let save = if manifest.is_some() { "save, " } else { "" };
                    writeln!(out, "{save}replace {name}").unwrap();
                }
                Effect::Reload { name, running, .. } => {
                    let compares = self
                        .agent
                        .programs
                        .unit(&name)
                        .unwrap()
                        .resource()
                        .has_runtime_api();
                    let running = running.filter(|_| compares);
                    let base = running.map(|hash| format!(" from {hash:?}"));
                    writeln!(out, "reload {name}{}", base.unwrap_or_default()).unwrap();
                }
                Effect::Verify { name, .. } | Effect::VerifyStart { name, .. } => {
                    writeln!(out, "verify {name}").unwrap();
                }
                Effect::Withdraw { name, pass } => {
                    writeln!(out, "withdraw {name}").unwrap();
                    self.passes.insert(name, pass);
                }
                Effect::Restore {
                    name,
                    pass,
                    content,
                    ..
                } => {
                    writeln!(out, "restore {name} {content:?}").unwrap();
                    self.passes.insert(name, pass);
                }
                Effect::SaveCopy {
                    name,
                    content,
                    manifest,
                } => {
                    let retained: BTreeSet<_> = manifest.rollback_targets().collect();
                    writeln!(out, "keep {name} {content:?} of {}", retained.len()).unwrap();
                }
                Effect::Compare { name, text, .. } => {
                    let text = String::from_utf8_lossy(&text);
                    writeln!(out, "compare {name} {text}").unwrap();
                }
                Effect::Discard { name } => writeln!(out, "discard {name}").unwrap(),
                Effect::Save { .. } => writeln!(out, "save").unwrap(),
                Effect::Start => writeln!(out, "start").unwrap(),
                Effect::Revive => writeln!(out, "revive").unwrap(),
                Effect::AwaitService { .. } => writeln!(out, "await the service").unwrap(),
                Effect::Warn { name, .. } => writeln!(out, "warn {name}").unwrap(),
                Effect::Probe { .. } => panic!("no render has routes"),
            }
        }
        if let Some(due) = self.agent.next_deadline() {
            writeln!(out, "due in {:?}", due.saturating_sub(self.now)).unwrap();
        }
        out
    }
}

/// Runs every transcript. `REWRITE=1` saves the actual output; the difference is reviewed like code.
#[test]
fn transcripts() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/src/agent/transcripts");
    let mut seen = 0;
    for file in std::fs::read_dir(folder).unwrap() {
        let path = file.unwrap().path();
        let text = std::fs::read_to_string(&path).unwrap();
        let mut script = Script::new();
        let mut now = String::new();
        for block in text.trim_end().split("\n\n") {
            let mut out = String::new();
            for line in block.lines().take_while(|line| !line.starts_with("----")) {
                writeln!(now, "{line}").unwrap();
                if !line.starts_with('#') {
                    out.push_str(&script.command(line));
                }
            }
            if !block.lines().all(|line| line.starts_with('#')) {
                now.push_str("----\n");
                now.push_str(&out);
            }
            now.push('\n');
        }
        let now = format!("{}\n", now.trim_end());
        if std::env::var_os("REWRITE").is_some() {
            std::fs::write(&path, &now).unwrap();
        } else {
            assert_eq!(now, text, "{}", path.display());
        }
        seen += 1;
    }
    assert!(seen >= 5, "transcripts are missing");
}

#[test]
fn a_restart_resumes_only_an_unfinished_trial() {
    let run = |script: &mut Script, lines: &str| -> String {
        lines.split(';').map(|line| script.command(line)).collect()
    };
    for (wait, is_restored) in [("wait 2s", true), ("wait 30s", false)] {
        let mut script = Script::new();
        for lines in [
            "options exec;resources env,hasty;store /a=1;rendered env one /a;staged env new",
            "replaced env created;started;rendered env one /a;staged env same;wait 60s",
            "store /a=2;rendered env two /a;staged env new;replaced env ok;reloaded env ok",
            wait,
        ] {
            run(&mut script, lines);
            script.agent.record_trials(script.now, &mut Vec::new());
        }
        run(&mut script, "crash exec");
        run(&mut script, "resources env,hasty");
        script.agent.record_trials(script.now, &mut Vec::new());
        script.agent.start_service_now(&mut Vec::new());
        let out = run(&mut script, "started;wait 6s;exited");
        assert_eq!(out.contains("restore env 7692c3ad"), is_restored, "{out}");
    }
}

/// A machine with one key, one file and one service, that may fail at every step and crash between any two.
struct World {
    agent: Machine,
    now: Duration,
    value: u8,
    revision: i64,
    keys: BTreeMap<String, String>,
    effects: Vec<Effect>,
    staged: Option<Arc<str>>,
    // State that survives a crash:
    disk: Option<Arc<str>>,
    service: Option<Arc<str>>,
    saved: Manifest,
    kept: BTreeMap<ContentHash, Arc<str>>,
    /// Valid content that the service rejects.
    poison: Option<u8>,
    // The steps that currently fail:
    broken: [bool; 5],
    /// The service is a haproxy with the runtime API, and the values below 2 differ only in their servers.
    has_runtime_api: bool,
}

#[derive(Debug, Clone)]
enum Move {
    Write(u8),
    /// Performs the oldest effect.
    Perform,
    Wait(u64),
    /// Step 0 render, 1 stage, 2 check, 3 replace, 4 reload.
    Break(usize, bool),
    Crash,
    /// An external edit of the file.
    Edit,
    /// From now on the service refuses this content, well as it may be.
    Poison(u8),
}

impl World {
    fn new(has_runtime_api: bool) -> Self {
        let mut world = Self {
            has_runtime_api,
            agent: Machine::new(options(), Manifest::default()),
            now: Duration::ZERO,
            value: 0,
            revision: 1,
            keys: BTreeMap::new(),
            effects: Vec::new(),
            staged: None,
            disk: None,
            service: None,
            saved: Manifest::default(),
            kept: BTreeMap::new(),
            poison: None,
            broken: [false; 5],
        };
        world.start();
        world
    }

    fn start(&mut self) {
        self.effects.clear();
        self.staged = None;
        self.agent = Machine::new(options(), Manifest::from_json(&self.saved.to_json()));
        let words = if self.has_runtime_api {
            ["check", "runtime", "eager"]
        } else {
            ["check", "reload", "verify"]
        };
        let resources = BTreeMap::from([("web".to_owned(), Ok(loaded("web", &words)))]);
        self.step(Input::Resources(resources));
        self.keys.clear();
        self.store();
    }

    fn store(&mut self) {
        let after = BTreeMap::from([("/a".to_owned(), self.value.to_string())]);
        let event = event(&self.keys, &after, self.revision);
        self.keys = after;
        self.step(Input::Store(event));
    }

    fn step(&mut self, input: Input) {
        self.agent.step(self.now, input, &mut self.effects);
    }

    fn save(&mut self, manifest: &Manifest) {
        if manifest.version() > self.saved.version() {
            self.saved = manifest.clone();
        }
    }

    fn perform(&mut self) {
        if self.effects.is_empty() {
            return;
        }
        let broken = self.broken;
        let result = |step: usize| {
            if broken[step] {
                Err(fault("broken"))
            } else {
                Ok(())
            }
        };
        let (name, pass, done) = match self.effects.remove(0) {
            Effect::Render {
                name,
                pass,
                snapshot,
                ..
            } => {
                let mut reads = ReadSet::default();
                reads.record_key("/a");
                let value = snapshot
                    .get(b"/a")
                    .map(|entry| String::from_utf8_lossy(&entry.value).into_owned());
                let result = result(0).map(|()| {
                    format!("value {}", value.unwrap_or_default())
                        .into_bytes()
                        .into()
                });
                (
                    name,
                    pass,
                    Done::Rendered(Output {
                        result,
                        reads,
                        notes: Vec::new(),
                        waits_for: None,
                    }),
                )
            }
            Effect::Stage { name, pass, text } => {
                let text = String::from_utf8_lossy(&text).into();
                let same = self.disk.as_ref() == Some(&text);
                self.staged = Some(text);
                (name, pass, Done::Staged(result(1).map(|()| same)))
            }
            Effect::Check { name, pass } => (name, pass, Done::Checked(result(2))),
            Effect::Replace {
                name,
                pass,
                manifest,
                first,
            } => {
                if let Some(manifest) = manifest {
                    self.save(&manifest);
                }
                let original = self.disk.clone().filter(|_| first).map(|text| {
                    let hash = ContentHash::of(text.as_bytes());
                    self.kept.entry(hash).or_insert(text);
                    hash
                });
                let is_created = self.disk.is_none();
                if !broken[3] {
                    self.disk = self.staged.take();
                }
                let notes = Vec::new();
                let replaced = result(3).map(|()| Replaced {
                    notes,
                    original,
                    is_created,
                });
                (name, pass, Done::Replaced(replaced))
            }
            Effect::Reload { name, pass, .. } => {
                let poison = self.poison.map(|value| format!("value {value}"));
                let refused = poison.is_some() && self.disk.as_deref() == poison.as_deref();
                if !broken[4] && !refused {
                    self.service = self.disk.clone();
                }
                let done = match refused {
                    true => Err(fault("refused")),
                    false => result(4),
                };
                (name, pass, Done::Reloaded(done))
            }
            Effect::Verify { name, pass } | Effect::VerifyStart { name, pass, .. } => {
                let runs = self.service == self.disk;
                (
                    name,
                    pass,
                    Done::Verified(if runs {
                        Ok(())
                    } else {
                        Err(fault("not running"))
                    }),
                )
            }
            Effect::Restore {
                name,
                pass,
                content,
                manifest,
            } => {
                // The file was edited externally before it could be copied.
                let copy = self.kept.get(&content).cloned();
                let restored = result(3).and_then(|()| copy.ok_or_else(|| fault("no copy")));
                let restored = restored.map(|copy| {
                    let same = self.disk.as_ref() == Some(&copy);
                    if let Some(manifest) = manifest.filter(|_| !same) {
                        self.save(&manifest);
                    }
                    self.disk = Some(copy);
                    same
                });
                (name, pass, Done::Restored(restored))
            }
            Effect::SaveCopy {
                content, manifest, ..
            } => {
                let retained: BTreeSet<_> = manifest.rollback_targets().collect();
                if let Some(text) = self
                    .disk
                    .clone()
                    .filter(|text| ContentHash::of(text.as_bytes()) == content)
                {
                    self.kept.insert(content, text);
                }
                self.kept.retain(|hash, _| retained.contains(hash));
                return;
            }
            Effect::Withdraw { name, pass } => {
                self.disk = None;
                (name, pass, Done::Withdrawn(Ok(())))
            }
            Effect::SendServers {
                name,
                pass,
                text,
                running,
                manifest,
            } => {
                let text: Arc<str> = String::from_utf8_lossy(&text).into();
                let old = self.kept.get(&running).cloned();
                let is_similar = |text: &str| text != "value 2" && text != "edited";
                let mut sent = Sent::None;
                if old.is_some_and(|old| is_similar(&old) && is_similar(&text)) {
                    self.save(&manifest);
                    self.service = Some(text);
                    sent = if broken[4] { Sent::Some } else { Sent::All };
                }
                (name, pass, Done::Sent(sent))
            }
            Effect::Save { manifest } => return self.save(&manifest),
            Effect::Discard { .. } => return self.staged = None,
            Effect::Compare { .. }
            | Effect::Probe { .. }
            | Effect::Warn { .. }
            | Effect::AwaitService { .. }
            | Effect::Revive
            | Effect::Start => {
                panic!("not in this mode")
            }
        };
        self.step(Input::Done { name, pass, done });
    }

    fn wait(&mut self, millis: u64) {
        self.now += Duration::from_millis(millis);
        self.step(Input::Tick);
    }

    /// Without failures the file and the service get there within two resyncs.
    fn settle(&mut self) {
        self.broken = [false; 5];
        let end = self.now + Duration::from_secs(1300);
        while self.now < end {
            while !self.effects.is_empty() {
                self.perform();
            }
            self.wait(10_000);
        }
        let wanted: Arc<str> = Arc::from(format!("value {}", self.value));
        let refused = self
            .agent
            .manifest()
            .is_bad(Path::new("/dest/web"), ContentHash::of(wanted.as_bytes()));
        if refused {
            assert_ne!(self.disk.as_ref(), Some(&wanted));
            assert!(
                self.agent.reports()["web"].stale.is_some(),
                "the fault is reported"
            );
            // The service may have come to refuse the old content as well.
            let poison = self.poison.map(|value| format!("value {value}"));
            if self.disk.as_deref() != poison.as_deref() {
                assert_eq!(
                    self.disk, self.service,
                    "rolled back, and the service runs on the current file"
                );
            }
            return;
        }
        let report = &self.agent.reports()["web"];
        if self.poison == Some(self.value) && report.phase != Phase::Current {
            assert!(
                report.stale.is_some(),
                "without a rollback target the fault is reported and retried for ever"
            );
            return;
        }
        assert_eq!(
            self.disk.as_ref(),
            Some(&wanted),
            "the file equals a fresh render"
        );
        assert_eq!(self.service.as_ref(), Some(&wanted), "the service runs it");
        assert_eq!(self.agent.reports()["web"].phase, Phase::Current);
    }
}

fn moves() -> impl Strategy<Value = Vec<Move>> {
    let one = prop_oneof![
        4 => (0u8..3).prop_map(Move::Write),
        12 => Just(Move::Perform),
        4 => (1u64..3000).prop_map(Move::Wait),
        3 => (0usize..5, any::<bool>()).prop_map(|(step, on)| Move::Break(step, on)),
        2 => Just(Move::Crash),
        1 => Just(Move::Edit),
        1 => (0u8..3).prop_map(Move::Poison),
    ];
    proptest::collection::vec(one, 1..80)
}

/// Found by the test below: content that was rolled back, edited and restored again, and the reload after that failed.
#[test]
fn a_rollback_after_an_edit_is_reloaded_until_the_reload_succeeds() {
    use Move::{Break, Crash, Edit, Perform, Poison, Write};
    let perform = |times| vec![Perform; times];
    let moves = [
        vec![Perform, Write(2)],
        perform(3),
        vec![Crash, Poison(2)],
        perform(6),
        vec![Edit, Perform, Perform, Crash, Perform, Break(4, true)],
        perform(2),
    ];
    live(moves.concat());
}

/// An edit fails a verification. Other content then cannot be staged, and the rejected content returns before its retry.
#[test]
fn the_retry_of_other_content_does_not_postpone_the_resync() {
    use Move::{Break, Edit, Perform, Wait, Write};
    let perform = |times| vec![Perform; times];
    let moves = [
        perform(4),
        vec![Write(2)],
        perform(4),
        vec![Wait(50)],
        perform(5),
        vec![Edit],
        perform(5),
        vec![Write(0), Perform, Break(1, true), Wait(100), Edit, Write(2)],
        perform(3),
    ];
    live(moves.concat());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    #[test]
    fn the_agent_converges_after_any_failures_and_crashes(moves in moves()) {
        live(moves);
    }

    #[test]
    fn haproxy_returns_to_its_file_after_any_failures_and_crashes(mut moves in moves()) {
        // Only a verification would notice that the service has loaded an edit.
        moves.retain(|one| !matches!(one, Move::Edit));
        live_in(World::new(true), moves);
    }
}

/// Runs these moves, then a phase without faults.
fn live(moves: Vec<Move>) {
    live_in(World::new(false), moves);
}

fn live_in(mut world: World, moves: Vec<Move>) {
    for one in moves {
        match one {
            Move::Write(value) => {
                world.value = value;
                world.revision += 1;
                world.store();
            }
            Move::Perform => world.perform(),
            Move::Wait(millis) => world.wait(millis),
            Move::Break(step, on) => world.broken[step] = on,
            Move::Crash => world.start(),
            Move::Poison(value) => world.poison = Some(value),
            // A crash in between would hide that the service never saw the edit, as it may.
            Move::Edit => world.disk = Some(Arc::from("edited")),
        }
    }
    world.settle();
}

#[test]
fn only_keys_that_a_resource_read_trigger_it() {
    let mut reads = ReadSet::default();
    reads.record_key("/a");
    assert!(
        reads.matches("/a", ChangeKind::Modified) && !reads.matches("/b", ChangeKind::Modified)
    );
    let mut script = Script::new();
    script.command("resources web");
    script.command("store /a=1 /b=1");
    script.command("rendered web x /a");
    script.command("staged web same");
    let before = script.agent.reports()["web"].counts.passes;
    script.command("store /b=2");
    script.command("wait 5s");
    assert_eq!(script.agent.reports()["web"].counts.passes, before);
    assert_eq!(
        script.agent.reports()["web"].revision,
        2,
        "current up to the newest revision all the same"
    );
}

#[test]
fn a_listing_from_a_new_source_detects_deleted_keys() {
    let mut script = Script::new();
    script.command("resources web");
    script.command("store /a=1 /b=1");
    script.command("rendered web x /a");
    script.command("staged web same");
    let listed = |key: &str| {
        let after = BTreeMap::from([(key.to_owned(), "1".to_owned())]);
        let Event::Advanced { snapshot, .. } = event(&after, &after, 2) else {
            panic!("another event");
        };
        Input::Store(Event::Listed {
            snapshot,
            changes: Vec::new(),
            cause: store_client::mirror::Cause::First,
        })
    };
    script.step(listed("/a"));
    assert!(!script.agent.is_debouncing(), "no resource has read /b");
    script.step(listed("/b"));
    assert!(script.agent.is_debouncing());
}

#[test]
fn a_first_start_with_many_resources_is_bounded() {
    let mut agent = Machine::new(options(), Manifest::default());
    let resources = (0..50)
        .map(|n| (format!("r{n:02}"), Ok(loaded(&format!("r{n:02}"), &[]))))
        .collect();
    let mut effects = Vec::new();
    agent.step(Duration::ZERO, Input::Resources(resources), &mut effects);
    agent.step(
        Duration::ZERO,
        Input::Store(event(&BTreeMap::new(), &BTreeMap::new(), 1)),
        &mut effects,
    );
    assert_eq!(effects.len(), WORKING_MAX);
    let mut rounds = 0;
    while let Some(effect) = effects.pop() {
        rounds += 1;
        let (name, pass, done) = match effect {
            Effect::Render { name, pass, .. } => {
                let output = Output {
                    result: Ok(Arc::from(*b"x")),
                    reads: ReadSet::default(),
                    notes: Vec::new(),
                    waits_for: None,
                };
                (name, pass, Done::Rendered(output))
            }
            Effect::Stage { name, pass, .. } => (name, pass, Done::Staged(Ok(true))),
            _ => continue,
        };
        agent.step(
            Duration::ZERO,
            Input::Done { name, pass, done },
            &mut effects,
        );
    }
    assert_eq!(rounds, 50 * 2, "render and stage for each");
    assert!(
        agent
            .reports()
            .values()
            .all(|report| report.phase == Phase::Current)
    );
}

/// The 200 files of one `for_each`, with these settings.
fn sites(words: &[&str]) -> BTreeMap<String, Result<LoadedResource, Fault>> {
    let site = |number| {
        let name = format!("sites/{number}");
        let mut site = loaded(&format!("site{number}"), words);
        Arc::make_mut(&mut site.resource).expanded_from = Some(crate::plan::Owner {
            resource: "sites".to_owned(),
            name: name.clone(),
        });
        (name, Ok(site))
    };
    (0..200).map(site).collect()
}

/// Performs each step in 50 ms, but ends no reload. Returns the resources that were reloaded.
fn run_until_reloads(resources: BTreeMap<String, Result<LoadedResource, Fault>>) -> Vec<String> {
    let (mut agent, mut now) = (Machine::new(options(), Manifest::default()), Duration::ZERO);
    let (mut effects, mut reloaded) = (Vec::new(), Vec::new());
    agent.step(now, Input::Resources(resources), &mut effects);
    let keys = event(&BTreeMap::new(), &BTreeMap::new(), 1);
    agent.step(now, Input::Store(keys), &mut effects);
    while !effects.is_empty() {
        let (name, pass, done) = match effects.remove(0) {
            Effect::Render { name, pass, .. } => {
                let output = Output {
                    result: Ok(Arc::from(*b"x")),
                    reads: ReadSet::default(),
                    notes: Vec::new(),
                    waits_for: None,
                };
                (name, pass, Done::Rendered(output))
            }
            Effect::Stage { name, pass, .. } => (name, pass, Done::Staged(Ok(false))),
            Effect::Replace { name, pass, .. } => {
                (name, pass, Done::Replaced(Ok(Replaced::default())))
            }
            Effect::Reload { name, .. } => {
                reloaded.push(name);
                continue;
            }
            _ => continue,
        };
        now += Duration::from_millis(50);
        agent.step(now, Input::Done { name, pass, done }, &mut effects);
    }
    reloaded
}

#[test]
fn the_first_run_of_a_for_each_has_one_reload_however_long_it_takes() {
    assert_eq!(run_until_reloads(sites(&["shared"])).len(), 1);
}

#[test]
fn slow_commands_of_a_for_each_are_bounded_and_delay_no_other_resource() {
    let mut resources = sites(&["reload"]);
    resources.insert("web".to_owned(), Ok(loaded("web", &["reload"])));
    let reloaded = run_until_reloads(resources);
    assert!(reloaded.iter().any(|name| name == "web"), "{reloaded:?}");
    assert_eq!(reloaded.len(), 16 + 1);
}
