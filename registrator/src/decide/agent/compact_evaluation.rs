//! The compact form of an evaluation, kept while the container runs. Keys and values are shared, lists have no spare
//! capacity, and a record is kept as JSON, which is usually one of the values anyway.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use catalog::agent::Withheld;
use catalog::merged::unnamed_in;
use catalog::record::{Record, State, eq_ignoring_time};
use catalog::route::lock::{self, Owner};
use litemap::LiteMap;

use crate::rules::check::Check;
use crate::rules::container::Port;
use crate::rules::desired::{Evaluation, Outcome, SkipReason, Verdict};
use crate::rules::routes::ownership::Claimant;
use crate::rules::routes::policy::References;

/// Compact form of [`Evaluation`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct CompactEvaluation {
    /// Keys and values that should be in the store.
    pub(super) wanted: LiteMap<Arc<str>, Arc<[u8]>>,
    /// One entry per port and endpoint.
    pub(super) verdicts: Box<[CompactVerdict]>,
    /// Why the whole container is skipped.
    pub(super) skipped: Option<SkipReason>,
    pub(super) warnings: Box<[String]>,
    /// Unsupported labels of other proxies.
    unsupported: Box<[String]>,
    pub(super) checks: Box<[Check]>,
    pub(super) has_refused_script: bool,
    /// The policies and middlewares that the labels name; `None` if they name neither.
    pub(super) references: Option<Box<References>>,
    pub(super) withheld: Box<[Withheld]>,
    pub(super) reserved: Box<[Claimant]>,
    pub(super) unrouted: Option<Box<catalog::reason::Reason>>,
    pub(super) missing_routes: Box<[catalog::route::Route]>,
    pub(super) single_names: Box<[(String, String)]>,
}

/// Compact form of [`Verdict`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CompactVerdict {
    pub(super) port: Port,
    pub(super) outcome: CompactOutcome,
    pub(super) warnings: Box<[String]>,
    keys: Box<[Arc<str>]>,
    reasons: Box<[String]>,
}

/// Compact form of [`Outcome`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CompactOutcome {
    Registered(Box<CompactRecord>),
    Skipped(SkipReason),
}

/// A record as JSON, with its frequently read fields unpacked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CompactRecord {
    pub(super) name: Box<str>,
    pub(super) instance: Box<str>,
    pub(super) address: IpAddr,
    pub(super) port: u16,
    pub(super) state: State,
    pub(super) has_idle_route: bool,
    pub(super) is_unpublished: bool,
    /// See [`Record::wait`].
    pub(super) is_waiting: bool,
    /// See [`unnamed_in`].
    unnamed_in: Option<Box<str>>,
    /// Names of the locks of its routes, each with whether the route strips its path and whether it is protected.
    pub(super) locks: Box<[(String, bool, bool)]>,
    /// The record's JSON form.
    pub(super) record: Arc<[u8]>,
}

impl From<Evaluation> for CompactEvaluation {
    fn from(evaluation: Evaluation) -> Self {
        let wanted = evaluation.wanted.into_iter();
        let wanted = wanted.map(|(key, value)| (Arc::from(key), Arc::from(value.into_bytes())));
        let wanted = LiteMap::from_iter(wanted);
        let verdicts = evaluation.verdicts.into_iter();
        let verdicts = verdicts.map(|verdict| CompactVerdict::new(verdict, &wanted));
        Self {
            verdicts: verdicts.collect(),
            skipped: evaluation.skipped,
            warnings: evaluation.warnings.into(),
            unsupported: evaluation.unsupported.into(),
            checks: evaluation.checks.into(),
            has_refused_script: evaluation.has_refused_script,
            references: (!evaluation.references.names.is_empty())
                .then(|| Box::new(evaluation.references)),
            withheld: evaluation.withheld.into(),
            reserved: evaluation.reserved.into(),
            unrouted: evaluation.unrouted.map(Box::new),
            missing_routes: evaluation.missing_routes.into(),
            single_names: evaluation.single_names.into(),
            wanted,
        }
    }
}

impl CompactVerdict {
    fn new(verdict: Verdict, wanted: &LiteMap<Arc<str>, Arc<[u8]>>) -> Self {
        let shared = |key: &String| {
            let at = wanted.find_index(key.as_str()).ok()?;
            let (key, _) = wanted.get_indexed(at)?;
            Some(Arc::clone(key))
        };
        Self {
            port: verdict.port,
            outcome: match verdict.outcome {
                Outcome::Skipped(reason) => CompactOutcome::Skipped(reason),
                Outcome::Registered(record) => {
                    CompactOutcome::Registered(Box::new(CompactRecord::new(&record, wanted)))
                }
            },
            warnings: verdict.warnings.into(),
            keys: verdict.keys.iter().filter_map(shared).collect(),
            reasons: verdict.reasons.into(),
        }
    }

    fn verdict(&self) -> Verdict {
        Verdict {
            port: self.port,
            outcome: match &self.outcome {
                CompactOutcome::Skipped(reason) => Outcome::Skipped(reason.clone()),
                CompactOutcome::Registered(registered) => {
                    match Record::from_json(&registered.record) {
                        Ok(record) => Outcome::Registered(Arc::new(record)),
                        // Unreachable: the JSON was serialized from a record.
                        Err(error) => Outcome::Skipped(error.to_string().into()),
                    }
                }
            },
            warnings: self.warnings.to_vec(),
            keys: self.keys.iter().map(|key| key.to_string()).collect(),
            reasons: self.reasons.to_vec(),
        }
    }
}

impl CompactRecord {
    fn new(record: &Record, wanted: &LiteMap<Arc<str>, Arc<[u8]>>) -> Self {
        let json = record.to_json();
        let same = |value: &&Arc<[u8]>| ***value == *json.as_bytes();
        let shared = wanted.values().find(same).map(Arc::clone);
        Self {
            name: record.name.as_str().into(),
            instance: record.instance.as_str().into(),
            address: record.address,
            port: record.port,
            state: record.state,
            has_idle_route: record
                .routes
                .iter()
                .any(|one| one.options.access.is_closed() || !record.takes_traffic()),
            is_unpublished: record.is_unpublished(),
            is_waiting: record.wait().is_some(),
            unnamed_in: unnamed_in(record).map(Box::from),
            locks: record
                .routes
                .iter()
                .map(|route| {
                    let options = &route.options;
                    let is_protected =
                        options.access.is_protected() || !options.closed_parts.is_empty();
                    (lock::name(route), route.strip, is_protected)
                })
                .collect(),
            record: shared.unwrap_or_else(|| json.into_bytes().into()),
        }
    }
}

impl CompactEvaluation {
    pub(super) fn skipped(reason: &str) -> Self {
        Self {
            skipped: Some(reason.to_owned().into()),
            ..Self::default()
        }
    }

    /// Whether a setting cannot be read, so that keys which the registry holds must stay.
    pub(super) fn is_invalid(&self) -> bool {
        let mut verdicts = self.verdicts.iter();
        self.skipped.as_ref().is_some_and(SkipReason::is_invalid)
            || verdicts
                .any(|verdict| matches!(&verdict.outcome, CompactOutcome::Skipped(reason) if reason.is_invalid()))
    }

    pub(super) fn records(&self) -> impl Iterator<Item = &CompactRecord> + Clone {
        self.verdicts
            .iter()
            .filter_map(|verdict| match &verdict.outcome {
                CompactOutcome::Registered(registered) => Some(&**registered),
                CompactOutcome::Skipped(_) => None,
            })
    }

    /// The lock of each route.
    pub(super) fn claimed_locks(&self) -> impl Iterator<Item = &str> {
        let locks = self.records().flat_map(|registered| &registered.locks);
        locks.map(|(lock, ..)| lock.as_str())
    }

    /// The claims of the registered instances.
    pub(super) fn claimants(&self) -> impl Iterator<Item = Claimant> {
        self.records().flat_map(|registered| {
            registered
                .locks
                .iter()
                .map(|(lock, strip, is_protected)| Claimant {
                    lock: lock.clone(),
                    owner: Owner {
                        service: registered.name.to_string(),
                        project: registered.unnamed_in.as_deref().map(str::to_owned),
                    },
                    strip: *strip,
                    is_protected: *is_protected,
                    is_withheld: false,
                })
        })
    }

    /// Expands to the original evaluation.
    pub(super) fn expand(&self) -> Evaluation {
        Evaluation {
            wanted: self.wanted_entries(|_| true),
            verdicts: self.verdicts.iter().map(CompactVerdict::verdict).collect(),
            skipped: self.skipped.clone(),
            warnings: self.warnings.to_vec(),
            unsupported: self.unsupported.to_vec(),
            checks: self.checks.to_vec(),
            has_refused_script: self.has_refused_script,
            references: self.references.as_deref().cloned().unwrap_or_default(),
            withheld: self.withheld.to_vec(),
            reserved: self.reserved.to_vec(),
            unrouted: self.unrouted.as_deref().cloned(),
            missing_routes: self.missing_routes.to_vec(),
            single_names: self.single_names.to_vec(),
        }
    }

    /// Returns the wanted keys and values for which `counts` is true.
    pub(super) fn wanted_entries(&self, counts: impl Fn(&str) -> bool) -> BTreeMap<String, String> {
        let counted = self.wanted.iter().filter(|(key, _)| counts(key));
        let text = |(key, value): (&Arc<str>, &Arc<[u8]>)| {
            (key.to_string(), String::from_utf8_lossy(value).into_owned())
        };
        counted.map(text).collect()
    }

    /// Returns the wanted value of `key` if it equals `stored` apart from the timestamp.
    pub(super) fn equivalent_value(&self, key: &str, stored: &[u8]) -> Option<&Arc<[u8]>> {
        let wanted = self.wanted.get(key);
        wanted.filter(|wanted| eq_ignoring_time(wanted, stored))
    }

    /// Replaces the wanted value with the equivalent stored one, so that only one copy stays in memory.
    pub(super) fn adopt_stored(&mut self, key: &str, stored: &Arc<[u8]>) {
        let Some(wanted) = self.wanted.get_mut(key) else {
            return;
        };
        let previous = std::mem::replace(wanted, Arc::clone(stored));
        for verdict in &mut self.verdicts {
            if let CompactOutcome::Registered(registered) = &mut verdict.outcome
                && Arc::ptr_eq(&registered.record, &previous)
            {
                registered.record = Arc::clone(stored);
            }
        }
    }

    /// The reason to log when keys are deleted.
    pub(super) fn deletion_reason(&self) -> String {
        let state = self
            .verdicts
            .iter()
            .find_map(|verdict| match &verdict.outcome {
                CompactOutcome::Registered(registered) if registered.state != State::Up => {
                    Some(registered.state)
                }
                _ => None,
            });
        match (&self.skipped, state) {
            (Some(reason), _) => reason.to_string(),
            (None, Some(state)) => format!("it is {state}"),
            (None, None) => {
                // Use a port that was skipped after its name and address had been resolved.
                let refused = self
                    .verdicts
                    .iter()
                    .find_map(|verdict| match &verdict.outcome {
                        CompactOutcome::Skipped(reason) if !verdict.reasons.is_empty() => {
                            Some(reason.to_string())
                        }
                        _ => None,
                    });
                refused.unwrap_or_else(|| "its settings changed".to_owned())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decide::agent::tests::web;
    use crate::rules::desired::{Rules, evaluate};
    use catalog::layout::{Kind, Layout};

    fn of(kinds: &[Kind], at: &str) -> Evaluation {
        let layouts = kinds
            .iter()
            .map(|kind| Layout::new(*kind, kind_root(*kind)));
        let mut rules = Rules::new("n", layouts.collect());
        rules.internal = true;
        let mut container = web("a", 0);
        container.exposed.insert(Port::parse("443").unwrap());
        let labels = [("SERVICE_443_IGNORE", "1"), ("SERVICE_80_CHECK_X", "y")];
        let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned()));
        container.labels.extend(labels);
        evaluate(&container, &rules, State::Up, at)
    }

    fn kind_root(kind: Kind) -> &'static str {
        if kind == Kind::Native {
            "native"
        } else {
            "compat"
        }
    }

    const EARLIER: &str = "2026-11-20T04:48:44.123Z";
    const LATER: &str = "2026-11-20T04:48:45.000Z";

    #[test]
    fn a_compact_evaluation_expands_to_the_original() {
        for kinds in [
            &[Kind::Native][..],
            &[Kind::Registrator],
            &[Kind::Native, Kind::Registrator],
        ] {
            let evaluation = of(kinds, EARLIER);
            assert_eq!(evaluation.verdicts.len(), 2);
            let decided = CompactEvaluation::from(evaluation.clone());
            assert_eq!(decided.expand(), evaluation, "{kinds:?}");
        }
    }

    #[test]
    fn a_stored_value_is_shared_as_the_wanted_value_and_the_record() {
        let mut decided = CompactEvaluation::from(of(&[Kind::Native, Kind::Registrator], LATER));
        let earlier = CompactEvaluation::from(of(&[Kind::Native, Kind::Registrator], EARLIER));
        let (key, stored) = earlier.wanted.iter().nth(1).unwrap();
        assert!(key.starts_with("/native/"));
        assert!(
            decided.equivalent_value(key, b"{}").is_none()
                && decided.equivalent_value("/other", stored).is_none()
        );
        assert_ne!(decided.equivalent_value(key, stored).unwrap(), stored);
        decided.adopt_stored(key, stored);
        let CompactOutcome::Registered(offer) = &decided.verdicts[0].outcome else {
            panic!("{decided:?}");
        };
        assert!(Arc::ptr_eq(&offer.record, stored));
        assert!(Arc::ptr_eq(decided.wanted.get(key).unwrap(), stored));
        assert_eq!(decided.expand(), earlier.expand());
    }
}
