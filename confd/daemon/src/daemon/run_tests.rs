//! The running agent on real files and commands, with keys from memory.

#[path = "run_tests/names.rs"]
mod names;
#[path = "run_tests/restart.rs"]
mod restart;
#[path = "run_tests/saved_inputs.rs"]
mod saved_inputs;
#[path = "run_tests/service.rs"]
mod service;
#[path = "run_tests/slow_commands.rs"]
mod slow_commands;
#[path = "run_tests/slow_rollback.rs"]
mod slow_rollback;

use std::path::{Path, PathBuf};
use std::task::{Context, Poll};

use agent::chain;
use bytes::Bytes;
use confd_decide::agent::Phase;
use store_client::mirror::{Cause, Change, KeyState, Snapshot};
use tempfile::TempDir;

use super::*;

/// Longest wait for any state; reached only by a failure.
const LONG: Duration = Duration::from_secs(20);

type Keys = BTreeMap<String, String>;

/// Keys in memory. Each opened source lists the current keys and then watches them.
#[derive(Clone)]
struct Memory {
    keys: watch::Sender<(i64, Keys)>,
}

struct MemorySource {
    events: mpsc::Receiver<Event>,
    status: watch::Receiver<FeedStatus>,
    _keep: watch::Sender<FeedStatus>,
    task: tokio::task::JoinHandle<()>,
}

impl Memory {
    fn new() -> Self {
        Self {
            keys: watch::channel((1, Keys::new())).0,
        }
    }

    fn put(&self, pairs: &[(&str, &str)]) {
        self.keys.send_modify(|(revision, keys)| {
            *revision += 1;
            keys.extend(
                pairs
                    .iter()
                    .map(|(key, value)| ((*key).to_owned(), (*value).to_owned())),
            );
        });
    }
}

impl Memory {
    fn remove(&self, key: &str) {
        self.keys.send_modify(|(revision, keys)| {
            *revision += 1;
            keys.remove(key);
        });
    }

    /// All at once.
    fn clear(&self) {
        self.keys.send_modify(|(revision, keys)| {
            *revision += 1;
            keys.clear();
        });
    }
}

fn entry(value: &str) -> KeyState {
    KeyState {
        value: Bytes::copy_from_slice(value.as_bytes()),
        create_revision: 1,
        mod_revision: 1,
    }
}

fn event(first: bool, before: &Keys, after: &Keys, revision: i64) -> Event {
    let entries = after
        .iter()
        .map(|(key, value)| (Bytes::from(key.clone()), entry(value)))
        .collect();
    let snapshot = Snapshot::from_entries(revision, entries);
    let changes = after
        .iter()
        .filter(|(key, value)| before.get(*key) != Some(value))
        .map(|(key, value)| Change {
            key: Bytes::from(key.clone()),
            before: before.get(key).map(|value| entry(value)),
            after: Some(entry(value)),
        })
        .collect();
    match first {
        true => Event::Listed {
            snapshot,
            changes,
            cause: Cause::First,
        },
        false => Event::Advanced { snapshot, changes },
    }
}

impl Backend for Memory {
    fn open(&self, ranges: Vec<KeyRange>, seed: u64) -> Box<dyn Source> {
        assert_ne!(seed, 0, "every host would wait the same times");
        let (sender, events) = mpsc::channel(4);
        let mut keys = self.keys.subscribe();
        let task = tokio::spawn(async move {
            let (mut before, mut first) = (Keys::new(), true);
            loop {
                let (revision, mut after) = keys.borrow_and_update().clone();
                after.retain(|key, _| ranges.iter().any(|range| range.contains(key.as_bytes())));
                if sender
                    .send(event(first, &before, &after, revision))
                    .await
                    .is_err()
                    || keys.changed().await.is_err()
                {
                    return;
                }
                (before, first) = (after, false);
            }
        });
        let (_keep, status) = watch::channel(FeedStatus::default());
        Box::new(MemorySource {
            events,
            status,
            _keep,
            task,
        })
    }
}

impl Source for MemorySource {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Event>> {
        self.events.poll_recv(context)
    }
    fn status(&self) -> watch::Receiver<FeedStatus> {
        self.status.clone()
    }
}

impl Drop for MemorySource {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A configuration directory, a place for files, keys, and perhaps a running agent.
struct Fixture {
    directory: TempDir,
    memory: Memory,
}

impl Fixture {
    fn new() -> Self {
        let fixture = Self {
            directory: tempfile::tempdir().unwrap(),
            memory: Memory::new(),
        };
        for name in ["confd/conf.d", "confd/templates", "out"] {
            std::fs::create_dir_all(fixture.path(name)).unwrap();
        }
        fixture
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Replaces the file atomically: a running agent would load a truncated template as a valid one.
    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.path(".new"), text).unwrap();
        std::fs::rename(self.path(".new"), self.path(name)).unwrap();
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    /// A resource that writes `out/<name>` from `<name>.tera`.
    fn resource(&self, name: &str, extra: &str) {
        let dest = self.path("out").join(name);
        let text = format!(
            "src: {name}.tera\ndest: {}\nkeys: [/]\nquiet_min: 0\n{extra}",
            dest.display()
        );
        self.write(&format!("confd/conf.d/{name}.yaml"), &text);
    }

    fn template(&self, name: &str, text: &str) {
        self.write(&format!("confd/templates/{name}.tera"), text);
    }

    fn config(&self) -> Config {
        let mut config = Config::new(Vec::new(), self.path("confd"));
        config.state_dir = Some(self.path("state"));
        config
    }

    async fn start(&self) -> Agent {
        self.start_as(self.config()).await
    }

    async fn start_as(&self, config: Config) -> Agent {
        Agent::start_with(config, Box::new(self.memory.clone()))
            .await
            .unwrap()
    }
}

async fn wait_for(agent: &Agent, what: &str, condition: impl FnMut(&Status) -> bool) -> Status {
    let mut status = agent.status();
    match tokio::time::timeout(LONG, status.wait_for(condition)).await {
        Ok(status) => status.unwrap().clone(),
        Err(_) => panic!("no {what}: {}", agent.status().borrow().to_json()),
    }
}

fn resource<'a>(status: &'a Status, name: &str) -> &'a crate::daemon::status::Resource {
    status
        .resources
        .iter()
        .find(|resource| resource.name == name)
        .unwrap()
}

fn names(directory: &Path) -> Vec<String> {
    let mut names: Vec<String> = std::fs::read_dir(directory)
        .unwrap()
        .map(|file| file.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

#[tokio::test]
async fn keys_become_files_and_reloads() {
    let fixture = Fixture::new();
    fixture.template("web", "a={{ getv(key='/a') }}\n");
    let log = fixture.path("log");
    let commands = format!(
        "check_cmd: grep -q a= {{{{src}}}}\nreload_cmd: cat {{{{dest}}}} >> {}\n",
        log.display()
    );
    fixture.resource("web", &commands);
    fixture.memory.put(&[("/a", "1")]);
    let agent = fixture.start().await;
    wait_for(&agent, "first file", |status| status.ready).await;
    assert_eq!(fixture.read("out/web"), "a=1\n");
    fixture.memory.put(&[("/a", "2")]);
    let status = wait_for(&agent, "second file", |status| {
        resource(status, "web").reloads == 2
    })
    .await;
    assert_eq!(fixture.read("log"), "a=1\na=2\n");
    assert_eq!(
        resource(&status, "web").applied,
        resource(&status, "web").reloaded
    );
    fixture.memory.put(&[("/other", "x")]);
    let status = wait_for(&agent, "newest revision", |status| {
        resource(status, "web").revision == 4
    })
    .await;
    assert_eq!(
        resource(&status, "web").passes,
        2,
        "a key that the resource does not read triggers no pass"
    );
    agent.stop().await;
    assert_eq!(names(&fixture.path("out")), ["web"]);
}

#[tokio::test]
async fn a_failed_check_keeps_the_old_file_until_its_cause_is_fixed() {
    let fixture = Fixture::new();
    fixture.template("web", "{{ getv(key='/a') }}");
    let allowed = fixture.path("allowed");
    fixture.resource(
        "web",
        &format!(
            "check_cmd: \"echo '[emerg] not now'; test -e {}\"\n",
            allowed.display()
        ),
    );
    fixture.write("out/web", "old");
    fixture.memory.put(&[("/a", "new")]);
    let agent = fixture.start().await;
    let status = wait_for(&agent, "fault", |status| {
        resource(status, "web").attempts >= 2
    })
    .await;
    let stale = resource(&status, "web").stale.as_ref().unwrap();
    assert_eq!(stale.step, "check");
    assert_eq!(
        stale.problem.message,
        "check_cmd failed (exit status: 1): [emerg] not now"
    );
    assert_eq!(fixture.read("out/web"), "old");
    // The next attempt may have staged its file already.
    wait_for(&agent, "removal of the staged file", |_| {
        names(&fixture.path("out")) == ["web"]
    })
    .await;
    assert!(!status.ready);
    std::fs::write(allowed, "").unwrap();
    wait_for(&agent, "new file", |status| status.ready).await;
    assert_eq!(fixture.read("out/web"), "new");
    agent.stop().await;
}

#[tokio::test]
async fn a_failed_reload_is_retried_even_after_a_restart() {
    let fixture = Fixture::new();
    fixture.template("web", "{{ getv(key='/a') }}");
    let up = fixture.path("up");
    fixture.resource("web", &format!("reload_cmd: test -e {}\n", up.display()));
    fixture.memory.put(&[("/a", "1")]);
    let agent = fixture.start().await;
    wait_for(&agent, "fault", |status| {
        resource(status, "web").stale.is_some()
    })
    .await;
    assert_eq!(fixture.read("out/web"), "1", "the file is in place");
    agent.stop().await;
    std::fs::write(up, "").unwrap();
    let agent = fixture.start().await;
    let status = wait_for(&agent, "reload", |status| status.ready).await;
    let web = resource(&status, "web");
    assert_eq!(
        (web.reloads, web.replaced),
        (1, 0),
        "only the reload was missing"
    );
    agent.stop().await;
    let agent = fixture.start().await;
    let status = wait_for(&agent, "third life", |status| status.ready).await;
    assert_eq!(
        resource(&status, "web").reloads,
        0,
        "nothing is missing any more"
    );
    agent.stop().await;
}

#[tokio::test]
async fn a_template_that_does_not_render_changes_nothing_until_it_does() {
    let fixture = Fixture::new();
    fixture.template("web", "a={{ getv(key='/a') }}");
    fixture.resource("web", "");
    fixture.memory.put(&[("/a", "1")]);
    let agent = fixture.start().await;
    wait_for(&agent, "first file", |status| status.ready).await;
    fixture.template("web", "{{ getv(key='/a') }}{{ getv(key='/b') }}");
    wait_for(&agent, "fault", |status| {
        resource(status, "web").load_fault.is_some()
    })
    .await;
    fixture.memory.put(&[("/a", "2")]);
    let status = wait_for(&agent, "change", |status| {
        resource(status, "web").replaced == 2
    })
    .await;
    assert_eq!(fixture.read("out/web"), "a=2", "by the template in force");
    assert!(resource(&status, "web").stale.is_none());
    fixture.memory.put(&[("/b", "3")]);
    wait_for(&agent, "new template", |status| {
        let web = resource(status, "web");
        web.replaced == 3 && web.load_fault.is_none()
    })
    .await;
    assert_eq!(fixture.read("out/web"), "23");
    agent.stop().await;
}

#[tokio::test]
async fn a_failed_render_that_depends_on_a_local_file_is_retried() {
    let fixture = Fixture::new();
    let there = fixture.path("there");
    let text = "{% if file_exists(path='THERE') %}there{% else %}{{ getv(key='/no') }}{% endif %}";
    fixture.template("web", &text.replace("THERE", &there.display().to_string()));
    fixture.resource("web", "");
    let agent = fixture.start().await;
    wait_for(&agent, "second fault", |status| {
        resource(status, "web").attempts >= 2
    })
    .await;
    std::fs::write(there, "").unwrap();
    wait_for(&agent, "file", |status| status.ready).await;
    assert_eq!(fixture.read("out/web"), "there");
    agent.stop().await;
}

#[tokio::test]
async fn missing_keys_keep_is_ready_only_once_the_file_exists() {
    let fixture = Fixture::new();
    fixture.template("web", "{{ getv(key='/a') }}");
    fixture.resource("web", "missing_keys: keep\n");
    let agent = fixture.start().await;
    let status = wait_for(&agent, "pass", |status| {
        let all = &status.resources;
        all.iter()
            .any(|one| one.succeeded_unix_ms.is_some() || one.stale.is_some())
    })
    .await;
    assert!(!status.ready, "{}", status.to_json());
    fixture.write("out/web", "by hand");
    wait_for(&agent, "file", |status| status.ready).await;
    assert_eq!(fixture.read("out/web"), "by hand");
    agent.stop().await;
}

#[tokio::test]
async fn an_edit_by_hand_is_kept_before_it_is_overwritten() {
    let fixture = Fixture::new();
    for (name, extra) in [("plain", ""), ("served", "reload_cmd: 'true'")] {
        fixture.template(name, "{{ getv(key='/a') }}");
        fixture.resource(name, extra);
    }
    let apply = async |agent: &Agent, value: &str| {
        fixture.memory.put(&[("/a", value)]);
        let hash = confd_templates::render::hash::ContentHash::of(value.as_bytes()).to_string();
        wait_for(agent, value, |status| {
            let mut hashes = status.resources.iter().map(|file| &file.reloaded);
            status.ready && hashes.all(|reloaded| reloaded.as_ref() == Some(&hash))
        })
        .await;
    };
    let agent = fixture.start().await;
    apply(&agent, "1").await;
    apply(&agent, "2").await;
    fixture.write("out/plain", "edited while running");
    apply(&agent, "3").await;
    agent.stop().await;
    fixture.write("out/served", "edited while stopped");
    let agent = fixture.start().await;
    apply(&agent, "4").await;
    agent.stop().await;
    let copies = names(&fixture.path("state/edited")).into_iter();
    let copies: Vec<String> = copies
        .map(|name| fixture.read(&format!("state/edited/{name}")))
        .collect();
    assert_eq!(copies, ["edited while running", "edited while stopped"]);
    assert_eq!(names(&fixture.path("out")), ["plain", "served"]);
}

#[tokio::test]
async fn a_command_that_hangs_is_killed_and_the_others_go_on() {
    let fixture = Fixture::new();
    fixture.template("slow", "x");
    fixture.template("fast", "{{ getv(key='/a') }}");
    fixture.resource(
        "slow",
        "reload_cmd: sleep 1000\nreload_cmd_timeout: 200ms\n",
    );
    fixture.resource("fast", "");
    fixture.memory.put(&[("/a", "1")]);
    let agent = fixture.start().await;
    wait_for(&agent, "fast", |status| {
        resource(status, "fast").state == Phase::Current
    })
    .await;
    let status = wait_for(&agent, "fault", |status| {
        resource(status, "slow").stale.is_some()
    })
    .await;
    let stale = resource(&status, "slow").stale.as_ref().unwrap();
    assert_eq!(stale.problem.message, "reload_cmd was killed after 200ms");
    agent.stop().await;
}

#[tokio::test]
async fn a_folder_that_comes_later_is_noticed() {
    let fixture = Fixture::new();
    fixture.template("web", "one");
    fixture.resource("web", "");
    let (confdir, away) = (fixture.path("confd"), fixture.path("away"));
    std::fs::rename(&confdir, &away).unwrap();
    let agent = fixture.start().await;
    std::fs::rename(&away, &confdir).unwrap();
    wait_for(&agent, "the file", |status| status.resources.len() == 1).await;
    fixture.template("web", "two");
    wait_for(&agent, "the edited template", |status| {
        resource(status, "web").state == Phase::Current && fixture.read("out/web") == "two"
    })
    .await;
    agent.stop().await;
}

#[tokio::test]
async fn edits_are_noticed_and_bad_ones_keep_the_old_set() {
    let fixture = Fixture::new();
    fixture.template("web", "one {{ getv(key='/a') }}");
    fixture.resource("web", "");
    fixture.memory.put(&[("/a", "1")]);
    let agent = fixture.start().await;
    wait_for(&agent, "first file", |status| status.ready).await;
    fixture.template("web", "two {{ getv(key='/a') }}");
    wait_for(&agent, "edited template", |status| {
        resource(status, "web").replaced == 2
    })
    .await;
    assert_eq!(fixture.read("out/web"), "two 1");
    fixture.template("web", "three {{ getv(key='/a' }}");
    let status = wait_for(&agent, "fault", |status| {
        resource(status, "web").load_fault.is_some()
    })
    .await;
    let fault = resource(&status, "web").load_fault.as_ref().unwrap();
    assert!(
        fault.message.starts_with("template web.tera:1:"),
        "{}",
        fault.message
    );
    fixture.memory.put(&[("/a", "2")]);
    wait_for(&agent, "old template on", |status| {
        resource(status, "web").replaced == 3
    })
    .await;
    assert_eq!(fixture.read("out/web"), "two 2");
    // The new resource comes last, so a load that finds it finds both templates.
    fixture.template("web", "four");
    fixture.template("new", "n");
    fixture.resource("new", "");
    wait_for(&agent, "mended", |status| {
        status.resources.len() == 2
            && status
                .resources
                .iter()
                .all(|resource| resource.state == Phase::Current)
    })
    .await;
    assert_eq!(
        (fixture.read("out/web"), fixture.read("out/new")),
        ("four".to_owned(), "n".to_owned())
    );
    agent.stop().await;
}

#[tokio::test]
async fn a_part_is_checked_within_a_whole_and_partials_are_noticed() {
    let fixture = Fixture::new();
    fixture.template("part", "{{ getv(key='/a') }}");
    fixture.template("web", "{% include 'part.tera' %}");
    // The whole names the part by its path; the check reads both.
    fixture.resource(
        "web",
        "check_wrap: 'begin {{src}} end'\ncheck_cmd: 'grep -q ^begin {{wrap}} && grep -qv bad $(cut -d\" \" -f2 {{wrap}})'\n",
    );
    fixture.memory.put(&[("/a", "1")]);
    let agent = fixture.start().await;
    wait_for(&agent, "first file", |status| status.ready).await;
    fixture.memory.put(&[("/a", "bad")]);
    wait_for(&agent, "the refusal", |status| {
        resource(status, "web").stale.is_some()
    })
    .await;
    assert_eq!(fixture.read("out/web"), "1");
    fixture.template("part", "not {{ getv(key='/a') | length }}");
    wait_for(&agent, "the partial", |status| {
        resource(status, "web").state == Phase::Current
    })
    .await;
    assert_eq!(fixture.read("out/web"), "not 3");
    assert_eq!(
        names(&fixture.path("out")),
        ["web"],
        "nothing stays beside it"
    );
    agent.stop().await;
}

#[tokio::test]
async fn once_ends_with_its_outcome_and_noop_changes_nothing() {
    let fixture = Fixture::new();
    fixture.template("web", "{{ getv(key='/a') }}");
    fixture.resource("web", "");
    fixture.memory.put(&[("/a", "1")]);
    let noop = Config {
        noop: true,
        onetime: true,
        ..fixture.config()
    };
    let agent = fixture.start_as(noop).await;
    let status = wait_for(&agent, "outcome", |status| status.finished.is_some()).await;
    assert!(resource(&status, "web").would_change && !fixture.path("out/web").exists());
    agent.stop().await;

    let once = Config {
        onetime: true,
        ..fixture.config()
    };
    let agent = fixture.start_as(once.clone()).await;
    let status = wait_for(&agent, "outcome", |status| status.finished.is_some()).await;
    assert_eq!(status.finished, Some(true));
    assert_eq!(fixture.read("out/web"), "1");
    agent.stop().await;

    fixture.template("bad", "{{ nope }}");
    fixture.resource("bad", "");
    let agent = fixture.start_as(once).await;
    let status = wait_for(&agent, "outcome", |status| status.finished.is_some()).await;
    assert_eq!(status.finished, Some(false));
    agent.stop().await;
}

#[tokio::test]
async fn a_port_in_use_is_an_error_with_a_hint() {
    let fixture = Fixture::new();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let config = Config {
        listen: Some(taken.local_addr().unwrap()),
        ..fixture.config()
    };
    let error = Agent::start_with(config, Box::new(fixture.memory.clone()))
        .await
        .unwrap_err();
    assert!(
        chain(&error).starts_with("listen on 127.0.0.1:"),
        "{}",
        chain(&error)
    );
    assert!(
        error
            .hint("--confd-listen")
            .unwrap()
            .ends_with("with --confd-listen")
    );
}

#[tokio::test]
async fn an_unusable_state_directory_is_reported_and_not_fatal() {
    let fixture = Fixture::new();
    fixture.template("web", "x");
    fixture.resource("web", "");
    let config = Config {
        state_dir: Some("/dev/null/state".into()),
        ..fixture.config()
    };
    let agent = fixture.start_as(config).await;
    let status = wait_for(&agent, "file", |status| status.ready).await;
    assert!(
        status.problems[0].starts_with("state directory /dev/null/state cannot be used"),
        "{:?}",
        status.problems
    );
    agent.stop().await;
}

#[tokio::test]
async fn three_hundred_changes_in_a_burst_are_few_passes() {
    let fixture = Fixture::new();
    fixture.template(
        "web",
        "{% for p in gets(pattern='/s/*') %}{{ p.key }}\n{% endfor %}",
    );
    let text = format!(
        "src: web.tera\ndest: {}\nkeys: [/]\n",
        fixture.path("out/web").display()
    );
    fixture.write("confd/conf.d/web.yaml", &text);
    let agent = fixture.start().await;
    wait_for(&agent, "first file", |status| status.ready).await;
    let before = resource(&agent.status().borrow(), "web").passes;
    // A pause of this thread can end the quiet period, which costs one more pass.
    let (mut last, mut pauses) = (Instant::now(), 0);
    for number in 0..300 {
        fixture.memory.put(&[(&format!("/s/{number}"), "x")]);
        tokio::task::yield_now().await;
        pauses += u64::from(last.elapsed() > Duration::from_millis(25));
        last = Instant::now();
    }
    let status = wait_for(&agent, "all", |status| {
        let web = resource(status, "web");
        web.state == Phase::Current && web.revision == 301
    })
    .await;
    assert_eq!(fixture.read("out/web").lines().count(), 300);
    assert!(
        resource(&status, "web").passes - before <= 3 + pauses,
        "{} passes, {pauses} pauses",
        resource(&status, "web").passes - before
    );
    agent.stop().await;
}

#[tokio::test]
async fn a_resource_sees_its_own_backends_on_top_of_each_other() {
    let fixture = Fixture::new();
    let (base, live) = (fixture.path("base.yaml"), fixture.path("live.yaml"));
    fixture.write("base.yaml", "name: base\nport: 80\n");
    fixture.write("live.yaml", "name: live\n");
    let named = format!("[backends.base]\nbackend = \"file\"\nfile = [{base:?}]\n");
    fixture.write("confd/confd.toml", &named);
    let text = "{{ getv(key='/name') }}:{{ getv(key='/port', default='-') }}";
    for name in ["own", "all", "bad"] {
        fixture.template(name, text);
    }
    let layers = format!("[base, {{backend: file, file: [{}]}}]", live.display());
    fixture.resource("own", &format!("backends: {layers}\n"));
    fixture.resource("all", "");
    fixture.resource("bad", "backends: bsae\n");
    fixture.memory.put(&[("/name", "all")]);
    let args = crate::Args {
        confdir: Some(fixture.path("confd")),
        state_dir: Some(fixture.path("state")),
        publish_status: Some(false),
        ..crate::Args::default()
    };
    let agent = fixture.start_as(args.resolve().unwrap()).await;
    let applied = |status: &Status, name: &str| resource(status, name).succeeded_unix_ms.is_some();
    let status = wait_for(&agent, "two files", |status| {
        status.resources.len() == 3 && applied(status, "own") && applied(status, "all")
    })
    .await;
    let fault = resource(&status, "bad").load_fault.clone().unwrap();
    assert!(fault.message.contains("backend bsae"), "{fault:?}");
    assert_eq!(fixture.read("out/own"), "live:80");
    assert_eq!(fixture.read("out/all"), "all:-");
    fixture.write("live.yaml", "port: 81\n");
    wait_for(&agent, "the one below", |_| {
        fixture.read("out/own") == "base:81"
    })
    .await;
    fixture.memory.put(&[("/port", "1")]);
    wait_for(&agent, "the other", |_| fixture.read("out/all") == "all:1").await;
    agent.stop().await;
}

#[tokio::test]
async fn an_unreachable_backend_blocks_only_the_resources_that_use_it() {
    let fixture = Fixture::new();
    for name in ["all", "own"] {
        fixture.template(name, "{{ getv(key='/name') }}");
    }
    fixture.template("each", "{{ vars.each }}");
    fixture.resource("all", "");
    let away = "backends: [{backend: consul, nodes: ['127.0.0.1:1']}]\n";
    fixture.resource("own", away);
    let each = fixture.path("out/{{name}}.conf");
    let each = format!(
        "src: each.tera\ndest: {}\nkeys: [/]\nfor_each: /sites\n",
        each.display()
    );
    fixture.write("confd/conf.d/each.yaml", &(each.clone() + away));
    fixture.memory.put(&[("/name", "one"), ("/sites/a", "")]);
    let agent = fixture.start().await;
    for name in ["one", "two"] {
        fixture.memory.put(&[("/name", name)]);
        wait_for(&agent, name, |_| fixture.read("out/all") == name).await;
    }
    let status = wait_for(&agent, "the trouble", |status| {
        status.source.error.is_some()
    })
    .await;
    for name in ["own", "each"] {
        assert_eq!(resource(&status, name).state, Phase::Waiting);
    }
    assert!(!status.ready, "{status:?}");
    // The backend is available, so the waiting resources proceed. When it disappears again, its names are kept.
    fixture.write("live.yaml", "name: live\nsites: {a: ''}\n");
    let here = format!(
        "backends: [{{backend: file, file: ['{}']}}]\n",
        fixture.path("live.yaml").display()
    );
    fixture.resource("own", &here);
    fixture.write("confd/conf.d/each.yaml", &(each.clone() + &here));
    wait_for(&agent, "all files", |status| status.ready).await;
    assert_eq!(fixture.read("out/own"), "live");
    fixture.write("confd/conf.d/each.yaml", &(each + away));
    fixture.resource("own", away);
    fixture.memory.put(&[("/name", "three")]);
    wait_for(&agent, "three", |_| fixture.read("out/all") == "three").await;
    assert_eq!(fixture.read("out/a.conf"), "a");
    agent.stop().await;
}

#[tokio::test]
async fn generations_are_kept_only_with_a_reload_or_verify_command() {
    for (more, goes_back) in [
        ("reload_cmd: 'true'\nrollback: false\n", true),
        ("verify_cmd: 'true'\n", true),
        ("", false),
    ] {
        let fixture = Fixture::new();
        fixture.resource("web", more);
        fixture.template("web", "{{ getv(key='/a') }}");
        let agent = fixture.start().await;
        for value in ["one", "two"] {
            fixture.memory.put(&[("/a", value)]);
            wait_for(&agent, value, |status| {
                // Its pass has ended: a rollback is not possible during a pass.
                let web = status.resources.iter().find(|one| one.name == "web");
                web.is_some_and(|web| web.state == Phase::Current)
                    && fixture.read("out/web") == value
            })
            .await;
        }
        let request = requests::RollbackRequest {
            name: "web".to_owned(),
            to: None,
        };
        let state = fixture.path("state");
        let answer = requests::send_request(&state, &request).await.unwrap();
        assert_eq!(answer.is_ok(), goes_back, "{more}: {answer:?}");
        if goes_back {
            wait_for(&agent, "the old content", |_| {
                fixture.read("out/web") == "one"
            })
            .await;
        }
        agent.stop().await;
        let manifest = StateFile::read(Some(&state)).unwrap();
        let record = manifest.record(&fixture.path("out/web")).unwrap();
        let generations = Generations::open(Some(state)).unwrap();
        let whole = |good: &confd_decide::plan::Generation| generations.content(good.hash).is_ok();
        assert!(record.good.iter().all(whole), "{more}: {record:?}");
        assert_eq!(record.good.is_empty(), !goes_back, "{more}");
    }
}
