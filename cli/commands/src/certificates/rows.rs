//! Pure: Builds the rows of `muster certs` from the store's certificates, the orders, and what the front ends presented.

use std::collections::{BTreeMap, BTreeSet};

use catalog::certificate::order::{Account, Order};
use catalog::certificate::{NO_CERTIFICATE_HINT, ORDERED_PREFIX, names_for};
use catalog::timestamp::format_millis;
use certs::Leaf;
use certs::authority::LOCAL_ISSUER;
use serde_json::{Value, json};

use crate::overview::table::{Cell, Style, Tone, format_seconds, render_table};

/// Renewal starts with a third of the lifetime left. With less than this share, it is overdue.
const OVERDUE_DIVISOR: i64 = 4;
pub(super) const UNTRUSTED: &str = "it comes from a test CA, which clients do not trust";

#[derive(Debug, Default)]
pub(crate) struct Facts {
    /// The hosts of the routes. One that ACME orders for has its service.
    pub(crate) hosts: BTreeMap<String, Option<String>>,
    /// The hosts with a route that requires TLS.
    pub(crate) required: BTreeSet<String>,
    /// By key in the store.
    pub(crate) stored: BTreeMap<String, Leaf>,
    /// By name; empty unless ACME is in use.
    pub(crate) orders: BTreeMap<String, Order>,
    /// Present while an orderer runs.
    pub(crate) account: Option<Account>,
    /// Whether muster runs a proxy, whose certificates are thus known.
    pub(crate) has_built_in: bool,
    /// The front ends that accept HTTPS.
    pub(crate) front_ends: BTreeSet<String>,
    /// For each host, the certificate for it that each front end presented.
    pub(crate) seen: BTreeMap<String, BTreeMap<String, Leaf>>,
}

#[derive(Debug, Default)]
pub(crate) struct Row {
    pub(crate) name: String,
    /// `acme`, `imported`, `file`, `local` or `none`.
    pub(crate) source: &'static str,
    leaf: Option<Leaf>,
    front_ends: BTreeSet<String>,
    pub(crate) is_routed: bool,
    pub(crate) has_expired: bool,
    pub(crate) problem: Option<String>,
    next_attempt: Option<i64>,
}

impl Facts {
    pub(crate) fn rows(&self, now: i64) -> Vec<Row> {
        let mut rows = Vec::from_iter(self.stored.iter().map(|(key, leaf)| Row {
            name: leaf.names.first().unwrap_or(key).clone(),
            source: if key.starts_with(ORDERED_PREFIX) {
                "acme"
            } else {
                "imported"
            },
            leaf: Some(leaf.clone()),
            ..Row::default()
        }));
        let by_der: BTreeMap<&[u8], usize> = self
            .stored
            .values()
            .map(|leaf| &leaf.der[..])
            .zip(0..)
            .collect();
        let stored_names: BTreeSet<&String> =
            self.stored.values().flat_map(|leaf| &leaf.names).collect();
        let mut others: BTreeMap<(&String, &[u8]), Row> = BTreeMap::new();
        // The names for which a front end presented nothing.
        let mut lacking: BTreeMap<String, BTreeSet<&String>> = BTreeMap::new();
        for (host, service) in &self.hosts {
            let seen = self.seen.get(host);
            for (front_end, leaf) in seen.into_iter().flatten() {
                let row = match by_der.get(&leaf.der[..]) {
                    Some(at) => &mut rows[*at],
                    None => others.entry((host, &leaf.der)).or_insert_with(|| Row {
                        name: host.clone(),
                        source: if leaf.issuer.starts_with(LOCAL_ISSUER) {
                            "local"
                        } else {
                            "file"
                        },
                        leaf: Some(leaf.clone()),
                        ..Row::default()
                    }),
                };
                row.front_ends.insert(front_end.clone());
                row.is_routed = true;
            }
            let names = names_for(host);
            let without = self
                .front_ends
                .iter()
                .filter(|one| seen.is_none_or(|seen| !seen.contains_key(*one)));
            let without: BTreeSet<&String> = without.collect();
            let is_covered = seen.is_some() || names.iter().any(|name| stored_names.contains(name));
            let is_failing = |name: &&String| {
                self.orders
                    .get(*name)
                    .is_some_and(|order| order.error.is_some())
            };
            let is_awaited = service.is_some() && self.account.is_some() && !is_covered;
            for name in names
                .iter()
                .filter(is_failing)
                .chain(is_awaited.then_some(host))
            {
                if !stored_names.contains(name) {
                    let name = self
                        .orders
                        .get_key_value(name)
                        .map_or(host, |(name, _)| name);
                    others.entry((name, &[])).or_insert_with(|| Row {
                        name: name.clone(),
                        source: "acme",
                        is_routed: true,
                        ..Row::default()
                    });
                }
            }
            if self.required.contains(host) && self.has_built_in && !is_covered && !is_awaited {
                others.entry((host, &[])).or_insert_with(|| Row {
                    name: host.clone(),
                    source: "none",
                    is_routed: true,
                    ..Row::default()
                });
            }
            // Without a front end that we can ask, every certificate for the host counts as in use.
            if seen.is_none() || !without.is_empty() {
                for name in names {
                    lacking.entry(name).or_default().extend(&without);
                }
            }
        }
        rows.extend(others.into_values());
        for row in &mut rows {
            let names = row.leaf.iter().flat_map(|leaf| &leaf.names);
            let lacking: Vec<_> = names.filter_map(|name| lacking.get(name)).collect();
            row.is_routed |= !lacking.is_empty();
            self.judge(row, &lacking.into_iter().flatten().copied().collect(), now);
        }
        rows.sort_by(|row, other| row.name.cmp(&other.name));
        rows
    }

    fn judge(&self, row: &mut Row, lacking: &BTreeSet<&String>, now: i64) {
        let order = self.orders.get(&row.name).filter(|_| row.source == "acme");
        let times = row
            .leaf
            .as_ref()
            .map(|leaf| (leaf.not_after - now, leaf.not_after - leaf.not_before));
        let is_overdue = times.is_some_and(|(left, lifetime)| left < lifetime / OVERDUE_DIVISOR);
        row.has_expired = times.is_some_and(|(left, _)| left < 0);
        let is_waiting = row.source == "acme"
            && (times.is_none()
                || is_overdue
                || order.is_some_and(|order| order.pending.is_some()));
        let account = self.account.as_ref().filter(|_| is_waiting);
        let service = self.hosts.get(&row.name).and_then(Option::as_ref);
        let failure = account
            .and_then(|account| Some((account.error.clone()?, account.retry_at)))
            .or_else(|| {
                Some((
                    order?.error.clone()?,
                    order?.retry_at.max(order?.limited_until),
                ))
            });
        row.next_attempt = failure.as_ref().map(|(_, at)| *at).filter(|at| *at > now);
        let held_back = || {
            Some(format!(
                "not ordered for the service {}: {}",
                service?,
                account?.held_back.get(service?)?
            ))
        };
        let ending = || match row.source {
            "none" => Some(format!(
                "its route requires TLS, and it has no certificate; {NO_CERTIFICATE_HINT}"
            )),
            _ if row.leaf.as_ref().is_some_and(|leaf| leaf.not_before > now) => {
                Some("it is not valid yet".to_owned())
            }
            "acme" if row.leaf.as_ref().is_some_and(|leaf| !leaf.may_be_trusted()) => Some(
                format!("{UNTRUSTED}; change --acme-directory to replace it"),
            ),
            _ if !is_overdue => None,
            _ if row.has_expired => Some("it has expired".to_owned()),
            "acme" if self.account.is_none() => {
                Some("it ends soon, and no process with --acme runs".to_owned())
            }
            _ => Some("it ends soon".to_owned()),
        };
        let missing = || {
            let names = Vec::from_iter(lacking.iter().map(|name| name.as_str())).join(", ");
            (!names.is_empty()).then(|| format!("not served by {names}; its log has the reason"))
        };
        let problem = failure
            .map(|(error, _)| error)
            .or_else(held_back)
            .or_else(ending)
            .or_else(missing);
        row.problem = problem.filter(|_| row.is_routed);
    }
}

impl Row {
    pub(crate) fn to_json(&self) -> Value {
        let leaf = self.leaf.as_ref();
        json!({
            "name": self.name,
            "names": leaf.map_or(&[][..], |leaf| &leaf.names),
            "source": self.source,
            "issuer": leaf.map(|leaf| &leaf.issuer),
            "not_before": leaf.map(|leaf| timestamp(leaf.not_before)),
            "not_after": leaf.map(|leaf| timestamp(leaf.not_after)),
            "routed": self.is_routed,
            "proxies": self.front_ends,
            "problem": self.problem,
            "next_attempt": self.next_attempt.map(timestamp),
        })
    }

    /// Its name, and those of its certificate.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        let names = self.leaf.iter().flat_map(|leaf| &leaf.names);
        names.chain([&self.name]).map(String::as_str)
    }

    /// `None` while it has no certificate.
    pub(crate) fn issuer(&self) -> Option<&str> {
        self.leaf.as_ref().map(|leaf| &*leaf.issuer)
    }

    pub(crate) fn state(&self, now: i64) -> Cell {
        let next = self
            .next_attempt
            .map(|at| format!(" (next attempt in {})", format_seconds(at - now)));
        match (&self.problem, &self.leaf) {
            (Some(problem), _) => {
                Cell::new(&format!("{problem}{}", next.unwrap_or_default()), Tone::Bad)
            }
            (None, None) => Cell::new("being ordered", Tone::Warn),
            (None, Some(_)) if self.is_routed => Cell::new("ok", Tone::Good),
            (None, Some(_)) => "not in use".into(),
        }
    }

    fn cells(&self, now: i64) -> Vec<Cell> {
        let end = self.leaf.as_ref().map(|leaf| match leaf.not_after - now {
            left @ 0.. => format!("{} (in {})", date(leaf.not_after), format_seconds(left)),
            _ => format!("{} (expired)", date(leaf.not_after)),
        });
        let front_ends = Vec::from_iter(self.front_ends.iter().map(String::as_str)).join(", ");
        let or_dash = |text: &str| Cell::from(if text.is_empty() { "-" } else { text });
        vec![
            self.name.as_str().into(),
            self.source.into(),
            or_dash(self.leaf.as_ref().map_or("", |leaf| &leaf.issuer)),
            or_dash(&end.unwrap_or_default()),
            or_dash(&front_ends),
            self.state(now),
        ]
    }
}

pub(crate) fn table(rows: &[Row], now: i64, style: Style) -> String {
    if rows.is_empty() {
        return "no certificates; `muster up --proxy --acme EMAIL` orders them, and `muster certs import PATH` adds yours\n".to_owned();
    }
    let cells: Vec<_> = rows.iter().map(|row| row.cells(now)).collect();
    render_table(
        &["NAME", "SOURCE", "ISSUER", "ENDS", "SERVED BY", "STATE"],
        &cells,
        style,
    )
}

pub(super) fn timestamp(seconds: i64) -> String {
    format_millis(u64::try_from(seconds).unwrap_or(0).saturating_mul(1_000))
}

pub(super) fn date(seconds: i64) -> String {
    timestamp(seconds).split('T').take(1).collect()
}
