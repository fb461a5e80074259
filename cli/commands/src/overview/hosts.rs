//! Pure: renders `muster hosts` from a fleet's table of hosts, the leader's reports on them, and probes of their ports.
//! `fleet.rs` collects the data. `now` is in nanoseconds since 1970.

use std::collections::BTreeMap;

use catalog::fleet::{HOSTS_PREFIX, Host, HostStatus, PORT_DEFAULT, STATUS_PREFIX, Vote};
use catalog::overrides::{Override, Overrides, Target};
use catalog::record::State;
use serde_json::{Value, json};
use verdict::hosts::{Fleet, Row};

use super::table::{Cell, Tone, age, format_seconds, printable};

pub(super) const NO_FLEET: &str =
    "no fleet: this host is on its own. `muster invite` prints the command that adds another\n";

/// The nodes that an override takes out of traffic, with their state. Other keys are left out.
pub(crate) fn drained<'a>(
    pairs: impl IntoIterator<Item = (&'a [u8], &'a [u8])>,
) -> BTreeMap<String, State> {
    let texts = pairs
        .into_iter()
        .filter_map(|(key, value)| Some((str::from_utf8(key).ok()?, value)));
    let of_node = |(target, one): (&Target, &Override)| match target {
        Target::Node(name) => Some((
            printable(name),
            one.state.filter(|state| *state > State::Up)?,
        )),
        _ => None,
    };
    Overrides::read(texts).iter().filter_map(of_node).collect()
}

/// Joins the hosts with their statuses. Other keys and unreadable values are left out. A host chooses the texts in its
/// status, so they are made printable here.
pub(crate) fn rows<'a>(pairs: impl IntoIterator<Item = (&'a [u8], &'a [u8])>) -> Vec<Row> {
    let (mut hosts, mut statuses) = (BTreeMap::new(), BTreeMap::new());
    for (key, value) in pairs {
        if let Some(name) = key.strip_prefix(HOSTS_PREFIX.as_bytes()) {
            hosts.extend(Host::from_json(value).map(|host| (name, host)));
        } else if let Some(name) = key.strip_prefix(STATUS_PREFIX.as_bytes()) {
            let status = serde_json::from_slice::<HostStatus>(value).ok();
            statuses.extend(status.map(|status| (name, status)));
        }
    }
    let row = |(name, host): (&[u8], Host)| Row {
        host: Host {
            name: printable(&host.name),
            ..host
        },
        status: statuses.get(name).cloned().map(|status| HostStatus {
            program: printable(&status.program),
            problem: status.problem.as_deref().map(printable),
            relay_fault: status.relay_fault.as_deref().map(printable),
            unreached: (status.unreached.iter())
                .map(|(name, reason)| (printable(name), printable(reason)))
                .collect(),
            ..status
        }),
        port: None,
        drained: None,
        lease_seconds: None,
    };
    hosts.into_iter().map(row).collect()
}

pub(super) fn role(row: &Row) -> String {
    match (row.host.leaving, row.drained) {
        (true, _) => format!("{}, leaving", row.host.role),
        (false, Some(state)) => format!("{}, {state}", row.host.role),
        (false, None) => row.host.role.to_string(),
    }
}

pub(super) fn vote(fleet: &Fleet, row: &Row) -> &'static str {
    match row.vote() {
        Vote::Leader if fleet.is_current => "leader",
        Vote::Leader | Vote::Voter => "voter",
        Vote::Learner => "copy",
        Vote::None => "none",
    }
}

fn contact(fleet: &Fleet, row: &Row, now: i64) -> Cell {
    let silence = row.silent_since().and_then(|since| age(since, now));
    match (fleet.answers(row), silence) {
        (true, _) if row.status.is_none() => Cell::new("joining", Tone::Warn),
        (true, _) => Cell::new("now", Tone::Good),
        (false, Some(seconds)) => Cell::new(&format!("{} ago", format_seconds(seconds)), Tone::Bad),
        (false, None) => Cell::new("unknown", Tone::Bad),
    }
}

pub(super) fn cells(fleet: &Fleet, row: &Row, now: i64) -> Vec<Cell> {
    let address = match row.host.port {
        PORT_DEFAULT => row.host.address.to_string(),
        _ => row.host.socket().to_string(),
    };
    vec![
        row.host.name.as_str().into(),
        address.into(),
        role(row).into(),
        vote(fleet, row).into(),
        row.program().into(),
        row.parts().join(",").into(),
        contact(fleet, row, now),
        Cell::new(&fleet.problem(row).unwrap_or_default(), Tone::Bad),
    ]
}

pub(crate) fn json(fleet: &Fleet, now: i64) -> Value {
    let row = |row: &Row| {
        json!({
            "name": row.host.name,
            "id": row.host.id,
            "address": row.host.address,
            "port": row.host.port,
            "unreached": row.status.as_ref().map(|one| &one.unreached),
            "role": row.host.role,
            "leaving": row.host.leaving,
            "override": row.drained,
            "vote": vote(fleet, row),
            "version": Some(row.program()).filter(|program| !program.is_empty()),
            "parts": row.parts(),
            "joined_at": row.host.joined_at,
            "state": match (fleet.answers(row), &row.status) {
                (true, Some(_)) => "up",
                (true, None) => "joining",
                (false, _) => "silent",
            },
            "silent_since": row.silent_since(),
            "silent_seconds": row.silent_since().and_then(|since| age(since, now)),
            "problem": row.problem(),
            "current": fleet.is_current,
        })
    };
    fleet.rows.iter().map(row).collect()
}

#[cfg(test)]
#[path = "hosts_tests.rs"]
pub(crate) mod tests;
