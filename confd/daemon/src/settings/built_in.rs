//! The hook for a service whose resource the program generates, and which supervises its own process.
//! confd knows nothing else about it; the crate `proxy` implements it for the built-in proxy.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;

use catalog::agent::{Crashes, MissingForAuth, OldWorkers};
use confd_decide::agent::Fault;
use confd_decide::child::Settings;
use confd_deliver::supervisor::{self, Change, Inbox, Stopped, SupervisorCommand};
use confd_templates::render::engine::Sources;
use confd_templates::render::relayed::Way;
use tokio::sync::{mpsc, watch};

use crate::settings::confdir::{self, CompiledResources};
use crate::settings::config::Config;

pub trait BuiltIn: std::fmt::Debug + Send + Sync {
    /// The name of its resource.
    fn name(&self) -> &'static str;

    /// The name of its program, with the version if that is known.
    fn program(&self) -> String;

    /// What its host lacks for a forward auth service outside the registry.
    fn missing_for_auth(&self) -> Option<MissingForAuth>;

    /// How to start and stop its process.
    fn service(&self) -> Settings;

    /// Whether its process is still running from an earlier run, and so needs a reload instead of a start.
    fn is_adopted(&self) -> bool;

    /// Keeps its process running until it is ordered to stop. The first change reports that its file is in place.
    fn supervise(
        &self,
        changes: mpsc::Receiver<Change>,
        commands: mpsc::Receiver<SupervisorCommand>,
    ) -> Pin<Box<dyn Future<Output = ()> + Send + '_>>;

    /// The text of its resource file, and its templates. Called whenever the configuration is loaded.
    fn resource(&self) -> Result<(String, Sources), String>;

    /// The folder with the operator's certificates.
    fn certificates(&self) -> Option<&Path>;

    /// The folder with the operator's additions, and the name of its program.
    fn additions(&self) -> Option<(PathBuf, &'static str)>;

    /// Its resource changes with [`OldWorkers::slots`].
    fn old_workers(&self) -> watch::Receiver<OldWorkers>;

    /// Set while its processes keep ending.
    fn crashes(&self) -> watch::Receiver<Option<Crashes>>;

    /// The folder for the sockets through which it reaches other hosts. It exists after [`Self::started`].
    fn relay_sockets(&self) -> PathBuf;

    /// Its HTTP and HTTPS addresses, for the published status; `None` if it serves only other hosts' front ends.
    fn addresses(&self) -> Option<(SocketAddr, Option<SocketAddr>)>;

    /// Called after each render, and at other times, with the routes of the last one.
    fn rendered(&self, roster: &Arc<confd_templates::routing::Roster>);

    /// Its own metrics, in Prometheus' text format.
    fn metrics(&self) -> String;

    /// Called on the agent's runtime before the first render. Tasks that it spawns end with the agent.
    fn started(&self);

    /// Called after the process and all steps have ended.
    fn stopped(&self);
}

impl Config {
    /// Makes `built_in` the supervised service.
    #[must_use]
    pub fn with_built_in(self, built_in: Arc<dyn BuiltIn>) -> Self {
        Self {
            child: Some(built_in.service()),
            built_in: Some(built_in),
            ..self
        }
    }
}

/// Supervises the built-in service, or else the `--exec` service of `settings`.
pub(crate) async fn supervise(
    built_in: Option<Arc<dyn BuiltIn>>,
    settings: Settings,
    inbox: Inbox,
    commands: mpsc::Receiver<SupervisorCommand>,
) -> Stopped {
    if built_in.is_none() {
        confd_deliver::background::adopt_orphans();
    }
    let supervising = async {
        match &built_in {
            Some(built_in) => {
                built_in.supervise(inbox.changes, commands).await;
                Stopped::InTime
            }
            None => supervisor::supervise(settings, inbox, commands).await,
        }
    };
    tokio::select! {
        // Neither arm is cancelled before the service has stopped.
        stopped = supervising => stopped,
        () = supervisor::reap_orphans() => Stopped::InTime,
    }
}

/// Adds the resource of the built-in service, if there is one.
pub(crate) fn add_resource(resources: &mut CompiledResources, config: &Config) {
    let Some(built_in) = &config.built_in else {
        return;
    };
    let name = built_in.name();
    let generated = built_in.resource().map_err(Fault::new);
    let mut compiled = generated
        .and_then(|(text, sources)| confdir::built_in(name, &text, &sources, &config.defaults));
    if let Ok(compiled) = &mut compiled {
        Arc::make_mut(&mut compiled.resource).reach = Way::Sockets(built_in.relay_sockets());
    }
    if resources.insert(name.to_owned(), compiled).is_some() {
        let folder = config.confdir.display();
        tracing::warn!(
            "ignoring resource {name} in {folder}: --proxy uses this name; rename the resource"
        );
    }
}
