//! Pure: The orders of the agent's state machine.
//! `confd/daemon/src/daemon/run/jobs.rs` performs them.

use std::sync::Arc;

use confd_templates::render::hash::ContentHash;
use confd_templates::render::left_out::LeftOut;
use store_client::mirror::Snapshot;

use crate::plan::Manifest;
use crate::reload::Driver;

/// An action for the caller to perform on the resource `name`. For `Start`, and for each that has a `pass`, the caller
/// reports the result as [`super::Input::Done`].
#[derive(Debug, Clone)]
pub enum Effect {
    /// Render the newest version of the resource, or the active version if only that renders.
    Render {
        name: String,
        pass: u64,
        snapshot: Snapshot,
        left_out: Arc<LeftOut>,
        /// Render this accepted version instead. The other steps use the version of the previous render.
        accepted: Option<ContentHash>,
    },
    /// Render the pass's snapshot without these routes and check the result. No staged file remains.
    Probe {
        name: String,
        pass: u64,
        left_out: Arc<LeftOut>,
    },
    /// Log a warning.
    Warn { name: String, text: String },
    /// If the text differs from the content `running` only in its servers, and passes the guard, send those servers to haproxy.
    SendServers {
        name: String,
        pass: u64,
        text: Arc<[u8]>,
        running: ContentHash,
        /// The manifest to save before the first command. It marks the reload as unconfirmed.
        manifest: Arc<Manifest>,
    },
    /// If the text differs from the file, write it next to the destination and sync it.
    Stage {
        name: String,
        pass: u64,
        text: Arc<[u8]>,
    },
    /// Run `check_cmd` on the staged file.
    Check { name: String, pass: u64 },
    /// Move the staged file into place.
    Replace {
        name: String,
        pass: u64,
        /// The manifest to save first; `None` if a crash could lose neither a reload nor the file's owner.
        manifest: Option<Arc<Manifest>>,
        /// No rollback target exists yet, so save a copy of the current file first.
        first: bool,
    },
    /// Reload the resource's service, or the `--exec` service if the resource configures no reload.
    Reload {
        name: String,
        pass: u64,
        /// The content that the service was confirmed to run on before.
        running: Option<ContentHash>,
    },
    /// Call [`super::Machine::service_appeared`] once the driver's service runs.
    AwaitService { driver: Driver },
    /// Verify that the service runs on the file.
    Verify { name: String, pass: u64 },
    /// Verify that the `--exec` service works after its start. The result is `Done::Verified`.
    VerifyStart {
        name: String,
        pass: u64,
        /// `None` if confd has no record of the file, which `missing_keys: keep` has left alone.
        applied: Option<ContentHash>,
        /// Whether the service just has to answer, instead of passing the resource's verification.
        needs_only_answer: bool,
    },
    /// Put a saved copy back in place.
    Restore {
        name: String,
        pass: u64,
        content: ContentHash,
        /// The manifest to save before changing the file. It marks the reload as unconfirmed.
        manifest: Option<Arc<Manifest>>,
    },
    /// Remove a file that did not exist before confd wrote it.
    Withdraw { name: String, pass: u64 },
    /// Save a copy of the current file for rollback.
    SaveCopy {
        name: String,
        /// The file's expected hash. A copy that does not match it is never restored.
        content: ContentHash,
        /// Copies that are none of its rollback targets may be deleted.
        manifest: Arc<Manifest>,
    },
    /// Compare the text with the file and show the difference; change nothing.
    Compare {
        name: String,
        pass: u64,
        text: Arc<[u8]>,
    },
    /// Remove the staged file.
    Discard { name: String },
    /// Save the manifest.
    Save { manifest: Arc<Manifest> },
    /// Start the `--exec` service.
    Start,
    /// Start the `--exec` service at once, if it waits for its restart.
    Revive,
}

impl Effect {
    /// The resource and the pass, if this is a step of a pass.
    pub(super) fn step(&self) -> Option<(&str, u64)> {
        match self {
            Self::Render { name, pass, .. }
            | Self::Probe { name, pass, .. }
            | Self::SendServers { name, pass, .. }
            | Self::Stage { name, pass, .. }
            | Self::Compare { name, pass, .. }
            | Self::Check { name, pass }
            | Self::Replace { name, pass, .. }
            | Self::Restore { name, pass, .. }
            | Self::Withdraw { name, pass }
            | Self::Reload { name, pass, .. }
            | Self::Verify { name, pass } => Some((name, *pass)),
            _ => None,
        }
    }
}
