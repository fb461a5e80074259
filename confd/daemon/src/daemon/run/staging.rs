//! Renders, stages, replaces and restores the files of a resource.
//! The files of a set go through each step together.

use std::sync::Arc;

use agent::chain;
use confd_decide::agent::{Fault, Output};
use confd_decide::bundle;
use confd_decide::output::render;
use confd_decide::resource::Resource;
use confd_deliver::disk::Disk;
use confd_deliver::files::{self, FileError, Staged, Staging};
use confd_deliver::switch::{self, Recovery};
use confd_templates::render::engine::Globals;
use store_client::mirror::Snapshot;

use super::copies::check_guard;
use crate::settings::confdir::CompiledResource;

/// Renders all files from one snapshot. Fails if any file fails.
pub(crate) fn render_all(
    compiled: &CompiledResource,
    snapshot: &Snapshot,
    globals: &Globals,
) -> Output {
    if compiled.files.is_empty() {
        return render(&compiled.resource, &*compiled.template, snapshot, globals);
    }
    let mut combined = Output {
        result: Ok(Arc::default()),
        reads: Default::default(),
        notes: Vec::new(),
        waits_for: None,
    };
    let mut texts: Vec<Arc<[u8]>> = Vec::new();
    for part in &compiled.files {
        let output = render(&part.resource, &*part.template, snapshot, globals);
        // Merge the reads even on failure: a change to any of them must render the set again.
        combined.reads.merge(output.reads);
        combined.notes.extend(output.notes);
        combined.waits_for = combined.waits_for.or(output.waits_for);
        match output.result {
            Ok(text) => texts.push(text),
            Err(fault) if combined.result.is_ok() => combined.result = Err(fault),
            Err(_) => {}
        }
    }
    if combined.result.is_ok() {
        let dests = compiled
            .files
            .iter()
            .map(|part| part.resource.dest.as_path());
        let texts = texts.iter().map(|text| Some(&**text));
        combined.result = Ok(bundle::bundle(dests.zip(texts)).into_bytes().into());
    }
    combined
}

/// `missing_keys: keep` needs an existing file to keep. Without one, the missing key is an error. The render is then
/// retried, because another program may create the file.
pub(super) fn require_existing_file(
    disk: &dyn Disk,
    resource: &Resource,
    mut output: Output,
) -> Output {
    let is_missing = |part: &Resource| matches!(files::is_missing(disk, &part.dest), Ok(true));
    if output.waits_for.is_some() && resource.parts().iter().any(is_missing) {
        output.waits_for = None;
        output.reads.record_host();
    }
    output
}

/// Recovers from a crash in the middle of switching a set. Blocks, but runs once and touches only a few small files.
pub(super) fn recover(disk: &dyn Disk, resource: &Resource) {
    let resource_name = &resource.name;
    match switch::recover(disk, resource) {
        Ok(Recovery::Nothing) => {}
        Ok(Recovery::Completed) => tracing::warn!(
            resource = resource_name,
            "completed an interrupted switch of the set: all new files are in place"
        ),
        Ok(Recovery::RolledBack) => tracing::warn!(
            resource = resource_name,
            "reverted an interrupted switch of the set: all old files are in place"
        ),
        Err(error) => tracing::error!(
            resource = resource_name,
            error = %chain(&error),
            "recovery failed: the set may contain both old and new files"
        ),
    }
}

fn no_content() -> Fault {
    Fault::new("the content does not match the files of this set")
}

/// Stages all outdated files, or none if one fails. If `is_guarded`, applies each file's guard first.
pub(crate) fn stage(
    disk: &dyn Disk,
    resource: &Resource,
    text: &[u8],
    is_guarded: bool,
) -> Result<Vec<Staged>, Fault> {
    let parts = bundle::split(resource, text).ok_or_else(no_content)?;
    let mut staged = Vec::new();
    for (part, text) in parts {
        // Absent files occur only in saved copies, see `restore`.
        let text = text.unwrap_or_default();
        let one = match is_guarded {
            true => check_guard(disk, resource, part, &text),
            false => Ok(()),
        };
        let one = one.and_then(|()| Ok(files::stage(disk, part, &text)?));
        match one {
            Ok(Staging::Unchanged) => {}
            Ok(Staging::Staged(one)) => staged.push(one),
            Err(fault) => {
                staged.iter().for_each(|one| files::discard(disk, one));
                return Err(fault);
            }
        }
    }
    Ok(staged)
}

/// Moves the staged files into place, all or none.
pub(crate) fn replace(
    disk: &dyn Disk,
    resource: &Resource,
    staged: &[Staged],
) -> Result<Vec<String>, FileError> {
    match staged {
        _ if resource.is_set() => switch::replace_all(disk, resource, staged),
        [one] => files::replace(disk, one),
        _ => Ok(Vec::new()),
    }
}

/// Restores older content, and calls `before` ahead of replacing any file. Returns true if it was already in place.
pub(crate) fn restore(
    disk: &dyn Disk,
    resource: &Resource,
    content: &[u8],
    before: impl FnOnce(),
) -> Result<bool, Fault> {
    if !resource.is_set() {
        return match files::stage_old(disk, resource, content)? {
            Staging::Unchanged => Ok(true),
            Staging::Staged(staged) => {
                before();
                Ok(files::replace(disk, &staged).map(|_| false)?)
            }
        };
    }
    switch::recover(disk, resource)?;
    let (mut staged, mut unwanted) = (Vec::new(), Vec::new());
    for (part, text) in bundle::split(resource, content).ok_or_else(no_content)? {
        match text {
            Some(text) => match files::stage_old(disk, part, &text)? {
                Staging::Unchanged => {}
                Staging::Staged(one) => staged.push(one),
            },
            None if files::is_missing(disk, &part.dest)? => {}
            None => unwanted.push(&part.dest),
        }
    }
    if staged.is_empty() && unwanted.is_empty() {
        return Ok(true);
    }
    before();
    switch::replace_all(disk, resource, &staged)?;
    for dest in unwanted {
        files::remove(disk, dest)?;
    }
    Ok(false)
}

/// Removes the files that were staged only for a check.
pub(super) async fn discard(disk: Arc<dyn Disk>, staged: Vec<Staged>) {
    // If this fails, the next pass replaces the files.
    let _ = blocking(move || staged.iter().for_each(|one| files::discard(&*disk, one))).await;
}

/// Keeps slow work off the agent's thread.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Fault> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| Fault::new(error.to_string()))
}
