//! A host of a fleet that has joined with an invitation, and the requests that tests send through its front end.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::ops::{Deref, DerefMut};
use std::process::Command;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant, UNIX_EPOCH};

use end_to_end::process::Signal;
use end_to_end::{http, port, wait};

use super::MUSTER;
use crate::fleet::Host;

/// Between two requests of one loop.
const PAUSE: Duration = Duration::from_millis(10);

/// Stops its proxy and relay when it is dropped.
pub(crate) struct Node {
    host: Host,
    pub(crate) plain: SocketAddr,
}

/// How a service is asked. A gRPC service is a store, which names its own port in the answer.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Ask {
    Get,
    Post,
    Grpc,
}

impl Node {
    /// Its records are written by hand.
    pub(crate) fn new(name: &str, proxy: Option<&str>) -> Self {
        let mut host = Host::new(name).with(&["--without=registrator"]);
        let plain = SocketAddr::from((host.address, port::free()));
        if let Some(proxy) = proxy {
            let flags = [
                format!("--proxy={proxy}"),
                format!("--proxy-listen={plain}"),
            ];
            host.flags.extend(flags);
        }
        Self { host, plain }
    }

    /// Starts the first as a fleet, which the others join. Those named `w…` are workers.
    pub(crate) fn form(nodes: &mut [Self]) {
        let (first, others) = nodes.split_first_mut().unwrap();
        first.start();
        for node in others {
            let is_worker = node.name.starts_with('w');
            node.join(&first.invite(if is_worker { &["--worker"] } else { &[] }));
        }
    }

    /// Its proxy's configuration.
    pub(crate) fn configuration(&mut self) -> String {
        let process = self.process.as_mut().unwrap();
        let line = process.wait_line(".cfg  ", wait::LONG);
        let file = line.split_whitespace().find(|word| word.ends_with(".cfg"));
        std::fs::read_to_string(file.unwrap()).unwrap()
    }

    /// Waits until exactly these results occur, separated by spaces.
    #[track_caller]
    pub(crate) fn answers(&self, ask: Ask, service: &str, expected: &str) {
        let expected = BTreeSet::from_iter(expected.split(' ').map(str::to_owned));
        let what = format!("{service} at {}: {expected:?}", self.name);
        wait::until(&what, wait::LONG, || {
            let found = ask.results(self.plain, service);
            let tail = self.process.as_ref().unwrap().tail();
            (found == expected)
                .then_some(())
                .ok_or(format!("{found:?}\n{tail}"))
        });
    }
}

impl Deref for Node {
    type Target = Host;

    fn deref(&self) -> &Host {
        &self.host
    }
}

impl DerefMut for Node {
    fn deref_mut(&mut self) -> &mut Host {
        &mut self.host
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.signal(Signal::CONT);
            process.signal(Signal::TERM);
            let _ = wait::try_until("the host to end", wait::LONG, || {
                process.exited().ok_or_else(String::new)
            });
        }
        let mut stop = Command::new(MUSTER);
        stop.args(["up", "--proxy-stop", "--data-dir"]);
        let _ = stop.arg(self.data()).output();
    }
}

impl Ask {
    /// Sends one request for `SERVICE.test`. Returns the name or port of the instance that answers, or else the status or
    /// the fault.
    pub(crate) fn send(self, front_end: SocketAddr, service: &str) -> String {
        let head = format!("HTTP/1.1\r\nHost: {service}.test\r\nConnection: close\r\n");
        let text = match self {
            Self::Get => format!("GET / {head}\r\n"),
            Self::Post => format!("POST / {head}Content-Length: 1\r\n\r\nx"),
            Self::Grpc => return call(front_end, &head).unwrap_or_else(|error| error.to_string()),
        };
        match http::request(front_end, &text) {
            Ok(response) if response.status == 200 => {
                response.body.lines().next().unwrap_or_default().to_owned()
            }
            Ok(response) => response.status.to_string(),
            Err(reason) => reason,
        }
    }

    pub(crate) fn results(self, front_end: SocketAddr, service: &str) -> BTreeSet<String> {
        (0..20).map(|_| self.send(front_end, service)).collect()
    }
}

fn call(front_end: SocketAddr, head: &str) -> std::io::Result<String> {
    // Five zeros are an empty message.
    let text = format!(
        "POST /etcdserverpb.Cluster/MemberList {head}Content-Type: application/grpc\r\nContent-Length: 5\r\n\r\n\0\0\0\0\0"
    );
    let (mut stream, mut response) = (TcpStream::connect(front_end)?, Vec::new());
    stream.set_read_timeout(Some(wait::LONG))?;
    stream.write_all(text.as_bytes())?;
    stream.read_to_end(&mut response)?;
    let response = String::from_utf8_lossy(&response);
    let port = response.rsplit_once("//127.0.0.1:");
    let found = port.map_or(response.get(9..12), |(_, rest)| rest.get(..5));
    Ok(found.unwrap_or("no response").to_owned())
}

/// A request that is sent again and again, and the result that it must have.
#[derive(Debug)]
pub(crate) struct Loop {
    pub(crate) front_end: SocketAddr,
    pub(crate) ask: Ask,
    pub(crate) service: String,
    pub(crate) expected: String,
}

/// Runs the loops during `change`, and asserts that no request failed. Returns the number of requests.
#[track_caller]
pub(crate) fn assert_none_lost(loops: &[Loop], change: impl FnOnce() + Send) -> usize {
    let is_done = AtomicBool::new(false);
    let run = |one: &Loop| {
        let (mut sent, mut lost) = (0, Vec::new());
        while !is_done.load(Relaxed) {
            let began = Instant::now();
            let found = one.ask.send(one.front_end, &one.service);
            sent += 1;
            if found != one.expected {
                let (ask, service, at) = (one.ask, &one.service, one.front_end);
                let time = UNIX_EPOCH.elapsed().unwrap().as_secs_f64();
                let took = began.elapsed();
                lost.push(format!(
                    "{time:.3}: #{sent}, {ask:?} {service} at {at}: {found} after {took:.1?}"
                ));
            }
            std::thread::sleep(PAUSE);
        }
        (sent, lost)
    };
    let (sent, lost): (Vec<usize>, Vec<Vec<String>>) = std::thread::scope(|scope| {
        let clients = Vec::from_iter(loops.iter().map(|one| scope.spawn(|| run(one))));
        let changed = scope.spawn(change).join();
        is_done.store(true, Relaxed);
        changed.unwrap();
        clients.into_iter().map(|one| one.join().unwrap()).unzip()
    });
    let (sent, count) = (sent.iter().sum(), lost.concat().len());
    let first = Vec::from_iter(lost.iter().flat_map(|one| one.iter().take(3)));
    assert!(
        count == 0,
        "{count} of {sent} failed; the first of each loop: {first:#?}"
    );
    sent
}
