//! [pure] The decisions of a run: its plan, the update of each service, and the final check of the project.
//! They know neither Compose's command line, nor the engine, nor the store.

pub(crate) mod container;
pub(crate) mod copy;
pub(crate) mod final_check;
pub(crate) mod log;
pub(crate) mod log_files;
pub(crate) mod plan;
pub(crate) mod project;
pub(crate) mod requests;
pub(crate) mod test_request;
pub(crate) mod update;
