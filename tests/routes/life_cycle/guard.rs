//! The proxy's guard, while muster is away. The service keeps answering on the address of a container that has ended, so a
//! status of 200 means that a request reached the stranger.

use end_to_end::process::{Signal, kill_by_pid};
use end_to_end::{http, wait};

use super::site::{Shape, Site, read};
use super::traffic::HOST;
use super::{KEEP, PROXIES};

/// Waits for a guard other than `earlier`, and returns its PID.
fn guard(site: &Site, earlier: i32) -> i32 {
    wait::until("a guard", wait::LONG, || {
        let text = read(&site.folder().ok_or("no folder")?.join("guard.pid"));
        text.parse().ok().filter(|pid| *pid != earlier).ok_or(text)
    })
}

fn await_end(pid: i32) {
    wait::until("the guard to end", wait::LONG, || {
        agent::process::run_name(pid).map_or(Ok(()), Err)
    });
}

/// nginx answers 502 for a route whose servers are all down, and haproxy 503.
fn assert_taken_out(site: &Site, host: &str) {
    site.answers(host, if site.proxy == "nginx" { 502 } else { 503 });
    site.answers(HOST, 200);
}

#[test]
fn an_ended_container_gets_no_requests_however_muster_is_away_and_returns_with_it() {
    for (shape, proxy) in [Shape::Confd, Shape::Up].into_iter().zip(PROXIES) {
        let mut site = Site::new(shape, proxy);
        site.start(&[KEEP]);
        let mut last = 0;
        for signal in [Signal::TERM, Signal::KILL, Signal::STOP] {
            site.follows("gone");
            let current = guard(&site, last);
            await_end(std::mem::replace(&mut last, current));
            match signal == Signal::STOP {
                true => site.muster.as_mut().unwrap().signal(signal),
                false => site.end(signal),
            }
            site.end_container("gone");
            assert_taken_out(&site, "gone.test");
            match signal == Signal::STOP {
                true => site.muster.as_mut().unwrap().signal(Signal::CONT),
                false => site.start(&[KEEP]),
            }
        }
        site.follows("gone");

        kill_by_pid(last.cast_unsigned());
        last = guard(&site, last);
        site.end(Signal::TERM);
        assert!(site.stop_proxy().status.success());
        await_end(last);
    }
}

#[test]
fn a_proxy_that_cannot_drop_a_reused_address_is_stopped() {
    let mut site = Site::new(Shape::Up, "nginx");
    site.start(&[KEEP]);
    site.follows("gone");
    let pid = guard(&site, 0);
    site.end(Signal::TERM);
    let file = site.folder().unwrap().join("nginx.cfg");
    std::fs::write(&file, read(&file) + "no_such_directive;\n").unwrap();
    site.end_container("gone");
    await_end(pid);
    assert!(http::get_from(site.address, "gone.test", "/").is_err());
    site.start(&[]);
    site.answers(HOST, 200);
}
