//! The clients of the drill: a request loop, an open stream and a WebSocket. Also the service that they talk to.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use end_to_end::{http, wait};

pub(super) const HOST: &str = "drill.test";
const REQUEST_INTERVAL: Duration = Duration::from_millis(5);
const TICK_INTERVAL: Duration = Duration::from_millis(20);
/// Reads that must succeed after the event for a stream to count as open.
const TICKS_AS_PROOF: usize = 3;

/// Starts a service that runs until the tests end, and returns its port.
pub(super) fn service() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("its address").port();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            std::thread::spawn(move || answer(stream));
        }
    });
    port
}

fn answer(mut stream: TcpStream) -> io::Result<()> {
    let lines = BufReader::new(&stream).lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let (head, tick): (&str, &[u8]) = match head.first().and_then(|line| line.split(' ').nth(1)) {
        Some("/stream") => (
            "200 OK\r\nContent-Type: text/event-stream\r\nX-Accel-Buffering: no\r\nTransfer-Encoding: chunked",
            b"3\r\n:\n\n\r\n",
        ),
        // The accept value of RFC 6455 1.3, and a text frame.
        Some("/socket") => (
            "101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
             Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=",
            b"\x81\x01x",
        ),
        _ => {
            return stream
                .write_all(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\nok");
        }
    };
    stream.write_all(format!("HTTP/1.1 {head}\r\n\r\n").as_bytes())?;
    loop {
        stream.write_all(tick)?;
        std::thread::sleep(TICK_INTERVAL);
    }
}

/// What the clients saw during one event.
#[derive(Debug, Default)]
pub(super) struct Seen {
    pub(super) requests: usize,
    pub(super) failures: Vec<String>,
    /// The longest time from a failed request to the next good one.
    pub(super) outage: Duration,
    /// How many of the stream and the WebSocket were cut.
    pub(super) cut: usize,
}

pub(super) struct Traffic {
    is_over: Arc<AtomicBool>,
    requests: JoinHandle<Seen>,
    streams: [TcpStream; 2],
}

impl Traffic {
    pub(super) fn start(proxy: SocketAddr) -> Self {
        let upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
                       Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n";
        let streams =
            [("/stream", "", "200"), ("/socket", upgrade, "101")].map(|(path, headers, status)| {
                let mut stream = TcpStream::connect(proxy).expect("a connection");
                stream
                    .set_read_timeout(Some(wait::LONG))
                    .expect("a timeout");
                let request = format!("GET {path} HTTP/1.1\r\nHost: {HOST}\r\n{headers}\r\n");
                stream.write_all(request.as_bytes()).expect("sent");
                let mut line = [0; 12];
                stream.read_exact(&mut line).expect("a response");
                assert_eq!(String::from_utf8_lossy(&line), format!("HTTP/1.1 {status}"));
                stream
            });
        let is_over = Arc::new(AtomicBool::new(false));
        let flag = is_over.clone();
        Self {
            requests: std::thread::spawn(move || request_until(proxy, &flag)),
            is_over,
            streams,
        }
    }

    pub(super) fn stop(mut self) -> Seen {
        let cut = self
            .streams
            .iter_mut()
            .map(is_open)
            .filter(|is_open| !is_open)
            .count();
        self.is_over.store(true, Ordering::Relaxed);
        Seen {
            cut,
            ..self.requests.join().expect("the loop's counts")
        }
    }
}

fn request_until(proxy: SocketAddr, is_over: &AtomicBool) -> Seen {
    let (mut seen, mut failing_since) = (Seen::default(), None);
    while !is_over.load(Ordering::Relaxed) {
        let sent = Instant::now();
        seen.requests += 1;
        let since = match http::get_from(proxy, HOST, "/").map(|response| response.status) {
            Ok(200) => failing_since.take(),
            failure => {
                seen.failures.push(format!("{failure:?}"));
                Some(*failing_since.get_or_insert(sent))
            }
        };
        seen.outage = seen
            .outage
            .max(since.map_or(Duration::ZERO, |since: Instant| since.elapsed()));
        std::thread::sleep(REQUEST_INTERVAL);
    }
    seen
}

/// Whether new data still arrives. The first read takes everything that has been waiting.
fn is_open(stream: &mut TcpStream) -> bool {
    let mut buffer = vec![0; 1 << 20];
    (0..=TICKS_AS_PROOF).all(|_| stream.read(&mut buffer).is_ok_and(|read| read > 0))
}
