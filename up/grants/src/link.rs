//! `muster link`: listens on a TCP port and passes each connection to a service's socket, behind which the relay chooses
//! an instance. It needs neither the store nor `muster up` for that, and reads the grant's notice only to explain.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use agent::Failure;
use agent::shutdown::{FORCED, Shutdown};
use catalog::fleet::Role;
use catalog::grant::service::Service;
use catalog::grant::{FOLDER, LINK_PREFIX, MOUNT, SOCKETS_FOLDER};
use catalog::relay::services::socket_file;
use catalog::text::plural;
use clap::{Args as _, FromArgMatches as _};
use relay::LinkSocket;
use rustix::fs::{FlockOperation, flock};
use rustix::net::sockopt;
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use transport::ShortPath;

/// For each direction of a connection.
const BUFFER_BYTES: usize = 32 << 10;
/// How long a connection waits for the socket, which may be appearing or have a full backlog.
const SOCKET_WAIT: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// Between two looks at the notice.
const REPORT_PAUSE: Duration = Duration::from_secs(1);
/// A container that is removed by force takes its sockets with it and sends nothing.
const KEEPALIVE: Duration = Duration::from_secs(15);

/// Flags of `muster link`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
In a container, it uses the grant that is mounted at /muster. On a member, the
user of `muster up` needs no grant. Anybody who reaches the port reaches the
service. `muster health` passes while the service has an instance that is up.
At SIGTERM or Ctrl-C, it closes the port and ends when its connections have.

Examples:
  muster link shop-db --listen :5432            in a container
  muster link shop-db --listen 127.0.0.1:5432   on a member, for psql")]
pub struct Args {
    /// The service, as in the grant's --connect
    #[arg(value_name = "SERVICE[:PORT]")]
    service: Service,
    /// Where to accept connections; without a host, on all addresses with a grant, and otherwise on 127.0.0.1
    #[arg(long, value_name = "[HOST]:PORT")]
    listen: String,
    /// The folder of a grant [default: /muster, if one is mounted there]
    #[arg(long, value_name = "FOLDER", conflicts_with = "data_dir")]
    grant: Option<PathBuf>,
    /// Without a grant, the data folder of `muster up` [default: as for `muster up`]
    #[arg(long, value_name = "FOLDER")]
    data_dir: Option<PathBuf>,
}

/// Where the connections go.
struct Destination {
    service: Service,
    folder: PathBuf,
    socket: PathBuf,
    /// Set if it has no grant.
    data_dir: Option<PathBuf>,
}

pub fn run(args: &Args) -> Result<ExitCode, Failure> {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    // With the lower limit, further connections wait in the backlog.
    let _ = setrlimit(Resource::Nofile, limit);
    let destination = Arc::new(Destination::of(args)?);
    let _request = destination.request()?;
    let has_grant = destination.data_dir.is_none();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(|error| Failure::during("start the runtime", &error))?;
    runtime.block_on(async {
        let (mut signals, listener) = (Shutdown::listen()?, listen(&args.listen, has_grant).await?);
        let mut open = JoinSet::new();
        let accept = async {
            loop {
                tokio::select! {
                    // Both are safe to cancel.
                    accepted = listener.accept() => match accepted {
                        Ok((client, _)) => drop(open.spawn(Arc::clone(&destination).carry(client))),
                        Err(_) => sleep(RETRY_PAUSE).await,
                    },
                    Some(_) = open.join_next() => {}
                }
            }
        };
        tokio::select! {
            // Safe to cancel: the connections are tasks of their own.
            () = accept => {}
            () = destination.report(&args.listen) => {}
            () = signals.requested() => {}
        }
        for client in close(listener) {
            open.spawn(Arc::clone(&destination).carry(client));
        }
        if !open.is_empty() {
            tracing::info!(
                "stopping after the end of {}; send the signal again to stop at once",
                plural(open.len(), "open connection")
            );
        }
        tokio::select! {
            // Cancelling it resets the connections, which a second signal asks for.
            () = async { while open.join_next().await.is_some() {} } => Ok(ExitCode::SUCCESS),
            () = signals.requested() => Ok(ExitCode::from(FORCED)),
        }
    })
}

/// Closes the port, and returns the connections of its backlog. Their clients may have sent a request.
fn close(listener: TcpListener) -> Vec<TcpStream> {
    let Ok(listener) = listener.into_std() else {
        return Vec::new();
    };
    let waiting = listener.incoming().map_while(Result::ok);
    let adopt = |client: std::net::TcpStream| {
        client.set_nonblocking(true).ok()?;
        TcpStream::from_std(client).ok()
    };
    waiting.filter_map(adopt).collect()
}

/// For `muster health`: why the link with this command line leads nowhere.
#[must_use]
pub fn failure(mut words: Vec<OsString>) -> Option<String> {
    logging::Logging::extract(&mut words, |_| None).ok()?;
    let matches =
        Args::augment_args(clap::Command::new("link")).try_get_matches_from(words.get(1..)?);
    Destination::of(&Args::from_arg_matches(&matches.ok()?).ok()?)
        .ok()?
        .problem()
}

/// A link without a grant runs on the host itself, where all addresses would include the public ones.
async fn listen(text: &str, has_grant: bool) -> Result<TcpListener, Failure> {
    let bound = match text.strip_prefix(':').map(str::parse::<u16>) {
        Some(Ok(port)) if !has_grant => TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await,
        Some(Ok(port)) => {
            TcpListener::bind(
                &[
                    (Ipv6Addr::UNSPECIFIED, port).into(),
                    (Ipv4Addr::UNSPECIFIED, port).into(),
                ][..],
            )
            .await
        }
        _ => TcpListener::bind(text).await,
    };
    bound.map_err(|error| match error.kind() {
        io::ErrorKind::InvalidInput => Failure::usage(format!("--listen {text:?}: {error}"))
            .hint("write :5432 or 127.0.0.1:5432"),
        _ => Failure::during(&format!("listen on {text}"), &error)
            .hint("choose another port with --listen"),
    })
}

impl Destination {
    fn of(args: &Args) -> Result<Self, Failure> {
        let service = args.service.clone();
        let mounted = || {
            Some(
                place::grant::mounted()
                    .filter(|_| args.data_dir.is_none())?
                    .to_owned(),
            )
        };
        if let Some(folder) = args.grant.clone().or_else(mounted) {
            return Ok(Self {
                socket: folder.join(service.file()),
                service,
                folder,
                data_dir: None,
            });
        }
        let data_dir = cli::data_dir(args.data_dir.as_deref()).ok();
        let data_dir = data_dir.filter(|folder| ["store", "fleet"].iter().any(|name| folder.join(name).is_dir())).ok_or_else(|| {
            Failure::new(format!("no grant is mounted at {MOUNT}, and no data folder of `muster up` with its own store was found")).hint(format!(
                "for a container, run `muster grant add NAME --connect {service}` on a member and mount the folder that it \
                 prints; on a member, use sudo or --data-dir"
            ))
        })?;
        let folder = data_dir.join(FOLDER).join(SOCKETS_FOLDER);
        Ok(Self {
            socket: folder.join(socket_file("", &service.to_string())),
            service,
            folder,
            data_dir: Some(data_dir),
        })
    }

    /// Without a grant, asks `muster up` for the socket as long as the returned file is open.
    fn request(&self) -> Result<Option<File>, Failure> {
        let Some(data_dir) = &self.data_dir else {
            return Ok(None);
        };
        if let Some(state) = fleet::Folder(data_dir.clone())
            .state()?
            .filter(|state| state.role == Role::Worker)
        {
            return Err(Failure::new("a worker reaches a service only through a grant").hint(format!(
                "run `muster grant add NAME --connect {} --hosts {}` on a member, and pass its folder with --grant",
                self.service, state.name
            )));
        }
        let hold = || {
            crate::folders::create(&data_dir.join(FOLDER))?;
            let file = File::create(self.folder.join(format!("{LINK_PREFIX}{}", self.service)))?;
            flock(&file, FlockOperation::LockShared)?;
            Ok(Some(file))
        };
        hold().map_err(|error: io::Error| {
            Failure::during(&format!("write to {}", self.folder.display()), &error)
                .hint("run this as the user of `muster up`")
        })
    }

    fn problem(&self) -> Option<String> {
        let (service, notice) = (&self.service, place::grant::notice(&self.folder));
        let waiting = || {
            let grant = if self.data_dir.is_none() {
                ", and that `muster grant list` has this grant for it"
            } else {
                ""
            };
            format!(
                "waiting for {}; check that `muster up` runs on this host{grant}",
                self.socket.display()
            )
        };
        match notice
            .as_ref()
            .map(|notice| (&notice.grant, notice.services.get(service)))
        {
            Some((_, Some(Some(problem)))) => Some(cli::printable(problem)),
            Some((grant, None)) if self.data_dir.is_none() => Some(cli::printable(&format!(
                "the grant {grant} does not include {service}; name the service as `muster grant list` does, or allow it with `muster grant add {grant} --connect {service}`"
            ))),
            Some((_, Some(None))) if self.is_listening() => None,
            _ => Some(waiting()),
        }
    }

    /// A socket of the wrong type finds the listener without connecting. A database counts empty connections as faults.
    fn is_listening(&self) -> bool {
        let tried =
            ShortPath::to(&self.socket).and_then(|path| UnixDatagram::unbound()?.connect(path));
        tried.is_err_and(|error| {
            error.raw_os_error() == Some(rustix::io::Errno::PROTOTYPE.raw_os_error())
        })
    }

    /// Logs each change of the problem.
    async fn report(&self, listen: &str) {
        let mut last = None;
        if self.data_dir.is_some() {
            // `muster up` has only just been asked.
            sleep(REPORT_PAUSE).await;
        }
        loop {
            let problem = self.problem();
            if last.replace(problem.clone()) != last {
                match problem {
                    Some(problem) => tracing::warn!("{problem}"),
                    None => tracing::info!("{listen} leads to {}", self.service),
                }
            }
            sleep(REPORT_PAUSE).await;
        }
    }

    async fn carry(self: Arc<Self>, mut client: TcpStream) -> io::Result<()> {
        // Until both directions are complete, closing the socket is a reset, also at SIGKILL.
        sockopt::set_socket_linger(&client, Some(Duration::ZERO))?;
        client.set_nodelay(true)?;
        sockopt::set_socket_keepalive(&client, true)?;
        sockopt::set_tcp_keepidle(&client, KEEPALIVE)?;
        sockopt::set_tcp_keepintvl(&client, KEEPALIVE / 3)?;
        let connect = async {
            loop {
                if let Ok(path) = ShortPath::to(&self.socket)
                    && let Ok(socket) = LinkSocket::connect(&path).await
                {
                    return socket;
                }
                sleep(RETRY_PAUSE).await;
            }
        };
        let mut socket = timeout(SOCKET_WAIT, connect).await?;
        let copied = tokio::io::copy_bidirectional_with_sizes(
            &mut client,
            &mut socket,
            BUFFER_BYTES,
            BUFFER_BYTES,
        )
        .await;
        if copied.is_err() {
            drop(client);
            socket.reset().await;
            return Ok(());
        }
        Ok(sockopt::set_socket_linger(&client, None)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_port_alone_means_loopback_without_a_grant() {
        for (text, has_grant, is_loopback) in [
            (":0", false, true),
            (":0", true, false),
            ("0.0.0.0:0", false, false),
        ] {
            let address = listen(text, has_grant).await.unwrap().local_addr().unwrap();
            assert_eq!(
                address.ip().is_loopback(),
                is_loopback,
                "{text} {has_grant}"
            );
        }
    }
}
