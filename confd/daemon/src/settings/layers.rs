//! Validates and opens the backends that individual resources name, alongside the default backend.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::certificate::SERVED_PREFIX;
use catalog::fleet::HOSTS_PREFIX;
use confd_backends::{Backend, BackendKind, Overlays, Source, from_kind};
use confd_decide::agent::Fault;
use confd_decide::resource::{Layer, Resource, Secrecy};
use confd_templates::render::reads::Secret;
use confd_templates::render::relayed::Way;
use store_client::mirror::KeyRange;

use crate::settings::confdir::{CompiledResource, CompiledResources};
use crate::settings::config::Config;

/// Marks resources with an invalid backend as failed, and notes which ones read from Vault, or from no store.
pub(crate) fn reject_invalid(config: &Config, units: &mut CompiledResources) {
    for unit in units.values_mut() {
        let Ok(valid) = unit else { continue };
        let notes = valid.resource.layers.iter();
        let notes: Vec<String> = notes
            .flat_map(|layer| config.inline_warnings(layer))
            .collect();
        if !notes.is_empty() {
            Arc::make_mut(&mut valid.resource).warnings.extend(notes);
        }
        let backends = backends(config, &valid.resource);
        let others = (!backends.iter().any(|name| is_store(name))).then(|| backends.join(", "));
        let secrecy = if config.as_original {
            Secrecy::Ignored
        } else if backends.contains(&"vault") {
            Secrecy::Secret(Secret::strong("values from Vault"))
        } else {
            Secrecy::Undecided
        };
        // The original knows no secrets, so it must not open a file either.
        let state_dir = config.state_dir.clone().filter(|_| !config.as_original);
        let resource = Arc::make_mut(&mut valid.resource);
        for file in &mut resource.files {
            (file.other_backends, file.secrecy) = (others.clone(), secrecy.clone());
            file.state_dir.clone_from(&state_dir);
        }
        resource.state_dir = state_dir;
        (resource.other_backends, resource.secrecy) = (others, secrecy);
        let fault = valid.resource.layers.iter().find_map(|layer| {
            let error = config.layer(layer).err()?;
            Some(
                Fault::new(format!("resource {}: {error}", valid.resource.name))
                    .maybe_hint(error.hint()),
            )
        });
        if let Some(fault) = fault {
            *unit = Err(fault);
        }
    }
}

/// The names of a resource's backends.
fn backends(config: &Config, resource: &Resource) -> Vec<&'static str> {
    let layers = resource.layers.iter();
    let mut names: Vec<&str> = layers
        .filter_map(|layer| Some(config.layer(layer).ok()?.name()))
        .collect();
    if names.is_empty() {
        names.push(config.backend.name());
    }
    names
}

/// Whether one of the resource's backends is Vault.
pub(crate) fn reads_vault(config: &Config, resource: &Resource) -> bool {
    let is_vault = |kind: &BackendKind| matches!(kind, BackendKind::Vault(_));
    let mut layers = resource.layers.iter();
    (resource.layers.is_empty() && is_vault(&config.backend))
        || layers.any(|layer| config.layer(layer).as_ref().map_or(true, is_vault))
}

/// Whether all keys come from the default backend's files. A file does not come up like a server, so a run that ends by itself
/// need not wait after an error.
pub(crate) fn reads_only_files<'a>(
    config: &Config,
    mut resources: impl Iterator<Item = &'a Resource>,
) -> bool {
    matches!(config.backend, BackendKind::Files(_))
        && resources.all(|resource| resource.layers.is_empty())
}

fn is_store(backend: &str) -> bool {
    matches!(backend, "store" | "etcd" | "etcdv3")
}

/// The ranges with the locks of routes, certificates and a fleet's hosts, if a resource needs them. Only the store has them.
pub(crate) fn optional_ranges<'a>(
    config: &Config,
    resources: impl Iterator<Item = &'a CompiledResource>,
) -> Vec<KeyRange> {
    let hosts = |part: &CompiledResource| {
        (config.is_of_up || part.resource.reach == Way::Loopback).then_some(HOSTS_PREFIX)
    };
    // A worker of a fleet may not read certificates.
    let built_in = config.built_in.as_ref();
    let is_worker = built_in.is_some_and(|one| one.addresses().is_none());
    let prefixes = resources
        .filter(|compiled| compiled.resource.layers.is_empty() && is_store(config.backend.name()))
        .flat_map(CompiledResource::parts)
        .flat_map(|part| {
            part.template
                .optional_prefixes()
                .into_iter()
                .chain(hosts(part))
        });
    prefixes
        .filter(|prefix| !(is_worker && *prefix == SERVED_PREFIX))
        .map(|prefix| KeyRange::prefix(prefix.as_bytes()))
        .collect()
}

/// Opens one source for all resources: the default backend `rest` plus the backends that they name.
pub(crate) fn open<'a>(
    rest: &Arc<dyn Backend>,
    config: &Config,
    resources: impl Iterator<Item = &'a Resource>,
    ranges: Vec<KeyRange>,
    seed: u64,
) -> Box<dyn Source> {
    let (mut spaces, mut backends) = (BTreeMap::new(), BTreeMap::new());
    for resource in resources.filter(|resource| !resource.layers.is_empty()) {
        let names: Vec<String> = resource.layers.iter().map(Layer::name).collect();
        for (layer, name) in resource.layers.iter().zip(&names) {
            // Cannot fail: `reject_invalid` has excluded the resources with invalid backends.
            if let Ok(kind) = config.layer(layer) {
                backends.insert(name.clone(), from_kind(&kind));
            }
        }
        spaces.insert(resource.space(), names);
    }
    if spaces.is_empty() {
        return rest.open(ranges, seed);
    }
    let overlays = Overlays {
        default: rest.clone(),
        backends,
        spaces,
    };
    overlays.open(ranges, seed)
}
