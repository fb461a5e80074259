//! [pure] Translates gliderlabs registrator's command line: single-dash flags, and a registry URI as the last argument
//! (`etcd://host:2379/prefix`). Other arguments pass through, so both styles can be mixed.

use std::ffi::OsString;

mod metabrainz;

/// Flags with a value, and our names for them.
pub(crate) const VALUE_FLAGS: [(&str, &str); 9] = [
    ("ip", "ip"),
    ("useIpFromLabel", "use-ip-from-label"),
    ("tags", "tags"),
    ("ttl", "ttl"),
    ("ttl-refresh", "ttl-refresh"),
    ("resync", "resync"),
    ("deregister", "deregister"),
    ("retry-attempts", "retry-attempts"),
    ("retry-interval", "retry-interval"),
];
/// Boolean flags, and our names for them.
pub(crate) const BOOL_FLAGS: [(&str, &str); 4] = [
    ("internal", "internal"),
    ("explicit", "explicit"),
    ("cleanup", "cleanup"),
    // A fork's flag with the same meaning as `internal`.
    ("ip-from-container", "internal"),
];

/// Translates the arguments after the program name.
#[must_use]
pub fn expand_args(args: Vec<OsString>) -> Vec<OsString> {
    let mut out = Vec::with_capacity(args.len());
    let mut args = args.into_iter();
    let mut registry_seen = false;
    let mut consul = metabrainz::Consul::default();
    while let Some(arg) = args.next() {
        let Some(text) = arg.to_str() else {
            out.push(arg);
            continue;
        };
        if !text.starts_with('-') {
            let text = &with_slashes(text);
            // A second URI passes through and is rejected as an extra argument.
            if is_url(text) && !registry_seen && !takes_value(out.last()) {
                registry_seen = true;
                out.push(OsString::from(format!("--registry={text}")));
            } else {
                out.push(arg);
            }
            continue;
        }
        let name = text.strip_prefix("--").unwrap_or(&text[1..]);
        let (name, given) = match name.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (name, None),
        };
        // As in Go's flag package, one or two dashes are accepted.
        let known = |table: &[(&str, &'static str)]| {
            let found = table.iter().find(|(theirs, _)| *theirs == name);
            found.map(|(_, ours)| *ours)
        };
        if let Some(ours) = known(&BOOL_FLAGS) {
            match given.map(|value| (value, syntax::flags::boolean(value).ok())) {
                None | Some((_, Some(true))) => out.push(OsString::from(format!("--{ours}"))),
                Some((_, Some(false))) => {}
                // Pass the invalid value on, so that clap reports it.
                Some((value, None)) => out.push(OsString::from(format!("--{ours}={value}"))),
            }
        } else if let Some(ours) = known(&VALUE_FLAGS) {
            match given.map(OsString::from).or_else(|| args.next()) {
                Some(value) => {
                    let mut joined = OsString::from(format!("--{ours}="));
                    joined.push(value);
                    out.push(joined);
                }
                None => out.push(OsString::from(format!("--{ours}"))),
            }
        } else if let Some(flag) = metabrainz::flag(name, text.starts_with("--")) {
            let value = match given {
                _ if !flag.takes_value() => None,
                Some(value) => Some(value.to_owned()),
                None => args.next().and_then(|arg| arg.into_string().ok()),
            };
            out.extend(flag.translate(value, &mut consul));
        } else {
            out.push(arg);
        }
    }
    if !registry_seen {
        out.extend(consul.registry());
    }
    out
}

/// Expands a bare scheme such as `consul:` to a URL.
fn with_slashes(text: &str) -> String {
    match text {
        "consul:" | "consulkv:" | "etcd:" | "zookeeper:" => format!("{text}//"),
        _ => text.to_owned(),
    }
}

/// Whether the text starts with a URL scheme. A template or filter may contain a URL further in.
fn is_url(text: &str) -> bool {
    let scheme = text.split_once("://").map(|(scheme, _)| scheme);
    scheme.is_some_and(|scheme| {
        scheme
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    })
}

/// Whether the previous argument is one of our flags that may take a URL as its value.
fn takes_value(before: Option<&OsString>) -> bool {
    const URLS: [&str; 3] = ["--docker-host", "--endpoints", "--config"];
    before.is_some_and(|arg| URLS.iter().any(|flag| arg == flag))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upstream_arguments_translate_to_muster_flags() {
        for (given, want) in [
            (
                "consul://localhost:8500",
                "--registry=consul://localhost:8500",
            ),
            (
                "-ip 10.0.0.5 -ttl 30 -ttl-refresh=10 etcd://h:1/p",
                "--ip=10.0.0.5 --ttl=30 --ttl-refresh=10 --registry=etcd://h:1/p",
            ),
            ("consul:", "--registry=consul://"),
            (
                "--internal=true -cleanup -explicit=0",
                "--internal --cleanup",
            ),
            ("-internal=maybe", "--internal=maybe"),
            (
                "-useIpFromLabel addr -deregister on-success",
                "--use-ip-from-label=addr --deregister=on-success",
            ),
            ("-retry-attempts -1", "--retry-attempts=-1"),
            ("-resync", "--resync"),
            (
                "-ip-from-container etcd://h",
                "--internal --registry=etcd://h",
            ),
            (
                "--ip 10.0.0.5 --consul-host c",
                "--ip=10.0.0.5 --registry=consul://c:8500 --explicit",
            ),
            (
                "--consul-port=1 --ip 10.0.0.5",
                "--ip=10.0.0.5 --registry=consul://127.0.0.1:1 --explicit",
            ),
            (
                "-i 10.0.0.5 -p 8501 -k /run/d.sock -d 5 -l WARNING -R -P t -s 30 -t a,b",
                "--ip=10.0.0.5 --docker-host=unix:///run/d.sock --log-level=warning --log-level=debug \
                 --service-prefix=t --resync=30 --tags=a,b --registry=consul://127.0.0.1:8501 --explicit",
            ),
            (
                "--loglevel critical --logfile /l",
                "--log-level=error --log-file=/l",
            ),
            // muster's own flags pass, and so do the original's URLs.
            ("--layout native --node n", "--layout native --node n"),
            (
                "--docker-host tcp://h:1 etcd://h",
                "--docker-host tcp://h:1 --registry=etcd://h",
            ),
            (
                "--layout-template /a=http://b",
                "--layout-template /a=http://b",
            ),
            ("explain web --json", "explain web --json"),
            ("-h", "-h"),
            ("etcd://a etcd://b", "--registry=etcd://a etcd://b"),
            ("", ""),
        ] {
            let args = given.split_whitespace().map(OsString::from).collect();
            let got: Vec<String> = expand_args(args)
                .into_iter()
                .map(|arg| arg.into_string().unwrap())
                .collect();
            assert_eq!(got.join(" "), want, "{given}");
        }
    }
}
