//! `confd clear-addresses`: overwrites the addresses of containers in the rendered files, at boot and before any service reads
//! them. It uses only the state directory, so no store, resource or template can make it fail.

use std::io::ErrorKind;
use std::path::Path;

use confd_decide::agent::Fault;
use confd_decide::bundle::bundle;
use confd_decide::old_addresses::{OldAddresses, Resources};
use confd_decide::resource;
use confd_deliver::disk::OsDisk;
use confd_deliver::files::{self, Staging};
use confd_templates::render::hash::ContentHash;
use serde_json::json;

use super::FAILED;
use crate::daemon::run::{addresses, requests};
use crate::settings::config::Config;

pub(super) fn run(config: &Config) -> Result<u8, Fault> {
    let state_dir = config.state_dir.clone().unwrap_or_default();
    if requests::is_listening(&state_dir) {
        return Err(
            Fault::new("confd is running, and keeps the addresses current")
                .with_hint("muster-boot.service runs this command before confd starts"),
        );
    }
    let path = state_dir.join(addresses::NAME);
    let found = std::fs::read(&path).and_then(|json| Ok(serde_json::from_slice(&json)?));
    let resources: Resources = match found {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(0),
        found => found.map_err(|error| Fault::new(format!("read {}: {error}", path.display())))?,
    };
    let (mut code, mut cleared) = (0, Vec::new());
    for old in resources.values() {
        let mut texts = Vec::new();
        for dest in &old.dests {
            match clear_file(old, dest) {
                Ok(text) => texts.push(text),
                Err(fault) => {
                    super::print_error(config, &fault);
                    code = FAILED;
                }
            }
        }
        let is_changed = texts.iter().flatten().any(|text| text.is_changed);
        if is_changed && texts.len() == old.dests.len() {
            cleared.push((old, texts));
        }
    }
    accept(config, &cleared)?;
    Ok(code)
}

/// The content that a file is left with.
struct Text {
    content: Vec<u8>,
    is_changed: bool,
}

/// Returns `None` for a missing file.
fn clear_file(old: &OldAddresses, dest: &Path) -> Result<Option<Text>, Fault> {
    let before = match std::fs::read(dest) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        read => read.map_err(|error| Fault::new(format!("read {}: {error}", dest.display())))?,
    };
    let content = old.clear(&before);
    // Without a mode or an owner, the file keeps its own.
    let settings = json!({"src": "none", "dest": dest, "keys": ["/"]}).to_string();
    let resource = resource::parse("file.yaml", &settings, &Default::default())?;
    if let Staging::Staged(staged) = files::stage(&OsDisk, &resource, &content)? {
        files::replace(&OsDisk, &staged)?;
        super::print(&format!(
            "{}: cleared the addresses of containers\n",
            dest.display()
        ));
    }
    Ok(Some(Text {
        is_changed: content != before,
        content,
    }))
}

/// Makes the cleared files the accepted ones. Otherwise a rollback would bring the addresses back.
fn accept(config: &Config, cleared: &[(&OldAddresses, Vec<Option<Text>>)]) -> Result<(), Fault> {
    let failed = |error| Fault::new(format!("save the state: {error}"));
    let (state, mut manifest, generations) = super::history::open(config)?;
    for (old, texts) in cleared {
        let dests = old.dests.iter().map(|dest| dest.as_path());
        let mut texts = texts.iter().map(|text| Some(&text.as_ref()?.content[..]));
        let content = if old.is_set {
            bundle(dests.zip(texts)).into_bytes()
        } else {
            texts.next().flatten().unwrap_or_default().to_vec()
        };
        let (dest, hash) = (&old.dests[0], ContentHash::of(&content));
        if manifest.has_rollback_target(dest) {
            generations.save(hash, &content).map_err(failed)?;
            manifest.accept_cleared(dest, hash);
        }
    }
    state.save(&manifest).map_err(failed)
}
