//! Writes the htpasswd files of protected routes, for proxies that take no hashes in their configuration. A file is named
//! by the hash of its content, so it never changes under a running or restored configuration. Unprivileged workers can
//! read a file but not list the folder: only readers of the configuration learn the names.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::Path;

use crate::decide::agent::Fault;
use crate::decide::resource::Resource;
use crate::render::hash::ContentHash;
use crate::render::reads::PasswordFiles;

const SUFFIX: &str = ".htpasswd";

/// Writes the files, and removes others unless the resource's installed files still name them.
pub(crate) fn write(resource: &Resource, files: &PasswordFiles) -> Result<(), Fault> {
    for (folder, texts) in files {
        if texts.is_empty() && !folder.exists() {
            continue;
        }
        let parts = resource.parts().iter();
        let installed: Vec<u8> = parts
            .flat_map(|part| fs::read(&part.dest))
            .flatten()
            .collect();
        update(folder, texts, &String::from_utf8_lossy(&installed)).map_err(|error| {
            Fault::new(format!(
                "write password files in {}: {error}",
                folder.display()
            ))
        })?;
    }
    Ok(())
}

fn update(folder: &Path, texts: &BTreeSet<String>, installed: &str) -> io::Result<()> {
    // Creating the folder fails if a symlink has its name.
    if !folder.symlink_metadata().is_ok_and(|meta| meta.is_dir()) {
        fs::DirBuilder::new().mode(0o700).create(folder)?;
    }
    fs::set_permissions(folder, Permissions::from_mode(0o711))?;
    let mut wanted = BTreeSet::new();
    for text in texts {
        let name = format!("{}{SUFFIX}", ContentHash::of(text.as_bytes()));
        let path = folder.join(&name);
        // A partial file admits fewer users, and the first pass after a crash completes it.
        if !fs::read(&path).is_ok_and(|found| found == text.as_bytes()) {
            fs::write(&path, text)?;
        }
        fs::set_permissions(&path, Permissions::from_mode(0o644))?;
        wanted.insert(name);
    }
    for entry in fs::read_dir(folder)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if name.ends_with(SUFFIX) && !wanted.contains(&name) && !installed.contains(&name) {
            fs::remove_file(folder.join(name))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_stays_while_the_installed_configuration_names_it() {
        let home = tempfile::tempdir().unwrap();
        let folder = home.path().join("auth");
        let old = format!("{}{SUFFIX}", ContentHash::of(b"old"));
        for (text, installed, count) in [("old", "", 1), ("new", &old, 2), ("new", "", 1)] {
            update(&folder, &[text.to_owned()].into(), installed).unwrap();
            assert_eq!(fs::read_dir(&folder).unwrap().count(), count);
        }
        assert!(!folder.join(old).exists());
    }
}
