//! Turns a redirect from a label into routes that redirect to a literal target.
//!
//! Traefik's `redirectregex` rewrites a whole URL. It is applied here to sample URLs of each path that it names. If the
//! results differ only in the part of the request that they end with, one route has the same effect.

use std::collections::BTreeSet;

use catalog::route::{Keep, Options, Redirect, Route};
use regex::Regex;

use super::options::checked;
use super::overlap::contains;
use super::pattern::{self, ANY, END, SOME, START};

/// What follows the path in the sample URLs.
const TAILS: [&str; 2] = ["zq7/x.y?k=v", "Z9"];
/// Stands for the variable part of a wildcard host in the sample URLs.
const SAMPLE_LABEL: &str = "zq8";
const LOOP: &str = "its target lies within the route, so it would redirect forever";
const NOT_PLAIN: &str = "its redirectregex does more than a plain redirect can";

#[derive(Clone, Debug)]
pub(super) enum Rule {
    Target(Redirect),
    Rewrite(Rewrite),
}

#[derive(Clone, Debug)]
pub(super) struct Rewrite {
    regex: Regex,
    replacement: String,
    permanent: bool,
    /// The paths that the expression names.
    paths: BTreeSet<String>,
    /// Whether it names a text that may be anywhere in a URL, so that the samples can miss it.
    is_vague: bool,
}

impl Rule {
    pub(super) fn target(redirect: Redirect) -> Result<Self, String> {
        checked(Options {
            redirect: Some(redirect.clone()),
            ..Options::default()
        })?;
        Ok(Self::Target(redirect))
    }

    pub(super) fn rewrite(regex: &str, replacement: &str, permanent: bool) -> Result<Self, String> {
        let texts = pattern::expand(&regex.replace("(?i)", ""));
        let texts = texts.map_err(|reason| format!("it {reason}"))?;
        if regex.is_empty() || replacement.is_empty() {
            return Err("it needs a regex and a replacement".to_owned());
        }
        let mut rewrite = Rewrite {
            regex: Regex::new(regex).map_err(|_| "it has an invalid regular expression")?,
            replacement: replacement.to_owned(),
            permanent,
            paths: BTreeSet::new(),
            is_vague: false,
        };
        for text in &texts {
            let text = text.trim_matches([START, END]);
            let rest = text.split_once("://").map_or(text, |(_, rest)| rest);
            let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
            let path = path.trim_end_matches([ANY, SOME]);
            if Route::new("", path).is_ok() {
                rewrite.paths.insert(path.to_owned());
            } else if path.is_empty() {
                let is_open = rest == text || host.contains(ANY);
                rewrite.is_vague |= is_open && !host.ends_with([ANY, SOME]);
            } else {
                return Err(NOT_PLAIN.to_owned());
            }
        }
        Ok(Self::Rewrite(rewrite))
    }

    /// Whether it redirects the route's requests to the same address with HTTPS.
    pub(super) fn upgrades(&self, route: &Route) -> bool {
        let Self::Rewrite(rewrite) = self else {
            return false;
        };
        let rest = format!("{}{}{}", sample_host(route), route.path, TAILS[0]);
        rewrite.apply(&format!("http://{rest}")) == Some(format!("https://{rest}"))
    }

    /// The parts of `route` that redirect. `schemes` are those of its requests, the preferred one first.
    pub(super) fn routes(&self, route: &Route, schemes: &[&str]) -> Result<Vec<Route>, String> {
        match self {
            Self::Rewrite(rewrite) => rewrite.routes(route, schemes),
            Self::Target(redirect) => Ok(match target_within(route, redirect) {
                None => vec![redirecting(route, &route.path, route.exact, redirect)],
                // The route of the target itself is served.
                Some(path) if path == route.path => Vec::new(),
                Some(_) if redirect.keep != Keep::Nothing => return Err(LOOP.to_owned()),
                Some(_) => vec![redirecting(route, &route.path, true, redirect)],
            }),
        }
    }
}

impl Rewrite {
    /// `None` if Traefik passes the request on.
    fn apply(&self, url: &str) -> Option<String> {
        let target = self.regex.replace_all(url, self.replacement.as_str());
        (target != url).then(|| target.into_owned())
    }

    fn routes(&self, route: &Route, schemes: &[&str]) -> Result<Vec<Route>, String> {
        let below = format!("{}/", route.path.trim_end_matches('/'));
        let mut paths: BTreeSet<&String> = self.paths.iter().collect();
        paths.extend([&route.path, &below]);
        paths.retain(|path| route.matches(&route.host, path));
        let mut found: Vec<Route> = Vec::new();
        for path in paths {
            let mut derived = schemes
                .iter()
                .map(|scheme| self.derive(route, scheme, path));
            let Some(one) = derived.find_map(Result::transpose).transpose()? else {
                continue;
            };
            if !found.iter().any(|wide| contains(wide, &one)) {
                found.push(one);
            }
        }
        match found.is_empty() && self.is_vague {
            true => Err(NOT_PLAIN.to_owned()),
            false => Ok(found),
        }
    }

    /// The redirect for all requests that begin with `path`, or else for that path alone.
    fn derive(&self, route: &Route, scheme: &str, path: &str) -> Result<Option<Route>, String> {
        let host = sample_host(route);
        let sample =
            |scheme: &str, tail: &str| self.apply(&format!("{scheme}://{host}{path}{tail}"));
        let (tail, to, keep) = match TAILS.map(|tail| sample(scheme, tail)) {
            [Some(one), Some(other)] if !route.exact => {
                let (to, keep) = kept(path, [&one, &other]).ok_or(NOT_PLAIN)?;
                (TAILS[0], to, keep)
            }
            _ => match sample(scheme, "") {
                Some(to) => ("", to, Keep::Nothing),
                None => return Ok(None),
            },
        };
        let own = [scheme, "https"].into_iter().find_map(|scheme| {
            let rest = to.strip_prefix(&format!("{scheme}://{host}"))?;
            (rest.is_empty() || rest.starts_with('/')).then_some(rest)
        });
        let follows_scheme = ["http", "https"].iter().all(|scheme| {
            sample(scheme, tail).is_some_and(|to| to.starts_with(&format!("{scheme}://")))
        });
        let to = match (own, keep) {
            // Only the scheme changes, and the proxy does that itself.
            (Some(""), Keep::All) => return Ok(None),
            (Some(own), Keep::Nothing) if own == path && scheme == "http" => return Ok(None),
            (Some(""), _) => "/",
            (Some(own), _) => own,
            (None, _) if follows_scheme => to.split_once(':').map_or(&*to, |(_, rest)| rest),
            (None, _) => &to,
        };
        if to.contains(SAMPLE_LABEL) {
            return Err(NOT_PLAIN.to_owned());
        }
        let redirect = Redirect {
            to: to.to_owned(),
            keep,
            permanent: self.permanent,
        };
        let one = redirecting(route, path, tail.is_empty(), &redirect);
        one.check().map_err(|reason| format!("it {reason}"))?;
        match target_within(&one, &redirect) {
            Some(_) => Err(LOOP.to_owned()),
            None => Ok(Some(one)),
        }
    }
}

/// Splits the targets of the two samples into their common beginning and the part of the request that follows it.
fn kept(path: &str, targets: [&str; 2]) -> Option<(String, Keep)> {
    if targets[0] == targets[1] {
        return Some((targets[0].to_owned(), Keep::Nothing));
    }
    let mut kinds = [(path, Keep::All), ("", Keep::Rest)].into_iter();
    kinds.find_map(|(path, keep)| {
        let start = |at: usize| targets[at].strip_suffix(TAILS[at])?.strip_suffix(path);
        let to = start(0).filter(|to| Some(*to) == start(1))?;
        Some((to.to_owned(), keep))
    })
}

fn sample_host(route: &Route) -> String {
    match route.host.as_str() {
        catalog::route::ANY_HOST => format!("{SAMPLE_LABEL}.invalid"),
        host => host.replace('*', SAMPLE_LABEL),
    }
}

fn redirecting(route: &Route, path: &str, exact: bool, redirect: &Redirect) -> Route {
    let mut route = Route {
        path: path.to_owned(),
        exact,
        strip: false,
        ..route.clone()
    };
    route.options.redirect = Some(redirect.clone());
    route.options.prefix.clear();
    route
}

/// The path to which the redirect sends a request for the route's own path, if the route matches that again.
pub(super) fn target_within(route: &Route, redirect: &Redirect) -> Option<String> {
    let to = redirect.to.split(['?', '#']).next()?;
    let starts = ["https://", "http://", "//"];
    let path = match starts.iter().find_map(|start| to.strip_prefix(start)) {
        Some(rest) => {
            let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
            host.eq_ignore_ascii_case(&route.host).then_some(path)?
        }
        None => to,
    };
    let path = match (redirect.keep, path) {
        (Keep::All, _) => format!("{path}{}", route.path),
        (_, "") => "/".to_owned(),
        _ => path.to_owned(),
    };
    route.matches(&route.host, &path).then_some(path)
}
