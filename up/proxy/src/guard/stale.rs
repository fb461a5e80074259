//! The servers that only the proxy's old workers still have. Such a worker takes a request on a connection that was opened
//! before the reload, up to a minute later, and all requests while nginx loads or rejects its next file. This part of the guard keeps it from a server whose container has ended.
//!
//! A command closes the route in haproxy's old workers. nginx's take none, so each route tests for a flag file. Either way,
//! the worker closes the connection, and the client opens one to a current worker. `waiting.rs` covers the requests that
//! have passed that test already.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use agent::process::Stat;
use serde::{Deserialize, Serialize};

use super::exits::Exits;
use super::marks::{Mark, haproxy_marked, nginx_marked, peers};
use super::reuse::{Interfaces, POLL_INTERVAL, accepting};
use super::take_out::Haproxy;
use super::waiting;
use crate::process::Process;
use crate::proxy::Proxy;

/// Holds the servers for the next guard.
const FILE: &str = "guard.json";
/// `nginx.d/forward.tera` names it too.
const FLAGS_FOLDER: &str = "ended";
/// A request to an address without a container is repeated after a second, and needs a new connection for that. The guard
/// waits at most this long for such requests.
const RETRY_TIME: Duration = Duration::from_secs(2);
/// The clocks of files and of processes count in steps of up to 10 ms.
const CLOCK_TOLERANCE: Duration = Duration::from_millis(30);
/// A worker of haproxy that has not been replaced by then has taken the change at run time.
const RELOAD_TIME_MAX: Duration = Duration::from_secs(60);
/// The usual time for a reload at most. For this long after a change of the file, the newest workers may come from an earlier one.
pub(crate) const RELOAD_TIME: Duration = Duration::from_secs(2);
/// Longer than an old worker lives.
const FLAG_AGE_MAX: Duration = Duration::from_secs(2 * 3600);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Server {
    run: String,
    address: String,
    /// nginx's flag, or haproxy's `BACKEND/SERVER`.
    name: String,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Stale {
    /// Those of the proxy's file, without nginx's that are down.
    current: BTreeSet<Server>,
    /// Those of its earlier versions, each with the time at which it left the file.
    earlier: Vec<(Server, SystemTime)>,
    /// By process, the [`peers`] that its servers have had.
    #[serde(default)]
    peers: BTreeMap<String, BTreeSet<String>>,
    /// When the file was last changed.
    #[serde(skip)]
    changed: Option<SystemTime>,
    /// The ended servers that take no new request, each with the time since then. `None` once `waiting.rs` has run.
    #[serde(skip)]
    closed: BTreeMap<Server, Option<Instant>>,
    /// For an ended server of nginx, the start of the first workers that are known to lack it.
    #[serde(skip)]
    dropped: BTreeMap<Server, u64>,
    /// The workers that open no more connections. nginx has a flag for each, named by its PID.
    #[serde(default)]
    limited: BTreeSet<i32>,
    /// Taken when the first container of an unfinished step ended.
    #[serde(skip)]
    interfaces: Option<Interfaces>,
}

impl Stale {
    pub(crate) fn load(folder: &Path) -> Self {
        serde_json::from_slice(&fs::read(folder.join(FILE)).unwrap_or_default()).unwrap_or_default()
    }

    /// Takes in the proxy's file, which was last changed at `changed`.
    pub(crate) fn update(
        &mut self,
        (kind, folder): (Proxy, &Path),
        (text, marks): (&str, &[Mark<'_>]),
        changed: SystemTime,
    ) {
        let server = |mark: &Mark<'_>, name: String| Server {
            run: mark.run.to_owned(),
            address: mark.address.to_owned(),
            name,
        };
        let current: BTreeSet<Server> = match kind {
            Proxy::Nginx => (nginx_marked(text, marks).into_iter())
                .map(|mark| server(mark, mark.flag.to_owned()))
                .collect(),
            Proxy::Haproxy => (haproxy_marked(text, marks).into_iter())
                .map(|(mark, name)| server(mark, name))
                .collect(),
        };
        if self.changed.replace(changed) == Some(changed) && current == self.current {
            return;
        }
        if !marks.is_empty() {
            for (run, found) in peers(text, marks) {
                self.peers.entry(run.to_owned()).or_default().extend(found);
            }
        }
        self.earlier.retain(|(one, _)| !current.contains(one));
        let left = self.current.difference(&current);
        self.earlier.extend(left.map(|one| (one.clone(), changed)));
        self.current = current;
        let known = self.current.iter().map(|one| one.run.as_str());
        let known = BTreeSet::from_iter(known.chain(self.runs()).map(str::to_owned));
        self.peers.retain(|run, _| known.contains(run));
        self.save(folder);
    }

    fn save(&self, folder: &Path) {
        // Without the file, only the next guard lacks them.
        let _ = serde_json::to_vec(self).map(|json| fs::write(folder.join(FILE), json));
    }

    pub(crate) fn runs(&self) -> impl Iterator<Item = &str> {
        let earlier = self.earlier.iter().map(|(one, _)| one);
        earlier
            .chain(self.closed.keys())
            .map(|one| one.run.as_str())
    }

    /// Call this as soon as a process has ended, because the next container's interface must be new to it.
    pub(crate) fn note_exits(&mut self, exits: &Exits) {
        let current = self.current.iter().map(|one| one.run.as_str());
        if self.runs().chain(current).any(|run| exits.has_ended(run)) {
            self.interfaces.get_or_insert_with(Interfaces::now);
        } else {
            self.interfaces = None;
        }
    }

    /// Whether a step waits for a sign that an address is reused, and there is none.
    pub(crate) fn awaits_reuse(&self, exits: &Exits) -> bool {
        !self.pending(exits).is_empty()
            && !self.has_new_interface()
            && accepting(self.suspects(exits, false).iter().map(String::as_str)).is_empty()
    }

    /// The addresses of the ended servers on which a step has yet to act.
    fn pending(&self, exits: &Exits) -> Vec<String> {
        let earlier = self.earlier.iter().map(|(one, _)| one);
        let unlimited = (self.closed.iter()).filter_map(|(one, since)| since.map(|_| one));
        let ended = earlier
            .chain(unlimited)
            .filter(|one| exits.has_ended(&one.run));
        ended.map(|one| one.address.clone()).collect()
    }

    /// The pending addresses that another server may have by now.
    fn suspects(&self, exits: &Exits, has_new_interface: bool) -> Vec<String> {
        let mut pending = self.pending(exits);
        if let Some(interfaces) = &self.interfaces
            && !has_new_interface
            && !pending.is_empty()
        {
            interfaces.drop_vacant(&mut pending, &place::neighbours::read());
        }
        pending
    }

    /// Tells whether a server accepts connections at a pending address. The first question tries them all.
    fn prober(&self, exits: &Exits, has_new_interface: bool) -> impl Fn(&str) -> bool + use<> {
        let (pending, found) = (self.suspects(exits, has_new_interface), OnceCell::new());
        move |address| {
            let try_all = || accepting(pending.iter().map(String::as_str));
            found.get_or_init(try_all).contains(address)
        }
    }

    fn has_new_interface(&self) -> bool {
        (self.interfaces.as_ref()).is_none_or(|all| all.is_outdated(Instant::now()))
    }

    /// Acts on the servers of old workers whose processes have ended. Returns when the next step is due without an event.
    pub(crate) fn step(
        &mut self,
        (proxy, folder): (&Process, &Path),
        text: &str,
        (exits, haproxy): (&Exits, &mut Haproxy),
    ) -> Option<Duration> {
        let closing = self.close((proxy, folder), text, (exits, haproxy));
        if proxy.kind() == Proxy::Haproxy {
            // The guard closes these without a new file.
            for server in self.current.iter().filter(|one| exits.has_ended(&one.run)) {
                (self.closed.entry(server.clone())).or_insert_with(|| Some(Instant::now()));
            }
        }
        closing.or(self.limit_waiting(proxy, folder, exits))
    }

    /// Limits the old workers that may still send a request to a closed server, once its address may be reused.
    fn limit_waiting(&mut self, proxy: &Process, folder: &Path, exits: &Exits) -> Option<Duration> {
        if self.closed.is_empty() && self.limited.is_empty() {
            return None;
        }
        let [mut old, _] = proxy.workers();
        let flag = |pid: &i32| folder.join(FLAGS_FOLDER).join(pid.to_string());
        let has_ended = |pid: &i32| old.iter().all(|one| one.0 != *pid);
        for pid in self.limited.extract_if(.., has_ended) {
            // haproxy has no flag.
            let _ = fs::remove_file(flag(&pid));
        }
        old.retain(|(pid, _)| !self.limited.contains(pid));
        let is_outdated = self.has_new_interface();
        let accepts = self.prober(exits, is_outdated);
        let (mut peers, mut dropped) = (BTreeSet::new(), 0);
        for (server, since) in &mut self.closed {
            // Waiting until the address accepts is too late for a request that is repeated at that moment.
            let is_due = |since: &mut Instant| {
                let has_retry = || {
                    since.elapsed() < RETRY_TIME && waiting::is_connecting(&old, &server.address)
                };
                old.is_empty() || (is_outdated && !has_retry()) || accepts(&server.address)
            };
            if since.take_if(is_due).is_some() {
                peers.extend(self.peers.get(&server.run).into_iter().flatten().cloned());
                dropped = dropped.max(self.dropped.remove(server).unwrap_or(u64::MAX));
            }
        }
        old.retain(|(_, started)| *started < dropped);
        for pid in waiting::stop_connecting((proxy.kind(), folder), &old, &peers) {
            if proxy.kind() == Proxy::Nginx {
                // Without the flag, a further request to this worker gets a 500 instead of a closed connection.
                let _ = raise(folder, &pid.to_string());
            }
            self.limited.insert(pid);
            self.save(folder);
        }
        (self.closed).retain(|server, since| since.is_some() || self.current.contains(server));
        (self.closed.values().any(Option::is_some)).then_some(POLL_INTERVAL)
    }

    /// Closes the routes of the earlier servers whose processes have ended. Returns the same as [`Self::step`].
    fn close(
        &mut self,
        (proxy, folder): (&Process, &Path),
        text: &str,
        (exits, haproxy): (&Exits, &mut Haproxy),
    ) -> Option<Duration> {
        if self.earlier.is_empty() {
            return None;
        }
        let [old, current] = proxy.workers();
        let started = current
            .iter()
            .filter_map(|(pid, _)| Stat::of(*pid)?.started_at());
        let loaded = started.min().map(|time| time + CLOCK_TOLERANCE);
        let is_replaced = |left: SystemTime| loaded.is_none_or(|loaded| loaded >= left);
        let has_passed = |left: SystemTime, span| left.elapsed().is_ok_and(|age| age > span);
        let is_outdated = self.has_new_interface();
        let accepts = self.prober(exits, is_outdated);
        self.earlier.retain(|(server, left)| {
            let is_applied = proxy.kind() == Proxy::Haproxy && has_passed(*left, RELOAD_TIME_MAX);
            if old.is_empty() && (is_replaced(*left) || is_applied) {
                self.dropped.remove(server);
                return false;
            }
            if !exits.has_ended(&server.run) {
                return true;
            }
            if proxy.kind() == Proxy::Haproxy {
                haproxy.take_out_stale((&old, folder), text, &server.name);
                (self.closed.entry(server.clone())).or_insert_with(|| Some(Instant::now()));
                return false;
            }
            if let Some((_, started)) = current.first()
                && is_replaced(*left)
                && has_passed(*left, RELOAD_TIME)
            {
                self.dropped.entry(server.clone()).or_insert(*started);
            }
            // In a current worker, the flag closes the route for all clients, so a reload gets its usual time first.
            let is_due = is_replaced(*left) || has_passed(*left, RELOAD_TIME);
            let is_flagged = is_due && (is_outdated || accepts(&server.address));
            let is_closed = is_flagged && raise(folder, &server.name).is_ok();
            if is_closed && is_replaced(*left) {
                remove_old_flags(folder);
            }
            if is_closed {
                self.closed.insert(server.clone(), Some(Instant::now()));
            }
            !is_closed
        });
        (self.earlier.iter())
            .any(|(one, _)| exits.has_ended(&one.run))
            .then_some(POLL_INTERVAL)
    }
}

fn raise(folder: &Path, flag: &str) -> std::io::Result<()> {
    let folder = folder.join(FLAGS_FOLDER);
    fs::create_dir_all(&folder)?;
    // The workers have another account.
    fs::set_permissions(&folder, fs::Permissions::from_mode(0o755))?;
    fs::write(folder.join(flag), "")
}

/// Removes the flags that no worker can know any more, if nginx has loaded its file.
fn remove_old_flags(folder: &Path) {
    for entry in fs::read_dir(folder.join(FLAGS_FOLDER))
        .into_iter()
        .flatten()
        .flatten()
    {
        let age = entry.metadata().and_then(|file| file.modified());
        if age.is_ok_and(|time| time.elapsed().is_ok_and(|age| age > FLAG_AGE_MAX)) {
            // The next flag tries again.
            let _ = fs::remove_file(entry.path());
        }
    }
}
