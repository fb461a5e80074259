//! Pure: Puts additions into nginx's configuration so that their plain spelling does what it seems to say. `blocks.rs`
//! combines directives, and `locations.rs` gives a new location the protections of its route.

mod blocks;
mod locations;

use std::collections::BTreeSet;

use catalog::route::ANY_HOST;

use super::{Chosen, Configuration};
use crate::render::additions::Place;
use crate::render::directives::{self, Directive, Fault, find};

/// The start of the paths of muster's internal locations, and of those that ask a login service.
const INTERNAL: &str = "/.muster/";
const LOGIN: &str = "/.muster/login-";
/// nginx's default lacks the host, so the hosts of a wildcard route would share their responses.
const CACHE_KEY: &str = "proxy_cache_key $scheme$host$proxy_host$request_uri";
/// nginx's own files that neither set a header nor open a location.
const INCLUDES: [&str; 5] = [
    "mime.types",
    "fastcgi.conf",
    "fastcgi_params",
    "scgi_params",
    "uwsgi_params",
];

type Block = Vec<Directive>;

pub(super) struct Nginx(Block);

impl Nginx {
    pub(super) fn new(text: &str) -> Result<Self, Fault> {
        directives::parse(text, None).map(Self)
    }
}

impl Configuration for Nginx {
    type Content = Block;

    fn hosts(&self) -> BTreeSet<String> {
        self.0
            .iter()
            .flat_map(Directive::children)
            .filter_map(host_of)
            .collect()
    }

    fn parse(name: &str, place: Place, text: &str) -> Result<Block, Fault> {
        let mut block = directives::parse(text, Some(name))?;
        check(&block, place, true)?;
        buffer_caches(&mut block);
        Ok(block)
    }

    fn merge(mut self, chosen: &Chosen<Block>) -> String {
        for http in self.0.iter_mut().filter(|one| one.name() == "http") {
            merge_http(http.block.get_or_insert_default(), chosen);
        }
        let mut text =
            "# Written by confd from the registered services and the additions; edits are lost.\n"
                .to_owned();
        directives::print(&self.0, 0, &mut text);
        text
    }
}

/// The host of a server for routes.
fn host_of(server: &Directive) -> Option<String> {
    Some(find(server.children(), "server_name")?.word(1).to_owned())
}

fn check(block: &[Directive], place: Place, is_top: bool) -> Result<(), Fault> {
    for one in block {
        let reason = match one.name() {
            // They are the operator's alone.
            "server" | "upstream" | "map" | "geo" | "types" => continue,
            "include" if !INCLUDES.iter().any(|name| one.word(1).ends_with(name)) => {
                "muster cannot keep its headers and protections around an included file; copy the directives here"
            }
            "location" if place != Place::Host || !is_top => {
                "a location gets its route's protections only at the top level of a server.conf"
            }
            "proxy_pass" | "grpc_pass" if place == Place::Route && is_top => {
                "the route has its servers already; write a location in a server.conf"
            }
            "return" if place == Place::Route && is_top => {
                "this would answer before the route's password; write a location in a server.conf"
            }
            _ => {
                check(one.children(), place, false)?;
                continue;
            }
        };
        return Err((one.line, reason.to_owned()));
    }
    Ok(())
}

fn is_cache(one: &Directive) -> bool {
    one.name() == "proxy_cache" && one.word(1) != "off"
}

fn has_cache(block: &[Directive]) -> bool {
    block
        .iter()
        .any(|one| is_cache(one) || has_cache(one.children()))
}

/// nginx caches only what it buffers, and muster's default is to stream.
fn buffer_caches(block: &mut Block) {
    block
        .iter_mut()
        .flat_map(|one| &mut one.block)
        .for_each(buffer_caches);
    if block.iter().any(is_cache) && find(block, "proxy_buffering").is_none() {
        block.push(Directive::new("proxy_buffering on"));
    }
}

fn merge_http(http: &mut Block, chosen: &Chosen<Block>) {
    let caches = chosen.files.iter().any(|(.., block)| has_cache(block));
    let headers = http
        .iter()
        .filter(|one| one.name().ends_with("_set_header"));
    let headers = BTreeSet::from_iter(headers.map(|one| one.words.clone()));
    for server in &mut *http {
        let Some(host) = host_of(server) else {
            continue;
        };
        let server = server.block.get_or_insert_default();
        for route in locations::of_routes(server) {
            // The template repeats them beside a label's headers. They come back with the operator's changes.
            route.retain(|one| !headers.contains(&one.words));
            // A cache would give one user's pages to the next.
            if caches && locations::has_login(route) {
                route.push(Directive::new("proxy_cache off"));
            }
            chosen
                .at(Place::Route, &host)
                .for_each(|file| blocks::complete(route, file));
        }
        merge_server(server, &host, chosen);
    }
    // The operator's servers come first, so that no label takes their names.
    let servers = Vec::from_iter(http.extract_if(.., |one| one.name() == "server"));
    http.extend(caches.then(|| Directive::new(CACHE_KEY)));
    chosen
        .at(Place::Global, ANY_HOST)
        .for_each(|file| blocks::replace(http, file));
    http.extend(servers);
    blocks::inherit(http, &[]);
}

fn merge_server(server: &mut Block, host: &str, chosen: &Chosen<Block>) {
    if chosen.is_closed(host) {
        server.push(Directive::new("return 403"));
    }
    // nginx takes any 200 for the consent of a login service, also one from a rewritten path or an error page.
    let mut stops = Vec::new();
    for login in server
        .iter_mut()
        .filter(|one| one.word(2).starts_with(LOGIN))
    {
        let stop = Directive::new(&format!("if ($uri = {})", login.word(2)));
        stops.push(stop.with_block(vec![Directive::new("break")]));
        // One error page hides all that it would inherit.
        let own = ["proxy_intercept_errors off", "error_page 599 /.muster/none"];
        login
            .block
            .get_or_insert_default()
            .extend(own.map(Directive::new));
    }
    server.append(&mut stops);
    let mut added = Vec::new();
    for file in chosen.at(Place::Host, host) {
        let (locations, others): (Block, Block) = file
            .iter()
            .cloned()
            .partition(|one| one.name() == "location");
        blocks::complete(server, &others);
        blocks::complete(&mut added, &locations);
    }
    let places = [Place::Global, Place::Host, Place::Route].into_iter();
    let all = Vec::from_iter(places.flat_map(|place| chosen.at(place, host)).flatten());
    locations::add(server, added, &all);
}
