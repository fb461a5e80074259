//! `muster config get`: the current settings, with the log's rule for secrets.

use std::collections::BTreeMap;

use agent::Failure;
use catalog::change::VALUES_PREFIX;
use catalog::grant::{OWN_KEYS, RECORDS};
use confd_templates::render::redact::Secrets;
use store_client::mirror::KeyRange;

use super::decide::input::folder;
use super::report;
use super::store::Store;

pub(super) async fn print(store: &Store, prefix: &str, is_json: bool) -> Result<(), Failure> {
    let folder = folder(prefix);
    let below = store.read(&KeyRange::prefix(folder.as_bytes())).await?;
    let own = store.read(&KeyRange::key(prefix.as_bytes())).await?;
    if below.is_none() && own.is_none() {
        return Err(
            Failure::new(format!("this user may not read {prefix}")).hint("name a narrower prefix")
        );
    }
    let mut values = BTreeMap::new();
    // A key under a lease belongs to a running program.
    for pair in below
        .iter()
        .chain(&own)
        .flatten()
        .filter(|pair| pair.lease == 0)
    {
        if let (Ok(key), Ok(value)) = (str::from_utf8(&pair.key), str::from_utf8(&pair.value))
            && ![OWN_KEYS, RECORDS, VALUES_PREFIX]
                .iter()
                .any(|other| key.starts_with(other))
        {
            values.insert(key, value);
        }
    }
    let secrets = Secrets::from_pairs(values.iter().map(|(key, value)| (*key, *value)));
    let shown = BTreeMap::from_iter(
        values
            .iter()
            .map(|(key, value)| (*key, secrets.redact_key(key, value))),
    );
    if is_json {
        report::print(&serde_json::json!(shown).to_string());
    } else if shown.is_empty() && prefix != "/" {
        return Err(unknown(store, prefix).await);
    } else if shown.is_empty() {
        report::print(&format!("there is no setting below {prefix}"));
    } else {
        shown
            .iter()
            .for_each(|(key, value)| report::print(&catalog::change::log::assignment(key, value)));
    }
    Ok(())
}

/// The error for a key or folder without a setting, with the nearest name beside it.
pub(super) async fn unknown(store: &Store, key: &str) -> Failure {
    let (parent, name) = key
        .trim_end_matches('/')
        .rsplit_once('/')
        .unwrap_or(("", key));
    let parent = format!("{parent}/");
    let keys = store.names(&parent).await.unwrap_or_default();
    let names = keys
        .iter()
        .filter_map(|key| key.strip_prefix(&parent)?.split('/').next());
    let near = syntax::spelling::nearest(name, names).filter(|near| *near != name);
    Failure::new(format!("there is no setting {key}")).maybe_hint(near.map(|near| {
        format!(
            "did you mean {parent}{}?",
            syntax::terminal::printable(near)
        )
    }))
}
