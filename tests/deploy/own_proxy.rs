//! A service without a route, which the template of the user's own proxy reads.

use std::net::SocketAddr;

use end_to_end::nginx::Nginx;
use end_to_end::{port, wait};

use super::site::Site;
use crate::fleet::Host;

const FILE: &str = r"
services:
  web:
    image: $NAME
    stop_grace_period: 1s
    environment: [INSTANCE, START_MS, CRASH_MS, STATUS, DRAIN_MS=0]
    labels:
      muster.name: ${SERVICE:-$NAME}
      muster.tags: ${TAG:-live}
    deploy:
      update_config:
        monitor: 1s
        order: ${ORDER:-start-first}
";

const TEMPLATE: &str = "# {{ getv(key='/proxy/timeout', default='60') | must_int }}\n\
    upstream web { {% for instance in services(name='NAME') %}{% if 'live' in instance.tags %}server {{ instance.hostport }} max_fails=0;\
    {% endif %}{% endfor %} server 127.0.0.1:1 down; }\n";

/// Starts an nginx in the site's folder. Returns it, and the flag of the `muster up` that renders its upstream.
fn own_nginx(site: &mut Site, template: &str, settings: &str) -> (Nginx, String) {
    let folder = site.path("confd");
    for name in ["conf.d", "templates"] {
        std::fs::create_dir_all(folder.join(name)).unwrap();
    }
    site.write(
        "confd/upstream.conf",
        "upstream web { server 127.0.0.1:1; }",
    );
    site.write("confd/templates/web", &template.replace("NAME", &site.name));
    let (path, command) = (folder.display(), Nginx::call(&folder));
    let resource = format!(
        "src: web\ndest: {path}/upstream.conf\nkeys: [/proxy/, /services/]\n{settings}\n\
         reload: {{driver: nginx, pid_file: {path}/nginx.pid, command: {command:?}}}\n"
    );
    site.write("confd/conf.d/web.yaml", &resource);
    let port = port::free();
    site.fronts.push(SocketAddr::from(([127, 0, 0, 1], port)));
    (
        Nginx::start(&folder, Nginx::WITH_UPSTREAM, port),
        format!("--confdir={path}"),
    )
}

/// With a second host, nginx runs on the first and the containers on the second.
fn serving(has_second_host: bool) -> (Site, Nginx) {
    let mut site = Site::new();
    site.write("compose.yaml", FILE);
    let (nginx, confdir) = own_nginx(
        &mut site,
        TEMPLATE,
        if has_second_host { "reach: fleet" } else { "" },
    );
    if has_second_host {
        site.add_host(&["--without=registrator", &confdir], &[]);
        site.add_host(&["--without=confd"], &[]);
        site.begin();
    } else {
        site.add_host(&[&confdir], &[]);
        site.deploy("INSTANCE=v1", 0, &["web: start"]);
        site.await_only("v1");
    }
    await_status(site.host(), r#"addresses":{"/services/"#);
    (site, nginx)
}

#[track_caller]
fn await_status(host: &Host, part: &str) {
    wait::until(part, wait::LONG, || {
        let status = host.try_run(&["ctl", "get", "--prefix", "/muster/status/confd/"])?;
        status.contains(part).then_some(()).ok_or(status)
    });
}

#[test]
fn no_request_is_lost_to_a_good_a_bad_or_a_misnamed_version_on_another_host() {
    let (site, _nginx) = serving(true);
    let versions = site.without_loss(|| {
        site.deploy(
            "INSTANCE=v2 START_MS=2000",
            0,
            &[
                "its test request is GET localhost/",
                "kept running and passed the test requests",
            ],
        );
        site.deploy("INSTANCE=bad CRASH_MS=1", 1, &["exited with status 1"]);
        site.deploy(
            "INSTANCE=bad START_MS=600000 --timeout=4s",
            1,
            &["does not listen"],
        );
        site.deploy(
            "INSTANCE=bad STATUS=500 --timeout=8s",
            1,
            &["answers 500 for GET localhost/"],
        );
        site.deploy(
            "INSTANCE=bad SERVICE=caht",
            1,
            &["is registered as caht, but your proxy's template reads"],
        );
        site.deploy(
            "INSTANCE=bad TAG=lvie --timeout=8s",
            1,
            &["the file of h0/web lists no new instance"],
        );
    });
    assert_eq!(versions, ["v1", "v2"]);
    site.assert_tidy(1);
}

#[test]
fn requests_wait_during_a_stop_first_update_and_a_frozen_file_stops_the_next_one() {
    let (mut site, _nginx) = serving(false);
    site.client_timeout = wait::LONG;
    let versions = site.without_loss(|| {
        site.deploy(
            "INSTANCE=v2 START_MS=2000 ORDER=stop-first",
            0,
            &["wait for up to"],
        );
        site.await_only("v2");
    });
    assert_eq!(versions, ["v1", "v2"]);

    // Without its saved inputs, confd cannot render around the error.
    site.host().put("/proxy/timeout", "soon");
    let host = site.hosts.last_mut().unwrap();
    host.stop();
    std::fs::remove_file(host.data().join("confd/inputs.json")).unwrap();
    host.start();
    await_status(host, "old_servers");
    let before = site.containers();
    site.deploy(
        "INSTANCE=v3",
        1,
        &[
            "the file of h0/web cannot follow its containers",
            "no container was changed",
        ],
    );
    assert_eq!(site.containers(), before);
    let explained = site
        .host()
        .try_run(&["explain", &site.name, "--node=h0"])
        .unwrap_or_else(|text| text);
    assert!(explained.contains("h0/web fails to render"), "{explained}");
}

#[test]
fn test_requests_follow_a_hand_written_site_or_the_extension_also_through_a_rename() {
    let mut site = Site::new();
    site.write("compose.yaml", FILE);
    let both = TEMPLATE.replace(
        "services(name='NAME')",
        "[...services(name='NAME'), ...services(name='NAME-new')]",
    );
    let (_nginx, confdir) = own_nginx(&mut site, &both, "");
    site.add_host(&[&confdir], &[]);
    site.deploy("INSTANCE=v1", 0, &["web: start"]);
    site.await_only("v1");
    let main = std::fs::read_to_string(site.path("confd/nginx.conf")).unwrap();
    site.write(
        "confd/nginx.conf",
        &main.replace("location /", "server_name shop.test; location /v1/"),
    );
    await_status(site.host(), "/v1/");

    let renamed = format!("SERVICE={}-new", site.name);
    let answers = site.under(&["GET /v1/items"], || {
        let parts = [
            "its test request is GET shop.test/v1/",
            "answers 500 for GET shop.test/v1/",
        ];
        site.deploy(
            &format!("INSTANCE=bad STATUS=500 {renamed} --timeout=3s"),
            1,
            &parts,
        );
        let extension = |test| format!("services: {{web: {{x-muster: {{test: {test}}}}}}}");
        site.write("compose.override.yaml", &extension("{url: /}"));
        site.deploy(
            "INSTANCE=v2",
            1,
            &["x-muster is invalid", "no container was changed"],
        );
        site.write("compose.override.yaml", &extension("{path: /v1/items}"));
        site.deploy(
            "INSTANCE=bad STATUS=404 --timeout=3s",
            1,
            &["answers 404 for GET shop.test/v1/items"],
        );
        site.deploy(
            &format!("INSTANCE=v2 {renamed}"),
            0,
            &["passed the test requests"],
        );
    });
    assert!(answers.failures.is_empty(), "{answers:?}");
    assert_eq!(Vec::from_iter(answers.versions), ["v1", "v2"]);
}

/// The application is a second server of the same nginx, which answers with the status in a key.
#[test]
fn a_setting_that_makes_the_service_answer_500_is_rolled_back() {
    let (mut site, port) = (Site::new(), port::free());
    let application = format!(
        "server {{ listen 127.0.0.1:{port}; return {{{{ getv(key='/proxy/status', default='200') }}}}; }}\n"
    );
    let used = "server { listen 127.0.0.1:PORT; location / { proxy_pass http://web; } }\n"
        .replace("PORT", &port::free().to_string());
    let (_nginx, confdir) = own_nginx(&mut site, &format!("{TEMPLATE}{application}{used}"), "");
    site.add_host(&["--without=registrator", &confdir], &[]);
    let record = serde_json::json!({"version": 1, "id": "a", "instance": "a", "name": site.name, "node": "h0", "address": "127.0.0.1",
        "addresses": [{"address": "127.0.0.1", "family": "ipv4"}], "port": port, "proto": "tcp", "port_name": "80",
        "weight": 100, "priority": 10, "state": "up", "tags": ["live"], "meta": {}, "updated_at": ""});
    let host = site.host();
    host.put(&format!("/services/{}/a", site.name), &record.to_string());
    await_status(host, "protocols");
    host.try_run(&["config", "set", "/proxy/status=204"])
        .unwrap();
    let refusal = host
        .try_run(&["config", "set", "/proxy/status=500"])
        .unwrap_err();
    assert!(
        refusal.contains("answers 500 for GET localhost/"),
        "{refusal}"
    );
    assert_eq!(host.get("/proxy/status"), "204");
}
