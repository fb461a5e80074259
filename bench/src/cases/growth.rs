//! How puts change as there are more clients, and as there are more keys. `report` puts the steps side by side.

use super::bulk;
use super::put::RandomPuts;
use super::{Case, CaseError, Figures, Run, Settings};
use crate::contender::Contender;
use crate::cores::Mode;
use crate::sample::Sample;

/// Cases that differ in one number.
pub(crate) struct Growth {
    /// What grows.
    pub(crate) of: &'static str,
    /// By how many there are.
    pub(crate) steps: &'static [(u64, &'static Case)],
}

/// More clients.
pub(crate) const OF_CLIENTS: Growth = Growth {
    of: "clients",
    steps: &[
        (1, &CLIENTS_1),
        (10, &CLIENTS_10),
        (100, &CLIENTS_100),
        (1_000, &CLIENTS_1_000),
        (10_000, &CLIENTS_10_000),
    ],
};

/// More keys.
pub(crate) const OF_KEYS: Growth = Growth {
    of: "keys",
    steps: &[
        (10_000, &KEYS_10_000),
        (100_000, &KEYS_100_000),
        (1_000_000, &KEYS_1_000_000),
        (5_000_000, &KEYS_5_000_000),
    ],
};

/// See [`OF_CLIENTS`].
pub(crate) const CLIENTS_1: Case = by_clients::<1>("clients-1");
/// See [`OF_CLIENTS`].
pub(crate) const CLIENTS_10: Case = by_clients::<10>("clients-10");
/// See [`OF_CLIENTS`].
pub(crate) const CLIENTS_100: Case = by_clients::<100>("clients-100");
/// See [`OF_CLIENTS`].
pub(crate) const CLIENTS_1_000: Case = by_clients::<1_000>("clients-1000");
/// See [`OF_CLIENTS`].
pub(crate) const CLIENTS_10_000: Case = by_clients::<10_000>("clients-10000");

/// See [`OF_KEYS`].
pub(crate) const KEYS_10_000: Case = by_keys::<10_000>("keys-10000");
/// See [`OF_KEYS`].
pub(crate) const KEYS_100_000: Case = by_keys::<100_000>("keys-100000");
/// See [`OF_KEYS`].
pub(crate) const KEYS_1_000_000: Case = by_keys::<1_000_000>("keys-1000000");
/// See [`OF_KEYS`].
pub(crate) const KEYS_5_000_000: Case = by_keys::<5_000_000>("keys-5000000");

/// The server has a core of its own: what a put costs it is not blurred by what its clients cost.
const fn by_clients<const CLIENTS: usize>(name: &'static str) -> Case {
    Case {
        name,
        about: "durable put of a random key by so many clients; request sent to answer received",
        modes: &[Mode::Pinned],
        contenders: &[Contender::Etcd, Contender::Muster],
        members: 1,
        figures: Figures::Growth,
        run: |run| puts(run, CLIENTS, run.settings),
    }
}

const fn by_keys<const KEYS: u64>(name: &'static str) -> Case {
    Case {
        about: "durable put of a random key out of so many, all there, many clients; request sent to answer received",
        run: |run| {
            let settings = Settings {
                keys: KEYS,
                ..run.settings.clone()
            };
            puts(run, settings.clients, &settings)
        },
        ..by_clients::<0>(name)
    }
}

/// Measures puts into a store that has every key.
fn puts(run: &Run<'_>, clients: usize, settings: &Settings) -> Result<Sample, CaseError> {
    bulk::fill(run, settings, 1)?;
    let mut puts = RandomPuts::new(settings, run.seed);
    run.measure(settings.connections, clients, &mut puts)
}
