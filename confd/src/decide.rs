//! Pure: Resources, and the state machine that decides when each is rendered, checked, replaced and reloaded.

pub(crate) mod additions;
pub mod agent;
pub mod bundle;
pub mod change;
pub mod child;
mod culprits;
pub mod defaults;
mod followed;
pub mod for_each;
pub mod format;
pub mod guard;
mod held_back;
pub mod listing;
mod numbers;
pub mod output;
pub mod own_containers;
pub mod plan;
pub mod process_check;
pub(crate) mod program;
pub(crate) mod quiet;
pub(crate) mod reader;
pub(crate) mod rehearsal;
pub mod reload;
pub mod resource;
pub mod saved_keys;
mod turnover;
pub mod vars;
