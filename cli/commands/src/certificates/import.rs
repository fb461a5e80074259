//! `muster certs import`: seals the keys of certificates from files, and stores them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::PathBuf;

use agent::clock::unix_seconds;
use catalog::certificate::IMPORTED_PREFIX;
use catalog::hash::fnv_1a;
use certs::choice::Index;
use certs::{Bundle, Leaf, SealingKey};
use serde_json::json;
use store_client::link::{Link, Retry};
use store_client::ops;
use store_ctl::failure::Failure;

use super::Outcome;
use super::rows::{date, timestamp};
use super::survey::Survey;

/// Certificates in one transaction: below etcd's limits of 128 operations and 1.5 MiB.
const WRITES_MAX: usize = 64;

pub(super) async fn run(
    link: &Link,
    survey: &Survey,
    paths: &[PathBuf],
    key_file: Option<PathBuf>,
) -> Result<Outcome, Failure> {
    let key = sealing_key(survey, key_file)?;
    for path in paths {
        path.metadata()
            .map_err(|error| Failure::error(format!("read {}: {error}", path.display())))?;
    }
    let found = certs::folder::read_all(paths)
        .map_err(|error| Failure::error(format!("read the certificates: {error}")))?;
    let (index, now) = (Index::new(&found.bundles), unix_seconds());
    // An ACME client's archive also has every earlier certificate.
    let names: BTreeSet<&String> = found
        .bundles
        .iter()
        .flat_map(|bundle| &bundle.leaf.names)
        .collect();
    let chosen = names.into_iter().flat_map(|name| index.choose(name, now));
    let chosen: BTreeMap<String, &Bundle> = chosen
        .map(|bundle| (store_key(&bundle.leaf), bundle))
        .collect();
    let mut left_out = Vec::from_iter(
        found
            .faults
            .iter()
            .map(|(path, reason)| format!("{}: {reason}", path.display())),
    );
    let (mut writes, mut imported, mut text) = (Vec::new(), Vec::new(), String::new());
    for (store_key, bundle) in chosen {
        let leaf = &bundle.leaf;
        if !leaf.is_valid_at(now) {
            left_out.push(format!(
                "{}: it is valid from {} until {}",
                bundle.origin,
                date(leaf.not_before),
                date(leaf.not_after)
            ));
            continue;
        }
        let stored = bundle
            .seal(&key)
            .map_err(|error| Failure::error(error.to_string()))?;
        writes.push(ops::put(store_key, json!(stored).to_string(), 0));
        imported.push(json!({"names": leaf.names, "not_after": timestamp(leaf.not_after)}));
        let _ = writeln!(
            text,
            "{}: imported, ends {}",
            leaf.names.join(", "),
            date(leaf.not_after)
        );
    }
    for line in &left_out {
        eprintln!("left out: {}", line.replace(char::is_control, "?"));
    }
    if writes.is_empty() {
        return Err(Failure::error("no usable certificate was found")
            .hint("name the certificate and its key, or a folder with both"));
    }
    for part in writes.chunks(WRITES_MAX) {
        link.txn(Retry::Short, ops::txn([], part, [])).await?;
    }
    Ok(Outcome {
        json: json!({"imported": imported, "left_out": left_out}),
        text,
        is_complete: left_out.is_empty(),
    })
}

/// A later certificate with the same names and kind of key replaces this one.
fn store_key(leaf: &Leaf) -> String {
    let names = BTreeSet::from_iter(&leaf.names);
    let hash = fnv_1a(names.into_iter().flat_map(|name| name.bytes().chain([0])));
    format!(
        "{IMPORTED_PREFIX}{}/{}-{hash:016x}",
        leaf.names[0],
        leaf.key_kind.name()
    )
}

/// Refuses a key that no proxy has.
pub(super) fn sealing_key(survey: &Survey, given: Option<PathBuf>) -> Result<SealingKey, Failure> {
    const HINT: &str = "run this as the user of `muster up`, with sudo if that is root, or name the sealing.key of its data folder with --sealing-key";
    let file = given.unwrap_or_else(|| {
        crate::data_dir::default_data_dir()
            .unwrap_or_default()
            .join("sealing.key")
    });
    let key =
        SealingKey::read(&file).map_err(|error| Failure::error(agent::chain(&error)).hint(HINT))?;
    let authorities = survey.authorities();
    let has_key = |pem: &&str| certs::authority::is_of_key(pem, key.id());
    if !authorities.is_empty() && !authorities.keys().any(has_key) {
        return Err(
            Failure::error(format!("no proxy has the sealing key {}", file.display())).hint(HINT),
        );
    }
    Ok(key)
}
