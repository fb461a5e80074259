//! [pure] From a container and its labels to the records that it should have.
//! Start at `desired.rs`, which combines the other modules.

pub mod address;
pub mod advice;
pub mod check;
pub mod container;
pub mod custom_layout;
pub mod desired;
pub mod explain;
pub(crate) mod first_copy;
pub mod gate;
pub mod go_tags;
pub mod labels;
pub mod name_claims;
pub mod routes;
pub mod scheme;
pub mod service_check;
pub mod services;
pub mod setup;
pub mod signal;
pub mod template;
