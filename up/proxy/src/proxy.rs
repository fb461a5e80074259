//! Pure: The built-in proxy for the routes that containers claim. Derives its resource from the shipped one and builds
//! its command line, so the user configures nothing. `setup.rs` finds its program, folder and ports.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use confd_decide::child::Settings;
use confd_templates::render::engine::{HAPROXY_TEMPLATE, NGINX_TEMPLATE, Sources, shell_quote};
use ipnet::IpNet;
use serde_json::{Value, json};

use crate::ports::{Listen, Wanted};
use crate::requests::{RequestOptions, Requests};

/// Name of the resource.
pub const NAME: &str = "proxy";
/// How long requests in flight may take to finish at shutdown.
pub(crate) const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// Time limit of a check or a reload. Thousands of routes on a busy host take long, and a timeout would roll them back.
const RELOAD_TIMEOUT: &str = "10m";

/// How long connections outlive a reload. Any container may cause one, which must not end the WebSockets of the others.
const OLD_WORKERS_MAX: &str = "1h";

/// The longest path of a Unix socket (unix(7)).
const SOCKET_PATH_BYTES_MAX: usize = 107;

/// The supported proxies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Proxy {
    Nginx,
    Haproxy,
}

impl Proxy {
    /// In order of preference.
    pub const ALL: [Self; 2] = [Self::Nginx, Self::Haproxy];

    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|proxy| proxy.name() == name)
    }

    /// Its configuration file in the proxy's folder.
    pub(crate) fn file_in(self, folder: &Path) -> PathBuf {
        folder.join(format!("{}.cfg", self.name()))
    }

    /// Name of the program.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Nginx => "nginx",
            Self::Haproxy => "haproxy",
        }
    }
}

/// The proxy settings from the command line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProxyOptions {
    /// `None` selects the first installed one.
    pub proxy: Option<Proxy>,
    /// HTTP address; `None` means port 80, or else the first free port from 8080.
    pub listen: Option<Wanted>,
    /// HTTPS address; `None` means port 443, or else the first free port from 8443.
    pub listen_tls: Option<Wanted>,
    /// Whether the proxy keeps running after a shutdown.
    pub keep: bool,
    /// Folder with certificates and their keys.
    pub certificates: Option<PathBuf>,
    /// Whether certificates are ordered. That opens the HTTPS port although only an HTTP address is given.
    pub wants_https: bool,
    /// The senders whose forwarding headers are believed.
    pub trusted_proxies: Vec<IpNet>,
    pub(crate) requests: RequestOptions,
}

/// The proxy with its program, folder and ports resolved for this host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Front {
    pub(crate) proxy: Proxy,
    pub(crate) program: PathBuf,
    /// Folder for everything that it reads and writes.
    pub(crate) folder: PathBuf,
    /// HTTP address.
    pub(crate) listen: Listen,
    /// HTTPS address.
    pub(crate) tls: Option<Listen>,
    /// The senders whose forwarding headers are believed.
    pub(crate) trusted_proxies: Vec<IpNet>,
    pub(crate) requests: Requests,
    /// Whether nginx supports `-e` (since 1.19.5), which sends even startup errors to stderr.
    pub(crate) has_error_flag: bool,
    /// Whether haproxy has a built-in HTTP client (since 2.6).
    pub(crate) has_http_client: bool,
    /// The workers' account: haproxy's user and group of one name, or nginx's `user group`. `None` keeps the current one.
    pub(crate) user: Option<&'static str>,
    /// Why the default port is not used.
    pub(crate) fallback_reason: Option<String>,
}

impl Front {
    /// One line with the listen addresses, and the reason for any fallback port.
    #[must_use]
    pub fn summary(&self) -> String {
        let reason = self
            .fallback_reason
            .as_ref()
            .map(|reason| format!(" ({reason})"));
        let place = |listen: Listen| match listen.address.ip().is_unspecified() {
            true => format!("port {}", listen.address.port()),
            false => listen.to_string(),
        };
        let tls = self.tls.map(|tls| format!(" and HTTPS on {}", place(tls)));
        format!(
            "{} serves HTTP on {}{}{}",
            self.proxy.name(),
            place(self.listen),
            tls.unwrap_or_default(),
            reason.unwrap_or_default()
        )
    }

    #[must_use]
    pub fn listen(&self) -> SocketAddr {
        self.listen.address
    }

    #[must_use]
    pub fn listen_tls(&self) -> Option<SocketAddr> {
        self.tls.map(|listen| listen.address)
    }

    /// All addresses that the proxy may listen on.
    pub(crate) fn sockets(&self) -> Vec<SocketAddr> {
        let all = [Some(self.listen), self.tls]
            .into_iter()
            .chain(self.requests.proxy_protocol);
        all.flatten().flat_map(Listen::all).collect()
    }

    /// The proxy's configuration file.
    pub(crate) fn file(&self) -> PathBuf {
        self.proxy.file_in(&self.folder)
    }

    /// The PID file for reloads. The proxy's own is not reliable: a predecessor deletes it when its last stream ends.
    pub(crate) fn master_file(&self) -> PathBuf {
        self.folder.join("master.pid")
    }

    /// The PID file that the proxy writes.
    pub(crate) fn pid_file(&self) -> PathBuf {
        self.folder.join("pid")
    }

    /// The socket to which nginx reports refused requests; `None` if its syslog address cannot name the path. haproxy
    /// limits such log lines itself.
    pub(crate) fn refusal_socket(&self) -> Option<PathBuf> {
        let path = self.folder.join("refused.sock");
        let text = path.to_str()?;
        let fits = text.len() <= SOCKET_PATH_BYTES_MAX && !text.contains(',');
        (self.proxy == Proxy::Nginx && fits).then_some(path)
    }

    /// Quotes a path for the shell.
    fn quote_path(path: &Path) -> String {
        // Quoting fails only for NUL, which a path cannot contain.
        shell_quote(&path.to_string_lossy()).unwrap_or_default()
    }

    /// The start of a shell command that may open all files that a worker may. nginx raises only its workers' limit,
    /// but in a fleet its master and its check open a socket for each pool.
    pub(crate) fn raise_limit(&self) -> String {
        match (self.proxy, self.requests.files) {
            (Proxy::Nginx, files @ 1..) => format!("ulimit -S -n {files}; "),
            _ => String::new(),
        }
    }

    /// The program with the flags that every invocation needs.
    fn program(&self) -> String {
        let program = Self::quote_path(&self.program);
        match self.proxy {
            Proxy::Haproxy => program,
            Proxy::Nginx => {
                let log = if self.has_error_flag {
                    " -e stderr"
                } else {
                    ""
                };
                format!("{program}{log} -p {}", Self::quote_path(&self.folder))
            }
        }
    }

    /// The supervisor settings for starting and stopping the proxy. Its resource handles reloads.
    pub(crate) fn process(&self) -> Settings {
        let (program, file) = (self.program(), Self::quote_path(&self.file()));
        let (command, stop_signal) = match self.proxy {
            Proxy::Nginx => (format!("{program} -c {file} -g 'daemon off;'"), "QUIT"),
            Proxy::Haproxy => {
                let master = Self::quote_path(&self.folder.join("master.sock"));
                let pid = Self::quote_path(&self.pid_file());
                // haproxy opens no log file itself.
                let log = self.requests.options.access_log.as_deref();
                let log = log.map_or(String::new(), |file| {
                    format!(" 3>>{}", Self::quote_path(file))
                });
                (
                    format!("{program} -W -db -S {master} -p {pid} -f {file}{log}"),
                    "USR1",
                )
            }
        };
        Settings {
            command,
            reload_signal: Some("HUP"),
            stop_signal,
            kill_timeout: STOP_TIMEOUT,
            stop_timeout: STOP_TIMEOUT,
            env_file: None,
            env_from_file: None,
            only: Some(NAME.to_owned()),
        }
    }

    /// Generates the text of the resource file, and returns it with its templates. `slots` limits the connections of nginx's workers.
    pub(crate) fn resource(&self, slots: Option<u64>) -> (String, Sources) {
        let (shipped, name, template) = match self.proxy {
            Proxy::Nginx => (
                include_str!("../../../templates/nginx/nginx.yaml"),
                "nginx.conf.tera",
                NGINX_TEMPLATE,
            ),
            Proxy::Haproxy => (
                include_str!("../../../templates/haproxy/haproxy.yaml"),
                "haproxy.cfg.tera",
                HAPROXY_TEMPLATE,
            ),
        };
        // Cannot fail: a test parses both shipped resources.
        let mut resource: Value = serde_yaml::from_str(shipped).unwrap_or_default();
        resource["dest"] = json!(self.file());
        // The file contains password hashes, or the names of the files that do.
        resource["mode"] = json!("0600");
        resource["check_cmd_timeout"] = json!(RELOAD_TIMEOUT);
        resource["reload_cmd_timeout"] = json!(RELOAD_TIMEOUT);
        let vars = &mut resource["vars"];
        self.requests.set_vars(vars, &self.folder);
        vars["listen"] = self.listen.to_json();
        vars["built_in"] = json!(true);
        vars["additions"] = json!(true);
        vars["routes"] = json!([]);
        vars["trusted_proxies"] = self
            .trusted_proxies
            .iter()
            .map(ToString::to_string)
            .collect();
        if let Some(address) = self.tls {
            vars["listen_tls"] = address.to_json();
            vars["tls_port"] = json!(address.address.port());
        }
        let pid_file = self.pid_file();
        match self.proxy {
            Proxy::Nginx => {
                vars["worker_connections"] = json!(slots.unwrap_or(self.requests.files));
                vars["shutdown_timeout"] = json!(OLD_WORKERS_MAX);
                vars["user"] = json!(self.user.unwrap_or_default());
                vars["pid"] = json!(pid_file);
                vars["temp_dir"] = json!(self.folder);
                vars["error_log"] = json!("stderr");
                vars["refusal_socket"] = json!(self.refusal_socket());
                // Only this nginx reads the file, and its master checks it on reload. A check before would take as long again.
                let command = format!(
                    "{}{} -q -c {}",
                    self.raise_limit(),
                    self.program(),
                    Self::quote_path(&self.file())
                );
                resource["reload"] = json!({"driver": "nginx", "pid_file": self.master_file(), "command": command, "handover": "fast"});
                if let Some(fields) = resource.as_object_mut() {
                    fields.remove("check_cmd");
                    fields.remove("reload_cmd");
                }
            }
            Proxy::Haproxy => {
                let socket = self.folder.join("admin.sock");
                let master = self.folder.join("master.sock");
                vars["hard_stop_after"] = json!(OLD_WORKERS_MAX);
                vars["user"] = json!(self.user.unwrap_or_default());
                vars["group"] = json!(self.user.unwrap_or_default());
                vars["skip_system_ca"] = json!(self.has_http_client);
                vars["guarded"] = json!(true);
                vars["stats_socket"] = json!(socket);
                resource["check_cmd"] = json!(format!("{} -c -f {{{{src}}}}", self.program()));
                resource["reload"] =
                    json!({"driver": "haproxy_runtime", "socket": socket, "master": master});
            }
        }
        resource["src"] = json!(name);
        (
            resource.to_string(),
            Sources::from([(name.to_owned(), template.into())]),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use confd_decide::defaults::Defaults;
    use confd_decide::reload::Driver;
    use confd_decide::resource;

    #[test]
    fn the_resource_of_each_proxy_is_good() {
        for proxy in Proxy::ALL {
            let front = Front {
                proxy,
                program: "/usr/sbin/x y".into(),
                folder: "/run/a b".into(),
                listen: Listen::only("127.0.0.1:8080".parse().unwrap()),
                has_error_flag: true,
                has_http_client: true,
                user: None,
                tls: None,
                trusted_proxies: Vec::new(),
                requests: Requests::default(),
                fallback_reason: Some("port 80 is taken".to_owned()),
            };
            let (text, sources) = front.resource(None);
            let resource = resource::parse("proxy.yaml", &text, &Defaults::default()).unwrap();
            assert_eq!(resource.warnings, [""; 0]);
            assert!(sources.contains_key(&resource.src));
            assert_eq!(resource.dest, front.file());
            let check = match resource.reload {
                Some(Driver::Nginx(settings)) => settings.command,
                _ => resource.check_cmd.unwrap(),
            };
            assert!(check.starts_with("'/usr/sbin/x y' "));
            assert!(front.process().command.contains("'/run/a b"));
            let summary = format!(
                "{} serves HTTP on 127.0.0.1:8080 (port 80 is taken)",
                proxy.name()
            );
            assert_eq!(front.summary(), summary);
        }
    }
}
