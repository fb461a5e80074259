//! What reaches a client from an upstream server that is old, slow or silent, or whose response has several sections.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::{TcpStream, UdpSocket};

use end_to_end::wait;

use super::Fixture;

/// A record for the question's name with a TTL of 600 s.
fn record(kind: u8, data: &[u8]) -> Vec<u8> {
    let length = u8::try_from(data.len()).expect("short data");
    [&[0xc0, 12, 0, kind, 0, 1, 0, 0, 2, 88, 0, length], data].concat()
}

/// The response of a server whose behaviour depends on the first label of the name.
fn respond(query: &[u8]) -> Option<Vec<u8>> {
    let end = 12 + query[12..].iter().position(|byte| *byte == 0)? + 5;
    let has_edns = query.len() > end;
    let is_dnssec_ok = has_edns && query[end + 7] & 0x80 != 0;
    let addresses = |count| {
        (1..=count)
            .map(|last| record(1, &[192, 0, 2, last]))
            .collect::<Vec<_>>()
    };
    let (flags, answers, additionals) = match &query[13..13 + usize::from(query[12])] {
        b"large" => (0, addresses(100), vec![]),
        b"four" => (0, addresses(4), vec![]),
        b"formerr" if has_edns => (1, vec![], vec![]),
        b"notimp" if has_edns => (4, vec![], vec![]),
        b"dangling" => (3, vec![record(5, b"\x04gone\x04test\0")], vec![]),
        b"extra" => (0, addresses(1), vec![record(16, b"\x05extra")]),
        b"signed" if is_dnssec_ok => {
            let signature = record(
                46,
                b"\0\x01\x0d\x02\0\0\x02\x58\x70\0\0\0\x60\0\0\0\0\x07\x04test\0sig",
            );
            (0x20, [addresses(1), vec![signature]].concat(), vec![])
        }
        b"silent" => return None,
        _ => (0, addresses(1), vec![]),
    };
    let count = |records: &[Vec<u8>]| u8::try_from(records.len()).expect("few records");
    let header = [
        0x81,
        0x80 | flags,
        0,
        1,
        0,
        count(&answers),
        0,
        0,
        0,
        count(&additionals),
    ];
    Some(
        [
            &query[..2],
            &header,
            &query[12..end],
            &answers.concat(),
            &additionals.concat(),
        ]
        .concat(),
    )
}

/// Forwards to a server that has no TCP and runs until the tests end.
fn fixture() -> Fixture {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
    let mut fixture =
        Fixture::forwarding(&socket.local_addr().expect("its address").to_string(), &[]);
    std::thread::spawn(move || {
        let mut buffer = [0; 512];
        while let Ok((length, from)) = socket.recv_from(&mut buffer) {
            if let Some(response) = respond(&buffer[..length]) {
                socket.send_to(&response, from).expect("sent");
            }
        }
    });
    fixture
        .server
        .process()
        .wait_line("answers DNS questions at", wait::LONG);
    fixture
}

#[test]
fn oversized_responses_and_servers_without_edns_are_understood() {
    let fixture = fixture();
    for (name, records) in [("large.test", 100), ("formerr.test", 1), ("notimp.test", 1)] {
        assert_eq!(fixture.records_of(name).len(), records, "{name}");
    }
}

#[test]
fn sections_and_dnssec_bits_are_relayed_and_cached_addresses_rotate() {
    let fixture = fixture();
    for (words, wanted) in [
        ("dangling.test", &["NXDOMAIN", "gone.test."][..]),
        ("extra.test", &["\"extra\""]),
        ("signed.test", &["ra; QUERY: 1, ANSWER: 1"]),
        ("+dnssec signed.test", &["RRSIG", " ad;", "flags: do;"]),
    ] {
        let printed = fixture.dig(words);
        assert!(
            wanted.iter().all(|text| printed.contains(text)),
            "{printed}"
        );
    }
    let mut orders = BTreeSet::new();
    wait::until("another order", wait::LONG, || {
        orders.insert(fixture.dig("+short four.test"));
        (orders.len() > 1)
            .then_some(())
            .ok_or_else(|| format!("{orders:?}"))
    });
}

#[test]
fn a_silent_upstream_server_is_logged_and_delays_no_other_query_on_a_connection() {
    let mut fixture = fixture();
    let mut stream = TcpStream::connect(("127.0.0.1", fixture.port)).expect("a connection");
    stream
        .set_read_timeout(Some(wait::LONG))
        .expect("a timeout");
    for (id, name) in [
        (1, &b"\x06silent\x04test"[..]),
        (2, b"\x06muster\x08internal"),
    ] {
        let query = [
            &[0, id, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0],
            name,
            &[0, 0, 1, 0, 1],
        ]
        .concat();
        let length = u8::try_from(query.len()).expect("a short query");
        stream
            .write_all(&[&[0, length], &query[..]].concat())
            .expect("sent");
    }
    stream.shutdown(std::net::Shutdown::Write).expect("closed");
    let mut responses = Vec::new();
    stream.read_to_end(&mut responses).expect("both responses");
    let second = 2 + usize::from(responses[1]);
    assert_eq!([responses[3], responses[second + 3]], [2, 1]);
    fixture
        .server
        .process()
        .wait_line("no upstream name server answers", wait::LONG);
}

/// Docker sets `ndots:0` on user-defined networks, and musl then ignores the search list.
#[test]
fn each_recipe_with_a_search_domain_sets_ndots() {
    let lines = || include_str!("../../docs/guides/dns.md").lines();
    let count = |words: &[&str]| {
        lines()
            .filter(|line| words.iter().any(|word| line.contains(word)))
            .count()
    };
    let recipes = count(&["dns-search", "dns_search"]);
    assert_eq!((recipes, count(&["ndots:1"])), (3, 3));
}
