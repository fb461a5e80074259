//! This host's instances, and connections to them. A caller names an instance and never an address.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use agent::process::boot_id;
use catalog::relay::Instance;
use http::StatusCode;
use socket2::{Domain, SockRef, TcpKeepalive, Type};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::timeout;
use transport::Socket;

use crate::budget::Budget;
use crate::limits::{CONNECT_TIMEOUT, INSTANCE_GRACE, LINGER, UNKNOWN_WAIT};
use crate::pipe::Resettable as _;

/// A container that is removed by force takes its sockets with it and sends nothing.
const KEEPALIVE: Duration = Duration::from_secs(15);

/// The status of a host that has no room for a connection. It says nothing about the instance.
pub(crate) const BUSY: StatusCode = StatusCode::SERVICE_UNAVAILABLE;

/// The status for an instance that has not answered in time. Its listen queue may only be full.
pub(crate) const LATE: StatusCode = StatusCode::GATEWAY_TIMEOUT;

pub(crate) struct Instances {
    /// By id, each with the time at which it left the table.
    known: RefCell<BTreeMap<String, (Instance, Option<Instant>)>>,
    changed: Notify,
    budget: Rc<Budget>,
}

impl Instances {
    pub(crate) fn new(budget: Rc<Budget>) -> Self {
        Self {
            known: RefCell::default(),
            changed: Notify::new(),
            budget,
        }
    }

    pub(crate) fn set<'a>(&self, table: impl Iterator<Item = (&'a String, &'a Instance)>) {
        let mut known = self.known.borrow_mut();
        known.retain(|_, (_, left)| left.get_or_insert_with(Instant::now).elapsed() < LINGER);
        known.extend(table.map(|(id, instance)| (id.clone(), (instance.clone(), None))));
        self.changed.notify_waiters();
    }

    /// Also returns whether the instance has reset the connection already. The error is the status for the caller.
    pub(crate) async fn connect(&self, id: &str) -> Result<(Socket, bool), StatusCode> {
        let Ok((instance, left)) = timeout(UNKNOWN_WAIT, self.find(id)).await else {
            let text =
                "the relay refused a connection to an instance that is not registered on this host";
            self.budget.warn(text.to_owned());
            return Err(StatusCode::NOT_FOUND);
        };
        // The address of a container that has ended may be another's by now.
        let has_ended = || {
            instance.process.as_ref().is_some_and(|run| {
                !run.starts_with(boot_id()) || place::is_present(run) == Some(false)
            })
        };
        let address = instance.address;
        if has_ended() || left.is_some_and(|left| left.elapsed() >= INSTANCE_GRACE) {
            tracing::debug!(%address, "the instance has left");
            return Err(StatusCode::GONE);
        }
        let connected = timeout(CONNECT_TIMEOUT, dial(address)).await;
        let socket = connected.unwrap_or_else(|elapsed| Err(elapsed.into()));
        let (socket, was_reset) = socket.map_err(|error| {
            let text = format!("the relay cannot connect to the instance at {address}: {error}");
            self.budget.warn(text);
            match error.kind() {
                ErrorKind::AddrNotAvailable | ErrorKind::OutOfMemory => BUSY,
                ErrorKind::TimedOut => LATE,
                _ => StatusCode::BAD_GATEWAY,
            }
        })?;
        // The next container may have answered a repeated SYN.
        if has_ended() {
            return Err(StatusCode::GONE);
        }
        // Without these options, replies are only later and a vanished instance is noticed only at the next write.
        let _ = socket.set_nodelay(true);
        let keepalive = TcpKeepalive::new().with_time(KEEPALIVE);
        let _ = SockRef::from(&socket).set_tcp_keepalive(&keepalive.with_interval(KEEPALIVE / 3));
        let socket = Socket::Tcp(socket);
        socket.set_resets(true);
        Ok((socket, was_reset))
    }

    async fn find(&self, id: &str) -> (Instance, Option<Instant>) {
        loop {
            if let Some(found) = self.known.borrow().get(id) {
                return found.clone();
            }
            self.changed.notified().await;
        }
    }
}

/// A server may accept, write and reset before this process runs again. tokio takes that for a failed connection, and
/// drops the data.
async fn dial(address: SocketAddr) -> io::Result<(TcpStream, bool)> {
    let kind = Type::STREAM.nonblocking();
    let socket = socket2::Socket::new(Domain::for_address(address), kind, None)?;
    if let Err(error) = socket.connect(&address.into())
        && error.raw_os_error() != Some(rustix::io::Errno::INPROGRESS.raw_os_error())
    {
        return Err(error);
    }
    let socket = TcpStream::from_std(socket.into())?;
    socket.writable().await?;
    match socket.take_error()? {
        None => Ok((socket, false)),
        // The server had ended its output before the reset.
        Some(error) if error.kind() == ErrorKind::BrokenPipe => Ok((socket, false)),
        Some(error) if error.kind() == ErrorKind::ConnectionReset => Ok((socket, true)),
        Some(error) => Err(error),
    }
}
