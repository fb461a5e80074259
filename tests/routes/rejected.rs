//! A route that the proxy rejects is left out and named, and the other routes are applied.

use std::net::SocketAddr;

use end_to_end::agents::Agent;
use end_to_end::confdir::Confdir;
use end_to_end::store::{Store, StoreKind};
use end_to_end::{http, port, wait};

use super::{MUSTER, echo, prints};

/// Both proxies reject an instance with this port.
const BAD_PORT: u16 = 0;

/// Waits until a service answers with `expected` as its name, or the proxy with `expected` as the status.
#[track_caller]
fn gets(proxy: SocketAddr, host: &str, path: &str, expected: &str) {
    wait::until(&format!("{expected} for {host}{path}"), wait::LONG, || {
        let response = http::get_from(proxy, host, path)?;
        let found = match response.status {
            200 => response.body.lines().next().unwrap_or_default().to_owned(),
            status => status.to_string(),
        };
        (found == expected).then_some(()).ok_or(found)
    });
}

fn count(confd: &mut Agent, text: &str) -> usize {
    let lines = confd.process().lines();
    lines.iter().filter(|line| line.contains(text)).count()
}

fn a_rejected_route_is_held(program: &str) {
    let (store, confdir) = (
        Store::start(StoreKind::Muster(MUSTER.into())),
        Confdir::new(),
    );
    let endpoint = store.endpoint();
    let good =
        |name: &str, route: &str| echo::register(&endpoint, name, echo::service(name), &[route]);
    good("site", "a.test/");
    echo::register(&endpoint, "early", BAD_PORT, &["a.test/early"]);
    let proxy = SocketAddr::from(([127, 0, 0, 1], port::free()));
    let flags = ["--proxy", program, "--proxy-listen", &proxy.to_string()];
    let mut confd = Agent::confd(MUSTER, confdir.path(), &endpoint)
        .with(&flags)
        .started();
    gets(proxy, "a.test", "/", "site");
    gets(proxy, "a.test", "/early", "503");

    echo::register(&endpoint, "late", BAD_PORT, &["a.test/late"]);
    good("other", "b.test/");
    gets(proxy, "b.test", "/", "other");
    gets(proxy, "a.test", "/late", "503");
    gets(proxy, "a.test", "/", "site");
    prints(&endpoint, &["routes", "late"], 0, &["/proxy (left out: "]);
    prints(
        &endpoint,
        &["explain", "a.test/late"],
        1,
        &["FAILED proxy", "leaves out a.test/late"],
    );
    prints(&endpoint, &["explain", "b.test"], 0, &["ok response"]);

    good("late", "a.test/late");
    gets(proxy, "a.test", "/late", "late");
    gets(proxy, "a.test", "/early", "503");
    prints(&endpoint, &["explain", "a.test/late"], 0, &["ok response"]);
    for route in ["early", "late"] {
        assert_eq!(
            count(&mut confd, &format!("route a.test/{route} is left out")),
            1
        );
    }
    confd.stop();
}

#[test]
fn nginx_holds_a_route_that_it_rejects_at_its_start_or_on_reload() {
    a_rejected_route_is_held("nginx");
}

#[test]
fn haproxy_holds_a_route_that_its_check_rejects() {
    a_rejected_route_is_held("haproxy");
}

#[test]
fn a_host_that_a_users_check_rejects_is_omitted_and_closes_a_later_wider_route() {
    let (store, confdir) = (
        Store::start(StoreKind::Muster(MUSTER.into())),
        Confdir::new(),
    );
    let endpoint = store.endpoint();
    let add = |word: &str| {
        let template = "{% for route in routes(enforces='internal') %}{{ route.host }}{% for one in route.instances %}WORD{% endfor %};{% endfor %}";
        let check = "check_cmd: \"! grep -e bad.test -e typo {{src}}\"";
        confdir.add("proxy", "/services", &template.replace("WORD", word), check);
    };
    add(" up");
    for name in ["a", "bad", "c"] {
        echo::register(&endpoint, name, 80, &[&format!("{name}.test/")]);
    }
    let mut once = Agent::confd_flags(MUSTER, confdir.path(), &endpoint, &["--onetime"]);
    assert_eq!(once.start().wait_exit(wait::LONG).code(), Some(1));
    confdir.becomes("proxy", "a.test up;c.test up;");

    let mut confd = Agent::confd(MUSTER, confdir.path(), &endpoint).started();
    echo::register(&endpoint, "d", 80, &["d.test/"]);
    let served = "a.test up;c.test up;d.test up;";
    confdir.becomes("proxy", served);
    prints(
        &endpoint,
        &["routes", "bad"],
        0,
        &["left out: check_cmd failed"],
    );

    // A template that is wrong for every route changes nothing.
    add(" typo");
    prints(&endpoint, &["routes", "a.test"], 0, &["stale: check fails"]);
    assert_eq!(confdir.rendered("proxy").as_deref(), Some(served));
    add(" ok");
    let served = "a.test ok;c.test ok;d.test ok;";
    confdir.becomes("proxy", served);
    assert_eq!(count(&mut confd, "is left out"), 1);

    // The wider route would get the requests for the omitted host.
    echo::register(&endpoint, "wide", 80, &["*.test/"]);
    echo::register(&endpoint, "e", 80, &["e.test/"]);
    confdir.becomes("proxy", &format!("{served}e.test ok;*.test;"));
    prints(&endpoint, &["routes", "wide"], 0, &["left out: "]);
    confd.stop();
}

#[test]
fn a_rejected_host_or_path_below_a_served_route_stops_no_other_route() {
    let (store, confdir) = (
        Store::start(StoreKind::Muster(MUSTER.into())),
        Confdir::new(),
    );
    let endpoint = store.endpoint();
    let template = "{% for route in routes(enforces='internal') %}{{ route.host }}{{ route.path }}{{ ' up' if route.instances else '' }};{% endfor %}";
    confdir.add(
        "proxy",
        "/services",
        template,
        "check_cmd: \"! grep bad {{src}}\"",
    );
    let claim = |name: &str, route: &str| echo::register(&endpoint, name, 80, &[route]);
    claim("site", "a.test/");
    claim("wide", "*.test/");
    let mut confd = Agent::confd(MUSTER, confdir.path(), &endpoint).started();
    confdir.becomes("proxy", "a.test/ up;*.test/ up;");

    claim("path", "a.test/admin/bad");
    claim("b", "b.test/");
    confdir.becomes("proxy", "a.test/admin;a.test/ up;b.test/ up;*.test/ up;");

    claim("host", "bad.test/");
    claim("c", "c.test/");
    let others = "a.test/admin;a.test/ up;b.test/ up;c.test/ up;";
    confdir.becomes("proxy", &format!("{others}*.test/;"));
    let reason = "it would get the requests for bad.test/";
    prints(&endpoint, &["routes", "wide"], 0, &[reason]);
    assert_eq!(count(&mut confd, reason), 1);

    let _ = store.client().run(&["del", "--prefix", "/services/host/"]);
    confdir.becomes("proxy", &format!("{others}*.test/ up;"));
    confd.stop();
}
