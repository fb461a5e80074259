//! A fleet in network namespaces. Each host runs a real `muster up`, and each member nginx; only the engines are mocks.
//! All hosts share this machine's cores, so the case also reports each host's CPU time for one change, without its idle share.

use std::time::{Duration, Instant};

use end_to_end::host::Host;
use end_to_end::net::Net;
use end_to_end::played_engine::PlayedEngine;
use end_to_end::{http, wait};

use crate::args::Args;
use crate::report::{Figures, Metric};
use crate::{Result, load, usage};

const CONTAINERS_PER_HOST: usize = 40;
/// Each service has one route, and this many instances on different hosts.
const INSTANCES: usize = 4;

/// New containers per run: the fewest that have a 99th percentile.
const SAMPLES_MAX: usize = 100;
/// A slow fleet gets fewer samples.
const SAMPLING_MAX: Duration = Duration::from_secs(80);
/// Pause after each sample, in which the proxies retire their old workers.
const PAUSE: Duration = Duration::from_millis(400);
/// One round of every periodic task: leases are renewed every 10 s.
const IDLE: Duration = Duration::from_secs(10);

/// The kernel's limit of ARP entries, which all namespaces share.
const NEIGHBOURS_MAX: &str = "/proc/sys/net/ipv4/neigh/default/gc_thresh3";

/// For muster and for the proxy: CPU time per change, idle CPU and memory.
type RoleMetrics = [[Metric; 3]; 2];
const MEMBER: RoleMetrics = [
    [
        Metric::MemberChangeMs,
        Metric::MemberIdlePercent,
        Metric::MemberMib,
    ],
    [
        Metric::MemberProxyChangeMs,
        Metric::MemberProxyIdlePercent,
        Metric::MemberProxyMib,
    ],
];
const WORKER: RoleMetrics = [
    [
        Metric::WorkerChangeMs,
        Metric::WorkerIdlePercent,
        Metric::WorkerMib,
    ],
    [
        Metric::WorkerProxyChangeMs,
        Metric::WorkerProxyIdlePercent,
        Metric::WorkerProxyMib,
    ],
];

pub(super) const FIGURES: &[Metric] = &[
    Metric::MedianMs,
    Metric::P99Ms,
    Metric::Samples,
    Metric::MemberChangeMs,
    Metric::MemberProxyChangeMs,
    Metric::WorkerChangeMs,
    Metric::WorkerProxyChangeMs,
    Metric::MemberIdlePercent,
    Metric::MemberProxyIdlePercent,
    Metric::WorkerIdlePercent,
    Metric::WorkerProxyIdlePercent,
    Metric::MemberMib,
    Metric::MemberProxyMib,
    Metric::WorkerMib,
    Metric::WorkerProxyMib,
];

/// Each new container brings a new route, so every front end reloads.
pub(super) fn new_containers(args: &Args, members: usize) -> Result<Figures> {
    let count = usize::from(args.hosts);
    let members = members.min(count);
    let needed = 2 * members * count;
    if std::fs::read_to_string(NEIGHBOURS_MAX)?
        .trim()
        .parse::<usize>()?
        < needed
    {
        return Err(format!("too few ARP entries: write {needed} to {NEIGHBOURS_MAX}").into());
    }
    let net = Net::new(count);
    let host = |member| Host::new(&net, member, &args.muster);
    let mut hosts: Vec<_> = (0..count).map(host).collect();
    let mut engines: Vec<_> = hosts.iter_mut().map(PlayedEngine::start).collect();
    let started = Instant::now();
    join(&mut hosts, &mut engines, members)?;
    eprintln!("{count} hosts joined in {:.1?}", started.elapsed());
    // One service of each host is there already.
    for number in 0..count * (CONTAINERS_PER_HOST - 1) {
        engines[number % count].run(&format!("s{}", number / INSTANCES));
    }
    for (number, engine) in engines.iter_mut().enumerate() {
        engine.run(&format!("ready{number}"));
    }
    for number in 0..count {
        await_all(&mut hosts[..members], &format!("ready{number}"))?;
    }
    eprintln!("all containers are served after {:.1?}", started.elapsed());
    std::thread::sleep(5 * PAUSE);

    let (before, start) = (cpu_seconds(&hosts)?, Instant::now());
    let latencies = sample(&mut hosts[..members], &mut engines)?;
    let (seconds, changed) = (start.elapsed().as_secs_f64(), cpu_seconds(&hosts)?);
    std::thread::sleep(5 * PAUSE);
    let (rested, idle_start) = (cpu_seconds(&hosts)?, Instant::now());
    std::thread::sleep(IDLE);
    let (idle_seconds, idled) = (idle_start.elapsed().as_secs_f64(), cpu_seconds(&hosts)?);

    let samples = latencies.len() as f64;
    let mut figures = load::summarize(latencies)?;
    figures.insert(Metric::Samples, samples);
    for (number, host) in hosts.iter().enumerate() {
        let (role, share) = match number < members {
            true => (MEMBER, members),
            false => (WORKER, count - members),
        };
        // The proxy's processes share most of their pages.
        let memory = [
            usage::mapped_mib(&host.processes(&["muster"]), "Rss:")?,
            usage::mapped_mib(&host.proxy(), "Pss:")?,
        ];
        for (program, metrics) in role.into_iter().enumerate() {
            let idle_share = (idled[number][program] - rested[number][program]) / idle_seconds;
            let used = changed[number][program] - before[number][program];
            let values = [
                (used - idle_share * seconds) * 1e3 / samples,
                idle_share * 100.0,
                memory[program],
            ];
            for (metric, value) in metrics.into_iter().zip(values) {
                *figures.entry(metric).or_default() += value / share as f64;
            }
        }
    }
    Ok(figures)
}

/// Starts the hosts one after the other, each with one container.
pub(super) fn join(hosts: &mut [Host], engines: &mut [PlayedEngine], members: usize) -> Result<()> {
    engines[0].run("h1");
    hosts[0].start("muster up --proxy");
    await_response(&mut hosts[0], "h1")?;
    let invite = format!("muster invite --quiet --uses {}", hosts.len());
    let member = hosts[0].try_run(&invite)?;
    let worker = hosts[0].try_run(&format!("{invite} --worker"))?;
    for number in 1..hosts.len() {
        let token = if number < members { &member } else { &worker };
        let name = hosts[number].name.clone();
        engines[number].run(&name);
        hosts[number].start(&format!("muster up --proxy --join {token}"));
        await_response(&mut hosts[0], &name)
            .map_err(|error| format!("{error}\n{name}:\n{}", hosts[number].muster().tail()))?;
    }
    Ok(())
}

/// Starts containers on one host after the other; returns the time from each start event to the last front end's response.
fn sample(front_ends: &mut [Host], engines: &mut [PlayedEngine]) -> Result<Vec<f64>> {
    let (mut latencies, first) = (Vec::new(), Instant::now());
    while latencies.len() < SAMPLES_MAX && first.elapsed() < SAMPLING_MAX {
        let (service, started) = (format!("new{}", latencies.len()), Instant::now());
        engines[latencies.len() % engines.len()].run(&service);
        await_all(front_ends, &service)?;
        latencies.push(load::millis(started.elapsed()));
        std::thread::sleep(PAUSE);
    }
    Ok(latencies)
}

/// Polls one front end at a time, since polling all would take the cores from them.
fn await_all(front_ends: &mut [Host], service: &str) -> Result<()> {
    let served = |host| await_response(host, service);
    front_ends.iter_mut().try_for_each(served)
}

/// Polls a front end every 2 ms until `SERVICE.test` answers.
pub(super) fn await_response(host: &mut Host, service: &str) -> Result<()> {
    let (route, started) = (format!("{service}.test"), Instant::now());
    loop {
        match http::get_from(host.front_end(), &route, "/").map(|response| response.status) {
            Ok(200) => return Ok(()),
            other if started.elapsed() > wait::LONG => {
                let log = host.muster().tail();
                return Err(format!("{route} at {}: {other:?}\n{log}", host.name).into());
            }
            _ => std::thread::sleep(Duration::from_millis(2)),
        }
    }
}

/// The CPU time so far of each host's muster and proxy.
pub(super) fn cpu_seconds(hosts: &[Host]) -> Result<Vec<[f64; 2]>> {
    // The time of a worker that ends meanwhile passes to its master.
    let sum = |pids: Vec<u32>| -> f64 { pids.into_iter().flat_map(usage::cpu_seconds).sum() };
    let of_host = |host: &Host| match host.processes(&["muster"]) {
        none if none.is_empty() => Err(format!("muster has ended on {}", host.name).into()),
        muster => Ok([sum(muster), sum(host.proxy())]),
    };
    hosts.iter().map(of_host).collect()
}
