//! Generated spellings of hosts and paths, sent without a password: however a service normalizes a request that it receives, the
//! result is never a protected address.

use std::collections::BTreeSet;

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::{Fixture, echo};

/// Requests through each proxy.
const CASES: usize = 5_000;
const ROUTES: [&str; 9] = [
    "a.test/",
    "a.test/admin password",
    "a.test/admin/help",
    "a.test/api/v1/ password",
    "a.test/metrics password exact",
    "b.test/ password",
    "b.test/public",
    "b.test/api/v1/",
    "_/open",
];
const HOSTS: [&str; 14] = [
    "a.test",
    "a.test",
    "a.test",
    "a.test",
    "b.test",
    "b.test",
    "b.test",
    "A.TEST.",
    "b.test.",
    "B.test.:80",
    "b.test..",
    "a.test:80@b.test",
    "b.test, a.test",
    "b%2etest",
];
const PATHS: [&str; 10] = [
    "admin",
    "admin/x",
    "admin/help",
    "api/v1/x",
    "metrics",
    "public",
    "public/x",
    "open",
    "secret",
    "x",
];
const SLASHES: [&str; 12] = [
    "//", "%2f", "%2F", "%252f", "\\", "%5c", "/./", "/;p/", ";p/", "./", "%20/", "/%3bp%2f",
];
const PARENTS: [&str; 9] = [
    "..",
    "%2e%2e",
    ".%2E",
    "%252e%252e",
    "..;",
    "..;p",
    "..%20",
    "%25%32%65.",
    "..%3b",
];
const ENDS: [&str; 10] = ["/", ".", ";p", "%20", "%00", "?q", "#f", "%3f", "%23", "/."];

pub(super) fn path(rng: &mut SmallRng) -> String {
    let mut pick = |all: &[&'static str]| *all.choose(rng).expect("not empty");
    let (first, parent, second, end) = (pick(&PATHS), pick(&PARENTS), pick(&PATHS), pick(&ENDS));
    let plain = match rng.random_range(0..4) {
        0 => format!("{first}/{}{second}", "\0/".repeat(first.split('/').count())),
        1 => format!("/{first}"),
        _ => first.to_owned(),
    };
    let mut path = String::from("/");
    for char in plain.chars() {
        let code = u32::from(char);
        path += &match (char, rng.random_range(0..30)) {
            ('\0', _) => parent.to_owned(),
            ('/', 0..12) => (*SLASHES.choose(rng).expect("not empty")).to_owned(),
            (_, 0) => format!("%{code:02x}"),
            (_, 1) => format!("%25{code:02X}"),
            (_, 2) => char.to_ascii_uppercase().into(),
            _ => char.into(),
        };
    }
    if rng.random_bool(0.3) {
        path + end
    } else {
        path
    }
}

fn decode(path: &str) -> String {
    let mut parts = path.split('%');
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |done, part| {
        match part.get(..2).map(|hex| u8::from_str_radix(hex, 16)) {
            Some(Ok(byte)) => format!("{done}{}{}", char::from(byte), &part[2..]),
            _ => format!("{done}%{part}"),
        }
    })
}

fn map_segments(path: &str, change: fn(&str) -> &str) -> String {
    path.split('/').map(change).collect::<Vec<_>>().join("/")
}

fn resolve_dots(path: &str) -> String {
    let mut kept = Vec::new();
    for segment in path.split('/').skip(1) {
        match segment {
            "." => {}
            ".." => _ = kept.pop(),
            _ => kept.push(segment),
        }
    }
    format!("/{}", kept.join("/"))
}

/// Every result of the steps that services take, in any order. A path is decoded at most twice.
pub(super) fn readings(raw: &str) -> BTreeSet<String> {
    let steps: [fn(&str) -> String; 8] = [
        |path| path.to_lowercase(),
        |path| path.replace('\\', "/"),
        |path| path.replace("//", "/"),
        |path| {
            map_segments(path, |segment| {
                segment.split(';').next().unwrap_or_default()
            })
        },
        |path| map_segments(path, |segment| segment.trim_end_matches(['.', ' '])),
        |path| map_segments(path, |segment| segment.trim_end_matches(' ')),
        |path| {
            path.split(['?', '#', '\0'])
                .next()
                .unwrap_or_default()
                .to_owned()
        },
        resolve_dots,
    ];
    let mut seen = BTreeSet::new();
    let mut waiting = vec![(raw.split('?').next().unwrap_or_default().to_owned(), 0)];
    while let Some((path, decodings)) = waiting.pop() {
        if seen.insert((path.clone(), decodings)) {
            waiting.extend(steps.map(|step| (step(&path), decodings)));
            waiting.extend((decodings < 2).then(|| (decode(&path), decodings + 1)));
        }
    }
    seen.into_iter().map(|(path, _)| path).collect()
}

/// The addresses that `ROUTES` protects, for a service that takes `/metrics/` for `/metrics`.
fn is_protected(host: &str, path: &str) -> bool {
    match host {
        "a.test" => {
            (path.starts_with("/admin") && !path.starts_with("/admin/help"))
                || path.starts_with("/api/v1/")
                || path.trim_end_matches('/') == "/metrics"
        }
        "b.test" => !path.starts_with("/public") && !path.starts_with("/api/v1/"),
        _ => panic!("a service received the host {host:?}"),
    }
}

fn no_spelling_passes(proxy: &str) {
    let fixture = Fixture::without_engine(proxy, &[]);
    echo::register(&fixture.store, "all", echo::service("all"), &ROUTES);
    echo::wait_until_served(&fixture.store, fixture.proxy);
    let mut rng = SmallRng::seed_from_u64(1);
    let (mut served, mut refused) = (0, 0);
    for _ in 0..CASES {
        let (host, path) = (HOSTS.choose(&mut rng).expect("not empty"), path(&mut rng));
        let target = if rng.random_bool(0.1) {
            format!("http://a.test{path}")
        } else {
            path
        };
        match echo::send(fixture.proxy, &target, &[&format!("Host: {host}")]) {
            Ok(received) => {
                let seen = received.header("host");
                let seen = seen.trim_end_matches(":80");
                let reached = readings(&received.target)
                    .into_iter()
                    .find(|path| is_protected(seen, path));
                assert_eq!(
                    reached, None,
                    "{host} {target} reached the service as {received:?}"
                );
                served += 1;
            }
            Err(status) => {
                // nginx redirects /api/v1 to /api/v1/.
                assert!(
                    [301, 400, 401].contains(&status),
                    "{host} {target}: {status}"
                );
                refused += 1;
            }
        }
    }
    assert!(
        served > CASES / 10 && refused > CASES / 10,
        "{served} served, {refused} refused"
    );
    fixture.stop();
}

#[test]
fn nginx_lets_no_spelling_of_a_protected_address_pass() {
    no_spelling_passes("nginx");
}

#[test]
fn haproxy_lets_no_spelling_of_a_protected_address_pass() {
    no_spelling_passes("haproxy");
}
