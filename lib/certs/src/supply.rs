//! All certificates that a front end can serve: those of a folder, those of the store, and its own. Keeps what it has
//! opened or signed, so that a render repeats none of that work, and keeps the last good certificate of each origin.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};

use catalog::certificate::Stored;
use parking_lot::{Mutex, MutexGuard};

use crate::authority::{self, Authority, SignError};
use crate::bundle::Bundle;
use crate::folder::Found;
use crate::sealing::SealingKey;

/// Leaves that stay cached although the last render did not use them. Another resource may.
const SPARE_LEAVES_MAX: usize = 256;

#[derive(Default)]
pub struct Supply {
    key: Option<SealingKey>,
    private_domains: Vec<String>,
    /// The signer with its stand-in, made on first use.
    authority: OnceLock<Result<(Authority, Arc<Bundle>), SignError>>,
    /// The Unix time at which a choice may change; 0 for never. Outside `state`, which a render may hold for long.
    next_change: AtomicI64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// By [`Slot::name`].
    files: BTreeMap<String, Slot>,
    file_faults: Vec<String>,
    /// By key in the store.
    stored: BTreeMap<String, Opened>,
    /// By start of the period and names.
    leaves: BTreeMap<(i64, Vec<String>), Arc<Bundle>>,
    /// The ids of the bundles that the last render chose.
    served: BTreeSet<String>,
}

struct Opened {
    value: Vec<u8>,
    slot: Option<Slot>,
    fault: Option<String>,
}

/// The certificate of one origin.
#[derive(Debug, Clone)]
pub struct Slot {
    /// The key in the store, or the file with the certificate's first name. A renewal keeps it.
    pub name: String,
    pub current: Arc<Bundle>,
    /// The one that was served before, in case the proxy rejects `current`.
    pub previous: Option<Arc<Bundle>>,
}

/// The certificates of the folder and the store.
#[derive(Debug, Default)]
pub struct Stock {
    pub slots: Vec<Slot>,
    /// One line for each that cannot be used.
    pub faults: Vec<String>,
}

impl Slot {
    fn new(name: String, bundle: Bundle, old: Option<Self>, served: &BTreeSet<String>) -> Self {
        let previous = old.and_then(|old| {
            match old.current.id != bundle.id && served.contains(&old.current.id) {
                true => Some(old.current),
                false => old.previous,
            }
        });
        Self {
            name,
            current: Arc::new(bundle),
            previous,
        }
    }
}

impl Supply {
    #[must_use]
    pub fn new(key: Option<SealingKey>, private_domains: Vec<String>) -> Self {
        Self {
            key,
            private_domains,
            ..Self::default()
        }
    }

    /// The further domains of the local CA.
    #[must_use]
    pub fn private_domains(&self) -> &[String] {
        &self.private_domains
    }

    /// The time in Unix seconds.
    #[must_use]
    pub fn now(&self) -> i64 {
        agent::clock::unix_seconds()
    }

    /// Replaces the certificates of the folder. A file that has a fault now keeps its last good ones.
    pub fn set_folder(&self, found: Found) {
        let state = &mut *self.state();
        let mut old = std::mem::take(&mut state.files);
        for bundle in found.bundles {
            let host = bundle.leaf.names.first().map_or("", String::as_str);
            let mut name = format!("{} for {host}", bundle.origin);
            while state.files.contains_key(&name) {
                name.push('+');
            }
            let slot = Slot::new(name.clone(), bundle, old.remove(&name), &state.served);
            state.files.insert(name, slot);
        }
        old.retain(|_, slot| {
            let mut paths = Path::new(&slot.current.origin).ancestors();
            paths.any(|path| found.faults.contains_key(path))
        });
        state.files.append(&mut old);
        let faults = found.faults.iter();
        state.file_faults = faults
            .map(|(path, reason)| skipped(&path.display().to_string(), reason))
            .collect();
    }

    /// Reports that the folder cannot be read. Its certificates stay.
    pub fn set_folder_fault(&self, fault: String) {
        self.state().file_faults = vec![fault];
    }

    /// `stored` has the store's keys and values; `None` for a render that does not read from the store.
    pub fn stock(&self, stored: Option<&[(&str, &[u8])]>) -> Stock {
        let state = &mut *self.state();
        let mut stock = Stock {
            slots: state.files.values().cloned().collect(),
            faults: state.file_faults.clone(),
        };
        let Some(stored) = stored else {
            return stock;
        };
        let mut old = std::mem::take(&mut state.stored);
        for &(name, value) in stored {
            let opened = match old.remove(name) {
                Some(known) if known.value == value => known,
                known => {
                    let slot = known.and_then(|known| known.slot);
                    let (slot, fault) = match self.open(name, value) {
                        Ok(bundle) => {
                            let name = name.to_owned();
                            (Some(Slot::new(name, bundle, slot, &state.served)), None)
                        }
                        Err(reason) => (slot, Some(skipped(name, &reason))),
                    };
                    let value = value.to_vec();
                    Opened { value, slot, fault }
                }
            };
            stock.slots.extend(opened.slot.clone());
            stock.faults.extend(opened.fault.clone());
            state.stored.insert(name.to_owned(), opened);
        }
        stock
    }

    fn open(&self, name: &str, value: &[u8]) -> Result<Bundle, String> {
        // serde's message may quote the value.
        let stored = serde_json::from_slice::<Stored>(value);
        let stored = stored.map_err(|_| "its value is damaged")?;
        let key = self.key.as_ref();
        let key = key.ok_or("its private key is sealed; give the key with --sealing-key")?;
        Bundle::open(&stored, key, name).map_err(|error| error.to_string())
    }

    /// The stand-in and the leaves for these private names; `None` without a sealing key.
    pub fn sign(&self, names: &[&str], now: i64) -> Option<Result<Signed, SignError>> {
        self.key.as_ref().map(|key| self.sign_with(key, names, now))
    }

    fn sign_with(&self, key: &SealingKey, names: &[&str], now: i64) -> Result<Signed, SignError> {
        let made = self.authority.get_or_init(|| {
            let authority = Authority::new(key)?;
            let stand_in = Arc::new(authority.stand_in()?);
            Ok((authority, stand_in))
        });
        let (authority, stand_in) = made.as_ref().map_err(Clone::clone)?;
        let (start, next) = authority::period(now);
        self.expect_change(next);
        let cache = &mut self.state().leaves;
        let mut used = BTreeMap::new();
        for group in authority::groups(names) {
            let group = (start, group);
            let leaf = match cache.remove(&group) {
                Some(leaf) => leaf,
                None => Arc::new(authority.leaf(&group.1, start)?),
            };
            used.insert(group, leaf);
        }
        let leaves = used.values().cloned().collect();
        if cache.len() > SPARE_LEAVES_MAX {
            cache.clear();
        }
        cache.append(&mut used);
        Ok(Signed {
            stand_in: stand_in.clone(),
            leaves,
        })
    }

    /// Records the ids of the bundles that a render chose.
    pub fn set_served(&self, ids: BTreeSet<String>) {
        self.state().served = ids;
    }

    /// Records a time at which a render would choose differently.
    pub fn expect_change(&self, time: i64) {
        let earlier = |known| (known == 0 || time < known).then_some(time);
        // Fails if an earlier time is known.
        let _ = self
            .next_change
            .try_update(Ordering::SeqCst, Ordering::SeqCst, earlier);
    }

    #[must_use]
    pub fn next_change(&self) -> Option<i64> {
        Some(self.next_change.load(Ordering::SeqCst)).filter(|time| *time != 0)
    }

    /// Forgets [`Self::next_change`]. The renders that follow set it again.
    pub fn clear_next_change(&self) {
        self.next_change.store(0, Ordering::SeqCst);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// The certificates that a front end makes itself.
#[derive(Debug)]
pub struct Signed {
    pub stand_in: Arc<Bundle>,
    pub leaves: Vec<Arc<Bundle>>,
}

impl fmt::Debug for Supply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Supply({:?})", self.key)
    }
}

fn skipped(origin: &str, reason: &str) -> String {
    format!("skipping certificate: {origin}: {reason}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(digit: &str) -> SealingKey {
        SealingKey::parse(&digit.repeat(64)).unwrap()
    }

    fn bundle(origin: &str) -> Bundle {
        let made = rcgen::generate_simple_self_signed(["a.example.com".to_owned()]).unwrap();
        Bundle::from_pem(&made.cert.pem(), &made.signing_key.serialize_pem(), origin).unwrap()
    }

    #[test]
    fn a_stored_certificate_is_opened_once_and_outlasts_a_bad_value() {
        let supply = Supply::new(Some(key("1")), Vec::new());
        let sealed = |digit| serde_json::to_vec(&bundle("").seal(&key(digit)).unwrap()).unwrap();
        let stock = |value: &[u8]| supply.stock(Some(&[("/a", value)]));
        let good = sealed("1");
        let first = stock(&good).slots.remove(0).current;
        for (value, faults) in [(good, 0), (sealed("2"), 1), (b"{".to_vec(), 1)] {
            let found = stock(&value);
            assert!(Arc::ptr_eq(&found.slots[0].current, &first));
            assert_eq!(found.faults.len(), faults);
        }
        assert!(supply.stock(Some(&[])).slots.is_empty());
        let keyless = Supply::default().stock(Some(&[("/a", &sealed("1"))]));
        assert!(keyless.slots.is_empty() && keyless.faults[0].contains("--sealing-key"));
    }

    #[test]
    fn the_served_certificate_of_a_file_outlasts_renewals_that_were_not_served() {
        let supply = Supply::default();
        let renew = || {
            supply.set_folder(Found {
                bundles: vec![bundle("/certs/a.pem")],
                ..Found::default()
            });
            supply.stock(None).slots.remove(0)
        };
        let first = renew().current;
        supply.set_served([first.id.clone()].into());
        renew();
        assert_eq!(renew().previous, Some(first));
    }

    #[test]
    fn leaves_are_signed_once_in_a_period_and_again_in_the_next() {
        let supply = Supply::new(Some(key("1")), Vec::new());
        let leaf = |now| supply.sign(&["a.test"], now).unwrap().unwrap().leaves[0].clone();
        let first = leaf(1_800_000_000);
        let next = supply.next_change().unwrap();
        assert!(Arc::ptr_eq(&first, &leaf(next - 1)));
        assert!(leaf(next).leaf.not_after > first.leaf.not_after);
    }
}
