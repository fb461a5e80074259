//! `muster explain` for DNS names: reads the registry once and returns the explanation.
//! `explain.rs` builds the text.

use std::time::Duration;

use agent::Failure;
use catalog::overrides;
use hickory_proto::rr::Name;
use store_client::channel::unanswered;
use store_client::mirror::{Event, Feed, FeedOptions, KeyRange, may_read};
use tokio::time::timeout;

use crate::args::{Args, RegistryArgs};
use crate::config::{Config, ConfigError};
use crate::explain::Explanation;
use crate::host::Host;
use crate::table::{HOSTS, Table};

/// 10 s: reading ten thousand keys takes under a second.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

fn config(registry: &RegistryArgs) -> Result<Config, ConfigError> {
    Config::resolve(&Args {
        registry: registry.clone(),
        ..Args::default()
    })
}

/// Whether a name lies below one of the domains, or is a reverse name.
#[must_use]
pub fn is_own_name(registry: &RegistryArgs, name: &str) -> bool {
    let name = format!(".{}.", name.trim_end_matches('.').to_lowercase());
    let domains = config(registry)
        .map(|config| config.settings.domains)
        .unwrap_or_default();
    let mut suffixes = domains
        .iter()
        .map(|domain| format!(".{}.", domain.to_utf8().trim_end_matches('.')));
    !name.contains('/')
        && (name.ends_with(".in-addr.arpa.")
            || name.ends_with(".ip6.arpa.")
            || suffixes.any(|end| name.ends_with(&end)))
}

/// Explains a name. Fails if the name or a flag is invalid, or the store cannot be read.
pub async fn explain(registry: &RegistryArgs, name: &str) -> Result<Explanation, Failure> {
    let config = config(registry)
        .map_err(|error| Failure::usage(error.to_string()).maybe_hint(error.hint()))?;
    let name = Name::from_utf8(name).map_err(|_| {
        Failure::usage(format!("{name:?} is not a DNS name"))
            .hint("use dot-separated labels of at most 63 characters, such as shop.muster.internal")
    })?;
    let store = config.store.clone();
    match read(config).await {
        Ok(table) => Ok(table.explain(&name)),
        Err(reason) => Err(unanswered(&store).await.unwrap_or_else(|| {
            Failure::new(format!("read the registry: {reason}"))
                .hint("check the store's address (--endpoints), and the login if it needs one")
        })),
    }
}

/// Loads the current name table from the store.
async fn read(config: Config) -> Result<Table, String> {
    let prefix = config.settings.prefix.trim_end_matches('/');
    let mut ranges = vec![KeyRange::tree(&format!("{prefix}/"))];
    let others = [overrides::PREFIX, HOSTS, catalog::fleet::HOSTS_PREFIX]
        .map(|prefix| KeyRange::prefix(prefix.as_bytes()));
    // If the user may not read overrides or hosts, explain from the registrations alone.
    let allowed = may_read(&config.store, &others).await?;
    let others = others.into_iter().zip(allowed);
    ranges.extend(others.filter_map(|(range, allowed)| allowed.then_some(range)));
    let mut feed = Feed::start(FeedOptions {
        connect: config.store,
        ranges,
        seed: 0,
    });
    let first = timeout(READ_TIMEOUT, feed.next()).await.ok().flatten();
    let Some(Event::Listed { snapshot, .. } | Event::Advanced { snapshot, .. }) = first else {
        let status = feed.status();
        let error = status.borrow().error.clone();
        return Err(error.unwrap_or_else(|| format!("no response within {READ_TIMEOUT:?}")));
    };
    let mut table = Table::new(config.settings);
    table.reach.place = place::here(&table.settings.node);
    let host = Host::read().unwrap_or_default();
    table.set_networks(place::networks(), host.clients);
    for (key, entry) in snapshot.iter() {
        table.record_change(key, Some(&entry.value));
    }
    table.set_revision(snapshot.revision());
    table.apply_pending(agent::clock::unix_millis());
    Ok(table)
}
