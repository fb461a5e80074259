//! `muster health`: checks the muster processes that run here, for the health check of an image without a shell. It
//! finds them in the process table, derives their addresses from their arguments and environment, and requests
//! `/readyz`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use agent::Failure;
use http_client::Client;
use serde_json::{Value, json};
use tokio::net::TcpStream;

use crate::image_store::Environment;
use crate::{image_command, name};

/// The store's default client URL.
const STORE_DEFAULT: &str = "http://localhost:2379";
/// Every component returns 200 here when it is healthy.
const PATH: &str = "/readyz";
/// 4 KiB of an error response are printed: Docker keeps no more of a health check's output.
const MESSAGE_BYTES_MAX: usize = 4096;

/// `muster health`
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Without a URL, checks every muster process in this container (or, outside containers, on this machine): a store at
its --listen-metrics-urls, else its --listen-client-urls; a registrator or confd at its --listen; a DNS server at its
--status-listen. A process without such an address is healthy if it runs. A confd whose --exec service is failing is
unhealthy, and so is a link whose service has no instance. Addresses are taken from arguments and environment
variables only; if a configuration file sets one, pass the URL.

Exit statuses: 0 all are healthy, 1 a process is unhealthy or no process was found.

Examples:
  HEALTHCHECK CMD [\"muster\", \"health\"]
  muster health http://10.0.0.5:2379/readyz")]
pub(crate) struct Args {
    /// URLs to check instead: http://host:port, with a path unless it is /readyz
    #[arg(value_name = "URL")]
    urls: Vec<String>,
    /// Timeout for each response, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 3000)]
    timeout_ms: u64,
    /// Print JSON: a list of objects with the fields part, ok and detail
    #[arg(long)]
    json: bool,
}

/// A component to check.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Component {
    part: String,
    /// `None` if the component has no status address. It is then healthy as long as it runs.
    url: Option<String>,
    /// Why its `--exec` service is not running, or its link leads nowhere.
    failure: Option<String>,
}

impl Args {
    /// Checks each component and prints the result. Fails if there is nothing to check.
    pub(crate) fn run(&self) -> Result<ExitCode, Failure> {
        let given = self.urls.iter().map(|url| Component {
            part: url.clone(),
            url: Some(url.clone()),
            failure: None,
        });
        let mut all: Vec<Component> = given.collect();
        if all.is_empty() {
            all = running_components();
        }
        if all.is_empty() {
            return Err(Failure::new("no running muster process found").hint(
                "only processes of this executable in this container are found; pass a URL to check others",
            ));
        }
        let timeout = Duration::from_millis(self.timeout_ms.max(1));
        let (mut healthy, mut results) = (true, Vec::new());
        for Component { part, url, failure } in all {
            let (is_ok, detail) = match (failure, url) {
                (Some(failure), _) => (false, failure),
                (None, None) => (true, "runs".to_owned()),
                (None, Some(url)) => match probe(&url, timeout) {
                    Ok(()) => (true, format!("ok at {url}")),
                    Err(reason) => (false, format!("{reason} at {url}")),
                },
            };
            healthy &= is_ok;
            if self.json {
                results.push(json!({"part": part, "ok": is_ok, "detail": detail}));
            } else {
                println!("{part}: {detail}");
            }
        }
        if self.json {
            println!("{}", Value::from(results));
        }
        Ok(if healthy {
            ExitCode::SUCCESS
        } else {
            ExitCode::FAILURE
        })
    }
}

/// Finds processes with the same executable and the same mount namespace, that is, in this container.
fn running_components() -> Vec<Component> {
    let own = Path::new("/proc/self");
    let (Ok(program), Ok(mounts)) = (own.join("exe").read_link(), mounts(own)) else {
        return Vec::new();
    };
    let mut pids: Vec<u32> = agent::process::all_pids()
        .filter(|pid| *pid != std::process::id())
        .collect();
    pids.sort_unstable();
    let found = pids.into_iter().filter_map(|pid| {
        let folder = Path::new("/proc").join(pid.to_string());
        // Skip processes of other users, whose links are unreadable.
        let same = folder.join("exe").read_link().ok()? == program;
        if !same || self::mounts(&folder).ok()? != mounts {
            return None;
        }
        let args = list(&std::fs::read(folder.join("cmdline")).ok()?);
        let environment = list(&std::fs::read(folder.join("environ")).unwrap_or_default());
        identify(args.clone(), &environment).map(|found| Component {
            failure: match found.part.as_str() {
                "link" => grants::link::failure(args),
                _ => confd::daemon::mark::service_failure(&folder),
            },
            ..found
        })
    });
    found.collect()
}

fn mounts(folder: &Path) -> std::io::Result<std::path::PathBuf> {
    folder.join("ns/mnt").read_link()
}

/// Splits a list of NUL-terminated strings.
pub(crate) fn list(bytes: &[u8]) -> Vec<OsString> {
    let args = bytes
        .strip_suffix(b"\0")
        .unwrap_or(bytes)
        .split(|byte| *byte == 0);
    args.map(|arg| OsString::from_vec(arg.to_vec())).collect()
}

/// Derives a process's component and status URL from its arguments and environment.
fn identify(args: Vec<OsString>, environment: &[OsString]) -> Option<Component> {
    let environment: Environment = environment
        .iter()
        .filter_map(|pair| pair.to_str()?.split_once('='))
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect();
    let args = name::expand_args(image_command::resolve(args, &environment).ok()?);
    let args: Vec<&str> = args.iter().filter_map(|arg| arg.to_str()).collect();
    let variable = |name: &str| environment.get(name).map(String::as_str);
    let part = *args.get(1)?;
    let url = match part {
        "store" => {
            let text = flag(&args, "listen-metrics-urls")
                .or_else(|| variable("ETCD_LISTEN_METRICS_URLS"))
                .or_else(|| flag(&args, "listen-client-urls"))
                .or_else(|| variable("ETCD_LISTEN_CLIENT_URLS"))
                .unwrap_or(STORE_DEFAULT);
            Some(probe_url(text))
        }
        "up" => {
            // With `--endpoints` there is no embedded store to check.
            let has_remote_store = flag(&args, "endpoints").is_some();
            let text = flag(&args, "listen-client-urls").unwrap_or(STORE_DEFAULT);
            (!has_remote_store).then(|| probe_url(text))
        }
        "registrator" => flag(&args, "listen").map(probe_url),
        "confd" => flag(&args, "listen")
            .or_else(|| flag(&args, "metrics-addr"))
            .or_else(|| variable("CONFD_LISTEN"))
            .or_else(|| variable("CONFD_METRICS_ADDR"))
            .filter(|text| !text.is_empty())
            .map(probe_url),
        "dns" => flag(&args, "status-listen")
            .or_else(|| variable("MUSTER_DNS_STATUS_LISTEN"))
            .map(probe_url),
        "link" | "pause" | "gateway" | "grpc-proxy" => None,
        // A client command, not a server.
        _ => return None,
    };
    Some(Component {
        part: part.to_owned(),
        url,
        failure: None,
    })
}

/// The value of `-name` or `--name`, given as the next argument or after `=`.
fn flag<'a>(args: &[&'a str], name: &str) -> Option<&'a str> {
    let mut rest = args.iter();
    while let Some(arg) = rest.next() {
        let bare = arg.strip_prefix("--").or_else(|| arg.strip_prefix('-'));
        match bare.and_then(|bare| bare.strip_prefix(name)) {
            Some("") => return rest.next().copied(),
            Some(value) if value.starts_with('=') => return Some(&value[1..]),
            _ => {}
        }
    }
    None
}

/// Picks a URL, preferring plain HTTP, and replaces a wildcard address with loopback.
fn probe_url(urls: &str) -> String {
    let mut all = urls.split(',').map(str::trim);
    let clear = all.clone().find(|url| !url.starts_with("https:"));
    let url = clear.or_else(|| all.next()).unwrap_or_default();
    if url.starts_with(':') {
        return format!("127.0.0.1{url}");
    }
    url.replace("//0.0.0.0:", "//127.0.0.1:")
        .replace("//[::]:", "//[::1]:")
        .replacen("0.0.0.0:", "127.0.0.1:", 1)
}

/// Sends one request. For HTTPS it only checks the TCP connection, because it has no client certificate.
fn probe(url: &str, timeout: Duration) -> Result<(), String> {
    let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
    let (host, path) = match rest.find('/') {
        Some(at) if rest.len() > at + 1 => rest.split_at(at),
        Some(at) => (&rest[..at], PATH),
        None => (rest, PATH),
    };
    if !matches!(scheme, "http" | "https") {
        return Err(format!("unsupported scheme {scheme}"));
    }
    let target = http_client::target(host, scheme, 80).map_err(|cause| cause.to_string())?;
    let request = async {
        if scheme == "https" {
            let stream = tokio::time::timeout(timeout, TcpStream::connect(host)).await;
            let stream = stream.unwrap_or_else(|elapsed| Err(elapsed.into()));
            return stream.map(drop).map_err(|cause| cause.to_string());
        }
        let response = Client::with_tls(target, None).get(path, timeout).await;
        let response = response.map_err(|cause| cause.to_string())?;
        check_response(response.status, &response.body)
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime
        .map_err(|cause| cause.to_string())?
        .block_on(request)
}

/// Accepts status 200. Otherwise returns the status and body as one line.
fn check_response(status: u16, body: &[u8]) -> Result<(), String> {
    if status == 200 {
        return Ok(());
    }
    let body = String::from_utf8_lossy(&body[..body.len().min(MESSAGE_BYTES_MAX)]);
    let text: Vec<&str> = body.split_whitespace().collect();
    Err(format!("{status} {}", text.join(" ")).trim_end().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    fn found(args: &[&str], environment: &[&str]) -> Option<(String, Option<String>)> {
        let args = args.iter().map(OsString::from).collect();
        let environment: Vec<OsString> = environment.iter().map(OsString::from).collect();
        identify(args, &environment).map(|found| (found.part, found.url))
    }

    #[test]
    fn the_health_url_is_derived_from_a_part_s_arguments() {
        let url = |url: &str| Some(url.to_owned());
        for (args, environment, part, expected) in [
            (
                &["muster", "store"][..],
                &[][..],
                "store",
                url(STORE_DEFAULT),
            ),
            (
                &[
                    "muster",
                    "store",
                    "--listen-client-urls=https://10.0.0.5:1,http://0.0.0.0:2379",
                ],
                &[],
                "store",
                url("http://127.0.0.1:2379"),
            ),
            (
                &["/usr/bin/etcd", "-listen-client-urls", "https://[::]:2379"],
                &[],
                "store",
                url("https://[::1]:2379"),
            ),
            (
                &["etcd", "--listen-client-urls", "https://h:1"],
                &["ETCD_LISTEN_METRICS_URLS=http://127.0.0.1:2381"],
                "store",
                url("http://127.0.0.1:2381"),
            ),
            (
                &["muster", "--from-environment"],
                &["ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:4001"],
                "store",
                url("http://127.0.0.1:4001"),
            ),
            (
                &["muster", "-internal", "etcd://etcd:2379"],
                &["MUSTER_IN_IMAGE=1"],
                "registrator",
                None,
            ),
            (&["muster", "registrator"], &[], "registrator", None),
            (
                &["registrator", "--listen", "0.0.0.0:9101"],
                &[],
                "registrator",
                url("127.0.0.1:9101"),
            ),
            (
                &["confd"],
                &["A=b", "CONFD_LISTEN=:1"],
                "confd",
                url("127.0.0.1:1"),
            ),
            (
                &["confd", "etcd", "--metrics-addr", ":9100"],
                &[],
                "confd",
                url("127.0.0.1:9100"),
            ),
            (&["muster", "dns"], &[], "dns", None),
            (
                &["muster", "dns", "--status-listen", "0.0.0.0:9105"],
                &[],
                "dns",
                url("127.0.0.1:9105"),
            ),
            (&["muster", "up"], &[], "up", url(STORE_DEFAULT)),
            (&["muster", "up", "--endpoints=http://h:1"], &[], "up", None),
            (&["muster", "pause"], &[], "pause", None),
        ] {
            assert_eq!(
                found(args, environment),
                Some((part.to_owned(), expected)),
                "{args:?}"
            );
        }
        for args in [
            &["muster", "health"][..],
            &["etcdctl", "get", "a"],
            &["muster"],
            &[],
        ] {
            assert_eq!(found(args, &[]), None, "{args:?}");
        }
    }

    #[test]
    fn nul_separated_lists_are_split() {
        assert_eq!(list(b"muster\0up\0"), ["muster", "up"]);
        assert_eq!(list(b"a\0\0b\0"), ["a", "", "b"]);
    }

    #[test]
    fn an_answer_is_judged_by_its_status() {
        assert_eq!(check_response(200, b"ok"), Ok(()));
        assert_eq!(
            check_response(503, b"no\n leader\n"),
            Err("503 no leader".to_owned())
        );
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        // Closes without a response.
        std::thread::spawn(move || drop(listener.accept()));
        assert!(probe(&address, Duration::from_secs(10)).is_err());
    }

    #[test]
    fn the_probe_fails_for_a_silent_or_closed_port() {
        let timeout = Duration::from_millis(200);
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        // Accepted by the kernel, and nothing more.
        assert!(probe(&format!("http://{address}/x"), timeout).is_err());
        assert_eq!(probe(&format!("https://{address}"), timeout), Ok(()));
        assert!(probe(&format!("unix://{address}"), timeout).is_err());
        drop(listener);
        let refused = probe(&format!("{address}"), timeout).unwrap_err();
        assert!(refused.contains("refused"), "{refused}");
    }
}
