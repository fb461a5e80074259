//! While an input is invalid, neither nginx nor haproxy serves a new site or path, whose protection may be held back.
//! `confd/decide/src/followed.rs` has the table of the instances that wait, and the transcript `holds.txt` the order of the steps.

use std::net::SocketAddr;
use std::path::PathBuf;

use end_to_end::agents::Agent;
use end_to_end::haproxy::Haproxy;
use end_to_end::nginx::Nginx;
use end_to_end::{http, port, programs, wait};
use serde_json::{Value, json};

use super::init::record;
use super::reused::serve;
use super::{Fixture, muster};

/// The tests' client is outside of it.
const OFFICE: &str = "192.0.2.0/24";
/// Fails the render unless the setting is a number.
const SETTING: &str = "# {{ getv(key='/proxy/timeout') | must_int }}\n";

/// The parts of a set-up that differ between the proxies. `SITES` stands for a socket, and `LISTEN` for the public address.
struct Proxy {
    name: &'static str,
    /// The shipped template, and the text after which the tests add their own lines.
    template: &'static str,
    anchor: &'static str,
    /// The other settings of the resources `sites` and `allow`.
    sites: &'static str,
    allow: &'static str,
    /// The template of `allow`. It applies the keys below `/allow/`, and passes all other requests on to the sites.
    allowlists: &'static str,
    /// Lines for `anchor` that apply an allowlist to every site.
    restriction: &'static str,
    /// Lines for `anchor` that serve each instance under the host name in its metadata, and the lines that they need at the end.
    by_metadata: [&'static str; 2],
}

const NGINX: Proxy = Proxy {
    name: "nginx",
    template: "nginx-minimal/nginx-minimal.conf.tera",
    anchor: "\nhttp {\n",
    sites: "dest: DIR/nginx.conf\nvars: {listen: 'unix:SITES', pid: DIR/nginx.pid}\n\
        reload: {driver: nginx, pid_file: DIR/nginx.pid, command: \"NGINX\"}",
    // Only the reload finds an invalid value.
    allow: "dest: DIR/allow.conf\nreload: {driver: nginx, pid_file: DIR/nginx.pid, command: \"NGINX\"}",
    allowlists: "server { listen LISTEN default_server; location / { proxy_pass http://unix:SITES; } }\n\
        {% for host in ls(path='/allow') %}server { listen LISTEN; server_name {{ host }}; \
        allow {{ getv(key='/allow/' ~ host) }}; deny all; location / { proxy_pass http://unix:SITES; } }\n{% endfor %}",
    restriction: "allow 192.0.2.0/24; deny all;\n",
    by_metadata: [
        "{% for instance in services(state='up') %}{% if instance.meta.host %}server { listen unix:SITES; \
         server_name {{ instance.meta.host }}; location / { proxy_pass http://{{ instance.hostport }}; } }\n{% endif %}{% endfor %}",
        "",
    ],
};

const HAPROXY: Proxy = Proxy {
    name: "haproxy",
    template: "haproxy-minimal/haproxy-minimal.cfg.tera",
    anchor: "    bind {{ vars.listen | haproxy_arg }}\n",
    sites: "dest: DIR/files/sites.cfg\nvars: {listen: SITES, user: ''}\ncheck_cmd: HAPROXY -c -f {{src}}\n\
        reload: {driver: haproxy_master, socket: DIR/files.master}",
    allow: "dest: DIR/files/allow.cfg\ncheck_cmd: HAPROXY -c -f {{src}}\n\
        reload: {driver: haproxy_master, socket: DIR/files.master}",
    allowlists: "listen allow\n mode http\n timeout connect 1s\n timeout client 1m\n timeout server 1m\n bind LISTEN\n\
        {% for host in ls(path='/allow') %} http-request deny if { hdr(host) {{ host }} } \
        !{ src {{ getv(key='/allow/' ~ host) }} }\n{% endfor %} server sites unix@SITES\n",
    restriction: "    http-request deny unless { src 192.0.2.0/24 }\n",
    by_metadata: [
        "{% for instance in services(state='up') %}{% if instance.meta.host %} \
         use_backend {{ instance.instance }} if { hdr(host) {{ instance.meta.host }} }\n{% endif %}{% endfor %}",
        "{% for instance in services(state='up') %}backend {{ instance.instance }}\n server a {{ instance.hostport }}\n{% endfor %}",
    ],
};

impl Proxy {
    fn sites_with(&self, keys: &str) -> String {
        format!("src: sites\nkeys: [{keys}]\n{}\n", self.sites)
    }

    fn allow_with(&self, settings: &str) -> String {
        format!("src: allow\nkeys: [/allow/]\n{}\n{settings}", self.allow)
    }
}

/// A proxy with two files, which serves `shop.example.org`. The service `blog` shows when confd has caught up.
struct Site {
    confd: Agent,
    _proxies: (Option<Nginx>, Option<Haproxy>),
    proxy: &'static Proxy,
    address: SocketAddr,
    shop: String,
    blog: String,
    fixture: Fixture,
    folder: tempfile::TempDir,
}

impl Site {
    fn start(proxy: &'static Proxy) -> Self {
        Self::start_with(proxy, "")
    }

    /// `settings` are further ones of the resource `allow`.
    fn start_with(proxy: &'static Proxy, settings: &str) -> Self {
        let (fixture, folder) = (
            Fixture::new(muster()),
            tempfile::tempdir().expect("a folder"),
        );
        let mut site = Self {
            confd: fixture.agent(),
            _proxies: (None, None),
            proxy,
            address: SocketAddr::from(([127, 0, 0, 1], port::free())),
            shop: register(&fixture, "shop", &routes("shop.example.org")),
            blog: register(&fixture, "blog", &routes("blog.example.org")),
            fixture,
            folder,
        };
        // nginx's workers have another user, and connect to the socket of the sites.
        let path = site.folder.path().to_owned();
        let open = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        std::fs::set_permissions(&path, open).expect("a mode");
        site.fixture.put("/proxy/timeout", "60");
        site.edit("", "");
        site.write("templates/allow", proxy.allowlists);
        site.write(
            "conf.d/sites.yaml",
            &proxy.sites_with("/proxy/, /services/"),
        );
        site.write("conf.d/allow.yaml", &proxy.allow_with(settings));
        if proxy.name == "nginx" {
            let first = "server { listen PORT; }".replace("PORT", &site.address.to_string());
            std::fs::write(path.join("allow.conf"), first).expect("a file");
            let main = format!("pid nginx.pid; events {{}} http {{ {NGINX_BASICS} }}");
            site._proxies.0 = Some(Nginx::start(&path, &main, site.address.port()));
        } else {
            let files: PathBuf = path.join("files");
            std::fs::create_dir(&files).expect("a folder");
            let first = format!("listen allow\n bind {}\n", site.address);
            std::fs::write(files.join("allow.cfg"), first).expect("a file");
            site._proxies.1 = Some(Haproxy::start(&files));
        }
        site.confd.start();
        site.answers("shop.example.org/", 200);
        site.await_no_failure();
        site
    }

    fn write(&self, file: &str, text: &str) {
        let path = self.folder.path();
        let text = text
            .replace("NGINX", &Nginx::call(path))
            .replace("HAPROXY", &programs::system("haproxy").to_string_lossy())
            .replace("SITES", "DIR/sites.sock")
            .replace("LISTEN", &self.address.to_string())
            .replace("DIR", &path.to_string_lossy());
        self.fixture.confdir.write(file, &text);
    }

    /// Saves the shipped template with these lines at its anchor and at its end.
    fn edit(&self, lines: &str, end: &str) {
        let Proxy {
            name,
            template,
            anchor,
            ..
        } = self.proxy;
        let shipped = programs::source().join("templates").join(template);
        let shipped = std::fs::read_to_string(shipped).expect("the template");
        assert!(shipped.contains(anchor), "{shipped}");
        let basics = if *name == "nginx" { NGINX_BASICS } else { "" };
        let edited = shipped.replace(anchor, &format!("{anchor}{basics}{lines}"));
        self.write("templates/sites", &format!("{SETTING}{edited}{end}"));
    }

    fn await_no_failure(&self) {
        wait::until("both files to be current", wait::LONG, || {
            let status = self.fixture.status();
            (status.matches(r#""state":"current""#).count() == 2 && !status.contains("failure"))
                .then_some(())
                .ok_or(status)
        });
    }

    fn get(&self, url: &str) -> Result<http::Response, String> {
        let (host, path) = url.split_at(url.find('/').expect("a path"));
        http::get_from(self.address, host, path)
    }

    #[track_caller]
    fn answers(&self, url: &str, status: u16) {
        wait::until(&format!("{status} from {url}"), wait::LONG, || {
            let found = self.get(url)?.status;
            (found == status).then_some(()).ok_or(found.to_string())
        });
    }

    /// Checks that the URL is not served while confd follows two replacements of another instance, and that `key` waits.
    #[track_caller]
    fn waits(&mut self, url: &str, key: &str) {
        let name = self.proxy.name;
        for _ in 0..2 {
            let successor = register(&self.fixture, "blog", &routes("blog.example.org"));
            self.remove(&self.blog);
            self.blog = successor;
            wait::until("the new instance of blog", wait::LONG, || {
                let sender = self.get("blog.example.org/")?.body;
                let response = self.get(url)?;
                assert_ne!(response.body, key, "{name} serves {url}");
                (sender == self.blog).then_some(()).ok_or(sender)
            });
        }
        self.fixture.await_status(&format!("is fixed: {key}"));
    }

    fn remove(&self, key: &str) {
        assert_eq!(self.fixture.client.run(&["del", key]), "1\n");
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.confd.stop();
    }
}

/// Lets nginx run without root, and includes the second file.
const NGINX_BASICS: &str =
    "access_log off; client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp;
    uwsgi_temp_path tmp; scgi_temp_path tmp; include allow.conf;\n";

fn routes(host: &str) -> Value {
    json!({"routes": [{"host": host, "path": "/"}]})
}

/// Starts an instance whose record has these fields. Returns its key, with which it also answers.
fn register(fixture: &Fixture, service: &str, fields: &Value) -> String {
    let sender = std::sync::Arc::new(std::sync::OnceLock::<String>::new());
    let name = sender.clone();
    let port = serve(move || name.wait().clone());
    let instance = format!("{service}{port}");
    let key = sender.get_or_init(|| format!("/services/{service}/{instance}"));
    let mut value: Value = record(port).parse().expect("JSON");
    (value["name"], value["instance"]) = (json!(service), json!(instance));
    for (field, content) in fields.as_object().expect("fields") {
        value[field] = content.clone();
    }
    fixture.put(key, &value.to_string());
    key.clone()
}

/// Makes a test of each function for each proxy.
macro_rules! with_each_proxy {
    ($($case:ident),* $(,)?) => {$(
        mod $case {
            #[test]
            fn nginx() {
                super::$case(&super::NGINX);
            }

            #[test]
            fn haproxy() {
                super::$case(&super::HAPROXY);
            }
        }
    )*};
}

with_each_proxy!(
    an_instance_with_a_new_protected_path_waits_as_a_whole,
    a_new_site_and_a_new_route_wait_for_an_invalid_setting,
    a_new_site_waits_while_the_file_with_its_allowlist_fails,
    a_new_site_waits_while_the_edit_with_its_allowlist_does_not_parse_or_render,
    a_host_name_in_new_metadata_waits,
    a_new_site_waits_while_the_file_with_its_allowlist_fails_its_verification,
    edits_of_the_resources_release_nothing,
    a_new_site_waits_for_a_new_resource_that_does_not_parse,
    an_instance_that_waits_is_no_replacement,
    a_restart_of_confd_releases_nothing,
);

fn an_instance_with_a_new_protected_path_waits_as_a_whole(proxy: &'static Proxy) {
    let password = json!({"auth": {"users": {"ann": "$apr1$Nrd0QJO5$76RXggrPkOZlfhQmzlMKQ0"}}});
    for options in [&password, &json!({"allow": [OFFICE]})] {
        let mut site = Site::start(proxy);
        site.edit("    keepaliv 32;\n", "");
        site.fixture.await_status(r#""instances_current":true"#);
        let fields = json!({"guarded_routes": [
                {"host": "shop.example.org", "path": "/"}, {"host": "shop.example.org", "path": "/admin", "options": options}]});
        let key = register(&site.fixture, "shop", &fields);
        site.remove(&site.shop);
        site.waits("shop.example.org/admin", &key);

        site.edit("", "");
        site.answers("shop.example.org/", 200);
        site.answers("shop.example.org/admin", 403);
    }
}

fn a_new_site_and_a_new_route_wait_for_an_invalid_setting(proxy: &'static Proxy) {
    let mut site = Site::start(proxy);
    site.fixture.put("/proxy/timeout", "soon");
    site.fixture.await_status(r#""instances_current":true"#);
    for service in ["shop", "admin"] {
        let key = register(
            &site.fixture,
            service,
            &routes(&format!("{service}.example")),
        );
        site.waits(&format!("{service}.example/"), &key);
    }

    site.fixture.put("/proxy/timeout", "30");
    site.answers("shop.example/", 200);
    site.answers("admin.example/", 200);
}

fn a_new_site_waits_while_the_file_with_its_allowlist_fails(proxy: &'static Proxy) {
    let mut site = Site::start(proxy);
    site.fixture.put("/allow/other.example.org", "192.0.2.0/33");
    site.fixture.put("/allow/admin.example.org", OFFICE);
    // The site arrives while confd may not know yet that the other file fails.
    let key = register(&site.fixture, "admin", &routes("admin.example.org"));
    site.waits("admin.example.org/", &key);
    let warning = format!("sites waits until the error of allow is fixed: {key}");
    site.fixture.await_status("the error of allow");
    site.fixture.prints("doctor", &["WARN   agents", &warning]);
    site.fixture
        .prints("routes", &["sites (stale: publish fails)"]);
    site.fixture
        .prints("explain admin.example.org", &["FAILED publish", &key]);

    // The settings of the file that works still apply.
    site.fixture.put("/proxy/timeout", "31");
    let file = site.folder.path().join(match proxy.name {
        "nginx" => "nginx.conf",
        _ => "files/sites.cfg",
    });
    wait::until("the setting", wait::LONG, || {
        let text = std::fs::read_to_string(&file).expect("the file");
        text.contains("# 31").then_some(()).ok_or(text)
    });

    site.remove("/allow/other.example.org");
    site.answers("admin.example.org/", 403);
    site.remove("/allow/admin.example.org");
    site.answers("admin.example.org/", 200);
    site.await_no_failure();
}

fn a_new_site_waits_while_the_edit_with_its_allowlist_does_not_parse_or_render(
    proxy: &'static Proxy,
) {
    for (condition, end) in [("true", "end"), ("undefined.name > 1", "endif")] {
        let mut site = Site::start(proxy);
        let restriction = proxy.restriction;
        let edit = format!("{{% if {condition} %}}{restriction}{{% {end} %}}");
        site.edit(&edit, "");
        site.fixture.await_status(r#""step":"load""#);
        let key = register(&site.fixture, "admin", &routes("admin.example.org"));
        site.waits("admin.example.org/", &key);
        site.fixture.prints("doctor", &["WARN   agents", &key]);

        site.edit(restriction, "");
        site.answers("admin.example.org/", 403);
        site.await_no_failure();
    }
}

fn a_host_name_in_new_metadata_waits(proxy: &'static Proxy) {
    let mut site = Site::start(proxy);
    site.edit(proxy.by_metadata[0], proxy.by_metadata[1]);
    register(
        &site.fixture,
        "wiki",
        &json!({"meta": {"host": "wiki.example.org"}}),
    );
    site.answers("wiki.example.org/", 200);
    site.fixture.put("/proxy/timeout", "soon");
    site.fixture.await_status(r#""instances_current":true"#);
    let fields = json!({"meta": {"host": "admin.example.org"}});
    let key = register(&site.fixture, "wiki", &fields);
    site.waits("admin.example.org/", &key);

    site.fixture.put("/proxy/timeout", "30");
    site.answers("admin.example.org/", 200);
}

fn a_new_site_waits_while_the_file_with_its_allowlist_fails_its_verification(
    proxy: &'static Proxy,
) {
    // The verification takes long enough for the other file to get ahead.
    let verify = "verify_cmd: sleep 1; ! grep -q fatal {{dest}}\n";
    let mut site = Site::start_with(proxy, verify);
    site.fixture.put("/allow/fatal.example.org", OFFICE);
    site.fixture.await_status(r#""step":"verify""#);
    let key = register(&site.fixture, "admin", &routes("admin.example.org"));
    site.fixture.await_status("the error of allow");
    for host in ["admin.example.org", "other.example.org"] {
        site.fixture.put(&format!("/allow/{host}"), OFFICE);
        site.waits("admin.example.org/", &key);
    }

    site.remove("/allow/fatal.example.org");
    site.remove("/allow/admin.example.org");
    site.answers("admin.example.org/", 200);
}

fn edits_of_the_resources_release_nothing(proxy: &'static Proxy) {
    let mut site = Site::start(proxy);
    site.fixture.put("/allow/admin.example.org", "192.0.2.0/33");
    let key = register(&site.fixture, "admin", &routes("admin.example.org"));
    site.waits("admin.example.org/", &key);

    site.write(
        "conf.d/sites.yaml",
        &proxy.sites_with("/proxy/, /services/, /more/"),
    );
    site.waits("admin.example.org/", &key);
    let folder = site.fixture.confdir.path().join("conf.d");
    for (old, new) in [("allow", "networks"), ("sites", "hosts")] {
        let file = |name| folder.join(format!("{name}.yaml"));
        std::fs::rename(file(old), file(new)).expect("a rename");
        site.fixture.await_status(&format!(r#""name":"{new}""#));
        site.waits("admin.example.org/", &key);
    }

    site.remove("/allow/admin.example.org");
    site.answers("admin.example.org/", 200);
}

fn a_new_site_waits_for_a_new_resource_that_does_not_parse(proxy: &'static Proxy) {
    for mistake in ["mdoe: '0600'", "["] {
        let mut site = Site::start(proxy);
        site.write("conf.d/more.yaml", &proxy.allow_with(mistake));
        site.fixture.await_status(r#""state":"broken""#);
        let key = register(&site.fixture, "admin", &routes("admin.example.org"));
        site.waits("admin.example.org/", &key);

        let file = site.fixture.confdir.path().join("conf.d/more.yaml");
        std::fs::remove_file(file).expect("a removal");
        site.answers("admin.example.org/", 200);
    }
}

fn an_instance_that_waits_is_no_replacement(proxy: &'static Proxy) {
    let site = Site::start(proxy);
    site.fixture.put("/proxy/timeout", "soon");
    site.fixture.await_status(r#""instances_current":true"#);
    let mut fields = routes("blog.example.org");
    fields["node"] = json!("h2");
    register(&site.fixture, "blog", &fields);
    fields["routes"][0]["host"] = json!("shop.example.org");
    fields["tags"] = json!(["new"]);
    let key = register(&site.fixture, "shop", &fields);
    site.fixture
        .await_status(&format!(r#""waiting":["{key}"]"#));

    let drain = "drain node/h1 --unless-last --timeout 1s --docker-host none";
    let output = site
        .fixture
        .muster_command(drain)
        .output()
        .expect("muster runs");
    let refusal = format!("sites gives its replacement {key} no requests");
    assert!(
        String::from_utf8_lossy(&output.stderr).contains(&refusal),
        "{output:?}"
    );
    assert_eq!(output.status.code(), Some(1));
    site.answers("shop.example.org/", 200);
}

fn a_restart_of_confd_releases_nothing(proxy: &'static Proxy) {
    let mut site = Site::start(proxy);
    site.fixture.put("/allow/admin.example.org", "192.0.2.0/33");
    let key = register(&site.fixture, "admin", &routes("admin.example.org"));
    site.waits("admin.example.org/", &key);
    site.confd.stop();
    site.confd.start();
    site.waits("admin.example.org/", &key);

    site.fixture.put("/allow/admin.example.org", OFFICE);
    site.answers("admin.example.org/", 403);
}

/// The accepted inputs of the first file have no instance, because its only one waits.
#[test]
fn a_restart_does_not_release_the_first_instance_of_a_file() {
    const SERVERS: &str =
        "{% for instance in services(name=NAME) %}{{ instance.port }}{% endfor %}\n";
    const RELOAD: &str = "reload_cmd: 'true'";
    for is_for_each in [false, true] {
        let fixture = Fixture::new(muster());
        let confdir = &fixture.confdir;
        confdir.add("allow", "/proxy/", SETTING, RELOAD);
        if is_for_each {
            let dest = confdir.output("{{name}}");
            let resource = format!(
                "src: site.tera\ndest: {}\nfor_each: /services\nkeys: ['/services/{{{{name}}}}/']\n{RELOAD}\n",
                dest.display()
            );
            confdir.write("conf.d/site.yaml", &resource);
            confdir.write("templates/site.tera", &SERVERS.replace("NAME", "vars.each"));
            register(&fixture, "web", &json!({}));
        } else {
            let template = SERVERS.replace("NAME", "'admin'");
            confdir.add("admin", "/services/", &template, RELOAD);
        }
        fixture.put("/proxy/timeout", "1");
        let mut confd = fixture.agent().started();
        confd.process().wait_line("reloaded", wait::LONG);
        fixture.put("/proxy/timeout", "soon");
        confd.process().wait_line("soon", wait::LONG);
        let key = register(&fixture, "admin", &json!({}));
        let waits = format!("waits until the error of allow is fixed: {key}");
        confd.process().wait_line(&waits, wait::LONG);
        confd.stop();
        confd.start().wait_line(&waits, wait::LONG / 4);
        assert_eq!(confdir.rendered("admin").as_deref(), Some("\n"));

        fixture.put("/proxy/timeout", "2");
        let port = key.trim_start_matches("/services/admin/admin");
        confdir.becomes("admin", &format!("{port}\n"));
        confd.stop();
    }
}
