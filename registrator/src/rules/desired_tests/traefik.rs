//! What the layout `traefik` passes on from Traefik's labels.

use super::*;

/// The routers in the layout, and the routes in the record. `R.` and `M.` abbreviate Traefik's routers and middlewares.
fn written(labels: &str, owners: &[(&str, &str)]) -> (Vec<String>, Vec<String>) {
    let labels = labels
        .replace("R.", "traefik.http.routers.")
        .replace("M.", "traefik.http.middlewares.");
    let labels = labels.split("; ").filter_map(|pair| pair.split_once('='));
    let container = Container {
        labels: labels
            .map(|(name, value)| (name.into(), value.into()))
            .collect(),
        exposed: [port("80")].into(),
        ..base()
    };
    let layouts = vec![
        Layout::new(Kind::Native, "s"),
        Layout::new(Kind::Traefik, "t"),
    ];
    let rules = Rules {
        internal: true,
        owners: owners
            .iter()
            .map(|&(lock, owner)| (lock.into(), owner.into()))
            .collect(),
        context: Context::for_all_proxies(),
        ..Rules::new("h1", layouts)
    };
    let evaluation = evaluate(&container, &rules, State::Up, "now");
    let mut routers: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (key, value) in &evaluation.wanted {
        let Some((name, field)) = key
            .strip_prefix("t/http/routers/")
            .and_then(|rest| rest.split_once('/'))
        else {
            continue;
        };
        let word = match field {
            "priority" | "service" => continue,
            "tls" => "tls",
            _ if value.starts_with(name) => &value[name.len() + 1..],
            _ => value,
        };
        let word = word.replace(" && PathPrefix(`/`)", "");
        routers.entry(name).or_default().push(word);
    }
    let mut routers: Vec<String> = routers.values().map(|words| words.join(" ")).collect();
    routers.sort();
    let Outcome::Registered(record) = &evaluation.verdicts[0].outcome else {
        panic!("{evaluation:?}");
    };
    let routes = record.routes.iter();
    let routes = routes.map(|route| format!("{route}{}", route.notes()));
    (routers, routes.collect())
}

#[test]
fn traefik_gets_what_it_can_resolve_and_other_readers_a_closed_route() {
    let labels = "R.a.rule=Host(`a.example`); R.a.entrypoints=websecure; R.a.tls.certResolver=le; R.a.middlewares=login@file, m; \
                  M.m.headers.framedeny=true";
    let (routers, routes) = written(labels, &[]);
    assert_eq!(
        routers,
        ["websecure login@file headers Host(`a.example`) le"]
    );
    assert_eq!(routes, ["a.example (closed)"]);
    let (routers, routes) = written("R.a.rule=Host(`a.example`); R.a.entrypoints=vpn", &[]);
    assert_eq!(
        (routers, routes),
        (vec!["vpn Host(`a.example`)".to_owned()], Vec::new())
    );
}

#[test]
fn a_pair_of_routers_stays_a_pair() {
    let pair = "R.a.rule=Host(`a.example`); R.a.entrypoints=web; R.b.rule=Host(`a.example`); R.b.entrypoints=websecure; R.b.tls=true";
    for (more, plain) in [
        (
            "R.a.middlewares=secure@file",
            "web secure@file Host(`a.example`)",
        ),
        (
            "R.a.middlewares=m; M.m.redirectscheme.scheme=https",
            "web redirectscheme Host(`a.example`)",
        ),
        (
            "R.a.middlewares=unknown",
            "web redirectscheme Host(`a.example`)",
        ),
    ] {
        let (routers, _) = written(&format!("{pair}; {more}"), &[]);
        assert_eq!(
            routers,
            [plain, "websecure Host(`a.example`) tls"],
            "{more}"
        );
    }
}

#[test]
fn a_middleware_from_a_file_is_never_bypassed() {
    let guarded = "R.a.rule=Host(`a.example`); R.b.middlewares=login@file";
    for more in [
        "R.b.rule=Host(`a.example`) && Method(`POST`)",
        "R.b.rule=Host(`a.example`); R.b.priority=100",
    ] {
        let (routers, _) = written(&format!("{guarded}; {more}"), &[]);
        assert_eq!(routers, ["basicauth Host(`a.example`)"], "{more}");
    }
    let (routers, _) = written(&format!("{guarded}; R.b.rule=PathPrefix(`/x`)"), &[]);
    let closed = "basicauth Host(`a.example`) && PathPrefix(`/x`)".to_owned();
    assert!(routers.contains(&closed), "{routers:?}");
    let labels = format!("{guarded}; R.b.rule=Host(`a.example`) && PathPrefix(`/x`)");
    assert_eq!(written(&labels, &[]).0.len(), 2);
    assert_eq!(written(&labels, &[("a.example/x", "other")]).0, [""; 0]);
}

#[test]
fn a_route_of_another_kind_does_not_bypass_a_middleware_from_a_file() {
    let labels = "R.a.rule=Host(`a.example`); R.a.middlewares=login@file; muster.route=b.example";
    let (routers, _) = written(labels, &[]);
    assert_eq!(
        routers,
        [
            "basicauth Host(`b.example`)",
            "login@file Host(`a.example`)"
        ]
    );
}
