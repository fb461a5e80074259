//! The effects that start the new version of a service. With `stop-first`, Compose replaces the containers, and a restore point
//! stands for the old ones.

use std::collections::BTreeSet;

use agent::Failure;
use catalog::overrides::Stage;
use serde_json::Value;

use super::change::{Change, Others};
use crate::deploy::access::context::Deployer;
use crate::deploy::access::restore_point::RestorePoint;
use crate::deploy::access::watchdog::Watchdog;
use crate::deploy::decide::container::{Container, names};
use crate::deploy::decide::copy::endpoint;
use crate::deploy::decide::update::effect::Input;
use crate::deploy::terminal::say;

impl Deployer<'_> {
    pub(super) async fn start_beside(
        self,
        change: &mut Change,
        others: &Others<'_>,
    ) -> Result<Input, Failure> {
        let (context, name) = (self.context, &change.name.clone());
        // Callers that do not follow the registry would stay with a bad version after a kill.
        if change.is_linked || context.project.services.len() > 1 {
            change.watchdog = Watchdog::start(name);
        }
        // Compose would start them again.
        context.remove(name, &change.stopped).await?;
        let running = [&change.old[..], &change.kept].concat();
        let scale = format!("--scale={name}={}", running.len() + change.missing);
        let up = async |flag| {
            let _tags = self.claim.tags.read().await;
            context
                .compose
                .up(context.project, &[name], &[flag, "--no-recreate", &scale])
                .await
                .map(drop)
        };
        let mut started = up("--no-start").await;
        change.created = context.of_service(name).await?;
        change.created.retain(|one| !one.is_among(&running));
        let created = &change.created;
        if started.is_ok() && created.len() != change.missing {
            started = Err(Failure::new(format!(
                "Compose created {} of {} containers",
                created.len(),
                change.missing
            )));
        }
        self.claim.set_unproven(name, created).await?;
        self.claim.stage(name, &[(created, Stage::Held)]).await?;
        change.staged.clone_from(created);
        if started.is_ok() && !created.is_empty() {
            self.keep_link_names(name, created).await?;
            say(name, &format!("starting {}", names(created)));
            // Compose copies configs and secrets into them, and runs `post_start`.
            started = up("--detach").await;
        }
        match started {
            Ok(()) => self.begin_monitoring(change, others).await,
            Err(failure) => Ok(Input::Failed(failure)),
        }
    }

    /// Gives new containers the names of those to which the `links` of other services lead.
    async fn keep_link_names(self, name: &str, created: &[Container]) -> Result<(), Failure> {
        let (project, containers) = (self.context.project, self.context.containers().await?);
        let is_linking = |one: &&Container| {
            project
                .services
                .get(one.service())
                .is_some_and(|service| service.renamed_links().any(|other| other == name))
        };
        let start = format!("{}-{name}-", project.name);
        let targets = containers
            .iter()
            .filter(is_linking)
            .flat_map(Container::link_targets);
        let targets = BTreeSet::from_iter(targets.filter(|target| {
            target
                .strip_prefix(&start)
                .is_some_and(|number| number.parse::<u32>().is_ok())
        }));
        for one in created.iter().filter(|_| !targets.is_empty()) {
            for (network, described) in one.networks() {
                let mut settings = endpoint(one, described);
                if let Some(aliases) = settings["Aliases"].as_array_mut() {
                    aliases.extend(targets.iter().map(|target| Value::from(*target)));
                    self.context
                        .engine()
                        .reconnect(one.id(), network, &settings)
                        .await?;
                }
            }
        }
        Ok(())
    }

    pub(super) async fn save_restore_point(self, change: &mut Change) -> Input {
        let (running, baseline) = (
            [&change.old[..], &change.kept].concat(),
            change.machine.baseline(),
        );
        match self
            .context
            .make_restore_point(&change.name, &running, baseline)
            .await
        {
            Ok(point) => {
                change.point = point;
                Input::Saved {
                    has_restore_point: !change.point.is_empty(),
                }
            }
            Err(failure) => Input::Failed(failure),
        }
    }

    /// Also removes the part of one that could not be saved completely.
    pub(super) async fn discard_restore_point(self, change: &mut Change) -> Result<(), Failure> {
        change.point = RestorePoint::default();
        let point = self.context.restore_point(&change.name).await?;
        point.discard(self.context.engine()).await
    }

    pub(super) async fn replace(
        self,
        change: &mut Change,
        others: &Others<'_>,
    ) -> Result<Input, Failure> {
        let (context, name) = (self.context, &change.name.clone());
        let old = &std::mem::take(&mut change.old);
        if !change.point.is_empty() {
            change.watchdog = Watchdog::start(name);
        }
        if !old.is_empty() {
            say(name, &format!("replacing {}", names(old)));
        }
        let flags: &[&str] = if change.is_forced {
            &["--detach", "--force-recreate"]
        } else {
            &["--detach"]
        };
        let tags = self.claim.tags.read().await;
        let replaced = context
            .compose
            .up(context.project, &context.project.group(name), flags)
            .await;
        drop(tags);
        change.point.look_up_end(context.engine()).await;
        change.created = context.of_group(name).await?;
        change.kept.retain(|one| one.is_among(&change.created));
        change.created.retain(|one| !one.is_among(&change.kept));
        let addresses = |all: &[Container]| {
            let networks = all.iter().flat_map(Container::networks);
            BTreeSet::from_iter(networks.map(|(_, one)| one["IPAddress"].to_string()))
        };
        if addresses(old) != addresses(&change.created) {
            self.reload_nginx(name).await?;
        }
        match replaced {
            Ok(_) => self.begin_monitoring(change, others).await,
            Err(failure) => Ok(Input::Failed(failure)),
        }
    }
}
