//! `MUSTER_ENDPOINTS` and its companions lead every part and command to one store, which requires TLS, a client
//! certificate and a login.

use std::process::{Command, Output};

use end_to_end::authority::{Authority, Holder};
use end_to_end::browser::Browser;
use end_to_end::confdir::Confdir;
use end_to_end::fake_engine::{FakeEngine, container};
use end_to_end::process::Process;
use end_to_end::store::{Store, StoreKind};
use end_to_end::{port, wait};

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

const VARIABLES: [&str; 6] = [
    "MUSTER_ENDPOINTS",
    "MUSTER_USER",
    "MUSTER_PASSWORD",
    "MUSTER_TLS_CACERT",
    "MUSTER_TLS_CERT",
    "MUSTER_TLS_KEY",
];

struct Fixture {
    /// The values of [`VARIABLES`].
    values: [String; 6],
    engine: FakeEngine,
    confdir: Confdir,
    _store: Process,
    folder: tempfile::TempDir,
}

impl Fixture {
    fn start() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let file = |name: &str| folder.path().join(name).display().to_string();
        let mut authority = Authority::new(folder.path(), "ca");
        authority.issue("store", Holder::default());
        // Its common name is no user of the store, so every request also needs the login.
        authority.issue("client", Holder::default());
        let url = format!("https://127.0.0.1:{}", port::free());
        let mut command = Command::new(MUSTER);
        command
            .args(["store", "--data-dir", &file("data"), "--bcrypt-cost=4"])
            .args([
                "--listen-client-urls",
                &url,
                "--advertise-client-urls",
                &url,
            ])
            .args([
                "--cert-file",
                &file("store.pem"),
                "--key-file",
                &file("store-key.pem"),
            ])
            .args(["--trusted-ca-file", &file("ca.pem"), "--client-cert-auth"]);
        let store = Process::spawn("muster store", &mut command);
        let fixture = Self {
            values: [
                url,
                "root".into(),
                "secret".into(),
                file("ca.pem"),
                file("client.pem"),
                file("client-key.pem"),
            ],
            engine: FakeEngine::start(),
            confdir: Confdir::new(),
            _store: store,
            folder,
        };
        fixture.wait_for("ctl put /greeting hello", "OK");
        for line in ["ctl user add root:secret", "ctl auth enable"] {
            let output = fixture.output(line, &[]);
            assert!(output.status.success(), "{line}: {output:?}");
        }
        fixture
            .engine
            .put(container(&"a".repeat(64), "shop", "10.0.0.7", None));
        fixture
            .confdir
            .add("greeting", "/greeting", "{{ getv(key='/greeting') }}", "");
        fixture
    }

    /// The program with nothing but the shared variables and the engine in its environment.
    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(MUSTER);
        command
            .args(line.split(' '))
            .current_dir(self.folder.path());
        command.env_clear().envs(VARIABLES.iter().zip(&self.values));
        command.env("DOCKER_HOST", self.engine.address());
        command
    }

    fn output(&self, line: &str, variables: &[(&str, &str)]) -> Output {
        let mut command = self.command(line);
        command
            .envs(variables.iter().copied())
            .output()
            .expect("muster runs")
    }

    fn spawn(&self, line: &str) -> Process {
        Process::spawn(line, &mut self.command(line))
    }

    /// Repeats a command until it succeeds and prints `text`.
    #[track_caller]
    fn wait_for(&self, line: &str, text: &str) {
        wait::until(line, wait::LONG, || {
            let output = self.output(line, &[]);
            let is_shown = String::from_utf8_lossy(&output.stdout).contains(text);
            (output.status.success() && is_shown)
                .then_some(())
                .ok_or_else(|| format!("{output:?}"))
        });
    }

    fn up(&self, flags: &str) -> Process {
        let confdir = self.confdir.path().display();
        self.spawn(&format!(
            "up --internal --data-dir up --confdir {confdir} {flags}"
        ))
    }
}

#[test]
fn every_part_and_command_reaches_the_store_through_the_variables() {
    let fixture = Fixture::start();
    let _registrator = fixture.spawn("registrator --internal --node host-1");
    let confdir = fixture.confdir.path().display();
    let _confd = fixture.spawn(&format!("confd --confdir {confdir} --state-dir state"));
    let mut dns = fixture.spawn(&format!(
        "dns --listen 127.0.0.1:{} --forward off",
        port::free()
    ));
    fixture.confdir.becomes("greeting", "hello");
    dns.wait_line("keys read", wait::LONG);
    fixture.spawn("ui").wait_line("/ui/?key=", wait::LONG);
    fixture.wait_for("services", "10.0.0.7");
    let endpoint = fixture.values[0].as_str();
    for (line, text) in [
        ("ctl get /greeting", "hello"),
        ("ctl lock --try deploy -- /bin/echo held", "held"),
        ("routes --json", "["),
        ("agents", "host-1"),
        ("status", endpoint),
        ("registrator list --internal --node host-1", "10.0.0.7"),
    ] {
        fixture.wait_for(line, text);
    }
    // Their exit statuses also depend on this machine and on the size of the cluster.
    for (line, text) in [
        ("doctor", "1 of 1 voters answer"),
        ("upgrade --check", "1 of 1 voters answer"),
        ("explain shop.muster.internal", "muster.internal"),
    ] {
        let output = fixture.output(line, &[]);
        assert!(
            String::from_utf8_lossy(&output.stdout).contains(text),
            "{line}: {output:?}"
        );
    }
}

#[test]
fn the_web_ui_acts_as_the_user_of_a_client_certificate() {
    let fixture = Fixture::start();
    for line in [
        "ctl put /other x",
        "ctl role add greeter",
        "ctl role grant-permission greeter --prefix read /",
        "ctl role grant-permission greeter write /greeting",
        "ctl user add somebody --no-password",
        "ctl user grant-role somebody greeter",
    ] {
        let output = fixture.output(line, &[]);
        assert!(output.status.success(), "{line}: {output:?}");
    }
    let mut command = fixture.command("ui");
    command
        .env_remove("MUSTER_USER")
        .env_remove("MUSTER_PASSWORD");
    let mut served = Process::spawn("muster ui", &mut command);
    let browser = Browser::start();
    browser.open(&served.wait_line("http://", wait::LONG));
    browser.wait("#account:disabled", "somebody");
    browser.wait("main", "No container claims a host name");
    browser.run("location.hash = '#/key//greeting'");
    browser.click("main button[data-do=edit]");
    browser.wait_true("document.activeElement.matches('textarea')");
    browser.press("say ");
    browser.click("main button[type=submit]");
    fixture.wait_for("ctl get /greeting", "say hello");
    fixture.wait_for("ctl put /greeting bye", "OK");
    browser.wait("main .value", "bye");

    browser.run("location.hash = '#/key//other'");
    browser.wait("main .detail h2", "/other");
    browser.wait("main .value", "x");
    assert_eq!(browser.text("main button[data-do=edit]"), "");
    assert_eq!(browser.console_errors(), [""; 0]);
}

#[test]
fn flags_and_a_program_s_own_variables_win_over_the_shared_ones() {
    let fixture = Fixture::start();
    let endpoint = fixture.values[0].as_str();
    let closed = format!("http://127.0.0.1:{}", port::free());
    let elsewhere = ("MUSTER_ENDPOINTS", closed.as_str());
    let other_user = [("MUSTER_USER", "other"), ("MUSTER_PASSWORD", "wrong")];
    let confd = format!(
        "confd --onetime --state-dir state --confdir {}",
        fixture.confdir.path().display()
    );
    let cases: [(&str, &[(&str, &str)]); 8] = [
        (&format!("status --endpoints {endpoint}"), &[elsewhere]),
        (
            "ctl get /greeting",
            &[elsewhere, ("ETCDCTL_ENDPOINTS", endpoint)],
        ),
        (
            "registrator overrides",
            &[elsewhere, ("ETCDCTL_ENDPOINTS", endpoint)],
        ),
        (
            "ctl get /greeting",
            &[
                ("ETCDCTL_USER", "root:secret"),
                ("MUSTER_USER", ""),
                other_user[1],
            ],
        ),
        (
            "ctl get /greeting",
            &[("ETCDCTL_PASSWORD", "secret"), other_user[1]],
        ),
        ("registrator overrides --user root:secret", &other_user),
        (
            &confd,
            &[
                ("CONFD_USERNAME", "root:secret"),
                other_user[0],
                other_user[1],
            ],
        ),
        // `subscribe` sets this one for its command.
        ("ctl get /greeting", &[("MUSTER_KEY", "/greeting")]),
    ];
    for (line, variables) in cases {
        let output = fixture.output(line, variables);
        assert!(
            output.status.success(),
            "{line} with {variables:?}: {output:?}"
        );
    }
    let explained = fixture.output(
        "explain shop.muster.internal",
        &[elsewhere, ("MUSTER_DNS_ENDPOINTS", endpoint)],
    );
    assert!(!explained.stdout.is_empty(), "{explained:?}");
    for variables in [&other_user[..], &[("MUSTER_USER", "")]] {
        let output = fixture.output("ctl get /greeting", variables);
        assert!(!output.status.success(), "{variables:?}: {output:?}");
    }
}

#[test]
fn a_certificate_for_another_name_gets_a_hint() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut authority = Authority::new(folder.path(), "ca");
    authority.issue_for("store", &["*.peers"], -3600..3600);
    let url = format!("https://127.0.0.1:{}", port::free());
    let muster = |line: &str| {
        let mut command = Command::new(MUSTER);
        command.args(line.split(' ')).current_dir(folder.path());
        command
    };
    let line = format!(
        "store --data-dir data --listen-client-urls {url} --advertise-client-urls {url} --cert-file store.pem --key-file store-key.pem"
    );
    let mut store = Process::spawn("muster store", &mut muster(&line));
    store.wait_line("ready to serve", wait::LONG);
    let output = muster(&format!("ctl --endpoints {url} --cacert ca.pem get k")).output();
    let error = String::from_utf8(output.expect("muster runs").stderr).expect("text");
    assert!(error.contains("not valid for name"), "{error}");
    assert!(error.contains("two or more labels"), "{error}");
}

#[test]
fn an_endpoint_without_a_scheme_uses_tls_when_it_is_asked_for() {
    let fixture = Fixture::start();
    let bare = fixture.values[0].trim_start_matches("https://");
    let confdir = fixture.confdir.path().display();
    let confd = format!("confd --onetime --state-dir state --confdir {confdir}");
    for line in ["ctl get /greeting", "registrator overrides", &confd] {
        let output = fixture.output(line, &[("MUSTER_ENDPOINTS", bare)]);
        assert!(output.status.success(), "{line}: {output:?}");
    }
    let plain = Store::start(StoreKind::Muster(MUSTER.into()));
    let endpoint = plain.endpoint();
    for (flag, is_reached) in [("true", true), ("false", false)] {
        let mut command = Command::new(MUSTER);
        command
            .env("MUSTER_ENDPOINTS", endpoint.trim_start_matches("http://"))
            .args(["ctl", &format!("--insecure-transport={flag}"), "get", "k"]);
        let output = command.output().expect("muster runs");
        assert_eq!(output.status.success(), is_reached, "{output:?}");
    }
}

#[test]
fn up_keeps_its_embedded_store_unless_it_runs_without_one() {
    let fixture = Fixture::start();
    let embedded = format!("http://127.0.0.1:{}", port::free());
    let mut up = fixture.up(&format!("--listen-client-urls {embedded}"));
    up.wait_line("MUSTER_ENDPOINTS is ignored", wait::LONG);
    fixture.wait_for(&format!("services --endpoints {embedded}"), "10.0.0.7");
    assert_eq!(fixture.output("services --json", &[]).stdout, b"[]\n");
    up.kill();

    let _up = fixture.up("--without store");
    fixture.wait_for("services", "10.0.0.7");
    fixture.confdir.becomes("greeting", "hello");
}

#[test]
fn the_help_of_every_part_and_command_names_the_variables() {
    let commands = "up,registrator,drain,confd,dns,ctl,ctl get,services,routes,agents,status,explain,doctor,upgrade,ui";
    for line in commands.split(',') {
        let output = Command::new(MUSTER)
            .args(line.split(' '))
            .arg("--help")
            .output();
        let help = String::from_utf8(output.expect("muster runs").stdout).expect("text");
        for variable in VARIABLES {
            assert!(help.contains(variable), "{line} lacks {variable}: {help}");
        }
    }
}
