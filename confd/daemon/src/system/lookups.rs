//! The DNS lookups of templates, through the system's resolver. While a lookup fails, its last answer stays in use. A name
//! that does not exist is an answer, and gives an empty list.

use std::collections::BTreeMap;
use std::net::IpAddr;

use agent::chain;
use dns_lookup::LookupErrorKind;
use parking_lot::Mutex;
use store_discovery::srv::{self, SrvEndpoint};

use confd_templates::render::engine::{Lookup, SrvRecord};

/// Names come from keys, so their number needs a bound. A name that is dropped fails its render if its next lookup fails.
const NAMES_MAX: usize = 10_000;

/// The last answer for each name.
type Answers<T> = Mutex<BTreeMap<String, Vec<T>>>;

#[derive(Debug, Default)]
pub(crate) struct Lookups {
    addresses: Answers<IpAddr>,
    services: Answers<SrvRecord>,
}

impl Lookups {
    pub(super) fn addresses(&self, host: &str) -> Lookup<IpAddr> {
        let result = match dns_lookup::getaddrinfo(Some(host), None, None) {
            Ok(found) => Ok(found.flatten().map(|info| info.sockaddr.ip()).collect()),
            Err(error)
                if matches!(
                    error.kind(),
                    LookupErrorKind::NoName | LookupErrorKind::NoData
                ) =>
            {
                Ok(Vec::new())
            }
            Err(error) => Err(format!("look up {host}: {}", std::io::Error::from(error))),
        };
        let result = result.map(|mut found: Vec<IpAddr>| {
            // Each type of socket repeats the address.
            found.dedup();
            found
        });
        remember(&self.addresses, host, result)
    }

    pub(super) fn services(&self, record: &str) -> Lookup<SrvRecord> {
        // Use a separate thread and runtime: the caller may be on the agent's runtime and must not block on another of
        // its tasks.
        let lookup = || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build();
            let runtime = runtime.map_err(|error| format!("look up {record}: {error}"))?;
            let found = runtime.block_on(srv::find_by_name(record, false, None));
            found.map_err(|error| chain(&error))
        };
        let found = std::thread::scope(|scope| scope.spawn(lookup).join());
        let found = found.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        let service = |endpoint: SrvEndpoint| SrvRecord {
            // Go returns fully qualified names, with a trailing dot.
            target: format!("{}.", endpoint.host),
            port: endpoint.port,
            priority: endpoint.priority,
            weight: endpoint.weight,
        };
        let result = found.map(|found| found.into_iter().map(service).collect());
        remember(&self.services, record, result)
    }
}

fn remember<T: Clone>(
    answers: &Answers<T>,
    name: &str,
    result: Result<Vec<T>, String>,
) -> Lookup<T> {
    let mut answers = answers.lock();
    match (result, answers.get(name)) {
        (Ok(found), known) => {
            if known.is_none() && answers.len() >= NAMES_MAX {
                answers.pop_first();
            }
            answers.insert(name.to_owned(), found.clone());
            Lookup::Answered(found)
        }
        (Err(message), Some(last)) => {
            tracing::warn!("{message}; using its last answer");
            Lookup::Stale(last.clone())
        }
        (Err(message), None) => Lookup::Failed(message),
    }
}
