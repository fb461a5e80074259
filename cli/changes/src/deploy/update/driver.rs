//! Steps the state machine of an update, and performs its effects.

use agent::Failure;
use tokio::time::sleep;

use super::change::{Change, Others};
use crate::deploy::access::context::Deployer;
use crate::deploy::decide::update::effect::{Effect, Input, Outcome};
use crate::deploy::terminal::say;
use crate::prober::Prober;
use crate::store::patiently;

impl Deployer<'_> {
    /// Fails without an outcome if the store or the engine stays away.
    pub(super) async fn drive(
        self,
        change: &mut Change,
        mut input: Input,
        others: &Others<'_>,
    ) -> Result<Outcome, Failure> {
        loop {
            let mut effects = Vec::new();
            if self.context.is_interrupted() {
                change
                    .machine
                    .step(change.now, Input::Interrupted, &mut effects);
            }
            change.machine.step(change.now, input, &mut effects);
            input = Input::Done;
            for effect in effects {
                if let Effect::End(outcome) = effect {
                    // This ends the command's own requests, also while an update is pending.
                    change.prober = Prober::default();
                    return Ok(outcome);
                }
                input = Box::pin(self.perform(effect, change, others)).await?;
            }
        }
    }

    async fn perform(
        self,
        effect: Effect,
        change: &mut Change,
        others: &Others<'_>,
    ) -> Result<Input, Failure> {
        let (context, engine, name) = (self.context, self.context.engine(), &change.name.clone());
        match effect {
            Effect::Observe(focus) => return self.observe_change(focus, change, others).await,
            Effect::StartBeside => return self.start_beside(change, others).await,
            Effect::SaveRestorePoint => return Ok(self.save_restore_point(change).await),
            Effect::Replace => return self.replace(change, others).await,
            Effect::RestartOld { names, new } => {
                return self.restart_old(change, &names, new).await;
            }
            Effect::RecreateOld { checks_data } => {
                return self.recreate_old(change, checks_data).await;
            }
            Effect::StartRecreated { checks_data } => {
                return self.start_recreated(change, checks_data).await;
            }
            Effect::Say(line) => say(name, &line),
            Effect::Sleep(span) => sleep(span).await,
            Effect::Stage { old, new } => {
                self.claim
                    .stage(name, &[(&change.old, old), (&change.staged, new)])
                    .await?;
            }
            Effect::DiscardRestorePoint => self.discard_restore_point(change).await?,
            Effect::QueueRequests => self.vacate(name, &change.old, change.has_others).await?,
            Effect::ReleaseRequests => self.close_queue(name).await?,
            Effect::ReloadCallers => self.reload_nginx(name).await?,
            Effect::RestartCaller(caller) => self.restart_caller(&caller, name, others).await?,
            Effect::StopOld => patiently(async || engine.stop(&change.old).await).await?,
            Effect::RemoveOld => context.remove(name, &change.old).await?,
            Effect::AdmitRecreated => self.claim.lift_hold(name, &change.returning).await?,
            Effect::StopNewQuickly => self.stop_quickly(&change.created).await?,
            Effect::RemoveNew => context.remove(name, &change.created).await?,
            Effect::ClearUnproven => self.claim.set_unproven(name, &[]).await?,
            Effect::ShowNewLogs => context.show_logs(name, &change.created).await,
            Effect::ShowOldLogs => context.show_logs(name, &change.returning).await,
            Effect::Close => self.close(change).await?,
            Effect::End(_) => {}
        }
        Ok(Input::Done)
    }

    async fn restart_caller(
        self,
        caller: &str,
        name: &str,
        others: &Others<'_>,
    ) -> Result<(), Failure> {
        let mut restarts = others.restarts.lock().await;
        self.restart(caller, &self.context.project.group(name))
            .await?;
        *restarts += 1;
        Ok(())
    }

    async fn close(self, change: &mut Change) -> Result<(), Failure> {
        if let Some(watchdog) = change.watchdog.take() {
            watchdog.dismiss();
        }
        self.finish(&change.name).await
    }
}
