//! The steps of the driver `haproxy_runtime`: the servers of a render go to haproxy before the file is written, and are compared
//! again once it is in place.

use std::sync::Arc;

use agent::atomic_file;
use confd_decide::agent::{Done, Sent};
use confd_decide::plan::Manifest;
use confd_decide::reload::haproxy::for_guard;
use confd_decide::reload::{Driver, ahead_file};
use confd_decide::resource::Resource;
use confd_deliver::drivers::Planned;
use confd_templates::render::hash::ContentHash;

use super::Jobs;
use crate::daemon::run::{copies, staging};

impl Jobs {
    pub(super) fn send_servers(
        &mut self,
        name: String,
        pass: u64,
        text: Arc<[u8]>,
        running: ContentHash,
        manifest: Arc<Manifest>,
    ) {
        let job = self.jobs.get_mut(&name).and_then(|job| {
            let resource = job.compiled.resource.clone();
            let Some(Driver::HaproxyRuntime { socket, .. }) = resource.reload.clone() else {
                return None;
            };
            job.is_ahead = true;
            Some((resource, socket, job.runtime.clone()))
        });
        let Some((resource, socket, runtime)) = job else {
            return self.spawn_step(name, pass, async {
                (Done::Sent(Sent::None), String::new())
            });
        };
        let (storage, is_guarded) = (self.storage.clone(), !self.accepts_loss);
        let (await_writes, planner) = (self.earlier_writes(&name), runtime.clone());
        // Started here, so that it runs while the agent's thread publishes its status.
        let plan = tokio::task::spawn_blocking(move || {
            await_writes();
            let old = storage.generations.content(running).ok()?;
            let backends = planner.plan(&resource, &old, &text).ok()?;
            // The stage step reports the violation.
            if is_guarded {
                copies::check_guards(&*storage.disk, &resource, &text).ok()?;
            }
            let guarded = for_guard(&text, &backends);
            if resource.reach.is_built_in() && !guarded.is_empty() {
                let path = ahead_file(&resource.dest);
                atomic_file::replace_unsynced(&path, atomic_file::PUBLIC, &guarded).ok()?;
            }
            storage.save(&manifest);
            Some(backends)
        });
        self.spawn_step(name, pass, async move {
            let sent = match plan.await {
                Ok(Some(backends)) => runtime.send_ahead(&socket, &backends).await,
                _ => Sent::None,
            };
            (Done::Sent(sent), String::new())
        });
    }

    /// Compares the file in place with the content that haproxy runs on. Gives `None` for other drivers.
    pub(super) fn plan_reload(
        &self,
        resource: &Arc<Resource>,
        running: Option<ContentHash>,
    ) -> impl Future<Output = Option<Planned>> + use<> {
        let job = self.jobs.get(&resource.name);
        let runtime = job.map(|job| job.runtime.clone()).unwrap_or_default();
        let (storage, resource) = (self.storage.clone(), resource.clone());
        async move {
            if !resource.has_runtime_api() {
                return None;
            }
            let plan = move || {
                let old = running.and_then(|hash| storage.generations.content(hash).ok());
                let backends = match old.zip(copies::read_current(&*storage.disk, &resource)) {
                    Some((old, new)) => runtime.plan(&resource, &old, &new),
                    None => Err("haproxy's running configuration is unknown".to_owned()),
                };
                Planned { runtime, backends }
            };
            staging::blocking(plan).await.ok()
        }
    }
}
