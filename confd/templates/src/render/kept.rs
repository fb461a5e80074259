//! Pure: What a resource's renders keep for the next one: the folders of `records.rs`, the routes and each engine's values
//! of them, and the texts of `fragments.rs`.
//! A result is reused only for an equal input, never for an equal revision, which a restored store may repeat.
//! [`Kept::sweep`] drops the results that no render has used since the last sweep.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use store_client::mirror::KeyState;

use crate::render::fragments::Fragments;
use crate::render::records::Folder;
use crate::render::tree::Scope;
use crate::routing::{Claimed, Registration, Route};

/// A shared handle. The default keeps nothing, for a single render.
#[derive(Clone, Default)]
pub struct Kept(Option<Arc<Results>>);

#[derive(Default)]
pub struct Results {
    folders: Mutex<Folders>,
    claimed: Mutex<Claimed>,
    fragments: Mutex<Fragments>,
    tera: Converted<tera::Value>,
    go: Converted<gotemplate::Value>,
}

/// By the common start of their keys, each with whether it was used since the last sweep.
type Folders = BTreeMap<Vec<u8>, (Arc<Folder>, bool)>;

/// One engine's values of routes.
pub struct Converted<V>(Mutex<Slots<V>>);

/// By the route's name, and by whether the value has the instances. The slots are boxed, because a route is large and the
/// nodes of a tree are half empty.
type Slots<V> = BTreeMap<(String, bool), Box<Slot<V>>>;

/// The value type of a template engine.
pub trait EngineValue: Clone + Sized {
    fn among(results: &Results) -> &Converted<Self>;
}

struct Slot<V> {
    route: Route,
    instances: Vec<Registration>,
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
            results
                .folders
                .lock()
                .retain(|_, (_, is_used)| std::mem::take(is_used));
            results.claimed.lock().sweep();
            results.tera.sweep();
            results.go.sweep();
        }
    }

    /// The records of `keys`, which are in key order. `name` finds the last version of the folder.
    pub fn folder(
        &self,
        name: &[u8],
        scope: &Arc<Scope>,
        keys: &[(&Bytes, &KeyState)],
    ) -> Arc<Folder> {
        let Some(results) = &self.0 else {
            return Arc::new(Folder::new(scope, keys, None));
        };
        let mut folders = results.folders.lock();
        if let Some((folder, is_used)) = folders.get_mut(name) {
            if !folder.is_of(scope, keys) {
                *folder = Arc::new(Folder::new(scope, keys, Some(folder)));
            }
            *is_used = true;
            return folder.clone();
        }
        let folder = Arc::new(Folder::new(scope, keys, None));
        folders.insert(name.to_vec(), (folder.clone(), true));
        folder
    }

    /// `build` must not call this method.
    pub(crate) fn with_claimed<T>(&self, build: impl FnOnce(Option<&mut Claimed>) -> T) -> T {
        let mut claimed = self.0.as_ref().map(|results| results.claimed.lock());
        build(claimed.as_deref_mut())
    }

    pub(crate) fn take_fragments(&self) -> Fragments {
        let take = |results: &Arc<Results>| std::mem::take(&mut *results.fragments.lock());
        self.0.as_ref().map(take).unwrap_or_default()
    }

    pub(crate) fn keep_fragments(&self, fragments: Fragments) {
        if let Some(results) = &self.0 {
            *results.fragments.lock() = fragments;
        }
    }

    /// `convert` may depend on nothing but the route's fields and `instances`, and must not call this method.
    pub fn route<V: EngineValue, E>(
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
        let mut slots = V::among(results).0.lock();
        let mut entry = slots.entry(key);
        if let Entry::Occupied(found) = &mut entry {
            let slot = found.get_mut();
            // The positions move with every other record, and no value has them.
            slot.route.instances.clone_from(&route.instances);
            if slot.route == *route && slot.instances.iter().eq(instances.iter().copied()) {
                slot.is_used = true;
                return Ok(slot.value.clone());
            }
        }
        let value = convert()?;
        entry.insert_entry(Box::new(Slot {
            route: route.clone(),
            instances: instances.iter().copied().cloned().collect(),
            value: value.clone(),
            is_used: true,
        }));
        Ok(value)
    }

    /// The number of results.
    pub fn count(&self) -> usize {
        self.0.as_ref().map_or(0, |all| {
            all.folders.lock().len() + all.tera.0.lock().len() + all.go.0.lock().len()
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
        Self(Mutex::default())
    }
}

impl<V> Converted<V> {
    fn sweep(&self) {
        self.0
            .lock()
            .retain(|_, slot| std::mem::take(&mut slot.is_used));
    }
}
