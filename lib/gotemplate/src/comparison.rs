//! The comparison functions (`eq`, `lt` and so on) and Go's rules for which types are comparable.

use std::cmp::Ordering;
use std::sync::Arc;

use crate::format::sprintf;
use crate::value::{Type, Value};

/// A value reduced to its basic kind. Comparisons ignore type names and the signedness of integers.
enum BasicValue {
    Bool(bool),
    Integer(i64),
    Float(f64),
    Complex(f64, f64),
    String(Arc<[u8]>),
    Other,
}

impl BasicValue {
    fn from_value(value: &Value) -> Self {
        match value {
            Value::Bool(flag) => Self::Bool(*flag),
            Value::Int(number) | Value::Sized(_, number) => Self::Integer(*number),
            Value::Float(number) => Self::Float(*number),
            Value::Complex(real, imaginary) => Self::Complex(*real, *imaginary),
            Value::String(text) => Self::String(text.clone()),
            Value::Object(object) => match object.underlying() {
                Value::Object(_) => Self::Other,
                inner => Self::from_value(&inner),
            },
            _ => Self::Other,
        }
    }
}

fn incompatible(one: &Value, other: &Value) -> String {
    let name = crate::printer::type_name;
    let (one, other) = (name(one), name(other));
    format!("incompatible types for comparison: {one} and {other}")
}

/// Whether the first value equals one of the others.
pub(crate) fn equals_any(one: &Value, others: &[Value]) -> Result<bool, String> {
    if others.is_empty() {
        return Err("missing argument for comparison".to_owned());
    }
    for other in others {
        if equals(one, other)? {
            return Ok(true);
        }
    }
    Ok(false)
}

#[expect(clippy::float_cmp, reason = "Go compares floats exactly")]
fn equals(one: &Value, other: &Value) -> Result<bool, String> {
    Ok(
        match (BasicValue::from_value(one), BasicValue::from_value(other)) {
            (BasicValue::Bool(one), BasicValue::Bool(other)) => one == other,
            (BasicValue::Integer(one), BasicValue::Integer(other)) => one == other,
            (BasicValue::Float(one), BasicValue::Float(other)) => one == other,
            (BasicValue::Complex(a, b), BasicValue::Complex(c, d)) => a == c && b == d,
            (BasicValue::String(one), BasicValue::String(other)) => one == other,
            (BasicValue::Other, BasicValue::Other) => composites_equal(one, other)?,
            _ if matches!(one, Value::Nil) || matches!(other, Value::Nil) => false,
            _ => return equals_text(one, other).ok_or_else(|| incompatible(one, other)),
        },
    )
}

/// Compares an object with a string, in either order.
fn equals_text(one: &Value, other: &Value) -> Option<bool> {
    match (one, other) {
        (Value::Object(object), Value::String(text))
        | (Value::String(text), Value::Object(object)) => object.equals_text(text),
        _ => None,
    }
}

fn is_nil(value: &Value) -> bool {
    match value {
        Value::Nil => true,
        Value::List(list) => list.is_nil,
        Value::Map(map) => map.is_nil,
        _ => false,
    }
}

/// Whether both types are slices, both structs and so on. `nil` matches every kind.
fn same_kind(one: Option<Type>, other: Option<Type>) -> bool {
    one.zip(other)
        .is_none_or(|(one, other)| std::mem::discriminant(&one) == std::mem::discriminant(&other))
}

/// Structs and pointers are comparable with values of the same kind; slices and maps only with `nil`.
fn composites_equal(one: &Value, other: &Value) -> Result<bool, String> {
    let is_same_kind = same_kind(one.type_of(), other.type_of());
    if is_same_kind && (is_nil(one) || is_nil(other)) {
        return Ok(is_nil(one) && is_nil(other));
    }
    let values = [one.clone(), other.clone()];
    let message = |format: &str, values: &[Value]| {
        String::from_utf8_lossy(&sprintf(format.as_bytes(), values)).into_owned()
    };
    let (kind, other_kind) = (one.type_of(), other.type_of());
    if !is_same_kind {
        let name = |kind: Option<Type>| kind.map_or_else(String::new, |kind| kind.to_string());
        let (kind, other_kind) = (name(kind), name(other_kind));
        let format = format!("non-comparable types %s: {kind}, {other_kind}: %v");
        return Err(message(&format, &values));
    }
    match (one, other) {
        (Value::Struct(_) | Value::Object(_), _) if kind != other_kind => Ok(false),
        (Value::Struct(one), Value::Struct(other)) if one.is_pointer => {
            Ok(Arc::ptr_eq(&one.fields, &other.fields))
        }
        (Value::Struct(one), Value::Struct(other)) => {
            let mut pairs = one.fields.iter().zip(&*other.fields);
            pairs.try_fold(true, |all, (one, other)| Ok(all && equals(one, other)?))
        }
        (Value::Object(one), Value::Object(other)) => Ok(one.text() == other.text()),
        _ => {
            let kind = other_kind.map_or_else(String::new, |kind| kind.to_string());
            Err(message(
                &format!("non-comparable type %s: {kind}"),
                &values[1..],
            ))
        }
    }
}

/// Orders two numbers or two strings. Returns `None` if either is NaN.
pub(crate) fn order(one: &Value, other: &Value) -> Result<Option<Ordering>, String> {
    let (basic, other_basic) = (BasicValue::from_value(one), BasicValue::from_value(other));
    let invalid = |basic: &BasicValue| matches!(basic, BasicValue::Other);
    if invalid(&basic) || invalid(&other_basic) {
        return Err("invalid type for comparison".to_owned());
    }
    Ok(match (basic, other_basic) {
        (BasicValue::Integer(one), BasicValue::Integer(other)) => Some(one.cmp(&other)),
        (BasicValue::Float(one), BasicValue::Float(other)) => one.partial_cmp(&other),
        (BasicValue::String(one), BasicValue::String(other)) => Some(one.cmp(&other)),
        (BasicValue::Bool(_), BasicValue::Bool(_))
        | (BasicValue::Complex(..), BasicValue::Complex(..)) => {
            return Err("invalid type for comparison".to_owned());
        }
        _ => return Err(incompatible(one, other)),
    })
}
