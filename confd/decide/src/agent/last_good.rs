//! Pure: Finds the files that the `--exec` service last ran on. It starts on them if new ones cannot be rendered.
//! A file that confd has no record of never counts: it may be a package's default configuration.

use std::collections::BTreeSet;
use std::path::PathBuf;

use confd_templates::render::hash::ContentHash;

use super::Machine;
use crate::plan::Record;

/// The last good content of a resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LastGood {
    pub name: String,
    /// `None` if the service last ran without the file.
    pub content: Option<ContentHash>,
    /// No other content was put in place since, so an existing file can stay.
    pub is_newest: bool,
}

/// What must be on disk before the service starts.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct LastGoodFiles {
    /// The resources whose files no pass has put in place.
    pub resources: Vec<LastGood>,
    /// The files of `for_each` names that have not been read. All must exist.
    pub named: Vec<PathBuf>,
    /// The files that no loaded resource claims. A resource that does not parse has no known destination, so one of
    /// these must exist for each of the `broken` ones.
    pub unclaimed: Vec<PathBuf>,
    pub broken: usize,
}

impl Machine {
    /// Returns `None` if a pass may still provide a file, or if the service has never run on one of them.
    pub fn last_good_files(&self) -> Option<LastGoodFiles> {
        let mut files = LastGoodFiles {
            broken: self.unknown_count(),
            ..LastGoodFiles::default()
        };
        let lacking = self
            .programs
            .units()
            .filter(|(_, unit)| !unit.is_in_place());
        let mut is_any_absent = false;
        for (name, unit) in lacking {
            let record = self.manifest.record(&unit.resource().dest);
            let is_new_name = unit.resource().expanded_from.is_some()
                && record.is_none_or(|record| record.applied.is_none());
            if is_new_name && !unit.is_busy() {
                is_any_absent = true;
                continue;
            }
            let record = record.filter(|_| !unit.is_busy())?;
            if record.applied.is_none() && record.bad.is_some() {
                // The service last ran without this file.
                continue;
            }
            let earlier = record.good.last().filter(|good| good.number > 0);
            files.resources.push(LastGood {
                name: name.clone(),
                content: match record.awaits_removal() {
                    true => None,
                    false => Some(record.reloaded.or(earlier.map(|good| good.hash))?),
                },
                is_newest: record.reloaded.is_some(),
            });
        }
        for (dest, record) in self.unclaimed() {
            files
                .named
                .extend(record.owner.as_ref().map(|_| dest.clone()));
            files.unclaimed.push(dest.clone());
        }
        let has_any = !files.resources.is_empty() || !files.named.is_empty() || files.broken > 0;
        // A name of a `for_each` that has no file keeps a service from its first start, but not from a later one.
        let mut records = self.manifest.records();
        let has_run = is_any_absent && records.any(|(_, record)| !record.good.is_empty());
        (has_run || (has_any && !is_any_absent)).then_some(files)
    }

    /// How many resources do not parse, and have no known files. A `for_each` has them from its saved inputs.
    pub(super) fn unknown_count(&self) -> usize {
        let is_unknown = |name: &&String| {
            let mut all = self.programs.units();
            all.all(|(_, file)| **file.family() != ***name)
        };
        self.broken.keys().filter(is_unknown).count()
    }

    /// The files that a service has run on, and that no loaded resource has as its destination.
    pub(super) fn unclaimed(&self) -> impl Iterator<Item = (&PathBuf, &Record)> {
        let all = self.programs.units();
        let claimed: BTreeSet<&PathBuf> = all.map(|(_, unit)| &unit.resource().dest).collect();
        let records = self.manifest.records();
        records.filter(move |(dest, record)| record.reloaded.is_some() && !claimed.contains(dest))
    }
}
