//! Chooses the transport for an engine's URL,
//! and reads the settings of TLS and ssh.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bollard::errors::Error;
use hyper_util::client::legacy;
use hyper_util::rt::TokioExecutor;
use transport::dial::{Destination, Target};
use transport::tls::rustls::ClientConfig;
use transport::tls::{CertificateFiles, Material, Settings};

use crate::client::Client;
use crate::errors;
use crate::remote::{self, Transport};

/// PEM files for connecting to engines.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EngineTls {
    /// CA certificates; `None` uses the system's.
    pub ca_file: Option<PathBuf>,
    /// Client certificate and key.
    pub identity: Option<(PathBuf, PathBuf)>,
}

impl EngineTls {
    /// Uses those of `ca.pem`, `cert.pem` and `key.pem` that exist in `folder`.
    #[must_use]
    pub fn in_folder(folder: &Path) -> Self {
        let file = |name| Some(folder.join(name)).filter(|path| path.is_file());
        Self {
            ca_file: file("ca.pem"),
            identity: file("cert.pem").zip(file("key.pem")),
        }
    }

    /// The files for these values of `DOCKER_TLS_VERIFY` and `DOCKER_CERT_PATH`. As in Docker's tools, any text enables TLS.
    #[must_use]
    pub fn requested(verify: Option<&str>, folder: Option<PathBuf>) -> Option<Self> {
        let home = || std::env::home_dir().unwrap_or_default().join(".docker");
        let is_enabled = verify.is_some_and(|text| !text.is_empty());
        is_enabled.then(|| Self::in_folder(&folder.unwrap_or_else(home)))
    }

    /// [`Self::requested`] by this process's variables.
    #[must_use]
    pub fn of_variables() -> Option<Self> {
        let verify = std::env::var("DOCKER_TLS_VERIFY").ok();
        let folder = std::env::var_os("DOCKER_CERT_PATH").map(PathBuf::from);
        Self::requested(verify.as_deref(), folder)
    }
}

impl Client {
    /// Creates a client for the engine at the URL `host`. Connects only when a request is sent.
    pub fn open(
        host: &str,
        tls: Option<&EngineTls>,
        ssh_config: Option<&Path>,
    ) -> Result<Self, String> {
        let invalid = |reason| format!("{host}: {reason}");
        match host.split_once("://") {
            Some(("unix", path)) => Ok(Self::socket(Path::new(path))),
            Some(("ssh", destination)) => Ok(remote::client(Transport::Command {
                program: "ssh",
                args: ssh(destination, ssh_config).map_err(invalid)?,
            })),
            Some((scheme, authority))
                if scheme == "https" || (scheme == "tcp" && tls.is_some()) =>
            {
                let target =
                    Target::parse(authority).map_err(|error| invalid(error.to_string()))?;
                Ok(remote::client(Transport::Tls {
                    destination: target.destination,
                    config: tls_config(tls).map_err(invalid)?,
                }))
            }
            Some(("tcp" | "http", address)) => {
                Ok(Self::tcp(address.split('/').next().unwrap_or_default()))
            }
            _ => {
                let uri = host.to_owned();
                Err(errors::with_hint(
                    host,
                    &Error::UnsupportedURISchemeError { uri },
                ))
            }
        }
    }

    /// Creates a client for a socket, or for TCP without TLS.
    #[must_use]
    pub fn plain(target: &Target) -> Self {
        match &target.destination {
            Destination::File(path) => Self::socket(path),
            Destination::Host(..) => Self::tcp(&target.authority),
        }
    }

    /// Each request has its own connection, because socket proxies close idle ones.
    fn tcp(authority: &str) -> Self {
        let client = legacy::Client::builder(TokioExecutor::new())
            .pool_max_idle_per_host(0)
            .build_http();
        Self::new(&format!("http://{authority}"), move |request| {
            let response = client.request(request);
            async move { Ok(response.await?) }
        })
    }
}

fn tls_config(tls: Option<&EngineTls>) -> Result<Arc<ClientConfig>, String> {
    let settings = Settings {
        client_certificate: tls
            .and_then(|tls| tls.identity.clone())
            .map(|(certificate, key)| CertificateFiles { certificate, key }),
        authorities: tls.and_then(|tls| tls.ca_file.clone()),
        outbound: true,
        ..Settings::default()
    };
    let material = Material::load(&settings).map_err(|error| error.to_string())?;
    material
        .client
        .ok_or_else(|| "TLS: no configuration for connecting".to_owned())
}

/// Returns the `ssh` arguments for `[user@]host[:port]`.
fn ssh(destination: &str, config: Option<&Path>) -> Result<Vec<String>, String> {
    let destination = destination.trim_end_matches('/');
    let (host, port) = match destination.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() => (host, Some(port)),
        _ => (destination, None),
    };
    // ssh would read a host with a leading dash as an option.
    if host.is_empty() || host.starts_with('-') || host.contains('/') {
        return Err(format!("ssh://{destination}: not [user@]host[:port]"));
    }
    let mut args: Vec<String> = ["-o", "BatchMode=yes", "-o", "ConnectTimeout=5", "-T"]
        .map(str::to_owned)
        .into();
    let options = config.map(|config| ("-F", config.display().to_string()));
    let options = options
        .into_iter()
        .chain(port.map(|port| ("-p", port.to_owned())));
    args.extend(options.flat_map(|(option, value)| [option.to_owned(), value]));
    args.push("--".to_owned());
    args.push(host.replace(['[', ']'], ""));
    args.extend(["docker", "system", "dial-stdio"].map(str::to_owned));
    Ok(args)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn destinations_of_shells() {
        for (destination, want) in [
            ("host", "-- host docker system dial-stdio"),
            (
                "me@host:2222",
                "-p 2222 -- me@host docker system dial-stdio",
            ),
            (
                "me@[fd00::1]:22/",
                "-p 22 -- me@fd00::1 docker system dial-stdio",
            ),
        ] {
            let args = ssh(destination, None).unwrap().join(" ");
            let tail = args
                .strip_prefix("-o BatchMode=yes -o ConnectTimeout=5 -T ")
                .unwrap();
            assert_eq!(tail, want);
        }
        let args = ssh("host:1", Some(Path::new("/etc/s"))).unwrap().join(" ");
        assert!(args.contains(" -T -F /etc/s -p 1 -- host "), "{args}");
        for destination in ["", "-oProxyCommand=x", "host/path"] {
            assert!(ssh(destination, None).is_err(), "{destination}");
        }
    }
}
