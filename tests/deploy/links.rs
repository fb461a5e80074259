//! A service that is called through a grant, by a routed caller that keeps its connection open as a pool does.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;

use std::time::Duration;

use end_to_end::process::{Process, Signal};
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

/// Version `v1` of the service, and its caller under requests.
struct Shop {
    _record: Process,
    /// The requests go on while this exists.
    running: Arc<()>,
    site: Site,
}

impl Shop {
    fn start() -> Self {
        let site = Site::serving("nginx", "services: {web: {labels: {muster.name: $NAME}}}");
        let host = site.host();
        host.try_run(&["grant", "add", "app", "--connect", &site.name])
            .expect("a grant");
        let socket = host.data().join(format!("grants/app/{}.sock", site.name));
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let port = listener.local_addr().expect("an address").port();
        std::thread::spawn(move || serve(&listener, &socket));
        let words = format!(
            "ctl service register caller --address 127.0.0.1 --port {port} --route caller.test"
        );
        let record = Process::spawn(
            "register",
            &mut host.command(&Vec::from_iter(words.split(' '))),
        );

        let front = site.fronts[0];
        let running = Arc::new(());
        let is_running = Arc::downgrade(&running);
        let shop = Self {
            _record: record,
            running,
            site,
        };
        shop.answers(200, "v1");
        std::thread::spawn(move || {
            while is_running.strong_count() > 0 {
                let _ = http::get_from(front, "caller.test", "/");
                std::thread::sleep(Duration::from_millis(20));
            }
        });
        shop
    }

    fn answers(&self, status: u16, version: &str) {
        wait::until(&format!("{status} {version}"), wait::LONG, || {
            let response = http::get_from(self.site.fronts[0], "caller.test", "/")?;
            let is_wanted = response.status == status && response.body.starts_with(version);
            is_wanted.then_some(()).ok_or(format!("{response:?}"))
        });
    }

    /// Merges more settings into the service's next versions.
    fn configure(&self, settings: &str) {
        let file = format!("services: {{web: {{labels: {{muster.name: $NAME}}, {settings}}}}}");
        self.site.write("compose.override.yaml", &file);
    }

    /// Waits until a killed update has left one container and no override. Returns that container.
    fn await_tidy(&self) -> Vec<String> {
        wait::until("the end of the watchdog's work", wait::LONG, || {
            let all = self.site.containers();
            let left = self.site.overrides()?;
            let state = format!("{all:?} {left:?}");
            (all.len() == 1 && left.is_empty())
                .then_some(all)
                .ok_or(state)
        })
    }
}

#[test]
fn a_version_that_only_a_pooling_caller_shows_to_be_bad_is_taken_back() {
    let mut shop = Shop::start();
    let site = &shop.site;
    // The pool's connection is in use, but never with a long call.
    let output = site.deploy(
        "INSTANCE=v2",
        0,
        &["its callers on h0 connect", "up to date"],
    );
    assert!(!output.contains("going on"), "{output}");
    shop.answers(200, "v2");
    let old = site.containers();
    // Without clients, only the command's requests to the caller's route show the fault.
    shop.running = Arc::new(());
    let bad = site.spawn("INSTANCE=v3 STATUS=500 MONITOR=5s --link-wait=0s");
    let parts = [
        "it may call the new version",
        "starting the old version again",
        "the old version stays",
    ];
    ends(bad, 1, &parts);
    shop.answers(200, "v2");
    assert_eq!(site.containers(), old);
    site.assert_tidy(1);
}

#[test]
fn a_killed_update_is_undone_and_a_good_version_replaces_a_failing_one() {
    let shop = Shop::start();
    let (site, old) = (&shop.site, shop.site.containers());
    let mut killed = site.spawn("INSTANCE=v2 STATUS=404 MONITOR=5s --link-wait=0s");
    killed.wait_line("monitoring the new version for", wait::LONG);
    killed.signal(Signal::HUP);
    killed.wait_line("monitoring the new version alone", wait::LONG);
    killed.kill();
    shop.answers(404, "");
    shop.answers(200, "v1");
    assert_eq!(shop.await_tidy(), old);

    site.deploy(
        "INSTANCE=v3 STATUS=500 MONITOR=1ms --link-wait=0s",
        0,
        &["for 0s"],
    );
    shop.answers(500, "");
    site.deploy("INSTANCE=v4 MONITOR=3s --link-wait=0s", 0, &["up to date"]);
    shop.answers(200, "v4");
    site.assert_tidy(1);
}

#[test]
fn a_bad_version_goes_if_the_command_is_killed_after_its_verdict() {
    let shop = Shop::start();
    let old = shop.site.containers();
    // This version is slow to stop, so the kill comes before its removal.
    shop.configure("stop_grace_period: 3s, environment: [DRAIN_MS=60000]");
    let mut killed = (shop.site).spawn("INSTANCE=v2 STATUS=500 MONITOR=5s --link-wait=0s");
    killed.wait_line("removing", wait::LONG);
    killed.kill();
    assert_eq!(shop.await_tidy(), old);
    shop.answers(200, "v1");
}

/// The watchdog of a run starts its work only when its standard input has no writer left.
fn open_watchdog_pipe(run: &Process) -> File {
    let threads = std::fs::read_dir(format!("/proc/{}/task", run.pid())).unwrap();
    let children: String = threads
        .filter_map(|thread| std::fs::read_to_string(thread.ok()?.path().join("children")).ok())
        .collect();
    let is_watchdog = |pid: &&str| {
        let variables = std::fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
        String::from_utf8_lossy(&variables).contains("DEPLOY_WATCHDOG_FOR=")
    };
    let pid = children.split_whitespace().find(is_watchdog);
    let pipe = format!("/proc/{}/fd/0", pid.expect("a watchdog"));
    File::options().write(true).open(pipe).unwrap()
}

#[test]
fn a_killed_stop_first_update_is_resumed_and_judged_as_it_began() {
    let shop = Shop::start();
    let site = &shop.site;
    shop.configure("deploy: {update_config: {order: stop-first}}");
    let kill_at = |line: &str, progress: &str| {
        let mut killed = site.spawn(line);
        killed.wait_line(progress, wait::LONG);
        killed.kill();
    };
    let bad = "INSTANCE=v2 STATUS=500 MONITOR=6s";
    let mut killed = site.spawn(bad);
    killed.wait_line("monitoring the", wait::LONG);
    // The user's next run comes before the watchdog.
    let pipe = open_watchdog_pipe(&killed);
    killed.kill();
    shop.answers(500, "");
    let parts = ["resuming", "it may call the new", "old version runs again"];
    site.deploy(bad, 1, &parts);
    drop(pipe);
    shop.answers(200, "v1");
    site.assert_tidy(1);

    // Most requests of the last minute have failed, which must not excuse this version.
    kill_at(bad, "monitoring the");
    shop.answers(500, "");
    shop.answers(200, "v1");
    shop.await_tidy();

    kill_at("INSTANCE=v3", "monitoring the");
    shop.await_tidy();
    shop.answers(200, "v3");
}
