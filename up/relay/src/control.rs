//! The protocol of the control socket. A caller sends one byte, which may carry a file descriptor.
//!
//! | byte | the relay |
//! |---|---|
//! | [`SYNC`] | reads its table, and answers with its [`State`] |
//! | [`CALLER`] | serves the attached connection to the fleet's port |
//! | [`TAKE_OVER`] | sends each listener with its socket, then the control socket; retires after one more byte |
//! | [`COPY`] | sends each listener with its socket, those for TCP first, and goes on |
//! | [`STOP`] | closes its listeners, and gives its connections a limited time |
//! | [`WAIT`] | keeps the connection open as long as it runs |
//! | [`PING`] | closes the connection, even while it waits for the disk |
//!
//! Processes of different versions speak it with each other.

use std::io::{self, IoSlice, IoSliceMut, Read as _, Write as _};
use std::mem::MaybeUninit;
use std::net::Shutdown;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use catalog::relay::{Listener, SYNC, State};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use rustix::process::{Resource, getrlimit};
use tokio::io::{AsyncReadExt as _, Interest};

use crate::table::Folder;

pub(crate) const CALLER: u8 = b'c';
pub(crate) const TAKE_OVER: u8 = b't';
pub(crate) const COPY: u8 = b'k';
pub(crate) const STOP: u8 = b'q';
pub(crate) const WAIT: u8 = b'w';
pub(crate) const PING: u8 = b'p';

/// For each step of a handover, during which both processes do nothing else.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(2);

/// Listeners with their sockets.
pub(crate) type Sockets = Vec<(Listener, OwnedFd)>;

/// Sends a command to the current relay.
pub(crate) async fn call(
    folder: &Folder,
    command: u8,
    file: Option<BorrowedFd<'_>>,
) -> io::Result<tokio::net::UnixStream> {
    let stream = tokio::net::UnixStream::connect(folder.control_socket()).await?;
    send(&stream, &[command], file)?;
    Ok(stream)
}

pub(crate) async fn sync(folder: &Folder) -> io::Result<State> {
    let mut json = Vec::new();
    let mut stream = call(folder, SYNC, None).await?;
    stream.read_to_end(&mut json).await?;
    Ok(serde_json::from_slice(&json)?)
}

/// Reads a caller's command.
pub(crate) async fn command(stream: &tokio::net::UnixStream) -> io::Result<(u8, Option<OwnedFd>)> {
    stream
        .async_io(Interest::READABLE, || receive(stream))
        .await
}

/// The old relay's side of [`TAKE_OVER`]. It must go on accepting if this fails.
pub(crate) fn hand_over<'a>(
    stream: tokio::net::UnixStream,
    listeners: impl Iterator<Item = (&'a Listener, BorrowedFd<'a>)>,
    control: BorrowedFd<'_>,
) -> io::Result<()> {
    send_listeners(stream.into_std()?, listeners, Some(control))?.read_exact(&mut [0])
}

/// The new relay's side of [`TAKE_OVER`]. Returns the listeners and the control socket.
pub(crate) fn take_over(folder: &Folder) -> io::Result<(Sockets, OwnedFd)> {
    let mut stream = UnixStream::connect(folder.control_socket())?;
    stream.write_all(&[TAKE_OVER])?;
    let (listeners, control) = receive_listeners(stream.try_clone()?, u64::MAX)?;
    let control = control.ok_or(io::ErrorKind::InvalidData)?;
    stream.write_all(&[0])?;
    Ok((listeners, control))
}

/// The caller's side of [`COPY`]. It uses at most a quarter of the files that this process may open.
pub(crate) async fn copy(folder: &Folder) -> io::Result<Sockets> {
    let stream = call(folder, COPY, None).await?.into_std()?;
    let count_max = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX) / 4;
    Ok(
        tokio::task::spawn_blocking(move || receive_listeners(stream, count_max))
            .await??
            .0,
    )
}

/// `last` is the control socket in a handover.
pub(crate) fn send_listeners<'a>(
    stream: UnixStream,
    listeners: impl Iterator<Item = (&'a Listener, BorrowedFd<'a>)>,
    last: Option<BorrowedFd<'_>>,
) -> io::Result<UnixStream> {
    let mut stream = blocking(stream)?;
    for (listener, socket) in listeners {
        let json = serde_json::to_vec(listener)?;
        send(&stream, b"l", Some(socket))?;
        stream.write_all(&[&(json.len() as u64).to_be_bytes()[..], &json].concat())?;
    }
    send(&stream, b"c", last)?;
    Ok(stream)
}

/// Also returns the last socket, if one was sent.
pub(crate) fn receive_listeners(
    stream: UnixStream,
    count_max: u64,
) -> io::Result<(Sockets, Option<OwnedFd>)> {
    let (mut stream, mut listeners) = (blocking(stream)?, Vec::new());
    for _ in 0..count_max {
        let (kind, socket) = receive(&stream)?;
        if kind != b'l' {
            return Ok((listeners, socket));
        }
        let socket = socket.ok_or(io::ErrorKind::InvalidData)?;
        let mut length = [0; 8];
        stream.read_exact(&mut length)?;
        let mut json = Vec::new();
        (&stream)
            .take(u64::from_be_bytes(length))
            .read_to_end(&mut json)?;
        listeners.push((serde_json::from_slice(&json)?, socket));
    }
    Ok((listeners, None))
}

/// Like [`receive_listeners`], for a stream that stays open. After a failure it discards the rest, because a socket that
/// waits in the stream would keep its port for the life of this process.
pub(crate) fn receive_input(mut stream: UnixStream) -> io::Result<Sockets> {
    let received = receive_listeners(stream.try_clone()?, u64::MAX);
    stream.shutdown(Shutdown::Read)?;
    io::copy(&mut stream, &mut io::sink())?;
    Ok(received?.0)
}

fn blocking(stream: UnixStream) -> io::Result<UnixStream> {
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(HANDOVER_TIMEOUT))?;
    stream.set_write_timeout(Some(HANDOVER_TIMEOUT))?;
    Ok(stream)
}

pub(crate) fn send(
    stream: &impl AsFd,
    bytes: &[u8],
    file: Option<BorrowedFd<'_>>,
) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut attached = SendAncillaryBuffer::new(&mut space);
    if file.is_some() {
        attached.push(SendAncillaryMessage::ScmRights(file.as_slice()));
    }
    let flags = SendFlags::NOSIGNAL;
    sendmsg(stream, &[IoSlice::new(bytes)], &mut attached, flags)?;
    Ok(())
}

fn receive(stream: &impl AsFd) -> io::Result<(u8, Option<OwnedFd>)> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let (mut attached, mut byte) = (RecvAncillaryBuffer::new(&mut space), [0]);
    let buffers = &mut [IoSliceMut::new(&mut byte)];
    if recvmsg(stream, buffers, &mut attached, RecvFlags::CMSG_CLOEXEC)?.bytes == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let file = attached.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut files) => files.next(),
        _ => None,
    });
    Ok((byte[0], file))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_input_keeps_no_socket_open() {
        let (sender, input) = UnixStream::pair().unwrap();
        let (sent, mut other_end) = UnixStream::pair().unwrap();
        // A listener without its socket, as when this process has no free file descriptor.
        send(&sender, b"l", None).unwrap();
        send(&sender, b"c", Some(sent.as_fd())).unwrap();
        drop(sent);
        assert!(receive_input(input.try_clone().unwrap()).is_err());
        other_end.set_nonblocking(true).unwrap();
        assert_eq!(other_end.read(&mut [0]).unwrap(), 0);
        assert!(send(&sender, b"c", None).is_err());
    }
}
