//! Proxies on one host and unpublished containers on a worker that runs neither a proxy nor confd.

use std::fs;

use end_to_end::host::Host;
use end_to_end::net::Net;
use end_to_end::played_engine::PlayedEngine;
use end_to_end::{http, wait};

use crate::hosts::{await_instances, hosts_in};

const NGINX: &str = r#"pid HOME/pid; error_log stderr; events {}
http { access_log off;
  client_body_temp_path HOME/t; proxy_temp_path HOME/t; fastcgi_temp_path HOME/t; uwsgi_temp_path HOME/t; scgi_temp_path HOME/t;
{% for name in ["far", "shop"] %}
  upstream {{ name }} {
    server 127.0.0.1:1 down;
  {% for s in services(name=name, state="up") %}
    server {{ s.hostport }};
  {% endfor %}
  }
  server { listen 80; server_name {{ name }}.test; location / { proxy_pass http://{{ name }}; } }
{% endfor %}
}
"#;

const HAPROXY: &str = r#"defaults
  mode http
  timeout connect 5s
  timeout client 5m
  timeout server 5m
  default-server pool-purge-delay 200ms
frontend in
  bind :80
  use_backend %[req.hdr(host)]
{{range routes "/services" "" "" "internal"}}
backend {{.host}}
{{range $number, $s := .instances}}{{if eq .state "up"}}  server s{{$number}} {{.address}}:{{.port}}
{{end}}{{end}}{{end}}
"#;

const LIST: &str = "{% for s in services(state='up') %}{{ s.name }} {{ s.node }}\n{% endfor %}.";
const RELOAD: &str = "test ! -s HOME/pid || kill -SIGNAL $(cat HOME/pid)";

/// Both engines give their first container the same address.
struct Pair {
    _engines: [PlayedEngine; 2],
    front: Host,
    worker: Host,
    _net: Net,
}

impl Pair {
    /// `files` are below the front end's folder, for which they say `HOME`.
    fn start(flags: &str, files: &[(&str, &str)]) -> Self {
        let net = Net::new(2);
        let [mut front, mut worker] = hosts_in(&net);
        let mut engines = [&mut front, &mut worker].map(PlayedEngine::start);
        engines.iter_mut().for_each(|engine| engine.run("shop"));
        engines[1].run("far");
        for (name, text) in files {
            let path = front.folder().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text.replace("HOME", front.folder().to_str().unwrap())).unwrap();
        }
        front.start(&format!("muster up {flags}"));
        front.muster().wait_line("muster is up", wait::LONG);
        let token = front.run("muster invite --quiet --worker");
        worker.start(&format!("muster up --join {token}"));
        Self {
            _engines: engines,
            front,
            worker,
            _net: net,
        }
    }

    fn await_file(&self, name: &str, is_right: impl Fn(&str) -> bool) -> String {
        wait::until(name, wait::LONG, || {
            let text = self.front.try_run(&format!("cat {name}"))?;
            is_right(&text).then(|| text.clone()).ok_or(text)
        })
    }

    /// Waits until a file has the loopback addresses of the worker's two containers, and that of the local one.
    fn await_servers(&self, name: &str) {
        self.await_file(name, |text| {
            let ports = text
                .split(':')
                .filter_map(|rest| rest.get(..5)?.parse::<u16>().ok());
            ports.count() == 2 && text.contains("172.17.0.2:8080")
        });
    }

    /// The commands that show a folder must agree with the agent that writes it.
    fn assert_shown_as_written(&self, resources: &[&str]) {
        for name in resources {
            let rendered = self
                .front
                .run(&format!("muster confd render {name} --confdir confd"));
            assert_eq!(rendered, self.front.run(&format!("cat {name}.out")));
        }
        self.front.run("muster confd diff --confdir confd");
    }

    /// Drains the worker while a request to it is open.
    fn assert_served_and_drained(&self) {
        await_instances(&self.front, "shop.test", &["h1", "h2"]);
        await_instances(&self.front, "far.test", &["h2"]);
        // One process answers for both of the worker's containers. Once stopped, it would keep idle connections open,
        // also one that the proxy has just closed.
        wait::until("the end of idle connections", wait::LONG, || {
            let line = "ss -Htn state established state close-wait sport = :8080";
            let sockets = self.worker.run(line);
            sockets.is_empty().then_some(()).ok_or(sockets)
        });
        let server = self.worker.processes(&["demo-web"])[0];
        self.worker.run(&format!("kill -STOP {server}"));
        let mut request = self
            .front
            .spawn("curl -fsS -H 'Host: far.test' http://127.0.0.1/open");
        wait::until("the request at the container", wait::LONG, || {
            let sockets = self.worker.run("ss -Htn state established sport = :8080");
            let is_waiting = sockets.lines().any(|line| !line.trim().starts_with('0'));
            is_waiting.then_some(()).ok_or(sockets)
        });
        let mut drain = self.front.spawn("muster drain node/h2 --wait");
        wait::until("the count of the open request", wait::LONG, || {
            let status = self
                .front
                .run("muster ctl get --prefix /muster/status/confd/h1/");
            let count = status.split("\"open\":{\"/services/far/").nth(1);
            let count = count.and_then(|rest| rest.split(':').nth(1)?.chars().next());
            (count == Some('1')).then_some(()).ok_or(status)
        });
        let short = self
            .front
            .try_run("muster drain node/h2 --wait --timeout 3s")
            .unwrap_err();
        assert!(short.contains("has 1 request in flight"), "{short}");
        assert_eq!(drain.exited(), None, "{}", drain.tail());
        self.worker.run(&format!("kill -CONT {server}"));
        request.wait_line("h2 answers /open", wait::LONG);
        assert!(drain.wait_exit(wait::LONG).success(), "{}", drain.tail());
        drain.wait_line("out of traffic", wait::LONG);
        assert!(!drain.tail().contains("h1/"), "{}", drain.tail());
        let response = http::get_from(self.front.front_end(), "shop.test", "/").unwrap();
        assert_eq!(response.header("x-instance"), Some("h1"));
    }
}

#[test]
fn an_own_nginx_under_up_reaches_a_worker_s_containers() {
    let reload = RELOAD.replace("SIGNAL", "HUP");
    let web = format!(
        "{{src: web.tera, dest: HOME/web.out, keys: [/services/], reach: fleet, reload_cmd: '{reload}'}}"
    );
    let mut pair = Pair::start(
        "--confdir confd",
        &[
            ("confd/conf.d/web.yaml", &web),
            ("confd/templates/web.tera", NGINX),
            (
                "confd/conf.d/list.yaml",
                "{src: list.tera, dest: HOME/list.out, keys: [/services/]}",
            ),
            ("confd/templates/list.tera", LIST),
            // A drain must not wait for a resource that does not read the instance.
            (
                "confd/conf.d/db.yaml",
                "{src: list.tera, dest: HOME/db.out, keys: [/services/db/], reach: fleet}",
            ),
        ],
    );
    pair.await_servers("web.out");
    pair.front
        .muster()
        .wait_line("add `reach: fleet`", wait::LONG);
    assert_eq!(pair.front.run("cat list.out"), ".");
    pair.assert_shown_as_written(&["web", "list"]);
    let _nginx = pair
        .front
        .spawn("nginx -e stderr -c $PWD/web.out -g 'daemon off;'");
    pair.assert_served_and_drained();
}

#[test]
fn an_own_haproxy_under_a_separate_confd_reaches_a_worker_s_containers() {
    let reload = RELOAD.replace("SIGNAL", "USR2");
    let web = format!(
        "[template]\nsrc = 'web.tmpl'\ndest = 'HOME/web.out'\nkeys = ['/services/']\nreach = 'fleet'\nreload_cmd = '{reload}'\n"
    );
    let files = [
        ("confd/conf.d/web.toml", &*web),
        ("confd/templates/web.tmpl", HAPROXY),
    ];
    let pair = Pair::start("", &files);
    let _confd = pair.front.spawn("muster confd --confdir confd");
    pair.await_servers("web.out");
    pair.assert_shown_as_written(&["web"]);
    let _haproxy = pair
        .front
        .spawn("haproxy -W -db -p $PWD/pid -f $PWD/web.out");
    pair.assert_served_and_drained();
}

#[test]
fn a_drain_waits_for_the_built_in_nginx() {
    Pair::start("--proxy nginx", &[]).assert_served_and_drained();
}

#[test]
fn a_drain_waits_for_the_built_in_haproxy() {
    Pair::start("--proxy haproxy", &[]).assert_served_and_drained();
}
