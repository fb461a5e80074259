//! The relay. This file has the helpers for hosts without a proxy: a test writes the listeners, as confd does, and calls them
//! over TCP. `listeners`, `requests` and `containers` test it with confd and the proxies.

mod bad_input;
mod containers;
mod delays;
mod life;
mod listeners;
mod requests;
mod restarts;
mod transparency;

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::thread;

use catalog::record::Record;
use catalog::relay::{
    Address, CONTROL_SOCKET, FOLDER, Listener, Listeners, SYNC, State, Target, listeners_file,
};
use end_to_end::{port, wait};
use serde_json::json;

use crate::fleet::Host;

pub(crate) fn pair() -> [Host; 2] {
    let mut hosts = ["h1", "h2"].map(Host::new);
    hosts[0].start();
    let token = hosts[0].invite(&[]);
    hosts[1].join(&token);
    hosts
}

fn folder(host: &Host) -> PathBuf {
    host.data().join(FOLDER)
}

fn try_state(host: &Host) -> Result<State, String> {
    let ask = || {
        let mut stream = UnixStream::connect(folder(host).join(CONTROL_SOCKET))?;
        stream.write_all(&[SYNC])?;
        Ok::<_, std::io::Error>(serde_json::from_reader(stream)?)
    };
    ask().map_err(|error| error.to_string())
}

pub(crate) fn state(host: &Host) -> State {
    wait::until("the relay", wait::LONG, || try_state(host))
}

pub(crate) fn loopback() -> SocketAddr {
    ([127, 0, 0, 1], port::free()).into()
}

/// The record of a server on a host's loopback.
pub(crate) fn record(node: &str, server: SocketAddr) -> Record {
    let name = format!("port-{}", server.port());
    let record = json!({"version": 1, "id": name, "instance": name, "name": "web", "node": node, "address": server.ip(),
        "addresses": [{"address": server.ip(), "family": "ipv4"}], "port": server.port(), "proto": "tcp",
        "port_name": "80", "weight": 100, "priority": 10, "state": "up", "tags": [], "meta": {}, "updated_at": ""});
    serde_json::from_value(record).expect("a record")
}

fn key(record: &Record) -> String {
    format!("/services/web/{}", record.instance)
}

pub(crate) fn register(member: &Host, record: &Record) -> Target {
    member.put(&key(record), &record.to_json());
    Target::of(record)
}

/// Gives a host a listener for the first target. The others stand in for it.
pub(crate) fn listen(host: &Host, targets: &[&Target]) -> SocketAddr {
    let address = loopback();
    let name = address.to_string();
    let listener = Listener {
        address: Address::Tcp(address),
        destination: targets[0].clone().into(),
        group: Some(name.clone()),
        has_alternative: targets.len() > 1,
    };
    let group = Vec::from_iter(targets.iter().copied().cloned());
    let table = Listeners {
        listeners: vec![listener],
        groups: [(name.clone(), group)].into(),
    };
    write_table(host, &name, &table);
    assert_eq!(state(host).unbound, []);
    address
}

/// Waits for the host's relay, and replaces one of its tables.
fn write_table(host: &Host, name: &str, table: &Listeners) {
    state(host);
    replace_file(host, &listeners_file("test", name), &json!(table));
}

/// Replaces a file in the relay's folder in one step.
fn replace_file(host: &Host, name: &str, content: &serde_json::Value) {
    let file = folder(host).join(name);
    std::fs::write(file.with_extension("test"), content.to_string()).expect("a table");
    std::fs::rename(file.with_extension("test"), file).expect("a table");
}

/// Starts a server that sends its `name` and then echoes.
pub(crate) fn echo_at(address: SocketAddr, name: u8) -> SocketAddr {
    let listener = TcpListener::bind(address).expect("a port");
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            thread::spawn(move || {
                stream.write_all(&[name])?;
                std::io::copy(&mut &stream, &mut &stream)
            });
        }
    });
    address
}

/// An echo server of `node`, and its address on `from`.
fn echo_through(from: &Host, node: &str, name: u8) -> SocketAddr {
    let target = register(from, &record(node, echo_at(loopback(), name)));
    let address = listen(from, &[&target]);
    Session::await_open(address);
    address
}

/// A connection to an echo server.
pub(crate) struct Session {
    pub(crate) stream: TcpStream,
    pub(crate) server: u8,
}

impl Session {
    pub(crate) fn open(address: SocketAddr) -> Result<Self, ErrorKind> {
        let open = || {
            let (mut stream, mut name) = (TcpStream::connect(address)?, [0]);
            stream.set_read_timeout(Some(wait::LONG))?;
            stream.read_exact(&mut name)?;
            let [server] = name;
            Ok(Self { stream, server })
        };
        open().map_err(|error: std::io::Error| error.kind())
    }

    pub(crate) fn await_open(address: SocketAddr) -> Self {
        wait::until("a connection", wait::LONG, || {
            Self::open(address).map_err(|kind| kind.to_string())
        })
    }

    pub(crate) fn echo(&mut self) -> Result<(), ErrorKind> {
        let mut echo = [0; 4];
        let sent = self.stream.write_all(b"ping");
        let read = sent.and_then(|()| self.stream.read_exact(&mut echo));
        read.map(|()| assert_eq!(&echo, b"ping"))
            .map_err(|error| error.kind())
    }

    /// How the connection ends without further input.
    pub(crate) fn end(&mut self) -> Result<usize, ErrorKind> {
        self.stream.read(&mut [0]).map_err(|error| error.kind())
    }

    pub(crate) fn close(mut self) {
        self.stream.shutdown(Shutdown::Write).expect("open");
        assert_eq!(self.end(), Ok(0));
    }
}

pub(crate) fn await_refused(address: SocketAddr) {
    wait::until("a refusal", wait::LONG, || match Session::open(address) {
        Err(ErrorKind::ConnectionRefused) => Ok(()),
        other => Err(format!("{:?}", other.err())),
    });
}

#[test]
fn another_instance_stands_in_for_one_that_refuses_until_that_is_back() {
    let [h1, _h2] = pair();
    let (absent, here) = (loopback(), echo_at(loopback(), b'h'));
    let servers = [
        ("h2", absent),
        ("h2", echo_at(loopback(), b't')),
        ("h1", here),
    ];
    let [dead, there, here] = servers.map(|(node, at)| register(&h1, &record(node, at)));
    Session::await_open(listen(&h1, &[&there]));
    let addresses = [(&there, b't'), (&here, b'h')].map(|(stand_in, name)| {
        let address = listen(&h1, &[&dead, stand_in]);
        let mut session = Session::open(address).unwrap();
        assert_eq!((session.server, session.echo()), (name, Ok(())));
        await_refused(address);
        session.close();
        address
    });
    echo_at(absent, b'b');
    for address in addresses {
        assert_eq!(Session::await_open(address).server, b'b');
    }
}

#[test]
fn the_only_instance_keeps_its_address_after_a_connection_that_it_had_no_room_for() {
    let [h1, _h2] = pair();
    let (server, at) = (TcpListener::bind(loopback()).unwrap(), loopback());
    let busy = server.local_addr().unwrap();
    let [busy_one, other] = [busy, echo_at(at, b'o')].map(|at| register(&h1, &record("h2", at)));
    Session::await_open(listen(&h1, &[&other]));
    rustix::net::listen(&server, 0).unwrap();
    let _queued = TcpStream::connect(busy).unwrap();
    let alone = listen(&h1, &[&busy_one]);
    for _ in 0..3 {
        assert_eq!(Session::open(alone).err(), Some(ErrorKind::ConnectionReset));
    }
    // With another instance, the proxy must go there at once.
    await_refused(listen(&h1, &[&busy_one, &other]));
}
