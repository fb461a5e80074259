//! For `muster explain`: compares the registered port of each container on this host
//! with the addresses on which it listens.

use catalog::table::ServedRoute;
use verdict::trace::Trace;

use crate::rules::advice::dead_port;
use crate::system::listening::tcp_listeners;

/// Adds a step for the first instance that cannot accept a connection. Without a gateway error, another instance may have
/// answered, and the step is only a note.
pub(super) fn trace(trace: &mut Trace, served: &ServedRoute<'_>, has_error: bool) -> Option<()> {
    if !has_error && served.instances.len() < 2 {
        return None;
    }
    let (text, hint) = served.instances.iter().find_map(|record| {
        let container = record.container.as_ref()?;
        let listeners = tcp_listeners(container.process.as_ref()?)?;
        dead_port(&container.name, container.port, &listeners)
    })?;
    if has_error {
        return trace.fail("port", text, hint);
    }
    trace.note("port", format!("{text}; {hint}"));
    Some(())
}
