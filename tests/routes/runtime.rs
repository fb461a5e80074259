//! The built-in haproxy while its servers change without a reload, and with many of them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use end_to_end::haproxy::{Haproxy, server_states};
use end_to_end::process::{Process, Signal};
use end_to_end::{http, port, programs, wait};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::service::Service;
use super::{MUSTER, echo};

struct Up {
    process: Process,
    proxy: SocketAddr,
    store: SocketAddr,
    file: PathBuf,
    _data: tempfile::TempDir,
}

impl Up {
    fn start(open_files: u32) -> Self {
        let [proxy, store] = [(); 2].map(|()| SocketAddr::from(([127, 0, 0, 1], port::free())));
        let data = tempfile::tempdir().unwrap();
        let mut command = Command::new(programs::system("prlimit"));
        command.args([&format!("--nofile={open_files}"), MUSTER, "up"]);
        command.args(["--without=registrator", "--proxy=haproxy"]);
        command.arg(format!("--proxy-listen={proxy}"));
        command.arg(format!("--listen-client-urls=http://{store}"));
        let mut process = Process::spawn("muster up", command.arg("--data-dir").arg(data.path()));
        let line = process.wait_line(".cfg  ", wait::LONG);
        let file = line.split_whitespace().find(|word| word.ends_with(".cfg"));
        Self {
            file: file.unwrap().into(),
            process,
            proxy,
            store,
            _data: data,
        }
    }

    /// Writes the records by their paths below `/services/`. `None` deletes one.
    fn write(&self, records: &[(String, Option<Value>)]) {
        for records in records.chunks(100) {
            let operations = records.iter().map(|(path, record)| {
                let key = BASE64_STANDARD.encode(format!("/services/{path}"));
                match record
                    .as_ref()
                    .map(|record| BASE64_STANDARD.encode(record.to_string()))
                {
                    Some(value) => json!({"request_put": {"key": key, "value": value}}),
                    None => json!({"request_delete_range": {"key": key}}),
                }
            });
            let body = json!({"success": operations.collect::<Value>()}).to_string();
            let request = format!(
                "POST /v3/kv/txn HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
            let response = http::request(self.store, &request).unwrap();
            assert_eq!(response.status, 200, "{}", response.body);
        }
    }

    #[track_caller]
    fn serves(&self, host: &str) {
        wait::until(host, wait::LONG, || {
            let response = http::get_from(self.proxy, host, "/")?;
            (response.status == 200)
                .then_some(())
                .ok_or_else(|| self.process.tail())
        });
    }
}

impl Drop for Up {
    fn drop(&mut self) {
        self.process.signal(Signal::TERM);
        self.process.wait_exit(wait::LONG);
    }
}

/// The only instance of the service `name`, with the route `NAME.test`.
fn site(name: &str, port: u16) -> (String, Option<Value>) {
    let routes = [json!({"host": format!("{name}.test")})];
    let record = echo::record((name, "a"), port, &routes);
    (format!("{name}/a"), Some(record))
}

/// The status of a request to each host, without and with the password.
fn statuses(proxy: SocketAddr, hosts: &[String]) -> Vec<Result<(), u16>> {
    let ask = |host: &String| {
        let host = format!("Host: {host}.test");
        [&[&*host][..], &[&host, echo::LOGIN]]
            .map(|headers| echo::send(proxy, "/", headers).map(drop))
    };
    hosts.iter().flat_map(ask).collect()
}

/// Starts another haproxy on a copy of the file. Returns it with its address and its admin socket.
fn fresh_start(file: &Path, proxy: SocketAddr) -> (Haproxy, SocketAddr, PathBuf) {
    let address = SocketAddr::from(([127, 0, 0, 1], port::free()));
    let text = std::fs::read_to_string(file).unwrap();
    let text = text.replace(&proxy.to_string(), &address.to_string());
    let copy = file.with_file_name("fresh.conf");
    std::fs::write(&copy, text.replace("admin.sock", "fresh.sock")).unwrap();
    (
        Haproxy::start(&copy),
        address,
        file.with_file_name("fresh.sock"),
    )
}

#[test]
fn after_any_changes_haproxy_runs_as_after_a_fresh_start() {
    let options = BTreeMap::from([
        ("open", json!({})),
        ("password", json!({"auth": {"users": {"ann": echo::HASH}}})),
        ("listed", json!({"allow": ["10.0.0.0/8"]})),
        ("sticky", json!({"sticky": {"cookie": "id"}})),
    ]);
    let names: Vec<String> = options.keys().map(ToString::to_string).collect();
    let ports = [(); 4].map(|()| echo::service("any"));
    let fields = [
        json!({}),
        json!({}),
        json!({"state": "draining"}),
        json!({"state": "maintenance"}),
        json!({"state": "down"}),
        json!({"weight": 5}),
    ];
    let up = Up::start(4096);
    for seed in 0..6 {
        let mut random = StdRng::seed_from_u64(seed);
        for _ in 0..25 {
            let (name, instance) = (
                names.choose(&mut random).unwrap(),
                random.random_range(0..3),
            );
            // Now and then, an instance brings the options of another route.
            let kind = if random.random_ratio(1, 30) {
                names.choose(&mut random).unwrap()
            } else {
                name
            };
            let routes = [json!({"host": format!("{name}.test"), "options": options[&**kind]})];
            let port = *ports.choose(&mut random).unwrap();
            let mut record = echo::record((name, &instance.to_string()), port, &routes);
            let changed = fields.choose(&mut random).unwrap().as_object().unwrap();
            record.as_object_mut().unwrap().extend(changed.clone());
            // The first instance stays, so that most changes need no reload.
            let is_kept = instance == 0 || random.random_ratio(2, 3);
            up.write(&[(format!("{name}/{instance}"), is_kept.then_some(record))]);
            // A request gives some of the changes time to arrive one by one.
            let _ = http::get_from(up.proxy, &format!("{name}.test"), "/");
            std::thread::sleep(std::time::Duration::from_millis(random.random_range(0..60)));
        }
        let last = echo::service("last");
        up.write(&[site("last", last)]);
        wait::until("the file", wait::LONG, || {
            let text = std::fs::read_to_string(&up.file).unwrap();
            text.contains(&format!(":{last} "))
                .then_some(())
                .ok_or(text)
        });
        let (_fresh, address, socket) = fresh_start(&up.file, up.proxy);
        // From 3.1 on, the master lists a worker that still loads.
        let fresh = wait::until("the fresh haproxy", wait::LONG, || server_states(&socket));
        let expected = (fresh, statuses(address, &names));
        wait::until(&format!("the state of seed {seed}"), wait::LONG, || {
            let states = server_states(&up.file.with_file_name("admin.sock"))?;
            let found =
                (states == expected.0).then(|| (states.clone(), statuses(up.proxy, &names)));
            (found.as_ref() == Some(&expected))
                .then_some(())
                .ok_or_else(|| format!("{states:?} {found:?}, not {expected:?}"))
        });
    }
}

#[test]
fn haproxy_takes_more_instances_than_it_may_open_files() {
    let (up, port) = (Up::start(1024), echo::service("any"));
    let instance = |number: u16| {
        let routes = [json!({"host": "many.test"})];
        let record = echo::record(("many", &number.to_string()), 1 + number, &routes);
        (format!("many/{number}"), Some(record))
    };
    // The ports are only listed: an instance in maintenance is not checked, but haproxy counts its file.
    let mut records: Vec<_> = (0..1100).map(instance).collect();
    for record in records.iter_mut().flat_map(|(_, record)| record) {
        record["state"] = "maintenance".into();
    }
    up.write(&records);
    up.write(&[site("new", port)]);
    up.serves("new.test");
    assert!(
        !up.process.tail().contains("ALERT"),
        "{}",
        up.process.tail()
    );
}

#[test]
fn a_websocket_outlives_forty_new_routes_among_a_thousand() {
    let (up, service) = (Up::start(16_384), Service::start("chat"));
    let sites = (0..1000).map(|number| site(&format!("s{number}"), service.port));
    up.write(
        &sites
            .chain([site("chat", service.port)])
            .collect::<Vec<_>>(),
    );
    up.serves("chat.test");
    let socket = super::reloads::open_socket(up.proxy);
    for number in 0..40 {
        up.write(&[site(&format!("new{number}"), service.port)]);
        up.serves(&format!("new{number}.test"));
    }
    assert!(super::traffic::echoes(&socket));
}
