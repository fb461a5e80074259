//! `muster recover`: one member continues alone, with its own copy or with a backup. That starts a new generation. The
//! other members set their copies aside when they hear of it, and are added again; no host needs a new token.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use agent::Failure;
use agent::clock::unix_millis;
use catalog::fleet::{Host, PREFIX, Role};
use certs::SealingKey;
use certs::identity::Identity;
use futures::future::join_all;
use store_machine::Machine;
use store_machine::request::RangeRequest;
use store_server::replica::handle::{Consistency, MemberInfo};
use tokio::time::timeout;

use crate::address;
use crate::backup;
use crate::folder::{FLEET, Folder, SEALING_KEY, STORE, State, create};
use crate::keys::{self, Stored};
use crate::message::{Hello, Outcome, Problem, RESTORE_REFUSAL, Reply, Report, Request};
use crate::node::Node;
use crate::table::{Table, Version, peer_url};
use crate::voters::majority;
use crate::wire;

const RESTORING: &str = "store.restoring";

/// The time orders two recoveries that know nothing of each other.
fn next_generation(version: Version) -> u64 {
    unix_millis().max(version.generation + 1)
}

pub(crate) async fn recover(node: &Node, confirmed: bool) -> Result<Outcome, Problem> {
    let members = node.members();
    let answers = join_all(members.iter().map(|host| node.ping(host, None))).await;
    let reports = members
        .iter()
        .zip(&answers)
        .filter_map(|(host, answer)| Some((host, &answer.as_ref().ok()?.0)));
    let own = node.report();
    let has_majority = || {
        Problem::new("the store has a majority, so there is nothing to recover")
            .hint("remove a lost host with `muster hosts remove NAME`")
    };
    if own.has_leader || reports.clone().any(|(_, report)| report.has_leader) {
        return Err(has_majority());
    }
    let refuses =
        |answer: &Result<_, String>| answer.as_ref().is_err_and(|why| why == RESTORE_REFUSAL);
    if answers.iter().any(refuses) {
        return Err(
            Problem::new("this host follows a restore that its running fleet refuses").hint(
                "stop it, delete its data folder, and join with `muster invite --replace NAME`",
            ),
        );
    }
    let best = reports.clone().max_by_key(|(_, report)| report.applied);
    if let Some((host, _)) = best.filter(|(_, report)| report.applied > own.applied) {
        return Err(
            Problem::new(format!("{} has a later copy of the store", host.name))
                .hint(format!("run `muster recover` on {}", host.name)),
        );
    }
    let Some(store) = node.store.state().running.filter(|_| own.applied > Some(0)) else {
        return Err(Problem::new("this host has no copy of the store, nor has any that answers").hint(
            "start a member that has one, or restore a backup with `muster recover --from FILE`. With neither, stop \
             muster on each host, move its data folder away, and set up a new fleet",
        ));
    };
    let mut voters = store.handle.members(Consistency::Serializable).await?.body;
    voters.retain(|member| !member.learner);
    let is_present = |member: &&MemberInfo| {
        let runs = |(host, report): (&Host, &Report)| {
            member.peer_urls == [peer_url(&host.id)]
                && report.member_id == Some(member.id)
                && report.applied.is_some()
        };
        own.member_id == Some(member.id) || reports.clone().any(runs)
    };
    if voters.iter().filter(is_present).count() >= majority(voters.len()) {
        return Err(has_majority());
    }
    let silent = members
        .iter()
        .zip(&answers)
        .filter(|(_, answer)| answer.is_err());
    let outcome = Outcome::Recovery {
        silent: silent.map(|(host, _)| host.name.clone()).collect(),
        revision: store.handle.counters().revision.get(),
    };
    if confirmed {
        crate::orders::recover(node, next_generation(node.version())).await?;
    }
    Ok(outcome)
}

/// What a restore does.
pub struct Restore {
    /// The names of the backup's hosts; empty for a host without a fleet.
    pub hosts: Vec<String>,
    /// The running members that still have a copy of the store.
    pub copies: Vec<String>,
    /// The data folder will not have the sealing key of the backup's certificates.
    pub lacks_key: bool,
    /// The host's saved address, if this machine lacks it and will announce it anyway.
    pub foreign: Option<IpAddr>,
    /// The folder with the store and the keys that the restore has replaced.
    pub set_aside: Option<PathBuf>,
}

/// Replaces the store of a stopped host, and its keys with those of `archive`. `unpack` restores the snapshot into the folder
/// that it is given. Nothing is replaced before all is unpacked, checked and confirmed.
pub async fn restore(
    folder: &Folder,
    archive: Option<&Path>,
    unpack: impl FnOnce(&Path) -> Result<(), Failure>,
    confirm: impl FnOnce(&Restore) -> Result<(), Failure>,
) -> Result<Restore, Failure> {
    if folder.is_in_use() {
        return Err(
            Failure::new("muster up is running with this data folder").hint("stop it first")
        );
    }
    let staged = Folder(folder.path(RESTORING));
    // A leftover makes `unpack` fail with the reason.
    let _ = std::fs::remove_dir_all(&staged.0);
    let steps = async {
        create(&staged.0)
            .map_err(|error| Failure::during(&format!("create {}", staged.0.display()), &error))?;
        if let Some(archive) = archive {
            backup::unpack_keys(archive, &staged)?;
        }
        unpack(&staged.path(STORE))?;
        let (mut restore, state) = plan(folder, &staged, archive).await?;
        confirm(&restore)?;
        // The old store goes first, so that it never runs under the new generation.
        let mut replaced = vec![STORE];
        replaced.extend(archive.map(|_| FLEET));
        replaced.extend(staged.path(SEALING_KEY).exists().then_some(SEALING_KEY));
        restore.set_aside = folder.set_aside(&replaced)?;
        for name in &replaced[1..] {
            folder.take(name, &staged)?;
        }
        if let Some(state) = state {
            folder.save(&state)?;
        }
        folder.take(STORE, &staged).map(|()| restore)
    };
    let result = steps.await;
    // The next restore tries again.
    let _ = std::fs::remove_dir_all(&staged.0);
    result
}

/// Checks the unpacked backup. Also returns the host's next state in its fleet.
async fn plan(
    folder: &Folder,
    staged: &Folder,
    archive: Option<&Path>,
) -> Result<(Restore, Option<State>), Failure> {
    let (machine, stored) = read(&staged.path(STORE))?;
    let [saved, own] = [staged, folder].map(|one| SealingKey::read(&one.path(SEALING_KEY)).ok());
    let mut restore = Restore {
        hosts: Vec::new(),
        copies: Vec::new(),
        lacks_key: backup::needs_other_key(&machine, saved.as_ref().or(own.as_ref())),
        foreign: None,
        set_aside: None,
    };
    if restore.lacks_key && saved.is_some() {
        return Err(Failure::new("the sealing key in keys.tar is damaged, or is not that of the backup's certificates").hint(
            "nothing was changed; use another backup. If `muster up` gets its key from --sealing-key, unpack keys.tar \
             into the data folder, and name store.db with --from",
        ));
    }
    let keys = if archive.is_some() { staged } else { folder };
    let mut state = match keys.state()? {
        Some(state) if state.role == Role::Member => state,
        None if archive.is_some() || stored.hosts.is_empty() => {
            // The backup is from before the first invitation, and this host would leave its fleet.
            if let (Ok(Some(state)), Ok(identity)) = (folder.state(), folder.identity()) {
                restore.copies = check_stopped(&identity, &state, &state.table.hosts).await?;
            }
            return Ok((restore, None));
        }
        _ => {
            let path = archive.unwrap_or(&folder.0).display();
            return Err(
                Failure::new(format!("{path} is not the data folder of a member")).hint(
                    "give --from the folder of a member's backup, with store.db and keys.tar",
                ),
            );
        }
    };
    let identity = keys.identity()?;
    if (stored.hosts.iter()).all(|host| host.id != identity.id || host.leaving) {
        return Err(Failure::new(format!(
            "the backup does not list this host, {}",
            state.name
        ))
        .hint("restore it with the keys of a member that was in the fleet at that time"));
    }
    restore.copies = check_stopped(&identity, &state, &stored.hosts).await?;
    restore.hosts = stored.hosts.iter().map(|host| host.name.clone()).collect();
    restore.foreign =
        Some(state.socket.ip()).filter(|ip| !state.is_own_address && address::is_foreign(*ip));
    let generation = next_generation(state.table.version);
    state.store_generation = generation;
    state.table = Table {
        version: Version {
            generation,
            revision: stored.revision,
            is_restored: true,
        },
        hosts: stored.hosts,
    };
    Ok((restore, Some(state)))
}

/// Refuses while the fleet works or this host's original runs, so that the test of a backup does not roll the fleet back.
/// Returns the names of the members that run with a copy of the store.
async fn check_stopped(
    identity: &Identity,
    state: &State,
    hosts: &[Host],
) -> Result<Vec<String>, Failure> {
    let ask = async |host: &Host| {
        let mut stream = wire::connect(identity, &host.id, host.socket())
            .await
            .ok()?;
        // Its address in the backup's table, so that no host takes it for a new one.
        let socket = hosts.iter().find(|own| own.id == identity.id)?.socket();
        let request = Request::Ping {
            table: None,
            order: None,
        };
        let hello = Hello::new(&state.fleet, state.table.version, socket, request);
        hello.ask(&mut stream, wire::MEMBER_BYTES_MAX).await.ok()
    };
    let members = hosts.iter().filter(|host| host.role == Role::Member);
    let questions = members
        .clone()
        .map(|host| timeout(2 * wire::CONNECT_TIMEOUT, ask(host)));
    let (mut active, mut copies) = (Vec::new(), Vec::new());
    for (host, answer) in members.zip(join_all(questions).await) {
        match answer.ok().flatten() {
            None => {}
            Some(Reply::Pong { report, .. }) if !report.has_leader && host.id != identity.id => {
                copies.extend((report.applied > Some(0)).then(|| host.name.clone()));
            }
            Some(_) => active.push(host.name.clone()),
        }
    }
    if active.is_empty() {
        return Ok(copies);
    }
    Err(
        Failure::new(format!("the fleet is running, on {}", active.join(", ")))
            .hint("to restore the whole fleet from this backup, stop muster on those hosts first"),
    )
}

fn read(path: &Path) -> Result<(Machine, Stored), Failure> {
    let read = store_server::replica::store::read(path, None)
        .map_err(|error| Failure::from_error(&error))?;
    let (_, machine) = read.ok_or_else(|| Failure::new("the backup holds no store"))?;
    let pairs = machine.range(&RangeRequest::latest(keys::below(PREFIX)));
    let pairs = pairs.map_err(|refusal| Failure::during("read the backup", &refusal))?;
    let stored = Stored::parse(machine.revision().0, &pairs.kvs)?;
    Ok((machine, stored))
}
