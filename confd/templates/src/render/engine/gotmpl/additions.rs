//! Pure: The functions that confd's fork adds to the original: defaults, JSON, strings, regular expressions and maps.

use std::net::IpAddr;

use gotemplate::{Failure, List, Type, Value, print_value, quote};
use regex::Regex;
use template_runtime::limits;

use super::super::frame::with_frame;
use super::super::routes::{Found, Request, find};
use super::super::text::{self, TEXT_BYTES_MAX};
use super::arguments::{Arguments, Function, function, no_frame_error, string, variadic};
use super::consul::patterns;
use super::functions::map;
use super::json;
use super::records::record_json;
use crate::routing::{AuthSupport, Route};

type Result<T = Value> = std::result::Result<T, Failure>;

const NONE: &[Type] = &[];
const ANY: &[Type] = &[Type::Any];
const STRING: &[Type] = &[Type::String];
const STRINGS: &[Type] = &[Type::String, Type::String];
const NUMBER_AND_STRING: &[Type] = &[Type::Int, Type::String];

/// `include` is missing here because the engine implements it.
pub(super) const FUNCTIONS: &[Function] = &[
    function("hostname", NONE, |_| {
        with_frame(|frame| string(frame.globals.hostname.as_str())).ok_or_else(no_frame_error)
    }),
    function("configHash", NONE, |_| {
        Ok(string(crate::render::hash::HASH_PLACEHOLDER))
    }),
    function("lookupIfaceIPV4", STRING, |args| {
        interface(args, IpAddr::is_ipv4)
    }),
    function("lookupIfaceIPV6", STRING, |args| {
        interface(args, IpAddr::is_ipv6)
    }),
    function("default", &[Type::Any, Type::Any], |args| {
        let chosen = if args.value(1).is_true() { 1 } else { 0 };
        Ok(args.value(chosen).clone())
    }),
    function("ternary", &[Type::Any, Type::Any, Type::Bool], |args| {
        let chosen = if args.bool(2)? { 0 } else { 1 };
        Ok(args.value(chosen).clone())
    }),
    variadic("coalesce", ANY, |args| {
        let found = args.all().iter().find(|value| value.is_true());
        Ok(found.cloned().unwrap_or(Value::Nil))
    }),
    function("empty", ANY, |args| {
        Ok(Value::Bool(!args.value(0).is_true()))
    }),
    function("toJson", ANY, |args| {
        json::encode(args.value(0), false).map(string)
    }),
    function("toPrettyJson", ANY, |args| {
        json::encode(args.value(0), true).map(string)
    }),
    function("fromJson", STRING, |args| {
        limits::reserve_json(args.bytes(0)?)?;
        json::parse_json(args.bytes(0)?)
    }),
    function("indent", NUMBER_AND_STRING, |args| {
        indent(args.int(0)?, &args.text(1)?).map(string)
    }),
    function("nindent", NUMBER_AND_STRING, |args| {
        let text = indent(args.int(0)?, &args.text(1)?)?;
        Ok(string(format!("\n{text}")))
    }),
    function("quote", ANY, |args| {
        Ok(quote(&print_value(args.value(0))).into())
    }),
    function("squote", ANY, |args| {
        let text = args.display(0);
        Ok(string(format!("'{}'", text.replace('\'', "''"))))
    }),
    function("regexMatch", STRINGS, |args| {
        Ok(Value::Bool(regex(&args.text(0)?)?.is_match(&args.text(1)?)))
    }),
    function("regexFind", STRINGS, |args| {
        let (regex, text) = (regex(&args.text(0)?)?, args.text(1)?);
        let found = regex.find(&text);
        Ok(string(found.map_or("", |found| found.as_str())))
    }),
    function(
        "regexReplaceAll",
        &[Type::String, Type::String, Type::String],
        |args| {
            let (pattern, text, new) = (args.text(0)?, args.text(1)?, args.text(2)?);
            Ok(string(match text::regex(&pattern) {
                Ok(regex) => text::regex_replace(&regex, &text, &new)?,
                Err(_) => patterns::replace_all(&pattern, &new, &text)?,
            }))
        },
    ),
    function("trimPrefix", STRINGS, |args| {
        let text = args.bytes(0)?;
        Ok(text.strip_prefix(args.bytes(1)?).unwrap_or(text).into())
    }),
    function("repeat", NUMBER_AND_STRING, repeat),
    function("nospace", STRING, |args| {
        Ok(string(text::remove_whitespace(&args.text(0)?)))
    }),
    function("snakecase", STRING, |args| {
        Ok(string(text::words(&args.text(0)?).join("_")))
    }),
    function("kebabcase", STRING, |args| {
        Ok(string(text::words(&args.text(0)?).join("-")))
    }),
    function("camelcase", STRING, |args| {
        Ok(string(text::camel_case(&args.text(0)?)))
    }),
    variadic("dict", ANY, map),
    variadic("list", ANY, |args| Ok(Value::list(args.all()))),
    function("hasKey", &[Type::Any, Type::String], |args| {
        let key = args.bytes(1)?;
        let map = args.map(0)?;
        Ok(Value::Bool(map.iter().any(|(name, _)| **name == *key)))
    }),
    function("keys", ANY, |args| {
        Ok(Value::strings(args.map(0)?.into_iter().map(|(key, _)| key)))
    }),
    function("values", ANY, |args| {
        let values = args.map(0)?.into_iter().map(|(_, value)| value.clone());
        Ok(Value::list(values.collect::<Vec<_>>()))
    }),
    function("append", &[Type::Any, Type::Any], |args| {
        let mut items = args.list(0)?.items().to_vec();
        items.push(args.value(1).clone());
        Ok(Value::List(List::new(&Type::Any, items)))
    }),
    variadic("pluck", &[Type::String, Type::Any], |args| {
        let key = args.bytes(0)?;
        let mut found = Vec::new();
        for at in 1..args.all().len() {
            let map = args.map(at).unwrap_or_default();
            let value = map.into_iter().find(|(name, _)| **name == *key);
            found.extend(value.map(|(_, value)| value.clone()));
        }
        Ok(Value::list(found))
    }),
    variadic("routes", STRING, |args| {
        let root = args.text_or_none(0)?;
        let root = root.as_deref().unwrap_or("/services");
        let (kinds, folder) = (args.text_or_none(1)?, args.text_or_none(2)?);
        let enforces = args.text_or_none(3)?;
        let support = AuthSupport::new(kinds.as_deref(), folder.as_deref(), enforces.as_deref());
        let request = Request {
            root,
            support: support.map_err(Failure::new)?,
            ..Request::default()
        };
        let found = with_frame(|frame| find(frame, &request)).ok_or_else(no_frame_error)?;
        let routes = found.routing.routes.iter();
        let values = routes.map(|route| route_value(&found, route));
        values.collect::<Result<Vec<_>>>().map(Value::list)
    }),
    function("sha256sum", STRING, |args| {
        Ok(string(text::sha256(&args.text(0)?)))
    }),
];

/// A route with its instances, each a record with `key` and `hostport`.
fn route_value(found: &Found, route: &Route) -> Result {
    let instances = found.instances(route);
    found.kept.route(route, Some(&instances), || {
        let mut value = serde_json::to_value(route).unwrap_or_default();
        value["instances"] = instances.iter().copied().map(record_json).collect();
        Ok(json::from_json(value))
    })
}

/// The first IPv4 or IPv6 address of an interface, or an empty string.
fn interface(args: &Arguments<'_>, wanted: fn(&IpAddr) -> bool) -> Result {
    let name = &args.text(0)?;
    let found = with_frame(|frame| frame.host().interface(name)).ok_or_else(no_frame_error)?;
    let found = found.iter().find(|ip| wanted(ip));
    Ok(string(found.map(ToString::to_string).unwrap_or_default()))
}

/// Go's rules apply only to a pattern that the crate `regex` rejects, because rendered files depend on the others' results.
fn regex(pattern: &str) -> Result<Regex> {
    text::regex(pattern).or_else(|_| Ok(patterns::compile(pattern)?.0))
}

fn repeat(args: &Arguments<'_>) -> Result {
    let text = args.text(1)?;
    text::repeat(&text, args.int(0)?)
        .map(string)
        .map_err(Failure::new)
}

/// Indents every line.
fn indent(spaces: i64, text: &str) -> Result<String> {
    if text.is_empty() {
        return Ok(String::new());
    }
    let spaces = usize::try_from(spaces).unwrap_or(0);
    let lines = text.matches('\n').count() + 1;
    if lines.saturating_mul(spaces) > TEXT_BYTES_MAX {
        return Err(Failure::new(format!(
            "the text would be longer than {TEXT_BYTES_MAX} bytes"
        )));
    }
    let spaces = " ".repeat(spaces);
    Ok(format!(
        "{spaces}{}",
        text.replace('\n', &format!("\n{spaces}"))
    ))
}
