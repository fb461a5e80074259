//! Pure: The functions of the original confd, including their edge cases. Keys are read through the render's `Reader`,
//! which records each read.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use gotemplate::{Failure, Layout, List, Map, Struct, Type, Value, Width, print_value, quote};
use template_runtime::{limits, time};

use super::super::frame::with_frame;
use super::super::host::{SrvRecord, sorted_services, srv_name};
use super::super::text;
use super::arguments::{
    Arguments, Function, error_with_hint, function, no_frame_error, string, strings, variadic,
};
use super::json;
use crate::render::engine::frame::reject;
use crate::render::tree::{Pair, ReadError, Reader, TOO_DEEP_HINT};

type Result<T = Value> = std::result::Result<T, Failure>;

/// Maximum length of a `seq` result. More than a million is a mistake and could exhaust memory.
const SEQUENCE_MAX: i64 = 1_000_000;

/// A key-value pair, with the type name that the original prints for `%T` and `%#v`.
const PAIR: Layout = Layout {
    name: "memkv.KVPair",
    fields: &["Key", "Value"],
};
const SRV: Layout = Layout {
    name: "net.SRV",
    fields: &["Target", "Port", "Priority", "Weight"],
};

const NONE: &[Type] = &[];
const ANY: &[Type] = &[Type::Any];
const STRING: &[Type] = &[Type::String];
const STRINGS: &[Type] = &[Type::String, Type::String];
const INTS: &[Type] = &[Type::Int, Type::Int];

pub(super) const FUNCTIONS: &[Function] = &[
    function("exists", STRING, |args| {
        let key = &args.text(0)?;
        read(|reader| Ok(Value::Bool(reader.exists(key))))
    }),
    function("get", STRING, |args| {
        let key = &args.text(0)?;
        read(|reader| reader.get(key).map(pair_value))
    }),
    variadic("getv", STRINGS, getv),
    function("gets", STRING, |args| {
        let pattern = &args.text(0)?;
        let pairs = read(|reader| reader.gets(pattern))?;
        Ok(pairs_value(pairs))
    }),
    function("getvs", STRING, |args| {
        let pattern = &args.text(0)?;
        let values = read(|reader| reader.getvs(pattern))?;
        Ok(Value::strings(values))
    }),
    function("ls", STRING, |args| {
        let path = &args.text(0)?;
        let names = read(|reader| match is_root(path) {
            true => Ok(reader.leaves()),
            false => Ok(reader.ls(path)),
        });
        names.map(strings)
    }),
    function("lsdir", STRING, |args| {
        let path = &args.text(0)?;
        let names = read(|reader| match is_root(path) {
            true => Ok(Vec::new()),
            false => Ok(reader.lsdir(path)),
        });
        names.map(strings)
    }),
    function("cget", STRING, |args| {
        let key = &args.text(0)?;
        decrypt_pair(read(|reader| reader.get(key))?).map(pair_value)
    }),
    function("cgets", STRING, |args| {
        let pattern = &args.text(0)?;
        let pairs = read(|reader| reader.gets(pattern))?;
        let pairs: Result<Vec<Pair>> = pairs.into_iter().map(decrypt_pair).collect();
        pairs.map(pairs_value)
    }),
    function("cgetv", STRING, |args| {
        let key = &args.text(0)?;
        decrypt(&read(|reader| reader.get(key))?.value).map(string)
    }),
    function("cgetvs", STRING, |args| {
        let pattern = &args.text(0)?;
        // Sorted by the encrypted values, as in the original.
        let values = read(|reader| reader.getvs(pattern))?;
        let values: Result<Vec<String>> = values.iter().map(|value| decrypt(value)).collect();
        values.map(strings)
    }),
    function("base", STRING, |args| {
        Ok(string(text::base(&args.text(0)?)))
    }),
    function("dir", STRING, |args| Ok(string(text::dir(&args.text(0)?)))),
    function("split", STRINGS, |args| {
        let (text, separator) = (args.text(0)?, args.text(1)?);
        limits::reserve_split(&text, &separator)?;
        Ok(strings(text::split(&text, &separator)))
    }),
    function("join", &[Type::Any, Type::String], |args| {
        let list = args.list(0)?;
        limits::reserve_repeated(0, list.items().len(), args.bytes(1)?.len())?;
        let texts: Vec<Vec<u8>> = list.items().iter().map(print_value).collect();
        Ok(texts.join(args.bytes(1)?).into())
    }),
    function("toUpper", STRING, |args| {
        Ok(string(map_chars(&args.text(0)?, |char| {
            single_char(char, char.to_uppercase())
        })))
    }),
    function("toLower", STRING, |args| {
        Ok(string(map_chars(&args.text(0)?, |char| {
            single_char(char, char.to_lowercase())
        })))
    }),
    function("contains", STRINGS, |args| {
        Ok(Value::Bool(args.text(0)?.contains(&*args.text(1)?)))
    }),
    function(
        "replace",
        &[Type::String, Type::String, Type::String, Type::Int],
        replace,
    ),
    function("trimSuffix", STRINGS, |args| {
        let text = args.bytes(0)?;
        Ok(text.strip_suffix(args.bytes(1)?).unwrap_or(text).into())
    }),
    function("json", STRING, |args| {
        parse_json(
            args.bytes(0)?,
            Value::Map(Map::nil(&Type::Any)),
            "map[string]interface {}",
        )
    }),
    function("jsonArray", STRING, |args| {
        parse_json(
            args.bytes(0)?,
            Value::List(List::nil(&Type::Any)),
            "[]interface {}",
        )
    }),
    variadic("map", ANY, map),
    variadic("getenv", STRINGS, getenv),
    function("datetime", NONE, |_| {
        with_frame(|frame| {
            frame.reader.record_time();
            time::value(frame.globals.now.clone())
        })
        .ok_or_else(no_frame_error)
    }),
    function("parseBool", STRING, |args| {
        let flag = text::parse_bool(&args.text(0)?).map(Value::Bool);
        flag.ok_or_else(|| parse_error("ParseBool", args))
    }),
    function("base64Encode", STRING, |args| {
        Ok(string(BASE64.encode(args.bytes(0)?)))
    }),
    function("base64Decode", STRING, base64_decode),
    function("fileExists", STRING, |args| {
        let path = &args.text(0)?;
        with_frame(|frame| Value::Bool(frame.host().file_exists(path))).ok_or_else(no_frame_error)
    }),
    function("lookupIP", STRING, |args| lookup(args, |_| true)),
    function("lookupIPV4", STRING, |args| {
        lookup(args, |ip| ip.contains('.'))
    }),
    function("lookupIPV6", STRING, |args| {
        lookup(args, |ip| ip.contains(':'))
    }),
    function(
        "lookupSRV",
        &[Type::String, Type::String, Type::String],
        services,
    ),
    function("reverse", ANY, |args| {
        Ok(match args.value(0) {
            Value::List(list) => {
                let items: Vec<Value> = list.items().iter().rev().cloned().collect();
                Value::List(List::new(list.element(), items))
            }
            other => other.clone(),
        })
    }),
    function("sortByLength", ANY, |args| {
        sorted_by_length(args, |value| Some(value))
    }),
    function("sortKVByLength", ANY, |args| {
        sorted_by_length(args, |value| match value {
            Value::Struct(pair) => pair.get("Key"),
            _ => None,
        })
    }),
    function("add", INTS, |args| {
        Ok(Value::Int(args.int(0)?.wrapping_add(args.int(1)?)))
    }),
    function("sub", INTS, |args| {
        Ok(Value::Int(args.int(0)?.wrapping_sub(args.int(1)?)))
    }),
    function("mul", INTS, |args| {
        Ok(Value::Int(args.int(0)?.wrapping_mul(args.int(1)?)))
    }),
    function("div", INTS, |args| checked_divide(args, i64::wrapping_div)),
    function("mod", INTS, |args| checked_divide(args, i64::wrapping_rem)),
    function("seq", INTS, seq),
    function("atoi", STRING, |args| {
        let number = args.text(0)?.parse().map(Value::Int);
        number.map_err(|_| parse_error("Atoi", args))
    }),
];

/// The root is a special case in the original: it lists only the keys directly below it, and no directories.
fn is_root(path: &str) -> bool {
    path.starts_with('/') && path.trim_matches('/').is_empty()
}

fn parse_error(function: &str, args: &Arguments<'_>) -> Failure {
    let text = quote(args.bytes(0).unwrap_or_default());
    Failure::new(format!(
        "strconv.{function}: parsing {text}: invalid syntax"
    ))
}

/// Maps character by character. As in Go, one character never expands to several.
fn map_chars(text: &str, map: impl Fn(char) -> char) -> String {
    text.chars().map(map).collect()
}

fn single_char(char: char, mut mapped: impl Iterator<Item = char>) -> char {
    match (mapped.next(), mapped.next()) {
        (Some(one), None) => one,
        _ => char,
    }
}

pub(super) fn read<T>(
    call: impl FnOnce(&mut Reader) -> std::result::Result<T, ReadError>,
) -> Result<T> {
    with_frame(|frame| call(&mut frame.reader))
        .ok_or_else(no_frame_error)?
        .map_err(|error| read_error(&error))
}

/// Uses the original's wording, which users know and can search for.
pub(super) fn read_error(error: &ReadError) -> Failure {
    match error {
        ReadError::NotFound { key } => error_with_hint(
            format!("key does not exist: {key}"),
            "use getv \"/key\" \"default\" if the key is optional",
        ),
        ReadError::Binary { .. } => Failure::new(error.to_string()),
        ReadError::TooDeep(_) => error_with_hint(error.to_string(), TOO_DEEP_HINT),
        ReadError::Pattern(_) => error_with_hint(
            format!("syntax error in pattern: {error}"),
            "patterns support * ? [a-z] [^a-z], and \\ to escape them",
        ),
    }
}

fn pair_value(pair: Pair) -> Value {
    Value::Struct(Struct::new(
        &PAIR,
        [string(pair.key), (&*pair.value).into()],
    ))
}

fn pairs_value(pairs: Vec<Pair>) -> Value {
    let pairs: Vec<Value> = pairs.into_iter().map(pair_value).collect();
    Value::List(List::new(&Type::Struct(&PAIR), pairs))
}

fn getv(args: &Arguments<'_>) -> Result {
    let (key, default) = (args.text(0)?, args.text_or_none(1)?);
    read(|reader| match default {
        None => reader.get(&key).map(|pair| (&*pair.value).into()),
        Some(default) => {
            let found = reader.find(&key);
            Ok(found.map_or_else(|| string(default), |pair| (&*pair.value).into()))
        }
    })
}

/// Decrypts a value with the PGP keyring.
fn decrypt(sealed: &[u8]) -> Result<String> {
    let sealed = String::from_utf8_lossy(sealed);
    let opened = with_frame(|frame| frame.unseal(&sealed));
    opened.ok_or_else(no_frame_error)?.map_err(|reason| {
        error_with_hint(
            reason,
            "pass the file with the secret keys as --secret-keyring",
        )
    })
}

fn decrypt_pair(pair: Pair) -> Result<Pair> {
    let value = decrypt(&pair.value)?.into();
    Ok(Pair { value, ..pair })
}

fn replace(args: &Arguments<'_>) -> Result {
    let (text, old, new, count) = (args.text(0)?, args.text(1)?, args.text(2)?, args.int(3)?);
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    limits::reserve_replace(&text, &old, &new, count)?;
    Ok(string(text.replacen(&*old, &new, count)))
}

/// Parses JSON of the same kind as `empty`. `null` yields `empty`, like Go's typed nil.
fn parse_json(text: &[u8], empty: Value, go_type: &str) -> Result {
    limits::reserve_json(text)?;
    let value = json::parse_json(text)?;
    let kind = json::kind(&value);
    match (&value, &empty) {
        (Value::Nil, _) => Ok(empty),
        (Value::Map(_), Value::Map(_)) | (Value::List(_), Value::List(_)) => Ok(value),
        _ => {
            reject(text);
            Err(Failure::new(format!(
                "json: cannot unmarshal {kind} into Go value of type {go_type}"
            )))
        }
    }
}

pub(super) fn map(args: &Arguments<'_>) -> Result {
    if !args.all().len().is_multiple_of(2) {
        return Err(error_with_hint(
            "invalid map call",
            "each key needs a value",
        ));
    }
    let mut map = BTreeMap::new();
    for [key, value] in args.all().as_chunks().0 {
        let Value::String(key) = key else {
            return Err(Failure::new("map keys must be strings"));
        };
        map.insert(key.clone(), value.clone());
    }
    Ok(Value::map(map))
}

fn getenv(args: &Arguments<'_>) -> Result {
    let (name, default) = (args.text(0)?, args.text_or_none(1)?);
    let default = default.as_deref().unwrap_or_default();
    with_frame(|frame| {
        let value = frame.variable(&name).map(String::as_str);
        // As in confd, an empty variable counts as unset.
        string(value.filter(|value| !value.is_empty()).unwrap_or(default))
    })
    .ok_or_else(no_frame_error)
}

fn base64_decode(args: &Arguments<'_>) -> Result {
    // Go ignores line breaks, which are common in key files.
    let encoded = args.bytes(0)?;
    let text = encoded.iter().copied();
    let text: Vec<u8> = text.filter(|byte| !b"\r\n".contains(byte)).collect();
    let bytes = BASE64.decode(text).inspect_err(|_| reject(encoded));
    let bytes = bytes.map_err(|error| Failure::new(format!("illegal base64 data: {error}")))?;
    Ok(bytes.into())
}

/// Looks up SRV records and returns them as Go's `[]*net.SRV`.
fn services(args: &Arguments<'_>) -> Result {
    let record = srv_name(&args.text(0)?, &args.text(1)?, &args.text(2)?);
    let found = with_frame(|frame| frame.look_up(|system| system.services(&record)));
    let found = sorted_services(found.ok_or_else(no_frame_error)?.map_err(Failure::new)?);
    let number = |number: u16| Value::Sized(Width::Uint16, number.into());
    let value = |one: SrvRecord| {
        let fields = [
            string(one.target),
            number(one.port),
            number(one.priority),
            number(one.weight),
        ];
        Value::Struct(Struct::new(&SRV, fields).pointer())
    };
    let found: Vec<Value> = found.into_iter().map(value).collect();
    Ok(Value::List(List::new(&Type::Pointer(&SRV), found)))
}

/// The addresses of a host as sorted strings.
fn lookup(args: &Arguments<'_>, keep: fn(&String) -> bool) -> Result {
    let host = &args.text(0)?;
    let found = with_frame(|frame| frame.look_up(|system| system.addresses(host)));
    let found = found.ok_or_else(no_frame_error)?.map_err(Failure::new)?;
    let mut found: Vec<String> = found.iter().map(ToString::to_string).filter(keep).collect();
    found.sort();
    found.dedup();
    Ok(strings(found))
}

fn sorted_by_length(args: &Arguments<'_>, text: fn(&Value) -> Option<&Value>) -> Result {
    let list = args.list(0)?;
    let length = |value: &Value| match text(value) {
        Some(Value::String(text)) => Some(text.len()),
        _ => None,
    };
    let mut items = list.items().to_vec();
    items.sort_by(|a, b| match (length(a), length(b)) {
        (Some(a), Some(b)) => a.cmp(&b),
        _ => Ordering::Equal,
    });
    Ok(Value::List(List::new(list.element(), items)))
}

fn checked_divide(args: &Arguments<'_>, divide: fn(i64, i64) -> i64) -> Result {
    match args.int(1)? {
        0 => Err(Failure::new("runtime error: integer divide by zero")),
        divisor => Ok(Value::Int(divide(args.int(0)?, divisor))),
    }
}

fn seq(args: &Arguments<'_>) -> Result {
    let (first, last) = (args.int(0)?, args.int(1)?);
    if last.saturating_sub(first) >= SEQUENCE_MAX {
        return Err(Failure::new(format!(
            "seq is limited to {SEQUENCE_MAX} numbers"
        )));
    }
    let numbers: Vec<Value> = (first..=last).map(Value::Int).collect();
    Ok(Value::List(match numbers.is_empty() {
        true => List::nil(&Type::Int),
        false => List::new(&Type::Int, numbers),
    }))
}
