//! Go's built-in template functions, such as `len`, `index`, `printf` and `html`.

use std::cmp::Ordering;
use std::fmt::Write;

use crate::characters::is_printable;
use crate::comparison::{equals_any, order};
use crate::evaluation::TypedValue;
use crate::format::sprintf;
use crate::printer::{sprint, type_name};
use crate::quoted::decode_char;
use crate::value::{Type, Value, Width};

type Result<T = TypedValue> = std::result::Result<T, String>;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Builtin {
    pub(crate) name: &'static str,
    /// Number of required arguments.
    pub(crate) required_args: usize,
    /// Whether further arguments may follow.
    pub(crate) is_variadic: bool,
    call: fn(&[TypedValue]) -> Result,
}

const fn builtin(
    name: &'static str,
    required_args: usize,
    is_variadic: bool,
    call: fn(&[TypedValue]) -> Result,
) -> Builtin {
    Builtin {
        name,
        required_args,
        is_variadic,
        call,
    }
}

/// `and`, `or` and `call` are listed only for their argument counts; `evaluation.rs` implements them.
const BUILTINS: &[Builtin] = &[
    builtin("and", 1, true, last),
    builtin("call", 1, true, last),
    builtin("eq", 1, true, |typed| {
        let values = values(typed);
        ok_value(Value::Bool(equals_any(&values[0], &values[1..])?))
    }),
    builtin("ge", 2, false, |typed| {
        compare(typed, |order| order != Ordering::Less)
    }),
    builtin("gt", 2, false, |typed| {
        compare(typed, |order| order == Ordering::Greater)
    }),
    builtin("html", 0, true, |typed| ok_value(html(&text(typed)).into())),
    builtin("index", 1, true, index),
    builtin("js", 0, true, |typed| ok_value(js(&text(typed)).into())),
    builtin("le", 2, false, |typed| {
        compare(typed, |order| order != Ordering::Greater)
    }),
    builtin("len", 1, false, length),
    builtin("lt", 2, false, |typed| {
        compare(typed, |order| order == Ordering::Less)
    }),
    builtin("ne", 2, false, |typed| {
        let values = values(typed);
        ok_value(Value::Bool(!equals_any(&values[0], &values[1..])?))
    }),
    builtin("not", 1, false, |typed| {
        ok_value(Value::Bool(!typed[0].value.is_true()))
    }),
    builtin("or", 1, true, last),
    builtin("print", 0, true, |typed| {
        ok_value(sprint(&values(typed)).into())
    }),
    builtin("printf", 1, true, |typed| {
        let values = values(typed);
        let Value::String(format) = &values[0] else {
            return Err("the format must be a string".to_owned());
        };
        ok_value(sprintf(format, &values[1..]).into())
    }),
    builtin("println", 0, true, |typed| {
        let values = values(typed);
        let format = vec!["%v"; values.len()].join(" ") + "\n";
        ok_value(sprintf(format.as_bytes(), &values).into())
    }),
    builtin("slice", 1, true, slice),
    builtin("urlquery", 0, true, |typed| {
        ok_value(urlquery(&text(typed)).into())
    }),
];

impl Builtin {
    pub(crate) fn call(&self, arguments: &[TypedValue]) -> Result {
        (self.call)(arguments)
    }

    /// The type of parameter `at`; `None` if any type is accepted.
    pub(crate) fn parameter(&self, at: usize) -> Option<Type> {
        (self.name == "printf" && at == 0).then_some(Type::String)
    }
}

pub(crate) fn find(name: &str) -> Option<&'static Builtin> {
    BUILTINS.iter().find(|builtin| builtin.name == name)
}

pub(crate) fn names() -> impl Iterator<Item = &'static str> {
    BUILTINS.iter().map(|builtin| builtin.name)
}

#[expect(clippy::unnecessary_wraps, reason = "most functions can fail")]
fn ok_value(value: Value) -> Result {
    Ok(TypedValue::new(value))
}

fn last(typed: &[TypedValue]) -> Result {
    Ok(typed.last().cloned().unwrap_or_default())
}

fn values(typed: &[TypedValue]) -> Vec<Value> {
    typed.iter().map(|typed| typed.value.clone()).collect()
}

fn compare(typed: &[TypedValue], wanted: fn(Ordering) -> bool) -> Result {
    let order = order(&typed[0].value, &typed[1].value)?;
    ok_value(Value::Bool(order.is_some_and(wanted)))
}

fn length(typed: &[TypedValue]) -> Result {
    let value = typed[0].value.pointee();
    let length = match &value {
        Value::String(text) => text.len(),
        Value::List(list) => list.items().len(),
        Value::Map(map) => map.entries().len(),
        Value::Nil if typed[0].is_boxed => return Err("len of nil pointer".to_owned()),
        Value::Nil => {
            return Err("reflect: call of reflect.Value.Type on zero Value".to_owned());
        }
        other => return Err(format!("len of type {}", type_name(other))),
    };
    ok_value(Value::Int(i64::try_from(length).unwrap_or(i64::MAX)))
}

/// Converts a value to an index in `0..=length`.
fn to_index(typed: &TypedValue, length: usize) -> Result<usize> {
    let number = match &typed.value {
        Value::Nil if !typed.is_boxed => return Err("cannot index slice/array with nil".to_owned()),
        value => value
            .integer()
            .ok_or_else(|| format!("cannot index slice/array with type {}", typed.type_name()))?,
    };
    let index = usize::try_from(number).ok();
    index
        .filter(|index| *index <= length)
        .ok_or_else(|| format!("index out of range: {number}"))
}

fn index(typed: &[TypedValue]) -> Result {
    if let Value::Nil = typed[0].value {
        return Err("index of untyped nil".to_owned());
    }
    let mut item = typed[0].clone();
    for at in &typed[1..] {
        let at = &TypedValue::new(at.value.clone());
        item = match &item.value.pointee() {
            Value::Nil => return Err("index of nil pointer".to_owned()),
            Value::String(text) => {
                let byte = text.get(to_index(at, text.len())?);
                let byte = byte.ok_or("reflect: string index out of range")?;
                TypedValue::new(Value::Sized(Width::Uint8, i64::from(*byte)))
            }
            Value::List(list) => {
                let item = list.items().get(to_index(at, list.items().len())?);
                let item = item.ok_or("reflect: slice index out of range")?;
                TypedValue::element(item.clone(), list.element)
            }
            Value::Map(map) => match &at.value {
                Value::String(key) => TypedValue::element(map.get_or_zero(key), map.element),
                Value::Nil => return Err("value is nil; should be of type string".to_owned()),
                other => {
                    let name = type_name(other);
                    return Err(format!("value has type {name}; should be string"));
                }
            },
            other => return Err(format!("can't index item of type {}", type_name(other))),
        };
    }
    Ok(item)
}

fn slice(typed: &[TypedValue]) -> Result {
    let item = typed[0].value.pointee();
    let length = match &item {
        Value::Nil => return Err("slice of untyped nil".to_owned()),
        _ if typed.len() > 4 => {
            return Err(format!("too many slice indexes: {}", typed.len() - 1));
        }
        Value::String(_) if typed.len() == 4 => {
            return Err("cannot 3-index slice a string".to_owned());
        }
        Value::String(text) => text.len(),
        Value::List(list) => list.capacity(),
        other => return Err(format!("can't slice item of type {}", type_name(other))),
    };
    let indexes: Vec<usize> = typed[1..]
        .iter()
        .map(|typed| to_index(typed, length))
        .collect::<Result<_>>()?;
    let end = match &item {
        Value::List(list) => list.items().len(),
        _ => length,
    };
    let (from, to) = (
        indexes.first().copied().unwrap_or(0),
        indexes.get(1).copied().unwrap_or(end),
    );
    for (one, next) in [(from, to), (to, indexes.get(2).copied().unwrap_or(length))] {
        if one > next {
            return Err(format!("invalid slice index: {one} > {next}"));
        }
    }
    ok_value(match item {
        Value::List(list) => Value::List(list.slice(from, to)),
        Value::String(text) => text[from..to].into(),
        other => other,
    })
}

/// Joins the arguments of an escaping function as `print` does.
fn text(typed: &[TypedValue]) -> Vec<u8> {
    let describe = |value: &Value| match value {
        Value::Nil => "<no value>".into(),
        other => other.pointee(),
    };
    let values: Vec<Value> = typed.iter().map(|typed| describe(&typed.value)).collect();
    sprint(&values)
}

fn html(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    for byte in text {
        match byte {
            b'"' => out.extend(b"&#34;"),
            b'\'' => out.extend(b"&#39;"),
            b'&' => out.extend(b"&amp;"),
            b'<' => out.extend(b"&lt;"),
            b'>' => out.extend(b"&gt;"),
            0 => out.extend("\u{fffd}".as_bytes()),
            byte => out.push(*byte),
        }
    }
    out
}

fn js(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    let mut rest = text;
    while !rest.is_empty() {
        let (char, length) = decode_char(rest);
        match char {
            Some(char @ ('\\' | '\'' | '"')) => out.extend([b'\\', char as u8]),
            Some(char @ ('<' | '>' | '&' | '=' | '\0'..' ')) => {
                out.extend(format!("\\u{:04X}", u32::from(char)).bytes());
            }
            Some(char) if !char.is_ascii() && !is_printable(char) => {
                out.extend(format!("\\u{:04X}", u32::from(char)).bytes());
            }
            _ => out.extend(&rest[..length]),
        }
        rest = &rest[length..];
    }
    out
}

fn urlquery(text: &[u8]) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text {
        match byte {
            b' ' => out.push('+'),
            b'-' | b'_' | b'.' | b'~' => out.push(char::from(*byte)),
            byte if byte.is_ascii_alphanumeric() => out.push(char::from(*byte)),
            byte => {
                let _ = write!(out, "%{byte:02X}");
            }
        }
    }
    out
}
