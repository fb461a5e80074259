//! Writes the files that a proxy configuration refers to: htpasswd files, haproxy's map of routes, and certificates. A file
//! is named by the hash of its content, so it never changes under a running or restored configuration. Unprivileged workers
//! can read a file but not list the folder: only readers of the configuration learn the names. Private keys have mode 0600.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

use confd_decide::agent::Fault;
use confd_decide::resource::Resource;
use confd_templates::render::reads::{SideFileKind, SideFiles};

/// Writes the files, and removes others unless the resource's installed files still name them.
pub fn write(resource: &Resource, files: &SideFiles) -> Result<(), Fault> {
    let installed = LazyCell::new(|| {
        let parts = resource.parts().iter();
        let bytes = Vec::from_iter(parts.flat_map(|part| fs::read(&part.dest))).concat();
        String::from_utf8(bytes)
            .unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned())
    });
    for (folder, texts) in files {
        if texts.is_empty() && !folder.exists() {
            continue;
        }
        update(folder, texts, &installed).map_err(|error| fault(folder, &error))?;
    }
    Ok(())
}

/// Writes the files and removes none. The next [`write()`] removes those that are not needed.
pub fn add(files: &SideFiles) -> Result<(), Fault> {
    for (folder, texts) in files.iter().filter(|(_, texts)| !texts.is_empty()) {
        create(folder, texts).map_err(|error| fault(folder, &error))?;
    }
    Ok(())
}

fn fault(folder: &Path, error: &io::Error) -> Fault {
    Fault::new(format!("write files in {}: {error}", folder.display()))
        .with_kind(super::faults::kind_of(error))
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
            let mut options = fs::OpenOptions::new();
            options.write(true).create(true).truncate(true).mode(0o600);
            options.open(&path)?.write_all(text.as_bytes())?;
        }
        if !SideFileKind::is_secret(name) {
            fs::set_permissions(&path, Permissions::from_mode(0o644))?;
        }
    }
    Ok(())
}

fn update(folder: &Path, texts: &BTreeMap<String, String>, installed: &str) -> io::Result<()> {
    create(folder, texts)?;
    let mut unused = Vec::new();
    for entry in fs::read_dir(folder)? {
        unused.push(entry?.file_name().to_string_lossy().into_owned());
    }
    let is_list = |name: &&String| name.ends_with(SideFileKind::CertificateList.suffix());
    let mut listed = String::new();
    for name in unused.iter().filter(is_list) {
        if installed.contains(name.as_str()) {
            listed.push_str(&String::from_utf8_lossy(&fs::read(folder.join(name))?));
        }
    }
    unused.retain(|name| {
        let mut kinds = SideFileKind::ALL.iter();
        kinds.any(|kind| name.ends_with(kind.suffix()))
            && !texts.contains_key(name)
            && !installed.contains(name.as_str())
            && !listed.contains(name.as_str())
    });
    for name in unused {
        fs::remove_file(folder.join(name))?;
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
