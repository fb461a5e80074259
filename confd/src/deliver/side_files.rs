//! Writes the files that a proxy configuration refers to: htpasswd files, and haproxy's map of routes. A file is named by
//! the hash of its content, so it never changes under a running or restored configuration. Unprivileged workers can read
//! a file but not list the folder: only readers of the configuration learn the names.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::Path;

use crate::decide::agent::Fault;
use crate::decide::resource::Resource;
use crate::render::reads::{SideFileKind, SideFiles};

/// Writes the files, and removes others unless the resource's installed files still name them.
pub(crate) fn write(resource: &Resource, files: &SideFiles) -> Result<(), Fault> {
    for (folder, texts) in files {
        if texts.is_empty() && !folder.exists() {
            continue;
        }
        let parts = resource.parts().iter();
        let installed: Vec<u8> = parts
            .flat_map(|part| fs::read(&part.dest))
            .flatten()
            .collect();
        update(folder, texts, &String::from_utf8_lossy(&installed))
            .map_err(|error| fault(folder, &error))?;
    }
    Ok(())
}

/// Writes the files and removes none. The next [`write()`] removes those that are not needed.
pub(crate) fn add(files: &SideFiles) -> Result<(), Fault> {
    for (folder, texts) in files.iter().filter(|(_, texts)| !texts.is_empty()) {
        create(folder, texts).map_err(|error| fault(folder, &error))?;
    }
    Ok(())
}

fn fault(folder: &Path, error: &io::Error) -> Fault {
    Fault::new(format!("write files in {}: {error}", folder.display()))
}

fn create(folder: &Path, texts: &BTreeMap<String, String>) -> io::Result<()> {
    // Creating the folder fails if a symlink has its name.
    if !folder.symlink_metadata().is_ok_and(|meta| meta.is_dir()) {
        fs::DirBuilder::new().mode(0o700).create(folder)?;
    }
    fs::set_permissions(folder, Permissions::from_mode(0o711))?;
    for (name, text) in texts {
        let path = folder.join(name);
        // No installed file names a partial one, and the first pass after a crash completes it.
        if !fs::read(&path).is_ok_and(|found| found == text.as_bytes()) {
            fs::write(&path, text)?;
        }
        fs::set_permissions(&path, Permissions::from_mode(0o644))?;
    }
    Ok(())
}

fn update(folder: &Path, texts: &BTreeMap<String, String>, installed: &str) -> io::Result<()> {
    create(folder, texts)?;
    for entry in fs::read_dir(folder)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        let is_own = SideFileKind::ALL
            .iter()
            .any(|kind| name.ends_with(kind.suffix()));
        if is_own && !texts.contains_key(&name) && !installed.contains(&name) {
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
        let name = |text: &str| SideFileKind::Passwords.name(text);
        let old = name("old");
        for (text, installed, count) in [("old", "", 1), ("new", &old, 2), ("new", "", 1)] {
            update(&folder, &[(name(text), text.to_owned())].into(), installed).unwrap();
            assert_eq!(fs::read_dir(&folder).unwrap().count(), count);
        }
        assert!(!folder.join(old).exists());
    }
}
