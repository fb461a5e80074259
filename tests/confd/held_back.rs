//! While a setting or the template is invalid, nginx gets the last accepted one with the current instances.
//! `confd/decide/src/agent/transcripts/fallback.txt` has the order of the steps.

use std::path::PathBuf;

use end_to_end::agents::Agent;
use end_to_end::nginx::Nginx;
use end_to_end::{port, wait};

use super::reused::Instance;
use super::{Fixture, MUSTER, muster};

/// Each template has the setting `/proxy/timeout`, a comment for each service, and the upstream `web`.
const TERA: &str = "proxy_read_timeout {{ getv(key='/proxy/timeout') | must_int }}s;\n\
    {% for instance in services() %}# has {{ instance.name }}\n{% endfor %}\
    upstream web { {% for instance in services(name='web', state='up') %}server {{ instance.hostport }};{% endfor %} server [::1]:1 down; }\n";
const GO: &str = "proxy_read_timeout {{atoi (getv \"/proxy/timeout\")}}s;\n{{range lsdir \"/services\"}}# has {{.}}\n{{end}}\
    upstream web { {{range getvs \"/services/web/*\"}}{{with json .}}server {{.address}}:{{.port}};{{end}}{{end}} }\n";
const CONSUL: &str = "proxy_read_timeout {{key \"proxy/timeout\"}}s;\n{{range services}}# has {{.Name}}\n{{end}}\
    upstream web { {{range service \"web\"}}server {{.Address}}:{{.Port}};{{end}} }\n";
const DRIVER: &str = "reload: {driver: nginx, pid_file: DIR/nginx.pid, command: \"NGINX\"}";

struct Site {
    confd: Agent,
    _nginx: Option<Nginx>,
    port: u16,
    web: Instance,
    file: PathBuf,
    fixture: Fixture,
    _folder: tempfile::TempDir,
}

impl Site {
    /// Without a reload in the resource, nginx runs under `--exec`.
    fn start(template: &str, resource: &str) -> Self {
        let (fixture, port) = (Fixture::new(muster()), port::free());
        let folder = tempfile::tempdir().expect("a folder");
        let (path, file) = (folder.path(), folder.path().join("upstream.conf"));
        let resource = resource
            .replace("NGINX", &Nginx::call(path))
            .replace("DIR", &path.to_string_lossy());
        fixture.confdir.write("templates/web", template);
        fixture
            .confdir
            .write("templates/note", "{{ getv(key='/proxy/timeout') }}");
        let keys = "keys: [/proxy/, /services/]";
        fixture
            .confdir
            .write("conf.d/web.yaml", &format!("{resource}\n{keys}\n"));
        fixture.put("/proxy/timeout", "60");
        let web = Instance::start(&fixture, "web");
        let (confd, nginx) = if resource.contains("reload") {
            std::fs::write(&file, "upstream web { server 127.0.0.1:1; }").expect("a file");
            (
                fixture.agent(),
                Some(Nginx::start(path, Nginx::WITH_UPSTREAM, port)),
            )
        } else {
            let main = Nginx::WITH_UPSTREAM.replace("PORT", &port.to_string());
            std::fs::write(path.join("nginx.conf"), main).expect("a file");
            let program = format!("{} -g 'daemon off;'", Nginx::call(path));
            (
                fixture
                    .agent()
                    .with(&["--exec", &program, "--exec-signal", "HUP"]),
                None,
            )
        };
        let confd = confd.started();
        web.answers(port, "at the start", true);
        fixture.await_status(r#""state":"current""#);
        Self {
            confd,
            _nginx: nginx,
            port,
            web,
            file,
            fixture,
            _folder: folder,
        }
    }

    fn text(&self) -> String {
        std::fs::read_to_string(&self.file).expect("the file")
    }

    /// Makes the error, and replaces the instance twice while a new service waits. Then makes the repair.
    fn follows(&mut self, error: impl Fn(&Fixture), repair: impl Fn(&Fixture)) {
        error(&self.fixture);
        self.fixture.await_status(r#""instances_current":true"#);
        let _new = Instance::start(&self.fixture, "admin");
        for _ in 0..2 {
            self.web.replace(&self.fixture);
            self.web.answers(self.port, "during the error", false);
        }
        let is_accepted = |text: &str| text.contains("timeout 60s") && !text.contains("keepaliv");
        // A service that is new to the template makes confd try the rejected input again.
        wait::until("the accepted settings", wait::LONG, || {
            let text = self.text();
            (is_accepted(&text) && !text.contains("has admin"))
                .then_some(())
                .ok_or(text)
        });
        self.fixture.await_status(r#""instances_current":true"#);

        repair(&self.fixture);
        self.fixture.await_status(r#""state":"current""#);
        assert!(self.text().contains("has admin"), "{}", self.text());
        self.web.answers(self.port, "after the repair", true);
    }

    fn follows_despite_a_setting(&mut self) {
        self.follows(
            |fixture| fixture.put("/proxy/timeout", "soon"),
            |fixture| fixture.put("/proxy/timeout", "30"),
        );
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        // Under `--exec`, this ends nginx too.
        self.confd.stop();
    }
}

fn resource(more: &str) -> String {
    format!("src: web\ndest: DIR/upstream.conf\n{more}")
}

#[test]
fn an_invalid_setting_holds_back_no_instance_in_any_language() {
    for (engine, template) in [("tera", TERA), ("gotmpl", GO), ("consul-template", CONSUL)] {
        let resource = resource(&format!("engine: {engine}\n{DRIVER}"));
        Site::start(template, &resource).follows_despite_a_setting();
    }
}

#[test]
fn neither_does_a_template_that_only_nginx_rejects() {
    Site::start(TERA, &resource(DRIVER)).follows(
        |fixture| {
            fixture
                .confdir
                .write("templates/web", &format!("{TERA}keepaliv 32;\n"));
        },
        |fixture| fixture.confdir.write("templates/web", TERA),
    );
}

#[test]
fn a_set_a_file_of_for_each_and_a_program_under_exec_follow_too() {
    let set = "files:\n  - {src: web, dest: DIR/upstream.conf}\n  - {src: note, dest: DIR/note}";
    // The folder `/proxy` has the one name `timeout`.
    let each = "src: web\ndest: DIR/{{name}}/../upstream.conf\nfor_each: /proxy";
    for resource in [
        format!("{set}\n{DRIVER}"),
        format!("{each}\n{DRIVER}"),
        resource(""),
    ] {
        Site::start(TERA, &resource).follows_despite_a_setting();
    }
}

#[test]
fn the_only_instance_of_a_file_of_for_each_may_restart() {
    let each = "src: web\ndest: DIR/{{name}}.conf\nfor_each: /services\nreload_cmd: 'true'";
    for (file, error) in [
        (None, "soon"),
        (Some("templates/web"), "{{ undefined.name }}"),
        (Some("templates/web"), "{% end %}"),
    ] {
        let (fixture, folder) = (
            Fixture::new(muster()),
            tempfile::tempdir().expect("a folder"),
        );
        let resource = each.replace("DIR", &folder.path().to_string_lossy());
        let resource = format!("{resource}\nkeys: [/proxy/, /services/]\n");
        fixture.confdir.write("conf.d/web.yaml", &resource);
        fixture.confdir.write("templates/web", TERA);
        fixture.put("/proxy/timeout", "60");
        let (_confd, dest) = (fixture.agent().started(), folder.path().join("web.conf"));
        let mut web = Instance::start(&fixture, "web");
        fixture.await_status(r#""state":"current""#);
        match file {
            Some(file) => fixture.confdir.write(file, error),
            None => fixture.put("/proxy/timeout", error),
        }
        fixture.await_status(r#""instances_current":true"#);

        let _new = Instance::start(&fixture, "admin");
        for _ in 0..2 {
            let key = format!("/services/web/{}", web.name());
            assert_eq!(fixture.client.run(&["del", &key]), "1\n");
            wait::until("the file to go", wait::LONG, || {
                (!dest.exists()).then_some(()).ok_or_else(String::new)
            });
            web = Instance::start(&fixture, "web");
            web.is_listed(&dest);
        }
        assert!(!folder.path().join("admin.conf").exists(), "{error}");
    }
}

#[test]
fn the_guard_applies_to_the_current_instances() {
    let site = Site::start(TERA, &resource(&format!("guard: true\n{DRIVER}")));
    site.fixture.put("/proxy/timeout", "soon");
    site.fixture.await_status(r#""instances_current":true"#);
    let _ = site
        .fixture
        .client
        .run(&["del", "--prefix", "/services/web/"]);
    site.fixture.await_status(r#""gone""#);
    assert!(!site.fixture.status().contains("instances_current"));
    site.web.is_listed(&site.file);
}

#[test]
fn a_drain_completes_and_doctor_warns_if_damaged_inputs_freeze_the_file() {
    let mut site = Site::start(TERA, &resource(DRIVER));
    let fixture = &site.fixture;
    let services = "services: [{name: web, address: 192.0.2.9, port: 80}]";
    let endpoint = fixture.store.endpoint();
    let _registrator =
        Agent::registrator_of_file(MUSTER, fixture.confdir.path(), &endpoint, services).started();
    fixture.await_status("192.0.2.9:80");
    fixture.put("/proxy/timeout", "soon");
    fixture.await_status(r#""instances_current":true"#);
    let warning = ["WARN   agents       confd on ", "web fails to render"];
    fixture.prints(
        "doctor",
        &[warning[0], warning[1], "its instances are current"],
    );

    let key = format!("/services/web/{}", site.web.name());
    assert_eq!(fixture.client.run(&["del", &key]), "1\n");
    fixture.prints("drain service/web --wait", &["out of traffic"]);
    assert!(!site.text().contains("192.0.2.9"), "{}", site.text());
    // A drain would not wait for a server that a stuck file has only just got.
    assert!(!fixture.status().contains(r#""stuck""#));
    fixture.prints("agents", &["instances are current"]);

    fixture.prints("undrain service/web", &[]);
    fixture.await_status("192.0.2.9:80");
    site.confd.stop();
    fixture
        .confdir
        .write("state/inputs.json", "{\"version\":1,");
    site.confd.start();
    fixture.await_status(r#""is_frozen_proxy":true"#);
    let lines = site.confd.process().lines();
    let reports = lines.iter().filter(|line| line.contains("inputs.json"));
    assert_eq!(reports.count(), 1, "{lines:?}");
    assert!(site.text().contains("192.0.2.9"), "{}", site.text());
    fixture.prints(
        "doctor",
        &[warning[0], warning[1], "keeps its old addresses"],
    );
}

#[test]
fn doctor_warns_if_missing_inputs_freeze_the_file_of_a_resource_that_does_not_load() {
    for (file, text) in [("templates/web", "{% endfr %}"), ("conf.d/web.yaml", "[")] {
        let mut site = Site::start(TERA, &resource(DRIVER));
        let fixture = &site.fixture;
        fixture.confdir.write(file, text);
        fixture.await_status(r#""instances_current":true"#);
        let (warning, failure) = ("WARN   agents       confd on ", "web fails to load");
        fixture.prints("doctor", &[warning, failure, "uses the previous version"]);

        site.confd.stop();
        std::fs::remove_file(fixture.confdir.path().join("state/inputs.json")).expect("a file");
        site.confd.start();
        site.confd
            .process()
            .wait_line("the saved inputs are missing", wait::LONG);
        fixture.await_status(r#""state":"broken""#);
        fixture.await_status(r#""is_frozen_proxy":true"#);
        fixture.prints("doctor", &[warning, failure, "keeps its old addresses"]);
        fixture.prints("explain web", &[failure]);
    }
}
