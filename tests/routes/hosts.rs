//! Routes across hosts: store, nginx and haproxy on one, a Docker engine on a second, a plain process on a third. Containers are
//! replaced, stopped and killed, and no request is lost. When their host disappears, only the requests on its open
//! connections wait.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use end_to_end::net::Net;
use end_to_end::own_engine::OwnEngine;
use end_to_end::process::{Process, Signal};
use end_to_end::{http, programs, wait, web};
use tokio_tungstenite::tungstenite::{self, Message};

use super::MUSTER;

const FRONT: usize = 0;
const DOCKER: usize = 1;
const PLAIN: usize = 2;
const PROXIES: [(&str, u16); 2] = [("nginx", 8001), ("haproxy", 8002)];

struct Hosts {
    processes: Vec<Process>,
    docker: OwnEngine,
    net: Net,
    folder: tempfile::TempDir,
}

impl Hosts {
    fn start() -> Self {
        let net = Net::new(3);
        let docker = OwnEngine::start_in(&net.namespace(DOCKER));
        docker.engine().build_web_image().unwrap();
        let mut hosts = Self {
            processes: Vec::new(),
            docker,
            net,
            folder: tempfile::tempdir().unwrap(),
        };
        let store = hosts.store();
        hosts.run(
            FRONT,
            &format!(
                "store --data-dir data --listen-client-urls {store} --advertise-client-urls {store}"
            ),
        );
        for (proxy, port) in PROXIES {
            let own = format!(
                "--proxy {proxy} --proxy-listen :{port} --state-dir {proxy} --status-name {proxy}"
            );
            hosts.run(FRONT, &format!("confd --endpoints {store} {own}"));
        }
        let address = hosts.net.address(DOCKER);
        hosts.run(
            DOCKER,
            &format!("registrator --endpoints {store} --ip {address} --ttl 8 --labels traefik,nginx-proxy,caddy"),
        );
        hosts
    }

    fn store(&self) -> String {
        format!("http://{}:2379", self.net.address(FRONT))
    }

    fn proxies(&self) -> [SocketAddr; 2] {
        PROXIES.map(|(_, port)| (self.net.address(FRONT), port).into())
    }

    fn muster(&self, host: usize, line: &str) -> Command {
        let mut command = self.net.command(host, Path::new("env"));
        command.arg(format!("DOCKER_HOST={}", self.docker.engine().address()));
        command
            .arg(MUSTER)
            .args(line.split(' '))
            .current_dir(self.folder.path());
        command
    }

    fn run(&mut self, host: usize, line: &str) {
        self.processes
            .push(Process::spawn(line, &mut self.muster(host, line)));
    }

    /// The output of a command that must succeed.
    #[track_caller]
    fn ask(&self, host: usize, line: &str) -> String {
        self.ask_for_status(host, line, 0)
    }

    fn ask_for_status(&self, host: usize, line: &str, status: i32) -> String {
        let output = self
            .muster(host, line)
            .args(["--endpoints", &self.store()])
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(status), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn compose(&self, line: &str) -> String {
        let file = programs::source().join("tests/routes/compose.yaml");
        self.docker
            .compose(&file, &line.split(' ').collect::<Vec<_>>())
    }

    /// Short ids of a Compose service's running containers.
    fn containers(&self, service: &str) -> Vec<String> {
        let filter = format!("label=com.docker.compose.service={service}");
        let listed = self
            .docker
            .engine()
            .run(&["ps", "--quiet", "--filter", &filter])
            .unwrap();
        listed.lines().map(str::to_owned).collect()
    }

    /// Waits until exactly these instances answer through both proxies.
    #[track_caller]
    fn serve(&self, host: &str, instances: impl IntoIterator<Item = String>) {
        let expected = BTreeSet::from_iter(instances);
        for proxy in self.proxies() {
            wait::until(
                &format!("{host} at {proxy} to be {expected:?}"),
                wait::LONG,
                || {
                    let found = web::instances_of(proxy, host, 4 * expected.len())?;
                    (found == expected)
                        .then_some(())
                        .ok_or(format!("{found:?}"))
                },
            );
        }
    }

    /// Sends a request through each proxy whose answer takes so long.
    fn slow(&self, host: &str, seconds: u32) -> [TcpStream; 2] {
        self.proxies().map(|proxy| {
            let mut stream = TcpStream::connect(proxy).unwrap();
            stream
                .set_read_timeout(Some(Duration::from_secs(120)))
                .unwrap();
            write!(
                stream,
                "GET /slow/{seconds}000 HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n"
            )
            .unwrap();
            stream
        })
    }

    /// Runs `step` while requests go through both proxies, each of which must be answered.
    fn without_loss(&self, what: &str, step: impl FnOnce()) {
        std::thread::scope(|scope| {
            let _running = self.proxies().map(|proxy| {
                let (running, ended) = mpsc::channel::<()>();
                scope.spawn(move || {
                    while ended.recv_timeout(Duration::from_millis(10))
                        == Err(RecvTimeoutError::Timeout)
                    {
                        let status = http::get_from(proxy, "shop.test", "/slow/20")
                            .map(|response| response.status);
                        assert_eq!(status, Ok(200), "{what}, through {proxy}");
                    }
                });
                running
            });
            step();
        });
    }
}

impl Drop for Hosts {
    /// A confd ends its proxy only if it is asked to stop.
    fn drop(&mut self) {
        for confd in self.processes.iter_mut().skip(1).take(PROXIES.len()) {
            confd.signal(Signal::TERM);
            let _ = wait::try_until("confd to end", wait::LONG * 2, || {
                confd.exited().ok_or_else(String::new)
            });
        }
    }
}

fn are_answered(requests: [TcpStream; 2]) {
    for mut stream in requests {
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        assert!(answer.contains(" answers /slow/"), "{stream:?}: {answer}");
    }
}

/// A WebSocket server that repeats each message.
fn echo(listener: TcpListener) {
    std::thread::spawn(move || {
        // haproxy's health checks connect without a handshake.
        let sockets = listener
            .incoming()
            .flatten()
            .filter_map(|stream| tungstenite::accept(stream).ok());
        for mut socket in sockets.take(PROXIES.len()) {
            std::thread::spawn(move || {
                while socket
                    .read()
                    .is_ok_and(|message| socket.send(message).is_ok())
                {}
            });
        }
    });
}

fn labels_of_peers_work(hosts: &Hosts) {
    hosts.serve("www.blog.test", hosts.containers("blog"));
    // The pattern gets the requests that the host's own route does not match.
    hosts.serve("api.wiki.test", hosts.containers("wiki"));
    let expected = format!("{} answers /x\n", hosts.containers("api")[0]);
    for proxy in hosts.proxies() {
        let response = wait::until(&expected, wait::LONG, || {
            let response = http::get_from(proxy, "api.wiki.test", "/v1/x")?;
            if response.body == expected {
                Ok(response)
            } else {
                Err(response.body)
            }
        });
        assert_eq!(
            response.header("content-security-policy"),
            Some("default-src 'self'; img-src *")
        );
    }
    let explained = hosts.ask(DOCKER, "explain blog.test");
    for proxy in hosts.proxies() {
        assert!(
            explained.contains(&format!("200 OK through http://{proxy}")),
            "{explained}"
        );
    }
}

fn drain_waits_for_requests_and_names_what_it_cuts(hosts: &Hosts) {
    let blog = hosts.containers("blog").remove(0);
    let wiki = hosts.containers("wiki").remove(0);
    let (finished, _cut) = (hosts.slow("blog.test", 12), hosts.slow("a.wiki.test", 60));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for (flags, status) in [("--wait --timeout 12s", 1), ("--then stop --timeout 3s", 0)] {
                let printed =
                    hosts.ask_for_status(DOCKER, &format!("drain {wiki} {flags}"), status);
                for (proxy, _) in PROXIES {
                    assert!(
                        printed.contains(&format!("{proxy}/proxy has 1 request in flight")),
                        "{printed}"
                    );
                }
            }
        });
        let printed = hosts.ask(DOCKER, &format!("drain {blog} --then stop"));
        assert!(
            printed.contains("stopped after") && !printed.contains("/proxy"),
            "{printed}"
        );
    });
    are_answered(finished);
}

#[test]
fn no_request_is_lost_between_hosts() {
    let mut hosts = Hosts::start();
    let (plain, outside) = (hosts.net.address(PLAIN), hosts.net.outside());
    let listener = TcpListener::bind((outside, 0)).unwrap();
    let services = format!(
        "services:\n- {{name: shop, address: {plain}, port: 8080, route: 'shop.test,slow.test'}}\n\
         - {{name: echo, address: {outside}, port: {}, route: echo.test}}\n",
        listener.local_addr().unwrap().port()
    );
    echo(listener.try_clone().unwrap());
    std::fs::write(hosts.folder.path().join("services.yaml"), services).unwrap();
    let mut server = hosts.net.command(PLAIN, Path::new("env"));
    let _server = Process::spawn(
        "demo-web",
        server.arg("INSTANCE=plain").arg(programs::demo_web()),
    );
    hosts.run(
        PLAIN,
        &format!(
            "registrator --endpoints {} --node plain --docker-host none --services services.yaml",
            hosts.store()
        ),
    );
    hosts.serve("slow.test", ["plain".to_owned()]);

    // These last through all reloads that follow.
    let minute = hosts.slow("slow.test", 60);
    let mut sockets = hosts.proxies().map(|proxy| {
        wait::until("a WebSocket", wait::LONG, || {
            let stream = TcpStream::connect(proxy).unwrap();
            stream.set_read_timeout(Some(wait::LONG)).unwrap();
            tungstenite::client("ws://echo.test/", stream)
                .map(|(socket, _)| socket)
                .map_err(|error| error.to_string())
        })
    });
    let mut sockets_are_open = || {
        for socket in &mut sockets {
            socket.send(Message::text("hello")).unwrap();
            assert_eq!(socket.read().unwrap(), Message::text("hello"));
        }
    };
    let shop_is_current = || {
        hosts.serve(
            "shop.test",
            hosts
                .containers("shop")
                .into_iter()
                .chain(["plain".to_owned()]),
        );
    };
    hosts.compose("up --detach");
    shop_is_current();
    labels_of_peers_work(&hosts);
    sockets_are_open();
    hosts.without_loss("a rolling update", || {
        let old = hosts.containers("shop").remove(0);
        hosts.compose("up --detach --no-recreate --scale shop=4 shop");
        shop_is_current();
        hosts.ask(DOCKER, &format!("drain {old} --then stop"));
        shop_is_current();
    });
    for verb in ["stop", "kill"] {
        hosts.without_loss(verb, || {
            hosts
                .docker
                .engine()
                .run(&[verb, &hosts.containers("shop")[0]])
                .unwrap();
            shop_is_current();
        });
        sockets_are_open();
    }
    drain_waits_for_requests_and_names_what_it_cuts(&hosts);
    hosts.net.unplug(DOCKER);
    wait::until("its instances to leave", wait::LONG, || {
        let routes = hosts.ask(FRONT, "routes");
        let is_held =
            |line: &str| line.starts_with("api.wiki.test") && line.contains("none (held)");
        routes.lines().any(is_held).then_some(()).ok_or(routes)
    });
    hosts.serve("shop.test", ["plain".to_owned()]);
    are_answered(minute);
    sockets_are_open();
}

/// Two instances of one route, on two hosts. The second value keeps them running.
fn with_two_instances() -> (Hosts, [Process; 2]) {
    let mut hosts = Hosts::start();
    let servers = [DOCKER, PLAIN].map(|host| {
        let (store, address) = (hosts.store(), hosts.net.address(host));
        hosts.run(FRONT, &format!("ctl --endpoints {store} service register shop --address {address} --port 808{host} --route shop.test"));
        let mut server = hosts.net.command(host, Path::new("env"));
        server.args([format!("INSTANCE={host}"), format!("PORT=808{host}")]);
        Process::spawn("demo-web", server.arg(programs::demo_web()))
    });
    hosts.serve("shop.test", [DOCKER, PLAIN].map(|host| host.to_string()));
    (hosts, servers)
}

/// Whether a GET is answered within this time. Any answer must be a success.
fn is_answered(proxy: SocketAddr, seconds: u64) -> bool {
    let mut stream = TcpStream::connect(proxy).unwrap();
    stream
        .set_read_timeout(Some(Duration::from_secs(seconds)))
        .unwrap();
    write!(stream, "GET / HTTP/1.1\r\nHost: shop.test\r\n\r\n").unwrap();
    let mut start = [0; 12];
    let is_answered = stream.read_exact(&mut start).is_ok();
    assert!(!is_answered || start == *b"HTTP/1.1 200", "{start:?}");
    is_answered
}

#[test]
fn only_requests_on_the_open_connections_of_a_vanished_host_wait() {
    let (hosts, _servers) = with_two_instances();
    hosts.net.unplug(PLAIN);
    std::thread::scope(|scope| {
        for proxy in hosts.proxies() {
            scope.spawn(move || {
                // The requests so far came one after the other, so each proxy has a connection or two to that host.
                let waiting = (0..12).filter(|_| !is_answered(proxy, 5)).count();
                assert!(waiting <= 2, "{waiting} requests wait at {proxy}");
            });
        }
    });
}

#[test]
fn haproxy_repeats_a_get_on_a_connection_to_a_vanished_host() {
    let (mut hosts, _servers) = with_two_instances();
    // A server that was added without a reload lacks the limit. A new route causes a reload.
    let (store, address) = (hosts.store(), hosts.net.address(PLAIN));
    hosts.run(FRONT, &format!("ctl --endpoints {store} service register other --address {address} --port 808{PLAIN} --route other.test"));
    hosts.serve("other.test", [PLAIN.to_string()]);
    hosts.serve("shop.test", [DOCKER, PLAIN].map(|host| host.to_string()));
    hosts.net.unplug(PLAIN);
    for _ in 0..4 {
        assert!(is_answered(hosts.proxies()[1], 45));
    }
}
