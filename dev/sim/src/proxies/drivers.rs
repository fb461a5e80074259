//! The reloads and verifications of `simulate --proxies`. They end as those of `confd/src/deliver/drivers.rs` and
//! `confd/src/daemon/run/services.rs` do, so a change to their results belongs here too.

use confd::decide::agent::{Done, Effect, Fault};

use super::World;
use super::proxy::is_valid;
use super::setup::{RELOAD_TIMEOUT, Reload};
use super::shell::Work;
use crate::bugs::Bug;
use crate::clock::Time;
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
}

impl Call {
    pub(super) fn new(effect: Effect, now: Time) -> Self {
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
        }
    }
}

impl World {
    /// Ends the step, or looks again later.
    pub(super) fn call(&mut self, call: Call) {
        let result = match call.kind {
            Kind::Reload => {
                self.report(self.followed.check_reload());
                self.reload()
            }
            Kind::Verification | Kind::Answer => self.verify(&call),
        };
        let result = match result {
            Some(result) => result,
            None if self.now < call.ends_at => return self.later(POLL_INTERVAL, Work::Call(call)),
            None => Err(Fault::new("timed out")),
        };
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

    /// Tells the checks that confd sees the proxy fail, and which of its files have caused that.
    pub(super) fn note_failure(&mut self) {
        let is_absent = self.proxy.loaded().is_none() && !self.setup.is_exec();
        let has_other_cause = is_absent || self.proxy.is_paused || self.proxy.has_broken_file;
        let mut causes = self.disk.clone();
        causes.retain(|_, file| !has_other_cause && !is_valid(file));
        self.followed.failed(&causes);
    }

    /// `None` while the driver waits.
    fn reload(&mut self) -> Option<Result<(), Fault>> {
        let driver = self.setup.reload;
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
