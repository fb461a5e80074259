//! TLS as users meet it: official clients, real files, members that speak it with each other.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use end_to_end::authority::{Authority, Holder, Pair};
use end_to_end::cluster::Cluster;
use end_to_end::etcdctl::{Etcdctl, RELEASES};
use end_to_end::process::Process;
use end_to_end::store::{Store, StoreKind};
use end_to_end::{port, programs, wait};
use tempfile::TempDir;

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

const READY: &str = "ready to serve client requests";

fn text(path: &Path) -> &str {
    path.to_str().expect("a path in UTF-8")
}

/// A store that serves clients over TLS and demands certificates.
struct Secured {
    folder: TempDir,
    authority: Authority,
    port: u16,
    process: Process,
}

impl Secured {
    fn start() -> Self {
        let folder = tempfile::tempdir().expect("temporary folder");
        let mut authority = Authority::new(folder.path(), "authority");
        let shown = authority.issue("server", Holder::default());
        let port = port::free();
        let url = format!("https://127.0.0.1:{port}");
        let mut command = Command::new(MUSTER);
        command
            .args(["store", "--data-dir", text(&folder.path().join("data"))])
            .args(["--listen-client-urls", &url])
            .args(["--advertise-client-urls", &url])
            .args(["--cert-file", text(&shown.certificate)])
            .args(["--key-file", text(&shown.key)])
            .args([
                "--trusted-ca-file",
                text(&folder.path().join("authority.pem")),
            ])
            .arg("--client-cert-auth");
        let mut process = Process::spawn("muster store over TLS", &mut command);
        process.wait_line(READY, wait::LONG);
        Self {
            folder,
            authority,
            port,
            process,
        }
    }

    fn authority_file(&self) -> PathBuf {
        self.folder.path().join("authority.pem")
    }

    /// etcdctl's words for trusting the authority and showing a certificate.
    fn words(&self, shown: &Pair) -> Vec<String> {
        [
            ("--cacert", text(&self.authority_file())),
            ("--cert", text(&shown.certificate)),
            ("--key", text(&shown.key)),
        ]
        .map(|(flag, file)| format!("{flag}={file}"))
        .to_vec()
    }

    fn url(&self) -> String {
        format!("https://127.0.0.1:{}", self.port)
    }
}

fn with<'w>(words: &'w [String], command: &[&'w str]) -> Vec<&'w str> {
    let words = words.iter().map(String::as_str);
    words.chain(command.iter().copied()).collect()
}

/// The gateway goes by no name in a certificate, as etcd's; a login there is as good as elsewhere.
#[test]
fn a_login_counts_at_the_gateway_beside_a_certificate_with_a_name() {
    let mut secured = Secured::start();
    let client = secured.authority.issue("client", Holder::default());
    let words = secured.words(&client);
    let etcdctl = Etcdctl::new(RELEASES[1], &secured.url());
    for line in [
        "put k v",
        "user add root:secret",
        "role add root",
        "user grant-role root root",
        "auth enable",
    ] {
        let line: Vec<_> = line.split(' ').collect();
        assert_ne!(etcdctl.run(&with(&words, &line)), "");
    }
    let ask = |path: &str, question: &str, token: &str| {
        let output = Command::new(programs::system("curl"))
            .args(["-sS", "-d", question, "-H"])
            .arg(format!("Authorization: {token}"))
            .args(["--cacert", text(&secured.authority_file())])
            .args(["--cert", text(&client.certificate)])
            .args(["--key", text(&client.key)])
            .arg(format!("{}/v3/{path}", secured.url()))
            .output()
            .expect("curl runs");
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    // curl leaves a header without a value out.
    let refused = ask("kv/range", r#"{"key":"aw=="}"#, "");
    assert!(refused.starts_with("CommonName of client"), "{refused}");
    let login = ask(
        "auth/authenticate",
        r#"{"name":"root","password":"secret"}"#,
        "",
    );
    let (_, rest) = login.split_once(r#""token":""#).expect(&login);
    let token = rest.split('"').next().expect("a token");
    let found = ask("kv/range", r#"{"key":"aw=="}"#, token);
    assert!(found.contains(r#""value":"dg==""#), "{found}");
}

#[test]
fn official_clients_are_served_over_tls() {
    let mut secured = Secured::start();
    let client = secured.authority.issue("client", Holder::default());
    let words = secured.words(&client);
    for release in RELEASES {
        let etcdctl = Etcdctl::new(release, &secured.url());
        assert_eq!(etcdctl.run(&with(&words, &["put", "k", "v"])), "OK\n");
        assert_eq!(etcdctl.run(&with(&words, &["get", "k"])), "k\nv\n");
    }
    // curl uses HTTP/2 or HTTP/1, by its own choice or as its option demands.
    for version in ["--http2", "--http1.1"] {
        let output = Command::new(programs::system("curl"))
            .args(["-sS", version, "-d", r#"{"key":"aw=="}"#])
            .args(["--cacert", text(&secured.authority_file())])
            .args(["--cert", text(&client.certificate)])
            .args(["--key", text(&client.key)])
            .arg(format!("{}/v3/kv/range", secured.url()))
            .output()
            .expect("curl runs");
        let output = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.contains(r#""value":"dg==""#), "{version}: {output}");
    }
    // muster's client, with the same arguments, and with the bare address.
    for endpoint in [secured.url(), format!("127.0.0.1:{}", secured.port)] {
        let output = Command::new(MUSTER)
            .args(["ctl", "--endpoints", &endpoint])
            .args(&words)
            .args(["get", "k"])
            .output()
            .expect("muster runs");
        assert_eq!(
            String::from_utf8_lossy(&output.stdout),
            "k\nv\n",
            "{output:?}"
        );
    }
    // The error names the untrusted certificate, unless verification is off.
    let outsider = |more: &[&str]| {
        Command::new(MUSTER)
            .args(["ctl", "--endpoints", &secured.url()])
            .args(&words[1..])
            .args(more)
            .args(["get", "k"])
            .output()
            .expect("muster runs")
    };
    // In a stall the timeout comes before the first handshake ends, and there is no cause to name.
    wait::until("the cause of the refusal", wait::LONG, || {
        let output = outsider(&["--command-timeout=1s"]);
        assert!(!output.status.success());
        let output = String::from_utf8_lossy(&output.stderr).into_owned();
        output.contains("UnknownIssuer").then_some(()).ok_or(output)
    });
    assert!(outsider(&["--insecure-skip-tls-verify"]).status.success());
    // Without a certificate every client is refused; the store logs the client and the reason.
    let etcdctl = Etcdctl::new(RELEASES[1], &secured.url());
    let ca_only = format!("--cacert={}", text(&secured.authority_file()));
    // The store logs one rejected connection per second, so it may skip an attempt.
    wait::until("the reason in the log", wait::LONG, || {
        let refused = etcdctl.try_run(&[&ca_only, "--command-timeout=2s", "get", "k"]);
        assert!(refused.is_err());
        let log = secured.process.lines().join("\n");
        let logged = log.contains("peer sent no certificates");
        logged.then_some(()).ok_or(log)
    });
}

/// The certificates that clients present, their requests, and the responses.
///
/// The name in a certificate is a user name and needs no password. A login takes precedence. Over JSON the name does not count, and
/// the client gets an error that explains this.
#[test]
fn names_in_certificates_are_users() {
    let folder = tempfile::tempdir().expect("temporary folder");
    let mut authority = Authority::new(folder.path(), "authority");
    for name in ["server", "root", "ann", "stranger", "nobody"] {
        let holder = Holder {
            name: if name == "nobody" { "" } else { name },
            ..Holder::default()
        };
        authority.issue(name, holder);
    }
    let file = |name: &str| folder.path().join(name).display().to_string();
    let shown = |name: &str| {
        [
            ("--cacert", file("authority.pem")),
            ("--cert", file(&format!("{name}.pem"))),
            ("--key", file(&format!("{name}-key.pem"))),
        ]
    };
    let steps = [
        ("nobody", "role add root"),
        ("nobody", "user add root --no-password"),
        ("nobody", "user grant-role root root"),
        ("nobody", "user add ann --no-password"),
        ("nobody", "user add bob:secret"),
        ("nobody", "role add reader"),
        ("nobody", "role grant-permission reader read a b"),
        ("nobody", "user grant-role ann reader"),
        ("nobody", "auth enable"),
        ("root", "put a 1"),
        ("ann", "get a"),
        ("ann", "put a 2"),
        ("ann", "get b"),
        ("ann", "user get ann"),
        ("ann", "--user=bob:secret get a"),
        ("stranger", "get a"),
        ("nobody", "get a"),
        ("ann", "JSON"),
        ("nobody", "JSON"),
    ];
    let play = |store_kind: StoreKind| {
        let store = Store::prepare(store_kind);
        let url = format!("https://127.0.0.1:{}", store.port());
        let mut store = store
            .with_option(format!("--listen-client-urls={url}"))
            .with_option(format!("--advertise-client-urls={url}"))
            .with_option(format!("--cert-file={}", file("server.pem")))
            .with_option(format!("--key-file={}", file("server-key.pem")))
            .with_option(format!("--trusted-ca-file={}", file("authority.pem")))
            .with_option("--client-cert-auth");
        store.restart();
        let client = Etcdctl::new(RELEASES[1], &url);
        let answer = |(who, step): &(&str, &str)| {
            let words = shown(who);
            if *step == "JSON" {
                let mut curl = Command::new(programs::system("curl"));
                curl.args(["-sS", "-w", " %{http_code}", "-d", r#"{"key":"YQ=="}"#]);
                let words = words.iter().flat_map(|(flag, file)| [*flag, file]);
                let output = curl.args(words).arg(format!("{url}/v3/kv/range")).output();
                let printed = String::from_utf8(output.expect("curl runs").stdout).expect("text");
                // The objects differ, the texts in them do not.
                let (body, status) = printed.rsplit_once(' ').expect("a status");
                let object = serde_json::from_str(body).unwrap_or(serde_json::Value::Null);
                let text = object["error"].as_str().unwrap_or(body);
                return format!("{who}: {step}: {status} {text}");
            }
            let words = words.map(|(flag, file)| format!("{flag}={file}"));
            let output = client.output(&with(&words, &step.split(' ').collect::<Vec<_>>()));
            let printed = [output.stdout, output.stderr].map(|text| {
                let text = String::from_utf8_lossy(&text).into_owned();
                // The client's log lines differ in times and addresses.
                let lines = text.lines().filter(|line| !line.starts_with("{\"level\""));
                lines.collect::<Vec<_>>().join(" ")
            });
            format!("{who}: {step}: {}", printed.concat())
        };
        steps.iter().map(answer).collect::<Vec<_>>()
    };
    let muster = play(StoreKind::Muster(MUSTER.into()));
    let mut etcd = play(StoreKind::Etcd);
    // A certificate without a name is a user with an empty name in etcd, and an anonymous caller here.
    for printed in &mut etcd {
        if printed.starts_with("nobody: get a: ") {
            *printed = printed.replace("permission denied", "user name is empty");
        }
    }
    assert_eq!(muster, etcd);
    for reported in [
        "ann: get a: a 1",
        "ann: put a 2: Error: etcdserver: permission denied",
        "nobody: get a: Error: etcdserver: user name is empty",
    ] {
        assert!(
            muster.iter().any(|printed| printed == reported),
            "{muster:#?}"
        );
    }
}

#[test]
fn members_use_tls_with_each_other() {
    let mut cluster = Cluster::prepare(Path::new(MUSTER), 3).over_tls();
    let folder = cluster.folder().to_owned();
    let mut authority = Authority::new(&folder, "authority");
    let shown = authority.issue("peer", Holder::default());
    let flags = [
        format!("--peer-cert-file={}", text(&shown.certificate)),
        format!("--peer-key-file={}", text(&shown.key)),
        format!(
            "--peer-trusted-ca-file={}",
            text(&folder.join("authority.pem"))
        ),
        "--peer-client-cert-auth".to_owned(),
        "--peer-cert-allowed-cn=somebody".to_owned(),
    ];
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    for member in cluster.all() {
        cluster.spawn_with(member, &flags);
    }
    serve_each_other(&mut cluster);
    // A new certificate is taken up without a restart: a member that comes back is accepted with it.
    authority.issue("peer", Holder::default());
    for member in [0, 1] {
        let changed = "reloaded the changed TLS files";
        cluster.process(member).wait_line(changed, wait::LONG);
    }
    cluster.kill(2);
    cluster.spawn_with(2, &flags);
    cluster.wait_ready(2);
    assert_eq!(cluster.client(2).run(&["put", "k", "again"]), "OK\n");
}

#[test]
fn members_make_certificates_of_their_own_when_asked() {
    let mut cluster = Cluster::prepare(Path::new(MUSTER), 3).over_tls();
    for member in cluster.all() {
        cluster.spawn_with(member, &["--peer-auto-tls"]);
    }
    serve_each_other(&mut cluster);
    let made = cluster.data(0).join("fixtures/peer/cert.pem");
    assert!(
        fs::read_to_string(made)
            .expect("the certificate")
            .contains("BEGIN CERTIFICATE")
    );
}

fn serve_each_other(cluster: &mut Cluster) {
    for member in cluster.all() {
        cluster.wait_ready(member);
    }
    for member in cluster.all() {
        let value = format!("v{member}");
        assert_eq!(cluster.client(member).run(&["put", "k", &value]), "OK\n");
        let reader = (member + 1) % cluster.all().len();
        assert_eq!(cluster.client(reader).value("k"), Ok(Some(value)));
    }
}

#[test]
fn invalid_tls_settings_are_refused_at_the_start() {
    let folder = tempfile::tempdir().expect("temporary folder");
    let mut authority = Authority::new(folder.path(), "authority");
    let one = authority.issue("one", Holder::default());
    let other = authority.issue("other", Holder::default());
    let https = "--listen-client-urls=https://127.0.0.1:0";
    let cert = format!("--cert-file={}", text(&one.certificate));
    let key = format!("--key-file={}", text(&one.key));
    let wrong_key = format!("--key-file={}", text(&other.key));
    let missing = "--trusted-ca-file=/nowhere/ca.pem";
    for (flags, line, hint) in [
        (vec![https], "no certificate is given", "--auto-tls"),
        (
            vec![https, &cert, &wrong_key],
            "the key does not match the certificate",
            "use the key that belongs to the certificate",
        ),
        (
            vec![https, &cert, &cert.replace("cert", "key")],
            "contains no private key",
            "PEM",
        ),
        (
            vec![https, &cert, &key, missing],
            "read CA certificates /nowhere/ca.pem",
            "path",
        ),
    ] {
        let output = Command::new(MUSTER)
            .args(["store", "--data-dir", text(&folder.path().join("data"))])
            .args(&flags)
            .output()
            .expect("muster runs");
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(!output.status.success());
        assert!(
            stderr.contains(line) && stderr.contains(hint),
            "{flags:?}: {stderr}"
        );
        assert!(!stderr.contains("PRIVATE KEY"));
    }
}

/// Keys of version 2 over TLS, by HTTP/1.1 and by HTTP/2, beside gRPC on the same port.
#[test]
fn v2_and_grpc_share_a_tls_port() {
    let mut secured = Secured::start();
    let shown = secured.authority.issue("client", Holder::default());
    let (ca, url) = (secured.authority_file(), secured.url());
    let files = [
        ("--ca-file", text(&ca)),
        ("--cert-file", text(&shown.certificate)),
        ("--key-file", text(&shown.key)),
    ];
    let printed = |mut command: Command, words: &[&str]| {
        let output = command.args(words).output().expect("the command runs");
        let err = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{words:?}: {err}");
        String::from_utf8(output.stdout).expect("text")
    };
    let clients = || {
        let mut muster = Command::new(MUSTER);
        muster.env_clear().arg("ctl");
        let mut etcd = Command::new(programs::etcdctl_of_distribution());
        etcd.env_clear();
        [muster, etcd].map(|mut command| {
            command.env("ETCDCTL_API", "2").args(["--endpoints", &url]);
            command.args(["--timeout=20s", "--total-timeout=60s"]);
            command.args(files.map(|(flag, file)| format!("{flag}={file}")));
            command
        })
    };
    for client in clients() {
        assert_eq!(printed(client, &["set", "/a", "1"]), "1\n");
    }
    for version in ["--http1.1", "--http2"] {
        let mut curl = Command::new(programs::system("curl"));
        curl.args(["-sS", "--max-time", "20", version])
            .args(["--cacert", text(&ca), "--cert", text(&shown.certificate)])
            .args(["--key", text(&shown.key)]);
        let value = format!("value={version}");
        let put = printed(
            curl,
            &["-X", "PUT", &format!("{url}/v2/keys/a"), "-d", &value],
        );
        assert!(put.contains(&format!("\"value\":\"{version}\"")), "{put}");
        for client in clients() {
            assert_eq!(printed(client, &["get", "/a"]), format!("{version}\n"));
        }
        let client = Etcdctl::new(RELEASES[1], &url);
        let words = secured.words(&shown);
        let got = client.run(&with(&words, &["get", "/a", "--print-value-only"]));
        assert_eq!(got, format!("{version}\n"));
    }
}

#[test]
fn a_write_with_a_rejected_certificate_is_retried() {
    let (rejecting, mut accepting) = (Secured::start(), Secured::start());
    let client = accepting.authority.issue("client", Holder::default());
    let words = accepting.words(&client);
    let put = |endpoints: &str, flags: &[&str]| {
        let mut command = Command::new(MUSTER);
        command.args([
            "ctl",
            "--insecure-skip-tls-verify",
            "--endpoints",
            endpoints,
        ]);
        let output = command
            .args(flags)
            .args(["put", "k", "v"])
            .output()
            .expect("muster runs");
        String::from_utf8([output.stdout, output.stderr].concat()).expect("text")
    };
    let both = format!("{},{}", rejecting.url(), accepting.url());
    assert_eq!(put(&both, &with(&words, &[])), "OK\n");
    // In a stall the timeout comes before the first rejection, and there is no cause to name.
    wait::until("the hint about the certificate", wait::LONG, || {
        let printed = put(&rejecting.url(), &["--command-timeout=1s"]);
        assert!(
            printed.starts_with("Error: context deadline exceeded\n"),
            "{printed}"
        );
        let hinted = printed.ends_with("set --cert and --key\n");
        hinted.then_some(()).ok_or(printed)
    });
}
