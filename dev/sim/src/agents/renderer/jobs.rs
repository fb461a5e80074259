//! Performs the steps of a pass on the simulated files and services, as `confd/daemon/src/daemon/run/jobs.rs` does on real ones.

use confd_decide::agent::{Done, Effect, Fault as Reason, Replaced};
use confd_decide::output::render;
use confd_decide::plan::Manifest;
use confd_deliver::files::{self, Staging};
use confd_templates::render::engine::Globals;
use confd_templates::render::hash::ContentHash;
use store_client::mirror::Snapshot;

use super::service::Service;
use super::{Fact, Job, Renderer, fresh, resources};
use crate::agents::AgentEvent;
use crate::agents::context::Context;
use crate::invariants::{Check, Violation, changed, whole};

impl Renderer {
    /// A step of a pass is carried out, and its end is reported a little later.
    pub(super) fn perform(&mut self, context: &mut Context<'_>, effect: Effect) -> Check {
        let (name, pass, done) = match effect {
            Effect::Render {
                name,
                pass,
                snapshot,
                accepted,
                ..
            } => {
                // Renders run side by side, so a pass may get here after one that began later.
                let (order, (latest, before)) = ((self.incarnation, pass), self.latest_render);
                if order > latest {
                    whole::forward(&name, before, snapshot.revision())?;
                    self.latest_render = (order, snapshot.revision());
                }
                let done = self.render(context, &name, &snapshot, accepted)?;
                (name, pass, done)
            }
            Effect::Stage { name, pass, text } => {
                let job = self
                    .up
                    .as_mut()
                    .and_then(|incarnation| incarnation.jobs.get_mut(&name));
                let Some(job) = job else { return Ok(()) };
                let done = match files::stage(&self.disk, &job.unit.resource, &text) {
                    Ok(Staging::Unchanged) => Ok(true),
                    Ok(Staging::Staged(staged)) => {
                        job.staged = Some(staged);
                        Ok(false)
                    }
                    Err(error) => Err(error.into()),
                };
                (name, pass, Done::Staged(done))
            }
            Effect::Check { name, pass } => {
                let done = sometimes(context, "check_cmd failed");
                (name, pass, Done::Checked(done))
            }
            Effect::Replace {
                name,
                pass,
                manifest,
                ..
            } => {
                self.save(manifest.as_deref());
                let done = self.replace(context, &name)?;
                (name, pass, Done::Replaced(done))
            }
            Effect::Reload { name, pass, .. } => {
                let done = self.command(context, &name);
                (name, pass, Done::Reloaded(done))
            }
            Effect::Verify { name, pass } => {
                let runs = self.services.get(&name).and_then(Service::runs);
                let same = runs == self.disk.content(&resources::dest(&name)).as_deref();
                let done = if same {
                    sometimes(context, "verify_cmd failed")
                } else {
                    Err(reason("the service has loaded other content"))
                };
                (name, pass, Done::Verified(done))
            }
            Effect::Restore {
                name,
                pass,
                content,
                manifest,
            } => {
                let done = self.restore(&name, content, manifest.as_deref());
                (name, pass, Done::Restored(done))
            }
            Effect::Withdraw { name, pass } => {
                let done = files::remove(&self.disk, resources::dest(&name).as_ref());
                (name, pass, Done::Withdrawn(done.map_err(Reason::from)))
            }
            // These effects are not used here, or were performed when they were emitted.
            Effect::Compare { .. }
            | Effect::Save { .. }
            | Effect::SaveCopy { .. }
            | Effect::Discard { .. }
            | Effect::Probe { .. }
            | Effect::SendServers { .. }
            | Effect::Warn { .. }
            | Effect::VerifyStart { .. }
            | Effect::AwaitService { .. }
            | Effect::Revive
            | Effect::Start => return Ok(()),
        };
        if self.disk.is_dead() {
            self.crash(context);
            let back = context.rng.skewed(10_000, 10_000_000);
            let renderer = self.number;
            context.after(back, AgentEvent::StartRenderer { renderer });
            return Ok(());
        }
        let delay = context.rng.skewed(10, 20_000);
        let done = Box::new(done);
        self.later(context, delay, Fact::Done { name, pass, done });
        Ok(())
    }

    fn render(
        &mut self,
        context: &mut Context<'_>,
        name: &str,
        snapshot: &Snapshot,
        accepted: Option<ContentHash>,
    ) -> Result<Done, Violation> {
        let mut units = (0..resources::EDITIONS).map(|edition| &resources::edition(edition)[name]);
        let unit = units.find(|unit| Some(unit.version) == accepted);
        let unit = unit
            .unwrap_or(&resources::edition(self.edition)[name])
            .clone();
        let revision = snapshot.revision();
        let feed = self.up.as_ref().map(|incarnation| &incarnation.feed);
        // A fallback pass has the settings of an earlier revision. `proxies.rs` checks those passes.
        let doubted =
            accepted.is_some() || feed.is_some_and(|feed| feed.doubted.contains(&revision));
        let is_overlaid = self
            .up
            .as_ref()
            .is_some_and(|up| up.trial.overlaid.contains(&revision));
        if !doubted {
            let (model, mut keys) = (&context.world.reference.model, snapshot.clone());
            if is_overlaid {
                keys = changed::without_proposal(
                    keys,
                    &whole::snapshot(model, resources::ranges(), revision),
                );
            }
            changed::seen(snapshot)?;
            whole::seen(model, resources::ranges(), &keys)?;
        }
        let output = render(
            &unit.resource,
            &*unit.template,
            snapshot,
            &Globals::default(),
        );
        let job = Job {
            unit,
            revision,
            doubted: doubted || is_overlaid,
            staged: None,
        };
        if let Some(incarnation) = &mut self.up {
            incarnation.jobs.insert(name.to_owned(), job);
        }
        Ok(Done::Rendered(output))
    }

    /// The staged file is put in place: the content rendered at one revision.
    fn replace(
        &mut self,
        context: &mut Context<'_>,
        name: &str,
    ) -> Result<Result<Replaced, Reason>, Violation> {
        let job = self
            .up
            .as_ref()
            .and_then(|incarnation| incarnation.jobs.get(name));
        let Some((job, staged)) = job.and_then(|job| Some((job, job.staged.clone()?))) else {
            return Ok(Err(reason("nothing is staged")));
        };
        let dest = resources::dest(name);
        let original = self.disk.content(&dest).map(|content| {
            let hash = ContentHash::of(&content);
            self.generations.insert(hash, content);
            hash
        });
        let replaced = files::replace(&self.disk, &staged);
        if replaced.is_ok() {
            self.placed += 1;
            let fresh = fresh(context.world, &job.unit, job.revision);
            let content = self.disk.content(&dest).unwrap_or_default();
            context.world.trace_line(|| {
                format!(
                    "confd {}: {name} from revision {}",
                    self.number, job.revision
                )
            });
            if !job.doubted {
                whole::placed(name, job.revision, &content, &fresh)?;
            }
        }
        Ok(replaced
            .map(|notes| Replaced {
                notes,
                original,
                is_created: original.is_none(),
            })
            .map_err(Reason::from))
    }

    fn restore(
        &mut self,
        name: &str,
        content: ContentHash,
        manifest: Option<&Manifest>,
    ) -> Result<bool, Reason> {
        let Some(content) = self.generations.get(&content).cloned() else {
            return Err(reason("there is no copy of it"));
        };
        let resource = &resources::edition(self.edition)[name].resource;
        match files::stage(&self.disk, resource, &content)? {
            Staging::Unchanged => Ok(true),
            Staging::Staged(staged) => {
                self.save(manifest);
                Ok(files::replace(&self.disk, &staged).map(|_| false)?)
            }
        }
    }

    /// The reload command runs: the service reads its file, unless the command fails before.
    pub(super) fn command(&mut self, context: &mut Context<'_>, name: &str) -> Result<(), Reason> {
        let content = self.disk.content(&resources::dest(name));
        let service = self.services.entry(name.to_owned()).or_default();
        if !context.is_fault_free() && context.rng.per_mille(context.plan.command_faults) {
            return Err(reason("the command failed before it did anything"));
        }
        service
            .reload(content, context.is_fault_free())
            .map_err(|why| reason(&why))?;
        sometimes(context, "the command failed after it had done its work")
    }
}

fn reason(message: &str) -> Reason {
    Reason::new(message)
}

/// A command that fails at random until the faults end.
fn sometimes(context: &mut Context<'_>, message: &str) -> Result<(), Reason> {
    if !context.is_fault_free() && context.rng.per_mille(context.plan.command_faults) {
        Err(reason(message))
    } else {
        Ok(())
    }
}
