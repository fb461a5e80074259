//! The causes of failing calls and routes on the board, from [`verdict`].
//!
//! A host looks only if it has callers or a failing route, and reads the records only once a call may be broken. A quiet fleet thus
//! pays two small reads on each host with links.

use std::collections::BTreeMap;
use std::time::Duration;

use catalog::agent::REGISTRATOR_PREFIX;
use catalog::grant::{self, RECORDS};
use registrator::survey::{read, read_all};
use store_client::channel::Connection;
use store_client::connect::Options;
use store_client::link::Link;
use tokio::sync::watch;
use verdict::{Graph, Keys};

use crate::board::Problem;

/// With the 3 s of an agent's report, a cause shows within 10 s.
const PAUSE: Duration = Duration::from_secs(3);
/// A board has little room, and `muster doctor` lists all.
const PROBLEMS_MAX: usize = 5;

#[derive(Clone, Debug, Default)]
pub(crate) struct Causes {
    pub(crate) problems: Vec<Problem>,
    /// Why a route fails, as a sentence, by its service.
    pub(crate) of_services: BTreeMap<String, String>,
}

/// The task ends with the last receiver.
pub(crate) fn follow(
    store: Options,
    registrator: Option<watch::Receiver<registrator::Status>>,
) -> watch::Receiver<Causes> {
    let (sender, receiver) = watch::channel(Causes::default());
    tokio::spawn(async move {
        let mut link = None;
        while !sender.is_closed() {
            let failing = crate::traffic::failing_services();
            let has_callers = (registrator.as_ref())
                .is_some_and(|status| !status.borrow().report.callers.is_empty());
            if failing.is_empty() && !has_callers {
                link = None;
            } else if link.is_none() {
                link = Box::pin(connect(&store)).await;
            }
            let found = match &link {
                Some(link) => Box::pin(find(link, &failing)).await,
                None => None,
            };
            sender.send_replace(found.unwrap_or_default());
            tokio::time::sleep(PAUSE).await;
        }
    });
    receiver
}

/// The board has another line for a store that does not answer.
pub(crate) async fn connect(store: &Options) -> Option<Link> {
    Link::new(Connection::open(store).await.ok()?).await.ok()
}

async fn find(link: &Link, failing: &[String]) -> Option<Causes> {
    let kv = link.client_of_any_member().await.ok()?.kv_client();
    if failing.is_empty() {
        let mut keys = Keys::default();
        read(&kv, &[REGISTRATOR_PREFIX, grant::PREFIX], &mut keys).await;
        Graph::new(&keys).may_have_broken_calls().then_some(())?;
    }
    let keys = read_all(&kv, RECORDS).await;
    let graph = Graph::new(&keys);
    let broken = graph.broken_calls().into_iter().take(PROBLEMS_MAX);
    let of_service = |service: &String| {
        Some((
            service.clone(),
            graph.chain(service).causes.first()?.sentence(),
        ))
    };
    Some(Causes {
        problems: broken
            .map(|one| Problem {
                message: cli::printable(&one.text),
                hint: Some(cli::printable(&one.hint)),
            })
            .collect(),
        of_services: failing.iter().filter_map(of_service).collect(),
    })
}
