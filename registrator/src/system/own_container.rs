//! Finds the container in which this process runs. Docker and Podman mount `/etc/hostname` from a folder that is named after
//! the container's id. A container that uses the network of another one gets that one's file.

use agent::process::{MountInfo, mounts};
use serde::{Deserialize, Serialize};

const ID_DIGITS: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OwnContainer {
    pub(crate) id: String,
    /// The device and the folder of the engine's containers. It tells the engines of one kernel apart.
    pub(crate) folder: String,
}

pub(crate) fn find() -> Option<OwnContainer> {
    in_mounts(&mounts())
}

fn in_mounts(mounts: &[MountInfo]) -> Option<OwnContainer> {
    let mut names = mounts
        .iter()
        .filter(|mount| mount.mount_point == *"/etc/hostname");
    names.find_map(|mount| {
        let path = mount.root.strip_suffix("/hostname")?;
        let (folder, id) = path.trim_end_matches("/userdata").rsplit_once('/')?;
        let is_id = id.len() == ID_DIGITS && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_id.then(|| OwnContainer {
            id: id.to_owned(),
            folder: format!("{} {folder}", mount.majmin),
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_is_read_from_the_mount_of_the_host_name() {
        let id = "0a".repeat(32);
        for (source, target, folder) in [
            ("/docker/ID/hostname", "/etc/hostname", Some("/docker")),
            ("/pod/ID/userdata/hostname", "/etc/hostname", Some("/pod")),
            ("/docker/ID/hostname", "/host/etc/hostname", None),
            ("/etc/hostname", "/etc/hostname", None),
        ] {
            let source = source.replace("ID", &id);
            let mounts = ["/ /", &format!("{source} {target}")].map(|paths| {
                MountInfo::from_line(&format!("2 1 8:1 {paths} rw - ext4 /dev/a rw")).unwrap()
            });
            let expected = folder.map(|folder| OwnContainer {
                id: id.clone(),
                folder: format!("8:1 {folder}"),
            });
            assert_eq!(in_mounts(&mounts), expected, "{source} at {target}");
        }
    }
}
