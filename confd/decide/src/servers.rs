//! Pure: Finds the servers in a configuration of nginx or haproxy. `passes.rs` finds the requests that they get.
//! It needs no full parser: a miss only leaves an instance without the guards of `catalog::served`.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use bstr::ByteSlice as _;

/// How a file names an address. The last one wins if it does so in several ways.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mention {
    Other,
    Server,
    DisabledServer,
}

pub(crate) fn mentions(text: &[u8]) -> BTreeMap<SocketAddr, Mention> {
    let mut found = BTreeMap::new();
    for statement in statements(&text.to_str_lossy()) {
        let words: Vec<&str> = statement.split_whitespace().collect();
        let is_disabled =
            |pair: &[&str]| matches!(pair, [_, "down" | "disabled"] | ["weight", "0"]);
        let mention = match words.first().is_some_and(|word| is_server(word)) {
            true if words.windows(2).any(is_disabled) => Mention::DisabledServer,
            true => Mention::Server,
            false => Mention::Other,
        };
        for address in addresses(statement) {
            let known = found.entry(address).or_insert(mention);
            *known = mention.max(*known);
        }
    }
    found
}

fn is_server(word: &str) -> bool {
    word == "server" || word.ends_with("_pass")
}

/// The lines of haproxy and the directives of nginx, without comments.
fn statements(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.lines().filter_map(|line| line.split('#').next());
    lines.flat_map(|line| line.split([';', '{', '}']))
}

pub(crate) fn addresses(statement: &str) -> impl Iterator<Item = SocketAddr> {
    let parts =
        statement.split(|char: char| !char.is_ascii_alphanumeric() && !".:[]".contains(char));
    parts.flat_map(str::parse)
}
