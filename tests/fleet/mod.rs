//! Fleets on loopback: each host is a `muster up` with its own address, data folder and client port.

mod commands;
mod drains;
mod host;
mod joining;
mod kept;
mod page;
mod recovery;
mod traffic;
mod voters;
mod workers;

pub(crate) use self::host::{Host, fleet_of};
