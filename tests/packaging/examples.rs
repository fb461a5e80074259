//! The proxies of the manual, of `confd init` and of `deploy/` go through the same events together, beside a second service.
//! The store and the registrator are those of `deploy/compose`, on an engine of the test's own.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use end_to_end::host::Host;
use end_to_end::net::Net;
use end_to_end::own_engine::OwnEngine;
use end_to_end::process::{Process, Signal};
use end_to_end::{http, programs, wait};
use serde_json::{Value, json};

use crate::packaging::machine::System;
use crate::packaging::{MUSTER, images, output_of, shipped};

/// The ports of `nginx.yml` and `haproxy.yml`.
const COMPOSE_PROXIES: [(&str, u16); 2] = [("nginx.yml", 80), ("haproxy.yml", 8081)];

/// A route and a second network for `web`, and a second service whose containers can get the addresses of `web`.
const SERVICES: &str = "
services:
  web:
    labels: {muster.route: web.example}
    networks: [default, backend]
  shop:
    image: muster-demo-web
    labels: {muster.name: shop}
    environment: [INSTANCE=shop, DRAIN_MS=0]
    restart: unless-stopped
networks:
  backend:
";

/// Keeps nginx away from the folders and logs of the machine's own.
const NGINX_HTTP: &str = "http {\naccess_log off; client_body_temp_path t1; proxy_temp_path t2; fastcgi_temp_path t3; \
                          uwsgi_temp_path t4; scgi_temp_path t5;\n";

struct Site {
    /// The confds of the proxies that run on the host.
    agents: Vec<Process>,
    /// The name and port of each proxy.
    proxies: Vec<(String, u16)>,
    engine: OwnEngine,
    host: Host,
    _net: Net,
}

fn source(path: &str) -> String {
    std::fs::read_to_string(programs::source().join(path)).unwrap()
}

/// The code block of a guide that contains `part`.
fn block(guide: &str, part: &str) -> String {
    let page = source(&format!("docs/guides/{guide}"));
    let mut blocks = page.split("```").skip(1).step_by(2);
    let found = blocks.find(|block| block.contains(part)).unwrap();
    let lines = found.lines().skip(1);
    let lines = lines.filter(|line| !line.starts_with("cat >") && *line != "END");
    lines.flat_map(|line| [line, "\n"]).collect()
}

/// The name and text of each template that runs on the host. A name begins with the proxy's, and each listens on port 8080.
fn templates() -> Vec<(String, String)> {
    let nginx = |site: String| format!("pid pid;\nevents {{}}\n{NGINX_HTTP}{site}}}\n");
    let mut all = Vec::new();
    for kind in ["services.tera", "routes.tera", "keys.tmpl"] {
        let text = |proxy: &str| {
            if kind == "services.tera" {
                block("own-proxy.md", &format!("# templates/{proxy}-{kind}"))
            } else {
                source(&format!("deploy/own-proxy/{proxy}-{kind}"))
            }
        };
        all.push((format!("nginx-{kind}"), nginx(text("nginx"))));
        all.push((format!("haproxy-{kind}"), text("haproxy")));
    }
    let blog = |part| block("templates.md", part).replace("blog", "web");
    let server = blog("listen 80;").replace("listen 80;", "listen 8080;");
    let site = server + &blog("templates/blog.tera");
    all.push(("nginx-existing.tera".to_owned(), nginx(site)));
    let head = "defaults\n mode http\n timeout client 1m\n timeout server 1m\nfrontend front\n bind :8080\n default_backend web\n";
    let haproxy = head.to_owned() + &blog("backend blog");
    all.push(("haproxy-existing.tera".to_owned(), haproxy));

    let minimal = source("templates/nginx-minimal/nginx-minimal.conf.tera");
    let minimal = minimal.replace("\nhttp {", &format!("\n{NGINX_HTTP}"));
    all.push(("nginx-minimal.tera".to_owned(), minimal));
    let minimal = source("templates/haproxy-minimal/haproxy-minimal.cfg.tera");
    all.push(("haproxy-minimal.tera".to_owned(), minimal));
    let manifest = source("deploy/kubernetes/sidecar.yaml");
    let config_map: Value = serde_yaml::from_str(manifest.split("\n---").next().unwrap()).unwrap();
    let pod = config_map["data"]["nginx.conf.tera"].as_str().unwrap();
    let pod = pod.replace("/config/", "").replace("/tmp/", "");
    all.push(("nginx-kubernetes.tera".to_owned(), pod));
    all
}

impl Site {
    /// Starts the Compose files with two instances of `web`, and these further flags for the registrator.
    fn start(flags: &str) -> Self {
        let net = Net::new(1);
        let mut host = Host::new(&net, 0, Path::new(MUSTER));
        let engine = OwnEngine::start_on(&mut host);
        let docker = engine.engine();
        let mut script = Command::new(shipped("../dev/scripts/image.sh"));
        script.args(["--binary", MUSTER, "--tag", "muster:latest"]);
        output_of(script.env("DOCKER_HOST", docker.address()));
        images::of_program(&docker, "nginx", "nginx:stable");
        images::of_program(&docker, "haproxy", "haproxy:lts");
        images::of_muster_on(&docker, "nginx:stable", "muster:nginx");
        docker.build_web_image().unwrap();
        let main = source("deploy/compose/docker-compose.yml");
        let main = main.replace("- --internal\n", &format!("- --internal\n      {flags}\n"));
        // The examples that run on the host need a port.
        let main = main.replace("    internal: true\n", "").replace(
            "    networks: [store]\n",
            "    networks: [store]\n    ports: ['127.0.0.1:2379:2379']\n",
        );
        std::fs::write(host.folder().join("main.yml"), main).unwrap();
        std::fs::write(host.folder().join("services.yml"), SERVICES).unwrap();
        let site = Self {
            agents: Vec::new(),
            proxies: COMPOSE_PROXIES
                .map(|(name, port)| (name.to_owned(), port))
                .into(),
            engine,
            host,
            _net: net,
        };
        site.compose("up -d --scale web=2 --scale shop=3");
        site
    }

    fn compose(&self, words: &str) -> String {
        let (socket, folder) = (self.engine.socket(), self.host.folder());
        let mut compose = Command::new(programs::system("docker-compose"));
        compose
            .current_dir(shipped("compose"))
            .env("DOCKER_HOST", self.engine.engine().address())
            .env("DOCKER_GID", socket.metadata().unwrap().gid().to_string())
            .env("DOCKER_SOCKET", &socket)
            .env("DOCKER_FOLDER", socket.parent().unwrap())
            .env("WEB_IMAGE", "muster-demo-web")
            .args(["--project-directory", ".", "-f"])
            .arg(folder.join("main.yml"))
            .args("-f web.yml -f nginx.yml -f haproxy.yml -f".split(' '))
            .arg(folder.join("services.yml"))
            .args(words.split(' '));
        output_of(&mut compose)
    }

    #[track_caller]
    fn docker(&self, words: &str) -> String {
        let words: Vec<&str> = words.split(' ').collect();
        self.engine.engine().run(&words).unwrap()
    }

    /// The short ids of a service's running containers.
    fn containers(&self, service: &str) -> BTreeSet<String> {
        let filter = format!("label=com.docker.compose.service={service}");
        let ids = self.docker(&format!("ps --quiet --filter {filter}"));
        ids.lines().map(str::to_owned).collect()
    }

    fn container(&self, service: &str) -> String {
        self.containers(service).pop_first().unwrap()
    }

    /// Starts a container of `web` with further options, and returns its short id.
    fn instance(&self, options: &str) -> String {
        let labels = "--label muster.name=web --label muster.route=web.example";
        let words =
            format!("run --detach --network compose_default {labels} {options} muster-demo-web");
        self.docker(&words)[..12].to_owned()
    }

    /// Runs each template, and those of `confd init`, under a confd on the host.
    fn start_examples(&mut self) {
        let init = ["nginx-init", "haproxy-init"].map(|name| (name.to_owned(), String::new()));
        for (port, (name, text)) in (9000..).zip(templates().into_iter().chain(init)) {
            let (proxy, folder) = (
                name.split('-').next().unwrap(),
                self.host.folder().join(&name),
            );
            let (listen, resource) = (format!("0.0.0.0:{port}"), format!("conf.d/{proxy}.yaml"));
            let is_nginx = proxy == "nginx";
            let file = if is_nginx {
                "nginx.conf"
            } else {
                "haproxy.cfg"
            };
            let dest = folder.join("out").join(file);
            let mut init = Command::new(MUSTER);
            output_of(
                init.args(["confd", "init", proxy, "--confdir"])
                    .arg(&folder),
            );
            let resource = folder.join(resource);
            let settings = if text.is_empty() {
                let settings = std::fs::read_to_string(&resource).unwrap();
                settings.replace("127.0.0.1:8080", &listen)
            } else {
                let text = text.replace("8080", &port.to_string());
                std::fs::write(folder.join("templates").join(&name), text).unwrap();
                let vars = json!({"listen": listen, "pid": "pid", "user": ""});
                json!({"src": name, "dest": dest, "keys": ["/services/"], "vars": vars}).to_string()
            };
            std::fs::write(resource, settings).unwrap();
            let dest = dest.display();
            let program = if is_nginx {
                format!("nginx -g 'daemon off;' -e stderr -p {name}/out -c {dest}")
            } else {
                format!("haproxy -W -db -n 100 -f {dest}")
            };
            let line = format!(
                "muster confd --confdir {name} --state-dir {name}/state --exec \"{program}\""
            );
            self.agents.push(self.host.spawn(&line));
            self.proxies.push((name, port));
        }
    }

    /// Adds the proxy that replaces consul-template in `from-confd.md`.
    fn start_migrated_proxy(&mut self) {
        const PORT: u16 = 8082;
        let (docker, folder) = (self.engine.engine(), self.host.folder());
        images::of_muster_on(&docker, &System::import(&docker).tag, "muster:nginx");
        let page = |part| block("../migrate/from-confd.md", part);
        let files = page("web.ctmpl");
        let upstream =
            &files[files.find("upstream web").unwrap()..files.find("muster confd lint").unwrap()];
        let server = "server { listen 8080; proxy_connect_timeout 1s; location / { proxy_pass http://web; } }";
        let resource = "{src: web.ctmpl, dest: /etc/nginx/conf.d/default.conf, engine: consul-template, keys: [/services/, /nginx/]}";
        // The base image has nginx without its files.
        let http = NGINX_HTTP.replace("path t", "path /t");
        let main =
            format!("user root; pid /pid; events {{}}\n{http}include /etc/nginx/conf.d/*.conf; }}");
        for (name, text) in [
            ("nginx.conf", &*main),
            ("templates/web.ctmpl", &*format!("{upstream}{server}")),
            ("conf.d/web.yaml", resource),
        ] {
            std::fs::create_dir_all(folder.join(name).parent().unwrap()).unwrap();
            std::fs::write(folder.join(name), text).unwrap();
        }
        let project = page("image: muster:nginx")
            .replace(
                "[./templates",
                "[./nginx.conf:/etc/nginx/nginx.conf, ./templates",
            )
            .replace("./", &format!("{}/", folder.display()));
        let project: Value =
            serde_yaml::from_str(&project.replace("80:80", &format!("{PORT}:8080"))).unwrap();
        assert_eq!(project["services"]["registrator"]["pid"], "host");
        let mut services: Value = serde_yaml::from_str(SERVICES).unwrap();
        services["services"]["proxy"] = project["services"]["proxy"].clone();
        std::fs::write(folder.join("services.yml"), services.to_string()).unwrap();
        self.compose("up -d --no-deps proxy");
        self.proxies.push(("from-confd.md".to_owned(), PORT));
    }

    /// The instance that answers at a proxy's port, or the reason why none does.
    fn ask(&self, port: u16) -> Result<String, String> {
        let proxy = SocketAddr::from((self.host.address, port));
        let response = http::get_from(proxy, "web.example", "/")?;
        match (response.status, response.header("x-instance")) {
            (200, Some(instance)) => Ok(instance.to_owned()),
            (status, _) => Err(format!("status {status}")),
        }
    }

    /// Waits until exactly these instances answer at each proxy. With `is_strict`, no request may fail meanwhile, or reach
    /// the other service.
    #[track_caller]
    fn serves(&self, event: &str, instances: &BTreeSet<String>, is_strict: bool) {
        for (name, port) in &self.proxies {
            wait::until(&format!("{name} after {event}"), wait::LONG, || {
                let answers = (0..4 * instances.len()).map(|_| self.ask(*port));
                let seen: Result<BTreeSet<String>, String> = answers.collect();
                let is_right = seen.as_ref().is_ok_and(|seen| !seen.contains("shop"));
                assert!(is_right || !is_strict, "{name} after {event}: {seen:?}");
                (seen.as_ref() == Ok(instances))
                    .then_some(())
                    .ok_or(format!("{seen:?} instead of {instances:?}"))
            });
        }
    }

    /// The records of `web`, by key.
    fn records(&self) -> Result<Vec<(String, Value)>, String> {
        let text = self
            .host
            .try_run("muster ctl get --prefix /services/web/")?;
        let lines: Vec<&str> = text.lines().collect();
        let record = |pair: &[&str]| (pair[0].to_owned(), pair[1].parse().unwrap());
        Ok(lines.chunks(2).map(record).collect())
    }

    /// Registers an address that drops every packet, as a dead host does until its lease expires. Returns the key.
    fn register_dead_host(&self) -> String {
        let id = self.instance("--label muster.enable=false");
        let format = "{{.State.Pid}},{{.NetworkSettings.Networks.compose_default.IPAddress}}";
        let found = self.docker(&format!("inspect --format {format} {id}"));
        let (pid, address) = found.split_once(',').unwrap();
        self.host
            .run(&format!("nsenter -t {pid} -n iptables -A INPUT -j DROP"));
        let (key, record) = self.records().unwrap().remove(0);
        let other_id = &record["container"]["id"].as_str().unwrap()[..12];
        let other_address = format!("\"{}\"", record["address"].as_str().unwrap());
        let mut record: Value = (record.to_string().replace(other_id, &id))
            .replace(&other_address, &format!("\"{address}\""))
            .parse()
            .unwrap();
        (record["id"], record["instance"]) = (json!("dead"), json!("dead"));
        let key = format!("{}/dead", key.rsplit_once('/').unwrap().0);
        self.host.run(&format!("muster ctl put {key} '{record}'"));
        key
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        for agent in &mut self.agents {
            agent.signal(Signal::TERM);
        }
        // The engine would wait for each container to stop.
        let docker = self.engine.engine();
        let ids = docker.run(&["ps", "--all", "--quiet"]).unwrap_or_default();
        let words: Vec<&str> = ["rm", "--force"].into_iter().chain(ids.lines()).collect();
        let _ = docker.run(&words);
        for agent in &mut self.agents {
            let _ = wait::try_until("confd to end", wait::LONG, || {
                agent.exited().ok_or_else(String::new)
            });
        }
    }
}

#[test]
fn every_example_serves_through_a_stop_a_slow_start_a_dead_host_and_an_engine_restart() {
    // A registrator that waited for its predecessor's lease would outlast every wait below.
    let mut site = Site::start("- --ttl=20m");
    site.start_examples();
    let mut web = site.containers("web");
    site.serves("the start", &web, false);

    // In each event, the bad instance is still registered. A good one that starts after it shows that a proxy has the new file.
    let slow = site.instance("--env START_MS=3600000");
    let second = site.instance("--env DRAIN_MS=0");
    web.insert(second.clone());
    site.serves("a slow start", &web, true);
    site.docker(&format!("rm --force {slow}"));

    let dead = site.register_dead_host();
    let third = site.instance("--env DRAIN_MS=0");
    web.insert(third.clone());
    site.serves("the death of a host", &web, true);
    site.host.run(&format!("muster ctl del {dead}"));

    let (registrator, store) = (site.container("registrator"), site.container("store"));
    site.engine.engine().pause(&registrator);
    site.docker(&format!("stop {third}"));
    web.remove(&third);
    site.serves("a stop", &web, true);
    site.docker(&format!("unpause {registrator}"));

    // Without the store, the registrator cannot say that it has left. `second` has no restart policy, so its record must go.
    site.docker(&format!("stop {store}"));
    site.engine.stop();
    site.engine.restart();
    site.docker(&format!("start {store}"));
    web.remove(&second);
    let has_records = |count: usize| {
        wait::until("the registrator to correct the records", wait::LONG, || {
            let records = site.records()?;
            (records.len() == count)
                .then_some(())
                .ok_or(format!("{records:?}"))
        });
    };
    has_records(web.len());
    site.serves("a restart of the engine", &web, false);

    // A new container in place of the registrator's.
    site.docker(&format!("rm --force {registrator}"));
    site.instance("--env DRAIN_MS=0");
    site.compose("up -d --no-deps registrator");
    has_records(web.len() + 1);
}

/// Counts the wrong answers of each proxy of the Compose files, and of the migration page's, after each restart.
/// `docs/reference/benchmarks.md` has a result.
#[test]
fn twenty_engine_restarts_give_no_answer_of_the_wrong_service() {
    /// Requests go on for this long after the right instances have answered.
    const AFTERWARDS: Duration = Duration::from_secs(3);
    let mut site = Site::start("");
    site.start_migrated_proxy();
    let web = site.containers("web");
    site.serves("the start", &web, false);
    let (proxies, wrong_in_all) = (site.proxies.clone(), AtomicUsize::new(0));
    for round in 1..=20 {
        site.engine.stop();
        let address = site.host.address;
        let observe = |(name, port): (String, u16)| {
            let (began, mut first, mut right) = (Instant::now(), None, None::<Instant>);
            let (mut wrong, mut seen) = (Vec::new(), BTreeSet::new());
            while right.is_none_or(|right| right.elapsed() < AFTERWARDS) {
                assert!(began.elapsed() < wait::LONG, "{name}: only {seen:?}");
                std::thread::sleep(Duration::from_millis(20));
                let Ok(response) = http::get((address, port).into(), "/") else {
                    continue;
                };
                let first = *first.get_or_insert_with(Instant::now);
                match response.header("x-instance") {
                    Some("shop") => wrong.push(first.elapsed()),
                    Some(instance) => drop(seen.insert(instance.to_owned())),
                    None => {}
                }
                right = right.or((seen == web).then(Instant::now));
            }
            let (count, last) = (wrong.len(), wrong.last());
            wrong_in_all.fetch_add(count, Ordering::Relaxed);
            let right = right.zip(first).map(|(right, first)| right - first);
            println!(
                "restart {round}, {name}: {count} wrong answers, the last {last:.2?} after its first response; all right after {right:.2?}"
            );
        };
        std::thread::scope(|scope| {
            for proxy in proxies.clone() {
                scope.spawn(move || observe(proxy));
            }
            site.engine.restart();
        });
        site.serves("a restart of the engine", &web, true);
    }
    assert_eq!(wrong_in_all.into_inner(), 0);
}

/// Docker would give a public IPv6 client its gateway's private address.
#[test]
fn the_proxies_of_the_examples_are_published_on_ipv4_only() {
    for file in [
        "deploy/compose/nginx.yml",
        "deploy/compose/haproxy.yml",
        "docs/guides/own-proxy.md",
        "docs/guides/template-recipes.md",
        "docs/migrate/from-confd.md",
    ] {
        let text = std::fs::read_to_string(programs::source().join(file)).unwrap();
        let lines = text
            .lines()
            .filter(|line| !line.trim_start().starts_with('#'));
        let words: Vec<&str> = lines
            .flat_map(str::split_whitespace)
            .filter(|word| *word != "-")
            .collect();
        let settings = words
            .windows(2)
            .filter(|pair| matches!(pair[0], "--publish" | "ports:"));
        let ports: Vec<&str> = settings.map(|pair| pair[1]).collect();
        assert!(
            !ports.is_empty() && ports.iter().all(|port| port.contains("0.0.0.0:")),
            "{file}: {ports:?}"
        );
    }
}
