//! A question to the DNS server, and the registry that it is answered from: a byte for the way it came, its length, the
//! message, then lines of `key value`.

use std::net::Ipv4Addr;

use dns::lookup::Question;
use dns::message::{Incoming, Source, Transport};
use dns::table::{Counts, Settings, Table};
use hickory_proto::op::Message;
use hickory_proto::rr::Name;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;

///
/// # Panics
/// When a response does not match its query, or a removed instance leaves traces.
pub fn run(data: &[u8]) {
    let [way, length, rest @ ..] = data else {
        return;
    };
    let (message, registry) = rest.split_at(rest.len().min((*length).into()));
    let transport = match way % 3 {
        0 => Transport::Udp,
        1 => Transport::Loopback,
        _ => Transport::Tcp,
    };
    let domain = Name::from_ascii("muster.internal.").unwrap_or_default();
    let mut table = Table::new(Settings {
        domains: vec![domain],
        prefix: "/services".to_owned(),
        node: "n1".to_owned(),
        zone: None,
        ttl: 1,
    });
    let lines = registry.split(|byte| *byte == b'\n');
    let entries = lines.filter_map(|line| {
        let at = line.iter().position(|byte| *byte == b' ')?;
        Some((&line[..at], &line[at + 1..]))
    });
    let entries: Vec<(&[u8], &[u8])> = entries.collect();
    for (key, value) in &entries {
        table.record_change(key, Some(value));
    }
    table.apply_pending(0);
    ask(message, &table, transport);
    for (key, _) in &entries {
        table.record_change(key, None);
    }
    table.apply_pending(0);
    assert_eq!(
        table.counts(),
        Counts::default(),
        "removed instances leave no traces"
    );
}

fn ask(message: &[u8], table: &Table, transport: Transport) {
    let (asked, answer) = match Incoming::read(message) {
        Incoming::Ignored => return,
        Incoming::Refused(refusal) => {
            let (code, asked) = refusal.into_parts();
            let bytes = asked.refusal(code);
            (asked, bytes)
        }
        Incoming::Request(asked) => {
            let Some(query) = asked.query() else { return };
            let question = Question {
                name: &query.name,
                kind: query.query_type,
                server: Ipv4Addr::LOCALHOST.into(),
                records_max: asked.records_max(transport),
            };
            let answer = table.answer(question, &mut SmallRng::seed_from_u64(1));
            let _ = table.explain(&query.name);
            let Some(answer) = answer else { return };
            let bytes = asked.encode_answer(&answer, Source::Table, transport);
            (asked, bytes)
        }
    };
    assert!(message[2] & 0x80 == 0, "an answer was answered");
    let most = match transport {
        Transport::Udp => 1_232,
        Transport::Loopback => 8_192,
        Transport::Tcp => usize::from(u16::MAX),
    };
    assert!(answer.len() <= most, "{} bytes", answer.len());
    assert_eq!(answer[..2], message[..2], "its number");
    let read = Message::from_vec(&answer).unwrap_or_else(|error| panic!("{error}: {answer:?}"));
    let named = asked.query().map(|query| query.name.to_ascii());
    assert_eq!(
        read.queries.first().map(|query| query.name.to_ascii()),
        named
    );
}
