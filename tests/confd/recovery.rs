//! nginx gets back to the current instances after passing faults, slow failures and restarts. Another service takes over each
//! address that is given up, and must not keep answering.
//! The transcripts in `confd/decide/src/agent/transcripts` have the order of the steps.

use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use end_to_end::agents::Agent;
use end_to_end::nginx::Nginx;
use end_to_end::process::kill_by_pid;
use end_to_end::{http, port, wait};

use super::reused::Instance;
use super::{Fixture, muster};

/// The second server returns the hash of the file.
const TEMPLATE: &str = "# timeout {{ getv(key='/proxy/timeout') | must_int }}\n\
    {% for instance in services() %}# has {{ instance.name }}\n{% endfor %}\
    upstream web { {% for instance in services(name='web', state='up') %}server {{ instance.hostport }};{% endfor %} server [::1]:1 down; }\n\
    server { listen 127.0.0.1:{{ getv(key='/proxy/port') }}; return 200 {{ config_hash() }}; }\n";
const DRIVER: &str =
    "reload: {driver: nginx, pid_file: DIR/nginx.pid, command: \"NGINX\", proof_timeout: 3s}";
const CURRENT: &str = r#""state":"current""#;
const FOLLOWING: &str = r#""instances_current":true"#;

struct Site {
    confd: Agent,
    nginx: Option<Nginx>,
    port: u16,
    web: Instance,
    fixture: Fixture,
    folder: tempfile::TempDir,
}

impl Site {
    fn start(settings: &str) -> Self {
        Self::start_with(settings, &[])
    }

    /// Without a reload in the settings, nginx runs under `--exec`.
    fn start_with(settings: &str, flags: &[&str]) -> Self {
        let (fixture, hash_port) = (Fixture::new(muster()), port::free().to_string());
        fixture.put("/proxy/timeout", "60");
        fixture.put("/proxy/port", &hash_port);
        let mut site = Self {
            confd: fixture.agent().with(flags),
            nginx: None,
            port: port::free(),
            web: Instance::start(&fixture, "web"),
            fixture,
            folder: tempfile::tempdir().expect("a folder"),
        };
        site.write("templates/web", TEMPLATE);
        let resource = "src: web\ndest: DIR/upstream.conf\nkeys: [/proxy/, /services/]";
        let settings = settings.replace("HASH_PORT", &hash_port);
        site.write("conf.d/web.yaml", &format!("{resource}\n{settings}\n"));
        if settings.contains("reload") {
            let first = "upstream web { server 127.0.0.1:1; }";
            std::fs::write(site.path("upstream.conf"), first).expect("a file");
            site.start_nginx();
        } else {
            site.write_main("");
            let program = format!("{} -g 'daemon off;'", Nginx::call(site.folder.path()));
            site.confd = site.fixture.agent().with(&["--exec", &program]);
        }
        site.confd.start();
        site.web.answers(site.port, "at the start", true);
        site.fixture.await_status(CURRENT);
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn write(&self, file: &str, text: &str) {
        let folder = self.folder.path();
        let text = text.replace("NGINX", &Nginx::call(folder));
        let text = text.replace("DIR", &folder.to_string_lossy());
        self.fixture.confdir.write(file, &text);
    }

    fn write_main(&self, more: &str) {
        let main = Nginx::WITH_UPSTREAM.replace("PORT", &self.port.to_string());
        std::fs::write(self.path("nginx.conf"), main + more).expect("a file");
    }

    fn start_nginx(&mut self) {
        let nginx = Nginx::start(self.folder.path(), Nginx::WITH_UPSTREAM, self.port);
        self.nginx = Some(nginx);
    }

    fn stop_nginx(&mut self) {
        let stop = Nginx::command(self.folder.path())
            .args(["-s", "stop"])
            .status();
        assert!(stop.expect("nginx runs").success());
        let mut nginx = self.nginx.take().expect("a running nginx");
        wait::until("nginx to stop", wait::LONG, || {
            nginx.exited().then_some(()).ok_or_else(String::new)
        });
    }

    fn text(&self) -> String {
        std::fs::read_to_string(self.path("upstream.conf")).expect("the file")
    }

    fn saved_inputs(&self) -> PathBuf {
        self.fixture.confdir.path().join("state/inputs.json")
    }

    #[track_caller]
    fn follows(&mut self, event: &str) {
        self.web.replace(&self.fixture);
        self.web.answers(self.port, event, false);
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        // Under `--exec`, this ends nginx too.
        self.confd.stop();
    }
}

#[track_caller]
fn await_text(file: &Path, is_wanted: impl Fn(&str) -> bool) -> String {
    wait::until(&file.to_string_lossy(), wait::LONG, || {
        let text = std::fs::read_to_string(file).unwrap_or_default();
        if is_wanted(&text) {
            Ok(text)
        } else {
            Err(text)
        }
    })
}

#[test]
fn new_addresses_are_offered_again_after_a_passing_fault() {
    let mut site = Site::start(
        "reload: {driver: signal, pid_file: DIR/nginx.pid}\n\
         verify_hash: http://127.0.0.1:HASH_PORT/\nreload_cmd_timeout: 2s",
    );
    site.write_main("a typo");
    site.web.replace(&site.fixture);
    site.fixture.await_status("rolled back to generation");
    site.write_main("");
    site.web.answers(site.port, "after the repair", false);
    site.fixture.await_status(CURRENT);
}

#[test]
fn two_kills_of_a_supervised_proxy_do_not_keep_the_addresses_of_the_previous_run() {
    let mut site = Site::start("");
    site.confd.stop();
    site.web.replace(&site.fixture);
    site.confd.start();
    site.web.answers(site.port, "after the start", true);
    site.fixture.await_status(CURRENT);
    let mut killed = String::new();
    for _ in 0..2 {
        killed = await_text(&site.path("nginx.pid"), |pid| {
            pid.ends_with('\n') && pid != killed
        });
        kill_by_pid(killed.trim().parse().expect("a process ID"));
    }
    site.confd
        .process()
        .wait_line("keeps its last accepted template", wait::LONG);
    site.web.answers(site.port, "after the kills", false);
}

#[test]
fn a_rejected_setting_does_not_return_after_a_reboot() {
    for has_inputs in [true, false] {
        let mut site = Site::start(DRIVER);
        let occupied = TcpListener::bind("127.0.0.1:0").expect("a port");
        let port = occupied.local_addr().expect("an address").port();
        site.fixture.put("/proxy/port", &port.to_string());
        site.fixture.await_status("rolled-back");

        site.confd.stop();
        site.stop_nginx();
        site.web.replace(&site.fixture);
        if !has_inputs {
            std::fs::remove_file(site.saved_inputs()).expect("a file");
        }
        site.confd.start();
        site.fixture.await_status(r#""reload_due":true"#);
        assert!(
            !site.text().contains(&format!(":{port};")),
            "{}",
            site.text()
        );
        site.start_nginx();
        if has_inputs {
            site.web.answers(site.port, "after the reboot", true);
        }

        site.fixture.put("/proxy/port", &port::free().to_string());
        site.web.answers(site.port, "after the repair", false);
        site.fixture.await_status(CURRENT);
    }
}

#[test]
fn a_restart_during_an_error_changes_nothing() {
    let errors: [fn(&Site); 4] = [
        |site| site.fixture.put("/proxy/timeout", "soon"),
        |site| site.write("templates/web", "{% endfr %}"),
        |site| site.write("conf.d/web.yaml", "["),
        // The accepted keys are no longer among those of the resource.
        |site| {
            let resource = "src: web\ndest: DIR/upstream.conf\nprefix: /prod\nkeys: [/proxy/]";
            site.write("conf.d/web.yaml", &format!("{resource}\n{DRIVER}\n"));
        },
    ];
    for (error, is_killed) in errors.into_iter().zip([true, false, false, false]) {
        let mut site = Site::start(DRIVER);
        site.fixture.put("/proxy/unread", "hunter2");
        site.follows("without an error");
        // A kill loses the last moments.
        let name = site.web.name();
        let saved = await_text(&site.saved_inputs(), |saved| saved.contains(&name));
        assert!(!saved.contains("hunter2"), "{saved}");
        let mode = site
            .saved_inputs()
            .metadata()
            .expect("a file")
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o600);
        error(&site);
        site.fixture.await_status(r#""failure""#);

        if is_killed {
            site.confd.kill();
        } else {
            site.confd.stop();
        }
        let _new = Instance::start(&site.fixture, "payroll");
        site.web.replace(&site.fixture);
        site.confd.start();
        site.web.answers(site.port, "after the restart", false);
        site.follows("during the error");
        let text = site.text();
        assert!(
            text.contains("timeout 60") && !text.contains("payroll"),
            "{text}"
        );
    }
}

#[test]
fn a_damaged_state_is_reported_once_and_costs_no_file() {
    let mut site = Site::start(DRIVER);
    site.confd.stop();
    let state = site.saved_inputs().with_file_name("state.json");
    std::fs::write(state, b"{\"version\":\xff").expect("a file");
    site.confd.start();
    site.fixture.await_status(CURRENT);
    site.follows("after the start");
    let lines = site.confd.process().lines();
    let reports = lines.iter().filter(|line| line.contains("damaged state"));
    assert_eq!(reports.count(), 1, "{lines:?}");
}

#[test]
fn a_file_with_a_verified_hash_is_deleted_with_its_name() {
    let (fixture, port) = (Fixture::new(muster()), port::free());
    let folder = tempfile::tempdir().expect("a folder");
    let main = Nginx::WITH_UPSTREAM
        .replace("include upstream.conf;", "include *.site;")
        .replace(
            "; location / { proxy_pass http://web; }",
            " default_server; return 404;",
        );
    let _nginx = Nginx::start(folder.path(), &main, port);
    let resource = format!(
        "src: site\ndest: DIR/{{{{name}}}}.site\nfor_each: /services\nkeys: [/services/]\n{DRIVER}\n\
         verify_hash: http://127.0.0.1:{port}/\n"
    );
    let resource = resource
        .replace("NGINX", &Nginx::call(folder.path()))
        .replace("DIR", &folder.path().to_string_lossy());
    fixture.confdir.write("conf.d/sites.yaml", &resource);
    let site = format!(
        "server {{ listen 127.0.0.1:{port}; server_name 127.0.0.1; return 200 {{{{ config_hash() }}}}; }}\n"
    );
    fixture.confdir.write("templates/site", &site);
    let web = Instance::start(&fixture, "web");
    let _confd = fixture.agent().started();
    fixture.await_status("sites/web");
    fixture.await_status(CURRENT);

    let key = format!("/services/web/{}", web.name());
    assert_eq!(fixture.client.run(&["del", &key]), "1\n");
    wait::until("the resource to end", wait::LONG, || {
        let status = fixture
            .client
            .run(&["get", "--prefix", "/muster/status/confd/"]);
        (!status.is_empty() && !status.contains("sites/web"))
            .then_some(())
            .ok_or(status)
    });
    assert!(!folder.path().join("web.site").exists());
}

#[test]
fn the_only_container_of_a_site_of_for_each_may_restart_together_with_confd() {
    const SITE: &str = "# {{ getv(key='/proxy/timeout') | must_int }}\nserver { listen 127.0.0.1:PORT; \
        server_name {% if vars.each == 'web' %}127.0.0.1{% else %}{{ vars.each }}{% endif %}; \
        {% for instance in services(name=vars.each) %}location / { proxy_pass http://{{ instance.hostport }}; }{% endfor %} }\n";
    for edit in [None, Some("{{ undefined.name }}")] {
        let (fixture, port) = (Fixture::new(muster()), port::free());
        let folder = tempfile::tempdir().expect("a folder");
        let main = Nginx::WITH_UPSTREAM
            .replace("include upstream.conf;", "include *.site;")
            .replace(
                "; location / { proxy_pass http://web; }",
                " default_server; return 404;",
            );
        let _nginx = Nginx::start(folder.path(), &main, port);
        let resource = format!("src: site\ndest: DIR/{{{{name}}}}.site\nfor_each: /services\nkeys: [/proxy/, /services/]\n{DRIVER}\n")
            .replace("NGINX", &Nginx::call(folder.path()))
            .replace("DIR", &folder.path().to_string_lossy());
        fixture.confdir.write("conf.d/sites.yaml", &resource);
        fixture
            .confdir
            .write("templates/site", &SITE.replace("PORT", &port.to_string()));
        fixture.put("/proxy/timeout", "60");
        let mut web = Instance::start(&fixture, "web");
        let mut confd = fixture.agent().started();
        web.answers(port, "at the start", true);
        fixture.await_status(CURRENT);
        match edit {
            Some(edit) => fixture.confdir.write("templates/site", edit),
            None => fixture.put("/proxy/timeout", "soon"),
        }
        fixture.await_status(FOLLOWING);

        let _new = Instance::start(&fixture, "admin");
        for is_stopped_first in [false, true] {
            if is_stopped_first {
                confd.stop();
            }
            let key = format!("/services/web/{}", web.name());
            assert_eq!(fixture.client.run(&["del", &key]), "1\n");
            if is_stopped_first {
                confd.start();
            }
            await_text(&folder.path().join("web.site"), str::is_empty);
            confd.stop();
            confd.start();
            web = Instance::start(&fixture, "web");
            web.answers(port, "after its restart", true);
        }
        assert!(!folder.path().join("admin.site").exists());
    }
}

#[test]
fn an_instance_does_not_wait_for_a_slow_rejection_of_each_file() {
    const SITE: &str = "timeout {{ getv(key='/proxy/timeout') }}\n\
        {% for instance in services(name=vars.each) %}server {{ instance.hostport }};\n{% endfor %}";
    let fixture = Fixture::new(muster());
    let folder = tempfile::tempdir().expect("a folder");
    // Only `c.site` may have the new setting.
    let reload =
        "cd DIR; grep -q 'timeout 99' [!c].site || exit 0; echo >> rejections; sleep 1.5; false";
    let resource = format!(
        "src: site\ndest: DIR/{{{{name}}}}.site\nfor_each: /services\nkeys: [/proxy/, /services/]\nreload_cmd: {reload:?}\n"
    );
    let resource = resource.replace("DIR", &folder.path().to_string_lossy());
    fixture.confdir.write("conf.d/sites.yaml", &resource);
    fixture.confdir.write("templates/site", SITE);
    fixture.put("/proxy/timeout", "60");
    let mut instances = ["a", "b", "c", "d", "e", "f"].map(|name| Instance::start(&fixture, name));
    let _confd = fixture.agent().started();
    let file = |name: &str| folder.path().join(name);
    let first = await_text(&file("f.site"), |text| text.contains("server"));
    fixture.await_status(CURRENT);

    fixture.put("/proxy/timeout", "99");
    // The second rejection is that of the first file alone.
    await_text(&file("rejections"), |lines| lines.len() >= 2);
    instances[5].replace(&fixture);
    await_text(&file("f.site"), |text| {
        text.contains("timeout 60") && text.contains("server") && text != first
    });
    let rejections = std::fs::read_to_string(file("rejections")).expect("a file");
    assert!(rejections.len() <= 3, "{} rejections", rejections.len());

    // The bad files do not keep the setting from the good one.
    wait::until("the good file", wait::LONG, || {
        let texts = ["c.site", "f.site"]
            .map(|name| std::fs::read_to_string(file(name)).unwrap_or_default());
        let is_sorted = texts[0].contains("timeout 99") && texts[1].contains("timeout 60");
        is_sorted.then_some(()).ok_or_else(|| texts.concat())
    });
}

#[test]
fn an_instance_does_not_wait_for_a_slow_check_that_has_failed() {
    // The first check fails at once, and each later one takes longer than the test waits.
    let check = "cd DIR; grep -q 'timeout 99' {{src}} || exit 0; echo >> checks; [ $(wc -l < checks) = 1 ] || sleep 600; false";
    let mut site = Site::start(&format!(
        "{DRIVER}\ncheck_cmd: {check:?}\ncheck_cmd_timeout: 10m"
    ));
    site.fixture.put("/proxy/timeout", "99");
    for count in 2..4 {
        await_text(&site.path("checks"), |checks| checks.len() >= count);
        site.follows("during a repeated check");
    }
    assert!(site.text().contains("timeout 60"), "{}", site.text());
}

#[test]
fn an_instance_does_not_wait_for_an_endless_render() {
    let mut site = Site::start(DRIVER);
    let endless =
        "{% for a in range(end=90000) %}{% for b in range(end=90000) %}{% endfor %}{% endfor %}";
    site.write("templates/web", &format!("{TEMPLATE}{endless}"));
    site.fixture.await_status(r#""state":"waiting""#);
    let changed = Instant::now();
    site.follows("during the render");
    // The render itself ends after a minute.
    assert!(changed.elapsed() < Duration::from_secs(40));
}

#[test]
fn the_error_of_a_second_edit_during_one_reload_stays_in_the_status() {
    let reload = "cd DIR; NGINX -s reload; echo >> reloads; while [ -e hold ]; do sleep 0.05; done";
    let mut site = Site::start(&format!("reload_cmd: {reload:?}"));
    std::fs::write(site.path("hold"), "").expect("a file");
    site.fixture.put("/proxy/timeout", "30");
    await_text(&site.path("reloads"), |reloads| reloads.len() >= 2);
    site.write("templates/web", &format!("{TEMPLATE}# first edit\n"));
    // This resource shows that confd has loaded the first edit.
    site.fixture.confdir.add("marker", "/proxy/", "text", "");
    site.fixture.confdir.becomes("marker", "text");
    site.write("templates/web", "{% endfr %}");
    site.confd.process().wait_line("unknown tag", wait::LONG);
    std::fs::remove_file(site.path("hold")).expect("a file");

    site.fixture.await_status(FOLLOWING);
    site.follows("after the edits");
    site.fixture.prints("doctor", &["web fails to load"]);
}

#[test]
fn a_file_that_waits_for_a_key_follows_the_instances() {
    let mut site = Site::start(&format!("{DRIVER}\nmissing_keys: keep"));
    assert_eq!(site.fixture.client.run(&["del", "/proxy/timeout"]), "1\n");
    site.fixture.await_status(r#""state":"waiting""#);
    site.follows("without the key");
    let text = site.text();
    assert!(
        text.contains("timeout 60") && !text.contains("has shop"),
        "{text}"
    );

    site.fixture.put("/proxy/timeout", "30");
    site.fixture.await_status(CURRENT);
    assert!(site.text().contains("has shop"), "{}", site.text());
}

#[test]
fn a_file_whose_reload_is_due_is_waiting_and_confd_stays_ready() {
    let address = SocketAddr::from(([127, 0, 0, 1], port::free()));
    let driver = DRIVER.replace("proof_timeout", "absent: fine, proof_timeout");
    let mut site = Site::start_with(&driver, &["--listen", &address.to_string()]);
    site.stop_nginx();
    site.web.replace(&site.fixture);
    site.fixture.await_status(r#""reload_due":true"#);
    site.fixture.await_status(r#""state":"waiting""#);
    assert_eq!(
        http::get(address, "/readyz").expect("an answer").status,
        200
    );

    let only = format!("{{ server 127.0.0.1:{}; server [::1]", site.web.port);
    await_text(&site.path("upstream.conf"), |text| text.contains(&only));
    site.start_nginx();
    site.web.answers(site.port, "after the start", true);
    site.fixture.await_status(CURRENT);
}
