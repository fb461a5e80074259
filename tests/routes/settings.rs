//! The settings of the built-in proxy for all routes, and what it reports about its host.

use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Command, Stdio};

use end_to_end::net::Net;
use end_to_end::process::{Process, Signal};
use end_to_end::{port, programs, wait};
use serde_json::json;

use super::fronts::{Front, Kind};
use super::service::Service;
use super::{Fixture, MUSTER, echo};

#[test]
fn flags_turn_reuse_off_and_limit_the_routes_without_labels() {
    for proxy in ["nginx", "haproxy"] {
        let service = Service::start("web");
        let routes = [
            json!({"host": "a.test"}),
            json!({"host": "own.test", "body_bytes_max": 0}),
        ];
        let mut front = Front::start(Kind::BuiltIn(proxy), false, |store| {
            echo::put(store, ("web", "a"), service.port, &routes);
        });
        front.restart_with(&[
            "--proxy-no-reuse",
            "--route-timeout=3s",
            "--route-body-max=1k",
        ]);
        let sources = (0..12).map(|_| {
            front
                .curl("http://a.test/", &[])
                .received("connection-from")
        });
        assert_eq!(BTreeSet::from_iter(sources).len(), 12, "{proxy}");
        let body = "x".repeat(1025);
        let post = |url| front.curl(url, &["--data", &body, "--header", "Expect:"]);
        let silence = front.curl("http://a.test/silence", &[]);
        let found = [post("http://a.test/"), post("http://own.test/"), silence];
        assert_eq!(
            found.map(|one| one.status()),
            ["413", "200", "504"],
            "{proxy}"
        );
    }
}

#[test]
fn a_client_that_names_no_host_gets_the_certificate_of_localhost() {
    for proxy in ["nginx", "haproxy"] {
        let tls = SocketAddr::from(([127, 0, 0, 1], port::free()));
        let fixture = Fixture::start_with(proxy, Some(tls), &["--without=registrator".to_owned()]);
        let routes = ["localhost/", "a.localhost/"];
        echo::register(&fixture.store, "web", echo::service("web"), &routes);
        let script = format!(
            "openssl s_client -noservername -connect {tls} | openssl x509 -noout -checkhost localhost"
        );
        wait::until("the leaf of localhost", wait::LONG, || {
            let mut command = Command::new("sh");
            let output = command.args(["-c", &script]).stdin(Stdio::null()).output();
            let text = String::from_utf8(output.unwrap().stdout).unwrap();
            text.contains("does match").then_some(()).ok_or(text)
        });
        fixture.stop();
    }
}

#[test]
fn doctor_names_the_version_of_nginx_and_its_replaced_libraries() {
    let folder = tempfile::tempdir().unwrap();
    let listed = Command::new("sh")
        .args(["-c", "ldd $(command -v nginx)"])
        .output();
    let listed = String::from_utf8(listed.unwrap().stdout).unwrap();
    let library = listed.split(' ').find(|word| word.contains("/libssl.so"));
    let library = Path::new(library.unwrap());
    let copy = folder.path().join(library.file_name().unwrap());
    std::fs::copy(library, &copy).unwrap();
    let store = format!("http://127.0.0.1:{}", port::free());
    let mut command = Command::new(MUSTER);
    command.args([
        "up",
        "--without=registrator",
        "--proxy=nginx",
        "--listen-client-urls",
        &store,
    ]);
    command.arg(format!("--proxy-listen=127.0.0.1:{}", port::free()));
    command.arg("--data-dir").arg(folder.path().join("data"));
    let mut up = Process::spawn("muster up", command.env("LD_LIBRARY_PATH", folder.path()));
    up.wait_line("muster is up", wait::LONG);
    let doctor = || {
        let output = Command::new(MUSTER)
            .args(["doctor", "--endpoints", &store])
            .output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    };
    let before = wait::try_until("the version", wait::LONG, || match doctor() {
        text if text.contains("/proxy runs nginx 1.") => Ok(text),
        text => Err(text),
    });
    std::fs::remove_file(&copy).unwrap();
    let after = doctor();
    up.signal(Signal::TERM);
    up.wait_exit(wait::LONG);
    assert!(!before.unwrap().contains("replaced"));
    let is_warning =
        |line: &str| line.starts_with("WARN") && line.contains("the replaced libssl.so");
    assert!(after.lines().any(is_warning), "{after}");
}

#[test]
fn the_owner_of_a_taken_port_is_named() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let folder = tempfile::tempdir().unwrap();
    let mut command = Command::new(MUSTER);
    command.args(["up", "--without=registrator", "--proxy=nginx"]);
    command.arg(format!("--proxy-listen={}", taken.local_addr().unwrap()));
    command.arg(format!(
        "--listen-client-urls=http://127.0.0.1:{}",
        port::free()
    ));
    let output = command
        .arg("--data-dir")
        .arg(folder.path())
        .output()
        .unwrap();
    let owner = format!(", pid {};", std::process::id());
    assert!(
        String::from_utf8_lossy(&output.stderr).contains(&owner),
        "{output:?}"
    );
}

#[test]
fn acme_is_said_to_need_the_port_80_that_another_program_has() {
    let (net, folder) = (Net::new(1), tempfile::tempdir().unwrap());
    let mut server = net.command(0, Path::new("env"));
    let _server = Process::spawn("demo-web", server.arg("PORT=80").arg(programs::demo_web()));
    let address = SocketAddr::from((net.address(0), 80));
    wait::until("port 80", wait::LONG, || {
        end_to_end::http::get(address, "/")
    });
    let mut command = net.command(0, Path::new(MUSTER));
    command.args([
        "up",
        "--without=registrator",
        "--proxy=nginx",
        "--acme=ann@shop.test",
    ]);
    command.arg("--acme-directory=https://127.0.0.1:1/directory");
    let mut up = Process::spawn("muster up", command.arg("--data-dir").arg(folder.path()));
    let line = up.wait_line("serves HTTP on port 8080", wait::LONG);
    up.signal(Signal::TERM);
    up.wait_exit(wait::LONG);
    for text in ["port 80 is taken by ", ", pid ", "--acme needs port 80"] {
        assert!(line.contains(text), "{line}");
    }
}
