//! [pure] How a service and its callers behaved before an update. The update compares the new version with this baseline. A
//! restore point stores the baseline, so a new field needs a default.

use std::collections::{BTreeMap, BTreeSet};

use catalog::route::Route;
use catalog::traffic::Tally;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::clients::Responses;
use super::observation::{ContainerState, Observation, sum};
use crate::errors::{InstanceKey, Routed};
use crate::probe::{Response, Target};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Baseline {
    /// The routes of the old containers.
    pub(crate) routes: Vec<Route>,
    /// Their services that the user's own proxies read.
    #[serde(default)]
    pub(crate) proxied: BTreeSet<String>,
    /// Each such service with each file that had an old container.
    #[serde(default)]
    pub(crate) listed: BTreeSet<(String, String)>,
    /// The registered ports on which the old containers listened.
    pub(crate) open_ports: BTreeSet<u16>,
    /// All fixed ports on which the old containers listened, registered or not.
    #[serde(default)]
    pub(crate) listening: BTreeSet<u16>,
    /// The number of requests to the old containers since the proxies started.
    pub(crate) requests: u64,
    /// The requests to the old containers within the last minute, or while the baseline was measured.
    pub(crate) recent: Tally,
    /// The requests within the same period to each routed instance that may call the service.
    pub(crate) callers: BTreeMap<InstanceKey, Tally>,
    /// The lock names of the routes that a proxy rejected.
    pub(crate) rejected: BTreeSet<String>,
    pub(crate) answers: Answers,
    /// Like `answers`, but only a status below 400 passes.
    #[serde(default)]
    pub(crate) successes: Answers,
    /// The responses that the old containers' clients got in the last minute. Empty if the old containers served no request in
    /// the last seconds, because the only visitor may have left.
    #[serde(default)]
    pub(crate) clients: Responses,
    /// The callers' request counts when the update began.
    #[serde(skip)]
    pub(crate) caller_totals: Routed,
}

/// Whether the test requests passed, by service and by [`Target::name`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Answers(BTreeMap<String, BTreeMap<String, bool>>);

impl Baseline {
    /// `routed` is [`Observation::routed`], perhaps after a longer measurement.
    pub(crate) fn new(observation: &Observation, routed: Routed, answers: Answers) -> Self {
        let old = &observation.old;
        let instances = routed.instances.into_iter();
        let mut callers = BTreeMap::from_iter(instances.map(|(name, one)| (name, one.recent)));
        Self {
            routes: old
                .iter()
                .flat_map(ContainerState::routes)
                .cloned()
                .collect(),
            proxied: old
                .iter()
                .flat_map(|state| state.proxied.keys().cloned())
                .collect(),
            listed: (old.iter().flat_map(|state| &state.listed))
                .filter(|(_, is_listed)| **is_listed)
                .map(|(pair, _)| pair.clone())
                .collect(),
            open_ports: old.iter().flat_map(|one| one.open_ports.clone()).collect(),
            listening: old.iter().flat_map(|one| one.listening.clone()).collect(),
            requests: sum(old).requests,
            recent: callers.remove(&InstanceKey::default()).unwrap_or_default(),
            callers,
            rejected: observation.rejected.keys().cloned().collect(),
            answers,
            caller_totals: observation.callers.clone(),
            ..Self::default()
        }
    }

    /// Returns a copy of a target of the updated service, on which status 400 fails if the old version answered with a success.
    pub(crate) fn sharpen(&self, target: &Target) -> Target {
        Target {
            has_succeeded: self.successes.expects(target),
            ..target.clone()
        }
    }

    /// Reads the label in which version 0.3 stored its first observation.
    pub(crate) fn from_label(label: &Value) -> Self {
        fn read<T: serde::de::DeserializeOwned + Default>(value: &Value) -> T {
            serde_json::from_value(value.clone()).unwrap_or_default()
        }
        let mut baseline = Self {
            recent: read(&label["recent"]),
            rejected: read::<BTreeMap<String, Value>>(&label["rejected"])
                .into_keys()
                .collect(),
            ..Self::default()
        };
        for old in read::<Vec<Value>>(&label["old"]) {
            let ports = read::<BTreeMap<String, Vec<Route>>>(&old["ports"]);
            baseline.routes.extend(ports.into_values().flatten());
            baseline
                .open_ports
                .extend(read::<Vec<u16>>(&old["open_ports"]));
            baseline.requests += read::<Tally>(&old["tally"]).requests;
        }
        for (name, one) in read::<BTreeMap<String, Value>>(&label["callers"]["instances"]) {
            baseline.callers.insert(name.into(), read(&one["recent"]));
        }
        baseline
    }
}

impl Answers {
    /// A target counts as answering only if the test request passed in all containers.
    pub(crate) fn of(responses: &[Response]) -> Self {
        Self::passing(responses, |(target, result)| target.fault(result).is_none())
    }

    /// Records which targets answered with a status below 400. One with an invented `Host` counts only if it is named.
    pub(crate) fn successes(responses: &[Response]) -> Self {
        Self::passing(responses, |(target, result)| {
            matches!(result, Ok(..400)) && (target.is_named || !target.has_invented_host)
        })
    }

    fn passing(responses: &[Response], passes: impl Fn(&Response) -> bool) -> Self {
        let mut all = Self::default();
        for response @ (target, _) in responses {
            let of_service = all.0.entry(target.service.clone()).or_default();
            *of_service.entry(target.name.clone()).or_insert(true) &= passes(response);
        }
        all
    }

    /// Whether the target must pass now, because it passed before the update. A new health check must pass too, if the command
    /// could reach the service at all.
    pub(crate) fn expects(&self, target: &Target) -> bool {
        let found = self
            .0
            .get(&target.service)
            .and_then(|all| all.get(&target.name));
        match found {
            Some(has_passed) => *has_passed,
            None => target.is_check && self.services().any(|name| name == target.service),
        }
    }

    /// The services for which any test request passed.
    pub(crate) fn services(&self) -> impl Iterator<Item = &str> {
        let answering = self
            .0
            .iter()
            .filter(|(_, all)| all.values().any(|has_passed| *has_passed));
        answering.map(|(name, _)| name.as_str())
    }
}
