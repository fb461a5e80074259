//! Two servers that are asked the same, and where they first differ.

use std::fmt;
use std::time::{Duration, Instant};

use end_to_end::store::StoreKind;
use store_proto::etcdserverpb as pb;

use crate::store::differential::excuse::{self, Series};
use crate::store::differential::operation::{Act, Operation, Reached};
use crate::store::differential::peer::{GUARD, Peer};

/// How long the streams of both may take to deliver the same events: etcd catches up watchers that lag ten times a second, and a
/// busy machine may stop either for a while.
const AGREE_WITHIN: Duration = Duration::from_secs(30);
/// How long streams that agree are listened to for something that should not come; once per sequence.
const QUIET: Duration = Duration::from_millis(120);
/// The row of the responses addressed to a whole stream.
const PROGRESS: i64 = -1;
const POLL: Duration = Duration::from_millis(2);

/// Root's password, in every sequence.
pub(crate) const ROOT_PASSWORD: &str = "root-secret";

/// A muster store and an etcd.
pub(crate) struct Pair {
    series: Series,
    muster: Peer,
    etcd: Peer,
    reached: Reached,
}

/// Where they part.
pub(crate) struct Difference {
    /// Which step.
    pub(crate) at: usize,
    /// The step as it was sent.
    pub(crate) operation: String,
    pub(crate) muster: String,
    pub(crate) etcd: String,
}

impl Difference {
    /// The parts that two differences of one kind share: which server accepted which request, and the texts of refusals.
    pub(crate) fn kind(&self) -> (String, String) {
        let words = |answer: &str| {
            if answer.starts_with('{') {
                return String::new();
            }
            answer.chars().filter(|c| c.is_alphabetic()).collect()
        };
        (words(&self.muster), words(&self.etcd))
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "step {}: {}", self.at, cut(&self.operation))?;
        writeln!(out, "  etcd:   {}", cut(&self.etcd))?;
        write!(out, "  muster: {}", cut(&self.muster))
    }
}

/// Enough to identify it.
pub(crate) fn cut(text: &str) -> String {
    let shown: String = text.chars().take(1500).collect();
    if shown.len() < text.len() {
        shown + "…"
    } else {
        shown
    }
}

impl Pair {
    /// Both on new data.
    pub(crate) async fn start(muster: &StoreKind, series: Series) -> Self {
        let (muster, etcd) = futures::join!(
            Peer::start(muster.clone()),
            Peer::start(series.store_kind())
        );
        Self {
            series,
            muster,
            etcd,
            reached: Reached {
                current: 1,
                ..Reached::default()
            },
        }
    }

    /// Takes all steps.
    ///
    /// # Errors
    /// The first that had different outcomes.
    pub(crate) async fn run(&mut self, operations: &[Operation]) -> Result<(), Difference> {
        for (at, operation) in operations.iter().enumerate() {
            self.take(at, operation).await?;
        }
        self.agree(operations.len()).await
    }

    async fn take(&mut self, at: usize, operation: &Operation) -> Result<(), Difference> {
        let resolved = self.reached.resolve(operation);
        if self.disturbs_watchers(&resolved.act) {
            self.agree(at).await?;
        }
        let (muster, etcd) = futures::join!(
            self.muster.take(resolved.clone()),
            self.etcd.take(resolved.clone())
        );
        if let Some(revision) = etcd.revision() {
            self.reached.current = self.reached.current.max(revision);
        }
        if let (Act::Compact(compact), true) = (&resolved.act, etcd.granted()) {
            self.reached.compacted = compact.revision;
        }
        if let (Act::Campaign(_), Some(revision)) = (&resolved.act, etcd.elected()) {
            self.reached.elected = revision;
        }
        if muster == etcd || excuse::of(self.series, &resolved.act, &muster, &etcd).is_some() {
            return Ok(());
        }
        Err(Difference {
            at,
            operation: format!("{resolved:?}"),
            muster: muster.to_string(),
            etcd: etcd.to_string(),
        })
    }

    /// Must watchers have received all events before this step, for its outcome to be the same on both?
    fn disturbs_watchers(&self, act: &Act) -> bool {
        use pb::watch_request::RequestUnion;
        let watched = !self.etcd.streams().is_empty();
        watched
            && match act {
                Act::Compact(_) => true,
                Act::Watch { request, .. } => !matches!(request, RequestUnion::CreateRequest(_)),
                _ => false,
            }
    }

    /// Waits until the streams of both have delivered the same events, the present included.
    async fn agree(&mut self, at: usize) -> Result<(), Difference> {
        if self.etcd.streams().is_empty() {
            return Ok(());
        }
        let guarded = self.guard().await;
        let start = Instant::now();
        let mut since = None;
        loop {
            let behind = guarded.and_then(|revision| self.behind(revision));
            match behind.or_else(|| self.streams_differ()) {
                None => {
                    let since = *since.get_or_insert_with(Instant::now);
                    if since.elapsed() >= QUIET {
                        return Ok(());
                    }
                }
                Some((muster, etcd)) => {
                    since = None;
                    if start.elapsed() > AGREE_WITHIN {
                        return Err(Difference {
                            at,
                            operation: "the watch responses".to_owned(),
                            muster,
                            etcd,
                        });
                    }
                }
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Writes the key every stream watches, if the sequence's state lets it, and gives the revision.
    async fn guard(&mut self) -> Option<i64> {
        let put = Act::Put(pb::PutRequest {
            key: GUARD.into(),
            ..Default::default()
        });
        let put = Operation::new(Some("root"), put);
        let (muster, etcd) = futures::join!(self.muster.take(put.clone()), self.etcd.take(put));
        let revision = muster.revision().and(etcd.revision())?;
        self.reached.current = revision;
        Some(revision)
    }

    /// Which stream has not received the guard's last write.
    fn behind(&self, revision: i64) -> Option<(String, String)> {
        let lacks = |peer: &Peer| {
            let mut lacking = peer
                .streams()
                .iter()
                .filter(|(_, stream)| stream.lacks(revision));
            lacking.next().map(|(number, _)| *number)
        };
        let (muster, etcd) = (lacks(&self.muster), lacks(&self.etcd));
        let describe = |lacking: Option<usize>| match lacking {
            None => format!("all streams reached revision {revision}"),
            Some(number) => format!("stream {number} did not receive revision {revision}"),
        };
        (muster.or(etcd).is_some()).then(|| (describe(muster), describe(etcd)))
    }

    fn streams_differ(&self) -> Option<(String, String)> {
        for (number, muster) in self.muster.streams() {
            let broken = muster.broken();
            if !broken.is_empty() {
                return Some((broken.join("; "), "no such promise broken".to_owned()));
            }
            let etcd = self.etcd.streams().get(number)?;
            let (muster, etcd) = (muster.responses(), etcd.responses());
            if muster.1 != etcd.1 {
                return Some((format!("{:?}", muster.1), format!("{:?}", etcd.1)));
            }
            let ids = muster.0.keys().chain(etcd.0.keys());
            for id in ids {
                let none = Vec::new();
                let muster = excuse::normalize_refusal(muster.0.get(id).unwrap_or(&none));
                let etcd = excuse::normalize_refusal(etcd.0.get(id).unwrap_or(&none));
                let excused = match *id {
                    PROGRESS => excuse::progress(&muster, &etcd),
                    _ => excuse::deletes_at_compaction(&muster, &etcd),
                };
                if muster != etcd && !excused {
                    let common = muster.iter().zip(&etcd).take_while(|(a, b)| a == b).count();
                    let show = |row: &[serde_json::Value]| {
                        let rest: Vec<_> = row[common..].iter().map(ToString::to_string).collect();
                        format!("stream {number} watcher {id} from its message {common}: {rest:?}")
                    };
                    return Some((show(&muster), show(&etcd)));
                }
            }
        }
        None
    }

    /// Makes both as good as new. False when they are no longer the same, or cannot be cleared.
    pub(crate) async fn clear(&mut self) -> bool {
        let (muster, etcd) = futures::join!(
            self.muster.clear(ROOT_PASSWORD),
            self.etcd.clear(ROOT_PASSWORD)
        );
        match (muster, etcd) {
            (Ok(muster), Ok(etcd)) if muster == etcd => {
                self.reached.current = etcd;
                true
            }
            _ => false,
        }
    }
}
