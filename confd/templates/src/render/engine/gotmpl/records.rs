//! Pure: `services` and `serviceNames` for Go templates.
//! They take the arguments of Tera's functions by position, and return the same fields.

use gotemplate::{Failure, Layout, Struct, Type, Value};

use super::super::frame::Protection;
use super::super::functions::{SERVICES_ROOT, named_states};
use super::arguments::{Arguments, Function, error_with_hint, strings, variadic};
use super::functions::read;
use super::json;
use crate::render::tree::Registration;

/// A struct, because a misspelt field of a map would print `<no value>`.
const RECORD: Layout = Layout {
    name: "muster.Record",
    fields: &[
        "key",
        "hostport",
        "version",
        "id",
        "instance",
        "name",
        "node",
        "address",
        "addresses",
        "port",
        "proto",
        "port_name",
        "weight",
        "priority",
        "state",
        "health",
        "tags",
        "meta",
        "routes",
        "protected_routes",
        "guarded_routes",
        "prefixed_routes",
        "container",
        "origin",
        "updated_at",
    ],
};

pub(super) const FUNCTIONS: &[Function] = &[
    variadic("services", &[Type::String], services),
    variadic("serviceNames", &[Type::String], |args| {
        let root = root(args, 0, "serviceNames \"/services\"")?;
        read(|reader| Ok(strings(reader.service_names(&root))))
    }),
];

fn services(args: &Arguments<'_>) -> Result<Value, Failure> {
    let root = root(args, 2, "services \"web\" \"up,draining\" \"/services\"")?;
    let name = args.text_or_none(0)?.filter(|name| !name.is_empty());
    let states = args.text_or_none(1)?.filter(|states| !states.is_empty());
    let names = states.as_deref().unwrap_or("up").split_terminator(',');
    let states = named_states(names.map(str::trim))
        .map_err(|(message, hint)| error_with_hint(message, hint))?;
    let lists = read(|reader| Ok(reader.unambiguous_lists(&root, name.as_deref())))?;
    let entries = lists.iter().flat_map(|list| &list.entries);
    let values: Vec<Value> = entries
        .filter(|one| states.contains(&one.record().state.to_string().as_str()))
        .filter(|entry| Protection::Default.admits(entry))
        .map(|one| one.go.get_or_init(|| record(&one.registration)).clone())
        .collect();
    Ok(Value::list(values))
}

/// Reads the optional last argument.
fn root(args: &Arguments<'_>, at: usize, example: &str) -> Result<String, Failure> {
    let root = args.text_or_none(at)?.unwrap_or(SERVICES_ROOT.into());
    let problem = match () {
        () if args.get(at + 1).is_some() => "too many arguments".to_owned(),
        () if !root.starts_with('/') => format!("the root {root:?} does not start with a slash"),
        () => return Ok(root.into_owned()),
    };
    Err(error_with_hint(
        problem,
        format!("the full form is {example}"),
    ))
}

/// The stored record with `key` and `hostport`.
pub(super) fn record_json(one: &Registration) -> serde_json::Value {
    // Cannot fail: all map keys of records and routes are strings.
    let mut record = serde_json::to_value(&*one.record).unwrap_or_default();
    record["key"] = one.key.as_str().into();
    record["hostport"] = one.hostport().into();
    record
}

fn record(one: &Registration) -> Value {
    let mut record = record_json(one);
    let fields = RECORD
        .fields
        .iter()
        .map(|name| json::with_integers(record[*name].take()));
    Value::Struct(Struct::new(&RECORD, Vec::from_iter(fields)))
}
