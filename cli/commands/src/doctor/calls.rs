//! Reports the calls between services that fail, second copies and unfinished updates. [`verdict`] finds them.

use catalog::record::Record;
use store_ctl::flags::Globals;
use verdict::{Graph, Keys};

use super::finding::Finding;
use crate::overview::table::printable;

/// Other checks report a store that does not answer.
pub(super) async fn read(globals: &Globals, records: &[Record]) -> Keys {
    let mut keys = Keys::default();
    if let Ok(link) = store_ctl::connect::link(globals).await {
        registrator::survey::read(&link.client().kv_client(), &verdict::PREFIXES, &mut keys).await;
    }
    keys.records = records.to_vec();
    keys
}

/// Also returns the services that its warnings name.
pub(super) fn check(graph: &Graph<'_>) -> (Vec<Finding>, Vec<String>) {
    let (mut found, mut named) = (Vec::new(), Vec::new());
    for (check, all) in [
        ("calls", graph.broken_calls()),
        ("single", graph.single_problems()),
        ("updates", graph.unfinished_updates()),
    ] {
        for one in all {
            found.push(Finding::warning(
                check,
                printable(&one.text),
                printable(&one.hint),
            ));
            named.extend((check == "calls").then_some(one.service));
        }
    }
    let notes = graph.notes().into_iter();
    found.extend(notes.map(|one| {
        Finding::ok(
            "services",
            printable(&format!("note: {}; {}", one.text, one.hint)),
        )
    }));
    (found, named)
}
