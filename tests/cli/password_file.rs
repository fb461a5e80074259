//! `--password-file` and `MUSTER_PASSWORD_FILE`: each login reads the file, on muster's store and on etcd.

use std::path::PathBuf;
use std::process::{Command, Output};

use end_to_end::confdir::Confdir;
use end_to_end::fake_engine::{FakeEngine, container};
use end_to_end::process::Process;
use end_to_end::store::{Store, StoreKind};
use end_to_end::{port, wait};

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

/// A store with the users `root` and `agent`, whose password is in a file.
struct Fixture {
    store: Store,
    engine: FakeEngine,
    confdir: Confdir,
    folder: tempfile::TempDir,
}

impl Fixture {
    fn start(kind: StoreKind) -> Self {
        let fixture = Self {
            store: Store::start_with_fast_logins(kind),
            engine: FakeEngine::start(),
            confdir: Confdir::new(),
            folder: tempfile::tempdir().expect("a folder"),
        };
        for line in [
            "user add root:secret",
            "user grant-role root root",
            "user add agent:first",
            "user grant-role agent root",
            "auth enable",
        ] {
            let _ = fixture
                .store
                .client()
                .run(&line.split(' ').collect::<Vec<_>>());
        }
        fixture.write_password("first\n");
        let template =
            "{% for instance in services(name='web') %}{{ instance.address }} {% endfor %}";
        fixture.confdir.add("web", "/services/", template, "");
        fixture
    }

    fn file(&self) -> PathBuf {
        self.folder.path().join("password")
    }

    fn write_password(&self, text: &str) {
        std::fs::write(self.file(), text).expect("write the password");
    }

    fn change_password(&self, password: &str) {
        let line = format!(
            "echo {password} | {MUSTER} ctl --user root:secret user passwd agent --interactive=false"
        );
        let mut shell = Command::new("sh");
        shell.args(["-c", &line]);
        crate::packaging::output_of(shell.env("MUSTER_ENDPOINTS", self.store.endpoint()));
        self.write_password(password);
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(MUSTER);
        command
            .args(line.split(' '))
            .current_dir(self.folder.path())
            .env_clear()
            .env("DOCKER_HOST", self.engine.address())
            .env("MUSTER_ENDPOINTS", self.store.endpoint())
            .env("MUSTER_USER", "agent")
            .env("MUSTER_PASSWORD_FILE", self.file());
        command
    }

    fn output(&self, line: &str, variables: &[(&str, &str)]) -> Output {
        let mut command = self.command(line);
        command.envs(variables.iter().copied());
        command.output().expect("muster runs")
    }

    fn spawn(&self, line: &str) -> Process {
        Process::spawn(line, &mut self.command(line))
    }

    fn confd(&self) -> String {
        let confdir = self.confdir.path().display();
        format!("confd --confdir {confdir} --state-dir state")
    }

    fn confd_once(&self) -> String {
        let confdir = self.confdir.path().display();
        format!("confd --confdir {confdir} --state-dir once --onetime")
    }

    /// Starts a container of `web` with the address `10.0.0.NUMBER`.
    fn start_container(&self, number: u8) {
        let id = number.to_string().repeat(64);
        let address = format!("10.0.0.{number}");
        let mut inspection = container(&id, &format!("web-{number}"), &address, None);
        inspection["Config"]["Labels"]["muster.name"] = "web".into();
        self.engine.put(inspection);
        self.engine.emit_action("start", &id);
    }

    #[track_caller]
    fn wait_for_file_with(&self, address: &str) {
        wait::until(address, wait::LONG, || {
            let text = self.confdir.rendered("web").unwrap_or_default();
            text.contains(address).then_some(()).ok_or(text)
        });
    }

    fn restart_store(&mut self) {
        self.store.kill();
        self.store.restart();
    }
}

#[test]
fn the_agents_follow_a_changed_password_without_a_restart() {
    for kind in [StoreKind::Muster(MUSTER.into()), StoreKind::Etcd] {
        let mut fixture = Fixture::start(kind);
        let _registrator = fixture.spawn("registrator --internal --node host-1");
        let _confd = fixture.spawn(&fixture.confd());
        let _register = fixture.spawn("ctl service register web --address 10.0.0.9 --port 80");
        let mut dns = fixture.spawn(&format!(
            "dns --listen 127.0.0.1:{} --forward off --state-dir dns",
            port::free()
        ));
        fixture.start_container(1);
        fixture.wait_for_file_with("10.0.0.1");
        fixture.wait_for_file_with("10.0.0.9");
        dns.wait_line("keys read", wait::LONG);

        // The change ends the tokens, but leaves the connections open.
        fixture.change_password("second");
        fixture.start_container(2);
        fixture.wait_for_file_with("10.0.0.2");

        fixture.change_password("third");
        let logins = |dns: &Process| {
            let lines = dns.lines();
            lines
                .iter()
                .filter(|line| line.contains("store connected"))
                .count()
        };
        let before = logins(&dns);
        fixture.restart_store();
        fixture.start_container(3);
        fixture.wait_for_file_with("10.0.0.3");
        wait::until("a new login of the DNS server", wait::LONG, || {
            (logins(&dns) > before).then_some(()).ok_or(dns.tail())
        });
        let deleted = fixture.output("ctl del --prefix /services/web/", &[]);
        assert!(deleted.status.success(), "{deleted:?}");
        wait::until("a new registration", wait::LONG, || {
            let listed = fixture.output("ctl service list web", &[]).stdout;
            let listed = String::from_utf8_lossy(&listed).into_owned();
            listed.contains("10.0.0.9").then_some(()).ok_or(listed)
        });
    }
}

#[test]
fn an_empty_or_missing_file_is_reported_and_the_rendered_file_stays() {
    let mut fixture = Fixture::start(StoreKind::Muster(MUSTER.into()));
    let mut registrator = fixture.spawn("registrator --internal --node host-1 --ttl 600");
    let mut confd = fixture.spawn(&fixture.confd());
    fixture.start_container(1);
    fixture.wait_for_file_with("10.0.0.1");
    let rendered = fixture.confdir.rendered("web");
    let path = fixture.file().display().to_string();
    fixture.write_password("\n");
    fixture.restart_store();
    for error in [
        format!("the password file {path} is empty"),
        format!("read the password file {path}: No such file"),
    ] {
        confd.wait_line(&error, wait::LONG);
        registrator.wait_line(&error, wait::LONG);
        let onetime = fixture.confd_once() + " --startup-timeout 2s";
        for line in ["ctl get k", "services", &onetime] {
            let output = fixture.output(line, &[]);
            let is_named = String::from_utf8_lossy(&output.stderr).contains(&error);
            assert!(!output.status.success() && is_named, "{line}: {output:?}");
        }
        assert_eq!(fixture.confdir.rendered("web"), rendered);
        let _ = std::fs::remove_file(fixture.file());
    }
    fixture.write_password("first");
    fixture.start_container(2);
    fixture.wait_for_file_with("10.0.0.2");
}

#[test]
fn the_flag_wins_over_any_password_and_any_password_over_the_variable() {
    let fixture = Fixture::start(StoreKind::Muster(MUSTER.into()));
    let no_file = ("MUSTER_PASSWORD_FILE", "/no/such/file");
    for program in ["ctl get k", "registrator overrides", &fixture.confd_once()] {
        for (flags, password) in [
            (" --password-file password", "wrong"),
            (" --user agent --password first", ""),
            (" --user agent:first", ""),
            ("", "first"),
        ] {
            let line = format!("{program}{flags}");
            let output = fixture.output(&line, &[no_file, ("MUSTER_PASSWORD", password)]);
            assert!(output.status.success(), "{line}: {output:?}");
        }
    }
    // The source's password must not reach the destination of a mirror.
    let mirror = format!(
        "ctl --password-file password make-mirror {} --dest-user agent",
        fixture.store.endpoint()
    );
    let error = fixture.output(&mirror, &[]).stderr;
    let error = String::from_utf8_lossy(&error);
    assert!(error.contains("the password is missing"), "{error}");
    let error = fixture
        .output("ctl ls", &[no_file, ("ETCDCTL_API", "2")])
        .stderr;
    let error = String::from_utf8_lossy(&error);
    assert!(error.contains("read the password file"), "{error}");
    for (line, error) in [
        ("ctl get k", "is given without --user"),
        ("registrator overrides", "is given without --user"),
        (&fixture.confd_once(), "is given without --user"),
        (&(fixture.confd_once() + " --backend env"), "does not apply"),
        ("registrator zookeeper://127.0.0.1:1/services", "ZooKeeper"),
    ] {
        let line = line.replacen(' ', " --password-file password ", 1);
        let output = fixture.output(&line, &[("MUSTER_USER", "")]);
        let is_named = String::from_utf8_lossy(&output.stderr).contains(error);
        assert!(!output.status.success() && is_named, "{line}: {output:?}");
    }
}
