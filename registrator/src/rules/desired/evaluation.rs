//! [pure] The result of evaluating a container.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use catalog::agent::Withheld;
use catalog::reason::Reason;
use catalog::record::{Record, State};
use catalog::route::{Route, lock};

use super::SkipReason;
use crate::rules::check::Check;
use crate::rules::container::Port;
use crate::rules::routes::ownership::Claimant;
use crate::rules::routes::policy::References;

/// Everything decided about one container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Evaluation {
    /// Keys and values that should be in the store.
    pub wanted: BTreeMap<String, String>,
    /// One verdict per port, in order.
    pub verdicts: Vec<Verdict>,
    /// Why the whole container is skipped.
    pub skipped: Option<SkipReason>,
    pub warnings: Vec<String>,
    /// Unsupported labels of other proxies.
    pub unsupported: Vec<String>,
    /// The health checks to run.
    pub checks: Vec<Check>,
    /// Whether a port's check is a script, which the agent may not run.
    pub has_refused_script: bool,
    pub references: References,
    /// The instances that a check keeps out of the registry.
    pub withheld: Vec<Withheld>,
    /// The protected routes of the withheld instances. Their locks keep a wider route from getting their requests.
    pub reserved: Vec<Claimant>,
    /// Why it lacks a route that it asks for.
    pub unrouted: Option<Reason>,
    /// See [`catalog::agent::Unrouted::routes`].
    pub missing_routes: Vec<Route>,
    /// The names that copies of its single services may have, each after the name without a port.
    pub single_names: Vec<(String, String)>,
}

impl Evaluation {
    /// The records of its registered ports.
    pub(crate) fn records(&self) -> impl Iterator<Item = &Record> {
        let verdicts = self.verdicts.iter();
        verdicts.filter_map(|verdict| match &verdict.outcome {
            Outcome::Registered(record) => Some(&**record),
            Outcome::Skipped(_) => None,
        })
    }

    /// Skips the whole container because of its health, and keeps what it would register as withheld.
    #[must_use]
    pub fn withhold(mut self, state: State, reason: SkipReason) -> Self {
        for verdict in std::mem::take(&mut self.verdicts) {
            if let Outcome::Registered(record) = &verdict.outcome {
                self.withhold_instance(record, state, &reason);
            }
        }
        Self {
            skipped: Some(reason),
            withheld: self.withheld,
            reserved: self.reserved,
            unrouted: self.unrouted,
            missing_routes: self.missing_routes,
            single_names: self.single_names,
            ..Self::default()
        }
    }

    pub(super) fn withhold_instance(&mut self, record: &Record, state: State, reason: &SkipReason) {
        let withheld = Withheld::new(record, state, &reason.to_string());
        self.withheld.push(withheld);
        let protected = record
            .routes
            .iter()
            .filter(|one| one.options.access.is_protected());
        self.reserved.extend(protected.map(|route| Claimant {
            lock: lock::name(route),
            owner: catalog::merged::claimant(record),
            strip: route.strip,
            is_protected: true,
            is_withheld: true,
        }));
    }

    /// Whether a port is only left out because nothing listens on it yet.
    #[must_use]
    pub fn waits_for_listener(&self) -> bool {
        let waits = Outcome::Skipped(SkipReason::NotListening);
        self.verdicts.iter().any(|verdict| verdict.outcome == waits)
    }
}

/// The decision about one port, with its reasons.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// The port inside the container.
    pub port: Port,
    pub outcome: Outcome,
    pub warnings: Vec<String>,
    /// The keys written for this port.
    pub keys: Vec<String>,
    /// Lines for `explain`: the origin of the name, address, routes and state.
    pub reasons: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Registered(Arc<Record>),
    Skipped(SkipReason),
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.outcome {
            Outcome::Registered(record) => {
                let at = std::net::SocketAddr::new(record.address, record.port);
                write!(f, "port {}: {} at {at}", self.port, record.name)
            }
            Outcome::Skipped(reason) => write!(f, "port {}: skipped, {reason}", self.port),
        }
    }
}
