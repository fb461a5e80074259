//! Certificates by ACME, from Pebble. No test contacts another CA.

mod authorities;
mod boulder;
mod commands;
mod dns;
mod export;
mod faults;
mod gate;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use catalog::certificate::order::{ACCOUNT_PREFIX, ORDER_PREFIX};
use catalog::certificate::{ORDERED_PREFIX, PREFIX};
use certs::{Leaf, SealingKey};
use end_to_end::etcdctl::{self, Etcdctl};
use end_to_end::pebble::{Pebble, Release};
use end_to_end::process::{Process, Signal};
use end_to_end::store::{Store, StoreKind};
use end_to_end::{http, port, wait};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{MUSTER, echo, prints};

const SHOP: &str = "shop.example.com";

fn local() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port::free()))
}

fn acme_flags(pebble: &Pebble, directory: &str) -> Vec<String> {
    vec![
        "--acme=ann@example.com".to_owned(),
        format!("--acme-directory={directory}"),
        format!("--acme-ca={}", pebble.api_ca().display()),
    ]
}

fn claim(store: &str, service: &str, hosts: &[&str]) {
    let routes = Vec::from_iter(hosts.iter().map(|host| json!({"host": host})));
    echo::put(store, (service, service), echo::service(service), &routes);
}

/// A muster process that is stopped with its proxy when it is dropped.
struct Running(Process);

impl Running {
    fn lines_with(&self, text: &str) -> usize {
        self.0
            .lines()
            .iter()
            .filter(|line| line.contains(text))
            .count()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.0.signal(Signal::TERM);
        let _ = wait::try_until("muster to end", wait::LONG, || {
            self.0.exited().ok_or_else(String::new)
        });
    }
}

/// `muster up --proxy`, beside a CA that validates at its HTTP port.
struct Host {
    muster: Option<Running>,
    pebble: Pebble,
    http: SocketAddr,
    https: SocketAddr,
    store: String,
    folder: TempDir,
}

impl Host {
    fn prepare(release: Release, settings: &Value) -> Self {
        let http = local();
        Self {
            muster: None,
            pebble: Pebble::start(release, http.port(), settings),
            http,
            https: local(),
            store: format!("http://{}", local()),
            folder: tempfile::tempdir().unwrap(),
        }
    }

    fn started(settings: &Value, flags: &[&str]) -> Self {
        let mut host = Self::prepare(Release::Distribution, settings);
        host.start(host.with_acme(&host.pebble.directory()).args(flags));
        host
    }

    fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    fn command(&self) -> Command {
        let mut command = Command::new(MUSTER);
        command.args([
            "up",
            "--without=registrator",
            "--proxy=nginx",
            "--listen-client-urls",
            &self.store,
        ]);
        command.arg(format!("--proxy-listen={},{}", self.http, self.https));
        command.arg("--data-dir").arg(self.data());
        command
    }

    fn with_acme(&self, directory: &str) -> Command {
        let mut command = self.command();
        command.args(acme_flags(&self.pebble, directory));
        command
    }

    /// Stops the running one first.
    fn start(&mut self, command: &mut Command) {
        self.muster = None;
        let running = self
            .muster
            .insert(Running(Process::spawn("muster up", command)));
        running.0.wait_line("muster is up", wait::LONG);
    }

    fn running(&self) -> &Running {
        self.muster.as_ref().unwrap()
    }

    fn client(&self) -> Etcdctl {
        Etcdctl::new(etcdctl::Release::V3_5, &self.store)
    }

    #[track_caller]
    fn serves(&self, name: &str) {
        wait::until(&format!("HTTPS for {name}"), wait::LONG, || {
            let page = self.pebble.fetch(self.https, name);
            page.map_err(|error| format!("{error}{}", self.running().0.tail()))
        });
    }

    fn value(&self, key: &str) -> Result<Value, String> {
        let text = self.client().value(key)?.ok_or("no such key")?;
        Ok(serde_json::from_str(&text).unwrap())
    }

    fn leaf(&self, name: &str) -> Leaf {
        let stored = self.value(&format!("{ORDERED_PREFIX}{name}")).unwrap();
        Leaf::from_pem(stored["chain"].as_str().unwrap()).unwrap()
    }

    #[track_caller]
    fn successor(&self, name: &str, first: &Leaf) -> Leaf {
        wait::until("the renewal", wait::LONG, || {
            Some(self.leaf(name))
                .filter(|leaf| leaf != first)
                .ok_or_else(|| self.running().0.tail())
        })
    }

    /// The exit status, and all output.
    fn certs(&self, words: &[&str]) -> (i32, String) {
        let mut command = Command::new(MUSTER);
        let output = command
            .args(["certs", "--endpoints", &self.store])
            .args(words)
            .output()
            .unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.code().unwrap(), text)
    }

    /// Waits until `muster certs --json` has a row for the name that passes the test.
    #[track_caller]
    fn row(&self, name: &str, test: impl Fn(&Value) -> bool) -> Value {
        wait::until(&format!("the row of {name}"), wait::LONG, || {
            let text = self.certs(&["--json"]).1;
            let rows: Vec<Value> = serde_json::from_str(&text).map_err(|_| text.clone())?;
            let row = rows
                .into_iter()
                .find(|row| row["name"] == name && test(row));
            row.ok_or_else(|| format!("{text}{}", self.running().0.tail()))
        })
    }

    #[track_caller]
    fn problem(&self, name: &str, text: &str) -> Value {
        self.row(name, |row| {
            row["problem"]
                .as_str()
                .is_some_and(|problem| problem.contains(text))
        })
    }
}

fn files(folder: &Path) -> Vec<Vec<u8>> {
    let paths = std::fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let read = |path: PathBuf| match path.is_dir() {
        true => files(&path),
        false => vec![std::fs::read(path).unwrap()],
    };
    paths.flat_map(read).collect()
}

#[test]
fn a_public_name_gets_one_certificate_which_outlives_a_restart() {
    let mut host = Host::started(&json!({}), &[]);
    claim(&host.store, "shop", &[SHOP, "shop.localhost", "nas.lan"]);
    let unmanaged = json!({"host": "own.example.com", "options": {"certificate": "none"}});
    echo::put(
        &host.store,
        ("own", "own"),
        echo::service("own"),
        &[unmanaged],
    );
    host.serves(SHOP);
    let redirect = wait::until("the redirect", wait::LONG, || {
        let response = http::get_from(host.http, SHOP, "/a")?;
        response
            .header("location")
            .map(str::to_owned)
            .ok_or_else(String::new)
    });
    assert_eq!(redirect, format!("https://{SHOP}:{}/a", host.https.port()));
    let row = host.row(SHOP, |row| row["proxies"] != json!([]));
    assert_eq!(
        (&row["source"], &row["problem"]),
        (&json!("acme"), &Value::Null)
    );
    assert!(
        row["issuer"].as_str().unwrap().starts_with("Pebble"),
        "{row}"
    );
    host.row("shop.localhost", |row| row["source"] == "local");
    let first = host.leaf(SHOP);
    host.start(&mut host.with_acme(&host.pebble.directory()));
    claim(&host.store, "blog", &["blog.example.com"]);
    host.serves("blog.example.com");
    assert_eq!((host.leaf(SHOP), host.pebble.counts()), (first, (2, 2)));
    assert_eq!(host.client().keys(ACCOUNT_PREFIX).unwrap().len(), 1);
}

#[test]
fn no_private_key_is_readable_in_the_store_a_backup_or_any_output() {
    use base64::Engine as _;
    use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
    let host = Host::started(&json!({}), &[]);
    claim(&host.store, "shop", &[SHOP, "old.example.com"]);
    host.serves(SHOP);
    commands::import(&host, "old.example.com");
    let key = SealingKey::read(&host.data().join("sealing.key")).unwrap();
    let values = host.client().pairs(PREFIX).unwrap();
    let values = values
        .iter()
        .filter_map(|(_, value)| serde_json::from_str::<Value>(value).ok());
    let sealed = values.filter_map(|value| {
        value["key"]
            .as_str()
            .or(value["credentials"].as_str())
            .map(str::to_owned)
    });
    let mut secrets = vec![
        b"PRIVATE KEY".to_vec(),
        std::fs::read(host.data().join("sealing.key")).unwrap()[..32].to_vec(),
    ];
    for text in sealed.map(|sealed| key.open(&sealed).unwrap()) {
        let der = match serde_json::from_str::<Value>(&text) {
            Ok(account) => URL_SAFE_NO_PAD.decode(account["key_pkcs8"].as_str().unwrap()),
            Err(_) => STANDARD.decode(
                text.lines()
                    .filter(|line| !line.starts_with('-'))
                    .collect::<String>(),
            ),
        };
        // In PKCS #8, the secret of a P-256 key starts at byte 36.
        let secret = &der.unwrap()[36..48];
        secrets.extend([
            secret.to_vec(),
            STANDARD.encode(secret).into(),
            URL_SAFE_NO_PAD.encode(secret).into(),
        ]);
    }
    assert!(
        secrets.len() >= 2 + 3 * 3,
        "the account and two certificates"
    );
    let backup = host.folder.path().join("backup.db");
    let _ = host
        .client()
        .run(&["snapshot", "save", backup.to_str().unwrap()]);
    let mut places = files(&host.data().join("store"));
    places.push(std::fs::read(backup).unwrap());
    places.extend(
        [host.running().0.lines().concat(), host.certs(&["--json"]).1].map(String::into_bytes),
    );
    for place in &mut places {
        // Most of a log file is zeros.
        place.truncate(
            place
                .iter()
                .rposition(|byte| *byte != 0)
                .map_or(0, |last| last + 1),
        );
    }
    let occurs = |part: &[u8]| {
        places
            .iter()
            .any(|place| place.windows(part.len()).any(|window| window == part))
    };
    assert!(occurs(b"BEGIN CERTIFICATE"));
    assert!(!secrets.iter().any(|secret| occurs(secret)));
}

#[test]
fn a_short_lived_certificate_is_renewed_at_half_of_its_lifetime() {
    let host = Host::started(&json!({"certificateValidityPeriod": 16}), &[]);
    claim(&host.store, "shop", &[SHOP]);
    host.serves(SHOP);
    let first = host.leaf(SHOP);
    let second = host.successor(SHOP, &first);
    assert!(
        second.not_before >= first.not_before + 7,
        "{first:?} {second:?}"
    );
    host.row(SHOP, |row| {
        row["proxies"] != json!([]) && row["source"] == "acme"
    });
}

#[test]
fn peer_a_certificate_of_160_hours_is_renewed_in_the_window_that_the_ca_sets() {
    let profiles = json!({"default": {"validityPeriod": 90 * 86_400}, "shortlived": {"validityPeriod": 160 * 3_600}});
    let mut host = Host::prepare(Release::Newest, &json!({"profiles": profiles}));
    host.start(
        host.with_acme(&host.pebble.directory())
            .arg("--acme-profile=shortlived"),
    );
    claim(&host.store, "shop", &[SHOP]);
    host.serves(SHOP);
    let (first, key) = (host.leaf(SHOP), format!("{ORDER_PREFIX}{SHOP}"));
    assert_eq!((first.not_after - first.not_before + 1) / 3_600, 160);
    let mut order = wait::until("the window", wait::LONG, || {
        Some(host.value(&key)?)
            .filter(|order| order["renew_at"].is_i64())
            .ok_or_else(String::new)
    });
    let window = json!({"suggestedWindow": {"start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z"}});
    let body =
        json!({"Certificate": first.to_pem(), "ARIResponse": window.to_string()}).to_string();
    let url = format!("https://{}/set-renewal-info/", host.pebble.management);
    host.pebble.curl(&url, &["--data", &body]).unwrap();
    // Instead of waiting six hours for the next question.
    order["ask_at"] = 0.into();
    echo::put_value(&host.store, &key, &order);
    host.successor(SHOP, &first);
    assert_eq!(host.pebble.counts(), (2, 2));
}

#[test]
fn an_account_is_bound_to_an_external_one() {
    const HMAC: &str = "zWNDZM6eQGHWpSRTPal5eIUYFTu7EajVIoguysqZ9wG44nMEtx3MUAsUDkMTQ12W";
    let settings =
        json!({"externalAccountBindingRequired": true, "externalAccountMACKeys": {"kid-1": HMAC}});
    let mut host = Host::started(&settings, &[]);
    claim(&host.store, "shop", &[SHOP]);
    host.problem(SHOP, "the CA needs --acme-eab");
    wait::until("plain HTTP", wait::LONG, || {
        match http::get_from(host.http, SHOP, "/")?.status {
            200 => Ok(()),
            status => Err(status.to_string()),
        }
    });
    host.start(
        host.with_acme(&host.pebble.directory())
            .env("MUSTER_ACME_EAB", format!("kid-1:{HMAC}")),
    );
    host.serves(SHOP);
}

/// `muster confd` as a separate part, with the shared sealing key.
fn part(folder: &Path, name: &str, store: &str, flags: &[String]) -> Running {
    std::fs::create_dir_all(folder.join("conf.d")).unwrap();
    let mut command = Command::new(MUSTER);
    command.args([
        "confd",
        "--watch",
        "--confdir=.",
        "--sealing-key=sealing.key",
        "--publish-status=true",
        "--endpoints",
        store,
    ]);
    command
        .args(["--state-dir", name, "--status-name", name])
        .args(flags);
    Running(Process::spawn(name, command.current_dir(folder)))
}

#[test]
fn three_front_ends_on_etcd_share_one_order_for_each_name() {
    let (store, folder) = (Store::start(StoreKind::Etcd), tempfile::tempdir().unwrap());
    let (endpoint, ports) = (store.endpoint(), [port::free(), port::free()]);
    std::fs::write(folder.path().join("sealing.key"), "7".repeat(64)).unwrap();
    let pebble = Pebble::start(Release::Distribution, ports[0], &json!({}));
    let names = ["a.example.com", "b.example.com", "c.example.com"];
    let addresses = ["127.0.0.1", "127.0.0.2", "127.0.0.3"];
    for (name, address) in names.iter().zip(addresses) {
        pebble.point(name, address);
    }
    let mut fronts = Vec::new();
    for (at, (address, proxy)) in addresses
        .iter()
        .zip(["nginx", "haproxy", "nginx"])
        .enumerate()
    {
        let mut flags = acme_flags(&pebble, &pebble.directory());
        flags.push(format!("--proxy={proxy}"));
        flags.push(format!(
            "--proxy-listen={address}:{},{address}:{}",
            ports[0], ports[1]
        ));
        fronts.push(part(folder.path(), &format!("n{at}"), &endpoint, &flags));
    }
    // The orderer waits only for the proxies that it knows, and an agent's first status may lack its proxy.
    let announced = addresses.map(|address| format!("{address}:{}", ports[0]));
    let announced = announced.each_ref().map(String::as_str);
    prints(&endpoint, &["agents", "--json"], 0, &announced);
    claim(&endpoint, "shop", &names);
    for (name, address) in names
        .iter()
        .flat_map(|name| addresses.map(|address| (name, address)))
    {
        let proxy = format!("{address}:{}", ports[1]).parse().unwrap();
        wait::until(&format!("{name} at {proxy}"), wait::LONG, || {
            let tails = || {
                fronts
                    .iter()
                    .map(|front| front.0.tail())
                    .collect::<String>()
            };
            pebble.fetch(proxy, name).map_err(|error| error + &tails())
        });
    }
    assert_eq!(pebble.counts(), (3, 3));
    prints(
        &endpoint,
        &["certs"],
        0,
        &[
            "c.example.com acme Pebble",
            "n0/proxy, n1/proxy, n2/proxy ok",
        ],
    );
}
