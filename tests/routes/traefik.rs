//! A real Traefik serves claimed routes: from the keys of the layout `traefik`, and from the file of the shipped template.

use std::net::SocketAddr;
use std::process::Command;

use end_to_end::agents::Agent;
use end_to_end::confdir::Confdir;
use end_to_end::docker::{Engine, Spec};
use end_to_end::process::Process;
use end_to_end::store::{Maker, Store};
use end_to_end::{http, port, programs, wait, web};

use super::MUSTER;

#[test]
#[ignore = "run by `make peers`"]
fn both_providers_serve_routes() {
    let (store, engine, confdir) = (
        Store::start(Maker::Muster(MUSTER.into())),
        Engine::of_machine(),
        Confdir::new(),
    );
    let flags = ["--layout", "native,traefik", "--routes", "*.traefik.test"];
    let _registrator = Agent::registrator(MUSTER, &engine, &store.endpoint())
        .with(&flags)
        .started();
    let file = confdir.path().join("dynamic.yaml");
    confdir.write("dynamic.yaml", "");
    confdir.write(
        "templates/traefik.tera",
        include_str!("../../templates/traefik/traefik.yaml.tera"),
    );
    let resource = format!(
        "src: traefik.tera\ndest: {}\nkeys: [/services]\noutput_format: yaml\nvars: {{routes: []}}\n",
        file.display()
    );
    confdir.write("conf.d/traefik.yaml", &resource);
    let _confd = Agent::confd(MUSTER, confdir.path(), &store.endpoint()).started();
    let api = Spec::web("api")
        .label("muster.route", "shop.traefik.test/api")
        .label("muster.route.strip", "true")
        .label("muster.route.timeout", "9s")
        .label("muster.route.body-max", "1k")
        .label("muster.route.response-header.X-Team", "a; 'b', c")
        .label("muster.route.response-header.X-Instance", "");
    let rest = Spec::web("rest").label("muster.route", "*.traefik.test");
    let containers = [&api, &api, &rest].map(|spec| web::start_with(&engine, spec));
    let providers = [
        format!("etcd.endpoints=127.0.0.1:{}", store.port()),
        format!("file.filename={}", file.display()),
    ];
    let proxies = providers.map(|provider| {
        let address = SocketAddr::from(([127, 0, 0, 1], port::free()));
        let mut command = Command::new(programs::peer("traefik/bin/traefik"));
        command.args([
            "--global.checknewversion=false",
            &format!("--entrypoints.web.address={address}"),
        ]);
        (
            address,
            Process::spawn("traefik", command.arg(format!("--providers.{provider}"))),
        )
    });
    let answers = |path: &str, expected: &str| {
        proxies.each_ref().map(|(address, _)| {
            wait::until(expected, wait::LONG, || {
                match http::get_from(*address, "shop.traefik.test", path)? {
                    response if response.body.trim() == expected => Ok(response),
                    response => Err(response.body),
                }
            })
        })
    };
    for container in &containers[..2] {
        for response in answers("/api/x", &format!("{} answers /x", container.short_id())) {
            assert_eq!(
                (response.header("x-team"), response.header("x-instance")),
                (Some("a; 'b', c"), None)
            );
        }
    }
    let [first, second, rest] = containers;
    answers("/apix", &format!("{} answers /apix", rest.short_id()));
    drop((first, second));
    // The template holds the route; the layout's keys end with the instances.
    for ((address, _), status) in proxies.iter().zip([200, 503]) {
        wait::until("the route without instances", wait::LONG, || {
            let response = http::get_from(*address, "shop.traefik.test", "/api/x")?;
            let is_wider = response.body.starts_with(rest.short_id());
            match response.status == status && is_wider == (status == 200) {
                true => Ok(()),
                false => Err(response.body),
            }
        });
    }

    let site = super::auth::Site::start("auth.traefik.test");
    for (address, _) in &proxies {
        site.is_served_by(*address, &["bcrypt", "apr1", "sha1"], 401);
    }
}
