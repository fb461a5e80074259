//! Pure: A proxy that confd starts and keeps, for routes that containers claim: its resource, made of the shipped one, and
//! its command. Nothing of it is written by the user. `front/place.rs` finds out what is there on the machine.

pub(crate) mod certificates;
pub(crate) mod place;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::{Value, json};

use self::certificates::Certificates;
use crate::decide::child::Settings;
use crate::render::engine::{Sources, shell_quote};

/// Name of the resource.
pub(crate) const NAME: &str = "proxy";
/// 30 s: requests that are under way have so long to end.
const PATIENCE: Duration = Duration::from_secs(30);

/// Longest silence of a service: a request of a full minute must pass.
const SILENCE_MAX: &str = "75s";
/// How long connections outlive a reload. Any container may cause one, which must not end the WebSockets of the others.
const OLD_WORKERS_MAX: &str = "1h";

/// The proxies there are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Proxy {
    /// nginx.
    Nginx,
    /// haproxy.
    Haproxy,
}

impl Proxy {
    /// In the order in which they are looked for.
    pub const ALL: [Self; 2] = [Self::Nginx, Self::Haproxy];

    /// Name of the program.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Nginx => "nginx",
            Self::Haproxy => "haproxy",
        }
    }
}

/// What was asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wish {
    /// Which proxy; `None` is the first that is found.
    pub proxy: Option<Proxy>,
    /// Where it listens; `None` is port 80, or the next one from 8080 on that can be had.
    pub listen: Option<SocketAddr>,
    /// Where it speaks TLS; `None` is port 443, or the next one from 8443 on that can be had.
    pub listen_tls: Option<SocketAddr>,
    /// Folder with certificates and their keys; without one it speaks HTTP only.
    pub certificates: Option<PathBuf>,
}

/// A proxy with its place on this machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Front {
    /// nginx or haproxy.
    pub(crate) proxy: Proxy,
    /// Its program.
    pub(crate) program: PathBuf,
    /// Folder for everything that it reads and writes.
    pub(crate) folder: PathBuf,
    /// Where it listens.
    pub(crate) listen: SocketAddr,
    /// Where it speaks TLS, and the folder with the certificates for it.
    pub(crate) tls: Option<(SocketAddr, PathBuf)>,
    /// Whether nginx can be told to log to standard error from its first moment on (`-e`, since 1.19.5).
    pub(crate) has_error_flag: bool,
    /// Whether haproxy has an HTTP client of its own (since 2.6).
    pub(crate) has_http_client: bool,
    /// User and group of that name, whose rights haproxy takes; `None` keeps those that it was started with.
    pub(crate) user: Option<&'static str>,
    /// Why it does not listen on port 80.
    pub(crate) why: Option<String>,
}

impl Front {
    /// Where it listens, and why there, in one line.
    #[must_use]
    pub fn told(&self) -> String {
        let why = self.why.as_ref().map(|why| format!(" ({why})"));
        let tls = self.tls.as_ref();
        let tls = tls.map(|(address, _)| format!(" and https://{address}"));
        format!(
            "{} serves routes at http://{}{}{}",
            self.proxy.name(),
            self.listen,
            tls.unwrap_or_default(),
            why.unwrap_or_default()
        )
    }

    /// Where it listens.
    #[must_use]
    pub fn listen(&self) -> SocketAddr {
        self.listen
    }

    /// The file it runs on.
    pub(crate) fn file(&self) -> PathBuf {
        self.folder.join(format!("{}.cfg", self.proxy.name()))
    }

    /// Where its process number stands.
    pub(crate) fn pid_file(&self) -> PathBuf {
        self.folder.join("pid")
    }

    /// A path in the folder as one word for a shell.
    fn word(path: &Path) -> String {
        // No path holds a NUL.
        shell_quote(&path.to_string_lossy()).unwrap_or_default()
    }

    /// The program with what each call of it needs.
    fn program(&self) -> String {
        let program = Self::word(&self.program);
        match self.proxy {
            Proxy::Haproxy => program,
            Proxy::Nginx => {
                let log = if self.has_error_flag {
                    " -e stderr"
                } else {
                    ""
                };
                format!("{program}{log} -p {}", Self::word(&self.folder))
            }
        }
    }

    /// How it is started and ended. It is told of changes by its resource.
    pub(crate) fn service(&self) -> Settings {
        let (program, file) = (self.program(), Self::word(&self.file()));
        let (command, end) = match self.proxy {
            Proxy::Nginx => (format!("{program} -c {file} -g 'daemon off;'"), "QUIT"),
            Proxy::Haproxy => {
                let master = Self::word(&self.folder.join("master.sock"));
                let pid = Self::word(&self.pid_file());
                (
                    format!("{program} -W -db -S {master} -p {pid} -f {file}"),
                    "USR1",
                )
            }
        };
        Settings {
            command,
            change: Some("HUP"),
            end,
            patience: PATIENCE,
            env_file: None,
            only: Some(NAME.to_owned()),
        }
    }

    /// The resource as a file of it would say it, and the templates that it names.
    pub(crate) fn resource(&self, certificates: Option<&Certificates>) -> (String, Sources) {
        let (shipped, name, template) = match self.proxy {
            Proxy::Nginx => (
                include_str!("../../../templates/nginx/nginx.yaml"),
                "nginx.conf.tera",
                include_str!("../../../templates/nginx/nginx.conf.tera"),
            ),
            Proxy::Haproxy => (
                include_str!("../../../templates/haproxy/haproxy.yaml"),
                "haproxy.cfg.tera",
                include_str!("../../../templates/haproxy/haproxy.cfg.tera"),
            ),
        };
        // A test reads both.
        let mut resource: Value = serde_yaml::from_str(shipped).unwrap_or_default();
        resource["dest"] = json!(self.file());
        let vars = &mut resource["vars"];
        vars["listen"] = json!(self.listen.to_string());
        vars["routes"] = json!([]);
        vars["timeout"] = json!(SILENCE_MAX);
        if let (Some((address, _)), Some(certificates)) = (&self.tls, certificates) {
            vars["listen_tls"] = json!(address.to_string());
            vars["tls_port"] = json!(address.port());
            vars["certificates"] = certificates.to_json();
            vars["certificates_folder"] = json!(certificates.folder);
        }
        let pid_file = self.pid_file();
        match self.proxy {
            Proxy::Nginx => {
                vars["shutdown_timeout"] = json!(OLD_WORKERS_MAX);
                vars["pid"] = json!(pid_file);
                vars["temp_dir"] = json!(self.folder);
                vars["error_log"] = json!("stderr");
                vars["access_log"] = json!("off");
                // Only this nginx reads the file, and its master checks it on reload. A check before would take as long again.
                let command = format!("{} -q -c {}", self.program(), Self::word(&self.file()));
                resource["reload"] = json!({"driver": "nginx", "pid_file": pid_file, "command": command, "handover": "fast"});
                if let Some(fields) = resource.as_object_mut() {
                    fields.remove("check_cmd");
                    fields.remove("reload_cmd");
                }
                // Routes were validated; certificates were not, and a bad one would keep nginx from starting.
                if self.tls.is_some() {
                    resource["check_cmd"] =
                        json!(format!("{} -t -q -c {{{{src}}}}", self.program()));
                }
            }
            Proxy::Haproxy => {
                let socket = self.folder.join("admin.sock");
                let master = self.folder.join("master.sock");
                vars["hard_stop_after"] = json!(OLD_WORKERS_MAX);
                vars["user"] = json!(self.user.unwrap_or_default());
                vars["group"] = json!(self.user.unwrap_or_default());
                vars["skip_system_ca"] = json!(self.has_http_client);
                vars["stats_socket"] = json!(socket);
                resource["check_cmd"] = json!(format!("{} -c -f {{{{src}}}}", self.program()));
                resource["reload"] =
                    json!({"driver": "haproxy_runtime", "socket": socket, "master": master});
            }
        }
        let sources = Sources::from([(name.to_owned(), template.as_bytes().to_vec())]);
        (resource.to_string(), sources)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decide::defaults::Defaults;
    use crate::decide::reload::Driver;
    use crate::decide::resource;

    #[test]
    fn the_resource_of_each_proxy_is_good() {
        for proxy in Proxy::ALL {
            let front = Front {
                proxy,
                program: "/usr/sbin/x y".into(),
                folder: "/run/a b".into(),
                listen: "127.0.0.1:8080".parse().unwrap(),
                has_error_flag: true,
                has_http_client: true,
                user: None,
                tls: None,
                why: Some("port 80 is taken".to_owned()),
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
            assert!(front.service().command.contains("'/run/a b"));
            let told = format!(
                "{} serves routes at http://127.0.0.1:8080 (port 80 is taken)",
                proxy.name()
            );
            assert_eq!(front.told(), told);
        }
    }
}
