//! Pure: Parses YAML, applies `<<` merges and keeps decimal numbers verbatim, so that version `1.10` does not become
//! `1.1`.

use serde::de::{
    DeserializeSeed, Deserializer, Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor,
};
use serde_yaml::{Error, Value};

/// Parses one document. Fails on invalid YAML or an invalid merge.
pub(super) fn parse(text: &str) -> Result<Value, Error> {
    let text = &syntax::textfile::json_as_yaml(text);
    let mut value: Value = serde_yaml::from_str(text)?;
    if contains_decimal(&value) {
        Rewrite(&mut value).deserialize(serde_yaml::Deserializer::from_str(text))?;
    }
    value.apply_merge()?;
    Ok(value)
}

fn contains_decimal(value: &Value) -> bool {
    match value {
        Value::Number(number) => number.is_f64(),
        Value::Sequence(list) => list.iter().any(contains_decimal),
        Value::Mapping(map) => map.values().any(contains_decimal),
        _ => false,
    }
}

/// Whether the text is a plain decimal such as `-1.10`. Forms like `1e3` and `.inf` stay numbers.
fn is_plain_decimal(text: &str) -> bool {
    let digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    let text = text.strip_prefix(['-', '+']).unwrap_or(text);
    text.split_once('.')
        .is_some_and(|(whole, rest)| digits(whole) && digits(rest))
}

/// A second pass over the document, guided by the parsed value, that replaces each decimal number with its source text.
struct Rewrite<'a>(&'a mut Value);

impl<'de> DeserializeSeed<'de> for Rewrite<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        match self.0 {
            Value::Number(number) if number.is_f64() => deserializer.deserialize_str(self),
            Value::Sequence(_) => deserializer.deserialize_seq(self),
            Value::Mapping(_) => deserializer.deserialize_map(self),
            _ => deserializer.deserialize_ignored_any(IgnoredAny).map(drop),
        }
    }
}

impl<'de> Visitor<'de> for Rewrite<'_> {
    type Value = ();

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the document that was read before")
    }

    fn visit_str<E>(self, text: &str) -> Result<(), E> {
        if is_plain_decimal(text) {
            *self.0 = Value::String(text.to_owned());
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        for value in self.0.as_sequence_mut().into_iter().flatten() {
            items.next_element_seed(Rewrite(value))?;
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        // A mapping keeps the order in which it was read.
        for (_, value) in self.0.as_mapping_mut().into_iter().flatten() {
            if entries.next_key::<IgnoredAny>()?.is_none() {
                return Err(A::Error::custom("the document has changed"));
            }
            entries.next_value_seed(Rewrite(value))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_as_written_and_anchors_merged() {
        let text = "base: &base {version: 1.10, port: 80}\napp:\n  <<: *base\n  port: 81\nlist: [5.0, 1e3, -0.50, '2.0']\n\
            plain: 0644\nagain: *base\n";
        let value = parse(text).unwrap();
        let shown = serde_json::to_string(&value).unwrap();
        assert_eq!(
            shown,
            "{\"base\":{\"version\":\"1.10\",\"port\":80},\"app\":{\"port\":81,\"version\":\"1.10\"},\
             \"list\":[\"5.0\",1000.0,\"-0.50\",\"2.0\"],\"plain\":\"0644\",\
             \"again\":{\"version\":\"1.10\",\"port\":80}}"
        );
        assert!(parse("a: [").is_err() && parse("<<: 1\n").is_err());
        assert_eq!(parse("").unwrap(), Value::Null);
    }
}
