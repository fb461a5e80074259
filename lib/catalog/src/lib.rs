//! The registry's data formats: the record, its keys and values, and the layouts. A type belongs here if writers and
//! readers of the registry must agree on it. All functions are pure: no Docker, no store, no clock.

pub mod agent;
pub mod certificate;
pub mod change;
pub mod diagnosis;
pub mod drain;
pub mod fleet;
pub mod grant;
pub mod hash;
pub mod instance;
pub mod layout;
pub mod merged;
pub mod overrides;
pub mod prometheus;
pub mod reach;
pub mod record;
pub mod relay;
pub mod route;
pub mod single;
pub mod stand_in;
pub mod timestamp;
pub mod traffic;
pub mod unconfirmed;
