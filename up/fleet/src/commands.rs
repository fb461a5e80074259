//! The operator's commands that change the fleet's keys. A voter executes them; other hosts pass them to one.

use agent::clock::unix_millis;
use catalog::fleet::{Host, Role, SETTINGS_KEY, Vote};
use ring::rand::{SecureRandom as _, SystemRandom};
use store_server::replica::handle::{Consistency, Handle};

use crate::admission::{Invitation, InvitationOptions};
use crate::keys::{self, Stored};
use crate::message::{Command, Invite, Outcome, Problem, Reply, Request};
use crate::node::Node;
use crate::token::{Contact, SECRET_BYTES, Token, hex};
use crate::voters::majority;
use crate::welcome::invitation_key;

/// Members that a token names.
const CONTACTS_MAX: usize = 3;

/// An expired invitation is kept for a week: its token gets a clear refusal, and can finish an interrupted join.
const KEPT_MS: u64 = 7 * 24 * 3_600_000;

/// Executes the command here or on the first voter that answers.
pub(crate) async fn submit(node: &Node, command: Command) -> Result<Outcome, Problem> {
    if let Some(store) = node.store.voter().await {
        return execute(node, &store.handle, command).await;
    }
    for host in node.members() {
        match node.call(&host, Request::Command(command.clone())).await {
            Ok((Reply::Done(outcome), ..)) => return Ok(outcome),
            Ok((Reply::Refused(problem), ..)) => return Err(problem),
            _ => {}
        }
    }
    Err(keys::no_majority())
}

pub(crate) async fn execute(
    node: &Node,
    handle: &Handle,
    command: Command,
) -> Result<Outcome, Problem> {
    let stored = Stored::read(handle, Consistency::Linearizable).await?;
    match command {
        Command::Invite(invite) => self::invite(node, handle, &stored, invite).await,
        Command::Invitations => Ok(Outcome::Invitations(
            stored.invitations.into_iter().filter(is_open).collect(),
        )),
        Command::Revoke { id } => {
            let id = Token::parse(&id)
                .map_or_else(|_| id.trim().to_ascii_lowercase(), |token| token.id());
            if stored.invitations.iter().all(|one| one.id != id) {
                return Err(Problem::new(format!("there is no invitation {id:?}"))
                    .hint("`muster invite list` shows the ids"));
            }
            keys::write(
                handle,
                Vec::new(),
                vec![keys::delete(keys::single(&keys::invitation_key(&id)))],
            )
            .await?;
            Ok(Outcome::Revoked)
        }
        Command::Remove { name, revoke } => {
            let name = name.unwrap_or_else(|| node.state().name.clone());
            remove(node, handle, &stored, &name, revoke).await
        }
        Command::Voters {
            count,
            replace_after_seconds,
        } => {
            let mut settings = stored.settings.clone();
            settings.voters = count
                .filter(|count| matches!(count, 3 | 5))
                .unwrap_or(settings.voters);
            settings.replace_after_seconds =
                replace_after_seconds.unwrap_or(settings.replace_after_seconds);
            if settings != stored.settings {
                keys::write(
                    handle,
                    Vec::new(),
                    vec![keys::put(SETTINGS_KEY.to_owned(), &settings)],
                )
                .await?;
            }
            Ok(Outcome::Voters(settings))
        }
        Command::Recover { .. } => Err(Problem::new("a host recovers only itself")),
    }
}

fn is_open(invitation: &Invitation) -> bool {
    invitation.terms.expires_at_ms > unix_millis() && !invitation.is_used_up()
}

fn find<'a>(stored: &'a Stored, name: &str) -> Result<&'a Host, Problem> {
    let host = stored
        .hosts
        .iter()
        .find(|host| host.name.eq_ignore_ascii_case(name.trim()));
    host.ok_or_else(|| {
        Problem::new(format!("the fleet has no host called {name:?}"))
            .hint("`muster hosts` lists the names")
    })
}

fn votes(stored: &Stored, host: &Host) -> bool {
    let status = stored.statuses.get(&host.name);
    status.is_some_and(|status| matches!(status.vote, Vote::Leader | Vote::Voter))
}

pub(crate) fn random_hex<const BYTES: usize>() -> Result<String, Problem> {
    let mut bytes = [0; BYTES];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled
        .map(|()| hex(bytes))
        .map_err(|_| Problem::new("the system gave no random numbers"))
}

async fn invite(
    node: &Node,
    handle: &Handle,
    stored: &Stored,
    invite: Invite,
) -> Result<Outcome, Problem> {
    let replaced = invite
        .replace
        .as_deref()
        .map(|name| find(stored, name))
        .transpose()?;
    let (role, limits) = match replaced {
        _ if invite.worker => (Role::Worker, invite.limits),
        Some(old) => (old.role, old.limits.clone()),
        None => (Role::Member, catalog::fleet::Limits::default()),
    };
    let terms = InvitationOptions {
        role,
        limits,
        replace: replaced.map(|old| old.name.clone()),
        expires_at_ms: unix_millis().saturating_add(invite.lifetime_ms),
    };
    let secret = random_hex::<SECRET_BYTES>()?;
    let uses_max = replaced.map(|_| 1).or(invite.uses_max);
    let invitation = Invitation::new(
        &secret,
        terms,
        uses_max,
        &invitation_key(&node.config.sealing_key()?),
    );
    let key = keys::invitation_key(&invitation.id);
    let old = stored
        .invitations
        .iter()
        .filter(|one| one.terms.expires_at_ms.saturating_add(KEPT_MS) < unix_millis());
    let mut writes: Vec<_> = old
        .map(|one| keys::delete(keys::single(&keys::invitation_key(&one.id))))
        .collect();
    writes.push(keys::put(key.clone(), &invitation));
    if !keys::write(handle, vec![stored.unchanged(&key)], writes).await? {
        return Err(Problem::temporary("another invitation has the same id").hint("try again"));
    }
    let (fleet, name, socket) = {
        let state = node.state();
        (state.fleet.clone(), state.name.clone(), state.socket)
    };
    let own = Contact {
        id: node.identity.id.clone(),
        socket,
    };
    let others = stored
        .hosts
        .iter()
        .filter(|host| host.id != own.id && votes(stored, host) && !stored.is_silent(host));
    let others: Vec<Contact> = others
        .map(|host| Contact {
            id: host.id.clone(),
            socket: host.socket(),
        })
        .collect();
    let contacts = [own].into_iter().chain(others).take(CONTACTS_MAX).collect();
    // At the first invitation, this host has no status yet.
    let statuses = stored
        .hosts
        .iter()
        .filter_map(|host| stored.statuses.get(&host.name));
    let mut parts = statuses
        .flat_map(|one| &one.parts)
        .chain(&node.config.parts);
    Ok(Outcome::Invited {
        token: Token {
            fleet,
            role,
            secret,
            contacts,
        }
        .encode(),
        invitation: Box::new(invitation),
        host: (name, socket),
        has_proxy: role == Role::Member && parts.any(|part| part == "proxy"),
    })
}

/// The refusal of an invitation without a majority. Its token admits no host, but tells the fleet's hosts where this one is.
pub(crate) fn locator(node: &Node) -> Result<Problem, Problem> {
    let state = node.state();
    let token = Token {
        fleet: state.fleet.clone(),
        role: Role::Member,
        secret: random_hex::<SECRET_BYTES>()?,
        contacts: vec![Contact {
            id: node.identity.id.clone(),
            socket: state.socket,
        }],
    };
    Ok(Problem::temporary("no host can join, because no majority of the voters answers").hint(format!(
        "`muster status` names the silent ones; if that fails, run `muster recover`. If they run but all have new \
         addresses, restart them with --join {}",
        token.encode()
    )))
}

/// Marks the host. The leader takes its vote, if it has one, and then deletes it.
async fn remove(
    node: &Node,
    handle: &Handle,
    stored: &Stored,
    name: &str,
    revoke: bool,
) -> Result<Outcome, Problem> {
    let host = find(stored, name)?;
    if host.role == Role::Member && !host.leaving {
        check_majority_without(node, handle, stored, host).await?;
    }
    let leaving = keys::put(
        host.key(),
        &Host {
            leaving: true,
            ..host.clone()
        },
    );
    let conditions = vec![stored.no_later_host(), stored.unchanged(&host.key())];
    let open = stored.invitations.iter().filter(|one| is_open(one));
    let held = Vec::from_iter(open.filter(|one| crate::removal::may_hold(host, one)));
    let revoked = Vec::from_iter(held.iter().filter(|_| revoke).map(|one| one.id.clone()));
    let delete = |id: &String| keys::delete(keys::single(&keys::invitation_key(id)));
    let writes = revoked.iter().map(delete).chain([leaving]).collect();
    if !keys::write(handle, conditions, writes).await? {
        return Err(Problem::temporary("the table of hosts has just changed").hint("try again"));
    }
    Ok(Outcome::Removed {
        name: host.name.clone(),
        open_invitations: held.len() - revoked.len(),
        revoked,
    })
}

async fn check_majority_without(
    node: &Node,
    handle: &Handle,
    stored: &Stored,
    host: &Host,
) -> Result<(), Problem> {
    let members = handle.members(Consistency::Linearizable).await?.body;
    let is_voter = |host: &Host| {
        members
            .iter()
            .any(|one| !one.learner && one.peer_urls == [crate::table::peer_url(&host.id)])
    };
    let others = stored
        .hosts
        .iter()
        .filter(|other| other.role == Role::Member && !other.leaving && other.id != host.id);
    let others: Vec<&Host> = others.collect();
    if others.is_empty() {
        return Err(Problem::new(format!(
            "{} is the last member, and holds the fleet's data",
            host.name
        ))
        .hint("invite another member first; a member alone works like a single host"));
    }
    if !is_voter(host) {
        return Ok(());
    }
    let pings = others
        .iter()
        .map(async |other| other.id == node.identity.id || node.ping(other, None).await.is_ok());
    let answers = futures::future::join_all(pings).await;
    let voters = members.iter().filter(|member| !member.learner).count();
    if answers.iter().filter(|has_answered| **has_answered).count()
        >= majority(voters.saturating_sub(1))
    {
        return Ok(());
    }
    let silent = others
        .iter()
        .zip(answers)
        .filter(|(_, has_answered)| !has_answered);
    let silent: Vec<&str> = silent.map(|(other, _)| other.name.as_str()).collect();
    Err(Problem::new(format!(
        "without {} the store would have no majority: no answer from {}",
        host.name,
        silent.join(", ")
    ))
    .hint("start or remove the silent hosts first"))
}
