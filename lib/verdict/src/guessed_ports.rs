//! The services whose port muster has chosen among several, and that a template, DNS or a link uses.
//! The choice may be right, so each is a note.

use std::collections::{BTreeMap, BTreeSet};

use catalog::agent::line;
use catalog::grant::service::inner_port;
use catalog::record::{Proto, Record};

use crate::{Finding, Verdict, listed};

impl Verdict<'_> {
    /// Containers with the same ports share a finding.
    #[must_use]
    pub fn guessed_ports(&self) -> BTreeSet<Finding> {
        let mut containers: BTreeMap<(&str, &str), Vec<&Record>> = BTreeMap::new();
        for &record in &self.records {
            if let Some(container) = &record.container {
                let key = (record.name.as_str(), container.id.as_str());
                containers.entry(key).or_default().push(record);
            }
        }
        let findings = containers.iter().filter_map(|(&(service, _), records)| {
            let (chosen, others) = guess(records)?;
            let (user, service) = (self.user_of(service)?, line(service));
            let text = format!(
                "{user} uses the service {service}, which stands for its port {chosen}, and not for {others}; select the port with \
                 the label muster.port, or give each port a service with muster.ports.NAME.port and muster.ports.NAME.name"
            );
            Some(Finding {
                service: service.clone(),
                ..Finding::note("services", text).about("port", service)
            })
        });
        findings.collect()
    }

    /// What asks for the service without a port. muster does not see the queries of DNS clients.
    fn user_of(&self, service: &str) -> Option<&'static str> {
        if self.keys.named_by_templates.contains(service) {
            Some("a template")
        } else if self.graph.links_to(service).any(|link| link.port.is_none()) {
            Some("a link")
        } else {
            self.keys.has_dns.then_some("DNS")
        }
    }
}

/// The chosen port and the others, among the records of one container and service. A route selects its port, which is no guess.
fn guess(records: &[&Record]) -> Option<(u16, String)> {
    let chosen = records.iter().find(|record| !record.is_secondary())?;
    let others: BTreeSet<(u16, Proto)> = records
        .iter()
        .filter(|record| record.is_secondary())
        .map(|record| (inner_port(record), record.proto))
        .collect();
    let is_guess = !others.is_empty() && records.iter().all(|record| record.routes.is_empty());
    let others = others.into_iter().map(|(port, proto)| match proto {
        Proto::Tcp => port.to_string(),
        Proto::Udp | Proto::Sctp => format!("{port}/{proto}"),
    });
    is_guess.then(|| (inner_port(chosen), listed(others)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::tests::record;
    use crate::{Keys, judge};

    #[test]
    fn a_guessed_port_is_named_only_if_its_service_is_used() {
        let named =
            "uses the service mq, which stands for its port 4369, and not for 53/udp, 5672;";
        for (reader, has_route, user) in [
            ("", false, None),
            ("template", false, Some("a template")),
            ("template", true, None),
            ("dns", false, Some("DNS")),
            ("mq", false, Some("a link")),
            ("mq:5672", false, None),
        ] {
            let mut keys = Keys::default();
            for node in ["h1", "h2"] {
                for (port, proto) in [(4369, "tcp"), (5672, "tcp"), (53, "udp")] {
                    let (key, mut value) = record("mq", node, "rabbitmq");
                    value["container"]["id"] = node.into();
                    value["container"]["port"] = port.into();
                    value["proto"] = proto.into();
                    value["origin"] = json!({"secondary": port != 4369});
                    if has_route && port == 4369 {
                        value["routes"] = json!([{"host": "mq.test", "path": "/"}]);
                    }
                    keys.add(&format!("{key}-{port}"), value.to_string().as_bytes(), 1);
                }
            }
            assert_eq!(keys.records.len(), 6);
            keys.has_dns = reader == "dns";
            if reader == "template" {
                keys.named_by_templates.insert("mq".to_owned());
            } else if reader.starts_with("mq") {
                let grant = json!({"version": 1, "connect": [reader]}).to_string();
                keys.add("/muster/grants/rights/web", grant.as_bytes(), 1);
            }
            let findings = judge(&keys).guessed_ports();
            assert_eq!(findings.len(), usize::from(user.is_some()), "{reader}");
            for (finding, user) in findings.iter().zip(user) {
                let start = format!("{user} {named}");
                assert!(finding.text.starts_with(&start), "{}", finding.text);
            }
        }
    }
}
