//! Both ends of a connection see the same through two relays, and through a link, as they see directly.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::thread;
use std::time::Duration;

use end_to_end::wait;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::{listen, loopback, pair, record, register};
use crate::grants::services::link;

const SEEDS: u64 = 160;
/// Conversations that share the link at one time.
const LANES: u64 = 4;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Ending {
    /// Half-closes after its last byte.
    Shutdown,
    /// Half-closes, and speaks, only after the other end has half-closed.
    Reply,
    /// Resets directly after its last piece, once both ends have read all before it.
    Reset,
    /// Leaves the end to the other's reset.
    None,
}

/// What one end does: it sends each piece after its pause.
struct Part {
    pieces: Vec<(Duration, Vec<u8>)>,
    ending: Ending,
}

/// What one end has read, and the error that ended it.
type Seen = (usize, u32, Option<ErrorKind>);

fn parts(seed: u64) -> [Part; 2] {
    use Ending::{None, Reply, Reset, Shutdown};
    let mut random = StdRng::seed_from_u64(seed);
    let all = [
        [Shutdown, Shutdown],
        [Shutdown, Reply],
        [Shutdown, Reset],
        [None, Reset],
    ];
    let mut endings = all[random.random_range(..all.len())];
    endings.rotate_left(random.random_range(..2));
    endings.map(|ending| {
        let mut piece = |bits_max: u32| {
            let bits = random.random_range(1..=bits_max);
            let block = random.random::<[u8; 31]>();
            let length = random.random_range(1..1 << bits);
            let mut bytes = block.repeat(length / block.len() + 1);
            bytes.truncate(length);
            let pause = random.random_range(0..4_u64).saturating_sub(1).pow(2);
            (Duration::from_millis(pause), bytes)
        };
        let mut pieces = Vec::from_iter((0..seed % 7).map(|_| piece(21)));
        pieces.extend((ending == Reset).then(|| piece(11)));
        Part { pieces, ending }
    })
}

/// Plays the part `own` of a conversation. `read` counts the bytes that each end has read.
fn play(stream: TcpStream, parts: &[Part; 2], own: usize, read: &[AtomicUsize; 2]) -> Seen {
    let (part, other) = (&parts[own], &parts[1 - own]);
    let total = |pieces: &[(Duration, Vec<u8>)]| pieces.iter().map(|one| one.1.len()).sum();
    stream.set_nodelay(true).expect("a socket");
    stream.set_read_timeout(Some(wait::LONG)).expect("a socket");
    let send = |pieces: &[(Duration, Vec<u8>)]| {
        for (pause, bytes) in pieces {
            thread::sleep(*pause);
            (&stream).write_all(bytes).expect("a write");
        }
    };
    let receive = |limit: usize| {
        let (mut sum, mut buffer) = (0, vec![0; 100_000]);
        let error = loop {
            match (read[own].load(SeqCst) < limit).then(|| (&stream).read(&mut buffer)) {
                None | Some(Ok(0)) => break None,
                Some(Ok(count)) => {
                    sum = crc32c::crc32c_append(sum, &buffer[..count]);
                    read[own].fetch_add(count, SeqCst);
                }
                Some(Err(error)) => break Some(error.kind()),
            }
        };
        (read[own].load(SeqCst), sum, error)
    };
    if part.ending == Ending::Reply {
        let seen = receive(usize::MAX);
        send(&part.pieces);
        return seen;
    }
    let count = part.pieces.len() - usize::from(part.ending == Ending::Reset);
    let (first, last) = part.pieces.split_at(count);
    let seen = thread::scope(|scope| {
        scope.spawn(|| {
            send(first);
            if part.ending == Ending::Shutdown {
                stream.shutdown(Shutdown::Write).expect("a half-close");
            }
        });
        receive(match other.ending {
            Ending::None => total(&other.pieces),
            _ => usize::MAX,
        })
    });
    if part.ending == Ending::Reset {
        wait::until("the other end", wait::LONG, || {
            let has_read = read[1 - own].load(SeqCst) == total(first);
            has_read.then_some(()).ok_or_else(String::new)
        });
        send(last);
        rustix::net::sockopt::set_socket_linger(&stream, Some(Duration::ZERO)).expect("a socket");
        drop(stream);
    }
    seen
}

fn converse(parts: &[Part; 2], address: SocketAddr, server: &TcpListener) -> [Seen; 2] {
    let read = [0, 0].map(AtomicUsize::new);
    let client = TcpStream::connect(address).expect("a connection");
    let (accepted, _) = server.accept().expect("a connection");
    thread::scope(|scope| {
        let server = scope.spawn(|| play(accepted, parts, 1, &read));
        [
            play(client, parts, 0, &read),
            server.join().expect("no panic"),
        ]
    })
}

#[test]
fn random_conversations_end_as_they_do_without_the_relays() {
    let [h1, h2] = pair();
    let lanes = Vec::from_iter((0..LANES).map(|_| {
        let direct = loopback();
        let server = TcpListener::bind(direct).unwrap();
        let target = register(&h2, &record("h2", direct));
        (server, direct, listen(&h1, &[&target]))
    }));
    compare(&lanes);
}

#[test]
fn random_conversations_end_as_they_do_without_a_link() {
    for node in ["h1", "h2"] {
        let [h1, h2] = pair();
        let direct = loopback();
        let server = TcpListener::bind(direct).unwrap();
        register(&h2, &record(node, direct));
        let (mut process, linked) = link(&h1, "");
        process.wait_line("leads to web", wait::LONG);
        compare(&[(server, direct, linked)]);
    }
}

/// Each lane has a server, its own address, and the address that leads to it.
fn compare(lanes: &[(TcpListener, SocketAddr, SocketAddr)]) {
    let (resets, count) = (AtomicUsize::new(0), lanes.len() as u64);
    thread::scope(|scope| {
        for (lane, (server, direct, relayed)) in (0..).zip(lanes) {
            let resets = &resets;
            scope.spawn(move || {
                for seed in (0..SEEDS).filter(|seed| seed % count == lane) {
                    let parts = parts(seed);
                    let expected = converse(&parts, *direct, server);
                    assert_eq!(converse(&parts, *relayed, server), expected, "seed {seed}");
                    let is_reset = |seen: &Seen| seen.2 == Some(ErrorKind::ConnectionReset);
                    resets.fetch_add(expected.iter().filter(|one| is_reset(one)).count(), SeqCst);
                }
            });
        }
    });
    assert!(resets.into_inner() > 40);
}
