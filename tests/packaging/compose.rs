//! The Compose files, each started for real on images made here: registered services are reached through both front ends, a new
//! version of a service takes over without a failed request, and three members survive the loss of any one.

use std::collections::BTreeSet;
use std::fs::Permissions;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::Duration;

use end_to_end::docker::Engine;
use end_to_end::etcdctl::{Etcdctl, Release};
use end_to_end::process::Process;
use end_to_end::{http, port, programs, wait, web};

use crate::packaging::project::Project;
use crate::packaging::{output_of, shipped};

/// Enough for a dozen containers on a machine that is busy.
const TIMEOUT: Duration = Duration::from_secs(180);

/// Clients of a front end, which send requests continuously.
struct Clients {
    end: Arc<AtomicBool>,
    asked: Arc<AtomicU64>,
    clients: Vec<JoinHandle<Vec<String>>>,
}

impl Clients {
    fn start(front: SocketAddr) -> Self {
        let (end, asked): (Arc<AtomicBool>, Arc<AtomicU64>) = Default::default();
        let client = |_| {
            let (end, asked) = (Arc::clone(&end), Arc::clone(&asked));
            std::thread::spawn(move || {
                let mut failed = Vec::new();
                while !end.load(Relaxed) {
                    match http::get(front, "/") {
                        Ok(answer) if answer.status == 200 => {}
                        other => failed.push(format!("{other:?}")),
                    }
                    asked.fetch_add(1, Relaxed);
                    std::thread::sleep(Duration::from_millis(2));
                }
                failed
            })
        };
        let clients = (0..2).map(client).collect();
        Self {
            end,
            asked,
            clients,
        }
    }

    /// Every request was answered, and there were some.
    fn was_served(self) {
        let asked = self.asked.load(Relaxed);
        wait::until("some more requests", TIMEOUT, || {
            match self.asked.load(Relaxed) > asked + 100 {
                true => Ok(()),
                false => Err("none yet".to_owned()),
            }
        });
        self.end.store(true, Relaxed);
        let failed: Vec<String> = self
            .clients
            .into_iter()
            .flat_map(|client| client.join().unwrap())
            .collect();
        let asked = self.asked.load(Relaxed);
        assert!(failed.is_empty(), "{} of {asked}: {failed:?}", failed.len());
    }
}

/// Waits until exactly these containers answer behind a front end.
#[track_caller]
fn answers(project: &Project, front: SocketAddr, containers: &[String]) {
    let expected: BTreeSet<String> = containers.iter().map(|id| id[..12].to_owned()).collect();
    wait::until("the containers of web to answer", TIMEOUT, || {
        web::are_behind(front, &expected).map_err(|reason| format!("{reason}\n{}", project.logs()))
    });
}

/// Reads a key at the store's IP address, from the network namespaces of the registrator and of the application.
fn assert_only_the_store_s_network_reaches_it(project: &Project) {
    let store = &project.containers("store")[0];
    let inspect = |format: &str| {
        project
            .engine
            .run(&["inspect", "--format", format, store])
            .unwrap()
    };
    let (image, address) = (
        inspect("{{.Image}}"),
        inspect("{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}"),
    );
    let read_from = |service: &str| {
        let container = &project.containers(service)[0];
        let line = format!(
            "run --rm --network container:{container} {image} ctl --endpoints {address}:2379 get /a"
        );
        project.engine.run(&line.split(' ').collect::<Vec<_>>())
    };
    read_from("registrator").unwrap();
    read_from("web").unwrap_err();
    assert_eq!(project.engine.run(&["port", store]).unwrap(), "");
}

/// Runs the README's commands that create the folder `tls`, for these addresses.
fn create_certificates(folder: &Path, addresses: &[(&str, String)]) {
    let readme = std::fs::read_to_string(shipped("README.md")).unwrap();
    let script = readme
        .split("```")
        .find_map(|block| block.strip_prefix("sh\nmkdir -m 700 tls"));
    let mut script = format!("mkdir tls{}chmod -R a+rX .", script.unwrap());
    // Connections to other loopback addresses come from this one.
    script = script.replace("subjectAltName=", "subjectAltName=IP:127.0.0.1,");
    for (number, (_, address)) in (1..).zip(addresses) {
        script = script.replace(&format!("10.0.0.{number}"), address);
    }
    output_of(
        Command::new("sh")
            .args(["-ec", &script])
            .current_dir(folder),
    );
}

/// The registrator's proxy as it is shipped, at `socket`, in front of the machine's engine.
fn proxy(socket: &Path) -> Process {
    let text = std::fs::read_to_string(shipped("compose/docker-proxy/haproxy.cfg")).unwrap();
    // Containers of any user are to reach it.
    let text = text
        .replace(
            "/run/docker-proxy/docker.sock",
            &socket.display().to_string(),
        )
        .replace("mode 600", "mode 666");
    let file = socket.with_extension("cfg");
    std::fs::write(&file, text).unwrap();
    let engine = Engine::of_machine().address().replace("unix://", "");
    let mut command = Command::new(programs::system("haproxy"));
    command
        .env("ENGINE", engine)
        .arg("-db")
        .arg("-f")
        .arg(&file);
    let proxy = Process::spawn("haproxy", &mut command);
    let through = Engine::at(format!("unix://{}", socket.display()));
    wait::until("the proxy answers", TIMEOUT, || through.run(&["ps"]));
    proxy
}

#[test]
fn a_host_with_its_front_ends_serves_through_a_rolling_update() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::set_permissions(folder.path(), Permissions::from_mode(0o755)).unwrap();
    let socket = folder.path().join("docker.sock");
    let engine = proxy(&socket);
    let (nginx, haproxy) = (port::free(), port::free());
    let fronts = [nginx, haproxy].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    let mut project = Project::new(&["docker-compose.yml", "web.yml"])
        .with("HTTP_PORT", &nginx.to_string())
        .with("HAPROXY_PORT", &haproxy.to_string())
        .with("DOCKER_FOLDER", &folder.path().display().to_string())
        .with("DOCKER_SOCKET", &socket.display().to_string())
        .with("WEB_VERSION", "1");
    // The store and a registrator with the engine's socket, as the first page has it.
    let registered = |project: &Project| {
        let first = project.containers("web");
        wait::until("web is registered", TIMEOUT, || {
            let words = ["exec", "-T", "store", "muster", "services", "web"];
            let output = project.try_compose(&words)?;
            match first.iter().all(|id| output.contains(&id[..12])) {
                true => Ok(()),
                false => Err(format!("{output}\n{}", project.logs())),
            }
        });
        first
    };
    project.compose(&["up", "-d", "--scale", "web=1"]);
    assert_eq!(registered(&project).len(), 1);
    assert_only_the_store_s_network_reaches_it(&project);
    // The engine makes its socket again.
    drop(engine);
    let _engine = proxy(&socket);
    project.compose(&["up", "-d", "--scale", "web=2"]);
    let first = registered(&project);
    assert_eq!(first.len(), 2);

    // The same with all that goes beside it, and a registrator that has the proxy's socket only.
    project.use_files(&[
        "docker-compose.yml",
        "socket-proxy.yml",
        "web.yml",
        "nginx.yml",
        "haproxy.yml",
    ]);
    project.compose(&["up", "-d", "--scale", "web=2"]);
    assert_eq!(project.containers("web"), first, "they stayed");
    for front in fronts {
        answers(&project, front, &first);
    }
    for part in ["store", "registrator", "nginx-confd"] {
        project.is_healthy(part);
    }

    let all_clients = fronts.map(Clients::start);
    project.set("WEB_VERSION", "2");
    project.compose(&["up", "-d", "--no-recreate", "--scale", "web=4"]);
    let all = project.containers("web");
    assert_eq!(all.len(), 4);
    answers(&project, fronts[0], &all);
    for id in &first {
        project.engine.run(&["stop", id]).unwrap();
    }
    let second: Vec<String> = all.into_iter().filter(|id| !first.contains(id)).collect();
    for front in fronts {
        answers(&project, front, &second);
    }
    for clients in all_clients {
        clients.was_served();
    }

    // confd exits alone, and takes over the running nginx again.
    let [confd] = &project.containers("nginx-confd")[..] else {
        panic!("one confd");
    };
    let pid = project
        .engine
        .run(&["inspect", "--format", "{{.State.Pid}}", confd])
        .unwrap();
    let killed = programs::as_root("kill").args(["-KILL", &pid]).status();
    assert!(killed.unwrap().success());
    project.engine.run(&["stop", &second[0]]).unwrap();
    for front in fronts {
        answers(&project, front, &second[1..]);
    }
}

#[test]
fn three_hosts_survive_the_loss_of_any_one() {
    // Loopback addresses represent the hosts'; each is its own for the members of this process.
    let third = std::process::id() % 250 + 1;
    let addresses = ["a", "b", "c"]
        .into_iter()
        .enumerate()
        .map(|(at, node)| (node, format!("127.77.{third}.{}", at + 1)));
    let addresses: Vec<(&str, String)> = addresses.collect();
    let (client, peer, registrator) = (port::free(), port::free(), port::free());
    let list = |form: &dyn Fn(&(&str, String)) -> String| {
        let all: Vec<String> = addresses.iter().map(form).collect();
        all.join(",")
    };
    let cluster = list(&|(node, address)| format!("{node}=https://{address}:{peer}"));
    let endpoints = list(&|(_, address)| format!("https://{address}:{client}"));
    let (folder, metrics) = (tempfile::tempdir().unwrap(), port::free());
    create_certificates(folder.path(), &addresses);
    let tls = folder.path().join("tls").display().to_string();
    let hosts: Vec<Project> = addresses
        .iter()
        .map(|(node, address)| {
            Project::new(&["host.yml"])
                .with("NODE", node)
                .with("ADDRESS", address)
                .with("CLUSTER", &cluster)
                .with("ENDPOINTS", &endpoints)
                .with("CLIENT_PORT", &client.to_string())
                .with("METRICS_PORT", &metrics.to_string())
                .with("TLS_FOLDER", &tls)
                .with("PEER_PORT", &peer.to_string())
                .with("REGISTRATOR_PORT", &registrator.to_string())
        })
        .collect();
    for host in &hosts {
        host.compose(&["up", "-d"]);
    }
    for host in &hosts {
        host.is_healthy("store");
        host.is_healthy("registrator");
    }
    let ctl = |host: usize, line: &str| {
        let endpoint = format!("https://{}:{client}", addresses[host].1);
        let line = format!("--cacert={tls}/ca.pem {line}");
        Etcdctl::new(Release::V3_5, &endpoint).try_run(&line.split(' ').collect::<Vec<_>>())
    };
    let at = |host: usize, line: &str| {
        ctl(
            host,
            &format!("--cert={tls}/store.pem --key={tls}/store-key.pem {line}"),
        )
    };
    hosts[0].compose(&["exec", "-T", "store", "muster", "ctl", "put", "/a", "first"]);
    at(0, "get /a").unwrap();
    ctl(0, "get /a").unwrap_err();
    for (lost, host) in hosts.iter().enumerate() {
        let [member] = &host.containers("store")[..] else {
            panic!("one store");
        };
        host.engine.run(&["kill", member]).unwrap();
        let (one, other) = ((lost + 1) % 3, (lost + 2) % 3);
        let value = format!("without-{lost}");
        wait::until("the other members to keep serving", TIMEOUT, || {
            at(one, &format!("put /a {value}"))
        });
        let output = wait::until("the other members to keep serving", TIMEOUT, || {
            at(other, "get /a --print-value-only")
        });
        assert_eq!(output, format!("{value}\n"));
        host.compose(&["up", "-d"]);
        wait::until("it is back with all there is", TIMEOUT, || {
            let output = at(lost, "get /a --print-value-only")?;
            match output == format!("{value}\n") {
                true => Ok(()),
                false => Err(output),
            }
        });
    }
}

/// Docker's own client through the proxy of the registrator: it may look, and nothing else.
#[test]
fn the_socket_proxy_allows_only_read_requests() {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("docker.sock");
    let _proxy = proxy(&socket);
    let through = Engine::at(format!("unix://{}", socket.display()));
    through.run(&["info"]).unwrap();
    for refused in [
        &["images"][..],
        &["rm", "--force", "nobody"],
        &["stop", "nobody"],
        &["kill", "nobody"],
        &["commit", "nobody"],
        &["volume", "create"],
        &["run", "--rm", "nobody"],
    ] {
        let error = through.run(refused).unwrap_err();
        assert!(error.contains("403"), "{refused:?}: {error}");
    }
}

#[test]
fn a_typo_in_the_template_does_not_keep_a_stopped_proxy_from_starting() {
    let (fronts, templates) = ([port::free(), port::free()], tempfile::tempdir().unwrap());
    let folder = templates.path().display().to_string();
    let mut copy = Command::new("cp");
    output_of(
        copy.arg("-r")
            .args(["nginx", "haproxy"].map(|name| shipped(&format!("../templates/{name}"))))
            .arg(&folder),
    );
    let mounts = |proxy: &str| {
        format!("{proxy}-confd: {{volumes: ['{folder}/{proxy}:/etc/confd/templates:ro']}}")
    };
    let own = templates.path().join("own.yml");
    std::fs::write(
        &own,
        format!("services: {{{}, {}}}", mounts("nginx"), mounts("haproxy")),
    )
    .unwrap();
    let own: &'static str = own.display().to_string().leak();
    let project = Project::new(&[
        "docker-compose.yml",
        "web.yml",
        "nginx.yml",
        "haproxy.yml",
        own,
    ])
    .with("HTTP_PORT", &fronts[0].to_string())
    .with("HAPROXY_PORT", &fronts[1].to_string());
    project.compose(&["up", "-d"]);
    let web = project.containers("web");
    for (front, proxy, file) in [
        (fronts[0], "nginx", "nginx.conf.tera"),
        (fronts[1], "haproxy", "haproxy.cfg.tera"),
    ] {
        let front = SocketAddr::from(([127, 0, 0, 1], front));
        answers(&project, front, &web);
        let id = &project.containers(proxy)[0];
        project.engine.run(&["stop", id]).unwrap();
        let template = templates.path().join(proxy).join(file);
        std::fs::write(
            &template,
            (std::fs::read_to_string(&template).unwrap())
                .replace("{% block end %}", "{% block end %}mistake;\n"),
        )
        .unwrap();
        wait::until("confd to find the typo", TIMEOUT, || {
            let log = project.compose(&["logs", &format!("{proxy}-confd")]);
            log.contains("check_cmd failed").then_some(()).ok_or(log)
        });
        project.engine.run(&["start", id]).unwrap();
        answers(&project, front, &web);
    }
}
