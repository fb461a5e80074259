//! Sends test requests to the instances behind the user's own proxies, whose responses no one counts.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use agent::Failure;
use catalog::reach::{Network, Place, Source, Standing};
use catalog::record::{Record, State};
use catalog::served::Served;

use super::decide::traffic::HINT;
use crate::errors::SETTLE;
use crate::probe::Target;
use crate::prober::{Prober, measure};

/// Each target gets a request per second.
const TARGETS_MAX: usize = 64;

pub(super) struct Probes {
    served: Served,
    here: Place,
    networks: Vec<Network>,
    /// The keys of the records that answered before the change, each with the relay's address if it needs that.
    answering: BTreeMap<String, Option<SocketAddr>>,
    prober: Prober,
}

impl Probes {
    /// Finds out which instances answer before any agent has the values.
    pub(super) async fn start(served: Served, records: &BTreeMap<String, Record>) -> Self {
        let mut probes = Self {
            served,
            here: place::here(""),
            networks: place::networks(),
            answering: BTreeMap::new(),
            prober: Prober::default(),
        };
        let mut targets = Vec::new();
        for (key, record) in records {
            // The relay's addresses of other hosts refuse the connection.
            let relayed: BTreeSet<SocketAddr> = probes
                .served
                .relay_addresses(key)
                .map(|(_, address)| address)
                .collect();
            let ways = [None].into_iter().chain(relayed.into_iter().map(Some));
            targets.extend(ways.filter_map(|relay| probes.target(key, record, relay)));
        }
        targets.truncate(TARGETS_MAX);
        for (target, result) in measure(targets).await {
            if target.fault(&result).is_none() {
                let relay =
                    Some(target.address).filter(|address| catalog::relay::is_loopback(*address));
                probes.answering.entry(target.service).or_insert(relay);
            }
        }
        probes
    }

    pub(super) fn covers(&self, key: &str) -> bool {
        self.answering.contains_key(key)
    }

    /// `watched` is the time for which a group of agents has been in traffic with the values, if it is.
    pub(super) fn evaluate(
        &mut self,
        records: &BTreeMap<String, Record>,
        watched: Option<Duration>,
    ) -> Option<Failure> {
        let answering = self.answering.iter().filter(|_| watched.is_some());
        let targets: Vec<Target> = answering
            .filter_map(|(key, relay)| self.target(key, records.get(key)?, *relay))
            .collect();
        let probes = self.prober.follow(targets.iter());
        let span = watched?.saturating_sub(SETTLE);
        let text = probes.iter().find_map(|probe| probe.failure_within(span))?;
        Some(Failure::new(text).hint(HINT))
    }

    fn target(&self, key: &str, record: &Record, relay: Option<SocketAddr>) -> Option<Target> {
        let refusal =
            self.here
                .refusal(Source::of(record), Standing::Alone, record.address, || {
                    &self.networks[..]
                });
        if record.state != State::Up
            || record.is_secondary()
            || (relay.is_none() && refusal.is_some())
        {
            return None;
        }
        let target = Target::proxied(key, (key, record), &self.served)?;
        Some(Target {
            address: relay.unwrap_or(target.address),
            ..target
        })
    }
}
