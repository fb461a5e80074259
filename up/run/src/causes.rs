//! The verdict on the board: failing calls, and this host's routes and containers that do not work.
//!
//! A host looks only if it has callers, failing requests or a container in trouble. For callers, it reads the records only once
//! a call may be broken. A quiet fleet thus pays two small reads on each host with links.

use std::collections::BTreeMap;
use std::time::Duration;

use catalog::agent::REGISTRATOR_PREFIX;
use catalog::grant::{self, RECORDS};
use catalog::report::Ending;
use registrator::survey::{read, read_all};
use store_client::channel::Connection;
use store_client::connect::Options;
use store_client::link::Link;
use tokio::sync::watch;
use verdict::{Condition, Finding, Graph, Keys, Kind};

use crate::board::Problem;

/// With the 3 s of an agent's report, a cause shows within 10 s.
const PAUSE: Duration = Duration::from_secs(3);
/// A dead container may stay for weeks, so each further this many records add a pause.
const RECORDS_PER_PAUSE: usize = 500;
/// A board has little room, and `muster doctor` lists all.
const PROBLEMS_MAX: usize = 5;

#[derive(Clone, Debug, Default)]
pub(crate) struct Causes {
    pub(crate) problems: Vec<Problem>,
    /// Why a route fails, as a sentence, by its service.
    pub(crate) of_services: BTreeMap<String, String>,
    pub(crate) notes: Vec<String>,
    /// The routes that an operator has taken out of service.
    pub(crate) intended: Vec<String>,
    /// How many records were read.
    records: usize,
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
            let troubled = registrator
                .as_ref()
                .and_then(|status| troubled_node(&status.borrow()));
            if failing.is_empty() && !has_callers && troubled.is_none() {
                link = None;
            } else if link.is_none() {
                link = Box::pin(connect(&store)).await;
            }
            let found = match &link {
                Some(link) => Box::pin(find(link, &failing, troubled.as_deref())).await,
                None => None,
            };
            sender.send_replace(found.unwrap_or_default());
            let pauses = 1 + sender.borrow().records / RECORDS_PER_PAUSE;
            tokio::time::sleep(PAUSE * pauses as u32).await;
        }
    });
    receiver
}

/// The board has another line for a store that does not answer.
pub(crate) async fn connect(store: &Options) -> Option<Link> {
    Link::new(Connection::open(store).await.ok()?).await.ok()
}

/// This host's name, if one of its containers may give a finding.
fn troubled_node(status: &registrator::Status) -> Option<String> {
    let mut outages = status.report.outages.iter();
    let has_dead = outages.any(|one| {
        one.ending == Ending::Failed || (one.ending == Ending::Finished && !one.routes.is_empty())
    });
    (has_dead || status.has_idle_route).then(|| status.node.clone())
}

async fn find(link: &Link, failing: &[String], node: Option<&str>) -> Option<Causes> {
    let kv = link.client_of_any_member().await.ok()?.kv_client();
    if failing.is_empty() && node.is_none() {
        let mut keys = Keys::default();
        read(&kv, &[REGISTRATOR_PREFIX, grant::PREFIX], &mut keys).await;
        Graph::new(&keys).may_have_broken_calls().then_some(())?;
    }
    let keys = read_all(&kv, RECORDS).await;
    let verdict = verdict::judge(&keys);
    let own = verdict
        .routes
        .values()
        .filter(|one| one.hosts().any(|host| Some(host) == node));
    let with = |condition| {
        let all = own.clone().filter(move |one| one.condition == condition);
        // The board has other lines for engines, hosts and front ends.
        all.filter_map(|one| one.finding.as_ref())
            .filter(|one| one.kind == Kind::Route)
    };
    let is_shown = |one: &&Finding| {
        one.kind == Kind::Call
            || (one.kind == Kind::Container && one.subject.split('/').next() == node)
    };
    let broken = verdict
        .findings
        .iter()
        .filter(is_shown)
        .chain(with(Condition::Failing))
        .take(PROBLEMS_MAX);
    let intended = verdict.routes.values().filter(|one| one.is_intended());
    let of_service = |service: &String| {
        Some((
            service.clone(),
            verdict.graph.chain(service).causes.first()?.sentence(),
        ))
    };
    Some(Causes {
        problems: broken
            .map(|one| Problem {
                message: cli::printable(&one.text),
                hint: Some(cli::printable(&one.hint)),
            })
            .collect(),
        notes: with(Condition::Drained)
            .take(PROBLEMS_MAX)
            .map(|one| one.text.clone())
            .collect(),
        intended: intended.map(|one| one.route.to_string()).collect(),
        records: keys.records.len(),
        of_services: failing.iter().filter_map(of_service).collect(),
    })
}
