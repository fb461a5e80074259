//! Pure: What a resource's renders keep for the next one: the decoded records, and each engine's values of records and routes.
//! A result is reused only for an equal input, never for an equal revision, which a restored store may repeat.
//! [`Kept::sweep`] drops the results that no render has used since the last sweep.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::convert::Infallible;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use catalog::record::Record;

use crate::routing::{Registration, Route};

/// A shared handle. The default keeps nothing, for a single render.
#[derive(Clone, Default)]
pub struct Kept(Option<Arc<Results>>);

#[derive(Default)]
pub(crate) struct Results {
    /// By the stored value. An error says why it is no record.
    decoded: Memo<Bytes, (), Result<Arc<Record>, String>>,
    tera: Converted<tera::Value>,
    go: Converted<gotemplate::Value>,
}

/// The values of one engine.
pub(crate) struct Converted<V> {
    /// By key.
    records: Memo<String, Registration, V>,
    /// By name, and by whether the value has the instances.
    routes: Memo<(String, bool), (Route, Vec<Registration>), V>,
}

/// The value type of a template engine.
pub(crate) trait EngineValue: Clone + Sized {
    fn among(results: &Results) -> &Converted<Self>;
}

/// For each key `K`, the last input `I` and the value `V` that was derived from it. The slots are boxed, because a
/// route is large and the nodes of a tree are half empty.
struct Memo<K, I, V>(Mutex<BTreeMap<K, Box<Slot<I, V>>>>);

struct Slot<I, V> {
    input: I,
    value: V,
    /// Since the last sweep.
    is_used: bool,
}

impl Kept {
    pub fn between_renders() -> Self {
        Self(Some(Arc::default()))
    }

    /// Call this after the renders of a pass, so that memory follows the present records.
    pub fn sweep(&self) {
        if let Some(results) = &self.0 {
            results.decoded.sweep();
            results.tera.sweep();
            results.go.sweep();
        }
    }

    pub(crate) fn decode(&self, value: &Bytes) -> Result<Arc<Record>, String> {
        let decode = || match Record::from_json(value) {
            Ok(record) => Ok(Arc::new(record)),
            Err(error) => Err(error.to_string()),
        };
        let Some(results) = &self.0 else {
            return decode();
        };
        let derive = || Ok::<_, Infallible>(((), decode()));
        let Ok(decoded) = results.decoded.get(value.clone(), |()| true, derive);
        decoded
    }

    /// `convert` may depend on nothing but the record.
    pub(crate) fn record<V: EngineValue, E>(
        &self,
        one: &Registration,
        convert: impl FnOnce() -> Result<V, E>,
    ) -> Result<V, E> {
        let Some(results) = &self.0 else {
            return convert();
        };
        let derive = || Ok((one.clone(), convert()?));
        (V::among(results).records).get(one.key.clone(), |kept| kept == one, derive)
    }

    /// `convert` may depend on nothing but the route's fields and `instances`.
    pub(crate) fn route<V: EngineValue, E>(
        &self,
        route: &Route,
        instances: Option<&[&Registration]>,
        convert: impl FnOnce() -> Result<V, E>,
    ) -> Result<V, E> {
        let Some(results) = &self.0 else {
            return convert();
        };
        let key = (route.name(), instances.is_some());
        let instances = instances.unwrap_or_default();
        let is_same = |(kept, own): &mut (Route, Vec<Registration>)| {
            // The positions move with every other record, and no value has them.
            kept.instances.clone_from(&route.instances);
            kept == route && own.iter().eq(instances.iter().copied())
        };
        let derive = || {
            let own = instances.iter().copied().cloned().collect();
            Ok(((route.clone(), own), convert()?))
        };
        V::among(results).routes.get(key, is_same, derive)
    }

    /// The number of results.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |all| {
            all.decoded.slots().len()
                + all.tera.records.slots().len()
                + all.tera.routes.slots().len()
                + all.go.records.slots().len()
                + all.go.routes.slots().len()
        })
    }
}

impl fmt::Debug for Kept {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Kept")
    }
}

impl EngineValue for tera::Value {
    fn among(results: &Results) -> &Converted<Self> {
        &results.tera
    }
}

impl EngineValue for gotemplate::Value {
    fn among(results: &Results) -> &Converted<Self> {
        &results.go
    }
}

impl<V> Default for Converted<V> {
    fn default() -> Self {
        Self {
            records: Memo::default(),
            routes: Memo::default(),
        }
    }
}

impl<V: Clone> Converted<V> {
    fn sweep(&self) {
        self.records.sweep();
        self.routes.sweep();
    }
}

impl<K, I, V> Default for Memo<K, I, V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Ord, I, V: Clone> Memo<K, I, V> {
    /// `derive` must not use this memo.
    fn get<E>(
        &self,
        key: K,
        is_same: impl FnOnce(&mut I) -> bool,
        derive: impl FnOnce() -> Result<(I, V), E>,
    ) -> Result<V, E> {
        let mut slots = self.slots();
        let mut entry = slots.entry(key);
        if let Entry::Occupied(found) = &mut entry
            && let slot = found.get_mut()
            && is_same(&mut slot.input)
        {
            slot.is_used = true;
            return Ok(slot.value.clone());
        }
        let (input, value) = derive()?;
        entry.insert_entry(Box::new(Slot {
            input,
            value: value.clone(),
            is_used: true,
        }));
        Ok(value)
    }

    fn sweep(&self) {
        let mut slots = self.slots();
        slots.retain(|_, slot| std::mem::take(&mut slot.is_used));
    }

    fn slots(&self) -> MutexGuard<'_, BTreeMap<K, Box<Slot<I, V>>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
