//! `confd history` lists the generations that a service was confirmed to run on.
//! `confd rollback` restores one of them.

use std::fmt::Write as _;

use agent::chain;
use confd_decide::agent::{Absence, Fault};
use confd_decide::for_each;
use confd_decide::plan::Manifest;
use confd_deliver::disk::OsDisk;
use confd_deliver::generations::Generations;
use confd_deliver::state::StateFile;
use confd_templates::render::hash::ContentHash;
use serde_json::{Value, json};

use crate::daemon::run::requests::{self, RollbackRequest};
use crate::daemon::run::{copies, services};
use crate::settings::confdir::{CompiledResource, CompiledResources};
use crate::settings::config::Config;

/// Displayed length of a hash; enough to distinguish ten generations.
const HASH_CHARS: usize = 12;

/// Shows the generations of each file.
pub(super) fn run(config: &Config, is_json: bool) -> Result<u8, Fault> {
    let (_, manifest, generations) = open(config)?;
    let compiled_resources = files(config, &manifest)?;
    let (mut out, mut list) = (String::new(), Vec::new());
    for (name, compiled) in &compiled_resources {
        let Ok(compiled) = compiled else { continue };
        let dest = &compiled.resource.dest;
        // Writing to a string does not fail.
        let _ = writeln!(out, "{name}: {}", dest.display());
        let Some(record) = manifest.record(dest) else {
            let _ = writeln!(out, "  no generation has been applied yet");
            continue;
        };
        let mut found = 0;
        for generation in record.good.iter().rev() {
            // Skip generations whose copy is missing.
            let Ok(content) = generations.content(generation.hash) else {
                continue;
            };
            found += 1;
            let mut marks = Vec::new();
            if record.applied == Some(generation.hash) {
                marks.push("in place");
            }
            if record.reloaded == Some(generation.hash) {
                marks.push("running");
            }
            list.push(json!({
                "resource": name,
                "dest": dest.to_string_lossy(),
                "generation": generation.number,
                "hash": short_hash(generation.hash),
                "revision": generation.revision,
                "bytes": content.len(),
                "in_place": record.applied == Some(generation.hash),
                "running": record.reloaded == Some(generation.hash),
            }));
            let origin = match generation.revision {
                0 => "original file".to_owned(),
                revision => format!("revision {revision}"),
            };
            let line = format!(
                "  generation {:>4}  {}  {origin}  {} bytes  {}",
                generation.number,
                short_hash(generation.hash),
                content.len(),
                marks.join(", ")
            );
            let _ = writeln!(out, "{}", line.trim_end());
        }
        if found == 0 {
            let reason = match compiled.resource.has_service() {
                true => "no generation to roll back to yet",
                false => "no copies are kept: the resource does not reload or verify a service",
            };
            let _ = writeln!(out, "  {reason}");
        }
        if let Some(bad) = record.bad {
            let _ = writeln!(out, "  rolled back      {}", short_hash(bad));
        }
    }
    if is_json {
        out = format!("{}\n", Value::from(list));
    }
    super::print(&out);
    Ok(0)
}

/// Loads the selected resources, with each `for_each` resource expanded to the files in the manifest.
fn files(config: &Config, manifest: &Manifest) -> Result<CompiledResources, Fault> {
    let Some(only) = &config.only else {
        return Ok(expand_from_manifest(
            super::compiled_resources(config)?,
            manifest,
        ));
    };
    let all = Config {
        only: None,
        ..config.clone()
    };
    let loaded = super::compiled_resources(&all)?;
    let is_resource = loaded.contains_key(only);
    let mut compiled_resources = expand_from_manifest(loaded, manifest);
    let inner = format!("{only}/");
    match compiled_resources.remove(only) {
        Some(compiled) => compiled_resources = [(only.clone(), compiled)].into(),
        None => compiled_resources.retain(|name, _| is_resource && name.starts_with(&inner)),
    }
    match compiled_resources.is_empty() && !is_resource {
        // Use the normal lookup, which reports an unknown name.
        true => {
            let found = super::compiled_resources(config)?;
            let is_item = |compiled: &CompiledResource| {
                compiled.resource.for_each.is_some() && compiled.resource.selected.is_some()
            };
            if found.values().flatten().any(is_item) {
                return Err(super::unknown_file(only));
            }
            Ok(found)
        }
        false => Ok(compiled_resources),
    }
}

fn expand_from_manifest(
    compiled_resources: CompiledResources,
    manifest: &Manifest,
) -> CompiledResources {
    let flattened = compiled_resources
        .into_iter()
        .flat_map(|(name, compiled)| match compiled {
            Ok(base) if base.resource.for_each.is_some() => {
                let expanded = for_each::recorded_items(&base.resource, manifest).into_iter();
                let expanded = expanded.map(|(part, one)| {
                    let compiled = CompiledResource {
                        resource: for_each::resource(&base.resource, &part, &one).into(),
                        ..base.clone()
                    };
                    (part, Ok(compiled))
                });
                expanded.collect()
            }
            compiled => vec![(name, compiled)],
        });
    flattened.collect()
}

fn short_hash(hash: ContentHash) -> String {
    hash.to_string().chars().take(HASH_CHARS).collect()
}

pub(super) fn open(config: &Config) -> Result<(StateFile, Manifest, Generations), Fault> {
    let failed = |error: std::io::Error| {
        Fault::new(format!("open the state directory: {}", chain(&error)))
            .with_hint("set the directory with --state-dir")
    };
    let (state, manifest) = StateFile::open(config.state_dir.clone()).map_err(failed)?;
    let generations = Generations::open(config.state_dir.clone()).map_err(failed)?;
    Ok((state, manifest, generations))
}

/// Restores an older generation and reloads the service, through the agent if one is running.
pub(super) async fn roll_back(config: &Config, to: Option<u64>) -> Result<u8, Fault> {
    let mut compiled_resources = files(
        config,
        &StateFile::read(config.state_dir.as_deref()).unwrap_or_default(),
    )?;
    let selected = config.only.as_ref();
    let exact = selected.filter(|name| compiled_resources.contains_key(*name));
    // An inexact name is accepted if it selects exactly one resource.
    let only = compiled_resources
        .keys()
        .next()
        .filter(|_| compiled_resources.len() == 1);
    let Some(name) = exact.or(selected.and(only)).cloned() else {
        return Err(Fault::new("rollback needs exactly one resource").with_hint("run confd rollback RESOURCE [--to GENERATION]; with for_each add the name, like sites/a"));
    };
    let request = RollbackRequest {
        name: name.clone(),
        to,
    };
    let response = match &config.state_dir {
        Some(state) => requests::send_request(state, &request).await,
        None => None,
    };
    let response = match response {
        Some(response) => response.map_err(|message| {
            Fault::new(message).with_hint("`confd history` lists the available generations")
        })?,
        None => {
            let compiled = compiled_resources
                .remove(&name)
                .unwrap_or_else(|| Err(Fault::new("rollback needs exactly one resource")))?;
            roll_back_offline(config, &compiled, to).await?
        }
    };
    super::print(&format!("{name}: {response}\n"));
    Ok(0)
}

/// Rolls back without an agent, and records the result in the manifest for the next start.
async fn roll_back_offline(
    config: &Config,
    compiled: &CompiledResource,
    to: Option<u64>,
) -> Result<String, Fault> {
    let (state, mut manifest, generations) = open(config)?;
    let dest = &compiled.resource.dest;
    let (bad, generation) = manifest.plan_rollback(dest, to).map_err(|message| {
        Fault::new(message).with_hint("`confd history` lists the available generations")
    })?;
    let save = |manifest: &Manifest| {
        state
            .save(manifest)
            .map_err(|error| Fault::new(format!("save the state: {error}")))
    };
    manifest.mark_unconfirmed(dest);
    save(&manifest)?;
    copies::restore(
        &OsDisk,
        &generations,
        &compiled.resource,
        generation.hash,
        || {},
    )?;
    let is_absent = match services::reload(&compiled.resource, None).await.0 {
        Ok(()) => false,
        Err(fault) if fault.absence() == Some(Absence::Accepted) => true,
        Err(fault) => return Err(fault),
    };
    services::verify(&compiled.resource).await.0?;
    manifest.roll_back(dest, bad, generation, compiled.version);
    if is_absent {
        manifest.mark_unconfirmed(dest);
    }
    save(&manifest)?;
    Ok(format!("rolled back to generation {}", generation.number))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use confd_decide::plan::Owner;

    use super::*;

    #[test]
    fn for_each_files_are_selected_by_name() {
        let home = tempfile::tempdir().unwrap();
        for folder in ["conf.d", "templates"] {
            std::fs::create_dir(home.path().join(folder)).unwrap();
        }
        let write = |name: &str, text: &str| std::fs::write(home.path().join(name), text).unwrap();
        write("templates/a.tera", "x");
        write("conf.d/web.yaml", "src: a.tera\ndest: /web\nkeys: [/]\n");
        let sites = "src: a.tera\ndest: /sites/{{name}}\nfor_each: /sites\nkeys: [/]\n";
        write("conf.d/sites.yaml", sites);
        let mut manifest = Manifest::default();
        for name in ["a", "b"] {
            let owner = Owner {
                resource: "sites".to_owned(),
                name: name.to_owned(),
            };
            manifest.set_owner(&Path::new("/sites").join(name), &owner);
        }
        for (only, expected) in [
            (None, Some(&["sites/a", "sites/b", "web"][..])),
            (Some("sites"), Some(&["sites/a", "sites/b"])),
            (Some("sites/a"), Some(&["sites/a"])),
            (Some("web"), Some(&["web"])),
            (Some("sites/c"), None),
            (Some("site"), None),
        ] {
            let mut config = Config::new(Vec::new(), home.path().to_owned());
            config.only = only.map(str::to_owned);
            let found = files(&config, &manifest);
            let found = found
                .ok()
                .map(|compiled_resources| compiled_resources.into_keys().collect::<Vec<_>>());
            let expected = expected.map(|names| names.iter().map(ToString::to_string).collect());
            assert_eq!(found, expected, "{only:?}");
        }
    }
}
