//! Finds certificates in files, as certbot, acme.sh, lego, acme-companion, Caddy and Traefik store them. File names mean
//! nothing: a key belongs to the certificate with its public half, and a chain is ordered by issuer.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use crate::bundle::{self, Bundle};
use crate::key::PrivateKey;
use crate::leaf::Leaf;
use crate::pem;

/// Depth of subfolders to search. Caddy's volume has its certificates at depth 4.
const DEPTH_MAX: usize = 6;
/// Far more than the archive of a thousand names. Beyond it, the wrong folder was given.
const ENTRIES_MAX: usize = 200_000;
/// 32 MiB: Traefik's `acme.json` takes about 12 KiB for a name.
const FILE_BYTES_MAX: u64 = 32 << 20;
const EXTENSIONS: [&str; 10] = [
    "ca-bundle",
    "cer",
    "cert",
    "crt",
    "der",
    "json",
    "key",
    "p12",
    "pem",
    "pfx",
];

#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Found {
    pub bundles: Vec<Bundle>,
    /// Why a file or a subfolder cannot be used.
    pub faults: BTreeMap<PathBuf, String>,
    /// The folders that were searched.
    pub folders: Vec<PathBuf>,
}

/// Reads a folder with its subfolders, or one file. Fails only if `path` itself cannot be read or has too many files.
pub fn read(path: &Path) -> io::Result<Found> {
    read_all(&[path.to_owned()])
}

/// Like [`read`]. A certificate and its key may be in different paths.
pub fn read_all(paths: &[PathBuf]) -> io::Result<Found> {
    let mut search = Search::default();
    for path in paths {
        match path.metadata()?.is_dir() {
            true => search.folder(path, 0)?,
            false => search.file(path),
        }
    }
    Ok(search.pair())
}

#[derive(Default)]
struct Search {
    found: Found,
    visited: BTreeSet<PathBuf>,
    entries: usize,
    /// The certificates of each file, or of each entry of an `acme.json`.
    groups: Vec<(PathBuf, Vec<Leaf>)>,
    keys: Vec<PrivateKey>,
}

impl Search {
    fn folder(&mut self, folder: &Path, depth: usize) -> io::Result<()> {
        if !self.visited.insert(folder.canonicalize()?) {
            return Ok(());
        }
        let entries = std::fs::read_dir(folder)?.map(|entry| Ok(entry?.path()));
        let paths = entries
            .take(ENTRIES_MAX + 1)
            .collect::<io::Result<BTreeSet<_>>>()?;
        self.found.folders.push(folder.to_owned());
        self.entries += paths.len();
        for path in paths {
            if self.entries > ENTRIES_MAX {
                break;
            } else if !path.is_dir() {
                if EXTENSIONS.contains(&extension(&path).as_str()) {
                    self.file(&path);
                }
            } else if depth == DEPTH_MAX {
                self.fault(&path, &format!("it is more than {DEPTH_MAX} folders deep"));
            } else if let Err(error) = self.folder(&path, depth + 1) {
                self.fault(&path, &error.to_string());
            }
        }
        if self.entries > ENTRIES_MAX {
            return Err(io::Error::other(format!(
                "it has more than {ENTRIES_MAX} files"
            )));
        }
        Ok(())
    }

    fn fault(&mut self, path: &Path, reason: &str) {
        self.found.faults.insert(path.to_owned(), reason.to_owned());
    }

    fn file(&mut self, path: &Path) {
        let bytes = match read_file(path) {
            Ok(bytes) => bytes,
            Err(error) => return self.fault(path, &error.to_string()),
        };
        let text = syntax::textfile::decode(&bytes);
        let text = text.unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into_owned());
        let extension = extension(path);
        if extension == "json" || text.trim_start().starts_with('{') {
            self.traefik(path, &text);
        } else if pem::blocks(&text).next().is_some() {
            self.pem(path, &text);
        } else if let Some(leaf) = Leaf::parse(&bytes) {
            self.groups.push((path.to_owned(), vec![leaf]));
        } else if matches!(&*extension, "p12" | "pfx") {
            self.fault(
                path,
                "it is PKCS #12; convert it with `openssl pkcs12 -nodes -in FILE -out FILE.pem`",
            );
        } else if let Some(key) = PrivateKey::parse(&bytes) {
            self.keys.push(key);
        } else {
            self.fault(path, "it has no certificate or key, in PEM or DER");
        }
    }

    fn pem(&mut self, path: &Path, text: &str) {
        let (mut leaves, mut is_damaged) = (Vec::new(), false);
        for block in pem::blocks(text) {
            let der = block.der.as_deref().unwrap_or_default();
            if block.is_encrypted {
                self.fault(
                    path,
                    "its key is encrypted; decrypt it with `openssl pkey -in FILE -out NEW`",
                );
            } else if block.label == "PKCS7" {
                self.fault(path, "it is PKCS #7; convert it with `openssl pkcs7 -print_certs -in FILE -out FILE.pem`");
            } else if block.label.ends_with(pem::CERTIFICATE) {
                let leaf = Leaf::parse(der);
                is_damaged |= leaf.is_none();
                leaves.extend(leaf);
            } else if block.label.ends_with("PRIVATE KEY") {
                let key = PrivateKey::parse(der);
                is_damaged |= key.is_none();
                self.keys.extend(key);
            }
        }
        // The rest of a file that is still being written would be served without its chain.
        if is_damaged {
            self.fault(path, "a certificate or key in it is cut off or damaged");
        } else {
            self.groups.push((path.to_owned(), leaves));
        }
    }

    /// Reads Traefik's `acme.json`, of version 1 or later. Other JSON files hold metadata and are passed over.
    fn traefik(&mut self, path: &Path, text: &str) {
        let Ok(whole) = serde_json::from_str::<Value>(text) else {
            if text.contains("\"Certificates\"") {
                self.fault(path, "it is cut off or is not JSON");
            }
            return;
        };
        let resolvers = whole.as_object().into_iter().flat_map(|all| all.values());
        let lists = resolvers
            .chain([&whole])
            .filter_map(|resolver| resolver["Certificates"].as_array());
        for entry in lists.flatten() {
            let fields =
                ["certificate", "Certificate", "key", "Key"].map(|name| entry[name].as_str());
            let decoded = fields
                .into_iter()
                .flatten()
                .flat_map(|field| STANDARD.decode(field));
            self.pem(
                path,
                &String::from_utf8_lossy(&Vec::from_iter(decoded.flatten())),
            );
        }
    }

    fn pair(mut self) -> Found {
        let (computed, others): (Vec<_>, Vec<_>) =
            self.keys.iter().partition(|key| key.public.is_some());
        let by_public =
            BTreeMap::from_iter(computed.into_iter().map(|key| (key.public.as_ref(), key)));
        let mut authorities: BTreeMap<_, BTreeMap<&[u8], &Leaf>> = BTreeMap::new();
        for (path, leaves) in &self.groups {
            // A root is not added to a chain: clients have it, or do not trust it.
            let issuers = leaves
                .iter()
                .filter(|leaf| leaf.is_authority && !leaf.is_issued_by(leaf));
            authorities
                .entry(path.parent())
                .or_default()
                .extend(issuers.map(|leaf| (&leaf.der[..], leaf)));
        }
        // For each leaf: the number of issuers in its own file and in all, and the bundle.
        let mut best: BTreeMap<&[u8], ((usize, usize), Bundle)> = BTreeMap::new();
        for (path, leaves) in &self.groups {
            for leaf in leaves {
                let by_content = || others.iter().find(|key| key.matches(leaf));
                let key = by_public.get(&Some(&leaf.public_key)).or_else(by_content);
                let key = match key {
                    _ if leaf.is_authority && leaf.names.is_empty() => continue,
                    None if leaf.is_authority && (leaves.len() > 1 || !leaf.is_issued_by(leaf)) => {
                        continue;
                    }
                    None => {
                        let reason = "no readable private key in the folder belongs to it";
                        self.found
                            .faults
                            .entry(path.clone())
                            .or_insert_with(|| reason.to_owned());
                        continue;
                    }
                    Some(key) => key,
                };
                let mut issuers = bundle::issuers(leaf, &Vec::from_iter(leaves));
                let own = issuers.len();
                if own == 0 {
                    let beside = authorities
                        .get(&path.parent())
                        .into_iter()
                        .flat_map(BTreeMap::values);
                    issuers = bundle::issuers(leaf, &Vec::from_iter(beside.copied()));
                }
                let rank = (own, issuers.len());
                match Bundle::new(leaf, &issuers, key, &path.to_string_lossy()) {
                    Ok(_)
                        if best
                            .get(&leaf.der[..])
                            .is_some_and(|(known, _)| *known >= rank) => {}
                    Ok(bundle) => drop(best.insert(&leaf.der, (rank, bundle))),
                    Err(error) => drop(self.found.faults.insert(path.clone(), error.to_string())),
                }
            }
        }
        self.found.bundles = best.into_values().map(|(_, bundle)| bundle).collect();
        self.found
    }
}

fn extension(path: &Path) -> String {
    let extension = path.extension().unwrap_or_default();
    extension.to_string_lossy().to_ascii_lowercase()
}

fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    // Reading a pipe would never end.
    if !path.metadata()?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    agent::input::read_at_most(path, FILE_BYTES_MAX)
}
