//! The list of measurements. A case starts its own servers, runs once against one store or proxy and returns its figures.

mod agents;
mod certificates;
mod chain;
mod changes;
mod failover;
mod far;
mod fleet;
mod floor;
mod growth;
mod join;
mod member;
mod neighbours;
mod proxies;
mod requests;
mod state;
mod streams;
mod templates;
mod two_hosts;

use std::pin::Pin;

use end_to_end::process::Signal;

use self::failover::Fault;
pub(crate) use self::templates::Renderer;
use self::two_hosts::Kind;
use crate::Result;
use crate::args::Args;
use crate::cluster::{PeerTraffic, Store};
use crate::proxy::{Proxy, Scheme};
use crate::report::{Figures, Metric};

/// The load of etcd's own performance guide: 1,000 clients on 100 connections.
const CLIENTS: usize = 1_000;
const CONNECTIONS: usize = 100;

pub(crate) struct Case<F = fn(Run<'_>) -> Running<'_>> {
    pub(crate) name: &'static str,
    pub(crate) about: &'static str,
    /// The figures that the table shows.
    pub(crate) headline: &'static [Metric],
    pub(crate) by_default: bool,
    pub(crate) run: F,
}

type ProxyCase = Case<fn(&Args, Proxy) -> Running<'_>>;

type TemplateCase = Case<fn(&Args, Renderer) -> Running<'_>>;

type FleetCase = Case<fn(&Args) -> Result<Figures>>;

pub(crate) type Running<'a> = Pin<Box<dyn Future<Output = Result<Figures>> + 'a>>;

#[derive(Clone, Copy)]
pub(crate) struct Run<'a> {
    pub(crate) args: &'a Args,
    pub(crate) store: Store,
}

impl Run<'_> {
    /// Applies `--scale`.
    fn scaled(self, usual: usize) -> usize {
        usual * usize::from(self.args.scale)
    }
}

pub(crate) const CASES: &[Case] = &[
    Case {
        name: "put",
        about: "durable writes from 1,000 clients; CPU per write",
        headline: &[Metric::PerSecond, Metric::CpuUs],
        by_default: true,
        run: |run| Box::pin(requests::put(run)),
    },
    Case {
        name: "put-one",
        about: "latency of one client's durable write; as a multiple of a round trip plus a disk sync",
        headline: &[Metric::MedianMs, Metric::OverFloor],
        by_default: true,
        run: |run| Box::pin(requests::put_one(run)),
    },
    Case {
        name: "put-large",
        about: "durable writes of 256 KiB from 32 clients; CPU per write",
        headline: &[Metric::PerSecond, Metric::CpuUs],
        by_default: true,
        run: |run| Box::pin(requests::put_large(run)),
    },
    Case {
        name: "range",
        about: "linearizable reads, 1,000 clients",
        headline: &[Metric::PerSecond],
        by_default: true,
        run: |run| Box::pin(requests::range(run)),
    },
    Case {
        name: "keep-alive",
        about: "lease renewals on 1,000 streams",
        headline: &[Metric::PerSecond],
        by_default: true,
        run: |run| Box::pin(streams::keep_alive(run)),
    },
    Case {
        name: "watch-create",
        about: "watchers created on 1,000 streams",
        headline: &[Metric::PerSecond],
        by_default: true,
        run: |run| Box::pin(streams::watch_create(run, CLIENTS)),
    },
    Case {
        name: "watch-streams",
        about: "memory with 10,000 watch streams on 1,000 connections",
        headline: &[Metric::ResidentMib],
        by_default: true,
        run: |run| Box::pin(streams::watch_streams(run)),
    },
    Case {
        name: "neighbours",
        about: "99th-percentile latency while other clients misbehave; peak memory",
        headline: &[Metric::P99Ms, Metric::ResidentMib],
        by_default: true,
        run: |run| Box::pin(neighbours::latency(run)),
    },
    Case {
        name: "million",
        about: "memory with a million keys",
        headline: &[Metric::ResidentMib],
        by_default: true,
        run: |run| Box::pin(state::million(run)),
    },
    Case {
        name: "first-start",
        about: "time from the first start to the first read",
        headline: &[Metric::StartMs],
        by_default: true,
        run: |run| Box::pin(state::first_start(run)),
    },
    Case {
        name: "recovery",
        about: "time to start after `kill -9`, with five million keys",
        headline: &[Metric::StartMs],
        by_default: true,
        run: |run| Box::pin(state::recovery(run)),
    },
    Case {
        name: "confd",
        about: "time from a write to the new file, with 1,000 resources and 10,000 keys",
        headline: &[Metric::MedianMs],
        by_default: true,
        run: |run| Box::pin(agents::confd(run)),
    },
    Case {
        name: "registrator",
        about: "time from the registrator's start until 1,000 containers are registered",
        headline: &[Metric::StartMs],
        by_default: true,
        run: |run| Box::pin(agents::registrator(run)),
    },
    Case {
        name: "watch-create-sparse",
        about: "watchers created on 100 streams, each on its own connection",
        headline: &[Metric::PerSecond],
        by_default: false,
        run: |run| Box::pin(streams::watch_create(run, CONNECTIONS)),
    },
    Case {
        name: "routes",
        about: "put to replaced file of 1,000 routes",
        headline: &[Metric::MedianMs],
        by_default: false,
        run: |run| Box::pin(agents::routes(run)),
    },
    Case {
        name: "dns",
        about: "put to changed DNS answer, 1,000 names",
        headline: &[Metric::MedianMs],
        by_default: false,
        run: |run| Box::pin(agents::dns(run)),
    },
    Case {
        name: "start-to-answer",
        about: "time from a container's start event to its first response through nginx",
        headline: &[Metric::MedianMs],
        by_default: false,
        run: |run| Box::pin(chain::start_to_answer(run)),
    },
    Case {
        name: "failover",
        about: "write outage after `kill -9` of the leader of three members",
        headline: &[Metric::OutageMs],
        by_default: false,
        run: |run| Box::pin(failover::outage(run, Fault::KILL)),
    },
    Case {
        name: "failover-five",
        about: "write outage with five members",
        headline: &[Metric::OutageMs],
        by_default: false,
        run: |run| {
            Box::pin(failover::outage(
                run,
                Fault {
                    members: 5,
                    ..Fault::KILL
                },
            ))
        },
    },
    Case {
        name: "failover-tls",
        about: "write outage with mutual TLS between the members",
        headline: &[Metric::OutageMs],
        by_default: false,
        run: |run| {
            Box::pin(failover::outage(
                run,
                Fault {
                    peer_traffic: PeerTraffic::Tls,
                    ..Fault::KILL
                },
            ))
        },
    },
    Case {
        name: "failover-load",
        about: "write outage while 64 clients write",
        headline: &[Metric::OutageMs],
        by_default: false,
        run: |run| {
            Box::pin(failover::outage(
                run,
                Fault {
                    writers: 64,
                    ..Fault::KILL
                },
            ))
        },
    },
    Case {
        name: "failover-silent",
        about: "write outage after SIGSTOP to the leader, which is silent as after a power cut",
        headline: &[Metric::OutageMs],
        by_default: false,
        run: |run| {
            Box::pin(failover::outage(
                run,
                Fault {
                    signal: Signal::STOP,
                    ..Fault::KILL
                },
            ))
        },
    },
    Case {
        name: "handover",
        about: "write outage after SIGTERM to the leader",
        headline: &[Metric::OutageMs],
        by_default: false,
        run: |run| {
            Box::pin(failover::outage(
                run,
                Fault {
                    signal: Signal::TERM,
                    ..Fault::KILL
                },
            ))
        },
    },
    Case {
        name: "failover-agents",
        about: "time from a container's start to the new file, if the leader that the agents use is killed; without a fault",
        headline: &[Metric::OutageMs, Metric::NoFaultMs],
        by_default: false,
        run: |run| Box::pin(failover::agents(run)),
    },
];

pub(crate) const PROXY_CASES: &[ProxyCase] = &[
    ProxyCase {
        name: "proxy-http",
        about: "CPU per HTTP request; throughput",
        headline: &[Metric::CpuUs, Metric::PerSecond],
        by_default: false,
        run: |args, proxy| Box::pin(proxies::requests(args, proxy, Scheme::Http)),
    },
    ProxyCase {
        name: "proxy-https",
        about: "CPU per HTTPS request; throughput",
        headline: &[Metric::CpuUs, Metric::PerSecond],
        by_default: false,
        run: |args, proxy| Box::pin(proxies::requests(args, proxy, Scheme::Https)),
    },
    ProxyCase {
        name: "proxy-post",
        about: "CPU per POST; throughput",
        headline: &[Metric::CpuUs, Metric::PerSecond],
        by_default: false,
        run: |args, proxy| Box::pin(proxies::of_kind(args, proxy, Kind::Post)),
    },
    ProxyCase {
        name: "proxy-large",
        about: "CPU per response of 1 MB; throughput",
        headline: &[Metric::CpuUs, Metric::PerSecond],
        by_default: false,
        run: |args, proxy| Box::pin(proxies::of_kind(args, proxy, Kind::Large)),
    },
    ProxyCase {
        name: "proxy-handshake",
        about: "CPU per new TLS connection to one of ten private names",
        headline: &[Metric::CpuUs],
        by_default: false,
        run: |args, proxy| Box::pin(proxies::handshakes(args, proxy)),
    },
    ProxyCase {
        name: "proxy-hop",
        about: "CPU per HTTP request; throughput",
        headline: &[Metric::CpuUs, Metric::PerSecond],
        by_default: false,
        run: |args, proxy| Box::pin(two_hosts::requests(args, proxy, Kind::Get)),
    },
    ProxyCase {
        name: "proxy-hop-post",
        about: "CPU per POST; throughput",
        headline: &[Metric::CpuUs, Metric::PerSecond],
        by_default: false,
        run: |args, proxy| Box::pin(two_hosts::requests(args, proxy, Kind::Post)),
    },
    ProxyCase {
        name: "proxy-hop-large",
        about: "CPU per response of 1 MB; throughput",
        headline: &[Metric::CpuUs, Metric::PerSecond],
        by_default: false,
        run: |args, proxy| Box::pin(two_hosts::requests(args, proxy, Kind::Large)),
    },
    ProxyCase {
        name: "proxy-hop-closing",
        about: "CPU per request if the service closes each connection; throughput",
        headline: &[Metric::CpuUs, Metric::PerSecond],
        by_default: false,
        run: |args, proxy| Box::pin(two_hosts::requests(args, proxy, Kind::Closing)),
    },
    ProxyCase {
        name: "proxy-hop-memory",
        about: "memory of an idle relay; with 5,000 idle connections",
        headline: &[Metric::IdleMib, Metric::ResidentMib],
        by_default: false,
        run: |args, proxy| Box::pin(two_hosts::memory(args, proxy)),
    },
    ProxyCase {
        name: "proxy-hop-far",
        about: "median latency of POSTs on a network with a 30 ms round trip and 1 % loss; 99th percentile",
        headline: &[Metric::MedianMs, Metric::P99Ms],
        by_default: false,
        run: |args, proxy| Box::pin(async move { far::posts(args, proxy) }),
    },
    ProxyCase {
        name: "proxy-hop-far-large",
        about: "downloads of 1 MB on that network; median latency of small GETs meanwhile; 99th percentile",
        headline: &[Metric::PerSecond, Metric::MedianMs, Metric::P99Ms],
        by_default: false,
        run: |args, proxy| Box::pin(async move { far::beside_downloads(args, proxy) }),
    },
    ProxyCase {
        name: "proxy-routes",
        about: "CPU per request with 2,000 routes; as a multiple of the CPU with one route",
        headline: &[Metric::CpuUs, Metric::OverOneRoute],
        by_default: false,
        run: |args, proxy| Box::pin(proxies::many_routes(args, proxy)),
    },
    ProxyCase {
        name: "proxy-change-100",
        about: "among 100 routes: time until a new instance answers; with ten a second; until a new route answers",
        headline: &[Metric::MedianMs, Metric::StreamMs, Metric::RouteMs],
        by_default: false,
        run: |args, proxy| Box::pin(changes::measure(args, proxy, 100)),
    },
    ProxyCase {
        name: "proxy-change-1k",
        about: "the same among 1,000 routes",
        headline: &[Metric::MedianMs, Metric::StreamMs, Metric::RouteMs],
        by_default: false,
        run: |args, proxy| Box::pin(changes::measure(args, proxy, 1_000)),
    },
    ProxyCase {
        name: "proxy-change-10k",
        about: "the same among 10,000 routes",
        headline: &[Metric::MedianMs, Metric::StreamMs, Metric::RouteMs],
        by_default: false,
        run: |args, proxy| Box::pin(changes::measure(args, proxy, 10_000)),
    },
    ProxyCase {
        name: "proxy-certificate",
        about: "time until a new route has its ACME certificate",
        headline: &[Metric::MedianMs],
        by_default: false,
        run: |args, proxy| Box::pin(certificates::single(args, proxy)),
    },
    ProxyCase {
        name: "proxy-names",
        about: "time until 1,000 new names have certificates; ACME orders; configuration changes",
        headline: &[Metric::StartMs, Metric::Orders, Metric::Configurations],
        by_default: false,
        run: |args, proxy| Box::pin(certificates::thousand(args, proxy)),
    },
    ProxyCase {
        name: "proxy-sockets-9k",
        about: "WebSockets held, of 9,000; new requests answered, of 10",
        headline: &[Metric::Held, Metric::Answered],
        by_default: false,
        run: |args, proxy| Box::pin(proxies::websockets(args, proxy, 9_000)),
    },
    ProxyCase {
        name: "proxy-sockets-10k",
        about: "WebSockets held, of 10,000; new requests answered, of 10",
        headline: &[Metric::Held, Metric::Answered],
        by_default: false,
        run: |args, proxy| Box::pin(proxies::websockets(args, proxy, 10_000)),
    },
];

const LIST_FIGURES: &[Metric] = &[Metric::ChangeMs, Metric::MedianMs, Metric::AllocatedMib];

pub(crate) const TEMPLATE_CASES: &[TemplateCase] = &[
    TemplateCase {
        name: "template-200",
        about: "200 instances: CPU per change; time until the file has it; allocated memory",
        headline: LIST_FIGURES,
        by_default: false,
        run: |args, renderer| Box::pin(templates::list(args, renderer, 200)),
    },
    TemplateCase {
        name: "template-2k",
        about: "2,000 instances: CPU per change; time until the file has it; allocated memory",
        headline: LIST_FIGURES,
        by_default: false,
        run: |args, renderer| Box::pin(templates::list(args, renderer, 2_000)),
    },
    TemplateCase {
        name: "template-20k",
        about: "20,000 instances: CPU per change; time until the file has it; allocated memory",
        headline: LIST_FIGURES,
        by_default: false,
        run: |args, renderer| Box::pin(templates::list(args, renderer, 20_000)),
    },
    TemplateCase {
        name: "template-haproxy",
        about: "100 new instances in 10 s: median time until haproxy uses one; 99th percentile; reloads",
        headline: &[Metric::MedianMs, Metric::P99Ms, Metric::Reloads],
        by_default: false,
        run: |args, renderer| Box::pin(templates::haproxy(args, renderer)),
    },
];

pub(crate) const FLEET_CASES: &[FleetCase] = &[
    FleetCase {
        name: "fleet-join",
        about: "`up --proxy --join` to its first response from another host; `docker swarm join`",
        headline: &[Metric::MedianMs, Metric::SwarmMs],
        by_default: false,
        run: join::beside_swarm,
    },
    FleetCase {
        name: "fleet-member",
        about: "CPU for one new route on one real member, whose store lists the other hosts with 1,000 routes",
        headline: member::FIGURES,
        by_default: false,
        run: member::new_routes,
    },
    FleetCase {
        name: "fleet-3",
        about: "new container to a response from all proxies; 3 members, the other hosts are workers",
        headline: fleet::FIGURES,
        by_default: false,
        run: |args| fleet::new_containers(args, 3),
    },
    FleetCase {
        name: "fleet-50",
        about: "new container to a response from all proxies; 50 members",
        headline: fleet::FIGURES,
        by_default: false,
        run: |args| fleet::new_containers(args, 50),
    },
    FleetCase {
        name: "growth-2",
        about: "2 instances",
        headline: growth::FIGURES,
        by_default: false,
        run: |args| growth::member(args, 2),
    },
    FleetCase {
        name: "growth-200",
        about: "200 instances",
        headline: growth::FIGURES,
        by_default: false,
        run: |args| growth::member(args, 200),
    },
    FleetCase {
        name: "growth-2k",
        about: "2,000 instances",
        headline: growth::FIGURES,
        by_default: false,
        run: |args| growth::member(args, 2_000),
    },
    FleetCase {
        name: "growth-20k",
        about: "20,000 instances",
        headline: growth::FIGURES,
        by_default: false,
        run: |args| growth::member(args, 20_000),
    },
];
