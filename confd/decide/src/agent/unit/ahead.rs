//! With the driver `haproxy_runtime`, only reloads wait for the quiet period. Each change is rendered at once, and if only servers
//! differ, haproxy gets them before the file is written and checked:
//! ```text
//!   render ─► send servers ─┬─ all taken ────────────────────► stage ─► check ─► replace ─► compare the servers again
//!                           └─ needs a reload ─► quiet period ─► the usual steps
//! ```
//! Until the file follows, the manifest has the reload as unconfirmed. So a failed check or a crash brings haproxy back to the
//! file in place. A full disk does not, because that file may have dead addresses.

use std::sync::Arc;
use std::time::Duration;

use confd_templates::render::hash::ContentHash;

use super::{Progress, Role, Unit};
use crate::agent::{Context, Effect, FaultKind, Sent};
use crate::held_back::merge;
use crate::plan::Manifest;

/// haproxy may have other servers than the file in place.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ahead {
    /// The content of that file, on which it has run before.
    pub(super) running: ContentHash,
    since: Duration,
    /// How many of the last servers it has taken. `None` only while it has taken none at all.
    sent: Sent,
}

impl Unit {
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
    ) -> Progress {
        let running = self.running_file(context.manifest);
        let Some(running) = running.filter(|_| self.may_send(content)) else {
            return self.await_quiet_period(content, text, context);
        };
        self.ahead.get_or_insert(Ahead {
            running,
            since: context.now,
            sent: Sent::None,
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
        Progress::Sending(content, text)
    }

    /// Only for changes of keys, while nothing but the disk fails. An edit and the values of `muster config` are checked first.
    fn may_send(&self, content: ContentHash) -> bool {
        let is_edited =
            (self.base()).is_some_and(|base| base.version.version != self.versions.active.version);
        let is_changed = self.ahead.is_some() || self.history.settled != Some(content);
        let fault = self.status.stale.as_ref().map(|(_, fault, _)| fault);
        self.resource().has_runtime_api()
            && self.has_service()
            && is_changed
            && !is_edited
            && self.status.last_success.is_some()
            && fault.is_none_or(|fault| fault.kind == FaultKind::NoSpace)
            && !self.part.is_away
            && !self.exec.state.is_pending()
            && !self.exec.is_adopted
            && self.baseline.is_none()
            && !self.resource().deleted
            && (self.part.round.is_alone || !self.has_new_kind())
    }

    /// Whether the render publishes an instance whose protection may be in a file that has yet to pass its check.
    pub(super) fn has_new_kind(&self) -> bool {
        let (scope, reads) = (&self.versions.scope, self.current.reads.as_ref());
        self.base().zip(reads).is_none_or(|(base, reads)| {
            let waiting = merge(&base.keys, &self.part.keys, scope).waiting(scope, reads);
            waiting.instances().next().is_some()
        })
    }

    pub(super) fn on_sent(
        &mut self,
        content: ContentHash,
        text: Arc<[u8]>,
        sent: Sent,
        context: &mut Context<'_>,
    ) -> Progress {
        let is_untouched = |ahead: &mut Ahead| sent == Sent::None && ahead.sent == Sent::None;
        if self.ahead.take_if(is_untouched).is_some() {
            context.manifest.mark_reloaded(&self.resource().dest);
        } else {
            self.history.settled = None;
        }
        let is_complete = sent == Sent::All;
        if let Some(ahead) = &mut self.ahead {
            ahead.sent = if is_complete { Sent::All } else { Sent::Some };
        }
        if is_complete {
            self.stage(content, text, context)
        } else {
            self.await_quiet_period(content, text, context)
        }
    }

    fn await_quiet_period(
        &mut self,
        content: ContentHash,
        text: Arc<[u8]>,
        context: &mut Context<'_>,
    ) -> Progress {
        if self.part.role == Role::Change && self.schedule.postpone(context.now) {
            return self.postpone(context);
        }
        self.stage(content, text, context)
    }

    /// Whether the running check would delay the next servers. It finishes once the file is `quiet_max` behind.
    pub(super) fn is_check_in_the_way(&self) -> bool {
        let is_recent = |ahead: Ahead| {
            ahead.sent == Sent::All
                && self.part.round.started < ahead.since + self.resource().quiet_max
        };
        self.ahead.is_some_and(is_recent)
            && self.schedule.has_eager_change()
            && matches!(self.part.progress, Progress::Checking(_))
    }
}
