//! Presents the proxy to confd: its resource, its process, and what to do at the start and at the end.
//! `proxy.rs` derives the first two.

use std::net::SocketAddr;
use std::path::Path;

use confd::BuiltIn;
use confd::decide::child::Settings;
use confd::render::engine::Sources;

use crate::proxy::{Front, NAME};
use crate::{certificates, refusals, setup};

impl BuiltIn for Front {
    fn name(&self) -> &'static str {
        NAME
    }

    fn service(&self) -> Settings {
        self.process()
    }

    fn resource(&self) -> Result<(String, Sources), String> {
        let found = self
            .inputs()
            .map(|folder| certificates::load(folder, &self.folder));
        let found = found
            .transpose()
            .map_err(|error| format!("read the certificates of --proxy-certs: {error}"))?;
        for fault in found.iter().flat_map(|found| &found.faults) {
            tracing::warn!("skipping certificate: {fault}");
        }
        let page = self.requests.write_page(&self.folder);
        page.map_err(|error| format!("copy the page of --proxy-503-page: {error}"))?;
        Ok(self.resource_with(found.as_ref()))
    }

    fn inputs(&self) -> Option<&Path> {
        self.tls.as_ref().map(|(_, folder)| folder.as_path())
    }

    fn addresses(&self) -> (SocketAddr, Option<SocketAddr>) {
        (self.listen, self.tls.as_ref().map(|(address, _)| *address))
    }

    fn started(&self) {
        if let Some(socket) = self.refusal_socket() {
            tokio::spawn(refusals::log(socket));
        }
    }

    fn stopped(&self) {
        setup::clear(self);
    }
}
