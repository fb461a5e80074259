//! Links between members in one process, over real sockets.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use end_to_end::authority::{Authority, Holder, Pair};
use store_member::effects::Envelope;
use store_member::peer::PeerMessage;
use store_member::response::MemberInfo;

use transport::tls::{Allowed, CertificateFiles, Settings, TlsReloader};

use super::*;
use crate::replica::driver::inbox::DriverMessage;
use crate::replica::driver::outbox::Outbox;
use crate::replica::peers::message::samples::{append, heartbeat};

/// Many times the duration of any step here.
const LONG: Duration = Duration::from_secs(20);

/// One end of a pair of members.
struct End {
    directory: Arc<Directory>,
    inbox: Arc<Inbox>,
    outbox: Outbox,
    counters: Arc<PeerCounters>,
    peers: Option<Peers>,
}

fn end(own: Identity, listener: TcpListener, other: u64, url: &TcpListener) -> End {
    end_over(None, own, listener, other, url)
}

fn end_over(
    tls: Option<Arc<TlsReloader>>,
    own: Identity,
    listener: TcpListener,
    other: u64,
    url: &TcpListener,
) -> End {
    let inbox = Arc::new(Inbox::default());
    let directory = Arc::new(Directory::new(own.member, Arc::default()));
    let mut there = member(other, url);
    if tls.is_some() {
        there.peer_urls[0] = there.peer_urls[0].replace("http", "https");
    }
    directory.set(&[there], BTreeSet::new());
    let counters = Arc::clone(&directory.others()[&other].counters);
    let known = Arc::clone(&directory);
    let listener = PeerListener {
        bound: listener.into(),
        secure: tls.is_some(),
    };
    let peers = Peers::start(
        own,
        vec![listener],
        Dialer {
            tls,
            source_ip: None,
            manager: None,
        },
        known,
        Arc::clone(&inbox),
    )
    .unwrap();
    End {
        outbox: Outbox::new(Arc::clone(&directory), Arc::clone(&inbox)),
        directory,
        inbox,
        counters,
        peers: Some(peers),
    }
}

fn member(id: u64, listener: &TcpListener) -> MemberInfo {
    let url = format!("http://{}", listener.local_addr().unwrap());
    MemberInfo {
        id,
        name: "other".to_owned(),
        peer_urls: vec![url],
        client_urls: Vec::new(),
        learner: false,
    }
}

fn listener() -> TcpListener {
    TcpListener::bind(("127.0.0.1", 0)).unwrap()
}

const fn id(cluster: u64, member: u64) -> Identity {
    Identity { cluster, member }
}

/// Member 1 of cluster 7 and the other, which knows it as member 1.
fn pair(other: Identity) -> (End, End) {
    let (one, two) = (listener(), listener());
    let (one_clone, two_clone) = (one.try_clone().unwrap(), two.try_clone().unwrap());
    (
        end(id(7, 1), one, 2, &two_clone),
        end(other, two, 1, &one_clone),
    )
}

impl End {
    fn send(&self, to: u64, message: PeerMessage) {
        self.outbox.send([Envelope { to, message }]);
    }

    /// The next peer events: a received message, or `None` for "unreachable".
    fn receive(&self, until: impl Fn(&[Option<PeerMessage>]) -> bool) -> Vec<Option<PeerMessage>> {
        let deadline = Instant::now() + LONG;
        let mut received = Vec::new();
        while !until(&received) {
            assert!(Instant::now() < deadline, "received only {received:?}");
            let mut messages = Vec::new();
            self.inbox.wait(Some(deadline));
            self.inbox.drain_into(&mut messages);
            received.extend(messages.into_iter().filter_map(|message| match message {
                DriverMessage::Peer { message, .. } => Some(Some(message)),
                DriverMessage::PeerUnreachable(_) => Some(None),
                _ => None,
            }));
        }
        received
    }

    /// Drains the inbox, and returns whether it reported a peer as down.
    fn has_reported_down(&self) -> bool {
        let mut messages = Vec::new();
        self.inbox.drain_into(&mut messages);
        (messages.iter()).any(|message| matches!(message, DriverMessage::PeerDown(_)))
    }

    fn wait(&self, what: &str, holds: impl Fn(&PeerCounters) -> bool) {
        let deadline = Instant::now() + LONG;
        while !holds(&self.counters) {
            assert!(Instant::now() < deadline, "{what}: {:?}", self.counters);
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}

#[test]
fn entries_arrive_in_order_and_pings_are_answered() {
    let (one, two) = pair(id(7, 2));
    one.wait("connected", |counters| counters.connected.get() == 1);
    let sizes = [1, 200_000, 30, 3_000_000, 7];
    for bytes in sizes {
        one.send(2, append(2, 1, bytes));
    }
    let wanted: Vec<_> = sizes
        .iter()
        .map(|&bytes| Some(append(2, 1, bytes)))
        .collect();
    assert_eq!(
        two.receive(|received| received.len() >= sizes.len()),
        wanted
    );
    one.wait("a pong", |counters| counters.round_trip.count() > 0);
    two.wait("bytes", |counters| {
        counters.received_bytes.get() > 3_000_000
    });
    assert_eq!(one.counters.sent_failures.get(), 0);
}

#[test]
fn urgent_messages_are_queued_until_the_first_stream() {
    let (one, two) = pair(id(7, 2));
    one.send(2, heartbeat(2, 1));
    let received = two.receive(|received| !received.is_empty());
    assert_eq!(received, [Some(heartbeat(2, 1))]);
}

#[test]
fn a_peer_that_comes_back_is_connected_again() {
    let (one, two) = (listener(), listener());
    let (one_clone, two_clone) = (one.try_clone().unwrap(), two.try_clone().unwrap());
    let here = end(id(7, 1), one, 2, &two_clone);
    let mut there = end(id(7, 2), two, 1, &one_clone);
    here.wait("connected", |counters| counters.connected.get() == 1);
    there.peers.take().unwrap().stop();
    here.wait("disconnected", |counters| counters.connected.get() == 0);
    let received = here.receive(|received| !received.is_empty());
    assert_eq!(received, [None], "raft is notified");
    here.send(2, append(2, 1, 1));
    assert_eq!(
        here.receive(|received| !received.is_empty()),
        [None],
        "no stream"
    );

    let again = end(id(7, 2), two_clone.try_clone().unwrap(), 1, &one_clone);
    here.wait("connected again", |counters| counters.connected.get() == 1);
    here.send(2, append(2, 1, 5));
    let received = again.receive(|received| !received.is_empty());
    assert_eq!(received, [Some(append(2, 1, 5))]);
}

/// A member does that while it exits, and needs its leader again a moment later.
#[test]
fn a_peer_that_closes_connections_without_a_reply_is_dialled_again_soon() {
    let two = listener();
    let here = end(id(7, 1), listener(), 2, &two);
    std::thread::spawn(move || {
        for mut stream in two.incoming().flatten() {
            let _ = stream.read_exact(&mut [0; hello::HELLO_BYTES]);
        }
    });
    // With the pause after a rejection, these would take longer than the wait.
    here.wait("dials", |counters| counters.sent_failures.get() >= 10);
}

#[test]
fn a_peer_that_has_exited_is_reported_as_down() {
    let (here, mut there) = pair(id(7, 2));
    here.wait("connected", |counters| counters.connected.get() == 1);
    there.wait("connected", |counters| counters.connected.get() == 1);
    assert!(!here.has_reported_down());
    there.peers.take().unwrap().stop();
    here.wait("reported as down", |_| here.has_reported_down());
}

#[test]
fn a_peer_whose_connections_end_but_whose_port_is_open_is_not_down() {
    let (one, two) = (listener(), listener());
    let (one_clone, two_clone) = (one.try_clone().unwrap(), two.try_clone().unwrap());
    let here = end(id(7, 1), one, 2, &two_clone);
    let mut there = end(id(7, 2), two, 1, &one_clone);
    here.wait("connected", |counters| counters.connected.get() == 1);
    there.peers.take().unwrap().stop();
    here.wait("disconnected", |counters| counters.connected.get() == 0);
    let _again = end(id(7, 2), two_clone, 1, &one_clone);
    here.wait("connected again", |counters| counters.connected.get() == 1);
    assert!(!here.has_reported_down());
}

#[test]
fn a_peer_whose_port_is_closed_is_down_only_once_its_own_stream_has_ended() {
    let (one, two) = (listener(), listener());
    let one_clone = one.try_clone().unwrap();
    let here = end(id(7, 1), one, 2, &two);
    let mut there = end(id(7, 2), listener(), 1, &one_clone);
    here.wait("its stream", |counters| counters.received_bytes.get() > 0);
    drop(two);
    let before = here.counters.sent_failures.get();
    here.wait("refusals", |counters| {
        counters.sent_failures.get() >= before + 3
    });
    assert!(!here.has_reported_down());
    there.peers.take().unwrap().stop();
    here.wait("reported as down", |_| here.has_reported_down());
}

#[test]
fn the_only_member_takes_messages_only_after_it_has_added_the_sender() {
    let (one, two) = (listener(), listener());
    let (one_clone, two_clone) = (one.try_clone().unwrap(), two.try_clone().unwrap());
    let here = end(id(7, 1), one, 2, &two_clone);
    here.directory
        .set(&[member(1, &one_clone)], BTreeSet::new());
    let other = end(id(7, 2), two, 1, &one_clone);
    let is_delivered = || {
        other.send(1, append(1, 2, 9));
        let mut messages = Vec::new();
        here.inbox.drain_into(&mut messages);
        (messages.iter()).any(|message| matches!(message, DriverMessage::Peer { .. }))
    };
    other.wait("a stream to end", |counters| {
        assert!(!is_delivered());
        counters.sent_failures.get() > 0
    });
    let both = [member(1, &one_clone), member(2, &two_clone)];
    here.directory.set(&both, BTreeSet::new());
    other.wait("a delivery", |_| is_delivered());
}

#[test]
fn a_moved_peer_is_reconnected_and_a_removed_one_is_dropped() {
    let (one, two, elsewhere) = (listener(), listener(), listener());
    let (one_clone, two_clone) = (one.try_clone().unwrap(), two.try_clone().unwrap());
    let there = elsewhere.try_clone().unwrap();
    let here = end(id(7, 1), one, 2, &two_clone);
    let _before = end(id(7, 2), two, 1, &one_clone);
    here.wait("connected", |counters| counters.connected.get() == 1);
    let moved = end(id(7, 2), elsewhere, 1, &one_clone);
    here.directory.set(&[member(2, &there)], BTreeSet::new());
    here.wait("disconnected or connected again", |_| {
        here.send(2, append(2, 1, 9));
        let mut messages = Vec::new();
        moved.inbox.drain_into(&mut messages);
        messages
            .iter()
            .any(|message| matches!(message, DriverMessage::Peer { .. }))
    });
    here.directory.set(&[], BTreeSet::new());
    here.wait("let go", |counters| counters.connected.get() == 0);
}

#[test]
fn peers_with_a_wrong_cluster_or_member_id_are_refused() {
    for outsider in [id(8, 2), id(7, 3)] {
        let (one, two) = pair(outsider);
        one.wait("refused", |counters| counters.sent_failures.get() > 0);
        assert_eq!(one.counters.connected.get(), 0, "{outsider:?}");
        if outsider.cluster != 7 {
            two.wait("refused", |counters| counters.sent_failures.get() > 0);
            assert_eq!(two.counters.connected.get(), 0);
        }
    }
}

#[test]
fn a_removed_member_is_notified_and_its_stream_ended() {
    let (one, two) = pair(id(7, 2));
    one.wait("connected", |counters| counters.connected.get() == 1);
    two.wait("connected", |counters| counters.connected.get() == 1);
    one.directory.set(&[], BTreeSet::from([2]));
    let member_list = |sent: &Option<PeerMessage>| *sent == Some(PeerMessage::Removed);
    let received = two.receive(|received| received.iter().any(member_list));
    assert_eq!(received.into_iter().filter(member_list).count(), 1);
}

/// Sends these bytes to the listener and waits until it closes the connection.
fn closed(there: SocketAddr, sent: &[u8]) {
    let mut stream = TcpStream::connect(there).unwrap();
    stream.set_read_timeout(Some(LONG)).unwrap();
    // Closed half way is closed.
    let _ = stream.write_all(sent);
    let mut received = Vec::new();
    if let Err(error) = stream.read_to_end(&mut received) {
        let waited = matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut);
        assert!(!waited, "{:?} is listened to", &sent[..sent.len().min(60)]);
    }
}

/// Clients that use another protocol, and clients that send a valid hello.
#[test]
fn garbage_is_closed_and_harms_no_member() {
    let (one, two) = (listener(), listener());
    let (one_clone, two_clone) = (one.try_clone().unwrap(), two.try_clone().unwrap());
    let there = one.local_addr().unwrap();
    let here = end(id(7, 1), one, 2, &two_clone);
    let other = end(id(7, 2), two, 1, &one_clone);
    here.wait("connected", |counters| counters.connected.get() == 1);
    other.wait("connected", |counters| counters.connected.get() == 1);

    let greeting = |cluster: u64, member: u64, to: u64| {
        let hello = hello::Hello {
            version: hello::VERSION,
            from: id(cluster, member),
            to,
        };
        hello.encode().to_vec()
    };
    let frame = |announced: u32, body: &[u8]| {
        let checksum = crc32c::crc32c(body);
        [&announced.to_be_bytes()[..], &checksum.to_be_bytes(), body].concat()
    };
    let mut numbers = 1_u32;
    let random: Vec<u8> = std::iter::repeat_with(|| {
        // The linear congruential generator of Numerical Recipes.
        numbers = numbers.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        numbers.to_be_bytes()[0]
    })
    .take(1 << 20)
    .collect();
    let known = |frame: Vec<u8>| [greeting(7, 9, 1), frame].concat();
    for sent in [
        b"GET / HTTP/1.1\r\nHost: somewhere\r\nAccept: anything\r\n\r\n".to_vec(),
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0\0\0\0\x04\x01\0\0\0\0".to_vec(),
        [b"\x16\x03\x01\x02\0\x01\0\x01\xfc\x03\x03", &random[..512]].concat(),
        random.clone(),
        vec![0; 1 << 20],
        greeting(8, 2, 1),
        greeting(7, 1, 1),
        greeting(7, 2, 3),
        greeting(0, 0, 0),
        known(frame(0, &[])),
        known(frame(u32::MAX, &[])),
        known(frame((64 << 20) + 1, &random)),
        known(frame(1, &[9])),
        known(frame(9, &random[..9])),
        known([&5_u32.to_be_bytes(), &random[..100]].concat()),
        known(frame(300, &[&[0][..], &random[..299]].concat())),
    ] {
        closed(there, &sent);
    }
    // Incomplete frames from unknown members: the server waits for one, and has no memory for a second.
    let half = |member: u64| {
        let large = [&[0][..], &random].concat();
        [greeting(7, member, 1), frame(40 << 20, &large)].concat()
    };
    let mut both = [10, 11].map(|member| {
        let mut stream = TcpStream::connect(there).unwrap();
        let _ = stream.write_all(&half(member));
        stream
    });
    let deadline = Instant::now() + LONG;
    while both.iter_mut().all(|stream| stream.write_all(&[0]).is_ok()) {
        assert!(Instant::now() < deadline, "both are listened to");
        std::thread::sleep(Duration::from_millis(5));
    }

    // More silent connections than the limit of concurrent handshakes.
    let silent: Vec<_> = (0..100)
        .map(|_| TcpStream::connect(there).unwrap())
        .collect();
    other.send(1, append(1, 2, 3_000_000));
    assert_eq!(
        here.receive(|received| !received.is_empty()),
        [Some(append(1, 2, 3_000_000))]
    );
    drop((both, silent));
    assert_eq!(here.counters.connected.get(), 1);
    assert_eq!(other.counters.connected.get(), 1);
}

#[tokio::test]
async fn a_joining_member_can_fetch_the_member_list() {
    let (here, there) = (listener(), listener());
    let url = Address::http(here.local_addr().unwrap());
    let end = end(id(7, 1), here, 2, &there);
    let member_list = inquiry::fetch_members(&url, &Dialer::default())
        .await
        .unwrap();
    assert_eq!(member_list.responder, id(7, 1));
    assert_eq!(member_list.members, [member(2, &there)]);
    drop(end);
    // Something else listens there.
    let url = Address::http(there.local_addr().unwrap());
    let outsider = std::thread::spawn(move || drop(there.accept()));
    let error = inquiry::fetch_members(&url, &Dialer::default())
        .await
        .unwrap_err();
    outsider.join().unwrap();
    let refused = matches!(
        error,
        inquiry::InquiryError::Refused(_) | inquiry::InquiryError::Connect(_)
    );
    assert!(refused, "{error:?}");
}

/// Two members over TLS, the second one with a certificate of its own making.
fn pair_over_tls(
    folder: &std::path::Path,
    second: impl FnOnce(&mut Authority) -> Pair,
    allowed: &Allowed,
) -> (End, End) {
    let mut authority = Authority::new(folder, "authority");
    let first = authority.issue("first", Holder::default());
    let second = second(&mut authority);
    let reloader = |pair: Pair| {
        let settings = Settings {
            certificate: Some(CertificateFiles {
                certificate: pair.certificate,
                key: pair.key,
            }),
            authorities: Some(folder.join("authority.pem")),
            allowed: allowed.clone(),
            outbound: true,
            ..Settings::default()
        };
        Some(TlsReloader::new("peer", settings, None).unwrap())
    };
    let (one, two) = (listener(), listener());
    let (one_clone, two_clone) = (one.try_clone().unwrap(), two.try_clone().unwrap());
    (
        end_over(reloader(first), id(7, 1), one, 2, &two_clone),
        end_over(reloader(second), id(7, 2), two, 1, &one_clone),
    )
}

#[test]
fn peers_exchange_messages_over_tls_in_both_directions() {
    let folder = tempfile::tempdir().unwrap();
    let second = |authority: &mut Authority| authority.issue("second", Holder::default());
    let (one, two) = pair_over_tls(folder.path(), second, &Allowed::All);
    one.wait("connected", |counters| counters.connected.get() == 1);
    two.wait("connected", |counters| counters.connected.get() == 1);
    one.send(2, append(2, 1, 3_000_000));
    assert_eq!(
        two.receive(|received| !received.is_empty()),
        [Some(append(2, 1, 3_000_000))]
    );
    two.send(1, append(1, 2, 5));
    assert_eq!(
        one.receive(|received| !received.is_empty()),
        [Some(append(1, 2, 5))]
    );
}

#[test]
fn a_peer_with_a_wrong_certificate_is_refused() {
    let names = || Allowed::CommonNames(vec!["somebody".to_owned()]);
    let outsider: fn(&mut Authority) -> Pair = |authority| {
        authority.issue(
            "2",
            Holder {
                name: "stranger",
                ..Holder::default()
            },
        )
    };
    let expired: fn(&mut Authority) -> Pair = |authority| {
        authority.issue(
            "2",
            Holder {
                days: -1,
                ..Holder::default()
            },
        )
    };
    let elsewhere: fn(&mut Authority) -> Pair = |authority| {
        authority.issue(
            "2",
            Holder {
                hosts: &["10.9.8.7"],
                ..Holder::default()
            },
        )
    };
    for (second, allowed) in [
        (outsider, names()),
        (expired, Allowed::All),
        (elsewhere, Allowed::All),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let (one, two) = pair_over_tls(folder.path(), second, &allowed);
        one.wait("refused", |counters| counters.sent_failures.get() > 0);
        two.wait("refused", |counters| counters.sent_failures.get() > 0);
        assert_eq!(one.counters.connected.get(), 0);
        assert_eq!(two.counters.connected.get(), 0);
    }
}

#[test]
fn over_tls_or_not_must_be_the_same_on_both_sides() {
    let folder = tempfile::tempdir().unwrap();
    let mut authority = Authority::new(folder.path(), "authority");
    let pair = authority.issue("first", Holder::default());
    let settings = Settings {
        certificate: Some(CertificateFiles {
            certificate: pair.certificate,
            key: pair.key,
        }),
        authorities: Some(folder.path().join("authority.pem")),
        outbound: true,
        ..Settings::default()
    };
    let reloader = TlsReloader::new("peer", settings, None).unwrap();
    let (one, two) = (listener(), listener());
    let (one_clone, two_clone) = (one.try_clone().unwrap(), two.try_clone().unwrap());
    let secure = end_over(Some(reloader), id(7, 1), one, 2, &two_clone);
    let plain = end(id(7, 2), two, 1, &one_clone);
    secure.wait("refused", |counters| counters.sent_failures.get() > 0);
    plain.wait("refused", |counters| counters.sent_failures.get() > 0);
    assert_eq!(
        secure.counters.connected.get() + plain.counters.connected.get(),
        0
    );
}
