//! The upgrade of a fleet with unrelated Compose projects, whose service has the name of their image.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::Duration;

use end_to_end::confdir::Confdir;
use end_to_end::host::Host;
use end_to_end::net::Net;
use end_to_end::played_engine::PlayedEngine;
use end_to_end::process::Signal;
use end_to_end::{wait, web};
use serde_json::json;

use super::{MUSTER, await_instances, await_voters, hosts_in, start_pair};
use crate::grants::containers::await_text;

/// Between two requests of one client.
const REQUEST_PAUSE: Duration = Duration::from_millis(10);

#[test]
fn a_released_fleet_with_unnamed_compose_services_keeps_its_requests_drains_and_holders() {
    const UP: &str = "muster up --proxy --proxy-keep";
    let released = std::env::var_os("MUSTER_EARLIER").expect("the last release's binary");
    let net = Net::new(3);
    let mut hosts = hosts_in::<3>(&net);
    let mut engines = hosts.each_mut().map(PlayedEngine::start);
    for at in 0..3 {
        hosts[at].install(Path::new(&released));
        let token = (at > 0).then(|| hosts[0].run("muster invite --quiet"));
        let join = token.map(|token| format!(" --join {token}"));
        hosts[at].start(&format!("{UP}{}", join.unwrap_or_default()));
        hosts[at].muster().wait_line("muster is up", wait::LONG);
    }
    await_voters(&hosts[0]);
    let mut run = |at: usize, project: &str, image: &str, label: (&str, &str)| {
        engines[at].labels = json!({label.0: label.1});
        engines[at].run_unnamed(project, image);
        let records = "muster ctl get --prefix /services/";
        await_text(&hosts[0], records, &format!(":{project}-{image}-1:"));
    };
    // Two sites from one image, and a staging project on the host that is upgraded first.
    run(1, "blog", "ghost", ("muster.route", "blog.test"));
    run(0, "shop", "ghost", ("muster.route", "shop.test"));
    run(2, "shop", "ghost", ("muster.route", "shop.test"));
    run(2, "prod", "app", ("muster.route", "app.test"));
    run(0, "staging", "app", ("muster.route", "app.test"));
    run(1, "jobs", "queue", ("muster.tags", "drained"));
    run(1, "prod", "postgres", ("muster.single", "true"));
    let overrides = "muster ctl get --prefix /muster/overrides/";
    await_text(&hosts[0], overrides, "single/postgres");
    engines[0].labels = json!({});
    engines[0].run_unnamed("staging", "postgres");
    hosts[0].run("muster drain service/queue");
    // `muster drain` would look the container up by its name, which the mock engine cannot do.
    hosts[0].run(
        r#"muster ctl put /muster/overrides/container/h3/shop-ghost-1 '{"state":"draining"}'"#,
    );
    for name in ["h1/shared:app", "h3/shared:app", "h2/shared:ghost"] {
        await_text(&hosts[0], overrides, name);
    }
    let mut loops = Vec::new();
    for host in &hosts {
        await_instances(host, "app.test", &["h3"]);
        for (service, instance) in [("blog", "h2"), ("shop", "h1")] {
            await_instances(host, &format!("{service}.test"), &[instance]);
            loops.push((host.front_end(), service, vec![instance]));
        }
        loops.push((host.front_end(), "app", vec!["h3"]));
    }
    let keys = "muster ctl get --prefix --keys-only /services/";
    let before = [keys, overrides].map(|line| hosts[0].run(line));

    let is_done = AtomicBool::new(false);
    let ask = |(proxy, service, instances): &(SocketAddr, &str, Vec<&str>)| {
        let (mut sent, mut failures) = (0, Vec::new());
        while !is_done.load(Relaxed) {
            match web::instances_of(*proxy, &format!("{service}.test"), 1) {
                Ok(found) if found.iter().all(|name| instances.contains(&name.as_str())) => {}
                other => failures.push(format!("{service} at {proxy}: {other:?}")),
            }
            sent += 1;
            thread::sleep(REQUEST_PAUSE);
        }
        (sent, failures)
    };
    let upgrade = || {
        for host in &mut hosts {
            host.stop(Signal::TERM);
            host.install(Path::new(MUSTER));
            host.start(UP);
            host.muster().wait_line("muster is up", wait::LONG);
            await_voters(host);
            await_instances(host, "app.test", &["h3"]);
        }
        for (route, project) in [("blog", "blog"), ("shop", "shop"), ("app", "prod")] {
            let lock = format!("muster ctl get /muster/routes/services/{route}.test/");
            await_text(&hosts[0], &lock, &format!(r#""project":"{project}""#));
        }
    };
    let (sent, failures): (Vec<usize>, Vec<Vec<String>>) = thread::scope(|scope| {
        let clients: Vec<_> = loops
            .iter()
            .map(|client| scope.spawn(|| ask(client)))
            .collect();
        let upgraded = scope.spawn(upgrade).join();
        is_done.store(true, Relaxed);
        upgraded.unwrap();
        clients
            .into_iter()
            .map(|client| client.join().unwrap())
            .unzip()
    });
    assert_eq!(failures.concat(), [""; 0]);
    println!("{} requests, none failed", sent.iter().sum::<usize>());
    assert_eq!(hosts[0].run(keys), before[0]);
    let after = hosts[0].run(overrides);
    let is_kept = |line| after.lines().any(|kept| kept == line);
    assert!(before[1].lines().all(is_kept), "{after}");
    await_text(&hosts[0], "muster services queue", "draining");
    await_text(&hosts[0], "muster services", "second copy");
}

#[test]
fn a_released_fleet_keeps_each_name_for_readers_of_both_versions() {
    const RECORDS: &str = "muster ctl get --prefix /services/";
    let released = std::env::var("MUSTER_EARLIER").expect("the last release's binary");
    let net = Net::new(2);
    let mut hosts = hosts_in::<2>(&net);
    let mut engines = hosts.each_mut().map(PlayedEngine::start);
    for host in &hosts {
        host.install(Path::new(&released));
    }
    start_pair(&mut hosts, "--internal");
    let mut run = |hosts: &[Host; 2], at: usize, project: &str, image: &str, is_labelled: bool| {
        engines[at].labels = if is_labelled {
            json!({"muster.name": image})
        } else {
            json!({})
        };
        let count = || {
            hosts[0]
                .run(&format!("{RECORDS}{image}/ --keys-only"))
                .split_whitespace()
                .count()
        };
        let before = count();
        engines[at].run_unnamed(project, image);
        wait::until("its record", wait::LONG, || {
            (count() > before).then_some(()).ok_or(String::new())
        });
    };
    for (at, project, image, is_labelled) in [
        (1, "prod", "alone", false),
        (1, "", "plain", false),
        (0, "", "stray", false),
        (1, "prod", "stray", false),
        (0, "", "joined", true),
        (1, "prod", "joined", false),
        (0, "staging", "labelled", false),
        (1, "prod", "labelled", true),
        (0, "staging", "shared", false),
        (1, "prod", "shared", false),
    ] {
        run(&hosts, at, project, image, is_labelled);
    }
    for key in ["h1/shared:labelled", "h1/shared:shared", "h2/shared:shared"] {
        await_text(&hosts[0], "muster ctl get --prefix /muster/overrides/", key);
    }
    let confdir = Confdir::new();
    let template = "<{% for instance in services() %}{{ instance.container.name }};{% endfor %}>";
    confdir.add("names", "/services/", template, "");
    // Each host's templates get only that host's addresses.
    let expected = [
        "<joined-2;>",
        "<prod-alone-1;prod-joined-1;prod-labelled-1;plain-2;prod-stray-1;>",
    ];
    let check = |hosts: &[Host; 2]| {
        for program in [released.as_str(), MUSTER] {
            for (host, expected) in hosts.iter().zip(expected) {
                let text = host.run(&format!(
                    "{program} confd render --confdir {}",
                    confdir.path().display()
                ));
                assert!(
                    text.contains(expected),
                    "{program} on {}: {text}",
                    host.name
                );
            }
        }
    };
    let upgrade = |host: &mut Host, last_claim: &str| {
        host.stop(Signal::TERM);
        host.install(Path::new(MUSTER));
        host.start("muster up --internal");
        await_text(
            host,
            "muster ctl get --prefix /muster/overrides/",
            last_claim,
        );
    };
    check(&hosts);
    upgrade(&mut hosts[0], "h1/name:/services/stray");
    check(&hosts);
    run(&hosts, 0, "test", "alone", false);
    run(&hosts, 0, "test", "plain", false);
    check(&hosts);
    upgrade(&mut hosts[1], "h2/name:/services/stray");
    await_text(&hosts[0], &format!("{RECORDS}stray/"), "owns_name");
    check(&hosts);
    await_text(&hosts[0], "muster services shared", "--give-to prod");
    hosts[0].run("muster services shared --give-to prod");
    let render = format!("muster confd render --confdir {}", confdir.path().display());
    await_text(&hosts[1], &render, "prod-shared-1");
}
