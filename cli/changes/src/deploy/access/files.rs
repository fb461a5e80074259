//! Reads and writes files in containers, also in stopped ones. Compose copies inline configs and secrets into a container, so
//! the engine's description does not have them.

use std::collections::BTreeSet;
use std::io::Read as _;
use std::time::Duration;

use agent::Failure;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use catalog::timestamp::parse_nanos;
use engine_client::query_parameters::{
    ContainerArchiveInfoOptions, DownloadFromContainerOptions, UploadToContainerOptionsBuilder,
};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::deploy::access::engine::Engine;
use crate::deploy::decide::container::Container;

/// Swarm limits a config or a secret to half of this.
const FILE_BYTES_MAX: i64 = 1 << 20;
/// Of the files that differ from the image, this many are looked at. Each costs a call to the engine.
const CANDIDATES_MAX: usize = 64;
/// containerd's store walks the whole image to list the changed files, for up to 30 s. If the present file copies nothing into
/// the service, the list matters only to an update that removes its last inline config.
const LISTING_LIMIT: Duration = Duration::from_secs(1);
/// The bits of Go's `FileMode` that mark anything but a regular file.
const TYPE_BITS: u32 = 0x8f28_0000;
const NANOS_PER_SECOND: i64 = 1_000_000_000;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct File {
    path: String,
    mode: u32,
    uid: u64,
    gid: u64,
    /// In Base64.
    content: String,
}

impl File {
    /// One that only root may read.
    pub(crate) fn private(path: &str, content: &[u8]) -> Self {
        Self {
            path: path.to_owned(),
            mode: 0o600,
            uid: 0,
            gid: 0,
            content: STANDARD.encode(content),
        }
    }

    pub(crate) fn content(&self) -> Vec<u8> {
        STANDARD.decode(&self.content).unwrap_or_default()
    }
}

impl Engine<'_> {
    /// The files that were copied into a container before its start. The earlier Compose file is gone, so they are found by
    /// their time: an archive has whole seconds. `targets` are the paths that the present file names.
    pub(crate) async fn copied_files(
        self,
        container: &Container,
        targets: Vec<String>,
    ) -> Result<Vec<File>, Failure> {
        let is_bound = |path: &str| {
            container
                .list("/Mounts")
                .iter()
                .any(|mount| mount["Destination"] == path)
        };
        let limit = if targets.iter().all(|path| is_bound(path)) {
            LISTING_LIMIT
        } else {
            Duration::MAX
        };
        let listing =
            self.require(async |client| client.library.container_changes(container.id()).await);
        // Some storage drivers cannot tell.
        let changes = timeout(limit, listing)
            .await
            .ok()
            .and_then(Result::ok)
            .flatten();
        let mut changed: Vec<String> = changes
            .into_iter()
            .flatten()
            .map(|change| change.path)
            .collect();
        let folders = BTreeSet::from_iter(
            changed
                .iter()
                .filter_map(|path| Some(path.rsplit_once('/')?.0.to_owned())),
        );
        changed.retain(|path| !folders.contains(path) && !targets.contains(path));
        changed.sort_by_key(|path| {
            (
                !path.starts_with("/run/secrets/"),
                path.matches('/').count(),
            )
        });
        changed.truncate(CANDIDATES_MAX);
        let time = |pointer| parse_nanos(container.text(pointer)).unwrap_or(0);
        let before_start =
            time("/Created") - NANOS_PER_SECOND..=time("/State/StartedAt") + NANOS_PER_SECOND;
        let mut files = Vec::new();
        for path in targets.into_iter().chain(changed) {
            let options = Some(ContainerArchiveInfoOptions { path: path.clone() });
            let stat = self.require(async |client| {
                client
                    .library
                    .get_container_archive_info(container.id(), options)
                    .await
            });
            let is_copied = stat.await.is_ok_and(|stat| {
                let modified = stat.modification_time.as_deref().and_then(parse_nanos);
                stat.file_mode & TYPE_BITS == 0
                    && stat.size <= FILE_BYTES_MAX
                    && modified
                        .is_some_and(|at| at % NANOS_PER_SECOND == 0 && before_start.contains(&at))
            });
            if is_copied && !is_bound(&path) {
                files.extend(self.read_file(container, &path).await?);
            }
        }
        Ok(files)
    }

    /// A tar archive of a file or folder; `None` if it does not exist.
    pub(super) async fn archive(
        self,
        container: &Container,
        path: &str,
    ) -> Result<Option<Vec<u8>>, Failure> {
        let options = Some(DownloadFromContainerOptions {
            path: path.to_owned(),
        });
        self.find(async |client| {
            let pieces = client
                .library
                .download_from_container(container.id(), options);
            Ok(engine_client::collect(pieces).await?.into())
        })
        .await
    }

    pub(crate) async fn read_file(
        self,
        container: &Container,
        path: &str,
    ) -> Result<Option<File>, Failure> {
        let Some(bytes) = self.archive(container, path).await? else {
            return Ok(None);
        };
        let mut archive = tar::Archive::new(bytes.as_slice());
        let Some(mut entry) = archive.entries()?.next().transpose()? else {
            return Ok(None);
        };
        let mut content = Vec::new();
        entry.read_to_end(&mut content)?;
        let header = entry.header();
        Ok(Some(File {
            mode: header.mode()?,
            uid: header.uid()?,
            gid: header.gid()?,
            ..File::private(path, &content)
        }))
    }

    pub(crate) async fn write_files(self, id: &str, files: &[File]) -> Result<(), Failure> {
        if files.is_empty() {
            return Ok(());
        }
        let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
        let mut builder = tar::Builder::new(Vec::new());
        for file in files {
            let (mut header, content) = (tar::Header::new_gnu(), file.content());
            header.set_mode(file.mode);
            header.set_uid(file.uid);
            header.set_gid(file.gid);
            header.set_mtime(now.as_secs());
            header.set_size(content.len() as u64);
            builder.append_data(
                &mut header,
                file.path.trim_start_matches('/'),
                content.as_slice(),
            )?;
        }
        let options = UploadToContainerOptionsBuilder::new()
            .path("/")
            .copy_uidgid("false")
            .build();
        let body = engine_client::body_full(builder.into_inner()?.into());
        let written = self
            .find(async |client| {
                client
                    .library
                    .upload_to_container(id, Some(options), body)
                    .await
            })
            .await?;
        written.ok_or_else(|| Failure::new(format!("the container {id} is gone")))
    }
}
