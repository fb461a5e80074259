//! Pure: consul-template's `service` and `services` over muster's records, and the functions that group their results.
//! A record's state takes the place of Consul's health checks.

use std::collections::{BTreeMap, BTreeSet};

use catalog::record::{Record, State};
use gotemplate::{Layout, Map, Struct, Text, Type, Value, print_value};
use template_runtime::limits;

use super::super::arguments::{Arguments, Function, error_with_hint, function, strings, variadic};
use super::super::functions::read;
use super::{ANY, Result, STRING, field, pointer, reject_selectors, text_map};
use crate::render::engine::frame::Protection;
use crate::render::engine::functions::SERVICES_ROOT;

const INSTANCE: Layout = Layout {
    name: "dependency.HealthService",
    fields: &[
        "Node",
        "NodeAddress",
        "NodeMeta",
        "ServiceMeta",
        "Address",
        "ID",
        "Name",
        "Tags",
        "Status",
        "Port",
        "Weights",
    ],
};
const WEIGHTS: Layout = Layout {
    name: "api.AgentWeights",
    fields: &["Passing", "Warning"],
};
const SERVICE: Layout = Layout {
    name: "dependency.CatalogSnippet",
    fields: &["Name", "Tags"],
};

const FILTERS: [&str; 5] = ["any", "passing", "warning", "critical", "maintenance"];

pub(super) const FUNCTIONS: &[Function] = &[
    variadic("service", STRING, service),
    variadic("services", STRING, services),
    function("byTag", ANY, |args| {
        group(args.list(0)?.items(), |item| {
            Ok(field(item, "Tags")?
                .list(0)?
                .items()
                .iter()
                .map(print_value)
                .collect())
        })
    }),
    function("byMeta", &[Type::String, Type::Any], |args| {
        let names = args.text(0)?;
        group(args.list(1)?.items(), |item| {
            let parts = names.split(',').map(|name| meta_group(item, name));
            Ok(vec![
                parts.collect::<Result<Vec<_>>>()?.join("_").into_bytes(),
            ])
        })
    }),
];

/// The query is `TAG.NAME|FILTER,FILTER`. The filters may also be a second argument.
fn service(args: &Arguments<'_>) -> Result {
    let query = Vec::from_iter((0..args.all().len()).map(|at| args.display(at))).join("|");
    let (target, filters) = query.split_once('|').unwrap_or((&query, "passing"));
    let filters = Vec::from_iter(filters.split(',').map(str::trim));
    if let Some(unknown) = filters.iter().find(|filter| !FILTERS.contains(filter)) {
        return Err(error_with_hint(
            format!("invalid filter {unknown:?} in {query:?}"),
            format!("known: {}", FILTERS.join(", ")),
        ));
    }
    // A name from `services` must lead to its service, even if it looks like a query.
    let is_name = !target.contains(['.', '@', '?', '~'])
        || read(|reader| Ok(reader.has_service(SERVICES_ROOT, target)))?;
    if !is_name {
        reject_selectors(target, &['@', '?', '~'])?;
    }
    let (tag, name) = target
        .rsplit_once('.')
        .filter(|_| !is_name)
        .unwrap_or(("", target));
    // An empty name, as from an unset variable, must not select all services.
    if name.trim_matches('/').is_empty() {
        return Ok(Value::list([]));
    }
    let (is_repeated, lists) = read(|reader| {
        let is_repeated = reader.has_read_service(SERVICES_ROOT, name);
        Ok((
            is_repeated,
            reader.unambiguous_lists(SERVICES_ROOT, Some(name)),
        ))
    })?;
    let entries = lists.iter().flat_map(|list| list.by_node());
    let selected = entries.filter(|entry| {
        let record = entry.record();
        (filters.contains(&"any") || filters.contains(&status(record)))
            && (tag.is_empty() || record.tags.iter().any(|own| own.eq_ignore_ascii_case(tag)))
            && Protection::Default.admits(entry)
    });
    let values = selected.map(|entry| {
        // `eq` compares instances by their pointers, which differ between two calls.
        if is_repeated {
            instance(entry.record())
        } else {
            entry
                .consul
                .get_or_init(|| instance(entry.record()))
                .clone()
        }
    });
    Ok(Value::list(values.collect::<Vec<_>>()))
}

/// Most templates ignore weights, so an instance with weight 0 must not count as passing.
fn status(record: &Record) -> &'static str {
    match record.state {
        State::Up if record.weight > 0 => "passing",
        State::Up | State::Draining | State::Maintenance => "maintenance",
        State::Starting | State::Down => "critical",
    }
}

fn instance(record: &Record) -> Value {
    let address = Value::from(record.address.to_string());
    let weights = [Value::Int(record.weight.into()), Value::Int(1)];
    let fields = [
        record.node.as_str().into(),
        address.clone(),
        text_map([]),
        text_map(record.meta.iter().map(|(key, value)| (&**key, &**value))),
        address,
        record.id.as_str().into(),
        record.name.as_str().into(),
        strings(BTreeSet::from_iter(&record.tags)),
        status(record).into(),
        Value::Int(record.port.into()),
        Value::Struct(Struct::new(&WEIGHTS, weights)),
    ];
    pointer(&INSTANCE, fields)
}

/// Each service with the tags of all its instances, whatever their state.
fn services(args: &Arguments<'_>) -> Result {
    if let Some(query) = args.text_or_none(0)?.filter(|query| !query.is_empty()) {
        reject_selectors(&query, &['@', '?'])?;
        return Err(error_with_hint(
            "services takes no name",
            format!("write service {query:?}"),
        ));
    }
    let lists = read(|reader| Ok(reader.service_lists(SERVICES_ROOT, None)))?;
    let mut tags: BTreeMap<&str, BTreeSet<&String>> = BTreeMap::new();
    for (name, own) in lists.iter().flat_map(|list| list.tags()) {
        tags.entry(name).or_default().extend(own);
    }
    let all = tags
        .into_iter()
        .map(|(name, tags)| pointer(&SERVICE, [name.into(), strings(tags)]));
    Ok(Value::list(Vec::from_iter(all)))
}

fn group(items: &[Value], names_of: impl Fn(&Value) -> Result<Vec<Vec<u8>>>) -> Result {
    let mut groups: BTreeMap<Text, Vec<Value>> = BTreeMap::new();
    let mut bytes = 0;
    for item in items {
        for name in names_of(item)? {
            bytes += name.len();
            limits::reserve(bytes)?;
            groups.entry(name.into()).or_default().push(item.clone());
        }
    }
    let groups = groups
        .into_iter()
        .map(|(name, items)| (name, Value::list(items)));
    Ok(Value::Map(Map::new(
        &Type::List(&Type::Any),
        groups.collect(),
    )))
}

/// One part of a group's name for `byMeta`. `NAME|int` pads the number, so that the groups sort by it.
fn meta_group(instance: &Value, name: &str) -> Result<String> {
    let numeric = name.strip_suffix("|int");
    let name = numeric.unwrap_or(name);
    let meta = field(instance, "ServiceMeta")?.map(0)?;
    let value = meta.iter().find(|(key, _)| **key == *name.as_bytes());
    let value = value
        .and_then(|(_, value)| value.as_str())
        .filter(|value| !value.is_empty());
    if numeric.is_some() {
        let number = value.unwrap_or("0").parse::<i64>();
        let number = number.map_err(|_| format!("the meta value {name} is not a number"))?;
        return Ok(format!("{number:05}"));
    }
    let text = value.map_or_else(|| format!("_no_{name}_"), str::to_owned);
    Ok(text.replace(
        |char: char| !char.is_ascii_alphanumeric() && char != '-',
        "_",
    ))
}
