//! A store must not log passwords or tokens at any log level.

use std::io::Write as _;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use end_to_end::programs;
use end_to_end::store::{Store, StoreKind};

/// Wrong tokens tried: enough to show in memory if each left something behind.
const GUESSES: usize = 2000;
/// 32 MiB: several times the normal memory growth of a test store between any two moments.
const GROWTH_KIB_MAX: u64 = 32 * 1024;

/// Longest wait for a line of the log.
const LINE_WAIT_MAX: Duration = Duration::from_secs(30);

/// A POST of JSON to the gateway, with a token.
fn post(store: &Store, path: &str, token: &str, body: &str) -> String {
    let output = Command::new(programs::system("curl"))
        .args(["-s", "-H", &format!("Authorization: {token}"), "-d", body])
        .arg(format!("{}{path}", store.endpoint()))
        .output()
        .unwrap_or_else(|cause| panic!("run curl: {cause}"));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// The token for a name and a password.
fn login(store: &Store, credentials: &str) -> String {
    let answer = post(store, "/v3/auth/authenticate", "", credentials);
    let token = answer.split("\"token\":\"").nth(1);
    let token = token.and_then(|rest| rest.split('"').next());
    token
        .unwrap_or_else(|| panic!("no token: {answer}"))
        .to_owned()
}

#[test]
fn no_password_and_no_token_is_ever_logged() {
    let store_kind = StoreKind::Muster(PathBuf::from(env!("CARGO_BIN_EXE_muster")));
    let mut store = Store::prepare(store_kind)
        .with_option("--log-level=debug")
        .with_option("--bcrypt-cost=4");
    store.restart();
    let client = store.client();
    let _ = client.run(&["user", "add", "root:Pass-of-root"]);
    let _ = client.run(&["role", "add", "root"]);
    let _ = client.run(&["user", "grant-role", "root", "root"]);
    let _ = client.run(&["auth", "enable"]);
    for password in ["Wrong-one", "Pass-of-root"] {
        let user = format!("--user=root:{password}");
        let outcome = client.try_run(&[&user, "put", "k", "v"]);
        assert_eq!(outcome.is_ok(), password == "Pass-of-root", "{outcome:?}");
    }
    let token = login(&store, r#"{"name":"root","password":"Pass-of-root"}"#);
    let read = r#"{"key":"aw=="}"#;
    assert!(post(&store, "/v3/kv/range", &token, read).contains("kvs"));
    // Malformed input is the most likely to be quoted.
    for body in [
        r#"{"name":"root","password":"Pass-of-root""#,
        r#"{"name":"root","password":["Pass-of-root"]}"#,
        r#"{"name":5,"password":"Pass-of-root"}"#,
    ] {
        let answer = post(&store, "/v3/auth/authenticate", "", body);
        assert!(
            answer.contains("error") || answer.contains("message"),
            "{answer}"
        );
    }
    let _ = client.run(&["--user=root:Pass-of-root", "user", "add", "bob:Pass-of-bob"]);
    // An invalid connection is logged only at debug level, which proves that this level is on.
    let nonsense = TcpStream::connect(("127.0.0.1", store.port()));
    let mut nonsense = nonsense.unwrap_or_else(|cause| panic!("connect to the store: {cause}"));
    let _ = nonsense.write_all(b"no request at all\r\n\r\n");
    store.process().wait_line("connection ended", LINE_WAIT_MAX);
    let log = store.process().lines().join("\n");
    for secret in ["Pass-of-root", "Pass-of-bob", "Wrong-one", &token] {
        assert!(!log.contains(secret), "{secret} is logged:\n{log}");
    }
}

#[test]
fn guessing_tokens_costs_the_store_no_memory() {
    let store_kind = StoreKind::Muster(PathBuf::from(env!("CARGO_BIN_EXE_muster")));
    let mut store = Store::prepare(store_kind).with_option("--bcrypt-cost=4");
    store.restart();
    let client = store.client();
    let _ = client.run(&["user", "add", "root:secret"]);
    let _ = client.run(&["role", "add", "root"]);
    let _ = client.run(&["user", "grant-role", "root", "root"]);
    let _ = client.run(&["auth", "enable"]);
    let before = store.process().resident_kib();
    // One curl for all of them: each with its own token, on one connection.
    let folder = store.data().with_extension("guesses");
    let guesses: Vec<String> = (0..GUESSES)
        .map(|number| {
            format!(
                "url = \"{}/v3/kv/range\"\nheader = \"Authorization: guess{number}.{number}\"\ndata = \"{{\\\"key\\\":\\\"aw==\\\"}}\"\nsilent\n",
                store.endpoint()
            )
        })
        .collect();
    std::fs::write(&folder, guesses.join("next\n")).unwrap_or_else(|cause| panic!("{cause}"));
    let output = Command::new(programs::system("curl"))
        .arg("--config")
        .arg(&folder)
        .output()
        .unwrap_or_else(|cause| panic!("run curl: {cause}"));
    let stdout = String::from_utf8_lossy(&output.stdout);
    let refused = stdout.matches("invalid auth token").count();
    assert!(
        refused >= GUESSES,
        "{refused} refused: {}",
        &stdout[..stdout.len().min(500)]
    );
    let after = store.process().resident_kib();
    assert!(
        after <= before + GROWTH_KIB_MAX,
        "{GUESSES} guesses took {before} KiB to {after} KiB"
    );
    // Served as before.
    assert_eq!(client.run(&["--user=root:secret", "put", "k", "v"]), "OK\n");
    // A token is valid for the next process that serves these data.
    let token = login(&store, r#"{"name":"root","password":"secret"}"#);
    store.kill();
    store.restart();
    let read = post(&store, "/v3/kv/range", &token, r#"{"key":"aw=="}"#);
    assert!(read.contains("kvs"), "{read}");
}
