//! The built-in proxy: an nginx or haproxy that confd configures, and that can outlive it. muster itself forwards no request.
//! confd knows this crate only as a [`confd::BuiltIn`].
//!
//! Each module imports only from those before it: `refusals`, `traffic`, `repeats`, `crashes`, `output`, `sockets`, `folder`, `ports`, `requests`, `proxy`, `process`, `generations`, `old_workers`, `streams`, `abandoned`, `guard`, `supervisor`, `flags`, `setup`, `hook`, `lint`.

mod abandoned;
mod crashes;
mod flags;
mod folder;
mod generations;
pub mod guard;
mod hook;
mod lint;
mod old_workers;
mod output;
mod ports;
mod process;
mod proxy;
mod refusals;
mod repeats;
mod requests;
mod setup;
mod sockets;
mod streams;
mod supervisor;
pub mod traffic;

pub use flags::{FrontArgs, RequestArgs};
pub use lint::lint_additions;
pub use output::{error_pipe, print_through, show_errors};
pub use ports::Wanted;
pub use proxy::{Front, NAME, ProxyOptions};
pub use setup::{FrontError, Service, preview, resolve, stop};
pub use supervisor::ends_container;
