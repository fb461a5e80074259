//! Starts the agent's thread, and passes requests to its task.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use agent::clock::unix_time;
use confd_backends::Backend;
use confd_deliver::supervisor::{self, Link};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{mpsc, oneshot, watch};

use super::config_watcher::ConfigWatcher;
use super::exec::ExecService;
use super::host::{hostname, seed};
use super::{Runner, StartError, backend, idle, load};
use crate::daemon::announce::Announcement;
use crate::daemon::api;
use crate::daemon::status::Status;
use crate::settings::built_in::BuiltIn;
use crate::settings::config::Config;

/// A running agent. [`Agent::stop`] waits for the shutdown; dropping the handle shuts down in the background.
#[derive(Debug)]
pub struct Agent {
    control: mpsc::Sender<Request>,
    status: watch::Receiver<Status>,
    address: Option<SocketAddr>,
    ended: oneshot::Receiver<()>,
    /// The `--exec` service, if this handle supervises it.
    service: Option<ExecService>,
    built_in: Option<Arc<dyn BuiltIn>>,
}

/// A request from the handle to the task.
#[derive(Debug)]
pub(super) enum Request {
    Reload,
    Stop,
    /// Finish the running steps, answer, and then only wait for `Stop`.
    Halt(oneshot::Sender<()>),
    /// Liveness check for the systemd watchdog.
    Ping(oneshot::Sender<()>),
}

impl Agent {
    /// Starts the agent and its `--exec` service, if any. Returns once the configuration is loaded and the port is
    /// open, without waiting for the store. An invalid resource appears in the status and does not fail the start.
    pub async fn start(config: Config) -> Result<Self, StartError> {
        let backend = backend(&config);
        let Some(settings) = config
            .child
            .clone()
            .filter(|_| !config.noop && !config.onetime)
        else {
            return Self::start_with(config, backend).await;
        };
        let (link, inbox) = supervisor::link();
        let agent = Self::start_with_exec(config, backend, Some(link)).await?;
        Ok(Self {
            service: Some(ExecService::start(agent.built_in(), settings, inbox)),
            ..agent
        })
    }

    /// Like [`Agent::start`], with the given backend and no `--exec` service.
    pub async fn start_with(config: Config, backend: Box<dyn Backend>) -> Result<Self, StartError> {
        Self::start_with_exec(config, backend, None).await
    }

    /// Like [`Agent::start_with`], with a channel that starts and reloads the `--exec` service.
    pub(crate) async fn start_with_exec(
        config: Config,
        backend: Box<dyn Backend>,
        exec: Option<Link>,
    ) -> Result<Self, StartError> {
        let listener = config
            .listen
            .map(|address| {
                api::bind(address).map_err(|source| StartError::Listen { address, source })
            })
            .transpose()?;
        let address = listener
            .as_ref()
            .and_then(|listener| listener.local_addr().ok());
        if let Some(env_from) = config.env_from.as_ref().filter(|_| !config.noop) {
            let path = env_from.file.clone();
            (env_from.create_folder()).map_err(|source| StartError::Variables { path, source })?;
        }
        let built_in = config.built_in.clone();
        let (status_tx, status) = watch::channel(Status::default());
        // Capacity 2, so that sending a stop does not wait for a queued reload.
        let (control, receive) = mpsc::channel(2);
        let (ended_tx, ended) = oneshot::channel();
        let (started_tx, started_rx) = oneshot::channel();
        let thread_main = move |runtime: Runtime| {
            runtime.block_on(async {
                // Watch before loading, so that no change is missed.
                let watcher = match config.onetime {
                    true => ConfigWatcher::disabled(),
                    false => ConfigWatcher::watch(&config.confdir, config.config_file()),
                };
                let compiled_resources = match load(&config) {
                    Ok(compiled_resources) => compiled_resources,
                    // Fails only if the caller has stopped waiting.
                    Err(error) => return drop(started_tx.send(Err(error))),
                };
                if let Some(built_in) = &config.built_in {
                    built_in.started();
                }
                let status = status_tx.subscribe();
                let started = unix_time();
                let (news, orders) = watch::channel(Default::default());
                let announcement = Announcement::start(
                    &config,
                    hostname(&config),
                    started,
                    status,
                    seed(started),
                    news,
                );
                let env_from = config.env_from.clone();
                let mut runner = Runner::new(config, backend, status_tx, exec, orders);
                let mut effects = Vec::new();
                runner.pass_additions();
                runner.restore_inputs(&compiled_resources);
                runner.loaded(compiled_resources, &mut effects);
                runner.publish();
                // Fails only if the caller has stopped waiting.
                let _ = started_tx.send(Ok(()));
                runner.run(effects, watcher, listener, receive).await;
                if let Some(env_from) = env_from {
                    env_from.remove_from_memory();
                }
                if let Some(announcement) = announcement {
                    announcement.stop().await;
                }
            });
            // A stuck file operation must not block the shutdown.
            runtime.shutdown_timeout(Duration::from_secs(1));
            let _ = ended_tx.send(());
        };
        let thread = |source| StartError::Thread { source };
        let runtime = Builder::new_current_thread()
            .enable_all()
            .on_thread_park(idle::on_park)
            .build()
            .map_err(thread)?;
        std::thread::Builder::new()
            .name("confd".to_owned())
            .spawn(move || thread_main(runtime))
            .map_err(thread)?;
        // Fails only if the thread has died, which also closes the status channel.
        if let Ok(started_rx) = started_rx.await {
            started_rx?;
        }
        Ok(Self {
            control,
            status,
            address,
            ended,
            service: None,
            built_in,
        })
    }

    /// Subscribes to the agent's status.
    pub fn status(&self) -> watch::Receiver<Status> {
        self.status.clone()
    }

    pub(crate) fn built_in(&self) -> Option<Arc<dyn BuiltIn>> {
        self.built_in.clone()
    }

    /// The address of the status server, if there is one.
    pub fn address(&self) -> Option<SocketAddr> {
        self.address
    }

    /// Reloads the configuration directory, renders every resource and compares it with its file.
    pub async fn reload(&self) {
        // Fails only if the task has ended.
        let _ = self.control.send(Request::Reload).await;
    }

    /// Whether the task still handles requests. Blocks while the task is stuck.
    pub async fn ping(&self) -> bool {
        let (reply, replied) = oneshot::channel();
        self.control.send(Request::Ping(reply)).await.is_ok() && replied.await.is_ok()
    }

    /// Ends the passes before the built-in proxy is stopped. A reload that reaches a stopping haproxy opens its ports again.
    pub(crate) async fn halt(&self) {
        let (reply, replied) = oneshot::channel();
        if self.built_in.is_some() && self.control.send(Request::Halt(reply)).await.is_ok() {
            // Fails only if the task has ended.
            let _ = replied.await;
        }
    }

    /// Stops the agent, after giving running steps a few seconds to finish.
    pub async fn stop(self) {
        self.halt().await;
        if let Some(service) = self.service {
            service.stop().await;
        }
        // Both fail only if the task has already ended.
        let _ = self.control.send(Request::Stop).await;
        let _ = self.ended.await;
        // Last, because a running step would create its files again.
        if let Some(built_in) = &self.built_in {
            built_in.stopped();
        }
    }
}
