//! Finds Compose projects that share a service by accident:
//! they run the same image, and no label names the service.

pub(crate) use catalog::merged::messages as merged;

use crate::rules::desired::{DEFAULT_NAME, Outcome, Verdict};

/// The service and Compose project of a port that has its default name.
pub(crate) fn unnamed(verdict: &Verdict) -> Option<(&str, &str)> {
    let Outcome::Registered(record) = &verdict.outcome else {
        return None;
    };
    let project = record.container.as_ref()?.project.as_deref()?;
    (verdict.reasons.first()? == DEFAULT_NAME).then_some((&record.name, project))
}
