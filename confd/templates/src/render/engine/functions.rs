//! Tera functions: confd's functions with named arguments, and functions for native service records. Each rejects
//! unknown arguments, because Tera would silently ignore a misspelt one.

#![expect(
    clippy::needless_pass_by_value,
    reason = "Tera passes arguments by value"
)]

mod lists;
mod routing;

use jiff::tz::TimeZone;
use tera::{Error, Kwargs, Map, State, Tera, TeraResult, Value};

use self::routing::{route_allow, route_certificates, routes, routing};
use super::frame::{Protection, record_wrong_call};
use super::host::{SrvRecord, sorted_services, srv_name};
use super::tera::with_frame;
use crate::render::reads::WrongCall;
use crate::render::tree::{Node, Pair, ReadError, Reader, Registration, TOO_DEEP_HINT};

/// Separates message and hint inside a Tera error, which carries only one string.
pub(super) const HINT_MARK: &str = "\u{1f}";

/// Default of the `root` argument: the prefix of native records.
pub(super) const SERVICES_ROOT: &str = "/services";

const STATES: [&str; 5] = ["starting", "up", "draining", "down", "maintenance"];
/// Stands for all [`STATES`].
const ALL_STATES: &str = "all";
/// For a proxy's template that protects the services itself.
const ANY_PROTECTION: &str = "any";

/// Our functions and Tera's, for "did you mean" hints.
pub(super) const NAMES: &[&str] = &[
    "get",
    "getv",
    "gets",
    "getvs",
    "ls",
    "lsdir",
    "exists",
    "exists_dir",
    "tree",
    "json",
    "env",
    "hostname",
    "now",
    "file_exists",
    "lookup_ip",
    "lookup_srv",
    "interface_ip",
    "config_hash",
    "revision",
    "services",
    "service_names",
    "routes",
    "routing",
    "route_allow",
    "route_certificates",
    "range",
    "throw",
];

pub(super) fn register(tera: &mut Tera) {
    tera.register_function("get", get);
    tera.register_function("getv", getv);
    tera.register_function("gets", gets);
    tera.register_function("getvs", getvs);
    tera.register_function("ls", ls);
    tera.register_function("lsdir", lsdir);
    tera.register_function("exists", exists);
    tera.register_function("exists_dir", exists_dir);
    tera.register_function("tree", tree);
    tera.register_function("json", json);
    tera.register_function("env", env);
    tera.register_function("hostname", hostname);
    tera.register_function("now", now);
    tera.register_function("file_exists", file_exists);
    tera.register_function("lookup_ip", lookup_ip);
    tera.register_function("lookup_srv", lookup_srv);
    tera.register_function("interface_ip", interface_ip);
    tera.register_function("config_hash", config_hash);
    tera.register_function("revision", revision);
    tera.register_function("services", services);
    tera.register_function("service_names", service_names);
    tera.register_function("routes", routes);
    tera.register_function("routing", routing);
    tera.register_function("route_allow", route_allow);
    tera.register_function("route_certificates", route_certificates);
}

/// An error with a hint.
pub(super) fn error_with_hint(
    message: impl std::fmt::Display,
    hint: impl std::fmt::Display,
) -> Error {
    Error::message(format!("{message}{HINT_MARK}{hint}"))
}

/// Rejects arguments that are not in `known`. `subject` is the name of the function or filter.
pub(super) fn check(subject: &str, kwargs: &Kwargs, known: &[&str]) -> TeraResult<()> {
    for (key, _) in kwargs.iter() {
        let name = key.as_str().unwrap_or_default();
        if !known.contains(&name) {
            record_wrong_call(WrongCall::UnknownArgument);
            let message = format!("`{subject}` has no argument `{name}`");
            return Err(
                match syntax::spelling::nearest(name, known.iter().copied()) {
                    Some(suggestion) => {
                        error_with_hint(message, format!("did you mean `{suggestion}`?"))
                    }
                    None if known.is_empty() => {
                        error_with_hint(message, format!("`{subject}` takes no arguments"))
                    }
                    None => error_with_hint(message, format!("known: {}", known.join(", "))),
                },
            );
        }
    }
    Ok(())
}

fn read_error(error: &ReadError) -> Error {
    match error {
        ReadError::NotFound { .. } => {
            error_with_hint(error, "use getv(key=…, default=…) if the key is optional")
        }
        ReadError::Binary { .. } => {
            error_with_hint(error, "Tera templates can only read UTF-8 values")
        }
        ReadError::TooDeep(_) => error_with_hint(error, TOO_DEEP_HINT),
        ReadError::Pattern(_) => error_with_hint(
            error,
            "patterns support * ? [a-z] [^a-z], and \\ to escape them",
        ),
    }
}

fn map_of(pairs: impl IntoIterator<Item = (&'static str, Value)>) -> Value {
    let mut map = Map::new();
    for (key, value) in pairs {
        map.insert(key.into(), value);
    }
    Value::from(map)
}

fn pair_value(pair: &Pair) -> TeraResult<Value> {
    let value = pair.text().map_err(|error| read_error(&error))?;
    Ok(map_of([
        ("key", Value::from(pair.key.as_str())),
        ("value", Value::from(value)),
    ]))
}

fn get(kwargs: Kwargs, _: &State) -> TeraResult<Value> {
    check("get", &kwargs, &["key"])?;
    let key: &str = kwargs.must_get("key")?;
    with_frame(|frame| {
        let pair = frame.reader.get(key).map_err(|error| read_error(&error))?;
        pair_value(&pair)
    })
}

/// Looks up a key. The inner result is `Err(default)` if the key is missing and a default was given.
fn get_or_default(
    reader: &mut Reader,
    key: &str,
    default: Option<Value>,
) -> TeraResult<Result<Pair, Value>> {
    let found = match default {
        None => reader.get(key).map(Ok),
        Some(default) => Ok(reader.find(key).ok_or(default)),
    };
    found.map_err(|error| read_error(&error))
}

fn getv(kwargs: Kwargs, _: &State) -> TeraResult<Value> {
    check("getv", &kwargs, &["key", "default"])?;
    let key: &str = kwargs.must_get("key")?;
    let default: Option<Value> = kwargs.get("default")?;
    with_frame(|frame| {
        let pair = match get_or_default(&mut frame.reader, key, default)? {
            Ok(pair) => pair,
            Err(default) => return Ok(default),
        };
        let text = pair.text().map_err(|error| read_error(&error))?;
        Ok(Value::from(text))
    })
}

fn gets(kwargs: Kwargs, _: &State) -> TeraResult<Value> {
    check("gets", &kwargs, &["pattern"])?;
    let pattern: &str = kwargs.must_get("pattern")?;
    let pairs = with_frame(|frame| {
        frame
            .reader
            .gets(pattern)
            .map_err(|error| read_error(&error))
    })?;
    let pairs: Vec<Value> = pairs.iter().map(pair_value).collect::<TeraResult<_>>()?;
    Ok(Value::from(pairs))
}

fn getvs(kwargs: Kwargs, _: &State) -> TeraResult<Value> {
    check("getvs", &kwargs, &["pattern"])?;
    let pattern: &str = kwargs.must_get("pattern")?;
    let pairs = with_frame(|frame| {
        frame
            .reader
            .gets(pattern)
            .map_err(|error| read_error(&error))
    })?;
    let texts: Result<Vec<&str>, ReadError> = pairs.iter().map(Pair::text).collect();
    let mut texts = texts.map_err(|error| read_error(&error))?;
    texts.sort_unstable();
    Ok(Value::from(texts))
}

fn ls(kwargs: Kwargs, _: &State) -> TeraResult<Value> {
    check("ls", &kwargs, &["path"])?;
    let path: &str = kwargs.must_get("path")?;
    with_frame(|frame| Ok(Value::from(frame.reader.ls(path))))
}

fn lsdir(kwargs: Kwargs, _: &State) -> TeraResult<Value> {
    check("lsdir", &kwargs, &["path"])?;
    let path: &str = kwargs.must_get("path")?;
    with_frame(|frame| Ok(Value::from(frame.reader.lsdir(path))))
}

fn exists(kwargs: Kwargs, _: &State) -> TeraResult<Value> {
    check("exists", &kwargs, &["key"])?;
    let key: &str = kwargs.must_get("key")?;
    with_frame(|frame| Ok(Value::from(frame.reader.exists(key))))
}

fn exists_dir(kwargs: Kwargs, _: &State) -> TeraResult<Value> {
    check("exists_dir", &kwargs, &["path"])?;
    let path: &str = kwargs.must_get("path")?;
    with_frame(|frame| Ok(Value::from(frame.reader.exists_dir(path))))
}

fn tree(kwargs: Kwargs, _: &State) -> TeraResult<Value> {
    check("tree", &kwargs, &["prefix"])?;
    let prefix: &str = kwargs.get("prefix")?.unwrap_or("/");
    with_frame(|frame| {
        frame
            .reader
            .tree(prefix)
            .map(node_value)
            .map_err(|error| read_error(&error))
    })
}

fn node_value(node: Node) -> Value {
    match node {
        Node::Leaf(value) => Value::from(value),
        Node::Directory(nodes) => {
            let mut map = Map::new();
            for (name, node) in nodes {
                map.insert(name.into(), node_value(node));
            }
            Value::from(map)
        }
    }
}

fn json(kwargs: Kwargs, _: &State) -> TeraResult<Value> {
    check("json", &kwargs, &["key", "default"])?;
    let key: &str = kwargs.must_get("key")?;
    let default: Option<Value> = kwargs.get("default")?;
    with_frame(|frame| {
        let pair = match get_or_default(&mut frame.reader, key, default)? {
            Ok(pair) => pair,
            Err(default) => return Ok(default),
        };
        let text = pair.text().map_err(|error| read_error(&error))?;
        decode_json(&format!("the value of {}", pair.key), text)
    })
}

/// Parses JSON. `subject` names the value in the error message.
pub(super) fn decode_json(subject: &str, text: &str) -> TeraResult<Value> {
    let value: serde_json::Value = serde_json::from_str(text)
        .map_err(|error| Error::message(format!("{subject} is not JSON: {error}")))?;
    Value::try_from_serializable(&value)
}

fn env(kwargs: Kwargs, _: &State) -> TeraResult<Value> {
    check("env", &kwargs, &["name", "default"])?;
    let name: &str = kwargs.must_get("name")?;
    let default: Option<Value> = kwargs.get("default")?;
    with_frame(|frame| match (frame.variable(name), default) {
        (Some(value), _) => Ok(Value::from(value.as_str())),
        (None, Some(default)) => Ok(default),
        (None, None) => Err(error_with_hint(
            format!("environment variable {name} is not set"),
            "set it, or use env(name=…, default=…)",
        )),
    })
}

fn hostname(kwargs: Kwargs, _: &State) -> TeraResult<Value> {
    check("hostname", &kwargs, &[])?;
    with_frame(|frame| Ok(Value::from(frame.globals.hostname.as_str())))
}

/// Formats the current time with a strftime(3) format; the default is RFC 3339 with whole seconds.
fn now(kwargs: Kwargs, _: &State) -> TeraResult<Value> {
    check("now", &kwargs, &["format", "utc"])?;
    let format: &str = kwargs.get("format")?.unwrap_or("%Y-%m-%dT%H:%M:%S%:z");
    let is_utc: bool = kwargs.get("utc")?.unwrap_or(false);
    with_frame(|frame| {
        frame.reader.record_time();
        let now = match is_utc {
            true => frame.globals.now.with_time_zone(TimeZone::UTC),
            false => frame.globals.now.clone(),
        };
        match jiff::fmt::strtime::format(format, &now) {
            Ok(text) => Ok(Value::from(text)),
            Err(error) => Err(error_with_hint(
                format!("invalid time format {format:?}: {error}"),
                "use the syntax of date(1), such as %Y-%m-%d %H:%M",
            )),
        }
    })
}

fn file_exists(kwargs: Kwargs, _: &State) -> TeraResult<Value> {
    check("file_exists", &kwargs, &["path"])?;
    let path: &str = kwargs.must_get("path")?;
    with_frame(|frame| Ok(Value::from(frame.host().file_exists(path))))
}

/// The addresses of a host as sorted strings.
fn lookup_ip(kwargs: Kwargs, _: &State) -> TeraResult<Value> {
    check("lookup_ip", &kwargs, &["host"])?;
    let host: &str = kwargs.must_get("host")?;
    let found = with_frame(|frame| {
        frame
            .look_up(|system| system.addresses(host))
            .map_err(Error::message)
    })?;
    let mut texts: Vec<String> = found.iter().map(ToString::to_string).collect();
    texts.sort();
    texts.dedup();
    Ok(Value::from(texts))
}

/// SRV records (RFC 2782), sorted by target, port, priority and weight.
fn lookup_srv(kwargs: Kwargs, _: &State) -> TeraResult<Value> {
    check("lookup_srv", &kwargs, &["service", "proto", "name"])?;
    let service: &str = kwargs.get("service")?.unwrap_or_default();
    let proto: &str = kwargs.get("proto")?.unwrap_or_default();
    let name: &str = kwargs.must_get("name")?;
    let found = with_frame(|frame| {
        let record = srv_name(service, proto, name);
        let found = frame.look_up(|system| system.services(&record));
        found.map(sorted_services).map_err(Error::message)
    })?;
    let value = |one: SrvRecord| {
        map_of([
            ("target", Value::from(one.target)),
            ("port", Value::from(one.port)),
            ("priority", Value::from(one.priority)),
            ("weight", Value::from(one.weight)),
        ])
    };
    Ok(Value::from(
        found.into_iter().map(value).collect::<Vec<_>>(),
    ))
}

/// The first address of a local network interface. `version` defaults to 4.
fn interface_ip(kwargs: Kwargs, _: &State) -> TeraResult<Value> {
    check("interface_ip", &kwargs, &["name", "version"])?;
    let name: &str = kwargs.must_get("name")?;
    let version: u64 = kwargs.get("version")?.unwrap_or(4);
    if !matches!(version, 4 | 6) {
        return Err(error_with_hint(
            format!("there is no IP version {version}"),
            "use version=4 or version=6",
        ));
    }
    let found = with_frame(|frame| Ok(frame.host().interface(name)))?;
    let mut wanted = found.iter().filter(|ip| ip.is_ipv4() == (version == 4));
    match wanted.next() {
        Some(ip) => Ok(Value::from(ip.to_string())),
        None => Err(error_with_hint(
            format!("interface {name:?} has no IPv{version} address"),
            "check the interface name, or pass the address in a variable and read it with env(name=…)",
        )),
    }
}

fn config_hash(kwargs: Kwargs, _: &State) -> TeraResult<Value> {
    check("config_hash", &kwargs, &[])?;
    Ok(Value::from(crate::render::hash::HASH_PLACEHOLDER))
}

fn revision(kwargs: Kwargs, _: &State) -> TeraResult<Value> {
    check("revision", &kwargs, &[])?;
    with_frame(|frame| Ok(Value::from(frame.reader.revision())))
}

fn services(kwargs: Kwargs, _: &State) -> TeraResult<Value> {
    check(
        "services",
        &kwargs,
        &["name", "state", "root", "protected", "ambiguous", "scraped"],
    )?;
    let root: &str = kwargs.get("root")?.unwrap_or(SERVICES_ROOT);
    let name: Option<&str> = kwargs.get("name")?;
    let states = states(&kwargs)?;
    let protection = match kwargs.get::<Value>("protected")? {
        None => Protection::Default,
        Some(value) if value.as_str() == Some(ANY_PROTECTION) => Protection::Any,
        Some(_) if kwargs.must_get::<bool>("protected")? => Protection::With,
        Some(_) => Protection::Without,
    };
    let has_ambiguous: bool = kwargs.get("ambiguous")?.unwrap_or(false);
    let wants_scraped: bool = kwargs.get("scraped")?.unwrap_or(false);
    let lists = with_frame(|frame| {
        Ok(if wants_scraped {
            frame.reader.scraped_lists(root, name)
        } else if has_ambiguous {
            frame.reader.service_lists(root, name)
        } else {
            frame.reader.unambiguous_lists(root, name)
        })
    })?;
    let mut values = Vec::with_capacity(lists.iter().map(|list| list.entries.len()).sum());
    for entry in lists.iter().flat_map(|list| &list.entries) {
        if states.contains(&entry.record().state.to_string().as_str()) && protection.admits(entry) {
            let value = if let Some(value) = entry.tera.get() {
                value
            } else {
                let value = compact(&service_value(&entry.registration)?, values.last());
                entry.tera.get_or_init(|| value)
            };
            values.push(value.clone());
        }
    }
    Ok(Value::from(values))
}

/// A copy without spare capacity, which shares its keys and equal parts with a similar value. This halves a record's memory.
/// Equal maps must have the same order, as those of records do.
fn compact(value: &Value, similar: Option<&Value>) -> Value {
    if let Some(equal) = similar.filter(|similar| *similar == value) {
        return equal.clone();
    }
    if let Some(items) = value.as_array() {
        let first = similar.and_then(Value::as_array).and_then(<[Value]>::first);
        let items: Vec<Value> = items.iter().map(|item| compact(item, first)).collect();
        return Value::from(items);
    }
    let Some(fields) = value.as_map() else {
        return value.clone();
    };
    let (similar, mut map) = (
        similar.and_then(Value::as_map),
        Map::with_capacity(fields.len()),
    );
    for (key, field) in fields {
        let known = similar.and_then(|similar| similar.get_key_value(key));
        let (key, similar) = known.map_or((key, None), |(key, field)| (key, Some(field)));
        map.insert(key.clone(), compact(field, similar));
    }
    Value::from(map)
}

/// Parses `state`, which is one name or a list of names.
fn states(kwargs: &Kwargs) -> TeraResult<Vec<&'static str>> {
    let Some(given) = kwargs.get::<Value>("state")? else {
        return Ok(vec!["up"]);
    };
    let names: Vec<String> = match given.as_array() {
        Some(list) => list.iter().map(ToString::to_string).collect(),
        None => vec![given.to_string()],
    };
    named_states(names.iter().map(String::as_str))
        .map_err(|(message, hint)| error_with_hint(message, hint))
}

/// The states that these names stand for. The error for an unknown name is a message and a hint.
pub(super) fn named_states<'a>(
    names: impl Iterator<Item = &'a str>,
) -> Result<Vec<&'static str>, (String, String)> {
    let mut states = Vec::new();
    for name in names {
        match STATES.into_iter().find(|state| *state == name) {
            Some(state) => states.push(state),
            None if name == ALL_STATES => states.extend(STATES),
            None => {
                record_wrong_call(WrongCall::UnknownState(name.to_owned()));
                let hint = format!("known: {}, {ALL_STATES}", STATES.join(", "));
                return Err((format!("unknown service state {name:?}"), hint));
            }
        }
    }
    Ok(states)
}

/// The stored record plus the fields `key` and `hostport` (`10.0.0.1:80`, `[::1]:80`).
fn service_value(found: &Registration) -> TeraResult<Value> {
    let value = Value::try_from_serializable(&*found.record)?;
    let mut map = value.into_map().unwrap_or_default();
    map.insert("key".into(), Value::from(found.key.as_str()));
    map.insert("hostport".into(), Value::from(found.hostport()));
    Ok(Value::from(map))
}

fn service_names(kwargs: Kwargs, _: &State) -> TeraResult<Value> {
    check("service_names", &kwargs, &["root"])?;
    let root: &str = kwargs.get("root")?.unwrap_or(SERVICES_ROOT);
    with_frame(|frame| Ok(Value::from(frame.reader.service_names(root))))
}
