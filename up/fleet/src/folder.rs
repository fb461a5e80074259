//! The fleet's files in the data folder of `muster up`. A host belongs to a fleet exactly while `fleet/state.json` exists.
//! Data is never deleted, only moved to a new dated folder in `set-aside/`, which stays until the operator deletes it.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use agent::Failure;
use agent::atomic_file;
use catalog::fleet::{CERTIFICATE_FILE, KEY_FILE, Role};
use certs::identity::Identity;
use serde::{Deserialize, Serialize};
use store_wal::{OpenError, RealDisk, Wal};

use crate::address::Given;
use crate::table::Table;

/// The format of [`State`]. Fields may be added without raising it.
pub(crate) const FORMAT: u32 = 1;

pub(crate) const FLEET: &str = "fleet";
pub(crate) const STORE: &str = "store";
pub(crate) const SEALING_KEY: &str = "sealing.key";
pub(crate) const CONTROL_SOCKET: &str = "control.sock";
pub(crate) const STATE: &str = "fleet/state.json";
/// The token of a join whose outcome is unknown.
pub(crate) const PENDING_TOKEN: &str = "fleet/token";
/// Says that this folder is a copy of a running host's. It keeps the host from starting.
pub(crate) const REFUSED: &str = "fleet/is-a-copy";
/// Says that the store keeps little history. A store from before this file existed has none, and so loses no history.
const SHORT_HISTORY: &str = "short-history";
const SET_ASIDE: &str = "set-aside";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    pub(crate) format: u32,
    pub(crate) fleet: String,
    pub name: String,
    pub role: Role,
    /// Where other hosts reach this one.
    pub(crate) socket: SocketAddr,
    /// The address is one of this host's own that the operator did not choose, so it is replaced when the host loses it.
    pub(crate) is_own_address: bool,
    /// The address before the first replacement. The host returns to it when it has it again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) home: Option<std::net::IpAddr>,
    /// The id of the last token that was given to this host.
    pub(crate) invitation: Option<String>,
    /// The last restore that this voter has refused, because the fleet was working.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) refused_generation: Option<u64>,
    /// The generation to which the store's folder belongs.
    pub(crate) store_generation: u64,
    pub(crate) table: Table,
}

impl State {
    /// The host's address in the fleet, if its default route has another. `given` replaces the saved one at this start.
    #[must_use]
    pub fn address_unless_default(&self, given: Option<Given>) -> Option<std::net::IpAddr> {
        Some(given.map_or(self.socket.ip(), |given| given.ip))
            .filter(|ip| crate::address::of_this_host() != Some(*ip))
    }
}

#[derive(Clone, Debug)]
pub struct Folder(pub PathBuf);

impl Folder {
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// `None` outside a fleet.
    pub fn state(&self) -> Result<Option<State>, Failure> {
        let Some(text) = self.read(STATE)? else {
            return Ok(None);
        };
        let failure =
            |cause: String| Failure::new(format!("read {}: {cause}", self.path(STATE).display()));
        let damaged =
            |error: serde_json::Error| failure(error.to_string()).hint(self.repair_hint());
        let value: serde_json::Value = serde_json::from_str(&text).map_err(damaged)?;
        if let Some(format) = value["format"]
            .as_u64()
            .filter(|format| *format > FORMAT.into())
        {
            return Err(failure(format!("it has format {format}"))
                .hint("start the newer version that wrote it"));
        }
        serde_json::from_value(value).map(Some).map_err(damaged)
    }

    /// Whether a `muster up` with its own store runs with this folder.
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        let path = transport::ShortPath::to(&self.path(CONTROL_SOCKET));
        path.and_then(std::os::unix::net::UnixStream::connect)
            .is_ok()
    }

    pub(crate) fn has_short_history(&self) -> bool {
        self.path(SHORT_HISTORY).exists()
    }

    pub(crate) fn set_short_history(&self, is_short: bool) -> Result<(), Failure> {
        if is_short {
            return self.write(SHORT_HISTORY, "");
        }
        let path = self.path(SHORT_HISTORY);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Failure::during(
                &format!("delete {}", path.display()),
                &error,
            )),
            _ => Ok(()),
        }
    }

    /// The states with which this host has left fleets. Version 0.7 kept one, directly in `set-aside/`.
    pub(crate) fn former_states(&self) -> impl Iterator<Item = State> + use<> {
        let root = self.path(SET_ASIDE);
        let dated = fs::read_dir(&root).into_iter().flatten().flatten();
        let folders = dated.map(|entry| entry.path()).chain([root]);
        folders.filter_map(|folder| Self(folder).state().ok().flatten())
    }

    pub(crate) fn save(&self, state: &State) -> Result<(), Failure> {
        self.write(
            STATE,
            &serde_json::to_string_pretty(state).unwrap_or_default(),
        )
    }

    pub(crate) fn identity(&self) -> Result<Identity, Failure> {
        let (certificate, key) = (self.read(CERTIFICATE_FILE)?, self.read(KEY_FILE)?);
        let pair = certificate.zip(key).ok_or(io::ErrorKind::NotFound.into());
        pair.and_then(|(certificate, key)| Identity::new(&certificate, &key))
            .map_err(|error| {
                let operation = format!("read this host's key in {}", self.path(FLEET).display());
                Failure::during(&operation, &error).hint(self.repair_hint())
            })
    }

    /// Keeps the key of an interrupted join, which the fleet may know already.
    pub(crate) fn identity_or_new(&self) -> Result<Identity, Failure> {
        if self.read(CERTIFICATE_FILE)?.is_none() {
            let (certificate, key) = Identity::generate()
                .map_err(|error| Failure::during("make this host's key", &error))?;
            self.write(KEY_FILE, &key)?;
            self.write(CERTIFICATE_FILE, &certificate)?;
        }
        self.identity()
    }

    pub(crate) fn clone_hint(&self) -> String {
        format!(
            "to make this a host of its own, delete its data folder and join with --join; to let it replace the other, \
             stop that one and delete {}",
            self.path(REFUSED).display()
        )
    }

    fn repair_hint(&self) -> String {
        let folder = self.0.display();
        format!(
            "restore {folder}/{FLEET} from a backup, or move {folder} away and join with `muster invite --replace NAME`"
        )
    }

    /// The member id in the store's folder.
    pub(crate) fn member_id(&self) -> Result<Option<u64>, Failure> {
        let found = Wal::identity(&RealDisk, &self.path(STORE));
        let found =
            found.map_err(|error| Failure::from_error(&error).maybe_hint(self.hint(&error)))?;
        Ok(found.map(|identity| identity.member))
    }

    /// The store's own advice for a damaged folder does not fit a fleet, where the leader changes the members.
    pub(crate) fn hint(&self, error: &OpenError) -> Option<String> {
        match error {
            OpenError::Missing { .. } | OpenError::NoLog { .. } | OpenError::Damaged { .. }
                if matches!(self.state(), Ok(Some(_))) =>
            {
                Some(self.damage_hint())
            }
            _ => error.hint(),
        }
    }

    pub(crate) fn damage_hint(&self) -> String {
        format!(
            "move {} away and start again: this host then gets a new copy. If the other hosts have no majority, \
             run `muster recover` on one that has the data, or `muster recover --from SNAPSHOT` here",
            self.path(STORE).display()
        )
    }

    pub(crate) fn read(&self, name: &str) -> Result<Option<String>, Failure> {
        let path = self.path(name);
        let text = fs::read(&path)
            .and_then(|bytes| syntax::textfile::decode(bytes).map_err(io::Error::other));
        match text {
            Ok(text) => Ok(Some(text)),
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
                ) =>
            {
                Ok(None)
            }
            Err(error) => Err(Failure::during(&format!("read {}", path.display()), &error)),
        }
    }

    /// The file appears complete or not at all, and only its owner can read it.
    pub(crate) fn write(&self, name: &str, text: &str) -> Result<(), Failure> {
        let path = self.path(name);
        let write = || {
            let parent = atomic_file::folder_of(&path);
            create(parent)?;
            atomic_file::replace(&path, text.as_bytes())?;
            if parent == self.0 {
                Ok(())
            } else {
                atomic_file::sync_name(parent)
            }
        };
        write().map_err(|error| Failure::during(&format!("write {}", path.display()), &error))
    }

    /// Moves files and folders of the data folder into a new folder in `set-aside/`, in this order. Returns that folder, or
    /// `None` if none of them exists.
    pub(crate) fn set_aside(&self, names: &[&str]) -> Result<Option<PathBuf>, Failure> {
        let root = self.path(SET_ASIDE);
        let rename = || -> io::Result<_> {
            let mut present = Vec::new();
            for name in names {
                present.extend(self.path(name).try_exists()?.then_some(name));
            }
            if present.is_empty() {
                return Ok(None);
            }
            let aside = create_dated(&root)?;
            for name in present {
                fs::rename(self.path(name), aside.join(name))?;
                for folder in [&aside, &root, &self.0] {
                    File::open(folder)?.sync_all()?;
                }
            }
            Ok(Some(aside))
        };
        rename().map_err(|error| {
            let operation = format!("move {} to {}", names.join(" and "), root.display());
            Failure::during(&operation, &error)
        })
    }

    /// Moves a file or folder here from another folder on this disk, if it exists there.
    pub(crate) fn take(&self, name: &str, from: &Self) -> Result<(), Failure> {
        let (from, to) = (from.path(name), self.path(name));
        let rename = || {
            if from.try_exists()? {
                fs::rename(&from, &to)?;
            }
            File::open(&self.0)?.sync_all()
        };
        rename().map_err(|error| Failure::during(&format!("replace {}", to.display()), &error))
    }

    /// Ends the membership. The state goes last: until then, the next start learns of the removal again.
    pub(crate) fn leave(&self) -> Result<PathBuf, Failure> {
        let aside = self.set_aside(&[STORE, SEALING_KEY, FLEET])?;
        Ok(aside.unwrap_or_else(|| self.path(SET_ASIDE)))
    }
}

pub(crate) fn create(folder: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder)
}

/// Creates a folder that is named like a backup, such as `2026-12-29T00-14-07Z`. Further ones of that second get a number.
fn create_dated(root: &Path) -> io::Result<PathBuf> {
    create(root)?;
    let now = agent::clock::unix_time();
    let time = catalog::timestamp::format_millis(now.as_secs() * 1000);
    let name = time.replace(':', "-").replace(".000", "");
    let (mut path, mut number) = (root.join(&name), 1);
    loop {
        match DirBuilder::new().mode(0o700).create(&path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                number += 1;
                path = root.join(format!("{name}-{number}"));
            }
            created => return created.map(|()| path),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_copy_that_is_set_aside_stays_beside_the_earlier_ones() {
        let home = tempfile::tempdir().unwrap();
        let folder = Folder(home.path().to_owned());
        assert_eq!(folder.set_aside(&[STORE]), Ok(None));
        assert!(!folder.path(SET_ASIDE).exists());
        // Version 0.7 left its copy here.
        folder.write("set-aside/store/log", "0").unwrap();
        let mut copies = vec![folder.path(SET_ASIDE)];
        for text in ["1", "2", "3"] {
            folder.write("store/log", text).unwrap();
            copies.extend(folder.set_aside(&[STORE, SEALING_KEY]).unwrap());
        }
        let read = |copy: &PathBuf| fs::read_to_string(copy.join("store/log")).unwrap();
        assert_eq!(copies.iter().map(read).collect::<String>(), "0123");
    }
}
