//! `snapshot export`: converts a snapshot to the format of another store.
//! An existing output file is never overwritten.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use agent::Failure;
use clap::{Args, ValueEnum};
use sha2::{Digest as _, Sha256};
use store_bolt::etcd::Export as Pages;
use store_machine::Machine;

use crate::exit::Exit;
use crate::progress::Progress;
use crate::source::{self, Digest};

/// The term recorded with the last index. Any value works, because a restore starts a new log.
const TERM: u64 = 1;

/// Size of each write.
const PIECE_BYTES: usize = 1 << 20;

/// Target format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    /// etcd 3.5 and later: a file with a checksum, for `etcdutl snapshot restore`
    Etcd,
}

/// `snapshot export FILE OUT`
#[derive(Debug, Args)]
pub struct Export {
    files: Vec<PathBuf>,
    /// Format to write
    #[arg(long, value_enum, default_value = "etcd")]
    format: Format,
    /// Do not verify the snapshot's checksum; required for a file copied from an etcd data folder
    #[arg(long)]
    skip_hash_check: bool,
}

impl Export {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let [file, out] = self.files.as_slice() else {
            return Err(Exit::BadArguments.failure(
                "snapshot export requires exactly two arguments: the snapshot, and the file to write",
            ));
        };
        let Format::Etcd = self.format;
        let display = out.display();
        if out.exists() {
            return Err(
                Failure::new(format!("{display} exists and will not be overwritten"))
                    .hint("choose another file name, or remove the file"),
            );
        }
        let digest = if self.skip_hash_check {
            Digest::Ignored
        } else {
            Digest::Required
        };
        let imported = source::open(file, digest, Progress::new())?.import(|_| {})?;
        write(&imported.machine, out)
            .map_err(|cause| Failure::during(&format!("write {display}"), &cause))?;
        println!("Snapshot exported to {display}");
        Ok(())
    }
}

/// Writes a temporary file next to `out`, syncs it and renames it.
fn write(machine: &Machine, out: &Path) -> io::Result<()> {
    let folder = out.parent().filter(|folder| !folder.as_os_str().is_empty());
    let folder = folder.unwrap_or(Path::new("."));
    let mut file = tempfile::Builder::new()
        .prefix(".snapshot-")
        .suffix(".part")
        .tempfile_in(folder)?;
    let mut pages = Pages::new(machine.snapshot_begin(), TERM);
    let mut digest = Sha256::new();
    while let Some(chunk) = pages.next_chunk(PIECE_BYTES) {
        digest.update(&chunk);
        file.write_all(&chunk)?;
    }
    file.write_all(&digest.finalize())?;
    file.as_file().sync_all()?;
    file.persist_noclobber(out).map_err(|error| error.error)?;
    std::fs::File::open(folder)?.sync_all()
}
