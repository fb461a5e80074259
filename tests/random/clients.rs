//! Clients at every front end. They check each response at once, and keep the failures for the end of the round.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::Scope;
use std::time::{Duration, Instant};

use end_to_end::http::{self, Response};

use super::shop::{self, HOSTS, ROUTED};

const PAUSE: Duration = Duration::from_millis(500);

#[derive(Clone, Debug)]
pub(super) struct Failure {
    pub(super) front: usize,
    pub(super) service: &'static str,
    /// The host at the other end of a stream that was cut.
    pub(super) instance: Option<usize>,
    pub(super) time: Range<Instant>,
    pub(super) text: String,
}

#[derive(Debug, Default)]
pub(super) struct Seen {
    pub(super) requests: usize,
    pub(super) failures: Vec<Failure>,
    pub(super) violations: Vec<String>,
    /// The paths of the POSTs that got 200.
    pub(super) orders: Vec<String>,
}

#[derive(Debug, Default)]
pub(super) struct Clients {
    pub(super) seen: Mutex<Seen>,
    pub(super) is_over: AtomicBool,
    /// Stops the requests. The streams go on.
    pub(super) is_paused: AtomicBool,
    orders: AtomicUsize,
    /// A stream ends when this changes.
    reopenings: AtomicUsize,
}

/// `headers` are whole lines.
pub(super) fn ask(
    front: SocketAddr,
    service: &str,
    what: &str,
    headers: &str,
) -> Result<Response, String> {
    let head = format!(
        "{what} HTTP/1.1\r\nHost: {service}.test\r\n{headers}Content-Length: 0\r\nConnection: close\r\n\r\n"
    );
    http::request(front, &head)
}

/// The service, version, host and setting of each program that has made a response.
pub(super) fn makers(body: &str) -> Vec<[&str; 4]> {
    let parts = body
        .split(" > ")
        .map(|part| Vec::from_iter(part.split(' ')).try_into().ok());
    let known = parts.map_while(|part: Option<[&str; 4]>| {
        part.filter(|part| shop::PROGRAMS.iter().any(|one| one.0 == part[0]))
    });
    known.collect()
}

/// Why a stranger must not have got this response.
fn violation(service: &'static str, response: &Response) -> Option<&'static str> {
    let makers = makers(&response.body);
    let mut expected = std::iter::successors(Some(service), |one| shop::callee(one));
    if makers.iter().any(|maker| expected.next() != Some(maker[0])) {
        Some("1: another service has answered")
    } else if service == "vault" && !makers.is_empty() {
        Some("1: a stranger was admitted")
    } else {
        let is_early = makers.iter().any(|maker| maker[1].ends_with("job"));
        is_early.then_some("3: a version serves whose job has not succeeded")
    }
}

impl Clients {
    pub(super) fn start<'s>(&'s self, scope: &'s Scope<'s, '_>, fronts: &[SocketAddr]) {
        for (front, address) in fronts.iter().copied().enumerate() {
            for service in ROUTED {
                self.repeat(scope, move || self.request(front, address, service, None));
            }
            self.repeat(scope, move || {
                let order = format!("/{}", self.orders.fetch_add(1, Ordering::Relaxed));
                self.request(front, address, "web", Some(order));
            });
            self.repeat(scope, move || self.hold_stream(front, address));
        }
    }

    /// Returns how often that has happened.
    pub(super) fn reopen_streams(&self) -> usize {
        self.reopenings.fetch_add(1, Ordering::Relaxed) + 1
    }

    fn repeat<'s>(&'s self, scope: &'s Scope<'s, '_>, action: impl Fn() + Send + 's) {
        scope.spawn(move || {
            while !self.is_over.load(Ordering::Relaxed) {
                if !self.is_paused.load(Ordering::Relaxed) {
                    action();
                }
                std::thread::sleep(PAUSE);
            }
        });
    }

    fn request(
        &self,
        front: usize,
        address: SocketAddr,
        service: &'static str,
        order: Option<String>,
    ) {
        let what = order
            .as_ref()
            .map_or("GET /".to_owned(), |path| format!("POST {path}"));
        let start = Instant::now();
        let response = ask(address, service, &what, "");
        let time = start..Instant::now();
        let text = match &response {
            Ok(one) => format!(
                "{what}: {} {:.200}",
                one.status,
                one.body.replace(['\r', '\n'], "")
            ),
            Err(reason) => format!("{what}: {reason}"),
        };
        let mut seen = self.seen.lock().unwrap();
        seen.requests += 1;
        if let Some(reason) = response
            .as_ref()
            .ok()
            .and_then(|one| violation(service, one))
        {
            (seen.violations).push(format!(
                "{reason}: {service}.test at {}, {text}",
                shop::name(front)
            ));
        }
        match response.is_ok_and(|one| one.status == if service == "vault" { 401 } else { 200 }) {
            true => seen.orders.extend(order),
            false => seen.failures.push(Failure {
                front,
                service,
                instance: None,
                time,
                text,
            }),
        }
    }

    /// Reads numbered lines from an upgraded connection until it ends.
    fn hold_stream(&self, front: usize, address: SocketAddr) {
        let (mut instance, mut last) = (None, Instant::now());
        let reopenings = self.reopenings.load(Ordering::Relaxed);
        let mut read = || {
            let mut stream = TcpStream::connect_timeout(&address, http::TIMEOUT)?;
            stream.set_read_timeout(Some(http::TIMEOUT))?;
            stream.write_all(b"GET / HTTP/1.1\r\nHost: pub.test\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n")?;
            let mut lines = BufReader::new(stream).lines();
            let status = lines.next().transpose()?.unwrap_or_default();
            if !status.contains(" 101 ") {
                return Err(std::io::Error::other(status));
            }
            let numbered = lines.skip_while(|line| {
                line.as_ref()
                    .is_ok_and(|line| !line.starts_with(|one: char| one.is_ascii_digit()))
            });
            for (number, line) in numbered.enumerate() {
                let line = line?;
                if !line.starts_with(&format!("{number} pub ")) {
                    let text = format!(
                        "2: line {number} of a stream at {} is `{line}`",
                        shop::name(front)
                    );
                    self.seen.lock().unwrap().violations.push(text);
                    return Ok(());
                }
                (instance, last) = (
                    HOSTS
                        .into_iter()
                        .find(|host| line.contains(&shop::name(*host))),
                    Instant::now(),
                );
                if self.is_over.load(Ordering::Relaxed)
                    || self.reopenings.load(Ordering::Relaxed) != reopenings
                {
                    return Ok(());
                }
            }
            Err(std::io::Error::other("it has ended"))
        };
        if let Err(reason) = read() {
            let (time, text) = (last..Instant::now(), format!("stream: {reason}"));
            (self.seen.lock().unwrap().failures).push(Failure {
                front,
                service: "pub",
                instance,
                time,
                text,
            });
        }
    }
}
