//! Pure: renders `muster hosts` from a fleet's table of hosts, the leader's reports on them, and probes of their ports.
//! `fleet.rs` collects the data. `now` is in nanoseconds since 1970.

use std::collections::BTreeMap;

use catalog::fleet::{HOSTS_PREFIX, Host, HostStatus, PORT_DEFAULT, STATUS_PREFIX, Vote};
use catalog::overrides::{Override, Overrides, Target};
use catalog::record::State;
use serde_json::{Value, json};
use store_client::majority::Port;

use super::table::{Cell, Tone, age, format_seconds, printable};

pub(super) const NO_FLEET: &str =
    "no fleet: this host is on its own. `muster invite` prints the command that adds another\n";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fleet {
    /// Sorted by name.
    pub(crate) rows: Vec<Row>,
    pub(crate) revision: i64,
    /// Whether a majority confirmed the read. If not, the leader's reports may be out of date.
    pub(crate) is_current: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Row {
    pub(crate) host: Host,
    /// `None` until the leader has asked the host once.
    pub(crate) status: Option<HostStatus>,
    /// Its port as seen from here, if that was probed.
    pub(crate) port: Option<Port>,
    /// The state that an override gives all its containers.
    pub(crate) drained: Option<State>,
    /// For a silent host: the TTL of its registrator's lease, if that has not ended.
    pub(crate) lease_seconds: Option<i64>,
}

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

impl Row {
    pub(crate) fn vote(&self) -> Vote {
        self.status.as_ref().map_or(Vote::None, |one| one.vote)
    }

    pub(crate) fn is_voter(&self) -> bool {
        matches!(self.vote(), Vote::Leader | Vote::Voter)
    }

    /// The version of muster; empty if it is not known.
    pub(crate) fn program(&self) -> &str {
        self.status.as_ref().map_or("", |one| &one.program)
    }

    /// The leader's last contact with a host that is silent.
    pub(crate) fn silent_since(&self) -> Option<&str> {
        self.status.as_ref()?.silent_since.as_deref()
    }

    /// The problem that the leader reports.
    pub(crate) fn reported(&self) -> Option<&str> {
        self.status.as_ref()?.problem.as_deref()
    }

    /// Such as `from here, port 4380 is closed`.
    pub(crate) fn port_problem(&self) -> Option<String> {
        let state = self.port.filter(|state| *state != Port::Open)?;
        Some(format!("from here, port {} {state}", self.host.port))
    }

    /// The leader's report and the failed probes, in one line.
    pub(crate) fn problem(&self) -> Option<String> {
        match (self.reported(), self.port_problem()) {
            // For a silent host, both usually say the same.
            (Some(reported), Some(ports)) if self.silent_since().is_none() => {
                Some(format!("{reported}; {ports}"))
            }
            (reported, ports) => reported.map(str::to_owned).or(ports),
        }
    }

    fn parts(&self) -> &[String] {
        self.status.as_ref().map_or(&[], |one| &one.parts)
    }

    pub(super) fn role(&self) -> String {
        match (self.host.leaving, self.drained) {
            (true, _) => format!("{}, leaving", self.host.role),
            (false, Some(state)) => format!("{}, {state}", self.host.role),
            (false, None) => self.host.role.to_string(),
        }
    }
}

impl Fleet {
    /// With a majority this is the leader's view, which lags by seconds, so a closed port overrules it. Without one, only
    /// the probe counts.
    pub(crate) fn answers(&self, row: &Row) -> bool {
        match self.is_current {
            true => row.silent_since().is_none() && row.port != Some(Port::Closed),
            false => row.port == Some(Port::Open),
        }
    }

    /// Whether there is a majority, and every host answers without a problem. Also true outside a fleet.
    pub(crate) fn is_healthy(&self) -> bool {
        let is_healthy = |row| self.is_current && self.answers(row) && self.problem(row).is_none();
        self.rows.iter().all(is_healthy)
    }

    /// The host's own problem, or else why requests do not get there. The notes below the table have the details.
    pub(super) fn problem(&self, row: &Row) -> Option<String> {
        let misses_it = |from: &Row| {
            let mut status = from.status.iter().filter(|_| self.answers(from));
            status.any(|one| one.unreached.contains_key(&row.host.name))
        };
        row.problem().or_else(|| {
            let status = row.status.as_ref().filter(|_| self.answers(row))?;
            if status.relay_fault.is_some() {
                return Some("its relay does not run".to_owned());
            }
            let callers = names(self, misses_it);
            (!callers.is_empty()).then(|| format!("no requests arrive from {callers}"))
        })
    }

    /// The number of voters that answer, and that of all voters.
    pub(crate) fn voters(&self) -> (usize, usize) {
        let voters = self.rows.iter().filter(|row| row.is_voter());
        let answering = voters.clone().filter(|row| self.answers(row));
        (answering.count(), voters.count())
    }

    pub(crate) fn voters_text(&self) -> String {
        let (answering, all) = self.voters();
        format!("{answering} of {all} voters answer")
    }

    /// Such as `4 of 5 answer; silent: h2`.
    pub(crate) fn hosts_text(&self) -> (String, Tone) {
        let silent = self.rows.iter().filter(|row| !self.answers(row));
        let silent: Vec<&str> = silent.map(|row| row.host.name.as_str()).collect();
        let all = self.rows.len();
        let text = format!("{} of {all} answer", all - silent.len());
        match silent.is_empty() {
            true => (text, Tone::Plain),
            false => (format!("{text}; silent: {}", silent.join(", ")), Tone::Bad),
        }
    }

    pub(super) fn vote(&self, row: &Row) -> &'static str {
        match row.vote() {
            Vote::Leader if self.is_current => "leader",
            Vote::Leader | Vote::Voter => "voter",
            Vote::Learner => "copy",
            Vote::None => "none",
        }
    }

    fn contact(&self, row: &Row, now: i64) -> Cell {
        let silence = row.silent_since().and_then(|since| age(since, now));
        match (self.answers(row), silence) {
            (true, _) if row.status.is_none() => Cell::new("joining", Tone::Warn),
            (true, _) => Cell::new("now", Tone::Good),
            (false, Some(seconds)) => {
                Cell::new(&format!("{} ago", format_seconds(seconds)), Tone::Bad)
            }
            (false, None) => Cell::new("unknown", Tone::Bad),
        }
    }

    pub(super) fn cells(&self, row: &Row, now: i64) -> Vec<Cell> {
        let address = match row.host.port {
            PORT_DEFAULT => row.host.address.to_string(),
            _ => row.host.socket().to_string(),
        };
        vec![
            row.host.name.as_str().into(),
            address.into(),
            row.role().into(),
            self.vote(row).into(),
            row.program().into(),
            row.parts().join(",").into(),
            self.contact(row, now),
            Cell::new(&self.problem(row).unwrap_or_default(), Tone::Bad),
        ]
    }

    pub(crate) fn json(&self, now: i64) -> Value {
        let row = |row: &Row| {
            json!({
                "name": row.host.name,
                "id": row.host.id,
                "address": row.host.address,
                "port": row.host.port,
                // Released fields that no longer have a meaning, like `uses_hop`.
                "hop_port": null,
                "tunnel_port": null,
                "relay": row.host.relay,
                "uses_hop": false,
                "unreached": row.status.as_ref().map(|one| &one.unreached),
                "role": row.host.role,
                "leaving": row.host.leaving,
                "override": row.drained,
                "vote": self.vote(row),
                "version": Some(row.program()).filter(|program| !program.is_empty()),
                "parts": row.parts(),
                "joined_at": row.host.joined_at,
                "state": match (self.answers(row), &row.status) {
                    (true, Some(_)) => "up",
                    (true, None) => "joining",
                    (false, _) => "silent",
                },
                "silent_since": row.silent_since(),
                "silent_seconds": row.silent_since().and_then(|since| age(since, now)),
                "problem": row.problem(),
                "current": self.is_current,
            })
        };
        self.rows.iter().map(row).collect()
    }
}

/// Such as `h1, h2 and h3`.
pub(crate) fn names(fleet: &Fleet, is_wanted: impl Fn(&Row) -> bool) -> String {
    let wanted = fleet.rows.iter().filter(|row| is_wanted(row));
    let names: Vec<&str> = wanted.map(|row| row.host.name.as_str()).collect();
    match names.split_last() {
        Some((last, others @ [_, ..])) => format!("{} and {last}", others.join(", ")),
        _ => names.concat(),
    }
}

#[cfg(test)]
#[path = "hosts_tests.rs"]
pub(crate) mod tests;
