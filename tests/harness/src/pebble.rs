//! Pebble, Let's Encrypt's test CA, with the DNS server that it asks. Every name resolves to 127.0.0.1 until a test says
//! otherwise. Both listen on loopback, unless the API is given another address.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::authority::{Authority, Holder, Pair};
use crate::process::Process;
use crate::{http, port, programs, wait};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Release {
    /// 2.4 in Debian 12.
    Distribution,
    /// The one of `dev/scripts/peers.sh`, which has renewal windows and profiles.
    Newest,
}

pub struct Pebble {
    pub address: SocketAddr,
    /// The certificate of its API.
    pub identity: Pair,
    /// Where the DNS server takes records.
    pub dns: SocketAddr,
    pub management: SocketAddr,
    process: Process,
    _dns_server: Process,
    folder: TempDir,
}

impl Pebble {
    /// It validates HTTP-01 at `http_port`. `settings` are added to its configuration.
    ///
    /// # Panics
    /// When it is missing or does not start.
    #[must_use]
    pub fn start(release: Release, http_port: u16, settings: &Value) -> Self {
        Self::start_at(Ipv4Addr::LOCALHOST, release, http_port, settings)
    }

    /// The same with its API at an address that the hosts of a test's network reach.
    ///
    /// # Panics
    /// As [`Self::start`].
    #[must_use]
    pub fn start_at(api: Ipv4Addr, release: Release, http_port: u16, settings: &Value) -> Self {
        let folder = tempfile::tempdir().expect("temporary folder");
        let holder = Holder {
            hosts: &["localhost", "127.0.0.1", &api.to_string()],
            ..Holder::default()
        };
        let identity = Authority::new(folder.path(), "api-ca").issue("api", holder);
        let address = SocketAddr::from((api, port::free()));
        let [management, dns, resolver] =
            [(); 3].map(|()| SocketAddr::from(([127, 0, 0, 1], port::free())));
        let program = |name: &str| match release {
            Release::Distribution => programs::system(name),
            Release::Newest => programs::peer(&format!("pebble/{name}")),
        };
        let mut command = Command::new(program("pebble-challtestsrv"));
        command.args(["-http01=", "-https01=", "-tlsalpn01=", "-defaultIPv6="]);
        command
            .arg(format!("-management={dns}"))
            .args(match release {
                Release::Distribution => vec![format!("-dns01={resolver}")],
                Release::Newest => vec![format!("-dnsserver={resolver}"), "-doh=".to_owned()],
            });
        let dns_server = Process::spawn("pebble's DNS server", &mut command);
        let mut config = json!({"listenAddress": address, "managementListenAddress": management, "httpPort": http_port,
            "certificate": identity.certificate, "privateKey": identity.key, "keyAlgorithm": "ecdsa"});
        for (name, value) in settings.as_object().into_iter().flatten() {
            config[name] = value.clone();
        }
        let file = folder.path().join("pebble.json");
        std::fs::write(&file, json!({"pebble": config}).to_string()).expect("written");
        let mut command = Command::new(program("pebble"));
        command
            .arg("-config")
            .arg(file)
            .arg(format!("-dnsserver={resolver}"));
        // By default it waits, refuses nonces and reuses validations at random.
        command.envs([
            ("PEBBLE_VA_NOSLEEP", "1"),
            ("PEBBLE_WFE_NONCEREJECT", "0"),
            ("PEBBLE_AUTHZREUSE", "0"),
        ]);
        let pebble = Self {
            address,
            identity,
            dns,
            management,
            process: Process::spawn("pebble", &mut command),
            _dns_server: dns_server,
            folder,
        };
        let root = wait::until("pebble", wait::LONG, || {
            http::get(dns, "/")?;
            pebble.curl(&pebble.directory(), &[])?;
            pebble.curl(&format!("https://{}/roots/0", pebble.management), &[])
        });
        std::fs::write(pebble.root(), root).expect("written");
        pebble
    }

    #[must_use]
    pub fn directory(&self) -> String {
        format!("https://{}/dir", self.address)
    }

    /// The CA that verifies its API.
    #[must_use]
    pub fn api_ca(&self) -> PathBuf {
        self.folder.path().join("api-ca.pem")
    }

    /// The root of the certificates that it issues.
    #[must_use]
    pub fn root(&self) -> PathBuf {
        self.folder.path().join("root.pem")
    }

    /// How many orders it has accepted, and how many certificates it has issued.
    #[must_use]
    pub fn counts(&self) -> (usize, usize) {
        let lines = self.process.lines();
        let count = |text: &str| lines.iter().filter(|line| line.contains(text)).count();
        (count("Added order"), count("Issued certificate"))
    }

    /// # Panics
    /// When the DNS server refuses.
    pub fn point(&self, name: &str, address: &str) {
        for (path, body) in [
            ("clear-a", json!({"host": name})),
            ("add-a", json!({"host": name, "addresses": [address]})),
        ] {
            let response = http::ask(
                self.dns,
                &format!("POST /{path}"),
                &body.to_string(),
                wait::LONG,
            );
            assert_eq!(response.expect("an answer").status, 200);
        }
    }

    /// Sends a request to its API.
    ///
    /// # Errors
    /// curl's message.
    pub fn curl(&self, url: &str, options: &[&str]) -> Result<String, String> {
        curl(&self.api_ca(), url, options)
    }

    /// Fetches `https://NAME/` from a proxy, and accepts only a certificate from this CA.
    ///
    /// # Errors
    /// curl's message.
    pub fn fetch(&self, proxy: SocketAddr, name: &str) -> Result<String, String> {
        curl(
            &self.root(),
            &format!("https://{name}/"),
            &["--connect-to", &format!("::{proxy}")],
        )
    }
}

fn curl(authority: &Path, url: &str, options: &[&str]) -> Result<String, String> {
    let mut command = Command::new("curl");
    command.args([
        "--silent",
        "--show-error",
        "--fail",
        "--max-time",
        "30",
        "--noproxy",
        "*",
        "--cacert",
    ]);
    let output = command.arg(authority).args(options).arg(url).output();
    let output = output.map_err(|error| format!("curl: {error}"))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
    }
}
