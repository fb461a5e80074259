//! Requests through a proxy. CPU time is that of all its processes, and includes muster's.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::two_hosts::{self, Kind};
use crate::Result;
use crate::args::Args;
use crate::proxy::{Front, HOST, Proxy, Scheme};
use crate::report::{Figures, Metric};

/// Requests that are sent while the sockets are open.
const NEW_REQUESTS: usize = 10;
/// A response takes a millisecond; a proxy that needs this long has stopped accepting connections.
const TIMEOUT: Duration = Duration::from_secs(2);

pub(super) const UPGRADE: &str = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
                       Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n";

pub(super) async fn requests(args: &Args, proxy: Proxy, scheme: Scheme) -> Result<Figures> {
    measure(args, &Front::start(args, proxy, scheme, 1).await?, scheme)
}

/// The kinds of request that also cross hosts, here on one.
pub(super) async fn of_kind(args: &Args, proxy: Proxy, kind: Kind) -> Result<Figures> {
    let front = Front::start(args, proxy, Scheme::Http, 1).await?;
    two_hosts::measure(args, &front, kind)
}

pub(super) async fn many_routes(args: &Args, proxy: Proxy) -> Result<Figures> {
    let one = requests(args, proxy, Scheme::Http).await?;
    let front = Front::start(args, proxy, Scheme::Http, 2_000).await?;
    let mut figures = measure(args, &front, Scheme::Http)?;
    let multiple = figures[&Metric::CpuUs] / one[&Metric::CpuUs];
    figures.insert(Metric::OverOneRoute, multiple);
    Ok(figures)
}

/// Each request has a connection and a full handshake of its own.
pub(super) async fn handshakes(args: &Args, proxy: Proxy) -> Result<Figures> {
    let front = Front::start(args, proxy, Scheme::Private, 10).await?;
    let (before, mut count) = (front.cpu_seconds()?, 0.0);
    for _ in 0..10 {
        count += h2load(
            &front,
            Scheme::Private,
            &["--clients=200", "--requests=200"],
        )?;
    }
    Ok([(Metric::CpuUs, (front.cpu_seconds()? - before) * 1e6 / count)].into())
}

fn measure(args: &Args, front: &Front, scheme: Scheme) -> Result<Figures> {
    h2load(front, scheme, &["--clients=32", "--duration=500ms"])?;
    let before = front.cpu_seconds()?;
    let count = h2load(
        front,
        scheme,
        &["--clients=32", &format!("--duration={}s", args.seconds)],
    )?;
    let cpu = front.cpu_seconds()? - before;
    Ok([
        (Metric::PerSecond, count / args.seconds as f64),
        (Metric::CpuUs, cpu * 1e6 / count),
    ]
    .into())
}

/// Sends HTTP/1.1 requests, and returns their number.
fn h2load(front: &Front, scheme: Scheme, amount: &[&str]) -> Result<f64> {
    let (scheme, address) = match scheme {
        Scheme::Http => ("http", front.http()),
        Scheme::Https | Scheme::Private | Scheme::Acme => ("https", front.https()),
    };
    let mut command = Command::new("h2load");
    command.arg("--h1").args(amount).args([
        format!("--connect-to={address}"),
        format!("{scheme}://{HOST}/"),
    ]);
    let output = command.output();
    let output =
        output.map_err(|error| format!("failed to run h2load: {error}; install nghttp2-client"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(successes(&text)
        .ok_or_else(|| format!("requests failed:\n{text}\n{}", front.process.tail()))?)
}

/// The number of responses in h2load's summary; `None` unless there are some and all are 2xx.
pub(super) fn successes(summary: &str) -> Option<f64> {
    let (_, rest) = summary.split_once(" 0 failed, 0 errored, 0 timeout\nstatus codes: ")?;
    let (count, _) = rest.split_once(" 2xx, 0 3xx, 0 4xx, 0 5xx")?;
    count.parse().ok().filter(|count| *count > 0.0)
}

/// Opens sockets until there are `count` or one fails, sends new requests, and then checks each socket.
pub(super) async fn websockets(args: &Args, proxy: Proxy, count: usize) -> Result<Figures> {
    raise_file_limit()?;
    let front = Front::start(args, proxy, Scheme::Http, 1).await?;
    let mut sockets = Vec::new();
    while sockets.len() < count {
        match open(front.http(), "/socket", UPGRADE, 101).await {
            Some(socket) => sockets.push(socket),
            None => break,
        }
    }
    let (mut answered, mut held) = (0, 0_u32);
    while answered < NEW_REQUESTS && open(front.http(), "/", "", 200).await.is_some() {
        answered += 1;
    }
    for socket in &mut sockets {
        held += u32::from(exchange(socket, "/", "", 200).await.is_some());
    }
    Ok([
        (Metric::Held, f64::from(held)),
        (Metric::Answered, answered as f64),
    ]
    .into())
}

/// For this process, and for the backend, which inherits it.
pub(super) fn raise_file_limit() -> Result<()> {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    Ok(setrlimit(Resource::Nofile, limit)?)
}

pub(super) async fn open(
    proxy: SocketAddr,
    path: &str,
    headers: &str,
    status: u16,
) -> Option<TcpStream> {
    let mut socket = timeout(TIMEOUT, TcpStream::connect(proxy))
        .await
        .ok()?
        .ok()?;
    exchange(&mut socket, path, headers, status).await?;
    Some(socket)
}

/// Sends a request; `None` unless the response has this status.
async fn exchange(socket: &mut TcpStream, path: &str, headers: &str, status: u16) -> Option<()> {
    let request = format!("GET {path} HTTP/1.1\r\nHost: {HOST}\r\n{headers}\r\n");
    socket.write_all(request.as_bytes()).await.ok()?;
    let mut response = Vec::with_capacity(1_024);
    while !response.windows(4).any(|bytes| bytes == b"\r\n\r\n") {
        let read = timeout(TIMEOUT, socket.read_buf(&mut response)).await;
        read.ok()?.ok().filter(|bytes| *bytes > 0)?;
    }
    response
        .starts_with(format!("HTTP/1.1 {status}").as_bytes())
        .then_some(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_load_counts_only_if_every_response_is_a_success() {
        let summary = "requests: 9 done, 9 succeeded, 0 failed, 0 errored, 0 timeout\n\
                       status codes: 9 2xx, 0 3xx, 0 4xx, 0 5xx\n";
        assert_eq!(super::successes(summary), Some(9.0));
        for (good, bad) in [
            ("0 failed", "10 failed"),
            ("0 3xx", "1 3xx"),
            ("9 2xx", "0 2xx"),
        ] {
            assert_eq!(super::successes(&summary.replace(good, bad)), None, "{bad}");
        }
    }
}
