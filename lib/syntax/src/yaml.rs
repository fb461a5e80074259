//! Reads YAML without changing what was written: version `1.10` does not become `1.1`, nor `0x1F` become `31`.
//!
//! The parser gives either a scalar's type or its text, so a document is read twice: for its shape, then for the texts.
//! Mapping keys are always text, and `<<` merges are applied. `yaml/limits.rs` measures each text first.

mod events;
mod limits;
mod paths;

use std::fmt;

use serde::de::{
    Deserialize, DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error as _,
    IgnoredAny, MapAccess, SeqAccess, VariantAccess, Visitor,
};
use serde_yaml::value::{Tag, TaggedValue};
use serde_yaml::{Error, Mapping, Value};

pub use self::limits::{Size, check, check_nesting};
pub use self::paths::{Visit, walk};

const MERGE: &str = "<<";

/// How to read an unquoted number or boolean. An empty value, `~` and `null` are always null, and an integer beyond
/// 64 bits is always text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scalars {
    /// By YAML's types, for settings that are numbers or booleans.
    Typed,
    /// Like `Typed`, but a number that would print differently is text.
    Exact,
    /// As text.
    Text,
}

/// Selects [`Scalars`] by the mapping keys that lead to a value. List positions and `<<` are not part of the path.
pub type Select<'a> = &'a dyn Fn(&[&str]) -> Scalars;

/// Parses one document. Fails on invalid YAML, an invalid merge, a repeated key, or a limit of [`check`].
pub fn parse(text: &str, select: Select<'_>) -> Result<Value, Error> {
    read(text, select, false)
}

/// Like [`parse`], but the last value of a repeated key wins.
pub fn parse_with_repeats(text: &str, select: Select<'_>) -> Result<Value, Error> {
    read(text, select, true)
}

/// Parses one document by YAML's types, within the limits of [`check`].
pub fn from_str<T: DeserializeOwned>(text: &str) -> Result<T, Error> {
    check(text, Size::ANY).map_err(Error::custom)?;
    serde_yaml::from_str(&crate::textfile::json_as_yaml(text))
}

fn read(text: &str, select: Select<'_>, allows_repeats: bool) -> Result<Value, Error> {
    let shape = from_str(text)?;
    let text = &crate::textfile::json_as_yaml(text);
    if matches!(shape, Shape::Scalar(Value::Null)) {
        return Ok(Value::Null);
    }
    let node = Node {
        shape: &shape,
        path: &[],
        select,
        allows_repeats,
    };
    node.deserialize(serde_yaml::Deserializer::from_str(text))
}

/// The message of a parse error, with what may have caused it in `text`.
#[must_use]
pub fn describe(error: &Error, text: &str) -> String {
    let line = error.location().map_or(usize::MAX, |at| at.line());
    match foreign_syntax(error, text).or_else(|| crate::textfile::lookalike(text, line)) {
        Some(hint) => format!("{error}; {hint}"),
        None => error.to_string(),
    }
}

/// Names a habit from other formats that the parser's message does not name.
fn foreign_syntax(error: &Error, text: &str) -> Option<String> {
    let at = error.location()?;
    let mut lines = (1..)
        .zip(text.lines())
        .skip(at.line().saturating_sub(2))
        .take(2);
    lines.find_map(|(number, line)| {
        let stop = line.trim_start_matches(' ');
        let is_at_start = number == at.line() && at.column() == line.len() - stop.len() + 1;
        let problem = match () {
            () if is_at_start && stop.starts_with('\t') => "is indented with a tab; use spaces",
            () if is_at_start && stop.starts_with("```") => "is a Markdown fence; remove it",
            () if line.trim_start().starts_with("//") => "is a // comment; use #",
            () => return None,
        };
        Some(format!("line {number} {problem}"))
    })
}

/// The number that `text` stands for, if [`Scalars::Exact`] keeps it as text.
#[must_use]
pub fn inexact_number(text: &str) -> Option<serde_yaml::Number> {
    let number = text.parse().ok()?;
    (!prints_as(&number, text)).then_some(number)
}

/// Whether the number prints as `text`, both in YAML or JSON and in Rust's notation.
fn prints_as(number: &serde_yaml::Number, text: &str) -> bool {
    let float = number.as_f64().filter(|_| number.is_f64());
    number.to_string() == text && float.is_none_or(|float| format!("{float:?}") == text)
}

/// The result of the first pass.
enum Shape {
    /// A null, number or boolean.
    Scalar(Value),
    Text,
    List(Vec<Shape>),
    Map(Vec<(Shape, Shape)>),
    Tagged(String, Box<Shape>),
}

impl<'de> Deserialize<'de> for Shape {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ShapeVisitor)
    }
}

struct ShapeVisitor;

impl<'de> Visitor<'de> for ShapeVisitor {
    type Value = Shape;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any YAML value")
    }

    fn visit_none<E>(self) -> Result<Shape, E> {
        Ok(Shape::Scalar(Value::Null))
    }

    fn visit_unit<E>(self) -> Result<Shape, E> {
        Ok(Shape::Scalar(Value::Null))
    }

    fn visit_bool<E>(self, flag: bool) -> Result<Shape, E> {
        Ok(Shape::Scalar(flag.into()))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Shape, E> {
        Ok(Shape::Scalar(number.into()))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Shape, E> {
        Ok(Shape::Scalar(number.into()))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Shape, E> {
        Ok(Shape::Scalar(number.into()))
    }

    fn visit_u128<E>(self, _: u128) -> Result<Shape, E> {
        Ok(Shape::Text)
    }

    fn visit_i128<E>(self, _: i128) -> Result<Shape, E> {
        Ok(Shape::Text)
    }

    fn visit_str<E>(self, _: &str) -> Result<Shape, E> {
        Ok(Shape::Text)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Shape, A::Error> {
        let items = std::iter::from_fn(|| items.next_element().transpose());
        items.collect::<Result<_, _>>().map(Shape::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Shape, A::Error> {
        let entries = std::iter::from_fn(|| entries.next_entry().transpose());
        entries.collect::<Result<_, _>>().map(Shape::Map)
    }

    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<Shape, A::Error> {
        let (tag, inner) = tagged.variant::<String>()?;
        if tag.is_empty() {
            return Err(A::Error::custom("a tag is empty"));
        }
        Ok(Shape::Tagged(tag, inner.newtype_variant()?))
    }
}

/// The second pass over one value, guided by its shape.
#[derive(Clone, Copy)]
struct Node<'a> {
    shape: &'a Shape,
    path: &'a [&'a str],
    select: Select<'a>,
    allows_repeats: bool,
}

impl<'de> DeserializeSeed<'de> for Node<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        match self.shape {
            Shape::Scalar(Value::Null) => {
                IgnoredAny::deserialize(deserializer).map(|_| Value::Null)
            }
            Shape::Scalar(_) | Shape::Text => deserializer.deserialize_str(self),
            Shape::List(_) => deserializer.deserialize_seq(self),
            Shape::Map(_) => deserializer.deserialize_map(self),
            Shape::Tagged(tag, shape) => {
                let value = Node { shape, ..self }.deserialize(deserializer)?;
                let tag = Tag::new(tag);
                Ok(Value::Tagged(Box::new(TaggedValue { tag, value })))
            }
        }
    }
}

impl<'de> Visitor<'de> for Node<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the document that was read before")
    }

    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        let Shape::Scalar(typed) = self.shape else {
            return Ok(text.into());
        };
        Ok(match ((self.select)(self.path), typed) {
            (Scalars::Text, _) => text.into(),
            (Scalars::Exact, Value::Number(number)) if !prints_as(number, text) => text.into(),
            _ => typed.clone(),
        })
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        if let Shape::List(shapes) = self.shape {
            for shape in shapes {
                list.extend(items.next_element_seed(Node { shape, ..self })?);
            }
        }
        Ok(Value::Sequence(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut map = Mapping::new();
        let shapes = match self.shape {
            Shape::Map(shapes) => shapes.as_slice(),
            _ => &[],
        };
        for (key, shape) in shapes {
            let key = Node {
                shape: match key {
                    Shape::Scalar(_) => &Shape::Text,
                    other => other,
                },
                ..self
            };
            let key = entries.next_key_seed(key)?.unwrap_or_default();
            let name = key.as_str().unwrap_or_default();
            if !self.allows_repeats && map.contains_key(&key) {
                let message = format!("duplicate entry with key {name:?}");
                return Err(A::Error::custom(message));
            }
            let mut path = self.path.to_vec();
            path.extend((name != MERGE).then_some(name));
            let value = entries.next_value_seed(Node {
                shape,
                path: &path,
                ..self
            })?;
            map.insert(key, value);
        }
        let merges = map.contains_key(MERGE);
        let mut value = Value::Mapping(map);
        if merges {
            value.apply_merge().map_err(A::Error::custom)?;
        }
        Ok(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn typed(text: &str) -> Value {
        serde_yaml::from_str(text).unwrap()
    }

    #[test]
    fn a_scalar_keeps_its_text_unless_its_type_prints_the_same() {
        let big = "123456789012345678901234567890";
        for text in [
            "1.10", "010", "0x1F", "0o17", "1e3", "1_000", "+5", ".5", "-0", ".inf", big,
        ] {
            for scalars in [Scalars::Exact, Scalars::Text] {
                assert_eq!(parse(text, &|_| scalars).unwrap(), text, "{scalars:?}");
            }
        }
        for text in ["443", "-1", "1.5", "1.0", "true", "False"] {
            assert_eq!(parse(text, &|_| Scalars::Exact).unwrap(), typed(text));
            assert_eq!(parse(text, &|_| Scalars::Text).unwrap(), text);
            assert_eq!(inexact_number(text), None);
        }
        let nulls = "{a: , b: ~, c: null}";
        assert_eq!(parse(nulls, &|_| Scalars::Text).unwrap(), typed(nulls));
        assert_eq!(parse("", &|_| Scalars::Text).unwrap(), Value::Null);
    }

    #[test]
    fn the_path_selects_the_form_through_lists_merges_and_tags() {
        let text =
            "a: &a {v: 1.10, n: 0x10}\nb: &b {<<: *a}\nc: [{<<: *b, 1.10: !x [1.0], 1.1: ~}]\n";
        let select = |path: &[&str]| match path {
            ["c", "v"] => Scalars::Text,
            _ => Scalars::Typed,
        };
        assert_eq!(
            parse(text, &select).unwrap()["c"],
            typed("[{v: '1.10', n: 16, '1.10': !x [1.0], '1.1': ~}]")
        );
    }

    #[test]
    fn invalid_documents_and_repeated_keys_are_errors() {
        for text in ["a: [", "<<: 1\n", "a: 1\na: 2\n", "a: 1\n---\nb: 2\n"] {
            assert!(parse(text, &|_| Scalars::Text).is_err(), "{text}");
        }
        let pasted = "a: 1\nb:\u{a0}2\nc: 3\n";
        let error = parse(pasted, &|_| Scalars::Text).unwrap_err();
        assert!(describe(&error, pasted).contains("no-break space"));
        for (text, hint) in [
            ("a:\n\tb: 1\n", "line 2 is indented with a tab"),
            ("```yaml\na: 1\n```\n", "line 1 is a Markdown fence"),
            ("{\n  // note\n  \"a\": 1\n}", "line 2 is a // comment"),
        ] {
            let error = parse(text, &|_| Scalars::Text).unwrap_err();
            assert!(describe(&error, text).contains(hint), "{error}");
        }
        let last = parse_with_repeats("a: 1\na: 2\n", &|_| Scalars::Typed);
        assert_eq!(last.unwrap(), typed("a: 2"));
    }
}
