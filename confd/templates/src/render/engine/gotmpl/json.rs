//! Pure: JSON as Go's `encoding/json` reads and writes it for templates: every number is a float, keys are sorted,
//! `<`, `>` and `&` are escaped.

use std::borrow::Cow;
use std::collections::BTreeMap;

use gotemplate::{Failure, Text, Value};

use crate::render::engine::frame::reject;

/// 2^53. Whole floats below this are exact integers and are written without a decimal point.
const EXACT_INTEGER_MAX: f64 = 9_007_199_254_740_992.0;

pub(super) fn parse_json(text: &[u8]) -> Result<Value, Failure> {
    let value: serde_json::Value = serde_json::from_str(&String::from_utf8_lossy(text))
        .inspect_err(|_| reject(text))
        .map_err(|error| Failure::new(format!("the value is not JSON: {error}")))?;
    Ok(from_json(value))
}

/// Converts a JSON value to a template value.
pub(super) fn from_json(value: serde_json::Value) -> Value {
    convert(value, false)
}

/// Like [`from_json`], but whole numbers are `int`, so that `eq` and `add` accept them.
pub(super) fn with_integers(value: serde_json::Value) -> Value {
    convert(value, true)
}

fn convert(value: serde_json::Value, keeps_integers: bool) -> Value {
    let inner = |value| convert(value, keeps_integers);
    match value {
        serde_json::Value::Null => Value::Nil,
        serde_json::Value::Bool(flag) => Value::Bool(flag),
        serde_json::Value::Number(number) => match number.as_i64() {
            Some(number) if keeps_integers => Value::Int(number),
            _ => Value::Float(number.as_f64().unwrap_or(f64::NAN)),
        },
        serde_json::Value::String(text) => text.into(),
        serde_json::Value::Array(list) => {
            Value::list(list.into_iter().map(inner).collect::<Vec<_>>())
        }
        serde_json::Value::Object(map) => {
            let map: BTreeMap<Text, Value> = map
                .into_iter()
                .map(|(key, value)| (key.into_bytes().into(), inner(value)))
                .collect();
            Value::map(map)
        }
    }
}

/// The JSON kind of a value, as Go's error messages name it.
pub(super) fn kind(value: &Value) -> &'static str {
    match value {
        Value::Nil => "null",
        Value::Bool(_) => "bool",
        Value::Int(_) | Value::Sized(..) | Value::Float(_) => "number",
        Value::List(_) => "array",
        Value::Map(_) => "object",
        _ => "string",
    }
}

/// Encodes a value as JSON, either compact or indented by two spaces.
pub(super) fn encode(value: &Value, pretty: bool) -> Result<String, Failure> {
    let value = to_json(value)?;
    let text = if pretty {
        serde_json::to_string_pretty(&value)
    } else {
        serde_json::to_string(&value)
    };
    let text =
        text.map_err(|error| Failure::new(format!("cannot encode the value as JSON: {error}")))?;
    // These characters occur only inside JSON strings, so replacing them everywhere is safe.
    Ok(text
        .chars()
        .fold(String::with_capacity(text.len()), |mut out, char| {
            match char {
                '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => {
                    out.push_str(&format!("\\u{:04x}", u32::from(char)));
                }
                char => out.push(char),
            }
            out
        }))
}

fn to_json(value: &Value) -> Result<serde_json::Value, Failure> {
    Ok(match value {
        Value::Nil => serde_json::Value::Null,
        Value::Bool(flag) => (*flag).into(),
        Value::Int(number) | Value::Sized(_, number) => (*number).into(),
        #[expect(
            clippy::cast_possible_truncation,
            reason = "whole numbers of this size are exact"
        )]
        Value::Float(number) if number.fract() == 0.0 && number.abs() < EXACT_INTEGER_MAX => {
            (*number as i64).into()
        }
        Value::Float(number) if !number.is_finite() => {
            return Err(Failure::new("json: unsupported value: NaN or infinity"));
        }
        Value::Float(number) => (*number).into(),
        Value::String(text) => String::from_utf8_lossy(text).into(),
        Value::List(list) => {
            serde_json::Value::Array(list.items().iter().map(to_json).collect::<Result<_, _>>()?)
        }
        Value::Map(map) => {
            let entries = map.entries().iter();
            object(entries.map(|(key, value)| (String::from_utf8_lossy(key), value)))?
        }
        Value::Struct(one) => object(one.entries().map(|(name, value)| (name.into(), value)))?,
        Value::Object(object) => object.text().into(),
        Value::Complex(..) => {
            return Err(Failure::new("json: unsupported type: complex128"));
        }
    })
}

fn object<'a>(
    entries: impl Iterator<Item = (Cow<'a, str>, &'a Value)>,
) -> Result<serde_json::Value, Failure> {
    let entries = entries.map(|(key, value)| Ok((key.into_owned(), to_json(value)?)));
    let entries: Result<_, Failure> = entries.collect();
    entries.map(serde_json::Value::Object)
}
