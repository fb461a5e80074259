//! Remembers the boots of this machine for a confd that saves no keys. The store still has the records of the last boot until
//! their lease ends, and other containers have their addresses by then.

use agent::process::boot_id;
use catalog::unconfirmed::{Boots, Unconfirmed};
use confd_deliver::saved_file::SavedFile;
use serde::{Deserialize, Serialize};

use super::host::hostname;
use crate::settings::config::Config;

/// File name in the state directory.
const NAME: &str = "boots.json";

#[derive(PartialEq, Serialize, Deserialize)]
struct Saved {
    /// The machine id and the host's name. A state directory may move to another host, while its last one still runs.
    machine: (String, String),
    boots: Boots,
}

/// Returns the current boot and the one before it, and saves them. `None` without a machine id, as in most containers.
pub(super) fn remember(config: &Config) -> Option<Boots> {
    let state_dir = config.state_dir.as_ref();
    let state_dir = state_dir.filter(|folder| folder.is_dir() && !config.noop)?;
    let id = std::fs::read_to_string("/etc/machine-id").ok();
    let machine = (id.filter(|id| !id.trim().is_empty())?, hostname(config));
    let file = SavedFile::open(state_dir.join(NAME))?;
    let last = file.read::<Saved>().filter(|last| last.machine == machine);
    let known = Unconfirmed::new(
        String::new(),
        boot_id(),
        last.as_ref().map(|last| &last.boots),
    );
    let saved = Saved {
        machine,
        boots: known.boots().clone(),
    };
    if last.as_ref() != Some(&saved) {
        file.save(move || serde_json::to_vec(&saved));
    }
    Some(known.boots().clone())
}
