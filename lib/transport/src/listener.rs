//! Listens on a TCP port or a Unix socket.
//! Binding is separate from accepting, so that another runtime can do the accepting.

use std::fmt;
use std::io;
use std::net::{self, IpAddr, SocketAddr};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::FileTypeExt as _;
use std::os::unix::net as unix;
use std::path::{Path, PathBuf};

use tokio::net::{TcpListener, TcpSocket, UnixListener};

use crate::stream::Socket;

/// The remote end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remote {
    /// A TCP peer.
    Tcp(SocketAddr),
    /// A local process, connected through a Unix socket.
    Unix,
}

impl Remote {
    #[must_use]
    pub fn ip(&self) -> Option<IpAddr> {
        match self {
            // A dual-stack socket reports IPv4 peers as IPv4-mapped IPv6 addresses.
            Self::Tcp(address) => Some(address.ip().to_canonical()),
            Self::Unix => None,
        }
    }
}

impl fmt::Display for Remote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => address.fmt(f),
            Self::Unix => f.write_str("a local process"),
        }
    }
}

/// The listen backlog, as in tokio and Go. Larger than any burst observed.
const BACKLOG: u32 = 1024;

/// A bound socket that is not yet registered with a runtime, so it can move to another thread. Dropping it or its
/// listener removes the socket file, if any.
#[derive(Debug)]
pub enum Bound {
    Tcp(net::TcpListener),
    Unix(unix::UnixListener, SocketFile),
}

/// Removes a Unix socket's file on drop.
#[derive(Debug)]
pub struct SocketFile(PathBuf);

impl Drop for SocketFile {
    fn drop(&mut self) {
        // The file may already be gone.
        let _ = std::fs::remove_file(&self.0);
    }
}

/// The path of a socket file in a form that fits into a socket's address, which has 107 bytes.
#[derive(Debug)]
pub struct ShortPath {
    path: PathBuf,
    /// A long path is named through its open folder.
    _folder: Option<std::fs::File>,
}

impl ShortPath {
    pub fn to(path: &Path) -> io::Result<Self> {
        let parts = path.parent().zip(path.file_name());
        let Some((folder, name)) = parts.filter(|_| unix::SocketAddr::from_pathname(path).is_err())
        else {
            return Ok(Self {
                path: path.to_owned(),
                _folder: None,
            });
        };
        let folder = std::fs::File::open(folder)?;
        let path = Path::new(&format!("/proc/self/fd/{}", folder.as_raw_fd())).join(name);
        Ok(Self {
            path,
            _folder: Some(folder),
        })
    }
}

impl AsRef<Path> for ShortPath {
    fn as_ref(&self) -> &Path {
        &self.path
    }
}

/// Port sharing options.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reuse {
    /// Sets `SO_REUSEPORT`, so that several processes can listen on the port.
    pub port: bool,
}

impl Bound {
    /// Binds a TCP port. Must be called within a runtime.
    pub fn tcp(address: SocketAddr, reuse: Reuse) -> io::Result<Self> {
        let socket = if address.is_ipv4() {
            TcpSocket::new_v4()?
        } else {
            TcpSocket::new_v6()?
        };
        // Allow binding while old connections are in TIME_WAIT.
        socket.set_reuseaddr(true)?;
        if reuse.port {
            socket.set_reuseport(true)?;
        }
        socket.bind(address)?;
        Ok(Self::Tcp(socket.listen(BACKLOG)?.into_std()?))
    }

    /// Binds a Unix socket. Replaces a stale socket file, and fails if another process listens on it.
    pub fn unix(path: &Path) -> io::Result<Self> {
        let listener = match unix::UnixListener::bind(path) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && remove_stale(path)? => {
                unix::UnixListener::bind(path)?
            }
            bound => bound?,
        };
        listener.set_nonblocking(true)?;
        Ok(Self::Unix(listener, SocketFile(path.to_owned())))
    }

    /// Returns the local TCP address, or `None` for a Unix socket.
    pub fn address(&self) -> io::Result<Option<SocketAddr>> {
        match self {
            Self::Tcp(listener) => listener.local_addr().map(Some),
            Self::Unix(..) => Ok(None),
        }
    }

    /// Registers the socket with the current runtime, which must be the one that accepts.
    pub fn listen(self) -> io::Result<Listener> {
        match self {
            Self::Tcp(listener) => {
                listener.set_nonblocking(true)?;
                Ok(Listener::Tcp(TcpListener::from_std(listener)?))
            }
            Self::Unix(listener, file) => {
                Ok(Listener::Unix(UnixListener::from_std(listener)?, file))
            }
        }
    }
}

impl From<net::TcpListener> for Bound {
    fn from(listener: net::TcpListener) -> Self {
        Self::Tcp(listener)
    }
}

/// A socket that accepts connections.
#[derive(Debug)]
pub enum Listener {
    Tcp(TcpListener),
    Unix(UnixListener, SocketFile),
}

impl Listener {
    /// Accepts a connection. Safe to cancel: a pending connection stays in the backlog.
    pub async fn accept(&self) -> io::Result<(Socket, Remote)> {
        match self {
            Self::Tcp(listener) => {
                let (stream, from) = listener.accept().await?;
                Ok((Socket::Tcp(stream), Remote::Tcp(from)))
            }
            Self::Unix(listener, _) => {
                let (stream, _) = listener.accept().await?;
                Ok((Socket::Unix(stream), Remote::Unix))
            }
        }
    }
}

/// Removes `path` if it is a socket file without a listener, and returns whether it was one.
pub fn remove_stale(path: &Path) -> io::Result<bool> {
    if !std::fs::symlink_metadata(path)?.file_type().is_socket() {
        return Ok(false);
    }
    let refused = unix::UnixStream::connect(path).err();
    let is_stale = refused.is_some_and(|error| error.kind() == io::ErrorKind::ConnectionRefused);
    if is_stale {
        std::fs::remove_file(path)?;
    }
    Ok(is_stale)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_socket_file_left_behind_is_replaced_and_one_in_use_is_not() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("s");
        // Leaves its file, as a killed process does.
        drop(unix::UnixListener::bind(&path).unwrap());
        let listener = Bound::unix(&path).unwrap();
        let in_use = Bound::unix(&path).unwrap_err();
        assert_eq!(in_use.kind(), io::ErrorKind::AddrInUse);
        drop(listener);
        assert!(!path.exists());
        std::fs::write(&path, "a file of somebody").unwrap();
        let taken = Bound::unix(&path).unwrap_err();
        assert_eq!(taken.kind(), io::ErrorKind::AddrInUse);
        assert!(path.exists());
    }
}
