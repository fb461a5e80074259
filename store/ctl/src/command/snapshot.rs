//! Snapshots: `snapshot save`, and the etcdutl commands that etcdctl 3.5 still offers.
//! A saved file gets its final name only after it is verified and synced.

use std::io::Write as _;
use std::path::PathBuf;

use agent::atomic_file;
use agent::shutdown::Shutdown;
use clap::Subcommand;
use sha2::{Digest as _, Sha256};
use store_proto::etcdserverpb::SnapshotRequest;
use store_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use store_utl::progress::Progress;
use store_utl::size;
use tempfile::NamedTempFile;

use crate::connect::connect;
use crate::failure::Failure;
use crate::flags::Globals;

/// Size of the checksum appended to a snapshot.
const DIGEST_BYTES: usize = 32;

/// A snapshot consists of whole pages, and every page size is a multiple of this.
const SECTOR_BYTES: u64 = 512;

/// Snapshot subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Snapshot {
    /// Save a snapshot to a file, replacing an existing file
    Save { files: Vec<PathBuf> },
    /// [deprecated: use `etcdutl snapshot status`] Show the status of a snapshot file
    Status(store_utl::Status),
    /// [deprecated: use `etcdutl snapshot restore`] Restore a snapshot into the data folder of a member of a new
    /// cluster
    Restore(store_utl::Restore),
}

impl Snapshot {
    pub(super) async fn run(self, globals: &Globals) -> Result<(), Failure> {
        let done = match self {
            Self::Save { files } => return save(&files, globals).await,
            Self::Status(status) => {
                eprintln!("Deprecated: Use `etcdutl snapshot status` instead.\n");
                status.run(&globals.write_out)
            }
            Self::Restore(restore) => {
                eprintln!("Deprecated: Use `etcdutl snapshot restore` instead.\n");
                restore.run()
            }
        };
        done.map_err(Failure::from)
    }
}

async fn save(files: &[PathBuf], globals: &Globals) -> Result<(), Failure> {
    let [file] = files else {
        return Err(Failure::bad_arguments(
            "snapshot save expects one argument <filename>",
        ));
    };
    if globals.endpoints.len() != 1 {
        return Err(Failure::interrupted(format!(
            "snapshot must be requested to one selected node, not multiple [{}]",
            globals.endpoints.join(" ")
        )));
    }
    let displayed = file.display();
    let mut shutdown = Shutdown::listen()?;
    // The file has a temporary name until it is complete and synced, and is deleted on drop. The signal handlers must
    // be installed before it is created.
    let part = tempfile::Builder::new()
        .prefix(".snapshot-")
        .suffix(".part")
        .tempfile_in(atomic_file::folder_of(file))
        .map_err(|cause| {
            Failure::interrupted(format!("could not open {displayed}.part ({cause})"))
        })?;
    let mut download = Download {
        part,
        digest: Sha256::new(),
        tail: Vec::new(),
        bytes: 0,
        version: String::new(),
        progress: Progress::new(),
    };
    let received = tokio::select! {
        received = download.receive(globals) => received,
        // Safe to cancel: the partial file is removed.
        () = shutdown.requested() => Err(interrupted()),
    };
    download.progress.clear();
    received?;
    let failed =
        |cause: std::io::Error| Failure::interrupted(format!("write {displayed}: {cause}"));
    atomic_file::commit(download.part, file).map_err(failed)?;
    println!("Snapshot saved at {displayed}");
    if !download.version.is_empty() {
        println!("Server version {}", download.version);
    }
    Ok(())
}

fn interrupted() -> Failure {
    Failure::interrupted("interrupted: nothing was saved")
}

/// A snapshot download in progress.
struct Download {
    part: NamedTempFile,
    /// Hash of all received bytes except `tail`.
    digest: Sha256,
    /// The last bytes received. At the end of the stream they are the checksum.
    tail: Vec<u8>,
    bytes: u64,
    /// Server version; empty if the server does not report it.
    version: String,
    progress: Progress,
}

impl Download {
    async fn receive(&mut self, globals: &Globals) -> Result<(), Failure> {
        let mut client = MaintenanceClient::new(connect(globals).await?);
        let mut stream = client.snapshot(SnapshotRequest {}).await?.into_inner();
        while let Some(message) = stream.message().await? {
            if self.version.is_empty() {
                self.version.clone_from(&message.version);
            }
            let written = self.part.write_all(&message.blob);
            written
                .map_err(|cause| Failure::interrupted(format!("write the snapshot: {cause}")))?;
            self.bytes += message.blob.len() as u64;
            self.tail.extend_from_slice(&message.blob);
            let before = self.tail.len().saturating_sub(DIGEST_BYTES);
            self.digest.update(&self.tail[..before]);
            self.tail.drain(..before);
            let total = self.bytes.saturating_add(message.remaining_bytes);
            let name = || size(total.cast_signed());
            self.progress.show(self.bytes, total, name);
        }
        if self.bytes % SECTOR_BYTES != DIGEST_BYTES as u64 {
            let bytes = self.bytes;
            return Err(Failure::interrupted(format!(
                "sha256 checksum not found [bytes: {bytes}]"
            ))
            .hint("the transfer was cut short: save again"));
        }
        if self.digest.finalize_reset()[..] != self.tail[..] {
            return Err(
                Failure::interrupted("the snapshot does not match its checksum")
                    .hint("save again; if the error persists, use another member"),
            );
        }
        Ok(())
    }
}
