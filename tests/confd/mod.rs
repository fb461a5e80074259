//! confd on real files and real commands: its output, and its behaviour when something about a template, a check, a reload or the
//! store is wrong. Each test runs against our store and against a real etcd.

mod adopt;
mod consul_template;
mod dialects;
mod drains;
mod exec;
mod existing;
mod faults;
mod held_back;
mod images;
mod init;
mod limits;
mod lookups;
mod many_files;
mod mistakes;
mod originals;
mod own_proxy;
mod pace;
mod processes;
mod recovery;
mod rejected;
mod reloads;
mod restarts;
mod reused;
mod saved_keys;
mod secrets;
mod selection;
mod sidecar;
mod signals;
mod unheard;
mod values;
mod vault;
mod verbs;
mod waiting;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use end_to_end::agents::Agent;
use end_to_end::confdir::Confdir;
use end_to_end::error_output::ErrorOutput;
use end_to_end::etcdctl::Etcdctl;
use end_to_end::store::{Store, StoreKind};
use end_to_end::wait;

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

/// One store and one folder.
struct Fixture {
    store: Store,
    client: Etcdctl,
    confdir: Confdir,
}

impl Fixture {
    fn new(store_kind: StoreKind) -> Self {
        let store = Store::start(store_kind);
        let client = store.client();
        Self {
            store,
            client,
            confdir: Confdir::new(),
        }
    }

    fn agent(&self) -> Agent {
        Agent::confd(MUSTER, self.confdir.path(), &self.store.endpoint())
    }

    fn put(&self, key: &str, value: &str) {
        assert_eq!(self.client.run(&["put", "--", key, value]), "OK\n");
    }

    /// A line in a log file that a command of a resource appends to.
    fn log(&self) -> String {
        std::fs::read_to_string(self.confdir.path().join("log")).unwrap_or_default()
    }

    fn wait_for_log(&self, word: &str) -> String {
        format!(
            "echo {word} >> {}",
            self.confdir.path().join("log").display()
        )
    }
}

fn muster() -> StoreKind {
    StoreKind::Muster(PathBuf::from(MUSTER))
}

fn on_both(test: impl Fn(&Fixture)) {
    for store_kind in [muster(), StoreKind::Etcd] {
        test(&Fixture::new(store_kind));
    }
}

const GREETING: &str = "hello {{ getv(key='/name') }}\n";

#[test]
fn renders_once_and_on_every_change() {
    on_both(|fixture| {
        fixture.put("/name", "first");
        fixture
            .confdir
            .add("greeting", "/name", GREETING, "mode: \"0640\"");
        let mut agent = fixture.agent().started();
        fixture.confdir.becomes("greeting", "hello first\n");
        for name in ["second", "third", "with \"quotes\" and a\nnewline"] {
            fixture.put("/name", name);
            fixture
                .confdir
                .becomes("greeting", &format!("hello {name}\n"));
        }
        use std::os::unix::fs::PermissionsExt as _;
        let mode = std::fs::metadata(fixture.confdir.output("greeting"))
            .unwrap()
            .permissions()
            .mode();
        assert_eq!(mode & 0o7777, 0o640);
        agent.stop();
    });
}

#[test]
fn onetime_renders_and_ends_and_noop_changes_nothing() {
    on_both(|fixture| {
        fixture.put("/name", "once");
        fixture.confdir.add("greeting", "/name", GREETING, "");
        let flags = |flag| {
            Agent::confd_flags(
                MUSTER,
                fixture.confdir.path(),
                &fixture.store.endpoint(),
                flag,
            )
        };
        let mut noop = flags(&["--onetime", "--noop"]).started();
        assert!(
            noop.process().wait_exit(wait::LONG).success(),
            "{}",
            noop.process().tail()
        );
        assert_eq!(fixture.confdir.rendered("greeting"), None);
        let mut once = flags(&["--onetime"]).started();
        assert!(
            once.process().wait_exit(wait::LONG).success(),
            "{}",
            once.process().tail()
        );
        assert_eq!(
            fixture.confdir.rendered("greeting").as_deref(),
            Some("hello once\n")
        );
    });
}

#[test]
fn a_burst_ends_in_the_last_state_with_few_reloads() {
    on_both(|fixture| {
        let more = format!(
            "quiet_min: 100ms\nquiet_max: 1s\nreload_cmd: \"{}\"",
            fixture.wait_for_log("reloaded")
        );
        fixture.put("/name", "0");
        fixture
            .confdir
            .add_raw("greeting", "/name", GREETING, &more);
        let _agent = fixture.agent().started();
        fixture.confdir.becomes("greeting", "hello 0\n");
        // A pause between two changes as long as confd's own ends a burst: on a busy machine there are some.
        let (mut last, mut pauses) = (Instant::now(), 0);
        for number in 1..=50 {
            fixture.put("/name", &number.to_string());
            pauses += usize::from(last.elapsed() > Duration::from_millis(50));
            last = Instant::now();
        }
        fixture.confdir.becomes("greeting", "hello 50\n");
        wait::until("the reload", wait::LONG, || {
            if fixture.log().lines().count() >= 2 {
                Ok(())
            } else {
                Err(fixture.log())
            }
        });
        let reloads = fixture.log().lines().count();
        assert!(
            reloads <= 25 + pauses,
            "{reloads} reloads for 51 changes with {pauses} pauses"
        );
    });
}

#[test]
fn a_check_that_fails_keeps_the_old_file_until_it_passes() {
    on_both(|fixture| {
        let more = format!(
            "check_cmd: \"! grep -q bad {{{{.src}}}}\"\nreload_cmd: \"{}\"",
            fixture.wait_for_log("reloaded")
        );
        fixture.put("/name", "good");
        fixture.confdir.add("greeting", "/name", GREETING, &more);
        let mut agent = fixture.agent().started();
        fixture.confdir.becomes("greeting", "hello good\n");
        fixture.put("/name", "bad");
        agent.process().wait_line("check_cmd", wait::LONG);
        fixture
            .confdir
            .stays("greeting", "hello good\n", Duration::from_millis(500));
        fixture.put("/name", "better");
        fixture.confdir.becomes("greeting", "hello better\n");
        wait::until("two reloads", wait::LONG, || {
            if fixture.log() == "reloaded\nreloaded\n" {
                Ok(())
            } else {
                Err(fixture.log())
            }
        });
    });
}

#[test]
fn a_check_that_hangs_is_killed_with_all_it_started() {
    on_both(|fixture| {
        let mark = fixture
            .confdir
            .path()
            .join("check.pid")
            .display()
            .to_string();
        // The child of the shell hangs; killing the shell alone would leave it.
        let command = format!(
            "grep -q slow {{{{.src}}}} && {{ sleep 600 & echo $! > {mark}; wait; }} || true"
        );
        fixture.put("/name", "quick");
        fixture.confdir.add(
            "greeting",
            "/name",
            GREETING,
            &format!("check_cmd: \"{command}\"\ncheck_cmd_timeout: 300ms"),
        );
        let mut agent = fixture.agent().started();
        fixture.confdir.becomes("greeting", "hello quick\n");
        fixture.put("/name", "slow");
        let pid = wait::until("the check to hang", wait::LONG, || {
            std::fs::read_to_string(&mark)
                .map_err(|cause| cause.to_string())
                .and_then(|text| {
                    let text = text.trim().to_owned();
                    if text.is_empty() {
                        Err("empty".into())
                    } else {
                        Ok(text)
                    }
                })
        });
        agent.process().wait_line("check_cmd", wait::LONG);
        wait::until("the hanging child to be gone", wait::LONG, || {
            let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
            // A zombie waits for init only: it is dead.
            if stat.is_empty() || stat.contains(") Z ") {
                Ok(())
            } else {
                Err(stat)
            }
        });
        assert_eq!(
            fixture.confdir.rendered("greeting").as_deref(),
            Some("hello quick\n")
        );
        fixture.put("/name", "quick again");
        fixture.confdir.becomes("greeting", "hello quick again\n");
    });
}

#[test]
fn a_reload_that_fails_is_tried_until_it_works() {
    on_both(|fixture| {
        let ready = fixture.confdir.path().join("ready");
        let more = format!(
            "reload_cmd: \"test -e {} && {}\"",
            ready.display(),
            fixture.wait_for_log("reloaded")
        );
        fixture.put("/name", "x");
        fixture.confdir.add("greeting", "/name", GREETING, &more);
        let mut agent = fixture.agent().started();
        fixture.confdir.becomes("greeting", "hello x\n");
        agent.process().wait_line("reload_cmd", wait::LONG);
        assert_eq!(fixture.log(), "");
        std::fs::write(&ready, "").expect("write");
        wait::until("the reload", wait::LONG, || {
            if fixture.log() == "reloaded\n" {
                Ok(())
            } else {
                Err(fixture.log())
            }
        });
    });
}

#[test]
fn rejected_content_stays_rolled_back_until_it_changes() {
    on_both(|fixture| {
        // A service that copies its file on reload, and silently keeps the old copy when it rejects the new one.
        let (file, running) = (
            fixture.confdir.output("greeting"),
            fixture.confdir.path().join("running"),
        );
        let (file, running) = (file.display(), running.display());
        let more = format!(
            "reload_cmd: \"grep -q poison {file} || cp {file} {running}; {}\"\nverify_cmd: \"cmp {file} {running}\"",
            fixture.wait_for_log("reloaded")
        );
        let read =
            || std::fs::read_to_string(fixture.confdir.path().join("running")).unwrap_or_default();
        fixture.put("/name", "x");
        fixture.confdir.add("greeting", "/name", GREETING, &more);
        let mut agent = fixture.agent().started();
        agent.process().wait_line("verified", wait::LONG);
        fixture.put("/name", "poison");
        agent
            .process()
            .wait_line("restored the last good one", wait::LONG);
        wait::until("the verdict to be kept", wait::LONG, || {
            let state = std::fs::read_to_string(fixture.confdir.path().join("state/state.json"));
            match state.unwrap_or_default() {
                state if state.contains("\"proven\": [") => Ok(()),
                state => Err(state),
            }
        });
        assert_eq!(
            (
                fixture.confdir.rendered("greeting").as_deref(),
                read().as_str()
            ),
            (Some("hello x\n"), "hello x\n")
        );
        // The same holds after a restart, without another attempt.
        let tries = fixture.log().lines().count();
        agent.kill();
        agent.start();
        agent
            .process()
            .wait_line("configuration loaded", wait::LONG);
        fixture
            .confdir
            .stays("greeting", "hello x\n", Duration::from_secs(1));
        assert_eq!(fixture.log().lines().count(), tries);
        fixture.put("/name", "y");
        fixture.confdir.becomes("greeting", "hello y\n");
        agent.process().wait_line("verified", wait::LONG);
        assert_eq!(read(), "hello y\n");
    });
}

#[test]
fn a_reload_that_hangs_is_killed_and_tried_again() {
    on_both(|fixture| {
        let once = fixture.confdir.path().join("once");
        let command = format!(
            "test -e {once} || {{ touch {once}; sleep 600; }}; {log}",
            once = once.display(),
            log = fixture.wait_for_log("reloaded")
        );
        fixture.put("/name", "x");
        let more = format!("reload_cmd: \"{command}\"\nreload_cmd_timeout: 300ms");
        fixture.confdir.add("greeting", "/name", GREETING, &more);
        let mut agent = fixture.agent().started();
        agent.process().wait_line("reload_cmd", wait::LONG);
        wait::until("the second reload", wait::LONG, || {
            if fixture.log() == "reloaded\n" {
                Ok(())
            } else {
                Err(fixture.log())
            }
        });
        fixture.confdir.becomes("greeting", "hello x\n");
    });
}

#[test]
fn a_reload_interrupted_by_kill_9_is_repeated_after_the_restart() {
    on_both(|fixture| {
        let (log, block) = (
            fixture.wait_for_log("reloaded"),
            fixture.confdir.path().join("block"),
        );
        std::fs::write(&block, "").expect("write");
        let command = format!(
            "while test -e {}; do sleep 0.02; done; {log}",
            block.display()
        );
        fixture.put("/name", "x");
        fixture.confdir.add(
            "greeting",
            "/name",
            GREETING,
            &format!("reload_cmd: \"{command}\""),
        );
        let mut agent = fixture.agent().started();
        // The file is in place and the reload under way when the agent is killed.
        fixture.confdir.becomes("greeting", "hello x\n");
        agent.kill();
        agent.start();
        std::fs::remove_file(&block).expect("remove");
        wait::until("the reload after the restart", wait::LONG, || {
            if fixture.log().contains("reloaded") {
                Ok(())
            } else {
                Err(agent.process().tail())
            }
        });
        assert_eq!(
            fixture.confdir.rendered("greeting").as_deref(),
            Some("hello x\n")
        );
    });
}

#[test]
fn one_bad_template_or_resource_stops_no_other_and_is_named_with_its_place() {
    on_both(|fixture| {
        fixture.put("/name", "x");
        fixture.confdir.add("good", "/name", GREETING, "");
        fixture
            .confdir
            .add("broken", "/name", "fine\n{{ getv(key= }}\n", "");
        fixture
            .confdir
            .add("misspelt", "/name", GREETING, "relaod_cmd: \"true\"");
        fixture
            .confdir
            .add("unknown", "/name", "{{ upstreams }}", "");
        let mut agent = fixture.agent().started();
        fixture.confdir.becomes("good", "hello x\n");
        let process = agent.process();
        process.wait_line("broken.tera:2:", wait::LONG);
        process.wait_line("unknown.tera:1:4", wait::LONG);
        process.wait_line("relaod_cmd", wait::LONG);
        process.wait_line("reload_cmd", wait::LONG);
        fixture.put("/name", "y");
        fixture.confdir.becomes("good", "hello y\n");
        for name in ["broken", "misspelt", "unknown"] {
            assert_eq!(fixture.confdir.rendered(name), None, "{name}");
        }
    });
}

#[test]
fn a_key_that_goes_missing_keeps_the_last_good_file() {
    on_both(|fixture| {
        fixture.put("/name", "x");
        fixture.confdir.add("greeting", "/name", GREETING, "");
        let mut agent = fixture.agent().started();
        fixture.confdir.becomes("greeting", "hello x\n");
        assert_eq!(fixture.client.run(&["del", "/name"]), "1\n");
        agent.process().wait_line("/name", wait::LONG);
        fixture
            .confdir
            .stays("greeting", "hello x\n", Duration::from_millis(500));
        fixture.put("/name", "back");
        fixture.confdir.becomes("greeting", "hello back\n");
    });
}

#[test]
fn a_store_that_goes_leaves_the_last_good_file_and_is_waited_for() {
    for store_kind in [muster(), StoreKind::Etcd] {
        let mut fixture = Fixture::new(store_kind);
        fixture.put("/name", "before");
        fixture.confdir.add("greeting", "/name", GREETING, "");
        let mut agent = fixture.agent().started();
        fixture.confdir.becomes("greeting", "hello before\n");
        fixture.store.kill();
        fixture
            .confdir
            .stays("greeting", "hello before\n", Duration::from_millis(500));
        assert!(agent.process().exited().is_none());
        fixture.store.restart();
        fixture.put("/name", "after");
        fixture.confdir.becomes("greeting", "hello after\n");
    }
}

#[test]
fn a_store_that_is_not_there_yet_is_waited_for() {
    let mut store = Store::prepare(muster());
    let confdir = Confdir::new();
    confdir.add("greeting", "/name", GREETING, "");
    let mut agent = Agent::confd(MUSTER, confdir.path(), &store.endpoint()).started();
    agent
        .process()
        .wait_line(&store.port().to_string(), wait::LONG);
    store.restart();
    assert_eq!(store.client().run(&["put", "/name", "late"]), "OK\n");
    confdir.becomes("greeting", "hello late\n");
}

#[test]
fn compaction_while_the_agent_is_away_is_survived() {
    on_both(|fixture| {
        fixture.put("/name", "1");
        fixture.confdir.add("greeting", "/name", GREETING, "");
        let mut agent = fixture.agent().started();
        fixture.confdir.becomes("greeting", "hello 1\n");
        agent.kill();
        for number in 2..=20 {
            fixture.put("/name", &number.to_string());
        }
        let _ = fixture.client.run(&["compaction", "15"]);
        agent.start();
        fixture.confdir.becomes("greeting", "hello 20\n");
    });
}

#[test]
fn wrong_flags_are_refused_with_a_suggestion() {
    let error_output =
        ErrorOutput::of(std::process::Command::new(MUSTER).args(["confd", "--confdri", "x"]));
    error_output.names(&["--confdri"]);
    assert!(error_output.hint.contains("--confdir"), "{error_output:?}");
}

#[test]
fn adding_and_removing_names_logs_no_spurious_faults() {
    let fixture = Fixture::new(muster());
    let out = fixture.confdir.output("{{name}}").display().to_string();
    fixture
        .confdir
        .write("templates/site.tera", "{{ vars.each }}\n");
    let resource = format!("src: site.tera\ndest: {out}\nkeys: [/sites]\nfor_each: /sites\n");
    fixture.confdir.write("conf.d/sites.yaml", &resource);
    fixture.confdir.write("conf.d/bad.yaml", "sorce: x\n");
    // An odd one is warned of.
    let odd = fixture.confdir.output("odd").display().to_string();
    let odd = format!("src: odd.tera\ndest: {odd}\nkeys: [/sites]\nmode: \"644\"\n");
    fixture.confdir.write("templates/odd.tera", "odd\n");
    fixture.confdir.write("conf.d/odd.yaml", &odd);
    fixture.put("/sites/a", "");
    // A log in the watched folder: every repeated log line triggers another read.
    let log = fixture.confdir.path().join("confd.log");
    let mut command = fixture.agent().command();
    let file = || {
        std::fs::File::options()
            .create(true)
            .append(true)
            .open(&log)
    };
    command
        .stdout(file().expect("a log"))
        .stderr(file().expect("a log"));
    let mut agent = Killed(command.spawn().expect("muster runs"));
    fixture.confdir.becomes("a", "a\n");
    fixture.put("/sites/b", "");
    assert_eq!(fixture.client.run(&["del", "/sites/a"]), "1\n");
    fixture.confdir.becomes("b", "b\n");
    wait::until("the other to go", wait::LONG, || {
        match fixture.confdir.output("a").exists() {
            false => Ok(()),
            true => Err("it is there".to_owned()),
        }
    });
    let logged = || std::fs::read_to_string(&log).expect("a log");
    let lines = logged().lines().count();
    wait::stays("the log is at rest", Duration::from_secs(2), || {
        match logged().lines().count() <= lines + 2 {
            true => Ok(()),
            false => Err(logged()),
        }
    });
    assert!(!logged().contains("without a pass"), "{}", logged());
    assert_eq!(agent.0.try_wait().expect("its state"), None);
}

/// Ends with the test.
struct Killed(std::process::Child);

impl Drop for Killed {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
