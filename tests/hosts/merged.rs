//! Unrelated Compose projects on several hosts, whose service has the name of their image.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::Duration;

use end_to_end::confdir::Confdir;
use end_to_end::fake_engine::{self, FakeEngine};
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
fn projects_that_share_a_service_by_their_image_are_named() {
    let net = Net::new(2);
    let mut hosts = hosts_in::<2>(&net);
    let _engines = [(0, "staging"), (1, "shop")].map(|(at, project)| {
        let engine = FakeEngine::start();
        let id = format!("{at:a<64}");
        let mut container = fake_engine::container(&id, project, "172.17.0.2", None);
        container["Config"]["Image"] = "redis:7".into();
        container["Config"]["Labels"] = json!({"com.docker.compose.project": project});
        engine.put(container);
        engine.report_name(&hosts[at].name);
        hosts[at].engine = engine.address();
        engine
    });
    start_pair(&mut hosts, "--internal --dns=127.0.0.1:5353");
    let expected = "the Compose projects shop, staging share the service redis";
    hosts[0].muster().wait_line(expected, wait::LONG);
    for line in ["muster services", "muster doctor", "muster explain redis"] {
        let text = hosts[0].try_run(line).unwrap_or_else(|text| text);
        assert!(
            text.contains(expected) && text.contains("muster.name"),
            "{text}"
        );
    }
}

#[test]
fn staging_does_not_get_the_name_of_its_image_when_production_ends() {
    const FLAGS: &str = "--internal";
    let net = Net::new(2);
    let mut hosts = hosts_in::<2>(&net);
    let [mut prod, mut staging] = hosts.each_mut().map(PlayedEngine::start);
    start_pair(&mut hosts, FLAGS);
    let confdir = Confdir::new();
    let resource = "{src: up.tera, dest: /tmp/never-written, keys: [/services/]}";
    confdir.write("conf.d/up.yaml", resource);
    let template = "<{% for name in ['db', 'queue'] %}{% for instance in services(name=name) %}\
                    {{ instance.container.name }};{% endfor %}{% endfor %}>";
    confdir.write("templates/up.tera", template);
    let render = format!("muster confd render --confdir {}", confdir.path().display());

    staging.run_unnamed("staging", "db");
    staging.run_unnamed("staging", "queue");
    await_text(&hosts[1], &render, "<staging-db-1;staging-queue-1;>");
    prod.run_unnamed("prod", "db");
    await_text(&hosts[1], &render, "<staging-queue-1;>");
    let overrides = "muster ctl get --prefix /muster/overrides/";
    await_text(&hosts[1], overrides, "h2/shared:db");
    prod.remove(1);
    await_text(&hosts[1], "muster services", "project staging has shared");
    await_text(&hosts[1], &render, "<staging-queue-1;>");

    // Neither a new container nor a new registrator starts afresh.
    hosts[1].stop(Signal::TERM);
    staging.remove(1);
    staging.run_unnamed("staging", "db");
    hosts[1].start(&format!("muster up {FLAGS}"));
    await_text(
        &hosts[1],
        "muster ctl get --prefix /services/db/",
        r#""id":"0003"#,
    );
    assert!(hosts[1].run(&render).contains("<staging-queue-1;>"));

    staging.remove(3);
    staging.labels = json!({"muster.name": "db"});
    staging.run_unnamed("staging", "db");
    await_text(&hosts[1], &render, "<staging-db-1;staging-queue-1;>");
}

#[test]
fn staging_does_not_get_the_name_of_a_stopped_project_but_a_renamed_project_keeps_it() {
    let net = Net::new(1);
    let [mut host] = hosts_in::<1>(&net);
    let mut engine = PlayedEngine::start(&mut host);
    host.start("muster up --internal");
    let records = "muster ctl get --prefix /services/";
    engine.run_unnamed("prod", "db");
    engine.run_unnamed("old", "queue");
    await_text(&host, records, "old-queue-1");
    engine.remove(2);
    engine.stop(1);
    engine.run_unnamed("new", "queue");
    engine.run_unnamed("staging", "db");
    await_text(&host, "muster services", "project staging has shared");
    let marks = host.run("muster ctl get --prefix /muster/overrides/");
    assert!(
        marks.contains("shared:db") && !marks.contains("shared:queue"),
        "{marks}"
    );
}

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
    let mut loops = Vec::new();
    for host in &hosts {
        await_instances(host, "app.test", &["h1", "h3"]);
        for (service, instance) in [("blog", "h2"), ("shop", "h1")] {
            await_instances(host, &format!("{service}.test"), &[instance]);
            loops.push((host.front_end(), service, vec![instance]));
        }
        loops.push((host.front_end(), "app", vec!["h1", "h3"]));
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
    // The hosts have added the names that their projects share.
    let after = hosts[0].run(overrides);
    let is_kept = |line: &&str| !line.contains("/shared:") && *line != "{}";
    assert!(
        after.lines().filter(is_kept).eq(before[1].lines()),
        "{after}"
    );
    await_text(&hosts[0], "muster services queue", "draining");
    await_text(&hosts[0], "muster services", "second copy");
}
