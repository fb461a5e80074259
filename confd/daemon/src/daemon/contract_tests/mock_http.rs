//! A mock HTTP server for tests. It sends scripted responses, including malformed ones, and counts its connections.
//! Uses one thread per connection.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

pub(super) struct Request {
    pub(super) method: String,
    /// Includes the query string.
    pub(super) path: String,
    /// Names are lowercase.
    pub(super) headers: Vec<(String, String)>,
}

impl Request {
    pub(super) fn header(&self, name: &str) -> &str {
        let found = self.headers.iter().find(|(known, _)| known == name);
        found.map_or("", |(_, value)| value)
    }
}

pub(super) enum Reply {
    /// Status, headers and body.
    Page(u16, Vec<(&'static str, String)>, String),
    /// A body that is announced as longer than it is.
    CutShort(String),
    /// A body that never ends.
    Endless,
}

/// The server; dropping it closes all connections with the next request.
pub(super) struct MockHttp {
    address: SocketAddr,
    counts: Arc<Counts>,
}

#[derive(Default)]
struct Counts {
    open: AtomicUsize,
    most: AtomicUsize,
    stop: AtomicBool,
}

impl MockHttp {
    pub(super) fn start(answer: impl Fn(&Request) -> Reply + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let counts = Arc::new(Counts::default());
        let (held, answer) = (counts.clone(), Arc::new(answer));
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                if held.stop.load(Ordering::Relaxed) {
                    return;
                }
                let (counts, answer) = (held.clone(), answer.clone());
                std::thread::spawn(move || {
                    let open = counts.open.fetch_add(1, Ordering::Relaxed) + 1;
                    counts.most.fetch_max(open, Ordering::Relaxed);
                    // Returns when either side closes.
                    let _ = serve(stream, &counts.stop, &*answer);
                    counts.open.fetch_sub(1, Ordering::Relaxed);
                });
            }
        });
        Self { address, counts }
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }

    /// The most connections that were open at one time.
    pub(super) fn most(&self) -> usize {
        self.counts.most.load(Ordering::Relaxed)
    }
}

impl Drop for MockHttp {
    fn drop(&mut self) {
        self.counts.stop.store(true, Ordering::Relaxed);
        // Wake the accept loop.
        let _ = TcpStream::connect(self.address);
    }
}

fn serve(
    stream: TcpStream,
    stop: &AtomicBool,
    answer: &dyn Fn(&Request) -> Reply,
) -> std::io::Result<()> {
    let mut writer = stream.try_clone()?;
    let mut reader = BufReader::new(stream);
    while let Some(request) = read(&mut reader)? {
        if stop.load(Ordering::Relaxed) {
            return Ok(());
        }
        match answer(&request) {
            Reply::Page(status, headers, body) => {
                let headers = headers
                    .iter()
                    .map(|(name, value)| format!("{name}: {value}\r\n"));
                let headers: String = headers.collect();
                let length = body.len();
                let head =
                    format!("HTTP/1.1 {status} x\r\n{headers}Content-Length: {length}\r\n\r\n");
                writer.write_all((head + &body).as_bytes())?;
            }
            Reply::CutShort(body) => {
                let length = body.len() + 100;
                let head = format!(
                    "HTTP/1.1 200 x\r\nX-Consul-Index: 9\r\nContent-Length: {length}\r\n\r\n"
                );
                return writer.write_all((head + &body).as_bytes());
            }
            Reply::Endless => {
                let head =
                    "HTTP/1.1 200 x\r\nX-Consul-Index: 9\r\nTransfer-Encoding: chunked\r\n\r\n";
                writer.write_all(head.as_bytes())?;
                while !stop.load(Ordering::Relaxed) {
                    writer.write_all(b"1\r\n \r\n")?;
                    std::thread::sleep(Duration::from_millis(50));
                }
            }
        }
    }
    Ok(())
}

fn read(reader: &mut BufReader<TcpStream>) -> std::io::Result<Option<Request>> {
    let mut line = String::new();
    if reader.read_line(&mut line)? == 0 {
        return Ok(None);
    }
    let mut words = line.split_whitespace().map(str::to_owned);
    let (method, path) = (words.next(), words.next());
    let mut headers = Vec::new();
    loop {
        let mut line = String::new();
        reader.read_line(&mut line)?;
        let Some((name, value)) = line.trim().split_once(':') else {
            break;
        };
        headers.push((name.to_ascii_lowercase(), value.trim().to_owned()));
    }
    let request = Request {
        method: method.unwrap_or_default(),
        path: path.unwrap_or_default(),
        headers,
    };
    let length = request.header("content-length").parse().unwrap_or_default();
    let mut body = vec![0; length];
    reader.read_exact(&mut body)?;
    Ok(Some(request))
}
