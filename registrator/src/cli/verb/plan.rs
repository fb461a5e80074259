//! `registrator plan`: the difference between what the store holds on the nodes' leases and what an agent would write.
//! `muster upgrade --check` reads the same plan.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use syntax::secret::hide;

use super::inspector::{Inspector, unanswered};
use super::show::{print, printable};
use super::{EXIT_SUCCESS, EXIT_WOULD_CHANGE, VerbResult, running_agent};
use crate::rules::desired::Outcome;
use crate::rules::explain::is_same_value;
use crate::settings::config::{Args, Config, Registry};

#[derive(Debug, Default)]
pub struct Plan {
    /// The number of keys that are stored or wanted.
    pub keys: usize,
    pub changes: Vec<Change>,
    /// One line for each invalid or unsupported label.
    warnings: Vec<String>,
}

/// A key that would be put, changed or deleted. Its values may have secrets.
#[derive(Debug)]
pub struct Change {
    pub key: String,
    pub old: Option<String>,
    pub new: Option<String>,
}

impl Plan {
    /// The plan for the running agent that has these flags, and this configuration from them.
    pub async fn of_agent(args: &Args, config: Config) -> Result<Self, String> {
        let has_proxy = config.rules.has_proxy;
        let mut config = running_agent::merge(args, config).await.0;
        config.rules.has_proxy |= has_proxy;
        match Self::read(&config).await {
            Err(reason) => Err(unanswered(&config).await.unwrap_or(reason)),
            plan => plan,
        }
    }

    async fn read(config: &Config) -> Result<Self, String> {
        let mut plan = Self::default();
        let (mut wanted, mut stored) = (BTreeMap::new(), BTreeMap::new());
        for config in config.per_engine() {
            let mut inspector = Inspector::new(&config).await?;
            inspector.read_overrides(&config).await?;
            let rules = &mut inspector.rules;
            // No configuration file says whether a separate confd serves routes here.
            if rules.internal && !rules.has_proxy && config.registry == Registry::Etcd {
                let found = Box::pin(running_agent::has_proxy(&config, &rules.node)).await;
                rules.has_proxy = found == Some(true);
            }
            let containers = inspector.containers().await?;
            inspector.share(&containers);
            // A running agent keeps the last good entries, which the file no longer shows.
            inspector.engine.check_services()?;
            let (decided, on_node) = inspector.decisions(&config, &containers).await;
            stored.extend(on_node?);
            for (container, evaluation) in containers.iter().zip(decided) {
                let invalid = evaluation.verdicts.iter().filter(
                    |verdict| matches!(&verdict.outcome, Outcome::Skipped(reason) if reason.is_invalid()),
                );
                let warnings = evaluation.warnings.iter().chain(&evaluation.unsupported);
                for warning in warnings.cloned().chain(invalid.map(ToString::to_string)) {
                    let line = format!("{}: {}", container.name, printable(&warning));
                    plan.warnings.push(line);
                }
                wanted.extend(evaluation.wanted);
            }
        }
        let keys: BTreeSet<String> = wanted.keys().chain(stored.keys()).cloned().collect();
        plan.keys = keys.len();
        for key in keys {
            let (old, new) = (stored.remove(&key), wanted.remove(&key));
            if !matches!((&old, &new), (Some(old), Some(new)) if is_same_value(old, new.as_bytes()))
            {
                let old = old.map(|old| String::from_utf8_lossy(&old).into_owned());
                plan.changes.push(Change { key, old, new });
            }
        }
        Ok(plan)
    }
}

pub(super) async fn run(config: &Config, json: bool) -> VerbResult {
    let plan = Plan::read(config).await?;
    // Warnings go to stderr, because programs parse stdout.
    for warning in &plan.warnings {
        eprintln!("{warning}");
    }
    let (mut rows, mut text) = (Vec::new(), String::new());
    for Change { key, old, new } in &plan.changes {
        let [old, new] = [old, new].map(|value| value.as_ref().map(|value| hide("", value)));
        let (what, line) = match (&old, &new) {
            (Some(_), Some(new)) => ("change", format!("~ {key} = {new}\n")),
            (None, Some(new)) => ("put", format!("+ {key} = {new}\n")),
            (_, None) => ("delete", format!("- {key}\n")),
        };
        text.push_str(&line);
        rows.push(json!({"change": what, "key": key, "old": old, "new": new}));
    }
    if rows.is_empty() {
        print(json, &rows, "nothing would change\n");
        return Ok(EXIT_SUCCESS);
    }
    print(json, &rows, &text);
    Ok(EXIT_WOULD_CHANGE)
}
