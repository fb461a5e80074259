//! Ten thousand watchers that have missed a million events, and all come back at once.
//!
//! As after a partition: each asks for what happened to its key since it was last told.

use std::time::{Duration, Instant};

use bytes::Bytes;
use store_proto::etcdserverpb::WatchCreateRequest;
use store_proto::mvccpb::Event;

use super::bulk;
use super::put::write_digits;
use super::watch::{creation, decoded};
use super::{BOTH_MODES, Case, CaseError, Figures, Run, Settings, WATCH};
use crate::contender::Contender;
use crate::lines::Lines;
use crate::sample::{Meter, Sample};
use crate::wire::Heard;

/// Keys, a watcher each.
const KEYS: usize = 10_000;

/// Events that each watcher has missed.
const VERSIONS: u64 = 100;

/// Connections.
const LINES: usize = 100;

/// Streams on each; the watchers are spread evenly over all streams.
const STREAMS: usize = 10;

/// Longest wait for the next event: an etcd reads all of history for every 512 of its watchers.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// All of them.
pub(crate) const CATCHING_UP: Case = Case {
    name: "watch-lagging",
    about: "10,000 watchers of a key each are created at once for the last 100 events of their key, a million in all; \
            first request sent to event received",
    modes: BOTH_MODES,
    contenders: &[Contender::Etcd, Contender::Muster],
    members: 1,
    figures: Figures::Named,
    run: |run| run_case(run),
};

fn run_case(run: &Run<'_>) -> Result<Sample, CaseError> {
    let settings = Settings {
        keys: KEYS as u64,
        ..run.settings.clone()
    };
    bulk::fill(run, &settings, VERSIONS)?;
    let mut lines = Lines::connect(&run.addresses(), LINES)?;
    let mut meter = Meter::of(run.server);
    meter.begin()?;
    let begin = Instant::now();
    open(&mut lines, settings.key_bytes)?;
    let mut missed = Missed::new(KEYS, VERSIONS);
    let (mut ready, mut heard) = (Vec::new(), Vec::new());
    let mut last_event = begin;
    while missed.left > 0 {
        lines.flush_all()?;
        lines.wait(Duration::from_millis(100), &mut ready)?;
        for line in &ready {
            lines.get(*line).receive(&mut heard)?;
        }
        let now = Instant::now();
        for said in heard.drain(..) {
            let Heard::Message { bytes, .. } = said else {
                let what = "ended a watch stream".to_owned();
                return Err(CaseError::Unexpected { what });
            };
            // Without copies: there are 300 MB of events.
            for event in decoded(Bytes::from(bytes))?.events {
                missed.take(&event)?;
                meter.count(now - begin);
                last_event = now;
            }
        }
        if last_event.elapsed() > SILENCE_MAX {
            let what = format!("leaves {} events out", missed.left);
            return Err(CaseError::Unexpected { what });
        }
    }
    Ok(meter.finish()?)
}

/// Sends the requests for all watchers.
fn open(lines: &mut Lines, key_bytes: usize) -> Result<(), CaseError> {
    let request = |watcher: usize| {
        let mut key = vec![b'0'; key_bytes];
        write_digits(&mut key, watcher as u64);
        creation(WatchCreateRequest {
            key: Bytes::from(key),
            // Before the first put.
            start_revision: 1,
            ..WatchCreateRequest::default()
        })
    };
    let streams = LINES * STREAMS;
    for number in 0..streams {
        let line = lines.get(number % LINES);
        let stream = line.open(number as u64, WATCH, &request(number))?;
        for watcher in (number + streams..KEYS).step_by(streams) {
            line.say(stream, &request(watcher))?;
        }
    }
    Ok(())
}

/// What the watchers have yet to be told.
struct Missed {
    /// By key, the version it was seen at last.
    seen: Vec<u64>,
    versions: u64,
    left: u64,
}

impl Missed {
    fn new(keys: usize, versions: u64) -> Missed {
        Missed {
            seen: vec![0; keys],
            versions,
            left: keys as u64 * versions,
        }
    }

    /// Takes an event, which must be the next one of its key.
    fn take(&mut self, event: &Event) -> Result<(), CaseError> {
        let pair = event.kv.clone().unwrap_or_default();
        let number = str::from_utf8(&pair.key)
            .ok()
            .and_then(|key| key.parse().ok());
        let seen = number.and_then(|number: usize| self.seen.get_mut(number));
        let next = seen.filter(|seen| **seen < self.versions && pair.version as u64 == **seen + 1);
        let Some(seen) = next else {
            return Err(CaseError::Unexpected {
                what: format!(
                    "sent version {} of key {:?} out of order",
                    pair.version, pair.key
                ),
            });
        };
        *seen += 1;
        self.left -= 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use store_proto::mvccpb::KeyValue;

    use super::*;

    #[test]
    fn only_the_next_event_of_a_key_is_taken() {
        let event = |key: &'static str, version| Event {
            kv: Some(KeyValue {
                key: key.into(),
                version,
                ..KeyValue::default()
            }),
            ..Event::default()
        };
        let mut missed = Missed::new(2, 2);
        for (key, version, taken, left) in [
            ("0000", 2, false, 4),
            ("0000", 1, true, 3),
            ("0000", 1, false, 3),
            ("0001", 1, true, 2),
            ("0002", 1, false, 2),
            ("ready?", 1, false, 2),
            ("0000", 2, true, 1),
            ("0000", 3, false, 1),
            ("0001", 2, true, 0),
        ] {
            let found = missed.take(&event(key, version)).is_ok();
            assert_eq!((found, missed.left), (taken, left), "{key} {version}");
        }
    }
}
