//! Carries TCP connections between the hosts of a fleet, so that an instance on another host is one more local address.
//! It copies bytes, and knows neither the store nor the engine. [`catalog::relay`] describes its table.
//!
//! ```text
//!   program ─► listener ─► sender ══ mutual TLS, one HTTP/2 stream for each connection ══► receiver ─► instance
//! ```
//! The relay is a process of its own (`process`), which carries all connections on one thread. It outlives the `muster up` that runs its `supervisor`.
//!
//! Each module imports only from those before it: `limits`, `budget`, `table`, `control`, `wire`, `pipe`, `calls`, `link_socket`, `instances`, `stand_ins`, `choice`, `connection`, `peer`, `service_sockets`, `receiver`, `sender`, `listeners`, `commands`, `process`, `supervisor`.

mod budget;
mod calls;
mod choice;
mod commands;
mod connection;
mod control;
mod instances;
mod limits;
mod link_socket;
mod listeners;
mod peer;
mod pipe;
mod process;
mod receiver;
mod sender;
mod service_sockets;
mod stand_ins;
mod supervisor;
mod table;
mod wire;

pub use self::link_socket::LinkSocket;
pub use self::process::{Args, run};
pub use self::supervisor::{Supervisor, counts, is_listening, pass, stop};
pub use self::table::{Folder, StandIn, StandInTable};
