//! What the tests of the main job set up: a store, and nginx and haproxy with a user's own templates.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::process::Command;

use end_to_end::agents::Agent;
use end_to_end::confdir::Confdir;
use end_to_end::haproxy::Haproxy;
use end_to_end::nginx::Nginx;
use end_to_end::store::{Store, StoreKind};
use end_to_end::{port, programs, wait, web};

pub(crate) const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

const UPSTREAM: &str = r#"upstream web {
{% for one in services(name="SERVICE", state="up") %}
  server {{ one.hostport }};
{% else %}
  server 127.0.0.1:1 down;
{% endfor %}
}
"#;

const HAPROXY: &str = r#"defaults
  mode http
  timeout connect 10s
  timeout client 30s
  timeout server 30s
listen web
  bind ADDRESS
{% for one in services(name="SERVICE", state="up") %}
  server {{ one.instance }}-{{ one.address }}:{{ one.port }} {{ one.hostport }}
{% endfor %}
"#;

pub(crate) fn store() -> Store {
    Store::start(StoreKind::Muster(MUSTER.into()))
}

pub(crate) fn output(command: &mut Command) -> Result<String, String> {
    let output = command.output().unwrap();
    match output.status.success() {
        true => Ok(String::from_utf8(output.stdout).unwrap()),
        false => Err(format!("{command:?}: {output:?}")),
    }
}

pub(crate) fn muster(endpoint: &str, words: &str) -> Result<String, String> {
    let mut command = Command::new(MUSTER);
    command.env_clear().env("MUSTER_ENDPOINTS", endpoint);
    output(command.args(words.split(' ')))
}

/// Both proxies in front of one service, and the confd that checks their files and reloads them.
pub(crate) struct OwnProxies {
    _confd: Agent,
    nginx: Nginx,
    haproxy: (Haproxy, SocketAddr),
    _confdir: Confdir,
}

impl OwnProxies {
    pub(crate) fn start(endpoint: &str, service: &str) -> Self {
        let confdir = Confdir::new();
        let (folder, file) = (confdir.output(""), confdir.output("haproxy.cfg"));
        let address = SocketAddr::from(([127, 0, 0, 1], port::free()));
        let add = |name: &str, template: &str, more: &str| {
            let template = template.replace("ADDRESS", &address.to_string());
            confdir.add(
                name,
                "/services/",
                &template.replace("SERVICE", service),
                more,
            );
        };
        add("upstream.conf", UPSTREAM, "");
        add("haproxy.cfg", HAPROXY, "");
        let first_files = Agent::confd_flags(MUSTER, confdir.path(), endpoint, &["--onetime"]);
        output(&mut first_files.command()).unwrap();

        let reload = format!("reload_cmd: {:?}", Nginx::reload_command(&folder));
        add("upstream.conf", UPSTREAM, &reload);
        let reload = format!(
            "check_cmd: {} -c -f {{{{src}}}}\nreload: {{driver: haproxy_master, socket: {:?}}}",
            programs::system("haproxy").display(),
            Haproxy::master_socket(&file)
        );
        add("haproxy.cfg", HAPROXY, &reload);
        Self {
            nginx: Nginx::start(&folder, Nginx::WITH_UPSTREAM, port::free()),
            haproxy: (Haproxy::start(&file), address),
            _confd: Agent::confd(MUSTER, confdir.path(), endpoint).started(),
            _confdir: confdir,
        }
    }

    /// Waits until exactly these instances answer through both proxies.
    #[track_caller]
    pub(crate) fn await_instances(&self, names: &[&str]) {
        for (proxy, empty) in [(self.nginx.address(), 502), (self.haproxy.1, 503)] {
            let expected = match names {
                [] => Err(format!("status {empty}")),
                _ => Ok(BTreeSet::from_iter(names.iter().map(ToString::to_string))),
            };
            wait::until(&format!("{expected:?} at {proxy}"), wait::LONG, || {
                let seen = web::instances_behind(proxy, 16);
                (seen == expected).then_some(()).ok_or(format!("{seen:?}"))
            });
        }
    }
}
