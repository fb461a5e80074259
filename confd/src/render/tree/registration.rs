//! Pure: A record as templates get it.
//! `Reader::services` reads it from the keys.

use catalog::record::Record;

/// A registered instance and the key it was read from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Registration {
    /// Path in the view.
    pub key: String,
    pub record: Record,
    /// Revision at which the key was created.
    pub created: i64,
}

impl Registration {
    /// Formats the address like `10.0.0.1:80` or `[::1]:80`.
    pub fn hostport(&self) -> String {
        std::net::SocketAddr::new(self.record.address, self.record.port).to_string()
    }
}
