//! The effects that bring the old version of a service back. `decide/update/machine/rollback.rs` has their sequence.

use agent::Failure;
use catalog::overrides::Stage;

use super::change::Change;
use super::health_checks::HealthChecks;
use crate::deploy::access::context::Deployer;
use crate::deploy::decide::container::Container;
use crate::deploy::decide::update::effect::Input;
use crate::deploy::terminal::say;
use crate::prober::Prober;

impl Deployer<'_> {
    pub(super) async fn restart_old(
        self,
        change: &mut Change,
        names: &[String],
        new: Stage,
    ) -> Result<Input, Failure> {
        change.returning = [&change.old[..], &change.kept].concat();
        change
            .returning
            .retain(|container| names.iter().any(|name| name == container.name()));
        let stages = [(&change.returning[..], Stage::Held), (&change.created, new)];
        self.claim.stage(&change.name, &stages).await?;
        Ok(self.start_returning(change).await)
    }

    pub(super) async fn stop_quickly(self, containers: &[Container]) -> Result<(), Failure> {
        for container in containers {
            if container.0["Config"]["StopTimeout"].is_null()
                && container.volumes().next().is_none()
            {
                self.context.engine().stop_within(container, 1).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn recreate_old(
        self,
        change: &mut Change,
        checks_data: bool,
    ) -> Result<Input, Failure> {
        let (context, engine, name) = (self.context, self.context.engine(), change.name.as_str());
        let present = context.of_group(name).await?;
        let earlier = change
            .point
            .earlier_change(
                engine,
                &context.containers().await?,
                context.started.elapsed(),
            )
            .await;
        if checks_data
            && let Some(reason) = change.point.data_change(engine, &present).await.or(earlier)
        {
            change.point.unmark_restoring(engine).await?;
            return Ok(Input::DataChanged(reason));
        }
        change.point.mark_restoring(engine).await?;
        say(name, "restoring the old version");
        let tags = self.claim.tags.write().await;
        let copies = change
            .point
            .create_copies(engine, &context.of_group(name).await?)
            .await;
        drop(tags);
        match copies {
            Ok(copies) => {
                change.copies = copies;
                Ok(Input::Done)
            }
            Err(failure) => {
                if !change
                    .point
                    .holds_last_volume(&context.of_group(name).await?)
                {
                    std::mem::take(&mut change.point).discard(engine).await?;
                }
                Ok(Input::Failed(failure))
            }
        }
    }

    /// Puts the recreated containers in the place of the present ones.
    pub(super) async fn start_recreated(
        self,
        change: &mut Change,
        checks_data: bool,
    ) -> Result<Input, Failure> {
        let (engine, name) = (self.context.engine(), &change.name.clone());
        let is_old =
            |container: &Container| change.copies.iter().any(|(id, _)| id == container.id());
        let present = self.context.of_group(name).await?;
        let (old, new): (Vec<_>, Vec<_>) = present.into_iter().partition(is_old);
        let has_others = self.observe(&new, &old).await?.has_others;
        self.vacate(name, &new, has_others).await?;
        engine.stop(&new).await?;
        // Many programs write when they stop.
        if checks_data && let Some(reason) = change.point.data_change(engine, &new).await {
            change.point.unmark_restoring(engine).await?;
            let is_copy = |one: &Container| {
                change
                    .copies
                    .iter()
                    .all(|(_, own_name)| own_name != one.name())
            };
            let is_up = |one: &Container| one.is_running() || one.is_restarting();
            let copies: Vec<_> = old.into_iter().filter(is_copy).collect();
            let stopped: Vec<_> = new.into_iter().filter(is_up).collect();
            engine.remove(&copies).await?;
            engine.start(&stopped).await?;
            self.reload_nginx(name).await?;
            return Ok(Input::DataChanged(reason));
        }
        engine.remove(&new).await?;
        for (id, own_name) in &change.copies {
            if old
                .iter()
                .any(|container| container.id() == id && container.name() != own_name)
            {
                engine.rename(id, own_name).await?;
            }
            change.returning.extend(engine.inspect(id).await?);
        }
        let started = self.start_returning(change).await;

        std::mem::take(&mut change.point).discard(engine).await?;
        self.reload_nginx(name).await?;
        Ok(started)
    }

    async fn start_returning(self, change: &mut Change) -> Input {
        // The results so far are those of the new version, which may have had the same name and address.
        change.prober = Prober::default();
        change.checks = HealthChecks::new(&change.returning);
        let started = self.context.engine().start(&change.returning).await;
        started.map_or_else(Input::Failed, |()| Input::Done)
    }
}
