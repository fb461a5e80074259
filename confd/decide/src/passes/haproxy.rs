//! Pure: Follows haproxy's `use_backend` and `default_backend` to its backends.

use std::collections::BTreeMap;

use catalog::agent::Protocol;

use super::{Pass, Passes, plain_host};
use crate::servers::addresses;

/// A host and a path that meet a condition. See [`Pass`].
type Request<'a> = (Option<&'a str>, Option<&'a str>);

const ANY_REQUEST: Request<'_> = (None, Some("/"));

#[derive(Default)]
struct Backend<'a> {
    mode: Option<Protocol>,
    rewrites_paths: bool,
    requests: Vec<Request<'a>>,
}

pub(super) fn read(text: &str) -> Passes {
    let (mut passes, mut backends) = (Passes::default(), BTreeMap::<&str, Backend<'_>>::new());
    // `section` is the name of a backend, and empty in any other section.
    let (mut section, mut is_defaults, mut default_mode) = ("", false, None);
    let mut acls = BTreeMap::new();
    for line in text.lines().filter_map(|line| line.split('#').next()) {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[..] {
            ["defaults", ..] => (section, is_defaults, default_mode) = ("", true, None),
            ["frontend", ..] => (section, is_defaults, acls) = ("", false, BTreeMap::new()),
            ["backend" | "listen", name, ..] => {
                (section, is_defaults, acls) = (name, false, BTreeMap::new());
                backends.entry(name).or_default().mode = default_mode;
            }
            ["mode", name] => {
                let mode = Some(if name == "http" {
                    Protocol::Http
                } else {
                    Protocol::Tcp
                });
                if is_defaults {
                    default_mode = mode;
                } else {
                    backends.entry(section).or_default().mode = mode;
                }
            }
            [
                "http-request",
                "set-path" | "set-pathq" | "set-uri" | "replace-path" | "replace-pathq"
                | "replace-uri",
                ..,
            ] => {
                backends.entry(section).or_default().rewrites_paths = true;
            }
            ["acl", name, ref test @ ..] => drop(acls.entry(name).or_insert_with(|| test.to_vec())),
            ["use_backend", name, "if", ref condition @ ..] => {
                backends
                    .entry(name)
                    .or_default()
                    .requests
                    .push(request_for(condition, &acls));
            }
            ["default_backend", name] => {
                backends.entry(name).or_default().requests.push(ANY_REQUEST);
            }
            ["server", ref options @ ..] => {
                let protocol = protocol_of(options);
                (passes.servers)
                    .extend(addresses(line).map(|address| (address, section.to_owned(), protocol)));
            }
            _ => {}
        }
    }
    backends.remove("");
    for (name, backend) in backends {
        let Some(protocol) = backend.mode else {
            continue;
        };
        let unconditional = backend.requests.is_empty().then_some(ANY_REQUEST);
        for (host, path) in backend.requests.into_iter().chain(unconditional) {
            let path = path.filter(|_| !backend.rewrites_paths);
            let (host, path) = (host.map(str::to_owned), path.map(str::to_owned));
            passes.add(
                name,
                Pass {
                    protocol,
                    host,
                    path,
                },
            );
        }
    }
    passes
}

/// What a server with these options gets in a backend for HTTP.
fn protocol_of(options: &[&str]) -> Protocol {
    if options
        .iter()
        .any(|word| *word == "proto" || word.starts_with("send-proxy"))
    {
        Protocol::Other
    } else if options.contains(&"ssl") {
        Protocol::Https
    } else {
        Protocol::Http
    }
}

/// Reads the first alternative of a condition, without its negated terms.
fn request_for<'a>(condition: &[&'a str], acls: &BTreeMap<&str, Vec<&'a str>>) -> Request<'a> {
    let mut words = condition
        .iter()
        .copied()
        .take_while(|word| !matches!(*word, "||" | "or"));
    let (mut request, mut is_negated) = (ANY_REQUEST, false);
    while let Some(word) = words.next() {
        let test = match word.trim_start_matches('!') {
            "{" => words.by_ref().take_while(|word| *word != "}").collect(),
            name => acls.get(name).cloned().unwrap_or_default(),
        };
        if !is_negated && !word.starts_with('!') {
            narrow(&mut request, &test);
        }
        is_negated = word == "!";
    }
    request
}

/// Applies a test such as `hdr(host) -i a.test b.test`.
fn narrow<'a>(request: &mut Request<'a>, test: &[&'a str]) {
    let Some((fetch, rest)) = test.split_first() else {
        return;
    };
    let (mut words, mut is_literal, mut value) = (rest.iter().copied(), true, None);
    while let Some(word) = words.next().filter(|_| value.is_none()) {
        match word {
            "-m" => is_literal &= matches!(words.next(), Some("str" | "beg" | "dom" | "end")),
            "-f" => is_literal = false,
            _ if word.starts_with('-') => {}
            _ => value = Some(word),
        }
    }
    let value = value.filter(|_| is_literal);
    let fetch = fetch
        .split(',')
        .next()
        .unwrap_or_default()
        .to_ascii_lowercase();
    match fetch.trim_start_matches("req.") {
        "hdr(host)" | "hdr_dom(host)" | "hdr_end(host)" | "ssl_fc_sni" => {
            request.0 = plain_host(value);
        }
        "path" | "path_beg" | "url_beg" => request.1 = value,
        other
            if other.starts_with("path")
                || other.starts_with("url")
                || other.starts_with("base") =>
        {
            request.1 = None;
        }
        _ => {}
    }
}
