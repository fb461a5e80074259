//! Facts about this host: the time, its addresses, and the ports that processes listen on.

pub(crate) mod clock;
pub(crate) mod host;
pub(crate) mod listening;
