//! Pure: Renders a template with made-up instances that are up, draining, down or gone, and warns of unsafe results.
//! It judges only reads and output, so it works for every template language.

mod flaws;

use std::collections::BTreeSet;

use bytes::Bytes;
use confd_templates::render::directives;
use confd_templates::render::engine::{EngineName, Globals, Template};
use confd_templates::render::reads::{Read, ReadSet, WrongCall};
use confd_templates::render::relayed::Way;
use store_client::mirror::{KeyState, Snapshot};

use crate::agent::{FaultKind, Output};
use crate::format::{EMPTY_UPSTREAM_HINT, empty_upstream};
use crate::output::render;
use crate::proxy::{Proxy, configured_by};
use crate::resource::{MissingKeys, Resource};

/// Reserved for documentation (RFC 5737), so no real file has it.
const ADDRESS: &str = "192.0.2.77";
const SECOND_ADDRESS: &str = "192.0.2.78";
/// The name, address and port of each made-up instance.
const SAMPLES: [(&str, &str, u16); 2] = [("sample", ADDRESS, 80), ("second", SECOND_ADDRESS, 81)];
/// In place of a state: that instance has no record.
const GONE: &str = "gone";
/// Where a template that reads records as plain keys finds them.
const ROOT: &str = "/services";
/// Stands in for a missing key. It is valid as a number, a port, a word and JSON.
const GUESS: &str = "1";

#[derive(Debug, Default)]
pub struct Findings {
    /// A call that fails whatever the keys and the host are.
    pub error: Option<String>,
    pub warnings: Vec<String>,
}

/// `keys` gives the template its other values, and may be empty.
pub fn findings(
    resource: &Resource,
    template: &dyn Template,
    keys: &Snapshot,
    globals: &Globals,
) -> Findings {
    let resource = Resource {
        missing_keys: MissingKeys::Default(
            resource.missing_keys.value().unwrap_or(GUESS).to_owned(),
        ),
        output_format: None,
        other_backends: None,
        reach: Way::Direct,
        ..resource.clone()
    };
    let first = render(&resource, template, keys, globals);
    let mut found = outside_keys(&resource, &first.reads);
    if !found.is_empty()
        || first
            .result
            .as_ref()
            .is_err_and(|fault| fault.kind == FaultKind::OverLimit)
    {
        return Findings {
            error: None,
            warnings: found,
        };
    }
    let states: [&[&str]; 6] = [
        &[],
        &["up"],
        &["draining"],
        &["down"],
        &["up", "up"],
        &[GONE, "up"],
    ];
    let [gone, up, draining, down, pair, second] = states.map(|states| {
        let keys = with_instances(&resource, keys, &first.reads, states);
        render(&resource, template, &keys, globals)
    });
    // A guessed value, or the absent host, may be the cause of an error.
    let is_certain = |output: &Output| {
        let reads = &output.reads;
        !reads.registries.is_empty()
            && !reads.depends_on_host()
            && !reads.entries().any(|read| matches!(read, Read::Key(_)))
    };
    let mut cases = [
        ("with an unlabelled sample instance", &up),
        ("without instances", &gone),
    ]
    .into_iter();
    let failure = cases.find_map(|(case, output)| {
        let fault = output
            .result
            .as_ref()
            .err()
            .filter(|_| is_certain(output) || has_wrong_call(&output.reads))?;
        let hint = fault.hint.as_ref().map(|hint| format!("; {hint}"));
        let text = format!(
            "{case}, the render fails: {}{}",
            fault.message,
            hint.unwrap_or_default()
        );
        Some((has_wrong_call(&output.reads), text))
    });
    match failure {
        Some((true, error)) => {
            return Findings {
                error: Some(error),
                warnings: found,
            };
        }
        warning => found.extend(warning.map(|(_, text)| text)),
    }
    found.extend(
        unused_instances(&resource, keys, &first.reads).filter(|_| first.result == gone.result),
    );
    let reads_records = !up.reads.registries.is_empty();
    let [gone, up, draining, down, pair, second] = [&gone, &up, &draining, &down, &pair, &second]
        .map(|output| {
            let bytes = output.result.as_deref().ok()?;
            str::from_utf8(bytes).ok()
        });
    let (src, text) = (&resource.src, up.unwrap_or_default());
    let line = text.lines().find(|line| line.contains(ADDRESS));
    // A list of targets to monitor rightly keeps a draining instance.
    let is_proxy = || configured_by(&resource, text.as_bytes()).is_some();
    if line.is_some() && up == draining && (up == down || is_proxy()) {
        let form = match EngineName::select(src, resource.engine) {
            EngineName::Tera => "write services(name=…), which returns those that are up",
            _ => "list only the records whose state is \"up\"",
        };
        found.push(format!(
            "{src} ignores the state of instances, so a drained one keeps its traffic: {form}"
        ));
    }
    if reads_records
        && line.is_some_and(|line| line.contains("server ") && line.contains("port_name"))
    {
        found.push(format!(
            "{src} prints a whole record as a server: use its field hostport"
        ));
    }
    found.extend(nginx_warning(&resource, text, [gone, draining]));
    found.extend(flaws::warnings(
        &resource,
        [text, second.unwrap_or(text)],
        pair.unwrap_or(text),
    ));
    Findings {
        error: None,
        warnings: found,
    }
}

/// Whether the error is about a call that fails whatever the keys and the host are.
fn has_wrong_call(reads: &ReadSet) -> bool {
    match &reads.wrong_call {
        Some(WrongCall::UnknownArgument) => true,
        Some(WrongCall::UnknownState(name)) => name != GUESS,
        None => false,
    }
}

/// Warns of a file that nginx rejects. `unserved` has the outputs while no instance is up.
fn nginx_warning(resource: &Resource, served: &str, unserved: [Option<&str>; 2]) -> Option<String> {
    let src = &resource.src;
    let parsed = directives::parse(served, None);
    if let Err((_, cause)) = &parsed {
        let is_nginx = configured_by(resource, served.as_bytes())
            .is_some_and(|found| found.proxy == Proxy::Nginx);
        return (is_nginx && served.contains(&format!("server {ADDRESS}")))
            .then(|| format!("{src} gives invalid nginx syntax with a sample instance: {cause}"));
    }
    // A file of server lines is included in an upstream.
    let is_part = parsed
        .iter()
        .flatten()
        .any(|one| one.name() == "server" && one.word(1).starts_with(ADDRESS));
    let upstream = unserved
        .into_iter()
        .flatten()
        .find_map(|text| match is_part {
            true => empty_upstream(&format!("upstream _ {{\n{text}\n}}"))
                .map(|_| "its upstream".to_owned()),
            false => empty_upstream(text).map(|name| format!("upstream {name}")),
        })?;
    Some(format!(
        "{src} leaves {upstream} empty when the last instance goes, so nginx rejects the file and keeps the old \
         address: {EMPTY_UPSTREAM_HINT}"
    ))
}

/// The warning for an output that is the same without the real instances, if there are any.
fn unused_instances(resource: &Resource, keys: &Snapshot, reads: &ReadSet) -> Option<String> {
    let path = reads.entries().find_map(|read| {
        let Read::Tree(path) = read else { return None };
        let folder = format!("{}{}{path}/", resource.space(), resource.prefix);
        let is_service = reads.registries.contains(path.rsplit_once('/')?.0);
        // A value that is no record has a warning of its own.
        let mut values = keys.prefix(folder.as_bytes());
        (is_service && values.any(|(_, state)| state.value.starts_with(b"{"))).then_some(path)
    })?;
    Some(format!(
        "{} uses none of the instances below {path}/: compare its conditions with `muster services`. A healthy \
         instance has the state \"up\", and only set_global keeps a value after a Tera loop",
        resource.src
    ))
}

/// Warns of the services that the resource's `keys` hide.
fn outside_keys(resource: &Resource, reads: &ReadSet) -> Vec<String> {
    let scope = resource.scope();
    let wanted = reads.entries().filter(|read| !reads.is_tag_query(*read));
    let hidden = wanted.filter_map(|read| {
        let (Read::Tree(path) | Read::Names(path)) = read else {
            return None;
        };
        let root = reads.registries.iter().find(|root| path.starts_with(*root))?;
        (!scope.reaches_below(path)).then(|| {
            let (src, keys) = (&resource.src, resource.keys.join(", "));
            format!("{src} reads {path}/, which is not within keys [{keys}], so it finds no instance: add {root}/ to keys")
        })
    });
    hidden.collect()
}

/// Replaces the records with one instance in each of these states, for each service that was read.
fn with_instances(
    resource: &Resource,
    keys: &Snapshot,
    reads: &ReadSet,
    states: &[&str],
) -> Snapshot {
    let prefix = format!("{}{}", resource.space(), resource.prefix);
    let mut entries = keys.clone();
    for root in BTreeSet::from_iter(reads.registries.iter().map(String::as_str).chain([ROOT])) {
        let folder = format!("{prefix}{root}/");
        // The real instances make way, as far as the template reads them.
        for read in reads.entries() {
            let start = format!("{prefix}{}", read.literal_prefix());
            let start = if folder.starts_with(&start) {
                &folder
            } else {
                &start
            };
            let real = keys.prefix(start.as_bytes());
            for (key, _) in real.take_while(|(key, _)| key.starts_with(folder.as_bytes())) {
                entries.remove(key);
            }
        }
        for read in reads.entries() {
            let path = match read {
                Read::Key(_) => continue,
                Read::Pattern(glob) => glob.literal_prefix(),
                Read::Names(path) | Read::Tree(path) => format!("{path}/"),
            };
            let name = match path.strip_prefix(&format!("{root}/")) {
                None => continue,
                Some("") => "sample",
                Some(rest) => rest.trim_end_matches('/'),
            };
            for (state, sample) in states
                .iter()
                .zip(SAMPLES)
                .filter(|(state, _)| **state != GONE)
            {
                let entry = KeyState {
                    value: record(name, state, sample).into(),
                    create_revision: 1,
                    mod_revision: 1,
                };
                entries.insert(Bytes::from(format!("{folder}{name}/{}", sample.0)), entry);
            }
        }
    }
    entries
}

fn record(name: &str, state: &str, (id, address, port): (&str, &str, u16)) -> String {
    let time = "2026-01-01T00:00:00.000Z";
    let record = serde_json::json!({
        "version": 1, "name": name, "instance": id, "id": id, "node": id, "state": state,
        "address": address, "addresses": [{"address": address, "family": "ipv4"}],
        "port": port, "proto": "tcp", "port_name": "80", "weight": 100, "priority": 10,
        "tags": ["sample"], "meta": {}, "updated_at": time,
        "routes": [{"host": "sample.example.com", "path": "/"}],
        "container": {"id": id, "name": id, "image": "sample", "port": 80, "started_at": time},
    });
    record.to_string()
}
