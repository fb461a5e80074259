//! Pure: The manifest: a persistent record, per destination, of the content that was applied and reloaded.
//!
//! `applied` is written and `reloaded` cleared *before* the file is replaced; `reloaded` is written after the reload
//! succeeds. After a crash at any step, confd therefore finds either an outdated file, which it replaces, or an
//! unconfirmed reload, which it repeats. An extra reload is harmless; a missed one would leave the service on its old
//! configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use confd_templates::render::hash::ContentHash;
use serde::{Deserialize, Serialize};

use crate::path_map::PathMap;

/// The persistent state of one destination.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// Content that was, or was about to be, put in place last.
    pub applied: Option<ContentHash>,
    /// Content that the service is confirmed to run on; `None` while that is unknown.
    pub reloaded: Option<ContentHash>,
    /// Revision the applied content was rendered at.
    pub revision: i64,
    /// Number of replacements so far, which is also the newest generation number.
    pub generation: u64,
    /// Rollback targets: content that the service was confirmed to run on, newest last.
    #[serde(default)]
    pub good: Vec<Generation>,
    /// Content that was rolled back and must not be applied again.
    #[serde(default)]
    pub bad: Option<ContentHash>,
    /// The resource version that produced `bad`. Another version may try the same content again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bad_by: Option<ContentHash>,
    /// Why content was rolled back. It outlasts `bad`, until the service accepts the current inputs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rejection: Option<Rejection>,
    /// Identifies the inputs of `applied`: the content that they gave when they were current.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub basis: Option<ContentHash>,
    /// Set for a file of a `for_each` resource.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<Owner>,
    /// Set until the `--exec` service has outlived the last change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unproven: Option<Unproven>,
    /// Set by muster 0.8 while a rollback after an exit had not succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undoing: Option<Undoing>,
    /// The hash of a verification that has succeeded after a start of the `--exec` service, before any reload.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_verified_by: Option<ContentHash>,
}

impl Record {
    /// Whether content has been rolled back, and the service has not accepted the current inputs since.
    pub fn has_rejection(&self) -> bool {
        self.bad.is_some() || self.rejection.is_some()
    }

    /// Those of an automatic rollback.
    pub fn suspects(&self) -> Option<&Suspects> {
        match self.rejection.as_ref()? {
            Rejection::Proven(suspects) | Rejection::Unproven(suspects) => Some(suspects),
            Rejection::Manual => None,
        }
    }

    /// The [`Self::basis`] of the file in place or of a rollback target.
    pub fn basis_of(&self, content: ContentHash) -> Option<ContentHash> {
        if self.applied == Some(content) {
            return self.basis;
        }
        self.good.iter().find(|good| good.hash == content)?.basis
    }

    /// The newest content that the service has run on.
    pub fn proven(&self) -> Option<&Generation> {
        self.good.iter().rfind(|good| !good.is_unheard)
    }

    /// Whether a bad file may still be there that has no earlier content, because its removal was interrupted.
    pub fn awaits_removal(&self) -> bool {
        self.bad.is_some()
            && self.applied == self.bad
            && self.reloaded.is_none()
            && self.good.is_empty()
    }
}

/// Hashes of the version and of the keys with their values in which failing inputs differ from the accepted ones.
pub type Suspects = BTreeSet<u64>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Rejection {
    /// An operator has asked for the rollback.
    Manual,
    /// The service has accepted a file without these suspects.
    Proven(Suspects),
    /// The service may have failed by chance or because of an instance, so the content is retried.
    Unproven(Suspects),
}

/// The rollback of content on which the `--exec` service has exited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undoing {
    pub content: ContentHash,
    /// The resource version that produced it.
    pub version: ContentHash,
    /// The content that returns; `None` if the file is removed.
    pub target: Option<ContentHash>,
    /// See [`Unproven::retry`].
    pub retry: bool,
}

/// A change that an exit of the `--exec` service would undo.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unproven {
    pub content: ContentHash,
    /// The last content that the service has outlived; `None` if it ran without the file.
    pub proven: Option<ContentHash>,
    /// Set by muster 0.8 if it was rolled back although the exit may have had another cause.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub retry: bool,
}

/// The `for_each` resource and the name that a file was created for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    pub resource: String,
    pub name: String,
}

/// The failed passes since the last successful one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failures {
    pub failed: u32,
    /// The content that they tried to apply; `None` if rendering failed.
    pub content: Option<ContentHash>,
}

/// Content that the service once ran on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Generation {
    /// 0 for the file that existed before confd first replaced it.
    pub number: u64,
    pub hash: ContentHash,
    /// Revision that it was rendered at; 0 for the original file.
    pub revision: i64,
    /// See [`Record::basis`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub basis: Option<ContentHash>,
    /// It has passed its check, but the service has not loaded it yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unheard: bool,
}

impl Generation {
    fn new(number: u64, hash: ContentHash, revision: i64) -> Self {
        Self {
            number,
            hash,
            revision,
            basis: None,
            is_unheard: false,
        }
    }
}

/// Generations kept for rollback. 10 is more than a manual rollback needs, and each costs a copy on disk.
const GENERATIONS_MAX: usize = 10;

/// What to do for one destination.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Plan {
    Nothing,
    /// The file is up to date, but its reload is unconfirmed.
    Reload,
    /// Check, replace, reload.
    Replace,
}

/// Records of all destinations.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// Increases with every change, so that the writer can skip outdated copies.
    #[serde(default)]
    version: u64,
    #[serde(default)]
    records: PathMap<Record>,
    /// Failure counts. Separate from `records`, because a failed attempt must not create a record.
    #[serde(default, skip_serializing_if = "PathMap::is_empty")]
    trials: PathMap<Failures>,
}

/// The difference between two versions of a manifest.
#[derive(Debug, Serialize, Deserialize)]
pub struct Update {
    from: u64,
    version: u64,
    records: BTreeMap<PathBuf, Option<Record>>,
    trials: BTreeMap<PathBuf, Option<Failures>>,
}

impl Manifest {
    /// Parses a manifest; invalid input gives an empty one.
    pub fn from_json(text: &str) -> Self {
        serde_json::from_str(text).unwrap_or_default()
    }

    pub fn to_json(&self) -> String {
        serde_json::to_string_pretty(self).unwrap_or_default()
    }

    /// Costs little if `earlier` is a clone of an earlier version.
    pub fn update_since(&self, earlier: &Self) -> Update {
        Update {
            from: earlier.version,
            version: self.version,
            records: self.records.changes_since(&earlier.records),
            trials: self.trials.changes_since(&earlier.trials),
        }
    }

    /// Ignores an update that was made for another version.
    pub fn apply(&mut self, update: Update) {
        if update.from == self.version {
            self.version = update.version;
            self.records.apply(update.records);
            self.trials.apply(update.trials);
        }
    }

    pub fn record_count(&self) -> usize {
        self.records.len()
    }

    pub fn version(&self) -> u64 {
        self.version
    }

    pub fn record(&self, dest: &Path) -> Option<&Record> {
        self.records.get(dest)
    }

    pub fn records(&self) -> impl Iterator<Item = (&PathBuf, &Record)> {
        self.records.iter()
    }

    /// Records the file's owner. Returns whether the manifest changed.
    pub fn set_owner(&mut self, dest: &Path, owner: &Owner) -> bool {
        let record = self.records.or_default(dest);
        if record.owner.as_ref() == Some(owner) {
            return false;
        }
        record.owner = Some(owner.clone());
        self.version += 1;
        true
    }

    /// Records the change that is on trial. Returns whether the manifest changed.
    pub fn set_unproven(&mut self, dest: &Path, unproven: Option<Unproven>) -> bool {
        match self.records.get_mut(dest) {
            Some(record) if record.unproven != unproven => {
                record.unproven = unproven;
                self.version += 1;
                true
            }
            _ => false,
        }
    }

    /// Sets [`Record::start_verified_by`]. Returns whether the manifest changed.
    pub fn set_start_verified(&mut self, dest: &Path, hash: ContentHash) -> bool {
        let record = self.records.get_mut(dest);
        let is_new =
            record.is_some_and(|record| record.start_verified_by.replace(hash) != Some(hash));
        self.version += u64::from(is_new);
        is_new
    }

    /// Marks the content of muster 0.8's unfinished rollbacks as bad, so that the first pass finishes them. It
    /// stays on trial, because the service may exit on the old content too.
    pub fn resume_rollbacks(&mut self) {
        for record in self.records.values_mut() {
            let unproven = record.unproven.as_mut();
            let is_owed = unproven.is_some_and(|unproven| std::mem::take(&mut unproven.retry))
                || record.undoing.is_some_and(|undoing| undoing.retry);
            let rejection = if is_owed {
                Rejection::Unproven
            } else {
                Rejection::Proven
            };
            if is_owed {
                record.rejection = record.suspects().cloned().map(rejection);
                self.version += 1;
            }
            let Some(undoing) = record.undoing.take() else {
                continue;
            };
            (record.bad, record.bad_by) = (Some(undoing.content), Some(undoing.version));
            record.rejection = Some(rejection(record.suspects().cloned().unwrap_or_default()));
            record.good.retain(|good| good.hash != undoing.content);
            record
                .good
                .sort_by_key(|good| Some(good.hash) == undoing.target);
            record.unproven = Some(Unproven {
                content: undoing.content,
                proven: record
                    .unproven
                    .and_then(|one| one.proven)
                    .or(undoing.target),
                retry: false,
            });
            self.version += 1;
        }
    }

    pub fn failures(&self, dest: &Path) -> Failures {
        self.trials.get(dest).copied().unwrap_or_default()
    }

    /// Records the failure count. Returns whether the manifest changed.
    pub fn set_failures(&mut self, dest: &Path, failures: Failures) -> bool {
        if self.failures(dest) == failures {
            return false;
        }
        match failures.failed {
            0 => _ = self.trials.remove(dest),
            _ => *self.trials.or_default(dest) = failures,
        }
        self.version += 1;
        true
    }

    /// The files of a `for_each` resource, with their names.
    pub fn owned_by<'a>(&'a self, resource: &'a str) -> impl Iterator<Item = (&'a Path, &'a str)> {
        self.records.iter().filter_map(move |(dest, record)| {
            let owner = record.owner.as_ref()?;
            (owner.resource == resource).then_some((dest.as_path(), owner.name.as_str()))
        })
    }

    /// Forgets a deleted file.
    pub fn remove(&mut self, dest: &Path) {
        let was_tried = self.trials.remove(dest).is_some();
        if self.records.remove(dest).is_some() || was_tried {
            self.version += 1;
        }
    }

    /// What to do, given whether the file on disk is as desired.
    pub fn plan(
        &self,
        dest: &Path,
        desired: ContentHash,
        same_on_disk: bool,
        reloads: bool,
    ) -> Plan {
        match self.records.get(dest) {
            _ if !same_on_disk => Plan::Replace,
            Some(record) if reloads && record.reloaded != Some(desired) => Plan::Reload,
            _ => Plan::Nothing,
        }
    }

    /// Records that the file is about to be replaced.
    pub fn begin_replace(&mut self, dest: &Path, desired: ContentHash, revision: i64) {
        self.version += 1;
        let record = self.records.or_default(dest);
        record.applied = Some(desired);
        record.reloaded = None;
        record.revision = revision;
        record.generation += 1;
        record.undoing = None;
    }

    /// Records the file from before the first replacement as generation 0, assuming that the service ran on it.
    pub fn record_original(&mut self, dest: &Path, content: ContentHash) {
        let record = self.records.or_default(dest);
        if record.good.is_empty() {
            self.version += 1;
            record.good.push(Generation::new(0, content, 0));
        }
    }

    /// Whether a rollback target exists.
    pub fn has_rollback_target(&self, dest: &Path) -> bool {
        self.record(dest)
            .is_some_and(|record| !record.good.is_empty())
    }

    /// Records that the service, if there is one, runs on this content. Returns whether the manifest changed.
    pub fn confirm(&mut self, dest: &Path, content: ContentHash, revision: i64) -> bool {
        let record = self.records.or_default(dest);
        let settled = (Some(content), Some(content), None);
        if (record.applied, record.reloaded, record.bad) == settled {
            return false;
        }
        (record.applied, record.reloaded, record.bad) = settled;
        record.undoing = None;
        record.revision = revision;
        record.good.retain(|good| good.hash != content);
        record
            .good
            .push(Generation::new(record.generation, content, revision));
        if record.good.len() > GENERATIONS_MAX {
            // A service that keeps exiting may have run on none of the later ones.
            let proven = record.unproven.and_then(|unproven| unproven.proven);
            record
                .good
                .remove(usize::from(Some(record.good[0].hash) == proven));
        }
        self.version += 1;
        true
    }

    /// Replaces the accepted content with the same content without its addresses. Its reload is due.
    pub fn accept_cleared(&mut self, dest: &Path, content: ContentHash) {
        if let Some(record) = self.records.get_mut(dest)
            && let Some(newest) = record.good.last_mut()
        {
            newest.hash = content;
            (record.applied, record.reloaded) = (Some(content), None);
            self.version += 1;
        }
    }

    /// The content that the service was last confirmed to run on.
    pub fn newest_target(&self, dest: &Path) -> Option<ContentHash> {
        Some(self.record(dest)?.good.last()?.hash)
    }

    /// Like [`Self::confirm`], but other content stays marked bad.
    pub fn confirm_followed(&mut self, dest: &Path, content: ContentHash, revision: i64) -> bool {
        let bad = self
            .records
            .get_mut(dest)
            .and_then(|record| record.bad.take());
        let is_new = self.confirm(dest, content, revision);
        self.records.or_default(dest).bad = bad.filter(|bad| *bad != content);
        is_new
    }

    /// Removes content from the rollback targets, because no copy of it is kept.
    pub fn remove_target(&mut self, dest: &Path, content: ContentHash) {
        if let Some(record) = self.records.get_mut(dest) {
            record.good.retain(|good| good.hash != content);
        }
    }

    /// Plans a manual rollback to generation `to`, or to the newest one that is not in place. Returns the content to
    /// mark bad, and the target. Content that is already bad stays bad, because the keys still produce it.
    pub fn plan_rollback(
        &self,
        dest: &Path,
        to: Option<u64>,
    ) -> Result<(ContentHash, Generation), String> {
        let record = self.records.get(dest);
        let applied = record.and_then(|record| Some((record, record.applied?)));
        let (record, applied) = applied.ok_or("no generation has been applied yet")?;
        let other = |good: &&Generation| good.hash != applied;
        let mut good = record.good.iter().rev();
        let found = match to {
            None => good.find(other),
            Some(number) => good.find(|good| good.number == number),
        };
        match found {
            None => Err("there is no such generation".to_owned()),
            Some(good) if good.hash == applied => {
                Err("that generation is already in place".to_owned())
            }
            Some(good) => {
                let unwanted = record.bad.filter(|bad| *bad != good.hash);
                Ok((unwanted.unwrap_or(applied), *good))
            }
        }
    }

    /// Records a manual rollback from `bad`, which `version` has produced. It remains a rollback target.
    pub fn roll_back(
        &mut self,
        dest: &Path,
        bad: ContentHash,
        good: Generation,
        version: ContentHash,
    ) {
        self.put_back(dest, good);
        self.mark_reloaded(dest);
        self.set_bad(dest, bad, version);
        self.set_rejection(dest, Some(Rejection::Manual));
    }

    /// Records that a copy is in place again, and is the next rollback target. Its reload is unconfirmed.
    pub fn put_back(&mut self, dest: &Path, good: Generation) {
        self.update(dest, |record| {
            (record.applied, record.reloaded) = (Some(good.hash), None);
            (record.revision, record.basis) = (good.revision, good.basis);
            record.good.retain(|other| other.hash != good.hash);
            record.good.push(good);
        });
    }

    /// Records that the service runs on the file in place.
    pub fn mark_reloaded(&mut self, dest: &Path) {
        self.update(dest, |record| {
            (record.reloaded, record.undoing) = (record.applied, None);
            for good in &mut record.good {
                good.is_unheard &= Some(good.hash) != record.applied;
            }
        });
    }

    /// Call this after [`Self::confirm`], if the service has only not been reached. `was_proven` says that it has run on that
    /// content earlier. Only the newest unproven file is kept, so that such files cannot displace the proven one.
    pub fn mark_unheard(&mut self, dest: &Path, was_proven: bool) {
        self.update(dest, |record| {
            record.reloaded = None;
            record.good.retain(|good| !good.is_unheard);
            if let Some(newest) = record.good.last_mut() {
                newest.is_unheard = !was_proven;
            }
        });
    }

    pub fn retain_targets(&mut self, dest: &Path, is_kept: impl Fn(&Generation) -> bool) {
        self.update(dest, |record| record.good.retain(is_kept));
    }

    /// Removes the rollback targets after this one, or all if the service ran without the file. If later ones have displaced
    /// it, the oldest takes its place.
    pub fn rewind(&mut self, dest: &Path, target: Option<ContentHash>) {
        self.update(dest, |record| {
            let position = |hash| record.good.iter().position(|good| good.hash == hash);
            let kept = target.map_or(0, |hash| position(hash).unwrap_or(0) + 1);
            record.good.truncate(kept);
            record.reloaded = None;
        });
    }

    /// Returns to the marks of an earlier record, and removes the rollback targets that have come since.
    pub fn return_to(&mut self, dest: &Path, before: &Record) {
        self.update(dest, |record| {
            (record.bad, record.bad_by) = (before.bad, before.bad_by);
            record.rejection.clone_from(&before.rejection);
            let is_earlier = |good: &Generation| {
                good.number <= before.generation || Some(good.hash) == before.applied
            };
            // Many changes of other keys can displace all earlier targets. A file that works is then better than none.
            if record.good.iter().any(is_earlier) || before.good.is_empty() {
                record.good.retain(is_earlier);
            }
            // Otherwise the next replacement would keep the proposed content as the original file.
            if record.good.is_empty() && record.applied != before.applied {
                record.reloaded = None;
            }
        });
    }

    /// Returns whether the manifest changed.
    pub fn set_rejection(&mut self, dest: &Path, rejection: Option<Rejection>) -> bool {
        self.update(dest, |record| record.rejection = rejection)
    }

    /// Sets the basis of the file in place, and of its generation if that is confirmed.
    pub fn set_basis(&mut self, dest: &Path, basis: Option<ContentHash>) {
        self.update(dest, |record| {
            record.basis = basis;
            let mut good = record.good.iter_mut();
            if let Some(confirmed) = good.rfind(|good| Some(good.hash) == record.reloaded) {
                confirmed.basis = basis;
            }
        });
    }

    /// Changes a record, if it exists. Returns whether the manifest changed.
    fn update(&mut self, dest: &Path, change: impl FnOnce(&mut Record)) -> bool {
        let Some(record) = self.records.get_mut(dest) else {
            return false;
        };
        let before = record.clone();
        change(record);
        let is_changed = *record != before;
        self.version += u64::from(is_changed);
        is_changed
    }

    /// Records that a new file was removed again.
    pub fn withdraw(&mut self, dest: &Path) {
        self.update(dest, |record| {
            (record.applied, record.reloaded) = (None, None);
            record.good.clear();
        });
    }

    /// Clears the bad mark if another version set it; the resource may have been edited while confd was not running.
    pub fn clear_bad_of_other_version(&mut self, dest: &Path, version: ContentHash) {
        let bad_version = self.record(dest).and_then(|record| record.bad_by);
        if bad_version.is_some_and(|bad_version| bad_version != version) {
            self.clear_bad(dest);
        }
    }

    /// Marks the reload as unconfirmed: the service may not run on the file that is in place.
    pub fn mark_unconfirmed(&mut self, dest: &Path) {
        if let Some(record) = self.records.get_mut(dest)
            && record.reloaded.take().is_some()
        {
            self.version += 1;
        }
    }

    /// Whether this content was rolled back and is still marked bad.
    pub fn is_bad(&self, dest: &Path, content: ContentHash) -> bool {
        self.records
            .get(dest)
            .is_some_and(|record| record.bad == Some(content))
    }

    /// Marks content of `version` that is not in place as bad.
    pub fn set_bad(&mut self, dest: &Path, content: ContentHash, version: ContentHash) {
        self.update(dest, |record| {
            (record.bad, record.bad_by) = (Some(content), Some(version));
        });
    }

    /// Allows the bad content to be tried again, for example after the template or resource changed.
    pub fn clear_bad(&mut self, dest: &Path) {
        if let Some(record) = self.records.get_mut(dest)
            && record.bad.take().is_some()
        {
            self.version += 1;
        }
    }

    /// The service has accepted the file without the suspects.
    pub fn prove_rejection(&mut self, dest: &Path) {
        self.update(dest, |record| {
            if let Some(suspects) = record.suspects() {
                record.rejection = Some(Rejection::Proven(suspects.clone()));
            }
        });
    }

    /// The rejected content is owed another attempt.
    pub fn doubt_rejection(&mut self, dest: &Path) {
        self.update(dest, |record| {
            if let Some(suspects) = record.suspects() {
                record.rejection = Some(Rejection::Unproven(suspects.clone()));
            }
        });
    }

    /// The rollback targets of all destinations.
    pub fn rollback_targets(&self) -> impl Iterator<Item = ContentHash> {
        self.records
            .values()
            .flat_map(|record| &record.good)
            .map(|good| good.hash)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(text: &str) -> ContentHash {
        ContentHash::of(text.as_bytes())
    }

    #[test]
    fn plans() {
        let dest = Path::new("/d");
        let (a, b) = (hash("a"), hash("b"));
        let mut manifest = Manifest::default();
        assert_eq!(
            manifest.plan(dest, a, true, true),
            Plan::Nothing,
            "a file that was right before we came"
        );
        assert_eq!(manifest.plan(dest, a, false, true), Plan::Replace);
        manifest.begin_replace(dest, a, 5);
        assert_eq!(
            manifest.plan(dest, a, true, true),
            Plan::Reload,
            "crash between rename and reload"
        );
        assert_eq!(
            manifest.plan(dest, a, true, false),
            Plan::Nothing,
            "no service to reload"
        );
        assert_eq!(
            manifest.plan(dest, a, false, true),
            Plan::Replace,
            "crash before rename"
        );
        assert!(manifest.confirm(dest, a, 5));
        assert!(!manifest.confirm(dest, a, 6));
        assert_eq!(manifest.plan(dest, a, true, true), Plan::Nothing);
        manifest.begin_replace(dest, b, 7);
        assert_eq!(
            manifest.plan(dest, a, true, true),
            Plan::Reload,
            "back to a after a crash: nothing is proven"
        );
        assert_eq!(
            manifest.record(dest).map(|record| record.generation),
            Some(2)
        );
    }

    #[test]
    fn an_unfinished_rollback_of_muster_0_8_is_resumed() {
        let (old, new, dest) = (hash("old"), hash("new"), Path::new("/d"));
        for (retry, rejection) in [
            (false, Rejection::Proven(Suspects::new())),
            (true, Rejection::Unproven(Suspects::new())),
        ] {
            let mut manifest = Manifest::default();
            for (revision, content) in [(1, old), (2, new)] {
                manifest.begin_replace(dest, content, revision);
                manifest.confirm(dest, content, revision);
            }
            let mut saved = serde_json::to_value(&manifest).unwrap();
            saved["records"]["/d"]["undoing"] =
                serde_json::json!({"content": new, "version": new, "target": old, "retry": retry});
            let mut manifest = Manifest::from_json(&saved.to_string());
            manifest.resume_rollbacks();
            assert!(manifest.is_bad(dest, new));
            assert_eq!(manifest.newest_target(dest), Some(old));
            assert_eq!(manifest.record(dest).unwrap().rejection, Some(rejection));
        }
    }

    #[test]
    fn rollback_marks_the_replaced_content_as_bad() {
        let dest = Path::new("/d");
        let mut manifest = Manifest::default();
        assert!(manifest.plan_rollback(dest, None).is_err());
        for (revision, text) in [(1, "one"), (2, "two"), (3, "three")] {
            manifest.begin_replace(dest, hash(text), revision);
            manifest.confirm(dest, hash(text), revision);
        }
        assert!(
            manifest.plan_rollback(dest, Some(3)).is_err(),
            "it is there"
        );
        assert!(
            manifest.plan_rollback(dest, Some(4)).is_err(),
            "generation 4 does not exist"
        );
        // By hand from number to number: expected to be bad then.
        for (to, bad, place) in [
            (None, "three", "two"),
            (Some(1), "three", "one"),
            (None, "three", "two"),
            (Some(3), "two", "three"),
        ] {
            let (unwanted, good) = manifest.plan_rollback(dest, to).unwrap();
            assert_eq!((unwanted, good.hash), (hash(bad), hash(place)), "{to:?}");
            manifest.roll_back(dest, unwanted, good, hash("version"));
            manifest.clear_bad_of_other_version(dest, hash("version"));
            assert!(manifest.is_bad(dest, hash(bad)));
            // The agent, looking again, finds the same.
            if place != "three" {
                assert_eq!(manifest.newest_target(dest), Some(hash(place)));
            }
        }
    }

    #[test]
    fn a_bad_mark_is_cleared_when_the_resource_version_changes() {
        let dest = Path::new("/d");
        let mut manifest = Manifest::default();
        for text in ["one", "two"] {
            manifest.begin_replace(dest, hash(text), 1);
            manifest.confirm(dest, hash(text), 1);
        }
        let (bad, good) = manifest.plan_rollback(dest, None).unwrap();
        manifest.roll_back(dest, bad, good, hash("version"));
        manifest.clear_bad_of_other_version(dest, hash("version"));
        assert!(manifest.is_bad(dest, bad));

        manifest.clear_bad_of_other_version(dest, hash("other"));
        assert!(!manifest.is_bad(dest, bad));
    }

    #[test]
    fn the_manifest_round_trips_and_a_damaged_one_reads_as_empty() {
        let mut manifest = Manifest::default();
        manifest.begin_replace(Path::new("/d"), hash("a"), 5);
        manifest.confirm(Path::new("/e"), hash("b"), 6);
        let trials = Failures {
            failed: 2,
            content: Some(hash("c")),
        };
        assert!(
            manifest.set_failures(Path::new("/f"), trials)
                && !manifest.set_failures(Path::new("/f"), trials)
        );
        assert!(manifest.record(Path::new("/f")).is_none());
        assert_eq!(Manifest::from_json(&manifest.to_json()), manifest);
        for damaged in ["", "{", "[]", r#"{"records":{"/d":{"applied":"zz"}}}"#] {
            assert_eq!(
                Manifest::from_json(damaged),
                Manifest::default(),
                "{damaged}"
            );
        }
    }
}
