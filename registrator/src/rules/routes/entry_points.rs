//! Which of Traefik's entry points are the proxy's public ports. An entry point can be private, such as one that listens
//! only on a VPN, so an unknown name never counts as public.

use std::collections::BTreeMap;

/// The usual names of ports 80 and 443, without dashes and underscores.
const HTTP: [&str; 5] = ["web", "http", "webinsecure", "webhttp", "http80"];
const HTTPS: [&str; 7] = [
    "websecure",
    "https",
    "websecured",
    "webssl",
    "webtls",
    "webhttps",
    "https443",
];
/// Endings that keep such a name public.
const PUBLIC_ENDINGS: [&str; 3] = ["", "external", "public"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Http,
    Https,
}

/// The entry points that the operator has named. `None` marks a private one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EntryPoints(BTreeMap<String, Option<Kind>>);

impl EntryPoints {
    /// Parses a list such as `lan=http,tunnel=https,web=none`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let entry = |item: &str| {
            let (name, kind) = item.split_once('=')?;
            let kind = match kind.trim() {
                "http" => Some(Kind::Http),
                "https" => Some(Kind::Https),
                "none" => None,
                _ => return None,
            };
            Some((name.trim().to_owned(), kind))
        };
        let text = text.to_ascii_lowercase();
        let items = text.split(',').filter(|item| !item.trim().is_empty());
        items.map(entry).collect::<Option<_>>().map(Self)
    }

    /// `None` if the entry point is not known to be public.
    pub(super) fn kind(&self, name: &str) -> Option<Kind> {
        let name = name.trim().to_ascii_lowercase();
        if let Some(kind) = self.0.get(&name) {
            return *kind;
        }
        let name = name.replace(['-', '_'], "");
        let mut stems = PUBLIC_ENDINGS
            .iter()
            .filter_map(|end| name.strip_suffix(end));
        stems.find_map(|stem| match stem {
            _ if HTTP.contains(&stem) => Some(Kind::Http),
            _ => HTTPS.contains(&stem).then_some(Kind::Https),
        })
    }
}
