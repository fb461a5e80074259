//! The responses that each backend's server may give, and their effect on a good file. The file is kept until the server returns
//! all keys again, and is then updated automatically.

use std::sync::{Arc, Condvar, Mutex};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Parser as _;
use confd_backends::{Backend as _, Consul};
use end_to_end::confdir::Confdir;
use end_to_end::wait;
use http_client::TlsFiles;
use serde_json::json;
use store_client::mirror::{Event, KeyRange};
use tokio::runtime::Runtime;

use self::mock_http::{MockHttp, Reply, Request};
use crate::daemon::run::Agent;
use crate::settings::config::Args;

#[derive(clap::Parser)]
struct Program {
    #[command(flatten)]
    args: Args,
}

#[path = "contract_tests/etcd.rs"]
mod etcd;
#[path = "contract_tests/mock_http.rs"]
mod mock_http;
#[path = "contract_tests/redis.rs"]
mod redis;
#[path = "contract_tests/relay.rs"]
mod relay;
#[path = "contract_tests/zookeeper.rs"]
mod zookeeper;

/// A running confd that renders `/app`.
struct Fixture {
    confdir: Confdir,
    runtime: Runtime,
    agent: Option<Agent>,
}

impl Fixture {
    /// The file holds something already.
    fn start(flags: &str, keys: &str, file: &str) -> Self {
        Self::prepared(|_| {}).started(flags, keys, file)
    }

    /// Not started, with more to render.
    fn prepared(more: impl FnOnce(&Confdir)) -> Self {
        let confdir = Confdir::new();
        more(&confdir);
        Self {
            confdir,
            runtime: Runtime::new().unwrap(),
            agent: None,
        }
    }

    fn started(mut self, flags: &str, keys: &str, file: &str) -> Self {
        let confdir = &self.confdir;
        let template = format!(
            "{{% for pair in gets(pattern='{keys}/*') %}}{{{{ pair.value }}}} {{% endfor %}}"
        );
        confdir.add("out", keys, &template, "");
        std::fs::write(confdir.output("out"), file).unwrap();
        let args = Args {
            confdir: Some(confdir.path().to_owned()),
            state_dir: Some(confdir.path().join("state")),
            ..Program::parse_from(["confd"].into_iter().chain(flags.split(' '))).args
        };
        let agent = Agent::start(args.resolve().unwrap());
        self.agent = Some(self.runtime.block_on(agent).unwrap());
        self
    }

    #[track_caller]
    fn assert_reports(&self, reason: &str, row: &str) {
        let status = self.agent.as_ref().unwrap().status();
        wait::until(row, wait::LONG, || {
            let source = &status.borrow().source;
            match source.reason {
                Some(actual) if actual == reason => Ok(()),
                _ => Err(format!("{source:?}")),
            }
        });
    }

    fn file(&self) -> String {
        self.confdir.rendered("out").unwrap()
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        if let Some(agent) = self.agent.take() {
            self.runtime.block_on(agent.stop());
        }
    }
}

/// The data and the response mode of a mock server.
struct State<M> {
    mode: M,
    /// Of each of the two keys below `/app`.
    value: usize,
    index: u64,
}

type Shared<M> = Arc<(Mutex<State<M>>, Condvar)>;

fn set<M>(shared: &Shared<M>, mode: M, value: usize) {
    let mut state = shared.0.lock().unwrap();
    state.mode = mode;
    state.value = value;
    state.index += 1;
    shared.1.notify_all();
}

/// Plays each answer to a confd that runs and to one that starts. If a row has a reason, the file must stay until the server recovers.
fn play<M: Copy + std::fmt::Debug>(
    shared: &Shared<M>,
    healthy: M,
    rows: &[(M, Option<&str>)],
    (flags, keys): (&str, &str),
) {
    let text = |value: usize| format!("{value} {value} ");
    let mut value = 1;
    set(shared, healthy, value);
    let running = Fixture::start(flags, keys, "");
    running.confdir.becomes("out", &text(value));
    for (mode, reason) in rows {
        let row = format!("{mode:?}");
        let before = text(value);
        value += 1;
        let Some(reason) = reason else {
            set(shared, *mode, value);
            running.confdir.becomes("out", &text(value));
            continue;
        };
        // One change at a time: a read that began earlier may still finish.
        set(shared, *mode, value - 1);
        running.assert_reports(reason, &row);
        set(shared, *mode, value);
        let starting = Fixture::start(flags, keys, &before);
        starting.assert_reports(reason, &format!("{row} at the start"));
        assert_eq!(running.file(), before, "{row}");
        assert_eq!(starting.file(), before, "{row} at the start");
        set(shared, healthy, value);
        running.confdir.becomes("out", &text(value));
        starting.confdir.becomes("out", &text(value));
    }
}

fn page(status: u16, body: &str) -> Reply {
    Reply::Page(status, Vec::new(), body.to_owned())
}

const HTML: &str = "<html><body>Please log in</body></html>";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ConsulMode {
    Healthy,
    /// 404, as to a token without rights.
    NoRights,
    /// One of two keys, and the word of Consul 1.11 that there are more.
    PartialWithHeader,
    /// One of two keys, as Consul before 1.11, to a token for this one.
    PartialWithoutHeader,
    UnknownToken,
    EmptyPage,
    Limited,
    NoLeader,
    /// All keys, at an index lower than before.
    IndexBack,
    Endless,
    CutShort,
    Html,
    HtmlNotFound,
}

/// Answers as Consul does: recorded from 1.8.7, and its API's documents.
fn consul(shared: &Shared<ConsulMode>, request: &Request) -> Reply {
    use ConsulMode::*;
    let mut state = shared.0.lock().unwrap();
    let asked = request
        .path
        .split(['?', '&'])
        .find_map(|word| word.strip_prefix("index="));
    let asked = asked.and_then(|index| index.parse::<u64>().ok());
    if asked == Some(state.index) {
        let unchanged = |now: &mut State<_>| asked == Some(now.index);
        let wait = Duration::from_secs(20);
        state = shared
            .1
            .wait_timeout_while(state, wait, unchanged)
            .unwrap()
            .0;
    }
    if state.mode == IndexBack && state.index > 2 {
        state.index = 2;
    }
    match state.mode {
        UnknownToken => return page(403, "ACL not found"),
        Limited => {
            let wait = vec![("Retry-After", "1".to_owned())];
            return Reply::Page(429, wait, "Too many requests".to_owned());
        }
        NoLeader => return page(500, "No cluster leader"),
        Endless => return Reply::Endless,
        CutShort => return Reply::CutShort("[{\"Key\":\"app/a\",".to_owned()),
        Html => return page(200, HTML),
        HtmlNotFound => return page(404, HTML),
        _ => {}
    }
    if request.path == "/v1/txn" {
        let what = match state.mode {
            NoRights | PartialWithoutHeader | EmptyPage => "Permission denied",
            _ => "failed to check index, key \"app/\" doesn't exist",
        };
        return page(
            409,
            &json!({"Errors": [{"OpIndex": 0, "What": what}]}).to_string(),
        );
    }
    let mut headers = vec![("X-Consul-Index", state.index.to_string())];
    if state.mode == PartialWithHeader {
        headers.push(("X-Consul-Results-Filtered-By-ACLs", "true".to_owned()));
    }
    let shown = match state.mode {
        NoRights => return Reply::Page(404, headers, String::new()),
        EmptyPage => 0,
        PartialWithHeader | PartialWithoutHeader => 1,
        _ => 2,
    };
    let value = STANDARD.encode(state.value.to_string());
    let keys = ["app/a", "app/b"].map(|key| json!({"Key": key, "Value": value}));
    Reply::Page(200, headers, json!(keys[..shown]).to_string())
}

#[test]
fn consul_failures_keep_the_last_good_file() {
    use ConsulMode::*;
    let shared = Shared::new((
        Mutex::new(State {
            mode: Healthy,
            value: 0,
            index: 10,
        }),
        Condvar::new(),
    ));
    let held = shared.clone();
    let server = MockHttp::start(move |request| consul(&held, request));
    let rows = [
        (Healthy, None),
        (NoRights, Some("unconfirmed")),
        (PartialWithHeader, Some("hidden")),
        (PartialWithoutHeader, Some("unconfirmed")),
        (UnknownToken, Some("refused")),
        (EmptyPage, Some("unconfirmed")),
        (Limited, Some("busy")),
        (NoLeader, Some("busy")),
        (IndexBack, None),
        (CutShort, Some("unreachable")),
        (Endless, Some("unreachable")),
        (Html, Some("invalid")),
        (HtmlNotFound, Some("invalid")),
    ];
    let flags = format!("--backend consul --node {}", server.address());
    play(&shared, Healthy, &rows, (&flags, "/app"));
    // A partial listing is accepted if the user opts in.
    set(&shared, PartialWithHeader, 7);
    let accepts = Fixture::start(&format!("{flags} --accept-partial"), "/app", "old");
    accepts.confdir.becomes("out", "7 ");

    let folder = tempfile::tempdir().unwrap();
    let relay = relay::Relay::over_tls(server.address().port(), folder.path());
    let flags = format!(
        "--backend consul --node https://{} --cacert {}/ca.pem",
        relay.address,
        folder.path().display()
    );
    let rows = [(relay::Mode::Expired, "unreachable")];
    relay.play(&flags, &rows, |value| set(&shared, Healthy, value));
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum VaultMode {
    Healthy,
    NoRights,
    /// Secrets may be read and not listed.
    NoList,
    /// One of the secrets that are listed may not be read.
    NoSecond,
    /// 404 for everything, and no right to list.
    NothingShown,
    NotMounted,
    Sealed,
    Limited,
    /// A token that is newer than this server's state.
    TooYoung,
    /// Sends clients to the active server.
    Standby,
    Endless,
    CutShort,
    Html,
    HtmlNotFound,
}

/// Answers as the documents of Vault's API have them.
fn vault(shared: &Shared<VaultMode>, active: &str, request: &Request) -> Reply {
    use VaultMode::*;
    let state = shared.0.lock().unwrap();
    let errors = |status, why: &[&str]| page(status, &json!({"errors": why}).to_string());
    match state.mode {
        NoRights => return errors(403, &["permission denied"]),
        NotMounted => return errors(404, &["no handler for route \"kv/app\""]),
        Sealed => return errors(503, &["Vault is sealed"]),
        Limited => {
            let wait = vec![("Retry-After", "1".to_owned())];
            return Reply::Page(429, wait, json!({"errors": ["quota exceeded"]}).to_string());
        }
        TooYoung => return errors(412, &["required index state not present"]),
        Standby if !active.is_empty() => {
            let place = vec![("Location", format!("http://{active}{}", request.path))];
            return Reply::Page(307, place, String::new());
        }
        Endless => return Reply::Endless,
        CutShort => return Reply::CutShort("{\"data\":{".to_owned()),
        Html => return page(200, HTML),
        HtmlNotFound => return page(404, HTML),
        _ => {}
    }
    let value = json!({"data": {"value": state.value.to_string()}}).to_string();
    match (request.method.as_str(), request.path.as_str()) {
        ("GET", "/v1/auth/token/lookup-self") => page(200, r#"{"data":{"ttl":0}}"#),
        ("GET", "/v1/sys/internal/ui/mounts/kv/app") => page(200, r#"{"data":{"path":"kv/"}}"#),
        ("POST", "/v1/sys/capabilities-self") => page(200, r#"{"capabilities":["deny"]}"#),
        _ if state.mode == NothingShown => errors(404, &[]),
        (_, path) if state.mode == NoList && path.ends_with("?list=true") => {
            errors(403, &["permission denied"])
        }
        ("GET", "/v1/kv/app?list=true") => page(200, r#"{"data":{"keys":["a","b"]}}"#),
        ("GET", "/v1/kv/app/b") if state.mode == NoSecond => errors(403, &["permission denied"]),
        ("GET", "/v1/kv/app/a" | "/v1/kv/app/b") => page(200, &value),
        _ => errors(404, &[]),
    }
}

#[test]
fn a_vault_mount_is_followed_through_its_upgrade_to_kv_2() {
    let version = Arc::new(Mutex::new("1"));
    let held = version.clone();
    let server = MockHttp::start(move |request| {
        let data = match (*held.lock().unwrap(), &*request.method, &*request.path) {
            (version, _, "/v1/sys/internal/ui/mounts/kv/app") => {
                json!({"path": "kv/", "options": {"version": version}})
            }
            ("1", "GET", "/v1/kv/app?list=true")
            | ("2", "GET", "/v1/kv/metadata/app?list=true") => {
                json!({"keys": ["a"]})
            }
            ("1", "GET", "/v1/kv/app/a") => json!({"value": "one"}),
            ("2", "GET", "/v1/kv/data/app/a") => json!({"data": {"value": "two"}}),
            _ => return page(404, r#"{"errors":[]}"#),
        };
        page(200, &json!({"data": data}).to_string())
    });
    let node = server.address();
    let flags = format!("--backend vault --node http://{node} --auth-token t --poll-interval 50ms");
    let fixture = Fixture::start(&flags, "/kv/app", "old");
    fixture.confdir.becomes("out", "one ");
    *version.lock().unwrap() = "2";
    fixture.confdir.becomes("out", "two ");
}

#[test]
fn vault_failures_keep_the_last_good_file() {
    use VaultMode::*;
    let shared = Shared::new((
        Mutex::new(State {
            mode: Healthy,
            value: 0,
            index: 0,
        }),
        Condvar::new(),
    ));
    let held = shared.clone();
    let active = MockHttp::start(move |request| vault(&held, "", request));
    let (held, place) = (shared.clone(), active.address().to_string());
    let server = MockHttp::start(move |request| vault(&held, &place, request));
    let rows = [
        (NoRights, Some("refused")),
        (NoList, Some("unconfirmed")),
        (NoSecond, Some("hidden")),
        (NothingShown, Some("unconfirmed")),
        (NotMounted, Some("refused")),
        (Sealed, Some("busy")),
        (Limited, Some("busy")),
        (TooYoung, Some("busy")),
        (CutShort, Some("unreachable")),
        (Endless, Some("unreachable")),
        (Html, Some("invalid")),
        (HtmlNotFound, Some("invalid")),
        (Standby, None),
    ];
    let node = server.address();
    let flags = format!("--backend vault --node http://{node} --auth-token t --poll-interval 50ms");
    play(&shared, Healthy, &rows, (&flags, "/kv/app"));

    // A token that may read and not list still learns that a secret is absent, and nothing about the paths below it.
    set(&shared, NoList, 9);
    let fixture = Fixture::prepared(|confdir| {
        confdir.add("absent", "/kv/app", "{{ exists(key='/kv/app') }}", "");
        confdir.add("below", "/kv/app", "{{ exists(key='/kv/app/a') }}", "");
    });
    let fixture = fixture.started(&flags, "/kv/app", "old");
    fixture.confdir.becomes("absent", "false");
    let status = fixture.agent.as_ref().unwrap().status();
    wait::until("the other two to be refused", wait::LONG, || {
        let stale = status
            .borrow()
            .resources
            .iter()
            .filter(|one| one.stale.is_some())
            .count();
        (stale == 2).then_some(()).ok_or(stale.to_string())
    });
    assert_eq!(
        (fixture.file().as_str(), fixture.confdir.rendered("below")),
        ("old", None)
    );
    set(&shared, Healthy, 9);
    fixture.confdir.becomes("below", "true");
    fixture.confdir.becomes("out", "9 9 ");
}

fn backend(server: &MockHttp, token: usize) -> Consul {
    Consul {
        servers: vec![http_client::target(&server.address().to_string(), "http", 8500).unwrap()],
        tls: TlsFiles::default(),
        token: Some(token.to_string()),
        user: None,
        accept_partial: false,
    }
}

/// Answers of a Consul that holds a number under `<folder>/n`, for any folder.
fn number(shared: &Shared<()>, request: &Request) -> Reply {
    let mut state = shared.0.lock().unwrap();
    let (path, question) = request.path.split_once('?').unwrap_or((&request.path, ""));
    if path == "/v1/txn" {
        return page(
            409,
            r#"{"Errors":[{"What":"failed to check index, no such key"}]}"#,
        );
    }
    let asked = question
        .split('&')
        .find_map(|word| word.strip_prefix("index="));
    let asked = asked.and_then(|index| index.parse::<u64>().ok());
    let unchanged = |now: &mut State<()>| asked == Some(now.index);
    let wait = Duration::from_secs(60);
    state = shared
        .1
        .wait_timeout_while(state, wait, unchanged)
        .unwrap()
        .0;
    let headers = vec![("X-Consul-Index", state.index.to_string())];
    if question.starts_with("keys") {
        return Reply::Page(200, headers, "[]".to_owned());
    }
    let key = format!(
        "{}/n",
        path.trim_start_matches("/v1/kv/").trim_end_matches('/')
    );
    let value = STANDARD.encode(state.value.to_string());
    Reply::Page(
        200,
        headers,
        json!([{"Key": key, "Value": value}]).to_string(),
    )
}

fn numbered() -> Shared<()> {
    Shared::new((
        Mutex::new(State {
            mode: (),
            value: 1,
            index: 1,
        }),
        Condvar::new(),
    ))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consul_serves_hundreds_of_resources_over_a_few_connections() {
    let shared = numbered();
    let held = shared.clone();
    let server = MockHttp::start(move |request| number(&held, request));
    let folders = (0..250).map(|folder| format!("/services/{folder:03}"));
    let ranges = folders.map(|folder| KeyRange::tree(&folder)).collect();
    let mut source = backend(&server, 0).open(ranges, 7);
    for value in 1..=5 {
        if value > 1 {
            set(&shared, (), value);
        }
        let all = async {
            loop {
                let next = std::future::poll_fn(|context| source.poll_next(context)).await;
                let Some(Event::Listed { snapshot, .. } | Event::Advanced { snapshot, .. }) = next
                else {
                    panic!("the source is still running")
                };
                let wanted = value.to_string();
                let new = snapshot.iter().filter(|(_, entry)| entry.value == wanted);
                if new.count() == 250 {
                    return;
                }
            }
        };
        tokio::time::timeout(wait::LONG, all).await.unwrap();
    }
    // Eight queries that wait, and four that read.
    assert!(server.most() <= 12, "{} connections", server.most());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rate_limited_agents_wait_for_consul_s_retry_after() {
    const AGENTS: usize = 100;
    let shared = numbered();
    let refused: Arc<Mutex<Vec<Option<Instant>>>> = Arc::new(Mutex::new(vec![None; AGENTS]));
    let back: Arc<Mutex<Vec<Duration>>> = Arc::default();
    let (seen, waits) = (refused.clone(), back.clone());
    let server = MockHttp::start(move |request| {
        let agent: usize = request.header("x-consul-token").parse().unwrap();
        let first = seen.lock().unwrap()[agent];
        match first {
            None => {
                seen.lock().unwrap()[agent] = Some(Instant::now());
                let wait = vec![("Retry-After", "1".to_owned())];
                Reply::Page(429, wait, String::new())
            }
            Some(since) => {
                waits.lock().unwrap().push(since.elapsed());
                number(&shared, request)
            }
        }
    });
    let mut sources: Vec<_> = (0..AGENTS)
        .map(|agent| {
            let seed = u64::try_from(agent).unwrap();
            backend(&server, agent).open(vec![KeyRange::tree("/app")], seed)
        })
        .collect();
    for source in &mut sources {
        let next = std::future::poll_fn(|context| source.poll_next(context));
        let next = tokio::time::timeout(wait::LONG, next).await.unwrap();
        assert!(matches!(next, Some(Event::Listed { .. })));
    }
    let soonest = back.lock().unwrap().iter().min().copied().unwrap();
    assert!(soonest >= Duration::from_secs(1), "{soonest:?}");
}
