use proptest::prelude::*;

use super::*;

/// The routes of a container with these ports as `port host/path`, then faults and unsupported settings. Lines with a name in
/// capitals are its environment, others its labels.
fn describe_ports(ports: &[&str], settings: &[&str], allowed: Option<&str>) -> Vec<String> {
    let (env, labels): (Vec<&str>, Vec<&str>) = settings
        .iter()
        .partition(|setting| setting.starts_with(|char: char| char.is_ascii_uppercase()));
    let labels = labels.iter().map(|label| {
        let (name, value) = label.split_once('=').unwrap();
        (name.to_owned(), value.to_owned())
    });
    let env: Vec<String> = env.iter().map(|&pair| pair.to_owned()).collect();
    let mut claims = Claims::new(&labels.collect(), &env);
    let offered = ports.iter().map(|text| {
        let (name, port) = text
            .split_once('=')
            .map_or((None, *text), |(name, port)| (Some(name), port));
        RegisteredPort {
            name,
            port: Port::parse(port).unwrap(),
        }
    });
    let allowed = allowed.map(|text| AllowedRoutes::parse(text).unwrap());
    let routes = claims.assign(&offered.collect::<Vec<_>>(), allowed.as_ref());
    let routes = routes.iter().flat_map(|(port, routes)| {
        routes.iter().map(|route| {
            let strip = if route.strip { " strip" } else { "" };
            format!("{} {route}{strip}{}", port.number, route.notes())
        })
    });
    let faults = claims.faults.iter().chain(&claims.unsupported);
    routes.chain(faults.cloned()).collect()
}

fn describe(settings: &[&str]) -> Vec<String> {
    describe_ports(&["80"], settings, None)
}

/// Routes and the beginnings of faults, in order.
fn check(settings: &[&str], want: &[&str]) {
    let found = describe(settings);
    let same = found.len() == want.len()
        && found
            .iter()
            .zip(want)
            .all(|(found, want)| match want.strip_suffix('…') {
                Some(beginning) => found.starts_with(beginning),
                None => found == want,
            });
    assert!(same, "{settings:?}:\n  found {found:#?}\n  want  {want:#?}");
}

#[test]
fn own_labels() {
    for (settings, want) in [
        (
            &["muster.route=shop.example.com"][..],
            &["80 shop.example.com"][..],
        ),
        (
            &["muster.route=Shop.example.com./api, www.shop.example.com"],
            &["80 shop.example.com/api", "80 www.shop.example.com"],
        ),
        (
            &["muster.route=a.test/api", "muster.route.strip=yes"],
            &["80 a.test/api strip"],
        ),
        (
            &["muster.route=https://a.test/"],
            &["label muster.route: \"https://a.test/\" is a URL; write a.test"],
        ),
        (
            &["muster.route='a.test'"],
            &["label muster.route: \"'a.test'\" has quotes in its value; write a.test"],
        ),
        (
            &["muster.route=a.test, b.test:99999"],
            &[
                "80 a.test",
                "label muster.route: \" b.test:99999\" must not have a port…",
            ],
        ),
        (
            &["muster.route=a.test/x;return 200"],
            &[
                "label muster.route: \"a.test/x;return 200\" has a path that cannot be routed: it contains ';'",
            ],
        ),
        (
            &["muster.route=a.test", "muster.route.timeout=soon"],
            &["label muster.route: its option timeout: \"soon\" is not a duration from 1s to 24h"],
        ),
        (
            &["muster.route=a.test", "muster.route.body-max=9x"],
            &["label muster.route: its option body-max: …"],
        ),
        (&["muster.route="], &["label muster.route: \"\" is empty"]),
        // It cancels the routes of other labels.
        (&["muster.route=none", "VIRTUAL_HOST=a.test"], &[]),
    ] {
        check(settings, want);
    }
}

#[test]
fn options_are_in_the_route() {
    let labels = [
        ("muster.route", "a.test/x"),
        ("muster.route.timeout", "2m"),
        ("muster.route.body-max", "1g"),
    ];
    let labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let mut claims = Claims::new(&BTreeMap::from(labels), &[]);
    let offered = [RegisteredPort {
        name: None,
        port: tcp(80),
    }];
    let route = &claims.assign(&offered, None)[&tcp(80)][0];
    assert_eq!(
        (route.timeout_seconds, route.body_bytes_max),
        (Some(120), Some(1 << 30))
    );
}

#[test]
fn the_port_is_never_guessed() {
    let own = &["muster.route=a.test"][..];
    for (ports, settings, want) in [
        (&["8080"][..], own, "8080 a.test"),
        (
            &[],
            own,
            "label muster.route: a.test: no TCP port is registered; set one with the label muster.port",
        ),
        (&["53/udp"], own, "label muster.route: a.test: no TCP port…"),
        (&["80", "53/udp"], own, "80 a.test"),
        (
            &["80", "443"],
            own,
            "label muster.route: a.test: the port is ambiguous; registered ports: 80, 443; select one with the label muster.port, or use muster.ports.<name>.route",
        ),
        (
            &["web=80", "admin=9000"],
            &["muster.ports.admin.route=a.test"],
            "9000 a.test",
        ),
        (
            &["web=80"],
            &["muster.ports.admin.route=a.test"],
            "label muster.ports.admin.route: a.test: port admin is not registered…",
        ),
        (&["8080"], &["VIRTUAL_HOST=a.test"], "8080 a.test"),
        (&["443", "80"], &["VIRTUAL_HOST=a.test"], "80 a.test"),
        (
            &["443", "8080"],
            &["VIRTUAL_HOST=a.test"],
            "no route from VIRTUAL_HOST: a.test: a port must be specified; registered ports: 443, 8080",
        ),
        (
            &["80", "8080"],
            &["traefik.http.routers.a.rule=Host(`a.test`)"],
            "80 a.test",
        ),
        (
            &["80"],
            &["VIRTUAL_HOST=a.test", "VIRTUAL_PORT=8080"],
            "no route from VIRTUAL_HOST: a.test: port 8080 is not registered; registered ports: 80",
        ),
    ] {
        let found = describe_ports(ports, settings, None);
        let fits = match want.strip_suffix('…') {
            Some(beginning) => found[0].starts_with(beginning),
            None => found[0] == want,
        };
        assert!(
            fits && found.len() == 1,
            "{ports:?} {settings:?}: {found:?}"
        );
    }
}

#[test]
fn variables_of_nginx_proxy() {
    for (settings, want) in [
        (
            &["VIRTUAL_HOST=a.test, www.a.test", "VIRTUAL_PORT=80"][..],
            &["80 a.test", "80 www.a.test"][..],
        ),
        (
            &[
                "VIRTUAL_HOST=a.test",
                "VIRTUAL_PATH=/api/",
                "VIRTUAL_DEST=/",
            ],
            &["80 a.test/api strip", "80 a.test/api (this path only)…"],
        ),
        (
            &["VIRTUAL_HOST=a.test", "VIRTUAL_PATH=/api"],
            &["80 a.test/api"],
        ),
        (
            &[
                "VIRTUAL_HOST=a.test",
                "LETSENCRYPT_HOST=a.test,b.test",
                "LETSENCRYPT_EMAIL=ann@a.test",
            ],
            &[
                "80 a.test",
                "LETSENCRYPT_HOST orders nothing for \"b.test\"…",
            ],
        ),
        (
            &["VIRTUAL_HOST=\"a.test\""],
            &[
                "no route from VIRTUAL_HOST: \"\\\"a.test\\\"\" has quotes in its value; write a.test",
            ],
        ),
        (
            &["VIRTUAL_HOST=~^(a|b)\\.test$", "VIRTUAL_PORT=80"],
            &["no route from VIRTUAL_HOST: \"~^(a|b)\\\\.test$\" has an unsupported pattern…"],
        ),
        (
            &["VIRTUAL_HOST=a.test", "VIRTUAL_PORT=70000"],
            &["no route from VIRTUAL_PORT: \"70000\" is not a port from 1 to 65535"],
        ),
        (
            &["VIRTUAL_HOST=a.test", "VIRTUAL_PATH=~ ^/(x|y)"],
            &["no route from VIRTUAL_PATH: patterns are not supported"],
        ),
        (
            &["VIRTUAL_HOST=a.test", "VIRTUAL_PATH=/a\n}"],
            &[
                "no route from VIRTUAL_HOST: \"a.test\" has a path that cannot be routed: it contains '\\n'",
            ],
        ),
        (
            &["VIRTUAL_HOST=a.test", "VIRTUAL_PROTO=uwsgi"],
            &[
                "no route from VIRTUAL_PROTO: uwsgi is not supported, only http, https, h2c (grpc) and h2 (grpcs) are",
            ],
        ),
        (
            &[
                "muster.route=a.test",
                "VIRTUAL_HOST=~^a.*",
                "NETWORK_ACCESS=internal",
            ],
            &[
                "80 a.test (closed)",
                "label NETWORK_ACCESS closes the route: …",
                "no route from VIRTUAL_HOST: …",
            ],
        ),
        (
            &["VIRTUAL_HOST=a.test", "NETWORK_ACCESS=internal"],
            &["80 a.test (IP allowlist)"],
        ),
    ] {
        check(settings, want);
    }
}

#[test]
fn routers_of_traefik() {
    let rule = |rule: &str| format!("traefik.http.routers.web.rule={rule}");
    for (text, want) in [
        ("Host(`a.test`)", &["80 a.test"][..]),
        ("host(\"A.test.\")", &["80 a.test"]),
        ("Host(`a.test`) && PathPrefix(`/api`)", &["80 a.test/api"]),
        ("Host(`a.test`, `b.test`)", &["80 a.test", "80 b.test"]),
        (
            "(Host(`a.test`) || Host(`b.test`)) && Path(`/x`)",
            &[
                "80 a.test/x (this path only)",
                "80 b.test/x (this path only)",
            ],
        ),
        ("PathPrefix(`/api`)", &["80 */api"]),
        (
            "Host(a.test)",
            &[
                "no route from traefik.http.routers.web.rule: backticks are missing; write Host(`a.test`)",
            ],
        ),
        (
            "Host('a.test')",
            &[
                "no route from traefik.http.routers.web.rule: backticks are missing; write Host(`a.test`)",
            ],
        ),
        (
            "Host()",
            &[
                "no route from traefik.http.routers.web.rule: Host() is empty; put the label in single quotes…",
            ],
        ),
        (
            "Host:a.test",
            &[
                "no route from traefik.http.routers.web.rule: it is a rule of Traefik 1; write Host(`…`)",
            ],
        ),
        (
            "Host(`https://a.test`)",
            &[
                "no route from traefik.http.routers.web.rule: \"https://a.test\" is a URL; write a.test",
            ],
        ),
        (
            "HostRegexp(`^a.+\\.test$`)",
            &[
                "no route from traefik.http.routers.web.rule: HostRegexp(…) has a pattern that routes cannot express",
            ],
        ),
        (
            "Host(`a.test`) && Header(`X-Key`, `1`)",
            &["no route from traefik.http.routers.web.rule: Header(…) is not supported"],
        ),
        (
            "Host(`a.test`) && !Path(`/admin`)",
            &["no route from traefik.http.routers.web.rule: ! is not supported"],
        ),
        (
            "Host(`a.test`) && PathPrefix(`/{id:[0-9]+}`)",
            &[
                "no route from traefik.http.routers.web.rule: it has a path that cannot be routed: it contains '{'",
            ],
        ),
        (
            "Host(`a.test`) && Host(`b.test`)",
            &["no route from traefik.http.routers.web.rule: a request cannot match two hosts…"],
        ),
        (
            "Host(`a.test`",
            &["no route from traefik.http.routers.web.rule: a closing parenthesis is missing"],
        ),
        (
            "",
            &["no route from traefik.http.routers.web.rule: the rule is empty"],
        ),
    ] {
        check(&[&rule(text)], want);
    }
    assert!(describe(&[&rule(&"(".repeat(10_000))])[0].contains("too many parentheses"));
}

#[test]
fn traefik_labels_beside_a_rule_are_applied_or_reported() {
    let rule = "traefik.http.routers.web.rule=Host(`a.test`) && PathPrefix(`/api`)";
    let middleware = "traefik.http.routers.web.middlewares=m";
    let refused = "no route from traefik.http.routers.web.rule: ";
    let (closed, closes) = (
        "80 a.test/api (closed)",
        "label traefik.http.routers.web.rule closes the route: ",
    );
    for (labels, want) in [
        (&["traefik.enable=false"][..], &[][..]),
        (
            &["traefik.enable="],
            &["no route from traefik.enable: \"\" is not true…"],
        ),
        (
            &["traefik.Enable=yes"],
            &["no route from traefik.enable: \"yes\" is not true…"],
        ),
        (
            &["traefik.enable=True", "traefik.http.routers.web.tls=false"],
            &["80 a.test/api"],
        ),
        (
            &["traefik.http.routers.web.tls.options=mtls@file"],
            &[
                closed,
                &*format!(
                    "{closes}its tls.options may ask for a client certificate: there is no policy mtls…"
                ),
            ],
        ),
        (
            &["traefik.http.router.web.middlewares=login"],
            &[
                closed,
                &*format!("{closes}traefik.http.router.web.middlewares is not…"),
                "traefik.http.router.web…",
            ],
        ),
        (
            &["traefik.http.services.web.loadbalancer.server.port=80"],
            &["80 a.test/api"],
        ),
        (
            &["traefik.http.services.web.loadbalancer.server.port=8x"],
            &[&*format!("{refused}\"8x\" is not a port from 1 to 65535")],
        ),
        (
            &["traefik.http.routers.web.service=api@internal"],
            &[&*format!(
                "{refused}its service api@internal is not defined on this container"
            )],
        ),
        (
            &[
                middleware,
                "traefik.http.middlewares.m.stripprefix.prefixes=/api",
            ],
            &["80 a.test/api strip"],
        ),
        (
            &[
                middleware,
                "traefik.http.middlewares.m.stripprefix.prefixes=/api/v1",
            ],
            &[&*format!(
                "{refused}stripprefix /api/v1 differs from the route's path /api, which is not supported"
            )],
        ),
        (
            &[
                middleware,
                "traefik.http.middlewares.m.digestauth.users=a:b",
            ],
            &[
                closed,
                &*format!("{closes}its middleware m (digestauth) is not supported"),
            ],
        ),
        (
            &[middleware],
            &[
                closed,
                &*format!(
                    "{closes}its middleware m may restrict access and is defined neither on a running container nor as the policy m@docker"
                ),
            ],
        ),
        (
            &[middleware, "traefik.http.middlewares.m.retry.attempts=2"],
            &[
                "80 a.test/api",
                "traefik.http.middlewares.m.retry.attempts is not applied",
            ],
        ),
        (
            &[middleware, "traefik.http.middlewares.m.chain.middlewares=m"],
            &[
                closed,
                &*format!("{closes}its middleware chains form a cycle"),
            ],
        ),
        (
            &["traefik.http.routers.web.entrypoints=admin"],
            &[&*format!(
                "{refused}its entry point admin may be private; if it is public, set --traefik-entry-points admin=https (or =http)"
            )],
        ),
        // As people have it: one router for HTTP, which leads to HTTPS, and one for that.
        (
            &[
                "traefik.http.routers.web.entrypoints=web",
                "traefik.http.routers.secure.rule=Host(`a.test`) && PathPrefix(`/api`)",
                "traefik.http.routers.secure.entrypoints=websecure",
                "traefik.http.routers.secure.tls.certresolver=le",
            ],
            &["80 a.test/api"],
        ),
    ] {
        check(&[&[rule], labels].concat(), want);
    }
}

#[test]
fn sites_of_caddy() {
    for (settings, want) in [
        (
            &["caddy=a.test", "caddy.reverse_proxy={{upstreams 80}}"][..],
            &["80 a.test"][..],
        ),
        (
            &[
                "caddy_0=http://a.test, www.a.test",
                "caddy_0.reverse_proxy={{ upstreams }}",
            ],
            &["80 a.test", "80 www.a.test"],
        ),
        (
            &[
                "caddy=a.test",
                "caddy.reverse_proxy=/api/* {{upstreams http 80}}",
            ],
            &["80 a.test/api/"],
        ),
        (
            &[
                "caddy=a.test",
                "caddy.handle_path=/api/*",
                "caddy.handle_path.0_reverse_proxy={{upstreams}}",
            ],
            &["80 a.test/api strip"],
        ),
        (
            &[
                "caddy=a.test",
                "caddy.reverse_proxy={{upstreams}}",
                "caddy.tls=internal",
            ],
            &["80 a.test"],
        ),
        (
            &[
                "caddy=a.test",
                "caddy.reverse_proxy={{upstreams}}",
                "caddy.basic_auth.bob=x",
            ],
            &[
                "80 a.test (closed)",
                "label caddy closes the route: its directive basic_auth: entry 1 has no supported hash…",
            ],
        ),
        (
            &["caddy=a.test", "caddy.reverse_proxy=app:80"],
            &[
                "caddy refuses requests: its directive reverse_proxy leads to another container…",
                "no route from caddy: it has no reverse_proxy to this container",
            ],
        ),
        (
            &["caddy=a.test"],
            &["no route from caddy: it has no reverse_proxy to this container"],
        ),
        (
            &["caddy.email=me@a.test", "caddy=", "caddy_1=(piece)"],
            &["caddy.email is not applied"],
        ),
        (
            &["caddy=a.test:8443", "caddy.reverse_proxy={{upstreams}}"],
            &["no route from caddy: \"a.test:8443\" must not have a port…"],
        ),
    ] {
        check(settings, want);
    }
}

/// Each setting is combined with a working route of its proxy. `!` marks those that must close it.
#[test]
fn every_unused_setting_of_another_proxy_is_reported_by_name() {
    let traefik = ["traefik.http.routers.a.rule=Host(`a.test`)"];
    let caddy = ["caddy=a.test", "caddy.reverse_proxy={{upstreams}}"];
    let nginx_proxy = [
        "VIRTUAL_HOST=a.test",
        "VIRTUAL_ENV=/venv",
        "HSTS=",
        "PATH=/bin",
    ];
    for (base, settings) in [
        (
            &traefik[..],
            "traefik.http.services.a.loadbalancer.strategy traefik.http.services.a.loadBalancer.healthCheck.headers.a
             traefik.http.services.a.loadbalancer.passhostheader traefik.constraint-label
             traefik.port
             traefik.tcp.services.a.loadbalancer.server.port
             !traefik.http.routers.b.middlewares traefik.invented
             !traefik.http.routers.a.middleware !traefik.http.routers.a.parentrefs
             !traefik.tls.options.default.clientauth.cafiles",
        ),
        (
            &caddy,
            "caddy_3.reverse_proxy caddy.log caddy.tls.ca caddy.reverse_proxy.lb_policy
             !caddy.tls.client_auth !caddy.tls.0_client_auth.mode !caddy.forward_auth
             !caddy.handle !caddy.handle_1.respond !caddy.reverse_proxy.rewrite",
        ),
        (
            &nginx_proxy,
            "VIRTUAL_HOST_MULTIPORTS VIRTUAL_ROOT EXTERNAL_HTTP_PORT EXTERNAL_HTTPS_PORT CERT_NAME SSL_POLICY HTTPS_METHOD
             LETSENCRYPT_KEYSIZE com.github.nginx-proxy.nginx-proxy.keepalive !NETWORK_ACCESS
             !com.github.nginx-proxy.nginx-proxy.ssl_verify_client !com.github.nginx-proxy.nginx-proxy.invented",
        ),
    ] {
        check(base, &["80 a.test"]);
        for setting in settings.split_whitespace() {
            let name = setting.trim_start_matches('!');
            let found = describe(&[base, &[&format!("{name}=secret")]].concat());
            let expected = if name == setting { "80 a.test" } else { "80 a.test (closed)" };
            let report = found[1..].join("\n");
            assert_eq!(found[0], expected, "{name}: {report}");
            assert!(report.contains(name.trim_start_matches("caddy.")) && !report.contains("secret"), "{name}: {report}");
        }
    }
}

#[test]
fn the_routes_flag_limits_the_routes_that_containers_claim() {
    let of = |allowed: &str, route: &str| {
        describe_ports(&["80"], &[&format!("muster.route={route}")], Some(allowed))[0].clone()
    };
    let refused = "label muster.route: --routes of the agent does not allow it";
    for (allowed, route, good) in [
        ("shop.example.com,*.internal", "shop.example.com/api", true),
        ("shop.example.com, *.internal", "a.b.internal", true),
        ("shop.example.com,*.internal", "bank.example.com", false),
        ("shop.example.com,*.internal", "internal", false),
        ("shop.example.com", "*.example.com", false),
        ("shop.example.com/api", "shop.example.com", false),
        ("shop.example.com", "*", false),
        ("*", "any.test", true),
        ("none", "any.test", false),
    ] {
        let found = of(allowed, route);
        assert_eq!(found.starts_with("80 "), good, "{allowed} {route}: {found}");
        let shown = Route::parse(route).unwrap();
        let text = refused.replace("--routes", &format!("{shown}: --routes"));
        assert!(good || found == text, "{found}");
    }
    assert!(AllowedRoutes::parse("a b").is_err() && AllowedRoutes::parse("").is_err());
}

proptest! {
    /// For any text in a label that is read, the result has the canonical form, which contains no syntax of any proxy.
    #[test]
    fn text_of_labels_stays_text(text in "[\\PC\n\t]{0,30}", inner in "[a-z.*;{}`\"'$# \n/]{0,15}") {
        for value in [text, inner.clone(), format!("Host(`{inner}`)"), format!("Host(`a.test`) && PathPrefix(`/{inner}`)")] {
            let labels = [
                ("muster.route", value.clone()),
                ("traefik.http.routers.a.rule", value.clone()),
                ("caddy", value.clone()),
                ("caddy.reverse_proxy", format!("/{inner} {{{{upstreams}}}}")),
            ];
            let labels = labels.map(|(name, value)| (name.to_owned(), value));
            let env = [format!("VIRTUAL_HOST={value}"), format!("VIRTUAL_PATH=/{inner}")];
            let mut claims = Claims::new(&labels.into(), &env);
            let offered = [RegisteredPort { name: None, port: tcp(80) }];
            for route in claims.assign(&offered, None).values().flatten() {
                prop_assert_eq!(route.check(), Ok(()));
            }
        }
    }
}

#[test]
fn tls_and_headers_from_labels_of_each_kind() {
    let own = "muster.route=a.test";
    let router = "traefik.http.routers.a.rule=Host(`a.test`)|traefik.http.routers.a.middlewares=m";
    let headers = "traefik.http.middlewares.m.headers";
    for (settings, expected) in [
        (
            format!("{own}|muster.route.tls=Required|muster.route.scheme=HTTPS"),
            r#"{"tls":"required","https":true}"#,
        ),
        (
            format!(
                "{own}|muster.route.request-header.X-A= b c |muster.route.response-header.X-B="
            ),
            r#"{"request_headers":{"x-a":"b c"},"response_headers":{"x-b":""}}"#,
        ),
        (
            format!("{own}|muster.route.request-header.X-A=$host"),
            "its value must be",
        ),
        (
            format!("{own}|muster.route.response-header.X-A=a\nb: c"),
            "its value must be",
        ),
        (
            format!("{own}|muster.route.request-header.a;b=c"),
            "its name must be",
        ),
        (
            format!("{own}|muster.route.request-header.Host=c"),
            "the proxy sets it",
        ),
        (
            format!("{own}|muster.route.auth=b"),
            r#"{"auth":{"users":{},"reason":"muster.route.auth: entry 1 is not user:hash with a name of letters, digits and ._@+-"}}"#,
        ),
        (
            format!("{router}|{headers}.customRequestHeaders.X-Role={{guest}}"),
            r#"{"request_headers":{"x-role":""}}"#,
        ),
        (
            "caddy=a.test|caddy.reverse_proxy={{upstreams}}|caddy.reverse_proxy.header_up=-X-A|caddy.request_header=X-B 1\
             |caddy.reverse_proxy.header_up_1=X-Real-IP {remote_host}|caddy.request_header_1=+X-C 1".to_owned(),
            r#"{"tls":"required","request_headers":{"x-a":"","x-b":"1"}}"#,
        ),
        (
            "VIRTUAL_HOST=a.test|VIRTUAL_PROTO=https|HTTPS_METHOD=noredirect".to_owned(),
            r#"{"tls":"optional","certificate":"none","https":true}"#,
        ),
        (
            format!(
                "{router}|{headers}.stsSeconds=9|{headers}.stsPreload=true|{headers}.frameDeny=false"
            ),
            r#"{"response_headers":{"strict-transport-security":"max-age=9; preload"}}"#,
        ),
        (
            format!(
                "{router}|{headers}.customRequestHeaders.X-A=b|traefik.http.services.a.loadbalancer.server.scheme=https"
            ),
            r#"{"https":true,"request_headers":{"x-a":"b"}}"#,
        ),
    ] {
        let env: Vec<String> = settings.split('|').map(str::to_owned).collect();
        let pairs = env.iter().filter_map(|pair| pair.split_once('='));
        let labels = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let found = Claims::new(&labels.collect(), &env);
        match found.claims.first() {
            Some(claim) => assert_eq!(
                serde_json::to_string(&claim.route.options).unwrap(),
                expected
            ),
            None => assert!(found.faults[0].contains(expected), "{found:?}"),
        }
    }
}

#[test]
fn the_routes_flag_limits_wildcard_certificates() {
    for (allowed, expected) in [
        ("one.example.com", None),
        ("*.example.com", Some("*.example.com")),
    ] {
        let labels = [
            ("muster.route", "one.example.com"),
            ("muster.route.certificate", "*.example.com"),
        ];
        let labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let port = RegisteredPort {
            name: None,
            port: Port::parse("80").unwrap(),
        };
        let allowed = AllowedRoutes::parse(allowed).unwrap();
        let routes = Claims::new(&labels.into(), &[]).assign(&[port], Some(&allowed));
        let route = routes.values().flatten().next().unwrap();
        assert_eq!(route.options.certificate.as_deref(), expected);
    }
}
