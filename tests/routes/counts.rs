//! Both proxies count each request for its route and instance, and a failing instance shows wherever an operator looks.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;

use end_to_end::browser::Browser;
use end_to_end::process::{Process, Signal};
use end_to_end::{http, port, wait};
use serde_json::{Value, json};

use super::node::Node;
use super::{MUSTER, echo, prints};

/// Registers a container of `shop.test` that answers with this status, and returns its port.
fn container(store: &Node, host: &str, name: &str, status: u16) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
            if lines.any(|line| line.is_empty()) {
                let _ = write!(
                    stream,
                    "HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
                );
            }
        }
    });
    let mut record = echo::record(("shop", name), port, &[json!({"host": "shop.test"})]);
    record["node"] = host.into();
    record["container"] = json!({"id": name, "name": name, "image": format!("<b>shop:{status}"), "port": 80, "started_at": ""});
    echo::put_value(&store.endpoint, &format!("/services/shop/{name}"), &record);
    port
}

/// Sends requests one after the other, and returns how many failed.
fn send(node: &Node, count: usize) -> usize {
    let statuses = (0..count).map(|_| http::get_from(node.plain, "shop.test", "/").unwrap().status);
    statuses.filter(|status| *status != 200).count()
}

/// Waits until `muster traffic ROUTE --json` has these values.
#[track_caller]
fn reports(node: &Node, route: &str, expected: &[(&str, Value)]) {
    wait::until(&format!("{expected:?}"), wait::LONG, || {
        let words = [
            "traffic",
            route,
            "--json",
            "--last=15m",
            "--endpoints",
            &node.endpoint,
        ];
        let output = Command::new(MUSTER).args(words).output().unwrap();
        let found: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let is_it = expected
            .iter()
            .all(|(path, value)| found.pointer(path) == Some(value));
        is_it.then_some(()).ok_or(format!("{output:?}"))
    });
}

/// Asks for different unknown hosts and paths until `count` are answered. A reload ends a connection after any response.
fn flood(node: &Node, count: usize) {
    let (mut answered, started) = (0, std::time::Instant::now());
    while answered < count {
        assert!(started.elapsed() < wait::LONG, "{answered} of {count}");
        let mut stream = TcpStream::connect(node.plain).unwrap();
        stream.set_read_timeout(Some(wait::LONG)).unwrap();
        let batch = answered..count.min(answered + 500);
        let requests = batch
            .clone()
            .map(|number| format!("HEAD /{number} HTTP/1.1\r\nHost: h{number}.example\r\n\r\n"));
        stream
            .write_all(String::from_iter(requests).as_bytes())
            .unwrap();
        let lines = BufReader::new(&stream).lines().map_while(Result::ok);
        answered += lines
            .filter(|line| line.contains("HTTP/1.1 404"))
            .take(batch.len())
            .count();
    }
}

fn with_log(name: &str, proxy: &str, folder: &tempfile::TempDir) -> Node {
    let mut node = Node::new(name, Some(proxy));
    node.flags.push(format!(
        "--proxy-access-log={}/{name}",
        folder.path().display()
    ));
    node
}

fn log_names(folder: &tempfile::TempDir, node: &Node, status: u16, port: u16, name: &str) {
    let address = format!(" shop \"127.0.0.1:{port}\" ");
    wait::until(name, wait::LONG, || {
        let log = std::fs::read_to_string(folder.path().join(&node.name)).unwrap();
        let is_it = |line: &str| {
            line.contains(&format!("\" {status} "))
                && line.contains(&address)
                && line.ends_with(name)
        };
        log.lines().any(is_it).then_some(()).ok_or(log)
    });
}

fn one_host(proxy: &str) {
    let folder = tempfile::tempdir().unwrap();
    super::additions::write_all(
        folder.path(),
        "# nginx/shop.test.location.conf\naccess_log off;\n",
    );
    let (mut node, status) = (
        Node::new("n", Some(proxy)),
        SocketAddr::from(([127, 0, 0, 1], port::free())),
    );
    let host_metrics = SocketAddr::from(([127, 0, 0, 1], port::free()));
    node.flags.extend([
        format!("--metrics-listen={host_metrics}"),
        format!("--confd-listen={status}"),
        format!("--proxy-include={}", folder.path().display()),
    ]);
    node.start();
    container(&node, "n", "good", 200);
    container(&node, "n", "bad", 500);
    echo::wait_until_served(&node.endpoint, node.plain);
    let mut command = Command::new(MUSTER);
    let mut watch = Process::spawn(
        "watch",
        command.args(["traffic", "--watch", "--endpoints", &node.endpoint]),
    );
    watch.wait_line("shop.test", wait::LONG);
    assert_eq!(send(&node, 30), 15);
    let problem = "15 of the last 15 requests to bad on n (<b>shop:500) failed with 5xx";
    watch.wait_line(problem, wait::LONG);
    prints(
        &node.endpoint,
        &["traffic", "http://shop.test/a"],
        0,
        &[
            "shop.test shop 30 ",
            " 0% 50% ",
            "n good <b>shop:200 15 ",
            problem,
        ],
    );
    let board = "requests for shop.test fail with 5xx at bad on n";
    node.process.as_mut().unwrap().wait_line(board, wait::LONG);

    // The first unknown host adds the series for all of them.
    flood(&node, 1);
    let metrics = |least: u64| {
        wait::until("the unknown hosts", wait::LONG, || {
            let page = http::get(status, "/metrics")?.body;
            let own = Vec::from_iter(page.lines().filter(|line| line.starts_with("muster_route")));
            let unknown = own
                .iter()
                .find(|line| line.contains("_count{route=\"(no route)\""));
            let count = unknown.and_then(|line| line.rsplit(' ').next()?.parse().ok());
            assert!(
                page.contains("_count{route=\"shop.test\",service=\"shop\"} 30\n"),
                "{page}"
            );
            count
                .filter(|count| *count >= least)
                .map(|count: u64| (count, own.len()))
                .ok_or(page.clone())
        })
    };
    let (count, series) = metrics(1);
    flood(&node, 2000);
    assert_eq!(metrics(count + 2000).1, series);
    prints(
        &node.endpoint,
        &["explain", "shop.test"],
        1,
        &["requests to bad on n", "`docker logs bad` on n"],
    );
    send(&node, 10);
    let doctor = Command::new(MUSTER)
        .args(["doctor", "--endpoints", &node.endpoint])
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&doctor.stdout).contains("requests to bad on n"),
        "{doctor:?}"
    );
    send(&node, 10);
    let routes = Command::new(MUSTER)
        .args(["routes", "--endpoints", &node.endpoint])
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&routes.stderr).contains("requests to bad on n"),
        "{routes:?}"
    );
    prints(
        &node.endpoint,
        &["routes", "--json"],
        0,
        &[r#""failing""#, "requests to bad on n"],
    );
    let page = http::get(host_metrics, "/metrics").unwrap().body;
    assert!(
        page.contains(r#"muster_problem{kind="route",subject="shop.test"} 1"#),
        "{page}"
    );
    prints(&node.endpoint, &["traffic", "shop"], 0, &["CONTAINER"]);
    prints(&node.endpoint, &["traffic", "other.test"], 1, &[]);
    node.put("/services/shop/bad", "gone");
    let process = node.process.as_mut().unwrap();
    process.wait_line(&format!("no longer: {board}"), wait::LONG);
    assert!(!process.lines().concat().contains("<70>"));

    // The pipe holds fewer lines than these.
    process.signal(Signal::STOP);
    flood(&node, 40_000);
    node.process.as_mut().unwrap().signal(Signal::CONT);
    prints(
        &node.endpoint,
        &["traffic"],
        0,
        &["n fell behind its proxy"],
    );
    node.process.take().unwrap().kill();
    flood(&node, 40_000);
    node.start();
    reports(&node, "shop.test", &[("/routes/0/requests", json!(0))]);
    send(&node, 10);
    reports(
        &node,
        "shop.test",
        &[("/routes/0/requests", json!(10)), ("/silent", json!({}))],
    );
}

#[test]
fn nginx_counts_and_never_waits_for_muster() {
    one_host("nginx");
}

#[test]
fn haproxy_counts_and_never_waits_for_muster() {
    one_host("haproxy");
}

#[test]
fn an_instance_whose_clients_give_up_is_a_problem_behind_either_proxy() {
    for (proxy, is_balanced) in [("nginx", false), ("haproxy", false), ("haproxy", true)] {
        let mut node = Node::new("n", Some(proxy));
        let balanced = SocketAddr::from(([127, 0, 0, 1], port::free()));
        let flags = [
            "--trusted-proxies=127.0.0.1".to_owned(),
            format!("--proxy-protocol={balanced}"),
        ];
        node.flags.extend(flags);
        node.start();
        let service = super::service::Service::start("frozen");
        super::service::put(&node.endpoint, ("shop", "n"), service.port, &json!({}));
        echo::wait_until_served(&node.endpoint, node.plain);
        let clients = [(); 3].map(|()| {
            let (address, header) = match is_balanced {
                true => (balanced, "PROXY TCP4 10.0.2.7 192.0.2.1 5555 80\r\n"),
                false => (node.plain, ""),
            };
            let mut stream = TcpStream::connect(address).unwrap();
            write!(
                stream,
                "{header}GET /freeze HTTP/1.1\r\nHost: shop.test\r\n\r\n"
            )
            .unwrap();
            stream
                .set_read_timeout(Some(std::time::Duration::from_millis(1200)))
                .unwrap();
            stream
        });
        std::io::Read::read(&mut &clients[2], &mut [0]).unwrap_err();
        drop(clients);
        let problem = "got no response before their clients gave up";
        prints(
            &node.endpoint,
            &["doctor"],
            1,
            &["3 of the last 3 requests to", problem],
        );
    }
}

#[test]
fn a_fleet_sums_its_front_ends_and_names_a_silent_one() {
    let logs = tempfile::tempdir().unwrap();
    let mut nodes = [
        with_log("n", "nginx", &logs),
        with_log("m", "haproxy", &logs),
        Node::new("w", None),
        Node::new("o", None),
    ];
    Node::form(&mut nodes);
    let [first, second, worker, other] = &mut nodes;
    let good = container(first, "n", "good", 200);
    let bad = container(first, "m", "bad", 500);
    let mut errors = 0;
    for node in [&*first, &*second] {
        echo::wait_until_served(&node.endpoint, node.plain);
        errors += send(node, 20);
        log_names(&logs, node, 200, good, " n:good");
        log_names(&logs, node, 500, bad, " m:bad");
    }
    for node in [&*first, &*second, &*worker, &*other] {
        reports(
            node,
            "shop.test",
            &[
                ("/front_ends", json!(["m", "n"])),
                ("/silent", json!({})),
                ("/routes/0/requests", json!(40)),
                ("/routes/0/instances/0/instance/container", json!("bad")),
                (
                    "/routes/0/instances/0/total",
                    json!({"requests": errors, "errors": errors}),
                ),
            ],
        );
    }
    second.process.as_mut().unwrap().signal(Signal::STOP);
    prints(
        &first.endpoint,
        &["traffic", "--last=15m"],
        0,
        &[
            "at n not included: m: it did not answer",
            "shop.test shop 20 ",
        ],
    );
}

#[test]
fn figures_need_the_permission_to_read_them() {
    let mut node = Node::new("n", Some("nginx"));
    node.flags.push("--proxy-no-count".to_owned());
    node.start();
    echo::wait_until_served(&node.endpoint, node.plain);
    let silent = Command::new(MUSTER)
        .args(["traffic", "--endpoints", &node.endpoint])
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&silent.stderr).contains("n: it runs with --proxy-no-count"),
        "{silent:?}"
    );
    // Only an `up` without agents may have users.
    let mut node = crate::fleet::Host::new("store");
    node.start();
    let run = |line: &str| {
        let output = Command::new(MUSTER)
            .args(line.split(' '))
            .args(["--endpoints", &node.endpoint])
            .output();
        String::from_utf8(output.unwrap().stderr).unwrap()
    };
    for line in [
        "user add root:r",
        "user grant-role root root",
        "user add ann:a",
        "role add see",
        "user grant-role ann see",
        "auth enable",
    ] {
        assert_eq!(run(&format!("ctl {line}")), "");
    }
    let fails = |line, reason| {
        let found = run(line);
        assert!(found.contains(reason), "{line}: {found}");
    };
    fails("traffic", "user name is empty");
    fails("traffic --user ann:a", "permission denied");
    run("ctl --user root:r role grant-permission see --prefix read /muster/traffic/");
    fails("traffic --user ann:a", "no proxy reports its requests");
}

#[test]
fn the_page_lists_failing_traffic_first_and_plots_it() {
    let mut node = Node::new("n", Some("nginx"));
    node.start();
    node.put(
        "/muster/routes/services/a.test/",
        r#"{"service":"removed"}"#,
    );
    container(&node, "n", "good", 200);
    echo::wait_until_served(&node.endpoint, node.plain);
    let browser = Browser::start();
    browser.open(&format!("{}/ui/", node.endpoint));
    browser.wait("main table.routes", "routed shop.test");
    container(&node, "n", "bad", 500);
    let under_load = |selector: &str, text: &str| {
        wait::until(text, wait::LONG, || {
            send(&node, 10);
            let found = browser.text(selector);
            found.contains(text).then_some(()).ok_or(found)
        });
    };
    under_load(
        "table.routes tbody:first-of-type",
        "to bad on n (<b>shop:500) failed with 5xx",
    );
    browser.wait("main aside", "bad on n, <b>shop:500");
    browser.screenshot("traffic-list");
    browser.click("table.routes a.row");
    under_load("main p.summary", "failing");
    browser.wait(".traffic td.bad", "100 %");
    browser.wait(".traffic .marks", "bad on n (<b>shop:500) began to serve");
    wait::until("errors and changes in the plot", wait::LONG, || {
        let drawn = browser.run("return ['.area.is-5xx', '.mark'].map((one) => document.querySelector(`.plot ${one}`).getBBox().height > 0)");
        (drawn == json!([true, true]))
            .then_some(())
            .ok_or(drawn.to_string())
    });
    browser.screenshot("traffic-route");
    browser.resize((390, 844));
    browser.prefer("dark");
    assert_eq!(
        browser.run("return document.documentElement.scrollWidth <= 390"),
        true
    );
    browser.wait_true("['5xx', 'p99'].every((name) => document.querySelector(`td[data-label='${name}']`).getBoundingClientRect().right <= 390)");
    assert_eq!(browser.text(".counts thead th"), "Last minute");
    browser.screenshot("traffic-phone");
    browser.run("location.hash = '#/services'");
    under_load("main [data-key=shop] .problem", "failing shop.test: ");
    browser.wait("main [data-key=shop] .hint", "docker logs bad");
    assert_eq!(browser.console_errors(), Vec::<String>::new());
}
