//! Pure: The files through which nginx and haproxy find the certificate of each host. They hold private keys or grow with
//! the number of hosts, so no template writes them.
//!
//! Both proxies load every certificate at each reload. So beyond 32 private names the names share certificates, and
//! beyond 100 nginx loads them for each handshake instead.

use std::collections::BTreeMap;

use catalog::certificate::covers;
use catalog::route::ANY_HOST;
use certs::Bundle;
use certs::leaf::KeyKind;

use super::SideFileKind;

/// haproxy reads at most 64 KiB in a line, which holds 200 names of any length.
const LINE_NAMES_MAX: usize = 200;
/// Up to this many hosts with a local leaf, nginx loads a file for each at every reload, which takes about a millisecond.
/// Beyond, it loads the leaf at every handshake.
const LEAF_FILES_MAX: usize = 100;
const LOCALHOST: &str = "localhost";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// A file to include, which sets `$muster_own_chain` and `$muster_own_key` by the name in the handshake. nginx would
    /// load a file once for each host at every reload.
    Nginx,
    /// A `crt-list`.
    Haproxy,
}

impl Format {
    /// An empty name selects none.
    pub fn parse(name: &str) -> Result<Option<Self>, String> {
        match name {
            "" => Ok(None),
            "nginx" => Ok(Some(Self::Nginx)),
            "haproxy" => Ok(Some(Self::Haproxy)),
            _ => Err(format!("unknown proxy {name:?}; expected nginx, haproxy")),
        }
    }
}

/// What a host is served with.
#[derive(Debug, Clone)]
pub(super) enum Choice<'a> {
    /// A file of the template's variables.
    Given(&'a str),
    /// From the folder or the store, one for each kind of key; empty if the host has none.
    Issued(Vec<&'a Bundle>),
    /// A leaf of the local CA, or the stand-in.
    Own(&'a Bundle),
}

impl<'a> Choice<'a> {
    /// Whether the operator provided it. Only then is HTTP redirected without being asked.
    pub(super) fn is_real(&self) -> bool {
        match self {
            Self::Given(_) => true,
            Self::Issued(all) => !all.is_empty(),
            Self::Own(_) => false,
        }
    }

    pub(super) fn bundles(&self) -> &[&'a Bundle] {
        match self {
            Self::Given(_) => &[],
            Self::Issued(all) => all,
            Self::Own(one) => std::slice::from_ref(one),
        }
    }

    pub(super) fn real_files(&self, folder: &str) -> Vec<String> {
        match self {
            Self::Given(file) => vec![(*file).to_owned()],
            Self::Issued(all) => all.iter().map(|one| path(folder, one)).collect(),
            Self::Own(_) => Vec::new(),
        }
    }
}

pub(super) struct Files {
    /// The content of each certificate's file, by name.
    pub(super) bundles: BTreeMap<String, String>,
    pub(super) list: Option<String>,
    /// For nginx: the file of each host with a local leaf or the stand-in, unless they are many.
    pub(super) leaves: BTreeMap<String, String>,
}

/// Whether no proxy reads the host as syntax. The host of a fixed route is not validated.
pub(super) fn is_plain(host: &str) -> bool {
    let name = host.strip_prefix("*.").unwrap_or(host);
    let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
    let is_label = |label: &str| !label.is_empty() && label.bytes().all(is_allowed);
    host != ANY_HOST && name.split('.').all(is_label)
}

/// `default` is presented for unknown names; without it, the stand-in is. A client that names no host then gets the leaf of
/// `localhost`, for which Java sends no name. haproxy treats an unknown name like none.
pub(super) fn files(
    format: Format,
    folder: &str,
    choices: &BTreeMap<&str, Choice<'_>>,
    default: Option<&Choice<'_>>,
    stand_in: Option<&Bundle>,
) -> Files {
    let mut by_id: BTreeMap<&str, (&Bundle, Vec<&str>)> = BTreeMap::new();
    let mut bundles = BTreeMap::new();
    let mut write = |bundle: &Bundle| {
        let file = bundles.entry(name(bundle));
        file.or_insert_with(|| bundle.to_secret_pem());
    };
    for (host, choice) in choices {
        for bundle in choice.bundles() {
            if format == Format::Haproxy || choice.is_real() {
                write(bundle);
            }
            if is_plain(host) && (format == Format::Haproxy || !choice.is_real()) {
                let (_, hosts) = by_id.entry(&bundle.id).or_insert((bundle, Vec::new()));
                hosts.push(host);
            }
        }
    }
    let groups = Vec::from_iter(by_id.into_values());
    let mut leaves = BTreeMap::new();
    let count: usize = groups.iter().map(|(_, hosts)| hosts.len()).sum();
    if format == Format::Nginx && count <= LEAF_FILES_MAX {
        for (bundle, hosts) in &groups {
            write(bundle);
            leaves.extend(
                hosts
                    .iter()
                    .map(|host| ((*host).to_owned(), path(folder, bundle))),
            );
        }
    }
    let localhost = choices.get(LOCALHOST).and_then(|one| one.bundles().first());
    let list = match format {
        Format::Nginx => stand_in.map(|stand_in| nginx_maps(&groups, stand_in)),
        Format::Haproxy => {
            let first = default.map_or(localhost.copied().or(stand_in), |choice| {
                choice.bundles().first().copied()
            });
            first.into_iter().for_each(&mut write);
            let first = first.map(|first| format!("{} !*\n", path(folder, first)));
            let lines = groups
                .iter()
                .map(|(bundle, hosts)| haproxy_lines(folder, bundle, hosts, choices));
            Some(String::from_iter(first.into_iter().chain(lines))).filter(|text| !text.is_empty())
        }
    };
    Files {
        bundles,
        list,
        leaves,
    }
}

fn name(bundle: &Bundle) -> String {
    format!("{}{}", bundle.id, SideFileKind::Certificate.suffix())
}

fn path(folder: &str, bundle: &Bundle) -> String {
    format!("{folder}/{}", name(bundle))
}

/// The leaves have the stand-in's key.
fn nginx_maps(groups: &[(&Bundle, Vec<&str>)], stand_in: &Bundle) -> String {
    let (mut names, mut chains) = (String::new(), String::new());
    for (at, (bundle, hosts)) in groups.iter().enumerate() {
        names.extend(hosts.iter().map(|host| format!("    {host} {at};\n")));
        if hosts.contains(&LOCALHOST) {
            names.extend([format!("    \"\" {at};\n")]);
        }
        chains.extend([format!("    {at} \"{}\";\n", bundle.chain)]);
    }
    let (secret, chain) = (stand_in.to_secret_pem(), &stand_in.chain);
    let key = &secret[chain.len()..];
    format!(
        "map $ssl_server_name $muster_own_leaf {{\n    hostnames;\n{names}}}\n\
         map $muster_own_leaf $muster_own_chain {{\n    default \"{chain}\";\n{chains}}}\n\
         map \"\" $muster_own_key {{\n    default \"{key}\";\n}}\n"
    )
}

fn haproxy_lines(
    folder: &str,
    bundle: &Bundle,
    hosts: &[&str],
    choices: &BTreeMap<&str, Choice<'_>>,
) -> String {
    let file = path(folder, bundle);
    let (wildcards, exact): (Vec<&str>, Vec<&str>) =
        hosts.iter().partition(|host| host.starts_with('*'));
    let exact = exact.chunks(LINE_NAMES_MAX).map(|names| names.join(" "));
    let wildcards = wildcards.into_iter().map(|wildcard| {
        // haproxy prefers a wildcard's ECDSA key to the RSA key of the exact name.
        let is_outranked = |choice: &Choice<'_>| {
            let mut own = choice.bundles().iter();
            choice.is_real()
                && !own.any(|one| one.id == bundle.id || one.leaf.key_kind == KeyKind::Ecdsa)
        };
        let outranked = choices.iter().filter(|(host, choice)| {
            **host != wildcard && covers(wildcard, host) && is_plain(host) && is_outranked(choice)
        });
        let excluded = outranked.map(|(host, _)| format!(" !{host}"));
        format!(
            "{wildcard}{}",
            String::from_iter(excluded.take(LINE_NAMES_MAX))
        )
    });
    let lines = exact.chain(wildcards);
    String::from_iter(lines.map(|names| format!("{file} {names}\n")))
}
