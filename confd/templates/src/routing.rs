//! Pure: Turns records, locks and certificates into the routes that templates print, and the files that they refer to.
//! It knows neither keys nor template engines: `render/engine/routes.rs` reads its input and records its output.
//!
//! ```text
//!   Registry, Https ─► build ─► Routing: a Route for each host and path, with its Servers ─► Proxy: hosts, upstreams, listeners
//! ```

mod claimed;
mod defaults;
mod fixed;
mod hosts;
mod https;
mod listeners;
mod listing;
mod login;
mod output;
mod processes;
mod protection;
mod proxy;
mod registration;
mod registry;
mod roster;
mod route;
mod rules;
mod servers;

use std::collections::BTreeSet;

use catalog::reach;

pub(crate) use self::claimed::Claimed;
pub use self::defaults::RouteDefaults;
pub use self::hosts::Certificate;
pub use self::https::{Expiry, HttpsRead};
pub use self::https::{Https, Setup};
pub(crate) use self::https::{PortCertificates, Served};
pub use self::listeners::Addresses;
pub use self::listing::Format;
pub use self::output::{Output, SideFileKind};
pub(crate) use self::output::{folder_name, id_of};
pub(crate) use self::protection::AuthSupport;
pub use self::proxy::Proxy;
pub use self::registration::Registration;
pub(crate) use self::registry::{Hosts, Registry};
pub use self::roster::{ListedRoute, ListedServer, Roster};
pub(crate) use self::route::FixedRoute;
use self::route::Place;
pub use self::route::Route;

/// What a template asks for.
#[derive(Debug, Clone, Copy)]
pub struct Selection<'a> {
    /// The folder of the records in the resource's view.
    pub root: &'a str,
    pub fixed: &'a [FixedRoute],
    /// Repeat wildcard routes for each host that they cover, for proxies that select one host first and never fall back
    /// to another.
    pub per_host: bool,
    /// The folder for a map of the claimed routes, next to the destination.
    pub(crate) map_folder: Option<&'a str>,
    pub(crate) support: &'a AuthSupport,
    pub defaults: &'a RouteDefaults,
    /// Whether the proxy serves all hosts of a fleet, which give out the same addresses.
    pub(crate) spans_hosts: bool,
    /// This host, if the routes should name the processes of their servers.
    pub guarded: Option<&'a reach::Place>,
}

#[derive(Debug)]
pub struct Routing {
    /// In matching order.
    pub routes: Vec<Route>,
    pub certificates: PortCertificates,
    /// See [`RouteDefaults::balancer_networks`]; empty if no route limits its clients.
    balancer_networks: Vec<String>,
    /// Present if the proxy has an HTTPS port and gets its certificates from confd.
    pub served: Option<Served>,
}

/// Adds the side files and the notes to `output`.
pub fn build(
    registry: &Registry<'_>,
    https: &Https<'_>,
    selection: Selection<'_>,
    kept: Option<&mut Claimed>,
    output: &mut Output,
) -> Routing {
    let folders = [selection.support.folder.as_deref(), selection.map_folder];
    for folder in folders.into_iter().flatten() {
        // The folder is cleaned even when no route needs it any more.
        output.folder(folder);
    }
    let (mut routes, last) = fixed::routes(registry, selection, output);
    let claims = claims(registry, selection);
    routes.extend(claimed::routes(claims, registry, selection, kept, output));
    routes.extend(last);
    selection.support.close_internal(&mut routes, output);
    let (certificates, served) = https.apply(&mut routes, selection.per_host, output);
    for route in &mut routes {
        route.set_plain(certificates.is_on());
    }
    hosts::add_path_rules(&mut routes);
    if let Some(folder) = selection.map_folder {
        hosts::add_map(&mut routes, folder, output);
    }
    let has_lists = routes.iter().any(|route| !route.allow.is_empty());
    let balancers = has_lists.then(|| selection.defaults.balancer_networks.clone());
    Routing {
        balancer_networks: balancers.unwrap_or_default(),
        routes,
        certificates,
        served,
    }
}

/// The claimed routes, each with the host that it is listed for and the places that no earlier route has.
fn claims<'a>(registry: &Registry<'a>, selection: Selection<'a>) -> Vec<claimed::Claim<'a>> {
    let fixed = selection.fixed.iter();
    let mut taken = BTreeSet::from_iter(fixed.map(|one| (&*one.host, Place::below(&one.path))));
    let own = registry.table.routes.iter();
    let own = own.map(|served| (served.route.host.as_str(), served));
    let inherited = match selection.per_host {
        true => hosts::inherited(registry.table),
        false => Vec::new(),
    };
    let all = own.chain(inherited).filter_map(|(host, served)| {
        // `/api` with `strip` matches the same paths as `/api/`, and nginx refuses a file that has a location twice.
        let mut places = Place::all_of(served.route);
        places.retain(|place| taken.insert((host, place.clone())));
        (!places.is_empty()).then_some((host, served, places))
    });
    all.collect()
}
