//! The web UI in a fleet: on a worker, which may read only a part of the store, and while the fleet loses its leader.

use end_to_end::browser::{Browser, DESKTOP, LARGE_PHONE};
use end_to_end::wait;

use super::{Host, fleet_of};

#[test]
fn a_workers_page_shows_the_routes_and_hosts() {
    let (mut member, mut worker) = (Host::new("m"), Host::new("w"));
    member.start();
    worker.join(&member.invite(&["--worker"]));
    let browser = Browser::start();
    browser.open(&format!("{}/ui/", worker.endpoint));
    browser.wait("main", "No container claims a host name");
    member.put("/muster/routes/services/a.test/", r#"{"service":"shop"}"#);
    browser.wait("main table.routes", "failing a.test shop");
    browser.press("3");
    browser.wait("main [data-key=m]", "member, leader");
    browser.wait("main [data-key=w]", "worker");
    browser.press("4");
    browser.wait("main", "no permission to read /muster/certificates/");
    browser.press("5");
    browser.wait("main .members", "m leader muster");
    browser.wait("main .members", &member.address.to_string());
    browser.wait("main .figures", "Leader m ");
    browser.wait_empty("#banner");
    assert_eq!(browser.console_errors(), Vec::<String>::new());
}

#[test]
fn the_web_ui_follows_a_new_leader_and_says_when_there_is_none() {
    let mut hosts = fleet_of::<3>();
    let leader = wait::until("a leader", wait::LONG, || {
        let statuses = hosts[0].entries("status")?;
        let found = statuses
            .values()
            .position(|status| status["vote"] == "leader");
        found.ok_or_else(|| format!("{statuses:?}"))
    });
    hosts.rotate_left(leader);
    let [leader, viewed, third] = &mut hosts;
    let browser = Browser::start();
    browser.open(&format!("{}/ui/#/hosts", viewed.endpoint));
    browser.wait("main .summary", "3 hosts");

    leader.kill();
    let row = format!("main [data-key={}]", leader.name);
    browser.wait(&row, &format!("silent {}", leader.name));
    browser.wait(
        &format!("{row} .hint"),
        &format!("muster hosts remove {}", leader.name),
    );
    browser.wait(
        &format!("main tbody:not([data-key={}])", leader.name),
        "member, leader",
    );
    browser.wait("header nav a.marked", "Hosts");
    browser.wait("#link", "live");

    third.kill();
    browser.wait("#link", "no leader");
    browser.wait("#banner", "The data shown may be out of date.");

    leader.start();
    browser.wait("#link", "live");
    browser.wait_empty("#banner");
    browser.wait(
        &format!("main [data-key={}]", third.name),
        &format!("silent {}", third.name),
    );

    browser.press("5");
    browser.wait("main .members", &format!("{} silent", third.name));
    for host in [&*viewed, &*leader] {
        browser.wait("main .members th", &host.name);
        browser.wait("main .members", &host.address.to_string());
    }
    for size in [LARGE_PHONE, DESKTOP] {
        browser.resize(size);
        browser.screenshot(&format!("fleet-store-{}", size.0));
    }
    assert_eq!(browser.console_errors(), Vec::<String>::new());
}
