//! An nginx of the test's own: own prefix, own configuration, one port on the loopback address. The machine's nginx
//! service is never touched.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::process::Process;
use crate::{programs, wait};

/// A running nginx in a folder.
pub struct Nginx {
    prefix: PathBuf,
    address: SocketAddr,
    process: Process,
}

impl Nginx {
    /// A main configuration that needs no root, and passes all requests to the upstream `web` of the file `upstream.conf`.
    pub const WITH_UPSTREAM: &str = "pid nginx.pid;
events {}
http {
  access_log off;
  client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
  include upstream.conf;
  server { listen 127.0.0.1:PORT; location / { proxy_pass http://web; } }
}
";

    /// Writes the main configuration `main` as `<prefix>/nginx.conf`, with `PORT` replaced, and starts nginx on it.
    ///
    /// # Panics
    /// When it does not listen.
    #[track_caller]
    #[must_use]
    pub fn start(prefix: &Path, main: &str, port: u16) -> Self {
        Self::try_start(prefix, main, port, Self::command(prefix))
            .unwrap_or_else(|reason| panic!("{reason}"))
    }

    /// [`Nginx::start`] with a command of the caller's own, which begins as [`Nginx::command`] does.
    ///
    /// # Errors
    /// When its configuration cannot be written or it does not listen.
    pub fn try_start(
        prefix: &Path,
        main: &str,
        port: u16,
        mut command: Command,
    ) -> Result<Self, String> {
        let conf = prefix.join("nginx.conf");
        std::fs::write(&conf, main.replace("PORT", &port.to_string()))
            .map_err(|cause| format!("write {}: {cause}", conf.display()))?;
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        command.args(["-g", "daemon off;"]);
        let mut process = Process::spawn(format!("nginx on {port}"), &mut command);
        wait::try_until("nginx to listen", wait::LONG, || match process.exited() {
            Some(status) => Ok(Err(format!("nginx ended: {status}\n{}", process.tail()))),
            None => std::net::TcpStream::connect(address)
                .map(|_| Ok(()))
                .map_err(|cause| cause.to_string()),
        })??;
        Ok(Self {
            prefix: prefix.to_owned(),
            address,
            process,
        })
    }

    /// How it is called for a folder.
    #[must_use]
    pub fn command(prefix: &Path) -> Command {
        let mut command = Command::new(programs::system("nginx"));
        // The error log on the command line: before the configuration is read, nginx would open the system's.
        command
            .arg("-e")
            .arg("stderr")
            .arg("-p")
            .arg(prefix)
            .arg("-c")
            .arg(prefix.join("nginx.conf"));
        command
    }

    /// The shell command that calls it as it was started.
    #[must_use]
    pub fn call(prefix: &Path) -> String {
        shell(&Self::command(prefix))
    }

    /// The shell command that checks its configuration, for `check_cmd`.
    #[must_use]
    pub fn check_command(prefix: &Path) -> String {
        shell(Self::command(prefix).arg("-t"))
    }

    /// The shell command that reloads it, for `reload_cmd`.
    #[must_use]
    pub fn reload_command(prefix: &Path) -> String {
        shell(Self::command(prefix).args(["-s", "reload"]))
    }

    /// Where it listens.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Its folder.
    #[must_use]
    pub fn prefix(&self) -> &Path {
        &self.prefix
    }

    /// Whether nginx has exited on its own.
    pub fn exited(&mut self) -> bool {
        self.process.exited().is_some()
    }
}

/// The words of a command in one line; none of them has a quote in it.
fn shell(command: &Command) -> String {
    std::iter::once(command.get_program())
        .chain(command.get_args())
        .map(|word| format!("'{}'", word.to_string_lossy()))
        .collect::<Vec<_>>()
        .join(" ")
}
