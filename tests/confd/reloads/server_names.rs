//! The names of haproxy's servers under the driver `haproxy_runtime`: those of the manual, and those by position.

use std::net::TcpStream;

use end_to_end::{haproxy, programs};

use super::runtime::DRIVER;
use super::*;

/// The manual's loop that has this text.
fn manual(part: &str) -> String {
    let page =
        std::fs::read_to_string(programs::source().join("docs/guides/templates.md")).unwrap();
    let line = page
        .lines()
        .find(|line| line.starts_with("  server ") && line.contains(part));
    format!(
        "{{% for instance in services(name='web') %}}\n{}\n{{% endfor %}}\n",
        line.unwrap()
    )
}

#[test]
fn a_restarted_instance_needs_no_reload_and_gets_nothing_from_the_state_file() {
    let head = HAPROXY.replace(
        "defaults\n",
        "  server-state-file DIR/state\ndefaults\n  load-server-state-from-file global\n",
    );
    let mut balanced = Balanced::on([&head, &manual(" check")], DRIVER, "", "");
    let (worker, fixture) = (balanced.haproxy.worker(), &balanced.fixture);
    let state = haproxy::ask(
        &balanced.file.with_file_name("admin.sock"),
        "show servers state",
    );
    std::fs::write(balanced.file.with_file_name("state"), state.unwrap()).unwrap();
    under_load(balanced.proxy, || {
        fixture.register("a", backend("restarted"), "up");
        balanced.serve(&["restarted"]);
    });
    assert_eq!(balanced.haproxy.worker(), worker, "it was reloaded");

    fixture.put("/retries", "5");
    balanced.await_reload(worker);
    balanced.serve(&["restarted"]);
    balanced.agent.stop();
}

#[test]
fn a_client_with_a_cookie_stays_when_another_instance_goes_and_when_its_own_restarts() {
    let head = format!("{HAPROXY}  cookie id insert indirect\n");
    let mut balanced = Balanced::on([&head, &manual(" cookie ")], DRIVER, "", "");
    let fixture = &balanced.fixture;
    for name in ["b", "c"] {
        fixture.register(name, backend(name), "up");
    }
    balanced.serve(&["a", "b", "c"]);
    let cookie = wait::until("the cookie of b", wait::LONG, || {
        let response = http::get(balanced.proxy, "/")?;
        let cookie = response
            .header("set-cookie")
            .and_then(|value| value.split(';').next());
        cookie
            .filter(|_| response.body == "b")
            .map(str::to_owned)
            .ok_or(format!("{response:?}"))
    });
    let stays_on = |name: &str| {
        let request =
            format!("GET / HTTP/1.1\r\nHost: a\r\nCookie: {cookie}\r\nConnection: close\r\n\r\n");
        for _ in 0..4 {
            assert_eq!(http::request(balanced.proxy, &request).unwrap().body, name);
        }
    };
    fixture.delete("/services/web/a");
    balanced.serve(&["b", "c"]);
    stays_on("b");
    fixture.register("b", backend("restarted"), "up");
    balanced.serve(&["c", "restarted"]);
    stays_on("restarted");
    balanced.agent.stop();
}

#[test]
fn a_name_with_another_address_is_reloaded_and_a_drain_still_sees_its_request() {
    let by_position = "{% for instance in services(name='web') %}  server web{{ loop.index }} {{ instance.hostport }}\n{% endfor %}";
    let without_master = (
        "driver: haproxy_runtime, socket: DIR/admin.sock",
        "reload_cmd: kill -USR2 $(cat DIR/pid)\n",
    );
    let head = HAPROXY
        .replace("global\n", "global\n  pidfile DIR/pid\n")
        .replace(" 30s", " 10m");
    for (driver, settings) in [(DRIVER, ""), without_master] {
        let mut balanced = Balanced::on([&head, by_position], driver, "", settings);
        let fixture = &balanced.fixture;
        let counts = |open: usize| {
            let expected = format!(r#""open":{{"/services/web/a":{open}}}"#);
            wait::until(&format!("{expected} with {driver}"), wait::LONG, || {
                let status = fixture
                    .client
                    .run(&["get", "--prefix", "/muster/status/confd/"]);
                status.contains(&expected).then_some(()).ok_or(status)
            });
        };
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let busy = listener.local_addr().unwrap();
        fixture.register("a", busy, "up");
        wait::until("the busy server", wait::LONG, || {
            let states = server_states(&balanced.file.with_file_name("admin.sock"))?;
            (states["shop/web1"].address == busy.to_string())
                .then_some(())
                .ok_or_else(String::new)
        });
        // The earlier worker may still accept a connection.
        listener.set_nonblocking(true).unwrap();
        let mut clients = Vec::new();
        let request = wait::until("a request in flight", wait::LONG, || {
            let is_open = |client: &TcpStream| client.peek(&mut [0]).is_err();
            if !clients.last().is_some_and(is_open) {
                let mut client = TcpStream::connect(balanced.proxy).unwrap();
                client
                    .write_all(b"POST / HTTP/1.1\r\nHost: a\r\n\r\n")
                    .unwrap();
                client.set_nonblocking(true).unwrap();
                clients.push(client);
            }
            listener.accept().map_err(|error| error.to_string())
        });

        let worker = balanced.haproxy.worker();
        fixture.register("b", backend("b"), "up");
        fixture.register("a", busy, "draining");
        counts(1);
        balanced.await_reload(worker);
        balanced.serve(&["b"]);
        drop((clients, request));
        counts(0);
        balanced.agent.stop();
    }
}
