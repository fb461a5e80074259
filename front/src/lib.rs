//! The built-in proxy: an nginx or haproxy that confd configures and supervises. muster itself forwards no request.
//! confd knows this crate only as a [`confd::BuiltIn`].
//!
//! Each module imports only from those before it: `certificates`, `refusals`, `requests`, `proxy`, `flags`, `setup`, `hook`.

mod certificates;
mod flags;
mod hook;
mod proxy;
mod refusals;
mod requests;
mod setup;

pub use flags::{FrontArgs, RequestArgs};
pub use proxy::{Front, ProxyOptions};
pub use setup::{FrontError, abandon, resolve};
