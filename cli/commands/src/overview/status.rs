//! Pure: renders `muster status`: members, size, history, alarms, and leases that are about to expire.
//! `survey.rs` collects the data.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use store_ctl::members::{Member, MemberStatus};
use verdict::hosts::Fleet;

use super::table::{Cell, Style, Tone, format_seconds, render_table};
use super::{hosts, hosts_page};
use crate::doctor::{DISK_FULL, bytes};

/// Percentage of the quota at which the size turns yellow. The store warns at the same level.
const QUOTA_WARNING: u64 = 80;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClusterStatus {
    pub(crate) cluster: u64,
    pub(crate) revision: i64,
    pub(crate) term: u64,
    /// The leader's ID, or 0 if there is no leader.
    pub(crate) leader: u64,
    /// Whether there is a leader although `leader` is 0, because the members deny their status to this user.
    pub(crate) has_unknown_leader: bool,
    /// The last revision removed by compaction.
    pub(crate) compacted: Result<i64, String>,
    /// Sorted by name, unstarted members last.
    pub(crate) members: Vec<Member>,
    /// A line for each certificate that expires soon or is not valid.
    pub(crate) certificates: Vec<String>,
    /// Alarm type and member ID.
    pub(crate) alarms: Result<Vec<(String, u64)>, String>,
    pub(crate) leases: Result<Leases, String>,
    /// In a fleet, only the contacted member reports figures; the others' version is empty.
    pub(crate) fleet: Option<Fleet>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Leases {
    pub(crate) count: usize,
    /// Number of leases whose TTL was queried.
    pub(crate) queried: usize,
    /// Leases with less than half of their TTL left. A live client renews after one third.
    pub(crate) expiring: Vec<Lease>,
}

/// A lease that is about to expire.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lease {
    pub(crate) id: i64,
    pub(crate) left: i64,
    pub(crate) granted: i64,
    pub(crate) keys: usize,
    /// One of its keys, as text.
    pub(crate) key: String,
}

fn display_name(member: &Member) -> String {
    match member.name.as_str() {
        "" => format!("{:x}", member.id),
        name => name.to_owned(),
    }
}

impl ClusterStatus {
    fn role(&self, member: &Member) -> (&'static str, Tone) {
        match (&member.reported, member.learner) {
            (Err(_), _) if member.name.is_empty() => ("unstarted", Tone::Warn),
            (Err(_), _) => ("away", Tone::Bad),
            (Ok(_), _) if member.id == self.leader => ("leader", Tone::Good),
            (Ok(_), true) => ("learner", Tone::Plain),
            (Ok(_), false) if self.has_unknown_leader => ("voter", Tone::Plain),
            (Ok(_), false) => ("follower", Tone::Plain),
        }
    }

    /// Whether there is a leader, every member responds, and no alarm is active.
    pub(crate) fn is_healthy(&self) -> bool {
        let response = |member: &Member| {
            member
                .reported
                .as_ref()
                .is_ok_and(|reported| reported.errors.is_empty())
        };
        // A user who may not read the status may not read the alarms either.
        let alarms = self.alarms.as_ref();
        (self.leader != 0 || self.has_unknown_leader)
            && self.members.iter().all(response)
            && alarms.map_or(self.has_unknown_leader, Vec::is_empty)
    }

    fn name(&self, id: u64) -> String {
        let member = self.members.iter().find(|member| member.id == id);
        member.map_or_else(|| format!("{id:x}"), display_name)
    }

    fn fullest(&self) -> Option<&MemberStatus> {
        let reported = self
            .members
            .iter()
            .filter_map(|member| member.reported.as_ref().ok());
        let reported = reported.filter(|reported| !reported.version.is_empty());
        reported.max_by_key(|reported| reported.size)
    }

    /// The replicated alarms, then the full disks that members report themselves.
    fn all_alarms(&self) -> Result<Vec<(String, u64)>, String> {
        let is_full = |member: &&Member| {
            let reported = member.reported.as_ref();
            reported.is_ok_and(|reported| reported.errors.iter().any(|error| error == DISK_FULL))
        };
        let full = self.members.iter().filter(is_full);
        let mut alarms = self.alarms.clone()?;
        alarms.extend(full.map(|member| (DISK_FULL.to_owned(), member.id)));
        Ok(alarms)
    }

    fn alarms_text(&self) -> Result<String, String> {
        let alarms = self.all_alarms()?;
        let labels = alarms
            .iter()
            .map(|(kind, member)| format!("{kind} on {}", self.name(*member)));
        let labels: Vec<String> = labels.collect();
        Ok(labels.join(", "))
    }

    pub(crate) fn page(&self, now: i64, style: Style) -> String {
        let mut lines: Vec<Vec<Cell>> = Vec::new();
        let mut line = |label: &str, text: String, tone| {
            lines.push(vec![label.into(), Cell::new(&text, tone)]);
        };
        let responding = self
            .members
            .iter()
            .filter(|member| member.reported.is_ok())
            .count();
        let (leader, tone) = match self.leader {
            0 if self.has_unknown_leader => (
                "a leader that this user may not look up".to_owned(),
                Tone::Plain,
            ),
            0 => ("NO LEADER".to_owned(), Tone::Bad),
            id => (format!("leader {}", self.name(id)), Tone::Plain),
        };
        let answering = match &self.fleet {
            Some(fleet) => fleet.voters_text(),
            None => format!("{responding} of {} members answer", self.members.len()),
        };
        let (id, term) = (self.cluster, self.term);
        line(
            "cluster",
            format!("{id:x}, {answering}, {leader}, term {term}"),
            tone,
        );
        if let Some(fleet) = &self.fleet {
            let all_answer = fleet.rows.iter().all(|row| fleet.answers(row));
            let tone = if all_answer { Tone::Plain } else { Tone::Bad };
            let text = fleet.hosts_text();
            line("hosts", text, tone);
        }
        match &self.compacted {
            Ok(compacted) => line(
                "history",
                format!(
                    "revision {}, kept from {} on ({} revisions)",
                    self.revision,
                    compacted + 1,
                    self.revision - compacted
                ),
                Tone::Plain,
            ),
            Err(reason) => line(
                "history",
                format!("revision {}, kept since: {reason}", self.revision),
                Tone::Plain,
            ),
        }
        if let Some(reported) = self.fullest() {
            let (text, tone) = match (reported.size * 100).checked_div(reported.quota) {
                Some(percent) => (
                    format!(
                        "{} of {} ({percent} %)",
                        bytes(reported.size),
                        bytes(reported.quota)
                    ),
                    if percent < QUOTA_WARNING {
                        Tone::Plain
                    } else {
                        Tone::Warn
                    },
                ),
                None => (
                    format!("{}, quota not reported", bytes(reported.size)),
                    Tone::Plain,
                ),
            };
            line("size", text, tone);
        }
        match self.alarms_text() {
            Ok(labels) if labels.is_empty() => line("alarms", "none".to_owned(), Tone::Plain),
            Ok(labels) => line("alarms", labels, Tone::Bad),
            Err(reason) => line("alarms", format!("not known: {reason}"), Tone::Warn),
        }
        match &self.leases {
            Ok(leases) => {
                let mut text =
                    format!("{}, {} near their end", leases.count, leases.expiring.len());
                if leases.queried < leases.count {
                    text = format!("{text} (of {} checked)", leases.queried);
                }
                line("leases", text, Tone::Plain);
            }
            Err(reason) => line("leases", format!("not known: {reason}"), Tone::Warn),
        }
        // A fleet's table has no column for the member's own errors.
        let has_errors = self.fleet.is_some() && self.leader != 0;
        for member in self.members.iter().filter(|_| has_errors) {
            for error in member.reported.iter().flat_map(|one| &one.errors) {
                line("error", format!("{}: {error}", member.name), Tone::Bad);
            }
        }
        for text in &self.certificates {
            line("certificate", text.clone(), Tone::Warn);
        }
        // Drop the empty header line.
        let mut text = render_table(&["", ""], &lines, style).split_off(1);
        text.push('\n');
        text.push_str(&match &self.fleet {
            Some(fleet) => hosts_page::short_page(fleet, now, style),
            None => self.members_table(style),
        });
        if let Ok(leases) = &self.leases
            && !leases.expiring.is_empty()
        {
            text.push('\n');
            text.push_str(&leases.table(style));
        }
        text
    }

    fn members_table(&self, style: Style) -> String {
        let first = self
            .members
            .iter()
            .filter_map(|member| member.reported.as_ref().ok());
        let first = first.map(|reported| reported.applied).max().unwrap_or(0);
        let rows: Vec<Vec<Cell>> = self
            .members
            .iter()
            .map(|member| {
                let (role, tone) = self.role(member);
                let mut row = vec![
                    display_name(member).into(),
                    format!("{:x}", member.id).into(),
                    Cell::new(role, tone),
                ];
                match &member.reported {
                    Ok(reported) if reported.version.is_empty() => {
                        row.resize_with(7, Cell::default);
                        row.extend([member.endpoint.as_str().into(), Cell::default()]);
                    }
                    Ok(reported) => row.extend([
                        reported.version.as_str().into(),
                        bytes(reported.size).into(),
                        reported.applied.to_string().into(),
                        (first - reported.applied).to_string().into(),
                        member.endpoint.as_str().into(),
                        Cell::new(&reported.errors.join(", "), Tone::Bad),
                    ]),
                    Err(reason) => row.extend([
                        Cell::default(),
                        Cell::default(),
                        Cell::default(),
                        Cell::default(),
                        member.endpoint.as_str().into(),
                        Cell::new(reason, Tone::Bad),
                    ]),
                }
                row
            })
            .collect();
        let head = [
            "MEMBER", "ID", "ROLE", "VERSION", "SIZE", "APPLIED", "BEHIND", "ENDPOINT", "ERROR",
        ];
        render_table(&head, &rows, style)
    }

    pub(crate) fn json(&self, now: i64) -> Value {
        let members: Vec<Value> = self
            .members
            .iter()
            .map(|member| {
                let mut value = json!({
                    "id": format!("{:x}", member.id),
                    "name": member.name,
                    "endpoint": member.endpoint,
                    "role": self.role(member).0,
                });
                let more = match &member.reported {
                    Ok(reported) if reported.version.is_empty() => json!({
                        "version": null,
                        "size_bytes": null,
                        "quota_bytes": null,
                        "applied_index": null,
                        "errors": reported.errors,
                    }),
                    Ok(reported) => json!({
                        "version": reported.version,
                        "size_bytes": reported.size,
                        "quota_bytes": reported.quota,
                        "applied_index": reported.applied,
                        "errors": reported.errors,
                    }),
                    Err(reason) => json!({ "error": reason }),
                };
                if let (Some(value), Value::Object(more)) = (value.as_object_mut(), more) {
                    value.extend(more);
                }
                value
            })
            .collect();
        let alarms = self.all_alarms().map(|alarms| {
            let alarm_json = |(kind, member): &(String, u64)| json!({ "alarm": kind, "member": self.name(*member) });
            alarms.iter().map(alarm_json).collect::<Vec<_>>()
        });
        let leases = self.leases.as_ref().map(|leases| {
            let expiring = leases.expiring.iter().map(|lease| {
                json!({
                    "id": format!("{:x}", lease.id),
                    "left_seconds": lease.left,
                    "granted_seconds": lease.granted,
                    "keys": lease.keys,
                    "key": lease.key,
                })
            });
            json!({
                "count": leases.count,
                "queried": leases.queried,
                "expiring": expiring.collect::<Vec<_>>(),
            })
        });
        let mut all = json!({
            "cluster": format!("{:x}", self.cluster),
            "healthy": self.is_healthy(),
            "revision": self.revision,
            "compacted_revision": self.compacted.as_ref().ok(),
            "term": self.term,
            "leader": (self.leader != 0).then(|| self.name(self.leader)),
            "members": members,
            "alarms": alarms.unwrap_or_default(),
            "leases": leases.unwrap_or(Value::Null),
        });
        if !self.certificates.is_empty() {
            all["certificates"] = json!(self.certificates);
        }
        if let Some(fleet) = &self.fleet {
            all["hosts"] = hosts::json(fleet, now);
        }
        all
    }

    /// The values that `--watch` compares between polls, by name.
    pub(crate) fn facts(&self) -> BTreeMap<String, String> {
        let mut facts = self
            .fleet
            .as_ref()
            .map(hosts_page::facts)
            .unwrap_or_default();
        for member in self.members.iter().filter(|_| self.fleet.is_none()) {
            let role = self.role(member).0;
            let summary = match &member.reported {
                Ok(reported) => format!("{role} {}", reported.version),
                Err(_) => role.to_owned(),
            };
            facts.insert(format!("member {}", display_name(member)), summary);
        }
        let alarms = self.alarms_text().unwrap_or_default();
        if !alarms.is_empty() {
            facts.insert("alarms".to_owned(), alarms);
        }
        if !self.certificates.is_empty() {
            facts.insert("certificates".to_owned(), self.certificates.join(", "));
        }
        if self.leader == 0 && !self.has_unknown_leader {
            facts.insert("leader".to_owned(), "none".to_owned());
        }
        for lease in self.leases.iter().flat_map(|leases| &leases.expiring) {
            let summary = format!("near its end ({})", lease.key);
            facts.insert(format!("lease {:x}", lease.id), summary);
        }
        facts
    }
}

impl Leases {
    fn table(&self, style: Style) -> String {
        let row = |lease: &Lease| {
            vec![
                Cell::from(format!("{:x}", lease.id)),
                Cell::new(&format_seconds(lease.left), Tone::Warn),
                format_seconds(lease.granted).into(),
                lease.keys.to_string().into(),
                lease.key.as_str().into(),
            ]
        };
        let rows: Vec<Vec<Cell>> = self.expiring.iter().map(row).collect();
        render_table(&["LEASE", "LEFT", "OF", "KEYS", "FIRST KEY"], &rows, style)
    }
}

/// A changed value: name, old value, new value.
pub(crate) type FactChange = (String, Option<String>, Option<String>);

/// Compares two results of [`ClusterStatus::facts`].
pub(crate) fn changed_facts(
    old: &BTreeMap<String, String>,
    new: &BTreeMap<String, String>,
) -> Vec<FactChange> {
    let mut names: Vec<&String> = old.keys().chain(new.keys()).collect();
    names.sort_unstable();
    names.dedup();
    names
        .into_iter()
        .filter(|name| old.get(*name) != new.get(*name))
        .map(|name| (name.clone(), old.get(name).cloned(), new.get(name).cloned()))
        .collect()
}

#[cfg(test)]
#[path = "status_tests.rs"]
mod tests;
