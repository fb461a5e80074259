//! The clients of a drill: loops of requests whose failures are counted, and a stream that stays open.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use end_to_end::docker::Spec;
use end_to_end::host::Host;
use end_to_end::{http, programs, wait};

/// Between two requests of one loop. Far below the proxies' idle timeout, so their connections stay open.
const PAUSE: Duration = Duration::from_millis(25);

/// The route with an instance on every host. `h2.test` has one, on `h2`.
pub(super) const EVERYWHERE: &str = "all";

/// Accepts any upgrade, then repeats what it reads.
const ECHO: &str = r#"while read -r line && [ ${#line} -gt 1 ]; do :; done
printf 'HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: echo\r\n\r\n'
exec /busybox cat"#;

/// One loop for each pair of a front end and a service.
pub(super) struct Requests(Vec<(Sender<()>, JoinHandle<Tally>)>);

#[derive(Debug, Default)]
struct Tally {
    name: String,
    sent: usize,
    slowest: Duration,
    /// Requests that got no response in time.
    waiting: usize,
    failures: Vec<String>,
}

impl Requests {
    pub(super) fn start<'a>(
        front_ends: impl IntoIterator<Item = &'a Host>,
        services: &[&'static str],
    ) -> Self {
        let mut loops = Vec::new();
        for host in front_ends {
            for &service in services {
                let (running, ended) = mpsc::channel();
                let (name, address) =
                    (format!("{service}.test at {}", host.name), host.front_end());
                let thread = std::thread::spawn(move || {
                    let mut tally = Tally {
                        name,
                        ..Tally::default()
                    };
                    loop {
                        tally.request(address, service);
                        if ended.recv_timeout(PAUSE) != Err(RecvTimeoutError::Timeout) {
                            return tally;
                        }
                    }
                });
                loops.push((running, thread));
            }
        }
        Self(loops)
    }

    /// Ends the loops. Every request must have got the right response.
    #[track_caller]
    pub(super) fn assert_none_failed(self, drill: &str) {
        self.assert_few_waited(drill, 0);
    }

    /// The same, but `waiting_max` requests of each loop may have got no response. That happens on the connections that a
    /// proxy has open to a host when the host vanishes.
    #[track_caller]
    pub(super) fn assert_few_waited(self, drill: &str, waiting_max: usize) {
        let threads: Vec<_> = self.0.into_iter().map(|(_, thread)| thread).collect();
        let tallies: Vec<_> = threads.into_iter().map(|one| one.join().unwrap()).collect();
        let sum = |count: fn(&Tally) -> usize| tallies.iter().map(count).sum::<usize>();
        println!(
            "{drill}: {} requests, {} failed, {} without a response, the slowest took {:.1?}",
            sum(|tally| tally.sent),
            sum(|tally| tally.failures.len()),
            sum(|tally| tally.waiting),
            tallies.iter().map(|tally| tally.slowest).max().unwrap(),
        );
        let is_bad = |tally: &&Tally| !tally.failures.is_empty() || tally.waiting > waiting_max;
        let describe = |tally: &Tally| {
            format!(
                "{}: {} without a response; {:?}",
                tally.name, tally.waiting, tally.failures
            )
        };
        let bad: Vec<_> = tallies.iter().filter(is_bad).map(describe).collect();
        assert!(bad.is_empty(), "{drill}:\n{}", bad.join("\n"));
    }
}

impl Tally {
    fn request(&mut self, front_end: SocketAddr, service: &str) {
        let started = Instant::now();
        let response = http::get_from(front_end, &format!("{service}.test"), "/");
        self.sent += 1;
        self.slowest = self.slowest.max(started.elapsed());
        match response {
            Ok(response) => {
                let instance = response.header("x-instance").unwrap_or_default();
                if response.status != 200 || !instance.starts_with(service) {
                    let status = response.status;
                    self.failures
                        .push(format!("#{}: {status} {instance}", self.sent));
                }
            }
            Err(_) if started.elapsed() >= http::TIMEOUT => self.waiting += 1,
            Err(reason) => self.failures.push(format!("#{}: {reason}", self.sent)),
        }
    }
}

/// An upgraded connection through a front end, as a WebSocket has.
pub(super) struct Stream(BufReader<TcpStream>);

impl Stream {
    /// The container at the far end.
    pub(super) fn server(service: &str) -> Spec {
        let spec = Spec::web(service)
            .label("muster.route", &format!("{service}.test"))
            .option(&format!(
                "--volume={}:/busybox",
                programs::busybox().display()
            ))
            .option("--entrypoint=/busybox");
        let words = "nc -ll -p 8080 -e /busybox sh -c".split(' ');
        words.chain([ECHO]).fold(spec, Spec::arg)
    }

    pub(super) fn open(host: &Host, service: &str) -> Self {
        wait::until(&format!("a stream to {service}"), wait::LONG, || {
            let mut stream = TcpStream::connect(host.front_end()).unwrap();
            stream.set_read_timeout(Some(wait::LONG)).unwrap();
            let head = format!(
                "GET / HTTP/1.1\r\nHost: {service}.test\r\nConnection: upgrade\r\nUpgrade: echo\r\n\r\n"
            );
            stream.write_all(head.as_bytes()).unwrap();
            let mut stream = BufReader::new(stream);
            let lines = (&mut stream).lines().map_while(Result::ok);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            match head.first() {
                Some(status) if status.starts_with("HTTP/1.1 101") => Ok(Self(stream)),
                _ => Err(head.join("\n")),
            }
        })
    }

    #[track_caller]
    pub(super) fn assert_open(&mut self) {
        self.0.get_mut().write_all(b"stream message\n").unwrap();
        let mut line = String::new();
        self.0.read_line(&mut line).unwrap();
        assert_eq!(line, "stream message\n", "the stream was closed");
    }
}
