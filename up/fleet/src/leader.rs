//! The work of the store's leader, in rounds: read the table and the members, ping every host, write what has changed,
//! and make the one change of members that `voters.rs` asks for.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use agent::clock::unix_millis;
use catalog::fleet::{Host, HostStatus, PREFIX, Role, VERSION, Vote};
use catalog::timestamp::format_millis;
use futures::future::join_all;
use store_machine::MemberRecord;
use store_machine::command::{Command, MemberChange};
use store_server::process::identity::added_member_id;
use store_server::replica::handle::{Consistency, Handle};
use tokio::time::{sleep, timeout};

use crate::cut_off::{self, CutOff};
use crate::keys::{self, Stored};
use crate::message::{Listed, Order, Problem, Report};
use crate::node::Node;
use crate::orders::adopt_stored;
use crate::removal;
use crate::table::{id_in, peer_url};
use crate::voters::{Candidate, Change, Contact, StoreMember, View};

pub(crate) const ROUND_PAUSE: Duration = Duration::from_secs(2);
/// The least pause, and the pause while a change of members is under way.
const SHORT_PAUSE: Duration = Duration::from_millis(150);
/// How long a change is taken to be under way.
const BUSY_TIME: Duration = Duration::from_secs(3);
/// How often a host that does not lead looks whether it does.
const ROLE_PAUSE: Duration = Duration::from_millis(500);
/// Two missed rounds. A restart of muster is shorter.
const SILENT_AFTER: Duration = Duration::from_secs(5);
/// A clone calls again within ten seconds.
const CLONE_SHOWN: Duration = Duration::from_secs(20);
/// One line.
const PROBLEM_CHARS_MAX: usize = 300;

type Answer = Result<(Report, SocketAddr), String>;

/// What the leader remembers of a host.
struct HostMemory {
    answered: Instant,
    /// When it last had no store member or a current one.
    current: Instant,
    member_id: Option<u64>,
    /// Where and when a second host with its key last answered.
    second: Option<(IpAddr, Instant)>,
    cut_off: Option<CutOff>,
}

/// One term of leadership.
struct Leader {
    node: Arc<Node>,
    handle: Handle,
    term: u64,
    generation: u64,
    /// By host id. A host starts with the time at which this leader first saw it.
    memory: BTreeMap<String, HostMemory>,
    /// The applied index at the start of the previous round.
    applied: u64,
    busy_until: Instant,
}

pub(crate) fn leading(node: &Node) -> Option<Handle> {
    let handle = node.store.state().running?.handle;
    (handle.counters().leader.get() == handle.member_id()).then_some(handle)
}

pub(crate) async fn run(node: Arc<Node>) {
    loop {
        let Some(handle) = leading(&node) else {
            sleep(ROLE_PAUSE).await;
            continue;
        };
        let mut leader = Leader {
            term: handle.counters().term.get(),
            generation: node.store.state().generation,
            applied: handle.counters().proposals_applied.get(),
            node: Arc::clone(&node),
            handle,
            memory: BTreeMap::new(),
            busy_until: Instant::now(),
        };
        while leader.still_leads() {
            let problem = leader.round().await.err();
            *node.problem.lock() = problem.filter(|problem| !problem.is_temporary);
            sleep(SHORT_PAUSE).await;
            if Instant::now() >= leader.busy_until {
                let _ = timeout(ROUND_PAUSE, node.wake_leader.notified()).await;
            }
        }
    }
}

/// A host keeps its address while it answers there. Also returns the address of a clone that asked for its place.
async fn ping_listed(node: &Node, host: &Host, order: Order) -> (Answer, Option<IpAddr>) {
    match node.ping(host, Some(order.clone())).await {
        Ok((_, socket)) if socket != host.socket() && node.is_still_listed(host).await => {
            let answer = node.ping(host, Some(order)).await;
            (
                answer.map(|(report, _)| (report, host.socket())),
                Some(socket.ip()),
            )
        }
        answer => (answer, None),
    }
}

impl Leader {
    fn still_leads(&self) -> bool {
        let is_same_term =
            leading(&self.node).is_some_and(|handle| handle.counters().term.get() == self.term);
        is_same_term && self.node.store.state().generation == self.generation
    }

    async fn round(&mut self) -> Result<(), Problem> {
        let stored = Stored::read(&self.handle, Consistency::Linearizable).await?;
        let members = self.handle.members(Consistency::Linearizable).await?.body;
        let (own, own_url) = (
            self.handle.member_id(),
            vec![peer_url(&self.node.identity.id)],
        );
        if members
            .iter()
            .any(|member| member.id == own && member.peer_urls != own_url)
        {
            // The first host's member, and a restored one, begin with a default URL.
            return self
                .propose(MemberChange::Update {
                    id: own,
                    peer_urls: own_url,
                })
                .await;
        }
        if stored.hosts.is_empty() {
            tracing::warn!("the table of hosts was deleted from the store; writing it again");
            let hosts = Arc::clone(&self.node.hosts.borrow());
            let puts = hosts
                .iter()
                .map(|host| keys::put(host.key(), host))
                .collect();
            return keys::write(&self.handle, vec![stored.no_later_host()], puts)
                .await
                .map(drop);
        }
        adopt_stored(&self.node, self.generation, &stored);
        let members = members.into_iter().map(|member| Listed {
            id: member.id,
            host: member
                .peer_urls
                .first()
                .map(|url| id_in(url))
                .unwrap_or_default()
                .to_owned(),
            learner: member.learner,
            started: !member.name.is_empty(),
        });
        let members: Vec<Listed> = members.collect();
        let applied = self.handle.counters().proposals_applied.get();
        let answers = self.ping_all(&stored.hosts, &members).await?;
        let view = self.view(&stored, &members, &answers);
        self.applied = applied;
        if !self.still_leads() {
            return Ok(());
        }
        // A full store refuses these writes, but must still get its voters.
        let kept = self.keep_cut_off(&stored, &answers).await;
        let written = self.write(&stored, &members, &answers).await.and(kept);
        match view.next_change() {
            Some(change) if self.still_leads() => self.apply(change).await.and(written),
            _ => written,
        }
    }

    async fn ping_all(
        &mut self,
        hosts: &[Host],
        members: &[Listed],
    ) -> Result<Vec<Answer>, Problem> {
        self.memory
            .retain(|id, _| hosts.iter().any(|host| host.id == *id));
        // The id was reported before the members were read, so that member has been removed.
        let gone = |host: &Host| {
            let member_id = self.memory.get(&host.id)?.member_id;
            member_id.filter(|member_id| members.iter().all(|member| member.id != *member_id))
        };
        if hosts.iter().any(|host| gone(host).is_some()) {
            // Until a later entry is committed, a power cut could make the removed member's vote necessary again.
            keys::write(
                &self.handle,
                Vec::new(),
                vec![keys::delete(keys::single(PREFIX))],
            )
            .await?;
        }
        let node = &self.node;
        let pings = hosts.iter().map(|host| {
            let order = Order {
                generation: self.generation,
                members: members.to_vec(),
                gone: gone(host),
                working_since_ms: node.working_since_ms(),
            };
            async move {
                if host.id != node.identity.id {
                    return ping_listed(node, host, order).await;
                }
                node.receive_order(order);
                let report = node.report();
                (Ok((report, node.state().socket)), None)
            }
        });
        let (answers, clones): (Vec<Answer>, Vec<_>) = join_all(pings).await.into_iter().unzip();
        let now = Instant::now();
        for ((host, answer), clone) in hosts.iter().zip(&answers).zip(clones) {
            let is_current = answer
                .as_ref()
                .is_ok_and(|(report, _)| report.member_id.is_none() || self.has_caught_up(report));
            let first = HostMemory {
                answered: now,
                current: now,
                member_id: None,
                second: None,
                cut_off: None,
            };
            let memory = self.memory.entry(host.id.clone()).or_insert(first);
            let report = answer.as_ref().ok().map(|(report, _)| report);
            memory.member_id = report
                .and_then(|report| report.member_id)
                .filter(|_| host.role == Role::Member);
            if host.role == Role::Member {
                let own = report.filter(|report| report.version.generation == self.generation);
                node.note_working(own.and_then(|report| report.working_since_ms));
            }
            memory.second = clone.map(|ip| (ip, now)).or(memory.second);
            if report.is_some_and(|report| report.wants_callback) {
                node.called_back
                    .send_if_modified(|ids| ids.insert(host.id.clone()));
            }
            if report.is_some() {
                memory.answered = now;
            }
            if is_current {
                memory.current = now;
            }
        }
        Ok(answers)
    }

    /// Only a host that has answered in this round keeps its records.
    async fn keep_cut_off(&mut self, stored: &Stored, answers: &[Answer]) -> Result<(), Problem> {
        let (since, revision) = (Instant::now(), stored.revision);
        let mut hosts = Vec::new();
        for (host, answer) in stored.hosts.iter().zip(answers) {
            if let (Ok((report, _)), Some(memory)) = (answer, self.memory.get_mut(&host.id)) {
                let cut_off = memory.cut_off.unwrap_or(CutOff { since, revision });
                memory.cut_off = (report.is_cut_off && !host.leaving).then_some(cut_off);
                hosts.extend(memory.cut_off.map(|one| (host.name.as_str(), one)));
            }
        }
        cut_off::keep(&self.handle, hosts).await
    }

    fn has_caught_up(&self, report: &Report) -> bool {
        report.version.generation == self.generation && report.applied >= Some(self.applied)
    }

    fn view(&self, stored: &Stored, members: &[Listed], answers: &[Answer]) -> View {
        let replace_after_ms = stored.settings.replace_after_seconds.saturating_mul(1000);
        let hosts = stored
            .hosts
            .iter()
            .zip(answers)
            .filter(|(host, _)| host.role == Role::Member);
        let candidates = hosts.clone().map(|(host, answer)| {
            let behind = self
                .memory
                .get(&host.id)
                .map(|memory| memory.current.elapsed())
                .unwrap_or_default();
            let ms = u64::try_from(behind.as_millis()).unwrap_or(u64::MAX);
            let contact = match answer {
                // A member that never catches up, as with a full disk, is replaced like a silent one.
                Ok((report, _)) if ms < replace_after_ms => Contact::Answered {
                    member_id: report.member_id,
                    caught_up: self.has_caught_up(report),
                },
                _ => Contact::Silent { ms },
            };
            Candidate {
                id: host.id.clone(),
                leaving: host.leaving,
                contact,
            }
        });
        let is_dismissed = |id| {
            hosts.clone().any(|(_, answer)| {
                answer
                    .as_ref()
                    .is_ok_and(|(report, _)| report.dismissed == Some(id))
            })
        };
        let members = members.iter().map(|member| StoreMember {
            id: member.id,
            host: member.host.clone(),
            learner: member.learner,
            started: member.started || is_dismissed(member.id),
        });
        View {
            leader: self.handle.member_id(),
            members: members.collect(),
            hosts: candidates.collect(),
            voters_wanted: stored.settings.voters,
            replace_after_ms,
        }
    }

    /// Writes the hosts' addresses and statuses, and deletes the hosts that have left the store.
    async fn write(
        &self,
        stored: &Stored,
        members: &[Listed],
        answers: &[Answer],
    ) -> Result<(), Problem> {
        let mut statuses = Vec::new();
        for (host, answer) in stored.hosts.iter().zip(answers) {
            let member = members.iter().find(|member| member.host == host.id);
            let unchanged = vec![stored.unchanged(&host.key())];
            if host.leaving && member.is_none() {
                keys::revoke_records(&self.handle, host).await?;
                keys::write(&self.handle, unchanged, removal::writes(stored, host)).await?;
                continue;
            }
            let found = match answer {
                Ok((_, socket)) => Host {
                    address: socket.ip(),
                    port: socket.port(),
                    ..host.clone()
                },
                Err(_) => host.clone(),
            };
            if found != *host {
                keys::write(&self.handle, unchanged, vec![keys::put(host.key(), &found)]).await?;
            }
            let before = stored.statuses.get(&host.name);
            let status = self.status(host, member, answer, before.cloned().unwrap_or_default());
            if before != Some(&status) {
                statuses.push(keys::put(keys::status_key(&host.name), &status));
            }
        }
        if !statuses.is_empty() {
            keys::write(&self.handle, Vec::new(), statuses).await?;
        }
        Ok(())
    }

    fn status(
        &self,
        host: &Host,
        member: Option<&Listed>,
        answer: &Answer,
        before: HostStatus,
    ) -> HostStatus {
        let vote = match member {
            Some(member) if member.id == self.handle.member_id() => Vote::Leader,
            Some(member) if !member.learner => Vote::Voter,
            Some(member) if member.started => Vote::Learner,
            _ => Vote::None,
        };
        let line = |text: &String| {
            text.chars()
                .filter(|one| !one.is_control())
                .take(PROBLEM_CHARS_MAX)
                .collect()
        };
        let silence = self
            .memory
            .get(&host.id)
            .map(|memory| memory.answered.elapsed())
            .unwrap_or_default();
        let clone = self.memory.get(&host.id).and_then(|memory| memory.second);
        let clone = clone.filter(|(ip, at)| at.elapsed() < CLONE_SHOWN && *ip != host.address);
        let clone = clone
            .map(|(ip, _)| format!("a second host with its key runs at {ip}; stop one of the two"));
        let cut_off = self.memory.get(&host.id).and_then(|memory| memory.cut_off);
        let cut_off = cut_off.and_then(|one| cut_off::problem(one.since.elapsed()));
        let before = HostStatus {
            version: VERSION,
            vote,
            ..before
        };
        match answer {
            Ok((report, _)) => HostStatus {
                program: line(&report.program),
                parts: report.parts.iter().map(line).collect(),
                relay_fault: report.relay_fault.as_ref().map(line),
                unreached: (report.unreached.iter())
                    .map(|(name, reason)| (line(name), line(reason)))
                    .collect(),
                // One second is rounding, and not worth a write.
                clock_ahead_seconds: match report
                    .clock_ahead_seconds
                    .abs_diff(before.clock_ahead_seconds)
                {
                    0 | 1 => before.clock_ahead_seconds,
                    _ => report.clock_ahead_seconds,
                },
                silent_since: None,
                problem: match report.version.generation > self.generation {
                    true => Some(format!(
                        "it follows a restore that this fleet refuses; stop it, delete its data folder, and join with \
                         `muster invite --replace {}`",
                        host.name
                    )),
                    false => clone
                        .or_else(|| report.problem.as_ref().map(line))
                        .or(cut_off),
                },
                ..before
            },
            Err(_) if silence < SILENT_AFTER || before.silent_since.is_some() => before,
            Err(error) => HostStatus {
                silent_since: Some(format_millis(
                    unix_millis().saturating_sub(silence.as_secs() * 1000),
                )),
                problem: Some(line(error)),
                ..before
            },
        }
    }

    async fn apply(&mut self, change: Change) -> Result<(), Problem> {
        tracing::info!(?change, "changing the store's members");
        match change {
            Change::Add { host } => {
                let peer_urls = vec![peer_url(&host)];
                // The index keeps ids apart even if the clock was set back.
                let id = added_member_id(
                    &peer_urls,
                    Duration::from_millis(unix_millis()) + Duration::from_nanos(self.applied),
                );
                self.propose(MemberChange::Add(MemberRecord {
                    id,
                    peer_urls,
                    learner: true,
                    ..MemberRecord::default()
                }))
                .await
            }
            Change::Promote { id } => self.propose(MemberChange::Promote { id }).await,
            Change::Remove { id } => self.propose(MemberChange::Remove { id }).await,
            Change::TransferLeadership { to } => {
                Ok(self.handle.transfer_leadership(Some(to)).await.map(drop)?)
            }
        }
    }

    async fn propose(&mut self, change: MemberChange) -> Result<(), Problem> {
        self.handle.propose(Command::Members(change)).await?;
        self.busy_until = Instant::now() + BUSY_TIME;
        Ok(())
    }
}
