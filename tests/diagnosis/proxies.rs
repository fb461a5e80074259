//! What `doctor` and `explain` learn from a real nginx or haproxy: a scanner's requests, assets, a fixed service, and workers that hang
//! or keep ending.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use end_to_end::{http, wait};
use serde_json::json;

use crate::grants::store::{await_text, run};
use crate::routes::node::Node;
use crate::routes::{echo, service};

/// Starts a proxy and the service of `shop.test`, which answers with the returned status.
fn site(proxy: &str) -> (Node, Arc<AtomicU16>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (mut node, status) = (Node::new("n", Some(proxy)), Arc::new(AtomicU16::new(200)));
    node.start();
    let port = listener.local_addr().unwrap().port();
    let shared = Arc::clone(&status);
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
            if lines.any(|line| line.is_empty()) {
                let status = shared.load(Ordering::Relaxed);
                let headers = "Connection: close\r\nContent-Length: 0";
                let _ = write!(stream, "HTTP/1.1 {status} X\r\n{headers}\r\n\r\n");
            }
        }
    });
    service::put(&node.endpoint, ("shop", "n"), port, &json!({}));
    echo::wait_until_served(&node.endpoint, node.plain);
    (node, status)
}

fn doctor(node: &Node) -> String {
    run(node, "doctor --docker-host none").unwrap_or_else(|text| text)
}

#[test]
fn a_scanner_and_assets_change_no_warning_and_explain_passes_as_soon_as_the_service_is_fixed() {
    for proxy in ["nginx", "haproxy"] {
        let (node, status) = site(proxy);
        status.store(501, Ordering::Relaxed);
        for (method, total, has_warning) in [("PROPFIND", 10, false), ("POST", 20, true)] {
            let text =
                format!("{method} / HTTP/1.1\r\nHost: shop.test\r\nConnection: close\r\n\r\n");
            for _ in 0..10 {
                assert_eq!(http::request(node.plain, &text).unwrap().status, 501);
            }
            await_text(&node, "traffic --json", &format!(r#""status_5xx":{total}"#));
            let found = doctor(&node);
            assert_eq!(found.contains("failed with 5xx"), has_warning, "{found}");
        }
        status.store(200, Ordering::Relaxed);
        for (path, accept) in [
            ("/favicon.ico?v=2", "*/*"),
            ("/robots.txt", "*/*"),
            ("/static/logo", "*/*"),
            ("/logo", "image/avif,*/*"),
        ] {
            let headers = format!("Host: shop.test\r\nAccept: {accept}\r\nConnection: close");
            let text = format!("GET {path} HTTP/1.1\r\n{headers}\r\n\r\n");
            assert_eq!(http::request(node.plain, &text).unwrap().status, 200);
        }
        // The file follows every 2 s, and lists the instances that have not recovered.
        let is_saved = || {
            let mut find = Command::new("find");
            let found = find
                .arg(node.data())
                .args(["-name", "failing.json"])
                .output();
            !found.unwrap().stdout.is_empty()
        };
        std::thread::sleep(Duration::from_millis(2500));
        wait::until("the saved errors", wait::LONG, || {
            is_saved().then_some(()).ok_or_else(String::new)
        });
        let explained = run(&node, "explain shop.test --docker-host none").unwrap();
        assert!(
            explained.contains("but it has just answered"),
            "{explained}"
        );
        wait::until("the end of the saved errors", wait::LONG, || {
            (!is_saved()).then_some(()).ok_or_else(String::new)
        });
    }
}

/// The file with the PID of the proxy's master.
fn master_file(node: &mut Node) -> PathBuf {
    let line = node
        .process
        .as_mut()
        .unwrap()
        .wait_line(".cfg  ", wait::LONG);
    let file = line.split(' ').find(|word| word.ends_with(".cfg"));
    Path::new(file.unwrap()).with_file_name("master.pid")
}

/// Empty if the master has ended.
fn workers(master_file: &Path) -> Vec<String> {
    let master = std::fs::read_to_string(master_file).unwrap();
    let children = format!("/proc/{0}/task/{0}/children", master.trim());
    let children = std::fs::read_to_string(children).unwrap_or_default();
    children.split_whitespace().map(str::to_owned).collect()
}

/// Processes that are stopped until this is dropped.
struct Stopped(Vec<String>);

impl Stopped {
    /// Stops the workers of the node's proxy.
    fn workers(node: &mut Node) -> Self {
        let stopped = Self(workers(&master_file(node)));
        stopped.signal("-STOP");
        stopped
    }

    /// An old worker may have ended meanwhile, so the result is ignored.
    fn signal(&self, signal: &str) {
        let _ = Command::new("kill").arg(signal).args(&self.0).status();
    }
}

impl Drop for Stopped {
    fn drop(&mut self) {
        self.signal("-CONT");
    }
}

#[test]
fn doctor_and_explain_name_a_proxy_whose_workers_hang() {
    const TEXT: &str = "its workers handle none";
    let (mut node, _) = site("nginx");
    let healthy = doctor(&node);
    assert!(!healthy.contains(TEXT), "{healthy}");
    let _stopped = Stopped::workers(&mut node);
    for command in ["doctor", "explain shop.test"] {
        let found = run(&node, &format!("{command} --docker-host none")).unwrap_err();
        assert!(found.contains(TEXT), "{found}");
    }
}

#[test]
fn doctor_fails_a_proxy_whose_workers_keep_ending() {
    const TEXT: &str = "the worker processes of n/proxy keep ending";
    for proxy in ["nginx", "haproxy"] {
        let (mut node, _) = site(proxy);
        let master_file = master_file(&mut node);
        let found = wait::until(TEXT, wait::LONG, || {
            let _ = Command::new("kill")
                .arg("-KILL")
                .args(workers(&master_file))
                .output();
            let found = doctor(&node);
            if found.contains(TEXT) {
                Ok(found)
            } else {
                Err(found)
            }
        });
        let is_failure = |line: &str| line.starts_with("WRONG") && line.contains(TEXT);
        assert!(
            found.lines().any(is_failure) && !found.contains("/proxy runs"),
            "{found}"
        );
    }
}
