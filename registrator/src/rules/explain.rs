//! [pure] Explains why a container is or is not registered, as text or JSON. For every port: the deciding rule and
//! label, the keys, and their state in the store.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::SocketAddr;

use catalog::agent::Withheld;
use catalog::record::{Record, State, eq_ignoring_time};
use serde::Serialize;
use syntax::secret::hide;

use crate::rules::desired::{Evaluation, Outcome};

const NOT_STORED: &str = "not in the store";

/// The hint for a command that cannot read the store.
pub const STORE_HINT: &str = "check that the store runs at that address (--endpoints or MUSTER_ENDPOINTS), and the login if it needs one";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Explanation {
    pub container: String,
    pub id: String,
    /// Why the whole container is skipped.
    pub skipped: Option<String>,
    /// The status and output of a `HEALTHCHECK` that does not pass.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health_failure: Option<String>,
    /// Whether the running agent keeps a port out because its check fails.
    #[serde(skip)]
    pub has_failing_check: bool,
    pub warnings: Vec<String>,
    /// Unsupported labels of other proxies.
    pub unsupported: Vec<String>,
    /// The last inspection or write error; cleared on success.
    pub last_error: Option<String>,
    /// The registry could not be read, so the other fields say only what the command's own settings would register.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub registry_unread: bool,
    /// One entry per port and endpoint.
    pub ports: Vec<PortExplanation>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PortExplanation {
    /// The port inside the container, `80/tcp`.
    pub port: String,
    /// Name of the service, when it is registered.
    pub service: Option<String>,
    /// Where it is reached, when it is registered.
    pub address: Option<SocketAddr>,
    /// Its state, when it is registered.
    pub state: Option<String>,
    /// Why it is not registered, if so.
    pub skipped: Option<String>,
    /// The origin of the name, address, routes and state.
    pub because: Vec<String>,
    pub warnings: Vec<String>,
    pub keys: Vec<KeyExplanation>,
}

/// A key that should be in the store. The secrets in its values are redacted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct KeyExplanation {
    pub key: String,
    /// The value it should have.
    pub wanted: String,
    /// The value it has; `None` when it is not there.
    pub stored: Option<String>,
    /// Whether the two values are equal apart from the timestamp.
    pub same: bool,
}

/// Whether a command would write the stored value.
#[must_use]
pub fn is_same_value(stored: &[u8], wanted: &[u8]) -> bool {
    eq_ignoring_time(stored, wanted)
        || comparable_record(stored).is_some_and(|stored| Some(stored) == comparable_record(wanted))
}

/// A record without its time, and without what it says of processes and hosts: a command and the agent may have different
/// rights to see those. The marks that readers act on stay.
#[must_use]
pub fn comparable_record(json: &[u8]) -> Option<Record> {
    let mut record = Record::from_json(json).ok()?;
    if let Some(container) = &mut record.container {
        (container.engine, container.process) = (None, None);
    }
    let origin = record.origin.get_or_insert_default();
    (origin.host, origin.bridge, origin.link) = (None, None, None);
    // Only the running agent knows the first. The second changes nothing for a container that does not wait.
    (origin.unpublished, origin.owns_name) = (false, false);
    record.updated_at.clear();
    Some(record)
}

impl Explanation {
    /// Compares a container's evaluation with the values in the store.
    #[must_use]
    pub fn new(
        name: &str,
        id: &str,
        evaluation: &Evaluation,
        stored: &BTreeMap<String, Vec<u8>>,
    ) -> Self {
        let key = |key: &String| {
            let wanted = evaluation.wanted.get(key).cloned().unwrap_or_default();
            let stored = stored.get(key);
            KeyExplanation {
                key: key.clone(),
                same: stored.is_some_and(|stored| is_same_value(stored, wanted.as_bytes())),
                stored: stored.map(|stored| hide("", &String::from_utf8_lossy(stored))),
                wanted: hide("", &wanted),
            }
        };
        let ports = evaluation.verdicts.iter().map(|verdict| {
            let (record, skipped) = match &verdict.outcome {
                Outcome::Registered(record) => (Some(record), None),
                Outcome::Skipped(reason) => (None, Some(reason.to_string())),
            };
            PortExplanation {
                port: verdict.port.to_string(),
                service: record.map(|record| record.name.clone()),
                address: record.map(|record| SocketAddr::new(record.address, record.port)),
                state: record.map(|record| record.state.to_string()),
                skipped,
                because: verdict.reasons.clone(),
                warnings: verdict.warnings.clone(),
                keys: verdict.keys.iter().map(key).collect(),
            }
        });
        Self {
            container: name.to_owned(),
            id: id.to_owned(),
            skipped: evaluation.skipped.as_ref().map(ToString::to_string),
            warnings: evaluation.warnings.clone(),
            unsupported: evaluation.unsupported.clone(),
            health_failure: None,
            has_failing_check: false,
            last_error: None,
            registry_unread: false,
            ports: ports.collect(),
        }
    }

    /// Takes the reasons for skipped ports from the running agent, which alone runs the checks. `healthy` is the container's
    /// evaluation as if they passed.
    pub fn adopt_check_failures(&mut self, healthy: &Evaluation, withheld: &[Withheld]) {
        for (port, verdict) in self.ports.iter_mut().zip(&healthy.verdicts) {
            let (Some(reason), Outcome::Registered(record)) = (&mut port.skipped, &verdict.outcome)
            else {
                continue;
            };
            let address = SocketAddr::new(record.address, record.port);
            if let Some(instance) = withheld
                .iter()
                .find(|instance| instance.address == address && instance.service == record.name)
            {
                reason.clone_from(&instance.reason);
                self.has_failing_check |= instance.state == State::Down;
            }
        }
    }

    #[must_use]
    pub fn to_text(&self) -> String {
        let mut text = format!(
            "container {} ({})\n",
            self.container,
            self.id.get(..12).unwrap_or(&self.id)
        );
        // Writing to a string does not fail.
        let mut line = |indent: usize, words: &str| {
            let _ = writeln!(text, "{:indent$}{}", "", syntax::terminal::printable(words));
        };
        let skipped = if self.registry_unread {
            line(
                2,
                "the registry cannot be read, so it is unknown what is registered, and with which flags the agent runs",
            );
            line(2, &format!("hint: {STORE_HINT}"));
            "this command's flags would skip it"
        } else {
            "not registered"
        };
        if let Some(reason) = &self.skipped {
            line(2, &format!("{skipped}: {reason}"));
        }
        if let Some(failure) = &self.health_failure {
            line(2, &format!("its last HEALTHCHECK ended with {failure}"));
        }
        for warning in &self.warnings {
            line(2, &format!("warning: {warning}"));
        }
        for part in &self.unsupported {
            line(2, &format!("not supported: {part}"));
        }
        if let Some(error) = &self.last_error {
            line(2, &format!("last error: {error}"));
        }
        for port in &self.ports {
            match (&port.service, port.address, &port.state, &port.skipped) {
                (Some(service), Some(address), Some(state), _) => {
                    line(
                        2,
                        &format!("port {}: {service} at {address}, {state}", port.port),
                    );
                }
                (.., Some(reason)) => {
                    line(2, &format!("port {}: {skipped}: {reason}", port.port));
                }
                _ => line(2, &format!("port {}", port.port)),
            }
            for explanation in &port.because {
                line(4, explanation);
            }
            for warning in &port.warnings {
                line(4, &format!("warning: {warning}"));
            }
            for key in &port.keys {
                let state = match (&key.stored, key.same) {
                    (_, true) => "in the store",
                    (Some(_), false) => "has another value in the store",
                    (None, _) if self.registry_unread => "unknown",
                    (None, _) => NOT_STORED,
                };
                line(4, &format!("key {}: {state}", key.key));
                line(6, &key.wanted);
                if let (Some(stored), false) = (&key.stored, key.same) {
                    line(6, &format!("stored: {stored}"));
                }
                if state == NOT_STORED {
                    line(
                        6,
                        "hint: if it stays missing, check that the registrator runs, and read its log",
                    );
                }
            }
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use catalog::layout::{Kind, Layout};

    use super::*;
    use crate::decide::agent::tests::web;
    use crate::rules::container::Port;
    use crate::rules::desired::{Rules, evaluate};

    #[test]
    fn an_unreadable_registry_is_never_reported_as_not_registered() {
        let mut rules = Rules::new("n", vec![Layout::new(Kind::Registrator, "s")]);
        for (internal, expected) in [
            (false, "flags would skip it: it is not published"),
            (true, ":80: unknown\n"),
        ] {
            rules.internal = internal;
            let evaluation = evaluate(&web("a", 0), &rules, State::Up, "now");
            let mut explanation = Explanation::new("a", "a", &evaluation, &BTreeMap::new());
            explanation.registry_unread = true;
            let text = explanation.to_text();
            assert!(text.contains(expected), "{text}");
            assert!(text.contains("MUSTER_ENDPOINTS"), "{text}");
            assert!(!text.contains("not registered"), "{text}");
            assert!(!text.contains("not in the store"), "{text}");
        }
    }

    #[test]
    fn the_last_error_is_shown_before_the_check_counts_as_failing() {
        let mut container = web("a", 0);
        let mut rules = Rules::new("n", vec![Layout::new(Kind::Native, "s")]);
        rules.internal = true;
        let healthy = evaluate(&container, &rules, State::Up, "now");
        (container.labels).insert("muster.check.http".into(), "/".into());
        let evaluation = evaluate(&container, &rules, State::Up, "now");
        for (state, is_failing) in [(State::Starting, false), (State::Down, true)] {
            let withheld = Withheld {
                state,
                reason: "GET /: 404".to_owned(),
                ..evaluation.withheld[0].clone()
            };
            let mut explanation = Explanation::new("a", "a", &evaluation, &BTreeMap::new());
            explanation.adopt_check_failures(&healthy, &[withheld]);
            assert!(explanation.to_text().contains("GET /: 404"), "{state}");
            assert_eq!(explanation.has_failing_check, is_failing);
        }
    }

    #[test]
    fn explain_gives_a_reason_for_every_port() {
        let mut container = web("a", 0);
        container.exposed.insert(Port::parse("443").unwrap());
        container
            .labels
            .insert("SERVICE_443_IGNORE".into(), "1".into());
        container
            .labels
            .insert("SERVICE_80_NAME".into(), "front".into());
        let mut rules = Rules::new("n", vec![Layout::new(Kind::Registrator, "s")]);
        rules.internal = true;
        let evaluation = evaluate(&container, &rules, State::Up, "now");
        let stored = BTreeMap::from([("/s/front/n:a:80".to_owned(), b"10.0.0.9:80".to_vec())]);
        let explanation = Explanation::new("a", "a", &evaluation, &stored);
        assert_eq!(
            explanation.to_text(),
            "container a (a)\n\
             \x20 port 80/tcp: front at 10.0.0.97:80, up\n\
             \x20   name from SERVICE_80_NAME\n\
             \x20   address: its own address on network bridge\n\
             \x20   key /s/front/n:a:80: has another value in the store\n\
             \x20     10.0.0.97:80\n\
             \x20     stored: 10.0.0.9:80\n\
             \x20 port 443/tcp: not registered: SERVICE_443_IGNORE is set\n"
        );
        container.run = crate::rules::container::Run::Paused;
        let evaluation = evaluate(&container, &rules, State::Up, "now");
        let explanation = Explanation::new("a", "a", &evaluation, &stored);
        assert_eq!(
            explanation.to_text(),
            "container a (a)\n  not registered: it is paused\n"
        );
    }
}
