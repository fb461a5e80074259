//! The wait queue of locks and elections, compatible with etcd's clients. Each waiter creates a key under the prefix,
//! named after its lease. The waiter with the oldest key holds the lock or leads.

use bytes::Bytes;

use super::position::{Position, position};
use crate::error::Error;
use crate::link::{Link, Retry};
use crate::mirror::{Follow, KeyRange};
use crate::ops;

#[derive(Debug)]
pub(crate) struct Waiter {
    pub(crate) key: Bytes,
    /// The key's create revision, used as the fencing token.
    pub(crate) token: i64,
    prefix: Vec<u8>,
}

/// The keys of the first and the last client ahead of a waiter.
struct Ahead {
    holder: Bytes,
    previous: Bytes,
}

impl Waiter {
    /// Joins the end of the queue `name`.
    pub(crate) async fn enqueue(
        link: &Link,
        name: &[u8],
        value: Bytes,
        lease: i64,
    ) -> Result<Self, Error> {
        let prefix = [name, b"/"].concat();
        let key = Bytes::from([&prefix[..], format!("{lease:x}").as_bytes()].concat());
        // One key per lease: a retried transaction finds the key that its first attempt created.
        let request = ops::txn(
            [ops::absent(&key)],
            [ops::put(&key, value, lease), ops::get_key(&key)],
            [ops::get_key(&key), ops::get_key(&key)],
        );
        let response = link.txn(Retry::Endless, request).await?;
        let own_kv = ops::key_of(&response, 1).ok_or_else(lost_error)?;
        Ok(Self {
            token: own_kv.create_revision,
            key,
            prefix,
        })
    }

    /// Returns the clients ahead of this waiter, if any, and the store revision.
    async fn predecessor(&self, link: &Link) -> Result<(Option<Ahead>, i64), Error> {
        let range = KeyRange::prefix(&self.prefix);
        let mut request = ops::read(&range);
        request.keys_only = true;
        let queue = link.range(Retry::Endless, request).await?;
        let waiters = queue.kvs.iter().map(|kv| (&kv.key[..], kv.create_revision));
        let revision = queue.header.unwrap_or_default().revision;
        match position(&self.key, self.token, waiters) {
            Position::First => Ok((None, revision)),
            Position::Behind(key) => {
                let previous = Bytes::copy_from_slice(key);
                let oldest = queue.kvs.iter().min_by_key(|kv| kv.create_revision);
                let holder = oldest.map_or(&previous, |kv| &kv.key).clone();
                Ok((Some(Ahead { holder, previous }), revision))
            }
            Position::Deleted => Err(lost_error()),
        }
    }

    /// Waits until this waiter is first and returns the store revision at that point. Fails if its key is lost. Safe to
    /// cancel: the key stays in the queue.
    pub(crate) async fn wait(&self, link: &Link) -> Result<i64, Error> {
        loop {
            match self.predecessor(link).await? {
                (None, revision) => return Ok(revision),
                (Some(ahead), _) => Follow::wait_absent(link, &ahead.previous).await?,
            }
        }
    }

    /// Returns the store revision if this waiter is first, or else the key of the holder.
    pub(crate) async fn is_first(&self, link: &Link) -> Result<Result<i64, Bytes>, Error> {
        let (ahead, revision) = self.predecessor(link).await?;
        Ok(ahead.map_or(Ok(revision), |ahead| Err(ahead.holder)))
    }
}

pub(super) fn lost_error() -> Error {
    Error::failed("session expired")
}
