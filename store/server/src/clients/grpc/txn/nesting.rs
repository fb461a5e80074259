//! Decodes transactions that are nested more deeply than the generated decoder allows, which is 49 levels.
//! Beyond the limit, a request gets a refusal that names it.

use bytes::Bytes;
use prost::Message as _;
use prost::encoding::{DecodeContext, WireType, bytes as bytes_field, decode_key};
use store_machine::request::TXN_DEPTH_MAX;
use store_proto::etcdserverpb::request_op::Request;
use store_proto::etcdserverpb::{RequestOp, TxnRequest};
use tonic::Status;

use super::op_limit::{FAILURE, REQUEST_TXN, SUCCESS};
use crate::clients::grpc::unary::undecodable;

/// The JSON parser accepts this many nested objects and arrays.
const JSON_DEPTH_MAX: usize = 127;

/// Each level takes three of those, and the innermost request one more.
const JSON_LEVELS_MAX: usize = (JSON_DEPTH_MAX - 1) / 3;

pub(crate) fn decode(message: Bytes) -> Result<TxnRequest, Status> {
    TxnRequest::decode(message.clone()).or_else(|_| txn(message, 1))
}

/// Explains why a JSON transaction could not be parsed, if its depth is the reason.
pub(crate) fn check_json(text: &[u8]) -> Result<(), Status> {
    let (mut depth, mut in_text, mut escaped) = (0_usize, false, false);
    for byte in text {
        match byte {
            _ if escaped => escaped = false,
            b'\\' if in_text => escaped = true,
            b'"' => in_text = !in_text,
            b'{' | b'[' if !in_text => depth += 1,
            b'}' | b']' if !in_text => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth > JSON_DEPTH_MAX {
            return Err(too_deep(JSON_LEVELS_MAX));
        }
    }
    Ok(())
}

fn too_deep(levels_max: usize) -> Status {
    Status::invalid_argument(format!(
        "etcdserver: transaction is nested deeper than {levels_max} levels"
    ))
}

/// Follows the nesting itself, and leaves all other fields to the generated code.
fn txn(mut encoded: Bytes, level: usize) -> Result<TxnRequest, Status> {
    if level > TXN_DEPTH_MAX {
        return Err(too_deep(TXN_DEPTH_MAX));
    }
    let mut request = TxnRequest::default();
    while !encoded.is_empty() {
        match decode_key(&mut encoded).map_err(undecodable)? {
            (SUCCESS, kind) => request.success.push(op(field(kind, &mut encoded)?, level)?),
            (FAILURE, kind) => request.failure.push(op(field(kind, &mut encoded)?, level)?),
            (tag, kind) => request
                .merge_field(tag, kind, &mut encoded, DecodeContext::default())
                .map_err(undecodable)?,
        }
    }
    Ok(request)
}

fn op(mut encoded: Bytes, level: usize) -> Result<RequestOp, Status> {
    let mut op = RequestOp::default();
    while !encoded.is_empty() {
        match decode_key(&mut encoded).map_err(undecodable)? {
            (REQUEST_TXN, kind) => {
                let nested = txn(field(kind, &mut encoded)?, level + 1)?;
                op.request = Some(Request::RequestTxn(nested));
            }
            (tag, kind) => op
                .merge_field(tag, kind, &mut encoded, DecodeContext::default())
                .map_err(undecodable)?,
        }
    }
    Ok(op)
}

/// Splits off the content of a length-delimited field.
fn field(kind: WireType, encoded: &mut Bytes) -> Result<Bytes, Status> {
    let mut content = Bytes::new();
    bytes_field::merge(kind, &mut content, encoded, DecodeContext::default())
        .map_err(undecodable)?;
    Ok(content)
}

#[cfg(test)]
mod tests {
    use store_proto::etcdserverpb::{Compare, PutRequest};

    use super::*;

    fn nested(levels: usize) -> TxnRequest {
        let op = |request| RequestOp {
            request: Some(request),
        };
        let put = op(Request::RequestPut(PutRequest::default()));
        let innermost = TxnRequest {
            compare: vec![Compare::default()],
            success: vec![put.clone()],
            failure: vec![put.clone()],
        };
        (1..levels).fold(innermost, |inner, _| TxnRequest {
            compare: vec![Compare::default()],
            success: vec![put.clone()],
            failure: vec![op(Request::RequestTxn(inner))],
        })
    }

    #[test]
    fn protobuf_is_decoded_up_to_the_limit() {
        for levels in [1, 49, 50, TXN_DEPTH_MAX] {
            let request = nested(levels);
            let decoded = decode(request.encode_to_vec().into()).unwrap();
            assert!(decoded == request, "{levels}");
        }
        let refused = decode(nested(TXN_DEPTH_MAX + 1).encode_to_vec().into()).unwrap_err();
        assert_eq!(refused.message(), too_deep(128).message());
        let cut = decode(Bytes::from_static(b"\x12\x05\x22")).unwrap_err();
        assert_eq!(cut.code(), tonic::Code::Internal);
    }

    #[test]
    fn the_json_limit_is_that_of_the_parser() {
        for (levels, fits) in [(JSON_LEVELS_MAX, true), (JSON_LEVELS_MAX + 1, false)] {
            let text = serde_json::to_vec(&nested(levels)).unwrap();
            assert_eq!(serde_json::from_slice::<TxnRequest>(&text).is_ok(), fits);
            assert_eq!(check_json(&text).is_ok(), fits);
        }
    }
}
