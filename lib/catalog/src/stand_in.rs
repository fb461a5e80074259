//! A stand-in is an instance at which connections wait while `muster deploy` replaces a service's only container. It is a
//! socket of the relay with an ordinary record, so proxies, links and other hosts need to know nothing of it.
//!
//! | its record is | written by | meaning |
//! |---|---|---|
//! | `starting` | the command, under its lease | a request for a stand-in |
//! | `up` | `muster up`, with the relay's port | connections wait |
//! | `down` | `muster up` | the gap has outlasted the limit |
//! | deleted | the command, or the end of its lease | the connections go to the container that is up |

use std::time::Duration;

use crate::instance::instance;
use crate::record::{Container, Record, State};

/// Begins the id of a stand-in's container. An engine's ids are hexadecimal.
pub const ID_PREFIX: &str = "stand-in-";
/// The attribute that says how long a connection may wait.
const LIMIT_MS: &str = "stand_in_limit_ms";
/// The built-in proxy ends its old workers after an hour, and their requests with them.
pub const LIMIT_MAX: Duration = Duration::from_secs(3600);

impl Record {
    #[must_use]
    pub fn is_stand_in(&self) -> bool {
        (self.container.as_ref()).is_some_and(|one| one.id.starts_with(ID_PREFIX))
    }

    /// `None` for a record that is not a stand-in's.
    #[must_use]
    pub fn wait_limit(&self) -> Option<Duration> {
        let text = self.meta.get(LIMIT_MS).filter(|_| self.is_stand_in())?;
        Some(Duration::from_millis(text.parse().ok()?).min(LIMIT_MAX))
    }

    /// The request for a stand-in for this instance. `serial` tells it from earlier ones. It keeps the routes with their
    /// protections, and the Compose service, so that it is no second copy of a single service.
    #[must_use]
    pub fn to_stand_in(&self, serial: u32, limit: Duration) -> Self {
        let mut meta = self.meta.clone();
        meta.insert(LIMIT_MS.to_owned(), limit.as_millis().to_string());
        Self {
            id: format!("{}:stand-in", self.id),
            instance: instance(&self.node, &format!("wait{serial:08x}"), &self.port_name),
            priority: self.priority.saturating_add(1),
            state: State::Starting,
            health: None,
            meta,
            container: self.container.clone().map(|one| Container {
                id: format!("{ID_PREFIX}{serial:08x}"),
                name: format!("{}-stand-in", one.name),
                process: None,
                ..one
            }),
            ..self.clone()
        }
    }
}
