//! Pure: What routes need besides a template's text: files next to the destination, and notes for the operator.

use std::collections::BTreeMap;

use ring::digest::SHA256;

/// 80 bits: no label can be made to give another route's id.
const ID_BYTES: usize = 10;

#[derive(Debug, Default)]
pub struct Output {
    /// The contents by folder and name. Other files are removed from these folders.
    pub files: BTreeMap<String, BTreeMap<String, String>>,
    /// One line for each item that is skipped or closed, with the reason.
    pub notes: Vec<String>,
    pub closed: Vec<catalog::agent::ClosedRoute>,
    /// For each instance that a fixed route leaves out while it serves others: its service, and the cause.
    pub omitted: Vec<(String, String)>,
    /// See [`catalog::agent::Proxy::unenforced`].
    pub unenforced: BTreeMap<String, String>,
    /// Filled if it is present.
    pub roster: Option<super::Roster>,
}

#[derive(Debug, Clone, Copy)]
pub enum SideFileKind {
    Passwords,
    RouteMap,
    Certificate,
    /// Names certificate files, or holds a key itself.
    CertificateList,
}

impl Output {
    pub fn folder(&mut self, folder: &str) -> &mut BTreeMap<String, String> {
        self.files.entry(folder.to_owned()).or_default()
    }

    /// Has a file written, and returns its path relative to the destination.
    pub(crate) fn add_file(&mut self, folder: &str, kind: SideFileKind, text: String) -> String {
        let name = kind.name(&text);
        let path = format!("{folder}/{name}");
        self.folder(folder).insert(name, text);
        path
    }

    pub fn note(&mut self, note: String) {
        self.notes.push(note);
    }
}

impl SideFileKind {
    pub const ALL: [Self; 4] = [
        Self::Passwords,
        Self::RouteMap,
        Self::Certificate,
        Self::CertificateList,
    ];

    /// Whether only the proxy's master may read the file.
    pub fn is_secret(name: &str) -> bool {
        let kinds = [Self::Certificate, Self::CertificateList];
        kinds.iter().any(|kind| name.ends_with(kind.suffix()))
    }

    pub fn suffix(self) -> &'static str {
        match self {
            Self::Passwords => ".htpasswd",
            Self::RouteMap => ".map",
            // No file of the user's has such a name, so none is removed.
            Self::Certificate => ".served.pem",
            Self::CertificateList => ".served.list",
        }
    }

    /// A file is named by the hash of its content.
    pub fn name(self, text: &str) -> String {
        digest(text, usize::MAX) + self.suffix()
    }
}

/// Checks the name of a folder for side files.
pub(crate) fn folder_name(name: &str) -> Result<&str, String> {
    let is_odd = |char: char| !char.is_ascii_alphanumeric() && char != '-';
    match name.is_empty() || name.contains(is_odd) {
        true => Err(format!(
            "the folder name {name:?} must consist of letters, digits and dashes"
        )),
        false => Ok(name),
    }
}

pub(crate) fn id_of(text: &str) -> String {
    digest(text, ID_BYTES)
}

/// The first bytes of the text's SHA-256, in hex.
pub(super) fn digest(text: &str, bytes_max: usize) -> String {
    let hash = ring::digest::digest(&SHA256, text.as_bytes());
    let bytes = hash.as_ref();
    catalog::hash::hex(&bytes[..bytes.len().min(bytes_max)])
}
