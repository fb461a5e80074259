//! Names the build. `MUSTER_BUILD` is a checksum of the program's source files. It needs no git and no clock, so a clone
//! and a source archive give the same name. `MUSTER_COMMIT` says which commit those files come from. Only this package
//! reads the two, so a commit rebuilds no other.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The files and folders that the program is made of.
const SOURCES: &[&str] = &[
    "Cargo.lock",
    "Cargo.toml",
    "build.rs",
    "cli",
    "confd",
    "dns",
    "lib",
    "registrator",
    "src",
    "store",
    "templates",
    "up",
];

/// Folders that only tests use.
const TEST_FOLDERS: &[&str] = &["target", "testdata", "tests"];

/// Extensions of the files that are compiled or embedded. Other files, such as an editor's backups, do not count.
const EXTENSIONS: &[&str] = &[
    "css", "html", "js", "lock", "proto", "rs", "svg", "tera", "toml", "yaml",
];

/// The parameters of 64-bit FNV-1a.
const FNV_OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
const FNV_PRIME: u64 = 0x0100_0000_01b3;

/// The entries of git's folder that change with the current commit. A repository has only some of them.
const GIT_REFERENCES: &[&str] = &["HEAD", "refs/heads", "reftable"];
/// Fixed, because git's own abbreviation depends on the clone.
const COMMIT_DIGITS: usize = 12;

fn main() -> io::Result<()> {
    let mut files = Vec::new();
    for source in SOURCES {
        collect(Path::new(source), &mut files)?;
    }
    files.sort();
    let mut sum = FNV_OFFSET;
    for file in files {
        // A new file needs no watch of its own, because a watched file has to mention it.
        println!("cargo::rerun-if-changed={}", file.display());
        let name = file.as_os_str().as_encoded_bytes();
        for byte in [name, &[0], &std::fs::read(&file)?, &[0]].concat() {
            sum = (sum ^ u64::from(byte)).wrapping_mul(FNV_PRIME);
        }
    }
    println!("cargo::rustc-env=MUSTER_BUILD={:012x}", sum >> 16);
    let commit = match Path::new(".git").exists() {
        true => commit_of_clone(),
        // git would describe a repository that only surrounds this folder.
        false => commit_of_archive(),
    };
    let commit = commit.as_deref().unwrap_or("unknown");
    println!("cargo::rustc-env=MUSTER_COMMIT={commit}");
    if std::env::var("CARGO_CFG_TARGET_ENV").is_ok_and(|library| library == "gnu") {
        // See src/name_service.rs.
        println!("cargo::rustc-link-arg-bins=-Wl,--wrap=getaddrinfo");
    }
    if is_dynamic_debug_build() {
        // An unoptimised binary has half a million relocations, and the tests start it thousands of times.
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
    Ok(())
}

fn is_dynamic_debug_build() -> bool {
    let features = std::env::var("CARGO_CFG_TARGET_FEATURE").unwrap_or_default();
    std::env::var("PROFILE").is_ok_and(|profile| profile == "debug")
        && !features.contains("crt-static")
}

fn collect(path: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    if is_skipped(path) {
        return Ok(());
    }
    if path.is_dir() {
        for entry in std::fs::read_dir(path)? {
            collect(&entry?.path(), files)?;
        }
    } else if is_compiled(path) {
        files.push(path.to_owned());
    }
    Ok(())
}

fn is_skipped(path: &Path) -> bool {
    path.iter().any(|name| {
        let name = name.to_string_lossy();
        name.starts_with('.') || name.ends_with("_tests.rs") || TEST_FOLDERS.contains(&&*name)
    })
}

fn is_compiled(path: &Path) -> bool {
    let extension = path.extension().unwrap_or_default();
    EXTENSIONS.iter().any(|known| extension == *known)
}

/// Only the files of the checksum count as changes, because no other file makes this script run again.
fn commit_of_clone() -> Option<String> {
    for name in GIT_REFERENCES {
        let path = git(&["rev-parse", "--git-path", name])?;
        // cargo would run this script at every build if it watched a missing file.
        if Path::new(path.trim()).exists() {
            println!("cargo::rerun-if-changed={}", path.trim());
        }
    }
    let commit = abbreviated(&git(&["rev-parse", "HEAD"])?)?;
    let status = ["status", "-z", "--no-renames", "--untracked-files=all"];
    let status = git(&[&status, SOURCES].concat())?;
    // An entry is two status letters, a space and the path.
    let entries = status.split('\0').filter_map(|entry| entry.get(3..));
    let mut changed = entries.map(Path::new);
    match changed.any(|path| !is_skipped(path) && is_compiled(path)) {
        true => Some(format!("{commit} (with uncommitted changes)")),
        false => Some(commit),
    }
}

/// Without git, later changes to the files cannot be detected.
fn commit_of_archive() -> Option<String> {
    let text = std::fs::read_to_string(".git-archive").ok()?;
    println!("cargo::rerun-if-changed=.git-archive");
    let commit = text.lines().find_map(|line| line.strip_prefix("commit "))?;
    let commit = abbreviated(commit)?;
    Some(format!(
        "{commit} (source archive, not checked for changes)"
    ))
}

fn abbreviated(commit: &str) -> Option<String> {
    let start = commit.get(..COMMIT_DIGITS)?;
    let is_hash = start.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_hash.then(|| start.to_owned())
}

fn git(args: &[&str]) -> Option<String> {
    let mut git = Command::new("git");
    let output = git.arg("--no-optional-locks").args(args).output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    output.status.success().then_some(text)
}
