//! Pure: Builds the route list for both engines from the template's fixed routes and the routes that records claim.
//! Each rejected claim becomes a note of the render.

mod defaults;
mod hop;
mod hosts;
mod https;
mod listing;
mod protection;

use std::collections::{BTreeMap, BTreeSet};

use catalog::record::Record;
use catalog::route::{ANY_HOST, Claim, Route, Table};
use serde_json::{Map, Value, json};

pub use self::defaults::RouteDefaults;
use self::hop::{Group, Hop};
pub(super) use self::hosts::Certificate;
use self::https::Https;
pub(super) use self::https::Setup;
pub(super) use self::listing::Format;
pub(super) use self::protection::AuthSupport;
use self::protection::Login;
use crate::render::hash::ContentHash;
use crate::render::reads::SideFileKind;
use crate::render::tree::{Reader, Registration};

/// 80 bits: no label can be made to give another route's id.
const ID_CHARS: usize = 20;

/// A route for a template.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct TemplateRoute {
    /// All fields except `instances`.
    pub(super) fields: Map<String, Value>,
    /// The instances that serve the route, in any state.
    pub(super) instances: Vec<Registration>,
    /// The pools of other hosts that stand for further instances; see [`Hop::relays`].
    pub(super) relays: Vec<Value>,
}

impl TemplateRoute {
    fn text(&self, field: &str) -> &str {
        self.fields[field].as_str().unwrap_or_default()
    }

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

/// The routes that a template wants besides the claimed ones.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Selection<'a> {
    pub(super) fixed: &'a [FixedRoute],
    /// Repeat wildcard routes for each host that they cover, for proxies that select one host first and never fall back
    /// to another.
    pub(super) per_host: bool,
    /// Include the routes that have an owner but no instance.
    pub(super) held: bool,
    pub(super) certificates: &'a [Certificate],
    /// The folder for a map of the claimed routes, next to the destination.
    pub(super) map_folder: Option<&'a str>,
    pub(super) https: Option<Setup<'a>>,
    /// The folder of the Unix sockets, for a proxy that takes part in a fleet's hop.
    pub(super) hop_sockets: Option<&'a str>,
}

/// Returns all routes in matching order, and the values of `route_certificates()` and `route_hop()`.
pub(super) fn routes(
    reader: &mut Reader,
    root: &str,
    selection: Selection<'_>,
    support: &AuthSupport,
    defaults: &RouteDefaults,
) -> (Vec<TemplateRoute>, Value, Option<Value>) {
    let Selection {
        fixed,
        per_host,
        held,
        map_folder,
        ..
    } = selection;
    let sockets = selection.hop_sockets;
    let folders = [
        support.folder.as_deref(),
        map_folder,
        sockets.map(|_| hop::FOLDER),
    ];
    for folder in folders.into_iter().flatten() {
        // The folder is cleaned even when no route needs it any more.
        reader.side_files(folder);
    }
    let fleet = reader.fleet();
    let mut hop = sockets.and_then(|sockets| Hop::new(reader, sockets));
    let found = reader.registrations(root, None, hop.is_some());
    reader.record_routes(root);
    let is_direct = |one: &&Registration| !hop.as_ref().is_some_and(|hop| hop.carries(&one.record));
    let direct: Vec<&Registration> = found.iter().filter(is_direct).collect();
    let claims = found.iter().map(|one| Claim {
        since: one.created,
        record: &one.record,
    });
    let is_worker = hop.as_ref().is_some_and(Hop::is_worker);
    let locks = if held && !is_worker {
        reader.held_routes(root)
    } else {
        Vec::new()
    };
    let mut table = Table::new(claims);
    table.hold(&locks);
    let https = Https::read(reader, selection, &table);
    let fixed_places = Vec::from_iter(fixed.iter().map(|one| (&*one.host, &*one.path)));
    let removal = reader.leave_out(&mut table, &fixed_places);
    table.hold(&removal.held);
    let mut fixed = fixed.to_vec();
    fixed.retain(|one| !removal.has_fixed(&one.host, &one.path));
    for refused in &table.rejected {
        reader.note(format!(
            "route {} of {} is ignored: {}",
            refused.route, refused.record.instance, refused.reason
        ));
    }
    let folder = |service: &str| format!("{}/{service}/", root.trim_end_matches('/'));
    let upstreams = defaults.upstreams(&fixed);
    let fixed_routes = fixed.iter().zip(upstreams).map(|(route, upstream)| {
        let folder = folder(&route.service);
        let instances = direct.iter().filter(|one| one.key.starts_with(&folder));
        let location = json!({"path": route.path, "exact": false});
        let mut fields = fields(
            &route.host,
            &route.path,
            &route.service,
            &upstream,
            &[location],
        );
        defaults.apply(&mut fields, &route.host);
        TemplateRoute {
            fields,
            instances: instances.map(|one| (*one).clone()).collect(),
            relays: Vec::new(),
        }
    });
    let by_record: BTreeMap<*const Record, &Registration> = direct
        .iter()
        .map(|one| (std::ptr::from_ref(&one.record), *one))
        .collect();
    let records: Vec<&Record> = found.iter().map(|one| &one.record).collect();
    let mut taken: BTreeSet<_> = fixed
        .iter()
        .map(|route| (route.host.as_str(), route.path.clone(), false))
        .collect();
    let own = table
        .routes
        .iter()
        .map(|served| (served.route.host.as_str(), served));
    let inherited = if per_host {
        hosts::inherited(&table)
    } else {
        Vec::new()
    };
    let claimed = own.chain(inherited).filter(|_| !is_worker);
    let claimed = claimed.filter_map(|(host, served)| {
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
        add_options(&mut fields, route);
        defaults.apply(&mut fields, &route.host);
        fields["log_name"] = log_name(host, &route.path, served.service).into();
        if let Some(login) = Login::find(served, &records, &table, fleet.as_deref()) {
            fields["forward_auth"] = login.fields(served, hop.as_mut(), reader);
        }
        let relays = hop.as_mut().map(|hop| hop.relays(&Group::of_route(served)));
        let own = served.instances.iter();
        let own = own.filter_map(|record| by_record.get(&std::ptr::from_ref(*record)));
        let mut template_route = TemplateRoute {
            fields,
            instances: own.map(|one| (*one).clone()).collect(),
            relays: relays.unwrap_or_default(),
        };
        support.protect(&mut template_route, route, reader);
        Some(template_route)
    });
    let mut all: Vec<TemplateRoute> = fixed_routes.chain(claimed).collect();
    support.report_internal(&all, defaults, reader);
    let certificates = https.apply(reader, &mut all, per_host);
    hosts::add_path_rules(&mut all);
    let map = map_folder.map(|folder| (folder, hosts::map_text(&all)));
    if let Some((folder, text)) = map.filter(|(_, text)| !text.is_empty()) {
        let file = add_side_file(reader, folder, SideFileKind::RouteMap, text);
        hosts::add_map(&mut all, &file);
    }
    let hop = hop.and_then(|hop| hop.finish(reader, &table, &records));
    (all, certificates, hop)
}

fn add_options(fields: &mut Map<String, Value>, route: &Route) {
    let options = &route.options;
    fields["tls"] = json!(options.tls);
    if options.https {
        fields["scheme"] = "https".into();
    }
    fields["http2"] = options.http2.into();
    fields["request_headers"] = json!(options.request_headers);
    fields["response_headers"] = json!(options.response_headers);
    fields["priority"] = options.priority.into();
    fields["strip"] = route.strip.into();
    fields["timeout"] = route.timeout_seconds.into();
    fields["body_max"] = route.body_bytes_max.into();
    fields["allow"] = json!(options.allow);
    fields["rate_limit"] = json!(options.rate_limit);
    fields["compress"] = options.compress.into();
    // Unlike in a record, every field is present.
    if let Some(redirect) = &options.redirect {
        fields["redirect"] =
            json!({"to": redirect.to, "keep": redirect.keep, "permanent": redirect.permanent});
    }
    if let Some(sticky) = &options.sticky {
        fields["sticky"] = json!({"cookie": sticky.cookie, "secure": sticky.secure, "http_only": sticky.http_only,
            "same_site": sticky.same_site});
    }
}

/// Checks the name of a folder for side files.
pub(super) fn folder_name(name: &str) -> Result<&str, String> {
    let is_odd = |char: char| !char.is_ascii_alphanumeric() && char != '-';
    match name.is_empty() || name.contains(is_odd) {
        true => Err(format!(
            "the folder name {name:?} must consist of letters, digits and dashes"
        )),
        false => Ok(name),
    }
}

/// Has a file written next to the destination, and returns its relative path.
fn add_side_file(reader: &mut Reader, folder: &str, kind: SideFileKind, text: String) -> String {
    let name = kind.name(&text);
    let path = format!("{folder}/{name}");
    reader.side_files(folder).insert(name, text);
    path
}

/// Route and service as two words that need no escaping in a proxy's configuration or log.
fn log_name(host: &str, path: &str, service: &str) -> String {
    let word = |text: &str| {
        let is_odd = |char: char| !char.is_ascii_alphanumeric() && !"/-._~@+=:*".contains(char);
        // A name in a record may be of any length, and proxies limit a line.
        let text: String = text.chars().take(1024).collect();
        text.replace(is_odd, "_")
    };
    format!("{} {}", word(&format!("{host}{path}")), word(service))
}

fn id_of(text: &str) -> String {
    let mut id = ContentHash::of(text.as_bytes()).to_string();
    id.truncate(ID_CHARS);
    id
}

fn fields(
    host: &str,
    path: &str,
    service: &str,
    upstream: &str,
    locations: &[Value],
) -> Map<String, Value> {
    let any_host = host == ANY_HOST;
    let id = id_of(upstream);
    let value = json!({"host": host, "any_host": any_host, "path": path, "service": service, "upstream": upstream,
        "places": locations, "certificate": null, "strip": false, "timeout": null, "body_max": null, "claimed": false,
        "tls": "auto", "scheme": "http", "request_headers": {}, "response_headers": {}, "auth": null, "priority": 0,
        "held": false, "by_path": false, "lookalikes": [], "id": id, "log_name": log_name(host, path, service),
        "protected": false, "allow": [], "forward_auth": null, "redirect": null, "rate_limit": null, "compress": false,
        "sticky": null, "http2": false, "map": null, "certificates": [], "own_certificate": false, "certified": [],
        "thumbprint": null, "internal": false});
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
