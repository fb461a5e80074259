//! Prints a report that cannot be watched, such as the state of members or ports. `--watch` asks again at intervals.

use std::collections::BTreeMap;
use std::time::Duration;

use agent::clock::unix_nanos;
use serde_json::{Value, json};
use store_ctl::failure::Failure;
use store_ctl::flags::Globals;
use verdict::hosts::Fleet;

use super::OutputArgs;
use super::screen::write;
use super::status::{ClusterStatus, changed_facts};
use super::table::Style;
use super::{hosts, hosts_page};

/// 2 s: as often as a fleet's leader asks its hosts.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// `now` is in nanoseconds since 1970.
pub(crate) trait Report {
    fn page(&self, now: i64, style: Style) -> String;
    fn json(&self, now: i64) -> Value;
    /// The values that `--watch` compares between polls, by name.
    fn facts(&self) -> BTreeMap<String, String>;
}

/// Prints the report and returns it. With `--watch`, returns only a failure.
pub(crate) async fn show<R: Report>(
    output: OutputArgs,
    query: impl AsyncFn(&Globals) -> Result<R, Failure>,
) -> Result<R, Failure> {
    let (globals, screen, watch) = output.ready().await?;
    let report = query(&globals).await?;
    if !watch {
        match screen.is_json() {
            true => write(&format!("{}\n", report.json(unix_nanos())))?,
            false => screen.page(|style| report.page(unix_nanos(), style))?,
        }
        return Ok(report);
    }
    let mut before = BTreeMap::new();
    let mut polled = Ok(report);
    loop {
        let facts = match &polled {
            Ok(report) => report.facts(),
            Err(failure) => [("store".to_owned(), Failure::one_line(failure))].into(),
        };
        if screen.is_live() {
            screen.page(|style| match &polled {
                Ok(report) => report.page(unix_nanos(), style),
                Err(failure) => format!("{}\n", failure.one_line()),
            })?;
        } else {
            for (field, old, new) in changed_facts(&before, &facts) {
                let line = match screen.is_json() {
                    true => json!({ "what": field, "was": old, "is": new }).to_string(),
                    false => format!(
                        "{field}: {} -> {}",
                        old.as_deref().unwrap_or("-"),
                        new.as_deref().unwrap_or("-")
                    ),
                };
                write(&format!("{line}\n"))?;
            }
        }
        before = facts;
        tokio::time::sleep(POLL_INTERVAL).await;
        polled = query(&globals).await;
    }
}

impl Report for ClusterStatus {
    fn page(&self, now: i64, style: Style) -> String {
        self.page(now, style)
    }

    fn json(&self, now: i64) -> Value {
        self.json(now)
    }

    fn facts(&self) -> BTreeMap<String, String> {
        self.facts()
    }
}

impl Report for Fleet {
    fn page(&self, now: i64, style: Style) -> String {
        hosts_page::page(self, now, style)
    }

    fn json(&self, now: i64) -> Value {
        hosts::json(self, now)
    }

    fn facts(&self) -> BTreeMap<String, String> {
        hosts_page::facts(self)
    }
}
