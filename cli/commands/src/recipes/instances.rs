//! Reads and encodes service instances in the native layout, which the registrator and confd also use.
//! Shared by the `service` and `balance` commands.

use catalog::layout::{Kind, Layout};
use catalog::record::Record;
use store_client::link::{Link, Retry};
use store_client::mirror::KeyRange;
use store_client::ops;
use store_ctl::failure::Failure;

#[derive(Clone, Debug)]
pub(crate) struct Registry {
    layout: Layout,
}

impl Registry {
    pub(crate) fn new(prefix: &str) -> Self {
        Self {
            layout: Layout::new(Kind::Native, prefix),
        }
    }

    /// Returns the key and value for a record. Fails if its name is not valid in a key.
    pub(crate) fn entry(&self, record: &Record) -> Result<(String, String), Failure> {
        let invalid = |reason: String| Failure::bad_arguments(reason);
        let entries = self.layout.entries(record);
        let entries = entries.map_err(|reason| invalid(reason.to_string()))?;
        let entry = entries.into_iter().next();
        let entry =
            entry.ok_or_else(|| invalid("the layout produced no key for the record".into()))?;
        Ok((entry.key, entry.value))
    }

    /// The key range of one service, or of all services.
    pub(crate) fn range(&self, name: Option<&str>) -> KeyRange {
        let root = self.layout.root();
        match name {
            None => KeyRange::prefix(root.as_bytes()),
            Some(name) => KeyRange::prefix(format!("{root}{name}/").as_bytes()),
        }
    }

    /// Parses a key and value. Returns `None` if they are not a native record, or if only the relay reaches its port.
    pub(crate) fn record(&self, key: &[u8], value: &[u8]) -> Option<Record> {
        let key = std::str::from_utf8(key).ok()?;
        self.layout
            .read(key, value)
            .ok()?
            .record
            .map(|record| *record)
            .filter(|record| !record.is_unpublished() && !record.is_stand_in())
    }

    /// Reads the instances of one service, or of all services, in key order.
    pub(crate) async fn read(
        &self,
        link: &Link,
        name: Option<&str>,
    ) -> Result<Vec<Record>, Failure> {
        let request = ops::read(&self.range(name));
        let found = link.range(Retry::Short, request).await?;
        for kv in &found.kvs {
            warn_if_invalid(&kv.key, &kv.value);
        }
        let record = |kv: &store_proto::mvccpb::KeyValue| self.record(&kv.key, &kv.value);
        let records = found.kvs.iter().filter_map(record);
        // Service names may contain slashes, so the prefix can also match other services.
        Ok(records
            .filter(|record| name.is_none_or(|name| record.name == name))
            .collect())
    }
}

/// Reports a value that is meant as a native record but that readers skip.
pub(crate) fn warn_if_invalid(key: &[u8], value: &[u8]) {
    if let Err(error) = Record::from_json(value)
        && serde_json::from_slice(value)
            .is_ok_and(|json: serde_json::Value| json.get("address").is_some())
    {
        eprintln!("warning: {} is skipped: {error}", key.escape_ascii());
    }
}

/// Formats an instance's `address:port`.
pub(crate) fn host_port(record: &Record) -> String {
    std::net::SocketAddr::new(record.address, record.port).to_string()
}

pub(crate) fn no_instance_error(name: &str) -> Failure {
    Failure::error(format!("no instance of {name} takes traffic"))
        .hint("run `service list` to see the registered instances and their states")
}
