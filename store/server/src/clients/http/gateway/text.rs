//! Decodes a message by protobuf's JSON mapping.
//! Adds the handling of `null` fields, which the generated code lacks.

use serde::de::DeserializeOwned;
use serde_json::Value;

/// Maximum JSON values for the second parse, whose tree takes about 30 bytes per value. Ten times the count in a
/// transaction of the default maximum size.
const VALUES_MAX: usize = 10_000;

/// Decodes a message. A `null` field means "absent", but the generated code rejects it, so such rare input is parsed
/// again without those fields.
pub(super) fn message<M: DeserializeOwned + Default>(text: &[u8]) -> serde_json::Result<M> {
    let refused = match serde_json::from_slice(text) {
        Ok(message) => return Ok(message),
        Err(refused) => refused,
    };
    let values = text
        .iter()
        .filter(|byte| matches!(byte, b',' | b'[' | b'{'));
    if values.count() > VALUES_MAX || !text.windows(4).any(|window| window == b"null") {
        return Err(refused);
    }
    let Ok(mut tree) = serde_json::from_slice(text) else {
        return Err(refused);
    };
    if tree == Value::Null {
        return Ok(M::default());
    }
    drop_nulls(&mut tree);
    serde_json::from_value(tree).map_err(|_| refused)
}

/// Removes `null` fields. Keeps `null` list elements, which are invalid.
fn drop_nulls(tree: &mut Value) {
    match tree {
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            fields.values_mut().for_each(drop_nulls);
        }
        Value::Array(elements) => elements.iter_mut().for_each(drop_nulls),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use store_proto::etcdserverpb::{PutRequest, RangeRequest, TxnRequest};

    use super::*;

    #[test]
    fn null_is_treated_as_an_absent_field() {
        let put: PutRequest = message(br#"{"key":"YQ==","value":null,"lease":null}"#).unwrap();
        assert_eq!((&put.key[..], put.lease), (&b"a"[..], 0));
        let range: RangeRequest = message(br#"{"key":"YQ==","sort_order":null}"#).unwrap();
        assert_eq!(range.sort_order, 0);
        let txn: TxnRequest =
            message(br#"{"compare":null,"success":[{"request_range":{"key":null}}]}"#).unwrap();
        assert_eq!((txn.compare.len(), txn.success.len()), (0, 1));
        assert_eq!(
            message::<PutRequest>(b"null").unwrap(),
            PutRequest::default()
        );
        // The string "null" is an ordinary value.
        let put: PutRequest = message(br#"{"key":"null"}"#).unwrap();
        assert_eq!(put.key.len(), 3);
    }

    #[test]
    fn an_invalid_message_containing_null_is_still_refused() {
        for text in [
            r#"{"key":7,"value":null}"#,
            r#"{"key":null"#,
            "[null]",
            "nulls",
        ] {
            assert!(message::<PutRequest>(text.as_bytes()).is_err(), "{text}");
        }
        assert!(message::<TxnRequest>(br#"{"success":[null]}"#).is_err());
        let too_many = format!(r#"{{"key":null,"x":[{}0]}}"#, "0,".repeat(VALUES_MAX));
        assert!(message::<PutRequest>(too_many.as_bytes()).is_err());
    }
}
