use std::sync::Arc;

use bytes::Bytes;

use super::*;
use crate::model::all;

/// Writes a history by hand, with a store beside it that answers as it should. Each step takes a
/// millisecond.
struct Builder {
    recorded: Recorded,
    model: Model,
    now: u64,
}

const MS: u64 = 1_000;

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn put(key: &str, value: &str, lease: i64) -> Command {
    Command::Put(PutRequest {
        key: bytes(key),
        value: bytes(value),
        lease: LeaseId(lease),
        prev_kv: false,
        ignore_value: false,
        ignore_lease: false,
    })
}

fn delete(key: &str) -> Command {
    Command::Delete(DeleteRequest {
        keys: KeyRange::single(bytes(key)),
        prev_kv: false,
    })
}

fn read(key: &str) -> RangeRequest {
    RangeRequest::latest(KeyRange::single(bytes(key)))
}

fn header(revision: i64) -> Header {
    Header {
        revision: Revision(revision),
        ..Header::default()
    }
}

impl Builder {
    fn new() -> Self {
        Self {
            recorded: Recorded::default(),
            model: Model::new(Members::default()),
            now: 0,
        }
    }

    fn tick(&mut self) -> u64 {
        self.now += MS;
        self.now
    }

    /// The store applies a command, whether or not its client gets a response.
    fn apply(&mut self, command: &Command) -> (Body, i64) {
        let (reply, revision) = self.model.apply(command);
        if self
            .recorded
            .log
            .last()
            .map_or(1, |last| last.kv.mod_revision.0)
            < revision
        {
            self.recorded
                .log
                .extend_from_slice(self.model.events(revision));
        }
        (Body::Applied(reply.unwrap()), revision)
    }

    /// A request without an answer yet; its number.
    fn ask(&mut self, kind: OpKind) -> usize {
        let asked = self.tick();
        self.recorded.asked.push(Asked {
            kind,
            asked,
            answer: None,
        });
        self.recorded.asked.len() - 1
    }

    fn respond(&mut self, number: usize, revision: i64, outcome: Result<Body, Failure>) {
        let at = self.tick();
        self.recorded.asked[number].answer = Some(Answer {
            at,
            header: header(revision),
            outcome,
        });
    }

    /// A write as it should be: asked, done, acknowledged.
    fn write(&mut self, command: &Command) -> usize {
        let number = self.ask(OpKind::Write(command.clone()));
        let (body, revision) = self.apply(command);
        self.respond(number, revision, Ok(body));
        number
    }

    /// A read that shows the store at a revision.
    fn read_at(&mut self, key: &str, revision: i64, consistency: Consistency) {
        let number = self.ask(OpKind::Range(read(key), consistency));
        let reply = self.model.range(&read(key), revision, 0).unwrap();
        self.respond(number, revision, Ok(Body::Range(reply)));
    }

    fn grant(&mut self, id: i64, ttl_seconds: i64) {
        self.write(&Command::LeaseGrant {
            id: LeaseId(id),
            ttl_seconds,
        });
    }

    /// A watcher of everything that is shown these revisions at once.
    fn watch(&mut self, revisions: &[i64]) {
        let events = revisions.iter().flat_map(|at| self.model.events(*at));
        let events: Vec<_> = events
            .map(|event| Arc::new(SharedEvent::new(event.clone())))
            .collect();
        let at = self.tick();
        let revision = Revision(self.model.revision());
        self.recorded.watched.push(Watched {
            spec: WatchSpec {
                prev_kv: true,
                ..WatchSpec::plain(all(), Revision(1))
            },
            batches: vec![(
                at,
                Batch::Events {
                    id: WatchId(0),
                    revision,
                    events,
                    prev_kv: true,
                    fragment: false,
                },
            )],
            finished: true,
        });
    }

    #[track_caller]
    fn holds(&self) -> Account {
        match self.recorded.check() {
            Ok(account) => account,
            Err(violation) => panic!("{violation}"),
        }
    }

    #[track_caller]
    fn breaks(&self, invariant: &str) {
        match self.recorded.check() {
            Ok(account) => panic!("no invariant is violated: {account:?}"),
            Err(violation) => assert_eq!(violation.invariant, invariant, "{violation}"),
        }
    }
}

/// Two acknowledged puts at revisions 2 and 3.
fn two_puts() -> Builder {
    let mut builder = Builder::new();
    builder.write(&put("a", "1", 0));
    builder.write(&put("a", "2", 0));
    builder
}

#[test]
fn a_valid_history_with_every_operation_passes() {
    let mut builder = two_puts();
    builder.read_at("a", 3, Consistency::Linearizable);
    builder.read_at("a", 2, Consistency::Serializable);
    builder.write(&delete("a"));
    builder.write(&delete("a"));
    builder.grant(7, 1);
    builder.write(&put("leased", "3", 7));
    builder.write(&Command::Txn(TxnRequest {
        compare: Vec::new(),
        success: vec![TxnOp::Range(read("a"))],
        failure: Vec::new(),
    }));
    let keep = builder.ask(OpKind::KeepAlive(LeaseId(7)));
    builder.respond(keep, 0, Ok(Body::KeepAlive(1)));
    builder.now += 1_100 * MS;
    builder.apply(&Command::LeaseRevoke {
        id: LeaseId(7),
        term: 0,
    });
    builder.read_at("leased", 6, Consistency::Linearizable);
    let gone = builder.ask(OpKind::Write(put("leased", "4", 7)));
    builder.respond(gone, 0, Err(Failure::Refused(Refusal::LeaseNotFound)));
    builder.watch(&[2, 3, 4, 5, 6]);
    let account = builder.holds();
    assert_eq!(
        account,
        Account {
            revision: 6,
            acknowledged: 7,
            happened: 0,
            unknown: 0,
            reads: 3,
            shown: 5,
            expired: 1,
        }
    );
}

#[test]
fn an_unanswered_write_may_or_may_not_be_applied() {
    let mut builder = two_puts();
    builder.ask(OpKind::Write(put("a", "lost", 0)));
    let found = put("a", "found", 0);
    builder.ask(OpKind::Write(found.clone()));
    builder.ask(OpKind::Write(delete("b")));
    builder.ask(OpKind::Write(delete("a")));
    builder.apply(&found);
    builder.apply(&delete("a"));
    builder.watch(&[2, 3, 4, 5]);
    let account = builder.holds();
    assert_eq!((account.unknown, account.happened), (4, 2));
}

/// An unanswered revoke of a lease that had already ended is not the cause of its end.
#[test]
fn a_revoke_that_comes_too_late_ends_nothing() {
    let mut builder = Builder::new();
    builder.grant(7, 1);
    builder.write(&put("leased", "1", 7));
    let revoke = Command::LeaseRevoke {
        id: LeaseId(7),
        term: 0,
    };
    builder.now += 1_100 * MS;
    builder.apply(&revoke);
    builder.write(&put("a", "2", 0));
    builder.ask(OpKind::Write(revoke));
    let account = builder.holds();
    assert_eq!((account.expired, account.happened), (1, 0));
}

#[test]
fn an_acknowledged_write_that_is_gone_is_found() {
    let mut builder = two_puts();
    let number = builder.ask(OpKind::Write(put("a", "3", 0)));
    builder.respond(
        number,
        4,
        Ok(Body::Applied(Reply::Put(PutReply::default()))),
    );
    builder.breaks("acknowledged writes are kept");

    let mut builder = two_puts();
    let number = builder.ask(OpKind::Write(delete("a")));
    let reply = DeleteReply {
        deleted: 1,
        prev: Vec::new(),
    };
    builder.respond(number, 4, Ok(Body::Applied(Reply::Delete(reply))));
    builder.breaks("acknowledged writes are kept");

    // The log went back: it ends before a revision that a client has read.
    let mut builder = two_puts();
    builder.read_at("a", 3, Consistency::Linearizable);
    builder.recorded.log.pop();
    builder.breaks("acknowledged writes are kept");
}

#[test]
fn a_write_that_happens_twice_is_found() {
    let mut builder = two_puts();
    builder.apply(&put("a", "2", 0));
    builder.breaks("a write happens once");
}

#[test]
fn a_refused_write_that_happens_is_found() {
    for failure in [Failure::NoLeader, Failure::TooManyRequests] {
        let mut builder = two_puts();
        let number = builder.ask(OpKind::Write(put("a", "3", 0)));
        builder.respond(number, 0, Err(failure));
        builder.holds();
        builder.apply(&put("a", "3", 0));
        builder.breaks("a write reported as not applied is never applied");
    }
}

#[test]
fn an_unrequested_write_is_found() {
    let mut builder = two_puts();
    builder.apply(&put("a", "3", 0));
    builder.breaks("every change has a request");
    let mut builder = two_puts();
    builder.apply(&delete("a"));
    builder.breaks("every change has a request");
}

#[test]
fn writes_out_of_their_order_are_found() {
    // Acknowledged at 3, asked before the write at 2 was: fine for overlapping ones only.
    let mut builder = Builder::new();
    let (first, second) = (put("a", "1", 0), put("a", "2", 0));
    let one = builder.ask(OpKind::Write(first.clone()));
    let two = builder.ask(OpKind::Write(second.clone()));
    let (body, revision) = builder.apply(&second);
    builder.respond(two, revision, Ok(body));
    let (body, revision) = builder.apply(&first);
    builder.respond(one, revision, Ok(body));
    builder.holds();
    // Asked when revision 3 was known.
    builder.recorded.asked[two].asked = builder.tick();
    builder.recorded.asked[two].answer.as_mut().unwrap().at = builder.tick();
    builder.breaks("real-time order");
}

#[test]
fn a_wrong_answer_is_found() {
    let mut builder = two_puts();
    builder.recorded.asked[1].answer.as_mut().unwrap().header = header(2);
    builder.breaks("answers follow the log");

    let mut builder = two_puts();
    let number = builder.write(&delete("a"));
    let answer = builder.recorded.asked[number].answer.as_mut().unwrap();
    answer.outcome = Ok(Body::Applied(Reply::Delete(DeleteReply::default())));
    builder.breaks("every change has a request");
}

#[test]
fn a_stale_read_is_found() {
    let mut builder = two_puts();
    builder.read_at("a", 2, Consistency::Linearizable);
    builder.breaks("linearizable reads");

    // Asked before the second write was known: both values may be shown.
    let mut builder = Builder::new();
    builder.write(&put("a", "1", 0));
    let number = builder.ask(OpKind::Range(read("a"), Consistency::Linearizable));
    let old = builder.model.range(&read("a"), 2, 0).unwrap();
    builder.write(&put("a", "2", 0));
    builder.respond(number, 2, Ok(Body::Range(old.clone())));
    builder.holds();
    // The old value, given out as new.
    builder.recorded.asked[number]
        .answer
        .as_mut()
        .unwrap()
        .header = header(3);
    builder.breaks("reads follow the log");

    // Known from a watch.
    let mut builder = two_puts();
    builder.apply(&put("a", "3", 0));
    builder.recorded.asked.push(Asked {
        kind: OpKind::Write(put("a", "3", 0)),
        asked: 1,
        answer: None,
    });
    builder.watch(&[2, 3, 4]);
    builder.read_at("a", 3, Consistency::Linearizable);
    builder.breaks("linearizable reads");
}

#[test]
fn a_read_that_is_refused_without_reason_is_found() {
    let mut builder = two_puts();
    let number = builder.ask(OpKind::Range(read("a"), Consistency::Linearizable));
    builder.respond(number, 0, Err(Failure::Refused(Refusal::Compacted)));
    builder.breaks("reads follow the log");
}

#[test]
fn a_watcher_that_is_shown_something_else_is_found() {
    for (revisions, invariant) in [
        (&[2, 4][..], "watch is reliable"),
        (&[2, 3], "watch is reliable"),
        (&[2, 3, 3, 4], "watch is atomic"),
        (&[2, 4, 3], "watch is ordered"),
    ] {
        let mut builder = two_puts();
        builder.write(&put("b", "3", 0));
        builder.watch(revisions);
        builder.breaks(invariant);
    }
    let mut builder = two_puts();
    builder.watch(&[2, 3]);
    let again = builder.recorded.watched[0].batches[0].clone();
    builder.recorded.watched[0].batches.push(again);
    builder.breaks("watch is unique");
}

#[test]
fn progress_ahead_of_events_is_found() {
    let mut builder = two_puts();
    builder.watch(&[2]);
    let progress = Batch::Progress {
        id: WatchId(0),
        revision: Revision(3),
    };
    builder.recorded.watched[0]
        .batches
        .push((builder.now, progress));
    builder.breaks("watch is bookmarkable");
}

#[test]
fn a_hole_in_the_log_is_found() {
    let mut builder = two_puts();
    builder.recorded.log.remove(0);
    builder.breaks("watch is reliable");
}

#[test]
fn a_lease_that_ends_early_is_found() {
    let early = |wait: u64| {
        let mut builder = Builder::new();
        builder.grant(7, 2);
        builder.write(&put("leased", "1", 7));
        builder.now += wait;
        builder.apply(&Command::LeaseRevoke {
            id: LeaseId(7),
            term: 0,
        });
        builder
    };
    let mut builder = early(1_000 * MS);
    builder.read_at("leased", 3, Consistency::Serializable);
    builder.breaks("a lease never expires early");
    let mut builder = early(2_100 * MS);
    builder.read_at("leased", 3, Consistency::Serializable);
    assert_eq!(builder.holds().expired, 1);

    // Kept alive in between, and the answer came late.
    let mut builder = early(1_500 * MS);
    let asked = builder.now - 1_400 * MS;
    builder.now += 700 * MS;
    builder.read_at("leased", 3, Consistency::Serializable);
    builder.holds();
    let at = builder.tick();
    builder.recorded.asked.push(Asked {
        kind: OpKind::KeepAlive(LeaseId(7)),
        asked: asked + 300 * MS,
        answer: Some(Answer {
            at,
            header: header(0),
            outcome: Ok(Body::KeepAlive(2)),
        }),
    });
    builder.breaks("a lease never expires early");

    // No key was attached: the holder receives "lease not found".
    let mut builder = Builder::new();
    builder.grant(7, 2);
    let keep = builder.ask(OpKind::KeepAlive(LeaseId(7)));
    builder.respond(keep, 0, Ok(Body::KeepAlive(0)));
    builder.breaks("a lease never expires early");
}

#[test]
fn a_lease_may_be_revoked_at_any_time() {
    let revoke = Command::LeaseRevoke {
        id: LeaseId(7),
        term: 0,
    };
    let mut builder = Builder::new();
    builder.grant(7, 60);
    builder.write(&put("leased", "1", 7));
    builder.write(&revoke);
    builder.read_at("leased", 3, Consistency::Linearizable);
    assert_eq!(builder.holds().expired, 0);
    // Nor does it need keys.
    let mut builder = two_puts();
    builder.grant(7, 60);
    builder.write(&revoke);
    builder.write(&put("b", "3", 0));
    builder.holds();
}
