//! Several callers that compete for one lock or election, and observers: a sequence of moves.
//!
//! Each move is settled before the next: the next holder has its response, and the observers have been notified. So both servers
//! write the same in the same order, and their responses can be compared.

use std::fmt;

use serde_json::{Value, json};
use store_proto::{etcdserverpb as pb, v3electionpb as election, v3lockpb as lock};
use tokio::task::JoinHandle;

use crate::store::differential::answer::{Answer, normal};
use crate::store::differential::observer::Observer;
use crate::store::differential::peer::{Caller, settled};

/// Long enough for any sequence.
const TTL_SECONDS: i64 = 3600;

#[derive(Clone)]
pub(crate) struct Contest {
    /// Of the lock or the election.
    pub(crate) name: &'static str,
    /// The contest is an election: contenders want to lead and to proclaim values.
    pub(crate) elects: bool,
    /// The first contender's lease, the others follow: no other step or contest uses them.
    pub(crate) leases: i64,
    pub(crate) moves: Vec<Move>,
}

/// The next move. Places are positions among all contenders that have ever queued.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Move {
    /// One more wants the turn.
    Join { over_json: bool },
    /// Releases its turn, or its place in the queue.
    Release(usize),
    /// Its lease ends, and it does not know.
    Expire(usize),
    /// Does not wait for its answer any more.
    HangUp(usize),
    /// The leader proclaims a new value.
    Proclaim,
    /// One more looks on, from now.
    Observe { over_json: bool },
}

impl fmt::Debug for Contest {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.elects { "election" } else { "lock" };
        write!(out, "Contest for {kind} {}: {:?}", self.name, self.moves)
    }
}

/// A contender in the queue.
struct Contender {
    lease: i64,
    /// Its pending call, until that completes.
    call: Option<JoinHandle<Answer>>,
    /// Its key is there, created at this revision.
    stands: Option<i64>,
}

/// A contest on one server.
struct Stage<'c> {
    contest: &'c Contest,
    caller: &'c Caller,
    line: Vec<Contender>,
    observers: Vec<Observer>,
    answers: Vec<Value>,
}

impl Contest {
    /// Runs the contest on a server. The answer contains the responses to all participants.
    pub(crate) async fn play(&self, caller: &Caller) -> Answer {
        let mut stage = Stage {
            contest: self,
            caller,
            line: Vec::new(),
            observers: Vec::new(),
            answers: Vec::new(),
        };
        for (number, step) in self.moves.iter().enumerate() {
            stage.take(number, *step).await;
            stage.settle().await;
        }
        stage.end().await
    }
}

impl Stage<'_> {
    fn key(&self, place: usize) -> Vec<u8> {
        format!("{}/{:x}", self.contest.name, self.line[place].lease).into_bytes()
    }

    /// The position in the queue, if a contender has ever had it.
    fn known(&self, place: usize) -> Option<usize> {
        (place < self.line.len()).then_some(place)
    }

    fn record_answer(&mut self, who: usize, answer: &Answer) {
        self.answers
            .push(json!({ "who": who, "answer": answer.to_string() }));
    }

    async fn take(&mut self, number: usize, step: Move) {
        match step {
            Move::Join { over_json } => self.join(over_json).await,
            Move::Release(place) => {
                if let Some(place) = self.known(place) {
                    let answer = self.release(place).await;
                    self.record_answer(place, &answer);
                    self.line[place].stands = None;
                }
            }
            Move::Expire(place) => {
                if let Some(place) = self.known(place) {
                    let id = self.line[place].lease;
                    let revoke = pb::LeaseRevokeRequest { id };
                    let revoked = self.caller.call::<_, pb::LeaseRevokeResponse>(
                        "/etcdserverpb.Lease/LeaseRevoke",
                        revoke,
                    );
                    let answer = revoked.await;
                    self.record_answer(place, &answer);
                    self.line[place].stands = None;
                }
            }
            Move::HangUp(place) => {
                if let Some(place) = self.known(place)
                    && let Some(call) = self.line[place].call.take()
                {
                    call.abort();
                    // Its key goes a moment later.
                    self.line[place].stands = None;
                }
            }
            Move::Proclaim => {
                if let (true, Some(first)) = (self.contest.elects, self.first()) {
                    let request = election::ProclaimRequest {
                        leader: Some(self.leader_key(first)),
                        value: format!("the result of move {number}").into(),
                    };
                    let proclaimed = self.caller.call::<_, election::ProclaimResponse>(
                        "/v3electionpb.Election/Proclaim",
                        request,
                    );
                    let answer = proclaimed.await;
                    self.record_answer(first, &answer);
                }
            }
            Move::Observe { over_json } => {
                if self.contest.elects {
                    let observer = Observer::begin(self.caller, self.contest.name, over_json);
                    self.observers.push(observer);
                }
            }
        }
    }

    async fn join(&mut self, over_json: bool) {
        let place = self.line.len();
        let lease = self.contest.leases + i64::try_from(place).unwrap_or(0);
        let grant = pb::LeaseGrantRequest {
            ttl: TTL_SECONDS,
            id: lease,
        };
        let granted = self
            .caller
            .call::<_, pb::LeaseGrantResponse>("/etcdserverpb.Lease/LeaseGrant", grant)
            .await;
        self.record_answer(place, &granted);
        let (caller, name) = (self.caller.clone(), self.contest.name);
        let call = if self.contest.elects {
            let request = election::CampaignRequest {
                name: name.into(),
                lease,
                value: format!("words of {place}").into(),
            };
            tokio::spawn(async move {
                match over_json {
                    true => asked(&caller, "/v3/election/campaign", &request).await,
                    false => {
                        let path = "/v3electionpb.Election/Campaign";
                        caller
                            .call::<_, election::CampaignResponse>(path, request)
                            .await
                    }
                }
            })
        } else {
            let name = name.into();
            let request = lock::LockRequest { name, lease };
            tokio::spawn(async move {
                match over_json {
                    true => asked(&caller, "/v3/lock/lock", &request).await,
                    false => {
                        let path = "/v3lockpb.Lock/Lock";
                        caller.call::<_, lock::LockResponse>(path, request).await
                    }
                }
            })
        };
        self.line.push(Contender {
            lease,
            call: Some(call),
            stands: None,
        });
        // The next contender queues behind it.
        let key = self.key(place);
        let created = settled("a contender's key", async || {
            let pairs = self.keys().await;
            let own = pairs.into_iter().find(|(there, _)| *there == key);
            own.map(|(_, created)| created)
        });
        self.line[place].stands = Some(created.await);
    }

    async fn release(&self, place: usize) -> Answer {
        if self.contest.elects {
            let leader = Some(self.leader_key(place));
            let resign = election::ResignRequest { leader };
            let path = "/v3electionpb.Election/Resign";
            return self
                .caller
                .call::<_, election::ResignResponse>(path, resign)
                .await;
        }
        let key = self.key(place).into();
        let unlock = lock::UnlockRequest { key };
        self.caller
            .call::<_, lock::UnlockResponse>("/v3lockpb.Lock/Unlock", unlock)
            .await
    }

    fn leader_key(&self, place: usize) -> election::LeaderKey {
        election::LeaderKey {
            name: self.contest.name.into(),
            key: self.key(place).into(),
            rev: self.line[place].stands.unwrap_or(1),
            lease: self.line[place].lease,
        }
    }

    /// The contender that holds the turn.
    fn first(&self) -> Option<usize> {
        self.line.iter().position(|one| one.stands.is_some())
    }

    /// The keys in the line, each with the revision it was created at.
    async fn keys(&self) -> Vec<(Vec<u8>, i64)> {
        let range = pb::RangeRequest {
            key: format!("{}/", self.contest.name).into(),
            range_end: format!("{}0", self.contest.name).into(),
            ..Default::default()
        };
        let response: pb::RangeResponse = self.caller.must("/etcdserverpb.KV/Range", range).await;
        let pairs = response.kvs.into_iter();
        pairs
            .map(|pair| (pair.key.to_vec(), pair.create_revision))
            .collect()
    }

    /// Waits for the expected state after a move: the keys of queued contenders, the responses to those at the front, and the
    /// observers' events.
    async fn settle(&mut self) {
        let standing = self.line.iter().filter(|one| one.stands.is_some()).count();
        settled("the line", async || {
            (self.keys().await.len() == standing).then_some(())
        })
        .await;
        for place in 0..self.line.len() {
            if let Some(call) = self.line[place].call.take() {
                let answer = call.await.unwrap_or_else(|cause| panic!("{cause}"));
                self.record_answer(place, &answer);
            }
            if self.line[place].stands.is_some() {
                break;
            }
        }
        if self.observers.is_empty() {
            return;
        }
        let leader = election::LeaderRequest {
            name: self.contest.name.into(),
        };
        let path = "/v3electionpb.Election/Leader";
        let leader: Result<election::LeaderResponse, _> = self.caller.raw(path, leader).await;
        if let Some(pair) = leader.ok().and_then(|leader| leader.kv) {
            for observer in &self.observers {
                observer.sees(&pair).await;
            }
        }
    }

    /// All contenders leave, one after the other. Returns the collected responses.
    async fn end(mut self) -> Answer {
        for place in (0..self.line.len()).rev() {
            if let Some(call) = self.line[place].call.take() {
                call.abort();
                self.line[place].stands = None;
                self.settle_line().await;
            }
        }
        for place in 0..self.line.len() {
            let id = self.line[place].lease;
            let revoke = pb::LeaseRevokeRequest { id };
            let _ = self
                .caller
                .raw::<_, pb::LeaseRevokeResponse>("/etcdserverpb.Lease/LeaseRevoke", revoke)
                .await;
        }
        let range = pb::RangeRequest {
            key: self.contest.name.into(),
            ..Default::default()
        };
        let last: pb::RangeResponse = self.caller.must("/etcdserverpb.KV/Range", range).await;
        let seen: Vec<Value> = self.observers.iter().map(Observer::responses).collect();
        Answer::Success(json!({
            "header": normal(&last)["header"],
            "answers": self.answers,
            "seen": seen,
        }))
    }

    async fn settle_line(&self) {
        let standing = self.line.iter().filter(|one| one.stands.is_some()).count();
        settled("the line", async || {
            (self.keys().await.len() == standing).then_some(())
        })
        .await;
    }
}

/// One call over JSON that may wait, and is hung up on when dropped.
async fn asked(caller: &Caller, path: &'static str, request: &impl serde::Serialize) -> Answer {
    let body = serde_json::to_string(request).unwrap_or_else(|cause| panic!("{cause}"));
    let answered = async {
        let mut lines = caller.lines(path, body).await?;
        let line = lines.next().await?.unwrap_or_default();
        Ok::<_, String>(Answer::of_line(lines.status, &line))
    };
    answered
        .await
        .unwrap_or_else(|cause| panic!("{path}: {cause}"))
}
