//! The steps of a trace at one front end: its configuration, the instances that it reaches, and its response.

use std::net::SocketAddr;
use std::time::Duration;

use catalog::agent::{FrontEnd, MissingForAuth};
use catalog::record::Record;
use catalog::route::{Options, Route, internal, lock};
use catalog::table::ServedRoute;

use super::{HUNG_PROXY, HUNG_PROXY_HINT, Trace, relays};

impl Trace {
    /// The steps before the request.
    pub fn front_end(&mut self, front_end: &FrontEnd, served: &ServedRoute<'_>) -> Option<()> {
        self.configuration(front_end, served.route)?;
        self.reach(front_end, served)?;
        self.enforces(front_end, served.route)
    }

    /// The proxies that are meant to serve a route: those that enforce its protection, or else all. Notes the others.
    pub fn proxies_for<'a>(&mut self, proxies: &'a [FrontEnd], route: &Route) -> Vec<&'a FrontEnd> {
        if proxies.iter().all(|proxy| refusal(proxy, route).is_some()) {
            return proxies.iter().collect();
        }
        let mut enforcing = Vec::new();
        for proxy in proxies {
            match refusal(proxy, route) {
                Some(text) => self.note("proxy", text),
                None => enforcing.push(proxy),
            }
        }
        enforcing
    }

    /// Adds the steps that a clone of this trace has taken after its first `shared` ones.
    pub fn join(&mut self, branch: &Self, shared: usize) {
        for step in &branch.steps[shared..] {
            self.line(step.verdict, &step.name, &step.text);
        }
        self.has_failed |= branch.has_failed;
    }

    /// Whether a front end can enforce the protection of a route.
    fn enforces(&mut self, front_end: &FrontEnd, route: &Route) -> Option<()> {
        self.internal_name(front_end, route)?;
        let asks = route.options.access.login().is_some() && route.options.redirect.is_none();
        // A custom template says itself what it enforces.
        let program = front_end.proxy.program.as_deref().unwrap_or_default();
        if asks && program.starts_with("haproxy") {
            let text = format!(
                "{} is haproxy, which cannot do forward auth and closes the route",
                front_end.name
            );
            return self.fail("login", text, "use nginx: --proxy nginx");
        }
        self.external_auth(front_end, route)
    }

    /// Whether a proxy has what it needs to ask a forward auth service outside the registry.
    fn external_auth(&mut self, front_end: &FrontEnd, route: &Route) -> Option<()> {
        let auth = route.options.access.login();
        let Some(auth) = auth.filter(|_| self.has_external_auth) else {
            return Some(());
        };
        let (cause, remedy) = match front_end.proxy.missing_for_auth {
            Some(MissingForAuth::NameServer) => {
                ("no name server to resolve", "add one to /etc/resolv.conf")
            }
            Some(MissingForAuth::CaBundle) if auth.https => (
                "no CA bundle to verify",
                "install the package ca-certificates",
            ),
            _ => return Some(()),
        };
        let text = format!("{} has found {cause} {}", front_end.name, auth.host);
        let hint = format!("{remedy} on that host, then restart muster there");
        self.fail("login", text, hint)
    }

    /// Reports which clients a front end admits to a private name.
    fn internal_name(&mut self, front_end: &FrontEnd, route: &Route) -> Option<()> {
        let (name, networks) = (&front_end.name, &front_end.proxy.private_networks);
        let is_private = route.is_internal(&front_end.proxy.private_domains);
        let has_list = is_private && !networks.is_empty();
        // The default list admits the hosts that run `explain`, so it is not the cause of a 403.
        self.is_limited = has_list && !networks.iter().any(|one| one == "127.0.0.0/8");
        if has_list {
            let text = format!(
                "{name} serves this private name only to {}; muster.route.allow or --private-networks admits others",
                networks.join(", ")
            );
            self.pass("allow", text);
        } else if is_private && front_end.proxy.closes_private_names {
            let text = format!(
                "{name} closes this private name, because its template admits every client"
            );
            return self.fail("allow", text, internal::CLOSED_HINT);
        } else if is_private {
            let text = format!("{name} serves this private name to every client that sends it");
            self.note("allow", text);
        }
        Some(())
    }

    /// Compares the status of a request without credentials with the one that the options demand.
    pub fn response(&mut self, status: u16, text: &str, options: &Options) -> Option<()> {
        self.status = Some(status);
        let asks_login = options.access.login().is_some();
        match status {
            403 if !options.access.allowlist().is_empty() || self.is_limited => {
                self.note(
                    "response",
                    format!("{text}; this host is probably not on the IP allowlist"),
                );
            }
            301 | 302 if options.redirect.is_some() => self.pass("response", text),
            _ if options.redirect.is_some() => {
                let hint = "the template of this proxy must apply the field `redirect`";
                return self.fail("response", format!("{text}, instead of the redirect"), hint);
            }
            429 if options.rate_limit.is_some() => self.note(
                "response",
                format!("{text}; this host has reached the rate limit"),
            ),
            500.. => {
                let hint = match status {
                    _ if asks_login => {
                        "the forward auth service or the service failed, or the proxy cannot reach it; see their logs"
                    }
                    500 => "the service returned this error; see its log",
                    _ if self.has_failed_hop() => relays::HINT_ABOVE,
                    _ => {
                        "the service must listen on the registered port, not only on loopback, and the proxy must reach its address"
                    }
                };
                return self.fail("response", text, hint);
            }
            _ if options.access.password().is_some() && status != 401 => {
                let hint = "use a hash that this proxy checks, such as `htpasswd -nB USER`; the log of its confd names the users";
                return self.fail(
                    "response",
                    format!("{text}, instead of a request for the password"),
                    hint,
                );
            }
            200..=299 if asks_login => self.note(
                "response",
                format!("{text}; the forward auth service lets it pass without a login"),
            ),
            _ => self.pass("response", text),
        }
        Some(())
    }

    /// Reports a front end that gave no response in time. That counts as a gateway timeout.
    pub fn timed_out(&mut self, limit: Duration) {
        self.status = Some(504);
        let hint = match self.has_failed_hop() {
            true => relays::HINT_ABOVE,
            false => {
                "the service may hang, or wait for a service that it calls; see its log. If the request never arrived there, check the firewall of the proxy's host"
            }
        };
        self.fail::<()>("response", format!("timed out after {limit:?}"), hint);
    }

    /// Reports a proxy whose workers handle no connection at all.
    pub fn hung_proxy(&mut self, front_end: &FrontEnd) {
        let text = format!("{} {HUNG_PROXY}", front_end.name);
        self.fail::<()>("response", text, HUNG_PROXY_HINT);
    }

    /// Whether a front end runs on a current configuration that contains the route.
    pub fn configuration(&mut self, front_end: &FrontEnd, route: &Route) -> Option<()> {
        let FrontEnd { name, dest, .. } = front_end;
        if let Some(reason) = front_end.proxy.left_out.get(&lock::name(route)) {
            let hint = "the proxy rejects this route and serves the others; correct its labels or the template";
            return self.fail(
                "proxy",
                format!("{name} leaves out {route}: {reason}"),
                hint,
            );
        }
        if let Some(text) = refusal(front_end, route) {
            let hint = "serve it with `--proxy nginx` or the template nginx, or remove the route from its labels. \
                        A template that serves a wider route must refuse this path, as the current nginx-routes.tera does";
            return self.fail("proxy", text, hint);
        }
        if let Some(failure) = &front_end.failure {
            let hint =
                "the proxy runs on its last good file; the log of that confd has the whole message";
            return self.fail(&failure.step, format!("{name}: {}", failure.message), hint);
        }
        self.pass(
            "proxy",
            format!("{name} has rendered, checked and reloaded {dest}"),
        );
        self.additions(front_end, route)
    }

    /// Reports the instances that a front end leaves out because their addresses are local to its own host.
    fn reach(&mut self, front_end: &FrontEnd, served: &ServedRoute<'_>) -> Option<()> {
        let reason = |one: &&Record| {
            let contains = |network: &&String| {
                let network = network.parse::<ipnet::IpNet>();
                network.is_ok_and(|network| network.contains(&one.address.to_canonical()))
            };
            let networks = front_end.proxy.unreachable.get(&one.node)?;
            let name = (one.name.clone(), one.instance.clone());
            (!front_end.proxy.reached.contains(&name)).then_some(())?;
            Some(format!(
                "{} leaves out {} on {}: {} is a local network, whose addresses mean other containers on other hosts",
                front_end.name,
                SocketAddr::new(one.address, one.port),
                one.node,
                networks.iter().find(contains)?
            ))
        };
        let reasons: Vec<String> = served.instances.iter().filter_map(reason).collect();
        let is_used = |one: &&Record| one.takes_traffic() && reason(one).is_none();
        let needs_none = served.route.options.redirect.is_some();
        if !reasons.is_empty() && !needs_none && !served.instances.iter().any(is_used) {
            let hint = "publish the port with -p and register it with --ip ADDRESS on that host, or use a network that spans the hosts; in a fleet, give a sidecar's registrator --node HOST and its own --node-id";
            return self.fail("reach", reasons.join("; "), hint);
        }
        for reason in reasons {
            self.warn("reach", reason);
        }
        Some(())
    }
}

fn refusal(proxy: &FrontEnd, route: &Route) -> Option<String> {
    let reason = proxy.proxy.unenforced.get(&lock::name(route))?;
    Some(format!("{} refuses {route}: {reason}", proxy.name))
}
