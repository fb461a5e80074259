//! Finds out what a proxy of confd's own can have on this machine: its program, a folder, a port. Ends one that an earlier
//! life of this confd has left behind.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, geteuid, kill_process};

use super::{Front, Proxy, Wish};
use crate::decide::resource::Account;
use crate::deliver::accounts;
use crate::render::hash::ContentHash;
use crate::settings::config::Config;

/// The web's port.
const PORT: u16 = 80;
/// Where the search for a free port begins, and how many are tried.
const FURTHER: std::ops::Range<u16> = 8080..8180;
/// The same for TLS.
const TLS: (u16, std::ops::Range<u16>) = (443, 8443..8543);
/// Where Debian and others keep these programs, which an ordinary user's PATH leaves out.
const FOLDERS: [&str; 3] = ["/usr/local/sbin", "/usr/sbin", "/sbin"];
/// 5 s: what an earlier life left is killed when it has not ended by then.
const LEFT_BEHIND: Duration = Duration::from_secs(5);

/// Why there can be no proxy.
#[derive(Debug, thiserror::Error)]
pub enum FrontError {
    /// No program of the name.
    #[error("{0} is not installed")]
    Program(&'static str),
    /// The folder cannot be made.
    #[error("make a folder for the proxy: {}", folder.display())]
    Folder {
        /// The last one that was tried.
        folder: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The address cannot be had.
    #[error("the proxy cannot listen on {address}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The folder with certificates cannot be read.
    #[error("read the certificates in {}", folder.display())]
    Certificates {
        /// The folder.
        folder: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// There is a service of `--exec`.
    #[error("--proxy and --exec both name a service to keep")]
    Exec,
}

impl FrontError {
    /// What to do about it.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        Some(match self {
            Self::Program(name) => format!("install it, such as with apt-get install {name}"),
            Self::Folder { .. } => {
                "choose a folder that can be written with --state-dir".to_owned()
            }
            Self::Listen { .. } => {
                "choose another with --proxy-listen; without it a free port is taken".to_owned()
            }
            Self::Certificates { .. } => {
                "--proxy-certs names a folder with PEM files, each certificate with its key"
                    .to_owned()
            }
            Self::Exec => "leave one of them out".to_owned(),
        })
    }
}

/// The configuration with the proxy that it wishes for, ready to be started; as it is without such a wish. Blocks for the
/// moment that a program takes to say its version.
///
/// # Errors
/// See [`FrontError`].
pub fn with_front(config: Config) -> Result<Config, FrontError> {
    let Some(wish) = &config.wish else {
        return Ok(config);
    };
    if config.child.is_some() {
        return Err(FrontError::Exec);
    }
    let front = found(wish, config.state_dir.as_deref())?;
    Ok(Config {
        child: Some(front.service()),
        front: Some(front),
        ..config
    })
}

fn found(wish: &Wish, state_dir: Option<&Path>) -> Result<Front, FrontError> {
    let wanted = wish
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
        folder: folder(state_dir)?,
        listen: SocketAddr::from((Ipv4Addr::UNSPECIFIED, PORT)),
        has_error_flag: proxy == Proxy::Nginx && succeeds(&program, &["-e", "stderr", "-v"]),
        has_http_client: proxy == Proxy::Haproxy
            && succeeds(
                &program,
                &["-cc", "version_atleast(2.6) && feature(OPENSSL)"],
            ),
        tls: None,
        user: user(proxy),
        why: None,
        program,
    };
    end_left_behind(&front);
    (front.listen, front.why) = address(wish.listen, (PORT, FURTHER))?;
    if let Some(folder) = &wish.certificates {
        std::fs::read_dir(folder).map_err(|source| FrontError::Certificates {
            folder: folder.clone(),
            source,
        })?;
        let (tls, why) = address(wish.listen_tls, TLS)?;
        front.tls = Some((tls, folder.clone()));
        front.why = front.why.or(why);
    }
    Ok(front)
}

/// A program on PATH, or where such programs are.
fn program(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::env::split_paths(&path).chain(FOLDERS.map(PathBuf::from));
    let mut programs = folders.map(|folder| folder.join(name));
    programs.find(|program| {
        let meta = std::fs::metadata(program);
        meta.is_ok_and(|meta| meta.is_file() && meta.permissions().mode() & 0o111 != 0)
    })
}

fn succeeds(program: &Path, words: &[&str]) -> bool {
    let mut command = Command::new(program);
    command.args(words);
    command.stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

/// Whose rights haproxy takes when it is started as root.
fn user(proxy: Proxy) -> Option<&'static str> {
    let name = Account::Name("haproxy".to_owned());
    let is_there = accounts::user(&name).is_ok() && accounts::group(&name).is_ok();
    (proxy == Proxy::Haproxy && geteuid().is_root() && is_there).then_some("haproxy")
}

/// A folder of this confd's own. As root it is one that workers with fewer rights may enter, which the folder with the state
/// need not be.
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
        match made(&folder) {
            Ok(()) => return Ok(folder),
            Err(source) => last = Some(FrontError::Folder { folder, source }),
        }
    }
    Err(last.unwrap_or(FrontError::Folder {
        folder: state_dir,
        source: ErrorKind::NotFound.into(),
    }))
}

fn made(folder: &Path) -> io::Result<()> {
    std::fs::create_dir_all(folder)?;
    std::fs::set_permissions(folder, std::fs::Permissions::from_mode(0o755))?;
    // Whether files can be made there is known when one was.
    tempfile_in(folder)
}

fn tempfile_in(folder: &Path) -> io::Result<()> {
    let probe = folder.join(".probe");
    std::fs::write(&probe, "")?;
    std::fs::remove_file(&probe)
}

/// The address, and why it is not the usual port if nobody chose one.
fn address(
    wish: Option<SocketAddr>,
    (port, mut further): (u16, std::ops::Range<u16>),
) -> Result<(SocketAddr, Option<String>), FrontError> {
    let free = |address: SocketAddr| TcpListener::bind(address)?.local_addr();
    if let Some(address) = wish {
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
    let why = match source.kind() {
        ErrorKind::PermissionDenied => format!("port {port} needs root's rights"),
        ErrorKind::AddrInUse => format!("port {port} is taken"),
        _ => format!("port {port}: {source}"),
    };
    let found = further.find_map(|port| free(on(port)).ok());
    match found {
        Some(address) => Ok((address, Some(why))),
        None => Err(FrontError::Listen {
            address: on(port),
            source,
        }),
    }
}

/// Takes the folder away when the proxy has ended: the next start writes all its files again.
pub(crate) fn clear(front: &Front) {
    if let Err(error) = std::fs::remove_dir_all(&front.folder) {
        tracing::debug!(%error, folder = %front.folder.display(), "the proxy's folder stays");
    }
}

/// A proxy whose confd was killed still has the port. It is known by its number and by our folder in its command line.
fn end_left_behind(front: &Front) {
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
    tracing::warn!("ends the proxy that an earlier confd has left");
    // Fails only if it has ended.
    let _ = kill_process(pid, Signal::TERM);
    let end = Instant::now() + LEFT_BEHIND;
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
