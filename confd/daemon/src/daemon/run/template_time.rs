//! The time that templates see. It advances only when other output changes. Otherwise a file with a timestamp would
//! change and reload in every pass, and rejected content would never be recognized again.

use std::collections::BTreeMap;
use std::sync::Arc;

use confd_decide::agent::Output;
use confd_templates::render::engine::Globals;
use jiff::ZonedDateTime;
use parking_lot::Mutex;
use store_client::mirror::Snapshot;

use super::staging::render_all;
use crate::settings::confdir::CompiledResource;

/// Timestamp and output of the last render, by resource.
type LastRenders = BTreeMap<String, (ZonedDateTime, Arc<[u8]>)>;

/// Remembers the last render of each resource that reads the time.
#[derive(Debug, Default)]
pub(super) struct TemplateTimes(Mutex<LastRenders>);

impl TemplateTimes {
    /// Renders all files of a resource.
    pub(super) fn render(
        &self,
        compiled: &CompiledResource,
        snapshot: &Snapshot,
        globals: &Globals,
    ) -> Output {
        let name = &compiled.resource.name;
        let render = |now: ZonedDateTime| {
            let globals = Globals {
                now,
                ..globals.clone()
            };
            render_all(compiled, snapshot, &globals)
        };
        let last = self.lock().get(name).cloned();
        if let Some((rendered_at, text)) = last {
            let output = render(rendered_at);
            if !output.reads.depends_on_time()
                || output.is_over_limit()
                || output.result.as_ref() == Ok(&text)
            {
                return output;
            }
        }
        let now = ZonedDateTime::now();
        let output = render(now.clone());
        if let (true, Ok(text)) = (output.reads.depends_on_time(), &output.result) {
            self.lock().insert(name.clone(), (now, text.clone()));
        }
        output
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, LastRenders> {
        self.0.lock()
    }
}
