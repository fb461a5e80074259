//! The interface of a program that embeds a member and manages the cluster's membership itself.
//! It carries the connections between members, so the member needs no peer port and no certificates.

use std::fmt::Debug;
use std::io;

use futures::future::BoxFuture;
use transport::{Remote, Stream};

pub trait Manager: Debug + Send + Sync {
    /// Opens an authenticated connection to the member whose peer URL has this host.
    fn dial(&self, host: String) -> BoxFuture<'_, io::Result<Stream>>;

    /// Waits for an authenticated connection from another member. Must be safe to cancel.
    fn accept(&self) -> BoxFuture<'_, (Stream, Remote)>;

    /// The member was removed, or its data is older than what it acknowledged. It answers nothing any more, and
    /// its folder must not be used again. Without a manager, the process exits.
    fn dismissed(&self, reason: String);
}
