//! The spare segment. Its space is allocated at once and then zero-filled in slices before it is needed.
//!
//! Zero-filling matters because syncing a never-written block also journals its conversion. On ext4, writing 32 KB plus
//! fdatasync takes 92 µs on written blocks, and 161 µs on merely allocated blocks or a growing file. A purged segment
//! is recycled as it is. A small store writes only a few MiB of zeros, not two whole segments.

use std::path::Path;

use crate::disk::{Disk, DiskFile};
use crate::error::WalError;
use crate::folder::Folder;

/// Zeros written and synced per slice. 1 MiB takes about a millisecond, an acceptable delay for an append.
pub(crate) const SLICE_BYTES: u64 = 1 << 20;

/// Zeros per write. Linux sizes its page cache folios by the write, and a later small append pays for the whole folio:
/// write plus sync takes 115 µs after writes of 16 KiB, and 130 µs after writes of 1 MiB.
static ZEROS: [u8; 16 << 10] = [0; 16 << 10];

/// The state of the spare segment.
#[derive(Debug)]
pub(crate) enum Reserve<F> {
    None,
    /// The file has its full size, but still its temporary name.
    Preparing {
        zeros: Zeros<F>,
        /// Whether preallocation worked. If not, the space is reserved only once the whole file is written.
        allocated: bool,
    },
    /// The file has its final name, and its space is reserved.
    Ready {
        recycled: bool,
        /// `None` once every block has been written.
        zeros: Option<Zeros<F>>,
    },
}

/// A file that is being filled with zeros.
#[derive(Debug)]
pub(crate) struct Zeros<F> {
    file: F,
    /// Written up to here.
    end: u64,
}

impl<F: DiskFile> Zeros<F> {
    /// Writes one slice; true when the file is full.
    fn write_slice(&mut self, bytes: u64) -> std::io::Result<bool> {
        let slice = (bytes - self.end).min(SLICE_BYTES);
        fill(&self.file, self.end, slice)?;
        self.end += slice;
        Ok(self.end == bytes)
    }
}

impl<F: DiskFile> Reserve<F> {
    /// Adopts the spare left by an earlier run. Any file of the right size is usable, whatever it contains.
    pub(crate) fn adopt<D: Disk<File = F>>(disk: &D, folder: &Folder, segment_bytes: u64) -> Self {
        let mut first = [0; 8];
        let usable = disk.open(&folder.reserve()).and_then(|file| {
            file.read_at(&mut first, 0)?;
            Ok((file.bytes()? == segment_bytes).then_some(file))
        });
        match usable {
            Ok(Some(file)) => {
                let end = file.written_to(0).unwrap_or(segment_bytes);
                Self::Ready {
                    // A segment that was in use begins with a frame.
                    recycled: first != [0; 8],
                    zeros: (end < segment_bytes).then_some(Zeros { file, end }),
                }
            }
            _ => Self::None,
        }
    }

    /// Whether the spare's space is reserved.
    pub(crate) const fn is_ready(&self) -> bool {
        matches!(self, Self::Ready { .. })
    }

    /// Whether the spare is ready and every block has been written.
    pub(crate) const fn is_filled(&self) -> bool {
        matches!(self, Self::Ready { zeros: None, .. })
    }

    /// Returns the offset up to which the spare has been written.
    pub(crate) fn written_to(&self, segment_bytes: u64) -> u64 {
        match self {
            Self::Ready {
                zeros: Some(zeros), ..
            } => zeros.end,
            _ => segment_bytes,
        }
    }

    /// Does one step of creating and zero-filling the spare.
    pub(crate) fn prepare<D: Disk<File = F>>(
        &mut self,
        disk: &D,
        folder: &Folder,
        segment_bytes: u64,
    ) -> Result<(), WalError> {
        let path = folder.reserve_new();
        match self {
            Self::None => {
                let file = disk
                    .create(&path)
                    .map_err(|e| WalError::io("create", &path, e))?;
                let allocated = match file.preallocate(segment_bytes) {
                    Ok(allocated) => allocated,
                    Err(error) => {
                        drop(file);
                        // Part of it may have been allocated.
                        let _ = disk.remove(&path);
                        return Err(WalError::io("allocate", &path, error));
                    }
                };
                let zeros = Zeros { file, end: 0 };
                *self = Self::Preparing { zeros, allocated };
            }
            Self::Preparing { zeros, allocated } => {
                let filled = match zeros.write_slice(segment_bytes) {
                    Ok(filled) => filled,
                    Err(error) => return Err(self.discard(disk, &path, error)),
                };
                if !filled && !*allocated {
                    return Ok(());
                }
                let name = folder.reserve();
                disk.rename(&path, &name)
                    .and_then(|()| disk.sync_dir(folder.log()))
                    .map_err(|e| WalError::io("rename", &name, e))?;
                let Self::Preparing { zeros, .. } = std::mem::replace(self, Self::None) else {
                    unreachable!("matched above");
                };
                *self = Self::Ready {
                    recycled: false,
                    zeros: (!filled).then_some(zeros),
                };
            }
            Self::Ready { zeros, .. } => {
                let Some(left) = zeros else { return Ok(()) };
                match left.write_slice(segment_bytes) {
                    Ok(true) => *zeros = None,
                    Ok(false) => {}
                    Err(error) => return Err(self.discard(disk, &folder.reserve(), error)),
                }
            }
        }
        Ok(())
    }

    /// Removes a file that could not be written.
    fn discard<D: Disk<File = F>>(
        &mut self,
        disk: &D,
        path: &Path,
        error: std::io::Error,
    ) -> WalError {
        *self = Self::None;
        let _ = disk.remove(path);
        WalError::io("write", path, error)
    }
}

/// Writes `bytes` zeros and syncs.
pub(crate) fn fill<F: DiskFile>(file: &F, mut offset: u64, bytes: u64) -> std::io::Result<()> {
    let end = offset + bytes;
    while offset < end {
        let slice = (end - offset).min(ZEROS.len() as u64);
        file.write_at(
            &ZEROS[..usize::try_from(slice).unwrap_or(ZEROS.len())],
            offset,
        )?;
        offset += slice;
    }
    file.sync_data()
}
