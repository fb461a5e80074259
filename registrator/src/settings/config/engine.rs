//! Parses `--docker-host` into engines and their node names.
//! Never connects.

use super::{ConfigError, invalid};

/// A container engine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EngineEndpoint {
    /// Its URL, or `none`.
    pub host: String,
    /// Name of its host in keys and records; `None` asks the engine.
    pub node: Option<String>,
}

const SCHEMES: [&str; 5] = ["unix://", "tcp://", "http://", "https://", "ssh://"];

/// Parses a comma-separated list of `URL` or `NODE=URL`.
pub(super) fn engines(text: &str) -> Result<Vec<EngineEndpoint>, ConfigError> {
    let mut engines: Vec<EngineEndpoint> = Vec::new();
    for part in text
        .split(',')
        .map(str::trim)
        .filter(|part| !part.is_empty())
    {
        let (node, host) = match part.split_once('=') {
            Some((node, host)) if !node.contains("://") => (Some(node), host),
            _ => (None, part),
        };
        let known = host == "none" || SCHEMES.iter().any(|scheme| host.starts_with(scheme));
        if !known || node.is_some_and(str::is_empty) {
            let expected = "a list of unix://, tcp://, http://, https:// or ssh:// URLs, each optionally preceded by NODE=, or the word none";
            return Err(invalid("docker-host", part, expected));
        }
        let is_duplicate = |one: &EngineEndpoint| {
            one.host == host || (node.is_some() && one.node.as_deref() == node)
        };
        if engines.iter().any(is_duplicate) {
            return Err(invalid(
                "docker-host",
                part,
                "unique: each engine and node may be named once",
            ));
        }
        engines.push(EngineEndpoint {
            host: host.to_owned(),
            node: node.map(str::to_owned),
        });
    }
    if engines.is_empty() {
        return Err(invalid("docker-host", text, "at least one URL"));
    }
    Ok(engines)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_or_several_engine_urls_are_parsed() {
        for (text, want) in [
            ("unix:///a.sock", "unix:///a.sock"),
            ("none", "none"),
            ("tcp://h:1, edge=ssh://me@h2", "tcp://h:1 edge=ssh://me@h2"),
            // An equals sign in a URL is the URL's.
            ("http://h:1/?a=b", "http://h:1/?a=b"),
        ] {
            let found = engines(text).unwrap();
            let shown = found.iter().map(|engine| match &engine.node {
                Some(node) => format!("{node}={}", engine.host),
                None => engine.host.clone(),
            });
            assert_eq!(shown.collect::<Vec<_>>().join(" "), want);
        }
        for (text, part) in [
            ("", "at least one"),
            ("/run/docker.sock", "URLs"),
            ("=unix:///a", "URLs"),
            ("a=unix:///a,a=unix:///b", "named once"),
            ("unix:///a,unix:///a", "named once"),
        ] {
            let why = engines(text).unwrap_err().to_string();
            assert!(why.contains(part), "{text}: {why}");
        }
    }
}
