//! Pure: The dialect of consul-template 0.41: Go's language with other functions than confd's.
//! `services.rs` reads records, `keys.rs` reads keys, `scratch.rs` holds a render's values, `patterns.rs` matches
//! regular expressions, and `values.rs` computes.

mod keys;
pub(super) mod patterns;
mod scratch;
mod services;
mod values;

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use gotemplate::{
    Failure, Function, Functions, Layout, List, Map, Options, Struct, Text, Type, Value,
};

pub(super) use self::scratch::Scratch;
use super::arguments::{Arguments, error_with_hint};
use super::{TemplateError, callable, execute_defined};

type Result<T = Value> = std::result::Result<T, Failure>;

pub(super) const ENGINE_HINT: &str = "for a template of consul-template, add `engine: consul-template` to the resource \
    (in TOML, engine = \"consul-template\")";

pub(super) const OPTIONS: Options = Options {
    missing_key_is_zero: true,
    list_method: Some(tags_method),
};

const ANY: &[Type] = &[Type::Any];
const STRING: &[Type] = &[Type::String];
const STRINGS: &[Type] = &[Type::String, Type::String];

pub(super) static FUNCTIONS: LazyLock<Arc<Functions>> = LazyLock::new(|| {
    let tables = [
        keys::FUNCTIONS,
        patterns::FUNCTIONS,
        scratch::FUNCTIONS,
        services::FUNCTIONS,
        values::FUNCTIONS,
    ];
    let mut all = Functions::new();
    for function in tables.into_iter().flatten() {
        all.insert(function.name.to_owned(), callable(*function));
    }
    // These behave like functions of confd.
    for (name, confd_name) in [
        ("base64Decode", "base64Decode"),
        ("base64Encode", "base64Encode"),
        ("sha256Hex", "sha256sum"),
        ("toJSON", "toJson"),
        ("toJSONPretty", "toPrettyJson"),
        ("toLower", "toLower"),
        ("toUpper", "toUpper"),
    ] {
        all.insert(name.to_owned(), super::FUNCTIONS[confd_name].clone());
    }
    let execute = Function::new(&[Type::String, Type::Any], execute_defined);
    all.insert("executeTemplate".to_owned(), execute.variadic());
    Arc::new(all)
});

/// The hint for a call of a function that the dialect lacks.
pub(super) fn missing_function_hint(name: &str, nearest: Option<&str>) -> String {
    let advice = match (name, nearest) {
        ("secret" | "secrets", _) => {
            "add the backend vault to the resource, and read the value with `key`".to_owned()
        }
        ("file", _) => "put the text into a key, and read it with `key`".to_owned(),
        ("plugin" | "writeToFile", _) => {
            "templates cannot run programs or write other files".to_owned()
        }
        (_, Some(nearest)) => format!("did you mean {nearest:?}?"),
        (_, None) => "`muster reference function` lists the supported functions".to_owned(),
    };
    format!("muster's engine consul-template does not support {name:?}; {advice}")
}

/// Recommends this dialect for the error of another engine in a file with consul-template's extension.
pub fn with_ctmpl_hint(error: TemplateError) -> TemplateError {
    match error.location.file.ends_with(".ctmpl") {
        true => error.with_hint(ENGINE_HINT),
        false => error,
    }
}

/// `.Tags.Contains "a"`, which templates for early versions of consul-template use.
fn tags_method(list: &List, name: &str) -> Option<Function> {
    let tags = Value::List(list.clone());
    (name == "Contains" && *list.element() == Type::String).then(|| {
        Function::new(STRING, move |args| {
            Ok(values::contains(&tags, &args[0]).into())
        })
    })
}

/// Fails if a query selects a datacenter, a namespace or an order by distance. Ignoring that would give other data.
fn reject_selectors(query: &str, marks: &[char]) -> Result<()> {
    match query.find(marks) {
        Some(at) => Err(error_with_hint(
            format!("{:?} in {query:?} is not supported", &query[at..]),
            "remove it: muster has no datacenters, namespaces or network distances",
        )),
        None => Ok(()),
    }
}

fn pointer(layout: &'static Layout, fields: impl Into<Arc<[Value]>>) -> Value {
    Value::Struct(Struct::new(layout, fields).pointer())
}

/// A field of an element of a list argument.
fn field<'a>(item: &'a Value, name: &str) -> Result<Arguments<'a>> {
    let found = match item {
        Value::Struct(one) => one.get(name),
        _ => None,
    };
    let found = found.ok_or_else(|| format!("the elements of the list have no field {name}"))?;
    Ok(Arguments::new(std::slice::from_ref(found)))
}

fn text_map<'a>(entries: impl IntoIterator<Item = (&'a str, &'a str)>) -> Value {
    let entries = entries
        .into_iter()
        .map(|(key, value)| (Text::from(key.as_bytes()), value.into()));
    Value::Map(Map::new(&Type::String, BTreeMap::from_iter(entries)))
}
