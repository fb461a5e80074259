//! The callers that a private name refuses because they pass on a public client's address.
//! A tunnel on the same host looks alike and must stay refused, so only a container that the proxy itself serves gets a warning.

use std::net::IpAddr;

use catalog::agent::line;
use catalog::record::Record;
use catalog::traffic::{RouteSummary, Summary};

use crate::{Finding, Kind, Severity, Verdict};

const HINT: &str = "if public clients may use this route through that caller, let the caller drop these headers and Forwarded. In \
    nginx, add this line beside its proxy_pass: proxy_set_header X-Forwarded-For \"\"; proxy_set_header X-Real-IP \"\";";

impl Verdict<'_> {
    #[must_use]
    pub fn refused_callers(&self, traffic: &Summary) -> Vec<Finding> {
        let routes = traffic.routes.iter();
        let routes = routes.filter(|route| !route.forwarders.is_empty() && self.is_private(route));
        let findings = routes.flat_map(|route| {
            let senders = route.forwarders.iter();
            senders.map(move |(host, sender)| self.refused_caller(route, host, *sender))
        });
        findings.collect()
    }

    fn is_private(&self, traffic: &RouteSummary) -> bool {
        let mut routes = self.table.routes.iter().map(|served| served.route);
        let route = routes.find(|route| route.to_string() == traffic.route);
        let route = route.filter(|route| route.closed_reason().is_none());
        route.is_some_and(|route| {
            let mut proxies = self.front_ends.iter();
            proxies.any(|proxy| route.is_internal(&proxy.proxy.private_domains))
        })
    }

    /// `host` is empty if the view has only its own proxy's requests.
    fn refused_caller(&self, route: &RouteSummary, host: &str, sender: IpAddr) -> Finding {
        let is_own = |record: &&Record| {
            let mut addresses = record.addresses.iter();
            (self.fleet.hosts.is_empty() || host.is_empty() || record.node == host)
                && addresses.any(|known| known.address == sender.to_canonical())
        };
        let records = self.records.iter().copied().filter(is_own);
        let record = records.max_by_key(|record| !record.routes.is_empty());
        let caller = match record.and_then(|record| record.container.as_ref()) {
            Some(container) => format!("the container {} ({sender})", line(&container.name)),
            None => sender.to_string(),
        };
        let place = if host.is_empty() {
            String::new()
        } else {
            format!(" on {}", line(host))
        };
        let is_served =
            record.is_some_and(|record| record.container.is_some() && !record.routes.is_empty());
        Finding {
            service: route.service.clone(),
            text: format!(
                "the private name {} answers 403 to {caller}{place}, which passes on a public client's address in X-Forwarded-For or X-Real-IP",
                route.route
            ),
            hint: HINT.to_owned(),
            severity: if is_served {
                Severity::Warning
            } else {
                Severity::Note
            },
            ..Finding::of(Kind::Traffic, &route.route)
        }
    }
}
