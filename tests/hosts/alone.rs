//! A host whose store has no majority, on a real engine: its built-in proxy, and nginx with custom templates.

use end_to_end::docker::Spec;
use end_to_end::net::Net;
use end_to_end::own_engine::OwnEngine;
use end_to_end::process::Signal;
use end_to_end::wait;

use super::{await_instances, await_status, hosts_in, start_pair};

#[test]
fn a_front_end_without_a_majority_serves_its_restarted_containers_with_their_protections() {
    let net = Net::new(2);
    let mut hosts = hosts_in::<2>(&net);
    let own = OwnEngine::start_on(&mut hosts[1]);
    let engine = own.engine();
    engine.build_web_image().unwrap();
    start_pair(&mut hosts, "--proxy nginx");
    let [voter, survivor] = &mut hosts;
    let policies = "policies: {office: {allow: [192.0.2.0/24]}, open: {compress: true}}";
    std::fs::write(voter.folder().join("policies.yaml"), policies).unwrap();
    voter.run("muster policy apply policies.yaml");
    let spec = |service: &str, instance: &str| {
        let spec = Spec::web(service).label("muster.route", &format!("{service}.test"));
        spec.option(&format!("--hostname={instance}"))
    };
    let web = engine.start(&spec("web", "first").label("muster.route.policy", "open"));
    let office = engine.start(&spec("office", "office").label("muster.route.policy", "office"));
    let shop = engine.start(&spec("shop", "old"));
    let assert_served = |host: &_, shop: &str| {
        await_instances(host, "web.test", &["first"]);
        await_instances(host, "shop.test", &[shop]);
        await_status(host, "office.test", 403);
    };
    assert_served(survivor, "old");

    voter.crash();
    engine.run(&["stop", web.id(), office.id()]).unwrap();
    drop(shop);
    await_status(survivor, "web.test", 503);
    // It takes the address that `web` had.
    let _stranger = engine.start(&spec("new", "stranger"));
    engine.run(&["start", web.id(), office.id()]).unwrap();
    let shop = engine.start(&spec("shop", "recreated"));
    assert_served(survivor, "recreated");
    await_status(survivor, "new.test", 404);

    // A power cut, after which the policies cannot be read.
    survivor.crash();
    engine
        .run(&["restart", web.id(), office.id(), shop.id()])
        .unwrap();
    survivor.start("muster up --proxy nginx");
    assert_served(survivor, "recreated");
    await_status(survivor, "new.test", 404);

    voter.start("muster up --proxy nginx");
    await_instances(survivor, "new.test", &["stranger"]);
    assert_served(voter, "recreated");
}

/// One site for each service. A key closes it to all clients.
const SITE: &str = "server { listen 80; server_name {{ vars.each }}.test;
{% if exists(key='/closed/' ~ vars.each) %}deny all;{% endif %}
location / {
{% for instance in services(name=vars.each, state='up') %}{% if loop.first %}proxy_pass http://{{ instance.address }}:{{ instance.port }};{% endif %}
{% else %}return 503;{% endfor %} } }
";

#[test]
fn custom_templates_follow_this_hosts_containers_without_the_store_and_publish_nothing_new() {
    let net = Net::new(2);
    let mut hosts = hosts_in::<2>(&net);
    let own = OwnEngine::start_on(&mut hosts[1]);
    let engine = own.engine();
    engine.build_web_image().unwrap();
    let [voter, survivor] = &mut hosts;
    let folder = survivor.folder().to_owned();
    let write = |name: &str, text: &str| {
        std::fs::create_dir_all(folder.join(name).parent().unwrap()).unwrap();
        std::fs::write(folder.join(name), text).unwrap();
    };
    let at = folder.display();
    let nginx = format!("nginx -e stderr -c {at}/nginx.conf");
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|kind| format!("{kind}_temp_path {at}/{kind};"));
    write(
        "nginx.conf",
        &format!(
            "daemon off; pid {at}/nginx.pid; events {{}} http {{ access_log off; {} \
             server {{ listen 80 default_server; return 404; }} include {at}/sites/*.conf; }}",
            temporary.join(" ")
        ),
    );
    write("sites/none", "");
    write("confd/templates/site.tera", SITE);
    write(
        "confd/conf.d/sites.yaml",
        &format!(
            "src: site.tera\ndest: {at}/sites/{{{{name}}}}.conf\nfor_each: /services\nkeys: [/services/, /closed/]\n\
             reload_cmd: {nginx} -s reload\n"
        ),
    );
    // With a resource on another backend, confd always has some connection.
    write("confd/templates/other.tera", "other");
    write(
        "confd/conf.d/other.yaml",
        &format!(
            "src: other.tera\ndest: {at}/other\nkeys: [/other]\nbackends: [{{backend: env}}]\n"
        ),
    );
    let _nginx = survivor.spawn(&nginx);
    await_status(survivor, "web.test", 404);
    voter.start("muster up");
    voter.muster().wait_line("muster is up", wait::LONG);
    voter.run("muster ctl put /closed/office yes");
    voter.run("muster ctl put /motd hello");
    let long = format!(
        "muster invite --worker --routes {}",
        ["shop.example.com"; 800].join(",")
    );
    let refusal = voter.try_run(&long).unwrap_err();
    assert!(refusal.contains("limit of 8 KiB"), "{refusal}");
    let token = voter.run("muster invite --quiet");
    survivor.start(&format!(
        "muster up --internal --confdir confd --join {token}"
    ));
    let spec = |service: &str, instance: &str| {
        Spec::web(service).option(&format!("--hostname={instance}"))
    };
    let web = engine.start(&spec("web", "first"));
    let office = engine.start(&spec("office", "office"));
    let shop = engine.start(&spec("shop", "old"));
    let assert_served = |host: &_, shop: &str| {
        await_instances(host, "web.test", &["first"]);
        await_instances(host, "shop.test", &[shop]);
        await_status(host, "office.test", 403);
    };
    assert_served(survivor, "old");

    voter.stop(Signal::TERM);
    engine.run(&["stop", web.id(), office.id()]).unwrap();
    drop(shop);
    await_status(survivor, "web.test", 503);
    // It takes the address that `web` had.
    let _stranger = engine.start(&spec("new", "stranger"));
    engine.run(&["start", web.id(), office.id()]).unwrap();
    let shop = engine.start(&spec("shop", "recreated"));
    assert_served(survivor, "recreated");
    await_status(survivor, "new.test", 404);

    // While muster is down, the containers swap their addresses, and a resource is added whose key was never read.
    survivor.stop(Signal::TERM);
    engine
        .run(&["stop", web.id(), office.id(), shop.id()])
        .unwrap();
    for container in [&shop, &office, &web] {
        container.docker(&["start"]);
    }
    write("confd/templates/motd.tera", "{{ exists(key='/motd') }}");
    write(
        "confd/conf.d/motd.yaml",
        &format!("src: motd.tera\ndest: {at}/motd\nkeys: [/motd]\n"),
    );
    survivor.start("muster up --internal --confdir confd");
    assert_served(survivor, "recreated");
    await_status(survivor, "new.test", 404);
    assert!(!folder.join("motd").exists());

    voter.start("muster up");
    await_instances(survivor, "new.test", &["stranger"]);
    assert_served(survivor, "recreated");
    wait::until("the new resource's file", wait::LONG, || {
        let text = std::fs::read_to_string(folder.join("motd")).unwrap_or_default();
        (text == "true").then_some(()).ok_or(text)
    });
}
