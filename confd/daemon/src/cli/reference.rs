//! Lists confd's interface beyond the clap flags, for `muster reference`: subcommands, flags of the original confd and
//! its fork, configuration keys, template functions, routes and metrics. The list is built from the parsers' tables,
//! with examples from the schemas.

use std::collections::BTreeSet;

use clap::ValueEnum as _;
use confd_decide::resource;
use confd_templates::render::engine;
use serde_json::{Map, Value, json};

use crate::daemon::api::ROUTES;
use crate::daemon::status::Status;
use crate::settings::config;
use crate::settings::config::Verb;
use crate::settings::dialect::{Arity, FLAGS, SUBCOMMANDS};

/// Every entry, as its kind and its text.
#[must_use]
pub fn entries() -> Vec<(&'static str, String)> {
    let verbs = Verb::value_variants().iter();
    let verbs = verbs.filter_map(|verb| Some(verb.to_possible_value()?.get_name().to_owned()));
    let backends = SUBCOMMANDS.iter().map(|name| (*name).to_owned());
    let commands = verbs.chain(backends);
    // The top-level program handles `-version`.
    let flags = FLAGS.iter().filter(|(name, ..)| *name != "version");
    let flags = flags.map(|(name, takes, _)| match takes {
        Arity::Nothing => format!("muster confd -{name}"),
        Arity::Value => format!("muster confd -{name}=VALUE"),
    });
    let routes = ROUTES.map(|path| ("route", format!("confd GET {path}")));
    let metrics = metric_names().into_iter();
    commands
        .map(|word| ("command", format!("muster confd {word}")))
        .chain(flags.map(|flag| ("flag", flag)))
        .chain(settings().map(|key| ("key", format!("confd.toml {key}"))))
        .chain(resources().map(|key| ("key", format!("resource {key}"))))
        .chain(engine::names())
        .chain(routes)
        .chain(metrics.map(|name| ("metric", format!("confd {name}"))))
        .collect()
}

/// The keys of `confd.toml` with an example each, the fork's included.
fn settings() -> impl Iterator<Item = Value> {
    let schema = config::schema();
    let own = examples(&schema["properties"]);
    let theirs = FLAGS.iter().map(|(name, ..)| name.replace('-', "_"));
    let theirs = theirs.filter(|name| !own.contains_key(name) && config::accepts_key(name));
    let theirs: Vec<Value> = theirs.map(|name| json!({name: "1"})).collect();
    own.into_iter()
        .map(|(key, example)| json!({key: example}))
        .chain(theirs)
}

/// An example of each resource key, with any keys that it requires. `src`, `dest` and `keys` are implied.
fn resources() -> impl Iterator<Item = Value> {
    let schema = resource::schema();
    let keys = &schema["$defs"]["resource"]["properties"];
    let own = examples(keys);
    let file_examples = examples(&keys["files"]["items"]["properties"]);
    let drivers = keys["reload"]["allOf"].as_array().into_iter().flatten();
    let drivers = drivers.map(|form| {
        let mut settings = examples(&form["then"]["properties"]);
        let name = form["if"]["properties"]["driver"]["const"].clone();
        settings.insert("driver".to_owned(), name);
        json!({ "reload": settings })
    });
    let drivers: Vec<Value> = drivers.collect();
    let single = own
        .into_iter()
        .map(|(key, example)| with_required_keys(&key, &example));
    let in_files = file_examples.into_iter().map(|(key, example)| {
        let mut file = with_required_keys(&key, &example);
        for (name, text) in [("src", "a.tera"), ("dest", "/etc/a")] {
            if file[name].is_null() {
                file[name] = text.into();
            }
        }
        json!({ "files": [file] })
    });
    single.chain(drivers).chain(in_files)
}

fn with_required_keys(key: &str, example: &Value) -> Value {
    match key {
        "for_each" => json!({key: example, "dest": "/etc/{{name}}"}),
        "on_missing" => json!({key: example, "for_each": "/sites", "dest": "/etc/{{name}}"}),
        "check_wrap" => json!({key: example, "check_cmd": "check {{wrap}}"}),
        _ => json!({ key: example }),
    }
}

/// The first example of each property of a schema.
fn examples(properties: &Value) -> Map<String, Value> {
    let all = properties.as_object().into_iter().flatten();
    all.filter_map(|(key, form)| Some((key.clone(), form["examples"].get(0)?.clone())))
        .collect()
}

/// Reads the names from the metrics of an empty status, which already declare all of them.
fn metric_names() -> BTreeSet<String> {
    let page = Status::default().to_metrics();
    let types = page.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    types
        .filter_map(|line| line.split(' ').next().map(str::to_owned))
        .collect()
}
