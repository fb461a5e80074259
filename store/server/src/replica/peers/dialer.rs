//! Opens connections to peers.
//! Chooses the source address, and uses TLS if the URL requires it.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use transport::Stream;
use transport::dial::{self, SocketOptions};
use transport::tls::TlsReloader;

use crate::config::address::Address;
use crate::process::manager::Manager;

/// Socket send buffer size, which bounds the data ahead of a heartbeat. Enough for 100 MB/s at a 5 ms round trip.
const SEND_BUFFER_BYTES: u32 = 512 << 10;

#[derive(Clone, Debug, Default)]
pub struct Dialer {
    /// Certificates for URLs that require TLS.
    pub tls: Option<Arc<TlsReloader>>,
    /// Source address. `None` leaves the choice to the routing table.
    pub source_ip: Option<IpAddr>,
    /// Carries all peer connections, if set.
    pub manager: Option<Arc<dyn Manager>>,
}

impl Dialer {
    pub(super) async fn dial(&self, url: &Address) -> io::Result<Stream> {
        if let Some(manager) = &self.manager {
            return manager.dial(url.host.clone()).await;
        }
        let destination = url.destination();
        let options = Some(SocketOptions {
            address: self.source_ip,
            send_buffer_bytes: Some(SEND_BUFFER_BYTES),
        });
        if !url.scheme.is_secure() {
            return Ok(Stream::Plain(dial::plain(&destination, options).await?));
        }
        let reloader = self.tls.as_ref();
        let config = reloader.and_then(|reloader| reloader.material().client.clone());
        let Some(config) = config else {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "peer TLS is not configured on this member",
            ));
        };
        // Verify the certificate against the host as written in the URL.
        let name = url.file().is_none().then_some(url.host.as_str());
        dial::secure(&destination, name, config, options).await
    }
}
