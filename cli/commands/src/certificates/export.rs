//! `muster certs export`: finds a name's certificate and key, for a server that is not behind the proxy.
//! `export_folder.rs` writes the files.

use std::path::{Path, PathBuf};

use agent::clock::unix_seconds;
use catalog::certificate::{IMPORTED_PREFIX, ORDERED_PREFIX, Stored, covers, is_within};
use certs::choice::Index;
use certs::{Bundle, Leaf, SealingKey, authority};
use serde_json::json;
use store_client::link::Link;
use store_ctl::failure::Failure;

use super::rows::{date, timestamp};
use super::survey::{Survey, list};
use super::{Outcome, export_folder, import};

pub(super) async fn run(
    link: &Link,
    survey: &Survey,
    name: &str,
    folder: &Path,
    key_file: Option<PathBuf>,
) -> Result<Outcome, Failure> {
    let key = import::sealing_key(survey, key_file)?;
    let bundle = match stored(link, name, &key).await? {
        Some(bundle) => bundle,
        None => local(survey, name, &key)?,
    };
    let (place, end) = (folder.display(), date(bundle.leaf.not_after));
    if bundle.leaf.not_after < unix_seconds() {
        let text = format!("the certificate of {name} has expired on {end}");
        return Err(Failure::error(text).hint("`muster certs` shows why it was not renewed"));
    }
    let has_changed = export_folder::write(folder, &bundle)
        .map_err(|error| Failure::error(format!("write into {place}: {error}")))?;
    let result = if has_changed {
        "exported"
    } else {
        "up to date"
    };
    Ok(Outcome::new(
        json!({"name": name, "result": result, "folder": place.to_string(), "not_after": timestamp(bundle.leaf.not_after)}),
        format!("{name}: {result}, ends {end}\n"),
    ))
}

/// The ordered or imported certificate that the proxy serves for the name. Of an RSA and an ECDSA one, the one that lasts longer.
async fn stored(link: &Link, name: &str, key: &SealingKey) -> Result<Option<Bundle>, Failure> {
    let mut pairs = list(link, ORDERED_PREFIX).await?;
    pairs.extend(list(link, IMPORTED_PREFIX).await?);
    let (mut bundles, mut refusal) = (Vec::new(), None);
    for pair in pairs {
        let stored = serde_json::from_slice::<Stored>(&pair.value).ok();
        let Some(stored) = stored.filter(|stored| is_for(&stored.chain, name)) else {
            continue;
        };
        match Bundle::open(&stored, key, &String::from_utf8_lossy(&pair.key)) {
            Ok(bundle) => bundles.push(bundle),
            Err(error) => refusal = Some(error),
        }
    }
    let chosen = Index::new(&bundles).choose(name, unix_seconds());
    let longest = chosen
        .into_iter()
        .max_by_key(|bundle| bundle.leaf.not_after);
    match (longest, refusal) {
        (Some(bundle), _) => Ok(Some(bundle.clone())),
        (None, Some(error)) => Err(Failure::error(format!("open the key of {name}: {error}"))),
        (None, None) => Ok(None),
    }
}

fn is_for(pem: &str, name: &str) -> bool {
    let names = Leaf::from_pem(pem).map(|leaf| leaf.names);
    (names.iter().flatten()).any(|pattern| pattern == name || covers(pattern, name))
}

/// A certificate of the local CA, for a route with a private name.
fn local(survey: &Survey, name: &str, key: &SealingKey) -> Result<Bundle, Failure> {
    let mut files = (survey.front_ends.iter()).flat_map(|front_end| &front_end.proxy.files);
    if files.any(|pem| is_for(pem, name)) {
        let text = format!("the certificate of {name} is a file in the proxy's --proxy-certs");
        return Err(Failure::error(text).hint("use that file, or run `muster certs import` on it"));
    }
    if !(survey.facts.hosts.keys()).any(|host| host == name || covers(host, name)) {
        let text = format!("there is no route and no certificate named {name}");
        return Err(Failure::error(text).hint("`muster routes` lists the routes, and `muster explain CONTAINER` says why a container has none"));
    }
    let may_sign = |pem: &&str| {
        let domains = Leaf::from_pem(pem).and_then(|leaf| leaf.permitted_domains());
        authority::is_of_key(pem, key.id())
            && (domains.iter().flatten()).any(|domain| is_within(name, domain))
    };
    let Some(issuer) = survey.authorities().into_keys().find(may_sign) else {
        let hint = "start `muster up` with --acme, or run `muster certs import`; `muster certs` shows an order in progress";
        return Err(Failure::error(format!("{name} has no certificate yet")).hint(hint));
    };
    authority::exported(key, issuer, name, unix_seconds())
        .map_err(|error| Failure::error(error.to_string()))
}
