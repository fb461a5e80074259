//! Pure: Reload drivers: built-in ways to reload a service and to confirm that it accepted the new file. The submodules
//! hold the logic for nginx and haproxy; `confd/deliver/src/drivers.rs` performs the I/O.

pub mod command;
pub mod haproxy;
pub mod master;
pub mod nginx;

use std::path::{Path, PathBuf};
use std::time::Duration;

/// Beside the built-in haproxy's file: the servers that haproxy has got ahead of that file, for the proxy's guard. It exists from
/// before their first command until haproxy runs on the file in place.
pub fn ahead_file(dest: &Path) -> PathBuf {
    dest.with_added_extension("ahead")
}

/// A way to make a service read its file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Driver {
    /// Sends a signal to the process named in a PID file.
    Signal {
        pid_file: PathBuf,
        /// Name without `SIG`.
        signal: String,
        /// A missing or empty PID file is no error. The reload is sent when the service appears.
        may_be_absent: bool,
    },
    /// `systemctl <action> <unit>`, and the unit must be active afterwards.
    Systemd {
        unit: String,
        /// `reload`, `restart`, `try-restart` or `reload-or-restart`.
        action: String,
    },
    /// All running containers that carry a label.
    Docker {
        /// `name` or `name=value`.
        label: String,
        action: DockerAction,
        /// The engine's URL.
        host: String,
    },
    /// Sends an HTTP request, which must return a 2xx status.
    Http { url: String, method: String },
    /// Runs `nginx -t`, signals the master and waits for new workers.
    Nginx(NginxSettings),
    /// Reloads haproxy in master-worker mode through its master socket.
    HaproxyMaster {
        /// The master's socket (`-S`).
        socket: PathBuf,
        /// A socket on which nothing listens is no error. The reload is sent when haproxy appears.
        may_be_absent: bool,
    },
    /// haproxy's runtime API for changes of server lines; anything else is a reload over the master socket or by
    /// `reload_cmd`.
    HaproxyRuntime {
        /// The statistics socket, at level admin.
        socket: PathBuf,
        /// The master's socket; without one `reload_cmd` reloads.
        master: Option<PathBuf>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NginxSettings {
    /// PID file of the master process.
    pub pid_file: PathBuf,
    /// The nginx command with the flags that it was started with; the check appends `-t`.
    pub command: String,
    /// Time to wait for new workers while the master is idle. nginx does not report a rejected configuration, so this timeout detects it.
    pub proof_timeout: Duration,
    /// Whether confd retires the old workers as soon as the new ones run, 100 ms before the master would, and runs the check only
    /// if they do not appear.
    pub is_fast: bool,
    /// A missing or empty PID file is no error. The file is checked at once, and the reload is sent when nginx appears.
    pub may_be_absent: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DockerAction {
    /// A signal, its name without `SIG`.
    Signal(String),
    Restart,
}

impl Driver {
    /// Valid values of `reload.driver`.
    pub const NAMES: &'static [&'static str] = &[
        "signal",
        "systemd",
        "docker",
        "http",
        "nginx",
        "haproxy_master",
        "haproxy_runtime",
    ];

    pub fn only_signals(&self) -> bool {
        matches!(
            self,
            Self::Signal { .. }
                | Self::Docker {
                    action: DockerAction::Signal(_),
                    ..
                }
        )
    }
}

/// The default of `min_reload_interval`. systemd leaves a unit stopped at its sixth start within 10 s (`StartLimitBurst`), and
/// 3 s between restarts leave one start for a rollback.
pub(crate) fn default_interval(driver: Option<&Driver>, command: Option<&str>) -> Duration {
    let restarts = match driver {
        Some(Driver::Systemd { action, .. }) => {
            matches!(action.as_str(), "restart" | "try-restart")
        }
        Some(Driver::Signal { signal, .. }) => matches!(signal.as_str(), "INT" | "QUIT" | "TERM"),
        _ => command.is_some_and(command::restarts_unit),
    };
    Duration::from_secs(if restarts { 3 } else { 0 })
}

/// Signals that a service may be sent, without `SIG`.
pub const SIGNALS: &[&str] = &[
    "HUP", "INT", "QUIT", "TERM", "USR1", "USR2", "WINCH", "ALRM", "CONT",
];

/// The name of a signal, whether or not it was given with `SIG`.
pub fn signal_name(text: &str) -> Option<&'static str> {
    let name = text.strip_prefix("SIG").unwrap_or(text);
    SIGNALS.iter().find(|known| **known == name).copied()
}
