//! [pure] What a container's command and mounts say about it: its grant, the service that it links to, and whether it keeps data.
//! The agent's status reports it, for `muster explain`. It also has what only further calls to the engine tell.

use std::time::Duration;

use catalog::grant::service::Service;
use catalog::grant::{FOLDER, MOUNT, check_name};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The engine's default for the interval and the timeout of a health check.
const CHECK_SPAN_DEFAULT: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Setup {
    /// The names that a confd in it would give its host: the container's host name, or one from its settings.
    pub host_names: Vec<String>,
    /// The first digits of its image's id.
    pub image_id: String,
    /// The grants whose folders it mounts. For a link, only the one that it uses.
    pub grants: Vec<String>,
    /// The service, if it runs `muster link`.
    pub link: Option<Service>,
    /// Whether it can write to a volume or to a folder of the host.
    pub has_volume: bool,
    /// Whether its program is muster.
    pub is_muster: bool,
    pub restart: Restart,
    /// Whether the engine removes it when it exits.
    pub is_auto_removed: bool,
    /// Whether it was created for a terminal, as by `docker run -it`, where Ctrl-C ends it without an event.
    pub is_interactive: bool,
    /// `None` while its process runs, and before the first attempt to start it.
    pub exit: Option<Exit>,
    /// The status and output of the last run of its `HEALTHCHECK`, if that failed and the container is not healthy.
    pub health_failure: Option<String>,
    /// Its `HEALTHCHECK`, until that has a result.
    pub pending_check: Option<HealthCheck>,
    /// The ports that the engine publishes while it runs.
    pub bound_ports: Vec<super::container::Port>,
    /// The services of its Compose project that have a container, running or not, in lower case. Only read if its routes may
    /// have forward auth.
    pub project_services: Vec<String>,
    /// See [`super::address::Preference::unknown_network`].
    pub unknown_network: Option<String>,
}

/// The health check that the engine runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthCheck {
    /// The program and its arguments.
    pub command: Vec<String>,
    pub interval: Duration,
    pub timeout: Duration,
}

/// A restart policy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Restart {
    #[default]
    Never,
    OnFailure,
    /// Also `unless-stopped`.
    Always,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exit {
    pub status: i64,
    /// Why the engine could not start it, or the kernel has killed it.
    pub fault: Option<String>,
    /// Since 1970.
    pub at_nanos: Option<i64>,
}

/// A volume, or a path of the host.
#[derive(Clone, Copy, Debug)]
pub struct Mount<'a> {
    pub source: &'a str,
    pub destination: &'a str,
    pub is_writable: bool,
}

impl Setup {
    /// `command` begins with the entry point.
    #[must_use]
    pub fn new(command: &[String], env: &[String], mounts: &[Mount<'_>]) -> Self {
        // A shell's script is one argument.
        let words = command.iter().flat_map(|one| one.split_whitespace());
        let words = Vec::from_iter(words.map(|word| word.trim_matches(['"', '\''])));
        let link = linked_service(&words);
        let folder = flag(&words, "--grant").unwrap_or(MOUNT);
        let grant_of = |mount: &Mount<'_>| {
            let (parent, name) = mount.source.trim_end_matches('/').rsplit_once('/')?;
            let data_dir = parent.strip_suffix(FOLDER)?.strip_suffix('/')?;
            let is_used = mount.destination == folder.trim_end_matches('/')
                || (link.is_none() && data_dir.ends_with("/muster"));
            (is_used && check_name(name).is_ok()).then(|| name.to_owned())
        };
        let keeps_data = |mount: &Mount<'_>| {
            let is_socket = mount.source.rsplit('.').next() == Some("sock");
            mount.is_writable && !is_socket && grant_of(mount).is_none()
        };
        let variable = env
            .iter()
            .find_map(|pair| pair.strip_prefix("CONFD_STATUS_NAME="));
        Self {
            host_names: Vec::from_iter(
                flag(&words, "--status-name")
                    .or(variable)
                    .map(str::to_owned),
            ),
            image_id: String::new(),
            grants: mounts.iter().filter_map(grant_of).collect(),
            has_volume: mounts.iter().any(keeps_data),
            is_muster: words.first().and_then(|word| word.rsplit('/').next()) == Some("muster"),
            restart: Restart::Never,
            is_auto_removed: false,
            is_interactive: false,
            exit: None,
            health_failure: None,
            pending_check: None,
            bound_ports: Vec::new(),
            project_services: Vec::new(),
            unknown_network: None,
            link,
        }
    }
}

impl HealthCheck {
    /// Reads the fields `Healthcheck` and `Shell` of a container's `Config`. `None` if the container has no check.
    #[must_use]
    pub fn read(check: &Value, shell: &Value) -> Option<Self> {
        let words = |list| Vec::<String>::deserialize(list).unwrap_or_default();
        let (test, shell) = (words(&check["Test"]), words(shell));
        let (kind, rest) = test.split_first()?;
        let mut command = match kind.as_str() {
            "CMD" => Vec::new(),
            "CMD-SHELL" if shell.is_empty() => vec!["/bin/sh".to_owned(), "-c".to_owned()],
            "CMD-SHELL" => shell,
            _ => return None,
        };
        command.extend_from_slice(rest);
        let span = |key: &str| {
            let nanos = check[key].as_u64().filter(|nanos| *nanos > 0);
            nanos.map_or(CHECK_SPAN_DEFAULT, Duration::from_nanos)
        };
        Some(Self {
            command,
            interval: span("Interval"),
            timeout: span("Timeout"),
        })
    }
}

fn flag<'a>(words: &[&'a str], name: &str) -> Option<&'a str> {
    words
        .iter()
        .enumerate()
        .find_map(|(at, word)| match word.strip_prefix(name)? {
            "" => words.get(at + 1).copied(),
            rest => rest.strip_prefix('='),
        })
}

/// The first two operands of the program `muster` are `link` and the service. Each of its flags takes a value.
fn linked_service(words: &[&str]) -> Option<Service> {
    let program = words
        .iter()
        .position(|word| word.rsplit('/').next() == Some("muster"))?;
    let operands = words[program..].windows(2).filter(|pair| {
        let is_value = pair[0].starts_with("--") && !pair[0].contains('=');
        !is_value && !pair[1].starts_with('-')
    });
    let mut operands = operands.map(|pair| pair[1]);
    (operands.next()? == "link").then_some(())?;
    operands.next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `mounts` are written as for `docker run -v`.
    fn setup(command: &str, mounts: &str) -> (Option<String>, String, bool) {
        let mounts = mounts.split_whitespace().map(|text| {
            let parts = Vec::from_iter(text.split(':'));
            Mount {
                source: parts[0],
                destination: parts[1],
                is_writable: parts.len() == 2,
            }
        });
        let found = Setup::new(&[command.to_owned()], &[], &Vec::from_iter(mounts));
        let link = found.link.map(|service| service.to_string());
        (link, found.grants.join(" "), found.has_volume)
    }

    #[test]
    fn a_health_check_has_the_command_that_the_engine_runs() {
        use serde_json::json;
        for (test, shell, expected) in [
            (json!(["CMD", "a", "b"]), json!(["bash"]), Some("a,b")),
            (
                json!(["CMD-SHELL", "a b"]),
                json!(null),
                Some("/bin/sh,-c,a b"),
            ),
            (
                json!(["CMD-SHELL", "a"]),
                json!(["bash", "-c"]),
                Some("bash,-c,a"),
            ),
            (json!(["NONE"]), json!(null), None),
            (json!(null), json!(null), None),
        ] {
            let check = HealthCheck::read(&json!({"Test": test}), &shell);
            let command = check.map(|check| check.command.join(","));
            assert_eq!(command.as_deref(), expected, "{test}");
        }
    }

    #[test]
    fn a_link_is_found_wherever_its_flags_stand() {
        for (command, service) in [
            ("/muster link db --listen :5432", Some("db")),
            (
                "muster --log-level debug link --listen :1 mq:5672",
                Some("mq:5672"),
            ),
            ("sh -c 'exec muster link --listen=:1 db'", Some("db")),
            ("muster confd --exec link db", None),
            ("ip link show", None),
        ] {
            assert_eq!(setup(command, "").0.as_deref(), service, "{command}");
        }
    }

    #[test]
    fn only_a_folder_of_muster_counts_as_a_grant() {
        let two = "/var/lib/muster/grants/a:/muster:ro /var/lib/muster/grants/b:/b";
        for (command, mounts, grants, has_volume) in [
            ("app", two, "a b", false),
            ("muster link db --grant /b", two, "b", false),
            ("app", "/srv/data/grants/a/:/muster", "a", false),
            ("app", "/srv/app/grants/reports:/reports", "", true),
            (
                "app",
                "/run/docker.sock:/run/docker.sock /etc/a:/a:ro",
                "",
                false,
            ),
        ] {
            let (_, found, keeps) = setup(command, mounts);
            assert_eq!((&*found, keeps), (grants, has_volume), "{mounts}");
        }
    }
}
