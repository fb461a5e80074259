//! Pure: The limits of a render, for both engines.
//! `template_runtime` enforces them, and a [`Timer`] of the shell measures the time.

use template_runtime::limits::{self, Interrupt, Limits};

use super::{Globals, Rendered};

/// 128 MiB for the output and for each value: several times what a proxy's file for 10,000 routes needs. Steps are not
/// limited, because their costs differ too much; time is.
const LIMITS: Limits = Limits {
    steps_max: u64::MAX,
    bytes_max: 128 << 20,
};

/// The clock of renders.
pub trait Timer: Send + Sync + std::fmt::Debug {
    /// Called when a render starts, on its thread.
    fn start(&self) -> Interrupt;
}

/// Runs a render under the limits.
pub(super) fn limited(globals: &Globals, render: impl FnOnce() -> Rendered) -> Rendered {
    let interrupt = globals.timer.as_ref().map(|timer| timer.start());
    let (mut rendered, exceeded) = limits::run(LIMITS, interrupt, render);
    if let (Err(error), Some(exceeded)) = (&mut rendered.result, exceeded) {
        error.message = exceeded.to_string();
        error.hint = Some(
            "check the bounds of the template's loops, and the keys that they come from".to_owned(),
        );
        rendered.is_over_limit = true;
        rendered.missing_key = None;
    }
    rendered
}
