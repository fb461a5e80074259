//! The built-in proxy: an nginx or haproxy that confd configures, and that can outlive it. muster itself forwards no request.
//! confd knows this crate only as a [`confd::BuiltIn`].
//!
//! Each module imports only from those before it: `refusals`, `traffic`, `repeats`, `output`, `sockets`, `folder`, `ports`, `requests`, `proxy`, `process`, `generations`, `old_workers`, `marks`, `exits`, `take_out`, `streams`, `unix_table`, `abandoned`, `waiting`, `reuse`, `stale`, `guard`, `supervisor`, `flags`, `setup`, `hook`, `lint`.

mod abandoned;
mod exits;
mod flags;
mod folder;
mod generations;
pub mod guard;
mod hook;
mod lint;
mod marks;
mod old_workers;
mod output;
mod ports;
mod process;
mod proxy;
mod refusals;
mod repeats;
mod requests;
mod reuse;
mod setup;
mod sockets;
mod stale;
mod streams;
mod supervisor;
mod take_out;
pub mod traffic;
mod unix_table;
mod waiting;

pub use flags::{FrontArgs, RequestArgs};
pub use lint::lint_additions;
pub use output::{error_pipe, print_through, show_errors};
pub use ports::Wanted;
pub use proxy::{Front, NAME, ProxyOptions};
pub use setup::{FrontError, Service, resolve, stop};
pub use supervisor::ends_container;
