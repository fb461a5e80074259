//! `muster recover`: one member continues alone, with its own copy or with a backup. That starts a new generation. The
//! other members set their copies aside when they hear of it, and are added again; no host needs a new token.

use std::net::IpAddr;
use std::path::Path;

use agent::Failure;
use catalog::fleet::{Host, PREFIX, Role};
use certs::identity::Identity;
use futures::future::join_all;
use store_machine::request::RangeRequest;
use store_server::replica::handle::{Consistency, MemberInfo};
use tokio::time::timeout;

use crate::address;
use crate::folder::{Folder, STORE, State};
use crate::keys::{self, Stored};
use crate::message::{Hello, Outcome, Problem, RESTORE_REFUSAL, Reply, Report, Request};
use crate::node::{Node, now_ms};
use crate::table::{Table, Version, peer_url};
use crate::voters::majority;
use crate::wire;

const RESTORING: &str = "store.restoring";

/// The time orders two recoveries that know nothing of each other.
fn next_generation(version: Version) -> u64 {
    now_ms().max(version.generation + 1)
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

/// Replaces the store of a stopped member. `unpack` restores the backup into the folder that it is given, and `confirm`
/// gets the names of the backup's hosts and of the running members that still have a copy. Returns the host's saved address if
/// this machine lacks it and will announce it anyway.
pub async fn restore(
    folder: &Folder,
    unpack: impl FnOnce(&Path) -> Result<(), Failure>,
    confirm: impl FnOnce(&[String], &[String]) -> Result<(), Failure>,
) -> Result<Option<IpAddr>, Failure> {
    let mut state = folder
        .state()?
        .filter(|state| state.role == Role::Member)
        .ok_or_else(|| {
            Failure::new(format!(
                "{} is not the data folder of a member",
                folder.0.display()
            ))
            .hint("copy `fleet` and `sealing.key` from a member's backup into it")
        })?;
    if crate::control::is_running(folder) {
        return Err(
            Failure::new("muster up is running with this data folder").hint("stop it first")
        );
    }
    let identity = folder.identity()?;
    let (id, path) = (identity.id.clone(), folder.path(RESTORING));
    let prepare = async {
        unpack(&path)?;
        let stored = read(&path)?;
        if stored
            .hosts
            .iter()
            .all(|host| host.id != id || host.leaving)
        {
            return Err(Failure::new(format!(
                "the backup does not list this host, {}",
                state.name
            ))
            .hint("restore it on a member that was in the fleet at that time"));
        }
        let copies = check_stopped(&identity, &state, &stored.hosts).await?;
        let hosts = Vec::from_iter(stored.hosts.iter().map(|host| host.name.clone()));
        confirm(&hosts, &copies)?;
        Ok(stored)
    };
    // A leftover makes `unpack` fail with the reason.
    let _ = std::fs::remove_dir_all(&path);
    let stored = prepare
        .await
        .inspect_err(|_| drop(std::fs::remove_dir_all(&path)))?;
    // The old store goes first, so that it never runs under the new generation.
    folder.set_aside(STORE)?;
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
    folder.save(&state)?;
    std::fs::rename(&path, folder.path(STORE))
        .map_err(|error| Failure::during("move the restored store into place", &error))?;
    Ok(Some(state.socket.ip()).filter(|ip| !state.is_own_address && address::is_foreign(*ip)))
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
            .hint("to take the whole fleet back to this backup, stop muster on those hosts first"),
    )
}

fn read(path: &Path) -> Result<Stored, Failure> {
    let read = store_server::replica::store::read(path, None)
        .map_err(|error| Failure::from_error(&error))?;
    let (_, machine) = read.ok_or_else(|| Failure::new("the backup holds no store"))?;
    let pairs = machine.range(&RangeRequest::latest(keys::below(PREFIX)));
    let pairs = pairs.map_err(|refusal| Failure::during("read the backup", &refusal))?;
    Ok(Stored::parse(machine.revision().0, &pairs.kvs)?)
}
