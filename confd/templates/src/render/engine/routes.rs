//! Pure: Connects both engines with `crate::routing`: reads records, locks and certificates for it, and records its side
//! files and notes in the render.

use catalog::agent::{Omission, Protected};
use catalog::fleet::Role;
use catalog::record::Record;
use catalog::table::{Claim, Table};

use super::frame::Frame;
use crate::render::fleet::Fleet;
use crate::render::kept::Kept;
use crate::render::left_out;
use crate::render::reads::Secret;
use crate::render::tree::Reader;
use crate::routing::{
    self, AuthSupport, Certificate, FixedRoute, Format, Hosts, Https, Output, Registration,
    Registry, Route, Routing, Selection, Setup,
};

/// The arguments of a template's call.
#[derive(Debug, Default)]
pub(super) struct Request<'a> {
    pub(super) root: &'a str,
    pub(super) fixed: Vec<FixedRoute>,
    pub(super) certificates: Vec<Certificate>,
    pub(super) support: AuthSupport,
    pub(super) per_host: bool,
    /// Include all routes that have an owner but no instance. Protected ones are always included.
    pub(super) held: bool,
    pub(super) map_folder: Option<&'a str>,
    pub(super) certificate_folder: Option<&'a str>,
    pub(super) format: Option<Format>,
    /// Only the built-in proxy counts requests and has a guard.
    pub(super) is_built_in: bool,
}

pub(super) struct Found {
    pub(super) routing: Routing,
    registrations: Vec<Registration>,
    pub(super) kept: Kept,
}

impl Found {
    pub(super) fn instances(&self, route: &Route) -> Vec<&Registration> {
        Vec::from_iter(route.instances.iter().map(|at| &self.registrations[*at]))
    }
}

/// Also sets the value of `route_certificates()`.
pub(super) fn find(frame: &mut Frame, request: &Request<'_>) -> Found {
    let (reader, globals) = (&mut frame.reader, &frame.globals);
    let mut output = Output {
        roster: request.is_built_in.then(routing::Roster::new),
        ..Output::default()
    };
    let fleet = reader.fleet();
    let own = fleet
        .as_deref()
        .and_then(Fleet::own)
        .filter(|_| request.is_built_in);
    // A worker is no front end, also with a separate `muster confd --proxy`.
    let is_worker = own.is_some_and(|own| own.role == Role::Worker);
    let mut registrations = reader.routed_services(request.root);
    if is_worker {
        registrations.clear();
    }
    reader.record_routes(request.root);
    let mut table = Table::new(registrations.iter().map(|one| Claim {
        since: one.created,
        record: &one.record,
    }));
    let locks = if is_worker {
        Vec::new()
    } else {
        reader.held_routes(request.root, request.held)
    };
    table.hold(&locks);
    let supply = globals.host.certificates();
    let setup = request.certificate_folder.zip(supply);
    let setup = setup.map(|(folder, supply)| Setup {
        folder,
        format: request.format,
        supply,
    });
    let https = read_https(reader, request, setup, &table, &mut output);
    let places = Vec::from_iter(request.fixed.iter().map(|one| (&*one.host, &*one.path)));
    let removal = reader.leave_out(&mut table, &places);
    table.hold(&removal.held);
    let mut fixed = request.fixed.clone();
    fixed.retain(|one| !removal.has_fixed(&one.host, &one.path));
    output.notes.extend(table.rejected.iter().map(|refused| {
        let (route, instance) = (refused.route, &refused.record.instance);
        format!("route {route} of {instance} is ignored: {}", refused.reason)
    }));

    let hosts = fleet.as_deref().map(|fleet| fleet as &dyn Hosts);
    let registry = Registry::new(&registrations, &table, hosts);
    let guarded = request.is_built_in.then(|| globals.host.place());
    let selection = Selection {
        root: request.root,
        fixed: &fixed,
        per_host: request.per_host,
        map_folder: request.map_folder,
        support: &request.support,
        defaults: &globals.route_defaults,
        spans_hosts: own.is_some(),
        guarded: guarded.as_ref(),
    };
    let mut routing = (reader.kept)
        .with_claimed(|kept| routing::build(&registry, &https, selection, kept, &mut output));

    let private_networks = &globals.route_defaults.private_networks;
    let private_domains = &globals.route_defaults.private_domains;
    if request.support.enforces_allow() {
        reader.record_private_networks(private_networks, private_domains);
    } else if request.support.enforces_internal() && !private_networks.is_empty() {
        reader.record_private_networks(&catalog::route::internal::networks(&[]), private_domains);
    } else if !private_networks.is_empty() {
        reader.record_closed_private_names(private_domains);
    }
    if let Some((served, supply)) = routing.served.take().zip(supply) {
        supply.set_served(served.ids);
        if let Some(time) = served.next_change {
            supply.expect_change(time);
        }
        reader.record_https(served.summary);
    }
    if routing.routes.iter().any(Route::has_secret) {
        reader.record_secret(Secret::strong("a route's password or header"));
    }
    if let Some(roster) = output.roster {
        reader.record_roster(roster);
    }
    for (folder, files) in output.files {
        reader.side_files(&folder).extend(files);
    }
    for closed in output.closed {
        reader.record_closed(closed);
    }
    for (service, cause) in output.omitted {
        let is_part = true;
        reader.record_protected(Protected::Excluded(service), || Omission { is_part, cause });
    }
    // The built-in proxies have findings of their own for that.
    if !request.is_built_in {
        reader.record_unenforced(output.unenforced);
    }
    output.notes.into_iter().for_each(|note| reader.note(note));
    frame.certificates = Some(routing.certificates.clone());
    Found {
        routing,
        registrations,
        kept: reader.kept.clone(),
    }
}

/// `table` must still have the routes that are left out, so that every render of a search suspects the same certificates.
fn read_https<'a>(
    reader: &mut Reader,
    request: &'a Request<'_>,
    setup: Option<Setup<'a>>,
    table: &Table<'_>,
    output: &mut Output,
) -> Https<'a> {
    let mut https = Https::new(&request.certificates, setup);
    if let Some(setup) = setup {
        let stored = reader.served_certificates(setup.format.is_some());
        let stored = stored.as_ref().map(|all| {
            let pairs = all.iter().map(|one| (&*one.key, &*one.value));
            Vec::from_iter(pairs)
        });
        let admits = |name: &str, fingerprint| {
            reader.admits(format!("{}{name}", left_out::CERTIFICATE), fingerprint)
        };
        https.load(stored, table, &request.fixed, admits, output);
    }
    https
}

impl Hosts for Fleet {
    fn may_connect(&self, record: &Record) -> bool {
        !self.is_other(&record.node, 0) || self.is_direct(record, record.address)
    }

    fn is_confined(&self, record: &Record) -> bool {
        Self::is_confined(self, record)
    }
}
