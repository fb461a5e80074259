//! The keys of a backup: reads `keys.tar`, and tests the sealing key against the snapshot. `recovery.rs` restores both.

use std::io;
use std::path::Path;

use agent::Failure;
use catalog::agent::Agent;
use catalog::certificate::{SERVED_PREFIX, Stored};
use catalog::fleet::{CERTIFICATE_FILE, KEY_FILE};
use certs::SealingKey;
use store_machine::Machine;
use store_machine::request::RangeRequest;

use crate::folder::{Folder, SEALING_KEY, STATE};
use crate::keys;

/// Other entries are ignored, so an archive writes nowhere else.
const FILES: [&str; 4] = [SEALING_KEY, STATE, CERTIFICATE_FILE, KEY_FILE];
/// Two empty blocks end an archive (POSIX, "ustar Interchange Format").
const END: [u8; 1024] = [0; 1024];

/// Unpacks the archive into an empty folder, and checks that each file is usable.
pub(crate) fn unpack_keys(archive: &Path, to: &Folder) -> Result<(), Failure> {
    const HINT: &str =
        "nothing was changed; use another backup, or the keys.tar of another backup of this host";
    let operation = format!("read {}", archive.display());
    let files = read(archive).map_err(|error| Failure::during(&operation, &error).hint(HINT))?;
    for (name, text) in &files {
        to.write(name, text)?;
    }
    let is_usable = |name| match name {
        SEALING_KEY => SealingKey::read(&to.path(name)).is_ok(),
        STATE => to.state().is_ok() && to.identity().is_ok(),
        _ => true,
    };
    match files.iter().all(|(name, _)| is_usable(*name)) {
        true => Ok(()),
        false => Err(Failure::new(format!(
            "{operation}: its files are damaged, or of a later version"
        ))
        .hint(HINT)),
    }
}

fn read(archive: &Path) -> io::Result<Vec<(&'static str, String)>> {
    let (bytes, mut files) = (agent::input::read(archive)?, Vec::new());
    if !bytes.ends_with(&END) {
        return Err(io::Error::other("it is not a complete tar file"));
    }
    let mut entries = 0;
    for entry in tar::Archive::new(bytes.as_slice()).entries()? {
        let entry = entry?;
        let path = entry.path()?.into_owned();
        if let Some(name) = FILES.into_iter().find(|name| path.ends_with(name)) {
            entries += 1;
            // Version 0.4 saved a linked key as a link.
            if entry.header().entry_type().is_file() {
                files.push((name, io::read_to_string(entry)?));
            }
        }
    }
    match entries {
        0 => Err(io::Error::other("it holds no key")),
        _ => Ok(files),
    }
}

/// Whether the store's certificates and local CAs need another key. One match is enough, since a store keeps the
/// certificates of a key that was lost.
pub(crate) fn needs_other_key(machine: &Machine, key: Option<&SealingKey>) -> bool {
    let below = |prefix| {
        let found = machine.range(&RangeRequest::latest(keys::below(prefix)));
        found.into_iter().flat_map(|found| found.kvs)
    };
    let certificates = below(SERVED_PREFIX).filter_map(|pair| {
        let stored: Stored = serde_json::from_slice(&pair.value).ok()?;
        Some(key.is_some_and(|key| key.open(&stored.key).is_ok()))
    });
    let authorities = below(catalog::agent::PREFIX).filter_map(|pair| {
        let Agent::Confd(confd) = Agent::from_json(&pair.value)? else {
            return None;
        };
        let pem = confd
            .resources
            .iter()
            .find_map(|one| one.proxy.as_ref()?.authority.as_ref())?;
        Some(key.is_some_and(|key| certs::authority::is_of_key(pem, key.id())))
    });
    certificates.chain(authorities).max() == Some(false)
}
