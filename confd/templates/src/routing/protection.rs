//! Pure: A route's protection as a template sees it. A template declares what it enforces, and a route that needs more
//! keeps its place but leads nowhere.

use catalog::route::{self, Access, HASH_KINDS, Protection, internal, lock};
use serde::Serialize;
use syntax::secret::{Evidence, evidence};

use super::servers::Tuning;
use super::{Output, Route, SideFileKind, folder_name, id_of};

const ALLOW: &str = "allow";
const FORWARD_AUTH: &str = "forward-auth";
const ADD_PREFIX: &str = "add-prefix";
/// For a proxy that takes no address lists, but limits private names to the networks that are always private.
const INTERNAL: &str = "internal";

/// The protection that a template declares to implement.
#[derive(Debug, Default)]
pub(crate) struct AuthSupport {
    /// The kinds of hashes that its proxy checks.
    kinds: Vec<String>,
    /// The folder for htpasswd files, next to the destination.
    pub(super) folder: Option<String>,
    /// The protections besides passwords.
    enforces: Vec<String>,
}

/// The field `auth` of a route.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(super) struct Auth {
    /// Empty if the route is closed.
    users: Vec<User>,
    htpasswd: String,
    file: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct User {
    name: String,
    hash: String,
}

impl AuthSupport {
    /// `kinds` and `enforces` are comma-separated lists.
    pub(crate) fn new(
        kinds: Option<&str>,
        folder: Option<&str>,
        enforces: Option<&str>,
    ) -> Result<Self, String> {
        Ok(Self {
            kinds: words(kinds, "hash kind", &HASH_KINDS)?,
            // Go's arguments have no names, so a template must be able to skip this one.
            folder: folder
                .filter(|name| !name.is_empty())
                .map(folder_name)
                .transpose()?
                .map(str::to_owned),
            enforces: words(
                enforces,
                "protection",
                &[ALLOW, FORWARD_AUTH, INTERNAL, ADD_PREFIX],
            )?,
        })
    }

    /// Sets `protected` and `auth`, and closes the route if the template cannot protect it.
    pub(super) fn protect(&self, view: &mut Route, route: &route::Route, output: &mut Output) {
        let (access, has_prefix) = (&route.options.access, !route.options.prefix.is_empty());
        if *access == Access::Open && !has_prefix {
            return;
        }
        view.protected = *access != Access::Open;
        // Routes and upstreams may be in separate files. A route without the protection must not find this upstream.
        view.upstream = format!("auth_{}", route.upstream());
        let needs = access
            .protections()
            .iter()
            .filter_map(|protection| match protection {
                Protection::Allowlist(_) => Some((ALLOW, "IP allowlists")),
                Protection::Login(_) => Some((FORWARD_AUTH, "forward auth")),
                // The template declares kinds of hashes instead.
                Protection::Password(_) => None,
            });
        let missing = needs
            .chain(has_prefix.then_some((ADD_PREFIX, "added prefixes")))
            .find(|(name, _)| !self.enforces.iter().any(|known| known == name));
        let users = match (missing, access.password()) {
            (Some((name, _)), _) => {
                output.note(format!(
                    "route {route} is closed: it has the option {name}, which this proxy's template does not enforce"
                ));
                Vec::new()
            }
            (None, Some(auth)) => self.users(route, auth, output),
            (None, None) if access.is_closed() => Vec::new(),
            (None, None) => return,
        };
        if users.is_empty() {
            if !access.is_closed() {
                let protection = match missing {
                    Some((_, noun)) => noun,
                    None if self.kinds.is_empty() => "basic auth",
                    None => "basic auth with these kinds of hashes",
                };
                let reason = format!("its template does not enforce {protection}");
                output.unenforced.insert(lock::name(route), reason);
            }
            return view.close(route.upstream());
        }
        let lines = users.iter().map(|(name, hash)| format!("{name}:{hash}\n"));
        let htpasswd = String::from_iter(lines);
        let write = |folder| output.add_file(folder, SideFileKind::Passwords, htpasswd.clone());
        let file = self.folder.as_deref().map(write);
        let users = users.into_iter().map(|(name, hash)| User {
            name: name.to_owned(),
            hash: hash.to_owned(),
        });
        view.auth = Some(Auth {
            users: users.collect(),
            htpasswd,
            file,
        });
    }

    /// Whether the proxy limits routes to their address lists.
    pub(crate) fn enforces_allow(&self) -> bool {
        self.enforces.iter().any(|one| one == ALLOW)
    }

    /// Whether the proxy limits private names by a list of its own.
    pub(crate) fn enforces_internal(&self) -> bool {
        self.enforces.iter().any(|one| one == INTERNAL)
    }

    /// Closes the routes of private names if the proxy cannot limit their clients.
    pub(super) fn close_internal(&self, all: &mut [Route], output: &mut Output) {
        let is_open = |route: &Route| route.internal && !route.closed;
        if self.enforces_allow() || self.enforces_internal() || !all.iter().any(is_open) {
            return;
        }
        output.note(format!(
            "private names are closed: {}",
            internal::CLOSED_HINT
        ));
        for route in all.iter_mut().filter(|route| is_open(route)) {
            // A fixed route's upstream is called like its service, by which a template would still find the instances.
            let upstream = if route.claimed {
                route.upstream.clone()
            } else {
                format!("closed_{}", id_of(&format!("{}{}", route.host, route.path)))
            };
            route.close(upstream);
        }
    }

    /// The users whose hashes the proxy can check. Reports the others.
    fn users<'a>(
        &self,
        route: &route::Route,
        auth: &'a route::Auth,
        output: &mut Output,
    ) -> Vec<(&'a str, &'a str)> {
        if self.kinds.is_empty() {
            output.note(format!("route {route} is closed: it needs a password, and the template declares no hash kinds"));
        } else if let Some(reason) = auth.locked_out(&self.kinds) {
            output.note(format!(
                "route {route}: this proxy {reason}; use {}",
                self.kinds.join(" or ")
            ));
        }
        auth.users(&self.kinds)
    }
}

impl Route {
    /// Whether a template gets password hashes, the name of a file with them, or a header with a secret.
    pub fn has_secret(&self) -> bool {
        let of_login = self
            .forward_auth
            .iter()
            .flat_map(|login| &login.request_headers);
        let mut headers = self.request_headers.iter().chain(of_login);
        self.auth
            .as_ref()
            .is_some_and(|auth| !auth.users.is_empty())
            || headers.any(|(name, value)| evidence(name, value) == Some(Evidence::Strong))
    }

    /// Leaves it no way to an instance. A template may look those up by the service, so that becomes `upstream` too.
    pub(super) fn close(&mut self, upstream: String) {
        (self.closed, self.protected) = (true, true);
        self.auth = Some(Auth::default());
        self.instances.clear();
        self.servers.clear();
        self.serving = 0;
        self.avoids_failed = false;
        self.tuning = Tuning::default();
        self.service.clone_from(&upstream);
        self.upstream = upstream;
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
