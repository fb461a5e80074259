//! Connects a confd with the `muster up` of its host. `up` records which folder it renders, so that `confd render` and
//! `confd diff` can show that folder as `up` writes it.

use std::fs;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::{Config, Verb};
use crate::system::relay::Relay;

/// Below the data folder.
const RECORD_FILE: &str = "confd/up.json";
/// The name of the confd of `muster up` at the relay. Every other confd has the absolute path of its folder.
const AGENT: &str = "up";

#[derive(Serialize, Deserialize)]
struct Record {
    confdir: PathBuf,
    node: Option<String>,
}

/// Records the confd that `muster up` starts. Without one, it removes the listeners of an earlier one.
pub fn record_confd_of_up(data: &Path, config: Option<&Config>) {
    let path = data.join(RECORD_FILE);
    let Some(config) = config else {
        // Fails if there was no record.
        let _ = fs::remove_file(path);
        let relay = Relay::new(data.to_owned(), AGENT.to_owned());
        relay.adopt_files();
        return relay.retain(|_| false, true);
    };
    let record = Record {
        confdir: resolved(&config.confdir),
        node: config.node.clone(),
    };
    let written = serde_json::to_vec(&record).map_err(Into::into);
    if let Err(error) = written.and_then(|json| fs::write(&path, json)) {
        // confd reports a state folder that it cannot use.
        tracing::debug!(%error, path = %path.display(), "failed to record the folder of confd");
    }
}

impl Config {
    /// Sets the data folder for a confd that runs apart from `muster up`.
    #[must_use]
    pub fn beside_up(mut self, data: Option<PathBuf>) -> Self {
        let verb = self.request.as_ref().map(|request| request.verb);
        let only_shows = self.noop || matches!(verb, Some(Verb::Render | Verb::Diff | Verb::Dev));
        if let Some(data) = data.as_ref().filter(|_| only_shows)
            && let Ok(json) = fs::read(data.join(RECORD_FILE))
            && let Ok(record) = serde_json::from_slice::<Record>(&json)
            && record.confdir == resolved(&self.confdir)
        {
            (self.is_of_up, self.node) = (true, record.node);
            self = self.with_existing_sealing_key(data);
        }
        self.fleet_data = data;
        self
    }

    /// `None` without a data folder.
    pub(crate) fn relay(&self) -> Option<Relay> {
        let agent = match self.is_of_up {
            true => AGENT.to_owned(),
            false => resolved(&self.confdir).display().to_string(),
        };
        Some(Relay::new(self.fleet_data.clone()?, agent))
    }
}

fn resolved(folder: &Path) -> PathBuf {
    fs::canonicalize(folder).unwrap_or_else(|_| folder.to_owned())
}
