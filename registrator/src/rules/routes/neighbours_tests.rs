//! Protections in the labels of other containers. The tables have the form of `options_tests.rs`.

use super::options_tests::{check_in, labels, with_policies};
use super::policy::file::Format;
use super::*;

const PASSWORD: &str = "R.g.middlewares=m; M.m.basicauth.users=USER";

fn check(table: &str) {
    check_with(&Context::for_all_proxies(), table);
}

/// Each line has another container's labels, ` | `, and a line for `check_in`. Both containers run.
fn check_with(context: &Context, table: &str) {
    for line in table
        .replace("GUARD", PASSWORD)
        .replace("P; ", "caddy.reverse_proxy={{upstreams}}; ")
        .lines()
    {
        let (other, own) = line.trim().split_once(" | ").unwrap();
        let mut context = context.clone();
        context.share("own", Some(&labels(own.split_once(" ->").unwrap().0)), &[]);
        context.share("other", Some(&labels(other)), &[]);
        check_in(&context, own);
    }
}

#[test]
fn a_protected_router_closes_the_routes_that_it_outranks() {
    let narrow = "R.a.rule=Host(`a.test`) && PathPrefix(`/p`)";
    check(&format!(
        "R.g.rule=Host(`a.test`); GUARD | {narrow} -> a.test/p
        R.g.rule=Host(`a.test`); R.g.priority=99; GUARD | {narrow} -> a.test/p closed
        R.g.rule=Host(`a.test`) || Host(`a-very-long-name.test`); GUARD | {narrow} -> a.test/p closed
        R.g.rule=Host(`a.test`); R.g.priority=99; GUARD | {narrow}; R.a.priority=100 -> a.test/p
        R.g.rule=Host(`a.test`); R.g.priority=99; GUARD | {narrow}; R.a.middlewares=m -> a.test/p password
        R.g.rule=Host(`a.test`); R.g.priority=99; R.g.middlewares=m; M.m.compress=true | {narrow} -> a.test/p
        R.g.rule=Host(`a.test`); R.g.priority=99; R.g.middlewares=unknown@file | {narrow} -> a.test/p closed
        R.g.rule=Host(`a.test`); R.g.priority=99; GUARD; traefik.enable=false | {narrow} -> a.test/p
        R.g.rule=Host(`a.test`); R.g.priority=99; GUARD; R.g.entrypoints=web | {narrow}; R.a.tls=true -> a.test/p
        R.g.rule=Host(`a.test`); R.g.priority=99; GUARD; R.g.entrypoints=lan | {narrow}; R.a.entrypoints=web -> a.test/p
        R.g.rule=Host(`a.test`); R.g.priority=99; GUARD | muster.route=a.test/p -> a.test/p
        R.g.rule=Host(`a.test`); R.g.priority=99; GUARD | R.a.rule=Host(`a.test`) -> a.test closed
        R.g.rule=Host(`a.test`); GUARD | R.a.rule=Host(`a.test`) -> a.test
        R.g.rule=HostRegexp(`^.+\\.a\\.test$`); GUARD | R.a.rule=Host(`x.a.test`) -> x.a.test closed
        R.g.rule=HostRegexp(`^x\\d+\\.a\\.test$`); GUARD | R.a.rule=Host(`x1.a.test`,`y.a.test`); R.a.priority=1 -> x1.a.test closed, y.a.test
        R.g.rule=HostRegexp(`{{any:.+}}`); R.g.entrypoints=web; R.g.middlewares=https@file | R.a.rule=Host(`a.test`) -> a.test"
    ));
}

#[test]
fn a_wildcard_of_any_depth_protects_and_an_invalid_host_closes_no_other_site() {
    let (gate, own) = ("R.g.priority=99; GUARD", "R.a.rule=Host(`x.y.a.test`)");
    check(&format!(
        "R.g.rule=Host(`**.a.test`); {gate} | {own} -> x.y.a.test closed
        R.g.rule=Host(`**.b.test`); {gate} | {own} -> x.y.a.test
        R.g.rule=Host(`**.a.test`); R.g.priority=99 | {own} -> x.y.a.test
        R.g.rule=Host(`x.*.a.test`); {gate} | {own} -> x.y.a.test
        R.g.rule=Host(`a b`) && PathPrefix(`/x`); {gate} | {own} -> x.y.a.test
        R.g.rule=Host(`a b`) || Host(`x.y.a.test`); {gate} | {own} -> x.y.a.test closed"
    ));
    let claims = Claims::new(&labels("R.g.rule=Host(`x.*.a.test`)"), &[]);
    assert!(claims.unsupported[0].contains("traefik.http.routers.g.rule"));
    assert!(claims.harmless.is_empty());
}

#[test]
fn a_narrower_router_closes_its_part_of_a_wider_route() {
    let (path, wide) = (
        "R.g.rule=Host(`a.test`) && PathPrefix(`/x`)",
        "R.a.rule=Host(`a.test`)",
    );
    check(&format!(
        "{path}; GUARD; R.g.service=api@internal | {wide} -> a.test except a.test/x
        {path}; R.g.service=noop@internal | {wide} -> a.test except a.test/x
        {path}; R.g.service=missing | {wide} -> a.test
        {path}; R.g.service=s | {wide}; S.server.port=80 -> a.test
        {path}; R.g.service=s; GUARD | {wide}; S.server.port=80 -> a.test except a.test/x
        {path}; GUARD; R.g.priority=1 | {wide} -> a.test
        R.g.rule=PathPrefix(`/admin`); GUARD | {wide} -> a.test except a.test/admin
        R.g.rule=Host(`a.test`) && PathRegexp(`^/x/[0-9]+`); GUARD | {wide} -> a.test except a.test/x/
        R.g.rule=Host(`a.test`) && PathPrefix(`/x/{{id}}`); GUARD | {wide} -> a.test except a.test/x/
        R.g.rule=Host(`x.a.test`); GUARD | R.a.rule=HostRegexp(`.+`); R.a.priority=1 -> * except x.a.test"
    ));
}

#[test]
fn a_container_without_a_route_does_not_compete_for_the_protected_path_of_another() {
    let path = "R.g.rule=Host(`x.a.test`) && PathPrefix(`/x`); GUARD";
    let table = format!(
        "{path} | R.a.rule=Host(`x.a.test`) ->
        {path} | R.a.rule=Host(`x.a.test`); muster.route=b.test -> b.test
        {path} | R.a.rule=Host(`x.a.test`); muster.route=x.a.test -> x.a.test except x.a.test/x
        {path} | R.a.rule=Host(`x.a.test`); muster.route=*.a.test -> *.a.test, x.a.test/x closed
        {path} | R.a.rule=Host(`x.a.test`); muster.route=*.a.test/x/y -> *.a.test/x/y, x.a.test/x closed"
    );
    check_with(&Context::default(), &table);
}

#[test]
fn a_route_depends_only_on_the_routers_that_may_match_its_host() {
    let mut context = Context::for_all_proxies();
    let own = Claims::read(&labels("R.a.rule=Host(`a.test`)"), &[], &[], &context);
    for (rule, matters) in [
        ("Host(`a.test`)", true),
        ("Host(`b.test`)", false),
        ("Path(`/x`)", true),
    ] {
        let other = labels(&format!("R.g.rule={rule}; {PASSWORD}"));
        for labels in [Some(&other), None] {
            let changed = context.share("other", labels, &[]);
            let is_affected = changed
                .iter()
                .any(|name| own.references.names.contains(name));
            assert_eq!(is_affected, matters, "{rule}");
        }
    }
}

#[test]
fn a_caddy_site_never_bypasses_the_protection_on_another_container() {
    let part = "caddy=a.test; caddy.reverse_proxy=/api/* {{upstreams}}";
    let (whole, password) = ("P; caddy=a.test", "caddy.basic_auth.ann=HASH");
    check(&format!(
        "{whole}; {password} | {part} -> a.test/api/ closed
        {whole}; {password} | {part}; {password} -> a.test/api/ password
        {whole}; {password} | {whole} -> a.test closed
        {whole}; {password} | {whole}; caddy.basic_auth.jo=HASH -> a.test password
        caddy=a.test; {password} | {whole} -> a.test closed
        caddy=a.test; caddy.tls.client_auth.mode=require | {whole} -> a.test closed
        caddy=a.test; caddy.authorize=with staff | {whole} -> a.test closed
        caddy=a.test; caddy.file_server=; caddy.tls=internal | {whole} -> a.test
        caddy=a.test; caddy.basic_auth=/x*; {password} | {whole} -> a.test except a.test/x
        caddy=a.test; caddy.respond=404; caddy.abort=/api/x* | caddy=a.test; caddy.handle=/api/*; caddy.handle.reverse_proxy={{{{upstreams}}}} -> a.test/api/ except a.test/api/x
        caddy=a.test; caddy.handle=/x*; caddy.handle.respond=403 | {whole} -> a.test except a.test/x
        caddy=a.test; caddy.handle=/x*; caddy.handle.invented=1 | {whole} -> a.test except a.test/x
        caddy=a.test; caddy.handle=/x*; caddy.handle.basic_auth.ann=HASH; caddy.handle.reverse_proxy={{{{upstreams}}}} | {whole} -> a.test except a.test/x
        caddy=a.test; caddy.handle.basic_auth.ann=HASH; caddy.handle.reverse_proxy={{{{upstreams}}}} | {part} -> a.test/api/
        caddy=a.test; caddy.respond=403 | {whole} -> a.test closed
        caddy=x.a.test; caddy.abort= | P; caddy=*.a.test -> *.a.test except x.a.test"
    ));
}

#[test]
fn a_running_traefik_closes_the_routers_of_a_protected_entry_point_until_its_policy_is_applied() {
    let middlewares =
        "http: {middlewares: {lan: {ipAllowList: {sourceRange: ['::1']}}, gzip: {compress: {}}}}";
    let points = "entryPoints: {websecure: {http: {middlewares: [lan@file]}}}";
    for (flags, file, expected) in [
        (
            "--entryPoints.websecure.http.middlewares=lan@file",
            "",
            "closed",
        ),
        (
            "--entrypoints.websecure.http.middlewares=unknown@file",
            "",
            "closed",
        ),
        ("--entrypoints.websecure.http.middlewares=gzip@file", "", ""),
        ("--entrypoints.web.http.middlewares=lan@file", "", ""),
        (
            "--entrypoints.websecure.http.middlewares=lan@file --providers.etcd",
            "",
            "",
        ),
        (
            "--entrypoints.websecure.http.middlewares=lan@file",
            points,
            "::1/128",
        ),
    ] {
        let mut context = with_policies(&[(middlewares, Format::Yaml), (file, Format::Yaml)]);
        let flags: Vec<String> = flags.split(' ').map(str::to_owned).collect();
        context.share(
            "traefik",
            Some(&labels("")),
            &static_config::variables(&flags),
        );
        check_in(
            &context,
            &format!("R.a.rule=Host(`a.test`); R.a.entrypoints=websecure -> a.test {expected}"),
        );
    }
}

#[test]
fn a_redirect_to_https_requires_tls_of_the_routes_that_it_outranks() {
    let redirect = "R.g.rule=Host(`a.test`); R.g.entrypoints=web; R.g.middlewares=m; M.m.redirectscheme.scheme=https";
    let own = "R.a.rule=Host(`a.test`) && PathPrefix(`/p`); R.b.rule=Host(`a.test`); R.b.tls=true";
    for (priority, is_required) in [(900, true), (1, false)] {
        let redirect = format!("{redirect}; R.g.priority={priority}");
        let own = own.replace(
            "R.b.rule=Host(`a.test`)",
            "R.b.rule=Host(`a.test`,`b.test`)",
        );
        for (own, other) in [
            (format!("{own}; {redirect}"), None),
            (own, Some(labels(&redirect))),
        ] {
            let mut context = Context::for_all_proxies();
            context.share("other", other.as_ref(), &[]);
            let found = Claims::read(&labels(&own), &[], &[], &context);
            let narrow = found.claims.iter().find(|claim| claim.route.path == "/p");
            let tls = narrow.unwrap().route.options.tls;
            assert_eq!(tls == catalog::route::Tls::Required, is_required, "{own}");
        }
    }
}

#[test]
fn a_protection_is_kept_beside_another_address_list_or_a_mistyped_label() {
    let list = "R.a.rule=Host(`a.test`); R.a.middlewares=m; M.m.ipallowlist.sourcerange=10.0.0.0/8";
    let path = "muster.ports.w.route=a.test; muster.ports.a.route.auth=USER; muster.ports.a.route";
    for (settings, address) in [
        (format!("{list}; muster.route.allow=192.168.0.0/16"), "/"),
        (format!("{path}=a.test/admin/*"), "/admin"),
        (format!("{path}=https://a.test:8443/admin"), "/admin"),
        (
            "muster.route=a.test; muster.routes.allow=10.0.0.0/8".to_owned(),
            "/",
        ),
    ] {
        let ports = [("w", "80"), ("a", "81")].map(|(name, port)| RegisteredPort {
            name: Some(name),
            port: Port::parse(port).unwrap(),
        });
        let count = if address == "/" { 1 } else { 2 };
        let routes = Claims::new(&labels(&settings), &[]).assign(&ports[..count], None);
        let route = routes
            .values()
            .flatten()
            .find(|route| route.path == address);
        assert!(
            route.is_some_and(|route| route.options.access.is_closed()),
            "{settings}: {routes:?}"
        );
    }
}
