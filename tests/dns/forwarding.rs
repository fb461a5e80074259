//! Names outside the registry: the order of the upstream servers, and the networks that get no such names.

use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::time::Duration;

use end_to_end::own_engine::OwnEngine;
use end_to_end::process::Process;
use end_to_end::{programs, wait};

use super::{Fixture, MUSTER, build_box};

const NOERROR: u8 = 0;
const SERVFAIL: u8 = 2;
const NXDOMAIN: u8 = 3;
const REFUSED: u8 = 5;

/// A name server that runs until the tests end. It responds after `delay` with this code, or never. With `NOERROR` every
/// name has the address 192.0.2.`last`.
fn upstream(code: Option<u8>, delay: Duration, last: u8) -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
    let address = socket.local_addr().expect("its address");
    std::thread::spawn(move || {
        let mut buffer = [0; 512];
        while let Ok((_, from)) = socket.recv_from(&mut buffer) {
            let Some(code) = code else { continue };
            let name_bytes = buffer[12..]
                .iter()
                .position(|byte| *byte == 0)
                .expect("a name");
            let mut response = buffer[..12 + name_bytes + 5].to_vec();
            response[2..12].copy_from_slice(&[
                0x81,
                0x80 | code,
                0,
                1,
                0,
                u8::from(code == NOERROR),
                0,
                0,
                0,
                0,
            ]);
            if code == NOERROR {
                response.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 192, 0, 2, last]);
            }
            let socket = socket.try_clone().expect("a second handle");
            std::thread::spawn(move || {
                std::thread::sleep(delay);
                socket.send_to(&response, from)
            });
        }
    });
    address
}

#[test]
fn upstream_servers_are_asked_in_their_order() {
    let (fast, slow, late) = (
        Duration::ZERO,
        Duration::from_millis(30),
        Duration::from_secs(2),
    );
    for (first, second, expected) in [
        ((Some(NOERROR), slow), Some(NXDOMAIN), "192.0.2.1"),
        ((Some(NOERROR), slow), Some(REFUSED), "192.0.2.1"),
        ((Some(NOERROR), slow), Some(SERVFAIL), "192.0.2.1"),
        ((Some(NOERROR), slow), Some(NOERROR), "192.0.2.1"),
        ((Some(NOERROR), late), Some(NXDOMAIN), "192.0.2.1"),
        ((Some(NXDOMAIN), slow), Some(NOERROR), "NXDOMAIN"),
        ((Some(REFUSED), fast), Some(NOERROR), "192.0.2.2"),
        ((Some(SERVFAIL), fast), Some(NOERROR), "192.0.2.2"),
        ((None, fast), Some(NOERROR), "192.0.2.2"),
        ((None, fast), Some(NXDOMAIN), "NXDOMAIN"),
        ((Some(REFUSED), fast), Some(SERVFAIL), "SERVFAIL"),
    ] {
        let servers = format!(
            "{},{}",
            upstream(first.0, first.1, 1),
            upstream(second, fast, 2)
        );
        let mut fixture = Fixture::forwarding(&servers, &[]);
        fixture
            .server
            .process()
            .wait_line("answers DNS questions at", wait::LONG);
        let names = if first.0.is_some() && first.1 < late {
            5
        } else {
            1
        };
        for number in 0..names {
            let printed = fixture.dig(&format!("n{number}.corp.test"));
            assert!(
                printed.contains(expected),
                "{first:?}, then {second:?}: {printed}"
            );
        }
    }
}

#[test]
fn a_container_on_an_internal_network_gets_no_outside_names() {
    let own = OwnEngine::start(&[]);
    let (engine, folder) = (own.engine(), tempfile::tempdir().expect("a folder"));
    build_box(&engine, folder.path());
    let mut outside = own.beside(&programs::system("dnsmasq"));
    outside.args([
        "--no-daemon",
        "--conf-file=/dev/null",
        "--no-resolv",
        "--port=5353",
        "--address=/test/192.0.2.1",
    ]);
    let mut outside = Process::spawn("dnsmasq", &mut outside);
    outside.wait_line("started", wait::LONG);
    let start = |docker_host: &str| {
        let mut command = own.beside(Path::new(MUSTER));
        command.args([
            "up",
            "--without",
            "registrator,confd",
            "--dns",
            "--listen-client-urls=http://127.0.0.1:2379",
            "--docker-host",
            docker_host,
        ]);
        command
            .arg("--data-dir")
            .arg(folder.path().join("data"))
            .env("MUSTER_DNS_FORWARD", "127.0.0.1:5353");
        let mut up = Process::spawn("muster up", &mut command);
        up.wait_line(" below muster.internal", wait::LONG);
        up
    };
    // The exit status of nslookup is ignored; the result is in its output.
    let look_up = |network: &str, server: &str, name: &str, expected: &str| {
        let script = format!("/bin/busybox nslookup -type=a {name} {server} 2>&1; :");
        let printed = wait::until("the server to listen there", wait::LONG, || {
            let printed = engine.run(&[
                "run",
                "--rm",
                "--network",
                network,
                "box",
                "/bin/busybox",
                "sh",
                "-c",
                &script,
            ])?;
            printed
                .contains("Server:")
                .then(|| printed.clone())
                .ok_or(printed)
        });
        assert!(
            printed.contains(expected),
            "{name} from {network}: {printed}"
        );
    };
    let create = |words: &str| {
        engine
            .run(&words.split(' ').collect::<Vec<_>>())
            .expect("done")
    };
    create("network create --subnet 172.30.1.0/24 open");
    create("network create --subnet 172.30.2.0/24 --internal closed");
    let up = start(&engine.address());
    look_up("open", "172.30.1.1", "outside.test", "192.0.2.1");
    look_up("closed", "172.30.2.1", "outside.test", "REFUSED");
    look_up("closed", "172.30.2.1", "muster.internal", "Name:");
    create("network rm open");
    create("network create --subnet 172.30.1.0/24 --internal replaced");
    look_up("replaced", "172.30.1.1", "outside.test", "REFUSED");
    drop(up);

    create("network create --subnet 172.30.3.0/24 open");
    let mut up = start("unix:///nonexistent.sock");
    look_up("closed", "172.30.2.1", "outside.test", "REFUSED");
    look_up("open", "172.17.0.1", "outside.test", "192.0.2.1");
    up.wait_line(
        "cannot ask the engine which networks are internal",
        wait::LONG,
    );
}
