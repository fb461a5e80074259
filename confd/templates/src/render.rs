//! Pure: Renders keys into text. Contains a template's view of the keys and both template engines.

pub mod additions;
pub mod arguments;
pub mod calls;
pub mod directives;
pub mod engine;
pub mod explain;
pub mod fixture;
pub mod fleet;
pub(crate) mod fragments;
pub mod glob;
pub mod hash;
pub mod instances;
pub mod kept;
pub mod left_out;
pub mod misses;
pub mod mistakes;
pub mod octets;
pub mod reach;
pub mod reads;
pub mod record_secrets;
pub mod records;
pub mod redact;
pub mod relayed;
pub mod tree;
pub mod usage;
