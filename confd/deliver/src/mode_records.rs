//! Stores the records of `confd/decide/src/modes.rs`: one small file for each destination, in `modes/` of the state folder.
//! They are not synced. A file whose record is lost or damaged keeps its mode.

use std::path::PathBuf;
use std::{fs, io};

use agent::atomic_file;

use confd_decide::modes::ModeRecord;
use confd_decide::resource::Resource;
use confd_templates::render::hash::ContentHash;

/// The place of one record.
#[derive(Debug, Clone)]
pub(crate) struct RecordFile(PathBuf);

impl RecordFile {
    /// `None` without a state folder.
    pub(crate) fn of(file: &Resource) -> Option<Self> {
        let name = ContentHash::of(file.dest.as_os_str().as_encoded_bytes());
        let folder = file.state_dir.as_ref()?.join("modes");
        Some(Self(folder.join(format!("{name}.json"))))
    }

    pub(crate) fn read(&self) -> ModeRecord {
        let json = fs::read(&self.0).unwrap_or_default();
        serde_json::from_slice(&json).unwrap_or_default()
    }

    /// An empty record has no file. A failure is only logged, and not even that if confd has found no state folder at its start.
    pub(crate) fn write(&self, record: &ModeRecord) {
        let written = if *record == ModeRecord::default() {
            fs::remove_file(&self.0)
        } else {
            // If the folder is missing afterwards, the next step fails.
            let _ = fs::create_dir(atomic_file::folder_of(&self.0));
            // The hashes would let other users guess a weak password.
            let json = serde_json::to_vec(record).unwrap_or_default();
            atomic_file::replace_unsynced(&self.0, atomic_file::PRIVATE, &json)
        };
        if let Err(error) = written
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(path = %self.0.display(), %error, "cannot record the mode of a file with a secret");
        }
    }
}

/// Deletes the record of a file that confd has removed for good.
pub fn forget(file: &Resource) {
    if let Some(place) = RecordFile::of(file) {
        place.write(&ModeRecord::default());
    }
}
