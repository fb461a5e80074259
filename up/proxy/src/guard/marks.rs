//! Pure: Reads from the proxy's file which process each server depends on, and finds the servers of such a mark.
//! The main templates write the marks:
//!
//! ```text
//!   # process BOOT/NAMESPACE/PID/START serves 172.17.0.2:80 under FLAG in route_shop.test sticky_4f1c*
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::ops::Range;

/// Among [`peers`], a login service outside the registry.
pub(crate) const ANY_PEER: &str = "*";
/// Replaces the parameters of an nginx server.
const DOWN: &str = " down";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Mark<'a> {
    /// See [`catalog::record::Record::evidence`].
    pub(crate) run: &'a str,
    pub(crate) address: &'a str,
    /// The file that closes the route in the nginx workers that have these servers; see `stale.rs`.
    pub(crate) flag: &'a str,
    /// Names of upstreams or backends. A name that ends in `*` is a prefix.
    upstreams: &'a str,
}

impl Mark<'_> {
    fn covers(&self, upstream: &str, address: &str) -> bool {
        let matches = |name: &str| match name.strip_suffix('*') {
            Some(prefix) => upstream.starts_with(prefix),
            None => upstream == name,
        };
        self.address == address && self.upstreams.split(' ').any(matches)
    }
}

pub(crate) fn marks(text: &str) -> Vec<Mark<'_>> {
    let marks = text.lines().filter_map(|line| {
        let (run, rest) = line.strip_prefix("# process ")?.split_once(" serves ")?;
        let (address, rest) = rest.split_once(" under ")?;
        let (flag, upstreams) = rest.split_once(" in ")?;
        Some(Mark {
            run,
            address,
            flag,
            upstreams,
        })
    });
    marks.collect()
}

/// A server in nginx's file that is not down.
struct NginxServer<'a> {
    upstream: &'a str,
    address: &'a str,
    /// The place of its parameters in the file.
    parameters: Range<usize>,
}

fn nginx_servers(text: &str) -> Vec<NginxServer<'_>> {
    let (mut servers, mut upstream, mut offset) = (Vec::new(), "", 0);
    for line in text.split_inclusive('\n') {
        let mut words = line.split_whitespace();
        match (words.next(), words.next()) {
            (Some("upstream"), Some(name)) => upstream = name.trim_matches('"'),
            (Some("server"), Some(address)) => {
                let start = line.find(address).unwrap_or_default() + address.len();
                let end = line.find(';').unwrap_or_default();
                if end >= start + DOWN.len() && line[start..end].trim_end() != DOWN {
                    servers.push(NginxServer {
                        upstream,
                        address,
                        parameters: offset + start..offset + end,
                    });
                }
            }
            _ => {}
        }
        offset += line.len();
    }
    servers
}

/// The marks to whose servers nginx sends requests once it has loaded this file. A mark stays in the file when its servers go down.
pub(crate) fn nginx_marked<'a, 'b>(text: &str, marks: &'a [Mark<'b>]) -> Vec<&'a Mark<'b>> {
    let mut upstreams = BTreeMap::<&str, Vec<&str>>::new();
    for server in nginx_servers(text) {
        upstreams
            .entry(server.address)
            .or_default()
            .push(server.upstream);
    }
    let has_server = |mark: &&Mark<'b>| {
        let mut names = upstreams.get(mark.address).into_iter().flatten();
        names.any(|upstream| mark.covers(upstream, mark.address))
    };
    marks.iter().filter(has_server).collect()
}

/// The edits that take the servers of these marks out of nginx's file, and give their routes new flags. Each keeps the
/// file's length.
pub(crate) fn nginx_edits(text: &str, marks: &[Mark<'_>]) -> Vec<(Range<usize>, String)> {
    let (mut edits, mut flags) = (Vec::new(), BTreeSet::new());
    for server in nginx_servers(text) {
        if let Some(mark) = marks
            .iter()
            .find(|mark| mark.covers(server.upstream, server.address))
        {
            let padded = format!("{DOWN:<width$}", width = server.parameters.len());
            edits.push((server.parameters, padded));
            flags.insert(mark.flag);
        }
    }
    for flag in flags {
        // Workers share a flag only if they have the same servers, also if confd writes an earlier file again.
        let mut hasher = DefaultHasher::new();
        for mark in marks.iter().filter(|mark| mark.flag == flag) {
            (flag, mark.run).hash(&mut hasher);
        }
        let new = format!("{:016x}", hasher.finish());
        let places = text.match_indices(flag).filter(|_| new.len() == flag.len());
        edits.extend(places.map(|(at, _)| (at..at + flag.len(), new.clone())));
    }
    edits
}

/// The servers of these marks in haproxy's file, each as `BACKEND/SERVER`.
pub(crate) fn haproxy_servers(text: &str, marks: &[Mark<'_>]) -> Vec<String> {
    let marked = haproxy_marked(text, marks).into_iter();
    marked.map(|(_, server)| server).collect()
}

/// The same, each with its mark.
pub(crate) fn haproxy_marked<'a, 'b>(
    text: &str,
    marks: &'a [Mark<'b>],
) -> Vec<(&'a Mark<'b>, String)> {
    let marks = BTreeMap::from_iter(marks.iter().map(|one| ((one.upstreams, one.address), one)));
    let (mut servers, mut backend) = (Vec::new(), "");
    for line in text.lines() {
        let mut words = line.split_whitespace();
        match (words.next(), words.next(), words.next()) {
            (Some("backend"), Some(name), _) => backend = name.trim_matches(['"', '\'']),
            (Some("server"), Some(name), Some(address)) => {
                let mark = marks.get(&(backend, address));
                servers.extend(mark.map(|mark| (*mark, format!("{backend}/{name}"))));
            }
            _ => {}
        }
    }
    servers
}

/// For each mark, the servers that a request may wait for before the proxy sends it to the mark's server: the route's other
/// servers and its login service. A route's only server is its own peer, because the proxy tries it again.
/// nginx's servers are named by their address or path, and haproxy's as `BACKEND/SERVER`.
pub(crate) fn peers<'a>(text: &str, marks: &[Mark<'a>]) -> Vec<(&'a str, BTreeSet<String>)> {
    // By upstream: each server's address and name.
    let mut servers = BTreeMap::<&str, Vec<(&str, String)>>::new();
    let (mut logins, mut upstream, mut is_nginx) = (BTreeSet::new(), "", false);
    for line in text.lines() {
        let mut words = (line.split_whitespace()).map(|word| word.trim_matches(['"', '\'', ';']));
        match (words.next(), words.next()) {
            (Some(kind @ ("upstream" | "backend")), Some(name)) => {
                (upstream, is_nginx) = (name, kind == "upstream");
            }
            (Some("server"), Some(name)) if name != "{" => {
                let server = match is_nginx {
                    true => (name, name.trim_start_matches("unix:").to_owned()),
                    false => (
                        words.next().unwrap_or_default(),
                        format!("{upstream}/{name}"),
                    ),
                };
                servers.entry(upstream).or_default().push(server);
            }
            (Some("auth_request"), Some(path)) => {
                logins.extend(path.strip_prefix("/.muster/login-"));
            }
            _ => {}
        }
    }
    let names = |upstream: &str, except: &str| {
        let all = servers.get(upstream).into_iter().flatten();
        BTreeSet::from_iter(all.filter(|one| one.0 != except).map(|one| one.1.clone()))
    };
    let of = |mark: &Mark<'a>| {
        let (upstream, sticky) = mark
            .upstreams
            .split_once(' ')
            .unwrap_or((mark.upstreams, ""));
        let mut peers = names(upstream, mark.address);
        if peers.is_empty() {
            peers = names(upstream, "");
        }
        let route = sticky.trim_start_matches("sticky_").trim_end_matches('*');
        if logins.contains(route) {
            let login = names(&format!("login_{route}"), "");
            peers.extend(login.is_empty().then(|| ANY_PEER.to_owned()));
            peers.extend(login);
        }
        (mark.run, peers)
    };
    marks.iter().map(of).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NGINX: &str = "\
upstream shop {
    server 10.0.0.2:80 weight=100 max_fails=0;
    server 10.0.0.2:8080 weight=100;
    server 10.0.0.2:80 weight=1 max_fails=0 backup;
}
upstream sticky_ab12 {
    server 10.0.0.2:80 max_fails=0;
}
upstream shop2 {
    server 10.0.0.2:80 weight=100;
}
if (-e /ended/0123456789abcdef) { return 444; }
# process b/n/1/2 serves 10.0.0.2:80 under 0123456789abcdef in shop sticky_ab*
";

    /// The process `c` has no server, as with a weight of 0.
    const REPLICAS: &str = "\
upstream \"shop\" {
    server 10.0.0.2:80 weight=100;
    server 10.0.0.3:80 weight=100;
}
upstream login_ab {
    server 10.0.0.9:80 max_fails=0;
}
upstream other {
    server 10.0.0.2:80 weight=100;
}
# process a serves 10.0.0.2:80 under 0123456789abcdef in shop sticky_ab*
# process b serves 10.0.0.3:80 under 0123456789abcdef in shop sticky_ab*
# process c serves 10.0.0.4:80 under 0123456789abcdef in shop sticky_ab*
# process login serves 10.0.0.9:80 under 0123456789abcdef in login_ab
";

    /// The file after the guard has taken out these processes.
    fn without(text: &str, runs: &[&str]) -> String {
        let mut ended = marks(text);
        ended.retain(|mark| runs.contains(&mark.run));
        let mut edited = text.to_owned();
        for (range, new) in nginx_edits(text, &ended) {
            assert_eq!(range.len(), new.len());
            edited.replace_range(range, &new);
        }
        edited
    }

    #[test]
    fn a_process_counts_only_while_nginx_has_its_server() {
        for (ended, expected) in [("", "a b login"), ("a", "b login"), ("login", "a b")] {
            let text = without(REPLICAS, &[ended]);
            let all = marks(&text);
            let runs: Vec<_> = nginx_marked(&text, &all)
                .iter()
                .map(|mark| mark.run)
                .collect();
            assert_eq!(runs.join(" "), expected, "{text}");
        }
    }

    #[test]
    fn files_with_different_servers_have_different_flags() {
        let ended: [&[&str]; 4] = [&[], &["a"], &["b"], &["a", "b"]];
        let texts = ended.map(|runs| without(REPLICAS, runs));
        let flags: BTreeSet<_> = texts.iter().map(|text| marks(text)[0].flag).collect();
        assert_eq!(flags.len(), texts.len());
    }

    #[test]
    fn only_the_marked_servers_of_nginx_go_down_and_only_once() {
        let text = without(NGINX, &["b/n/1/2"]);
        let is_down = |line: &str| line.split([' ', ';']).any(|word| word == "down");
        let down = text.lines().enumerate().filter(|(_, line)| is_down(line));
        assert_eq!(Vec::from_iter(down.map(|(at, _)| at)), [1, 3, 6], "{text}");
        assert_eq!(text.matches(marks(&text)[0].flag).count(), 2);
        assert!(!text.contains("0123456789abcdef"));
        assert_eq!(nginx_edits(&text, &marks(&text)), []);
    }

    #[test]
    fn a_request_may_wait_for_the_other_servers_and_the_login_service() {
        let own = "upstream shop {\n server 10.0.0.2:80 weight=1;\n";
        let mark = "# process b/n/1/2 serves 10.0.0.2:80 under 0123456789abcdef in shop";
        let login = "auth_request /.muster/login-ab;\nserver {\n";
        for (text, expected) in [
            (format!("{own}{mark} sticky_ab*"), "10.0.0.2:80"),
            (
                format!("{own}server unix:/r/a;\nserver [::3]:80 backup;\n{mark} sticky_ab*"),
                "/r/a [::3]:80",
            ),
            (format!("{own}{login}{mark} sticky_ab*"), "* 10.0.0.2:80"),
            (
                format!("{own}upstream login_ab {{\nserver 10.0.0.9:80;\n{login}{mark} sticky_ab*"),
                "10.0.0.2:80 10.0.0.9:80",
            ),
            (
                format!("backend 'shop'\nserver a 10.0.0.2:80\nserver b unix@/r/a\n{mark}"),
                "shop/b",
            ),
        ] {
            let found = peers(&text, &marks(&text)).remove(0).1;
            assert_eq!(Vec::from_iter(found).join(" "), expected, "{text}");
        }
    }

    #[test]
    fn only_the_marked_servers_of_haproxy_are_named() {
        let text = "\
backend shop
    server h:one:[::2]:80 [::2]:80 weight 100
    server h:two:[::3]:80 [::3]:80 weight 100
backend vault
    server h:vault:[::2]:80 [::2]:80 weight 100
# process b/n/1/2 serves [::2]:80 under 0123456789abcdef in shop
";
        assert_eq!(haproxy_servers(text, &marks(text)), ["shop/h:one:[::2]:80"]);
    }
}
