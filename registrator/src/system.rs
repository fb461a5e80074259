//! Facts about this host: the time, its addresses, the processes of containers and the ports that they listen on.
//! The pure modules receive them as inputs.

pub(crate) mod clock;
pub(crate) mod container_process;
pub(crate) mod host;
pub(crate) mod listening;
pub(crate) mod own_container;
