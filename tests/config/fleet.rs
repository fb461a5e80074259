//! `muster config` in a fleet: copies of a routed program restart behind real nginx, while clients send requests.

use std::fs;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use end_to_end::host::Host;
use end_to_end::net::Net;
use end_to_end::{http, wait};

use crate::hosts::projects::Projects;
use crate::hosts::{await_instances, hosts_in};

/// Needs half a second to start and a tenth for a request, and drops its requests when it is stopped. With `silent`, its port
/// first answers nothing, as in a network that is still coming up.
const PROGRAM: &str = r#"
import http.server, socket, sys, time
workers = int(open("/config/workers").read())
if "silent" in sys.argv:
    with socket.create_server(("", 8080), backlog=0), socket.socket() as filler:
        filler.setblocking(False)
        filler.connect_ex(("127.0.0.1", 8080))
        time.sleep(3)
time.sleep(0.5)
class Page(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        time.sleep(0.1)
        self.send_response(200 if workers else 500)
        self.send_header("X-Instance", f"{sys.argv[1]}-{workers}")
        self.send_header("Content-Length", "0")
        self.end_headers()
    do_POST = do_GET
    def finish(self):
        if not self.raw_requestline:
            print("no request", flush=True)
        super().finish()
# The default of 5 overflows when a loaded machine starves the program.
http.server.ThreadingHTTPServer.request_queue_size = 128
http.server.ThreadingHTTPServer(("", 8080), Page).serve_forever()
"#;
const LABELS: &str = "[muster.name=shop, muster.route=shop.test, shop=1]";
const POST: &str =
    "POST / HTTP/1.1\r\nHost: shop.test\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";

/// Writes the program and confd's folder, and returns that.
fn confdir(host: &Host, resource: &str) -> String {
    let folder = host.folder().join("shop");
    for (name, text) in [
        ("program.py", PROGRAM),
        ("templates/workers.tera", "{{ getv(key='/shop/workers') }}"),
        (
            "conf.d/workers.yaml",
            &format!(
                "src: workers.tera\nkeys: [/shop/]\ncheck_cmd: \"! grep bad {{{{src}}}}\"\n{resource}"
            ),
        ),
    ] {
        fs::create_dir_all(folder.join(name).parent().unwrap()).unwrap();
        fs::write(folder.join(name), text).unwrap();
    }
    folder.display().to_string()
}

/// Runs a command under POSTs, which no proxy repeats, until all copies run with `workers`. Returns its result and the number of failures.
fn under_requests(hosts: &[Host], line: &str, workers: u32) -> (Result<String, String>, usize) {
    let start = Instant::now();
    let clients = Vec::from_iter(hosts.iter().chain(hosts).map(|host| {
        let ((running, ended), front_end) = (mpsc::channel::<()>(), host.front_end());
        let client = std::thread::spawn(move || {
            let mut results = Vec::new();
            while ended.recv_timeout(Duration::from_millis(25)) == Err(RecvTimeoutError::Timeout) {
                let sent = start.elapsed();
                let status = http::request(front_end, POST).map(|response| response.status);
                let is_good = matches!(status, Ok(200));
                if !is_good {
                    println!(
                        "{sent:.2?} to {:.2?}, {front_end}: {status:?}",
                        start.elapsed()
                    );
                }
                results.push(is_good);
            }
            results
        });
        (running, client)
    }));
    let result = hosts[0].try_run(line);
    println!("{}", result.as_ref().unwrap_or_else(|text| text));
    await_copies(hosts, workers);
    let results = Vec::from_iter(
        clients
            .into_iter()
            .map(|(_, client)| client)
            .flat_map(|client| client.join().unwrap()),
    );
    let failed = results.iter().filter(|is_good| !**is_good).count();
    println!("{line}: {failed} of {} requests failed", results.len());
    (result, failed)
}

fn await_copies(hosts: &[Host], workers: u32) {
    let names = Vec::from_iter(hosts.iter().map(|host| format!("{}-{workers}", host.name)));
    for host in hosts {
        await_instances(
            host,
            "shop.test",
            &Vec::from_iter(names.iter().map(String::as_str)),
        );
    }
}

fn start_fleet(hosts: &mut [Host], flags: impl Fn(&Host) -> String) {
    let mut join = String::new();
    for host in hosts.iter_mut() {
        host.start(&format!("muster up --proxy nginx {} {join}", flags(host)));
        host.muster().wait_line("muster is up", wait::LONG);
        join = format!("--join {}", host.run("muster invite --quiet"));
    }
    hosts[0].run("muster ctl put /shop/workers 4");
}

fn try_values(hosts: &[Host]) {
    await_copies(hosts, 4);
    let probes = || {
        let log = hosts[0].run("docker logs shop-app");
        log.matches("no request").count() as u64
    };
    let (before, start) = (probes(), Instant::now());
    let (result, failed) = under_requests(hosts, "muster config set /shop/workers=8 --watch 1s", 8);
    // More of them would fill the listen queue of a busy program.
    let (count, seconds) = (probes() - before, start.elapsed().as_secs());
    assert!(count <= 2 * seconds, "{count} probes in {seconds} s");
    assert_eq!(
        (result.unwrap().matches("applied").count(), failed),
        (hosts.len(), 0)
    );
    for (value, error) in [("bad", "check_cmd"), ("ten", "has exited")] {
        let (result, failed) = under_requests(
            hosts,
            &format!("muster config set /shop/workers={value}"),
            8,
        );
        assert_eq!((result.unwrap_err().contains(error), failed), (true, 0));
    }
}

#[test]
fn three_copies_with_a_grant_lose_no_request_to_a_good_a_rejected_or_a_fatal_value() {
    let net = Net::new(3);
    let mut hosts = hosts_in::<3>(&net);
    let projects = hosts.each_mut().map(Projects::start_on);
    start_fleet(&mut hosts, |_| String::new());
    hosts[0].run("muster grant add shop --read /shop/");
    for (host, projects) in hosts.iter().zip(&projects) {
        let (name, folder) = (&host.name, confdir(host, "dest: /config/workers"));
        let file = format!(
            "services: {{app: {{image: python, command: [muster, confd, --exec, 'python3 /etc/confd/program.py {name}'], expose: [8080], \
             labels: {LABELS}, tmpfs: [/config], volumes: ['/var/lib/muster/grants/shop:/muster:ro', '{folder}:/etc/confd:ro']}}}}"
        );
        projects.up(host, "shop", &file);
    }
    try_values(&hosts);
    // The program runs with this value, and has no verification.
    let (result, _) = under_requests(&hosts, "muster config set /shop/workers=0", 8);
    let text = result.unwrap_err();
    assert!(
        text.contains("requests with 5xx") && !text.contains("applied"),
        "{text}"
    );
    // The copies that still have that value fail while the first one is watched.
    let repair = "sh -c 'muster config set /shop/workers=0 --now; sleep 4; muster config set /shop/workers=8'";
    under_requests(&hosts, repair, 8).0.unwrap();
    let plain = ["9", "bad", "ten"].map(|value| {
        under_requests(
            &hosts,
            &format!("sh -c 'muster ctl put /shop/workers {value}; sleep 2'"),
            9,
        )
        .1
    });
    assert!(plain[0] > 0, "a plain write restarts all copies together");
}

#[test]
fn containers_that_the_confd_of_up_restarts_lose_no_request() {
    let net = Net::new(2);
    let mut hosts = hosts_in::<2>(&net);
    let projects = hosts.each_mut().map(Projects::start_on);
    start_fleet(&mut hosts, |host| {
        let resource = format!(
            "dest: {}/shop/out/workers\nreload: {{driver: docker, label: shop, action: restart, socket: {}}}",
            host.folder().display(),
            host.engine.trim_start_matches("unix://")
        );
        format!("--confdir {}", confdir(host, &resource))
    });
    for (host, projects) in hosts.iter().zip(&projects) {
        wait::until("the file", wait::LONG, || {
            host.try_run("cat shop/out/workers")
        });
        let (name, folder) = (&host.name, host.folder().join("shop").display().to_string());
        let file = format!(
            "services: {{app: {{image: python, command: 'python3 /shop/program.py {name} silent', expose: [8080], stop_signal: SIGKILL, \
             labels: {LABELS}, volumes: ['{folder}:/shop:ro', '{folder}/out:/config:ro']}}}}"
        );
        projects.up(host, "shop", &file);
    }
    try_values(&hosts);
}
