//! Routes, methods and metrics of every server.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use end_to_end::agents::Agent;
use end_to_end::cluster::Cluster;
use end_to_end::http::{self, Response};
use end_to_end::process::{Process, Signal};
use end_to_end::{port, wait};
use tokio_stream::StreamExt as _;
use tonic::Code;
use tonic::client::Grpc;
use tonic::transport::Endpoint;
use tonic_prost::ProstCodec;

use super::{MUSTER, kept};

/// 2 s: a route that takes longer is waiting for an event, so it exists.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Every server there is, by its name in the lists.
struct Servers {
    addresses: BTreeMap<&'static str, SocketAddr>,
    // In the order in which they end.
    _processes: Vec<Process>,
    front_end: Agent,
    _agents: Vec<Agent>,
    _cluster: Cluster,
    _folder: tempfile::TempDir,
}

impl Servers {
    fn start() -> Self {
        // Some metrics are about other members, about certificates, and about times that are only taken on request.
        let mut cluster = Cluster::prepare(Path::new(MUSTER), 2)
            .over_tls()
            .with_option("--peer-auto-tls")
            .with_option("--metrics=extensive");
        cluster.start_all();
        let store = cluster.address(0);
        let endpoint = format!("http://{store}");
        let folder = tempfile::tempdir().expect("a folder");
        std::fs::create_dir(folder.path().join("conf.d")).expect("create the folder");
        let here = || SocketAddr::from(([127, 0, 0, 1], port::free()));
        let (registrator, confd, dns, proxy) = (here(), here(), here(), here());
        let services = "services:\n- {name: web, address: 10.0.0.9, port: 80}\n";
        let agents = vec![
            Agent::registrator_of_file(MUSTER, folder.path(), &endpoint, services)
                .with(&["--listen", &registrator.to_string()])
                .started(),
            Agent::dns(MUSTER, &here().to_string(), &endpoint, "off")
                .with(&["--status-listen", &dns.to_string()])
                .started(),
        ];
        // The metrics of requests need a proxy.
        let front_end = Agent::confd(MUSTER, folder.path(), &endpoint)
            .with(&["--listen", &confd.to_string(), "--proxy=nginx"])
            .with(&["--proxy-listen", &here().to_string()]);
        let mut command = Command::new(MUSTER);
        command.args(["grpc-proxy", "start", "--endpoints", &endpoint]);
        command.args(["--listen-addr", &proxy.to_string()]);
        let addresses = BTreeMap::from([
            ("store", store),
            ("registrator", registrator),
            ("confd", confd),
            ("dns", dns),
            ("grpc-proxy", proxy),
        ]);
        let servers = Self {
            _processes: vec![Process::spawn("muster grpc-proxy", &mut command)],
            front_end: front_end.started(),
            _agents: agents,
            _cluster: cluster,
            _folder: folder,
            addresses,
        };
        for (name, address) in &servers.addresses {
            wait::until(name, wait::LONG, || http::get(*address, "/metrics"));
        }
        servers
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        // nginx would outlive a killed confd.
        let confd = self.front_end.process();
        confd.signal(Signal::TERM);
        confd.wait_exit(wait::LONG);
    }
}

/// Whether a response is that server's "unknown path" error; a missing key or user gives a different error.
fn is_unknown(answer: &Response) -> bool {
    const MESSAGES: [&str; 4] = [
        "\"Not Found\"",
        "404 page not found",
        "known",
        "no such file",
    ];
    answer.status == 404 && MESSAGES.iter().any(|text| answer.body.contains(text))
}

/// A name in place of `<…>`.
fn filled(path: &str) -> String {
    match path.split_once('<') {
        Some((begin, _)) => format!("{begin}root"),
        None => path.to_owned(),
    }
}

/// Whether a store knows a gRPC method; its response to an empty request does not matter.
async fn has_method(store: SocketAddr, path: &str) -> bool {
    let endpoint = Endpoint::from_shared(format!("http://{store}")).expect("an address");
    let channel = endpoint.connect().await.expect("a connection");
    let mut client = Grpc::new(channel);
    client.ready().await.expect("ready");
    let path = path.parse().expect("a path");
    let request = tonic::Request::new(tokio_stream::once(()));
    let codec = ProstCodec::<(), ()>::default();
    let asked = async {
        let mut answers = client.streaming(request, path, codec).await?.into_inner();
        answers.next().await.transpose()
    };
    match tokio::time::timeout(TIMEOUT, asked).await {
        Ok(Err(status)) => status.code() != Code::Unimplemented,
        _ => true,
    }
}

#[test]
fn all_released_routes_and_metrics_are_still_served() {
    let servers = Servers::start();
    let store = servers.addresses["store"];
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let mut unknown = Vec::new();
    for route in kept("route") {
        let words: Vec<&str> = route.split(' ').collect();
        let (address, path) = (servers.addresses[words[0]], filled(words[2]));
        let is_there = match words[1] {
            "grpc" => runtime.block_on(has_method(address, &path)),
            verb => match http::ask(address, &format!("{verb} {path}"), "{}", TIMEOUT) {
                Ok(answer) => !is_unknown(&answer),
                // A stream that waits.
                Err(_) => true,
            },
        };
        if !is_there {
            unknown.push(route);
        }
    }
    assert!(unknown.is_empty(), "{unknown:#?}");
    for (name, address) in &servers.addresses {
        let answer = http::get(*address, "/no/such/path").expect("it still answers");
        assert!(is_unknown(&answer), "{name}: {answer:?}");
    }
    assert!(!runtime.block_on(has_method(store, "/etcdserverpb.KV/NoSuchMethod")));

    let metrics = kept("metric");
    for (name, address) in &servers.addresses {
        let page = http::get(*address, "/metrics").expect("the page").body;
        let types = page.lines().filter_map(|line| line.strip_prefix("# TYPE "));
        let now: BTreeSet<&str> = types.filter_map(|line| line.split(' ').next()).collect();
        let of_server = metrics
            .iter()
            .filter_map(|entry| entry.strip_prefix(*name)?.strip_prefix(' '));
        let (there, missing): (Vec<_>, Vec<_>) = of_server.partition(|metric| now.contains(metric));
        assert!(
            !there.is_empty() && missing.is_empty(),
            "{name} has no {missing:?}"
        );
    }
}
