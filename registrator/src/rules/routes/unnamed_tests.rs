//! Labels of proxies that `--labels` does not name, and mistyped labels. The tables have the form of `mixed_tests.rs`.

use super::mixed_tests::check;
use super::options_tests::labels;
use super::*;

const PRIVATE: &str = "10.0.0.0/8+127.0.0.0/8+172.16.0.0/12+192.168.0.0/16+::1/128+fc00::/7";

fn naming(proxies: &str) -> Context {
    Context {
        labels: LabelKinds::parse(proxies).unwrap(),
        ..Context::default()
    }
}

#[test]
fn an_unnamed_proxy_gives_no_route() {
    check(
        &Context::default(),
        "T; traefik.enable=true ->
        VIRTUAL_HOST=box.lan ->
        P; caddy=o.test ->
        T; N; P; caddy=c.test; muster.route=m.test -> m.test
        T; R.a.priority=99; muster.route=o.test/x -> o.test/x
        T; R.a.middlewares=m; M.m.redirectregex.regex=^https?://o.test/(.*); M.m.redirectregex.replacement=https://p.test/$1 ->",
    );
}

#[test]
fn the_protections_of_an_unnamed_proxy_apply_or_close_the_route() {
    let table = "T; GUARD -> o.test closed
        T; GUARD; muster.route=m.test -> m.test password, o.test closed
        T; GUARD; muster.route=o.test -> o.test password
        T; GUARD; muster.route=o.test; m.allow=::1 -> o.test ::1/128 password
        T; R.a.middlewares=m; M.m.ipallowlist.sourcerange=::1; muster.route=m.test -> m.test ::1/128, o.test closed
        T; R.a.middlewares=m; M.m.forwardauth.address=http://login:1/v; muster.route=m.test -> m.test login login:1/v [], o.test closed
        T; R.a.middlewares=sso@file; muster.route=m.test -> m.test closed, o.test closed
        T; R.a.middlewares=sso@file; muster.route=o.test; m.allow=::1 -> o.test closed
        R.a.rule=PathRegexp(`x$`); GUARD; muster.route=m.test -> m.test closed
        T; GUARD; R.b.rule=Host(`o.test`) && PathPrefix(`/x`); R.b.middlewares=m; muster.route=o.test -> o.test password
        R.a.rule=Host(`o.test`) && PathPrefix(`/x`); GUARD; muster.route=o.test -> o.test, o.test/x closed
        R.a.rule=Host(`o.test`) && PathPrefix(`/x`); GUARD; muster.route=o.test; m.allow=::1 -> o.test ::1/128, o.test/x closed
        R.a.rule=Host(`o.test`) && PathPrefix(`/x`); GUARD -> o.test/x closed
        P; caddy=o.test; caddy.basic_auth.ann=HASH; muster.route=m.test -> m.test password, o.test closed
        N; NETWORK_ACCESS=internal; muster.route=m.test -> box.lan closed, m.test PRIVATE
        N; VIRTUAL_PATH=/admin; m.allow=::1 -> box.lan/admin closed
        N; VIRTUAL_PATH=/admin ->
        N; m.allow=::1 ->
        NETWORK_ACCESS=internal; muster.route=m.test -> m.test PRIVATE
        NETWORK_ACCESS=internl; muster.route=m.test -> m.test closed
        NETWORK_ACCESS='internal'; muster.route=m.test -> m.test closed
        NETWORK_ACCESS=full; muster.route=m.test -> m.test
        com.github.nginx-proxy.nginx-proxy.ssl_verify_client=on; muster.route=m.test -> m.test closed";
    check(&Context::default(), &table.replace("PRIVATE", PRIVATE));
    check(
        &naming("nginx-proxy"),
        "T; N; GUARD -> box.lan password, o.test closed
        T; N; R.a.entrypoints=vpn ->
        T; N; traefik.enable=false -> box.lan",
    );
}

#[test]
fn the_route_of_an_unknown_middleware_names_it() {
    let labels = labels("R.a.rule=Host(`o.test`); R.a.middlewares=gzip@file");
    let mut claims = Claims::read(&labels, &[], &[], &Context::default());
    let port = RegisteredPort {
        name: None,
        port: tcp(80),
    };
    let routes = claims.assign(&[port], None);
    let reason = routes[&tcp(80)][0].closed_reason().unwrap();
    assert!(
        reason.contains("traefik.http.routers.a") && reason.contains("no policy gzip"),
        "{reason}"
    );
}

#[test]
fn a_router_needs_traefik_enable_unless_the_operator_waives_it() {
    let mut context = naming("traefik");
    check(
        &context,
        "T; traefik.enable=true -> o.test
        T; R.a.tls=true ->
        T; GUARD; muster.route=m.test -> m.test password, o.test closed",
    );
    context.requires_traefik_enable = Some(false);
    check(&context, "T; R.a.tls=true -> o.test");
}

#[test]
fn the_hint_has_the_flags_that_serve_the_missing_routes() {
    let (router, enable) = ("R.a.rule=Host(`o.test`)", "--require-traefik-enable=false");
    let enabled = format!("{router}; traefik.enable=true");
    for (named, text, expected) in [
        ("muster", &*enabled, Some("with --labels traefik")),
        ("muster", router, Some(enable)),
        ("traefik", router, Some(enable)),
        ("traefik", &enabled, None),
        (
            "caddy",
            "VIRTUAL_HOST=a.test",
            Some("--labels caddy,nginx-proxy"),
        ),
        (
            "muster",
            "VIRTUAL_HOST=a.test; muster.route=b.test",
            Some("--labels nginx-proxy"),
        ),
        ("muster", "VIRTUAL_HOST=a.test; muster.route=a.test", None),
        ("muster", "VIRTUAL_HOST=a.test; muster.route=none", None),
        ("muster", &format!("{router}; traefik.enable=false"), None),
    ] {
        let env: Vec<String> = text.split("; ").map(str::to_owned).collect();
        let claims = Claims::read(&labels(text), &env, &[], &naming(named));
        match (claims.unnamed_hint(), expected) {
            (Some(hint), Some(end)) => assert!(hint.ends_with(end), "{text}: {hint}"),
            (hint, _) => assert_eq!(hint, expected, "{text}"),
        }
    }
}

#[test]
fn a_container_without_a_port_keeps_that_of_an_unnamed_proxy() {
    let mut container = Container::running("a".to_owned(), "a".to_owned());
    container.labels = labels("muster.route=m.test; R.a.rule=Host(`o.test`); S.server.port=81");
    let ports = |container: &Container| {
        let claims = Claims::from_container(container, &Context::default());
        claims.ports().collect::<Vec<_>>()
    };
    assert_eq!(ports(&container), [tcp(81)]);
    container.exposed.insert(tcp(80));
    assert_eq!(ports(&container), []);
}

#[test]
fn a_mistyped_label_closes_the_routes_and_names_the_fix() {
    for (label, fix) in [
        ("muster.route-auth=x", "did you mean muster.route.auth?"),
        ("muster.route_allow=x", "did you mean muster.route.allow?"),
        ("muster.routes.allow=x", "did you mean muster.route.allow?"),
        ("muster.Route.Auth=x", "did you mean muster.route.auth?"),
        ("muster.auth=x", "did you mean muster.route.auth?"),
        ("muster.enabled=false", "did you mean muster.enable?"),
        ("muster.enable=flase", "is not true or false"),
        ("muster.enable=", "is not true or false"),
        ("muster.nmae=x", "did you mean muster.name?"),
        ("muster.colour=red", "expected one of"),
        ("muster.ports..route.auth=x", "the port has no name"),
        ("Muster.route.auth=x", "did you mean muster.route.auth?"),
        ("MUSTER.COLOUR=red", "in lower case"),
        ("muster_route_auth=x", "did you mean muster.route.auth?"),
        ("MUSTER_ENABLED=false", "did you mean muster.enable?"),
        ("muster-route-forward-auth=x", "muster.route.forward-auth?"),
        ("muster/route.allow=x", "did you mean muster.route.allow?"),
        ("musterRouteAuth=x", "did you mean muster.route.auth?"),
        ("muster_auth=x", "did you mean muster.route.auth?"),
        ("\"muster.route.auth=x", "did you mean muster.route.auth?"),
        (" muster.route.auth=x", "did you mean muster.route.auth?"),
        ("route.auth=x", "did you mean muster.route.auth?"),
        ("musetr.port=80", "did you mean muster.port?"),
        ("com.muster.route.auth=x", "did you mean muster.route.auth?"),
    ] {
        let text = format!("muster.route=a.test; R.a.rule=Host(`o.test`); {label}");
        let claims = Claims::new(&labels(&text), &[]);
        let name = label.split('=').next().unwrap();
        assert_eq!(claims.routes().count(), 2, "{label}");
        for route in claims.routes() {
            let reason = route.closed_reason().unwrap_or_default();
            assert!(
                reason.contains(name) && reason.contains(fix),
                "{label}: {reason}"
            );
        }
    }
}

#[test]
fn a_value_after_a_colon_closes_the_route_and_is_in_no_message() {
    for name in ["muster.route.auth:", "muster.route.auth: ", "muster.auth:"] {
        let mut all = labels("muster.route=a.test");
        all.insert(format!("{name}ann:$6$salt$hunter2.x"), String::new());
        let (claims, scheme) = (
            Claims::new(&all, &[]),
            crate::rules::scheme::Scheme::new(&all),
        );
        let closed: Vec<Route> = claims
            .routes()
            .filter(|route| route.options.access.is_closed())
            .collect();
        let shown = format!("{closed:?} {:?} {:?}", claims.faults, scheme.faults);
        assert_eq!(closed.len(), 1, "{shown}");
        assert!(
            shown.contains("write =") && !shown.contains("hunter2"),
            "{shown}"
        );
    }
}

#[test]
fn a_password_hash_in_the_wrong_label_is_in_no_message() {
    for option in ["allow", "policy", "forward-auth", "timeout"] {
        let all = labels(&format!(
            "muster.route=a.test; muster.route.{option}=ann:$6$saltsalt$hunter2hunter2hunter2"
        ));
        let claims = Claims::new(&all, &[]);
        let routes: Vec<Route> = claims.routes().collect();
        let shown = format!("{routes:?} {:?}", claims.faults);
        assert!(
            shown.contains(option) && !shown.contains("hunter2"),
            "{shown}"
        );
    }
}

#[test]
fn labels_of_other_programs_and_harmless_values_close_nothing() {
    for label in [
        "muster-deploy.spare-of=a/b",
        "muster-deploy.copy-of=a",
        "muster-deploy.original={}",
        "muster-deploy.baseline={}",
        "muster=1",
        "muster-gmbh.team=a",
        "de.muster.version=1",
        "master.name=a",
        "cluster.enable=true",
        "traefik.http.services.muster.loadbalancer.server.port=80",
        "muster.meta.anything=x",
        "muster.weight=heavy",
    ] {
        check(
            &Context::default(),
            &format!("muster.route=a.test; {label} -> a.test"),
        );
    }
}

#[test]
fn a_mistyped_protection_of_another_proxy_closes_the_routes() {
    check(
        &Context::for_all_proxies(),
        "T; traefik.routers.a.middlewares=m -> o.test closed
        T; traefik.htpp.routers.a.middlewares=m -> o.test closed
        T; treafik.http.routers.a.middlewares=m -> o.test closed
        T; traefik.enabled=false -> o.test closed
        T; traefik.enabled=true -> o.test
        T; R.a.respondingtimeouts.readtimeout=5s -> o.test
        N; com.github.nginx-proxy.nginx-proxy.ocsp-stapling.enable=true -> box.lan
        T; R.b.middlewares=m; M.m.basicauth.users=USER -> o.test closed
        T; R.b.middlewares=m; M.m.compress=true -> o.test
        P; caddy=o.test; cady.basic_auth.ann=HASH -> o.test closed
        P; caddy=o.test; Caddy.forward_auth=login:1 -> o.test closed
        P; caddy=o.test; caddy_0.basic_auth.ann=HASH -> o.test closed
        P; caddy=o.test; caddy_basic_auth.ann=HASH -> o.test closed
        P; caddy=o.test; caddy_0.email=a@o.test -> o.test
        T; m.tls=requried -> o.test closed
        T; muster.route=None ->
        N; NETWORK_ACESS=internal -> box.lan closed
        N; network_access=internal -> box.lan closed",
    );
}

#[test]
fn a_mistyped_policy_of_an_entry_point_is_refused() {
    let outside = policy::file::Outside {
        variable: &|_| None,
        users: &|_| Err(String::new()),
    };
    let parse = |name: &str| {
        let text = format!("policies: {{{name}: {{allow: '::1'}}}}");
        policy::file::parse(&text, policy::file::Format::Yaml, &outside).err()
    };
    assert_eq!(parse("web@entrypoint"), None);
    let error = parse("web@entrypoints").unwrap();
    assert!(error.ends_with("did you mean web@entrypoint?"), "{error}");
}

#[test]
fn a_protection_in_a_variable_closes_the_routes() {
    for (variable, is_closed) in [
        ("muster.route.auth=ann:secret", true),
        ("MUSTER_ROUTE_ALLOW=10.0.0.0/8", true),
        ("MUSTER_ROUTE_FORWARD_AUTH=http://login/", true),
        ("muster.ports.admin.route.policy=office", true),
        ("traefik.http.routers.a.middlewares=office", true),
        ("MUSTER_ROUTE_AUTH=", false),
        // As from an `env_file` that also gives the label its value.
        ("MUSTER_PORTS_WEB_ROUTE_ALLOW=::1", false),
        ("MUSTER_ROUTE_TIMEOUT=30s", false),
        ("ROUTE_AUTH=jwt", false),
        ("TRAEFIK_ENTRYPOINTS_WEB_HTTP_MIDDLEWARES=office", false),
    ] {
        let labels = labels("muster.ports.web.route=m.test; muster.ports.web.route.allow=::1");
        let env = [variable.to_owned()];
        let claims = Claims::read(&labels, &env, &[], &Context::default());
        let route = claims.routes().next().unwrap();
        assert_eq!(route.options.access.is_closed(), is_closed, "{variable}");
        let (name, _) = variable.split_once('=').unwrap();
        assert_eq!(
            claims.faults.concat().contains(name),
            is_closed,
            "{variable}"
        );
        assert!(!format!("{:?}{route:?}", claims.faults).contains("secret"));
    }
}
