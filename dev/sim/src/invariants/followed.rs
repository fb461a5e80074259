//! A proxy's files follow the instances, whatever else fails. These checks run during the faults too.
//!
//! They see what a user could see: the inputs, the files, the reloads and the proxy. They know nothing of confd's state, so where
//! confd may have accepted either of two inputs, they demand only what follows from both.

mod files;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use self::files::{File, Files, Resource, Server, Settings, Truth};
use crate::invariants::{Check, broken};

pub(crate) const CURRENT: &str =
    "1. the proxy runs on the files, which list only current instances";
pub(crate) const DROPPED: &str = "2. a dropped instance returns only after a rejection";
pub(crate) const ADMITTED: &str = "3. the files list every admitted instance";
pub(crate) const NEW: &str = "4. nothing new is loaded with older keys or templates";
pub(crate) const REJECTED: &str = "5. a start finds no rejected settings";
pub(crate) const TOGETHER: &str = "6. the proxy has all inputs if it accepts them together";
pub(crate) const SERVERS: &str = "7. haproxy has exactly the servers of its files";

/// The host at a moment when confd runs and has nothing to do.
pub(crate) struct Rest<'a> {
    pub(crate) truth: &'a Truth,
    pub(crate) disk: &'a Files,
    /// `None` unless the proxy runs, is not paused, and has no other invalid file.
    pub(crate) loaded: Option<&'a Files>,
}

/// The past of one file.
#[derive(Debug, Default)]
struct History {
    /// Those of the version on disk.
    settings: Option<Settings>,
    /// The instances that any version has listed.
    listed: BTreeSet<Server>,
    /// Those that have gone, and that a later version has left out.
    dropped: BTreeSet<Server>,
    /// confd has seen the proxy fail on the version that is on disk.
    has_failed: bool,
    /// The proxy has run on a version of it.
    was_loaded: bool,
    /// A dropped instance that is back on disk without such a failure.
    returned: Option<Server>,
    /// The invalid settings on which a reload has just failed.
    refused: Option<Settings>,
    /// The settings that the proxy has rejected: it has failed on them, and then accepted others.
    rejected: BTreeSet<Settings>,
}

#[derive(Debug, Default)]
pub(crate) struct Followed {
    files: BTreeMap<String, History>,
    /// For each resource, what the models publish: the names that were up whenever confd may have last accepted its inputs.
    models: [BTreeSet<Vec<String>>; 2],
    /// The resources that may hold back new instances, because their inputs are or were invalid.
    holders: BTreeSet<Resource>,
    /// confd has seen the proxy fail since its files were last current.
    has_failed: bool,
    /// One of those failures was not caused by a file, so confd may take valid inputs for rejected until a resync.
    was_misled: bool,
    /// The last failure had such another cause, and files have been replaced since if this is true.
    foreign_failure: Option<bool>,
    /// The rollback after such a failure has succeeded, or the proxy has exited under `--exec`. So even a confd that makes no
    /// mistake keeps valid inputs back until a resync.
    has_false_proof: bool,
    /// The proxy has once run on current files, so confd has files on which it can start.
    pub(crate) has_settled: bool,
    /// At the last change.
    settings: [Settings; 2],
    were_valid: [bool; 2],
}

impl Followed {
    /// Call this after each change of the inputs.
    pub(crate) fn changed(&mut self, truth: &Truth) {
        let (published, invalid) = (published(&truth.servers), truth.invalid());
        let is_for_each = self.files.keys().any(|name| name.contains('/'));
        for resource in Resource::ALL {
            let before = &self.settings[resource as usize];
            // confd takes invalid settings for accepted while they are in place.
            let is_in_place = self.files.iter().any(|(name, history)| {
                Resource::of_file(name) == resource && history.settings.as_ref() == Some(before)
            });
            let models = &mut self.models[resource as usize];
            if invalid.contains(&resource) {
                self.holders.insert(resource);
            }
            if !invalid.contains(&resource) || (is_in_place && !self.were_valid[resource as usize])
            {
                models.retain(|names| published.contains(names));
            }
            self.were_valid[resource as usize] = !invalid.contains(&resource);
            // The inputs of a file that has vanished are kept only as long as the error is the same.
            if is_for_each && resource == Resource::Upstreams && truth.settings(resource) != before
            {
                models.retain(|names| published.iter().any(|other| other[0] == names[0]));
            }
        }
        for (name, history) in &mut self.files {
            history.dropped = &history.dropped - &truth.servers;
            // Settings that the user puts in again deserve a new attempt.
            let resource = Resource::of_file(name);
            let settings = truth.settings(resource);
            // confd forgets a name of `for_each` that vanishes before any file of it was accepted.
            let has_vanished = name.split_once('/').is_some_and(|(_, service)| {
                let mut servers = truth.servers.iter();
                servers.all(|server| server.names[0] != service)
            });
            if has_vanished && !history.was_loaded {
                history.rejected.clear();
            }
            let before = &self.settings[resource as usize];
            if settings != before {
                history.rejected.retain(|rejected| {
                    (rejected.limit != settings.limit || before.limit == settings.limit)
                        && (rejected.edition != settings.edition
                            || before.edition == settings.edition)
                });
                history.refused = None;
            }
        }
        self.settings = Resource::ALL.map(|resource| truth.settings(resource).clone());
    }

    /// confd has replaced a file, or removed it.
    pub(crate) fn placed(&mut self, name: &str, file: Option<&File>, truth: &Truth) {
        self.foreign_failure = self.foreign_failure.map(|_| true);
        let history = self.files.entry(name.to_owned()).or_default();
        let servers = file.map(|file| file.servers.clone()).unwrap_or_default();
        history.settings = file.map(|file| file.settings.clone());
        let has_failed = std::mem::take(&mut history.has_failed);
        let returned = servers.intersection(&history.dropped).next();
        history.returned = returned.filter(|_| !has_failed).cloned();
        let gone = history.listed.difference(&truth.servers);
        history.dropped = gone
            .filter(|server| !servers.contains(server))
            .cloned()
            .collect();
        history.listed.extend(servers);
    }

    /// confd learns that the proxy has failed on the files on disk. `causes` are the invalid ones, if nothing else is wrong.
    pub(crate) fn failed(&mut self, causes: &Files) {
        self.has_failed = true;
        self.was_misled |= causes.is_empty();
        for (name, history) in &mut self.files {
            history.has_failed = true;
            if let Some(file) = causes.get(name) {
                history.refused = Some(file.settings.clone());
            }
        }
    }

    /// The result of a step that shows whether the proxy takes its files. `is_foreign` marks a failure that they have not caused.
    pub(crate) fn answered(&mut self, has_failed: bool, is_foreign: bool) {
        self.has_false_proof |= !has_failed && self.foreign_failure == Some(true);
        self.foreign_failure = (has_failed && is_foreign).then_some(false);
    }

    /// The proxy has exited under `--exec`.
    pub(crate) const fn crashed(&mut self) {
        self.has_false_proof = true;
    }

    /// A confd that is killed has not seen how its last attempt ended. Under `--exec`, the next start continues that attempt.
    /// A file that was never accepted has no inputs, so it stays if its resource does not load at that start.
    pub(crate) fn confd_ended(&mut self, disk: &Files, is_exec: bool) {
        // The next one does not know whether rejected inputs have crashed the proxy.
        self.has_false_proof |= is_exec;
        for (name, history) in &mut self.files {
            history.refused = None;
            if let Some(file) = disk.get(name).filter(|_| is_exec || !history.was_loaded) {
                history.rejected.remove(&file.settings);
            }
        }
    }

    /// Invariant 2, at each reload that confd orders.
    pub(crate) fn check_reload(&self) -> Check {
        for (name, history) in &self.files {
            if let Some(server) = &history.returned {
                return broken(DROPPED, format!("{name} is reloaded with {server:?} again"));
            }
        }
        Ok(())
    }

    /// Invariant 5, whenever a start would be confd's responsibility: at rest, and when confd starts the proxy itself. During
    /// a pass, a file has to be in place for the proxy to try it.
    pub(crate) fn check_start(&self, disk: &Files) -> Check {
        for (name, File { settings, .. }) in disk.iter().map(|(name, file)| (name, &**file)) {
            if self.files[name].rejected.contains(settings) {
                return broken(REJECTED, format!("{name} has {settings:?} again"));
            }
        }
        Ok(())
    }

    /// Call this at each rest, however short.
    pub(crate) fn rested(&mut self, rest: &Rest<'_>) {
        if rest.loaded != Some(rest.disk) {
            return;
        }
        for (name, history) in &mut self.files {
            history.has_failed = false;
            history.was_loaded |= rest.disk.contains_key(name);
            history.rejected.extend(history.refused.take());
        }
    }

    /// Invariant 3, a while after the last event. `has_resynced` says that a resync has come since.
    pub(crate) fn check_admitted(&mut self, rest: &Rest<'_>, has_resynced: bool) -> Check {
        let truth = rest.truth;
        self.was_misled &= !(has_resynced && rest.loaded.is_some());
        if self.was_misled {
            self.holders.extend(Resource::ALL);
        } else if rest.loaded.is_some() || !self.has_failed {
            self.holders = truth.invalid();
        }
        let listed = listed(rest.disk);
        let published = published(&listed);
        for server in truth.servers.difference(&listed) {
            let has_model =
                |holder: &Resource| self.models[*holder as usize].contains(&server.names);
            if self.holders.iter().all(has_model) || published.contains(&server.names) {
                return broken(ADMITTED, format!("no file lists {server:?}"));
            }
        }
        match outdated(rest).filter(|_| self.holders.is_empty()) {
            Some(name) => broken(ADMITTED, format!("{name} lacks its valid settings")),
            None => Ok(()),
        }
    }

    /// Invariant 6, when confd's longest retry delay has passed since the last event.
    pub(crate) fn check_together(&mut self, rest: &Rest<'_>, has_resynced: bool) -> Check {
        let is_acceptable = rest.loaded.is_some() && rest.truth.invalid().is_empty();
        self.has_false_proof &= !(has_resynced && is_acceptable);
        match outdated(rest).filter(|_| is_acceptable && !self.has_false_proof) {
            Some(name) => broken(TOGETHER, format!("{name} lacks its current inputs")),
            None => Ok(()),
        }
    }

    /// Call this when the last event is so long ago that confd must have accepted the files on which the proxy runs.
    pub(crate) fn settled(&mut self, rest: &Rest<'_>) {
        let servers = &rest.truth.servers;
        if rest.loaded == Some(rest.disk)
            && outdated(rest).is_none()
            && listed(rest.disk) == *servers
            && rest.truth.invalid().is_empty()
        {
            self.models = [published(servers), published(servers)];
            (self.has_failed, self.was_misled, self.has_settled) = (false, false, true);
            (self.foreign_failure, self.has_false_proof) = (None, false);
            self.holders.clear();
        }
    }
}

/// Invariant 1, a while after the last event. The files of a stopped proxy count too, because it may start at any time.
pub(crate) fn check_current(rest: &Rest<'_>) -> Check {
    for (name, file) in rest.disk {
        if let Some(server) = file.servers.difference(&rest.truth.servers).next() {
            return broken(CURRENT, format!("{name} still lists {server:?}"));
        }
    }
    let loaded = rest.loaded.unwrap_or(rest.disk);
    let mut names = loaded.keys().chain(rest.disk.keys());
    match names.find(|name| loaded.get(*name) != rest.disk.get(*name)) {
        Some(name) => broken(CURRENT, format!("the proxy has not loaded {name}")),
        None => Ok(()),
    }
}

/// Invariant 7, a while after the last event.
pub(crate) fn check_servers(rest: &Rest<'_>) -> Check {
    let (running, listed) = (listed(rest.loaded.unwrap_or(rest.disk)), listed(rest.disk));
    match running.symmetric_difference(&listed).next() {
        Some(server) => broken(
            SERVERS,
            format!("only haproxy or its files have {server:?}"),
        ),
        None => Ok(()),
    }
}

/// Invariant 4, each time that the proxy loads its files. The files of one `for_each` are independent of each other.
pub(crate) fn check_loaded(loaded: &Files, truth: &Truth) -> Check {
    let shared = loaded.get_key_value(Resource::Timeouts.name());
    for (name, file) in loaded {
        for published in file.servers.iter().flat_map(|server| &server.names) {
            for (other, keys) in shared.into_iter().chain([(name, file)]) {
                if truth.predates(Resource::of_file(other), keys, published) {
                    return broken(NEW, format!("{name} has {published}, and {other} is older"));
                }
            }
        }
    }
    Ok(())
}

fn listed(disk: &Files) -> BTreeSet<Server> {
    let servers = disk.values().flat_map(|file| &file.servers);
    servers.cloned().collect()
}

fn published(servers: &BTreeSet<Server>) -> BTreeSet<Vec<String>> {
    servers.iter().map(|server| server.names.clone()).collect()
}

/// A file that lacks the current template, setting or protections.
fn outdated<'a>(rest: &Rest<'a>) -> Option<&'a str> {
    let timeouts = Resource::Timeouts.name();
    let mut names = rest.disk.keys().map(String::as_str).chain([timeouts]);
    names.find(|name| {
        let file = rest.disk.get(*name);
        !file.is_some_and(|file| rest.truth.is_current(Resource::of_file(name), file))
    })
}
