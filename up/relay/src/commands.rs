//! Accepts connections to the control socket. Callers and pings are handled here, because the process may be waiting for
//! the disk. All other commands go to the process, which executes one at a time.

use std::os::fd::{AsFd, BorrowedFd};
use std::rc::Rc;
use std::time::Duration;

use tokio::net::{TcpStream, UnixListener, UnixStream};
use tokio::sync::mpsc::UnboundedSender;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{sleep, timeout};

use crate::control::{self, CALLER, PING};
use crate::limits::COMMAND_TIMEOUT;
use crate::receiver::Receiver;

/// After a failed `accept`, as without a free file descriptor.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// Unbounded, because each entry holds one of the process's file descriptors.
pub(crate) type Queue = UnboundedSender<(u8, UnixStream)>;

/// Accepts until it is dropped.
pub(crate) struct ControlSocket {
    listener: Rc<UnixListener>,
    /// Of its file.
    pub(crate) inode: u64,
    task: JoinHandle<()>,
}

impl ControlSocket {
    pub(crate) fn serve(
        listener: UnixListener,
        inode: u64,
        receiver: Rc<Receiver>,
        queue: Queue,
    ) -> Self {
        let listener = Rc::new(listener);
        let task = spawn_local(accept_all(Rc::clone(&listener), receiver, queue));
        Self {
            listener,
            inode,
            task,
        }
    }
}

impl AsFd for ControlSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.listener.as_fd()
    }
}

impl Drop for ControlSocket {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn accept_all(listener: Rc<UnixListener>, receiver: Rc<Receiver>, queue: Queue) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => drop(spawn_local(read(
                stream,
                Rc::clone(&receiver),
                queue.clone(),
            ))),
            Err(_) => sleep(RETRY_PAUSE).await,
        }
    }
}

async fn read(stream: UnixStream, receiver: Rc<Receiver>, queue: Queue) {
    match timeout(COMMAND_TIMEOUT, control::command(&stream)).await {
        Ok(Ok((CALLER, Some(file)))) => {
            if let Ok(socket) = TcpStream::from_std(file.into()) {
                spawn_local(receiver.serve(socket));
            }
        }
        Ok(Ok((PING, _)) | Err(_)) | Err(_) => {}
        // Fails only while the process ends.
        Ok(Ok((command, _))) => drop(queue.send((command, stream))),
    }
}
