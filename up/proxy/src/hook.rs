//! Presents the proxy to confd: its resource, its process, and what to do at the start and at the end.
//! `proxy.rs` derives the first two.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;

use catalog::agent::{Crashes, MissingForAuth, OldWorkers};
use confd::{BuiltIn, Roster};
use confd_decide::child::Settings;
use confd_deliver::supervisor::{Change, SupervisorCommand};
use confd_templates::render::engine::Sources;
use tokio::sync::{mpsc, watch};

use crate::abandoned;
use crate::crashes;
use crate::old_workers;
use crate::output;
use crate::process::Process;
use crate::proxy::{NAME, Proxy};
use crate::refusals;
use crate::setup::Service;
use crate::sockets;
use crate::supervisor::Supervisor;
use crate::traffic;

impl BuiltIn for Service {
    fn name(&self) -> &'static str {
        NAME
    }

    fn program(&self) -> String {
        let name = self.front.proxy.name();
        match self.front.requests.nginx_version() {
            Some([major, minor, patch]) => format!("{name} {major}.{minor}.{patch}"),
            None => name.to_owned(),
        }
    }

    fn missing_for_auth(&self) -> Option<MissingForAuth> {
        self.front.requests.missing_for_auth()
    }

    fn service(&self) -> Settings {
        self.front.process()
    }

    fn is_adopted(&self) -> bool {
        self.is_adopted
    }

    fn supervise(
        &self,
        changes: mpsc::Receiver<Change>,
        commands: mpsc::Receiver<SupervisorCommand>,
    ) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        let supervisor = Supervisor::new(&self.front, self.found.clone(), &self.ends);
        Box::pin(supervisor.run(self.is_adopted, self.keep, changes, commands))
    }

    fn resource(&self) -> Result<(String, Sources), String> {
        if self.folder.is_own() {
            let page = self.front.requests.write_page(&self.front.folder);
            page.map_err(|error| format!("copy the page of --proxy-503-page: {error}"))?;
        }
        Ok(self.front.resource(self.old_workers.borrow().slots))
    }

    fn certificates(&self) -> Option<&Path> {
        self.certificates.as_deref()
    }

    fn additions(&self) -> Option<(PathBuf, &'static str)> {
        Some((
            self.front.requests.options.include.clone(),
            self.front.proxy.name(),
        ))
    }

    fn old_workers(&self) -> watch::Receiver<OldWorkers> {
        self.old_workers.subscribe()
    }

    fn crashes(&self) -> watch::Receiver<Option<Crashes>> {
        self.crashes.subscribe()
    }

    fn relay_sockets(&self) -> PathBuf {
        self.front.folder.join(sockets::RELAY_FOLDER)
    }

    fn addresses(&self) -> Option<(SocketAddr, Option<SocketAddr>)> {
        Some((self.front.listen(), self.front.listen_tls()))
    }

    fn rendered(&self, roster: &Arc<Roster>) {
        traffic::follow(roster);
    }

    fn metrics(&self) -> String {
        traffic::metrics()
    }

    fn started(&self) {
        traffic::start(
            &self.front.file(),
            self.front.requests.count_mark.as_deref(),
        );
        tokio::spawn(crashes::follow(self.ends.subscribe(), self.crashes.clone()));
        output::forward(&self.front.folder, self.ends.clone());
        self.ports.save();
        let folder = self.relay_sockets();
        if let Err(error) = sockets::create(&folder, self.front.user) {
            tracing::warn!(%error, folder = %folder.display(), "cannot create the folder for requests to other hosts");
        }
        tokio::spawn(old_workers::bound(
            self.front.clone(),
            self.old_workers.clone(),
        ));
        if self.front.proxy == Proxy::Haproxy && self.front.requests.count_mark.is_some() {
            tokio::spawn(abandoned::count(self.front.folder.join("admin.sock")));
        }
        if let Some(socket) = self.front.refusal_socket() {
            tokio::spawn(refusals::log(socket));
        }
    }

    fn stopped(&self) {
        if !Process::is_recorded(&self.front.folder) {
            self.folder.clear();
        }
    }
}
