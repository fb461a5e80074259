//! A registrator whose engine runs on another host.

use std::io::copy;
use std::net::{Shutdown, TcpListener};
use std::os::unix::net::UnixStream;
use std::thread;

use end_to_end::fake_engine::{self, FakeEngine};
use end_to_end::net::Net;
use serde_json::json;

use super::hosts_in;
use crate::grants::containers::await_text;

/// Offers the engine on a TCP port, until the test's process ends.
fn forward(listener: TcpListener, engine: &FakeEngine) {
    let socket = engine.address().replace("unix://", "");
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let server = UnixStream::connect(&socket).unwrap();
            let (mut from, mut to) = (client.try_clone().unwrap(), server.try_clone().unwrap());
            thread::spawn(move || copy(&mut from, &mut to).and(to.shutdown(Shutdown::Both)));
            thread::spawn(move || {
                copy(&mut &server, &mut &client).and(client.shutdown(Shutdown::Both))
            });
        }
    });
}

#[test]
fn the_published_ports_of_a_remote_engine_are_registered_at_its_address() {
    let net = Net::new(1);
    let [host] = hosts_in(&net);
    let engine = FakeEngine::start();
    let id = "a".repeat(64);
    let mut web = fake_engine::container(&id, "web", "172.17.0.2", None);
    web["NetworkSettings"]["Ports"]["80/tcp"] = json!([{"HostIp": "0.0.0.0", "HostPort": "8000"}]);
    engine.put(web);
    let listener = TcpListener::bind((net.outside(), 0)).unwrap();
    let remote = listener.local_addr().unwrap();
    forward(listener, &engine);

    let _store = host.spawn("muster store");
    for (flags, expected) in [
        ("--node a", remote.ip().to_string()),
        ("--node b --ip 192.0.2.7", "192.0.2.7".to_owned()),
    ] {
        let flags = format!("--docker-host tcp://{remote} {flags}");
        let _agent = host.spawn(&format!("muster registrator {flags}"));
        let address = format!("{expected}:8000");
        await_text(&host, "muster services web", &address);
        await_text(
            &host,
            &format!("muster registrator explain {id} {flags}"),
            &address,
        );
    }
}
