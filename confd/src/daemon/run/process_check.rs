//! Looks at the processes of this host's containers for custom templates. `decide/process_check.rs` has the rule.

use agent::process::boot_id;
use catalog::unconfirmed::CHECK_INTERVAL;
use store_client::mirror::Event;
use tokio::time::Instant;

use super::Runner;
use crate::decide::process_check::ProcessCheck;

pub(super) struct Processes {
    check: ProcessCheck,
    due: Instant,
}

impl Runner {
    /// Follows a store event. Call this before the machine sees the event.
    pub(super) fn follow_processes(&mut self, event: &Event) {
        let (Some(processes), Event::Advanced { snapshot, changes }) = (&mut self.processes, event)
        else {
            self.processes = None;
            return self.check_processes(Some(event));
        };
        processes.check.follow(snapshot, changes);
        let keys = processes.check.keys(snapshot);
        self.machine.set_checked(self.now(), keys, &[]);
    }

    /// Looks at the processes if that is due, and returns the time of the next look.
    pub(super) fn check_processes_when_due(&mut self) -> Option<Instant> {
        let is_due = |processes: &Processes| {
            processes.check.is_watching() && processes.due <= Instant::now()
        };
        if self.processes.as_ref().is_none_or(is_due) {
            self.check_processes(None);
        }
        let processes = self.processes.as_ref()?;
        processes.check.is_watching().then_some(processes.due)
    }

    fn check_processes(&mut self, event: Option<&Event>) {
        // The built-in proxy has its own check.
        let built_in = usize::from(self.config.built_in.is_some());
        if self.processes.is_none() && self.machine.resource_count() <= built_in {
            return self.machine.set_checked(self.now(), None, &[]);
        }
        let Some(live) = event.map(Event::snapshot).or(self.machine.snapshot()) else {
            return;
        };
        let is_first = self.processes.is_none();
        let processes = self.processes.get_or_insert_with(|| Processes {
            check: ProcessCheck::new(boot_id(), live),
            due: Instant::now(),
        });
        processes.due = Instant::now() + CHECK_INTERVAL;
        let ended = processes.check.check(live, place::is_present);
        if is_first || !ended.is_empty() {
            let keys = processes.check.keys(live);
            self.machine.set_checked(self.now(), keys, &ended);
        }
    }
}
