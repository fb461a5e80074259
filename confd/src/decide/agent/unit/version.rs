//! Which version of the resource is in force: the newest as soon as it renders, or if the one before does not either.

use std::time::Duration;

use store_client::mirror::Snapshot;

use super::Unit;
use crate::decide::agent::Loaded;
use crate::decide::plan::Book;
use crate::decide::quiet::{Quiet, Spread};

impl Unit {
    /// A version that parses was loaded.
    pub(in crate::decide::agent) fn loaded(&mut self, now: Duration, loaded: Loaded) {
        self.removed = false;
        self.load_fault = None;
        if loaded.version != self.version || self.next.is_some() {
            self.next = Some(loaded);
            self.urgent = Some(now);
        }
    }

    /// Looks whether what the newest version sees was read.
    pub(in crate::decide::agent) fn look_for_keys(&mut self, snapshot: Option<&Snapshot>) {
        let newest = self.next.as_ref().map(|next| next.resource.scope());
        let scope = newest.as_ref().unwrap_or(&self.scope);
        self.waits_for_keys = snapshot.is_some_and(|snapshot| !scope.may_render(snapshot));
    }

    /// The version that was tried is in force.
    pub(super) fn take_over(&mut self, now: Duration, loaded: Loaded, book: &mut Book) {
        if self
            .next
            .as_ref()
            .is_some_and(|next| next.version == loaded.version)
        {
            self.next = None;
            self.load_fault = None;
        }
        if loaded.version == self.version {
            return;
        }
        let resource = loaded.resource;
        book.forgive(&resource.dest);
        let scope = resource.scope();
        // One without a file any more sees nothing.
        if scope != self.scope && !resource.gone {
            // What it alone sees may have changed while it was rendered.
            self.urgent = Some(now);
        }
        self.scope = scope;
        self.group = resource.group();
        self.spread = Spread::new(self.seed, resource.splay);
        let gathers = self.gathers();
        self.quiet = Quiet::new(resource.quiet_first, resource.quiet_min, resource.quiet_max);
        if gathers {
            self.quiet.note(now);
        }
        self.version = loaded.version;
        self.resource = resource;
        self.settled = None;
        self.thorough = true;
    }
}
