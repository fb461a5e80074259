//! The guide "Run on etcd": a fleet of three hosts moves to three real etcd members and back, while clients send requests.
//! A block `sh each` runs on every host, `sh h1` on the first and `sh others` on the rest. All share one working folder.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use end_to_end::fake_engine::{self, FakeEngine};
use end_to_end::host::Host;
use end_to_end::net::Net;
use end_to_end::process::{Process, Signal};
use end_to_end::{http, programs, wait};
use serde_json::json;

use super::script::{document, fences, first_missing, spaced};
use crate::grants::containers::await_text;
use crate::hosts::{await_instances, await_voters, hosts_in};
use crate::routes::started_at;

const ROUTES: [&str; 3] = ["h1.test", "h2.test", "h3.test"];
const REQUEST_PAUSE: Duration = Duration::from_millis(100);

/// A host on the mock engine. One web server answers at the addresses of all its containers, and at its own.
struct Machine {
    host: Host,
    engine: FakeEngine,
    /// The lines that set up each of its shells.
    prelude: String,
    /// Its web server and its etcd.
    processes: Vec<Process>,
}

impl Machine {
    fn new(mut host: Host, folder: &str) -> Self {
        host.run("ip link add docker0 up type bridge");
        host.run("ip address add 172.17.0.1/16 dev docker0");
        host.run("ip route add local 172.17.0.0/16 dev lo");
        let engine = FakeEngine::start();
        engine.report_name(&host.name);
        host.engine = engine.address();
        let etcd = programs::etcd_3_5("etcd").with_file_name("");
        Self {
            processes: vec![host.spawn(&format!("'{}'", programs::demo_web().display()))],
            prelude: format!("cd {folder}\nPATH={}:$PATH\n", etcd.display()),
            host,
            engine,
        }
    }

    /// Starts a container with the route `SERVICE.test` and a published port.
    fn start_container(&self, number: u8, service: &str) {
        let id = format!(
            "{number:02x}{:010x}{:052x}",
            u32::from(self.host.address),
            0
        );
        let mut container =
            fake_engine::container(&id, service, &format!("172.17.0.{number}"), None);
        container["Config"]["Labels"] =
            json!({"muster.name": service, "muster.route": format!("{service}.test")});
        // As on a real host, muster can see the container's process.
        let server = self.processes[0].pid();
        container["State"]["Pid"] = server.into();
        container["State"]["StartedAt"] = started_at(server).into();
        container["Config"]["ExposedPorts"] = json!({"8080/tcp": {}});
        let binding = json!([{"HostIp": "0.0.0.0", "HostPort": "8080"}]);
        container["NetworkSettings"]["Ports"] = json!({"8080/tcp": binding});
        self.engine.put(container);
        self.engine.emit_action("start", &id);
    }

    /// The command line that runs `commands` with this host's variables.
    fn shell(&self, commands: &str) -> String {
        let script = self.host.folder().join("block");
        std::fs::write(
            script.with_extension("new"),
            format!("{}{commands}", self.prelude),
        )
        .unwrap();
        std::fs::rename(script.with_extension("new"), &script).unwrap();
        format!("bash -e {} 2>&1", script.display())
    }

    /// Runs a block of the guide, and returns its output.
    fn run(&mut self, block: &str) -> String {
        if let Some(rest) = block.strip_prefix("systemctl stop muster\n") {
            self.host.stop(Signal::TERM);
            return self.run(rest);
        }
        if block.starts_with("muster up") {
            self.host.start(&self.shell(&format!("exec {block}")));
            return self.host.muster().wait_line("muster is up", wait::LONG);
        }
        if block.starts_with("etcd ") {
            let mut etcd = self.host.spawn(&self.shell(&format!("exec {block}")));
            etcd.wait_line("starting an etcd server", wait::LONG);
            self.processes.push(etcd);
            return String::new();
        }
        let output = self.host.run(&self.shell(block));
        for line in block.lines() {
            if line.starts_with("export ") || line.starts_with("unset ") {
                self.prelude += &format!("{line}\n");
            }
        }
        output
    }
}

/// Runs the blocks of one part of the guide. A block that is followed by its output is repeated until it prints that.
fn follow(machines: &mut [Machine], part: &str) {
    let blocks = fences(part);
    for (at, (info, _, block)) in blocks.iter().enumerate() {
        let places = match *info {
            "sh each" => 0..3,
            "sh h1" => 0..1,
            "sh others" => 1..3,
            _ => continue,
        };
        let output = blocks.get(at + 1).filter(|(info, ..)| *info == "text");
        for machine in &mut machines[places] {
            let own = format!("NAME={} IP={}", machine.host.name, machine.host.address);
            let block = block.replace("NAME=h1 IP=10.0.0.1", &own);
            let Some((_, _, expected)) = output else {
                machine.run(&block);
                continue;
            };
            let expected: Vec<String> = expected.lines().map(spaced).collect();
            wait::until(&block, wait::LONG, || {
                let printed = machine.host.try_run(&machine.shell(&block))?;
                let lines: Vec<String> = printed.lines().map(str::to_owned).collect();
                first_missing(&expected, &lines).map_or(Ok(()), |_| Err(printed))
            });
        }
    }
}

fn await_routes(machines: &[Machine]) {
    for machine in machines {
        for route in ROUTES {
            await_instances(&machine.host, route, &[&route[..2]]);
        }
    }
}

/// Follows a part of the guide while each proxy gets requests for each host's container. None may fail.
fn follow_under_load(machines: &mut [Machine], name: &str, part: &str) {
    let proxies: Vec<_> = machines
        .iter()
        .map(|machine| machine.host.front_end())
        .collect();
    let is_over = AtomicBool::new(false);
    let client = || {
        let (mut sent, mut failures) = (0, Vec::new());
        while !is_over.load(Ordering::Relaxed) {
            for (proxy, route) in proxies
                .iter()
                .flat_map(|proxy| ROUTES.map(|route| (*proxy, route)))
            {
                sent += 1;
                match http::get_from(proxy, route, "/") {
                    Ok(response) if response.header("x-instance") == Some(&route[..2]) => {}
                    other => failures.push(format!(
                        "#{sent} {route} at {proxy}: {:?}",
                        other.map(|response| response.status)
                    )),
                }
            }
            std::thread::sleep(REQUEST_PAUSE);
        }
        (sent, failures)
    };
    let (sent, failures) = std::thread::scope(|scope| {
        let client = scope.spawn(client);
        let operator = scope.spawn(|| {
            follow(machines, part);
            await_routes(machines);
        });
        let followed = operator.join();
        is_over.store(true, Ordering::Relaxed);
        followed.unwrap();
        client.join().unwrap()
    });
    println!("{name}: {sent} requests, {} failed", failures.len());
    assert!(failures.is_empty(), "{name}: {failures:#?}");
}

#[test]
fn a_fleet_moves_to_etcd_with_tls_and_users_and_back_without_a_failed_request() {
    let (net, folder) = (Net::new(3), tempfile::tempdir().unwrap());
    let shared = folder.path().display().to_string();
    let mut machines = hosts_in::<3>(&net).map(|host| Machine::new(host, &shared));
    let mut guide = document("operate/etcd.md");
    for (at, machine) in machines.iter().enumerate() {
        let name = &machine.host.name;
        guide = guide.replace(
            &format!("{}=10.0.0.{}", name.to_uppercase(), at + 1),
            &format!("{}={}", name.to_uppercase(), machine.host.address),
        );
        machine.start_container(2, name);
    }
    let mut flags = "--proxy --proxy-keep".to_owned();
    for (at, machine) in machines.iter_mut().enumerate() {
        machine.run(&format!("muster up {flags}"));
        if at == 0 {
            flags += &format!(" --join {}", machine.run("muster invite --quiet --uses 2"));
        }
    }
    await_voters(&machines[0].host);
    await_routes(&machines);
    machines[0].run("muster ctl put /app/color blue");
    let records = machines[0].run("muster ctl get --prefix /services/");
    assert_eq!(records.matches(r#""process":""#).count(), 3, "{records}");

    let (there, back) = guide.split_once("\n## Move back").unwrap();
    follow_under_load(&mut machines, "to etcd", there);

    // With authentication on, muster starts and registers. Without --ip, the other proxies cannot reach its containers.
    let mut starts = fences(there).into_iter().map(|(_, _, block)| block);
    let start = starts.find(|block| block.starts_with("muster up")).unwrap();
    let restart = format!("systemctl stop muster\n{start}");
    machines[1].run(&restart.replace(r#" --ip "$IP""#, ""));
    let doctor = machines[0].shell("muster doctor");
    await_text(
        &machines[0].host,
        &doctor,
        "h2.test may fail: h1/proxy leaves out",
    );
    machines[1].run(&restart);
    machines[1].start_container(3, "later");
    await_instances(&machines[0].host, "later.test", &["h2"]);
    await_routes(&machines);
    assert_eq!(
        machines[0].run("muster ctl get --print-value-only /app/color"),
        "blue"
    );
    machines[0].run("muster ctl put /app/color green");

    follow_under_load(&mut machines, "back", back);
    assert_eq!(
        machines[2].run("muster ctl get --print-value-only /app/color"),
        "green"
    );
}
