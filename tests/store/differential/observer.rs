//! An observer of an election, over gRPC or as lines of JSON, with all responses that it received.

use std::sync::{Arc, Mutex, PoisonError};

use serde_json::{Value, json};
use store_proto::mvccpb::KeyValue;
use store_proto::v3electionpb as election;
use tokio::task::JoinHandle;

use crate::store::differential::answer::{normal, normal_json};
use crate::store::differential::peer::{Caller, settled};

/// Stops observing when dropped.
pub(crate) struct Observer {
    responses: Arc<Mutex<Vec<Value>>>,
    task: JoinHandle<()>,
}

impl Observer {
    /// From now on.
    pub(crate) fn begin(caller: &Caller, name: &'static str, over_json: bool) -> Self {
        let responses = Arc::new(Mutex::new(Vec::new()));
        let (notes, caller) = (Arc::clone(&responses), caller.clone());
        let task = tokio::spawn(async move {
            let note = |what: Value| {
                let mut notes = notes.lock().unwrap_or_else(PoisonError::into_inner);
                notes.push(what);
            };
            let ended = match over_json {
                true => lines(&caller, name, note).await,
                false => messages(&caller, name, note).await,
            };
            note(json!({ "ended": ended }));
        });
        Self { responses, task }
    }

    /// Waits until the last response is that pair.
    pub(crate) async fn sees(&self, pair: &KeyValue) {
        let wanted = normal(pair);
        settled("an election observer", async || {
            let responses = self
                .responses
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            (responses.last()?["kv"] == wanted).then_some(())
        })
        .await;
    }

    /// Everything.
    pub(crate) fn responses(&self) -> Value {
        let responses = self
            .responses
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        responses.clone().into()
    }
}

impl Drop for Observer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn messages(caller: &Caller, name: &'static str, note: impl Fn(Value)) -> String {
    let mut answers = match caller.observe(name).await {
        Ok(answers) => answers,
        Err(status) => return status.to_string(),
    };
    loop {
        match answers.message().await {
            Ok(Some(answer)) => note(normal(&answer)),
            Ok(None) => return String::new(),
            Err(status) => return status.to_string(),
        }
    }
}

async fn lines(caller: &Caller, name: &'static str, note: impl Fn(Value)) -> String {
    let request = election::LeaderRequest { name: name.into() };
    let body = serde_json::to_string(&request).unwrap_or_default();
    let mut lines = match caller.lines("/v3/election/observe", body).await {
        Ok(lines) => lines,
        Err(cause) => return cause,
    };
    loop {
        match lines.next().await {
            Ok(Some(line)) => note(normal_json(&line)["result"].take()),
            Ok(None) => return String::new(),
            Err(cause) => return cause,
        }
    }
}
