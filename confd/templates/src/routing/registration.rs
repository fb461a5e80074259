//! Pure: A record as templates get it.
//! `Reader::services` reads it from the keys.

use std::sync::Arc;

use catalog::bypass::Bypass;
use catalog::record::Record;

/// A registered instance and the key it was read from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Registration {
    /// Path in the view.
    pub key: String,
    /// Shared with other renders, unless this host sees it differently.
    pub record: Arc<Record>,
    /// Revision at which the key was created.
    pub created: i64,
    /// The Unix socket through which a proxy reaches an instance on another host. `record` keeps the real address.
    pub socket: Option<String>,
    /// Follows from all stored records of its service.
    pub bypass: Option<Arc<Bypass>>,
}

impl Registration {
    /// Formats the address like `10.0.0.1:80`, `[::1]:80` or `unix:PATH`.
    pub fn hostport(&self) -> String {
        match &self.socket {
            Some(path) => format!("unix:{path}"),
            None => std::net::SocketAddr::new(self.record.address, self.record.port).to_string(),
        }
    }
}
