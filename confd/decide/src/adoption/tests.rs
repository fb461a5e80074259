use confd_templates::render::directives;
use confd_templates::render::engine::{self, CompileOptions, Globals, Sources};
use confd_templates::render::tree::Reader;
use serde_json::json;

use super::*;
use crate::defaults::Defaults;

/// The project and the service.
type InCompose = Option<(&'static str, &'static str)>;

/// Name, service and image. Number N is at 172.17.0.N:80, and published at 127.0.0.1:800N.
const CONTAINERS: [(&str, &str, &str, InCompose); 8] = [
    ("web-1", "web", "a", None),
    ("web-2", "web", "a", None),
    ("api-1", "api", "b", None),
    ("blog", "httpd", "httpd", None),
    ("docs", "httpd", "httpd", None),
    ("shop-web-1", "django", "django", Some(("shop", "web"))),
    ("shop-admin-1", "django", "django", Some(("shop", "admin"))),
    ("wiki-web-1", "wiki-web", "wiki-web", Some(("wiki", "web"))),
];

fn containers() -> Containers {
    let mut all = Containers::default();
    for (number, (name, service, image, compose)) in (1..).zip(CONTAINERS) {
        let address = IpAddr::from([172, 17, 0, number]);
        let record = json!({
            "version": 1, "name": service, "instance": name, "id": name, "node": "h1", "state": "up",
            "address": address, "addresses": [{"address": address, "family": "ipv4"}], "port": 80, "proto": "tcp",
            "port_name": "80", "weight": 100, "priority": 10, "tags": [], "meta": {}, "updated_at": "2026-01-01T00:00:00.000Z",
            "container": {"id": name, "name": name, "image": image, "port": 80, "started_at": "",
                "project": compose.map(|names| names.0), "service": compose.map(|names| names.1)},
        });
        all.records.insert(
            format!("/services/{service}/{name}"),
            serde_json::from_value(record).unwrap(),
        );
        let published = (
            IpAddr::from([127, 0, 0, 1]),
            Some((8000 + u16::from(number), 80)),
        );
        all.endpoints.extend(
            [(address, None), published].map(|(address, ports)| Endpoint {
                container_id: name.to_owned(),
                container_name: name.to_owned(),
                address,
                ports,
            }),
        );
    }
    all
}

/// The plan, and the render of its template.
fn adopted(text: &str) -> (Plan, String) {
    let (all, mut keys) = (containers(), Snapshot::default());
    all.complete(&mut keys);
    let resource = "{src: a.tera, dest: /a, keys: [/services/]}";
    let scope = crate::resource::parse("a.yaml", resource, &Defaults::default())
        .unwrap()
        .scope();
    let registry = Registry::new(
        &all.endpoints,
        Vec::new(),
        (&keys, scope.clone()),
        &Globals::default(),
    );
    let plan = if crate::reload::haproxy::is_haproxy(text) {
        haproxy::adopt("a", text, &registry)
    } else {
        let file = nginx::File {
            text: Some(text),
            short_name: "site".to_owned(),
        };
        let tree = directives::parse(text, Some("a")).unwrap();
        nginx::adopt(&tree, &BTreeMap::from([("a".to_owned(), file)]), &registry)
    };
    let Some(source) = plan.template("a", text) else {
        return (plan, text.to_owned());
    };
    let sources = Sources::from([("a.tera".to_owned(), source.into_bytes())]);
    let template = engine::for_file("a.tera", None).compile(
        "a.tera",
        &sources,
        &CompileOptions { trim_blocks: true },
    );
    let rendered = template
        .unwrap()
        .render(Reader::new(keys, scope), &Globals::default());
    (plan, String::from_utf8(rendered.result.unwrap()).unwrap())
}

#[test]
fn only_the_servers_change_and_template_syntax_stays_text() {
    let text = "# {{ a }} {% b %} {#c {{{\nupstream w {\n\tserver 127.0.0.1:8001  weight=2; # first {{\n\tserver 10.9.9.9;\n\
        \tserver localhost:8002 weight=2;\n}\nupstream a {server 0.0.0.0:8003;}\nreturn 200 '{{x}}';";
    let expected = "# {{ a }} {% b %} {#c {{{\nupstream w {\n\t# first {{\n\tserver 172.17.0.1:80  weight=2;\n\
        \tserver 172.17.0.2:80  weight=2;\n\tserver 10.9.9.9;\n}\nupstream a { server 172.17.0.3:80; }\nreturn 200 '{{x}}';";
    assert_eq!(adopted(text).1, expected);
    let with_crlf = |text: &str| text.replace('\n', "\r\n");
    assert_eq!(adopted(&with_crlf(text)).1, with_crlf(expected));
}

#[test]
fn an_address_in_proxy_pass_gets_an_upstream_and_keeps_its_host_and_redirects() {
    let text = "# The site\nserver {\n  location /a/ {\n    proxy_pass http://127.0.0.1:8003/v1/;\n  }\n  \
        location /b { proxy_set_header Host $host; proxy_redirect off; proxy_pass http://127.0.0.1:8003; }\n  \
        location /c { proxy_pass http://site-api; }\n}\n";
    let expected = "upstream site-api-2 {\n    server 172.17.0.3:80;\n}\n\n# The site\nserver {\n  location /a/ {\n    \
        proxy_set_header Host 127.0.0.1:8003;\n    proxy_redirect http://127.0.0.1:8003/v1/ /a/;\n    proxy_pass http://site-api-2/v1/;\n  }\n  \
        location /b { proxy_set_header Host $host; proxy_redirect off; proxy_pass http://site-api-2; }\n  \
        location /c { proxy_pass http://site-api; }\n}\n";
    assert_eq!(adopted(text).1, expected);
}

#[test]
fn haproxy_keeps_parameters_and_comments() {
    let text = "backend b\n  server a 127.0.0.1:8001 check  inter 2s\n  server b 127.0.0.1:8002 check inter 2s # {% b\n  timeout server 1s";
    let expected = "backend b\n  server web-1-172.17.0.1:80 172.17.0.1:80 check  inter 2s\n  \
        server web-2-172.17.0.2:80 172.17.0.2:80 check  inter 2s\n  # {% b\n  timeout server 1s";
    assert_eq!(adopted(text).1, expected);
}

#[test]
fn two_sites_from_one_image_never_share_an_upstream() {
    let upstreams = |ports: &[u16]| {
        String::from_iter(
            ports
                .iter()
                .map(|port| format!("upstream u{port} {{\nserver 127.0.0.1:{port};\n}}\n")),
        )
    };
    let (plan, rendered) = adopted(&upstreams(&[8004, 8005, 8006, 8007, 8008]));
    let servers: Vec<&str> = rendered
        .lines()
        .filter_map(|line| line.strip_prefix("server "))
        .collect();
    assert_eq!(
        servers,
        [
            "127.0.0.1:8004;",
            "127.0.0.1:8005;",
            "172.17.0.6:80;",
            "172.17.0.7:80;",
            "172.17.0.8:80;"
        ]
    );
    let labels: Vec<&str> = plan
        .labels
        .iter()
        .map(|(_, label)| label.as_str())
        .collect();
    assert_eq!(
        labels,
        ["blog", "docs", "django", "django", "wiki-web"].map(|name| format!("muster.name={name}"))
    );
}

#[test]
fn a_server_stays_with_its_reason() {
    let site = |inner: &str| {
        format!("server {{ {inner} }}").replace("PASS", "proxy_pass http://127.0.0.1:8003;")
    };
    let upstream = |inner: &str| format!("upstream a {{ {inner} }}");
    let backend = |inner: &str| format!("backend b\n server a 127.0.0.1:8003 {inner}\n");
    for (text, reason) in [
        (upstream("server 127.0.0.1:8001;"), "also has web-2"),
        (
            upstream("server 127.0.0.1:8001; server 127.0.0.1:8002 backup;"),
            "differ in their parameters",
        ),
        (
            upstream("server 127.0.0.1:8003; server 172.17.0.3;"),
            "twice",
        ),
        (upstream("server 127.0.0.1:8003 down;"), "down"),
        (upstream("server 127.0.0.1:9;"), "no running container"),
        (
            upstream("server 172.17.0.3:81;"),
            "does not register port 81 of api-1",
        ),
        (upstream("server api:80;"), "not an IP address"),
        (upstream("server unix:/run/a;"), "Unix socket"),
        (
            site("location / { proxy_pass http://$target; }"),
            "variable",
        ),
        (
            site("proxy_set_header A b; location / { PASS }"),
            "`Host` header",
        ),
        (
            site("location / { PASS location /a { proxy_pass http://b; } }"),
            "`Host` header",
        ),
        (site("location / { if ($a) { PASS } }"), "`if` cannot set"),
        (
            site("location / { include missing; PASS }"),
            "missing cannot be read",
        ),
        (
            site("location / { proxy_set_header Host ${proxy_host}; PASS }"),
            "target's name",
        ),
        (
            site("proxy_ssl_verify on; location / { proxy_pass https://127.0.0.1:8003; }"),
            "proxy_ssl_name",
        ),
        (
            "location / { proxy_pass http://127.0.0.1:8003; }".to_owned(),
            "without the `server` block",
        ),
        (
            backend("").replace("127.0.0.1", "0.0.0.0"),
            "the client has used",
        ),
        (backend("cookie a"), "`cookie`"),
        (backend("check port 8004"), "line 2 has a port"),
        (backend("\n use-server a if TRUE"), "line 3 uses the name a"),
        (
            backend("\nfrontend f\n acl up srv_is_up(b/a)"),
            "line 4 uses the name a",
        ),
        (
            backend("\n http-send-name-header Host"),
            "line 3 uses the name a",
        ),
    ] {
        let (plan, rendered) = adopted(&text);
        assert_eq!(rendered, text);
        let result = &plan.findings[0].result;
        assert!(
            result.as_ref().is_err_and(|found| found.contains(reason)),
            "{text}: {result:?}"
        );
    }
}
