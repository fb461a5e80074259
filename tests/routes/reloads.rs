//! Many changes under the built-in proxy, while WebSockets keep its old workers alive.

use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};

use agent::process::listed_children;
use end_to_end::{http, wait};
use serde_json::json;

use super::fronts::{Front, Kind};
use super::service::Service;
use super::{echo, prints};

pub(super) fn open_socket(proxy: SocketAddr) -> TcpStream {
    let mut socket = TcpStream::connect(proxy).unwrap();
    socket.set_read_timeout(Some(wait::LONG)).unwrap();
    let request = "GET /socket HTTP/1.1\r\nHost: chat.test\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
        Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
    socket.write_all(request.as_bytes()).unwrap();
    assert_eq!(super::traffic::status(&socket), "101");
    socket
}

/// The memory of the proxy's processes below this one, as far as no file backs it. A process's share of a mapped file
/// depends on how many other tests run the same program.
fn kib_below(pid: u32, proxy: &str) -> u64 {
    let own = |pid| {
        let name = std::fs::read_to_string(format!("/proc/{pid}/comm")).ok()?;
        (name.trim() == proxy).then_some(())?;
        let text = std::fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).ok()?;
        text.split_once("\nPss_Anon:")?
            .1
            .split_whitespace()
            .next()?
            .parse::<u64>()
            .ok()
    };
    let children = listed_children(pid.cast_signed())
        .unwrap_or_default()
        .into_iter();
    children
        .map(|pid| own(pid).unwrap_or(0) + kib_below(pid, proxy))
        .sum()
}

/// Replaces a route and opens a WebSocket, `changes` times.
fn memory_is_bounded(proxy: &'static str, changes: usize, limit_mib: u64) {
    let service = Service::start("chat");
    let mut front = Front::start(Kind::BuiltIn(proxy), false, |store| {
        echo::register(store, "chat", service.port, &["chat.test/"]);
    });
    front.restart_with(&[&format!("--proxy-reload-memory={limit_mib}m")]);
    // The workers have started once they answer.
    wait::until("a response", wait::LONG, || {
        http::get_from(front.plain, "chat.test", "/")
    });
    let (store, idle) = (
        front.store.endpoint(),
        kib_below(front.process.pid(), proxy),
    );
    let (mut sockets, mut peak) = (Vec::new(), 0);
    for change in 0..changes {
        sockets.push(open_socket(front.plain));
        let host = format!("v{change}.test");
        echo::put(
            &store,
            ("other", &host),
            service.port,
            &[json!({"host": host})],
        );
        // The departure ends the wait of the arrival.
        let _ = front.store.client().run(&[
            "del",
            &format!("/services/other/v{}.test", change.wrapping_sub(1)),
        ]);
        wait::until(&host, wait::LONG, || {
            let response = http::get_from(front.plain, &host, "/")?;
            (response.status == 200).then_some(()).ok_or(response.body)
        });
        peak = peak.max(kib_below(front.process.pid(), proxy));
    }
    let open = Vec::from_iter(sockets.iter().map(super::traffic::echoes));
    let count = open.iter().filter(|is_open| **is_open).count();
    println!(
        "{proxy}: {} MiB idle, at most {} MiB in {changes} changes; {count} sockets are open",
        idle >> 10,
        peak >> 10
    );
    assert!(!open[0] && open[changes - 1], "{open:?}");
    // Besides the limit: the current workers, and the three generations that are spared.
    wait::until("the limit", wait::LONG, || {
        let kib = kib_below(front.process.pid(), proxy);
        (1..=(limit_mib << 10) + 4 * idle)
            .contains(&kib)
            .then_some(())
            .ok_or(format!("{kib} KiB"))
    });
    prints(
        &store,
        &["doctor"],
        1,
        &["old worker", "for open connections", "it has ended"],
    );
    let metrics = http::get(front.status, "/metrics").unwrap().body;
    assert!(
        !metrics.contains("old_workers_ended_total 0")
            && metrics.contains("old_workers_ended_total")
    );
}

#[test]
fn the_oldest_workers_end_at_the_limit() {
    let changes = 30.max(6 * std::thread::available_parallelism().unwrap().get());
    memory_is_bounded("nginx", changes, 32);
    memory_is_bounded("haproxy", changes, 32);
}

#[test]
fn five_hundred_changes_stay_within_the_limit() {
    memory_is_bounded("nginx", 500, 256);
    memory_is_bounded("haproxy", 500, 256);
}
