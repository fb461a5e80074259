//! Why an address answers or does not: the steps from a label to the response, up to the first that fails. `verb/address.rs` collects
//! the facts.

use std::fmt::{Display, Write as _};
use std::net::SocketAddr;

use catalog::agent::FrontEnd;
use catalog::record::{Record, State};
use catalog::route::{HASH_KINDS, Route, RouteError, ServedRoute, Table, lock};

/// Parses the host and path of an address, typed or copied from a browser.
pub(crate) fn request(text: &str) -> Result<Route, RouteError> {
    match Route::parse(&format!(
        "http://{}",
        text.split_once("://").map_or(text, |(_, rest)| rest).trim()
    )) {
        Err(RouteError::Url(plain)) if text.ends_with('/') => Route::parse(&format!("{plain}/")),
        Err(RouteError::Url(plain)) => Route::parse(&plain),
        other => other,
    }
}

/// The steps so far. A method returns `None` if its step failed.
#[derive(Debug, Default)]
pub(crate) struct Trace {
    pub(crate) text: String,
    pub(crate) has_failed: bool,
}

impl Trace {
    fn line(&mut self, verdict: &str, step: &str, text: impl Display) {
        // Names come from records, which must not control the terminal.
        let text = text.to_string().replace(char::is_control, "?");
        // Writing to a string does not fail.
        let _ = writeln!(self.text, "  {verdict:<6} {step:<11} {text}");
    }

    pub(crate) fn pass(&mut self, step: &str, text: impl Display) {
        self.line("ok", step, text);
    }

    pub(crate) fn note(&mut self, step: &str, text: impl Display) {
        self.line("note", step, text);
    }

    pub(crate) fn fail<T>(
        &mut self,
        step: &str,
        text: impl Display,
        hint: impl Display,
    ) -> Option<T> {
        self.line("FAILED", step, text);
        self.line("hint", "", hint);
        self.has_failed = true;
        None
    }

    /// Finds the route that matches a request, restricted to `service` if given. `locks` is the key prefix of the route
    /// locks.
    pub(crate) fn route<'a>(
        &mut self,
        table: &'a Table<'a>,
        requested: &Route,
        service: Option<&str>,
        locks: &str,
    ) -> Option<&'a ServedRoute<'a>> {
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
                "choose another route; or stop the owner, then wait for --route-hold or run `muster ctl del '{locks}{}'`",
                lock::name(refused.route)
            );
            return self.fail("owner", &refused.reason, hint);
        };
        if served.instances.is_empty() {
            let hint = format!(
                "start one; or wait for --route-hold, or run `muster ctl del '{locks}{}'` to release the route",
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
            format!(
                "{} instance(s) claim {}",
                served.instances.len(),
                served.route
            ),
        );
        self.pass("owner", format!("service {}", served.service));
        for one in refused {
            self.note(
                "owner",
                format!(
                    "the claim of service {} does not count: {}",
                    one.record.name, one.reason
                ),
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
                one.state
            )
        };
        let instances = served
            .instances
            .iter()
            .map(describe)
            .collect::<Vec<_>>()
            .join(", ");
        if !served
            .instances
            .iter()
            .any(|one| one.state == State::Up && one.weight > 0)
        {
            return self.fail(
                "instances",
                instances,
                "run `muster explain CONTAINER` on its host to see why it takes no traffic",
            );
        }
        self.pass("instances", instances);
        Some(served)
    }

    /// Reports the authentication of a route, and the `matching` routes that lose despite their priority.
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
        if let Some(reason) = served.route.closed_reason() {
            let hint = "correct or remove that label; `muster registrator lint CONTAINER` on its host lists all";
            return self.fail("auth", format!("the route is closed: {reason}"), hint);
        }
        if let Some(auth) = &options.auth {
            self.pass(
                "auth",
                format!("{} user(s) with a password", auth.users(&HASH_KINDS).len()),
            );
        }
        Some(())
    }

    /// Whether a front end runs on a current configuration.
    pub(crate) fn configuration(&mut self, front_end: &FrontEnd) -> Option<()> {
        let FrontEnd { name, dest, .. } = front_end;
        if let Some(failure) = &front_end.failure {
            let hint =
                "the proxy runs on its last good file; the log of that confd has the whole message";
            return self.fail(&failure.step, format!("{name}: {}", failure.message), hint);
        }
        self.pass(
            "front end",
            format!("{name} has rendered, checked and reloaded {dest}"),
        );
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use catalog::agent::Failure;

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
        };
        let front_end = FrontEnd {
            name: "n1/proxy".into(),
            failure: Some(failure),
            ..FrontEnd::default()
        };
        let mut trace = Trace::default();
        assert_eq!(trace.configuration(&front_end), None);
        assert!(
            trace.has_failed
                && trace
                    .text
                    .starts_with("  FAILED check       n1/proxy: exit 1?\n"),
            "{trace:?}"
        );
    }
}
