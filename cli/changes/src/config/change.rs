//! Performs one change: writes the orders and drains that `decide/rollout.rs` asks for, and at last the keys.
//! All but the last write are under one lease, so a command that dies leaves nothing behind.

use std::collections::BTreeMap;
use std::time::Duration;

use agent::Failure;
use agent::shutdown::{FORCED, Shutdown};
use catalog::change::{Order, PROPOSED_PREFIX, TTL_SECONDS};
use catalog::overrides::{self, Override, Stage, Stages, Target};
use catalog::record::Record;
use catalog::traffic::Query;
use store_client::ops;
use store_client::session::Session;
use store_proto::etcdserverpb::TxnRequest;
use syntax::secret::has_secret;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep, timeout};

use super::args::Manner;
use super::decide::log::{self, Edits};
use super::decide::proposal::{Proposal, TxnOutcome};
use super::decide::rollout::{Pace, Rollout};
use super::decide::traffic::Traffic;
use super::history;
use super::probes::Probes;
use super::report::{Outcome, Report, UNKNOWN};
use super::store::Store;
use super::survey::Survey;
use crate::baseline;
use crate::errors::{Routed, SETTLE};
use crate::store::{LEASE_WAIT, POLL_INTERVAL, unreachable};

/// The scope of the drains among the overrides. No Compose project has a name with a dot.
const DRAIN_SCOPE: &str = ".config";

struct Change<'a> {
    store: &'a Store,
    proposal: Proposal,
    /// The order in the store.
    order: Option<Order>,
    /// The drains in the store, by host.
    stages: BTreeMap<String, Stages>,
    has_told_gap: bool,
}

pub(super) async fn run(
    store: &Store,
    mut proposal: Proposal,
    message: &str,
    manner: &Manner,
    report: &mut Report,
) -> Result<Outcome, Failure> {
    if proposal.edits.is_empty() {
        return Ok(Outcome::Unchanged);
    }
    report.difference(&proposal.edits);
    sign(&mut proposal, store, message);
    store
        .txn(
            proposal.rehearse(),
            &format!(
                "write these keys, /muster/config/ and {}",
                proposal.entry.edits
            ),
        )
        .await?;
    let mut change = Change {
        store,
        proposal,
        order: None,
        stages: BTreeMap::new(),
        has_told_gap: false,
    };
    if manner.now {
        tell_new_secrets(&change.proposal.edits, report);
        return change.commit().await.and_then(|written| written);
    }
    let mut session = Session::open(&store.link, TTL_SECONDS, Duration::ZERO)
        .await
        .map_err(unreachable)?;
    change.proposal.lease = session.lease();
    let result = change.roll_out(&mut session, manner, report).await;
    session.close().await;
    result
}

/// Without a check, no agent names its files.
fn tell_new_secrets(edits: &Edits, report: &mut Report) {
    let new = edits.iter().filter(|(key, edit)| {
        let is_secret =
            |value: &Option<String>| value.as_ref().is_some_and(|value| has_secret(key, value));
        is_secret(&edit.new) && !is_secret(&edit.old)
    });
    let keys: Vec<String> = new.map(|(key, _)| key.clone()).collect();
    if !keys.is_empty() {
        report.note(format!(
            "a file that reads {} may get mode 0600, unless its resource sets `mode`; without --now, the agents name such files",
            verdict::listed(keys)
        ));
    }
}

fn sign(proposal: &mut Proposal, store: &Store, message: &str) {
    let login = store
        .link
        .options()
        .user
        .as_ref()
        .map(|(name, _)| name.clone());
    let user = login.or_else(|| {
        ["SUDO_USER", "USER", "LOGNAME"]
            .into_iter()
            .find_map(|name| std::env::var(name).ok())
    });
    let millis = agent::clock::unix_time().as_millis();
    let entry = &mut proposal.entry;
    entry.user = user.unwrap_or_else(|| match rustix::process::getuid().as_raw() {
        0 => "root".to_owned(),
        id => format!("uid {id}"),
    });
    entry.host = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned();
    entry.time = catalog::timestamp::format_millis(u64::try_from(millis).unwrap_or_default());
    entry.message = catalog::agent::line(
        &log::secrets(&proposal.edits)
            .redact_values(message)
            .replace('\n', " "),
    );
}

impl Change<'_> {
    async fn roll_out(
        &mut self,
        session: &mut Session,
        manner: &Manner,
        report: &mut Report,
    ) -> Result<Outcome, Failure> {
        let pace = Pace {
            watch: manner.watch,
            timeout: manner.timeout,
            is_dry_run: manner.dry_run,
        };
        let mut rollout = Rollout::new(self.proposal.entry.change, pace);
        let mut signals = Shutdown::listen()?;
        // A lost ssh connection must not end the command, because the agents would return without drains.
        let _hangups = signal(SignalKind::hangup())?;
        self.direct(&rollout).await??;
        let survey = timeout(
            LEASE_WAIT,
            Survey::start(self.store, self.proposal.entry.keys.clone(), report),
        );
        let mut survey = survey.await.map_err(|_| lost())??;
        let (mut traffic, mut probes) = (None, None);
        if !manner.dry_run && manner.watch > SETTLE {
            traffic = self.baseline(&survey, report).await.map(Traffic::new);
            probes = Some(Probes::start(survey.served(), &survey.observation.records).await);
        }
        let started = Instant::now();
        let (mut verified_at, mut counted_at) = (started, started);
        loop {
            survey.count(self.store, &rollout.drained, report).await;
            if let Some((traffic, since)) = traffic.as_mut().zip(rollout.watched_since())
                && counted_at.elapsed() >= POLL_INTERVAL
            {
                let routed = self.routed(&survey, report).await;
                counted_at = Instant::now();
                if let Some(routed) = routed
                    && let Some(failure) = traffic.judge(started.elapsed(), since, routed)
                {
                    rollout.abort(started.elapsed(), failure);
                }
            }
            let watched = rollout
                .watched_since()
                .map(|since| started.elapsed().saturating_sub(since));
            if let Some(failure) = probes
                .as_mut()
                .and_then(|probes| probes.evaluate(&survey.observation.records, watched))
            {
                rollout.abort(started.elapsed(), failure);
            }
            let verdict = rollout.step(started.elapsed(), &survey.observation);
            for line in rollout.progress.drain(..) {
                report.progress(line);
            }
            for notice in rollout.mode_notices() {
                report.note_once(notice.clone());
            }
            (self.proposal.entry.tried, self.proposal.entry.agents) = rollout.counts();
            let accepted = match verdict {
                Some(Err(failure)) => return Err(failure),
                Some(Ok(())) if manner.dry_run => return Ok(Outcome::Checked),
                Some(Ok(())) => match self.commit().await? {
                    Ok(outcome) => {
                        tell_unwatched(&rollout, probes.as_ref(), report);
                        return Ok(outcome);
                    }
                    Err(failure) => Err(failure),
                },
                None if self.order.as_ref() != Some(&rollout.order) => {
                    self.direct(&rollout).await.map_err(abandoned)?
                }
                None if rollout.is_advancing() && verified_at.elapsed() >= POLL_INTERVAL => {
                    verified_at = Instant::now();
                    self.send(Proposal::verify).await.map_err(abandoned)?
                }
                None => Ok(()),
            };
            if let Err(failure) = accepted.and(self.drain(&rollout.drained).await) {
                rollout.abort(started.elapsed(), failure);
            }
            tokio::select! {
                // All four only wait, and keep what they have not returned.
                changed = survey.changed() => changed.map_err(abandoned)?,
                () = sleep(POLL_INTERVAL) => {}
                () = session.lost() => return Err(lost()),
                () = signals.requested() => {
                    let failure = Failure::new("interrupted").hint("no key was changed");
                    if !rollout.is_advancing() {
                        return Err(abandoned(failure).with_status(FORCED));
                    }
                    rollout.abort(started.elapsed(), failure);
                }
            }
        }
    }

    /// The responses before any agent has the values.
    async fn baseline(&mut self, survey: &Survey, report: &mut Report) -> Option<Routed> {
        let mut before = self.routed(survey, report).await?;
        if before.has_errors() {
            report.note(baseline::WAITING.to_owned());
        }
        let observe = async || self.routed(survey, report).await.unwrap_or_default();
        baseline::complete(&mut before, observe).await;
        Some(before)
    }

    /// `None` if the figures cannot be read. Where a front end runs, the first gap in them is told.
    async fn routed(&mut self, survey: &Survey, report: &mut Report) -> Option<Routed> {
        let client = self.store.link.client().kv_client();
        let summary = store_client::traffic::read(&client, &Query::default()).await;
        let gap = match &summary {
            Ok(summary) => summary.first_gap(),
            Err(reason) => survey.has_front_end().then(|| reason.clone()),
        };
        if let Some(reason) = gap.filter(|_| !self.has_told_gap) {
            self.has_told_gap = true;
            report.note(format!("5xx responses may go unseen: {reason}"));
        }
        summary.ok().map(|summary| Routed::of(&summary, &[]))
    }

    async fn direct(&mut self, rollout: &Rollout) -> Result<Result<(), Failure>, Failure> {
        let accepted = self
            .send(|proposal| proposal.direct(&rollout.order, rollout.is_advancing()))
            .await?;
        self.order = accepted.is_ok().then(|| rollout.order.clone());
        Ok(accepted)
    }

    async fn commit(&mut self) -> Result<Result<Outcome, Failure>, Failure> {
        let accepted = self.send(Proposal::commit).await.map_err(|failure| {
            failure.with_status(UNKNOWN).hint("either all keys were written or none; `muster config log` shows which, once the store answers")
        })?;
        if accepted.is_ok() {
            history::trim(self.store, self.proposal.entry.number).await;
        }
        Ok(accepted
            .map(|()| Outcome::Written(self.proposal.entry.number, self.proposal.entry.tried)))
    }

    /// The outer error is that of the connection. The inner one says why the change cannot go on.
    async fn send(
        &mut self,
        request: impl Fn(&Proposal) -> TxnRequest,
    ) -> Result<Result<(), Failure>, Failure> {
        loop {
            let response = self
                .store
                .txn(
                    request(&self.proposal),
                    &format!("write these keys below {PROPOSED_PREFIX}/"),
                )
                .await?;
            return Ok(match self.proposal.judge(&response) {
                TxnOutcome::Repeat => continue,
                TxnOutcome::Accepted | TxnOutcome::Written => Ok(()),
                TxnOutcome::Lost => Err(lost()),
                TxnOutcome::Overtaken(key) => Err(Failure::new(format!("{key} was written some other way meanwhile"))
                    .hint("that value stays, and no other key was changed; run the command again if it still applies")),
                TxnOutcome::Busy(other) => Err(Failure::new(format!("{}@{} began another change at {}", other.user, other.host, other.time))
                    .hint(format!("no key was changed; try again when it has ended, which takes {TTL_SECONDS} s if its command was killed"))),
            });
        }
    }

    async fn drain(&mut self, records: &BTreeMap<String, Record>) -> Result<(), Failure> {
        let mut wanted =
            BTreeMap::from_iter(self.stages.keys().map(|host| (host.clone(), Stages::new())));
        for record in records.values() {
            // The middle of an id `NODE:NAME:PORT` stands for the name of a container.
            let name = record
                .container
                .as_ref()
                .map_or(record.id.split(':').nth(1).unwrap_or(&record.id), |one| {
                    &one.id
                });
            wanted
                .entry(record.node.clone())
                .or_default()
                .insert(name.to_owned(), Stage::Draining);
        }
        for (host, stages) in wanted {
            if self.stages.get(&host) != Some(&stages) {
                let value = Override {
                    reason: Some("muster config".to_owned()),
                    stages,
                    ..Override::default()
                };
                let put = ops::put(
                    Target::update(&host, DRAIN_SCOPE).key(),
                    value.to_json(),
                    self.proposal.lease,
                );
                self.store
                    .txn(
                        ops::txn([], [put], []),
                        &format!("write {}", overrides::PREFIX),
                    )
                    .await?;
                self.stages.insert(host, value.stages);
            }
        }
        Ok(())
    }
}

fn tell_unwatched(rollout: &Rollout, probes: Option<&Probes>, report: &mut Report) {
    let is_probed = |key: &str| probes.is_some_and(|probes| probes.covers(key));
    let names: Vec<String> = rollout.unwatched(is_probed).collect();
    if !names.is_empty() {
        report.note(format!(
            "muster has not tested whether {} serves requests with the new values: it has no route, and muster had no working \
             test request to it. Its checks have passed, and it has not exited",
            verdict::listed(names)
        ));
    }
}

fn lost() -> Failure {
    abandoned(Failure::new(
        "the store has not kept this change's lease; `muster status` shows its state",
    ))
}

fn abandoned(failure: Failure) -> Failure {
    failure.hint("no key was changed, and the agents return to the stored values by themselves")
}
