//! TCP and Unix socket connections, with or without TLS. Independent of flags and of the store.
//!
//! `listener.rs` and `accept.rs` are the server side of a [`Stream`], and `dial.rs` is the client side. `tls/` loads,
//! verifies and reloads certificates. `socket_table.rs` lists the kernel's sockets, and `port_owner.rs` finds the
//! process that holds a port. `authority.rs` repairs an invalid header that Go clients send.

pub mod accept;
pub mod authority;
pub mod dial;
mod listener;
pub mod port_owner;
pub mod socket_table;
mod stream;
pub mod tls;

pub use self::listener::{Bound, Listener, Remote, Reuse, ShortPath, SocketFile, remove_stale};
pub use self::stream::{Socket, Stream};
