//! [pure] What a run does: which images it gets, which step each service needs, and in which order the steps follow.

pub(crate) mod image;
pub(crate) mod labels;
pub(crate) mod names;
pub(crate) mod order;
pub(crate) mod progress;
pub(crate) mod steps;

#[cfg(test)]
mod tests;
