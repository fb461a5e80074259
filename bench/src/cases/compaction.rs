//! What puts feel of a compaction: the same load on the same million superseded versions, with and without one.

use std::time::{Duration, Instant};

use prost::Message;
use store_proto::etcdserverpb::{CompactionRequest, RangeRequest};

use super::bulk;
use super::failover::status;
use super::put::RandomPuts;
use super::{BOTH_MODES, Case, CaseError, Figures, RANGE, Run};
use crate::contender::{Contender, ask_once};
use crate::load::Asker;
use crate::sample::Sample;

/// Versions that nobody can ask for after the compaction.
const VERSIONS: u64 = 1_000_000;

pub(super) const COMPACT: &str = "/etcdserverpb.KV/Compact";

/// Nothing is compacted.
pub(crate) const BEFORE: Case = Case {
    name: "put-not-compacting",
    about: "durable put of a random key, many clients, a million superseded versions there and no compaction; request sent to answer received",
    modes: BOTH_MODES,
    contenders: &[Contender::Etcd, Contender::Muster],
    members: 1,
    figures: Figures::Named,
    run: |run| run_case(run, false),
};

/// All of them are.
pub(crate) const WHILE: Case = Case {
    name: "put-while-compacting",
    about: "the same with a compaction of that million asked for as the measured time begins; request sent to answer received",
    run: |run| run_case(run, true),
    ..BEFORE
};

fn run_case(run: &Run<'_>, compacting: bool) -> Result<Sample, CaseError> {
    let settings = run.settings;
    // The last version of a key is not superseded.
    bulk::fill(run, settings, VERSIONS.div_ceil(settings.keys) + 1)?;
    let mut puts = Compacting {
        puts: RandomPuts::new(settings, run.seed),
        request: None,
        wait: settings.warm_up(),
        due: None,
    };
    if compacting {
        puts.request = Some(compaction(run)?);
    }
    let sample = run.measure(settings.connections, settings.clients, &mut puts)?;
    if compacting && is_there(run, 2) {
        return Err(CaseError::Unexpected {
            what: "still has a revision that should be compacted".to_owned(),
        });
    }
    Ok(sample)
}

/// The request to compact all there is.
pub(super) fn compaction(run: &Run<'_>) -> Result<Vec<u8>, CaseError> {
    let header = status(run.server.address()).and_then(|status| status.header);
    let revision = header.map(|header| header.revision).ok_or_else(|| {
        let what = "does not tell its revision".to_owned();
        CaseError::Unexpected { what }
    })?;
    let request = CompactionRequest {
        revision,
        ..CompactionRequest::default()
    };
    Ok(request.encode_to_vec())
}

/// Whether reads at `revision` are answered.
fn is_there(run: &Run<'_>, revision: i64) -> bool {
    let request = RangeRequest {
        key: "0".into(),
        revision,
        ..RangeRequest::default()
    };
    ask_once(run.server.address(), RANGE, &request.encode_to_vec()).is_some()
}

/// Puts without end, and a compaction among them.
struct Compacting {
    puts: RandomPuts,
    /// The compaction, until it is asked for.
    request: Option<Vec<u8>>,
    /// From the first put to the compaction.
    wait: Duration,
    /// When it is, known from the first put on.
    due: Option<Instant>,
}

impl Asker for Compacting {
    fn ask(&mut self, message: &mut Vec<u8>) -> Option<&'static str> {
        if self.request.is_some() {
            let now = Instant::now();
            let due = *self.due.get_or_insert(now + self.wait);
            if let Some(request) = self.request.take_if(|_| now >= due) {
                message.extend_from_slice(&request);
                return Some(COMPACT);
            }
        }
        self.puts.ask(message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cases::{PUT, Settings};

    #[test]
    fn one_compaction_is_asked_for_when_it_is_due() {
        let settings = Settings {
            clients: 1,
            connections: 1,
            key_bytes: 8,
            value_bytes: 8,
            keys: 1,
            warm_up_ms: 0,
            measured_ms: 1,
        };
        let asked = |wait| {
            let mut puts = Compacting {
                puts: RandomPuts::new(&settings, 1),
                request: Some(b"compact".to_vec()),
                wait,
                due: None,
            };
            let mut ask = || puts.ask(&mut Vec::new()).unwrap();
            [ask(), ask(), ask()]
        };
        assert_eq!(asked(Duration::ZERO), [COMPACT, PUT, PUT]);
        assert_eq!(asked(Duration::from_secs(3600)), [PUT, PUT, PUT]);
    }
}
