//! The Unix socket through which commands such as `muster invite` reach the running `muster up`. Only its own user and
//! root are served: any local process can write to the store, but an invitation also gives out the sealing key.

use std::io;
use std::path::PathBuf;

use agent::Failure;
use tokio::net::{UnixListener, UnixStream};
use transport::ShortPath;

use crate::folder::{CONTROL_SOCKET, Folder};
use crate::message::{Command, Outcome, Problem};
use crate::wire;

fn connect(folder: &Folder) -> io::Result<std::os::unix::net::UnixStream> {
    let path = ShortPath::to(&folder.path(CONTROL_SOCKET))?;
    std::os::unix::net::UnixStream::connect(path)
}

pub(crate) struct Control {
    listener: UnixListener,
    path: PathBuf,
}

impl Control {
    /// Replaces a socket that a crash has left. The caller has checked [`Folder::is_in_use`].
    pub(crate) fn bind(folder: &Folder) -> io::Result<Self> {
        let path = ShortPath::to(&folder.path(CONTROL_SOCKET))?;
        // If it stays, binding reports it.
        let _ = std::fs::remove_file(&path);
        Ok(Self {
            listener: UnixListener::bind(path)?,
            path: folder.path(CONTROL_SOCKET),
        })
    }

    /// Safe to cancel.
    pub(crate) async fn accept(&self) -> io::Result<UnixStream> {
        let (stream, _) = self.listener.accept().await?;
        let user = stream.peer_cred()?.uid();
        let is_allowed = user == 0 || user == rustix::process::geteuid().as_raw();
        is_allowed
            .then_some(stream)
            .ok_or(io::ErrorKind::PermissionDenied.into())
    }
}

impl Drop for Control {
    fn drop(&mut self) {
        // The next start replaces it.
        let _ = std::fs::remove_file(&self.path);
    }
}

/// Sends a command to the `muster up` that runs with this data folder.
pub async fn ask(folder: &Folder, command: &Command) -> Result<Outcome, Failure> {
    if serde_json::to_vec(command).is_ok_and(|json| json.len() > wire::OTHER_BYTES_MAX) {
        let limit = wire::OTHER_BYTES_MAX >> 10;
        let problem = format!("the arguments are larger than the limit of {limit} KiB");
        return Err(Failure::new(problem).hint("replace a list of host names with a wildcard"));
    }
    let path = folder.0.display();
    let stream = connect(folder).map_err(|error| match error.kind() {
        io::ErrorKind::PermissionDenied => {
            Failure::during(&format!("reach muster up in {path}"), &error)
                .hint("run this with sudo")
        }
        _ => Failure::new(format!(
            "muster does not answer at {path}: no `muster up` with its own store uses this data folder"
        ))
        .hint(format!(
            "start muster with `sudo systemctl start muster` or `muster up --proxy`{}; use sudo if it runs as root, or --data-dir if it has another folder",
            match command {
                Command::Recover { .. } => ", unless you restore a backup with --from FILE",
                _ => "",
            }
        )),
    })?;
    let exchange = async {
        stream.set_nonblocking(true)?;
        let mut stream = UnixStream::from_std(stream)?;
        wire::send(&mut stream, command).await?;
        wire::receive::<Result<Outcome, Problem>>(&mut stream, wire::MEMBER_BYTES_MAX).await
    };
    let reply = exchange.await.map_err(|error| {
        Failure::during("get a reply from muster up", &error)
            .hint("run this as its user or as root, with the same version of muster")
    })?;
    Ok(reply?)
}
