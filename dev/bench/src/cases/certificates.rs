//! Certificates by ACME from Pebble, which validates by HTTP-01 without a delay.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use transport::dial::{self, Destination};
use transport::tls::{Material, Settings};

use crate::args::Args;
use crate::proxy::{Front, PUBLIC_DOMAIN, Proxy, Scheme};
use crate::report::{Figures, Metric};
use crate::{Result, load};

/// Names that one run adds, one after the other.
const CHANGES: usize = 5;
const NAMES: usize = 1_000;
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const DEADLINE: Duration = Duration::from_secs(300);

/// Waits until each name has a valid certificate, and calls `observe` between the handshakes.
async fn certified(front: &Front, names: &[String], mut observe: impl FnMut()) -> Result<()> {
    let settings = Settings {
        authorities: Some(front.pebble()?.root()),
        outbound: true,
        ..Settings::default()
    };
    let config = Material::load(&settings)?.client.ok_or("no TLS client")?;
    let proxy = Destination::Host(front.https().ip().to_string(), front.https().port());
    let started = Instant::now();
    for host in names.iter().map(|name| format!("{name}.{PUBLIC_DOMAIN}")) {
        while let Err(error) =
            Box::pin(dial::secure(&proxy, Some(&host), config.clone(), None)).await
        {
            if started.elapsed() > DEADLINE {
                return Err(format!("{host}: {error}\n{}", front.process.tail()).into());
            }
            observe();
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

pub(super) async fn single(args: &Args, proxy: Proxy) -> Result<Figures> {
    if proxy == Proxy::Traefik {
        return Ok(Figures::new());
    }
    let mut front = Front::start(args, proxy, Scheme::Acme, 1).await?;
    // The first order also registers the account.
    certified(&front, &["z".to_owned()], || {}).await?;
    let mut latencies = Vec::new();
    for name in (0..CHANGES).map(|number| format!("new{number}")) {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let started = Instant::now();
        front.add(&name).await?;
        certified(&front, &[name], || {}).await?;
        latencies.push(load::millis(started.elapsed()));
    }
    load::summarize(latencies)
}

/// Only for muster: Caddy limits itself to about one order a second.
pub(super) async fn thousand(args: &Args, proxy: Proxy) -> Result<Figures> {
    let file = match proxy {
        Proxy::Nginx => "nginx.cfg",
        Proxy::Haproxy => "haproxy.cfg",
        Proxy::Traefik | Proxy::Caddy => return Ok(Figures::new()),
    };
    let front = Front::start(args, proxy, Scheme::Acme, 1).await?;
    certified(&front, &["z".to_owned()], || {}).await?;
    // `muster up` prints where the file is.
    let printed = front.process.lines().join(" ");
    let file = printed.split(' ').find(|word| word.ends_with(file));
    let file = Path::new(file.ok_or("the proxy's configuration is not named")?);
    let version = || {
        file.metadata()
            .map(|meta| (meta.mtime(), meta.mtime_nsec()))
    };
    let mut versions = vec![version()?];
    let names = Vec::from_iter((0..NAMES).map(|number| format!("n{number:04}")));
    let started = Instant::now();
    front.register(&names).await?;
    certified(&front, &names, || versions.extend(version())).await?;
    let elapsed = load::millis(started.elapsed());
    versions.dedup();
    Ok([
        (Metric::StartMs, elapsed),
        (Metric::Orders, (front.pebble()?.counts().0 - 1) as f64),
        (Metric::Configurations, (versions.len() - 1) as f64),
    ]
    .into())
}
