//! `confd diff --check`: runs each resource's own check on its new files, and replaces nothing.
//! The files are staged under names of their own, because a running confd installs whatever has the usual name.

use std::path::PathBuf;

use confd_decide::agent::Fault;
use confd_decide::bundle;
use confd_decide::resource::Resource;
use confd_decide::secrecy::marked;
use confd_deliver::disk::OsDisk;
use confd_deliver::files::{self, Staged, Staging};
use confd_deliver::side_files;
use confd_templates::render::engine::Globals;
use serde::Serialize;
use store_client::mirror::Snapshot;

use crate::daemon::run::preview::SecretsFinder;
use crate::daemon::run::redact_output::hide;
use crate::daemon::run::{services, staging};
use crate::settings::confdir::{CompiledResource, CompiledResources};

#[derive(Debug, Serialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub(super) enum Check {
    Passed,
    /// The resource has no check.
    None,
    Failed {
        message: String,
    },
}

/// A resource whose files would change.
pub(super) struct Checked {
    pub(super) name: String,
    pub(super) dests: Vec<PathBuf>,
    pub(super) check: Check,
}

/// `resources` are expanded, and their sets are whole. A failed render is left to the diff.
pub(super) async fn run(
    resources: &CompiledResources,
    snapshot: &Snapshot,
    globals: &Globals,
) -> Vec<Checked> {
    let mut found = Vec::new();
    for compiled in resources.values().flatten() {
        let resource = &compiled.resource;
        if resource.deleted || !resource.scope().may_render(snapshot) {
            continue;
        }
        let mut staged = Vec::new();
        let result = check(compiled, snapshot, globals, &mut staged).await;
        staged.iter().for_each(|one| files::discard(&OsDisk, one));
        let check = result.unwrap_or_else(|mut fault| {
            hide(
                &mut fault,
                &SecretsFinder::default().secrets(compiled, snapshot),
            );
            Some(Check::Failed {
                message: fault.message,
            })
        });
        found.extend(check.map(|check| {
            Checked {
                name: resource.name.clone(),
                dests: resource
                    .parts()
                    .iter()
                    .map(|part| part.dest.clone())
                    .collect(),
                check,
            }
        }));
    }
    found
}

/// Returns `None` if there is no new file.
async fn check(
    compiled: &CompiledResource,
    snapshot: &Snapshot,
    globals: &Globals,
    staged: &mut Vec<Staged>,
) -> Result<Option<Check>, Fault> {
    let output = staging::render_all(compiled, snapshot, globals);
    let Ok(text) = output.result else {
        return Ok(None);
    };
    let mut resource: Resource = marked(&compiled.resource, &output.reads.secret_files);
    resource.check_cmd = resource.implied_check_cmd().or(resource.check_cmd.take());
    let parts = bundle::split(&resource, &text).unwrap_or_default();
    let suffix = format!(".{}", std::process::id());
    for (part, text) in parts {
        let text = text.unwrap_or_default();
        if files::diff(&OsDisk, part, &text)?.is_none() {
            continue;
        }
        if !resource.is_checked() {
            return Ok(Some(Check::None));
        }
        if let Staging::Staged(one) = files::stage_apart(&OsDisk, part, &text, &suffix)? {
            staged.push(one);
        }
    }
    if staged.is_empty() {
        return Ok(None);
    }
    if let Some(routes) = &output.reads.routes {
        side_files::add(&routes.side_files)?;
    }
    services::check_apart(&resource, staged, &suffix).await.0?;
    Ok(Some(Check::Passed))
}

impl Checked {
    pub(super) fn has_failed(&self) -> bool {
        matches!(self.check, Check::Failed { .. })
    }

    pub(super) fn print(&self) {
        let name = &self.name;
        match &self.check {
            Check::Passed => super::print_note(&format!("{name}: the check has passed")),
            Check::None => super::print_note(&format!(
                "{name} has no check_cmd, so its new file is not checked"
            )),
            // The caller decides the exit status.
            Check::Failed { message } => {
                _ = agent::Failure::new(format!("{name}: {message}")).report();
            }
        }
    }
}
