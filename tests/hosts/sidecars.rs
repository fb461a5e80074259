//! Writers and readers in containers, on two hosts whose engines give out the same addresses.

use std::fs;
use std::path::Path;

use end_to_end::docker::Spec;
use end_to_end::net::Net;
use end_to_end::own_engine::OwnEngine;
use end_to_end::wait;
use serde_json::Value;

use super::{MUSTER, await_instances, await_status, hosts_in, start_pair};

/// The hash of the password "secret".
const LOGIN: &str = "ann:$apr1$Nrd0QJO5$76RXggrPkOZlfhQmzlMKQ0";
const STORE: &str = "http://172.17.0.1:2379";

/// A container that runs muster with these words, and has `folder` at `/shared`.
fn sidecar(words: &str, folder: &Path) -> Spec {
    let mut spec = Spec::web("sidecar").label("muster.enable", "false");
    for libraries in ["/lib", "/lib64"]
        .into_iter()
        .filter(|one| Path::new(one).exists())
    {
        spec = spec.option(&format!("--volume={libraries}:{libraries}:ro"));
    }
    words
        .split(' ')
        .fold(spec, Spec::arg)
        .option(&format!("--volume={MUSTER}:/muster:ro"))
        .option(&format!("--volume={}:/shared", folder.display()))
        .option(&format!("--env=MUSTER_ENDPOINTS={STORE}"))
        .option("--user=0")
        .option("--entrypoint=/muster")
}

#[test]
fn a_sidecar_s_addresses_are_used_only_on_its_host() {
    let net = Net::new(2);
    let mut hosts = hosts_in::<2>(&net);
    let own = hosts.each_mut().map(OwnEngine::start_on);
    let engines = own.each_ref().map(OwnEngine::engine);
    for engine in &engines {
        engine.build_web_image().unwrap();
    }
    let flags = format!(
        "--proxy nginx --dns=127.0.0.1:5353 --listen-client-urls http://127.0.0.1:2379,{STORE}"
    );
    start_pair(&mut hosts, &flags);
    let app = engines[0].start(&Spec::web("app").option("--hostname=app"));
    let secret = Spec::web("secret").label("muster.route", "secret.test");
    let secret = engines[1].start(&secret.label("muster.route.auth", LOGIN));
    let address = app.address();
    assert_eq!(address, secret.address());
    await_status(&hosts[0], "secret.test", 401);

    let folder = hosts[0].folder().join("shared");
    for (name, text) in [
        ("services.yaml", format!("services: [{{name: listed, address: {address}, port: 8080, route: listed.test}}]")),
        ("conf.d/list.yaml", "{src: list.tera, dest: /shared/list, keys: [/services/]}".to_owned()),
        ("templates/list.tera", "{% for name in ['app', 'secret', 'side'] %}{% for one in services(name=name, state='all') %}{{ name }}={{ one.state }} {% endfor %}{% endfor %}".to_owned()),
    ] {
        fs::create_dir_all(folder.join(name).parent().unwrap()).unwrap();
        fs::write(folder.join(name), text).unwrap();
    }
    let register = sidecar(
        "ctl service register side --port 8080 --route side.test",
        &folder,
    );
    let _writers = [
        register.option(&format!("--network=container:{}", app.id())),
        sidecar(
            "registrator --docker-host none --services /shared/services.yaml",
            &folder,
        ),
    ]
    .map(|spec| engines[0].start(&spec));
    for service in ["side", "listed"] {
        let route = format!("{service}.test");
        await_instances(&hosts[0], &route, &["app"]);
        await_status(&hosts[1], &route, 503);
        let dig = format!("dig +short -p 5353 @127.0.0.1 {service}.muster.internal");
        assert_eq!(hosts.each_ref().map(|host| host.run(&dig)), [&address, ""]);
    }
    wait::until("explain to name the address", wait::LONG, || {
        let text = hosts[1]
            .try_run("muster explain side.test")
            .unwrap_or_else(|text| text);
        let is_named =
            text.contains("FAILED reach") && text.contains(&format!("leaves out {address}:"));
        is_named.then_some(()).ok_or(text)
    });

    let _reader = engines[0].start(&sidecar(
        "confd --confdir /shared --state-dir /state",
        &folder,
    ));
    wait::until("the sidecar's file", wait::LONG, || {
        let text = fs::read_to_string(folder.join("list")).unwrap_or_default();
        (text.trim() == "app=up secret=down side=up")
            .then_some(())
            .ok_or(text)
    });

    // An earlier release, or another etcd client, writes no origin.
    let stored = hosts[0].run("muster ctl get --prefix --print-value-only /services/side/");
    let stored = stored.replace("side", "plain");
    let mut record: Value = serde_json::from_str(&stored).unwrap();
    record.as_object_mut().unwrap().remove("origin");
    hosts[0].run(&format!("muster ctl put /services/plain/one '{record}'"));
    for host in &hosts {
        await_status(host, "plain.test", 503);
    }

    // That record has the sidecar's node and network.
    let explain = |name: &str| {
        let printed = hosts[0].try_run(&format!("muster explain {name}"));
        printed.unwrap_or_else(|text| text)
    };
    wait::until("the status of h1", wait::LONG, || {
        let text = explain("plain.test");
        text.contains("h1/proxy leaves out")
            .then_some(())
            .ok_or(text)
    });
    let text = explain("side.test");
    assert!(
        text.contains("200 OK") && !text.contains("h1/proxy leaves out"),
        "{text}"
    );
}

#[test]
fn the_record_of_a_stopped_sidecar_does_not_reach_the_next_container() {
    let net = Net::new(2);
    let mut hosts = hosts_in::<2>(&net);
    let own = hosts.each_mut().map(OwnEngine::start_on);
    let engine = own[0].engine();
    engine.build_web_image().unwrap();
    start_pair(
        &mut hosts,
        &format!("--proxy nginx --listen-client-urls http://127.0.0.1:2379,{STORE}"),
    );
    let app = engine.start(&Spec::web("app").option("--hostname=app"));
    let (address, folder) = (app.address(), hosts[0].folder().join("shared"));
    let list =
        format!("services: [{{name: far, address: {address}, port: 8080, route: far.test}}]");
    fs::create_dir_all(&folder).unwrap();
    fs::write(folder.join("far.yaml"), list).unwrap();
    let network = format!("--network=container:{}", app.id());
    let _writers = [
        "ctl service register near --route near.test --port 8080 --ttl 600",
        "registrator --docker-host none --services /shared/far.yaml --node h1 --node-id far --ttl 600 --resync 1h",
    ].map(|words| engine.start(&sidecar(words, &folder).option(&network)));
    let ways = [(0, "near.test"), (0, "far.test"), (1, "far.test")];
    for (host, route) in ways {
        await_instances(&hosts[host], route, &["app"]);
    }

    // The same address on a new interface.
    let docker = format!("docker --host {} network", engine.address());
    hosts[0].run(&format!("{docker} disconnect bridge {}", app.id()));
    await_status(&hosts[0], "near.test", 503);
    hosts[0].run(&format!("{docker} connect bridge {}", app.id()));
    for (host, route) in ways {
        await_instances(&hosts[host], route, &["app"]);
    }

    // The sidecars lose their network, and cannot withdraw their records.
    drop(app);
    let next = Spec::web("next").option("--hostname=next");
    let next = engine.start(&next.label("muster.route", "next.test"));
    assert_eq!(next.address(), address);
    await_instances(&hosts[1], "next.test", &["next"]);
    for ((host, route), status) in ways.into_iter().zip([503, 503, 502]) {
        await_status(&hosts[host], route, status);
    }
}
