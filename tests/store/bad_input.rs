//! A real store gets large amounts of invalid input from many clients at once. It answers with an error of the protocol or cuts the
//! connection, takes memory up to a bound, and serves other clients meanwhile.

mod answers;
mod neighbours;
pub(super) mod pressure;

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use end_to_end::authority::{Authority, Holder};
use end_to_end::cluster::Cluster;
use end_to_end::neighbours::block_on;
use end_to_end::process::Process;
use end_to_end::store::{Store, StoreKind};
use end_to_end::wire::{self, Connection};
use end_to_end::{programs, wait};

/// Clients that send the same at once.
const CLIENTS: usize = 8;

/// The most that each client sends: a hundred megabytes, fifty times the request size limit.
const FLOOD_BYTES: usize = 100_000_000;

/// For how long, where nothing cuts it short: small frames are a hundred megabytes after minutes only.
const FLOOD_TIME: Duration = Duration::from_secs(1);

/// How an HTTP/2 connection begins, with empty settings.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// 96 MiB: three times the request bytes that may be buffered for all clients at once; an eighth of the bytes that they send, and
/// of their transactions' decoded size.
const GROWTH_KIB_MAX: u64 = 96 * 1024;

/// Longest that an ordinary request may take beside a flood, on a machine that does other things.
const TIMEOUT: Duration = Duration::from_secs(30);

fn muster() -> StoreKind {
    let named = std::env::var_os("BAD_INPUT_MUSTER");
    StoreKind::Muster(named.map_or_else(
        || PathBuf::from(env!("CARGO_BIN_EXE_muster")),
        PathBuf::from,
    ))
}

fn connect(port: u16) -> TcpStream {
    let stream = TcpStream::connect(("127.0.0.1", port)).expect("the store accepts");
    stream.set_read_timeout(Some(wait::LONG)).expect("a limit");
    stream.set_write_timeout(Some(wait::LONG)).expect("a limit");
    stream
}

fn post(path: &str, body: &[u8]) -> Vec<u8> {
    let head = format!(
        "POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    [head.as_bytes(), body].concat()
}

/// Reads the head of a response, and as much of the body as its length header gives.
fn answer(stream: &mut TcpStream) -> std::io::Result<String> {
    let mut answer = Vec::new();
    let mut some = [0; 4096];
    loop {
        let text = String::from_utf8_lossy(&answer);
        if let Some((head, body)) = text.split_once("\r\n\r\n") {
            let length = head.lines().find_map(|line| {
                let (name, value) = line.split_once(':')?;
                let named = name.eq_ignore_ascii_case("content-length");
                named.then(|| value.trim().parse::<usize>().ok())?
            });
            if body.len() >= length.unwrap_or(0) {
                return Ok(text.into_owned());
            }
        }
        let bytes = stream.read(&mut some)?;
        if bytes == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        answer.extend_from_slice(&some[..bytes]);
    }
}

/// A client that sends ordinary requests, one after the other.
struct Bystander {
    end: Arc<AtomicBool>,
    asked: JoinHandle<Vec<Duration>>,
}

impl Bystander {
    fn start(port: u16, token: &str) -> Self {
        let end = Arc::new(AtomicBool::new(false));
        let ended = Arc::clone(&end);
        let body = r#"{"key":"aw=="}"#;
        let request = format!(
            "POST /v3/kv/range HTTP/1.1\r\nHost: localhost\r\nAuthorization: {token}\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let asked = thread::spawn(move || {
            let mut stream = connect(port);
            let mut took = Vec::new();
            while !ended.load(Relaxed) {
                let asked = Instant::now();
                stream
                    .write_all(request.as_bytes())
                    .expect("the write succeeds");
                let answer = answer(&mut stream).expect("an answer");
                assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
                took.push(asked.elapsed());
                thread::sleep(Duration::from_millis(5));
            }
            took
        });
        Self { end, asked }
    }

    /// They were answered all along, and soon.
    fn was_served(self) {
        self.end.store(true, Relaxed);
        let mut took = self.asked.join().expect("the bystander's requests succeed");
        took.sort_unstable();
        let longest = took.last().copied().expect("at least one request");
        let half = took[took.len() / 2];
        println!(
            "bystander: {} requests, half within {half:?}, the longest {longest:?}",
            took.len()
        );
        assert!(longest < TIMEOUT, "one of {} took {longest:?}", took.len());
    }
}

/// How it ended to send without end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// The connection was cut.
    Cut,
    /// Nothing more is taken.
    Stalled,
    /// All of it was taken.
    Taken,
}

/// Sends pieces up to [`FLOOD_BYTES`], for so long at most, and reads nothing. A server that takes
/// nothing for half of that takes no more.
fn flood(stream: &mut TcpStream, time: Duration, mut piece: impl FnMut(usize) -> Vec<u8>) -> End {
    stream.set_write_timeout(Some(time / 2)).expect("a limit");
    let mut sent = 0;
    let begun = Instant::now();
    for number in 0.. {
        if sent >= FLOOD_BYTES || begun.elapsed() > time {
            break;
        }
        let bytes = piece(number);
        sent += bytes.len();
        if let Err(error) = stream.write_all(&bytes) {
            return match error.kind() {
                ErrorKind::WouldBlock | ErrorKind::TimedOut => End::Stalled,
                _ => End::Cut,
            };
        }
    }
    End::Taken
}

/// Runs the same action from many clients at once, and asserts a bound on its cost.
fn from_many_clients(store: &mut Store, what: &str, one: impl Fn(u16) + Sync) {
    let port = store.port();
    many_clients_at(store.process(), port, what, one);
}

/// The same at any port of a process.
fn many_clients_at(process: &Process, port: u16, what: &str, one: impl Fn(u16) + Sync) {
    let before = process.resident_kib();
    process.reset_peak();
    let begun = Instant::now();
    thread::scope(|scope| {
        for _ in 0..CLIENTS {
            scope.spawn(|| one(port));
        }
    });
    let peak = process.peak_kib();
    println!(
        "{what}: {before} KiB before, {peak} KiB at most, {:?}",
        begun.elapsed()
    );
    assert!(
        peak <= before + GROWTH_KIB_MAX,
        "{what}: {before} KiB became {peak}"
    );
}

/// A chunk of a body of unknown length, 64 KiB.
fn chunk() -> Vec<u8> {
    let bytes = vec![b'A'; 64 << 10];
    [format!("{:x}\r\n", bytes.len()).as_bytes(), &bytes, b"\r\n"].concat()
}

/// Sends an oversized request and checks the refusal's message, if it is still readable after the disconnect.
fn refused(port: u16, request: &[u8], more: bool, status: &str) {
    let mut stream = connect(port);
    let sent = stream.write_all(request);
    if more {
        let end = flood(&mut stream, wait::LONG, |_| chunk());
        assert_ne!(end, End::Taken, "all was read");
    } else {
        sent.expect("the write succeeds");
    }
    match answer(&mut stream) {
        Ok(answer) => assert!(
            answer.starts_with(&format!("HTTP/1.1 {status}")),
            "{answer}"
        ),
        Err(error) => assert!(more, "no answer: {error}"),
    }
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("a frame");
    let head = [
        &length.to_be_bytes()[1..],
        &[kind, flags],
        &stream.to_be_bytes(),
    ]
    .concat();
    [&head, payload].concat()
}

/// The head of a gRPC call.
fn headers(path: &str, stream: u32) -> Vec<u8> {
    let path_length = u8::try_from(path.len()).expect("short");
    let block = [
        b"\x83\x86\x44",
        &[path_length][..],
        path.as_bytes(),
        b"\x41\x01x\x5f\x10application/grpc",
    ]
    .concat();
    frame(1, 4, stream, &block)
}

#[test]
fn oversized_requests_cost_no_memory() {
    let mut store = Store::prepare(muster());
    store.restart();
    let bystander = Bystander::start(store.port(), "");
    let announced =
        b"POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\nContent-Length: 100000000\r\n\r\n{\"key\":\"";
    from_many_clients(&mut store, "JSON announced as 100 MB", |port| {
        refused(port, announced, false, "400");
    });
    let chunked = b"POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n8\r\n{\"key\":\"\r\n";
    from_many_clients(&mut store, "100 MB of JSON", |port| {
        refused(port, chunked, true, "400");
    });
    let form = b"PUT /v2/keys/a HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\nContent-Type: application/x-www-form-urlencoded\r\n\r\n6\r\nvalue=\r\n";
    from_many_clients(&mut store, "100 MB of a form", |port| {
        refused(port, form, true, "400");
    });
    from_many_clients(&mut store, "100 MB of a head", |port| {
        let mut stream = connect(port);
        stream
            .write_all(b"GET /health HTTP/1.1\r\n")
            .expect("the write succeeds");
        let end = flood(&mut stream, wait::LONG, |number| {
            format!("X-{number}: {}\r\n", "y".repeat(1000)).into_bytes()
        });
        assert_eq!(end, End::Cut);
    });
    let deep = post("/v3/kv/txn", &vec![b'['; 3_000_000]);
    from_many_clients(&mut store, "JSON of three million brackets", |port| {
        refused(port, &deep, false, "400");
    });
    // Two and three bytes for an operation; some 130 each when decoded.
    let operations = format!("{{\"success\":[{}{{}}]}}", "{},".repeat(1_000_000));
    let oversized = post("/v3/kv/txn", operations.as_bytes());
    from_many_clients(&mut store, "a million operations in JSON", |port| {
        refused(port, &oversized, false, "400");
    });
    let operations = [
        &[0][..],
        &2_000_000_u32.to_be_bytes(),
        &b"\x12\0".repeat(1_000_000),
    ]
    .concat();
    from_many_clients(&mut store, "a million operations", |port| {
        assert_eq!(
            txn_refusal(port, &operations),
            "etcdserver: too many operations in txn request"
        );
    });
    // Four gigabytes announced.
    from_many_clients(&mut store, "a length of 4 GiB", |port| {
        assert_eq!(
            txn_refusal(port, b"\0\xff\xff\xff\xff"),
            "grpc: received message larger than max (4294967295 vs. 2097152)"
        );
    });
    bystander.was_served();
    assert_eq!(store.client().run(&["put", "k", "v"]), "OK\n");
}

/// Sends bytes as a transaction and returns the text of its refusal.
fn txn_refusal(port: u16, message: &[u8]) -> String {
    let outcome = block_on(async {
        let connection = Connection::open(SocketAddr::from(([127, 0, 0, 1], port))).await?;
        let call = connection.request(wire::grpc(wire::TXN), message.to_vec().into(), true);
        call.await?.finish().await
    });
    outcome.expect_err("a refusal")
}

/// Kind, flags and payload.
fn read_frame(stream: &mut TcpStream) -> std::io::Result<(u8, u8, Vec<u8>)> {
    let mut head = [0; 9];
    stream.read_exact(&mut head)?;
    let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
    let mut payload = vec![0; length as usize];
    stream.read_exact(&mut payload)?;
    Ok((head[3], head[4], payload))
}

#[test]
fn frame_floods_are_disconnected_or_throttled() {
    let mut store = Store::prepare(muster());
    store.restart();
    let bystander = Bystander::start(store.port(), "");
    let many = |frame: Vec<u8>| frame.repeat(1000);
    let opening = |port| {
        let mut stream = connect(port);
        stream.write_all(PREFACE).expect("the write succeeds");
        stream
    };
    let again = |what: &str, store: &mut Store, frame: Vec<u8>| {
        let frames = many(frame);
        from_many_clients(store, what, |port| {
            let end = flood(&mut opening(port), FLOOD_TIME, |_| frames.clone());
            println!("{what}: {end:?}");
        });
    };
    again("settings", &mut store, frame(4, 0, 0, b"\0\x03\0\0\0\x64"));
    again("pings", &mut store, frame(6, 0, 0, b"whatever"));
    again("priorities", &mut store, frame(2, 0, 1, b"\0\0\0\x03\x10"));
    again("unknown frames", &mut store, frame(0xbb, 0, 0, &[0; 4096]));
    // A header block that never ends.
    from_many_clients(&mut store, "continuations", |port| {
        let mut stream = opening(port);
        let begin = frame(1, 0, 1, b"\x83\x86");
        stream.write_all(&begin).expect("the write succeeds");
        let field = [b"\x40\x01a\x7f\x81\x07", &[b'v'; 256][..]].concat();
        let more = frame(9, 0, 1, &field.repeat(50)).repeat(10);
        assert_eq!(flood(&mut stream, wait::LONG, |_| more.clone()), End::Cut);
    });
    // Calls that are given up as soon as they are made are read only as fast as they are handled.
    from_many_clients(&mut store, "resets", |port| {
        let mut stream = opening(port);
        let end = flood(&mut stream, FLOOD_TIME, |number| {
            let calls = (0..100).flat_map(|call| {
                let id = u32::try_from(2 * (number * 100 + call) + 1).expect("an id");
                [
                    headers("/etcdserverpb.KV/Range", id),
                    frame(3, 0, id, b"\0\0\0\x08"),
                ]
                .concat()
            });
            calls.collect()
        });
        assert_ne!(end, End::Cut);
    });
    bystander.was_served();
    assert_eq!(store.client().run(&["put", "k", "v"]), "OK\n");
}

/// Foreign connections to the peer port cost the members nothing.
#[test]
fn garbage_between_members_is_cut_off() {
    let mut cluster = Cluster::start(Path::new(env!("CARGO_BIN_EXE_muster")), 3);
    let leader = cluster.leader_among(&cluster.all());
    let client = cluster.client_of(&cluster.all());
    let bystander = Bystander::start(cluster.address(leader).port(), "");
    let random: Vec<u8> = (0..1 << 20).map(|_| rand::random()).collect();
    let zeros = vec![0; 1 << 20];
    for member in [leader, cluster.others(leader)[0]] {
        let port = cluster.peer_address(member).port();
        for (what, begin, more) in [
            (
                "a head without end",
                &b"GET / HTTP/1.1\r\nX: "[..],
                &b"y"[..],
            ),
            (
                "frames of HTTP/2",
                PREFACE,
                &frame(6, 0, 0, b"whatever")[..],
            ),
            (
                "a handshake without end",
                &b"\x16\x03\x01\xff\xff\x01"[..],
                &zeros[..],
            ),
            ("random bytes", &random[..100], &random[..]),
        ] {
            let more = more.repeat((1 << 16) / more.len() + 1);
            many_clients_at(cluster.process(member), port, what, |port| {
                let mut stream = connect(port);
                let _ = stream.write_all(begin);
                assert_eq!(flood(&mut stream, wait::LONG, |_| more.clone()), End::Cut);
            });
            assert_eq!(client.run(&["put", "k", what]), "OK\n");
        }
    }
    bystander.was_served();
    let _ = cluster.leader_among(&cluster.all());
}

#[test]
fn password_guessing_does_not_block_other_clients() {
    const GUESSES: usize = 200;
    const AWAITED: usize = 8;
    let mut store = Store::prepare(muster());
    store.restart();
    let client = store.client();
    let _ = client.run(&["user", "add", "root:Pass-of-root"]);
    let _ = client.run(&["role", "add", "root"]);
    let _ = client.run(&["user", "grant-role", "root", "root"]);
    let _ = client.run(&["auth", "enable"]);
    let guess = |name: &str, password: &str| {
        let body = format!(r#"{{"name":"{name}","password":"{password}"}}"#);
        post("/v3/auth/authenticate", body.as_bytes())
    };
    let mut stream = connect(store.port());
    stream
        .write_all(&guess("root", "Pass-of-root"))
        .expect("the write succeeds");
    let output = answer(&mut stream).expect("an answer");
    let token = output
        .split("\"token\":\"")
        .nth(1)
        .and_then(|rest| rest.split('"').next());
    let token = token
        .unwrap_or_else(|| panic!("no token: {output}"))
        .to_owned();
    let bystander = Bystander::start(store.port(), &token);
    let threads = store.process().threads();
    let begun = Instant::now();
    // Clients that do not wait for the response...
    for _ in 0..GUESSES {
        let mut stream = connect(store.port());
        stream
            .write_all(&guess("root", "Wrong-one"))
            .expect("the write succeeds");
    }
    let cores = thread::available_parallelism().map_or(1, usize::from) as u64;
    let more = store.process().threads().saturating_sub(threads);
    assert!(more <= cores, "{more} threads more");
    // ...and clients that do. A name may be anything.
    let long = "n".repeat(100_000);
    let port = store.port();
    thread::scope(|scope| {
        for name in ["root", "nobody", &long, "root"] {
            scope.spawn(move || {
                let mut stream = connect(port);
                for _ in 0..AWAITED {
                    stream
                        .write_all(&guess(name, "Wrong-one"))
                        .expect("the write succeeds");
                    let output = answer(&mut stream).expect("an answer");
                    let clear = output
                        .contains("authentication failed, invalid user ID or password")
                        || output.contains("too many requests");
                    assert!(clear, "{output}");
                }
            });
        }
    });
    bystander.was_served();
    let lines = store.process().lines();
    let printed = lines
        .iter()
        .filter(|line| line.contains("refused a password"));
    let printed = printed.count() as u64;
    assert!(
        printed >= 1 && printed <= begun.elapsed().as_secs() + 2,
        "{printed} lines"
    );
    let longest = lines.iter().map(String::len).max().unwrap_or_default();
    assert!(longest < 4096, "a line of {longest} bytes");
    for secret in ["Pass-of-root", "Wrong-one", &token] {
        assert!(!lines.join("\n").contains(secret), "{secret} is logged");
    }
}

#[test]
fn invalid_certificates_are_refused_repeatedly() {
    const ATTEMPTS: usize = 60;
    let folder = tempfile::tempdir().expect("temporary folder");
    let mut authority = Authority::new(folder.path(), "authority");
    let shown = authority.issue("server", Holder::default());
    let good = authority.issue("good", Holder::default());
    let expired = Holder {
        days: -1,
        ..Holder::default()
    };
    let early = Holder {
        begins: 5,
        ..Holder::default()
    };
    let bad = [
        ("expired", authority.issue("expired", expired)),
        ("early", authority.issue("early", early)),
        (
            "foreign",
            Authority::new(folder.path(), "foreign").issue("other", Holder::default()),
        ),
    ];
    let trusted = folder.path().join("authority.pem");
    let port = end_to_end::port::free();
    let url = format!("https://127.0.0.1:{port}");
    let mut command = Command::new(env!("CARGO_BIN_EXE_muster"));
    command
        .args(["store", "--client-cert-auth", "--listen-client-urls", &url])
        .args(["--advertise-client-urls", &url, "--data-dir"])
        .arg(folder.path().join("data"))
        .arg("--cert-file")
        .arg(&shown.certificate)
        .arg("--key-file")
        .arg(&shown.key)
        .arg("--trusted-ca-file")
        .arg(&trusted);
    let mut process = Process::spawn("muster store over TLS", &mut command);
    process.wait_line("ready to serve client requests", wait::LONG);
    let curl = |pair: &end_to_end::authority::Pair, times: usize| {
        let one = format!(
            "url = \"{url}/health\"\ncacert = \"{}\"\ncert = \"{}\"\nkey = \"{}\"\nsilent\nshow-error\n",
            trusted.display(),
            pair.certificate.display(),
            pair.key.display()
        );
        let config = folder.path().join("curl");
        std::fs::write(&config, vec![one; times].join("next\n")).expect("written");
        let output = Command::new(programs::system("curl"))
            .arg("--config")
            .arg(&config)
            .output();
        let output = output.expect("curl runs");
        [output.stdout, output.stderr].map(|printed| String::from_utf8_lossy(&printed).into_owned())
    };
    let [healthy, _] = curl(&good, 1);
    assert!(healthy.contains("\"health\""), "{healthy}");
    let files = process.open_files();
    let begun = Instant::now();
    for (what, pair) in &bad {
        let [out, errors] = curl(pair, ATTEMPTS);
        assert_eq!(out, "", "{what}");
        // The alert came through, where curl looks for it and where it does not: no connection was cut off.
        let reported: Vec<&str> = errors.lines().collect();
        assert_eq!(reported.len(), ATTEMPTS, "{what}: {errors}");
        let cut = reported.iter().find(|line| !line.contains("errno 0"));
        assert_eq!(cut, None, "{what}");
        let alert = if *what == "foreign" {
            "unknown ca"
        } else {
            "certificate expired"
        };
        assert!(errors.contains(alert), "{what}: {errors}");
        // Others are served between them.
        assert!(curl(&good, 1)[0].contains("\"health\""));
    }
    // All are gone, with their files.
    wait::until("files to be closed", wait::LONG, || {
        let now = process.open_files();
        if now <= files {
            Ok(())
        } else {
            Err(format!("{files} became {now}"))
        }
    });
    let lines = process.lines();
    let reported = lines
        .iter()
        .filter(|line| line.contains("rejected connection"))
        .count() as u64;
    assert!(
        reported >= 1 && reported <= begun.elapsed().as_secs() + 2,
        "{reported} lines"
    );
}
