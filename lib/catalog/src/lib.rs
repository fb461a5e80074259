//! The registry's data formats: the record, its keys and values, and the layouts. A type belongs here if writers and
//! readers of the registry must agree on it. All functions are pure: no Docker, no store, no clock.
//!
//! Each module imports only from those before it: `text`, `reason`, `hash`, `timestamp`, `instance`, `domain`, `change`, `route`, `certificate`, `record`, `stand_in`, `merged`, `bypass`, `table`, `layout`, `prometheus`, `unconfirmed`, `single`, `names`, `overrides`, `fleet`, `reach`, `grant`, `relay`, `report`, `site`, `agent`, `expected`, `usage`, `served`, `connection`, `drain`, `traffic`.

pub mod agent;
pub mod bypass;
pub mod certificate;
pub mod change;
pub mod connection;
mod domain;
pub mod drain;
pub mod expected;
pub mod fleet;
pub mod grant;
pub mod hash;
pub mod instance;
pub mod layout;
pub mod merged;
pub mod names;
pub mod overrides;
pub mod prometheus;
pub mod reach;
pub mod reason;
pub mod record;
pub mod relay;
pub mod report;
pub mod route;
pub mod served;
pub mod single;
pub mod site;
pub mod stand_in;
pub mod table;
pub mod text;
pub mod timestamp;
pub mod traffic;
pub mod unconfirmed;
pub mod usage;
