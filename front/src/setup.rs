//! Finds a program, a folder and ports for the built-in proxy on this host. Also stops a proxy left over from a
//! previous run of this confd.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use confd::Config;
use confd::decide::resource::Account;
use confd::deliver::accounts;
use confd::render::hash::ContentHash;
use rustix::process::{Pid, Signal, geteuid, kill_process};

use crate::proxy::{Front, Proxy, ProxyOptions};
use crate::requests::Requests;

const PORT: u16 = 80;
/// The HTTP ports to try if port 80 is unavailable.
const FALLBACK_PORTS: std::ops::Range<u16> = 8080..8180;
/// The default HTTPS port and its fallbacks.
const TLS: (u16, std::ops::Range<u16>) = (443, 8443..8543);
/// Distributions install the proxies here, outside an ordinary user's PATH.
const FOLDERS: [&str; 3] = ["/usr/local/sbin", "/usr/sbin", "/sbin"];
/// Time between SIGTERM and SIGKILL for a leftover proxy.
const LEFTOVER_KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// Why the proxy cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum FrontError {
    #[error("{0} is not installed")]
    Program(&'static str),
    #[error("create the proxy's folder {}", folder.display())]
    Folder {
        /// The last one that was tried.
        folder: PathBuf,
        #[source]
        source: io::Error,
    },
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
            Self::Folder { .. } => "choose a writable folder with --state-dir".to_owned(),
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

/// Resolves the requested proxy for a confd with this configuration. Blocks briefly to check the program's version.
pub fn resolve(options: &ProxyOptions, config: &Config) -> Result<Front, FrontError> {
    if config.child.is_some() {
        return Err(FrontError::Exec);
    }
    let wanted = options
        .proxy
        .as_ref()
        .map_or(&Proxy::ALL[..], std::slice::from_ref);
    let mut known = wanted
        .iter()
        .filter_map(|proxy| Some((*proxy, program(proxy.name())?)));
    let missing = || FrontError::Program(wanted[0].name());
    let (proxy, program) = known.next().ok_or_else(missing)?;
    let mut front = Front {
        proxy,
        folder: folder(config.state_dir.as_deref())?,
        listen: SocketAddr::from((Ipv4Addr::UNSPECIFIED, PORT)),
        has_error_flag: proxy == Proxy::Nginx && succeeds(&program, &["-e", "stderr", "-v"]),
        has_http_client: proxy == Proxy::Haproxy
            && succeeds(
                &program,
                &["-cc", "version_atleast(2.6) && feature(OPENSSL)"],
            ),
        tls: None,
        trusted_proxies: options.trusted_proxies.clone(),
        requests: Requests::detect(
            &options.requests,
            (proxy == Proxy::Nginx).then_some(&program),
        ),
        user: user(proxy),
        fallback_reason: None,
        program,
    };
    stop_leftover(&front);
    (front.listen, front.fallback_reason) = address(options.listen, (PORT, FALLBACK_PORTS))?;
    if let Some(folder) = &options.certificates {
        std::fs::read_dir(folder).map_err(|source| FrontError::Certificates {
            folder: folder.clone(),
            source,
        })?;
        let (tls, reason) = address(options.listen_tls, TLS)?;
        front.tls = Some((tls, folder.clone()));
        front.fallback_reason = front.fallback_reason.or(reason);
    }
    Ok(front)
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

/// The user that haproxy switches to when started as root.
fn user(proxy: Proxy) -> Option<&'static str> {
    let name = Account::Name("haproxy".to_owned());
    let exists = accounts::user(&name).is_ok() && accounts::group(&name).is_ok();
    (proxy == Proxy::Haproxy && geteuid().is_root() && exists).then_some("haproxy")
}

/// Creates a folder that is specific to this confd instance. For root it is under `/run`, because unprivileged workers
/// may lack access to the state directory.
fn folder(state_dir: Option<&Path>) -> Result<PathBuf, FrontError> {
    let state_dir = state_dir.unwrap_or(Path::new(""));
    let state_dir = std::path::absolute(state_dir).unwrap_or_default();
    let name = ContentHash::of(state_dir.as_os_str().as_encoded_bytes()).to_string();
    let name = format!("proxy-{}", name.get(..12).unwrap_or(&name));
    let variable = |variable: &str, rest: &str| {
        let base = std::env::var_os(variable).map(PathBuf::from);
        base.filter(|base| base.is_absolute())
            .map(|base| base.join(rest).join(&name))
    };
    let all = [
        geteuid()
            .is_root()
            .then(|| Path::new("/run/muster").join(&name)),
        Some(state_dir.join("proxy")),
        variable("XDG_RUNTIME_DIR", "muster"),
        variable("HOME", ".local/state/muster"),
    ];
    let mut last = None;
    for folder in all.into_iter().flatten() {
        match create_folder(&folder) {
            Ok(()) => return Ok(folder),
            Err(source) => last = Some(FrontError::Folder { folder, source }),
        }
    }
    Err(last.unwrap_or(FrontError::Folder {
        folder: state_dir,
        source: ErrorKind::NotFound.into(),
    }))
}

fn create_folder(folder: &Path) -> io::Result<()> {
    std::fs::create_dir_all(folder)?;
    std::fs::set_permissions(folder, std::fs::Permissions::from_mode(0o755))?;
    // Creating a file is the only reliable test for write access.
    tempfile_in(folder)
}

fn tempfile_in(folder: &Path) -> io::Result<()> {
    let probe = folder.join(".probe");
    std::fs::write(&probe, "")?;
    std::fs::remove_file(&probe)
}

/// Picks the listen address. Also returns the reason if it had to fall back from the default port.
fn address(
    options: Option<SocketAddr>,
    (port, mut fallback_ports): (u16, std::ops::Range<u16>),
) -> Result<(SocketAddr, Option<String>), FrontError> {
    let free = |address: SocketAddr| TcpListener::bind(address)?.local_addr();
    if let Some(address) = options {
        return match free(address) {
            Ok(address) => Ok((address, None)),
            Err(source) => Err(FrontError::Listen { address, source }),
        };
    }
    let on = |port| SocketAddr::from((Ipv4Addr::UNSPECIFIED, port));
    let source = match free(on(port)) {
        Ok(address) => return Ok((address, None)),
        Err(source) => source,
    };
    let reason = match source.kind() {
        ErrorKind::PermissionDenied => format!("port {port} needs root's rights"),
        ErrorKind::AddrInUse => format!("port {port} is taken"),
        _ => format!("port {port}: {source}"),
    };
    let found = fallback_ports.find_map(|port| free(on(port)).ok());
    match found {
        Some(address) => Ok((address, Some(reason))),
        None => Err(FrontError::Listen {
            address: on(port),
            source,
        }),
    }
}

/// Removes the folder after the proxy has stopped. The next start writes all its files again.
pub(crate) fn clear(front: &Front) {
    if let Err(error) = std::fs::remove_dir_all(&front.folder) {
        tracing::debug!(%error, folder = %front.folder.display(), "failed to remove the proxy's folder");
    }
}

/// Removes the proxy's folder after a start that did not complete. Keeps a folder with files, which may be those of a
/// running instance.
pub fn abandon(front: &Front) {
    // Fails if it has files.
    let _ = std::fs::remove_dir(&front.folder);
}

/// Stops a proxy that outlived a killed confd and still holds the port. It is identified by the PID file and by our
/// folder in its command line.
fn stop_leftover(front: &Front) {
    let text = std::fs::read_to_string(front.pid_file()).unwrap_or_default();
    let number = text
        .lines()
        .next()
        .and_then(|line| line.trim().parse().ok());
    let Some(pid) = number.filter(|pid| *pid > 1).and_then(Pid::from_raw) else {
        return;
    };
    let folder = front.folder.to_string_lossy().into_owned();
    let is_ours = || {
        let line = std::fs::read(format!("/proc/{}/cmdline", pid.as_raw_nonzero()));
        line.is_ok_and(|line| String::from_utf8_lossy(&line).contains(&folder))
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
    fn a_port_that_is_taken_is_an_error_only_if_it_was_chosen() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let address_taken = taken.local_addr().unwrap();
        assert!(matches!(
            address(Some(address_taken), TLS),
            Err(FrontError::Listen { .. })
        ));
        let (free, why) = address(Some("127.0.0.1:0".parse().unwrap()), TLS).unwrap();
        assert!(free.port() > 0 && why.is_none());
    }

    #[test]
    fn each_state_has_a_folder_of_its_own() {
        let (one, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let folders = [&one, &other].map(|home| folder(Some(home.path())).unwrap());
        assert_ne!(folders[0], folders[1]);
        for folder in folders {
            std::fs::remove_dir(folder).unwrap();
        }
        assert!(program("no-such-program").is_none() && program("sh").is_some());
    }
}
