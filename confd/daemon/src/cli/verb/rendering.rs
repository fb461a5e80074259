//! `confd render`: prints a resource's output. With `--explain` it also lists each key with its revision and the
//! template lines that read it, and the resource's status in the running agent.

use std::collections::BTreeMap;
use std::path::Path;

use confd_backends::{BackendKind, sample_keys};
use confd_decide::agent::{Fault, Output, Phase};
use confd_decide::plan::Manifest;
use confd_deliver::drivers;
use confd_templates::render::calls::{Call, calls};
use confd_templates::render::engine::EngineName;
use confd_templates::render::explain;
use confd_templates::render::redact::Secrets;
use confd_templates::render::{misses, mistakes};
use store_client::mirror::Snapshot;

use super::FAILED;
use crate::daemon::run;
use crate::daemon::run::preview::SecretsFinder;
use crate::settings::confdir::{CompiledResource, CompiledResources};
use crate::settings::config::Config;

pub(super) async fn run(config: &Config, explained: bool) -> Result<u8, Fault> {
    let compiled_resources = super::compiled_resources(config)?;
    let sets = sets(&compiled_resources);
    let compiled_resources = super::flatten_sets(compiled_resources);
    let snapshot = super::snapshot(config, &compiled_resources).await?;
    let compiled_resources =
        super::expand_selected(compiled_resources, &snapshot, &Manifest::default())?;
    let globals = run::globals(config);
    let status = match config.listen.filter(|_| explained) {
        Some(address) => drivers::fetch(&format!("http://{address}/status")).await,
        None => Err(Fault::new("no agent address given")
            .with_hint("pass the running agent's address with --listen ADDRESS")),
    };
    let (mut faults, mut finder) = (0, SecretsFinder::default());
    for (name, compiled) in &compiled_resources {
        let compiled = match compiled {
            Ok(compiled) => compiled,
            Err(fault) => {
                faults += 1;
                super::print_error(config, fault);
                continue;
            }
        };
        let output = super::render_redacted(compiled, &snapshot, &globals, &mut finder);
        faults += usize::from(output.result.is_err());
        if explained {
            let text = explanation(
                config,
                compiled,
                &output,
                &snapshot,
                &finder.secrets(compiled, &snapshot),
            );
            super::print(&format!(
                "{text}{}\n",
                agent_status(sets.get(name).unwrap_or(name), &status)
            ));
        }
        let notes = output.notes.iter().filter(|_| !explained).cloned();
        let unslashed = unslashed_keys(config, compiled, &output, &snapshot).await;
        for warning in notes.chain(warnings(
            config,
            compiled,
            &output,
            &snapshot,
            &unslashed,
            &mut finder,
        )) {
            eprintln!(
                "warning: {name}: {}",
                finder.secrets(compiled, &snapshot).redact(&warning)
            );
        }
        match &output.result {
            // Redact only with `--explain`: plain output may be redirected into a real file.
            Ok(text) if explained => {
                let text = String::from_utf8_lossy(text);
                super::print(&finder.secrets(compiled, &snapshot).redact(&text));
            }
            Ok(text) => super::print_bytes(text),
            Err(fault) => super::print_error(config, &with_form(config, compiled, fault)),
        }
    }
    Ok(if faults == 0 { 0 } else { FAILED })
}

/// Adds the right form to a Tera error that has no hint.
fn with_form(config: &Config, compiled: &CompiledResource, fault: &Fault) -> Fault {
    let engine = EngineName::select(&compiled.resource.src, compiled.resource.engine);
    let form = || {
        let location = fault
            .location
            .as_ref()
            .filter(|_| engine == EngineName::Tera)?;
        let source = super::excerpt::template_text(&config.confdir, &location.file)?;
        mistakes::expression_hint(&source, location.position?).map(str::to_owned)
    };
    fault.clone().maybe_hint(fault.hint.clone().or_else(form))
}

/// The store's keys that differ from a missing one only in their leading slash.
async fn unslashed_keys(
    config: &Config,
    compiled: &CompiledResource,
    output: &Output,
    snapshot: &Snapshot,
) -> Vec<String> {
    let resource = &compiled.resource;
    let (BackendKind::Store(options), true) = (&config.backend, resource.layers.is_empty()) else {
        return Vec::new();
    };
    let starts =
        misses::unslashed_starts(&output.reads, snapshot, &resource.scope(), &resource.prefix);
    sample_keys(options, &starts).await
}

/// The reasons why the output may not be what the template's author meant.
fn warnings(
    config: &Config,
    compiled: &CompiledResource,
    output: &Output,
    snapshot: &Snapshot,
    unslashed: &[String],
    finder: &mut SecretsFinder,
) -> Vec<String> {
    let resource = &compiled.resource;
    let mut found = resource.warnings.clone();
    let calls = explain::lint_calls(&calls_of(&config.confdir, compiled), &resource.keys);
    found.extend(
        calls
            .into_iter()
            .filter_map(|(is_fault, text)| is_fault.then_some(text)),
    );
    found.extend(misses::warnings(
        &output.reads,
        snapshot,
        &resource.scope(),
        &resource.prefix,
        unslashed,
    ));
    let Ok(text) = &output.result else {
        return found;
    };
    if String::from_utf8_lossy(text).contains("<no value>") {
        found.push(
            "the output has \"<no value>\", which Go prints for an unknown field; a record's fields are in lower \
             case, such as .address".to_owned(),
        );
    }
    // A rehearsal takes seven renders, which is too slow for each name of a `for_each`. `lint` rehearses one of them.
    if resource.expanded_from.is_none() {
        let rehearsed = super::rehearse(compiled, snapshot, finder);
        found.extend(rehearsed.error.into_iter().chain(rehearsed.warnings));
    }
    found
}

/// Maps each file of a set to the set's name, which the agent's status uses.
fn sets(compiled_resources: &CompiledResources) -> BTreeMap<String, String> {
    let valid = compiled_resources
        .iter()
        .filter_map(|(name, compiled)| Some((name, compiled.as_ref().ok()?)));
    let files = valid.flat_map(|(set, compiled)| {
        let files = compiled.files.iter();
        files.map(|file| (file.resource.name.clone(), set.clone()))
    });
    files.collect()
}

/// The calls in the template of a resource and what it includes.
pub(super) fn calls_of(confdir: &Path, compiled: &CompiledResource) -> Vec<Call> {
    let read = |name: &String| Some((name.clone(), super::excerpt::template_text(confdir, name)?));
    let sources: BTreeMap<String, String> =
        compiled.template.files().iter().filter_map(read).collect();
    let engine = EngineName::select(&compiled.resource.src, compiled.resource.engine);
    calls(
        engine,
        sources
            .iter()
            .map(|(name, text)| (name.as_str(), text.as_str())),
    )
}

fn explanation(
    config: &Config,
    compiled: &CompiledResource,
    output: &Output,
    snapshot: &Snapshot,
    hidden: &Secrets,
) -> String {
    let calls = calls_of(&config.confdir, compiled);
    let rows = explain::rows(
        &output.reads,
        &calls,
        snapshot,
        &super::scope(compiled),
        hidden,
    );
    let mut cells = vec![["key", "value", "revision", "asked for", "read by"].map(str::to_owned)];
    for row in rows {
        cells.push([
            row.key.clone().unwrap_or_else(|| "(none)".to_owned()),
            row.value,
            match row.key {
                Some(_) => row.revision.to_string(),
                None => String::new(),
            },
            row.query,
            row.lines.join(", "),
        ]);
    }
    let mut text = format!(
        "{}: {} from {} at revision {}\n",
        compiled.resource.name,
        compiled.resource.dest.display(),
        compiled.resource.src,
        snapshot.revision()
    );
    for line in agent::table::align(&cells) {
        text.push_str(&format!("  {line}\n"));
    }
    for note in &output.notes {
        text.push_str(&format!("  note: {note}\n"));
    }
    text
}

/// Formats a resource's entry in the agent's `/status` response.
fn agent_status(name: &str, status: &Result<String, Fault>) -> String {
    let status = match status {
        Ok(text) => serde_json::from_str::<serde_json::Value>(text).unwrap_or_default(),
        Err(fault) => {
            let hint = fault.hint.as_deref().unwrap_or_default();
            return format!("  agent: not known, {}; {hint}", fault.message);
        }
    };
    let resources = status["resources"].as_array();
    let found = resources.and_then(|all| all.iter().find(|one| one["name"] == name));
    let Some(found) = found else {
        return format!("  agent: has no resource {name}");
    };
    let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    let mut out = format!(
        "  agent: {}, up to date at revision {}\n  last pass: {}",
        text(&found["state"]),
        found["revision"],
        text(&found["because"])
    );
    if let Some(stale) = found["stale"].as_object() {
        let message = text(&stale["message"]);
        out.push_str(&if found["state"] == Phase::RolledBack.as_str() {
            format!("\n  stale: {message}")
        } else {
            format!("\n  stale: {} failed: {message}", text(&stale["step"]))
        });
    }
    if let Some(waiting) = found["waiting"].as_str() {
        out.push_str(&format!("\n  {waiting}"));
    }
    if let Some(fault) = found["load_fault"].as_object() {
        out.push_str(&format!(
            "\n  newer version not used: {}",
            text(&fault["message"])
        ));
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_known_by_their_set_and_read_in_their_language() {
        let home = tempfile::tempdir().unwrap();
        for folder in ["conf.d", "templates"] {
            std::fs::create_dir(home.path().join(folder)).unwrap();
        }
        let set = "keys: [/]\nengine: gotmpl\nfiles: [{src: a.conf, dest: /a}, {src: a.conf, dest: /b}]\n";
        std::fs::write(home.path().join("conf.d/web.yaml"), set).unwrap();
        std::fs::write(home.path().join("templates/a.conf"), "{{getv \"/a\"}}").unwrap();
        let compiled_resources =
            crate::settings::confdir::load(home.path(), &Default::default()).unwrap();
        let sets = sets(&compiled_resources);
        for (name, compiled) in crate::cli::verb::flatten_sets(compiled_resources) {
            assert_eq!(sets[&name], "web", "{name}");
            let calls = calls_of(home.path(), &compiled.unwrap());
            assert_eq!(calls[0].path.as_deref(), Some("/a"), "{name}");
        }
        assert_eq!(sets.len(), 2);
    }

    #[test]
    fn agent_status_is_formatted_for_a_resource() {
        let status = serde_json::json!({"resources": [{
            "name": "web", "state": "retrying", "revision": 7, "because": "/a changed at revision 9",
            "stale": {"step": "check", "message": "check_cmd failed"},
        }]});
        assert_eq!(
            agent_status("web", &Ok(status.to_string())),
            "  agent: retrying, up to date at revision 7\n  last pass: /a changed at revision 9\n  stale: check failed: check_cmd failed"
        );
        assert_eq!(
            agent_status("x", &Ok("{}".to_owned())),
            "  agent: has no resource x"
        );
        let fault = Fault::new("no answer");
        assert!(agent_status("web", &Err(fault)).contains("not known, no answer"));
    }
}
