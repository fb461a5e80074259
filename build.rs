//! Names the build: `MUSTER_BUILD` is a checksum of the program's source files. It needs no git and no clock, so a clone
//! and a source archive give the same name. It changes only when the program is linked again anyway.

use std::io;
use std::path::{Path, PathBuf};

/// The files and folders that the program is made of.
const SOURCES: &[&str] = &[
    "Cargo.lock",
    "Cargo.toml",
    "catalog",
    "cli",
    "confd",
    "dns",
    "front",
    "certs",
    "acme",
    "lib",
    "registrator",
    "src",
    "store",
    "templates",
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
    Ok(())
}

fn collect(path: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    if name.starts_with('.') || name.ends_with("_tests.rs") || TEST_FOLDERS.contains(&&*name) {
        return Ok(());
    }
    if path.is_dir() {
        for entry in std::fs::read_dir(path)? {
            collect(&entry?.path(), files)?;
        }
    } else if EXTENSIONS.contains(&name.rsplit('.').next().unwrap_or_default()) {
        files.push(path.to_owned());
    }
    Ok(())
}
