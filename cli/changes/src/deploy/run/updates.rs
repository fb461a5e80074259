//! Performs the updates of a run. Once a service has passed with an image, the independent ones with that image go together.

use agent::Failure;
use futures::future::join_all;

use super::{Run, unfinished};
use crate::deploy::access::restore_point::RestorePoint;
use crate::deploy::decide::plan::progress::{Candidate, Progress, together};
use crate::deploy::decide::plan::steps::{Action, Step};
use crate::deploy::decide::update::effect::{Input, Outcome};
use crate::deploy::plan::images::new_image;
use crate::deploy::terminal::say;
use crate::deploy::update::{Change, Others};

pub(super) struct Update<'a> {
    pub(super) name: &'a str,
    pub(super) step: Step,
    /// That of a killed run, or empty.
    pub(super) point: RestorePoint,
}

/// An update whose new version serves, and can still be rolled back.
pub(super) struct Pending<'a> {
    pub(super) name: &'a str,
    change: Change,
    /// The new image, if the update waits for the other services with that image.
    shared_image: Option<String>,
    /// Whether a route fails until the update of a caller. The final check then decides.
    awaits_caller: bool,
}

impl<'a> Run<'a, '_> {
    /// The services of the steps that are performed next.
    pub(super) async fn next_steps(&self, left: &[&'a Step]) -> Result<Vec<&'a str>, Failure> {
        let mut all = Vec::new();
        for step in left {
            let (name, is_update) = (step.name.as_str(), matches!(step.action, Action::Update(_)));
            let is_proven = is_update && self.proven.contains(&self.layers(name).await?);
            if all.is_empty() && !is_proven {
                return Ok(vec![name]);
            }
            let old = self.deployer().observe(&step.old, &[]).await?.old;
            let listens = old
                .iter()
                .any(|one| !one.listening.is_empty() || !one.open_ports.is_empty());
            all.push(Candidate {
                name,
                goes_alone: !is_proven,
                is_served: step.is_served,
                is_backend: listens && !step.is_served,
            });
        }
        Ok(together(self.context.project, &all))
    }

    pub(super) async fn update_all(&mut self, updates: Vec<Update<'a>>) -> Result<(), Failure> {
        if updates.is_empty() {
            return Ok(());
        }
        let names: Vec<_> = updates.iter().map(|update| update.name).collect();
        let mut images = Vec::new();
        for Update { name, step, .. } in &updates {
            // The name may mean the old image again after a failure.
            let image = new_image(self.context, step).await?;
            let may_wait = !step.is_served && self.context.project.services[*name].rolls_back();
            let is_shared = may_wait && self.is_still_needed(image.as_ref(), name).await?;
            images.push((image, is_shared));
        }
        let (deployer, others) = (self.deployer(), &self.others(&names));
        let all = updates
            .into_iter()
            .zip(&images)
            .map(|(update, (_, is_shared))| async move {
                Box::pin(deployer.update(&update.step, update.point, *is_shared, others)).await
            });
        let outcomes = self.admitting(&names, join_all(all)).await;
        let (mut failed, mut rolled_back, mut done) = (Vec::new(), Vec::new(), Ok(()));
        for ((name, (image, is_shared)), result) in names.into_iter().zip(images).zip(outcomes) {
            let (outcome, change) = match result {
                Ok(ended) => ended,
                Err(failure) => {
                    done = done.and(Err(unfinished(name, failure)));
                    continue;
                }
            };
            if matches!(
                outcome,
                Outcome::Finished
                    | Outcome::Pending {
                        awaits_caller: false
                    }
            ) {
                self.proven.extend(self.layers(name).await.ok());
            }
            match outcome {
                Outcome::Pending { awaits_caller } => {
                    let shared_image = image.clone().filter(|_| is_shared);
                    self.pending.push(Pending {
                        name,
                        change,
                        shared_image,
                        awaits_caller,
                    });
                }
                Outcome::RolledBack(_) => rolled_back.extend(image.clone().zip(Some(name))),
                _ => {}
            }
            if self.conclude(name, outcome) {
                self.note(name, Ok(Progress::Done));
            } else {
                failed.push(name);
                if !self.context.is_interrupted() {
                    self.rejected.extend(image.zip(Some(name.to_owned())));
                }
            }
        }
        done?;
        for (image, name) in rolled_back {
            let is_affected = |pending: &Pending<'_>| pending.shared_image.as_ref() == Some(&image);
            let cause = format!("its new image has failed in {name}");
            failed.extend(Box::pin(self.roll_back_pending(&cause, is_affected)).await?);
        }
        if !failed.is_empty() && !self.has_left {
            // Their callers may have kept the address of a version that went. The final check reports what stays broken.
            self.repair_routes(&failed).await?;
        }
        Ok(())
    }

    /// Finishes the pending updates whose image no further service gets.
    pub(super) async fn finish_proven(&mut self) -> Result<(), Failure> {
        let mut proven = Vec::new();
        for pending in self.pending.iter().filter(|pending| !pending.awaits_caller) {
            if !self
                .is_still_needed(pending.shared_image.as_ref(), pending.name)
                .await?
            {
                proven.push(pending.name);
            }
        }
        let is_interrupted = self.context.is_interrupted();
        self.finish_pending(|pending| !is_interrupted && proven.contains(&pending.name))
            .await
    }

    pub(super) async fn finish_pending(
        &mut self,
        is_wanted: impl Fn(&Pending<'a>) -> bool,
    ) -> Result<(), Failure> {
        while let Some(place) = self.pending.iter().position(&is_wanted) {
            let Pending { name, change, .. } = self.pending.remove(place);
            Box::pin(self.deployer().decide(change, Input::Finish)).await?;
            say(name, "up to date");
        }
        Ok(())
    }

    /// Begins with the latest. Returns their services.
    pub(super) async fn roll_back_pending(
        &mut self,
        cause: &str,
        is_wanted: impl Fn(&Pending<'a>) -> bool,
    ) -> Result<Vec<&'a str>, Failure> {
        let mut names = Vec::new();
        while let Some(place) = self.pending.iter().rposition(&is_wanted) {
            let Pending { name, change, .. } = self.pending.remove(place);
            let input = Input::RollBack(Failure::new(cause));
            let outcome = Box::pin(self.deployer().decide(change, input)).await?;
            self.conclude(name, outcome);
            names.push(name);
        }
        Ok(names)
    }

    /// Reports an update that has failed. Returns whether it has passed.
    fn conclude(&mut self, name: &'a str, outcome: Outcome) -> bool {
        let is_left = matches!(outcome, Outcome::Left(_));
        let Some(failure) = outcome.into_failure() else {
            return true;
        };
        self.fail(name, &failure);
        self.has_left |= is_left;
        if is_left && self.context.is_interrupted() {
            // The summary then calls it unfinished.
            self.progress.remove(name);
        }
        false
    }

    /// Whether the run has yet to update another service than `name` to this new image.
    async fn is_still_needed(&self, image: Option<&String>, name: &str) -> Result<bool, Failure> {
        for step in &self.plan.steps {
            let is_open = step.name != name && !self.progress.contains_key(step.name.as_str());
            if is_open && image.is_some() && new_image(self.context, step).await?.as_ref() == image
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn others(&self, updated: &[&'a str]) -> Others<'a> {
        let mut others = Others::default();
        let groups = Vec::from_iter(
            updated
                .iter()
                .flat_map(|name| self.context.project.group(name)),
        );
        for step in &self.plan.steps {
            let (name, progress) = (step.name.as_str(), self.progress.get(step.name.as_str()));
            others.has_first_start |= step.action == Action::Start;
            if groups.contains(&name) || progress == Some(&Progress::Starting) {
                others.starting.insert(name);
            } else if progress.is_none() && matches!(step.action, Action::Update(_)) {
                others.pending.insert(name);
            }
        }
        others
    }

    /// Stands for a service's image. The ids of images that Compose builds from one folder differ by a label.
    async fn layers(&self, name: &str) -> Result<String, Failure> {
        let image = self
            .context
            .engine()
            .image(&self.context.project.image(name))
            .await?;
        Ok(image.unwrap_or_default()["RootFS"].to_string())
    }
}
