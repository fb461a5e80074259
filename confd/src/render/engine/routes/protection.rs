//! Pure: A route's protection as a template sees it. A template declares what it enforces, and a route that needs more
//! keeps its place but leads nowhere.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use catalog::record::{Record, State};
use catalog::route::{Auth, ForwardAuth, HASH_KINDS, Route, ServedRoute, Table};
use serde_json::{Value, json};

use super::{TemplateRoute, add_side_file, folder_name};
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

/// The field `forward_auth`: the option, and where its login service is reached.
pub(super) fn login_fields<'a>(
    login: &ForwardAuth,
    served: &ServedRoute<'a>,
    (records, table): (&[&'a Record], &Table<'a>),
    reader: &mut Reader,
) -> Value {
    let literal = match login.host.as_str() {
        "localhost" => Some(IpAddr::from(Ipv4Addr::LOCALHOST)),
        host => host.parse().ok(),
    };
    let registered = served
        .instances
        .first()
        .filter(|_| literal.is_none())
        .and_then(|asker| login.instances(asker, records, table));
    let is_external = literal.is_none() && registered.is_none() && login.host.contains('.');
    let https = registered.as_ref().map_or(login.https, |found| found.https);
    let found = registered.iter().flat_map(|found| &found.records);
    let up = found.filter(|record| record.state == State::Up);
    let mut servers: Vec<SocketAddr> = up
        .map(|record| (record.address, record.port).into())
        .collect();
    servers.extend(literal.map(|address| SocketAddr::new(address, login.port)));
    servers.sort();
    servers.dedup();
    if servers.is_empty() && !is_external {
        reader.note(format!(
            "route {} answers 503: its login service {}:{} has no instance",
            served.route, login.host, login.port
        ));
    }
    let authority = match (literal, login.port) {
        (Some(IpAddr::V6(address)), port) => format!("[{address}]:{port}"),
        (_, port) if port == if login.https { 443 } else { 80 } => login.host.clone(),
        (_, port) => format!("{}:{port}", login.host),
    };
    json!({"https": login.https, "host": login.host, "port": login.port, "uri": login.uri, "headers": login.headers,
        "request_headers": login.request_headers, "authority": authority, "servers": servers, "scheme": if https { "https" } else { "http" },
        "external": is_external})
}
