//! When the disk thread of a member and its snapshot thread have their turns, and how long a sync takes.

use crate::bugs::Bug;
use crate::clock::Time;
use crate::host::log::Next;
use crate::host::open::End;
use crate::invariants::Check;
use crate::plan::MS;
use crate::queue::Event;
use crate::world::World;

impl World {
    /// The disk thread looks at its queue.
    pub(super) fn disk(&mut self, place: usize) -> Check {
        let bug = self.bug;
        let host = &mut self.hosts[place];
        let (number, sync_max) = (host.incarnation, host.sync_max);
        let Some(incarnation) = &mut host.up else {
            return Ok(());
        };
        incarnation.log.due = false;
        if incarnation.log.syncing {
            return Ok(());
        }
        let mut facts = Vec::new();
        let next = incarnation.log.begin(bug, &mut facts);
        let early = if matches!(next, Next::Syncs) {
            incarnation.log.early(bug, &mut facts)
        } else {
            Vec::new()
        };
        for fact in facts {
            self.deliver(place, fact);
        }
        self.send(place, early)?;
        match next {
            Next::Idle => {}
            Next::Syncs => {
                let took = self.rng.skewed(sync_max / 10 + 1, sync_max);
                let event = Event::SyncEnd {
                    host: place,
                    incarnation: number,
                };
                self.after(took, event);
            }
            Next::Again(delay) => self.disk_after(place, delay),
            Next::Fails => self.disk_failed(place),
        }
        Ok(())
    }

    pub(super) fn disk_after(&mut self, place: usize, delay: Time) {
        let number = self.hosts[place].incarnation;
        let Some(incarnation) = &mut self.hosts[place].up else {
            return;
        };
        if !incarnation.log.syncing && !std::mem::replace(&mut incarnation.log.due, true) {
            let event = Event::Disk {
                host: place,
                incarnation: number,
            };
            self.after(delay, event);
        }
    }

    pub(super) fn sync_end(&mut self, place: usize) -> Check {
        let bug = self.bug;
        let host = &mut self.hosts[place];
        let Some(incarnation) = &mut host.up else {
            return Ok(());
        };
        let mut facts = Vec::new();
        match incarnation.log.end(bug, &mut host.durable, &mut facts) {
            Ok(released) => {
                for fact in facts {
                    // An injected bug has already acknowledged it.
                    if bug != Some(Bug::AckBeforeDurable) {
                        self.deliver(place, fact);
                    }
                }
                self.send(place, released)?;
                self.disk_after(place, 0);
            }
            Err(_) => self.disk_failed(place),
        }
        Ok(())
    }

    pub(super) fn snapshot_step(&mut self, place: usize) {
        let bug = self.bug;
        let host = &mut self.hosts[place];
        let number = host.incarnation;
        let Some(incarnation) = &mut host.up else {
            return;
        };
        match incarnation.log.snapshot_step(bug, &mut host.durable) {
            Ok((fact, more)) => {
                if let Some(fact) = fact {
                    self.deliver(place, fact);
                }
                if more {
                    let delay = self.rng.between(100, 2 * MS);
                    let event = Event::Snapshot {
                        host: place,
                        incarnation: number,
                    };
                    self.after(delay, event);
                }
            }
            Err(_) => self.disk_failed(place),
        }
    }

    /// A failed write or sync ends the process; so does a power cut.
    pub(super) fn disk_failed(&mut self, place: usize) {
        self.trace_line(|| format!("the disk of member {} fails: its process ends", place + 1));
        self.end(place, End::Killed);
    }
}
