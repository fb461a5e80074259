//! The reloads and verifications of `simulate --proxies`. They end as those of `confd/deliver/src/drivers.rs` and
//! `confd/daemon/src/daemon/run/services.rs` do, so a change to their results belongs here too.

use std::rc::Rc;

use confd_decide::agent::{Done, Effect, Fault, Sent};
use confd_templates::render::hash::ContentHash;

use super::proxy::is_valid;
use super::setup::{RELOAD_TIMEOUT, Reload};
use super::shell::Work;
use super::{Event, World};
use crate::bugs::Bug;
use crate::clock::Time;
use crate::invariants::followed::File;
use crate::plan::MS;

const POLL_INTERVAL: Time = 200 * MS;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Reload,
    Verification,
    /// After a start, the proxy just has to answer.
    Answer,
}

/// A step that may have to wait for the proxy.
pub(super) struct Call {
    kind: Kind,
    name: String,
    pass: u64,
    ends_at: Time,
    /// The content on which the proxy has run, with which `haproxy_runtime` compares the file.
    running: Option<ContentHash>,
    /// The number of the reload that haproxy has begun for this step.
    reload: Option<u64>,
}

impl Call {
    pub(super) fn new(effect: Effect, now: Time) -> Self {
        let running = match effect {
            Effect::Reload { running, .. } => running,
            _ => None,
        };
        let (kind, name, pass) = match effect {
            Effect::Reload { name, pass, .. } => (Kind::Reload, name, pass),
            Effect::VerifyStart {
                name,
                pass,
                needs_only_answer: true,
                ..
            } => (Kind::Answer, name, pass),
            Effect::Verify { name, pass } | Effect::VerifyStart { name, pass, .. } => {
                (Kind::Verification, name, pass)
            }
            other => unreachable!("no resource here asks for {other:?}"),
        };
        Self {
            kind,
            name,
            pass,
            ends_at: now + RELOAD_TIMEOUT,
            running,
            reload: None,
        }
    }
}

impl World {
    /// Ends the step, or looks again later.
    pub(super) fn call(&mut self, mut call: Call) {
        let result = match call.kind {
            Kind::Reload => {
                if call.reload.is_none() {
                    self.report(self.followed.check_reload());
                }
                self.reload(&mut call)
            }
            Kind::Verification | Kind::Answer => self.verify(&call),
        };
        let result = match result {
            Some(result) => result,
            None if self.now < call.ends_at => return self.later(POLL_INTERVAL, Work::Call(call)),
            None => Err(Fault::new("timed out")),
        };
        let has_failed = result.as_ref().is_err_and(|fault| !fault.is_unheard());
        // A signal shows nothing.
        if call.kind != Kind::Reload || self.setup.reload != Reload::Signal || result.is_err() {
            self.followed.answered(has_failed, self.has_other_cause());
        }
        let result = result.or_else(|fault| {
            if !fault.is_unheard() {
                self.note_failure();
                return Err(fault);
            }
            match self.options.bug {
                Some(Bug::AbsenceIsSuccess) => Ok(()),
                Some(Bug::AbsenceIsRejection) => Err(Fault::new(fault.message)),
                _ => Err(fault),
            }
        });
        let done = match call.kind {
            Kind::Reload => Done::Reloaded(result),
            Kind::Verification | Kind::Answer => Done::Verified(result),
        };
        self.finish(call.name, call.pass, done);
    }

    /// Whether the proxy would fail on valid files too.
    fn has_other_cause(&self) -> bool {
        let is_absent = self.proxy.loaded().is_none() && !self.setup.is_exec();
        is_absent || self.proxy.is_paused || self.proxy.has_broken_file
    }

    /// Tells the checks that confd sees the proxy fail, and which of its files have caused that.
    pub(super) fn note_failure(&mut self) {
        let has_other_cause = self.has_other_cause();
        let mut causes = self.disk.clone();
        causes.retain(|_, file| !has_other_cause && !is_valid(file));
        self.followed.failed(&causes);
    }

    /// `None` while the driver waits.
    fn reload(&mut self, call: &mut Call) -> Option<Result<(), Fault>> {
        let driver = self.setup.reload;
        if self.options.bug == Some(Bug::FilesTriedApart)
            && let Some(old) = self.proxy.loaded().and_then(|files| files.values().next())
            && self.disk.values().any(|file| file.pair != old.pair)
        {
            return Some(Err(Fault::new("the halves of the pair differ")));
        }
        if driver == Reload::Nginx
            && let Err(error) = self.proxy.check(&self.disk)
        {
            return Some(Err(Fault::new(error)));
        }
        if driver == Reload::ExecRestart
            || (driver == Reload::ExecSignal && self.proxy.is_stopped())
        {
            self.notify_child();
            return Some(Ok(()));
        }
        if self.proxy.loaded().is_none() {
            let fault = Fault::new("the proxy does not run");
            return match driver {
                Reload::ExecSignal => None,
                Reload::Command => Some(Err(fault)),
                _ => Some(Err(fault.absent(self.setup.absent == "fine"))),
            };
        }
        if self.proxy.is_paused {
            self.proxy.has_signal |= matches!(driver, Reload::Nginx | Reload::Signal);
            let can_tell = !matches!(driver, Reload::Command | Reload::ExecSignal);
            return can_tell.then(|| Err(Fault::new("the proxy is paused").absent(false)));
        }
        if driver == Reload::Runtime {
            return self.update_haproxy(call);
        }
        let result = self.reload_proxy().map_err(Fault::new);
        if driver == Reload::ExecSignal {
            self.notify_child();
        }
        Some(if driver == Reload::Signal {
            Ok(())
        } else {
            result
        })
    }

    /// Changes only the servers if that is enough, and otherwise waits for a new worker.
    fn update_haproxy(&mut self, call: &mut Call) -> Option<Result<(), Fault>> {
        if let Some(reload) = call.reload {
            return match self.proxy.result_of(reload) {
                Some(result) => result.clone().map(|result| result.map_err(Fault::new)),
                None => Some(Err(Fault::new("haproxy has restarted").unheard())),
            };
        }
        if let Some((running, file)) = call.running.take().zip(self.disk.get(&call.name).cloned())
            && self.send_servers(&call.name, running, &file) == Sent::All
        {
            return Some(Ok(()));
        }
        // Each wait for a worker has its own limit.
        call.ends_at = self.now + RELOAD_TIMEOUT;
        let reload = *call.reload.insert(self.proxy.begin_reload(&self.disk)?);
        let delay = self.rng.between(10 * MS, 1_000 * MS);
        self.after(delay, Event::FinishReload(reload));
        (self.options.bug == Some(Bug::ReloadEndsEarly)).then_some(Ok(()))
    }

    /// A new service has a backend of its own, which needs a reload.
    pub(super) fn send_servers(
        &mut self,
        name: &str,
        running: ContentHash,
        file: &Rc<File>,
    ) -> Sent {
        let needs_no_reload = self.state.copies.get(&running).is_some_and(|old| {
            let is_known =
                |service: &str| old.servers.iter().any(|server| server.names[0] == service);
            old.differs_only_in_servers(file)
                && file.servers.iter().all(|server| is_known(&server.names[0]))
        });
        if !needs_no_reload {
            return Sent::None;
        }
        if !self.proxy.set_servers(name, file) {
            return Sent::Some;
        }
        self.check_loaded();
        Sent::All
    }

    /// `None` until the proxy answers from the file on disk.
    fn verify(&self, call: &Call) -> Option<Result<(), Fault>> {
        if let Some(failure) = self.child_failure().filter(|failure| failure.blames_files) {
            return Some(Err(Fault::exited(&failure)));
        }
        let loaded = self.proxy.loaded().filter(|_| !self.proxy.is_paused)?;
        let is_loaded = loaded.get(&call.name) == self.disk.get(&call.name);
        (is_loaded || call.kind == Kind::Answer).then_some(Ok(()))
    }
}
