//! Facts about this host: the time, its addresses, and the ports that processes listen on.
//! The pure modules receive them as inputs.

pub(crate) mod clock;
pub(crate) mod host;
pub(crate) mod listening;
