//! Pure: The operator's files for the built-in proxy, as a render gets them and reports on them. `confd/decide/src/additions.rs` merges
//! them into the configuration, and `daemon/run/additions.rs` reads them.

use std::collections::BTreeMap;

use catalog::agent::Addition;
use catalog::route::{ANY_HOST, Route};

/// The start of a file's name among the suspects for a rejected configuration. It sorts after every route, so a conflict
/// between a new route and a new addition is blamed on the addition.
pub const SUSPECT: char = '~';

const PLACES: [(&str, &str, Place); 6] = [
    ("nginx", "http.conf", Place::Global),
    ("nginx", "server.conf", Place::Host),
    ("nginx", "location.conf", Place::Route),
    ("haproxy", "global.cfg", Place::Global),
    ("haproxy", "frontend.cfg", Place::Frontend),
    ("haproxy", "backend.cfg", Place::Route),
];
/// What editors and package managers append to a file's name.
const BACKUP_ENDINGS: [&str; 13] = [
    "~",
    "#",
    ".bak",
    ".orig",
    ".old",
    ".save",
    ".swp",
    ".tmp",
    ".disabled",
    ".dpkg-old",
    ".dpkg-dist",
    ".rpmnew",
    ".rpmsave",
];

/// Contents by a file's name, such as `nginx/http.conf`.
pub type Texts = BTreeMap<String, String>;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Additions {
    /// The name of the proxy's program, and of its subfolder.
    pub proxy: &'static str,
    /// Each file's content, or why it cannot be used.
    pub files: BTreeMap<String, Result<String, String>>,
    /// What the proxy has last accepted.
    pub good: Texts,
    /// Changes when rejected files should be tried again.
    pub round: u64,
}

/// What one render has made of the additions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AdditionsRead {
    /// Becomes [`Additions::good`] if the proxy accepts the render.
    pub good: Texts,
    pub files: BTreeMap<String, Addition>,
}

/// Where a file lands, from the outside to the inside.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    Global,
    Frontend,
    Host,
    Route,
}

/// The place and the host or pattern that a file's name selects.
pub fn target(name: &str) -> Option<(Place, String)> {
    let name = name.to_lowercase();
    let (proxy, file) = name.split_once('/')?;
    let mut places = PLACES.into_iter().filter(|(own, ..)| *own == proxy);
    places.find_map(
        |(_, ending, place)| match (file.strip_suffix(ending)?, place) {
            ("", _) => Some((place, ANY_HOST.to_owned())),
            (start, Place::Host | Place::Route) => {
                Some((place, Route::new(start.strip_suffix('.')?, "/").ok()?.host))
            }
            _ => None,
        },
    )
}

/// The names that a proxy's files may have, the outermost first.
pub fn names(proxy: &str) -> impl Iterator<Item = String> {
    let places = PLACES.into_iter().filter(move |(own, ..)| *own == proxy);
    places.map(|(proxy, file, place)| match place {
        Place::Global | Place::Frontend => format!("{proxy}/{file}"),
        Place::Host | Place::Route => format!("{proxy}/[HOST.]{file}"),
    })
}

/// Whether a file is hidden or a backup, and so is skipped in silence.
pub fn is_backup(file: &str) -> bool {
    file.starts_with('.') || BACKUP_ENDINGS.iter().any(|ending| file.ends_with(ending))
}

/// A file's name among the suspects. Outer files are tried first, because inner ones use their zones and maps.
pub fn suspect(name: &str) -> String {
    let rank = target(name).map_or(0, |(place, _)| place as u8);
    format!("{SUSPECT}{rank}{name}")
}
