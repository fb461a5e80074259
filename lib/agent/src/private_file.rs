//! Writes a file that only its owner may read, such as saved records with their password hashes.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::SystemTime;

/// Replaces the file in one step, so that a power cut leaves the old or the new content.
pub fn replace(path: &Path, content: &[u8], modified: SystemTime) -> io::Result<()> {
    let mut staged = path.as_os_str().to_owned();
    staged.push(".new");
    // Left by a crash, if it exists. Any other failure recurs in the next step.
    let _ = fs::remove_file(&staged);
    let mut options = OpenOptions::new();
    options.write(true).create_new(true).mode(0o600);
    let mut file = options.open(&staged)?;
    file.write_all(content)?;
    file.set_modified(modified)?;
    file.sync_all()?;
    fs::rename(&staged, path)
}
