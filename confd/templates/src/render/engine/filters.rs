//! Tera filters and tests: string and list helpers, and the quoting and validation functions of `quote.rs`.

#![expect(
    clippy::needless_pass_by_value,
    reason = "Tera passes arguments by value"
)]

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use template_runtime::limits;
use tera::{Error, Kwargs, Map, State, Tera, TeraResult, Value};

use super::frame::reject;
use super::functions::{check, decode_json, error_with_hint};
use super::quote::{self, InvalidValue, QUOTES};
use super::tera::with_frame;
use super::text;

/// Our filters and Tera's common ones, for "did you mean" hints.
pub(super) const NAMES: &[&str] = &[
    "base",
    "dir",
    "split",
    "join",
    "parse_json",
    "parse_bool",
    "json_encode",
    "yaml_encode",
    "url_encode",
    "b64_encode",
    "b64_decode",
    "unseal",
    "sort_by_length",
    "append",
    "repeat",
    "nospace",
    "snake_case",
    "kebab_case",
    "camel_case",
    "regex_find",
    "regex_replace",
    "sha256",
    "underscore_spellings",
    "one_of",
    "must_int",
    "nginx_quote",
    "haproxy_arg",
    "shell_quote",
    "yaml_quote",
    "toml_quote",
    "json_quote",
    "must_port",
    "must_ip",
    "must_cidr",
    "must_host",
    "must_hostport",
    "must_word",
    "must_match",
    "default",
    "upper",
    "lower",
    "trim",
    "trim_start",
    "trim_end",
    "replace",
    "capitalize",
    "title",
    "truncate",
    "indent",
    "str",
    "int",
    "float",
    "length",
    "reverse",
    "abs",
    "round",
    "first",
    "last",
    "nth",
    "sort",
    "unique",
    "get",
    "values",
    "keys",
    "pairs",
    "group_by",
];

type StringFilter = fn(&str) -> String;

/// String-to-string filters without arguments.
const STRING_FILTERS: &[(&str, StringFilter)] = &[
    ("nospace", text::remove_whitespace),
    ("snake_case", |text| text::words(text).join("_")),
    ("kebab_case", |text| text::words(text).join("-")),
    ("camel_case", text::camel_case),
    ("sha256", text::sha256),
];

pub(super) fn register(tera: &mut Tera) {
    tera.register_filter("base", base);
    tera.register_filter("dir", dir);
    tera.register_filter("split", split);
    tera.register_filter("join", join);
    tera.register_filter("parse_json", parse_json);
    tera.register_filter("parse_bool", parse_bool);
    tera.register_filter("json_encode", json_encode);
    tera.register_filter("yaml_encode", yaml_encode);
    tera.register_filter("url_encode", url_encode);
    tera.register_filter("b64_encode", b64_encode);
    tera.register_filter("b64_decode", b64_decode);
    tera.register_filter("unseal", decrypt);
    tera.register_filter("sort_by_length", sort_by_length);
    tera.register_filter("append", append);
    tera.register_filter("repeat", repeat);
    tera.register_filter("regex_find", regex_find);
    tera.register_filter("regex_replace", regex_replace);
    tera.register_filter("underscore_spellings", underscore_spellings);
    tera.register_filter("one_of", one_of);
    for (name, change) in STRING_FILTERS {
        tera.register_filter(*name, move |text: &str, kwargs: Kwargs, _: &State| {
            check(name, &kwargs, &[])?;
            Ok::<_, Error>(change(text))
        });
    }
    tera.register_test("key", is_key);
    tera.register_test("matching", is_matching);
    tera.register_filter("unique", unique);
    tera.register_filter("group_by", group_by);
    tera.register_filter("must_int", must_int);
    tera.register_filter("must_match", must_match);
    for (name, quote) in QUOTES {
        tera.register_filter(*name, move |value: Value, kwargs: Kwargs, _: &State| {
            check(name, &kwargs, &[])?;
            let text = value
                .as_str()
                .map_or_else(|| Cow::Owned(value.to_string()), Cow::Borrowed);
            // Quoting can double a text, and a chain of filters repeats that.
            limits::reserve(text.len())?;
            quote(&text).map_err(invalid_value)
        });
        // `{% if s.name is host %}` tests what `{{ s.name | must_host }}` enforces, so a template can skip an invalid
        // record.
        if let Some(noun) = name.strip_prefix("must_") {
            tera.register_test(noun, move |value: &Value, _: Kwargs, _: &State| {
                quote(&value.to_string()).is_ok()
            });
        }
    }
}

/// Names of the tests that [`register`] adds.
pub(super) fn tests() -> Vec<&'static str> {
    let validators = QUOTES
        .iter()
        .filter_map(|(name, _)| name.strip_prefix("must_"));
    ["key", "matching"].into_iter().chain(validators).collect()
}

/// Decrypts a value with the PGP keyring.
fn decrypt(sealed: &str, kwargs: Kwargs, _: &State) -> TeraResult<String> {
    check("unseal", &kwargs, &[])?;
    with_frame(|frame| {
        let opened = frame.unseal(sealed);
        opened.map_err(|reason| {
            error_with_hint(
                reason,
                "pass the file with the secret keys as --secret-keyring",
            )
        })
    })
}

fn base(path: &str, kwargs: Kwargs, _: &State) -> TeraResult<String> {
    check("base", &kwargs, &[])?;
    Ok(text::base(path).to_owned())
}

fn dir(path: &str, kwargs: Kwargs, _: &State) -> TeraResult<String> {
    check("dir", &kwargs, &[])?;
    Ok(text::dir(path))
}

fn split(text: &str, kwargs: Kwargs, _: &State) -> TeraResult<Vec<String>> {
    check("split", &kwargs, &["pat"])?;
    let pat: &str = kwargs.must_get("pat")?;
    Ok(text::split(text, pat)
        .into_iter()
        .map(str::to_owned)
        .collect())
}

fn join(list: &[Value], kwargs: Kwargs, _: &State) -> TeraResult<String> {
    check("join", &kwargs, &["sep"])?;
    let sep: &str = kwargs.get("sep")?.unwrap_or("");
    Ok(list
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(sep))
}

fn parse_json(text: &str, kwargs: Kwargs, _: &State) -> TeraResult<Value> {
    check("parse_json", &kwargs, &[])?;
    limits::reserve_json(text.as_bytes())?;
    decode_json("the value", text).inspect_err(|_| reject(text.as_bytes()))
}

fn parse_bool(text: &str, kwargs: Kwargs, _: &State) -> TeraResult<bool> {
    check("parse_bool", &kwargs, &[])?;
    text::parse_bool(text).ok_or_else(|| {
        error_with_hint(
            format!("{text:?} is neither true nor false"),
            "write true, false, 1 or 0",
        )
    })
}

fn json_encode(value: &Value, kwargs: Kwargs, _: &State) -> TeraResult<String> {
    check("json_encode", &kwargs, &["pretty"])?;
    limits::reserve(value.as_str().map_or(0, str::len))?;
    let pretty = kwargs.get::<bool>("pretty")?.unwrap_or(false);
    let text = if pretty {
        serde_json::to_string_pretty(value)
    } else {
        serde_json::to_string(value)
    };
    text.map_err(|error| Error::message(format!("cannot encode the value as JSON: {error}")))
}

/// Without the last line end, which the template's own line has.
fn yaml_encode(value: &Value, kwargs: Kwargs, _: &State) -> TeraResult<String> {
    check("yaml_encode", &kwargs, &[])?;
    limits::reserve(value.as_str().map_or(0, str::len))?;
    let text = serde_yaml::to_value(value)
        .and_then(|value| serde_yaml::to_string(&with_quote_marks(value)))
        .map_err(|error| Error::message(format!("cannot encode the value as YAML: {error}")))?;
    let text = text.strip_suffix('\n').unwrap_or(&text);
    Ok(text.replace("\"\\0", "\""))
}

/// The library writes YAML 1.2, but many programs read 1.1, in which `no` is a boolean and `12:30` a number. A NUL before such a
/// text is the only way to get quotes from it. A text that looks like that NUL's escape gets one too.
fn with_quote_marks(value: serde_yaml::Value) -> serde_yaml::Value {
    use serde_yaml::Value::{Mapping, Sequence, String};
    let needs_quotes = |text: &str| {
        let words = ["y", "n", "yes", "no", "on", "off", "=", "<<"];
        words.iter().any(|word| text.eq_ignore_ascii_case(word))
            || (text.trim_start_matches(['+', '-', '.']))
                .starts_with(|first: char| first.is_ascii_digit() || first == '\0')
            || text.contains("\\0")
    };
    match value {
        String(text) if needs_quotes(&text) => String(format!("\0{text}")),
        Sequence(items) => Sequence(items.into_iter().map(with_quote_marks).collect()),
        Mapping(map) => {
            let entries = map.into_iter();
            Mapping(
                entries
                    .map(|(key, value)| (with_quote_marks(key), with_quote_marks(value)))
                    .collect(),
            )
        }
        other => other,
    }
}

/// Encodes one part of a URL, such as a password, a path segment or a query value.
fn url_encode(value: &Value, kwargs: Kwargs, _: &State) -> TeraResult<String> {
    check("url_encode", &kwargs, &[])?;
    if value.is_undefined() || value.as_array().is_some() || value.as_map().is_some() {
        return Err(Error::message("url_encode needs a text or a number"));
    }
    let text = value.to_string();
    limits::reserve(3 * text.len())?;
    Ok(syntax::percent::component(&text))
}

fn b64_encode(text: &str, kwargs: Kwargs, _: &State) -> TeraResult<String> {
    check("b64_encode", &kwargs, &[])?;
    limits::reserve(text.len())?;
    Ok(BASE64.encode(text))
}

fn b64_decode(text: &str, kwargs: Kwargs, _: &State) -> TeraResult<String> {
    check("b64_decode", &kwargs, &[])?;
    let bytes = BASE64
        .decode(text.trim())
        .map_err(|error| Error::message(format!("not base64: {error}")));
    let not_text = |_| Error::message("the decoded value is not UTF-8 text");
    let decoded = bytes.and_then(|bytes| String::from_utf8(bytes).map_err(not_text));
    decoded.inspect_err(|_| reject(text.as_bytes()))
}

fn sort_by_length(list: &[Value], kwargs: Kwargs, _: &State) -> TeraResult<Vec<Value>> {
    check("sort_by_length", &kwargs, &[])?;
    let mut sorted = list.to_vec();
    sorted.sort_by_key(|value| value.to_string().len());
    Ok(sorted)
}

/// The other spellings of a header name that CGI reads as the same, with `_` for any of its dashes. Empty for more than
/// five dashes, since each one doubles the number.
fn underscore_spellings(name: &str, kwargs: Kwargs, _: &State) -> TeraResult<Vec<Value>> {
    check("underscore_spellings", &kwargs, &[])?;
    Ok(spellings_of(name).into_iter().map(Value::from).collect())
}

/// The spellings of a header's name with `_` for some `-`; none if there would be more than 31.
pub fn spellings_of(name: &str) -> Vec<String> {
    let dashes: Vec<usize> = name.match_indices('-').map(|(at, _)| at).collect();
    let count = if dashes.len() > 5 {
        0
    } else {
        1_u32 << dashes.len()
    };
    let spellings = (1..count).map(|choice| {
        let mut spelling = name.to_owned();
        for (_, at) in dashes
            .iter()
            .enumerate()
            .filter(|(bit, _)| choice & (1 << bit) != 0)
        {
            spelling.replace_range(*at..=*at, "_");
        }
        spelling
    });
    spellings.collect()
}

/// Appends a value to a list. Tera itself has only list literals.
fn append(list: &[Value], kwargs: Kwargs, _: &State) -> TeraResult<Vec<Value>> {
    check("append", &kwargs, &["value"])?;
    let value: Value = kwargs.must_get("value")?;
    Ok(list.iter().cloned().chain([value]).collect())
}

fn repeat(text: &str, kwargs: Kwargs, _: &State) -> TeraResult<String> {
    check("repeat", &kwargs, &["count"])?;
    text::repeat(text, kwargs.must_get("count")?).map_err(Error::message)
}

/// Compiles the `pat` argument of a filter or test.
fn pattern(kwargs: &Kwargs) -> TeraResult<regex::Regex> {
    text::regex(kwargs.must_get("pat")?).map_err(Error::message)
}

/// Returns the first match, or an empty string.
fn regex_find(text: &str, kwargs: Kwargs, _: &State) -> TeraResult<String> {
    check("regex_find", &kwargs, &["pat"])?;
    let found = pattern(&kwargs)?.find(text).map(|found| found.as_str());
    Ok(found.unwrap_or_default().to_owned())
}

/// Replaces every match; `$1` refers to the first group.
fn regex_replace(text: &str, kwargs: Kwargs, _: &State) -> TeraResult<String> {
    check("regex_replace", &kwargs, &["pat", "to"])?;
    let to: &str = kwargs.must_get("to")?;
    Ok(text::regex_replace(&pattern(&kwargs)?, text, to)?)
}

fn is_matching(text: &str, kwargs: Kwargs, _: &State) -> TeraResult<bool> {
    check("matching", &kwargs, &["pat"])?;
    Ok(pattern(&kwargs)?.is_match(text))
}

/// `{% if "/a" is key %}` is `{% if exists(key="/a") %}`.
fn is_key(path: &str, kwargs: Kwargs, _: &State) -> TeraResult<bool> {
    check("key", &kwargs, &[])?;
    with_frame(|frame| Ok(frame.reader.exists(path)))
}

/// Returns the value if it is in `values`, and fails otherwise.
fn one_of(value: &Value, kwargs: Kwargs, _: &State) -> TeraResult<Value> {
    check("one_of", &kwargs, &["values"])?;
    let values: Vec<Value> = kwargs.must_get("values")?;
    // Compare as strings: values of keys are strings, but the list may contain numbers.
    let text = value.to_string();
    let known: Vec<String> = values.iter().map(ToString::to_string).collect();
    match known.contains(&text) {
        true => Ok(value.clone()),
        false => Err(Error::message(format!(
            "{text:?} is not one of {}",
            known.join(", ")
        ))),
    }
}

/// Like Tera's `unique`, but can deduplicate by `attribute`, an argument that Tera's version ignores.
fn unique(list: &[Value], kwargs: Kwargs, _: &State) -> TeraResult<Vec<Value>> {
    check("unique", &kwargs, &["attribute"])?;
    let attribute: Option<&str> = kwargs.get("attribute")?;
    let mut seen = BTreeSet::new();
    let mut kept = Vec::with_capacity(list.len());
    for value in list {
        let key = match attribute {
            None => value.clone(),
            Some(path) => value
                .get_from_path(path)
                .cloned()
                .ok_or_else(|| Error::message(format!("a value has no attribute {path:?}")))?,
        };
        if seen.insert(key) {
            kept.push(value.clone());
        }
    }
    Ok(kept)
}

/// Like Tera's `group_by`, but groups keep the order of first appearance. Tera's order varies between renders.
fn group_by(list: &[Value], kwargs: Kwargs, _: &State) -> TeraResult<Value> {
    check("group_by", &kwargs, &["attribute"])?;
    let attribute: &str = kwargs.must_get("attribute")?;
    let mut groups: Vec<(String, Vec<Value>)> = Vec::new();
    let mut indexes: BTreeMap<String, usize> = BTreeMap::new();
    for value in list {
        let Some(group) = value.get_from_path(attribute) else {
            return Err(Error::message(format!(
                "a value has no attribute {attribute:?}"
            )));
        };
        // Skip null, as Tera does.
        if group.is_none() {
            continue;
        }
        // A list is often sorted by the attribute.
        if let Some((last, values)) = groups.last_mut()
            && group.as_str() == Some(last)
        {
            values.push(value.clone());
            continue;
        }
        let group = group.to_string();
        let index = *indexes.entry(group.clone()).or_insert(groups.len());
        if index == groups.len() {
            groups.push((group, Vec::new()));
        }
        groups[index].1.push(value.clone());
    }
    let mut map = Map::new();
    for (group, values) in groups {
        map.insert(group.into(), Value::from(values));
    }
    Ok(Value::from(map))
}

fn must_int(value: &Value, kwargs: Kwargs, _: &State) -> TeraResult<i64> {
    check("must_int", &kwargs, &["min", "max"])?;
    let (min, max) = (kwargs.get::<i64>("min")?, kwargs.get::<i64>("max")?);
    quote::must_int(&value.to_string(), min, max).map_err(invalid_value)
}

fn must_match(value: &Value, kwargs: Kwargs, _: &State) -> TeraResult<String> {
    check("must_match", &kwargs, &["pat"])?;
    let pattern: &str = kwargs.must_get("pat")?;
    quote::must_match(&value.to_string(), pattern).map_err(invalid_value)
}

fn invalid_value(invalid: InvalidValue) -> Error {
    match invalid.hint {
        Some(hint) => error_with_hint(invalid.message, hint),
        None => Error::message(invalid.message),
    }
}
