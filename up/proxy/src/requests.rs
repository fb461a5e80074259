//! How the built-in proxy treats requests: the operator's settings, and what this host and program allow. Both become
//! variables of the shipped templates.

use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use catalog::agent::MissingForAuth;
use confd_templates::render::hash::ContentHash;
use rustix::process::{Resource, getrlimit};
use serde_json::{Value, json};

use crate::ports::{Listen, Wanted};

/// 32 KiB: haproxy sends the page from one buffer.
const PAGE_BYTES_MAX: u64 = 32 << 10;
/// Open files of one proxy process; a request needs two. nginx reserves 400 bytes for each, in every worker.
const FILES_MAX: u64 = 65_536;
/// haproxy's files for its listeners and sockets, and for the checks that run at one moment.
const SPARE_FILES: u64 = 128;
/// The first nginx with the directive `http2`.
const HTTP2_DIRECTIVE: [u32; 3] = [1, 25, 1];
/// The first nginx with `keepalive_time`.
const KEEPALIVE_TIME: [u32; 3] = [1, 19, 10];
/// The first nginx with `keepalive_min_timeout`.
const KEEPALIVE_MIN_TIMEOUT: [u32; 3] = [1, 27, 4];
/// The system's certificate authorities on Debian, Alpine and Arch, on Red Hat, on SUSE, and on Fedora 44.
const CA_FILES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
];

/// The settings from the command line.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RequestOptions {
    /// The HTTP and the HTTPS address that expect the PROXY protocol.
    pub(crate) proxy_protocol: [Option<Wanted>; 2],
    /// An absolute path.
    pub(crate) access_log: Option<PathBuf>,
    /// The content of the 503 page.
    pub(crate) unavailable_page: Option<Vec<u8>>,
    pub(crate) compress: bool,
    /// Whether each request gets a new connection to its service.
    pub(crate) no_reuse: bool,
    pub(crate) no_count: bool,
    /// The folder with the operator's additions, which need not exist.
    pub(crate) include: PathBuf,
    /// See [`catalog::agent::OldWorkers::bytes`].
    pub(crate) old_bytes_max: Option<u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Requests {
    pub(crate) options: RequestOptions,
    /// The addresses of `options.proxy_protocol` on this host.
    pub(crate) proxy_protocol: [Option<Listen>; 2],
    /// Files that one process of the proxy may open.
    pub(crate) files: u64,
    /// See [`crate::traffic::mark`]; `None` if requests are not counted.
    pub(crate) count_mark: Option<String>,
    /// `None` for haproxy.
    nginx: Option<Nginx>,
}

/// What only nginx needs to know.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Nginx {
    version: [u32; 3],
    has_http2: bool,
    /// The name servers and certificate authorities for login services outside the registry.
    resolvers: Vec<SocketAddr>,
    ca_file: Option<&'static str>,
}

impl Requests {
    /// Blocks briefly to ask `nginx`, the program, for its version.
    pub(crate) fn detect(options: &RequestOptions, nginx: Option<&Path>) -> Self {
        let nginx = nginx.map(|program| {
            let mut resolvers = place::name_servers::read("/etc/resolv.conf");
            // nginx cannot name an interface.
            resolvers.retain(|server| !matches!(server, SocketAddr::V6(v6) if v6.scope_id() != 0));
            Nginx {
                resolvers,
                ca_file: CA_FILES.into_iter().find(|file| Path::new(file).exists()),
                ..Nginx::parse(&build_of(program))
            }
        });
        let hard_limit = getrlimit(Resource::Nofile).maximum;
        Self {
            options: options.clone(),
            proxy_protocol: [None; 2],
            count_mark: None,
            files: hard_limit.unwrap_or(FILES_MAX).min(FILES_MAX),
            nginx,
        }
    }

    pub(crate) fn nginx_version(&self) -> Option<[u32; 3]> {
        self.nginx.as_ref().map(|nginx| nginx.version)
    }

    pub(crate) fn missing_for_auth(&self) -> Option<MissingForAuth> {
        let nginx = self.nginx.as_ref()?;
        if nginx.resolvers.is_empty() {
            Some(MissingForAuth::NameServer)
        } else if nginx.ca_file.is_none() {
            Some(MissingForAuth::CaBundle)
        } else {
            None
        }
    }

    /// The name changes with the content, so that a new page changes the configuration.
    fn page(&self, folder: &Path) -> Option<(PathBuf, &[u8])> {
        let page = self.options.unavailable_page.as_deref()?;
        Some((
            folder.join(format!("503-{}.html", ContentHash::of(page))),
            page,
        ))
    }

    /// Copies the 503 page into the proxy's folder, where unprivileged workers can read it.
    pub(crate) fn write_page(&self, folder: &Path) -> io::Result<()> {
        match self.page(folder) {
            Some((file, page)) if !std::fs::read(&file).is_ok_and(|found| found == page) => {
                std::fs::write(&file, page)?;
                std::fs::set_permissions(file, std::fs::Permissions::from_mode(0o644))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn set_vars(&self, vars: &mut Value, folder: &Path) {
        let access_log = &self.options.access_log;
        let [plain, tls] = self
            .proxy_protocol
            .map(|one| one.map(Listen::all).unwrap_or_default());
        vars["proxy_protocol"] = json!(plain);
        vars["proxy_protocol_tls"] = json!(tls);
        vars["unavailable_page"] = json!(self.page(folder).map(|(file, _)| file));
        vars["compress"] = json!(self.options.compress);
        vars["count_mark"] = json!(self.count_mark);
        vars["log_containers"] = json!(access_log.is_some());
        if self.options.no_reuse {
            vars["keepalive"] = json!(0);
        }
        let Some(nginx) = &self.nginx else {
            // Otherwise haproxy would set a file aside for each server's check, and refuse to load with more servers than files.
            vars["maxconn"] = json!((self.files.saturating_sub(SPARE_FILES) / 2).max(1));
            vars["access_log"] = json!(access_log.as_ref().map(|_| "fd@3"));
            return;
        };
        vars["open_files"] = json!(self.files);
        vars["access_log"] = json!(access_log.as_deref().unwrap_or(Path::new("off")));
        vars["http2"] = json!(match nginx.has_http2 {
            true if nginx.version >= HTTP2_DIRECTIVE => "directive",
            true => "listen",
            false => "",
        });
        if nginx.version >= KEEPALIVE_MIN_TIMEOUT {
            vars["keepalive_min_timeout"] = json!("10s");
        } else if nginx.version >= KEEPALIVE_TIME {
            vars["keepalive_time"] = json!("1m");
        }
        vars["resolvers"] = json!(nginx.resolvers);
        vars["ca_file"] = json!(nginx.ca_file);
    }
}

impl Nginx {
    /// Reads the output of `nginx -V`.
    fn parse(build: &str) -> Self {
        let after_name = build.split_once('/').map_or("", |(_, rest)| rest);
        let mut numbers = after_name.split(|char: char| !char.is_ascii_digit());
        Self {
            version: [(); 3].map(|()| {
                numbers
                    .next()
                    .and_then(|text| text.parse().ok())
                    .unwrap_or(0)
            }),
            has_http2: build.contains("--with-http_v2_module"),
            ..Self::default()
        }
    }
}

/// The output of `nginx -V`.
fn build_of(nginx: &Path) -> String {
    let output = Command::new(nginx).arg("-V").output();
    let build = output.map(|output| output.stderr).unwrap_or_default();
    String::from_utf8_lossy(&build).into_owned()
}

/// Creates the access log. Its lines hold addresses and queries, so other users may not read it.
pub(crate) fn create_log(path: &Path) -> Result<(), &'static str> {
    // The proxy's workers would wait for a pipe while muster is away, and `/dev/stdout` is one for them.
    if path.starts_with("/dev") && !path.starts_with("/dev/shm")
        || path.starts_with("/proc")
        || path.metadata().is_ok_and(|meta| !meta.is_file())
    {
        return Err("must be a regular file");
    }
    let mut options = std::fs::OpenOptions::new();
    let opened = options.append(true).create(true).mode(0o640).open(path);
    opened
        .map(drop)
        .map_err(|_| "cannot be opened for appending")
}

pub(crate) fn read_page(path: &Path) -> Result<Vec<u8>, &'static str> {
    agent::input::read_at_most(path, PAGE_BYTES_MAX).map_err(|error| match error.kind() {
        io::ErrorKind::FileTooLarge => "is larger than 32 KiB",
        _ => "cannot be read",
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_of_nginx_decides_how_http2_is_enabled() {
        for (build, expected) in [
            (
                "nginx version: nginx/1.22.1\n--with-http_v2_module",
                "listen",
            ),
            (
                "nginx version: openresty/1.25.3.1 (x)\n--with-http_v2_module",
                "directive",
            ),
            ("nginx version: nginx/1.31.1\n", ""),
        ] {
            let requests = Requests {
                nginx: Some(Nginx::parse(build)),
                ..Requests::default()
            };
            let mut vars = json!({});
            requests.set_vars(&mut vars, Path::new("/"));
            assert_eq!(vars["http2"], expected, "{build}");
        }
    }

    #[test]
    fn an_older_nginx_limits_the_life_of_a_connection_if_it_can() {
        for (version, expected) in [("1.18.0", None), ("1.22.1", Some("1m")), ("1.27.4", None)] {
            let requests = Requests {
                nginx: Some(Nginx::parse(&format!("nginx version: nginx/{version}"))),
                ..Requests::default()
            };
            let mut vars = json!({});
            requests.set_vars(&mut vars, Path::new("/"));
            assert_eq!(vars["keepalive_time"].as_str(), expected, "{version}");
        }
    }

    #[test]
    fn an_access_log_must_be_a_regular_file() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(create_log(&folder.path().join("log")), Ok(()));
        for path in [Path::new("/dev/stdout"), folder.path()] {
            assert_eq!(create_log(path), Err("must be a regular file"));
        }
    }
}
