//! Finds a program, a folder and ports for the built-in proxy on this host, and decides whether a proxy that an earlier
//! run left is adopted.

use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use catalog::agent::{Crashes, OldWorkers};
use confd::Config;
use confd_decide::resource::Account;
use confd_deliver::accounts;
use rustix::process::{Pid, Signal, geteuid, kill_process};

use crate::folder::{Folder, FolderError};
use crate::ports::{ACME_HINT, ACME_PORT, Listen, Ports, Scheme, taken};
use crate::process::Process;
use crate::proxy::{Front, Proxy, ProxyOptions, STOP_TIMEOUT};
use crate::requests::Requests;
use crate::sockets::RELAY_FOLDER;
use crate::traffic;

/// Accounts for nginx's workers, in order of preference. Its compiled-in account may not exist on this host. The package creates
/// `muster-proxy`, because other programs share the accounts after it, and could use the workers' sockets. Debian and Ubuntu always
/// have `proxy`, which only forward proxies use.
const NGINX_ACCOUNTS: [&str; 7] = [
    "nginx nginx",
    "muster-proxy muster-proxy",
    "proxy proxy",
    "nobody nogroup",
    "nobody nobody",
    "www-data www-data",
    "daemon daemon",
];
/// Distributions install the proxies here, outside an ordinary user's PATH.
const FOLDERS: [&str; 3] = ["/usr/local/sbin", "/usr/sbin", "/sbin"];
/// Time between SIGTERM and SIGKILL for a leftover proxy.
const LEFTOVER_KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// Why the proxy cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum FrontError {
    #[error("{0} is not installed")]
    Program(&'static str),
    #[error(transparent)]
    Folder(#[from] FolderError),
    #[error("the proxy cannot listen on {address}")]
    Listen {
        address: SocketAddr,
        #[source]
        source: io::Error,
    },
    #[error("read the certificates in {}", folder.display())]
    Certificates {
        folder: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("--proxy and --exec cannot be combined")]
    Exec,
}

impl FrontError {
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        Some(match self {
            Self::Program(name) => format!("install it, such as with apt-get install {name}"),
            Self::Folder(error) => error.hint().to_owned(),
            Self::Listen { address, source } if source.kind() == io::ErrorKind::AddrInUse => {
                let other = match address.port() {
                    ACME_PORT => format!(" ({ACME_HINT})"),
                    _ => String::new(),
                };
                format!(
                    "{}; stop that program, or choose another address with --proxy-listen{other}. To keep your own \
                     proxy, remove --proxy and all --proxy-… flags; the package sets them in /etc/default/muster",
                    taken(address.port())
                )
            }
            Self::Listen { .. } => {
                "choose another address with --proxy-listen, or omit the flag to use a free port"
                    .to_owned()
            }
            Self::Certificates { .. } => {
                "set --proxy-certs to a folder with PEM certificates and their keys".to_owned()
            }
            Self::Exec => "leave one of them out".to_owned(),
        })
    }
}

/// The proxy as confd's built-in service. Unless it is a [`preview`], it holds the lock on its folder.
#[derive(Debug)]
pub struct Service {
    pub(crate) front: Front,
    pub(crate) folder: Folder,
    pub(crate) ports: Ports,
    /// The folder of `--proxy-certs`.
    pub(crate) certificates: Option<PathBuf>,
    /// The proxy that an earlier run left.
    pub(crate) found: Option<Process>,
    /// Whether `found` keeps serving. Otherwise it is replaced once the new configuration is ready.
    pub(crate) is_adopted: bool,
    /// Whether the proxy keeps running after a shutdown.
    pub(crate) keep: bool,
    pub(crate) old_workers: tokio::sync::watch::Sender<OldWorkers>,
    pub(crate) ends: crate::crashes::Ends,
    pub(crate) crashes: tokio::sync::watch::Sender<Option<Crashes>>,
}

impl Service {
    #[must_use]
    pub fn front(&self) -> &Front {
        &self.front
    }
}

/// Resolves the requested proxy for a confd with this configuration. Blocks briefly to take the lock and to check the
/// program's version.
pub fn resolve(options: &ProxyOptions, config: &Config) -> Result<Service, FrontError> {
    if config.child.is_some() {
        return Err(FrontError::Exec);
    }
    let program = choose_program(options.proxy)?;
    let folder = Folder::lock(config.state_dir.as_deref())?;
    set_up(options, config, program, folder)
}

/// The proxy that [`resolve`] would give after the running muster has stopped. It changes nothing, and is only for rendering.
pub fn preview(options: &ProxyOptions, config: &Config) -> Result<Service, FrontError> {
    let folder = Folder::of_running(config.state_dir.as_deref())?;
    set_up(options, config, choose_program(options.proxy)?, folder)
}

fn set_up(
    options: &ProxyOptions,
    config: &Config,
    (proxy, program): (Proxy, PathBuf),
    folder: Folder,
) -> Result<Service, FrontError> {
    if let Some(certificates) = &options.certificates {
        let readable = match certificates.is_file() {
            true => std::fs::File::open(certificates).map(drop),
            false => std::fs::read_dir(certificates).map(drop),
        };
        readable.map_err(|source| FrontError::Certificates {
            folder: certificates.clone(),
            source,
        })?;
    }
    let mut found = find(&folder);
    let held = found.as_ref().map(|found| found.sockets.clone());
    let mut ports = Ports::load(config.state_dir.as_deref(), held.unwrap_or_default());
    let mut choose = |scheme, wanted| {
        let chosen = ports.choose(scheme, wanted);
        chosen.map_err(|(address, source)| FrontError::Listen { address, source })
    };
    let listen = choose(Scheme::Http, options.listen)?;
    let has_https = options.listen.is_none()
        || options.listen_tls.is_some()
        || options.wants_https
        || options.certificates.is_some()
        || !config.private_domains.is_empty();
    let tls = has_https.then(|| choose(Scheme::Https, options.listen_tls));
    let tls = tls.transpose()?;
    let nginx = (proxy == Proxy::Nginx).then_some(program.as_path());
    let mut requests = Requests::detect(&options.requests, nginx);
    requests.count_mark = (!options.requests.no_count)
        .then(|| traffic::mark(config.state_dir.as_deref().unwrap_or(folder.path())));
    for scheme in [Scheme::Http, Scheme::Https] {
        let wanted = options.requests.proxy_protocol[scheme as usize];
        let chosen = wanted.map(|wanted| choose(scheme, Some(wanted)));
        requests.proxy_protocol[scheme as usize] = chosen.transpose()?;
    }
    if options.wants_https {
        ports.warn_of_acme();
    }
    let front = Front {
        tls,
        fallback_reason: ports.reason(),
        ..plain_front(options, (proxy, program), folder.path(), listen, requests)
    };
    let is_adopted = found.as_ref().is_some_and(|found| found.serves(&front));
    if let Some(found) = found.as_mut().filter(|_| is_adopted) {
        // Its first reload opens the new ones.
        found.sockets = front.sockets();
    }
    Ok(Service {
        is_adopted,
        certificates: options.certificates.clone(),
        keep: options.keep,
        old_workers: Default::default(),
        ends: Default::default(),
        crashes: Default::default(),
        front,
        folder,
        ports,
        found,
    })
}

/// A proxy with only an HTTP address. Blocks briefly to ask the program what it supports.
pub(crate) fn plain_front(
    options: &ProxyOptions,
    (proxy, program): (Proxy, PathBuf),
    folder: &Path,
    listen: Listen,
    requests: Requests,
) -> Front {
    Front {
        proxy,
        folder: folder.to_owned(),
        listen,
        has_error_flag: proxy == Proxy::Nginx && succeeds(&program, &["-e", "stderr", "-v"]),
        has_http_client: proxy == Proxy::Haproxy
            && succeeds(
                &program,
                &["-cc", "version_atleast(2.6) && feature(OPENSSL)"],
            ),
        tls: None,
        trusted_proxies: options.trusted_proxies.clone(),
        requests,
        user: user(proxy, folder),
        fallback_reason: None,
        program,
    }
}

/// The wanted proxy, or the first installed one.
pub(crate) fn choose_program(wanted: Option<Proxy>) -> Result<(Proxy, PathBuf), FrontError> {
    let wanted = wanted
        .as_ref()
        .map_or(&Proxy::ALL[..], std::slice::from_ref);
    let mut known = wanted
        .iter()
        .filter_map(|proxy| Some((*proxy, program(proxy.name())?)));
    known.next().ok_or(FrontError::Program(wanted[0].name()))
}

/// Stops the proxy that an earlier run with this state directory left, and waits for its end. Returns whether one ran.
pub fn stop(state_dir: Option<&Path>) -> Result<bool, FrontError> {
    let folder = Folder::lock(state_dir)?;
    let found = find(&folder);
    if let Some(found) = &found {
        found.retire(STOP_TIMEOUT);
    }
    folder.clear();
    Ok(found.is_some())
}

/// The proxy that an earlier run left in this folder.
fn find(folder: &Folder) -> Option<Process> {
    if folder.is_own() && !Process::is_recorded(folder.path()) {
        stop_unrecorded(folder.path());
    }
    Process::find(folder.path())
}

/// Finds an executable on PATH or in [`FOLDERS`].
fn program(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::env::split_paths(&path).chain(FOLDERS.map(PathBuf::from));
    let mut programs = folders.map(|folder| folder.join(name));
    programs.find(|program| {
        let meta = std::fs::metadata(program);
        meta.is_ok_and(|meta| meta.is_file() && meta.permissions().mode() & 0o111 != 0)
    })
}

fn succeeds(program: &Path, args: &[&str]) -> bool {
    let mut command = Command::new(program);
    command.args(args);
    command.stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

/// The account that the workers switch to when the proxy is started as root.
fn user(proxy: Proxy, folder: &Path) -> Option<&'static str> {
    let accounts = match proxy {
        Proxy::Nginx => &NGINX_ACCOUNTS[..],
        Proxy::Haproxy => &["haproxy"],
    };
    let existing = accounts.iter().filter_map(|&account| {
        let (user, group) = account.split_once(' ').unwrap_or((account, account));
        accounts::group(&Account::Name(group.to_owned())).ok()?;
        Some((
            account,
            accounts::user(&Account::Name(user.to_owned())).ok()?,
        ))
    });
    let owner = folder
        .join(RELAY_FOLDER)
        .metadata()
        .ok()
        .map(|meta| meta.uid());
    choose_account(existing, owner).filter(|_| geteuid().is_root())
}

/// A proxy that kept running keeps its account, the `owner` of its sockets, or its workers would be locked out of them.
fn choose_account(
    existing: impl Iterator<Item = (&'static str, u32)>,
    owner: Option<u32>,
) -> Option<&'static str> {
    let found = existing.min_by_key(|(_, user)| Some(*user) != owner);
    found.map(|(account, _)| account)
}

/// Stops a proxy that outlived a killed confd of release 3bd33fb, which kept no record of it. It is identified by its PID
/// file and by our folder in its command line.
fn stop_unrecorded(folder: &Path) {
    let text = std::fs::read_to_string(folder.join("pid")).unwrap_or_default();
    let number = text
        .lines()
        .next()
        .and_then(|line| line.trim().parse().ok());
    let Some(pid) = number.filter(|pid| *pid > 1).and_then(Pid::from_raw) else {
        return;
    };
    let folder = folder.to_string_lossy().into_owned();
    let is_ours = || {
        agent::process::command_line(pid.as_raw_nonzero().get())
            .is_some_and(|line| line.contains(&folder))
    };
    if !is_ours() {
        return;
    }
    tracing::warn!("stopping the proxy left over from a previous run");
    // Fails only if the process has exited.
    let _ = kill_process(pid, Signal::TERM);
    let end = Instant::now() + LEFTOVER_KILL_TIMEOUT;
    while is_ours() {
        if Instant::now() > end {
            let _ = kill_process(pid, Signal::KILL);
            return;
        }
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hint_for_a_taken_port_offers_to_keep_the_other_proxy() {
        let error = FrontError::Listen {
            address: ([127, 0, 0, 1], 80).into(),
            source: io::ErrorKind::AddrInUse.into(),
        };
        let hint = error.hint().unwrap();
        assert!(
            hint.contains("remove --proxy ") && hint.contains("/etc/default/muster"),
            "{hint}"
        );
    }

    #[test]
    fn the_first_account_is_chosen_unless_a_running_proxy_has_another() {
        let existing = [("muster-proxy", 990), ("nobody", 65534)];
        for (owner, expected) in [
            (None, "muster-proxy"),
            (Some(0), "muster-proxy"),
            (Some(65534), "nobody"),
        ] {
            assert_eq!(choose_account(existing.into_iter(), owner), Some(expected));
        }
    }

    #[test]
    fn a_program_is_found_only_if_it_is_installed() {
        assert!(program("no-such-program").is_none() && program("sh").is_some());
    }
}
