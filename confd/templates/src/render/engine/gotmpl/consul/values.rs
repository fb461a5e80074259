//! Pure: consul-template's functions for text, numbers, lists, the environment and the time.
//! Unlike confd's, they take their subject last, so that it can come from a pipe.

use std::collections::BTreeMap;

use gotemplate::{ELEMENT_BYTES, Type, Value, Width, print_value};
use jiff::tz::TimeZone;
use template_runtime::{limits, time};

use super::super::arguments::{
    Arguments, Function, function, no_frame_error, string, strings, variadic,
};
use super::super::json;
use super::{Result, STRING, STRINGS};
use crate::render::engine::frame::with_frame;
use crate::render::engine::text;

const TWO: &[Type] = &[Type::Any, Type::Any];
const THREE_STRINGS: &[Type] = &[Type::String, Type::String, Type::String];

pub(super) const FUNCTIONS: &[Function] = &[
    function("env", STRING, |args| {
        Ok(env(args)?.unwrap_or_else(|| "".into()))
    }),
    function("envOrDefault", STRINGS, |args| {
        Ok(env(args)?.unwrap_or_else(|| args.value(1).clone()))
    }),
    function("mustEnv", STRING, |args| {
        let value = env(args)?.filter(Value::is_true);
        value.ok_or_else(|| {
            format!(
                "environment variable {} is empty or not set",
                args.display(0)
            )
            .into()
        })
    }),
    variadic("timestamp", STRING, timestamp),
    function("in", TWO, |args| {
        Ok(contains(args.value(0), args.value(1)).into())
    }),
    function("contains", TWO, |args| {
        Ok(contains(args.value(1), args.value(0)).into())
    }),
    function("containsAny", TWO, |args| Ok(has_some(args, true)?.into())),
    function("containsNone", TWO, |args| {
        Ok((!has_some(args, true)?).into())
    }),
    function("containsNotAll", TWO, |args| {
        Ok(has_some(args, false)?.into())
    }),
    function("containsAll", TWO, |args| {
        Ok((!has_some(args, false)?).into())
    }),
    variadic("loop", TWO, count),
    function("join", &[Type::String, Type::Any], |args| {
        let (separator, list) = (args.bytes(0)?, args.list(1)?);
        limits::reserve_repeated(0, list.items().len(), separator.len())?;
        Ok(Vec::from_iter(list.items().iter().map(print_value))
            .join(separator)
            .into())
    }),
    function("split", STRINGS, |args| {
        let (separator, text) = (args.text(0)?, args.text(1)?);
        limits::reserve_split(&text, &separator)?;
        Ok(strings(match text.trim() {
            "" => Vec::new(),
            text => text::split(text, &separator),
        }))
    }),
    function("replaceAll", THREE_STRINGS, |args| {
        let (old, new, text) = (args.text(0)?, args.text(1)?, args.text(2)?);
        limits::reserve_replace(&text, &old, &new, usize::MAX)?;
        Ok(string(text.replace(&*old, &new)))
    }),
    function("trim", STRINGS, |args| {
        let chars = args.text(0)?;
        Ok(string(
            args.text(1)?.trim_matches(|char| chars.contains(char)),
        ))
    }),
    function("trimPrefix", STRINGS, |args| {
        let text = args.bytes(1)?;
        Ok(text.strip_prefix(args.bytes(0)?).unwrap_or(text).into())
    }),
    function("trimSuffix", STRINGS, |args| {
        let text = args.bytes(1)?;
        Ok(text.strip_suffix(args.bytes(0)?).unwrap_or(text).into())
    }),
    function("trimSpace", STRING, |args| Ok(string(args.text(0)?.trim()))),
    function("indent", &[Type::Int, Type::String], indent),
    function("parseBool", STRING, |args| {
        parse(args, "a boolean", text::parse_bool).map(Value::Bool)
    }),
    function("parseFloat", STRING, |args| {
        parse(args, "a number", |text| text.parse().ok()).map(Value::Float)
    }),
    function("parseInt", STRING, |args| {
        parse(args, "an integer", |text| text.parse().ok()).map(int64)
    }),
    function("parseJSON", STRING, |args| match args.bytes(0)? {
        [] => Ok(Value::map(BTreeMap::new())),
        text => {
            limits::reserve_json(text)?;
            json::parse_json(text)
        }
    }),
    function("add", TWO, |args| {
        calculate(args, i64::checked_add, |a, b| a + b)
    }),
    function("subtract", TWO, |args| {
        calculate(args, i64::checked_sub, |a, b| a - b)
    }),
    function("multiply", TWO, |args| {
        calculate(args, i64::checked_mul, |a, b| a * b)
    }),
    function("divide", TWO, |args| {
        calculate(args, i64::checked_div, |a, b| a / b)
    }),
    function("modulo", TWO, |args| {
        calculate(args, i64::checked_rem, |a, b| a % b)
    }),
    function("minimum", TWO, |args| {
        calculate(args, |a, b| Some(a.min(b)), f64::min)
    }),
    function("maximum", TWO, |args| {
        calculate(args, |a, b| Some(a.max(b)), f64::max)
    }),
];

fn env(args: &Arguments<'_>) -> Result<Option<Value>> {
    let name = args.text(0)?;
    with_frame(|frame| frame.variable(&name).map(string)).ok_or_else(no_frame_error)
}

fn timestamp(args: &Arguments<'_>) -> Result {
    let now = with_frame(|frame| {
        frame.reader.record_time();
        frame.globals.now.with_time_zone(TimeZone::UTC)
    });
    let now = now.ok_or_else(no_frame_error)?;
    Ok(string(match args.text_or_none(0)?.as_deref() {
        Some("unix") => now.timestamp().as_second().to_string(),
        layout => time::format(&now, layout.unwrap_or("2006-01-02T15:04:05Z07:00")),
    }))
}

/// Whether `part` is an element of a list, or a part of a string. An integer never equals a float.
pub(super) fn contains(whole: &Value, part: &Value) -> bool {
    match (whole, part) {
        (Value::String(text), Value::String(part)) => {
            String::from_utf8_lossy(text).contains(&*String::from_utf8_lossy(part))
        }
        (Value::List(list), _) => list.items().iter().any(|item| match (item, part) {
            (Value::String(a), Value::String(b)) => a == b,
            (Value::Float(a), Value::Float(b)) => a == b,
            _ => integer(item).is_some() && integer(item) == integer(part),
        }),
        _ => false,
    }
}

/// Whether some element of the first argument is present in the second, or absent from it.
fn has_some(args: &Arguments<'_>, is_present: bool) -> Result<bool> {
    let parts = args.list(0)?;
    Ok(parts
        .items()
        .iter()
        .any(|part| contains(args.value(1), part) == is_present))
}

/// `loop END` or `loop START END`, without the end. A bound may be text, as from a key.
fn count(args: &Arguments<'_>) -> Result {
    let bound = |value: &Value| match value.as_str() {
        Some("") => Some(0),
        Some(text) => text.parse().ok(),
        None => integer(value),
    };
    let numbers = match Vec::from_iter(args.all().iter().map(bound))[..] {
        [Some(end)] => 0..end,
        [Some(start), Some(end)] => start..end,
        _ => return Err("loop takes one or two integers".to_owned().into()),
    };
    limits::reserve_repeated(0, numbers.size_hint().0, ELEMENT_BYTES)?;
    Ok(Value::list(Vec::from_iter(numbers.map(int64))))
}

/// Empty lines stay empty.
fn indent(args: &Arguments<'_>) -> Result {
    let (spaces, text) = (text::repeat(" ", args.int(0)?)?, args.text(1)?);
    limits::reserve_repeated(text.len(), text.lines().count(), spaces.len())?;
    let lines = text.split_inclusive('\n');
    Ok(string(String::from_iter(lines.flat_map(|line| {
        [if line == "\n" { "" } else { &*spaces }, line]
    }))))
}

/// An empty text gives zero or false.
fn parse<T: Default>(args: &Arguments<'_>, kind: &str, parse: fn(&str) -> Option<T>) -> Result<T> {
    match &*args.text(0)? {
        "" => Ok(T::default()),
        text => parse(text).ok_or_else(|| format!("{text:?} is not {kind}").into()),
    }
}

/// The last argument is the left operand: `5 | subtract 2` is 3.
fn calculate(
    args: &Arguments<'_>,
    integers: fn(i64, i64) -> Option<i64>,
    floats: fn(f64, f64) -> f64,
) -> Result {
    let (left, right) = (args.value(1), args.value(0));
    if let (Some(left), Some(right)) = (integer(left), integer(right)) {
        let result = integers(left, right).map(int64);
        return result.ok_or_else(|| "integer overflow or division by zero".to_owned().into());
    }
    let float = |value: &Value| match value {
        Value::Float(number) => Ok(*number),
        Value::Int(number) | Value::Sized(_, number) => Ok(*number as f64),
        _ => Err("an argument is not a number; convert text with parseInt".to_owned()),
    };
    Ok(Value::Float(floats(float(left)?, float(right)?)))
}

fn integer(value: &Value) -> Option<i64> {
    match value {
        Value::Int(number) | Value::Sized(_, number) => Some(*number),
        _ => None,
    }
}

fn int64(number: i64) -> Value {
    Value::Sized(Width::Int64, number)
}
