//! Asks upstream name servers in their listed order, as glibc does: the next one is asked after a failure, a refusal or
//! silence. Knows neither the cache nor the clients; `forward.rs` does.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use crate::message::DnssecBits;

/// 3.5 s for all servers: Docker's embedded resolver gives up after 4 s, glibc after 5 s.
const DEADLINE: Duration = Duration::from_millis(3_500);
/// 1.5 s of silence before the next server is asked too, so that three servers fit into the deadline.
const NEXT_AFTER: Duration = Duration::from_millis(1_500);
/// 1 s before a datagram is sent again.
const RESEND_AFTER: Duration = Duration::from_secs(1);
/// 1,232 bytes are never fragmented: IPv6's minimum MTU minus the headers.
const PAYLOAD_MAX: u16 = 1_232;
/// Some servers ignore that limit. A datagram beyond 8 KiB is fetched again over TCP.
const RECEIVE_BYTES_MAX: usize = 8_192;

/// Returns the first response that is not a failure; `None` if no server has one. A negative response waits for the
/// servers before it, because only they may know a private name.
pub(crate) async fn ask(
    servers: &[SocketAddr],
    query: &Query,
    bits: DnssecBits,
) -> Option<Message> {
    let deadline = Instant::now() + DEADLINE;
    let mut untried = servers.iter().copied().enumerate();
    let mut exchanges = JoinSet::new();
    let mut pending = Vec::new();
    let mut negative: Option<(usize, Message)> = None;
    while Instant::now() < deadline {
        if negative.is_none()
            && let Some((rank, server)) = untried.next()
        {
            let query = query.clone();
            exchanges.spawn(async move { (rank, exchange(server, query, bits).await) });
            pending.push(rank);
        }
        let next = deadline.min(Instant::now() + NEXT_AFTER);
        let (rank, response) = match timeout_at(next, exchanges.join_next()).await {
            Ok(Some(Ok(finished))) => finished,
            Ok(_) => break,
            Err(_) => continue,
        };
        pending.retain(|other| *other != rank);
        match response.ok().filter(is_definite) {
            Some(response)
                if response.response_code == ResponseCode::NoError
                    && !response.answers.is_empty() =>
            {
                return Some(response);
            }
            Some(response) if negative.as_ref().is_none_or(|(best, _)| rank < *best) => {
                negative = Some((rank, response));
            }
            _ => {}
        }
        if negative
            .as_ref()
            .is_some_and(|(best, _)| pending.iter().all(|other| other > best))
        {
            break;
        }
    }
    negative.map(|(_, response)| response)
}

/// Asks one server. Old servers answer EDNS with FORMERR or NOTIMP, and are asked again without it (RFC 6891 7).
async fn exchange(server: SocketAddr, query: Query, bits: DnssecBits) -> io::Result<Message> {
    let mut request = Message::new(rand::random(), MessageType::Query, OpCode::Query);
    request.metadata.recursion_desired = true;
    request.metadata.checking_disabled = bits.checking_disabled;
    // Asks the server to say whether it has validated the answer (RFC 6840 5.7).
    request.metadata.authentic_data = true;
    request.add_query(query);
    let plain = request.clone();
    request.set_edns(
        Edns::new()
            .set_max_payload(PAYLOAD_MAX)
            .set_dnssec_ok(bits.dnssec_ok)
            .clone(),
    );
    match over_udp(server, &request).await? {
        response
            if matches!(
                response.response_code,
                ResponseCode::FormErr | ResponseCode::NotImp
            ) =>
        {
            over_udp(server, &plain).await
        }
        response => Ok(response),
    }
}

/// Each request has its own socket, so a forger must guess its port and its id (RFC 5452 9.2).
async fn over_udp(server: SocketAddr, request: &Message) -> io::Result<Message> {
    let socket = match server {
        SocketAddr::V4(_) => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await?,
        SocketAddr::V6(_) => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).await?,
    };
    socket.connect(server).await?;
    let bytes = request.to_vec().map_err(io::Error::other)?;
    let mut buffer = vec![0; RECEIVE_BYTES_MAX];
    loop {
        socket.send(&bytes).await?;
        while let Ok(length) = timeout(RESEND_AFTER, socket.recv(&mut buffer)).await {
            let received = &buffer[..length?];
            if received.get(..2) != bytes.get(..2) {
                continue;
            }
            match Message::from_vec(received) {
                Ok(response) if !answers(&response, request) => {}
                Ok(response) if !response.truncation => return Ok(response),
                // Truncated by the server, or by the buffer.
                _ => return over_tcp(server, request, &bytes).await,
            }
        }
    }
}

async fn over_tcp(server: SocketAddr, request: &Message, bytes: &[u8]) -> io::Result<Message> {
    let mut stream = TcpStream::connect(server).await?;
    let length = u16::try_from(bytes.len()).map_err(io::Error::other)?;
    stream
        .write_all(&[&length.to_be_bytes(), bytes].concat())
        .await?;
    let mut buffer = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut buffer).await?;
    let response = Message::from_vec(&buffer)
        .ok()
        .filter(|response| answers(response, request));
    response.ok_or_else(|| ErrorKind::InvalidData.into())
}

/// Whether the server states that the name exists or does not, instead of failing or refusing.
fn is_definite(response: &Message) -> bool {
    matches!(
        response.response_code,
        ResponseCode::NoError | ResponseCode::NXDomain
    )
}

/// Whether `response` belongs to `request`. A server that refuses a request may leave out its question.
fn answers(response: &Message, request: &Message) -> bool {
    let is_failure = !is_definite(response);
    response.id == request.id
        && response.message_type == MessageType::Response
        && (response.queries == request.queries || (is_failure && response.queries.is_empty()))
}
