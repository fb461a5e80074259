//! How connections through `muster link` end when one of the programs in between does.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::Command;
use std::time::Duration;

use end_to_end::process::{Process, Signal, kill_by_pid};
use end_to_end::wait;

use super::services::{await_server, link, server};
use super::store::{folder, run};
use crate::fleet::Host;
use crate::relay::{await_refused, loopback, record, register, state};

const RESET: Result<usize, ErrorKind> = Err(ErrorKind::ConnectionReset);

fn host_with_grant() -> Host {
    let mut host = Host::new("h1");
    host.start();
    run(&host, "grant add shop --connect web").expect("a grant");
    host
}

fn connect(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).expect("a connection");
    stream.set_read_timeout(Some(wait::LONG)).expect("a socket");
    stream
}

fn rest(mut stream: impl std::io::Read) -> Result<usize, ErrorKind> {
    (stream.read_to_end(&mut Vec::new())).map_err(|error| error.kind())
}

#[test]
fn a_client_that_resets_at_once_and_a_killed_link_or_relay_leave_no_clean_end() {
    let (host, address) = (host_with_grant(), loopback());
    let service = TcpListener::bind(address).unwrap();
    register(&host, &record("h1", address));
    let open = || {
        let (mut process, address) = link(&host, "shop");
        process.wait_line("leads to web", wait::LONG);
        (process, address)
    };
    let accept = || {
        let (stream, _) = service.accept().unwrap();
        stream.set_read_timeout(Some(wait::LONG)).unwrap();
        stream
    };
    let converse = |address| {
        let (mut client, mut byte) = (connect(address), [0]);
        let mut server = accept();
        server.write_all(b"a").unwrap();
        client.read_exact(&mut byte).unwrap();
        client.write_all(b"b").unwrap();
        server.read_exact(&mut byte).unwrap();
        (client, server)
    };
    let (mut process, address) = open();
    for _ in 0..20 {
        let mut client = connect(address);
        client.write_all(b"half").unwrap();
        rustix::net::sockopt::set_socket_linger(&client, Some(Duration::ZERO)).unwrap();
        drop(client);
        assert_eq!(rest(accept()), RESET);
    }

    let (client, server) = converse(address);
    process.kill();
    assert_eq!([rest(client), rest(server)], [RESET; 2]);

    let (_process, address) = open();
    let (client, server) = converse(address);
    kill_by_pid(state(&host).pid.cast_unsigned());
    assert_eq!([rest(client), rest(server)], [RESET; 2]);
}

#[test]
fn a_stopping_link_accepts_no_more_and_ends_with_its_last_connection_or_a_second_signal() {
    let host = host_with_grant();
    server(&host, "h1", 1, 10);
    for is_forced in [false, true] {
        let (mut process, address) = link(&host, "shop");
        let mut session = await_server(address, 1);
        process.signal(Signal::TERM);
        await_refused(address);
        assert_eq!(session.echo(), Ok(()));
        if is_forced {
            process.signal(Signal::TERM);
            assert_eq!(session.end(), RESET);
        } else {
            session.close();
        }
        assert_eq!(process.wait_exit(wait::LONG).success(), !is_forced);
    }
}

/// Relays and links of earlier versions are such programs too.
#[test]
fn a_program_without_marks_gets_only_the_data_from_a_relay_or_a_link() {
    let host = host_with_grant();
    server(&host, "h1", 1, 10);
    let (_process, address) = link(&host, "shop");
    await_server(address, 1);
    let mut stream = UnixStream::connect(folder(&host, "shop").join("web.sock")).unwrap();
    stream.write_all(b"ping").unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    assert_eq!(std::io::read_to_string(stream).unwrap(), "\u{1}ping");

    let (grant, address) = (tempfile::tempdir().unwrap(), loopback());
    let relay = UnixListener::bind(grant.path().join("web.sock")).unwrap();
    let mut command = Command::new(&host.program);
    command.args(["link", "web", "--listen", &address.to_string(), "--grant"]);
    let mut process = Process::spawn("link", command.arg(grant.path()));
    process.wait_line("waiting for", wait::LONG);
    let mut client = connect(address);
    client.write_all(b"ping").unwrap();
    client.shutdown(Shutdown::Write).unwrap();
    let (mut stream, _) = relay.accept().unwrap();
    assert_eq!(std::io::read_to_string(&stream).unwrap(), "ping");
    stream.write_all(b"pong").unwrap();
    drop(stream);
    assert_eq!(std::io::read_to_string(client).unwrap(), "pong");
}
