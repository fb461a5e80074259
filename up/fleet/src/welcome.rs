//! A voter's side of a join: checks the application with `admission.rs`, finds the new host's key at its address, and
//! writes it into the table. Nothing is written before the last step, which is one transaction.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use agent::clock::unix_millis;
use catalog::fleet::{Host, Role, Vote};
use certs::SealingKey;
use certs::identity::Caller;
use parking_lot::Mutex;
use store_server::replica::handle::{Consistency, Handle};
use transport::Remote;

use crate::admission::{self, Application, Context, Decision, Refusal};
use crate::keys::{self, Stored};
use crate::message::{Problem, Reply};
use crate::node::{Node, PROGRAM};
use crate::orders::adopt_stored;
use crate::removal;
use crate::token::invitation_id;
use crate::wire;

/// Wrong tokens from one address that cost no wait. Each further one doubles it, from a second up to a minute.
const FREE_ATTEMPTS: u32 = 3;
const WAIT_MAX: Duration = Duration::from_mins(1);
/// Wrong tokens are forgotten after this time.
const MEMORY: Duration = Duration::from_mins(10);
/// Addresses that are remembered; the oldest makes room.
const ADDRESSES_MAX: usize = 1024;

/// Attempts to write while other voters admit hosts too.
const WRITES_MAX: usize = 20;

pub(crate) fn invitation_key(sealing_key: &SealingKey) -> [u8; 32] {
    sealing_key.derive("fleet invitations")
}

#[derive(Default)]
pub(crate) struct Welcome {
    /// The number of wrong tokens from an address, and the time of the last.
    wrong: Mutex<BTreeMap<Option<IpAddr>, (u32, Instant)>>,
    /// Joins at one voter take turns, so that they do not fail each other's conditions.
    turn: tokio::sync::Mutex<()>,
}

impl Welcome {
    pub(crate) async fn answer(
        &self,
        node: &Node,
        caller: &Caller,
        remote: Remote,
        application: &Application,
        commit: bool,
    ) -> Result<Reply, Problem> {
        self.check_wait(remote)?;
        let Some(store) = node.store.voter().await else {
            return Ok(Reply::NoVote);
        };
        let certificate = caller
            .checked_certificate()
            .ok_or_else(|| Problem::new("this host's certificate was not made by muster"))?;
        let sealing_key = node.config.sealing_key()?;
        let (key, id) = (
            invitation_key(&sealing_key),
            invitation_id(&application.secret),
        );
        let decide = |stored: &Stored| {
            let context = Context {
                id: &caller.id,
                certificate: &certificate,
                invitation: stored.invitations.iter().find(|one| one.id == id),
                before_removal: removal::older_invitations(stored, &application.name),
                hosts: &stored.hosts,
                key: &key,
                own_address: node.state().socket.ip(),
                program: PROGRAM,
                now_ms: unix_millis(),
            };
            admission::decide(application, &context)
                .map_err(|refusal| self.refuse(remote, &refusal))
        };
        let stored = Stored::read(&store.handle, Consistency::Linearizable).await?;
        if let Decision::Admit { host, replaces, .. } = decide(&stored)? {
            check_port(node, &host).await?;
            if let Some(old) = replaces {
                check_gone(node, &old).await?;
            }
        }
        if !commit {
            let sealing_key_id = sealing_key.id().to_owned();
            return Ok(Reply::Checked {
                ports: ports_to_reach(node, &stored).await,
                sealing_key_id,
            });
        }
        let _turn = self.turn.lock().await;
        for _ in 0..WRITES_MAX {
            let stored = Stored::read(&store.handle, Consistency::Linearizable).await?;
            match decide(&stored)? {
                Decision::Resume(host) => return joined(node, &stored, &host),
                admit => write(&store.handle, &stored, admit).await?,
            }
        }
        Err(Problem::temporary("too many hosts are joining at once"))
    }

    fn check_wait(&self, remote: Remote) -> Result<(), Problem> {
        let wrong = self.wrong.lock().get(&remote.ip()).copied();
        let left = wrong.and_then(|(count, at)| wait_after(count).checked_sub(at.elapsed()));
        left.map_or(Ok(()), |left| {
            let hint = format!(
                "wait {} s, and use the token that `muster invite` prints",
                left.as_secs() + 1
            );
            Err(Problem::new("too many wrong tokens came from this address").hint(hint))
        })
    }

    fn refuse(&self, remote: Remote, refusal: &Refusal) -> Problem {
        if *refusal == Refusal::Unknown {
            let mut wrong = self.wrong.lock();
            wrong.retain(|_, (_, at)| at.elapsed() < MEMORY);
            let oldest = wrong
                .iter()
                .min_by_key(|(_, (_, at))| *at)
                .map(|(address, _)| *address);
            if let Some(oldest) = oldest.filter(|_| wrong.len() >= ADDRESSES_MAX) {
                wrong.remove(&oldest);
            }
            let count = wrong.get(&remote.ip()).map_or(0, |(count, _)| *count) + 1;
            wrong.insert(remote.ip(), (count, Instant::now()));
            if count == FREE_ATTEMPTS + 1 {
                tracing::warn!(%remote, "repeated attempts to join with a wrong token; slowing them down");
            }
        }
        Problem::new(refusal.to_string()).hint(refusal.hint())
    }
}

fn wait_after(wrong: u32) -> Duration {
    let doublings = wrong.checked_sub(FREE_ATTEMPTS + 1);
    doublings.map_or(Duration::ZERO, |doublings| {
        Duration::from_secs(2_u64.saturating_pow(doublings)).min(WAIT_MAX)
    })
}

/// The joining host must answer with its key at the address that it gives.
async fn check_port(node: &Node, host: &Host) -> Result<(), Problem> {
    let Err(error) = wire::connect(&node.identity, &host.id, host.socket()).await else {
        return Ok(());
    };
    let (name, port) = (node.state().name.clone(), host.port);
    Err(
        Problem::new(format!("{name} cannot connect back to this host: {error}")).hint(format!(
            "open TCP port {port} on this host, or set its right address with --fleet-address"
        )),
    )
}

/// Replacing a running host would take its vote without a handover.
async fn check_gone(node: &Node, old: &Host) -> Result<(), Problem> {
    if old.id != node.identity.id && node.ping(old, None).await.is_err() {
        return Ok(());
    }
    Err(
        Problem::new(format!("{} still answers, so it is not replaced", old.name)).hint(format!(
            "stop it, or run `muster hosts remove {}`",
            old.name
        )),
    )
}

/// The ports of the other voters that answer.
async fn ports_to_reach(node: &Node, stored: &Stored) -> Vec<(String, SocketAddr)> {
    let mut ports = Vec::new();
    for host in &stored.hosts {
        if host.id != node.identity.id
            && let Some(status) = stored.statuses.get(&host.name)
            && matches!(status.vote, Vote::Leader | Vote::Voter)
            && status.silent_since.is_none()
            && node.ping(host, None).await.is_ok()
        {
            ports.push((host.name.clone(), host.socket()));
        }
    }
    ports
}

/// The caller reads again to see whether the conditions held.
async fn write(handle: &Handle, stored: &Stored, decision: Decision) -> Result<(), Problem> {
    let Decision::Admit {
        host,
        invitation,
        replaces,
    } = decision
    else {
        return Ok(());
    };
    let key = keys::invitation_key(&invitation.id);
    let conditions = vec![
        stored.no_later_host(),
        stored.unchanged(&host.key()),
        stored.unchanged(&key),
    ];
    let status = keys::delete(keys::single(&keys::status_key(&host.name)));
    let writes = vec![
        keys::put(host.key(), &host),
        keys::put(key, &invitation),
        status,
    ];
    if keys::write(handle, conditions, writes).await?
        && let Some(replaced) = &replaces
    {
        keys::revoke_records(handle, replaced).await?;
    }
    Ok(())
}

fn joined(node: &Node, stored: &Stored, host: &Host) -> Result<Reply, Problem> {
    adopt_stored(node, node.store.state().generation, stored);
    let sealing_key = match host.role {
        Role::Member => {
            let read = std::fs::read(node.config.sealing_file()).ok();
            let text = read.and_then(|bytes| syntax::textfile::decode(bytes).ok());
            Some(text.ok_or_else(|| Problem::temporary("the member cannot read its sealing key"))?)
        }
        Role::Worker => None,
    };
    Ok(Reply::Joined {
        table: node.state().table.clone(),
        sealing_key,
        has_short_history: node.config.folder.has_short_history(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_doubles_after_three_wrong_tokens_up_to_a_minute() {
        let seconds = [3, 4, 5, 6, 10, u32::MAX].map(|wrong| wait_after(wrong).as_secs());
        assert_eq!(seconds, [0, 1, 2, 4, 60, 60]);
    }
}
