//! Pure: Gives the template functions of both engines access to the current render.
//!
//! Template functions are closures without access to per-render state, so that state lives in a thread-local that
//! [`FrameGuard`] sets and clears. Rendering is synchronous and never moves to another thread.

use std::cell::RefCell;

use catalog::agent::{Omission, Protected};

use super::{Globals, Host, Lookup};
use crate::render::fragments::Assembly;
use crate::render::reads::Secret;
use crate::render::records::Entry;
use crate::render::redact::variable_evidence;
use crate::render::tree::{ReadLog, Reader};
use crate::routing::PortCertificates;

/// The inputs of one render.
pub(super) struct Frame {
    pub(super) reader: Reader,
    pub(super) globals: Globals,
    /// The value of `route_certificates()`, once `routes()` has been called.
    pub(super) certificates: Option<PortCertificates>,
    /// Only the shipped proxy templates have loops in it.
    pub(super) assembly: Assembly,
}

impl Frame {
    /// Returns the host and records that the render depends on it.
    pub(super) fn host(&mut self) -> &dyn Host {
        self.reader.record_host();
        &*self.globals.host
    }

    /// Decrypts a value with the PGP keyring.
    pub(super) fn unseal(&mut self, sealed: &str) -> Result<String, String> {
        self.reader
            .record_secret(Secret::strong("a decrypted value"));
        self.host().open(sealed)
    }

    /// Reads an environment variable.
    pub(super) fn variable(&mut self, name: &str) -> Option<&String> {
        let value = self.globals.env.get(name)?;
        if let Some(evidence) = variable_evidence(name, value) {
            let source = format!("variable {name}");
            self.reader.record_secret(Secret { evidence, source });
        }
        Some(value)
    }

    /// Runs a DNS lookup of the host. A failure is no empty answer, which would remove servers from the file.
    pub(super) fn look_up<T>(
        &mut self,
        lookup: impl FnOnce(&dyn Host) -> Lookup<T>,
    ) -> Result<Vec<T>, String> {
        match lookup(self.host()) {
            Lookup::Answered(found) => Ok(found),
            Lookup::Stale(found) => {
                self.reader.record_stale_lookup();
                Ok(found)
            }
            Lookup::Failed(message) => Err(message),
        }
    }
}

thread_local! {
    static FRAME: RefCell<Option<Frame>> = const { RefCell::new(None) };
}

/// Guard of the thread-local. It also clears it on drop, so a panic leaves no stale state.
pub(super) struct FrameGuard;

impl FrameGuard {
    /// Begins a render on this thread.
    pub(super) fn enter(reader: Reader, globals: Globals) -> Self {
        FRAME.set(Some(Frame {
            reader,
            globals,
            certificates: None,
            assembly: Assembly::default(),
        }));
        Self
    }

    /// Ends the render and returns its reads.
    pub(super) fn empty(self) -> ReadLog {
        FRAME
            .take()
            .map(|frame| frame.reader.finish())
            .unwrap_or_default()
    }
}

impl Drop for FrameGuard {
    fn drop(&mut self) {
        FRAME.take();
    }
}

/// Runs `call` with the current render's frame. Returns `None` outside a render.
pub(super) fn with_frame<T>(call: impl FnOnce(&mut Frame) -> T) -> Option<T> {
    FRAME.with_borrow_mut(|frame| frame.as_mut().map(call))
}

/// Which instances a list of a service has: the argument `protected` of `services()`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protection {
    /// All, unless the file is for a proxy, which would bypass their protections.
    Default,
    Any,
    With,
    Without,
}

impl Protection {
    /// Reports a protected service that it leaves out.
    pub(super) fn admits(self, entry: &Entry) -> bool {
        let Some(bypass) = &entry.registration.bypass else {
            return self != Self::With;
        };
        let admits = |frame: &mut Frame| {
            let proxy = frame.globals.proxy.as_deref();
            if self == Self::Default && proxy.is_none() {
                frame.reader.record_protected_instance();
                return true;
            }
            let service = entry.record().name.clone();
            let protected = match self {
                Self::Default => Protected::Unexpected(service),
                _ => Protected::Excluded(service),
            };
            frame.reader.record_protected(protected, || Omission {
                is_part: bypass.is_part,
                cause: match proxy {
                    Some(proxy) => format!("{}; {proxy}", bypass.cause),
                    None => bypass.cause.clone(),
                },
            });
            false
        };
        matches!(self, Self::Any | Self::With) || with_frame(admits) == Some(true)
    }
}

/// Records the input of a function that fails without quoting it, so that the error can name its key.
pub(super) fn reject(input: &[u8]) {
    with_frame(|frame| frame.reader.rejected = Some(input.to_vec()));
}

pub(super) fn record_wrong_call(call: crate::render::reads::WrongCall) {
    with_frame(|frame| frame.reader.record_wrong_call(call));
}
