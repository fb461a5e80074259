//! The address of a container that has ended may belong to another one. Here the service keeps answering on it, so a
//! status of 200 means that a request reached the stranger.

use end_to_end::fake_engine::FakeEngine;
use end_to_end::process::Signal;
use end_to_end::{http, port, wait};

use super::site::{Shape, Site};
use super::traffic::HOST;
use super::{KEEP, NO_ENGINE, assert_unnoticed};
use crate::dns::dig;

/// A site that runs the containers `drill` and `gone`, with DNS on the returned port.
fn started(shape: Shape, proxy: &'static str) -> (Site, u16) {
    let (mut site, dns) = (Site::new(shape, proxy), port::free());
    site.run_container("gone");
    start(&mut site, dns);
    for name in ["drill", "gone"] {
        site.answers(&format!("{name}.test"), 200);
        resolves(dns, name, true);
    }
    (site, dns)
}

fn start(site: &mut Site, dns: u16) {
    site.start(&[&format!("--dns=127.0.0.1:{dns}")]);
}

/// Whether the name has an address; an error while the server cannot tell.
fn has_address(dns: u16, name: &str) -> Result<bool, String> {
    let output = dig(&format!("-p {dns} @127.0.0.1 {name}.muster.internal"));
    match output.contains("NOERROR") || output.contains("NXDOMAIN") {
        true => Ok(!output.contains("ANSWER: 0")),
        false => Err(output),
    }
}

#[track_caller]
fn resolves(dns: u16, name: &str, expected: bool) {
    wait::until(&format!("the answer for {name}"), wait::LONG, || {
        (has_address(dns, name)? == expected)
            .then_some(())
            .ok_or_else(String::new)
    });
}

fn first_status(site: &Site, host: &str) -> u16 {
    wait::until("a response", wait::LONG, || {
        http::get_from(site.address, host, "/").map(|response| response.status)
    })
}

/// The first status of the container's route, and whether the first answer for its name has an address.
fn first_answers(site: &Site, dns: u16, name: &str) -> (u16, bool) {
    let status = first_status(site, &format!("{name}.test"));
    let has_address = wait::until("an answer", wait::LONG, || has_address(dns, name));
    (status, has_address)
}

#[track_caller]
fn assert_only_running_containers_are_served(site: &Site, dns: u16) {
    assert_eq!(first_answers(site, dns, "gone"), (503, false));
    assert_eq!(first_answers(site, dns, "drill"), (200, true));
    site.end_container("drill");
    site.answers(HOST, 503);
    resolves(dns, "drill", false);
}

#[test]
fn a_start_without_the_engine_serves_a_container_only_while_it_runs() {
    let (mut site, dns) = started(Shape::Up, "nginx");
    site.end(Signal::TERM);
    site.end_container("gone");
    site.docker_host = NO_ENGINE.to_owned();
    start(&mut site, dns);
    assert_only_running_containers_are_served(&site, dns);
}

#[test]
fn a_start_without_the_store_serves_a_container_only_while_it_runs() {
    let (mut site, dns) = started(Shape::UpBesideStore, "haproxy");
    site.store.as_mut().expect("a store").kill();
    site.end(Signal::TERM);
    site.end_container("gone");
    start(&mut site, dns);
    assert_only_running_containers_are_served(&site, dns);
}

#[test]
fn a_container_that_ends_during_an_outage_of_the_store_is_not_served() {
    let (mut site, dns) = started(Shape::UpBesideStore, "nginx");
    site.store.as_mut().expect("a store").kill();
    site.end_container("gone");
    site.answers("gone.test", 503);
    resolves(dns, "gone", false);
    assert_eq!(first_answers(&site, dns, "drill"), (200, true));
    site.store.as_mut().expect("a store").restart();
    site.follows("gone");
    resolves(dns, "gone", true);
}

#[test]
fn a_container_that_ends_during_an_outage_of_the_engine_is_not_served() {
    let (mut site, dns) = started(Shape::Up, "nginx");
    // This ends the engine that muster knows.
    site.engine = FakeEngine::start();
    site.end_container("gone");
    site.answers("gone.test", 503);
    resolves(dns, "gone", false);
    assert_eq!(first_answers(&site, dns, "drill"), (200, true));
}

#[test]
fn after_a_reboot_without_the_engine_the_records_in_the_store_are_not_served() {
    let (mut site, dns) = started(Shape::Up, "nginx");
    site.end(Signal::TERM);
    site.mount_other_boot_id();
    site.docker_host = NO_ENGINE.to_owned();
    for _ in 0..2 {
        start(&mut site, dns);
        assert_eq!(first_answers(&site, dns, "drill"), (503, false));
        site.end(Signal::TERM);
    }
    site.docker_host = site.engine.address();
    start(&mut site, dns);
    site.answers(HOST, 200);
    resolves(dns, "drill", true);
}

#[test]
fn confd_does_not_serve_an_ended_container_whose_record_is_still_in_the_store() {
    let mut site = Site::new(Shape::Confd, "nginx");
    site.run_container("gone");
    site.start(&[]);
    site.answers("gone.test", 200);
    site.end(Signal::TERM);
    site.registrator.as_mut().expect("a registrator").kill();
    site.end_container("gone");
    site.start(&[]);
    assert_ne!(first_status(&site, "gone.test"), 200);
}

#[test]
fn a_start_with_the_engine_never_serves_a_container_that_was_removed_meanwhile() {
    let mut site = Site::new(Shape::Up, "nginx");
    site.run_hidden_container("gone");
    site.start(&[]);
    site.answers("gone.test", 200);
    site.end(Signal::TERM);
    site.end_container("gone");
    site.muster = Some(site.spawn(&[]));
    assert_ne!(first_status(&site, "gone.test"), 200);
    site.answers(HOST, 200);
}

#[test]
fn without_the_engine_a_hidden_process_is_served_only_by_a_proxy_that_has_kept_serving_it() {
    let mut site = Site::new(Shape::Up, "nginx");
    site.run_hidden_container("drill");
    site.start(&[KEEP]);
    assert_unnoticed(
        &site.drill("restart without the engine, processes hidden", |site| {
            site.end(Signal::TERM);
            site.docker_host = NO_ENGINE.to_owned();
            site.start(&[]);
        }),
    );
    site.end(Signal::TERM);
    // The second start adopts a proxy that has closed the route.
    for _ in 0..2 {
        site.start(&[KEEP]);
        assert_eq!(first_status(&site, HOST), 503);
        site.end(Signal::TERM);
        assert_eq!(first_status(&site, HOST), 503);
    }
}

#[test]
fn a_container_that_ends_while_its_registrator_stands_still_is_not_served() {
    let mut site = Site::new(Shape::Confd, "nginx");
    site.run_container("gone");
    site.start(&[]);
    site.answers("gone.test", 200);
    site.registrator.as_mut().expect("a registrator").kill();
    site.end_container("gone");
    site.answers("gone.test", 503);
    // Not because its lease has ended.
    let keys = site
        .store
        .as_ref()
        .expect("a store")
        .client()
        .pairs("/services/");
    assert!(
        keys.expect("the records")
            .iter()
            .any(|(_, record)| record.contains("gone.test"))
    );
}
