//! Caddy's request matchers, as far as routes can express them: hosts, paths and client addresses
//! (Caddy documentation, "Request matchers").

use catalog::route::{Route, covers};

use super::directive::Directive;
use crate::rules::routes::overlap::contains;
use crate::rules::routes::{host, options};

/// 64, as for the routes of one of Traefik's rules.
const PLACES_MAX: usize = 64;

/// The requests that a directive applies to.
#[derive(Clone, Debug)]
pub(super) struct Scope {
    /// Hosts and paths, as routes without options.
    pub(super) places: Vec<Route>,
    /// The client is in these networks; empty for any client.
    pub(super) inside: Vec<String>,
    /// The client is outside of these networks.
    pub(super) outside: Vec<String>,
}

impl Scope {
    pub(super) fn new(root: &Route) -> Self {
        Self {
            places: vec![root.clone()],
            inside: Vec::new(),
            outside: Vec::new(),
        }
    }

    /// Narrows the scope by a directive's matcher. `named` are the definitions of the form `@name`, innermost last.
    pub(super) fn narrowed(&self, matcher: &str, named: &[&Directive]) -> Result<Self, String> {
        let mut scope = self.clone();
        if !matcher.starts_with('@') {
            scope.apply("path", &[matcher.to_owned()], &[])?;
            return Ok(scope);
        }
        let definition = named.iter().rfind(|one| one.name == matcher);
        let definition =
            definition.ok_or_else(|| format!("its matcher {matcher} is not defined"))?;
        let unsupported = |reason| format!("its matcher {matcher} is not supported: {reason}");
        if let Some((kind, values)) = definition.arguments.split_first() {
            scope
                .apply(kind, values, &definition.block)
                .map_err(unsupported)?;
            return Ok(scope);
        }
        // Lines of one kind are alternatives, except those with `not`.
        let mut lines: Vec<Directive> = Vec::new();
        for line in &definition.block {
            match lines
                .iter_mut()
                .find(|one| one.name == line.name && one.name != "not")
            {
                Some(same) => same.arguments.extend(line.arguments.iter().cloned()),
                None => lines.push(line.clone()),
            }
        }
        for line in &lines {
            scope
                .apply(&line.name, &line.arguments, &line.block)
                .map_err(unsupported)?;
        }
        Ok(scope)
    }

    fn apply(&mut self, kind: &str, values: &[String], block: &[Directive]) -> Result<(), String> {
        let is_address = |kind: &str| ["remote_ip", "client_ip"].contains(&kind);
        match (kind, values, block) {
            ("path" | "host", [_, ..], []) => {
                let mut places = Vec::new();
                for place in &self.places {
                    for value in values {
                        places.extend(narrowed_place(place, kind, value)?);
                    }
                }
                if places.len() > PLACES_MAX {
                    return Err(format!("it has more than {PLACES_MAX} combinations"));
                }
                self.places = places;
            }
            (_, _, []) if is_address(kind) && self.inside.is_empty() => {
                self.inside = networks(values)?;
            }
            ("not", [kind, values @ ..], []) if is_address(kind) => {
                self.outside.extend(networks(values)?);
            }
            ("not", [], [line]) if is_address(&line.name) => {
                self.outside.extend(networks(&line.arguments)?);
            }
            _ => {
                return Err(
                    "only host, path, remote_ip, client_ip and `not` before an address are"
                        .to_owned(),
                );
            }
        }
        Ok(())
    }
}

fn networks(values: &[String]) -> Result<Vec<String>, String> {
    let private = options::private_networks().join(",");
    let list = options::allow(&values.join(",").replace("private_ranges", &private))?;
    Ok(list.access.allowlist().to_vec())
}

/// The requests of `place` that have this host or path.
fn narrowed_place(place: &Route, kind: &str, value: &str) -> Result<Option<Route>, String> {
    let invalid = |reason| format!("it {reason}");
    if kind == "host" {
        let name = host(value).map_err(invalid)?;
        return Ok(match covers(&place.host, &name) {
            true => Some(Route {
                host: name,
                ..place.clone()
            }),
            false => covers(&name, &place.host).then(|| place.clone()),
        });
    }
    if value == "*" {
        return Ok(Some(place.clone()));
    }
    if place.strip {
        return Err("a path inside of handle_path is not supported".to_owned());
    }
    let (path, exact) = value
        .strip_suffix('*')
        .map_or((value, true), |path| (path, false));
    let route = Route {
        exact,
        ..Route::new(&place.host, path).map_err(invalid)?
    };
    Ok(match contains(place, &route) {
        true => Some(route),
        false => contains(&route, place).then(|| place.clone()),
    })
}
