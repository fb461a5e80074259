//! Pure: Derives the names that need a certificate from the routes.

use std::collections::BTreeMap;

use catalog::certificate::{covers, is_managed, is_orderable};
use catalog::table::Table;

/// The service that claims each name. A label's wildcard replaces its host only if it can be validated.
pub(crate) fn wanted(
    table: &Table<'_>,
    private: &[String],
    domains: &[String],
    has_dns: bool,
) -> BTreeMap<String, String> {
    let mut names = BTreeMap::new();
    for served in table
        .routes
        .iter()
        .filter(|served| is_managed(served.route, private, domains))
    {
        let host = &served.route.host;
        let wildcard = served.route.options.certificate.as_ref();
        let wildcard = wildcard
            .filter(|name| has_dns && covers(name, host) && is_orderable(name, private, domains));
        // The host stays: it is ordered itself if the wildcard fails.
        for name in wildcard.into_iter().chain([host]) {
            names
                .entry(name.clone())
                .or_insert_with(|| served.service.to_owned());
        }
    }
    names
}
