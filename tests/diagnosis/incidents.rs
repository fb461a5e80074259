//! Incidents in the tutorial's shop. The operator on h1 knows only that `shop.test` fails.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use end_to_end::browser::{Browser, DESKTOP, PHONE};
use end_to_end::host::Host;
use end_to_end::net::Net;
use end_to_end::{http, wait};

use super::{start_fleet, tutorial_file};
use crate::grants::containers::await_text;
use crate::hosts::projects::Projects;
use crate::hosts::{await_status, hosts_in};

/// The tutorial's name answers only on the host itself.
const ROUTE: &str = "shop.test";

/// The host, the command that breaks the shop, the cause, and the command that mends it.
const INCIDENTS: [(usize, &str, &str, &str); 8] = [
    (
        2,
        "docker kill shop-cache",
        "shop-cache has no instance; it last ran on h3, where shop-cache has stopped",
        "docker start shop-cache",
    ),
    (
        2,
        // The engine gives up if the processes get no CPU to freeze on within a moment.
        "timeout 60 sh -c 'until docker pause shop-db; do sleep 0.2; done'",
        "shop-db has no instance; it last ran on h3, where shop-db is paused",
        "docker unpause shop-db",
    ),
    (
        2,
        "docker exec shop-cache redis-cli config set bind 127.0.0.1",
        "shop-cache gets no connections from h2: the instance on h3 did not accept it",
        "docker exec shop-cache redis-cli config set bind 0.0.0.0",
    ),
    (
        1,
        "docker kill shop-db",
        "the link shop-db to shop-db on h2 has stopped",
        "docker start shop-db",
    ),
    (
        1,
        "docker kill shop-api",
        "shop-api has no instance; it last ran on h2",
        "docker start shop-api",
    ),
    (
        0,
        "muster grant remove web",
        "the link shop-api to shop-api on h1 is refused: its grant web does not exist",
        "muster grant add web --connect shop-api",
    ),
    (
        0,
        "muster grant add api --replace --connect shop-db",
        "the link shop-cache to shop-cache on h2 is refused: its grant api does not include that service",
        "muster grant add api --connect shop-cache",
    ),
    (
        0,
        "muster drain service/shop-db",
        "shop-db has no instance that takes connections; on h3, its state is draining",
        "muster undrain service/shop-db",
    ),
];

/// Ends the clients, also after a failure.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Waits until the first line of each view has the cause.
#[track_caller]
fn await_cause(host: &mut Host, browser: &Browser, cause: &str) {
    let started = Instant::now();
    browser.wait("main .finding:first-child", cause);
    println!("{:?} until the page said: {cause}", started.elapsed());
    wait::until(cause, wait::LONG, || {
        let text = host
            .try_run(&format!("muster explain {ROUTE}"))
            .err()
            .unwrap_or_default();
        // The command and the route come first.
        let first = text.lines().nth(2).unwrap_or_default();
        (first.starts_with("  FAILED cause") && first.contains(cause))
            .then_some(())
            .ok_or(text)
    });
    await_text(host, "muster doctor", cause);
    host.muster().wait_line(cause, wait::LONG);
}

#[track_caller]
fn await_recovery(host: &Host, browser: &Browser) {
    await_status(host, ROUTE, 200);
    wait::until("a page without a cause", wait::LONG, || {
        let text = browser.text("main .finding");
        text.is_empty().then_some(()).ok_or(text)
    });
}

fn look_at_the_missing_cache(host: &Host, browser: &Browser) {
    assert_eq!(browser.text("main .finding.warn"), "");
    assert_eq!(browser.text(".chain .box.fails"), "shop-cache no instance");
    browser.wait(".chain", "shop-db 1 up on h3 postgres");
    browser.wait("aside .journal", "shop-cache");
    for tab in ["routes", "services", "grants"] {
        browser.wait("header nav a.marked", &tab[1..]);
    }
    for (size, name) in [(PHONE, "calls-phone"), (DESKTOP, "calls")] {
        browser.resize(size);
        assert_eq!(
            browser.run("return document.documentElement.scrollWidth <= innerWidth"),
            true
        );
        browser.screenshot(name);
    }
    await_text(
        host,
        "muster traffic | head -1",
        "shop.test fails; the cause: shop-cache has no instance",
    );
    await_text(host, "muster services | tr -s ' '", "shop-cache missing");
    await_text(
        host,
        "muster traffic shop-cache | tr -s ' '",
        "shop-cache missing h2 api shop-cache",
    );
    await_text(
        host,
        "muster explain shop-api",
        "FAILED    shop-cache has no instance",
    );
}

#[test]
fn each_view_names_the_cause_of_each_incident_first() {
    let net = Net::new(3);
    let mut hosts = hosts_in::<3>(&net);
    let projects = hosts.each_mut().map(Projects::start_on);
    let page = format!("http://{}:2379", hosts[0].address);
    start_fleet(
        &mut hosts.each_mut(),
        &format!("--listen-client-urls http://127.0.0.1:2379,{page}"),
    );
    for (host, projects) in hosts.iter().zip(&projects) {
        let file = tutorial_file(&host.name).replace("shop.localhost", ROUTE);
        projects.up(host, "shop", &file);
    }
    await_status(&hosts[0], ROUTE, 200);
    await_text(
        &hosts[0],
        &format!("muster explain {ROUTE}"),
        "ok     calls       shop-api → shop-db on h3 (postgres)",
    );
    let browser = Browser::start();
    browser.open(&format!("{page}/ui/#/route/{ROUTE}"));

    let (is_over, front) = (AtomicBool::new(false), hosts[0].front_end());
    std::thread::scope(|scope| {
        let _stop = Stop(&is_over);
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                let _ = http::get_from(front, ROUTE, "/");
                std::thread::sleep(Duration::from_millis(300));
            }
        });
        for (at, (host, fault, cause, repair)) in INCIDENTS.into_iter().enumerate() {
            hosts[host].run(fault);
            await_cause(&mut hosts[0], &browser, cause);
            if at == 0 {
                look_at_the_missing_cache(&hosts[0], &browser);
            }
            hosts[host].run(repair);
            await_recovery(&hosts[0], &browser);
        }
        let restore = "docker-compose -p shop -f shop.yml up --detach --force-recreate cache";
        hosts[1].run("docker network disconnect shop_default shop-cache");
        await_cause(
            &mut hosts[0],
            &browser,
            "the link shop-cache to shop-cache on h2 is on no network",
        );
        hosts[1].run(restore);
        await_recovery(&hosts[0], &browser);
        hosts[1].run("docker rm --force shop-cache");
        let removed = "the link shop-cache to shop-cache on h2 was removed";
        browser.wait("main .finding.warn", removed);
        await_text(
            &hosts[0],
            &format!("muster explain {ROUTE} | head -2"),
            removed,
        );
        hosts[1].run(restore);
        await_recovery(&hosts[0], &browser);

        net.cut(1, 2);
        net.cut(2, 1);
        await_cause(
            &mut hosts[0],
            &browser,
            "gets no connections from h2: the instance on h3 is not reached",
        );
        net.heal();
        await_recovery(&hosts[0], &browser);

        net.isolate(2);
        await_text(
            &hosts[0],
            "muster explain shop-db",
            "left out: its host h3 is silent",
        );
        await_text(&hosts[0], "muster services | tr -s ' '", "shop-db silent");
        // The row goes when the record expires, but the cause stays.
        browser.run("location.hash = '#/services'");
        browser.wait("main [data-key=shop-db]", "0 of 1 up");
        browser.run(&format!("location.hash = '#/route/{ROUTE}'"));
        await_cause(&mut hosts[0], &browser, "is silent");
    });
    assert_eq!(browser.console_errors(), [""; 0]);
}
