//! The main job, end to end, for `make test`. These tests need no root, and no program but nginx, haproxy, curl and Docker.
//! `dev/scripts/test.sh` leaves out the module `on_an_engine` where no container can run.

mod on_an_engine;
mod site;

use std::path::Path;

use end_to_end::agents::Agent;
use end_to_end::cluster::Cluster;
use end_to_end::confdir::Confdir;
use end_to_end::{wait, web};

use site::{MUSTER, OwnProxies, muster, store};

#[test]
fn a_store_that_loses_its_leader_keeps_its_keys_and_its_watchers() {
    let mut cluster = Cluster::start(Path::new(MUSTER), 3);
    let leader = cluster.leader_among(&cluster.all());
    let urls = [0, 1, 2].map(|step| format!("http://{}", cluster.address((leader + step) % 3)));
    muster(&urls[0], "ctl put /app/a before").unwrap();
    let confdir = Confdir::new();
    let template = r#"{{ getv(key="/app/a") }} {{ getv(key="/app/b", default="-") }}"#;
    confdir.add("app", "/app/", template, "");
    let _confd = Agent::confd(MUSTER, confdir.path(), &urls.join(",")).started();
    confdir.becomes("app", "before -");

    cluster.kill(leader);
    let next = cluster.leader_among(&cluster.others(leader));
    let next = format!("http://{}", cluster.address(next));
    muster(&next, "ctl put /app/b after").unwrap();
    confdir.becomes("app", "before after");

    cluster.restart(leader);
    let values = wait::until("the former leader to answer", wait::LONG, || {
        muster(&urls[0], "ctl get --prefix --print-value-only /app/")
    });
    assert_eq!(values, "before\nafter\n");
}

#[test]
fn own_templates_follow_a_services_file_until_its_lease_expires() {
    let (store, folder) = (store(), tempfile::tempdir().unwrap());
    let proxies = OwnProxies::start(&store.endpoint(), "web");
    let (_server, port) = web::process("local");
    let services = format!("services: [{{name: web, address: 127.0.0.1, port: {port}}}]");
    let agent = Agent::registrator_of_file(MUSTER, folder.path(), &store.endpoint(), &services);
    let mut registrator = agent.with(&["--ttl", "5s"]).started();
    proxies.await_instances(&["local"]);

    registrator.kill();
    proxies.await_instances(&[]);
}
