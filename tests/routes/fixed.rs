//! A route from a template's variables never bypasses the protections of its service's own routes.

use std::net::SocketAddr;

use end_to_end::agents::Agent;
use end_to_end::confdir::Confdir;
use end_to_end::docker::{Engine, Spec};
use end_to_end::store::{Store, StoreKind};
use end_to_end::{http, port, programs, wait, web};
use serde_json::json;

use super::internal::run_template;
use super::{MUSTER, echo, prints};

#[test]
fn a_fixed_route_is_closed_where_its_service_is_protected() {
    let store = Store::start(StoreKind::Muster(MUSTER.into()));
    let endpoint = store.endpoint();
    let password = json!({"auth": {"users": {"ann": echo::HASH}}});
    let web = [json!({"host": "web.example", "options": password})];
    let shop = [
        json!({"host": "shop.example"}),
        json!({"host": "shop.example", "path": "/admin", "options": password}),
    ];
    echo::put(&endpoint, ("web", "a"), echo::service("web"), &web);
    echo::put(&endpoint, ("shop", "a"), echo::service("shop"), &shop);
    let fixed = [("door.example", "web"), ("_", "shop")];
    let fixed = fixed.map(|(host, service)| json!({"host": host, "path": "/", "service": service}));
    let addresses = "web.example/ door.example/ 127.0.0.1/ 127.0.0.1/admin/users 127.0.0.1/ADMIN shop.example/admin";
    for name in ["nginx", "haproxy"] {
        for (has_fixed, expected) in [
            (false, [401, 404, 404, 404, 404, 401]),
            (true, [401, 403, 200, 403, 400, 401]),
        ] {
            let proxy = SocketAddr::from(([127, 0, 0, 1], port::free()));
            let (mut vars, folder) = (json!({"listen": proxy}), Confdir::new());
            if has_fixed {
                vars["routes"] = json!(fixed);
            }
            let process = run_template(name, &vars, &store, &folder);
            wait::until("the proxy", wait::LONG, || {
                http::get(proxy, "/").map_err(|_| process.tail())
            });
            let status = |address: &str| {
                let (host, path) = address.split_at(address.find('/').expect("a path"));
                http::get_from(proxy, host, path)
                    .expect("a response")
                    .status
            };
            let found: Vec<u16> = addresses.split(' ').map(status).collect();
            assert_eq!(found, expected, "{name}");
            if has_fixed && name == "nginx" {
                let mut confd = Agent::confd(MUSTER, folder.path(), &endpoint).started();
                let texts = [
                    "fixed route door.example/ to service web is closed",
                    "label muster.route",
                ];
                prints(&endpoint, &["routes"], 0, &texts);
                prints(&endpoint, &["doctor"], 1, &texts);
                prints(&endpoint, &["explain", "door.example"], 1, &texts);
                confd.stop();
            }
        }
    }
}

#[test]
fn a_template_that_serves_by_name_leaves_out_a_protected_container_without_a_route() {
    let (store, confdir) = (
        Store::start(StoreKind::Muster(MUSTER.into())),
        Confdir::new(),
    );
    let (engine, name) = (Engine::of_machine(), format!("named-{}", store.port()));
    let users = format!("ann:{}", echo::HASH);
    let spec = || Spec::web(&name);
    let specs = [
        spec().label("muster.route.auth", &users),
        spec().label("muster.route-auth", &users),
        spec()
            .label("muster.route", "https://a.example")
            .label("muster.route.allow", "192.0.2.1"),
        spec().env("NETWORK_ACCESS", "internal"),
        spec().label("muster.route.allow", "0.0.0.0/0,::/0"),
    ];
    let containers = specs.map(|spec| web::start_with(&engine, &spec));
    let open = containers[4].address();
    let template = format!(
        "{{{{ services(name='{name}') | length }}}} \
         {{% for instance in services(name='{name}', protected=false) %}}{{{{ instance.address }}}} {{% endfor %}}"
    );
    confdir.add("tera", "/services", &template, "");
    let shipped = programs::source().join("deploy/own-proxy/nginx-keys.tmpl");
    let shipped = std::fs::read_to_string(shipped).expect("the shipped template");
    confdir.write(
        "templates/keys.tmpl",
        &shipped.replace("/web/", &format!("/{name}/")),
    );
    let dest = confdir.output("keys");
    let resource = format!(
        "src: keys.tmpl\ndest: {}\nkeys: [/services]\n",
        dest.display()
    );
    confdir.write("conf.d/keys.yaml", &resource);
    let _registrator =
        Agent::registrator_at(MUSTER, &engine.address(), &store.endpoint(), "h1").started();
    let mut confd = Agent::confd(MUSTER, confdir.path(), &store.endpoint()).started();
    confdir.becomes("tera", &format!("5 {open} "));
    wait::until("only the open container", wait::LONG, || {
        let text = confdir.rendered("keys").unwrap_or_default();
        let servers = text.lines().filter(|line| line.ends_with(":8080;"));
        let is_right = servers.eq([format!("  server {open}:8080;").as_str()]);
        is_right.then_some(()).ok_or(text)
    });
    confd
        .process()
        .wait_line(&format!("service {name} is left out"), wait::LONG);

    // A proxy's file that does not say `protected` gets a warning.
    let template = format!(
        "upstream a {{\n{{% for instance in services(name='{name}') %}}server {{{{ instance.hostport }}}};\n{{% endfor %}}}}\n"
    );
    confdir.add("plain", "/services", &template, "");
    let left_out =
        format!("plain: a part of service {name} is left out, because the template would bypass");
    let texts = [
        left_out.as_str(),
        "configures nginx, as `upstream` shows",
        "protected=false",
    ];
    prints(&store.endpoint(), &["doctor", "--json"], 1, &texts);
    let mut diff = std::process::Command::new(MUSTER);
    diff.args([
        "confd",
        "diff",
        "--endpoints",
        &store.endpoint(),
        "--confdir",
    ]);
    let output = diff.arg(confdir.path()).output().expect("it runs");
    let warnings = String::from_utf8_lossy(&output.stderr);
    assert!(warnings.contains(&left_out), "{output:?}");
    confd.stop();
}

#[test]
fn doctor_names_once_what_a_template_leaves_out_for_its_protection() {
    let (store, confdir) = (
        Store::start(StoreKind::Muster(MUSTER.into())),
        Confdir::new(),
    );
    let endpoint = store.endpoint();
    let options = json!({"allow": ["192.0.2.1/32"]});
    let site = [json!({"host": "web.example"})];
    let admin = [json!({"host": "web.example", "path": "/admin", "options": options})];
    echo::put(&endpoint, ("web", "a"), echo::service("web"), &site);
    echo::put(&endpoint, ("admin", "a"), echo::service("admin"), &admin);
    let list = |arguments: &str| {
        format!(
            "upstream a {{\n{{% for instance in services(name='admin'{arguments}) %}}server {{{{ instance.hostport }}}};\n{{% endfor %}}}}\n"
        )
    };
    for (name, template) in [
        ("chosen", list(", protected=false")),
        ("both", list("") + "# {{ routes() | length }}\n"),
    ] {
        confdir.add(name, "/services", &template, "");
    }
    let mut confd = Agent::confd(MUSTER, confdir.path(), &endpoint).started();
    let expected = ["note chosen: service admin", "warning both: service admin"];
    wait::until("the findings", wait::LONG, || {
        let mut doctor = std::process::Command::new(MUSTER);
        doctor.args(["doctor", "--json", "--endpoints", &endpoint]);
        let output = doctor.output().expect("it runs");
        let checks: Vec<serde_json::Value> = serde_json::from_slice(&output.stdout).expect("JSON");
        let left_out = checks.iter().filter_map(|check| {
            let (what, _) = check["detail"].as_str()?.split_once(" is left out")?;
            let (_, what) = what.split_once('/')?;
            Some(format!("{} {what}", check["severity"].as_str()?))
        });
        let mut found = Vec::from_iter(left_out);
        found.sort();
        (found == expected)
            .then_some(())
            .ok_or(format!("{checks:?}"))
    });
    let texts = ["chosen: service admin is left out"];
    prints(&endpoint, &["explain", "web.example/admin"], 1, &texts);
    confd.stop();
}

#[test]
fn a_protected_route_fails_until_some_proxy_enforces_its_protection() {
    let store = Store::start(StoreKind::Muster(MUSTER.into()));
    let (endpoint, confdir) = (store.endpoint(), Confdir::new());
    for (name, route) in [
        ("web", "web.example/"),
        ("admin", "web.example/admin password"),
    ] {
        echo::register(&endpoint, name, echo::service(name), &[route]);
    }
    let shipped = programs::source().join("deploy/own-proxy/nginx-routes.tera");
    let shipped = std::fs::read_to_string(shipped).expect("a file");
    confdir.add("site", "/services", &shipped, "");
    let mut confd = Agent::confd(MUSTER, confdir.path(), &endpoint).started();
    let refusal = "site refuses web.example/admin: its template does not enforce basic auth";
    let texts = ["web.example/admin is not served", refusal];
    prints(&endpoint, &["doctor"], 1, &texts);
    let texts = ["FAILED proxy", refusal];
    prints(&endpoint, &["explain", "web.example/admin"], 1, &texts);
    prints(&endpoint, &["explain", "web.example"], 0, &["ok proxy"]);
    let mut explain = std::process::Command::new(MUSTER);
    explain.args(["explain", "web.example/admin", "--endpoints", &endpoint]);
    let output = explain.output().expect("it runs");
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(
        printed.contains(refusal) && !printed.contains("/services/web/"),
        "{printed}"
    );
    let column = "site (left out: its template does not enforce basic auth)";
    prints(&endpoint, &["routes", "admin"], 0, &[column]);

    let enforcing = "{{ routes(auth='bcrypt') | length }}";
    confdir.add("other", "/services", enforcing, "");
    prints(&endpoint, &["doctor"], 0, &[]);
    let texts = ["other has rendered", refusal];
    prints(&endpoint, &["explain", "web.example/admin"], 0, &texts);
    confd.stop();
}

#[test]
fn a_protection_reaches_the_other_names_of_its_port_and_the_other_instances_of_its_route() {
    let (store, confdir) = (
        Store::start(StoreKind::Muster(MUSTER.into())),
        Confdir::new(),
    );
    let (engine, endpoint) = (Engine::of_machine(), store.endpoint());
    let [shop, blog, wiki] =
        ["shop", "blog", "wiki"].map(|name| format!("{name}-{}", store.port()));
    let users = format!("ann:{}", echo::HASH);
    let routed = |name: &str| Spec::web(name).label("muster.route", &format!("{name}.example"));
    let specs = [
        Spec::web(&shop)
            .label("muster.ports.admin.port", "8080")
            .label("muster.ports.admin.name", &format!("admin-{shop}"))
            .label("muster.ports.admin.route", &format!("{shop}.example/admin"))
            .label("muster.ports.admin.route.auth", &users)
            .label("muster.ports.site.port", "8080")
            .label("muster.ports.site.name", &shop)
            .label("muster.ports.site.route", &format!("{shop}.example")),
        routed(&blog),
        routed(&blog).label("muster.route.auth", &users),
        routed(&wiki),
        routed(&wiki).label("muster.route.auth", "ann:plain"),
    ];
    let containers = specs.map(|spec| web::start_with(&engine, &spec));
    let list = |name: &String| {
        format!(
            "{{{{ services(name='{name}', protected='any') | length }}}}\nreverse_proxy\
             {{% for instance in services(name='{name}') %}} {{{{ instance.address }}}}{{% endfor %}} end\n"
        )
    };
    confdir.add(
        "caddy",
        "/services",
        &[&shop, &blog, &wiki].map(list).concat(),
        "",
    );
    let _registrator = Agent::registrator_at(MUSTER, &engine.address(), &endpoint, "h1").started();
    let mut confd = Agent::confd(MUSTER, confdir.path(), &endpoint).started();
    let open = containers[3].address();
    let expected =
        format!("1\nreverse_proxy end\n2\nreverse_proxy end\n2\nreverse_proxy {open} end\n");
    confdir.becomes("caddy", &expected);
    let texts = [
        &format!("caddy: service {shop} is left out"),
        &format!("caddy: service {blog} is left out"),
        &format!("caddy: a part of service {wiki} is left out"),
        "has muster.route.auth",
        "configures Caddy, as `reverse_proxy` shows",
    ];
    prints(&endpoint, &["doctor", "--json"], 1, &texts);
    prints(
        &endpoint,
        &["explain", &format!("{blog}.example")],
        1,
        &[texts[1]],
    );
    confd.stop();
}
