//! muster's own commands. `doctor/` and `upgrade.rs` check a cluster, `overview/` implements `muster services`,
//! `routes`, `agents` and `status`, and `ui/` serves the web page.

pub mod doctor;
pub mod explain;
pub mod overview;
pub mod page;
pub mod ui;
pub mod upgrade;
