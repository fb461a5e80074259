//! Pure: Renders keys into text. Contains a template's view of the keys and both template engines.

pub mod additions;
pub mod calls;
pub(crate) mod directives;
pub mod engine;
pub mod explain;
pub(crate) mod fleet;
pub(crate) mod fragments;
pub mod glob;
pub mod hash;
pub(crate) mod instances;
pub mod kept;
pub mod left_out;
pub(crate) mod misses;
pub(crate) mod mistakes;
pub(crate) mod octets;
pub(crate) mod reach;
pub mod reads;
pub(crate) mod record_secrets;
pub(crate) mod records;
pub mod redact;
pub mod relayed;
pub mod tree;
