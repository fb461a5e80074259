//! How this member reaches others: over TLS where their URLs ask for it, and from which address.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use store_transport::Stream;
use store_transport::dial::{self, NearEnd};
use store_transport::tls::Keeper;

use crate::config::address::Address;

/// Bytes the system may hold for the network: what a heartbeat can have to wait for there. Enough for
/// 100 MB/s at a round trip of 5 ms.
const SEND_BUFFER_BYTES: u32 = 512 << 10;

/// See the module.
#[derive(Clone, Debug, Default)]
pub struct Dialer {
    /// For URLs that ask for TLS.
    pub tls: Option<Arc<Keeper>>,
    /// Where streams leave from; `None`: as the system's routes say.
    pub from: Option<IpAddr>,
}

impl Dialer {
    /// Opens a stream to that address.
    pub(super) async fn dial(&self, url: &Address) -> io::Result<Stream> {
        let place = url.place();
        let near = Some(NearEnd {
            address: self.from,
            send_buffer_bytes: Some(SEND_BUFFER_BYTES),
        });
        if !url.scheme.is_secure() {
            return Ok(Stream::Plain(dial::plain(&place, near).await?));
        }
        let keeper = self.tls.as_ref();
        let config = keeper.and_then(|keeper| keeper.material().client.clone());
        let Some(config) = config else {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "this member has no settings for TLS with peers",
            ));
        };
        // The certificate is for the host as it was written.
        let name = url.file().is_none().then_some(url.host.as_str());
        dial::secure(&place, name, config, near).await
    }
}
