//! Redacts secrets in errors.
//! A template error may quote a value, and a command may print anything that it read.

use confd_decide::agent::{Done, Fault, Output};
use confd_templates::render::redact::Secrets;
use store_client::mirror::Snapshot;

use super::preview::SecretsFinder;
use crate::settings::confdir::CompiledResource;

/// The fault of a step, if it has one.
fn fault(done: &mut Done) -> Option<&mut Fault> {
    match done {
        Done::Rendered(Output { result, .. }) => result.as_mut().err(),
        Done::Staged(result) | Done::Restored(result) | Done::Compared(result) => {
            result.as_mut().err()
        }
        Done::Checked(result)
        | Done::Probed(result)
        | Done::Reloaded(result)
        | Done::Verified(result)
        | Done::Withdrawn(result) => result.as_mut().err(),
        Done::Replaced(result) => result.as_mut().err(),
        Done::RenderedOlder(_, fault) => Some(fault),
        Done::Started | Done::Superseded | Done::Sent(_) => None,
    }
}

/// Redacts the resource's current secrets in a failed step's error and command output.
pub(super) fn redact(
    done: &mut Done,
    output: &mut String,
    compiled: &CompiledResource,
    keys: Option<&Snapshot>,
    finder: &mut SecretsFinder,
) {
    let Some(fault) = fault(done) else { return };
    let Some(keys) = keys else { return };
    let secrets = finder.secrets(compiled, keys);
    hide(fault, &secrets);
    *output = secrets.redact_values(output);
}

/// Redacts the resource's current secrets in an error.
pub(super) fn redact_fault(fault: &mut Fault, compiled: &CompiledResource, keys: &Snapshot) {
    hide(fault, &SecretsFinder::default().secrets(compiled, keys));
}

/// Redacts `secrets` in an error.
pub(crate) fn hide(fault: &mut Fault, secrets: &Secrets) {
    fault.message = secrets.redact_values(&fault.message);
    fault.hint = fault
        .hint
        .as_deref()
        .map(|hint| secrets.redact_values(hint));
}
