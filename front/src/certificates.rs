//! Collects the user's certificates for the built-in proxy. Each is bundled with its key into one file, in a folder
//! named after the hash of the contents. A renewal therefore changes the proxy's configuration and triggers a reload.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use confd::render::hash::ContentHash;
use serde_json::{Value, json};
use transport::tls::certificate::Certificate;
use transport::tls::rustls::pki_types::pem::PemObject as _;
use transport::tls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// Depth of subfolders to search. certbot keeps one folder per name.
const DEPTH_MAX: usize = 2;
/// 1 MiB: a chain of certificates has a few KiB.
const FILE_BYTES_MAX: u64 = 1 << 20;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Certificates {
    /// The folder with the bundles.
    pub(crate) folder: PathBuf,
    /// The host names of each bundle, by file.
    pub(crate) all: BTreeMap<PathBuf, Vec<String>>,
    /// One error for each unusable file.
    pub(crate) faults: Vec<String>,
}

impl Certificates {
    /// The value of `vars.certificates` in the shipped templates.
    pub(crate) fn to_json(&self) -> Value {
        let all = self.all.iter();
        all.map(|(file, names)| json!({"file": file, "names": names}))
            .collect()
    }
}

/// Reads the certificates in `folder` and writes the bundles below `home`. Fails if listing or writing fails.
pub(crate) fn load(folder: &Path, home: &Path) -> io::Result<Certificates> {
    let mut found = Certificates::default();
    let mut texts = BTreeMap::new();
    for path in files(folder, 0)? {
        match pair(&path) {
            Ok(Some((names, text))) => drop(texts.insert(text, names)),
            Ok(None) => {}
            Err(reason) => found.faults.push(format!("{}: {reason}", path.display())),
        }
    }
    let hash = |text: &[u8]| {
        let hash = ContentHash::of(text).to_string();
        hash.get(..12).unwrap_or(&hash).to_owned()
    };
    let combined: Vec<u8> = texts.keys().flat_map(|text| text.bytes()).collect();
    found.folder = home.join(format!("certificates-{}", hash(&combined)));
    std::fs::DirBuilder::new()
        .mode(0o700)
        .recursive(true)
        .create(&found.folder)?;
    for (text, names) in texts {
        let file = found.folder.join(format!("{}.pem", hash(text.as_bytes())));
        if !file.exists() {
            // Create the file with mode 0600, so that other users can never read the key.
            let part = file.with_extension("part");
            let _ = std::fs::remove_file(&part);
            let mut options = std::fs::OpenOptions::new();
            let mut written = options
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(&part)?;
            written.write_all(text.as_bytes())?;
            std::fs::rename(&part, &file)?;
        }
        found.all.insert(file, names);
    }
    Ok(found)
}

/// Files that may hold a certificate, in order.
fn files(folder: &Path, depth: usize) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        let extension = path.extension().and_then(|extension| extension.to_str());
        if path.is_dir() && depth < DEPTH_MAX {
            found.extend(files(&path, depth + 1)?);
        } else if matches!(extension, Some("pem" | "crt" | "cer")) {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}

/// Returns a certificate's host names and its bundle; `None` if the file has no certificate or duplicates part of a
/// full chain.
fn pair(path: &Path) -> Result<Option<(Vec<String>, String)>, String> {
    let text = read(path)?;
    let Some(first) = CertificateDer::pem_slice_iter(text.as_bytes()).next() else {
        return Ok(None);
    };
    let first = first.map_err(|error| format!("not a certificate: {error}"))?;
    let certificate = Certificate::parse(&first)?;
    let names = match certificate.dns_names.is_empty() {
        true => vec![certificate.common_name.to_ascii_lowercase()],
        false => certificate.dns_names,
    };
    let has_key = |text: &str| PrivateKeyDer::from_pem_slice(text.as_bytes()).is_ok();
    if has_key(&text) {
        return Ok(Some((names, text)));
    }
    let stem = path.file_stem().unwrap_or_default().to_string_lossy();
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let sibling = match &*stem {
        "fullchain" => vec!["privkey.pem".to_owned()],
        // certbot's `cert.pem` and `chain.pem` repeat `fullchain.pem`.
        "cert" | "chain" if path.with_file_name("fullchain.pem").exists() => return Ok(None),
        stem => vec![
            format!("{stem}.key"),
            format!("{stem}-key.pem"),
            format!("{name}.key"),
        ],
    };
    let mut keys = sibling
        .iter()
        .filter_map(|name| read(&path.with_file_name(name)).ok());
    match keys.find(|key| has_key(key)) {
        Some(key) => Ok(Some((names, format!("{}\n{key}", text.trim_end())))),
        None => Err(format!(
            "no private key in this file or in {}",
            sibling.join(", ")
        )),
    }
}

fn read(path: &Path) -> Result<String, String> {
    let meta = std::fs::metadata(path).map_err(|error| error.to_string())?;
    match meta.len() {
        0..=FILE_BYTES_MAX => std::fs::read_to_string(path).map_err(|error| error.to_string()),
        bytes => Err(format!("has {bytes} bytes, more than {FILE_BYTES_MAX}")),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use end_to_end::authority::{Authority, Holder};

    use super::*;

    #[test]
    fn certificates_are_found_with_their_keys_and_names() {
        let (folder, home) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let mut authority = Authority::new(folder.path(), "ca");
        let holder = |hosts| Holder {
            hosts,
            ..Holder::default()
        };
        let shop = authority.issue("shop", holder(&["shop.test", "*.shop.test"]));
        // As certbot has it.
        let live = folder.path().join("live");
        std::fs::create_dir(&live).unwrap();
        let other = authority.issue("other", holder(&["other.test"]));
        std::fs::copy(&other.certificate, live.join("cert.pem")).unwrap();
        std::fs::rename(&other.certificate, live.join("fullchain.pem")).unwrap();
        std::fs::rename(&other.key, live.join("privkey.pem")).unwrap();
        let found = load(folder.path(), home.path()).unwrap();
        let names: Vec<&str> = found.all.values().flatten().map(String::as_str).collect();
        assert_eq!(names.len(), 3, "{found:?}");
        // The authority itself has no key there.
        assert_eq!(found.faults.len(), 1, "{found:?}");
        for file in found.all.keys() {
            let mode = std::fs::metadata(file).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600);
        }
        // Unchanged certificates keep their folder; a renewal gets a new one.
        assert_eq!(load(folder.path(), home.path()).unwrap(), found);
        authority.issue("shop", holder(&["shop.test"]));
        assert!(shop.certificate.exists());
        let renewed = load(folder.path(), home.path()).unwrap();
        assert_ne!(renewed.folder, found.folder);
        assert!(load(&folder.path().join("none"), home.path()).is_err());
    }
}
