//! The time that templates show. It moves only when something else in the text does: a file that tells when it was made
//! would otherwise be a new one in every pass, with a reload each time, and content that the service has refused would never
//! be the same again.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use jiff::ZonedDateTime;
use store_client::mirror::Snapshot;

use super::staging::render_all;
use crate::decide::agent::Output;
use crate::render::engine::Globals;
use crate::settings::confdir::Unit;

/// When each resource was rendered last, and to what.
type Texts = BTreeMap<String, (ZonedDateTime, Arc<[u8]>)>;

/// The last text of each resource that shows the time, and its time.
#[derive(Debug, Default)]
pub(super) struct TemplateTimes(Mutex<Texts>);

impl TemplateTimes {
    /// Renders all files of a resource.
    pub(super) fn render(&self, unit: &Unit, snapshot: &Snapshot, globals: &Globals) -> Output {
        let name = &unit.resource.name;
        let render = |now: ZonedDateTime| {
            let globals = Globals {
                now,
                ..globals.clone()
            };
            render_all(unit, snapshot, &globals)
        };
        let last = self.texts().get(name).cloned();
        if let Some((then, text)) = last {
            let output = render(then);
            if !output.reads.has_time() || output.result.as_ref() == Ok(&text) {
                return output;
            }
        }
        let now = ZonedDateTime::now();
        let output = render(now.clone());
        if let (true, Ok(text)) = (output.reads.has_time(), &output.result) {
            self.texts().insert(name.clone(), (now, text.clone()));
        }
        output
    }

    fn texts(&self) -> std::sync::MutexGuard<'_, Texts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
