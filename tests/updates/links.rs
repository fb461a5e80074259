//! A service that is called through a grant, by a routed caller that keeps its connection open as a pool does.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use end_to_end::process::Process;
use end_to_end::{http, wait};

use super::site::{Site, ends};

/// The status and the body of the service's response, which has one line.
fn call(connection: &UnixStream) -> Option<(String, String)> {
    let mut writer = connection;
    writer.write_all(b"GET / HTTP/1.1\r\n\r\n").ok()?;
    let mut lines = BufReader::new(connection).lines().map_while(Result::ok);
    let status = lines.next()?.split(' ').nth(1)?.to_owned();
    lines.find(String::is_empty)?;
    Some((status, lines.next()?))
}

/// Answers each request with the service's response. It connects again only when its connection has ended.
fn serve(listener: &TcpListener, socket: &Path) {
    let mut kept = None;
    for mut client in listener.incoming().flatten() {
        let mut head = BufReader::new(&client).lines().map_while(Result::ok);
        if !head.any(|line| line.is_empty()) {
            continue;
        }
        let answer = kept.as_ref().and_then(call).or_else(|| {
            kept = UnixStream::connect(socket).ok();
            kept.as_ref().and_then(call)
        });
        let (status, body) = answer.unwrap_or(("502".to_owned(), String::new()));
        let head = format!("Content-Length: {}\r\nConnection: close", body.len());
        let _ = write!(client, "HTTP/1.1 {status} X\r\n{head}\r\n\r\n{body}");
    }
}

#[test]
fn a_version_that_only_a_pooling_caller_shows_to_be_bad_is_taken_back() {
    let site = Site::serving("nginx", "services: {web: {labels: {muster.name: $NAME}}}");
    let host = site.host();
    host.try_run(&["grant", "add", "app", "--connect", &site.name])
        .unwrap();
    let socket = host.data().join(format!("grants/app/{}.sock", site.name));
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || serve(&listener, &socket));
    let words = format!(
        "ctl service register caller --address 127.0.0.1 --port {port} --route caller.test"
    );
    let _record = Process::spawn(
        "register",
        &mut host.command(&Vec::from_iter(words.split(' '))),
    );

    let front = site.fronts[0];
    let answers = |version: &str| {
        wait::until(version, wait::LONG, || {
            let response = http::get_from(front, "caller.test", "/")?;
            let is_wanted = response.status == 200 && response.body.starts_with(version);
            is_wanted.then_some(()).ok_or(format!("{response:?}"))
        });
    };
    answers("v1");
    let running = Arc::new(());
    let is_running = Arc::downgrade(&running);
    std::thread::spawn(move || {
        while is_running.strong_count() > 0 {
            let _ = http::get_from(front, "caller.test", "/");
            std::thread::sleep(Duration::from_millis(20));
        }
    });

    let good = site.spawn("INSTANCE=v2 --link-wait=0s");
    ends(good, 0, &["its callers on h0 connect", "up to date"]);
    answers("v2");
    let old = site.containers();
    let bad = site.spawn("INSTANCE=v3 STATUS=500 MONITOR=5s --link-wait=0s");
    let parts = [
        "it may call the new version",
        "starting the old version again",
        "the old version stays",
    ];
    ends(bad, 1, &parts);
    answers("v2");
    assert_eq!(site.containers(), old);
    site.assert_tidy(1);
}
