//! Pure: Reads from the proxy's file which process each server depends on, and finds the servers of such a mark.
//! The main templates write the marks:
//!
//! ```text
//!   # process BOOT/NAMESPACE/PID/START serves 172.17.0.2:80 under FLAG in route_shop.test sticky_4f1c*
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::ops::Range;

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

/// The edits that take the servers of these marks out of nginx's file, and give their routes new flags. Each keeps the
/// file's length.
pub(crate) fn nginx_edits(text: &str, marks: &[Mark<'_>]) -> Vec<(Range<usize>, String)> {
    let (mut edits, mut upstream, mut offset) = (Vec::new(), "", 0);
    let mut flags = BTreeSet::new();
    for line in text.split_inclusive('\n') {
        let mut words = line.split_whitespace();
        match (words.next(), words.next()) {
            (Some("upstream"), Some(name)) => upstream = name.trim_matches('"'),
            (Some("server"), Some(address)) => {
                let mark = marks.iter().find(|mark| mark.covers(upstream, address));
                let start = line.find(address).unwrap_or_default() + address.len();
                let end = line.find(';').unwrap_or_default();
                if let Some(mark) = mark
                    && end >= start + DOWN.len()
                    && line[start..end].trim_end() != DOWN
                {
                    let padded = format!("{DOWN:<width$}", width = end - start);
                    edits.push((offset + start..offset + end, padded));
                    flags.insert(mark.flag);
                }
            }
            _ => {}
        }
        offset += line.len();
    }
    for flag in flags {
        let mut hasher = DefaultHasher::new();
        flag.hash(&mut hasher);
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

    #[test]
    fn only_the_marked_servers_of_nginx_go_down_and_only_once() {
        let mut text = NGINX.to_owned();
        for (range, new) in nginx_edits(NGINX, &marks(NGINX)) {
            assert_eq!(range.len(), new.len());
            text.replace_range(range, &new);
        }
        let is_down = |line: &str| line.split([' ', ';']).any(|word| word == "down");
        let down = text.lines().enumerate().filter(|(_, line)| is_down(line));
        assert_eq!(Vec::from_iter(down.map(|(at, _)| at)), [1, 3, 6], "{text}");
        assert_eq!(text.matches(marks(&text)[0].flag).count(), 2);
        assert!(!text.contains("0123456789abcdef"));
        assert_eq!(nginx_edits(&text, &marks(&text)), []);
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
