//! The listeners of resources with `reach: fleet`. `containers.rs` sends requests through them.

use std::fs;
use std::net::TcpListener;

use catalog::fleet::KEY_FILE;
use catalog::record::Record;
use catalog::relay::{self, Target};
use end_to_end::{http, wait};
use serde_json::json;

use crate::fleet::Host;

#[test]
fn a_file_names_an_address_only_while_the_relay_has_it() {
    let home = tempfile::tempdir().expect("temporary folder");
    let path = |name: &str| home.path().join(name);
    let write = |name: &str, text: &str| fs::write(path(name), text).expect("write a file");
    let resource = |name: &str, reach: &str| {
        let dest = path(name).display().to_string();
        let fields =
            json!({"src": "list.tera", "dest": dest, "keys": ["/services/"], "reach": reach});
        write(&format!("conf.d/{name}.yaml"), &fields.to_string());
    };
    let await_file = |name: &str, expected: &str| {
        wait::until(&format!("{name} to be {expected}"), wait::LONG, || {
            let text = fs::read_to_string(path(name)).unwrap_or_default();
            (text == expected).then_some(()).ok_or(text)
        });
    };
    for folder in ["conf.d", "templates"] {
        fs::create_dir(path(folder)).expect("make a folder");
    }
    let template = "{% for s in services(state='all') %}{{ s.hostport if s.state == 'up' else s.state }}{% endfor %}";
    write("templates/list.tera", template);
    resource("a", "fleet");
    resource("b", "fleet");
    let confdir = format!("--confdir={}", home.path().display());
    let (mut h1, mut h2) = (
        Host::new("h1").with(&["--without=registrator", &confdir]),
        Host::new("h2"),
    );
    h1.start();
    h2.join(&h1.invite(&[]));
    let folder = h1.data().join(relay::FOLDER);
    let await_tables = |count: usize| {
        wait::until(&format!("{count} tables"), wait::LONG, || {
            let files = fs::read_dir(&folder).expect("the relay's folder").flatten();
            let mut names = Vec::from_iter(files.flat_map(|file| file.file_name().into_string()));
            names.retain(|name| name.starts_with(relay::LISTENERS_PREFIX));
            (names.len() == count).then_some(()).ok_or(names.join(" "))
        });
    };

    // The second host's store stands for a service on its loopback.
    let port = h2
        .endpoint
        .rsplit(':')
        .next()
        .and_then(|port| port.parse::<u16>().ok());
    let record = json!({"version": 1, "id": "a", "instance": "a", "name": "web", "node": "h2", "address": "127.0.0.1",
        "addresses": [{"address": "127.0.0.1", "family": "ipv4"}], "port": port, "proto": "tcp", "port_name": "80",
        "weight": 100, "priority": 10, "state": "up", "tags": [], "meta": {}, "updated_at": ""}).to_string();
    let key = fs::read_to_string(h1.data().join(KEY_FILE)).expect("the host's key");
    let address =
        Target::of(&Record::from_json(record.as_bytes()).expect("a record")).loopback(&key);
    let other_program = TcpListener::bind(address).expect("a free address");
    h1.put("/services/web/a", &record);
    let process = h1.process.as_mut().expect("a running host");
    process.wait_line(
        "instance a is left out: the relay cannot listen",
        wait::LONG,
    );
    await_file("a", "down");
    drop(other_program);
    await_file("a", &address.to_string());
    wait::until("a response", wait::LONG, || http::get(address, "/version"));
    await_tables(2);

    // A new instance that does not listen yet refuses its first connection, so a proxy sends even a POST elsewhere.
    let late_port = end_to_end::port::free();
    let late = record.replace(r#""a""#, r#""b""#).replace(
        &format!(r#""port":{}"#, port.expect("a port")),
        &format!(r#""port":{late_port}"#),
    );
    let late_address =
        Target::of(&Record::from_json(late.as_bytes()).expect("a record")).loopback(&key);
    h1.put("/services/web/b", &late);
    await_file("a", &format!("{address}{late_address}"));
    wait::until("the end of its listener", wait::LONG, || {
        let listeners = transport::socket_table::tcp_listeners("self").expect("the kernel's table");
        let is_open = listeners.iter().any(|entry| entry.local == late_address);
        (!is_open).then_some(()).ok_or_else(String::new)
    });
    let started = TcpListener::bind(("127.0.0.1", late_port)).expect("a free port");
    wait::until("a connection", wait::LONG, || {
        std::net::TcpStream::connect(late_address).map_err(|error| error.to_string())
    });
    drop(started);
    h1.try_run(&["ctl", "del", "/services/web/b"])
        .expect("a deletion");

    resource("a", "host");
    await_file("a", "down");
    await_tables(1);
    h1.stop();
    fs::remove_file(path("conf.d/b.yaml")).expect("remove a file");
    h1.start();
    await_tables(0);
}
