//! The folders of the Unix sockets through which the proxy sends requests to other hosts of a fleet. Only the workers'
//! account may enter them, because a request on such a socket passes no password and no address list.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, chown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use confd::decide::resource::Account;
use confd::deliver::accounts;

/// The folder of the relay's sockets. The relay may outlive the proxy, so only it removes them.
pub(crate) const RELAY_FOLDER: &str = "relay";
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

pub(crate) fn folder(proxy_folder: &Path) -> PathBuf {
    proxy_folder.join("hop")
}

/// `account` is that of the workers, as in `Front::user`.
pub(crate) fn create(folder: &Path, account: Option<&str>) -> io::Result<()> {
    let mut builder = fs::DirBuilder::new();
    builder.recursive(true).mode(0o700).create(folder)?;
    let name = account.and_then(|account| account.split(' ').next());
    let user = name.and_then(|name| accounts::user(&Account::Name(name.to_owned())).ok());
    chown(folder, user, None)
}

/// Removes all sockets before a start. nginx cannot bind a path that a killed one left.
pub(crate) fn clear(folder: &Path) {
    remove(&list(folder), "");
}

/// Removes the sockets that nothing listens on. haproxy never removes one, and nginx not after a failed reload.
pub(crate) async fn sweep(folder: PathBuf) {
    loop {
        tokio::time::sleep(SWEEP_INTERVAL).await;
        // The files first, so that the table has every socket that is in use.
        let paths = list(&folder);
        if !paths.is_empty()
            && let Ok(table) = fs::read("/proc/net/unix")
        {
            remove(&paths, &String::from_utf8_lossy(&table));
        }
    }
}

fn list(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).collect()
}

/// Keeps the paths in `table`, the kernel's list of sockets (proc_net(5)). haproxy binds `NAME.PID.tmp` and renames it.
fn remove(paths: &[PathBuf], table: &str) {
    let name = |path: &Path| Some(path.file_name()?.to_str()?.split('.').next()?.to_owned());
    let bound = table.lines().filter_map(|line| line.rsplit(' ').next());
    let bound: BTreeSet<String> = bound.filter_map(|path| name(Path::new(path))).collect();
    for path in paths {
        if !name(path).is_some_and(|name| bound.contains(&name)) {
            // The proxy reports a path that it cannot bind.
            let _ = fs::remove_file(path);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn only_sockets_without_a_listener_are_removed() {
        let home = tempfile::tempdir().unwrap();
        let path = |name: &str| home.path().join(name);
        // Not a closed listener: a child that another test forks would keep that open until its exec.
        fs::write(path("0ld"), "").unwrap();
        let _open = ["1n-use", "2nd.7.tmp"].map(|name| UnixListener::bind(path(name)).unwrap());
        fs::rename(path("2nd.7.tmp"), path("2nd")).unwrap();
        let table = fs::read("/proc/net/unix").unwrap();
        remove(&list(home.path()), &String::from_utf8_lossy(&table));
        let left = ["0ld", "1n-use", "2nd"].map(|name| path(name).exists());
        assert_eq!(left, [false, true, true]);
    }
}
