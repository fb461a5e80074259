//! Renders and checks with proposed values, and replaces nothing.
//! A file that fails in the same way with the stored keys says nothing about the values, so it is only named.

use std::collections::BTreeSet;
use std::sync::Arc;

use catalog::agent::line;
use catalog::change::Reply;
use catalog::hash::fnv_1a;
use confd_decide::agent::{Fault, Output};
use confd_decide::child::Settings;
use confd_decide::modes::{MODE_DEFAULT, ModePlan, describe};
use confd_decide::resource::Resource;
use confd_decide::secrecy::marked;
use confd_deliver::disk::OsDisk;
use confd_deliver::{files, side_files};
use confd_templates::render::engine::Globals;
use store_client::mirror::Snapshot;

use super::service::Service;
use crate::daemon::run::preview::SecretsFinder;
use crate::daemon::run::redact_output::redact_fault;
use crate::daemon::run::staging::{self, blocking};
use crate::daemon::run::{services, time_limit};
use crate::settings::confdir::CompiledResource;

/// The files that a reply names: enough for one line of progress.
const FILES_MAX: usize = 3;
/// The notices of modes in a reply, about 4 KiB. One more line counts the rest.
const MODES_MAX: usize = 20;

pub(super) struct Check {
    pub(super) candidates: Vec<Candidate>,
    pub(super) stored: Snapshot,
    pub(super) proposed: Snapshot,
    pub(super) is_guarded: bool,
    pub(super) runs_commands: bool,
    /// The `--exec` service.
    pub(super) child: Option<Settings>,
}

/// A resource that may read a proposed key.
pub(super) struct Candidate {
    pub(super) name: String,
    pub(super) compiled: CompiledResource,
    pub(super) globals: Globals,
    /// The values add or remove its name of `for_each`.
    pub(super) is_new: bool,
}

pub(in crate::daemon::run) struct Checked {
    /// The resources whose files would change.
    pub(super) names: Vec<String>,
    pub(super) reply: Reply,
    pub(super) service: Service,
}

enum Verdict {
    Unchanged,
    Changed,
    Untried(Fault),
}

impl Check {
    pub(super) async fn run(self) -> Checked {
        let (mut reply, mut changed) = (Reply::default(), Vec::new());
        for one in &self.candidates {
            let describe = |mut fault: Fault| {
                redact_fault(&mut fault, &one.compiled, &self.proposed);
                redact_fault(&mut fault, &one.compiled, &self.stored);
                Some(line(&format!(
                    "{}: {}",
                    one.compiled.resource.dest.display(),
                    fault.message
                )))
            };
            match self.judge(one, &mut reply.modes).await {
                Ok(Verdict::Unchanged) => {}
                Ok(Verdict::Changed) => changed.push(one),
                Ok(Verdict::Untried(fault)) => reply.note = describe(fault),
                Err(fault) => {
                    reply.error = describe(fault);
                    break;
                }
            }
        }
        if reply.modes.len() > MODES_MAX {
            let others = reply.modes.split_off(MODES_MAX).len();
            reply
                .modes
                .push(format!("more files get a secret: {others}"));
        }
        let resources = Vec::from_iter(changed.iter().map(|one| &*one.compiled.resource));
        let found = Service::find(&resources, self.child.as_ref()).await;
        let mut service = found.unwrap_or_else(|error| {
            reply.error.get_or_insert(line(&error));
            Service::default()
        });
        let mut finder = SecretsFinder::default();
        for one in changed
            .iter()
            .map(|one| &one.compiled)
            .filter(|one| one.resource.is_verified() && !one.resource.deleted && self.runs_commands)
        {
            service.verify(one.resource.clone(), finder.secrets(one, &self.proposed));
        }
        let kinds = BTreeSet::from_iter(
            resources
                .iter()
                .map(|one| (&one.name, &one.src, &one.prefix, &one.keys)),
        );
        reply.kind = format!("{:x}", fnv_1a(format!("{kinds:?}").bytes()));
        reply.files = resources
            .iter()
            .take(FILES_MAX)
            .map(|one| one.dest.display().to_string())
            .collect();
        reply.restarts = service.restarts.clone();
        Checked {
            names: changed.iter().map(|one| one.name.clone()).collect(),
            reply,
            service,
        }
    }

    /// Adds the lines for [`Reply::modes`] to `notices`.
    async fn judge(&self, one: &Candidate, notices: &mut Vec<String>) -> Result<Verdict, Fault> {
        let resource = &one.compiled.resource;
        if !resource.layers.is_empty() {
            return Ok(Verdict::Untried(Fault::new(
                "its resource has `backends` of its own",
            )));
        }
        if resource.deleted {
            return Ok(Verdict::Changed);
        }
        if !one.is_new && !resource.scope().may_render(&self.stored) {
            return Ok(Verdict::Untried(Fault::new("its keys have not been read")));
        }
        let (before, after) = (
            render(one, &self.stored).await?,
            render(one, &self.proposed).await?,
        );
        if after.waits_for.is_some() {
            return Ok(Verdict::Unchanged);
        }
        let modes = (
            plan_modes(resource, &before).await?,
            plan_modes(resource, &after).await?,
        );
        let files = || modes.0.iter().zip(&modes.1);
        let has_same_modes = files().all(|((_, old), (_, new))| old.mode == new.mode);
        if after.result.is_ok() && after.result == before.result && has_same_modes && !one.is_new {
            return Ok(Verdict::Unchanged);
        }
        let Err(fault) = self.check(resource, after).await else {
            let notice =
                |((_, old), (file, new)): (&(_, _), &(_, _))| mode_notice(resource, file, old, new);
            notices.extend(files().filter_map(notice));
            return Ok(Verdict::Changed);
        };
        match self.check(resource, before).await {
            Err(earlier) if earlier == fault && !one.is_new => Ok(Verdict::Untried(Fault::new(
                format!("it already fails: {}", fault.message),
            ))),
            _ => Err(fault),
        }
    }

    async fn check(&self, resource: &Arc<Resource>, output: Output) -> Result<(), Fault> {
        let staging = marked(resource, &output.reads.secret_files);
        let (text, is_guarded) = (output.result?, self.is_guarded);
        let staged = blocking(move || {
            output
                .reads
                .routes
                .iter()
                .try_for_each(|routes| side_files::add(&routes.side_files))?;
            staging::stage(&OsDisk, &staging, &text, is_guarded)
        });
        let staged = staged.await??;
        let mut resource = Resource::clone(resource);
        resource.check_cmd = resource.implied_check_cmd().or(resource.check_cmd.take());
        let result = match self.runs_commands {
            true => services::check(&resource, &staged).await.0,
            false => Ok(()),
        };
        staging::discard(Arc::new(OsDisk), staged).await;
        result
    }
}

/// Each file of a resource with the mode that this render gives it. Empty if a destination is invalid, which the check reports.
async fn plan_modes(
    resource: &Resource,
    output: &Output,
) -> Result<Vec<(Resource, ModePlan)>, Fault> {
    let resource = marked(resource, &output.reads.secret_files);
    blocking(move || {
        let plan = |file: &Resource| Some((file.clone(), files::plan_mode(&OsDisk, file).ok()?));
        let plans: Option<_> = resource.parts().iter().map(plan).collect();
        plans.unwrap_or_default()
    })
    .await
}

fn mode_notice(
    resource: &Resource,
    file: &Resource,
    old: &ModePlan,
    new: &ModePlan,
) -> Option<String> {
    let owner = resource.expanded_from.as_ref();
    let name = owner.map_or(&resource.name, |owner| &owner.resource);
    let secret = describe(file);
    if new.closes {
        let (mode, open) = (new.mode, new.current.unwrap_or(MODE_DEFAULT));
        return Some(format!(
            "the change puts {secret}, so the file gets mode {mode:04o}; to keep it readable for another user, set `owner`, \
             `group` or `mode: \"{open:04o}\"` in the resource {name}"
        ));
    }
    (file.mode.is_none() && new.is_exposed() && !old.is_exposed()).then(|| {
        format!(
            "the change puts {secret}, and everybody can read that file; to close it, set `mode: \"0600\"` in the resource {name}"
        )
    })
}

async fn render(one: &Candidate, keys: &Snapshot) -> Result<Output, Fault> {
    let (compiled, keys) = (one.compiled.clone(), keys.clone());
    let globals = Globals {
        timer: Some(time_limit()),
        ..one.globals.clone()
    };
    blocking(move || staging::render_all(&compiled, &keys, &globals)).await
}
