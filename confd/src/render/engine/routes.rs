//! Pure: Builds the route list for both engines from the template's fixed routes and the routes that records claim.
//! Each rejected claim becomes a note of the render.

use std::collections::{BTreeMap, BTreeSet};

use catalog::record::Record;
use catalog::route::lookalike::{Place, lookalikes};
use catalog::route::{ANY_HOST, Auth, Claim, HASH_KINDS, Route, ServedRoute, Table, covers};
use serde_json::{Map, Value, json};

use crate::render::hash::ContentHash;
use crate::render::tree::{Reader, Registration};

/// A route for a template.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct TemplateRoute {
    /// All fields except `instances`.
    pub(super) fields: Map<String, Value>,
    /// The instances that serve the route, in any state.
    pub(super) instances: Vec<Registration>,
}

impl TemplateRoute {
    /// The fields and the instances as one JSON object.
    pub(super) fn to_json(&self) -> Value {
        let mut fields = self.fields.clone();
        let instances = self.instances.iter().map(|one| {
            // Cannot fail: all map keys of a record are strings.
            let mut record = serde_json::to_value(&one.record).unwrap_or_default();
            record["key"] = one.key.as_str().into();
            record["hostport"] = one.hostport().into();
            record
        });
        fields.insert("instances".to_owned(), instances.collect());
        Value::Object(fields)
    }
}

/// A route from the template's variables: a host and path that lead to all instances of a service. It takes precedence
/// over claims.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FixedRoute {
    pub(super) host: String,
    pub(super) path: String,
    pub(super) service: String,
}

impl FixedRoute {
    /// An empty path matches all paths; an empty host matches all hosts.
    pub(super) fn new(host: &str, path: &str, service: &str) -> Self {
        let path = if path.is_empty() { "/" } else { path };
        // A host that fails our validation is passed through: the operator controls the template's variables.
        let host = match Route::new(host, "/") {
            Ok(route) => route.host,
            Err(_) => host.to_owned(),
        };
        Self {
            host,
            path: path.to_owned(),
            service: service.to_owned(),
        }
    }
}

/// The authentication that a template declares to implement.
#[derive(Debug)]
pub(super) struct AuthSupport {
    /// The kinds of hashes that its proxy checks.
    kinds: Vec<String>,
    /// The folder for htpasswd files, next to the destination.
    folder: Option<String>,
}

impl AuthSupport {
    /// `kinds` is a comma-separated list.
    pub(super) fn new(kinds: Option<&str>, folder: Option<&str>) -> Result<Self, String> {
        let kinds = kinds.unwrap_or_default().split_terminator(',');
        let kinds: Vec<String> = kinds.map(|kind| kind.trim().to_owned()).collect();
        if let Some(kind) = kinds
            .iter()
            .find(|kind| !HASH_KINDS.contains(&kind.as_str()))
        {
            return Err(format!(
                "unknown hash kind {kind:?}; expected {}",
                HASH_KINDS.join(", ")
            ));
        }
        let is_odd = |char: char| !char.is_ascii_alphanumeric() && char != '-';
        if let Some(name) = folder.filter(|name| name.is_empty() || name.contains(is_odd)) {
            return Err(format!(
                "the folder name {name:?} must consist of letters, digits and dashes"
            ));
        }
        Ok(Self {
            kinds,
            folder: folder.map(str::to_owned),
        })
    }

    /// Adds `auth` to a route. Without a user that the proxy can check, the route keeps its place but leads nowhere.
    fn protect(
        &self,
        template_route: &mut TemplateRoute,
        route: &Route,
        auth: &Auth,
        reader: &mut Reader,
    ) {
        if self.kinds.is_empty() {
            reader.note(format!("route {route} is closed: it needs a password, and the template declares no hash kinds"));
        } else if let Some(reason) = auth.locked_out(&self.kinds) {
            reader.note(format!(
                "route {route}: this proxy {reason}; use {}",
                self.kinds.join(" or ")
            ));
        }
        let users = auth.users(&self.kinds);
        let htpasswd: String = users
            .iter()
            .map(|(name, hash)| format!("{name}:{hash}\n"))
            .collect();
        let mut file = None;
        if users.is_empty() {
            template_route.instances.clear();
            // A template may look up the instances by this name.
            template_route.fields["service"] = route.upstream().into();
        } else {
            // Routes and upstreams may be in separate files. A route without the password must not find this upstream.
            template_route.fields["upstream"] = format!("auth_{}", route.upstream()).into();
            if let Some(folder) = &self.folder {
                file = Some(format!(
                    "{folder}/{}.htpasswd",
                    ContentHash::of(htpasswd.as_bytes())
                ));
                reader.password_files(folder).insert(htpasswd.clone());
            }
        }
        let users = users
            .iter()
            .map(|(name, hash)| json!({"name": name, "hash": hash}));
        template_route.fields["auth"] =
            json!({"users": users.collect::<Value>(), "htpasswd": htpasswd, "file": file});
    }
}

/// A certificate from the template's variables.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Certificate {
    pub(super) names: Vec<String>,
    pub(super) file: String,
}

/// Finds the certificate file for a host. An exact name wins over a wildcard (RFC 6125 6.4.3).
pub(super) fn certificate_for<'a>(host: &str, all: &'a [Certificate]) -> Option<&'a str> {
    let pattern = host.split_once('.').map(|(_, rest)| format!("*.{rest}"));
    let wanted = [Some(host.to_owned()), pattern];
    let mut wanted = wanted.into_iter().flatten();
    let found = wanted.find_map(|name| all.iter().find(|one| one.names.contains(&name)));
    found.map(|one| one.file.as_str())
}

/// The routes that a template wants besides the claimed ones.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Selection<'a> {
    pub(super) fixed: &'a [FixedRoute],
    /// Repeat wildcard routes for each host that they cover, for proxies that select one host first and never fall back
    /// to another.
    pub(super) per_host: bool,
    /// Include the routes that have an owner but no instance.
    pub(super) held: bool,
}

/// Returns all routes in matching order.
pub(super) fn routes(
    reader: &mut Reader,
    root: &str,
    Selection {
        fixed,
        per_host,
        held,
    }: Selection<'_>,
    support: &AuthSupport,
) -> Vec<TemplateRoute> {
    if let Some(folder) = &support.folder {
        // The folder is cleaned even when no route needs it any more.
        reader.password_files(folder);
    }
    let found = reader.services(root, None);
    reader.record_routes(root, &found);
    let claims = found.iter().map(|one| Claim {
        since: one.created,
        record: &one.record,
    });
    let locks = if held {
        reader.held_routes(root)
    } else {
        Vec::new()
    };
    let mut table = Table::new(claims);
    table.hold(&locks);
    for refused in &table.rejected {
        reader.note(format!(
            "route {} of {} is ignored: {}",
            refused.route, refused.record.instance, refused.reason
        ));
    }
    let folder = |service: &str| format!("{}/{service}/", root.trim_end_matches('/'));
    let fixed_routes = fixed.iter().map(|route| {
        let folder = folder(&route.service);
        let instances = found.iter().filter(|one| one.key.starts_with(&folder));
        let location = json!({"path": route.path, "exact": false});
        TemplateRoute {
            fields: fields(
                &route.host,
                &route.path,
                &route.service,
                &route.service,
                &[location],
            ),
            instances: instances.cloned().collect(),
        }
    });
    let by_record: BTreeMap<*const Record, &Registration> = found
        .iter()
        .map(|one| (std::ptr::from_ref(&one.record), one))
        .collect();
    let mut taken: BTreeSet<_> = fixed
        .iter()
        .map(|route| (route.host.as_str(), route.path.clone(), false))
        .collect();
    let own = table
        .routes
        .iter()
        .map(|served| (served.route.host.as_str(), served));
    let inherited = if per_host {
        inherited(&table)
    } else {
        Vec::new()
    };
    let claimed = own.chain(inherited).filter_map(|(host, served)| {
        let route = served.route;
        // `/api` with `strip` matches the same paths as `/api/`, and nginx refuses a file that has a location twice.
        let places = locations(route)
            .into_iter()
            .filter(|(path, exact)| taken.insert((host, path.clone(), *exact)));
        let places: Vec<Value> = places
            .map(|(path, exact)| json!({"path": path, "exact": exact}))
            .collect();
        if places.is_empty() {
            return None;
        }
        let mut fields = fields(
            host,
            &route.path,
            served.service,
            &route.upstream(),
            &places,
        );
        fields["claimed"] = true.into();
        if served.instances.is_empty() {
            fields["held"] = true.into();
            // A lock's text is not validated, and a template may look up instances by this name.
            fields["service"] = route.upstream().into();
        }
        fields["tls"] = json!(route.options.tls);
        if route.options.https {
            fields["scheme"] = "https".into();
        }
        fields["request_headers"] = json!(route.options.request_headers);
        fields["response_headers"] = json!(route.options.response_headers);
        fields["priority"] = route.options.priority.into();
        fields["strip"] = route.strip.into();
        fields["timeout"] = route.timeout_seconds.into();
        fields["body_max"] = route.body_bytes_max.into();
        let own = served.instances.iter();
        let own = own.filter_map(|record| by_record.get(&std::ptr::from_ref(*record)));
        let mut template_route = TemplateRoute {
            fields,
            instances: own.map(|one| (*one).clone()).collect(),
        };
        if let Some(auth) = &route.options.auth {
            support.protect(&mut template_route, route, auth, reader);
        }
        Some(template_route)
    });
    let mut all: Vec<TemplateRoute> = fixed_routes.chain(claimed).collect();
    add_path_rules(&mut all);
    all
}

/// Gives the first route of each host whose requests are divided by path the rules that keep that division safe.
fn add_path_rules(all: &mut [TemplateRoute]) {
    let mut hosts: BTreeMap<&str, (usize, Vec<Place<'_>>)> = BTreeMap::new();
    for (at, TemplateRoute { fields, .. }) in all.iter().enumerate() {
        let host = fields["host"].as_str().unwrap_or_default();
        let places = fields["places"].as_array().into_iter().flatten();
        let (_, known) = hosts.entry(host).or_insert((at, Vec::new()));
        known.extend(places.map(|place| Place {
            path: place["path"].as_str().unwrap_or_default(),
            exact: place["exact"] == true,
            // A lock does not say whether its route has a password.
            is_protected: !fields["auth"].is_null() || fields["held"] == true,
        }));
    }
    let divided = hosts
        .into_values()
        .filter(|(_, places)| places.iter().any(Place::is_partial));
    let rules: Vec<_> = divided
        .map(|(first, places)| (first, lookalikes(&places)))
        .collect();
    for (first, lookalikes) in rules {
        all[first].fields["by_path"] = true.into();
        all[first].fields["lookalikes"] = json!(lookalikes);
    }
}

fn fields(
    host: &str,
    path: &str,
    service: &str,
    upstream: &str,
    locations: &[Value],
) -> Map<String, Value> {
    let any_host = host == ANY_HOST;
    let value = json!({"host": host, "any_host": any_host, "path": path, "service": service, "upstream": upstream,
        "places": locations, "certificate": null, "strip": false, "timeout": null, "body_max": null, "claimed": false,
        "tls": "auto", "scheme": "http", "request_headers": {}, "response_headers": {}, "auth": null, "priority": 0,
        "held": false, "by_path": false, "lookalikes": []});
    match value {
        Value::Object(fields) => fields,
        // Unreachable: the literal above is an object.
        _ => Map::new(),
    }
}

/// The `(path, exact)` pairs that a proxy must match. A stripped prefix must end at a slash, so `strip` needs both the
/// exact path and everything below it.
fn locations(route: &Route) -> Vec<(String, bool)> {
    match route.strip {
        false => vec![(route.path.clone(), route.exact)],
        true => vec![
            (route.path.clone(), true),
            (format!("{}/", route.path), false),
        ],
    }
}

/// For each host, the wildcard routes that receive the requests which the host's own routes do not match.
fn inherited<'a>(table: &'a Table<'a>) -> Vec<(&'a str, &'a ServedRoute<'a>)> {
    let is_pattern = |served: &&ServedRoute<'_>| {
        served.route.host == ANY_HOST || served.route.host.starts_with('*')
    };
    let patterns: Vec<_> = table.routes.iter().filter(is_pattern).collect();
    let mut found = Vec::new();
    for own in table.routes.chunk_by(|a, b| a.route.host == b.route.host) {
        let host = own[0].route.host.as_str();
        let mut before: Vec<&Route> = own.iter().map(|served| served.route).collect();
        for wildcard in patterns
            .iter()
            .filter(|wildcard| wildcard.route.host != host && covers(&wildcard.route.host, host))
        {
            if !before
                .iter()
                .any(|route| !route.exact && route.matches(host, &wildcard.route.path))
            {
                before.push(wildcard.route);
                found.push((host, *wildcard));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_with_the_name_goes_first() {
        let one = |names: &[&str], file: &str| Certificate {
            names: names.iter().map(|name| (*name).to_owned()).collect(),
            file: file.to_owned(),
        };
        let all = [
            one(&["*.a.test", "a.test"], "wide"),
            one(&["shop.a.test"], "narrow"),
        ];
        for (host, file) in [
            ("shop.a.test", Some("narrow")),
            ("other.a.test", Some("wide")),
            ("a.test", Some("wide")),
            ("*.a.test", Some("wide")),
            ("x.y.a.test", None),
            ("b.test", None),
            ("_", None),
        ] {
            assert_eq!(certificate_for(host, &all), file, "{host}");
        }
    }
}
