//! Pure: Reads the native records. The work is done for each service's folder, and repeated only if that folder has changed.
//! If this host sees any record differently from how it is stored, as in a fleet, `reach.rs` also looks at each record.

use std::sync::Arc;

use bytes::Bytes;
use catalog::prometheus::is_scraped;
use store_client::mirror::KeyState;

use super::{Reader, Registration, clean};
use crate::render::records::{Folder, List};

/// What a template does with the records.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wanted {
    All,
    Scraped,
    Routed,
}

fn registrations(lists: &[Arc<List>]) -> Vec<Registration> {
    let entries = lists.iter().flat_map(|list| &list.entries);
    entries.map(|entry| entry.registration.clone()).collect()
}

impl Reader {
    /// The native records of one or all services below `root`, sorted by service and instance. An invalid record is
    /// skipped with a note, so that one bad writer cannot break the whole configuration.
    pub fn services(&mut self, root: &str, name: Option<&str>) -> Vec<Registration> {
        registrations(&self.service_lists(root, name))
    }

    /// All records for the routes. A route's label asks for its container just as a service's name does.
    pub(crate) fn routed_services(&mut self, root: &str) -> Vec<Registration> {
        registrations(&self.lists(root, None, Wanted::Routed))
    }

    /// Like [`Reader::service_lists`], for a template that goes by the names of services.
    pub(crate) fn unambiguous_lists(&mut self, root: &str, name: Option<&str>) -> Vec<Arc<List>> {
        let mut lists = self.service_lists(root, name);
        for list in &mut lists {
            if let Some(found) = list.unambiguous() {
                self.notes.extend(found.notes.iter().cloned());
                *list = found.list.clone();
            }
        }
        lists
    }

    /// The records of [`Reader::services`], in consecutive parts. With a name, there is at most one part.
    pub(crate) fn service_lists(&mut self, root: &str, name: Option<&str>) -> Vec<Arc<List>> {
        self.lists(root, name, Wanted::All)
    }

    /// Like [`Reader::service_lists`], for a template that wants only the records with [`is_scraped`].
    pub(crate) fn scraped_lists(&mut self, root: &str, name: Option<&str>) -> Vec<Arc<List>> {
        self.lists(root, name, Wanted::Scraped)
    }

    fn lists(&mut self, root: &str, name: Option<&str>, wanted: Wanted) -> Vec<Arc<List>> {
        let wants_scraped = wanted == Wanted::Scraped;
        self.fleet();
        let root = clean(root);
        let directory = format!("{root}{}", clean(name.unwrap_or_default()));
        self.reads.registries.insert(root);
        self.reads.record_records(&directory);
        if !self.record_instances(&directory) {
            self.note(format!(
                "no services: the resource's keys do not include {directory}"
            ));
        }
        let folders = match name {
            Some(_) => vec![self.folder(&directory)],
            None => self.subfolders(&directory),
        };
        let notes = folders.iter().flat_map(|folder| &folder.notes);
        self.notes.extend(notes.cloned());
        let secrets = folders.iter().filter_map(|folder| folder.secrets());
        self.reads.record_secrets.extend(secrets);
        if !wants_scraped && self.reach.pass_plain(&folders) {
            return List::in_order(folders.iter().map(|one| one.list.clone()).collect());
        }
        let stored = folders.iter().flat_map(|folder| folder.registrations());
        let mut found: Vec<_> = stored.cloned().collect();
        for unwanted in found.extract_if(.., |stored| wants_scraped && !is_scraped(&stored.record))
        {
            self.reach.pass_over(&unwanted, &self.scope.prefix);
        }
        let notes = self.reach.mark(
            &mut found,
            &self.scope.prefix,
            wanted != Wanted::All || name.is_some(),
        );
        self.notes.extend(notes);
        // The marking drops some records, and keeps the order of the others.
        let mut entries = folders.iter().flat_map(|folder| folder.entries());
        let seen = found.into_iter().filter_map(|marked| {
            let entry = entries.find(|entry| entry.registration.key == marked.key)?;
            Some(entry.seen_as(marked))
        });
        vec![Arc::new(List::new(seen.collect()))]
    }

    /// Whether this render has already read the records of a service by its name.
    pub(crate) fn has_read_service(&self, root: &str, name: &str) -> bool {
        self.reads.has_tree(&clean(&format!("{root}/{name}")))
    }

    /// All records below a clean directory.
    pub(super) fn folder(&self, directory: &str) -> Arc<Folder> {
        let prefix = format!("{}{directory}/", self.scope.prefix);
        let keys = self.keys_below(prefix.as_bytes());
        self.kept.folder(prefix.as_bytes(), &self.scope, &keys)
    }

    /// The same in one part for each name in the directory, in key order.
    fn subfolders(&self, directory: &str) -> Vec<Arc<Folder>> {
        let prefix = format!("{}{directory}/", self.scope.prefix);
        let keys = self.keys_below(prefix.as_bytes());
        let (mut rest, mut folders) = (&keys[..], Vec::new());
        while let Some((first, _)) = rest.first() {
            let slash = first[prefix.len()..].iter().position(|byte| *byte == b'/');
            let (name, count) = slash.map_or((&first[..], 1), |slash| {
                let name = &first[..=prefix.len() + slash];
                let inside = rest.iter().take_while(|(key, _)| key.starts_with(name));
                (name, inside.count())
            });
            let (mut part, later) = rest.split_at(count);
            // The folder's own key is a record only in a read of all services.
            if count > 1 && first.len() == name.len() {
                folders.push(
                    self.kept
                        .folder(&[name, b"/"].concat(), &self.scope, &part[..1]),
                );
                part = &part[1..];
            }
            folders.push(self.kept.folder(name, &self.scope, part));
            rest = later;
        }
        folders
    }

    /// `/a/` itself has no name below `/a`.
    fn keys_below<'a>(&'a self, prefix: &'a [u8]) -> Vec<(&'a Bytes, &'a KeyState)> {
        let keys = self.snapshot.prefix(prefix);
        keys.filter(|(key, _)| key.len() > prefix.len()).collect()
    }
}
