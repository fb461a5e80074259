//! The proxy through crashes, restarts and outages. The drills run each event under a request loop with an open stream
//! and a WebSocket; `--nocapture` shows what the clients saw.

mod addresses;
mod external_auth;
mod guard;
mod site;
mod traffic;

use std::io::Write as _;
use std::net::{Ipv6Addr, SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt as _;
use std::time::{Duration, Instant};

use end_to_end::authority::{Authority, Holder};
use end_to_end::process::Signal;
use end_to_end::{http, port, programs, wait};
use rustix::process::kill_process;

use self::site::{Shape, Site, read};
use self::traffic::{HOST, Seen};
use crate::routes::{curl, echo};

const KEEP: &str = "--proxy-keep";
const PROXIES: [&str; 2] = ["nginx", "haproxy"];
/// Allows for a debug build on a busy machine. Waiting for the open streams would take 30 s.
const OUTAGE_MAX: Duration = Duration::from_secs(10);
const NO_ENGINE: &str = "unix:///nonexistent/engine.sock";

#[track_caller]
fn assert_unnoticed(seen: &Seen) {
    assert!(seen.failures.is_empty() && seen.cut == 0, "{seen:?}");
}

/// The port was closed briefly, and no request got a wrong answer.
#[track_caller]
fn assert_brief(seen: &Seen) {
    let is_answer = |failure: &String| failure.starts_with("Ok");
    assert!(
        seen.outage < OUTAGE_MAX && !seen.failures.iter().any(is_answer),
        "{seen:?}"
    );
}

fn restarts(shape: Shape, proxy: &'static str) {
    let mut site = Site::new(shape, proxy);
    site.start(&[]);
    let master = site.master();
    assert_unnoticed(&site.drill("kill -9, start", |site| {
        site.end(Signal::KILL);
        site.start(&[KEEP]);
        site.follows("one");
    }));
    assert_unnoticed(&site.drill("restart with --proxy-keep", |site| {
        site.end(Signal::TERM);
        site.start(&[KEEP]);
    }));
    assert_unnoticed(&site.drill("the same with other flags", |site| {
        site.end(Signal::TERM);
        site.start(&["--trusted-proxies", "192.0.2.7"]);
        let file = site
            .folder()
            .expect("a folder")
            .join(format!("{proxy}.cfg"));
        wait::until("the new flags", wait::LONG, || {
            read(&file)
                .contains("192.0.2.7")
                .then_some(())
                .ok_or_else(String::new)
        });
        site.follows("two");
    }));
    assert_eq!(site.master(), master);
    assert_brief(&site.drill("kill -9 of the proxy's master", |site| {
        kill_process(master, Signal::KILL).expect("killed");
        site.follows("three");
    }));
    assert_ne!(site.master(), master);
    let seen = site.drill("restart without --proxy-keep", |site| {
        site.end(Signal::TERM);
        assert!(http::get(site.address, "/").is_err());
        site.start(&[]);
    });
    assert_brief(&seen);
    assert_eq!(seen.cut, 0);
    // The last proxy has ended with its streams, and deleted its PID file.
    site.follows("four");
}

#[test]
fn up_keeps_nginx_serving_through_restarts() {
    restarts(Shape::Up, "nginx");
}

#[test]
fn up_keeps_haproxy_serving_through_restarts() {
    restarts(Shape::Up, "haproxy");
}

#[test]
fn confd_keeps_nginx_serving_through_restarts() {
    restarts(Shape::Confd, "nginx");
}

#[test]
fn confd_keeps_haproxy_serving_through_restarts() {
    restarts(Shape::Confd, "haproxy");
}

#[test]
fn an_adopted_proxy_opens_a_new_https_port_unnoticed() {
    for proxy in PROXIES {
        let mut site = Site::new(Shape::Up, proxy);
        site.start(&[KEEP]);
        let master = site.master();
        let tls = SocketAddr::from(([127, 0, 0, 1], port::free()));
        site.listen = format!("{},{tls}", site.address);
        assert_unnoticed(&site.drill("restart with an HTTPS port", |site| {
            site.end(Signal::TERM);
            site.start(&[]);
            site.follows("one");
        }));
        assert_eq!(site.master(), master);
        let key = certs::SealingKey::read(&site.state().with_file_name("sealing.key"));
        let authority = certs::authority::certificate(&key.expect("a key"), &[]);
        let file = site.state().join("ca.pem");
        std::fs::write(&file, authority.expect("signed")).expect("written");
        let answer = curl(&file, &format!("https://{HOST}/"), tls);
        assert_eq!(answer.as_deref(), Ok("ok 200"));
        let url = format!("https://{HOST}:{}/", tls.port());
        let muster = site.muster.as_mut().expect("it runs");
        muster.wait_line(&url, wait::LONG);
    }
}

fn starts_without_the_store(proxy: &'static str) {
    let mut site = Site::new(Shape::Confd, proxy);
    let folder = tempfile::tempdir().expect("a folder");
    let certificates = folder.path().join("certificates");
    std::fs::create_dir(&certificates).expect("a folder");
    let holder = Holder {
        hosts: &["fixed.test"],
        ..Holder::default()
    };
    let pair = Authority::new(folder.path(), "ca").issue("fixed", holder);
    let both = read(&pair.certificate) + &read(&pair.key);
    std::fs::write(certificates.join("fixed.pem"), both).expect("written");
    let tls = SocketAddr::from(([127, 0, 0, 1], port::free()));
    site.listen = format!("{},{tls}", site.address);
    let flags = ["--proxy-certs", certificates.to_str().expect("text")];
    let store = site.store.as_ref().expect("a store").endpoint();
    echo::register(
        &store,
        "fixed",
        site.service,
        &["fixed.test/", "locked.test/ password"],
    );
    site.start(&flags);
    assert_unnoticed(&site.drill("kill -9, start without the store", |site| {
        site.store.as_mut().expect("a store").kill();
        site.end(Signal::KILL);
        site.start(&flags);
    }));
    assert_brief(&site.drill("stop, start without the store", |site| {
        site.end(Signal::TERM);
        site.start(&flags);
    }));
    let saved = std::fs::metadata(site.state().join("proxy-keys.json"));
    assert_eq!(saved.expect("a file").permissions().mode() & 0o777, 0o600);

    site.end(Signal::TERM);
    site.pretend_reboot();
    let started = Instant::now();
    site.start(&flags);
    site.answers(HOST, 503);
    println!(
        "| reboot without the store | Confd | {proxy} | serves after {} ms |",
        started.elapsed().as_millis()
    );
    site.answers("locked.test", 401);
    let answer = curl(&folder.path().join("ca.pem"), "https://fixed.test/", tls);
    assert_eq!(answer.as_deref(), Ok("ok 200"));
    site.store.as_mut().expect("a store").restart();
    site.follows("later");
}

#[test]
fn nginx_serves_the_saved_routes_without_the_store() {
    starts_without_the_store("nginx");
}

#[test]
fn haproxy_serves_the_saved_routes_without_the_store() {
    starts_without_the_store("haproxy");
}

fn outlives_its_records(proxy: &'static str) {
    let mut site = Site::new(Shape::UpBesideStore, proxy);
    site.start(&[KEEP]);
    let expire = |site: &Site| {
        let client = site.store.as_ref().expect("a store").client();
        assert_eq!(client.run(&["del", "--prefix", "/services/"]).trim(), "1");
    };
    assert_unnoticed(&site.drill("restart after the records expired", |site| {
        site.end(Signal::TERM);
        expire(site);
        site.start(&[KEEP]);
    }));
    assert_unnoticed(&site.drill("the same without the engine", |site| {
        site.end(Signal::TERM);
        expire(site);
        site.docker_host = NO_ENGINE.to_owned();
        site.start(&[KEEP]);
    }));
}

#[test]
fn nginx_keeps_routes_until_the_registrator_has_caught_up() {
    outlives_its_records("nginx");
}

#[test]
fn haproxy_keeps_routes_until_the_registrator_has_caught_up() {
    outlives_its_records("haproxy");
}

#[test]
fn after_a_reboot_up_trusts_no_container_address_before_the_engine_confirms_it() {
    let mut site = Site::new(Shape::Up, "nginx");
    site.start(&[]);
    site.answers(HOST, 200);
    site.end(Signal::TERM);
    site.pretend_reboot();
    site.docker_host = NO_ENGINE.to_owned();
    site.start(&[]);
    site.answers(HOST, 503);
    site.end(Signal::TERM);
    site.docker_host = site.engine.address();
    site.start(&[]);
    site.answers(HOST, 200);
}

#[test]
fn after_a_power_cut_up_does_not_wait_for_the_lease_of_its_last_registrator() {
    let mut site = Site::new(Shape::Up, "nginx");
    site.start(&[]);
    site.answers(HOST, 200);
    site.end(Signal::KILL);
    assert!(site.stop_proxy().status.success());
    site.mount_other_boot_id();
    let started = Instant::now();
    site.start(&[]);
    site.answers(HOST, 200);
    println!(
        "| power cut | Up | nginx | serves after {} ms |",
        started.elapsed().as_millis()
    );
    assert!(started.elapsed() < OUTAGE_MAX);
}

/// A state folder that was full or read-only lags behind the running proxy.
#[test]
fn an_outdated_state_folder_undoes_no_protection() {
    let mut site = Site::new(Shape::Confd, "haproxy");
    let store = site.store.as_ref().expect("a store").endpoint();
    let service = site.service;
    let allow = |network: &str| {
        let route = serde_json::json!({"host": "list.test", "options": {"allow": [network]}});
        echo::put(&store, ("list", "a"), service, &[route]);
    };
    let (state, copy) = (site.state(), site.state().with_extension("old"));
    allow("10.0.0.0/8");
    site.start(&[KEEP]);
    site.answers("list.test", 403);
    site.end(Signal::TERM);
    let copied = std::process::Command::new("cp")
        .arg("-a")
        .args([&state, &copy])
        .status();
    assert!(copied.expect("cp runs").success());

    // The saved keys cannot be replaced.
    std::fs::create_dir(state.join("proxy-keys.json.new")).expect("a folder");
    allow("127.0.0.0/8");
    site.start(&[KEEP]);
    site.answers("list.test", 200);
    site.end(Signal::TERM);
    assert!(!state.join("proxy-keys.json").exists());

    std::fs::remove_dir_all(&state).expect("removed");
    std::fs::rename(&copy, &state).expect("restored");
    allow("10.0.0.0/8");
    site.start(&[]);
    site.answers("list.test", 403);
}

#[test]
fn a_master_that_starts_on_a_full_disk_is_recorded_once_there_is_space() {
    let mut site = Site::new(Shape::Confd, "nginx");
    site.start(&[]);
    site.answers(HOST, 200);
    let staged = site.folder().expect("a folder").join("process.json.new");
    let first = site.master();
    std::os::unix::fs::symlink("/dev/full", &staged).expect("a link");
    kill_process(first, Signal::KILL).expect("killed");
    let muster = site.muster.as_mut().expect("muster");
    muster.wait_line("No space left on device", wait::LONG);
    site.answers(HOST, 200);

    std::fs::remove_file(&staged).expect("removed");
    site.follows("later");
    let second = site.master();
    assert_unnoticed(&site.drill("kill -9, start after a full disk", |site| {
        site.end(Signal::KILL);
        site.start(&[]);
        site.follows("adopted");
    }));
    assert!(second != first && site.master() == second);
}

#[test]
fn a_second_start_fails_and_leaves_the_first_alone() {
    let mut site = Site::new(Shape::UpBesideStore, "nginx");
    site.start(&[]);
    assert_unnoticed(&site.drill("a second start", |site| {
        let mut second = site.spawn(&[]);
        assert!(!site.stop_proxy().status.success());
        assert!(!second.wait_exit(wait::LONG).success());
        assert!(second.tail().contains("MUSTER_JOIN"), "{}", second.tail());
        assert!(
            second.tail().contains("another muster runs the proxy"),
            "{}",
            second.tail()
        );
        site.follows("later");
    }));
}

#[test]
fn a_kept_proxy_is_replaced_for_another_program_or_port_and_stopped_on_request() {
    let mut site = Site::new(Shape::Confd, "nginx");
    site.start(&[KEEP]);
    assert_brief(&site.drill("restart with the other proxy", |site| {
        site.end(Signal::TERM);
        site.proxy = "haproxy";
        site.start(&[KEEP]);
        site.follows("later");
    }));
    site.end(Signal::TERM);

    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    site.listen = taken.local_addr().expect("its address").to_string();
    assert!(!site.spawn(&[KEEP]).wait_exit(wait::LONG).success());
    site.answers(HOST, 200);

    let old = site.address;
    site.address.set_port(port::free());
    site.listen = site.address.to_string();
    site.start(&[KEEP]);
    site.answers(HOST, 200);
    assert!(http::get(old, "/").is_err());
    site.end(Signal::TERM);
    let folder = site.folder().expect("a folder");
    assert!(site.stop_proxy().status.success());
    assert!(http::get(site.address, "/").is_err() && !folder.exists());
}

#[test]
fn workers_without_a_master_are_replaced_by_the_next_start() {
    let mut site = Site::new(Shape::Confd, "nginx");
    site.start(&[]);
    assert_brief(&site.drill("kill -9 of muster and the master", |site| {
        let master = site.master();
        site.end(Signal::KILL);
        kill_process(master, Signal::KILL).expect("killed");
        site.start(&[]);
        site.follows("later");
    }));
}

#[test]
fn output_without_a_reader_is_bounded_and_reaches_the_next_muster() {
    let mut site = Site::new(Shape::Confd, "haproxy");
    site.start(&[]);
    site.answers(HOST, 200);
    site.end(Signal::KILL);
    let pipe = std::fs::File::options()
        .write(true)
        .open(site.folder().expect("a folder").join("stdout"));
    let mut pipe = pipe.expect("the pipe");
    rustix::fs::fcntl_setfl(&pipe, rustix::fs::OFlags::NONBLOCK).expect("a flag");
    let line = format!("meanwhile {}\n", "x".repeat(1013));
    let lines = (0..2048).take_while(|_| pipe.write_all(line.as_bytes()).is_ok());
    assert!(lines.count() <= 1024);
    // haproxy logs this refusal.
    site.answers("a,b", 400);
    site.answers(HOST, 200);
    site.start(&[]);
    site.muster
        .as_mut()
        .expect("muster")
        .wait_line("meanwhile", wait::LONG);
}

#[test]
fn a_port_means_both_address_families_and_an_address_only_itself() {
    for proxy in PROXIES {
        let mut site = Site::new(Shape::Up, proxy);
        let port = site.address.port();
        for (listen, has_ipv6) in [
            (format!(":{port}"), true),
            (format!("0.0.0.0:{port}"), false),
        ] {
            site.listen = listen;
            site.start(&[KEEP]);
            site.follows(&has_ipv6.to_string());
            let answer = http::get_from((Ipv6Addr::LOCALHOST, port).into(), HOST, "/");
            assert_eq!(
                answer.ok().map(|one| one.status),
                has_ipv6.then_some(200),
                "{proxy}"
            );
            site.end(Signal::TERM);
        }
    }
}

/// With a `/run` of its own, because other tests have created the parent of the proxy's folder.
#[test]
fn workers_read_their_files_under_a_strict_umask() {
    let mut site = Site::new(Shape::Confd, "nginx");
    site.prelude = "umask 027".to_owned();
    site.mount("-t tmpfs run /run");
    let store = site.store.as_ref().expect("a store").endpoint();
    echo::register(
        &store,
        "locked",
        echo::service("locked"),
        &["locked.test/ password"],
    );
    site.start(&[]);
    site.answers("locked.test", 401);
    let received = echo::send(site.address, "/", &["Host: locked.test", echo::LOGIN]);
    site.end(Signal::TERM);
    assert_eq!(received.map(|one| one.service), Ok("locked".to_owned()));
}

#[test]
fn newest_nginx_starts_although_its_compiled_in_group_is_missing() {
    let program = programs::peer("nginx/bin/nginx");
    let mut site = Site::new(Shape::Confd, "nginx");
    site.prelude = format!(
        "PATH='{}':$PATH",
        program.parent().expect("a folder").display()
    );
    site.start(&[]);
    assert_unnoticed(&site.drill("kill -9, start with the newest nginx", |site| {
        site.end(Signal::KILL);
        site.start(&[]);
        site.follows("later");
    }));
}

#[test]
fn a_reload_that_takes_long_is_not_rolled_back() {
    let mut site = Site::new(Shape::Confd, "nginx");
    site.start(&[]);
    assert_unnoticed(&site.drill("a reload of 12 s", |site| {
        let master = site.master();
        kill_process(master, Signal::STOP).expect("stopped");
        site.run_container("later");
        std::thread::sleep(Duration::from_secs(12));
        kill_process(master, Signal::CONT).expect("continued");
        site.answers("later.test", 200);
    }));
    let log = site.muster.as_ref().expect("muster").lines().join("\n");
    assert!(!log.contains("no new workers"), "{log}");
}
