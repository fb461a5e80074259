//! The examples of the task guides, in the order of the manual and on one host: later guides use the containers of the first.

use crate::guides::host;
use crate::guides::script::{blocks, document};

const DOCUMENTS: [&str; 8] = [
    "guides/routes.md",
    "guides/https.md",
    "guides/logins.md",
    "guides/drain.md",
    "guides/dns.md",
    "guides/templates.md",
    "operate/troubleshooting.md",
    "migrate/from-traefik.md",
];

#[test]
fn every_task_guide_prints_its_documented_output() {
    let examples = DOCUMENTS.into_iter().flat_map(|name| {
        let found = blocks(&document(name), None);
        assert!(!found.is_empty(), "{name}: nothing to run");
        found
    });
    host::walk("the task guides", "muster up --proxy", examples.collect());
}
