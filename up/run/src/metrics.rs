//! `--metrics-listen`: the metrics of a host, its relay and its grants. They are read from the store at each scrape, without a
//! majority, so a host that nothing scrapes pays nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use agent::Failure;
use agent::http::{self, StatusCode, response};
use agent::metrics::{Exposition, Kind};
use catalog::fleet::SETTINGS_KEY;
use catalog::grant::RECORDS;
use catalog::record::State;
use catalog::traffic::{Connections, Query};
use fleet::RelayReport;
use store_client::connect::Options;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use verdict::{Keys, Verdict};

/// For the read that needs a majority. An election takes less.
const MAJORITY_TIMEOUT: Duration = Duration::from_secs(3);
/// For the failing requests. The store asks the proxies up to twice, and waits 1.5 s for a silent one.
const TRAFFIC_TIMEOUT: Duration = Duration::from_secs(4);

/// Dropping it closes the port.
pub(crate) struct Server(JoinHandle<()>);

/// What one scrape has found.
#[derive(Default)]
struct Sample {
    has_majority: bool,
    keys: Keys,
    relay_fault: bool,
    unreached: Vec<String>,
    connections: Vec<Connections>,
}

impl Server {
    pub(crate) async fn start(
        address: &str,
        store: Options,
        relay: watch::Receiver<RelayReport>,
    ) -> Result<Self, Failure> {
        let address = address
            .strip_prefix(':')
            .map_or_else(|| address.to_owned(), |port| format!("0.0.0.0:{port}"));
        let listener = TcpListener::bind(&address).await.map_err(|error| {
            Failure::during(&format!("listen on {address}"), &error)
                .hint("choose another HOST:PORT with --metrics-listen")
        })?;
        Ok(Self(tokio::spawn(http::serve(listener, move |path| {
            let (is_known, store, relay) =
                (path == "/metrics", store.clone(), relay.borrow().clone());
            async move {
                match is_known {
                    true => response(
                        StatusCode::OK,
                        http::METRICS,
                        Box::pin(Sample::take(&store, relay)).await.page(),
                    ),
                    false => response(
                        StatusCode::NOT_FOUND,
                        http::TEXT,
                        "known: /metrics\n".to_owned(),
                    ),
                }
            }
        }))))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// For `muster reference`.
#[must_use]
pub fn names() -> Vec<String> {
    let page = Sample::default().page();
    let names = page
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next());
    names.map(str::to_owned).collect()
}

impl Sample {
    async fn take(store: &Options, relay: RelayReport) -> Self {
        let mut sample = Self {
            relay_fault: relay.is_err(),
            unreached: relay.unwrap_or_default().into_keys().collect(),
            connections: grants::connections(None),
            ..Self::default()
        };
        let read = async {
            let kv = crate::causes::connect(store)
                .await?
                .client_of_any_member()
                .await
                .ok()?
                .kv_client();
            kv.clone().get(SETTINGS_KEY, None).await.ok().map(|_| kv)
        };
        // Without a majority, the hosts' reports are out of date.
        if let Ok(Some(kv)) = timeout(MAJORITY_TIMEOUT, Box::pin(read)).await {
            sample.has_majority = true;
            let query = Query::of_errors();
            let traffic = timeout(TRAFFIC_TIMEOUT, store_client::traffic::read(&kv, &query));
            let (keys, traffic) =
                tokio::join!(registrator::survey::read_all(&kv, RECORDS), traffic);
            sample.keys = keys;
            if let Ok(Ok(traffic)) = traffic {
                sample.keys.traffic = traffic;
            }
        }
        sample
    }

    fn page(&self) -> String {
        let (mut page, verdict) = (Exposition::default(), verdict::judge(&self.keys));
        let (graph, places) = (&verdict.graph, &self.keys.places);
        add_verdict(&mut page, &verdict);
        add_instances(&mut page, &verdict, &self.keys);
        let help = "Whether this host reaches a store with a majority.";
        page.single(
            "muster_host_has_majority",
            Kind::Gauge,
            help,
            u8::from(self.has_majority),
        );
        let hosts = places.hosts.iter();
        let silent = hosts.map(|host| {
            (
                [("host", &*host.name)],
                u64::from(places.silent.contains(&host.name)),
            )
        });
        page.labelled(
            "muster_host_silent",
            Kind::Gauge,
            "Whether a host of the fleet does not answer the leader.",
            silent,
        );
        let help = "Whether this host's relay should run and does not.";
        page.single(
            "muster_relay_down",
            Kind::Gauge,
            help,
            u8::from(self.relay_fault),
        );
        let unreached = self.unreached.iter().map(|host| ([("host", &**host)], 1));
        page.labelled(
            "muster_relay_host_unreached",
            Kind::Gauge,
            "The hosts that this host's relay needs and does not reach.",
            unreached,
        );
        let granted = Vec::from_iter(
            graph
                .granted()
                .into_iter()
                .map(|one| (one.to_string(), graph.absence(one).is_some())),
        );
        let missing = granted
            .iter()
            .map(|(name, is_missing)| ([("service", &**name)], u64::from(*is_missing)));
        let help = "Whether a granted service has no instance that takes connections.";
        page.labelled("muster_granted_service_missing", Kind::Gauge, help, missing);
        let help = "Running containers that their grant refuses.";
        page.single(
            "muster_refused_callers",
            Kind::Gauge,
            help,
            graph.refusals().len(),
        );
        let help = "Containers of single services that are not their holders.";
        page.single(
            "muster_second_copies",
            Kind::Gauge,
            help,
            graph.second_copies().len(),
        );
        let mut add = |name, kind, help, count: fn(&Connections) -> usize| {
            let all = self.connections.iter();
            page.labelled(
                name,
                kind,
                help,
                all.map(|one| {
                    (
                        [("service", &*one.service), ("grant", &*one.grant)],
                        count(one) as u64,
                    )
                }),
            );
        };
        add(
            "muster_link_connections_opened_total",
            Kind::Counter,
            "Connections from this host that reached an instance.",
            |one| one.opened,
        );
        add(
            "muster_link_connections_refused_total",
            Kind::Counter,
            "Connections from this host that reached none.",
            |one| one.refused,
        );
        add(
            "muster_link_connections_open",
            Kind::Gauge,
            "Open connections from this host.",
            |one| one.open,
        );
        page.text()
    }
}

fn add_verdict(page: &mut Exposition, verdict: &Verdict<'_>) {
    let routes = verdict.routes.values().filter(|one| one.is_listed());
    let routes =
        BTreeMap::from_iter(routes.map(|one| (one.route.to_string(), u64::from(one.serves))));
    let routes = routes
        .iter()
        .map(|(route, serves)| ([("route", &**route)], *serves));
    let help = "Whether the requests for a route can reach an instance.";
    page.labelled("muster_route_serving", Kind::Gauge, help, routes);
    let warnings = verdict.findings.iter().filter(|one| one.is_warning());
    let labels = BTreeSet::from_iter(
        warnings.map(|one| [("kind", <&str>::from(one.kind)), ("subject", &*one.subject)]),
    );
    let help = "The routes, containers, engines, calls and files that `muster doctor` warns of.";
    page.labelled(
        "muster_problem",
        Kind::Gauge,
        help,
        labels.into_iter().map(|one| (one, 1)),
    );
}

/// Every known service has a series for each state, so that a rule for too few instances also fires at zero.
fn add_instances(page: &mut Exposition, verdict: &Verdict<'_>, keys: &Keys) {
    use State::{Down, Draining, Maintenance, Starting, Up};
    let states =
        [Up, Starting, Draining, Maintenance, Down].map(|state| (state, state.to_string()));
    let mut services = BTreeMap::<&str, Vec<State>>::new();
    for record in &verdict.records {
        services.entry(&record.name).or_default().push(record.state);
    }
    for (_, withheld) in &verdict.withheld {
        let instances = services.entry(&withheld.service).or_default();
        instances.push(withheld.state);
    }
    let reports = keys.writers().filter_map(|agent| agent.report.as_ref());
    for outage in reports.flat_map(|report| &report.outages) {
        for service in &outage.services {
            services.entry(service).or_default();
        }
    }
    let samples = services.iter().flat_map(|(service, instances)| {
        states.iter().map(move |(state, name)| {
            let count = instances.iter().filter(|other| *other == state).count();
            ([("service", *service), ("state", &**name)], count as u64)
        })
    });
    let help = "The instances of a service in each state, on all hosts.";
    page.labelled("muster_service_instances", Kind::Gauge, help, samples);
}
