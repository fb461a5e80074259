//! Requests that cross hosts. muster runs as a fleet of two, and all its processes count. The peers run on one host.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use super::proxies::{UPGRADE, open, raise_file_limit, successes};
use crate::args::Args;
use crate::proxy::{Front, HOST, Proxy, Scheme};
use crate::report::{Figures, Metric};
use crate::{Result, load, usage};

const IDLE_CONNECTIONS: usize = 5_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Get,
    /// With a body of 100 bytes.
    Post,
    /// A response of 1 MB.
    Large,
    /// A GET after which the service closes the connection.
    Closing,
}

/// A running h2load.
pub(super) struct Generator(Child, Option<tempfile::NamedTempFile>);

impl Generator {
    /// Sends HTTP/1.1 requests on this many connections. Without `is_timed`, it notes no latencies.
    pub(super) fn start(
        to: SocketAddr,
        kind: Kind,
        clients: usize,
        duration: Duration,
        is_timed: bool,
    ) -> Result<Self> {
        let mut command = Command::new("h2load");
        command.arg("--h1").args([
            format!("--clients={clients}"),
            format!("--duration={}ms", duration.as_millis()),
            format!("--connect-to={to}"),
        ]);
        if kind == Kind::Post {
            let body = Path::new(env!("CARGO_MANIFEST_DIR")).join("post-body.txt");
            command.arg("--data").arg(body);
        }
        let log = is_timed.then(tempfile::NamedTempFile::new).transpose()?;
        if let Some(log) = &log {
            command.arg("--log-file").arg(log.path());
        }
        command.arg(match kind {
            Kind::Get | Kind::Post => format!("http://{HOST}/"),
            Kind::Large => format!("http://{HOST}/large"),
            Kind::Closing => format!("http://{HOST}/closing"),
        });
        let child = command.stdout(Stdio::piped()).spawn();
        let child = child.map_err(|error| format!("run h2load: {error}; install nghttp2-client"));
        Ok(Self(child?, log))
    }

    /// The number of responses, and their latencies. Fails if any request has failed.
    pub(super) fn finish(self) -> Result<(f64, Figures)> {
        let text = String::from_utf8(self.0.wait_with_output()?.stdout)?;
        let count = successes(&text).ok_or_else(|| format!("requests failed:\n{text}"))?;
        let Some(log) = self.1 else {
            return Ok((count, Figures::new()));
        };
        let log = std::fs::read_to_string(log.path())?;
        let micros = log
            .lines()
            .filter_map(|line| line.split('\t').nth(2)?.parse().ok());
        let latencies = micros.map(|micros: f64| micros / 1e3).collect();
        Ok((count, load::summarize(latencies)?))
    }
}

async fn start(args: &Args, proxy: Proxy) -> Result<Front> {
    let mut front = Front::start(args, proxy, Scheme::Http, 1).await?;
    front.move_backend(args).await?;
    Ok(front)
}

pub(super) async fn requests(args: &Args, proxy: Proxy, kind: Kind) -> Result<Figures> {
    measure(args, &start(args, proxy).await?, kind)
}

pub(super) fn measure(args: &Args, front: &Front, kind: Kind) -> Result<Figures> {
    let run = |duration| Generator::start(front.http(), kind, 32, duration, false)?.finish();
    run(Duration::from_millis(500))?;
    let before = front.cpu_seconds()?;
    let (count, _) = run(Duration::from_secs(args.seconds))?;
    let cpu = front.cpu_seconds()? - before;
    Ok([
        (Metric::PerSecond, count / args.seconds as f64),
        (Metric::CpuUs, cpu * 1e6 / count),
    ]
    .into())
}

/// The resident memory of the larger relay, idle and with open WebSockets.
pub(super) async fn memory(args: &Args, proxy: Proxy) -> Result<Figures> {
    if matches!(proxy, Proxy::Traefik | Proxy::Caddy) {
        return Ok(Figures::new());
    }
    raise_file_limit()?;
    let front = start(args, proxy).await?;
    let resident = || -> Result<f64> {
        let sizes = front
            .relays()
            .into_iter()
            .map(|pid| usage::mapped_mib(&[pid], "Rss:"));
        let sizes = sizes.collect::<Result<Vec<_>>>()?.into_iter();
        Ok(sizes.reduce(f64::max).ok_or("no relay runs")?)
    };
    let (idle, mut sockets) = (resident()?, Vec::new());
    while sockets.len() < IDLE_CONNECTIONS {
        let socket = open(front.http(), "/socket", UPGRADE, 101).await;
        sockets.push(socket.ok_or("a WebSocket failed")?);
    }
    Ok([(Metric::IdleMib, idle), (Metric::ResidentMib, resident()?)].into())
}
