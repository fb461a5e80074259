//! Builds the agent's [`Status`], and the [`Explanation`] of one container,
//! for the status API and the command line.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::agent::{Unrouted, Withheld, line};
use catalog::overrides::Target;
use catalog::reason::{Reason, ReasonKind};
use catalog::record::{Record, State};
use verdict::Finding;

use super::compact_evaluation::CompactOutcome;
use super::damping::Damping;
use super::tracked::{Inspection, Tracked};
use super::{Agent, Restricted};
use crate::decide::status::{Fault, Instance, Link, Skipped, Status};
use crate::rules::container::Port;
use crate::rules::desired::SkipReason;
use crate::rules::explain::Explanation;
use crate::rules::routes::ownership::Claimant;

impl Agent {
    /// Whether the data was readable before, so that a denial is a fault.
    pub(super) fn had_access(&self, data: Restricted) -> bool {
        match data {
            Restricted::Keys => true,
            Restricted::Overrides => self.overrides_loaded,
            Restricted::Policies => !self.rules.context.definitions.lacks_policies,
        }
    }

    /// Returns a snapshot of the agent. Linear in the number of containers.
    #[must_use]
    pub fn status(&self) -> Status {
        let mut status = Status {
            node: self.rules.node.clone(),
            addresses: self.rules.host.host_addresses().to_vec(),
            unpublished: self.rules.has_relay(),
            on_demand: self.rules.unpublished.is_some(),
            demand: self.rules.unpublished.clone(),
            has_stand_ins: self.rules.has_stand_ins,
            is_updating: self.rules.overrides.has_update(&self.rules.node),
            engine: Link {
                up: self.engine_down.is_none(),
                has_failed: self.engine_down.is_some() && self.has_engine_failed,
                detail: self
                    .engine_down
                    .clone()
                    .unwrap_or_else(|| "connected".to_owned()),
            },
            store: Link {
                up: self.lease.is_some(),
                has_failed: self.lease.is_none() && self.store_down.is_some(),
                detail: match self.lease {
                    Some(lease) => format!("lease {lease:x}, {} keys", self.stored.len()),
                    None => self
                        .store_down
                        .as_deref()
                        .unwrap_or(Link::UNTRIED)
                        .to_owned(),
                },
            },
            synced: self.synced,
            containers: self.containers.keys().filter(|id| !id.is_empty()).count(),
            pending: self
                .containers
                .values()
                .filter(|tracked| tracked.queued || tracked.commit.is_some())
                .count(),
            idle_drains: self.idle_drains(),
            start_to_key: self.latency.summary(),
            latency: self.latency.clone(),
            counts: self.counts,
            actions: self
                .actions
                .iter()
                .map(|(name, count)| ((*name).to_owned(), *count))
                .collect(),
            expected: self.expectations.to_save(),
            has_unconfirmed_stop: self
                .expectations
                .by_id
                .values()
                .any(|expectation| expectation.is_stop_unconfirmed()),
            ..Status::default()
        };
        status.is_cut_off = status.store.has_failed && !self.standby;
        let engine_hint =
            "check --docker-host and that Docker is running; existing registrations are kept";
        let store_hint = if self.standby {
            "this agent stands by; give each agent a unique --node-id, or start this one with --takeover"
        } else {
            "`muster doctor` says why the store does not answer; the agent keeps retrying"
        };
        for (subject, link, hint) in [
            ("engine", &status.engine, engine_hint),
            ("store", &status.store, store_hint),
        ] {
            if !link.up {
                status
                    .faults
                    .push(Fault::new(subject, &link.detail, Some(hint)));
            }
        }
        for (data, reason) in &self.denied {
            if !self.had_access(*data) {
                continue;
            }
            let text = format!("{data} cannot be read: {reason}");
            let hint = "grant the user read access; the last known state is kept until then";
            status.faults.push(Fault::new("store", text, Some(hint)));
        }
        for (id, tracked) in &self.containers {
            if !id.is_empty() {
                self.report(tracked, &mut status);
            }
        }
        for instances in status.services.values_mut() {
            instances.sort_by(|a, b| a.instance.cmp(&b.instance));
        }
        status.notes.extend(self.waiting_notes());
        status.claims = Arc::clone(&self.names.claims);
        (status.report, status.unclaimed) = (self.report_calls(), self.unclaimed().collect());
        status.report.engine_fault = status
            .engine
            .has_failed
            .then(|| line(&status.engine.detail));
        for holderless in &status.report.holderless {
            let finding = Finding::from(holderless);
            status.faults.push(Fault::new(
                &finding.service,
                finding.text,
                Some(&finding.hint),
            ));
        }
        for (container, scope) in &status.report.unfinished {
            let finding = Finding::unfinished_update(&status.node, container, scope);
            status
                .faults
                .push(Fault::new(container, finding.text, Some(&finding.hint)));
        }
        status.claimants = self.claimants();
        status.tenure = self.ledger.tenure(&self.rules.owners);
        let is_refused = |one: &&Claimant| {
            self.rules
                .owners
                .get(&one.lock)
                .is_some_and(|owner| !owner.admits(&one.owner))
        };
        status.routes_refused = status.claimants.iter().filter(is_refused).count();
        self.report_holds(&mut status);
        status.own_logins = Arc::clone(&self.logins.own);
        status
    }

    /// See [`Status::idle_drains`]. An override with a weight is left out, because a weight applies by name.
    fn idle_drains(&self) -> BTreeMap<String, String> {
        let overrides = self.rules.overrides.iter();
        let idle = overrides.filter_map(|(target, drain)| {
            let id = drain.container.as_ref()?;
            let is_own =
                matches!(target, Target::Container { node, .. } if *node == self.rules.node);
            let is_idle = drain.weight.is_none() && !self.containers.contains_key(id.as_str());
            (is_own && is_idle).then(|| (target.key(), id.clone()))
        });
        idle.collect()
    }

    /// The claims of all containers, in the order in which the containers started; the withheld ones last.
    fn claimants(&self) -> Vec<Claimant> {
        let mut all = Vec::new();
        for tracked in self.containers.values() {
            let started = tracked
                .inspected
                .as_ref()
                .and_then(|inspected| inspected.started_nanos);
            let registered = tracked.evaluation.claimants();
            let claims = registered.chain(tracked.evaluation.reserved.iter().cloned());
            all.extend(claims.map(|claim| (claim.is_withheld, started, claim)));
        }
        all.sort_unstable();
        all.into_iter().map(|(.., claim)| claim).collect()
    }

    /// Explains the container with this name, id or id prefix.
    #[must_use]
    pub fn explain(&self, name: &str) -> Option<Explanation> {
        let is_match = |id: &str, tracked: &Tracked| {
            !id.is_empty()
                && (tracked.name == name
                    || id == name
                    || (name.len() >= 12 && id.starts_with(name)))
        };
        let mut all = self.containers.iter();
        let (id, tracked) = all.find(|(id, tracked)| is_match(id, tracked))?;
        let stored = tracked.evaluation.wanted.keys();
        let stored =
            stored.filter_map(|key| Some((key.to_string(), self.stored.get(key)?.value.to_vec())));
        let evaluation = tracked.evaluation.expand();
        let mut explanation = Explanation::new(&tracked.name, id, &evaluation, &stored.collect());
        explanation.last_error.clone_from(&tracked.fault);
        if tracked.is_running() {
            explanation.warnings.extend_from_slice(&tracked.advice);
        }
        for key in &tracked.contested {
            explanation
                .warnings
                .push(format!("another container has its key {key}"));
        }
        Some(explanation)
    }

    /// Whether the store has a key that ends with the instance's name; `None` if no layout has such a key.
    fn has_key(&self, tracked: &Tracked, instance: &str) -> Option<bool> {
        let key = tracked
            .evaluation
            .wanted
            .keys()
            .find(|key| key.ends_with(instance))?;
        Some(self.stored.contains_key(key))
    }

    fn report(&self, tracked: &Tracked, status: &mut Status) {
        let fault = |text: String, hint: Option<&str>| Fault::new(&tracked.name, text, hint);
        if tracked.services().next().is_none() {
            let inspected = tracked.inspected.as_ref();
            let started_nanos = inspected.and_then(|container| container.started_nanos);
            status.unregistered_since_nanos.push(started_nanos);
        }
        // Without the engine, every inspection fails for the same reason. An engine that shuts down stops its containers first.
        let has_ended = tracked.inspected.is_some() && !tracked.is_running();
        let lacks_engine =
            (self.engine_down.is_some() || has_ended) && tracked.inspection != Inspection::Idle;
        if let Some(text) = tracked.fault.as_ref().filter(|_| !lacks_engine) {
            status.faults.push(fault(text.clone(), None));
        }
        if tracked.damping.is_suppressed() {
            let hint = "run `docker logs` to see why it exits";
            status.faults.push(fault(Damping::reason(), Some(hint)));
        }
        for key in &tracked.contested {
            let owner = self.owners.get(key).and_then(|id| self.containers.get(id));
            let owner = owner.map_or("another container", |owner| owner.name.as_str());
            status.faults.push(fault(
                format!("{owner} has its key {key}"),
                Some("give the containers different SERVICE_ID labels"),
            ));
        }
        let skipped = |port, reason: &SkipReason| Skipped {
            container: tracked.name.clone(),
            port,
            why: reason.to_string(),
            is_fault: reason.is_fault(),
        };
        let fault_of = |reason: &SkipReason, port: Option<Port>| {
            let port = port.map_or(String::new(), |port| format!("port {port} "));
            let hint = match reason {
                SkipReason::Unhealthy(_) => {
                    "run `docker inspect` or `docker logs` to see the output of the check"
                }
                SkipReason::SecondCopy(_) => {
                    "remove it if the holder has the data; otherwise move the service with `muster services SERVICE --move-to HOST`"
                }
                _ => "correct the setting; existing keys are kept until then",
            };
            reason
                .is_fault()
                .then(|| fault(format!("{port}not registered: {reason}"), Some(hint)))
        };
        let unrouted = tracked.evaluation.unrouted.as_deref();
        let kind = unrouted.map(|reason| reason.kind);
        for warning in &tracked.evaluation.warnings {
            status.faults.push(Fault {
                costs_route: matches!(kind, Some(ReasonKind::Label | ReasonKind::Settings)),
                ..fault(warning.clone(), None)
            });
        }
        if let Some(reason) = &tracked.evaluation.skipped {
            status.skipped.push(skipped(None, reason));
            status
                .faults
                .extend(fault_of(reason, None).map(|fault| Fault {
                    costs_route: kind == Some(ReasonKind::Skipped),
                    ..fault
                }));
        }
        // After a first exit, only the next inspection tells whether the container restarts.
        if tracked.halted.is_none() || tracked.is_restarting() || tracked.damping.is_suppressed() {
            status
                .withheld
                .extend_from_slice(&tracked.evaluation.withheld);
        }
        if let Some(reason) = unrouted {
            status.unrouted.push(Unrouted {
                container: tracked.name.clone(),
                reason: Reason {
                    text: line(&reason.text),
                    ..reason.clone()
                },
                routes: tracked.evaluation.missing_routes.to_vec(),
            });
        }
        let stored = tracked.commit.is_none()
            && !tracked.queued
            && tracked
                .evaluation
                .wanted
                .keys()
                .all(|key| self.stored.contains_key(key));
        let has_any_key = tracked
            .evaluation
            .wanted
            .keys()
            .any(|key| self.stored.contains_key(key));
        for verdict in &tracked.evaluation.verdicts {
            match &verdict.outcome {
                CompactOutcome::Skipped(reason) => {
                    status.faults.extend(fault_of(reason, Some(verdict.port)));
                    status
                        .skipped
                        .push(skipped(Some(verdict.port.to_string()), reason));
                }
                CompactOutcome::Registered(registered) => {
                    status.has_idle_route |= registered.has_idle_route;
                    status.records.push(Arc::clone(&registered.record));
                    let own_key = self.has_key(tracked, &registered.instance);
                    if !own_key.unwrap_or(has_any_key)
                        && let Some(reason) = &tracked.fault
                        && let Ok(record) = Record::from_json(&registered.record)
                    {
                        status.withheld.push(Withheld {
                            refused: true,
                            ..Withheld::new(&record, State::Down, reason)
                        });
                        continue;
                    }
                    // With a proxy or a relay, unpublished ports are the rule.
                    if registered.is_unpublished && !self.rules.has_relay() {
                        status.notes.push(format!(
                            "{} port {} is not published to other hosts, but this host's templates and DNS queries for {} get it; \
                             muster.enable=false leaves it out",
                            tracked.name, verdict.port, registered.name
                        ));
                    }
                    let instance = Instance {
                        container: tracked.name.clone(),
                        instance: registered.instance.to_string(),
                        address: registered.address,
                        port: registered.port,
                        state: registered.state,
                        stored: stored || (tracked.fault.is_some() && own_key == Some(true)),
                    };
                    status
                        .services
                        .entry(registered.name.to_string())
                        .or_default()
                        .push(instance);
                }
            }
            for warning in &verdict.warnings {
                status.faults.push(fault(warning.clone(), None));
            }
        }
    }
}
