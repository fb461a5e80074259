//! The member list that a joining member requests. It follows the reply to [`Hello::INQUIRY`].
//!
//! ```text
//! 4 bytes  length of the list, big endian
//! 4 bytes  CRC-32C of the list, big endian
//! …        the list: an etcdserverpb.MemberListResponse
//! ```
//! It reveals nothing that a client of the cluster could not request.

use std::io;

use prost::Message as _;
use store_member::response::MemberInfo;
use store_proto::etcdserverpb as pb;
use store_wal::Identity;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use super::dialer::Dialer;
use super::hello::{HandshakeError, Hello, HelloReply, REPLY_BYTES};
use super::link::CONNECT_TIMEOUT;
use crate::config::address::Address;
use crate::replica::member_info;

/// Enough for about ten thousand members.
const LIST_BYTES_MAX: usize = 1 << 20;

/// One member's view of its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MemberList {
    /// The responding member.
    pub(crate) responder: Identity,
    /// All members, including the responder.
    pub(crate) members: Vec<MemberInfo>,
}

#[derive(Debug, Error)]
pub(crate) enum InquiryError {
    #[error("connect")]
    Connect(#[from] io::Error),
    #[error("get a response within {} s", CONNECT_TIMEOUT.as_secs())]
    TimedOut,
    #[error("greet")]
    Refused(#[from] HandshakeError),
}

/// Requests the member list from the peer at `url`.
pub(crate) async fn fetch_members(
    url: &Address,
    dialer: &Dialer,
) -> Result<MemberList, InquiryError> {
    let request = async {
        let mut stream = dialer.dial(url).await?;
        stream.write_all(&Hello::INQUIRY.encode()).await?;
        stream.flush().await?;
        let mut response = [0; REPLY_BYTES];
        match stream.read_exact(&mut response).await {
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                return Err(HandshakeError::Unknown.into());
            }
            Err(error) => return Err(error.into()),
        }
        let responder = HelloReply::decode(&response, &Hello::INQUIRY)?;
        let members = read(&mut stream).await?.ok_or(HandshakeError::Unknown)?;
        Ok(MemberList { responder, members })
    };
    timeout(CONNECT_TIMEOUT, request)
        .await
        .map_err(|_| InquiryError::TimedOut)?
}

/// Encodes the handshake reply, followed by the member list.
pub(super) fn encode_response(responder: Identity, members: Vec<MemberInfo>) -> Vec<u8> {
    let list = pb::MemberListResponse {
        header: None,
        members: members.into_iter().map(member_info::entry).collect(),
    };
    let list = list.encode_to_vec();
    let mut out = HelloReply::member_list(responder).encode().to_vec();
    out.extend_from_slice(&u32::try_from(list.len()).unwrap_or(u32::MAX).to_be_bytes());
    out.extend_from_slice(&crc32c::crc32c(&list).to_be_bytes());
    out.extend_from_slice(&list);
    out
}

/// Reads the member list. Returns `None` for invalid data.
async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Vec<MemberInfo>>> {
    let length = stream.read_u32().await? as usize;
    let checksum = stream.read_u32().await?;
    if length > LIST_BYTES_MAX {
        return Ok(None);
    }
    let mut list = vec![0; length];
    stream.read_exact(&mut list).await?;
    if crc32c::crc32c(&list) != checksum {
        return Ok(None);
    }
    let list = pb::MemberListResponse::decode(&list[..]).ok();
    Ok(list.map(|list| list.members.into_iter().map(member_info::info).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_member_list_round_trips_and_a_damaged_one_is_refused() {
        let members = vec![MemberInfo {
            id: 3,
            name: "c".into(),
            peer_urls: vec!["http://c:1".into()],
            client_urls: vec![],
            learner: true,
        }];
        let by = Identity {
            cluster: 1,
            member: 2,
        };
        let bytes = encode_response(by, members.clone());
        let list = &bytes[REPLY_BYTES..];
        assert_eq!(read(&mut &*list).await.unwrap(), Some(members));
        for length in 0..list.len() {
            assert!(read(&mut &list[..length]).await.is_err(), "{length}");
        }
        for position in 0..list.len() {
            let mut bad = list.to_vec();
            bad[position] ^= 0x10;
            let read = read(&mut &*bad).await;
            assert!(!matches!(read, Ok(Some(_))), "byte {position}");
        }
    }
}
