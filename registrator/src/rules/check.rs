//! [pure] The agent's own health checks: parses their labels and derives a state from consecutive results.
//! `decide/agent` schedules the probes and `observe/probe.rs` runs them.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use catalog::record::State;
use catalog::route::{ANY_HOST, Route};
use syntax::secret::has_secret;

/// 10 s between probes, the customary interval.
const INTERVAL_MS_DEFAULT: u64 = 10_000;
/// 5 s: an instance that needs longer for a health check will not serve traffic well either.
const TIMEOUT_MS_DEFAULT: u64 = 5_000;
/// 100 ms: below it the checks of a busy host cost more than its work.
const INTERVAL_MS_MIN: u64 = 100;
/// One success marks an instance up; three consecutive failures mark it down.
const RISE_DEFAULT: u32 = 1;
const FALL_DEFAULT: u32 = 3;

/// One instance's check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    /// Name of the instance, unique in the registry.
    pub instance: String,
    /// The instance's id, which some layouts use in keys instead of its name.
    pub id: String,
    /// Full id of the container.
    pub container: String,
    /// Identifies the container's run; a restart resets the check.
    pub started_nanos: Option<i64>,
    /// Where the instance is reached.
    pub address: SocketAddr,
    /// The host name of one of its routes, for an application that refuses its address as `Host`.
    pub host: Option<String>,
    pub spec: CheckSpec,
    pub options: ProbeOptions,
}

/// What another proxy's labels can change about a probe. The default is a GET at the instance's address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProbeOptions {
    /// Replaces the port of [`Check::address`].
    pub port: Option<u16>,
    /// The only `Host` to send.
    pub hostname: Option<String>,
    pub method: Option<String>,
    pub headers: Vec<(String, String)>,
    /// The only status that passes.
    pub status: Option<u16>,
    /// Whether a redirect within the instance is followed. Any other redirect then passes.
    pub follows_redirects: bool,
}

impl Check {
    /// Whether a registry key belongs to this instance, in any layout.
    #[must_use]
    pub fn matches_key(&self, key: &str) -> bool {
        is_key_of(key, &self.instance, &self.id)
    }
}

/// The check that another proxy's labels give to a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProxyCheck {
    /// In the form of the `check.*` labels.
    pub labels: BTreeMap<String, String>,
    /// Its port is the one inside the container.
    pub options: ProbeOptions,
}

/// Chooses [`Check::host`] among an instance's routes. Prefers a route without a redirect, then one without a wildcard.
#[must_use]
pub fn host_of(routes: &[Route]) -> Option<String> {
    let named = routes.iter().filter(|route| route.host != ANY_HOST);
    let route =
        named.min_by_key(|route| (route.options.redirect.is_some(), route.host.contains('*')));
    route.map(|route| route.host.replace('*', "any"))
}

/// Whether a registry key belongs to the record with this instance name and id.
pub(crate) fn is_key_of(key: &str, instance: &str, id: &str) -> bool {
    let ends = |name: &str| {
        let rest = key.strip_suffix(name);
        rest.is_some_and(|rest| rest.ends_with('/'))
    };
    ends(instance) || ends(id)
}

/// The probe of a check, with its timing and thresholds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckSpec {
    pub probe: Probe,
    pub interval_ms: u64,
    pub timeout_ms: u64,
    /// Consecutive successes that mark the instance up.
    pub rise: u32,
    /// Consecutive failures that mark it down.
    pub fall: u32,
    /// Time after the container's start during which failures are ignored.
    pub grace_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Probe {
    /// An HTTP GET; a status from 200 to 399 passes. [`ProbeOptions`] can change both.
    Http {
        /// Whether to use TLS. The certificate is not verified, because it does not name the IP address.
        tls: bool,
        /// Path and query.
        path: String,
    },
    /// Passes if a connection is accepted.
    Tcp,
    /// `grpc.health.v1.Health/Check` of this service, empty for the server as a whole.
    Grpc(String),
    /// A command inside the container; exit status 0 passes.
    Exec(String),
    /// A command on the host, with `SERVICE_IP` and `SERVICE_PORT` set; exit status 0 passes.
    Script(String),
}

impl Probe {
    /// The name used in labels and records.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Http { tls: false, .. } => "http",
            Self::Http { tls: true, .. } => "https",
            Self::Tcp => "tcp",
            Self::Grpc(_) => "grpc",
            Self::Exec(_) => "exec",
            Self::Script(_) => "script",
        }
    }

    /// Whether it runs a command, which costs a process and may have side effects.
    #[must_use]
    pub fn is_command(&self) -> bool {
        matches!(self, Self::Exec(_) | Self::Script(_))
    }

    /// Removes a query with a token from the error of a probe, which is logged and stored.
    #[must_use]
    pub fn redact(&self, error: String) -> String {
        match self {
            Self::Http { path, .. } if has_secret("", path) => {
                error.replace(path, path.split('?').next().unwrap_or_default())
            }
            _ => error,
        }
    }
}

impl CheckSpec {
    /// Parses the `check.*` labels; `None` if they define no check. Invalid labels are reported in `faults`.
    #[must_use]
    pub fn read(
        labels: &BTreeMap<String, String>,
        scripts: bool,
        faults: &mut Vec<String>,
    ) -> Option<Self> {
        let mut probes = Vec::new();
        for (name, value) in labels {
            let value = value.trim();
            let path = || {
                if value.starts_with('/') {
                    value.to_owned()
                } else {
                    format!("/{value}")
                }
            };
            probes.push(match name.as_str() {
                "http" => Probe::Http {
                    tls: false,
                    path: path(),
                },
                "https" => Probe::Http {
                    tls: true,
                    path: path(),
                },
                "tcp" if crate::rules::labels::boolean(value) == Some(false) => continue,
                "tcp" => Probe::Tcp,
                "grpc" => Probe::Grpc(value.trim_matches('/').to_owned()),
                "exec" => Probe::Exec(value.to_owned()),
                "script" if scripts => Probe::Script(value.to_owned()),
                "script" => {
                    faults.push(
                        "label check.script: scripts on the host need --allow-scripts".to_owned(),
                    );
                    continue;
                }
                _ => continue,
            });
        }
        if probes.len() > 1 {
            let names: Vec<&str> = probes.iter().map(Probe::name).collect();
            faults.push(format!(
                "labels check.{}: only one check per port is allowed; using the first",
                names.join(", check.")
            ));
        }
        let probe = probes.into_iter().next()?;
        let mut time = |name: &str, default: u64, min: u64| {
            match labels.get(name) {
            None => default,
            Some(text) => syntax::duration::parse_setting_ms(text).filter(|ms| *ms >= min).unwrap_or_else(|| {
                faults.push(format!("label check.{name}: {text:?} is not a duration of at least {min} ms, such as 5s"));
                default
            }),
        }
        };
        let interval_ms = time("interval", INTERVAL_MS_DEFAULT, INTERVAL_MS_MIN);
        let timeout_ms = time("timeout", TIMEOUT_MS_DEFAULT, 1);
        let grace_ms = time("grace", 0, 0);
        let mut count = |name: &str, default: u32| match labels.get(name) {
            None => default,
            Some(text) => text
                .trim()
                .parse()
                .ok()
                .filter(|count| (1..=100).contains(count))
                .unwrap_or_else(|| {
                    faults.push(format!(
                        "label check.{name}: {text:?} is not a number from 1 to 100"
                    ));
                    default
                }),
        };
        Some(Self {
            probe,
            interval_ms,
            timeout_ms,
            rise: count("rise", RISE_DEFAULT),
            fall: count("fall", FALL_DEFAULT),
            grace_ms,
        })
    }
}

/// The current result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckResult {
    /// [`State::Starting`] before there is a result, then up or down.
    pub state: State,
    /// Time of the last state change, RFC 3339.
    pub since: String,
    /// The error of the last probe; empty if it passed.
    pub reason: String,
}

/// Check results by instance.
pub type CheckResults = BTreeMap<String, CheckResult>;

/// Counts consecutive probe results and derives the state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Streak {
    state: State,
    successes: u32,
    failures: u32,
}

impl Default for Streak {
    fn default() -> Self {
        Self {
            state: State::Starting,
            successes: 0,
            failures: 0,
        }
    }
}

impl Streak {
    /// Starts in the up state, for an instance that an earlier agent process found healthy.
    #[must_use]
    pub fn up() -> Self {
        Self {
            state: State::Up,
            ..Self::default()
        }
    }

    #[must_use]
    pub fn state(&self) -> State {
        self.state
    }

    /// Records a probe result and returns whether the state changed. While `in_grace`, failures count only if the
    /// instance is already up.
    pub fn record(&mut self, passed: bool, spec: &CheckSpec, in_grace: bool) -> bool {
        let before = self.state;
        if passed {
            self.successes = self.successes.saturating_add(1);
            self.failures = 0;
            if self.successes >= spec.rise {
                self.state = State::Up;
            }
        } else {
            self.successes = 0;
            if !in_grace || self.state == State::Up {
                self.failures = self.failures.saturating_add(1);
            }
            if self.failures >= spec.fall {
                self.state = State::Down;
            }
        }
        self.state != before
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(pairs: &[(&str, &str)], scripts: bool) -> (Option<CheckSpec>, String) {
        let labels = pairs
            .iter()
            .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()))
            .collect();
        let mut faults = Vec::new();
        let spec = CheckSpec::read(&labels, scripts, &mut faults);
        (spec, faults.join("; "))
    }

    #[test]
    fn labels_ask_for_checks() {
        let path = |tls, path: &str| Probe::Http {
            tls,
            path: path.to_owned(),
        };
        for (name, value, want) in [
            ("http", "/up?x=1", Some(path(false, "/up?x=1"))),
            ("http", "up", Some(path(false, "/up"))),
            ("https", "/", Some(path(true, "/"))),
            ("tcp", "true", Some(Probe::Tcp)),
            ("tcp", "false", None),
            ("grpc", "shop.Cart", Some(Probe::Grpc("shop.Cart".into()))),
            (
                "exec",
                "test -e /ok",
                Some(Probe::Exec("test -e /ok".into())),
            ),
            ("script", "true", Some(Probe::Script("true".into()))),
            ("interval", "3s", None),
        ] {
            let (spec, faults) = read(&[(name, value)], true);
            assert_eq!(
                (spec.map(|spec| spec.probe), faults.as_str()),
                (want, ""),
                "{name}={value}"
            );
        }
        assert!(
            read(&[("script", "true")], false)
                .1
                .contains("--allow-scripts")
        );
        let (spec, faults) = read(
            &[
                ("tcp", ""),
                ("interval", "1ms"),
                ("rise", "0"),
                ("fall", "2"),
                ("timeout", "1s"),
                ("grace", "x"),
            ],
            false,
        );
        let spec = spec.unwrap();
        let numbers = (
            spec.interval_ms,
            spec.rise,
            spec.fall,
            spec.timeout_ms,
            spec.grace_ms,
        );
        assert_eq!(numbers, (INTERVAL_MS_DEFAULT, 1, 2, 1_000, 0));
        assert_eq!(faults.matches("is not").count(), 3, "{faults}");
        assert!(
            read(&[("tcp", ""), ("http", "/")], false)
                .1
                .contains("one check per port")
        );
    }

    #[test]
    fn consecutive_check_results_decide_the_state() {
        let mut spec = read(&[("tcp", ""), ("rise", "2"), ("fall", "3")], false)
            .0
            .unwrap();
        for (answers, grace, want) in [
            ("", false, State::Starting),
            ("g", false, State::Starting),
            ("gg", false, State::Up),
            ("gbg", false, State::Starting),
            ("ggbb", false, State::Up),
            ("ggbbb", false, State::Down),
            ("ggbbgbb", false, State::Up),
            ("bbb", false, State::Down),
            ("bbb", true, State::Starting),
            ("ggbbb", true, State::Down),
            ("ggbbbgg", false, State::Up),
        ] {
            let mut streak = Streak::default();
            for answer in answers.chars() {
                streak.record(answer == 'g', &spec, grace);
            }
            assert_eq!(streak.state(), want, "{answers}");
        }
        spec.fall = 1;
        assert!(Streak::up().record(false, &spec, true));
    }

    #[test]
    fn the_error_of_a_probe_shows_no_token() {
        for (path, shown) in [("/up?token=x", "/up"), ("/up?full=1", "/up?full=1")] {
            let probe = read(&[("http", path)], false).0.unwrap().probe;
            let error = probe.redact(format!("GET {path}: 500"));
            assert_eq!(error, format!("GET {shown}: 500"));
        }
    }
}
