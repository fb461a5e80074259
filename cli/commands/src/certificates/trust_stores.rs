//! Adds a CA to the system's store and to the browsers' NSS databases, and removes muster's CAs from them. An ordinary
//! user changes the system's store through sudo; under sudo, the browsers are those of the calling user.

use std::ffi::OsStr;
use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use certs::Leaf;
use certs::authority::LOCAL_ISSUER;

/// The folder for local CAs and the command that applies it: Debian and Alpine, Fedora, Arch, SUSE.
const SYSTEMS: [(&str, &str); 4] = [
    ("/usr/local/share/ca-certificates", "update-ca-certificates"),
    ("/etc/pki/ca-trust/source/anchors", "update-ca-trust"),
    (
        "/etc/ca-certificates/trust-source/anchors",
        "update-ca-trust",
    ),
    ("/etc/pki/trust/anchors", "update-ca-certificates"),
];
/// Chromium's databases below the home folder. Every version uses the first if it exists.
const CHROMIUM: [&str; 4] = [
    ".pki/nssdb",
    ".local/share/pki/nssdb",
    "snap/chromium/current/.pki/nssdb",
    "snap/chromium/current/.local/share/pki/nssdb",
];
/// Folders of Firefox profiles, each of which is a database.
const FIREFOX: [&str; 5] = [
    ".mozilla/firefox",
    ".config/mozilla/firefox",
    "snap/firefox/common/.mozilla/firefox",
    ".var/app/org.mozilla.firefox/.mozilla/firefox",
    ".var/app/org.mozilla.firefox/config/mozilla/firefox",
];
/// A machine with none of these programs, such as a server, needs no database for Chromium.
const CHROMIUM_PROGRAMS: [&str; 4] = ["certutil", "chromium", "chromium-browser", "google-chrome"];
const DATABASE_FILE: &str = "cert9.db";
const NO_CERTUTIL: &str =
    "certutil is missing; install libnss3-tools (Fedora: nss-tools), and run this again";

/// A store, and why it was not changed.
pub(super) type Outcome = (String, Result<(), String>);

pub(super) fn add(authority: &Leaf) -> Vec<Outcome> {
    let (pem, user) = (authority.to_pem(), User::find());
    let mut outcomes = vec![match system() {
        Some((folder, update)) => {
            let file = folder.join(format!("{}.crt", file_stem(&authority.issuer)));
            let written = run(
                as_root("sh")
                    .args(["-c", "umask 022 && cat > \"$0\""])
                    .arg(&file),
                &pem,
            );
            (
                file.display().to_string(),
                written
                    .and_then(|_| run(&mut as_root(update), ""))
                    .map(drop),
            )
        }
        None => (
            "the system's store".to_owned(),
            Err("it was not found; install ca-certificates".to_owned()),
        ),
    }];
    let mut databases = user.databases();
    let default = user.home.join(CHROMIUM[0]);
    // Chromium creates its database only when it first needs one.
    if !CHROMIUM[..2]
        .iter()
        .any(|name| databases.contains(&user.home.join(name)))
        && CHROMIUM_PROGRAMS.into_iter().any(is_installed)
    {
        let created = run(
            user.command("mkdir")
                .args(["-p", "-m", "700"])
                .arg(&default),
            "",
        );
        match created.and_then(|_| user.certutil(&default, &["-N", "--empty-password"], "")) {
            Ok(_) => databases.push(default),
            Err(reason) => outcomes.push(("Chromium".to_owned(), Err(reason))),
        }
    }
    for database in databases {
        // An earlier copy may have other domains.
        let _ = user.certutil(&database, &["-D", "-n", &authority.issuer], "");
        let added = user.certutil(
            &database,
            &["-A", "-a", "-t", "C,,", "-n", &authority.issuer],
            &pem,
        );
        outcomes.push((database.display().to_string(), added.map(drop)));
    }
    outcomes
}

/// The files of muster's local CAs in a folder of the system's store.
fn own_files(folder: &Path) -> Vec<PathBuf> {
    let is_own = |file: &PathBuf| {
        file.file_name()
            .is_some_and(|name| name.to_string_lossy().starts_with(&file_stem(LOCAL_ISSUER)))
    };
    entries(folder).filter(is_own).collect()
}

/// The local CAs that the system trusts beside this one.
pub(super) fn others(authority: &Leaf) -> Vec<PathBuf> {
    let mut files = system().map_or_else(Vec::new, |(folder, _)| own_files(folder));
    files.retain(|file| !file.ends_with(format!("{}.crt", file_stem(&authority.issuer))));
    files
}

pub(super) fn remove() -> Vec<Outcome> {
    let (mut outcomes, user) = (Vec::new(), User::find());
    if let Some((folder, update)) = system() {
        // Otherwise Debian leaves its links to the removed file.
        let flags = (update == SYSTEMS[0].1).then_some("--fresh");
        for file in own_files(folder) {
            let removed = run(as_root("rm").arg(&file), "")
                .and_then(|_| run(as_root(update).args(flags), ""));
            outcomes.push((file.display().to_string(), removed.map(drop)));
        }
    }
    for database in user.databases() {
        let place = database.display().to_string();
        match user.certutil(&database, &["-L"], "") {
            Ok(listed) => {
                let own = listed.lines().filter(|line| line.starts_with(LOCAL_ISSUER));
                for (name, _) in own.filter_map(|line| line.trim_end().rsplit_once(' ')) {
                    let removed = user.certutil(&database, &["-D", "-n", name.trim_end()], "");
                    outcomes.push((place.clone(), removed.map(drop)));
                }
            }
            Err(reason) => outcomes.push((place, Err(reason))),
        }
    }
    outcomes
}

/// The owner of the browsers.
struct User {
    home: PathBuf,
    /// User and group, under sudo.
    ids: Option<(u32, u32)>,
}

impl User {
    fn find() -> Self {
        let caller = || {
            let id = std::env::var("SUDO_UID")
                .ok()
                .filter(|_| rustix::process::geteuid().is_root())?;
            let entry = run(Command::new("getent").args(["passwd", &id]), "").ok()?;
            let fields: Vec<&str> = entry.split(':').collect();
            Some(Self {
                home: fields.get(5)?.into(),
                ids: Some((id.parse().ok()?, fields.get(3)?.parse().ok()?)),
            })
        };
        caller().unwrap_or_else(|| Self {
            home: std::env::home_dir().unwrap_or_default(),
            ids: None,
        })
    }

    fn databases(&self) -> Vec<PathBuf> {
        let profiles = FIREFOX
            .iter()
            .flat_map(|name| entries(&self.home.join(name)));
        let all = CHROMIUM
            .iter()
            .map(|name| self.home.join(name))
            .chain(profiles);
        all.filter(|folder| folder.join(DATABASE_FILE).exists())
            .collect()
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        if let Some((user, group)) = self.ids {
            command.uid(user).gid(group);
        }
        command
    }

    fn certutil(&self, database: &Path, words: &[&str], input: &str) -> Result<String, String> {
        let location = [OsStr::new("sql:"), database.as_os_str()].join(OsStr::new(""));
        run(
            self.command("certutil").arg("-d").arg(location).args(words),
            input,
        )
    }
}

fn system() -> Option<(&'static Path, &'static str)> {
    let mut all = SYSTEMS
        .into_iter()
        .map(|(folder, update)| (Path::new(folder), update));
    all.find(|(folder, _)| folder.is_dir())
}

fn is_installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|folder| folder.join(program).exists())
}

fn file_stem(issuer: &str) -> String {
    issuer.to_lowercase().replace(' ', "-")
}

fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let all = std::fs::read_dir(folder).into_iter().flatten();
    all.flatten().map(|entry| entry.path())
}

fn as_root(program: &str) -> Command {
    let is_root = rustix::process::geteuid().is_root();
    let mut command = Command::new(if is_root { program } else { "sudo" });
    if is_root {
        // After `su`, PATH may lack the folders of the update commands.
        command.env(
            "PATH",
            format!(
                "{}:/usr/sbin:/sbin",
                std::env::var("PATH").unwrap_or_default()
            ),
        );
    } else {
        command.arg(program);
    }
    command
}

/// Returns the output, or the last line of the errors.
fn run(command: &mut Command, input: &str) -> Result<String, String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let spawned = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    let mut child = spawned.map_err(|error| match error.kind() {
        std::io::ErrorKind::NotFound if program == "certutil" => NO_CERTUTIL.to_owned(),
        _ => format!("run {program}: {error}"),
    })?;
    if let Some(mut stdin) = child.stdin.take() {
        // A command that fails early closes the pipe, and its status says so.
        let _ = stdin.write_all(input.as_bytes());
    }
    let output = child
        .wait_with_output()
        .map_err(|error| format!("run {program}: {error}"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(format!(
            "{program} failed: {}",
            errors.lines().last().unwrap_or_default()
        )),
    }
}
