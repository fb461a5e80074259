//! The end-to-end tests of the `muster` program, in one binary, with one module for each part.
//! `cargo test --test all confd::verbs::` runs one suite, and `.config/nextest.toml` gives each test its tier.
//! The crates `harness/` and `parts/` start the real programs.

mod cli;
mod cluster;
mod confd;
mod config;
mod ctl;
mod deploy;
mod diagnosis;
mod dns;
mod fleet;
mod grants;
mod guides;
mod hosts;
mod kubernetes;
mod packaging;
mod random;
mod registrator;
mod relay;
mod routes;
mod store;
