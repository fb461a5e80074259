//! Why an address answers or does not: the steps from a label to the response, up to the first that fails. `routes.rs` takes those
//! that need no connection, and `muster explain` adds the others.

pub mod additions;
mod calls;
mod front_ends;
pub mod instances;
pub mod relays;
pub mod sites;
mod traffic;

use std::fmt::{Display, Write as _};
use std::net::SocketAddr;

use serde::Serialize;

use crate::protections::{closure, rejection};
use crate::{ContainerName, Finding, Health, Keys, Verdict, word};
use catalog::overrides::Target;
use catalog::record::{Record, State};
use catalog::route::{HASH_KINDS, Route, RouteError, lock};
use catalog::table::{ServedRoute, Table};
use catalog::text::plural;

/// The ways in which a held route passes on.
const RELEASE: &str = "create the new container on the same engine, wait for --route-hold, or run";

/// Follows the name or the address of a proxy.
pub const HUNG_PROXY: &str = "accepts connections, but its workers handle none, so no site answers";
pub const HUNG_PROXY_HINT: &str = "look for stopped or blocked workers with `ps -o pid,stat,cmd -C nginx,haproxy`; to get new ones, stop muster, run its command with --proxy-stop, and start it again";

/// Parses the host and path of an address, typed or copied from a browser.
pub fn request(text: &str) -> Result<Route, RouteError> {
    match Route::parse(&format!(
        "http://{}",
        text.split_once("://").map_or(text, |(_, rest)| rest).trim()
    )) {
        Err(RouteError::Url(plain)) if text.ends_with('/') => Route::parse(&format!("{plain}/")),
        Err(RouteError::Url(plain)) => Route::parse(&plain),
        other => other,
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Mark {
    Ok,
    Note,
    /// A note on something that is not as it should be.
    #[serde(rename = "note")]
    Warning,
    Failed,
    /// What to do about the step before.
    Hint,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Step {
    pub verdict: Mark,
    pub name: String,
    pub text: String,
}

/// The steps so far. A method returns `None` if its step failed.
#[derive(Clone, Debug, Default)]
pub struct Trace {
    /// The steps as lines for a terminal.
    pub text: String,
    pub steps: Vec<Step>,
    pub has_failed: bool,
    /// The containers that the first failed step names.
    pub(crate) containers: Vec<ContainerName>,
    /// Whether a failing call explains the failure, and stands first.
    pub(crate) has_cause: bool,
    /// The status of the last response.
    pub status: Option<u16>,
    /// Whether the last front end limits the route to networks that leave out loopback.
    is_limited: bool,
    /// Whether the proxy itself must resolve the name of the route's forward auth service.
    has_external_auth: bool,
}

impl Trace {
    /// An empty trace for further steps of the same route.
    #[must_use]
    pub fn without_steps(&self) -> Self {
        Self {
            has_external_auth: self.has_external_auth,
            ..Self::default()
        }
    }

    fn line(&mut self, verdict: Mark, step: &str, text: impl Display) {
        // Names come from records, which must not control the terminal.
        let text = text.to_string().replace(char::is_control, "?");
        let word = match verdict {
            Mark::Ok => "ok",
            Mark::Note | Mark::Warning => "note",
            Mark::Failed => "FAILED",
            Mark::Hint => "hint",
        };
        // Writing to a string does not fail.
        let _ = writeln!(self.text, "  {word:<6} {step:<11} {text}");
        let name = step.to_owned();
        self.steps.push(Step {
            verdict,
            name,
            text,
        });
    }

    pub fn pass(&mut self, step: &str, text: impl Display) {
        self.line(Mark::Ok, step, text);
    }

    pub fn note(&mut self, step: &str, text: impl Display) {
        self.line(Mark::Note, step, text);
    }

    pub(crate) fn warn(&mut self, step: &str, text: impl Display) {
        self.line(Mark::Warning, step, text);
    }

    /// The text and the hint of the first failure, or else of the first warning.
    #[must_use]
    pub fn worst(&self) -> Option<(&str, &str)> {
        let first = |mark| self.steps.iter().position(|step| step.verdict == mark);
        let at = first(Mark::Failed).or_else(|| first(Mark::Warning))?;
        let hint = self
            .steps
            .get(at + 1)
            .filter(|step| step.verdict == Mark::Hint);
        Some((&self.steps[at].text, hint.map_or("", |step| &step.text)))
    }

    pub fn fail<T>(&mut self, step: &str, text: impl Display, hint: impl Display) -> Option<T> {
        self.line(Mark::Failed, step, text);
        self.line(Mark::Hint, "", hint);
        self.has_failed = true;
        None
    }

    /// Reports a container that claims the address and has no record. While others serve the address, it is only a note.
    pub fn absent(&mut self, text: impl Display, hint: impl Display, is_served: bool) {
        match is_served {
            true => self.warn("container", text),
            false => self.fail("container", text, hint).unwrap_or(()),
        }
    }

    /// Reports a finding on containers. While others serve the address, it is only a note.
    pub fn report(&mut self, step: &str, finding: &Finding, is_served: bool) {
        if is_served {
            return self.warn(step, &finding.text);
        }
        if !self.has_failed {
            self.containers.clone_from(&finding.containers);
        }
        self.fail::<()>(step, &finding.text, &finding.hint);
    }

    /// Finds the route that matches a request, restricted to `service` if given.
    pub fn route<'a>(
        &mut self,
        table: &'a Table<'a>,
        requested: &Route,
        service: Option<&str>,
        verdict: &Verdict<'_>,
    ) -> Option<&'a ServedRoute<'a>> {
        let locks = verdict.keys.lock_prefix();
        let is_match = |route: &Route| route.matches(&requested.host, &requested.path);
        let served = table.routes.iter().find(|served| is_match(served.route));
        let served = served.filter(|served| service.is_none_or(|name| name == served.service));
        let mut refused = table
            .rejected
            .iter()
            .filter(|refused| is_match(refused.route));
        let Some(served) = served else {
            let Some(refused) =
                refused.find(|one| service.is_none_or(|name| name == one.record.name))
            else {
                let hint = format!(
                    "a running container needs the label muster.route={requested}, and its host a registrator; `muster routes` lists all routes"
                );
                return self.fail("record", "no record claims this address", hint);
            };
            self.pass(
                "record",
                format!("service {} claims {}", refused.record.name, refused.route),
            );
            let hint = format!(
                "choose another route; or remove the owner's containers, then {RELEASE} `muster ctl del '{locks}{}'`",
                lock::name(refused.route)
            );
            return self.fail("owner", &refused.reason, hint);
        };
        if served.instances.is_empty() {
            let hint = format!(
                "start one; or, to give the route to another service, remove the owner's containers, then {RELEASE} `muster ctl del '{locks}{}'`",
                lock::name(served.route)
            );
            let text = format!(
                "service {} holds {} and has no instance, so clients get 503",
                served.service, served.route
            );
            return self.fail("instances", text, hint);
        }
        self.pass(
            "record",
            match served.instances.len() {
                1 => format!("1 instance claims {}", served.route),
                count => format!("{count} instances claim {}", served.route),
            },
        );
        self.pass("owner", format!("service {}", served.service));
        for claim in refused {
            let (service, reason) = (&claim.record.name, rejection(claim));
            self.warn(
                "owner",
                format!("the claim of service {service} does not count: {reason}"),
            );
        }
        self.options(
            served,
            table.routes.iter().filter(|other| is_match(other.route)),
        )?;
        let describe = |one: &&Record| {
            let weight = if one.weight == 0 {
                " with weight 0"
            } else {
                ""
            };
            format!(
                "{} on {} is {}{weight}",
                SocketAddr::new(one.address, one.port),
                one.node,
                verdict.health(one).0
            )
        };
        let instances = served
            .instances
            .iter()
            .map(describe)
            .collect::<Vec<_>>()
            .join(", ");
        if !served.instances.iter().any(|one| one.takes_traffic()) {
            return self.fail(
                "instances",
                instances,
                idle_hint(served.instances.first()?, verdict.keys),
            );
        }
        let is_up = |record: &&Record| verdict.health(record).0 == Health::Up;
        if served.instances.iter().any(is_up) {
            self.pass("instances", instances);
        } else {
            // The step of its container or its host has the failure.
            self.note("instances", instances);
        }
        Some(served)
    }

    /// Reports the access rules of a route, and the `matching` routes that lose despite their priority.
    fn options<'a>(
        &mut self,
        served: &ServedRoute<'_>,
        matching: impl Iterator<Item = &'a ServedRoute<'a>>,
    ) -> Option<()> {
        let options = &served.route.options;
        for other in matching.filter(|other| other.route.options.priority > options.priority) {
            let text = format!(
                "{} of service {} has a higher one, but a priority takes no requests from another container or a protected route",
                other.route, other.service
            );
            self.note("priority", text);
        }
        if let Some(finding) = closure(served.route, &served.instances) {
            self.report("auth", &finding, false);
            return None;
        }
        let allowlist = options.access.allowlist();
        if !allowlist.is_empty() {
            self.pass(
                "allow",
                format!("only clients from {}", allowlist.join(", ")),
            );
        }
        if let Some(redirect) = &options.redirect {
            self.pass(
                "redirect",
                format!("to {redirect}; the service gets no request"),
            );
            return Some(());
        }
        if let Some(limit) = options.rate_limit {
            let text = format!(
                "{} in {} s for each client, {} at once",
                plural(limit.requests, "request"),
                limit.period_seconds,
                limit.burst
            );
            self.pass("rate limit", text);
        }
        if let Some(auth) = options.access.password() {
            self.pass(
                "auth",
                format!(
                    "{} with a password",
                    plural(auth.users(&HASH_KINDS).len(), "user")
                ),
            );
        }
        Some(())
    }

    /// Finds the login service of a route among all `records`.
    pub fn login(
        &mut self,
        served: &ServedRoute<'_>,
        table: &Table<'_>,
        records: &[&Record],
    ) -> Option<()> {
        let options = &served.route.options;
        let (Some(login), None, Some(asker)) = (
            options.access.login(),
            &options.redirect,
            served.instances.first(),
        ) else {
            return Some(());
        };
        let (host, port) = (&login.host, login.port);
        let Some(found) = table.login_instances(login, asker, records) else {
            if host.contains(['.', ':']) || host == "localhost" {
                self.has_external_auth = login.literal().is_none();
                self.note("login", format!("{host}:{port} is not in the registry, so the proxy connects to that address"));
                return Some(());
            }
            let mut own_logins = asker.origin.iter().flat_map(|origin| &origin.own_logins);
            let (text, labels) = if own_logins.any(|name| name == host) {
                (
                    format!(
                        "the service {host} of the route's own Compose project has no registered port {port}"
                    ),
                    format!("label muster.port={port}"),
                )
            } else {
                (
                    format!("no container or service {host} has a registered port {port}"),
                    format!("labels muster.port={port} and muster.name={host}"),
                )
            };
            let hint = format!("start it; if it runs, add the {labels} to its container");
            return self.fail("login", text, hint);
        };
        if found.records.is_empty() {
            let hint = format!("give the right one the label muster.name={host}");
            return self.fail(
                "login",
                format!("{host}:{port} has no instance, or names several services"),
                hint,
            );
        }
        let up = found.records.iter().filter(|one| one.takes_traffic());
        match up.count() {
            0 => {
                let hint =
                    "run `muster explain CONTAINER` on its host to see why it takes no traffic";
                self.fail("login", format!("no instance of {host}:{port} is up"), hint)?;
            }
            count => self.pass(
                "login",
                format!(
                    "{} of {host}:{port}, asked about each request",
                    plural(count, "instance")
                ),
            ),
        }
        Some(())
    }
}

/// What to do about a registered instance that takes no requests.
fn idle_hint(record: &Record, keys: &Keys) -> String {
    let (node, service) = (&record.node, &record.name);
    let name = record
        .container
        .as_ref()
        .map_or(&record.id, |one| &one.name);
    let is_cause = |target: Target| {
        keys.overrides.get(&target).is_some_and(|stored| {
            stored.state == Some(record.state)
                || (record.state == State::Up && stored.weight == Some(0))
        })
    };
    let undrain = if is_cause(Target::Node(node.clone())) {
        format!("`muster undrain node/{}`", word(node))
    } else if is_cause(Target::Service(service.clone())) {
        format!("`muster undrain service/{}`", word(service))
    } else {
        format!("`muster undrain {}` on {node}", word(name))
    };
    let logs = format!("see `docker logs {name}` on {node}");
    match (record.state, &record.health) {
        (State::Draining, _) => format!("it is stopping, or was drained: {undrain} returns it"),
        (State::Maintenance, _) => {
            format!(
                "an operator or a label took it out of traffic; {undrain} ends an operator's override"
            )
        }
        (State::Starting, _) => format!("its check has not passed yet; {logs}"),
        (State::Down, Some(health)) => format!("its {} check fails; {logs}", health.source),
        (State::Down, None) => format!("its check fails, or it is paused; {logs}"),
        (State::Up, _) => {
            format!("raise its label muster.weight; {undrain} ends a weight that an operator set")
        }
    }
}

#[cfg(test)]
mod tests {
    use catalog::agent::{Failure, FrontEnd};

    use super::*;

    #[test]
    fn typed_addresses_are_parsed() {
        for (text, expected) in [
            ("Shop.test.", "shop.test"),
            ("shop.test:8080/api/", "shop.test/api/"),
            ("https://shop.test:8443/api?x=1#y", "shop.test/api"),
            ("/health", "*/health"),
        ] {
            assert_eq!(request(text).unwrap().to_string(), expected);
        }
        assert!(request("a b").is_err());
    }

    #[test]
    fn a_front_end_fails_at_its_own_step() {
        let failure = Failure {
            step: "check".into(),
            message: "exit 1\x1b".into(),
            since: None,
            instances_current: false,
        };
        let front_end = FrontEnd {
            name: "n1/proxy".into(),
            failure: Some(failure),
            ..FrontEnd::default()
        };
        let mut trace = Trace::default();
        assert_eq!(
            trace.configuration(&front_end, &request("a.test").unwrap()),
            None
        );
        assert!(
            trace.has_failed
                && trace
                    .text
                    .starts_with("  FAILED check       n1/proxy: exit 1?\n"),
            "{trace:?}"
        );
    }
}
