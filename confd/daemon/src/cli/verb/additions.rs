//! `confd lint --additions`: merges a folder of additions into the built-in proxy's configuration as the agent would, and
//! runs the proxy's check. The crate `proxy` supplies the resource, in a folder of its own.
//!
//! The routes are those of the store, if it answers, and a plain one for each other host. Every instance is up and behind
//! a Unix socket, so that the result holds for each front end of a fleet.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use catalog::record::Record;
use catalog::route::{ANY_HOST, covers};
use catalog::text::plural;
use confd_decide::additions::{apply, locate};
use confd_decide::agent::Fault;
use confd_decide::output::render;
use confd_decide::resource::Resource;
use confd_deliver::{command, side_files};
use confd_templates::render::additions::{Additions, suspect, target};
use confd_templates::render::engine::Sources;
use confd_templates::render::left_out::{Form, LeftOut};
use confd_templates::render::reads::RoutesRead;
use serde_json::json;
use store_client::mirror::{KeyState, Snapshot};

use super::findings::{self, Finding, Severity};
use crate::daemon::run;
use crate::settings::confdir::{self, CompiledResource};
use crate::settings::config::Config;

/// A machine without a store, as in CI, waits this long.
const STORE_TIMEOUT: Duration = Duration::from_secs(3);
/// The address of every instance (RFC 5737). Nothing connects to it.
const ADDRESS: &str = "192.0.2.1";
/// The host that the files for all hosts apply to, if there is no other.
const SAMPLE_HOST: &str = "lint.test";
/// In haproxy's warning about a rule for all routes, if one route is closed. The operator's line is not at fault.
const AFTER_FINAL_RULE: &str = "further entries are NOOP";

#[derive(Default)]
struct Findings {
    faults: BTreeSet<String>,
    doubts: BTreeSet<String>,
}

/// Prints one line per finding in the files for `proxy`, and returns whether none is a fault.
pub async fn lint(
    config: &Config,
    (name, text, sources): (&str, &str, &Sources),
    folder: &Path,
    proxy: &'static str,
) -> Result<bool, Fault> {
    let compiled = confdir::built_in(name, text, sources, &config.defaults)?;
    let additions = Additions {
        proxy,
        files: run::additions::read(folder, proxy).1.map_err(Fault::new)?,
        ..Additions::default()
    };
    let (mut found, globals) = (Findings::default(), run::globals(config));
    let keys = routes(
        config,
        &compiled,
        (&additions, &globals.hostname),
        &mut found,
    )
    .await;
    let output = render(&compiled.resource, &*compiled.template, &keys, &globals);
    let text = behind_sockets(&String::from_utf8_lossy(&output.result?), proxy);
    if let Some(routes) = &output.reads.routes {
        side_files::add(&routes.side_files)?;
    }
    // A proxy may stop at its first error, so the check is repeated without each rejected file.
    let mut left_out = LeftOut::new();
    loop {
        let mut read = RoutesRead::default();
        let merged = apply(&additions, &text, &left_out, &mut read);
        let merged =
            merged.map_err(|(line, reason)| Fault::new(format!("line {line}: {reason}")))?;
        for (name, state) in &read.additions.files {
            let problem = state
                .problem
                .iter()
                .map(|text| match text.starts_with(name) {
                    true => text.clone(),
                    false => format!("{name}: {text}"),
                });
            found
                .faults
                .extend(problem.chain(state.refused.iter().cloned()));
        }
        let Some((blamed, error)) = check(&compiled.resource, &merged, &mut found.doubts).await?
        else {
            break;
        };
        found.faults.insert(error);
        if blamed.is_none_or(|name| left_out.insert(suspect(&name), Form::Omitted).is_some()) {
            break;
        }
    }
    let errors = found.faults.into_iter().map(|text| (true, text));
    let warnings = found.doubts.into_iter().map(|text| (false, text));
    let found = errors.chain(warnings).map(|(is_error, text)| Finding {
        resource: None,
        severity: Severity::error_if(is_error),
        text,
    });
    let checked = format!("{} for {proxy}", plural(additions.files.len(), "addition"));
    Ok(findings::print(
        config,
        &checked,
        &found.collect::<Vec<_>>(),
    ))
}

/// The records to render, as instances of the host `node`.
async fn routes(
    config: &Config,
    compiled: &CompiledResource,
    (additions, node): (&Additions, &str),
    found: &mut Findings,
) -> Snapshot {
    let config = Config {
        startup_timeout: config.startup_timeout.min(STORE_TIMEOUT),
        ..config.clone()
    };
    let resources = [(compiled.resource.name.clone(), Ok(compiled.clone()))].into();
    let stored = super::snapshot(&config, &resources).await;
    if let Err(fault) = &stored {
        let reason = &fault.message;
        super::print_note(&format!(
            "checking with routes that have no options; {reason}"
        ));
    }
    let mut records = Vec::new();
    for (key, state) in stored.iter().flat_map(Snapshot::iter) {
        let record = Record::from_json(&state.value).ok();
        records.extend(record.map(|record| (key.clone(), state.create_revision, record)));
    }
    let claimed = records.iter().flat_map(|(.., record)| &record.routes);
    let claimed = BTreeSet::from_iter(claimed.map(|route| route.host.clone()));
    let mut hosts = BTreeSet::from([SAMPLE_HOST.to_owned()]);
    for name in additions.files.keys() {
        if let Some((_, host)) = target(name)
            && host != ANY_HOST
            && !claimed.iter().any(|one| covers(&host, one))
        {
            let doubt = || format!("{name}: no route has the host {host}");
            found.doubts.extend(stored.is_ok().then(doubt));
            hosts.insert(host);
        }
    }
    for (number, host) in hosts.iter().enumerate() {
        let key = format!("{}/services/lint/{number}", compiled.resource.prefix);
        records.extend(sample(number, host).map(|record| (key.into(), 1, record)));
    }
    let here = |(key, revision, mut record): (Bytes, i64, Record)| {
        (record.node, record.origin) = (node.to_owned(), None);
        if let Some(container) = &mut record.container {
            (container.process, container.engine) = (None, None);
        }
        let mut value = serde_json::to_value(record).ok()?;
        value["state"] = json!("up");
        value["address"] = json!(ADDRESS);
        value["addresses"] = json!([{"address": ADDRESS, "family": "ipv4"}]);
        let state = KeyState {
            value: value.to_string().into(),
            create_revision: revision,
            mod_revision: revision,
        };
        Some((key, state))
    };
    Snapshot::from_entries(1, records.into_iter().filter_map(here).collect())
}

fn sample(number: usize, host: &str) -> Option<Record> {
    let name = format!("lint-{number}");
    let record = json!({
        "version": 1, "id": name, "instance": name, "name": name, "node": "", "address": ADDRESS, "addresses": [],
        "port": 80, "proto": "tcp", "port_name": "80", "weight": 1, "priority": 1, "state": "up", "tags": [], "meta": {},
        "routes": [{"host": host, "path": "/"}], "updated_at": "",
    });
    serde_json::from_value(record).ok()
}

/// Replaces the address of each server by a path.
fn behind_sockets(text: &str, proxy: &str) -> String {
    let (address, scheme) = (
        format!(" {ADDRESS}:"),
        if proxy == "nginx" { "unix:" } else { "unix@" },
    );
    let lines = text.lines().map(|line| match line.rsplit_once(&address) {
        Some((before, rest)) if before.trim_start().starts_with("server") => {
            format!("{before} {scheme}/lint/{rest}\n")
        }
        _ => format!("{line}\n"),
    });
    lines.collect()
}

/// Runs the proxy's check, and returns its first error after the addition that has it, if that is known. Its warnings about the
/// operator's lines go to `doubts`.
async fn check(
    resource: &Resource,
    text: &str,
    doubts: &mut BTreeSet<String>,
) -> Result<Option<(Option<String>, String)>, Fault> {
    let (dest, path) = (&resource.dest, resource.dest.to_string_lossy());
    let failed = |error| Fault::new(format!("check {path}: {error}"));
    std::fs::write(dest, text).map_err(failed)?;
    let line = resource.implied_check_cmd().or(resource.check_cmd.clone());
    let line = command::expand(&line.unwrap_or_default(), dest, dest);
    let mut shell = tokio::process::Command::new("/bin/sh");
    let output = shell.args(["-c", &line]).output().await.map_err(failed)?;
    let said = String::from_utf8_lossy(&output.stderr);
    let said = Vec::from_iter(said.lines().map(command::without_time_and_pid)).join("\n");
    let lines = |levels: [&'static str; 2]| {
        said.lines()
            .filter(move |line| levels.iter().any(|level| line.contains(level)))
    };
    let warnings = lines(["[warn]", "[WARNING]"])
        .filter(|line| line.contains(&*path) && !line.contains(AFTER_FINAL_RULE));
    doubts.extend(warnings.filter_map(|line| Some(locate(line, &path, text)?.1)));
    let first = lines(["[emerg]", "[ALERT]"]).next().unwrap_or(said.trim());
    let (file, error) = locate(first, &path, text).unzip();
    let error = error.unwrap_or_else(|| first.to_owned());
    Ok((!output.status.success()).then_some((file, error)))
}
