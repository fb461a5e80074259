//! The reads of `muster config`, and its connection.
//! A refusal names the keys that the user lacks a right to.

use std::collections::{BTreeMap, BTreeSet};

use agent::Failure;
use catalog::change::ORDER_KEY;
use serde::de::DeserializeOwned;
use store_client::access::ConnectionArgs;
use store_client::channel::Connection;
use store_client::error::{Error, Kind};
use store_client::link::{Link, Retry};
use store_client::mirror::KeyRange;
use store_client::ops;
use store_proto::etcdserverpb::{TxnRequest, TxnResponse};
use store_proto::mvccpb::KeyValue;

use super::decide::input::Wanted;
use super::decide::lists::Stored;
use super::decide::log::{ENTRIES_PREFIX, Edit, Edits};
use super::decide::proposal::{KEYS_MAX, Proposal};
use crate::store::unreachable;

pub(super) struct Store {
    pub(super) link: Link,
}

impl Store {
    pub(super) async fn open(flags: &ConnectionArgs) -> Result<Self, Failure> {
        let connection = Connection::open(&registrator::node::store(flags.clone())?)
            .await
            .map_err(unreachable)?;
        Ok(Self {
            link: Link::new(connection).await.map_err(unreachable)?,
        })
    }

    /// `need` completes "this user may not …".
    pub(super) async fn txn(
        &self,
        request: TxnRequest,
        need: &str,
    ) -> Result<TxnResponse, Failure> {
        self.link
            .txn(Retry::Short, request)
            .await
            .map_err(|error| failure(error, need))
    }

    pub(super) async fn names(&self, prefix: &str) -> Result<Vec<String>, Failure> {
        let request = ops::txn(
            [],
            [ops::get_keys(&KeyRange::prefix(prefix.as_bytes()), 0)],
            [],
        );
        let found = self.txn(request, &format!("read {prefix}")).await?;
        Ok(ops::kvs_of(&found, 0)
            .iter()
            .map(|pair| String::from_utf8_lossy(&pair.key).into_owned())
            .collect())
    }

    pub(super) async fn lists(&self, lists: BTreeSet<&str>) -> Result<Stored, Failure> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let mut stored = Stored::new();
        for list in lists {
            let request = ops::read(&KeyRange::prefix(format!("{list}/").as_bytes()));
            let found = self.link.range(Retry::Short, request).await;
            let found = found.map_err(|error| failure(error, &format!("read {list}/")))?;
            for pair in found.kvs {
                stored.insert(text(&pair.key), (text(&pair.value), pair.create_revision));
            }
        }
        Ok(stored)
    }

    /// `None` if the user may not read the range.
    pub(super) async fn read(&self, range: &KeyRange) -> Result<Option<Vec<KeyValue>>, Failure> {
        match self.link.range(Retry::Short, ops::read(range)).await {
            Ok(found) => Ok(Some(found.kvs)),
            Err(error) if error.kind == Kind::Forbidden => Ok(None),
            Err(error) => Err(unreachable(error)),
        }
    }

    /// `None` if the value is missing or invalid, or if the user may not read it.
    pub(super) async fn json<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, Failure> {
        let found = self
            .read(&KeyRange::key(key.as_bytes()))
            .await?
            .unwrap_or_default();
        Ok(found
            .first()
            .and_then(|pair| serde_json::from_slice(&pair.value).ok()))
    }

    /// The valid values below a prefix that the user may read, by the rest of their keys.
    pub(super) async fn all<T: DeserializeOwned>(
        &self,
        prefix: &str,
    ) -> Result<BTreeMap<String, T>, Failure> {
        let found = self
            .read(&KeyRange::prefix(prefix.as_bytes()))
            .await?
            .unwrap_or_default();
        let parse = |pair: &KeyValue| {
            Some((
                String::from_utf8_lossy(pair.key.get(prefix.len()..)?).into_owned(),
                serde_json::from_slice(&pair.value).ok()?,
            ))
        };
        Ok(found.iter().filter_map(parse).collect())
    }

    pub(super) async fn propose(&self, wanted: &Wanted) -> Result<Proposal, Failure> {
        let numbers = self.names(ENTRIES_PREFIX).await?;
        let last = numbers
            .iter()
            .filter_map(|key| key[ENTRIES_PREFIX.len()..].parse().ok())
            .max();
        let order = self
            .txn(
                ops::txn([], [ops::get_key(ORDER_KEY)], []),
                &format!("read {ORDER_KEY}"),
            )
            .await?;
        let (mut edits, mut revision) = (Edits::new(), 0);
        for part in Vec::from_iter(wanted).chunks(KEYS_MAX) {
            let reads = Vec::from_iter(part.iter().map(|(key, _)| ops::get_key(key)));
            let found = self
                .txn(ops::txn([], reads, []), "read all of these keys")
                .await?;
            revision = ops::revision_of(&found);
            for (at, &(key, new)) in part.iter().enumerate() {
                let pair = ops::key_of(&found, at);
                let (old, revision) = (
                    pair.map(|pair| setting(key, pair)).transpose()?,
                    pair.map_or(0, |pair| pair.mod_revision),
                );
                edits.insert(
                    key.clone(),
                    Edit {
                        old,
                        new: new.clone(),
                        revision,
                        ..Edit::default()
                    },
                );
            }
        }
        Proposal::new(
            edits,
            revision,
            last.unwrap_or(0),
            ops::key_of(&order, 0).map_or(0, |pair| pair.mod_revision),
        )
    }
}

fn setting(key: &str, pair: &KeyValue) -> Result<String, Failure> {
    let refusal = |problem: &str| {
        Failure::new(format!("the key {key} {problem}"))
            .hint("no key was changed; `muster ctl put` writes any key")
    };
    match pair.lease {
        0 => String::from_utf8(pair.value.to_vec()).map_err(|_| refusal("does not hold text")),
        _ => Err(refusal(
            "is under a lease, so it belongs to a running program",
        )),
    }
}

pub(super) fn failure(error: Error, need: &str) -> Failure {
    match error.kind {
        Kind::Forbidden => Failure::new(format!("this user may not {need}: {}", error.message))
            .hint("run the command on a member, or as a user with the rights that the manual lists for `muster config`"),
        _ => unreachable(error),
    }
}
