//! Pure: Adds the operator's locations to a server. nginx would give them no password or address list of the routes whose
//! requests they take, so each starts as a copy of that route's location.
//!
//! ```text
//!   location /static/ { root /srv; }     a copy of the route that has /static/, with `root` in place of `proxy_pass`
//!   location /admin { deny all; }        a copy that still forwards; the routes below /admin get `deny` too
//!   location ~ [.]css$ { expires 1h; }   a copy inside each location, since a pattern may match below any of them
//! ```

use std::cmp::Reverse;

use confd_templates::render::directives::{Directive, find};

use super::{Block, INTERNAL, INTERNAL_LIST, UNROUTED, blocks, logins};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Exact,
    Prefix,
    /// A prefix below which no pattern applies.
    FinalPrefix,
    Pattern,
    /// No client reaches it directly.
    Internal,
}

/// How a location matches, and its path.
pub(super) fn matcher(location: &Directive) -> (Kind, &str) {
    let (first, last) = (location.word(1), location.word(location.words.len() - 1));
    let path = last.trim_start_matches(['=', '^', '~']);
    let is_internal = path.starts_with(INTERNAL) || find(location.children(), "internal").is_some();
    let kind = match first.bytes().next() {
        _ if is_internal || location.name() != "location" || location.block.is_none() => {
            Kind::Internal
        }
        Some(b'@') => Kind::Internal,
        Some(b'=') => Kind::Exact,
        Some(b'^') => Kind::FinalPrefix,
        Some(b'~') => Kind::Pattern,
        _ => Kind::Prefix,
    };
    (kind, path)
}

/// The directives of a location. The template wraps some in a second one.
pub(super) fn body(location: &mut Directive) -> &mut Block {
    let is_wrapped = matches!(location.children(), [inner] if inner.name() == "location");
    let block = location.block.get_or_insert_default();
    if is_wrapped {
        body(&mut block[0])
    } else {
        block
    }
}

/// Whether it is the template's answer for the paths that have no route.
fn is_unrouted(one: &Directive) -> bool {
    one.has_mark(UNROUTED)
}

pub(super) fn public(server: &mut Block) -> impl Iterator<Item = &mut Directive> {
    server
        .iter_mut()
        .filter(|one| matcher(one).0 != Kind::Internal)
}

/// The bodies of a rendered server's locations.
pub(super) fn of_routes(server: &mut Block) -> impl Iterator<Item = &mut Block> {
    public(server).map(body)
}

pub(super) fn has_login(block: &[Directive]) -> bool {
    block
        .iter()
        .any(|one| matches!(one.name(), "auth_basic" | "auth_request"))
}

/// Whether a directive decides where the response comes from.
fn answers(one: &Directive) -> bool {
    one.name().ends_with("_pass")
        || matches!(
            one.name(),
            "root" | "alias" | "try_files" | "return" | "stub_status" | "empty_gif" | "autoindex"
        )
}

/// `additions` has the directives of all files that apply to the server.
pub(super) fn add(server: &mut Block, mut added: Block, additions: &[&Directive]) {
    if added.is_empty() {
        return;
    }
    limit_unrouted(server);
    let routes = Vec::from_iter(public(server).map(|one| one.clone()));
    let login_headers = logins::headers(server);
    let has_root = additions.iter().any(|one| one.name() == "root");
    let has_answer = |own: &Directive| has_root || own.children().iter().any(answers);
    let pages = additions.iter().filter(|one| one.name() == "error_page");
    let pages = Vec::from_iter(pages.map(|one| one.word(one.words.len() - 1)));
    // A longer path is derived from the route alone, and then gets the settings of the shorter ones.
    // Patterns come last, in the operator's order.
    added.sort_by_key(|one| match matcher(one) {
        (Kind::Pattern, _) => (true, Reverse((0, false))),
        (kind, path) => (false, Reverse((path.len(), kind == Kind::Exact))),
    });
    for (number, mut own) in added.into_iter().enumerate() {
        // An error page is needed just when the route refuses or fails.
        if matches!(matcher(&own), (Kind::Exact, path) if pages.contains(&path)) && has_answer(&own)
        {
            body(&mut own).push(Directive::new("internal"));
        }
        if matcher(&own).0 != Kind::Internal {
            server.extend(defer_return(&mut own, number));
        }
        match matcher(&own).0 {
            Kind::Internal => {
                blocks::complete(body(&mut own), &login_headers);
                server.push(own);
            }
            Kind::Pattern => {
                for outer in public(server)
                    .filter(|one| matcher(one).0 == Kind::Prefix)
                    .map(body)
                {
                    outer.push(derive(outer, &own, has_answer(&own)));
                }
            }
            _ => add_path(server, &routes, &own, has_answer(&own)),
        }
    }
}

fn add_path(server: &mut Block, routes: &[Directive], own: &Directive, has_answer: bool) {
    let key = |one| {
        let (kind, path) = matcher(one);
        (kind == Kind::Exact, path)
    };
    let (is_exact, path) = key(own);
    let covering = routes.iter().filter(|route| match key(route) {
        (true, other) => is_exact && other == path,
        (false, other) => path.starts_with(other),
    });
    let mut route = covering
        .max_by_key(|route| key(route))
        .cloned()
        .unwrap_or_default();
    if matcher(&route).1 == path && (matcher(&route).0 == Kind::Exact) == is_exact {
        server.retain(|one| one.file.is_some() || one.words != route.words);
    }
    if !is_exact && !has_answer {
        for below in public(server).filter(|one| matcher(one).1.starts_with(path)) {
            blocks::complete(body(below), own.children());
        }
    }
    server.push(derive(body(&mut route), own, has_answer));
}

/// The operator's location on top of the body of a route's.
fn derive(route: &[Directive], own: &Directive, has_answer: bool) -> Directive {
    let is_replaced = |one: &Directive| match (one.name(), &one.file) {
        // An inner location inherits `alias`, and a copy would change its meaning.
        ("location" | "alias", _) => true,
        // The others refuse the request, or stand for a route whose protections are not known.
        ("return", None) => has_answer && is_unrouted(one),
        ("rewrite", None) => has_answer,
        _ => has_answer && answers(one),
    };
    let mut block = Vec::from_iter(route.iter().filter(|one| !is_replaced(one)).cloned());
    blocks::replace(&mut block, own.children());
    own.clone().with_block(block)
}

/// `return` runs before passwords and `deny`. Moves it to a named location, which is reached after them.
fn defer_return(own: &mut Directive, number: usize) -> Option<Directive> {
    find(own.children(), "return")?;
    let block = body(own);
    let named = Directive::new(&format!("location @muster_{number}")).with_block(block.clone());
    block.retain(|one| !answers(one));
    block.push(Directive::new(&format!(
        "try_files {INTERNAL}none @muster_{number}"
    )));
    Some(named)
}

/// Gives the paths without a route the address list of a private name.
fn limit_unrouted(server: &mut Block) {
    let is_list = |one: &&mut Directive| one.has_mark(INTERNAL_LIST);
    let list = of_routes(server).flatten().find(is_list).cloned();
    for unrouted in of_routes(server).filter(|block| block.iter().any(is_unrouted)) {
        unrouted.splice(..0, list.clone());
    }
}
