//! Pure: A route's protection as a template sees it. A template declares what it enforces, and a route that needs more
//! keeps its place but leads nowhere.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use catalog::record::{Record, State};
use catalog::route::{Auth, ForwardAuth, HASH_KINDS, Route, ServedRoute, Table};
use serde_json::{Value, json};

use super::defaults::{RouteDefaults, unenforced_note};
use super::hop::{Group, Hop};
use super::{TemplateRoute, add_side_file, folder_name};
use crate::render::fleet::Fleet;
use crate::render::reads::SideFileKind;
use crate::render::tree::Reader;

const ALLOW: &str = "allow";
const FORWARD_AUTH: &str = "forward-auth";

/// The protection that a template declares to implement.
#[derive(Debug)]
pub(in super::super) struct AuthSupport {
    /// The kinds of hashes that its proxy checks.
    kinds: Vec<String>,
    /// The folder for htpasswd files, next to the destination.
    pub(super) folder: Option<String>,
    /// The protections besides passwords.
    enforces: Vec<String>,
}

impl AuthSupport {
    /// `kinds` and `enforces` are comma-separated lists.
    pub(in super::super) fn new(
        kinds: Option<&str>,
        folder: Option<&str>,
        enforces: Option<&str>,
    ) -> Result<Self, String> {
        Ok(Self {
            kinds: words(kinds, "hash kind", &HASH_KINDS)?,
            folder: folder.map(folder_name).transpose()?.map(str::to_owned),
            enforces: words(enforces, "protection", &[ALLOW, FORWARD_AUTH])?,
        })
    }

    /// Sets `protected` and `auth`, and closes the route if the template cannot protect it.
    pub(super) fn protect(
        &self,
        template_route: &mut TemplateRoute,
        route: &Route,
        reader: &mut Reader,
    ) {
        let options = &route.options;
        if !options.is_protected() {
            return;
        }
        template_route.fields["protected"] = true.into();
        // Routes and upstreams may be in separate files. A route without the protection must not find this upstream.
        template_route.fields["upstream"] = format!("auth_{}", route.upstream()).into();
        let needs = [
            (ALLOW, !options.allow.is_empty()),
            (FORWARD_AUTH, options.forward_auth.is_some()),
        ];
        let missing = needs
            .into_iter()
            .find(|(name, is_needed)| *is_needed && !self.enforces.iter().any(|one| one == name));
        let users = match (missing, &options.auth) {
            (Some((name, _)), _) => {
                reader.note(format!(
                    "route {route} is closed: it has the option {name}, which this proxy's template does not enforce"
                ));
                Vec::new()
            }
            (None, Some(auth)) => self.users(route, auth, reader),
            (None, None) => return,
        };
        let htpasswd: String = users
            .iter()
            .map(|(name, hash)| format!("{name}:{hash}\n"))
            .collect();
        let mut file = None;
        if users.is_empty() {
            template_route.instances.clear();
            template_route.relays.clear();
            // A template may look up the instances by this name.
            template_route.fields["service"] = route.upstream().into();
            template_route.fields["upstream"] = route.upstream().into();
        } else if let Some(folder) = &self.folder {
            file = Some(add_side_file(
                reader,
                folder,
                SideFileKind::Passwords,
                htpasswd.clone(),
            ));
        }
        let users = users
            .iter()
            .map(|(name, hash)| json!({"name": name, "hash": hash}));
        template_route.fields["auth"] =
            json!({"users": users.collect::<Value>(), "htpasswd": htpasswd, "file": file});
    }

    /// Records the clients to which the proxy limits internal names, or notes that it cannot.
    pub(super) fn report_internal(
        &self,
        all: &[TemplateRoute],
        defaults: &RouteDefaults,
        reader: &mut Reader,
    ) {
        if self.enforces.iter().any(|one| one == ALLOW) {
            reader.record_private_networks(&defaults.private_networks);
        } else if all.iter().any(|route| route.fields["internal"] == true) {
            reader.note(unenforced_note());
        }
    }

    /// The users whose hashes the proxy can check. Reports the others.
    fn users<'a>(
        &self,
        route: &Route,
        auth: &'a Auth,
        reader: &mut Reader,
    ) -> Vec<(&'a str, &'a str)> {
        if self.kinds.is_empty() {
            reader.note(format!("route {route} is closed: it needs a password, and the template declares no hash kinds"));
        } else if let Some(reason) = auth.locked_out(&self.kinds) {
            reader.note(format!(
                "route {route}: this proxy {reason}; use {}",
                self.kinds.join(" or ")
            ));
        }
        auth.users(&self.kinds)
    }
}

/// Splits a comma-separated list whose words must be `known`.
fn words(list: Option<&str>, noun: &str, known: &[&str]) -> Result<Vec<String>, String> {
    let words = list
        .unwrap_or_default()
        .split_terminator(',')
        .map(str::trim);
    let checked = words.map(|word| match known.contains(&word) {
        true => Ok(word.to_owned()),
        false => Err(format!(
            "unknown {noun} {word:?}; expected {}",
            known.join(", ")
        )),
    });
    checked.collect()
}

/// Where the login service of a route is reached.
pub(super) struct Login {
    option: ForwardAuth,
    /// The host and port as the option names them.
    pub(super) address: String,
    pub(super) https: bool,
    /// Its instances, with equal weights and priorities. For an IP address, each instance of the route stands for that
    /// address as its own host sees it.
    pub(super) records: Vec<Record>,
    /// The option's IP address, if this host may connect to it.
    direct: Option<SocketAddr>,
    is_literal: bool,
    /// Whether the proxy resolves the name itself.
    is_external: bool,
}

impl Login {
    /// `None` for a route without the option.
    pub(super) fn find<'a>(
        served: &ServedRoute<'a>,
        records: &[&'a Record],
        table: &Table<'a>,
        fleet: Option<&Fleet>,
    ) -> Option<Self> {
        let option = served.route.options.forward_auth.clone()?;
        let literal = match option.host.as_str() {
            "localhost" => Some(IpAddr::from(Ipv4Addr::LOCALHOST)),
            host => host.parse().ok(),
        };
        let askers = &served.instances;
        let asker = askers.first().filter(|_| literal.is_none());
        let registered = asker.and_then(|asker| option.instances(asker, records, table));
        let equal = |record: &Record| Record {
            weight: 1,
            priority: 0,
            ..record.clone()
        };
        let records: Vec<Record> = match (literal, &registered) {
            (Some(address), _) => Vec::from_iter(askers.iter().map(|asker| Record {
                address,
                port: option.port,
                state: State::Up,
                container: None,
                origin: None,
                ..equal(asker)
            })),
            (None, Some(found)) => found.records.iter().map(|one| equal(one)).collect(),
            (None, None) => Vec::new(),
        };
        let fleet = fleet.filter(|_| !askers.is_empty());
        let is_direct = |fleet: &Fleet| {
            let mut all = records.iter();
            all.any(|one| !fleet.is_other(&one.node, 0) || fleet.is_direct(one, one.address))
        };
        // A worker must not make a front end connect to a host of its choice.
        let is_trusted = fleet.is_none_or(|fleet| !askers.iter().all(|one| fleet.is_confined(one)));
        let direct = literal.filter(|_| fleet.is_none_or(is_direct));
        Some(Self {
            address: format!("{}:{}", option.host, option.port),
            https: registered.as_ref().map_or(option.https, |one| one.https),
            direct: direct.map(|address| SocketAddr::new(address, option.port)),
            is_literal: literal.is_some(),
            is_external: literal.is_none()
                && registered.is_none()
                && option.host.contains('.')
                && is_trusted,
            records,
            option,
        })
    }

    /// The field `forward_auth`.
    pub(super) fn fields(
        &self,
        served: &ServedRoute<'_>,
        hop: Option<&mut Hop<'_>>,
        reader: &mut Reader,
    ) -> Value {
        let is_direct = |one: &&Record| {
            let is_carried = hop.as_ref().is_some_and(|hop| hop.carries(one));
            one.state == State::Up && !self.is_literal && !is_carried
        };
        let direct = self.records.iter().filter(is_direct);
        let direct = direct.map(|one| SocketAddr::new(one.address, one.port));
        let direct = BTreeSet::from_iter(direct.chain(self.direct));
        let mut servers = Vec::from_iter(direct.iter().map(|one| json!(one)));
        if let Some(hop) = hop.filter(|_| self.direct.is_none()) {
            let relays = hop.relays(&Group::of_login(served, self));
            servers.extend(relays.iter().map(|one| one["hostport"].clone()));
        }
        if servers.is_empty() && !self.is_external {
            reader.note(format!(
                "route {} answers 503: its login service {} has no instance",
                served.route, self.address
            ));
        }
        let login = &self.option;
        let authority = match (login.host.parse(), login.port) {
            (Ok(IpAddr::V6(address)), port) => format!("[{address}]:{port}"),
            (_, port) if port == if login.https { 443 } else { 80 } => login.host.clone(),
            _ => self.address.clone(),
        };
        json!({"https": login.https, "host": login.host, "port": login.port, "uri": login.uri, "headers": login.headers,
            "request_headers": login.request_headers, "authority": authority, "servers": servers,
            "scheme": if self.https { "https" } else { "http" }, "external": self.is_external})
    }
}
