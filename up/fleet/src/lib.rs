//! Several hosts under `muster up`: invitations, the table of hosts, and the store's voters. It runs the embedded store,
//! also for a single host, which opens no port to others until its first invitation.
//!
//! Pure: `token`, `admission` (who may join), `table` and `voters`. `node` is what a host knows, and `copy` its store.
//! `listener` serves other hosts, `relay` the local clients and `control` the operator. `leader` runs on the store's
//! leader and `contact` on the others. `join` and `welcome` are the two sides of a join. `worker` restricts workers.
//! `removal` has the writes that end a membership.
//! `relay_port` connects the relay between hosts, which is a process of its own, and `grant_port` the sockets of grants.
//! `traffic` asks the front ends for their counts.

mod address;
pub mod admission;
mod commands;
mod contact;
mod control;
mod copy;
mod folder;
mod grant_port;
mod join;
mod keys;
mod leader;
mod listener;
mod message;
mod node;
mod recovery;
mod relay;
mod relay_port;
mod removal;
mod service;
mod table;
mod token;
mod traffic;
mod tunnel;
pub mod voters;
mod welcome;
mod wire;
mod worker;

pub use self::address::Given;
pub use self::control::ask;
pub use self::folder::{Folder, State};
pub use self::grant_port::{GrantCaller, GrantPort};
pub use self::join::enter;
pub use self::message::{Command, Invite, Outcome};
pub use self::node::Config;
pub use self::recovery::restore;
pub use self::relay_port::{RelayPort, RelayReport};
pub use self::service::{Fleet, Status};
pub use self::token::{Token, TokenError};
pub use self::worker::below;
