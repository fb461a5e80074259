//! Asks the engine about what has happened to containers, beyond the event stream.

use std::time::Duration;

use agent::clock::unix_nanos;
use futures::StreamExt as _;
use syntax::percent;

use super::wire::EventMessage;
use super::{Engine, inspect};
use crate::decide::agent::Event;

/// Docker answers from memory. Podman searches a log, and may keep the stream open afterwards.
const PAST_EVENTS_TIMEOUT: Duration = Duration::from_secs(3);
/// With more ids, the request's URL would be too long for a socket proxy.
const IDS_MAX: usize = 100;

impl Engine {
    /// The starts and ends of these containers, as far as the engine remembers them. Docker keeps its last 256 events, and none
    /// from before its own start.
    pub(crate) async fn past_events(&self, ids: &[String]) -> Vec<Event> {
        let Ok(client) = self.connect().await else {
            return Vec::new();
        };
        let mut filters = serde_json::json!({"type": ["container"], "event": ["start", "kill", "stop", "die", "died"]});
        if ids.len() <= IDS_MAX {
            filters["container"] = ids.into();
        }
        let filters = percent::component(&filters.to_string());
        let now = unix_nanos();
        let until = format!("{}.{:09}", now / 1_000_000_000, now % 1_000_000_000);
        let path = format!("/events?since=1&until={until}&filters={filters}");
        let messages = client.json_lines::<EventMessage>(&path);
        let messages = messages.take_until(tokio::time::sleep(PAST_EVENTS_TIMEOUT));
        let events = messages
            .filter_map(|message| std::future::ready(message.ok().and_then(inspect::event)));
        events.collect().await
    }

    /// Opens a new connection, which an engine that shuts down refuses.
    pub(crate) async fn accepts_connection(&self) -> bool {
        self.connect().await.is_ok()
    }
}
