//! `confd test`: renders the fixtures in `tests/*.yaml` of the configuration directory, without a store.
//!
//! ```yaml
//! - resource: web            # file in conf.d without its extension; for for_each and sets add the name: sites/a
//!   name: two servers        # for the report
//!   keys: {/services/a: "10.0.0.1:80"}
//!   services: [{name: web, address: 10.0.0.1, port: 80}]   # instances in short
//!   env: {REGION: eu}        # environment variables for the template
//!   expect: "server 10.0.0.1:80;\n"   # the whole text; or
//!   contains: ["10.0.0.1"]   # substrings that must occur, and
//!   lacks: ["10.0.0.2"]      # substrings that must not; or
//!   fails: does not exist    # a substring of the expected error
//! ```

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;

use bytes::Bytes;
use catalog::record::Record;
use confd_decide::agent::Fault;
use confd_decide::plan::Manifest;
use confd_templates::render::engine::Globals;
use confd_templates::render::fixture::Instance;
use confd_templates::render::reads::{Read, ReadSet};
use confd_templates::render::tree::Scope;
use serde::Deserialize;
use serde_json::json;
use store_client::mirror::{KeyState, Snapshot};

use super::FAILED;
use super::excerpt::excerpt;
use crate::settings::confdir::CompiledResources;
use crate::settings::config::Config;

/// A fixture.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Case {
    resource: String,
    #[serde(default)]
    name: String,
    #[serde(default)]
    keys: BTreeMap<String, String>,
    #[serde(default)]
    services: Vec<Instance>,
    #[serde(default)]
    env: BTreeMap<String, String>,
    expect: Option<String>,
    #[serde(default)]
    contains: Vec<String>,
    #[serde(default)]
    lacks: Vec<String>,
    fails: Option<String>,
}

/// Runs all fixtures.
pub(super) fn run(config: &Config, is_json: bool) -> Result<u8, Fault> {
    // Load all resources, because each fixture selects one.
    let all = Config {
        only: None,
        ..config.clone()
    };
    let compiled_resources = super::flatten_sets(super::compiled_resources(&all)?);
    let (mut passed, mut failures) = (0, Vec::new());
    let mut out = String::new();
    for (file, text) in files(config)? {
        let cases: Vec<Case> = syntax::yaml::from_str(&text).map_err(|error| {
            Fault::new(format!("tests/{file}: {error}")).with_hint(
                "the file must be a list of fixtures, each with resource, keys or services, and expect",
            )
        })?;
        for case in cases {
            let other = config
                .only
                .as_ref()
                .is_some_and(|only| !belongs_to(&case.resource, only));
            if other {
                continue;
            }
            match case.outcome(&compiled_resources) {
                Ok(()) => passed += 1,
                Err(Fault {
                    message, location, ..
                }) => {
                    failures.push(json!({"file": file, "resource": case.resource, "name": case.name, "message": message}));
                    let location =
                        excerpt(&config.confdir, location.as_deref()).unwrap_or_default();
                    // Writing to a string does not fail.
                    let _ = write!(
                        out,
                        "tests/{file}: {} {:?} failed: {message}\n{location}",
                        case.resource, case.name
                    );
                }
            }
        }
    }
    let failed = failures.len();
    if is_json {
        let object = json!({"passed": passed, "failed": failed, "failures": failures});
        out = format!("{object}\n");
    } else {
        let _ = writeln!(out, "{passed} passed, {failed} failed");
    }
    super::print(&out);
    Ok(if failed == 0 { 0 } else { FAILED })
}

/// Whether `resource` is `name` or one of its parts.
fn belongs_to(resource: &str, name: &str) -> bool {
    let rest = resource.strip_prefix(name);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Reads the fixture files, by name.
fn files(config: &Config) -> Result<BTreeMap<String, String>, Fault> {
    let folder = config.confdir.join("tests");
    let failed = |error: std::io::Error| {
        Fault::new(format!("read {}: {error}", folder.display()))
            .with_hint("put fixtures in tests/*.yaml below --confdir")
    };
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(&folder).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name.ends_with(".yaml") || name.ends_with(".yml") {
            let text = agent::input::read_text(&path);
            let text =
                text.map_err(|error| Fault::new(format!("read {}: {error}", path.display())))?;
            found.insert(name.into_owned(), text);
        }
    }
    Ok(found)
}

impl Case {
    /// The keys, and the records of the short instances below the resource's prefix.
    fn snapshot(&self, prefix: &str) -> Result<Snapshot, Fault> {
        let mut entries = BTreeMap::new();
        let mut insert = |key: String, value: String, revision| {
            let entry = KeyState {
                value: Bytes::from(value),
                create_revision: revision,
                mod_revision: revision,
            };
            entries.insert(Bytes::from(key), entry)
        };
        for (key, value) in &self.keys {
            insert(key.clone(), value.clone(), 1);
        }
        // Created one after the other, which decides between two claims of a route.
        for (revision, instance) in (1..).zip(&self.services) {
            let record = instance
                .record()
                .map_err(|error| Fault::new(format!("service {}: {error}", instance.name)))?;
            let key = format!(
                "{}/services/{}/{}",
                prefix.trim_end_matches('/'),
                record.name,
                record.instance
            );
            if insert(key.clone(), record.to_json(), revision).is_some() {
                return Err(Fault::new(format!(
                    "two instances have the key {key}: give each its own `instance`"
                )));
            }
        }
        Ok(Snapshot::from_entries(1, entries.into_iter().collect()))
    }

    /// Fails if the render has skipped a record, as confd does with an invalid one.
    fn require_valid_records(&self, scope: &Scope, reads: &ReadSet) -> Result<(), Fault> {
        for (key, value) in &self.keys {
            let is_record = scope.path(key.as_bytes()).is_some_and(|path| {
                let is_below = |root: &String| {
                    path.strip_prefix(root.as_str())
                        .is_some_and(|rest| rest.starts_with('/'))
                };
                !path.ends_with('/')
                    && reads.registries.iter().any(is_below)
                    && reads
                        .entries()
                        .any(|read| matches!(read, Read::Tree(_)) && read.covers(path))
            });
            if let (true, Err(error)) = (is_record, Record::from_json(value.as_bytes())) {
                return Err(Fault::new(format!(
                    "{key} is no valid record: {error}; write `services: [{{name: web, address: 10.0.0.1, port: 80}}]` instead"
                )));
            }
        }
        Ok(())
    }

    /// Runs the fixture; the error describes the mismatch.
    fn outcome(&self, compiled_resources: &CompiledResources) -> Result<(), Fault> {
        // The resource has the fixture's name, or a start of it if it uses `for_each`.
        let ends = self
            .resource
            .match_indices('/')
            .map(|(at, _)| at)
            .chain([self.resource.len()]);
        let named = ends.filter_map(|end| compiled_resources.get_key_value(&self.resource[..end]));
        let named = named.map(|(name, compiled)| (name.clone(), compiled.clone()));
        let named: CompiledResources = named.collect();
        let first = named.values().flatten().next();
        let snapshot = self.snapshot(first.map_or("", |compiled| &compiled.resource.prefix))?;
        let expanded = super::expand_for_each(named, &snapshot, &Manifest::default());
        let compiled = match expanded.get(&self.resource) {
            None if compiled_resources.contains_key(&self.resource) => {
                return Err(Fault::new(
                    "this resource uses for_each: add the name, like sites/a",
                ));
            }
            None => return Err(Fault::new("there is no such resource")),
            Some(Err(fault)) => return Err(fault.clone()),
            Some(Ok(compiled)) => compiled,
        };
        let globals = Globals {
            env: Arc::new(self.env.clone()),
            hostname: "test".to_owned(),
            timer: Some(crate::daemon::run::time_limit()),
            ..Globals::default()
        };
        let output = super::render_redacted(compiled, &snapshot, &globals, &mut Default::default());
        self.require_valid_records(&compiled.resource.scope(), &output.reads)?;
        let result = output
            .result
            .map(|text| String::from_utf8_lossy(&text).into_owned());
        let text = match (result, &self.fails) {
            (Err(fault), Some(part)) if fault.message.contains(part.as_str()) => return Ok(()),
            (Err(fault), _) => return Err(fault),
            (Ok(text), Some(part)) => {
                return Err(Fault::new(format!(
                    "expected an error containing {part:?}, but the template rendered:\n{text}"
                )));
            }
            (Ok(text), None) => text,
        };
        if let Some(expected) = self.expect.as_ref().filter(|expected| ***expected != *text) {
            let difference = similar::TextDiff::from_lines(expected.as_str(), &text)
                .unified_diff()
                .header("expected", "rendered")
                .to_string();
            return Err(Fault::new(format!("the output differs:\n{difference}")));
        }
        if let Some(part) = self.contains.iter().find(|part| !text.contains(*part)) {
            return Err(Fault::new(format!("{part:?} is not in the text:\n{text}")));
        }
        match self.lacks.iter().find(|part| text.contains(*part)) {
            Some(part) => Err(Fault::new(format!("{part:?} is in the text:\n{text}"))),
            None => Ok(()),
        }
    }
}
