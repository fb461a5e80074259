//! The built-in resource of `--env-from`, and the place of its file. `confd/decide/src/env_from.rs` is its template.
//! The file is in the state folder, so that the program also starts without the store. In a read-only image it is in memory.

use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use confd_decide::agent::Fault;
use confd_decide::defaults::Defaults;
use confd_decide::env_from::{NAME, Variables};
use confd_decide::resource;
use confd_templates::render::hash::ContentHash;
use rustix::fs::{Access, access};
use rustix::process::geteuid;

use crate::settings::confdir::{CompiledResource, CompiledResources};

/// Docker, Podman and Kubernetes mount a writable file system here, also in a read-only container.
const MEMORY_FOLDER: &str = "/dev/shm";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EnvFrom {
    prefixes: Vec<String>,
    pub(crate) file: PathBuf,
    is_in_memory: bool,
}

impl EnvFrom {
    /// Programs that share a state folder get different files.
    pub(crate) fn new(prefixes: Vec<String>, command: &str, state_dir: &Path) -> Self {
        let state_dir = std::path::absolute(state_dir).ok().filter(|folder| {
            let existing = folder.ancestors().find(|folder| folder.exists());
            existing.is_some_and(|folder| access(folder, Access::WRITE_OK).is_ok())
        });
        let is_in_memory = state_dir.is_none();
        let file = if let Some(folder) = state_dir {
            let hash = ContentHash::of(format!("{}\0{command}", prefixes.join("\0")).as_bytes());
            (folder.join(NAME)).join(format!("{}.env", &hash.to_string()[..8]))
        } else {
            // The containers of a pod share the folder, and may have the same process id.
            let run = format!(
                "{:?}{}",
                std::fs::read_link("/proc/self/ns/pid").ok(),
                std::process::id()
            );
            let (user, hash) = (
                geteuid().as_raw(),
                ContentHash::of(run.as_bytes()).to_string(),
            );
            Path::new(MEMORY_FOLDER).join(format!("muster-{NAME}-{user}/{}.env", &hash[..8]))
        };
        Self {
            prefixes,
            file,
            is_in_memory,
        }
    }

    /// Call this after the program has ended. No later confd reads a file in memory.
    pub(crate) fn remove_from_memory(&self) {
        if self.is_in_memory {
            // Fails if it was never rendered.
            let _ = std::fs::remove_file(&self.file);
        }
    }

    /// Creates the file's folder. Fails if another user could change the file.
    pub(crate) fn create_folder(&self) -> io::Result<()> {
        let folder = self.file.parent().unwrap_or(&self.file);
        std::fs::create_dir_all(folder.parent().unwrap_or(folder))?;
        (std::fs::DirBuilder::new().recursive(true).mode(0o700)).create(folder)?;
        let found = std::fs::symlink_metadata(folder)?;
        // Kubernetes' `fsGroup` opens the folders of a volume to the pod's group.
        if found.uid() != geteuid().as_raw() || found.mode() & 0o002 != 0 {
            return Err(io::Error::other(
                "its folder belongs to another user, or everybody can write to it",
            ));
        }
        Ok(())
    }

    pub(crate) fn add_resource(&self, resources: &mut CompiledResources, defaults: &Defaults) {
        if resources
            .insert(NAME.to_owned(), self.compile(defaults))
            .is_some()
        {
            tracing::warn!(
                "ignoring resource {NAME}: --env-from uses this name; rename the resource"
            );
        }
    }

    fn compile(&self, defaults: &Defaults) -> Result<CompiledResource, Fault> {
        let dest = self.file.to_string_lossy();
        let text =
            serde_json::json!({"src": NAME, "dest": dest, "keys": self.prefixes, "mode": "0600"})
                .to_string();
        let resource = resource::parse(&format!("{NAME}.yaml"), &text, defaults)?;
        Ok(CompiledResource {
            // The backend `env` has its own spelling of these.
            template: Arc::new(Variables::new(resource.keys.clone())),
            resource: Arc::new(resource),
            version: ContentHash::of(text.as_bytes()),
            files: Vec::new(),
        })
    }
}
