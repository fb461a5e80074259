//! Timestamped observations of the engine, the store, the rendered file and nginx's responses. An instance's timeline
//! is derived from them on demand. Times are wall-clock, like the engine's; all parts share one machine and one clock.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

/// 4096 per kind: far more than the steps produce. A long-running demo drops the oldest half when it is reached.
const OBSERVATIONS_MAX: usize = 4096;

/// When one instance, identified by its short container id, reached each stage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Timeline {
    /// The engine's `start` event.
    pub(crate) started: Option<SystemTime>,
    /// Its key is in the store.
    pub(crate) registered: Option<SystemTime>,
    /// Its line is in the file on disk.
    pub(crate) rendered: Option<SystemTime>,
    /// First answer through nginx.
    pub(crate) first_response: Option<SystemTime>,
    /// The engine's `kill` event.
    pub(crate) signalled: Option<SystemTime>,
    /// Its line has left the file.
    pub(crate) removed_from_file: Option<SystemTime>,
    /// Last answer through nginx so far.
    pub(crate) last_response: Option<SystemTime>,
}

/// Shared by the observers and the client.
#[derive(Clone, Default)]
pub(crate) struct Journal {
    inner: Arc<Mutex<Inner>>,
}

#[derive(Default)]
struct Inner {
    /// Instance, action, time.
    engine: Vec<(String, String, SystemTime)>,
    /// Each put: key, address in its record, time.
    puts: Vec<(String, Option<String>, SystemTime)>,
    registry: BTreeMap<String, String>,
    /// Every version of the file, the last one being on disk now.
    files: Vec<(String, SystemTime)>,
    /// First and last answer of each instance.
    responses: BTreeMap<String, (SystemTime, SystemTime)>,
}

impl Journal {
    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn record_engine_event(&self, instance: &str, action: &str, when: SystemTime) {
        push(
            &mut self.inner().engine,
            (instance.to_owned(), action.to_owned(), when),
        );
    }

    /// Records a put, or a delete if `value` is `None`.
    pub(crate) fn record_key(&self, key: &str, value: Option<&str>, when: SystemTime) {
        let mut inner = self.inner();
        if let Some(value) = value {
            inner.registry.insert(key.to_owned(), value.to_owned());
            push(&mut inner.puts, (key.to_owned(), address_of(value), when));
        } else {
            inner.registry.remove(key);
        }
    }

    /// Records a new version of the rendered file.
    pub(crate) fn record_file(&self, text: String, when: SystemTime) {
        push(&mut self.inner().files, (text, when));
    }

    /// Records a response from `instance` through nginx.
    pub(crate) fn record_response(&self, instance: &str, when: SystemTime) {
        let mut inner = self.inner();
        match inner.responses.get_mut(instance) {
            Some((_, last)) => *last = when.max(*last),
            None => drop(inner.responses.insert(instance.to_owned(), (when, when))),
        }
    }

    /// The registry as the watch shows it: key to value.
    pub(crate) fn registry(&self) -> BTreeMap<String, String> {
        self.inner().registry.clone()
    }

    /// The rendered file as it is on disk.
    pub(crate) fn file(&self) -> String {
        self.inner()
            .files
            .last()
            .map(|(text, _)| text.clone())
            .unwrap_or_default()
    }

    pub(crate) fn timeline_of(&self, instance: &str) -> Timeline {
        let inner = self.inner();
        let engine = |action: &str| {
            let mut events = inner
                .engine
                .iter()
                .filter(|(id, what, _)| id == instance && what == action);
            events.next().map(|(_, _, when)| *when)
        };
        let put = inner.puts.iter().find(|(key, ..)| key.contains(instance));
        let registered = put.map(|(.., when)| *when);
        let address = put.and_then(|(_, address, _)| address.as_deref());
        let serves = |text: &str| addresses(text).any(|one| Some(one) == address);
        let rendered = inner.files.iter().position(|(text, _)| serves(text));
        let removed_from_file = rendered.and_then(|from| {
            let mut later = inner.files[from..].iter();
            later.find(|(text, _)| !serves(text)).map(|(_, when)| *when)
        });
        let answers = inner.responses.get(instance);
        Timeline {
            started: engine("start"),
            registered,
            rendered: rendered.map(|at| inner.files[at].1),
            first_response: answers.map(|(first, _)| *first),
            signalled: engine("kill"),
            removed_from_file,
            last_response: answers.map(|(_, last)| *last),
        }
    }
}

fn push<T>(observations: &mut Vec<T>, observation: T) {
    if observations.len() >= OBSERVATIONS_MAX {
        observations.drain(..OBSERVATIONS_MAX / 2);
    }
    observations.push(observation);
}

/// The address and port in a record.
pub(crate) fn address_of(record: &str) -> Option<String> {
    let record: serde_json::Value = serde_json::from_str(record).ok()?;
    Some(format!(
        "{}:{}",
        record["address"].as_str()?,
        record["port"]
    ))
}

/// The addresses that a rendered file sends requests to.
pub(crate) fn addresses(text: &str) -> impl Iterator<Item = &str> {
    server_lines(text).filter_map(|line| line.split(' ').nth(1))
}

/// The lines of a rendered file that name a server.
pub(crate) fn server_lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines()
        .map(str::trim)
        .filter(|line| line.starts_with("server ") && line.contains(" weight="))
}

/// Time between two observations; `None` if either is missing.
pub(crate) fn between(from: Option<SystemTime>, to: Option<SystemTime>) -> Option<Duration> {
    // Observers run concurrently, so an effect can be seen just before its cause. Count that as zero.
    Some(to?.duration_since(from?).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_instance_s_timeline_is_built_from_observations_in_any_order() {
        let at = |ms: u64| SystemTime::UNIX_EPOCH + Duration::from_millis(ms);
        let journal = Journal::default();
        journal.record_file("server 10.0.0.1:80 weight=100;\n".into(), at(1));
        journal.record_key(
            "/services/web/n-abc-80",
            Some(r#"{"address":"10.0.0.2","port":80}"#),
            at(12),
        );
        journal.record_engine_event("abc", "start", at(10));
        journal.record_file("server 10.0.0.2:80 weight=100;\n".into(), at(15));
        journal.record_response("abc", at(20));
        journal.record_response("abc", at(30));
        journal.record_engine_event("abc", "kill", at(28));
        journal.record_file(String::new(), at(31));
        journal.record_key("/services/web/n-abc-80", None, at(40));
        let timeline = journal.timeline_of("abc");
        assert_eq!(
            timeline,
            Timeline {
                started: Some(at(10)),
                registered: Some(at(12)),
                rendered: Some(at(15)),
                first_response: Some(at(20)),
                signalled: Some(at(28)),
                removed_from_file: Some(at(31)),
                last_response: Some(at(30)),
            }
        );
        assert_eq!(
            between(timeline.started, timeline.first_response),
            Some(Duration::from_millis(10))
        );
        assert_eq!(journal.timeline_of("unknown"), Timeline::default());
        assert_eq!(journal.registry(), BTreeMap::new());
    }
}
