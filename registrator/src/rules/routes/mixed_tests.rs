//! Labels of several kinds on one container. The tables have the form of `options_tests.rs`.

use std::net::IpAddr;

use catalog::route::Protection;
use ipnet::IpNet;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use super::options_tests::{check_described, check_in, labels, with_policies};
use super::policy::file::Format;
use super::*;

/// `T` stands for a router for `o.test`, `GUARD` for its password, `N` for nginx-proxy's `box.lan`, and `P` for Caddy's
/// `reverse_proxy`.
pub(super) fn check(context: &Context, table: &str) {
    let table = table
        .replace("T; ", "R.a.rule=Host(`o.test`); ")
        .replace("GUARD", "R.a.middlewares=m; M.m.basicauth.users=USER")
        .replace("N; ", "VIRTUAL_HOST=box.lan; ")
        .replace("P; ", "caddy.reverse_proxy={{upstreams}}; ");
    check_in(context, &table);
}

#[test]
fn a_protection_covers_the_routes_of_other_kinds() {
    check(
        &Context::for_all_proxies(),
        "T; N; GUARD -> box.lan password, o.test password
        T; GUARD; muster.route=box.lan -> box.lan password, o.test password
        T; GUARD; muster.route=box.lan; m.allow=::1 -> box.lan ::1/128, o.test ::1/128 password
        T; GUARD; muster.route=box.lan; m.allow=0.0.0.0/0,::/0 -> box.lan 0.0.0.0/0+::/0, o.test 0.0.0.0/0+::/0 password
        T; N; R.a.middlewares=sso@file,s; M.s.stripprefix.prefixes=/x; R.a.rule=Host(`o.test`) && PathPrefix(`/x`) -> o.test/x closed
        T; N; GUARD; m.allow=::1 -> box.lan ::1/128 password, o.test ::1/128 password
        T; N; R.a.middlewares=sso@file -> box.lan closed, o.test closed
        T; GUARD; VIRTUAL_HOST=o.test; VIRTUAL_PATH=/api -> o.test password, o.test/api password
        T; GUARD; R.b.rule=Host(`pub.test`); VIRTUAL_HOST=pub.test -> o.test password, pub.test
        N; R.a.rule=Host(`o.test`) && PathPrefix(`/x`); GUARD -> box.lan except box.lan/x, o.test/x password
        VIRTUAL_HOST=o.test; R.a.rule=Host(`o.test`) && PathPrefix(`/x`); GUARD -> o.test, o.test/x password
        N; P; caddy=o.test; caddy.basic_auth.ann=HASH -> box.lan password, o.test password
        N; muster.ports.a.route=o.test; muster.ports.a.route.auth=USER -> box.lan password, o.test password
        R.a.rule=PathPrefix(`/`); R.b.rule=PathPrefix(`/x`); R.b.middlewares=m; M.m.ipallowlist.sourcerange=::1; P; caddy=o.test; caddy.@x.not=remote_ip ::/64; caddy.abort=@x -> * ::/64, */x ::1/128, o.test ::/64 except o.test/x
        T; N; R.a.tls=true -> box.lan, o.test",
    );
}

#[test]
fn a_container_that_one_proxy_keeps_private_gets_no_route_from_another() {
    check(
        &Context::for_all_proxies(),
        "T; N; R.a.entrypoints=vpn ->
        T; VIRTUAL_HOST=o.test; R.a.entrypoints=vpn ->
        T; N; traefik.enable=false ->
        N; traefik.enable=no ->
        N; R.a.rule=Host(`o.test`) && ClientIP(`10.0.0.0/8`) ->
        N; GUARD ->
        N; traefik.frontend.auth.basic.users=USER ->
        N; P; caddy=o.test:8443 ->
        P; caddy=o.test; traefik.enable=false ->
        muster.route=box.lan; P; caddy=o.test:8443; caddy.basic_auth.ann=HASH ->
        muster.route=box.lan; traefik.enable=false -> box.lan
        T; muster.route=o.test; R.a.entrypoints=vpn -> o.test",
    );
}

#[test]
fn a_tcp_router_protects_the_routes_of_other_kinds_to_its_port() {
    let table = "N; TCP; X.middlewares=m; LIST=::1 -> box.lan ::1/128
        muster.route=box.lan; TCP; X.middlewares=m@docker; LIST=::1; PORT=80 -> box.lan ::1/128
        N; TCP; X.middlewares=m; LIST=::1; PORT=22 -> box.lan
        N; TCP; X.middlewares=m; LIST=::1; PORT=80; X.service=other@file -> box.lan
        N; TCP; X.middlewares=m; LIST=nonsense ->
        N; TCP; X.middlewares=lan@file ->
        N; TCP; X.middlewares=m; traefik.tcp.middlewares.m.inflightconn.amount=9 -> box.lan
        N; X.rule=HostSNI(`*`) && ClientIP(`10.0.0.0/8`) ->
        N; TCP; X.tls.options=clients@file ->
        N; TCP; X.tls.passthrough=true; X.entrypoints=websecure -> box.lan
        N; TCP; X.entrypoints=vpn ->
        P; caddy=o.test; TCP; X.entrypoints=vpn ->
        N; TCP; X.entrypoints=ssh; PORT=22 -> box.lan
        muster.route=box.lan; TCP; X.entrypoints=vpn -> box.lan
        T; TCP; X.entrypoints=vpn -> o.test
        T; VIRTUAL_HOST=o.test; TCP; X.entrypoints=vpn -> o.test";
    let expand = |table: &str| {
        table
            .replace("TCP;", "X.rule=HostSNI(`*`);")
            .replace(" X.", " traefik.tcp.routers.t.")
            .replace("LIST", "traefik.tcp.middlewares.m.ipallowlist.sourcerange")
            .replace("PORT", "traefik.tcp.services.s.loadbalancer.server.port")
    };
    check(&Context::for_all_proxies(), &expand(table));
    let context = Context {
        requires_traefik_enable: Some(true),
        ..Context::for_all_proxies()
    };
    check(
        &context,
        &expand("N; TCP; PORT=80 ->\nN; TCP; PORT=22 -> box.lan"),
    );
}

#[test]
fn the_protection_of_an_entry_point_holds_without_traefik_enable() {
    let text = "entryPoints: {websecure: {http: {middlewares: [lan@file]}}}\npolicies: {lan: {allow: '::1'}}";
    let context = Context {
        requires_traefik_enable: Some(true),
        ..with_policies(&[(text, Format::Yaml)])
    };
    check(
        &context,
        "T; N; traefik.enable=true -> box.lan ::1/128, o.test ::1/128
        T; VIRTUAL_HOST=o.test ->
        VIRTUAL_HOST=box.lan -> box.lan ::1/128
        muster.route=box.lan -> box.lan",
    );
}

#[test]
fn a_password_that_needs_tls_needs_it_on_the_covered_route() {
    let settings = "R.a.rule=Host(`o.test`); R.a.tls=true; R.a.middlewares=m; M.m.basicauth.users=USER; VIRTUAL_HOST=box.lan";
    let table = format!("{settings} -> Required, Required\n{settings}; m.tls=auto -> Auto, Auto");
    check_described(&Context::for_all_proxies(), &table, |route| {
        format!("{:?}", route.options.tls)
    });
}

#[test]
fn only_the_selected_kinds_give_routes() {
    for (selected, expected) in [
        ("traefik", "m.test, o.test"),
        ("Nginx-Proxy, caddy", "box.lan, c.test, m.test"),
        ("muster", "m.test"),
    ] {
        let context = Context {
            labels: LabelKinds::parse(selected).unwrap(),
            ..Context::for_all_proxies()
        };
        let table = format!("T; N; P; caddy=c.test; muster.route=m.test -> {expected}");
        check(&context, &table);
    }
    assert_eq!(["", "nginx"].map(LabelKinds::parse), [None, None]);
}

#[test]
fn a_port_of_its_own_in_nginx_proxy_may_be_private() {
    let context = Context {
        entry_points: EntryPoints::parse("8443=https").unwrap(),
        ..Context::for_all_proxies()
    };
    let table = "EXTERNAL_HTTPS_PORT=9443 ->
        EXTERNAL_HTTP_PORT=8080 ->
        EXTERNAL_HTTPS_PORT=9443; caddy=o.test; caddy.reverse_proxy={{upstreams}} ->
        EXTERNAL_HTTPS_PORT=443 -> Auto
        EXTERNAL_HTTPS_PORT=8443 -> Auto
        EXTERNAL_HTTPS_PORT=9443; HTTPS_METHOD=nohttps -> Optional
        EXTERNAL_HTTP_PORT=8080; ACME_HOST=a.test -> Required";
    for line in table.lines() {
        let line = format!("VIRTUAL_HOST=a.test; {}", line.trim());
        check_described(&context, &line, |route| format!("{:?}", route.options.tls));
    }
}

const LISTS: [&str; 2] = ["10.0.0.0/8", "10.1.0.0/16,203.0.113.0/24"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Access {
    Open,
    Password,
    Login,
    List(&'static str),
    /// nginx-proxy's private networks.
    Internal,
    /// A protection that muster cannot apply.
    Unsupported,
    /// On an entry point or a port that is not public.
    Private,
}

/// One route that the labels of one kind ask for.
#[derive(Clone, Copy, Debug)]
struct Wish {
    host: &'static str,
    /// Without a final slash.
    path: &'static str,
    strip: bool,
    port: u16,
    access: Access,
}

#[derive(Clone, Copy, Debug)]
struct Client {
    address: &'static str,
    has_password: bool,
    has_login: bool,
}

impl Client {
    fn is_in<'a>(self, mut networks: impl Iterator<Item = &'a str>) -> bool {
        let address: IpAddr = self.address.parse().unwrap();
        networks.any(|network| network.parse::<IpNet>().unwrap().contains(&address))
    }

    fn passes(self, options: &Options) -> bool {
        let passes = |protection: &Protection| match protection {
            Protection::Allowlist(networks) => self.is_in(networks.iter().map(String::as_str)),
            Protection::Password(_) => self.has_password,
            Protection::Login(_) => self.has_login,
        };
        !options.access.is_closed() && options.access.protections().iter().all(passes)
    }
}

impl Wish {
    fn admits(self, client: Client) -> bool {
        match self.access {
            Access::Open => true,
            Access::Password => client.has_password,
            Access::Login => client.has_login,
            Access::List(list) => client.is_in(list.split(',')),
            Access::Internal => client.address.starts_with("10."),
            Access::Unsupported | Access::Private => false,
        }
    }

    fn matches(self, host: &str, path: &str) -> bool {
        (self.host == host || self.host == "*.test") && path.starts_with(self.path)
    }

    fn as_muster(self) -> String {
        let Self {
            host, path, strip, ..
        } = self;
        let label = format!("muster.ports.p{}.route", self.port);
        let access = match self.access {
            Access::Password => "auth=USER".to_owned(),
            Access::Login => "forward-auth=http://login:1/v".to_owned(),
            Access::List(list) => format!("allow={list}"),
            Access::Unsupported => "alow=x".to_owned(),
            _ => "compress=false".to_owned(),
        };
        format!("{label}={host}{path}; {label}.strip={strip}; {label}.{access}")
    }

    fn as_traefik(self, n: usize) -> String {
        let Self { path, port, .. } = self;
        let host = match self.host {
            "*.test" => r"HostRegexp(`^.+\.test$`)".to_owned(),
            host => format!("Host(`{host}`)"),
        };
        let access = match self.access {
            Access::Password => format!("M.m{n}.basicauth.users=USER"),
            Access::Login => format!("M.m{n}.forwardauth.address=http://login:1/v"),
            Access::List(list) => format!("M.m{n}.ipallowlist.sourcerange={list}"),
            Access::Unsupported => format!("M.m{n}.digestauth.users=x"),
            Access::Private => format!("M.m{n}.compress=true; R.r{n}.entrypoints=vpn"),
            _ => format!("M.m{n}.compress=true"),
        };
        let strip = if self.strip { path } else { "/other" };
        let path = if path.is_empty() { "/" } else { path };
        format!(
            "R.r{n}.rule={host} && PathPrefix(`{path}`); R.r{n}.middlewares=m{n},s{n}; R.r{n}.service=s{n}; {access}; \
             M.s{n}.stripprefix.prefixes={}; traefik.http.services.s{n}.loadbalancer.server.port={port}",
            if path == "/" { "" } else { strip }
        )
    }

    fn as_caddy(self, n: usize) -> String {
        let Self {
            host, path, port, ..
        } = self;
        let kind = if self.strip { "handle_path" } else { "handle" };
        let (site, group) = (format!("caddy_{n}"), format!("caddy_{n}.{kind}"));
        let access = match self.access {
            Access::Password => format!("{group}.basic_auth.ann=HASH"),
            Access::Login => format!("{group}.forward_auth=login:1; {group}.forward_auth.uri=/v"),
            Access::List(list) => {
                let list = list.replace(',', " ");
                format!("{site}.@x.not=remote_ip {list}; {group}.abort=@x")
            }
            Access::Unsupported => format!("{site}.tls.client_auth.mode=require"),
            _ => format!("{site}.encode="),
        };
        let own_port = if self.access == Access::Private {
            ":8443"
        } else {
            ""
        };
        let matcher = if path.is_empty() {
            String::new()
        } else {
            format!("{path}*")
        };
        format!(
            "{site}={host}{own_port}; {group}={matcher}; {group}.reverse_proxy={{{{upstreams {port}}}}}; {access}"
        )
    }

    fn as_nginx_proxy(self) -> String {
        let Self {
            host, path, port, ..
        } = self;
        let access = match self.access {
            Access::Internal => "NETWORK_ACCESS=internal",
            Access::Unsupported => "com.github.nginx-proxy.nginx-proxy.ssl_verify_client=on",
            Access::Private => "EXTERNAL_HTTPS_PORT=9443",
            _ => "NETWORK_ACCESS=external",
        };
        let strip = if self.strip { "/" } else { "" };
        format!(
            "VIRTUAL_HOST={host}; VIRTUAL_PATH={path}; VIRTUAL_PORT={port}; VIRTUAL_DEST={strip}; {access}"
        )
    }
}

/// Up to `count` wishes with distinct addresses. Half of them are open.
fn wishes(count: usize, protections: &[Access]) -> impl Strategy<Value = Vec<Wish>> + use<> {
    let wish = (
        select(vec!["a.test", "b.test", "*.test"]),
        select(vec!["", "", "/x", "/x/y"]),
        proptest::bool::weighted(0.25),
        select(vec![80, 80, 80, 81]),
        prop_oneof![Just(Access::Open), select(protections.to_vec())],
    );
    let wish = wish.prop_map(|(host, path, strip, port, access)| Wish {
        host,
        path,
        strip: strip && !path.is_empty(),
        port,
        access,
    });
    proptest::collection::vec(wish, 0..=count).prop_map(|mut all| {
        all.dedup_by_key(|wish| (wish.host, wish.path));
        all
    })
}

/// The wishes of muster's labels, Traefik's, Caddy's and nginx-proxy's.
fn container() -> impl Strategy<Value = [Vec<Wish>; 4]> {
    use self::Access::{Internal, List, Login, Password, Private, Unsupported};
    let all = [
        Password,
        Login,
        List(LISTS[0]),
        List(LISTS[1]),
        Unsupported,
        Private,
    ];
    let of_nginx_proxy = [Internal, Unsupported, Private];
    [
        wishes(1, &all[..5]),
        wishes(2, &all),
        wishes(2, &all),
        wishes(1, &of_nginx_proxy),
    ]
}

fn served(kinds: &[Vec<Wish>; 4]) -> (String, Vec<(u16, Route)>) {
    served_in(&Context::for_all_proxies(), kinds)
}

fn served_in(
    context: &Context,
    [own, traefik, caddy, nginx_proxy]: &[Vec<Wish>; 4],
) -> (String, Vec<(u16, Route)>) {
    let mut settings: Vec<String> = own.iter().map(|wish| wish.as_muster()).collect();
    settings.extend(
        traefik
            .iter()
            .enumerate()
            .map(|(n, wish)| wish.as_traefik(n)),
    );
    settings.extend(caddy.iter().enumerate().map(|(n, wish)| wish.as_caddy(n)));
    settings.extend(nginx_proxy.iter().map(|wish| wish.as_nginx_proxy()));
    let text = settings.join("; ");
    let env: Vec<String> = text.split("; ").map(str::to_owned).collect();
    let ports = [("p80", 80), ("p81", 81)].map(|(name, port)| RegisteredPort {
        name: Some(name),
        port: tcp(port),
    });
    let routes = Claims::read(&labels(&text), &env, &[], context)
        .assign(&ports, None)
        .into_iter();
    let routes = routes.flat_map(|(port, all)| all.into_iter().map(move |one| (port.number, one)));
    (text, routes.collect())
}

/// The port and the path with which a front end passes a request on.
fn forwarded(
    routes: &[(u16, Route)],
    host: &str,
    path: &str,
    client: Client,
) -> Option<(u16, String)> {
    let matching = routes.iter().filter(|(_, route)| route.matches(host, path));
    let (port, route) = matching.max_by_key(|(_, route)| (route.host == host, route.path.len()))?;
    let is_closed = route
        .options
        .closed_parts
        .iter()
        .any(|part| part.matches(host, path));
    let seen = if route.strip {
        &path[route.path.len()..]
    } else {
        path
    };
    (!is_closed && client.passes(&route.options)).then(|| (*port, seen.to_owned()))
}

fn requests() -> impl Iterator<Item = (&'static str, &'static str, Client)> {
    let addresses = ["10.1.0.1", "10.2.0.1", "203.0.113.1", "198.51.100.1"].into_iter();
    let clients = addresses.flat_map(|address| {
        [(false, false), (true, false), (false, true), (true, true)].map(
            |(has_password, has_login)| Client {
                address,
                has_password,
                has_login,
            },
        )
    });
    let paths = ["/p", "/x/p", "/x/y/p", "/x/x/p", "/x/x/y/p", "/x/y/x/y/p"];
    let places = ["a.test", "b.test", "c.test"]
        .into_iter()
        .flat_map(move |host| paths.map(|path| (host, path)));
    places.flat_map(move |(host, path)| clients.clone().map(move |client| (host, path, client)))
}

/// The wish that the proxy of one kind would answer a request with.
fn chosen(wishes: &[Wish], host: &str, path: &str) -> Option<Wish> {
    let public = wishes.iter().filter(|wish| wish.access != Access::Private);
    let matching = public.filter(|wish| wish.matches(host, path));
    matching
        .max_by_key(|wish| (wish.host == host, wish.path.len()))
        .copied()
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 2_000,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    /// A client that one kind of label keeps from a port and path does not get there through another kind, unless the
    /// first one admits the same request, or muster's own labels have decided on it.
    #[test]
    fn no_protection_is_lost_among_four_kinds_of_label(
        kinds in container(),
        named in select(vec!["traefik,caddy,nginx-proxy", "muster", "traefik", "caddy", "nginx-proxy"]),
    ) {
        let context = Context { labels: LabelKinds::parse(named).unwrap(), ..Context::for_all_proxies() };
        let (text, routes) = served_in(&context, &kinds);
        prop_assert!(routes.iter().all(|(_, route)| route.check().is_ok()), "{text}");
        for (host, path, client) in requests() {
            let Some((port, seen)) = forwarded(&routes, host, path, client) else {
                continue;
            };
            let own = chosen(&kinds[0], host, path).filter(|own| own.port == port && own.admits(client));
            for wishes in &kinds {
                let admits_it = chosen(wishes, host, path).is_some_and(|wish| wish.admits(client));
                let is_lost = |wish: &&Wish| {
                    wish.port == port
                        && (wish.strip || seen.starts_with(wish.path))
                        && !wish.admits(client)
                        && own.is_none_or(|own| own.access == Access::Open && wish.access != Access::Private)
                };
                let lost = wishes.iter().find(is_lost).filter(|_| !admits_it);
                prop_assert!(lost.is_none(), "{client:?} reaches {port} {seen} at {host}{path}, past {lost:?}\n{text}");
            }
        }
    }

    /// Without `--labels`, only the addresses of muster's own labels answer, and only the clients that they would
    /// answer with the flag.
    #[test]
    fn unnamed_kinds_publish_nothing_and_lose_no_protection(mut kinds in container(), other in 1..4_usize) {
        // With two other kinds, a route of the first may only inherit the protection that refuses a request.
        for index in (1..4).filter(|index| *index != other) {
            kinds[index].clear();
        }
        let (text, all) = served(&kinds);
        let (_, routes) = served_in(&Context::default(), &kinds);
        prop_assert!(routes.iter().all(|(_, route)| route.check().is_ok()), "{text}");
        for (host, path, client) in requests() {
            if let Some((port, _)) = forwarded(&routes, host, path, client) {
                let is_own = chosen(&kinds[0], host, path).is_some_and(|own| own.port == port);
                let was_admitted = forwarded(&all, host, path, client).is_some();
                prop_assert!(is_own && was_admitted, "{client:?} reaches {host}{path}\n{text}");
            }
        }
    }

    /// With a password, a login and an address on every list, a client gets all that any kind of label serves.
    #[test]
    fn no_route_is_lost_to_a_protection_that_can_be_applied(mut kinds in container()) {
        for wish in kinds.iter_mut().flatten() {
            if [Access::Private, Access::Unsupported].contains(&wish.access) || !wish.path.is_empty() {
                wish.access = Access::Open;
            }
        }
        let (text, routes) = served(&kinds);
        let client = Client { address: "10.1.0.1", has_password: true, has_login: true };
        for host in ["a.test", "b.test", "c.test"] {
            for path in ["/p", "/x/p", "/x/y/p"] {
                let is_wanted = kinds.iter().flatten().any(|wish| wish.matches(host, path));
                prop_assert_eq!(forwarded(&routes, host, path, client).is_some(), is_wanted, "{}{}\n{}", host, path, text);
            }
        }
    }
}
