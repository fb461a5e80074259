//! What the last release refused stays refused through an upgrade with default settings. `make upgrade-fleet` runs the released program.

use std::ffi::OsStr;
use std::net::SocketAddr;
use std::process::Command;

use end_to_end::docker::{Engine, Spec};
use end_to_end::process::{Process, Signal};
use end_to_end::{http, port, wait, web};

use super::MUSTER;

const USERS: &str = "ann:$5$salt$kpa26zwgX83BPSR8d7w93OIXbFt/d3UOTZaAu5vsTM6";

/// Each container's labels, and its variables in capitals. `HOST` is a name of its own, `R.` and `M.` are Traefik's router and
/// middleware, and `BESIDE` means that a second container serves the whole host. Each protects `/admin`.
const PROTECTED: &[&str] = &[
    "muster.route=HOST; muster.route.auth=USERS",
    "muster.route=HOST; muster.route.auth=ann:plain",
    "muster.route=HOST; muster.route.allow=192.0.2.1",
    "muster.route=HOST; muster.route.alow=192.0.2.1",
    "muster.route=HOST; muster.auth=USERS",
    "muster.route=HOST; muster.route-auth=USERS",
    "muster.route=HOST; MUSTER_ROUTE_AUTH=USERS",
    "muster.route=HOST; muster.route.policy=missing",
    "muster.route=HOST; muster.route.forward-auth=http://127.0.0.1:1/",
    "muster.route=HOST/admin; muster.route.auth=USERS; BESIDE",
    "R.rule=Host(`HOST`); R.middlewares=NAME; M.basicauth.users=USERS",
    "R.rule=Host(`HOST`); R.middlewares=sso@file; traefik.enable=true",
    "R.rule=Host(`HOST`) && PathPrefix(`/admin`); R.middlewares=NAME; M.basicauth.users=USERS; BESIDE",
    "R.rule=Host(`HOST`) && PathPrefix(`/admin`); R.middlewares=NAME; M.basicauth.users=USERS; traefik.enable=true; BESIDE",
    "R.rule=Host(`HOST`) && PathPrefix(`/admin`) && ClientIP(`192.0.2.1`); muster.route=HOST",
    "R.rule=Host(`HOST`); R.middlewares=NAME; M.ipallowlist.sourcerange=192.0.2.1; muster.route=HOST",
    "R.rule=Host(`old-HOST`); R.middlewares=NAME; M.basicauth.users=USERS; muster.route=HOST",
    "R.rule=Host(`old-HOST`); R.middlewares=NAME; M.basicauth.users=USERS; VIRTUAL_HOST=HOST",
    "R.rule=Host(`HOST`); R.tls.options=mtls@file; muster.route=HOST",
    "VIRTUAL_HOST=HOST; muster.route.auth=USERS",
    "caddy=http://HOST; caddy.reverse_proxy={{upstreams 8080}}; caddy.basicauth.ann=HASH; muster.route=HOST",
    "caddy=http://HOST; caddy.handle=/admin*; caddy.handle.reverse_proxy={{upstreams 8080}}; caddy.handle.basicauth.ann=HASH; BESIDE",
];

fn specs(settings: &str, name: &str) -> Vec<Spec> {
    let host = format!("{name}.localhost");
    let (mut spec, mut beside) = (Spec::web(name), None);
    for setting in settings.split("; ") {
        let Some((key, value)) = setting.split_once('=') else {
            beside = Some(Spec::web(&format!("beside-{name}")).label("muster.route", &host));
            continue;
        };
        let key = key
            .replace("R.", &format!("traefik.http.routers.{name}."))
            .replace("M.", &format!("traefik.http.middlewares.{name}."));
        let value = value
            .replace("HOST", &host)
            .replace("NAME", name)
            .replace("USERS", USERS)
            .replace("HASH", USERS.trim_start_matches("ann:"));
        spec = if key.starts_with(char::is_uppercase) {
            spec.env(&key, &value)
        } else {
            spec.label(&key, &value)
        };
    }
    [spec].into_iter().chain(beside).collect()
}

fn stays_refused(proxy: &str) {
    let released =
        std::env::var_os("MUSTER_EARLIER").expect("MUSTER_EARLIER names the last release's binary");
    let data = tempfile::tempdir().unwrap();
    let address = SocketAddr::from(([127, 0, 0, 1], port::free()));
    let store = format!("http://127.0.0.1:{}", port::free());
    let start = |program: &OsStr| {
        let mut command = Command::new(program);
        command.args([
            "up",
            "--proxy",
            proxy,
            "--proxy-listen",
            &address.to_string(),
        ]);
        command.args(["--listen-client-urls", &store, "--data-dir"]);
        let mut process = Process::spawn("muster up", command.arg(data.path()));
        process.wait_line("muster is up", wait::LONG);
        process
    };
    let name = |case: &str| format!("{case}-{}", address.port());
    let status = |case: &str| {
        let host = format!("{}.localhost", name(case));
        http::get_from(address, &host, "/admin").map(|response| response.status)
    };
    let run = |case: &str, settings: &str| -> Vec<_> {
        let all = specs(settings, &name(case)).into_iter();
        all.map(|spec| web::start_with(&Engine::of_machine(), &spec))
            .collect()
    };
    // A container that starts last shows that the proxy has the routes of all earlier ones.
    let assert_refused = |control: &str| {
        let _control = run(control, "muster.route=HOST");
        wait::until(control, wait::LONG, || {
            for (case, settings) in PROTECTED.iter().enumerate() {
                let found = status(&format!("c{case}"))?;
                assert!(found >= 400, "{control}: {found} for {settings}");
            }
            let found = status(control)?;
            (found == 200).then_some(()).ok_or(found.to_string())
        });
    };
    // The release starts first. With an empty store, it may register a wider route a moment before the protected one.
    let mut before = start(&released);
    let cases = PROTECTED.iter().enumerate();
    let _containers: Vec<_> = cases
        .map(|(case, settings)| run(&format!("c{case}"), settings))
        .collect();
    assert_refused("before");
    before.signal(Signal::TERM);
    before.wait_exit(wait::LONG);
    let mut after = start(OsStr::new(MUSTER));
    assert_refused("after");
    assert_refused("later");
    after.signal(Signal::TERM);
    after.wait_exit(wait::LONG);
}

#[test]
fn a_released_fleet_with_nginx_answers_nothing_that_it_refused() {
    stays_refused("nginx");
}

#[test]
fn a_released_fleet_with_haproxy_answers_nothing_that_it_refused() {
    stays_refused("haproxy");
}
