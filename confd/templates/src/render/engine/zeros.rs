//! Pure: A zero in `vars` that is kept as text, such as an unquoted `0.00`, prints as written and is false in a condition.
//!
//! Tera has no custom values. Such a zero is therefore a "safe" string, a mark that means nothing without autoescaping,
//! and conditions pass their values through [`FILTER`].

use tera::{Kwargs, State, Value};

pub(super) const FILTER: &str = "__condition";

pub(super) fn condition(value: Value, _: Kwargs, _: &State) -> Value {
    match is_zero(&value) {
        true => Value::from(0_u64),
        false => value,
    }
}

/// Whether the value is such a text.
pub(super) fn is_zero(value: &Value) -> bool {
    let number = value
        .as_str()
        .filter(|_| value.is_safe())
        .and_then(syntax::yaml::inexact_number);
    number.and_then(|number| number.as_f64()) == Some(0.0)
}

/// Converts a value and marks the texts at these paths.
pub(super) fn marked(value: &serde_json::Value, zeros: &[&[String]]) -> Value {
    let inner = |name: &str, value| {
        let below = zeros.iter().filter_map(|path| path.split_first());
        let below = below
            .filter(|(first, _)| *first == name)
            .map(|(_, rest)| rest);
        marked(value, &below.collect::<Vec<_>>())
    };
    match value {
        serde_json::Value::String(text) if !zeros.is_empty() => Value::safe_string(text),
        serde_json::Value::Array(items) => {
            let items = items.iter().enumerate();
            Value::from(
                items
                    .map(|(at, item)| inner(&at.to_string(), item))
                    .collect::<Vec<_>>(),
            )
        }
        serde_json::Value::Object(map) => {
            let entries = map
                .iter()
                .map(|(name, item)| (name.clone().into(), inner(name, item)));
            Value::from(entries.collect::<tera::Map>())
        }
        other => Value::try_from_serializable(other).unwrap_or_else(|_| Value::none()),
    }
}
