//! With the driver `haproxy_runtime`, only reloads wait for the quiet period. Each change is rendered at once, and if only servers
//! differ, haproxy gets them before the file is written and checked:
//! ```text
//!   render ─► send servers ─┬─ all taken ────────────────────► stage ─► check ─► replace ─► compare the servers again
//!                           └─ needs a reload ─► quiet period ─► the usual steps
//! ```
//! Until the file follows, the manifest has the reload as unconfirmed. So a failed check or a crash brings haproxy back to the
//! file in place.

use std::ops::ControlFlow::{Break, Continue};
use std::sync::Arc;
use std::time::Duration;

use super::{Context, Ending, Flow, PassStep, Reconciler, Service};
use crate::decide::agent::{Effect, Sent};
use crate::decide::plan::Manifest;
use crate::render::hash::ContentHash;

/// haproxy may have other servers than the file in place.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ahead {
    /// The content of that file, on which it has run before.
    pub(super) running: ContentHash,
    since: Duration,
    /// The pass that has begun this.
    first_pass: u64,
    /// The last pass whose servers it has all taken.
    complete_pass: Option<u64>,
}

impl Reconciler {
    /// The content that the service runs on, apart from any servers that it has got ahead.
    pub(super) fn running_file(&self, manifest: &Manifest) -> Option<ContentHash> {
        let before = self.ahead.map(|ahead| ahead.running);
        self.running(manifest).or(before)
    }

    /// The step after a render of the current inputs.
    pub(super) fn send_servers(
        &mut self,
        content: ContentHash,
        text: Arc<[u8]>,
        context: &mut Context<'_>,
    ) -> Flow {
        let running = self.running_file(context.manifest);
        let Some(running) = running.filter(|_| self.may_send(content, context)) else {
            return self.await_quiet_period(content, text, context);
        };
        self.ahead.get_or_insert(Ahead {
            running,
            since: context.now,
            first_pass: self.pass.number,
            complete_pass: None,
        });
        context.manifest.mark_unconfirmed(&self.resource().dest);
        let (name, pass) = self.id();
        context.orders.effects.push(Effect::SendServers {
            name,
            pass,
            text: text.clone(),
            running,
            manifest: Arc::new(context.manifest.clone()),
        });
        Continue(PassStep::SendServers(content, text))
    }

    /// Only for changes of keys, while nothing fails or waits. An edit and the values of `muster config` are checked first.
    fn may_send(&self, content: ContentHash, context: &Context<'_>) -> bool {
        let is_edited =
            (self.base()).is_some_and(|base| base.version.version != self.versions.active.version);
        let is_changed = self.ahead.is_some() || self.history.settled != Some(content);
        self.resource().has_runtime_api()
            && self.has_service()
            && is_changed
            && !is_edited
            && self.status.last_success.is_some()
            && self.status.stale.is_none()
            && self.service == Service::Listening
            && !self.exec.state.is_pending()
            && !self.exec.is_adopted
            && !self.history.is_proposing
            && !self.resource().deleted
            && !self.is_objected_to(context.holders)
    }

    pub(super) fn on_sent(
        &mut self,
        content: ContentHash,
        text: Arc<[u8]>,
        sent: Sent,
        context: &mut Context<'_>,
    ) -> Flow {
        let number = self.pass.number;
        let is_untouched = |ahead: &mut Ahead| sent == Sent::None && ahead.first_pass == number;
        if self.ahead.take_if(is_untouched).is_some() {
            context.manifest.mark_reloaded(&self.resource().dest);
        } else {
            self.history.settled = None;
        }
        match &mut self.ahead {
            Some(ahead) if sent == Sent::All => {
                ahead.complete_pass = Some(number);
                self.stage(content, text, context)
            }
            _ => self.await_quiet_period(content, text, context),
        }
    }

    fn await_quiet_period(
        &mut self,
        content: ContentHash,
        text: Arc<[u8]>,
        context: &mut Context<'_>,
    ) -> Flow {
        if self.schedule.postpone(context.now) {
            return Break(Ending::Postponed);
        }
        self.stage(content, text, context)
    }

    /// Whether the running check would delay the next servers. It finishes once the file is `quiet_max` behind.
    pub(super) fn is_check_in_the_way(&self) -> bool {
        let is_recent = |ahead: Ahead| {
            ahead.complete_pass == Some(self.pass.number)
                && self.pass.started < ahead.since + self.resource().quiet_max
        };
        self.ahead.is_some_and(is_recent)
            && self.schedule.has_eager_change()
            && matches!(self.trying(), Some((_, PassStep::Check(_))))
    }
}
