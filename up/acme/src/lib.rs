//! Orders and renews certificates by ACME (RFC 8555). One elected process orders for all front ends, which get the result
//! from the store. `schedule.rs` decides for one name, and `plan.rs` among names.
//!
//! Each module imports only from those before it: `fault`, `schedule`, `names`, `plan`, `view`, `forward_proxy`, `https`, `cloudflare`, `dns`, `flags`, `ledger`, `client`, `self_check`, `job`, `orderer`.

mod client;
mod cloudflare;
mod dns;
mod fault;
mod flags;
mod forward_proxy;
mod https;
mod job;
mod ledger;
mod names;
mod orderer;
mod plan;
#[cfg(test)]
mod plan_tests;
mod schedule;
mod self_check;
mod trust;
mod view;

pub use flags::{Args, Config, Options};
pub use orderer::Orderer;
