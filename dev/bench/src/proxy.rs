//! The proxy under test, with its routes and their backend. The route `NAME.test` has its own service `NAME`.
//!
//! All proxies run with their default settings, except that Traefik and Caddy contact nothing outside.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use end_to_end::authority::{Authority, Holder, Pair};
use end_to_end::nginx::Nginx;
use end_to_end::pebble::{Pebble, Release};
use end_to_end::process::{Process, Signal};
use end_to_end::{http, port, programs, wait};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use store_proto::etcdserverpb::request_op::Request;
use store_proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest};
use tempfile::TempDir;

use crate::args::Args;
use crate::grpc::{Client, TXN};
use crate::{Result, usage};

/// The host of the last route: last in the alphabet, and the shortest rule, which Traefik tries last.
pub(crate) const HOST: &str = "z.test";
pub(crate) const PUBLIC_DOMAIN: &str = "example.com";
pub(crate) const BODY: &str = "ok\n";
/// The answer of a service's second instance.
pub(crate) const SECOND_BODY: &str = "second\n";

/// `/socket` accepts the WebSocket handshake of RFC 6455, 1.3. The connection then goes on with HTTP, which a proxy
/// passes as it would pass frames.
const BACKEND: &str = r"user root; pid pid; events { worker_connections 12000; } http {
    access_log off; keepalive_requests 1000000000; keepalive_timeout 10m;
    client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
    server {
        listen 127.0.0.1:PORT backlog=4096;
        location / { return 200 'ok\n'; }
        location /closing { keepalive_timeout 0; return 200 'ok\n'; }
        location /large { root .; sendfile on; }
        location /socket {
            add_header Upgrade websocket always;
            add_header Sec-WebSocket-Accept s3pPLMBiTxaQ9kYGzzhZRbK+xOo= always;
            return 101;
        }
    }
    server { listen 127.0.0.2:PORT; return 200 'second\n'; }
}";

/// `Nginx` and `Haproxy` are run by `muster up --proxy`.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum,
)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Proxy {
    Traefik,
    Caddy,
    Nginx,
    Haproxy,
}

impl Proxy {
    fn program(self) -> PathBuf {
        match self {
            Self::Traefik => programs::peer("traefik/bin/traefik"),
            Self::Caddy => programs::peer("caddy/bin/caddy"),
            Self::Nginx => programs::system("nginx"),
            Self::Haproxy => programs::system("haproxy"),
        }
    }

    /// Such as `nginx 1.22.1`.
    pub(crate) fn version(self) -> Result<String> {
        let (name, flag) = match self {
            Self::Traefik => ("Traefik", "version"),
            Self::Caddy => ("Caddy", "version"),
            Self::Nginx => ("nginx", "-v"),
            Self::Haproxy => ("haproxy", "-v"),
        };
        let output = Command::new(self.program()).arg(flag).output()?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        let mut words = text.split(|letter: char| !letter.is_ascii_digit() && letter != '.');
        let number = words.find(|word| !word.is_empty());
        Ok(format!("{name} {}", number.unwrap_or_default()))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scheme {
    Http,
    Https,
    /// The same, but muster has a leaf of its local CA.
    Private,
    /// HTTPS with certificates from a test CA, for hosts below [`PUBLIC_DOMAIN`].
    Acme,
}

/// A running proxy; stopped when dropped.
pub(crate) struct Front {
    proxy: Proxy,
    pub(crate) process: Process,
    /// The second host of a fleet.
    far: Option<Process>,
    setup: Setup,
}

impl Front {
    /// Starts the proxy with this many routes, and waits until it serves the last one.
    pub(crate) async fn start(
        args: &Args,
        proxy: Proxy,
        scheme: Scheme,
        routes: usize,
    ) -> Result<Self> {
        let setup = Setup::new(args, scheme, routes)?;
        // The usual soft limit of files. The hard limit stays.
        let mut command = Command::new(programs::system("prlimit"));
        command.arg("--nofile=1024:");
        match proxy {
            Proxy::Traefik => setup.traefik(command.arg(proxy.program()))?,
            Proxy::Caddy => setup.caddy(command.arg(proxy.program()))?,
            Proxy::Nginx => setup.muster(command.arg(&args.muster), "nginx", scheme),
            Proxy::Haproxy => setup.muster(command.arg(&args.muster), "haproxy", scheme),
        }
        let process = Process::spawn("the proxy", &mut command);
        let mut front = Self {
            proxy,
            process,
            far: None,
            setup,
        };
        if matches!(proxy, Proxy::Nginx | Proxy::Haproxy) {
            front.process.wait_line("muster is up", wait::LONG);
            front.setup.register(&front.setup.names).await?;
        }
        // After a reload, a worker with the earlier routes still accepts connections for a moment.
        wait::try_until("the last route", wait::LONG, || {
            (0..20).try_for_each(|_| {
                match http::get_from(front.http(), &front.setup.host("z"), "/")? {
                    response if response.body == BODY => Ok(()),
                    response if scheme != Scheme::Http && response.header("location").is_some() => {
                        Ok(())
                    }
                    response => Err(format!("{}\n{}", response.status, front.process.tail())),
                }
            })
        })?;
        Ok(front)
    }

    /// Makes muster's backend that of a second host, which is a second `muster up` on loopback. The peers stay as they are.
    pub(crate) async fn move_backend(&mut self, args: &Args) -> Result<()> {
        let proxy = match self.proxy {
            Proxy::Nginx => "nginx",
            Proxy::Haproxy => "haproxy",
            Proxy::Traefik | Proxy::Caddy => return Ok(()),
        };
        let setup = &self.setup;
        let [high, low] = port::free().to_be_bytes();
        let address = |host: u8| format!("--fleet-address=127.{host}.{high}.{low}");
        let mut invite = Command::new(&args.muster);
        invite.args(["invite", "--quiet", &address(38), "--data-dir"]);
        let token = String::from_utf8(invite.arg(setup.path("data")).output()?.stdout)?;
        let mut command = Command::new(&args.muster);
        // The records name the node `n`.
        command.args(["up", "--without=registrator", "--node=n", "--proxy", proxy]);
        command.args([&address(39), "--join", token.trim()]);
        command.arg(format!(
            "--listen-client-urls=http://127.0.0.1:{}",
            port::free()
        ));
        command.arg(format!("--proxy-listen=127.0.0.1:{}", port::free()));
        command.arg("--data-dir").arg(setup.path("far"));
        let far = self
            .far
            .insert(Process::spawn("the second host", &mut command));
        far.wait_line("muster is up", wait::LONG);
        // Lets the workers of earlier configurations end.
        tokio::time::sleep(Duration::from_secs(1)).await;
        Ok(())
    }

    /// The CPU time of all hosts.
    pub(crate) fn cpu_seconds(&self) -> Result<f64> {
        let all = self.far.iter().chain([&self.process]);
        all.map(|one| usage::tree_cpu_seconds(one.pid())).sum()
    }

    /// The ids of the hosts' relays.
    pub(crate) fn relays(&self) -> Vec<u32> {
        let is_relay = |pid: &u32| {
            let name = std::fs::read_to_string(format!("/proc/{pid}/comm"));
            name.is_ok_and(|name| name.trim() == "muster-relay")
        };
        let all = self.far.iter().chain([&self.process]);
        let children = all.flat_map(|one| usage::children(one.pid()).unwrap_or_default());
        children.filter(is_relay).collect()
    }

    pub(crate) fn http(&self) -> SocketAddr {
        self.setup.http
    }

    pub(crate) fn https(&self) -> SocketAddr {
        self.setup.https
    }

    /// The CA of [`Scheme::Acme`].
    pub(crate) fn pebble(&self) -> Result<&Pebble> {
        Ok(self.setup.pebble.as_ref().ok_or("there is no CA")?)
    }

    /// Hands many routes to muster.
    pub(crate) async fn register(&self, names: &[String]) -> Result<()> {
        self.setup.register(names).await
    }

    /// Gives the route with this number a second instance.
    pub(crate) async fn add_instance(&mut self, number: usize) -> Result<()> {
        let setup = &mut self.setup;
        let (name, second) = (setup.names[number].clone(), setup.second_instance());
        setup.doubled.insert(name.clone());
        match self.proxy {
            Proxy::Traefik => setup.write_traefik_routes(),
            Proxy::Caddy => setup.post_to_caddy(
                &format!("routes/{number}/handle/0/upstreams"),
                &json!({"dial": second}),
            ),
            Proxy::Nginx | Proxy::Haproxy => {
                let put = registration(&name, &setup.host(&name), second);
                setup.put(vec![put]).await
            }
        }
    }

    /// The host of the route with this number.
    pub(crate) fn host(&self, number: usize) -> String {
        self.setup.host(&self.setup.names[number])
    }

    /// Hands a new route to the proxy.
    pub(crate) async fn add(&mut self, name: &str) -> Result<()> {
        let setup = &mut self.setup;
        setup.names.push(name.to_owned());
        match self.proxy {
            Proxy::Traefik => setup.write_traefik_routes(),
            Proxy::Caddy => setup.post_to_caddy("routes", &setup.caddy_route(name)),
            Proxy::Nginx | Proxy::Haproxy => setup.register(&[name.to_owned()]).await,
        }
    }
}

impl Drop for Front {
    fn drop(&mut self) {
        // A killed muster would leave its proxy running.
        if matches!(self.proxy, Proxy::Nginx | Proxy::Haproxy) {
            for process in self.far.iter_mut().chain([&mut self.process]) {
                process.signal(Signal::TERM);
                process.wait_exit(wait::LONG);
            }
        }
    }
}

/// The surroundings of a proxy, and their description in its own configuration.
struct Setup {
    names: Vec<String>,
    /// The services with a second instance.
    doubled: BTreeSet<String>,
    http: SocketAddr,
    https: SocketAddr,
    /// muster's store, or Caddy's admin API.
    control: SocketAddr,
    /// For [`HOST`]. With it, the routes are served over HTTPS.
    certificate: Option<Pair>,
    pebble: Option<Pebble>,
    backend: Nginx,
    folder: TempDir,
}

impl Setup {
    fn new(args: &Args, scheme: Scheme, routes: usize) -> Result<Self> {
        std::fs::create_dir_all(&args.data_dir)?;
        let folder = tempfile::tempdir_in(args.data_dir.canonicalize()?)?;
        for name in ["backend", "certs"] {
            std::fs::create_dir(folder.path().join(name))?;
        }
        let certificate = matches!(scheme, Scheme::Https | Scheme::Private).then(|| {
            let holder = Holder {
                hosts: &[HOST],
                ..Holder::default()
            };
            Authority::new(folder.path(), "ca").issue("certs/site", holder)
        });
        let [http, https, control] =
            [(); 3].map(|()| SocketAddr::from(([127, 0, 0, 1], port::free())));
        let backend = folder.path().join("backend");
        let others = (1..routes).map(|number| format!("s{number:05}"));
        Ok(Self {
            names: others.chain(["z".to_owned()]).collect(),
            doubled: BTreeSet::new(),
            http,
            https,
            control,
            certificate,
            pebble: (scheme == Scheme::Acme)
                .then(|| Pebble::start(Release::Newest, http.port(), &json!({}))),
            backend: Nginx::start(&backend, write_backend(&backend)?, port::free()),
            folder,
        })
    }

    fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.folder.path().join(name)
    }

    fn host(&self, name: &str) -> String {
        match &self.pebble {
            Some(_) => format!("{name}.{PUBLIC_DOMAIN}"),
            None => format!("{name}.test"),
        }
    }

    fn muster(&self, command: &mut Command, proxy: &str, scheme: Scheme) {
        command.args(["up", "--without=registrator", "--proxy", proxy]);
        command.arg(format!("--listen-client-urls=http://{}", self.control));
        // Like the peers, it has no HTTPS port in the cases for plain HTTP.
        command.arg(match self.certificate.is_some() || self.pebble.is_some() {
            true => format!("--proxy-listen={},{}", self.http, self.https),
            false => format!("--proxy-listen={}", self.http),
        });
        command.arg("--data-dir").arg(self.path("data"));
        if scheme == Scheme::Https {
            command.arg("--proxy-certs").arg(self.path("certs"));
        }
        if let Some(pebble) = &self.pebble {
            command.args([
                "--acme=ann@example.com",
                "--acme-directory",
                &pebble.directory(),
            ]);
            command.arg("--acme-ca").arg(pebble.api_ca());
        }
    }

    fn second_instance(&self) -> SocketAddr {
        ([127, 0, 0, 2], self.backend.address().port()).into()
    }

    async fn register(&self, names: &[String]) -> Result<()> {
        let put = |name: &String| registration(name, &self.host(name), self.backend.address());
        self.put(names.iter().map(put).collect()).await
    }

    async fn put(&self, records: Vec<PutRequest>) -> Result<()> {
        let mut client = Client::connect(self.control).await?;
        for records in records.chunks(100) {
            let put = |record: &PutRequest| RequestOp {
                request: Some(Request::RequestPut(record.clone())),
            };
            let request = TxnRequest {
                success: records.iter().map(put).collect(),
                ..Default::default()
            };
            client.call::<()>(TXN, &request).await?;
        }
        // Lets the connection's task close it; muster would wait for it when it stops.
        drop(client);
        tokio::time::sleep(Duration::from_millis(10)).await;
        Ok(())
    }

    fn traefik(&self, command: &mut Command) -> Result<()> {
        std::fs::create_dir(self.path("traefik"))?;
        command.args([
            "--global.checknewversion=false".to_owned(),
            "--global.sendanonymoususage=false".to_owned(),
            format!("--entrypoints.web.address={}", self.http),
            format!(
                "--providers.file.directory={}",
                self.path("traefik").display()
            ),
        ]);
        if self.certificate.is_some() {
            command.arg(format!("--entrypoints.tls.address={}", self.https));
            command.arg("--entrypoints.tls.http.tls=true");
        }
        self.write_traefik_routes()
    }

    fn write_traefik_routes(&self) -> Result<()> {
        let each = |value: &dyn Fn(&str) -> Value| -> Map<String, Value> {
            self.names
                .iter()
                .map(|name| (name.clone(), value(name)))
                .collect()
        };
        let servers = |name: &str| -> Value {
            let second = self.doubled.contains(name).then(|| self.second_instance());
            let all = [self.backend.address()].into_iter().chain(second);
            all.map(|address| json!({"url": format!("http://{address}")}))
                .collect()
        };
        let mut config = json!({"http": {
            "routers": each(&|name| json!({"rule": format!("Host(`{name}.test`)"), "service": name})),
            "services": each(&|name| json!({"loadBalancer": {"servers": servers(name)}})),
        }});
        if let Some(pair) = &self.certificate {
            config["tls"] =
                json!({"certificates": [{"certFile": pair.certificate, "keyFile": pair.key}]});
        }
        std::fs::write(self.path("next"), config.to_string())?;
        Ok(std::fs::rename(
            self.path("next"),
            self.path("traefik/routes.yaml"),
        )?)
    }

    fn caddy(&self, command: &mut Command) -> Result<()> {
        let routes: Vec<_> = self
            .names
            .iter()
            .map(|name| self.caddy_route(name))
            .collect();
        let server = |address: SocketAddr| json!({"listen": [address], "routes": routes, "automatic_https": {"disable": true}});
        let mut apps = json!({"http": {"servers": {"web": server(self.http)}}});
        if let Some(pair) = &self.certificate {
            let mut secure = server(self.https);
            secure["tls_connection_policies"] = json!([{}]);
            apps["http"]["servers"]["tls"] = secure;
            let files = json!([{"certificate": pair.certificate, "key": pair.key}]);
            apps["tls"] =
                json!({"certificates": {"load_files": files}, "disable_ocsp_stapling": true});
        }
        if let Some(pebble) = &self.pebble {
            let challenges = json!({"tls-alpn": {"disabled": true}, "bind_host": "127.0.0.1"});
            let issuer = json!({"module": "acme", "ca": pebble.directory(), "test_ca": pebble.directory(), "email": "ann@example.com",
                "trusted_roots_pem_files": [pebble.api_ca()], "challenges": challenges});
            apps = json!({
                "http": {"http_port": self.http.port(), "https_port": self.https.port(), "servers": {"web": {"listen": [self.https], "routes": routes}}},
                "tls": {"automation": {"policies": [{"issuers": [issuer]}]}, "disable_ocsp_stapling": true},
            });
        }
        let config = json!({"admin": {"listen": self.control}, "apps": apps});
        std::fs::write(self.path("caddy.json"), config.to_string())?;
        command
            .args(["run", "--config"])
            .arg(self.path("caddy.json"));
        command.envs(["XDG_CONFIG_HOME", "XDG_DATA_HOME"].map(|name| (name, self.folder.path())));
        Ok(())
    }

    fn caddy_route(&self, name: &str) -> Value {
        json!({
            "match": [{"host": [self.host(name)]}],
            "handle": [{"handler": "reverse_proxy", "upstreams": [{"dial": self.backend.address()}]}],
            "terminal": true,
        })
    }

    /// Appends to a list of Caddy's server.
    fn post_to_caddy(&self, list: &str, item: &Value) -> Result<()> {
        let (admin, item) = (self.control, item.to_string());
        let request = format!(
            "POST /config/apps/http/servers/web/{list} HTTP/1.1\r\nHost: {admin}\r\nConnection: close\r\n\
             Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{item}",
            item.len()
        );
        match http::request(admin, &request)? {
            response if response.status == 200 => Ok(()),
            response => Err(format!("Caddy refused a change: {}", response.body).into()),
        }
    }
}

/// Writes the backend's files into its folder, and returns its configuration.
pub(crate) fn write_backend(folder: &Path) -> Result<&'static str> {
    std::fs::write(folder.join("large"), vec![b'x'; 1_000_000])?;
    Ok(BACKEND)
}

/// The put that registers a service with one instance and a route for `host`. Like a container's record, it names a process,
/// so the proxy makes the guard's tests.
pub(crate) fn registration(name: &str, host: &str, instance: SocketAddr) -> PutRequest {
    let address = instance.ip();
    let id = format!("{name}-{address}");
    let process = agent::process::run_name(std::process::id().cast_signed());
    let record = json!({
        "container": {"id": id, "name": id, "image": "app", "port": instance.port(), "started_at": "2026-01-01T00:00:00Z", "process": process},
        "version": 1, "id": id, "instance": id, "name": name, "node": "n", "state": "up",
        "address": address, "addresses": [{"address": address, "family": "ipv4"}],
        "port": instance.port(), "proto": "tcp", "port_name": "80", "weight": 100, "priority": 10, "tags": [], "meta": {},
        "routes": [{"host": host, "path": "/"}], "updated_at": "2026-01-01T00:00:00.000Z",
    });
    PutRequest {
        key: format!("/services/{name}/{id}").into(),
        value: record.to_string().into(),
        ..Default::default()
    }
}
