//! The web server in the demo and test containers. Each response names its instance. It is configured through
//! environment variables, see [`Settings`], and knows nothing about registries or proxies.
//!
//! After SIGTERM it keeps serving for a while. The registrator learns of the signal at the same time as the container,
//! so exiting immediately would fail the requests that a proxy sends before it is reloaded.

mod connection;

use std::io::Write as _;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinSet;

struct Settings {
    /// `PORT`: where to listen, on all addresses.
    port: u16,
    /// `INSTANCE`: the name in the answers; the host name (a container's short id) if not given.
    instance: String,
    /// `DRAIN_MS`: how long to keep serving after SIGTERM. The default of 2 s is far longer than a proxy reload takes,
    /// and well below the 10 s timeout of `docker stop`.
    drain: Duration,
    /// `START_MS`: how long to wait before listening, as slow services do.
    start: Duration,
    /// `CRASH_MS`: exit with status 1 after this long; for crash loops.
    crash: Option<Duration>,
    /// `STATUS`: the status of every path except `/health`; with 0, those get no response.
    status: u64,
    /// `SPARED_AGENT`: a user agent that gets 200 in spite of `STATUS`, for a fault that only real clients see.
    spared_agent: Option<Arc<str>>,
}

impl Settings {
    fn from_environment() -> Result<Self, String> {
        let number = |name: &str| match std::env::var(name) {
            Ok(text) => text
                .parse::<u64>()
                .map(Some)
                .map_err(|cause| format!("{name}={text}: {cause}")),
            Err(_) => Ok(None),
        };
        let port = number("PORT")?.unwrap_or(8080);
        Ok(Self {
            port: u16::try_from(port).map_err(|cause| format!("PORT={port}: {cause}"))?,
            instance: std::env::var("INSTANCE").unwrap_or_else(|_| host_name()),
            drain: Duration::from_millis(number("DRAIN_MS")?.unwrap_or(2_000)),
            start: Duration::from_millis(number("START_MS")?.unwrap_or(0)),
            status: number("STATUS")?.unwrap_or(200),
            spared_agent: std::env::var("SPARED_AGENT").ok().map(Arc::from),
            crash: number("CRASH_MS")?.map(Duration::from_millis),
        })
    }
}

/// Reads the host name from the kernel, because a scratch image has no `hostname` program.
fn host_name() -> String {
    std::fs::read_to_string("/proc/sys/kernel/hostname")
        .map_or_else(|_| "unknown".into(), |name| name.trim().to_owned())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let served = match Settings::from_environment() {
        Ok(settings) => serve(settings).await,
        Err(reason) => Err(reason),
    };
    match served {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            log(&format!("error: {reason}"));
            ExitCode::FAILURE
        }
    }
}

/// Serves until SIGTERM or SIGINT, then drains.
async fn serve(settings: Settings) -> Result<(), String> {
    // Install the handlers first: for PID 1, the kernel ignores signals without a handler.
    let mut terminate = signal(SignalKind::terminate())
        .map_err(|cause| format!("install handler for SIGTERM: {cause}"))?;
    let mut interrupt = signal(SignalKind::interrupt())
        .map_err(|cause| format!("install handler for SIGINT: {cause}"))?;
    if let Some(delay) = settings.crash {
        tokio::spawn(async move {
            tokio::time::sleep(delay).await;
            log("exiting because CRASH_MS has elapsed");
            std::process::exit(1);
        });
    }
    tokio::time::sleep(settings.start).await;
    let listener = TcpListener::bind(("0.0.0.0", settings.port))
        .await
        .map_err(|cause| format!("listen on port {}: {cause}", settings.port))?;
    log(&format!(
        "{} listens on port {}",
        settings.instance, settings.port
    ));

    let (draining, drain_seen) = watch::channel(false);
    let instance: Arc<str> = settings.instance.into();
    let mut connections = JoinSet::new();
    let mut end = None;
    loop {
        let exit_deadline = async {
            match end {
                Some(end) => tokio::time::sleep_until(end).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            // Cancel safe: accept, recv and join_next lose nothing, and sleep_until has an absolute deadline.
            accepted = listener.accept() => if let Ok((stream, _)) = accepted {
                connections.spawn(connection::serve(stream, Arc::clone(&instance), settings.status, settings.spared_agent.clone(), drain_seen.clone()));
            },
            Some(_) = connections.join_next(), if !connections.is_empty() => {}
            _ = terminate.recv() => start_drain(&draining, &mut end, settings.drain),
            _ = interrupt.recv() => start_drain(&draining, &mut end, settings.drain),
            () = exit_deadline => break,
        }
    }
    drop(listener);
    // Finish the accepted requests. Idle connections were closed early in the drain.
    let _ = tokio::time::timeout(settings.drain, async {
        while connections.join_next().await.is_some() {}
    })
    .await;
    log("left");
    Ok(())
}

/// Only the first signal sets the deadline; later ones do not extend it.
fn start_drain(
    draining: &watch::Sender<bool>,
    end: &mut Option<tokio::time::Instant>,
    drain: Duration,
) {
    if end.is_none() {
        log(&format!("draining for {} ms", drain.as_millis()));
        *end = Some(tokio::time::Instant::now() + drain);
        draining.send_replace(true);
    }
}

/// Writes a line for `docker logs`, ignoring a closed stdout.
fn log(line: &str) {
    let _ = writeln!(std::io::stdout(), "{line}");
}
