//! Several hosts under `muster up`: invitations, the table of hosts, and the store's voters. It runs the embedded store,
//! also for a single host, which opens no port to others until its first invitation. Start reading at `service.rs`.
//!
//! `node` is what a host knows, and `local_store` its store member, which follows the leader's `orders`. `listener` serves
//! other hosts, `client_port` the local clients and `control` the operator. `leader` runs on the store's leader, and `contact`
//! on the others. `join` and `welcome` are the two sides of a join.
//!
//! Each module imports only from those before it: `token`, `table`, `admission`, `voters`, `address`, `wire`, `folder`, `message`, `voter_call`, `worker`, `keys`, `cut_off`, `removal`, `config`, `control`, `tunnel`, `local_store`, `relay_port`, `callbacks`, `node`, `orders`, `client_port`, `grant_port`, `leader`, `contact`, `welcome`, `commands`, `backup`, `recovery`, `join`, `traffic`, `listener`, `service`.

mod address;
pub mod admission;
mod backup;
mod callbacks;
mod client_port;
mod commands;
mod config;
mod contact;
mod control;
mod cut_off;
mod folder;
mod grant_port;
mod join;
mod keys;
mod leader;
mod listener;
mod local_store;
mod message;
mod node;
mod orders;
mod recovery;
mod relay_port;
mod removal;
mod service;
mod table;
mod token;
mod traffic;
mod tunnel;
mod voter_call;
pub mod voters;
mod welcome;
mod wire;
pub mod worker;

pub use self::address::Given;
pub use self::client_port::{ClientPort, accept};
pub use self::config::Config;
pub use self::control::ask;
pub use self::cut_off::is_record_of;
pub use self::folder::{Folder, State};
pub use self::grant_port::{GrantConnection, GrantPort, GrantServer};
pub use self::join::enter;
pub use self::message::{Command, GrantCaller, Invite, Outcome};
pub use self::recovery::{Restore, restore};
pub use self::relay_port::{RelayCallers, RelayPort, RelayReport};
pub use self::service::{Fleet, Status};
pub use self::token::{Token, TokenError};
pub use self::voter_call::VoterCall;
