//! Route options from each kind of label and from policies. Each line of a table has labels separated by `;`, then the
//! routes. `R.`, `M.` and `S.` abbreviate Traefik's routers, middlewares and load balancers, and `m.` muster's options.

use super::policy::file::{self, Format, Outside, Parsed};
use super::*;

const USER: &str = "ann:$apr1$salt$VEpBc9VHGUKwI9.yg13Iu0";

pub(super) fn labels(text: &str) -> BTreeMap<String, String> {
    let text = text.replace("USER", USER).replace("HASH", &USER[4..]);
    let prefixes = [
        ("R.", "traefik.http.routers."),
        ("M.", "traefik.http.middlewares."),
        ("S.", "traefik.http.services.s.loadbalancer."),
        ("m.", "muster.route."),
    ];
    let label = |(name, value): (&str, &str)| {
        let mut long = prefixes
            .iter()
            .filter_map(|(short, long)| Some(format!("{long}{}", name.strip_prefix(short)?)));
        (long.next().unwrap_or(name.to_owned()), value.to_owned())
    };
    text.split("; ")
        .filter_map(|pair| pair.split_once('='))
        .map(label)
        .collect()
}

fn describe(route: &Route) -> String {
    let options = &route.options;
    if options.access.is_closed() {
        assert_eq!(options.redirect, None);
        return format!("{route} closed");
    }
    let flag = |is_on: bool, name: &str| is_on.then(|| name.to_owned());
    let headers = options
        .request_headers
        .iter()
        .chain(&options.response_headers);
    let parts = [
        Some(route.to_string().replace(" (this path only)", "$")),
        flag(route.strip, "strip"),
        flag(!options.prefix.is_empty(), &format!("+{}", options.prefix)),
        flag(
            !options.access.allowlist().is_empty(),
            &options.access.allowlist().join("+"),
        ),
        flag(options.access.password().is_some(), "password"),
        options.access.login().map(|login| {
            let headers: Vec<_> = login.headers.iter().cloned().collect();
            format!(
                "login {}:{}{} [{}]",
                login.host,
                login.port,
                login.uri,
                headers.join(" ")
            )
        }),
        options
            .redirect
            .as_ref()
            .map(|to| format!("{} {to}", if to.permanent { 301 } else { 302 })),
        options.rate_limit.map(|limit| {
            format!(
                "{}/{}s+{}",
                limit.requests, limit.period_seconds, limit.burst
            )
        }),
        flag(options.compress, "compress"),
        options
            .sticky
            .as_ref()
            .map(|sticky| format!("cookie {}", &sticky.cookie[..sticky.cookie.len().min(6)])),
        flag(options.https, "tls"),
        flag(options.http2, "h2"),
    ];
    let closed = options
        .closed_parts
        .iter()
        .map(|part| format!("except {part}"));
    let headers = headers.map(|(name, value)| format!("{name}={value}"));
    parts
        .into_iter()
        .flatten()
        .chain(headers)
        .chain(closed)
        .collect::<Vec<_>>()
        .join(" ")
}

pub(super) fn check_in(context: &Context, table: &str) {
    check_described(context, table, describe);
}

pub(super) fn check_described(context: &Context, table: &str, describe: fn(&Route) -> String) {
    let mut wrong = Vec::new();
    for line in table.lines().map(str::trim) {
        let (settings, expected) = line.split_once(" ->").unwrap();
        let env: Vec<String> = settings.split("; ").map(str::to_owned).collect();
        let mut claims = Claims::read(&labels(settings), &env, &["app".to_owned()], context);
        let port = RegisteredPort {
            name: Some("a"),
            port: tcp(80),
        };
        let routes = claims
            .assign(&[port], None)
            .remove(&tcp(80))
            .unwrap_or_default();
        assert!(routes.iter().all(|route| route.check().is_ok()), "{line}");
        let mut found: Vec<String> = routes.iter().map(describe).collect();
        found.sort();
        let reports = [claims.faults, claims.unsupported].concat();
        if found.join(", ") != expected.trim()
            || (expected.contains("closed") && reports.is_empty())
        {
            wrong.push(format!(
                "{line}\n  found {}\n  {reports:?}",
                found.join(", ")
            ));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

fn check(table: &str) {
    check_in(&Context::for_all_proxies(), table);
}

/// For the middleware `m` of a router for `a.test`.
fn check_middleware(table: &str) {
    let router = "R.a.rule=Host(`a.test`); R.a.middlewares=m; ";
    check(
        &table
            .lines()
            .map(|line| format!("{router}{}\n", line.trim()))
            .collect::<String>(),
    );
}

fn parse(text: &str, format: Format) -> Result<Parsed, String> {
    let outside = Outside {
        variable: &|name| (name == "LAN").then(|| "10.9.0.0/16".to_owned()),
        users: &|path| match path {
            "/users" => Ok(format!("# staff\r\n{USER}\r\n")),
            _ => Err("not found".to_owned()),
        },
    };
    file::parse(text, format, &outside)
}

pub(super) fn with_policies(files: &[(&str, Format)]) -> Context {
    let mut context = Context::for_all_proxies();
    for (text, format) in files {
        let policies = parse(text, *format).unwrap().policies.into_iter();
        let stored = policies.map(|(name, policy)| {
            (
                format!("{}{name}", policy::PREFIX),
                serde_json::to_vec(&policy).unwrap(),
            )
        });
        let stored: Vec<_> = stored.collect();
        let pairs = stored
            .iter()
            .map(|(key, value)| (key.as_bytes(), value.as_slice()));
        context.definitions.policies.extend(policy::read(pairs));
    }
    context
}

#[test]
fn own_labels_set_each_option() {
    check(
        "muster.route=a.test; m.allow=10.1.2.3/8, 192.168.1.5 ::1 -> a.test 10.0.0.0/8+192.168.1.5/32+::1/128
        muster.route=a.test; m.forward-auth=http://Login:9091/verify?x=1; m.forward-auth.headers=Remote-User,X-A -> a.test login login:9091/verify?x=1 [remote-user x-a]
        muster.route=a.test; m.forward-auth=https://[fd00::1] -> a.test login fd00::1:443/ []
        muster.route=a.test; m.rate-limit=100/s -> a.test 100/1s+100
        muster.route=a.test; m.rate-limit=5/m; m.rate-limit.burst=2 -> a.test 5/60s+2
        muster.route=a.test; m.rate-limit=20/10m; m.compress=true -> a.test 20/600s+20 compress
        muster.route=a.test; m.sticky=true; m.scheme=h2c -> a.test cookie muster h2
        muster.route=a.test; m.sticky=SID; m.scheme=h2 -> a.test cookie SID tls h2
        muster.route=a.test; m.sticky=false -> a.test
        muster.ports.a.route=a.test; muster.ports.a.route.allow=10.0.0.1 -> a.test 10.0.0.1/32",
    );
}

#[test]
fn an_invalid_protection_closes_the_route_and_a_valid_one_covers_the_container() {
    check(
        "muster.route=a.test; m.allow= -> a.test closed
        muster.route=a.test; m.allow=10.0.0.0/33 -> a.test closed
        muster.route=a.test; m.allow=10.0.0.1;deny -> a.test closed
        muster.route=a.test; m.alow=10.0.0.1 -> a.test closed
        muster.route=a.test; m.forward-auth=login:9091 -> a.test closed
        muster.route=a.test; m.forward-auth=http://ann:x@login/ -> a.test closed
        muster.route=a.test; m.forward-auth=http://login/$uri -> a.test closed
        muster.route=a.test; m.forward-auth=http://login; m.forward-auth.headers=a;b -> a.test closed
        muster.route=a.test; m.forward-auth.headers=X-A -> a.test closed
        muster.route=a.test; m.rate-limit=100 -> a.test closed
        muster.route=a.test; m.rate-limit=0/s -> a.test closed
        muster.route=a.test; m.redirect=https://$host -> a.test closed
        muster.route=a.test; m.redirect=b.test; m.allow=x -> a.test closed
        muster.route=a.test; m.policy=unknown -> a.test closed
        muster.route=a.test; m.policy= -> a.test closed
        muster.route=a.test; muster.ports.a.route.allow=10.0.0.1 -> a.test closed
        VIRTUAL_HOST=a.test; m.allow=10.0.0.1 -> a.test 10.0.0.1/32
        muster.ports.a.route=a.test; muster.ports.a.route.auth=USER; m.allow=10.0.0.1 -> a.test 10.0.0.1/32 password
        muster.ports.a.route=a.test; muster.ports.a.route.auth=USER; m.allow=x -> a.test closed",
    );
}

#[test]
fn own_redirects_leave_their_target_served() {
    check(
        "muster.route=a.test,www.a.test; m.redirect=https://a.test; m.redirect.permanent=true -> a.test, www.a.test 301 https://a.test<path>
        muster.route=a.test; m.redirect=b.test -> a.test 302 //b.test<path>
        muster.route=a.test; m.redirect=https://b.test/ -> a.test 302 https://b.test/
        muster.route=a.test; m.redirect=/admin -> a.test, a.test$ 302 /admin
        muster.route=a.test,a.test/old/; m.redirect=/new -> a.test, a.test/old/ 302 /new
        muster.route=a.test/old/; m.redirect=https://b.test/new/* -> a.test/old/ 302 https://b.test/new/<rest>
        muster.route=a.test; m.redirect=/new/* -> a.test closed",
    );
}

#[test]
fn middlewares_of_traefik_become_options() {
    check_middleware(
        "M.m.ipAllowList.sourceRange=10.0.0.0/8, 192.168.1.7 -> a.test 10.0.0.0/8+192.168.1.7/32
        M.m.ipwhitelist.sourcerange=10.0.0.0/8; M.m.ipwhitelist.ipstrategy.depth=1 -> a.test closed
        M.m.ipwhitelist.sourcerange=203.0.113.0/24; M.m.ipwhitelist.ipstrategy.depth=1 -> a.test 203.0.113.0/24
        M.m.ipallowlist.ipstrategy.depth=0 -> a.test closed
        M.m.chain.middlewares=x,y; M.x.ipallowlist.sourcerange=10.0.0.0/8,::1; M.y.ipallowlist.sourcerange=10.1.0.0/16,1.1.1.1 -> a.test 10.1.0.0/16
        M.m.chain.middlewares=x,y; M.x.ipallowlist.sourcerange=10.0.0.0/8; M.y.ipallowlist.sourcerange=1.1.1.1 -> a.test closed
        M.m.forwardAuth.address=http://login:9091/v; M.m.forwardAuth.trustForwardHeader=true; M.m.forwardAuth.authResponseHeaders=X-B, X-A -> a.test login login:9091/v [x-a x-b]
        M.m.forwardauth.address=http://login; M.m.forwardauth.authresponseheadersregex=^X- -> a.test closed
        M.m.chain.middlewares=x,y; M.x.headers.customrequestheaders.X-A=; M.y.forwardauth.address=http://login; M.y.forwardauth.authresponseheaders=X-A -> a.test login login:80/ [x-a]
        M.m.chain.middlewares=x,y; M.x.forwardauth.address=http://one; M.y.forwardauth.address=http://two -> a.test closed
        M.m.ratelimit.average=100; M.m.ratelimit.burst=50 -> a.test 100/1s+50
        M.m.ratelimit.average=6; M.m.ratelimit.period=1m -> a.test 6/60s+1
        M.m.ratelimit.average=6; M.m.ratelimit.period=500ms -> a.test 12/1s+1
        M.m.ratelimit.average=0 -> a.test
        M.m.compress=true -> a.test compress
        M.m.compress=false -> a.test
        M.m.headers.stsseconds=0; M.m.headers.stspreload=true -> a.test
        M.m.compress.minresponsebodybytes=1; S.sticky.cookie=true; S.server.scheme=h2c -> a.test compress cookie muster h2
        M.m.compress=false; S.sticky.cookie.name=SID -> a.test cookie SID",
    );
}

#[test]
fn common_shapes_of_redirectregex_become_plain_redirects() {
    let table = r"Host(`a.test`,`www.a.test`) | ^https?://www\.(.+) | https://${1} -> a.test, www.a.test 302 https://a.test<path>
        Host(`a.test`,`www.a.test`) | ^https?://(?:www\.)?(.+) | https://www.${1} -> a.test 302 https://www.a.test<path>, www.a.test
        Host(`www.a.test`) | ^(https?)://www.a.test/(.*) | $1://a.test/$2 -> www.a.test 302 //a.test<path>
        Host(`a.test`) | https://(.*)/.well-known/(card|cal)dav | https://$1/remote.php/dav/ -> a.test, a.test/.well-known/caldav 302 /remote.php/dav/<rest>, a.test/.well-known/carddav 302 /remote.php/dav/<rest>
        Host(`a.test`) | ^https?://([^/]+)/?$ | https://$1/admin/ -> a.test, a.test$ 302 /admin/
        Host(`a.test`) | .* | https://b.test/x -> a.test 302 https://b.test/x
        Host(`a.test`) | ^https://a.test/old/(.*) | https://b.test/new/$1 -> a.test, a.test/old/ 302 https://b.test/new/<rest>
        Host(`a.test`) && PathPrefix(`/app`) | ^(https?://[^/]+/[a-z0-9_]+)$ | ${1}/ -> a.test/app, a.test/app$ 302 /app/
        Host(`a.test`) | ^http://(.*) | https://$1 -> a.test
        Host(`a.test`) | ^https://a.test/(.*)/edit | https://b.test -> a.test closed
        Host(`a.test`) | \.php$ | .html -> a.test closed
        Host(`a.test`) | ^https://a.test/(.*) | https://a.test/x/$1 -> a.test closed
        Host(`a.test`) | ^https://a.test/(.*) | https://$1.b.test -> a.test closed
        HostRegexp(`.+\.a\.test`) | ^https://(.+)\.a\.test/(.*) | https://$1.b.test/$2 -> *.a.test closed
        Host(`a.test`) | ( | x -> a.test closed";
    let line = |line: &str| {
        let [rule, regex, rest] = line.trim().splitn(3, " | ").collect::<Vec<_>>()[..] else {
            panic!("{line}");
        };
        format!(
            "R.a.rule={rule}; R.a.middlewares=m; M.m.redirectregex.regex={regex}; M.m.redirectregex.replacement={rest}\n"
        )
    };
    check(&table.lines().map(line).collect::<String>());
}

#[test]
fn routers_that_only_redirect_never_reach_the_service() {
    check(
        r"R.a.rule=HostRegexp(`{host:.+}`); R.a.entrypoints=web; R.a.middlewares=m; M.m.redirectscheme.scheme=https ->
        R.a.rule=HostRegexp(`{host:.+}`); R.a.middlewares=m; M.m.redirectscheme.scheme=https ->
        R.a.rule=Host(`a.test`,`b.test`); R.a.entrypoints=web; R.a.middlewares=m; M.m.redirectscheme.scheme=https; R.b.rule=Host(`a.test`); R.b.tls=true -> a.test
        R.a.rule=Host(`a.test`); R.a.entrypoints=web; R.a.middlewares=m; M.m.redirectscheme.scheme=https -> a.test
        R.a.rule=Host(`a.test`); R.b.rule=Host(`b.test`); R.b.service=noop@internal; R.b.middlewares=m; M.m.redirectregex.regex=.*; M.m.redirectregex.replacement=https://a.test -> a.test, b.test 302 https://a.test
        R.a.rule=Host(`a.test`); R.a.tls=true; R.b.rule=Host(`a.test`); R.b.entrypoints=web; R.b.middlewares=m; M.m.redirectregex.regex=.*; M.m.redirectregex.replacement=https://b.test -> a.test",
    );
}

#[test]
fn simple_patterns_become_hosts_and_paths() {
    check(
        r"R.a.rule=HostRegexp(`^.+\.a\.test$`) -> *.a.test
        R.a.rule=HostRegexp(`{sub:[a-z]{1,9}}.a.test`, `b.test`) -> *.a.test, b.test
        R.a.rule=HostRegexp(`^(www\.)?a\.test$`) -> a.test, www.a.test
        R.a.rule=HostRegexp(`.+`) -> *
        R.a.rule=HostRegexp(`^pr-\d+\.a\.test$`) ->
        R.a.rule=Host(`a.test`) && PathRegexp(`^/(api/.*|ws$)`) -> a.test/api/, a.test/ws$
        R.a.rule=Host(`a.test`) && PathRegexp(`^/api/[0-9]+`) ->",
    );
}

#[test]
fn overlapping_routes_keep_every_kind_of_protection() {
    let list = "R.b.middlewares=m; M.m.ipallowlist.sourcerange=10.0.0.0/8";
    check(&format!(
        "R.a.rule=Host(`a.test`); R.b.rule=Host(`a.test`); {list} -> a.test 10.0.0.0/8
        R.a.rule=Host(`a.test`); R.a.priority=99; R.b.rule=Host(`a.test`) && Path(`/x`); {list} -> a.test, a.test/x$ 10.0.0.0/8
        R.a.rule=Host(`a.test`); R.a.middlewares=p; M.p.basicauth.users=USER; R.b.rule=PathPrefix(`/x`); {list} -> */x 10.0.0.0/8, a.test password, a.test/x 10.0.0.0/8 password
        R.a.rule=Host(`a.test`); R.a.middlewares=p; M.p.basicauth.users=USER; R.b.rule=Method(`POST`); {list} -> a.test closed
        R.a.rule=Host(`a.test`); R.b.rule=PathPrefix(`/x`); R.b.entrypoints=lan; {list} -> */x closed, a.test, a.test/x closed"
    ));
}

#[test]
fn an_entry_point_is_public_only_by_its_usual_name_or_by_the_setting() {
    let context = Context {
        entry_points: EntryPoints::parse("Tunnel=https, web=none").unwrap(),
        ..Context::for_all_proxies()
    };
    check_in(
        &context,
        "R.a.rule=Host(`a.test`); R.a.entrypoints=web-secure -> a.test
        R.a.rule=Host(`a.test`); R.a.entrypoints=tunnel -> a.test
        R.a.rule=Host(`a.test`); R.a.entrypoints=lan,https -> a.test
        R.a.rule=Host(`a.test`); R.a.entrypoints=websecure-internal ->
        R.a.rule=Host(`a.test`); R.a.entrypoints=web ->",
    );
    assert_eq!(EntryPoints::parse("lan=yes"), None);
}

#[test]
fn variables_of_nginx_proxy_become_options() {
    check(
        "VIRTUAL_HOST=a.test; VIRTUAL_PROTO=grpc -> a.test h2
        VIRTUAL_HOST=a.test; VIRTUAL_PROTO=grpcs -> a.test tls h2
        VIRTUAL_HOST=a.test; NETWORK_ACCESS=internal -> a.test 10.0.0.0/8+127.0.0.0/8+172.16.0.0/12+192.168.0.0/16+::1/128+fc00::/7",
    );
}

#[test]
fn directives_of_caddy_become_options() {
    let table = r#"P; caddy.encode=zstd gzip; caddy.header=-Server; caddy.header_1.X-A="b c" -> a.test compress server= x-a=b c
        P; caddy.reverse_proxy.lb_policy=cookie SID; caddy.reverse_proxy.header_up=X-A {user} -> a.test cookie SID x-a=
        caddy.reverse_proxy=h2c://app:80 -> a.test h2
        caddy.reverse_proxy={{upstreams https 80}} -> a.test tls
        P; caddy.reverse_proxy.transport=http; caddy.reverse_proxy.transport.tls_insecure_skip_verify= -> a.test tls
        caddy.reverse_proxy=other:80 ->
        P; caddy.reverse_proxy_1=/x/* other:80 -> a.test, a.test/x/ closed
        P; caddy.basic_auth=/admin/*; caddy.basic_auth.ann=HASH; caddy.encode= -> a.test compress, a.test/admin/ password compress
        P; caddy.forward_auth=login:9091; caddy.forward_auth.uri=/v; caddy.forward_auth.copy_headers=X-A X-B -> a.test login login:9091/v [x-a x-b]
        P; caddy.@x.not=path /api/*; caddy.forward_auth=@x login:1; caddy.forward_auth.uri=/v -> a.test login login:1/v []
        P; caddy.@x.not=remote_ip 10.0.0.0/8; caddy.abort=@x -> a.test 10.0.0.0/8
        P; caddy.@x.not.client_ip=10.0.0.0/8; caddy.@x.path=/admin*; caddy.respond=@x 403 -> a.test, a.test/admin 10.0.0.0/8
        P; caddy.@x=not remote_ip 10.0.0.0/8; caddy.handle=@x; caddy.handle.abort= -> a.test 10.0.0.0/8
        caddy.@x.remote_ip=10.0.0.0/8; caddy.handle=@x; caddy.handle.reverse_proxy={{upstreams}}; caddy.handle_1.respond=403 -> a.test 10.0.0.0/8
        P; caddy.@x.remote_ip=10.0.0.0/8; caddy.abort=@x -> a.test closed
        P; caddy.@x.method=POST; caddy.abort=@x -> a.test closed
        P; caddy.handle=/admin*; caddy.handle.basic_auth.ann=HASH -> a.test, a.test/admin password
        caddy.handle=/api/*; caddy.handle.reverse_proxy={{upstreams}}; caddy.handle_1.reverse_proxy={{upstreams}}; caddy.handle_1.basic_auth.ann=HASH -> a.test password, a.test/api/
        caddy.handle_path=/x/*; caddy.handle_path.reverse_proxy={{upstreams}}; caddy.basic_auth=/x/y*; caddy.basic_auth.ann=HASH -> a.test/x strip, a.test/x/y closed
        caddy.route=/x/*; caddy.route.0_uri=strip_prefix /x; caddy.route.1_reverse_proxy={{upstreams}} -> a.test/x strip
        P; caddy.redir_0=/.well-known/caldav /dav 301; caddy.redir_1=/ /admin -> a.test, a.test$ 302 /admin, a.test/.well-known/caldav$ 301 /dav
        P; caddy_1=www.a.test; caddy_1.redir=https://{labels.1}.{labels.0}{uri} permanent -> a.test, www.a.test 301 https://a.test<path>
        P; caddy.redir=https://b.test{query} -> a.test closed
        P; caddy.import=lan 10.0.0.1; caddy_1=(lan); caddy_1.@x.not=remote_ip {args[0]}; caddy_1.abort=@x -> a.test 10.0.0.1/32
        P; caddy.import=unknown -> a.test closed
        P; caddy.tls.import=unknown -> a.test closed
        P; caddy.header.X-A=b, c d -> a.test x-a=b, c d
        caddy.@x.remote_ip=::1; caddy.handle=@x; caddy.handle.reverse_proxy={{upstreams}}; caddy.handle_1.reverse_proxy={{upstreams}}; caddy.handle_1.basic_auth.ann=HASH -> a.test password
        P; caddy.import=x; caddy_1=(x); caddy_1.import=x -> a.test closed"#;
    let table = table.replace("P; ", "caddy.reverse_proxy={{upstreams}}; ");
    check(
        &table
            .lines()
            .map(|line| format!("caddy=a.test:443; {}\n", line.trim()))
            .collect::<String>(),
    );
}

const OWN: &str = "policies:
  Office: {allow: [10.0.0.0/8, '::1'], compress: true, response-header: {X-A: b}}
  staff: {policy: office, forward-auth: 'http://login/v', forward-auth.headers: [X-U]}
  circle: {policy: circle}
";
const TRAEFIK: &str = r#"http:
  routers: {a: {rule: 'Host(`{{ env "DOMAIN" }}`)'}}
  middlewares:
    lan: {ipAllowList: {sourceRange: ["{{ env "LAN" }}"]}}
    gzip: {compress: {}}
    both: {chain: {middlewares: [lan, gzip@file]}}
    users: {basicAuth: {usersFile: /users}}
    lost: {basicAuth: {usersFile: /lost}}
    unset: {ipAllowList: {sourceRange: ['{{ env "WAN" }}']}}
    bouncer: {plugin: {crowdsec: {enabled: true}}}
tls:
  options:
    modern: {minVersion: VersionTLS13}
    mtls: {clientAuth: {caFiles: [ca.crt]}}
"#;
const TOML: &str = "[http.middlewares.slow.rateLimit]\naverage = 5\nburst = 9\n";
const CADDYFILE: &str = "{\r\n\temail a@b\r\n}\r\n# staff\r\n(login) {\r\n\tforward_auth login:1 {\r\n\t\turi /v # why\r\n\t}\r\n\ttls {\r\n dns x {$TOKEN}\r\n}\r\n}\r\nb.test {\r\n\trespond \"a\r\nb\" 200\r\n}\r\n";

#[test]
fn a_policy_of_each_form_applies_from_each_kind_of_label() {
    let files = [
        (OWN, Format::Yaml),
        (TRAEFIK, Format::Yaml),
        (TOML, Format::Toml),
        (CADDYFILE, Format::Caddyfile),
    ];
    check_in(
        &with_policies(&files),
        "muster.route=a.test; m.policy=staff -> a.test 10.0.0.0/8+::1/128 login login:80/v [x-u] compress x-a=b
        muster.route=a.test; m.policy=office,lan; m.compress=false -> a.test 10.9.0.0/16 x-a=b
        muster.route=a.test; m.policy=login, slow -> a.test login login:1/v [] 5/1s+9
        muster.route=a.test; m.policy=circle -> a.test closed
        muster.route=a.test; m.policy=modern -> a.test closed
        VIRTUAL_HOST=a.test; m.policy=users -> a.test password
        R.a.rule=Host(`a.test`); R.a.middlewares=both@file,users@file -> a.test 10.9.0.0/16 password compress
        R.a.rule=Host(`a.test`); R.a.middlewares=Office@file -> a.test 10.0.0.0/8+::1/128 compress x-a=b
        R.a.rule=Host(`a.test`); R.a.middlewares=gzip -> a.test closed
        R.a.rule=Host(`a.test`); R.a.middlewares=bouncer@file -> a.test closed
        R.a.rule=Host(`a.test`); R.a.middlewares=lost@file -> a.test closed
        R.a.rule=Host(`a.test`); R.a.tls.options=modern@file -> a.test
        R.a.rule=Host(`a.test`); R.a.tls.options=mtls@file -> a.test closed
        R.a.rule=Host(`a.test`); R.a.tls.options=gzip@file -> a.test closed
        caddy=a.test; caddy.reverse_proxy={{upstreams}}; caddy.import=login; caddy.import_1=lan -> a.test 10.9.0.0/16 login login:1/v []",
    );
    let default = "tls: {options: {default: {clientAuth: {clientAuthType: RequireAnyClientCert}}}}";
    check_in(
        &with_policies(&[(default, Format::Yaml)]),
        "R.a.rule=Host(`a.test`) -> a.test closed",
    );
}

#[test]
fn the_middlewares_of_an_entry_point_apply_to_its_routers() {
    let text = "entryPoints: {websecure: {http: {middlewares: [lan@file]}}, admin: {http: {middlewares: [x@file]}}}";
    check_in(
        &with_policies(&[(text, Format::Yaml), (TRAEFIK, Format::Yaml)]),
        "R.a.rule=Host(`a.test`) -> a.test 10.9.0.0/16
        R.a.rule=Host(`a.test`); R.a.entrypoints=web,websecure -> a.test 10.9.0.0/16
        R.a.rule=Host(`a.test`); R.a.entrypoints=web -> a.test",
    );
}

#[test]
fn an_entry_point_protects_its_routers_from_each_form_of_static_configuration() {
    for (text, expected) in [
        (
            "entryPoints: {main: {address: ':443', http: {middlewares: [lan@file]}}}",
            "10.9.0.0/16",
        ),
        (
            "entryPoints: {websecure: {http: {tls: {options: mtls@file}}}}",
            "closed",
        ),
        (
            "entryPoints: {websecure: {http: {tls: {options: modern@file}}}}",
            "",
        ),
        (
            "tls: {options: {default: {clientAuth: {caFiles: ['{{ env \"CA\" }}']}}}}",
            "closed",
        ),
    ] {
        let context = with_policies(&[(text, Format::Yaml), (TRAEFIK, Format::Yaml)]);
        check_in(
            &context,
            &format!("R.a.rule=Host(`a.test`) -> a.test {expected}"),
        );
    }
}

#[test]
fn a_middleware_does_not_replace_the_tls_options_of_its_name() {
    let policy = |text| {
        parse(text, Format::Yaml)
            .unwrap()
            .policies
            .remove("default")
            .unwrap()
    };
    let mut later = policy("http: {middlewares: {default: {compress: {}}}}");
    later.keep_other_kind(&policy(
        "tls: {options: {default: {clientAuth: {caFiles: [a]}}}}",
    ));
    assert_eq!(later.asks_for_certificates(), Some(true));
}

#[test]
fn a_login_service_gets_the_literal_headers_of_caddys_forward_auth() {
    let text = "caddy=a.test; caddy.reverse_proxy={{upstreams}}; caddy.forward_auth=login:1; caddy.forward_auth.uri=/v; \
                caddy.forward_auth.header_up=X-Group staff";
    let claims = Claims::new(&labels(text), &[]);
    let login = claims.claims[0].route.options.access.login();
    assert_eq!(login.unwrap().request_headers["x-group"], "staff");
}

#[test]
fn a_file_names_its_unused_and_incomplete_parts() {
    let parsed = parse(TRAEFIK, Format::Yaml).unwrap();
    assert_eq!(parsed.unused, ["http.routers"]);
    let incomplete: Vec<_> = parsed
        .incomplete
        .iter()
        .map(|(name, reason)| format!("{name}: {reason}"))
        .collect();
    assert_eq!(
        incomplete,
        ["lost: not found", "unset: the variable WAN is not set"]
    );
    assert_eq!(
        parse(CADDYFILE, Format::Caddyfile).unwrap().unused,
        ["global options", "b.test"]
    );
}

#[test]
fn an_invalid_file_is_refused_with_its_cause() {
    for (text, format, cause) in [
        (
            "policies: {a: {alow: x}}",
            Format::Yaml,
            "did you mean allow?",
        ),
        (
            "policies: {a: {allow: 10.0.0}}",
            Format::Yaml,
            "policy a: allow: \"10.0.0\" is not an address",
        ),
        (
            "policies: {a: {allow: []}}",
            Format::Yaml,
            "lists no address",
        ),
        (
            "policies: {a: {timeout: soon}}",
            Format::Yaml,
            "is not a duration",
        ),
        ("policies: {a: }", Format::Yaml, "has no options"),
        (
            "policies: {a/b: {compress: true}}",
            Format::Yaml,
            "must be 1 to 100 letters",
        ),
        (
            "policies: {a: {compress: true}, A: {compress: true}}",
            Format::Yaml,
            "twice",
        ),
        ("policies: [a]", Format::Yaml, "must be a mapping"),
        ("http: [", Format::Yaml, "line"),
        ("\n[http", Format::Toml, "line 2"),
        ("(a) {\n abort\n", Format::Caddyfile, "closing brace"),
        ("}\n", Format::Caddyfile, "line 1"),
    ] {
        let reason = parse(text, format).unwrap_err();
        assert!(reason.contains(cause), "{text}: {reason}");
    }
}

#[test]
fn middlewares_and_snippets_are_found_on_other_containers() {
    let users = "R.a.rule=Host(`a.test`); R.a.middlewares=lan@docker -> EXPECTED
        R.a.rule=Host(`a.test`); R.a.middlewares=lan -> EXPECTED
        caddy=a.test; caddy.reverse_proxy={{upstreams}}; caddy.import=lan -> EXPECTED";
    let defines = |address: &str| {
        labels(&format!(
            "M.lan.ipallowlist.sourcerange={address}; caddy=(lan); caddy.@x.not=remote_ip {address}; caddy.abort=@x"
        ))
    };
    let mut context = Context::for_all_proxies();
    for (container, address, expected) in [
        ("b", Some("10.0.0.1"), "a.test 10.0.0.1/32"),
        ("c", Some("10.0.0.2"), "a.test closed"),
        ("b", None, "a.test 10.0.0.2/32"),
        ("c", None, "a.test closed"),
    ] {
        assert!(
            !context
                .share(container, address.map(defines).as_ref(), &[])
                .is_empty()
        );
        check_in(&context, &users.replace("EXPECTED", expected));
    }
    // No container can replace the operator's policy.
    let mut context = with_policies(&[(
        "policies: {lan: {allow: '::1'}, lan@docker: {allow: '::1'}}",
        Format::Yaml,
    )]);
    context.share("b", Some(&defines("0.0.0.0/0")), &[]);
    check_in(&context, &users.replace("EXPECTED", "a.test ::1/128"));
}

#[test]
fn a_router_for_another_service_closes_its_path_only_if_that_service_exists() {
    let routers =
        "R.a.rule=Host(`a.test`); R.b.rule=Host(`a.test`) && PathPrefix(`/x`); R.b.service=s";
    let mut context = Context::for_all_proxies();
    check_in(&context, &format!("{routers} -> a.test"));
    context.share("b", Some(&labels("S.server.port=80")), &[]);
    check_in(&context, &format!("{routers} -> a.test, a.test/x closed"));
}

proptest::proptest! {
    #[test]
    fn any_text_in_an_option_gives_valid_routes(text in "[a-z0-9é./:*(){}$@|?+\\\\\"` \n^-]{0,24}") {
        for settings in [
            "muster.route=a.test; m.redirect=X; m.sticky=X",
            "muster.route=a.test; m.forward-auth=http://X; m.allow=X; m.rate-limit=X",
            "R.a.rule=HostRegexp(`X`) || PathRegexp(`^/X`)",
            "R.a.rule=Host(`a.test`); R.a.middlewares=m; M.m.redirectregex.regex=(.*)X; M.m.redirectregex.replacement=X",
            "caddy=a.test; caddy.reverse_proxy=X; caddy.redir=X; caddy.header=X; caddy.@a=X; caddy.abort=@a",
        ] {
            let mut claims = Claims::new(&labels(&settings.replace('X', &text)), &[]);
            let port = RegisteredPort { name: None, port: tcp(80) };
            for route in claims.assign(&[port], None).values().flatten() {
                proptest::prop_assert_eq!(route.check(), Ok(()));
            }
        }
        let _ = parse(&text, Format::Caddyfile);
    }
}

#[test]
fn a_protection_holds_against_wider_and_narrower_routes() {
    let list = "M.m.ipallowlist.sourcerange=10.0.0.0/8";
    check(&format!(
        "R.a.rule=Host(`a.test`) && PathPrefix(`/p`); R.b.rule=Host(`a.test`) || Host(`a-very-long-name.test`); R.b.middlewares=m; {list} -> a-very-long-name.test 10.0.0.0/8, a.test 10.0.0.0/8
        R.a.rule=Host(`x.a.test`); R.b.rule=HostRegexp(`^.+\\.a\\.test$`); R.b.middlewares=m; {list} -> *.a.test 10.0.0.0/8, x.a.test 10.0.0.0/8
        R.a.rule=Host(`a.test`) && PathPrefix(`/p`); R.b.rule=Host(`a.test`); R.b.middlewares=m; {list} -> a.test 10.0.0.0/8, a.test/p
        R.a.rule=Host(`a.test`) && PathPrefix(`/admin`); R.a.service=other@docker; R.a.middlewares=m; {list} -> a.test/admin closed
        R.a.rule=Host(`a.test`) && PathPrefix(`/admin`) && !Method(`GET`); R.a.middlewares=m; {list} -> a.test/admin closed
        muster.route=a.test/admin; m.allow=10.0.0.0/8; m.timeout=48h -> a.test/admin closed"
    ));
}

#[test]
fn a_login_service_gets_the_headers_of_earlier_middlewares_only() {
    for (order, expected) in [("h,f", 1), ("f,h", 0)] {
        let text = format!(
            "R.a.rule=Host(`a.test`); R.a.middlewares={order}; M.h.headers.customrequestheaders.x-group=staff; \
             M.f.forwardauth.address=http://login/"
        );
        let claims = Claims::new(&labels(&text), &[]);
        let login = claims.claims[0].route.options.access.login();
        assert_eq!(login.unwrap().request_headers.len(), expected, "{order}");
    }
}

#[test]
fn a_path_prefix_is_added_or_replaced() {
    check(
        "muster.route=a.test; m.add-prefix=/v2/ -> a.test +/v2
        muster.route=a.test/api; m.strip=true; m.add-prefix= /v2 -> a.test/api strip +/v2
        muster.route=a.test; m.add-prefix=/ -> a.test
        muster.route=a.test; m.add-prefix=v2 ->
        muster.route=a.test; m.add-prefix=/a/../b ->
        muster.route=a.test; m.add-prefix=/$uri ->
        VIRTUAL_HOST=a.test; VIRTUAL_PATH=/api/; VIRTUAL_DEST=/v2/ -> a.test/api strip +/v2, a.test/api$ 301 /api/<rest>
        VIRTUAL_HOST=a.test; VIRTUAL_DEST=/app/ -> a.test +/app",
    );
    let router = "R.a.rule=Host(`a.test`) && PathPrefix(`/api`); M.add.addprefix.prefix=/v2; M.cut.stripprefix.prefixes=/api; \
        M.re.replacepathregex.replacement=/new/$1; R.a.middlewares=";
    for line in [
        "add -> a.test/api +/v2",
        "add,more; M.more.addprefix.prefix=/x -> a.test/api +/x/v2",
        "cut,add -> a.test/api strip +/v2",
        "add,cut -> a.test/api closed",
        "bad; M.bad.addprefix.prefix=/a b -> a.test/api closed",
        "re; M.re.replacepathregex.regex=^/api/(.*) -> a.test/api strip +/new",
        "re; M.re.replacepathregex.regex=^/other/(.*) -> a.test/api closed",
        "re; M.re.replacepathregex.regex=^/api/([a-z]+) -> a.test/api closed",
    ] {
        check(&format!("{router}{line}"));
    }
}

#[test]
fn a_prefix_leads_past_no_protection_in_another_kind_of_label() {
    let router = "R.a.rule=Host(`a.test`) && PathPrefix(`/app/admin`); R.a.middlewares=m; M.m.basicauth.users=USER; VIRTUAL_HOST=b.test";
    for (dest, expected) in [
        ("/app/admin/", "+/app/admin password"),
        ("/app/", "+/app except b.test/admin"),
        ("/other/", "+/other"),
    ] {
        check(&format!(
            "{router}; VIRTUAL_DEST={dest} -> a.test/app/admin password, b.test {expected}"
        ));
    }
    check_middleware(
        "M.m.basicauth.users=USER; M.m.addprefix.prefix=/admin; VIRTUAL_HOST=b.test -> a.test +/admin password, b.test except b.test/admin/",
    );
}
