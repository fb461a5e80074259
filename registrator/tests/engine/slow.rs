//! A registry that answers too late for a session, but still takes renewals.

#![allow(clippy::unwrap_used, reason = "a test's own harness")]

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use end_to_end::consul::Consul;
use end_to_end::wait;
use registrator::Config;
use store_client::endpoint::Endpoint;

use crate::fixture::{EXITS_ON_TERM, Fixture, Running};

const POLL: Duration = Duration::from_millis(100);

/// Passes on all requests. While `is_slow` is set, it holds back the responses to those that start with a given text.
struct SlowLine {
    address: SocketAddr,
    is_slow: Arc<AtomicBool>,
    /// New connections are dropped.
    is_closed: Arc<AtomicBool>,
}

impl SlowLine {
    fn to(server: String, request_start: &'static str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, is_slow) = (listener.local_addr().unwrap(), Arc::default());
        let switch: Arc<AtomicBool> = Arc::clone(&is_slow);
        let is_closed = Arc::new(AtomicBool::new(false));
        let drops = Arc::clone(&is_closed);
        spawn(move || {
            for client in listener
                .incoming()
                .flatten()
                .filter(|_| !drops.load(Relaxed))
            {
                let server = TcpStream::connect(&server).unwrap();
                let matches = Arc::new(AtomicBool::new(false));
                let (is_slow, has_matched) = (Arc::clone(&switch), Arc::clone(&matches));
                copy(&client, &server, move |request| {
                    matches.store(request.starts_with(request_start.as_bytes()), Relaxed);
                });
                copy(&server, &client, move |_| {
                    while is_slow.load(Relaxed) && has_matched.load(Relaxed) {
                        sleep(POLL);
                    }
                });
            }
        });
        Self {
            address,
            is_slow,
            is_closed,
        }
    }

    /// Keeps an agent without a session for `time`, during which its record must stay.
    fn assert_kept(&self, mut config: Config, time: Duration, has_record: impl Fn() -> bool) {
        config.resync = Duration::from_secs(1);
        let agent = Running::start(config).ready();
        let probe = || has_record().then_some(()).ok_or("no record".to_owned());
        wait::until("the record", wait::LONG, probe);
        self.is_slow.store(true, Relaxed);
        agent.shows("a failed session", |status| !status.store.up);
        wait::stays("the record", time, probe);
        assert!(!agent.status().store.up);
        self.is_slow.store(false, Relaxed);
        agent.shows("a new session", |status| status.store.up);
        assert!(has_record());
    }
}

fn copy(from: &TcpStream, to: &TcpStream, inspect: impl Fn(&[u8]) + Send + 'static) {
    let (mut from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
    spawn(move || {
        let mut buffer = [0; 8_192];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            inspect(&buffer[..length]);
            if to.write_all(&buffer[..length]).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
}

fn config_through(fixture: &Fixture, line: &SlowLine) -> Config {
    let mut config = fixture.config();
    config.store.endpoints = Endpoint::parse_list(&line.address.to_string()).unwrap();
    config.ttl_seconds = 10;
    config
}

#[test]
fn a_record_outlasts_a_slow_etcd() {
    let fixture = Fixture::new();
    let _container = fixture.container(&[], EXITS_ON_TERM);
    let line = SlowLine::to(fixture.store.endpoint().replace("http://", ""), "");
    line.assert_kept(
        config_through(&fixture, &line),
        Duration::from_secs(20),
        || fixture.keys().len() == 1,
    );
}

#[test]
fn a_record_outlasts_a_lost_member_beside_a_slow_one_and_its_agent_shows_an_error() {
    let fixture = Fixture::new();
    let container = fixture.container(&[], EXITS_ON_TERM);
    let server = fixture.store.endpoint().replace("http://", "");
    let first = SlowLine::to(server.clone(), "");
    // Longer than any attempt to open a session waits.
    let second = late_first_answer(server, Duration::from_secs(7));
    let mut config = fixture.config();
    config.store.endpoints = Endpoint::parse_list(&format!("{},{second}", first.address)).unwrap();
    config.store.ping_interval = Duration::from_secs(5);
    config.store.ping_timeout = Duration::from_secs(1);
    (config.ttl_seconds, config.publish_status) = (24, true);
    let _agent = Running::start(config).ready();
    fixture.becomes(&[&container]);
    let await_error = |expected| {
        wait::until("the agent's status", wait::LONG, || {
            let found = fixture.keys_below(catalog::agent::PREFIX);
            let is_right = found
                .iter()
                .any(|(_, status)| status.contains("no session") == expected);
            is_right.then_some(()).ok_or(format!("{found:?}"))
        });
    };
    await_error(false);
    first.is_closed.store(true, Relaxed);
    first.is_slow.store(true, Relaxed);
    wait::stays("the record", Duration::from_secs(35), || {
        (fixture.keys().len() == 1)
            .then_some(())
            .ok_or("no record".to_owned())
    });
    await_error(true);
    first.is_slow.store(false, Relaxed);
    first.is_closed.store(false, Relaxed);
    await_error(false);
}

#[test]
fn a_replaced_agent_does_not_renew_the_records_of_its_successor() {
    let fixture = Fixture::new();
    let container = fixture.container(&[], EXITS_ON_TERM);
    let [line, fast] =
        [(); 2].map(|()| SlowLine::to(fixture.store.endpoint().replace("http://", ""), ""));
    let first = Running::start(config_through(&fixture, &line)).ready();
    // Only its old connection recovers, so it opens no session.
    line.is_closed.store(true, Relaxed);
    line.is_slow.store(true, Relaxed);
    first.shows("a failed session", |status| !status.store.up);
    line.is_slow.store(false, Relaxed);
    let second = Running::start(Config {
        takeover: true,
        ..config_through(&fixture, &fast)
    })
    .ready();
    fixture.becomes(&[&container]);
    second.kill();
    fixture.becomes(&[]);
}

#[test]
fn a_record_outlasts_a_slow_consul() {
    let (fixture, consul) = (Fixture::new(), Consul::start());
    let _container = fixture.container(&[], EXITS_ON_TERM);
    let name = &fixture.service;
    let assert_kept = |scheme: &str, prefix: &str, path: &str, text: &str| {
        let line = SlowLine::to(consul.address().to_string(), "GET");
        let config = fixture.config_for(&format!("{scheme}://{}{prefix}", line.address));
        // Consul lets a session last for twice its TTL.
        line.assert_kept(config, Duration::from_secs(22), || {
            consul.get(path).contains(text)
        });
    };
    // A listing of no keys would fail.
    consul.put("/v1/kv/other", "");
    std::thread::scope(|scope| {
        scope.spawn(|| {
            assert_kept(
                "consul",
                "",
                &format!("/v1/health/checks/{name}"),
                "passing",
            );
        });
        assert_kept(
            "consulkv",
            "/services",
            "/v1/kv/?keys",
            &format!("services/{name}/"),
        );
    });
}

/// Returns an address of `server` at which each connection gets its first answer after `delay`.
fn late_first_answer(server: String, delay: Duration) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    spawn(move || {
        for client in listener.incoming().flatten() {
            let (server, due) = (TcpStream::connect(&server).unwrap(), Instant::now() + delay);
            copy(&client, &server, |_| {});
            copy(&server, &client, move |_| {
                sleep(due.saturating_duration_since(Instant::now()));
            });
        }
    });
    address
}

#[test]
fn an_agent_connects_although_the_first_answer_always_takes_three_seconds() {
    let fixture = Fixture::new();
    let server = fixture.store.endpoint().replace("http://", "");
    let mut config = fixture.config();
    config.store.endpoints =
        Endpoint::parse_list(&late_first_answer(server, Duration::from_secs(3))).unwrap();
    let _agent = Running::start(config);
    fixture.becomes(&[&fixture.container(&[], EXITS_ON_TERM)]);
}
