//! The state of one watch stream: its watchers, response queue and credit.
//! Also decides when a progress request can be answered.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use store_machine::revision::Revision;

use crate::batch::{Batch, StreamId, WatchId};

#[derive(Debug)]
pub(crate) struct Stream {
    pub(crate) id: StreamId,
    /// Number of batches that the stream can still accept.
    pub(crate) credit: usize,
    /// Responses for the next drain. Events and progress are queued only within the credit; responses to create and
    /// cancel requests are always queued.
    pub(crate) queue: VecDeque<Batch>,
    /// Maps watch ids to watcher slots in the hub.
    pub(crate) watchers: BTreeMap<WatchId, u32>,
    /// Watchers canceled by a compaction. As in etcd, their ids stay taken until the client cancels them. That request
    /// gets a response, because client libraries wait for one.
    pub(crate) ended: BTreeSet<WatchId>,
    /// Lagging watchers, ordered by the revision they need next.
    pub(crate) lagging: BTreeSet<(Revision, u32)>,
    /// The watchers' start revisions. Entries already reached are removed lazily.
    pub(crate) starts: BTreeSet<(Revision, u32)>,
    /// Progress requests not yet answered.
    pub(crate) progress_requests: Option<ProgressRequests>,
    /// The revision that round-robin catch-up served last. The rotation goes from newest to oldest.
    pub(crate) cursor: Revision,
    /// The stream's current keys in the hub's `catching_up` set; see [`Stream::next_revisions`].
    pub(crate) catching_up: Option<(Revision, Revision)>,
    /// The next drain must flush this stream.
    pub(crate) dirty: bool,
    /// Lowest id not yet given out.
    pub(crate) id_next: i64,
}

/// The store revisions at the oldest and newest unanswered progress requests. A response is due once it covers the
/// oldest. Requests in between are coalesced, so they use no memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProgressRequests {
    pub(crate) oldest: Revision,
    pub(crate) newest: Revision,
}

impl Stream {
    pub(crate) const fn new(id: StreamId, credit: usize) -> Self {
        Self {
            id,
            credit,
            queue: VecDeque::new(),
            watchers: BTreeMap::new(),
            ended: BTreeSet::new(),
            lagging: BTreeSet::new(),
            starts: BTreeSet::new(),
            progress_requests: None,
            cursor: Revision(0),
            catching_up: None,
            dirty: false,
            id_next: 0,
        }
    }

    /// Whether the credit allows queuing another batch of events or progress.
    pub(crate) fn has_credit(&self) -> bool {
        self.queue.len() < self.credit
    }

    /// Returns the next revisions of the watcher furthest behind and of the next one in the rotation; `None` if no
    /// watcher lags or there is no credit. The second keeps a nearly synced watcher from waiting for a distant one on
    /// the same stream.
    pub(crate) fn next_revisions(&self) -> Option<(Revision, Revision)> {
        let (oldest, _) = *self.lagging.first().filter(|_| self.has_credit())?;
        let (newest, _) = *self.lagging.last()?;
        let turn = self
            .lagging
            .range(..(self.cursor, 0))
            .next_back()
            .map_or(newest, |(next, _)| *next);
        Some((oldest, turn))
    }

    /// Returns the id for a new watcher; `None` if the requested id is taken or reserved.
    pub(crate) fn pick_id(&mut self, requested: WatchId) -> Option<WatchId> {
        if requested.0 != 0 {
            return (requested != WatchId::NONE && !self.is_taken(requested)).then_some(requested);
        }
        while self.is_taken(WatchId(self.id_next)) {
            self.id_next += 1;
        }
        self.id_next += 1;
        Some(WatchId(self.id_next - 1))
    }

    fn is_taken(&self, id: WatchId) -> bool {
        self.watchers.contains_key(&id) || self.ended.contains(&id)
    }

    /// Answers a progress request once all watchers have caught up to the revision at which it was made, and none
    /// starts after the revision to be reported.
    ///
    /// etcd responds only if all watchers are synced when the request arrives, so one watcher that never catches up
    /// blocks all progress responses (etcd issue 20242). Here the target revision is fixed and takes finite work to
    /// reach. A watcher with a future start does delay the response, because it must not see a revision below its start
    /// (etcd issue 20221).
    pub(crate) fn respond_to_progress(&mut self, current: Revision) {
        let Some(progress_requests) = self.progress_requests else {
            return;
        };
        if self.watchers.is_empty() {
            // As in etcd, a stream without watchers gets no response.
            self.progress_requests = None;
            return;
        }
        if !self.has_credit() {
            return;
        }
        let delivered = self
            .lagging
            .first()
            .map_or(current, |(next, _)| Revision(next.0 - 1));
        while self
            .starts
            .first()
            .is_some_and(|(start, _)| *start <= delivered)
        {
            self.starts.pop_first();
        }
        if delivered < progress_requests.oldest || !self.starts.is_empty() {
            return;
        }
        self.queue.push_back(Batch::Progress {
            id: WatchId::NONE,
            revision: delivered,
        });
        self.progress_requests =
            (delivered < progress_requests.newest).then_some(ProgressRequests {
                oldest: progress_requests.newest,
                ..progress_requests
            });
    }
}
