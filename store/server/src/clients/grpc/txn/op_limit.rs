//! Counts the operations of a large transaction before decoding it. An empty operation takes two bytes on the wire and
//! over a hundred in memory, so a 2 MB request could expand to hundreds of megabytes.

use prost::encoding::{WireType, decode_key, decode_varint};
use store_machine::request::TXN_DEPTH_MAX;

use crate::clients::grpc::errors::ApiError;

/// Requests up to this size skip the check. They expand to a few megabytes at most.
const UNCHECKED_BYTES_MAX: usize = 64 << 10;

/// The decoder's recursion limit.
const LEVELS_MAX: usize = TXN_DEPTH_MAX;

/// JSON objects allowed per operation: the operation, its request, and the request's content.
const OBJECTS_PER_OP: usize = 3;

/// Fields of `TxnRequest`.
const COMPARE: u32 = 1;
pub(super) const SUCCESS: u32 = 2;
pub(super) const FAILURE: u32 = 3;

/// Field of `RequestOp` that holds a nested transaction.
pub(super) const REQUEST_TXN: u32 = 4;

/// Limit on operations and compares over all nesting levels: the capacity of two full levels.
const fn all_max(ops_max: usize) -> usize {
    ops_max.saturating_mul(ops_max)
}

/// Rejects an encoded `TxnRequest` with too many operations. Malformed input is left to the decoder.
pub(crate) fn check(encoded: &[u8], ops_max: usize) -> Result<(), ApiError> {
    if encoded.len() <= UNCHECKED_BYTES_MAX {
        return Ok(());
    }
    let mut left = all_max(ops_max);
    match txn(encoded, LEVELS_MAX, &mut left) {
        ScanResult::TooMany => Err(ApiError::TooManyOps),
        ScanResult::All | ScanResult::Malformed => Ok(()),
    }
}

/// Like [`check`], for a JSON request.
pub(crate) fn check_json(text: &[u8], ops_max: usize) -> Result<(), ApiError> {
    if text.len() <= UNCHECKED_BYTES_MAX {
        return Ok(());
    }
    let mut left = all_max(ops_max).saturating_mul(OBJECTS_PER_OP);
    let (mut in_text, mut escaped) = (false, false);
    for byte in text {
        match byte {
            _ if escaped => escaped = false,
            b'\\' if in_text => escaped = true,
            b'"' => in_text = !in_text,
            b'{' if !in_text => {
                left = left.checked_sub(1).ok_or(ApiError::TooManyOps)?;
            }
            _ => {}
        }
    }
    Ok(())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ScanResult {
    All,
    TooMany,
    Malformed,
}

/// Counts the operations of a transaction down from `left`.
fn txn(encoded: &[u8], levels: usize, left: &mut usize) -> ScanResult {
    each_message(encoded, |field, message| {
        if !matches!(field, COMPARE | SUCCESS | FAILURE) {
            return ScanResult::All;
        }
        let Some(remaining) = left.checked_sub(1) else {
            return ScanResult::TooMany;
        };
        *left = remaining;
        if field == COMPARE {
            return ScanResult::All;
        }
        let Some(levels) = levels.checked_sub(1) else {
            return ScanResult::Malformed;
        };
        each_message(message, |field, inner| {
            if field == REQUEST_TXN {
                txn(inner, levels, left)
            } else {
                ScanResult::All
            }
        })
    })
}

/// Calls `visit` for each length-delimited field, while it returns [`ScanResult::All`].
fn each_message(mut encoded: &[u8], mut visit: impl FnMut(u32, &[u8]) -> ScanResult) -> ScanResult {
    while !encoded.is_empty() {
        let Ok((field, kind)) = decode_key(&mut encoded) else {
            return ScanResult::Malformed;
        };
        let bytes = match kind {
            WireType::Varint => match decode_varint(&mut encoded) {
                Ok(_) => 0,
                Err(_) => return ScanResult::Malformed,
            },
            WireType::SixtyFourBit => 8,
            WireType::ThirtyTwoBit => 4,
            WireType::LengthDelimited => match decode_varint(&mut encoded) {
                Ok(bytes) => usize::try_from(bytes).unwrap_or(usize::MAX),
                Err(_) => return ScanResult::Malformed,
            },
            WireType::StartGroup | WireType::EndGroup => return ScanResult::Malformed,
        };
        let Some((message, rest)) = encoded.split_at_checked(bytes) else {
            return ScanResult::Malformed;
        };
        encoded = rest;
        if kind == WireType::LengthDelimited {
            match visit(field, message) {
                ScanResult::All => {}
                other => return other,
            }
        }
    }
    ScanResult::All
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use store_proto::etcdserverpb::request_op::Request;
    use store_proto::etcdserverpb::{Compare, PutRequest, RequestOp, TxnRequest};

    use super::*;

    fn put() -> RequestOp {
        let put = PutRequest {
            key: "k{{{".into(),
            ..PutRequest::default()
        };
        RequestOp {
            request: Some(Request::RequestPut(put)),
        }
    }

    fn nested(txn: TxnRequest) -> RequestOp {
        RequestOp {
            request: Some(Request::RequestTxn(txn)),
        }
    }

    /// Returns the operation count, and checks that a limit of one less is exceeded.
    fn counted(request: &TxnRequest) -> usize {
        let encoded = request.encode_to_vec();
        let mut left = usize::MAX;
        assert_eq!(txn(&encoded, LEVELS_MAX, &mut left), ScanResult::All);
        let counted = usize::MAX - left;
        if let Some(mut less) = counted.checked_sub(1) {
            assert_eq!(txn(&encoded, LEVELS_MAX, &mut less), ScanResult::TooMany);
        }
        counted
    }

    #[test]
    fn operations_of_all_levels_are_counted() {
        let flat = TxnRequest {
            compare: vec![Compare::default(); 3],
            success: vec![RequestOp::default(); 5],
            failure: vec![put(); 7],
        };
        let deep = TxnRequest {
            success: vec![nested(flat.clone()), put()],
            failure: vec![nested(flat.clone())],
            ..TxnRequest::default()
        };
        for (request, wanted) in [(TxnRequest::default(), 0), (flat, 15), (deep, 33)] {
            assert_eq!(counted(&request), wanted);
        }
    }

    #[test]
    fn large_transactions_are_refused_only_for_their_operation_count() {
        let many = TxnRequest {
            success: vec![RequestOp::default(); UNCHECKED_BYTES_MAX],
            ..TxnRequest::default()
        };
        let large = TxnRequest {
            success: vec![RequestOp {
                request: Some(Request::RequestPut(PutRequest {
                    value: vec![b'{'; 2 * UNCHECKED_BYTES_MAX].into(),
                    ..PutRequest::default()
                })),
            }],
            ..TxnRequest::default()
        };
        for (request, wanted) in [(many, Err(ApiError::TooManyOps)), (large, Ok(()))] {
            let json = serde_json::to_string(&request).unwrap();
            assert_eq!(check(&request.encode_to_vec(), 128), wanted);
            assert_eq!(check_json(json.as_bytes(), 128), wanted);
        }
        let quoted = format!("{{\"a\\\"\":\"{}\"}}", "{".repeat(2 * UNCHECKED_BYTES_MAX));
        assert_eq!(check_json(quoted.as_bytes(), 128), Ok(()));
    }

    #[test]
    fn malformed_requests_are_left_to_the_decoder() {
        let garbage = [
            vec![0x12, 0xff, 0xff, 0xff, 0x7f],
            vec![0xff; UNCHECKED_BYTES_MAX],
        ]
        .concat();
        assert_eq!(check(&garbage, 128), Ok(()));
        // Deeper than any decoder goes.
        let mut request = TxnRequest::default();
        for _ in 0..LEVELS_MAX + 5 {
            request = TxnRequest {
                success: vec![nested(request)],
                ..TxnRequest::default()
            };
        }
        let mut left = usize::MAX;
        let seen = txn(&request.encode_to_vec(), LEVELS_MAX, &mut left);
        assert_eq!(seen, ScanResult::Malformed);
    }
}
