//! The driver `haproxy_runtime` beside slow and failing checks, and with servers that are busy when they are removed.

use std::net::TcpStream;

use super::*;

pub(super) const DRIVER: &str = "driver: haproxy_runtime, socket: DIR/admin.sock, master: MASTER";

impl Balanced {
    fn text(&self) -> String {
        std::fs::read_to_string(&self.file).unwrap()
    }

    #[track_caller]
    fn has_servers(&self, expected: &str) {
        has_servers(&self.file.with_file_name("admin.sock"), expected);
    }
}

/// Waits until haproxy has exactly these servers. A `-` marks one in maintenance.
#[track_caller]
pub(super) fn has_servers(socket: &std::path::Path, expected: &str) {
    wait::until(expected, wait::LONG, || {
        let states = server_states(socket)?;
        let names = states.iter().map(|(name, state)| {
            let mark = if state.is_in_maintenance { "-" } else { "" };
            format!("{}{mark}", name.trim_start_matches("shop/"))
        });
        let found = names.collect::<Vec<_>>().join(" ");
        (found == expected).then_some(()).ok_or(found)
    });
}

#[test]
fn servers_do_not_wait_for_a_check_but_the_file_does() {
    let check = "check_cmd: while [ -e DIR/hold ]; do sleep 0.05; done\ncheck_cmd_timeout: 10m\n";
    let mut balanced = Balanced::with(DRIVER, "", check);
    let (worker, before) = (balanced.haproxy.worker(), balanced.text());
    let hold = balanced.file.with_file_name("hold");
    std::fs::write(&hold, "").unwrap();
    balanced
        .fixture
        .put("/servers/b", &backend("b").to_string());
    balanced.serve(&["a", "b"]);
    balanced.fixture.delete("/servers/a");
    balanced.serve(&["b"]);
    assert_eq!(balanced.text(), before);
    balanced.has_servers("a- b");

    std::fs::remove_file(hold).unwrap();
    balanced.has_servers("b");
    assert!(balanced.text().contains("server b ") && !balanced.text().contains("server a "));
    assert_eq!(balanced.haproxy.worker(), worker, "it was reloaded");
    balanced.agent.stop();
}

#[test]
fn after_a_failed_check_haproxy_has_the_servers_of_the_file_again() {
    let check = "check_cmd: \"! grep -q 'server bad' {{src}}\"\n";
    let mut balanced = Balanced::with(DRIVER, "", check);
    let (worker, before) = (balanced.haproxy.worker(), balanced.text());
    let bad = backend("bad").to_string();
    balanced.fixture.put("/servers/bad", &bad);
    balanced.agent.process().wait_line("check_cmd", wait::LONG);
    balanced.has_servers("a");
    assert_eq!(balanced.text(), before);
    assert_eq!(balanced.haproxy.worker(), worker, "it was reloaded");
    balanced.agent.stop();
}

#[test]
fn a_busy_server_returns_without_a_reload_and_is_deleted_once_it_is_idle() {
    let mut balanced = Balanced::new(DRIVER);
    let (worker, fixture) = (balanced.haproxy.worker(), &balanced.fixture);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    fixture.put("/servers/busy", &address);
    fixture.delete("/servers/a");
    balanced.has_servers("busy");
    let mut client = TcpStream::connect(balanced.proxy).unwrap();
    client
        .write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
        .unwrap();
    // The connections of health checks end without a request.
    let mut connections = listener.incoming().flatten();
    let request = connections.find(|mut stream| matches!(stream.read(&mut [0]), Ok(1)));

    fixture.delete("/servers/busy");
    fixture.put("/servers/b", &backend("b").to_string());
    balanced.has_servers("b busy-");
    fixture.put("/servers/busy", &address);
    balanced.has_servers("b busy");
    fixture.delete("/servers/busy");
    balanced.has_servers("b busy-");
    drop((client, request));
    balanced.has_servers("b");
    assert_eq!(balanced.haproxy.worker(), worker, "it was reloaded");
    balanced.agent.stop();
}
