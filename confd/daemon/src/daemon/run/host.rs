//! Reads the host's environment, name and clock.
//! The pure modules receive these as values.

use std::sync::Arc;
use std::time::Duration;

use confd_backends::environment;
use confd_templates::render::engine::{Globals, Timer};

use super::additions::AdditionWatch;
use super::certificates::CertificateWatch;
use super::render_timer::TimeLimit;
use crate::settings::config::Config;
use crate::system::host;
use crate::system::relay::Relay;

/// The host data that templates can read, with the certificates and additions of a built-in service.
pub(crate) fn globals(config: &Config) -> Globals {
    let relay = config.relay().map(Arc::new);
    let additions = AdditionWatch::start(config).map(|watch| watch.additions());
    Globals {
        additions: Arc::new(additions.unwrap_or_default()),
        ..globals_with(config, CertificateWatch::start(config).supply, relay)
    }
}

pub(super) fn globals_with(
    config: &Config,
    certificates: Arc<certs::Supply>,
    relay: Option<Arc<Relay>>,
) -> Globals {
    Globals {
        env: Arc::new(environment().collect()),
        hostname: hostname(config),
        now: jiff::ZonedDateTime::now(),
        host: Arc::new(host::OsHost {
            keyring: config.secret_keyring.clone(),
            certificates,
            fleet: config
                .fleet_data
                .clone()
                .map(|data| (hostname(config), data)),
            follows_fleet: config.is_of_up,
            relay,
            ..host::OsHost::default()
        }),
        route_defaults: Arc::clone(&config.route_defaults),
        timer: Some(time_limit()),
        ..Globals::default()
    }
}

/// The timer for renders outside a pass.
pub(crate) fn time_limit() -> Arc<dyn Timer> {
    Arc::new(TimeLimit::default())
}

pub(super) fn hostname(config: &Config) -> String {
    let system = rustix::system::uname();
    let kernel = || system.nodename().to_string_lossy().into_owned();
    config.node.clone().unwrap_or_else(kernel)
}

/// Differs between processes on one host and between hosts; nothing depends on its quality.
pub(super) fn seed(started: Duration) -> u64 {
    let nanos = u64::try_from(started.as_nanos()).unwrap_or(started.as_secs());
    nanos ^ (u64::from(std::process::id()) << 32)
}
