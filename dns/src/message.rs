//! [pure] DNS messages (RFC 1035 section 4, RFC 6891): validates requests and fits responses into the size limit.
//! `hickory-proto` does the encoding and decoding.

use hickory_proto::ProtoError;
use hickory_proto::op::{
    Edns, Header, HeaderCounts, Message, MessageType, Metadata, OpCode, Query, ResponseCode,
};
use hickory_proto::rr::{DNSClass, Name, Record, RecordType};
use hickory_proto::serialize::binary::{
    BinDecodable as _, BinDecoder, BinEncodable, BinEncoder, EncodedSize as _,
};

use crate::lookup::Answer;

/// UDP response limit for a client without EDNS (RFC 1035 4.2.1).
const PAYLOAD_MAX_PLAIN: u16 = 512;
/// 1,232 bytes are never fragmented: IPv6's minimum MTU minus the headers.
const PAYLOAD_MAX_UDP: u16 = 1_232;
/// 8,192 bytes, haproxy's maximum. Loopback does not fragment, and its responses cannot reach a remote host.
const PAYLOAD_MAX_LOOPBACK: u16 = 8_192;
/// Bytes of an OPT record without options.
const EDNS_BYTES: u16 = 11;
/// Smallest record: name pointer, type, class, TTL, length and an IPv4 address.
const RECORD_BYTES_MIN: u16 = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// UDP from this host.
    Loopback,
    Udp,
    Tcp,
}

/// The result of parsing a received message.
#[derive(Debug)]
pub enum Incoming {
    /// Gets no response: not a DNS message, or itself a response.
    Ignored,
    /// An invalid or unsupported request.
    Refused(Refusal),
    Request(Request),
}

#[derive(Debug)]
pub struct Refusal {
    pub code: ResponseCode,
    request: Request,
}

/// A query and the fields that its response must echo.
#[derive(Clone, Debug)]
pub struct Request {
    metadata: Metadata,
    /// `None` if parsing stopped before the question.
    query: Option<Query>,
    /// The client's EDNS payload size, if it sent one.
    payload_max: Option<u16>,
    /// The DO bit of EDNS.
    dnssec_ok: bool,
}

/// The DNSSEC bits of a query, which a forwarder passes on (RFC 5625 4.3).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct DnssecBits {
    pub dnssec_ok: bool,
    pub checking_disabled: bool,
}

impl Incoming {
    #[must_use]
    pub fn read(bytes: &[u8]) -> Self {
        let mut decoder = BinDecoder::new(bytes);
        let Ok(header) = Header::read(&mut decoder) else {
            return Self::Ignored;
        };
        if header.message_type == MessageType::Response {
            return Self::Ignored;
        }
        let mut request = Request {
            metadata: header.metadata,
            query: None,
            payload_max: None,
            dnssec_ok: false,
        };
        let refused = |code, request| Self::Refused(Refusal { code, request });
        if header.op_code != OpCode::Query {
            return refused(ResponseCode::NotImp, request);
        }
        // A query has exactly one question (RFC 9619).
        if header.counts.queries != 1 {
            return refused(ResponseCode::FormErr, request);
        }
        let Ok(query) = Query::read(&mut decoder) else {
            return refused(ResponseCode::FormErr, request);
        };
        let kind = query.query_type;
        let class = query.query_class;
        request.query = Some(query);
        // Checked before the counts, because a valid IXFR request has an authority record (RFC 1995).
        if matches!(kind, RecordType::AXFR | RecordType::IXFR) {
            return refused(ResponseCode::Refused, request);
        }
        let HeaderCounts {
            answers,
            authorities,
            additionals,
            ..
        } = header.counts;
        if answers != 0 || authorities != 0 || kind == RecordType::OPT {
            return refused(ResponseCode::FormErr, request);
        }
        let additionals = usize::from(additionals);
        let Ok((_, edns, _)) =
            Message::read_records(&mut decoder, additionals, true, OpCode::Query)
        else {
            return refused(ResponseCode::FormErr, request);
        };
        if let Some(edns) = edns {
            request.payload_max = Some(edns.max_payload().max(PAYLOAD_MAX_PLAIN));
            request.dnssec_ok = edns.flags().dnssec_ok;
            if edns.version() != 0 {
                return refused(ResponseCode::BADVERS, request);
            }
        }
        if !matches!(class, DNSClass::IN | DNSClass::ANY) {
            return refused(ResponseCode::Refused, request);
        }
        Self::Request(request)
    }
}

impl Refusal {
    /// The response code and the request as far as it was parsed.
    #[must_use]
    pub fn into_parts(self) -> (ResponseCode, Request) {
        (self.code, self.request)
    }
}

impl Request {
    /// `None` if parsing stopped before the question.
    #[must_use]
    pub fn query(&self) -> Option<&Query> {
        self.query.as_ref()
    }

    /// Whether the RD flag is set.
    #[must_use]
    pub fn wants_recursion(&self) -> bool {
        self.metadata.recursion_desired
    }

    #[must_use]
    pub fn dnssec_bits(&self) -> DnssecBits {
        DnssecBits {
            dnssec_ok: self.dnssec_ok,
            checking_disabled: self.metadata.checking_disabled,
        }
    }

    /// Size limit of the response in bytes.
    fn payload_max(&self, transport: Transport) -> u16 {
        let max = match transport {
            Transport::Loopback => PAYLOAD_MAX_LOOPBACK,
            Transport::Udp => PAYLOAD_MAX_UDP,
            Transport::Tcp => return u16::MAX,
        };
        self.payload_max.unwrap_or(PAYLOAD_MAX_PLAIN).min(max)
    }

    /// A record count above what can fit into the response, so that the encoder detects truncation.
    #[must_use]
    pub fn records_max(&self, transport: Transport) -> usize {
        usize::from(self.payload_max(transport) / RECORD_BYTES_MIN) + 1
    }

    /// Encodes a response with a code and no records.
    #[must_use]
    pub fn refusal(&self, code: ResponseCode) -> Vec<u8> {
        let answer = Answer {
            code,
            answers: Vec::new(),
            authorities: Vec::new(),
            additionals: Vec::new(),
        };
        self.encode_answer(&answer, Source::NoLookup, Transport::Udp)
    }

    /// Encodes an empty truncated response, which makes the client retry over TCP.
    #[must_use]
    pub fn truncated(&self) -> Vec<u8> {
        let mut bytes = self.refusal(ResponseCode::NoError);
        // Set the TC bit.
        if let Some(flags) = bytes.get_mut(2) {
            *flags |= 0b10;
        }
        bytes
    }

    /// Encodes the response and omits records that do not fit. Sets TC unless only additional records were omitted.
    #[must_use]
    pub fn encode_answer(&self, answer: &Answer, source: Source, transport: Transport) -> Vec<u8> {
        let mut metadata = Metadata::response_from_request(&self.metadata);
        metadata.response_code = answer.code;
        metadata.authoritative = source == Source::Table;
        // Answers from the registry are complete too: they never refer to another server.
        metadata.recursion_available = source != Source::NoLookup;
        // Only for a client that knows the bit (RFC 6840 5.8).
        metadata.authentic_data =
            source == Source::Validated && (self.dnssec_ok || self.metadata.authentic_data);
        let payload_max = self.payload_max(transport);
        let mut bytes = Vec::with_capacity(usize::from(PAYLOAD_MAX_PLAIN));
        match self.encode(metadata, answer, payload_max, &mut bytes) {
            Ok(()) => bytes,
            // A name or text cannot be encoded. This should not happen for data that was parsed.
            Err(_) if answer.code != ResponseCode::ServFail => self.refusal(ResponseCode::ServFail),
            Err(_) => Vec::new(),
        }
    }

    fn encode(
        &self,
        mut metadata: Metadata,
        answer: &Answer,
        payload_max: u16,
        bytes: &mut Vec<u8>,
    ) -> Result<(), ProtoError> {
        let mut encoder = BinEncoder::new(bytes);
        let edns_bytes = self.payload_max.map_or(0, |_| EDNS_BYTES);
        encoder.set_max_size(payload_max - edns_bytes);
        let place = encoder.place::<Header>()?;
        if let Some(query) = &self.query {
            query.emit(&mut encoder)?;
        }
        let query_name = self.query.as_ref().map(|query| &query.name);
        let records: Vec<CompressedRecord<'_>> = answer
            .answers
            .iter()
            .map(|record| CompressedRecord { record, query_name })
            .collect();
        let (answers, all_answers) = count_written(encoder.emit_all(records.iter()))?;
        let (authorities, all_authorities) =
            count_written(encoder.emit_all(answer.authorities.iter()))?;
        metadata.truncation = !(all_answers && all_authorities);
        let mut additionals = 0;
        if !metadata.truncation {
            (additionals, _) = count_written(encoder.emit_all(answer.additionals.iter()))?;
        }
        if self.payload_max.is_some() {
            encoder.set_max_size(payload_max);
            let mut edns = Edns::new();
            edns.set_max_payload(PAYLOAD_MAX_UDP);
            edns.set_dnssec_ok(self.dnssec_ok);
            edns.set_rcode_high(answer.code.high());
            edns.emit(&mut encoder)?;
            additionals += 1;
        }
        let counts = HeaderCounts {
            queries: u16::from(self.query.is_some()),
            answers,
            authorities,
            additionals,
        };
        place.replace(&mut encoder, Header { metadata, counts })?;
        encoder.trim();
        Ok(())
    }
}

/// Encodes a record's name as a two-byte pointer if it equals the question's. The library's own name compression stops
/// after 120 names.
struct CompressedRecord<'a> {
    record: &'a Record,
    query_name: Option<&'a Name>,
}

/// Pointer to the question's name, directly after the header (RFC 1035 4.1.4).
const QUESTION: u16 = 0xc000 + Header::LEN as u16;

impl BinEncodable for CompressedRecord<'_> {
    fn emit(&self, encoder: &mut BinEncoder<'_>) -> Result<(), ProtoError> {
        let record = self.record;
        if self
            .query_name
            .is_none_or(|query_name| !query_name.eq_case(&record.name))
        {
            return record.emit(encoder);
        }
        encoder.emit_u16(QUESTION)?;
        record.record_type().emit(encoder)?;
        record.dns_class.emit(encoder)?;
        encoder.emit_u32(record.ttl)?;
        let place = encoder.place::<u16>()?;
        record.data.emit(encoder)?;
        let bytes = encoder.len_since_place(&place);
        place.replace(encoder, u16::try_from(bytes).unwrap_or(u16::MAX))
    }
}

/// The origin of a response, which determines its AA, RA and AD flags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The name table, which is authoritative for its domains.
    Table,
    /// An upstream server.
    Upstream,
    /// An upstream server that has set the AD bit.
    Validated,
    /// No lookup was made.
    NoLookup,
}

/// Returns the number of records written and whether all of them fit.
fn count_written(written: Result<usize, ProtoError>) -> Result<(u16, bool), ProtoError> {
    let short = |count| u16::try_from(count).unwrap_or(u16::MAX);
    match written {
        Ok(count) => Ok((short(count), true)),
        Err(ProtoError::NotAllRecordsWritten { count, .. }) => Ok((short(count), false)),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::str::FromStr as _;

    use hickory_proto::rr::RData;
    use hickory_proto::rr::rdata::{A, SRV};

    use super::*;

    fn query(change: impl FnOnce(&mut Message)) -> Vec<u8> {
        let mut message = Message::new(7, MessageType::Query, OpCode::Query);
        let name = Name::from_ascii("ShOp.muster.internal.").unwrap();
        message.add_query(Query::query(name, RecordType::A));
        message.metadata.recursion_desired = true;
        change(&mut message);
        message.to_vec().unwrap()
    }

    fn with_payload_max(payload_max: u16) -> impl FnOnce(&mut Message) {
        move |message| {
            let mut edns = Edns::new();
            edns.set_max_payload(payload_max);
            message.set_edns(edns);
        }
    }

    fn asked(bytes: &[u8]) -> Request {
        match Incoming::read(bytes) {
            Incoming::Request(asked) => asked,
            other => panic!("{other:?}"),
        }
    }

    fn addresses(count: u32) -> Answer {
        let name = Name::from_ascii("ShOp.muster.internal.").unwrap();
        let address = |number| RData::A(A(Ipv4Addr::from_bits(number)));
        let record = |number| Record::from_rdata(name.clone(), 1, address(number));
        Answer {
            code: ResponseCode::NoError,
            answers: (0..count).map(record).collect(),
            authorities: Vec::new(),
            additionals: Vec::new(),
        }
    }

    #[test]
    fn an_invalid_query_is_refused_or_ignored() {
        let code = |bytes: &[u8]| match Incoming::read(bytes) {
            Incoming::Ignored => None,
            Incoming::Refused(refusal) => {
                let (code, asked) = refusal.into_parts();
                let answer = Message::from_vec(&asked.refusal(code)).unwrap();
                // The library reads 16 as BADSIG, which has the same number.
                let records = u16::from(answer.response_code);
                assert_eq!((answer.id, records), (7, u16::from(code)));
                Some(code)
            }
            Incoming::Request(_) => Some(ResponseCode::NoError),
        };
        assert_eq!(code(b""), None);
        assert_eq!(code(&query(|_| {})[..11]), None);
        let is_answer =
            |message: &mut Message| message.metadata.message_type = MessageType::Response;
        assert_eq!(code(&query(is_answer)), None, "an answer to an answer");
        let kind = |kind| query(move |message| message.queries[0].query_type = kind);
        let class = |class| query(move |message| message.queries[0].query_class = class);
        let record = Record::from_rdata(Name::root(), 1, RData::A(A(Ipv4Addr::LOCALHOST)));
        use ResponseCode::{BADVERS, FormErr, NotImp, Refused};
        for (bytes, wanted) in [
            (
                query(|message| message.metadata.op_code = OpCode::Update),
                NotImp,
            ),
            (
                query(|message| message.metadata.op_code = OpCode::Notify),
                NotImp,
            ),
            (query(|message| message.queries.clear()), FormErr),
            (query(|message| message.queries.push(Query::new())), FormErr),
            (
                query(|message| message.answers.push(record.clone())),
                FormErr,
            ),
            (query(|_| {})[..20].to_vec(), FormErr),
            (kind(RecordType::AXFR), Refused),
            (kind(RecordType::IXFR), Refused),
            (kind(RecordType::OPT), FormErr),
            (class(DNSClass::CH), Refused),
            (class(DNSClass::Unknown(77)), Refused),
            (
                query(|message| {
                    message.set_edns(Edns::new().set_version(1).clone());
                }),
                BADVERS,
            ),
        ] {
            assert_eq!(code(&bytes), Some(wanted), "{bytes:?}");
        }
        // A count of questions that would take megabytes.
        let mut many = query(|_| {});
        many[4..6].copy_from_slice(&[0xff, 0xff]);
        assert_eq!(code(&many), Some(FormErr));
        let unknown = code(&kind(RecordType::Unknown(65_280)));
        assert_eq!(unknown, Some(ResponseCode::NoError));
    }

    #[test]
    fn an_answer_fits_the_size_limit_and_is_flagged_if_truncated() {
        for (payload_max, transport, count, records, cut) in [
            (None, Transport::Udp, 29, 29, false),
            (None, Transport::Udp, 30, 29, true),
            (Some(100), Transport::Udp, 29, 28, true),
            (Some(4_096), Transport::Udp, 100, 73, true),
            (Some(4_096), Transport::Loopback, 100, 100, false),
            (Some(65_000), Transport::Loopback, 600, 508, true),
            (None, Transport::Tcp, 600, 600, false),
        ] {
            let bytes = match payload_max {
                Some(payload_max) => query(with_payload_max(payload_max)),
                None => query(|_| {}),
            };
            let asked = asked(&bytes);
            let whole = asked.encode_answer(&addresses(count), Source::Table, transport);
            assert!(whole.len() <= asked.payload_max(transport).into());
            let read = Message::from_vec(&whole).unwrap();
            assert_eq!(
                (read.answers.len(), read.truncation),
                (records, cut),
                "{payload_max:?} {transport:?}"
            );
            assert_eq!(read.edns.is_some(), payload_max.is_some());
            assert!(read.authoritative && read.recursion_desired && read.recursion_available);
            assert!(asked.records_max(transport) > records);
            // The case of the question, everywhere.
            assert_eq!(read.queries[0].name.to_ascii(), "ShOp.muster.internal.");
            assert_eq!(read.answers[0].name.to_ascii(), "ShOp.muster.internal.");
        }
    }

    #[test]
    fn additional_records_are_included_as_far_as_they_fit() {
        let mut answer = addresses(0);
        for number in 0..12_u16 {
            let name = Name::from_str(&format!("instance-{number}.shop.muster.internal.")).unwrap();
            let srv = RData::SRV(SRV::new(1, 1, number, name.clone()));
            let question = Name::from_ascii("ShOp.muster.internal.").unwrap();
            answer.answers.push(Record::from_rdata(question, 1, srv));
            let address = RData::A(A(Ipv4Addr::LOCALHOST));
            answer
                .additionals
                .push(Record::from_rdata(name, 1, address));
        }
        let whole = asked(&query(with_payload_max(800))).encode_answer(
            &answer,
            Source::Table,
            Transport::Udp,
        );
        let read = Message::from_vec(&whole).unwrap();
        assert_eq!((read.answers.len(), read.truncation), (12, false));
        assert!(
            (1..12).contains(&read.additionals.len()),
            "{}",
            read.additionals.len()
        );
        assert!(read.edns.is_some());
    }

    #[test]
    fn a_shortened_answer_is_no_longer_than_the_question() {
        for bytes in [query(|_| {}), query(with_payload_max(4_096))] {
            let short = asked(&bytes).truncated();
            assert_eq!(short.len(), bytes.len());
            assert!(Message::from_vec(&short).unwrap().truncation);
        }
    }
}
