//! Grants give a container keys and services through a mounted folder of sockets. `catalog::grant` has their stored form.
//!
//! `command` is `muster grant`, and `link` is `muster link`. `keeper` runs in `muster up`: it keeps the `folders`, and gives the
//! relay the `plan` for the sockets of services. A client of a `store_socket` reaches the `store_server` of a voter, which
//! judges its calls by the `rights`.
//!
//! Each module imports only from those before it: `plan`, `history`, `rights`, `store_server`, `folders`, `sources`, `store_socket`, `keeper`, `link`, `command`.

#[macro_use]
extern crate agent;

pub mod command;
mod folders;
mod history;
mod keeper;
pub mod link;
mod plan;
mod rights;
mod sources;
mod store_server;
mod store_socket;

pub use self::keeper::{Grants, Keeper, connections};
pub use self::store_server::StoreServer;
pub use self::store_socket::serve_dns;
