//! `confd lint`: finds errors and likely mistakes in resources and templates.
//! It reads no keys.

use catalog::text::plural;
use confd_decide::agent::Fault;
use confd_decide::for_each;
use confd_decide::proxy::configured_by;
use confd_decide::reload::Driver;
use confd_decide::resource::{Resource, Secrecy};
use confd_deliver::drivers::container_warnings;
use confd_templates::render::calls::Call;
use confd_templates::render::engine::EngineName;
use confd_templates::render::explain::{first_secret_call, lint_calls};
use confd_templates::render::relayed::Way;
use confd_templates::render::{arguments, usage};
use rustix::fs::statfs;
use store_client::mirror::Snapshot;

use super::FAILED;
use super::excerpt::{excerpt, template_text};
use super::findings::{self, Finding, Severity};
use super::rendering::calls_of;
use crate::settings::confdir::CompiledResource;
use crate::settings::config::Config;

/// Prints one line per finding.
pub(super) async fn run(config: &Config) -> Result<u8, Fault> {
    let compiled_resources = super::compiled_resources(config)?;
    let texts = super::doctor::resources(&config.confdir.join("conf.d"), "");
    // The resources of `confd init` say so in a comment.
    let is_under_exec =
        config.child.is_some() || texts.values().any(|text| text.contains("--exec"));
    let valid = compiled_resources
        .values()
        .flatten()
        .filter(|_| !is_under_exec);
    let notes: Vec<Finding> = valid
        .filter_map(|compiled| reload_note(config, &compiled.resource))
        .collect();
    let compiled_resources = super::flatten_sets(compiled_resources);
    let mut found = Vec::new();
    let mut line = |name: &str, is_error: bool, text: &str| {
        found.push(Finding {
            resource: Some(name.to_owned()),
            severity: Severity::error_if(is_error),
            text: text.to_owned(),
        });
    };
    if config.env_from.is_none() {
        for warning in super::layout::warnings(&config.confdir) {
            line("confd", false, &warning);
        }
    }
    for (name, compiled) in &compiled_resources {
        let compiled = match compiled {
            // The resource of `--env-from` has no source.
            Ok(compiled) if compiled.template.files().is_empty() => continue,
            Ok(compiled) => compiled,
            Err(fault) => {
                let location = excerpt(&config.confdir, fault.location.as_deref());
                let text = format!("{}\n{}", fault.message, location.unwrap_or_default());
                line(name, true, text.trim_end());
                if let Some(hint) = &fault.hint {
                    line(name, false, hint);
                }
                continue;
            }
        };
        for warning in &compiled.resource.warnings {
            line(name, false, warning);
        }
        // All items of a `for_each` resource are alike, so check one sample.
        let sample = compiled
            .resource
            .for_each
            .as_ref()
            .map(|_| for_each::sample(&compiled.resource));
        let keys = &sample.as_ref().unwrap_or(&compiled.resource).keys;
        let calls = calls_of(&config.confdir, compiled);
        for (fault, text) in lint_calls(&calls, keys) {
            line(name, fault, &text);
        }
        let mut one = compiled.clone();
        one.resource = sample.map_or(one.resource, Into::into);
        for (is_error, text) in template_findings(config, &one) {
            line(name, is_error, &text);
        }
        if let Some(warning) = delivery_warning(&one.resource) {
            line(name, false, &warning);
        }
        if let Some(warning_text) = secret_warning(&calls, &compiled.resource) {
            line(name, false, &warning_text);
        }
        if let (Some(driver), Way::Loopback) = (&compiled.resource.reload, &compiled.resource.reach)
        {
            for warning in container_warnings(driver, &[], true).await {
                line(name, false, &warning);
            }
        }
        let driver_checks = matches!(&compiled.resource.reload, Some(Driver::Nginx(nginx)) if !nginx.command.is_empty());
        if compiled.resource.has_reload() && compiled.resource.check_cmd.is_none() && !driver_checks
        {
            let text = "is reloaded but not checked: add a check_cmd to catch an invalid file before the reload";
            line(name, false, text);
        }
    }
    found.extend(notes);
    let checked = plural(compiled_resources.len(), "resource");
    let has_passed = findings::print(config, &checked, &found);
    Ok(if has_passed { 0 } else { FAILED })
}

/// The errors in the source, or else the findings of a rehearsal, which would repeat one of them. True marks an error.
fn template_findings(config: &Config, compiled: &CompiledResource) -> Vec<(bool, String)> {
    let (resource, files) = (&compiled.resource, compiled.template.files());
    let is_tera = EngineName::select(&resource.src, resource.engine) == EngineName::Tera;
    let mut errors = Vec::new();
    for file in files.iter().filter(|_| is_tera) {
        let source = template_text(&config.confdir, file).unwrap_or_default();
        let found = arguments::findings(&source)
            .into_iter()
            .chain(usage::findings(&source, files.len() == 1));
        let found = found.filter(|one| one.is_error);
        errors.extend(found.map(|one| (true, format!("{file}:{}: {}", one.line, one.text))));
    }
    if !errors.is_empty() {
        return errors;
    }
    let no_keys = Snapshot::from_entries(1, Vec::new());
    let rehearsed = super::rehearse(compiled, &no_keys, &mut Default::default());
    let warnings = rehearsed.warnings.into_iter().map(|text| (false, text));
    rehearsed
        .error
        .map(|text| (true, text))
        .into_iter()
        .chain(warnings)
        .collect()
}

/// nginx and haproxy read their files only at a reload. This is no warning, because `--exec` may be given only to the agent.
fn reload_note(config: &Config, resource: &Resource) -> Option<Finding> {
    let is_for_proxy = |part: &Resource| {
        let source = template_text(&config.confdir, &part.src).unwrap_or_default();
        // An expression then reads like a value.
        let text = source.replace("{{", "").replace("}}", "");
        configured_by(part, text.as_bytes()).is_some_and(|found| found.proxy.is_nginx_or_haproxy())
    };
    (!resource.has_reload() && resource.parts().iter().any(is_for_proxy)).then(|| Finding {
        resource: Some(resource.name.clone()),
        severity: Severity::Note,
        text: "has no reload, so nginx or haproxy would keep the old file: add `reload`, or a comment that the proxy runs under --exec"
            .to_owned(),
    })
}

/// Warns if the new file would not be written or checked.
fn delivery_warning(resource: &Resource) -> Option<String> {
    let dest = resource.dest.to_string_lossy();
    if resource.dest.is_dir() || dest.ends_with('/') {
        return Some(format!("dest {dest} is a folder: add the name of the file"));
    }
    let check = resource.check_cmd.as_ref()?;
    let has_any = |words: &[&str]| {
        words
            .iter()
            .any(|word| check.replace(' ', "").contains(word))
    };
    let reads_old = has_any(&[
        "nginx-t",
        "haproxy-c",
        "dest}}",
        "source}}",
        "file}}",
        "{src}",
        &dest,
    ]);
    (reads_old && !has_any(&["src}}", "wrap}}", "set}}"]))
        .then(|| "check_cmd runs before the file is replaced, so it does not see the new one: pass it {{src}}".to_owned())
}

/// `TMPFS_MAGIC` and `RAMFS_MAGIC` of the kernel's `magic.h`.
const MEMORY_FILE_SYSTEMS: [i64; 2] = [0x0102_1994, 0x8584_58f6];

/// Warns if a file with a secret is accessible to other users or stored on a persistent disk.
fn secret_warning(calls: &[Call], resource: &Resource) -> Option<String> {
    let call = first_secret_call(calls)?;
    let dest = resource.dest.display();
    let location = format!("{}:{}: {}", call.file, call.line, call.function);
    let is_open = |mode| mode & 0o007 != 0;
    if resource
        .mode
        .map_or(resource.secrecy == Secrecy::Ignored, is_open)
    {
        return Some(format!(
            "{location} reads a secret, and others may read {dest}: give it a mode like \"0600\""
        ));
    }
    let folder = resource.dest.ancestors().skip(1);
    let kind = folder
        .filter_map(|folder| statfs(folder).ok())
        .next()?
        .f_type;
    (!MEMORY_FILE_SYSTEMS.contains(&kind)).then(|| {
        format!("{location} reads a secret, which stays on the disk in {dest}; write the file below /run to keep it in memory")
    })
}
