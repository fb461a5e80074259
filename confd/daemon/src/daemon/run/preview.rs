//! Prints the diff of a file instead of changing it, for `--noop` and `confd dev`.
//! Secrets are redacted.

use catalog::record::Record;
use confd_decide::agent::Fault;
use confd_decide::bundle::split;
use confd_deliver::disk::Disk;
use confd_deliver::files;
use confd_templates::render::record_secrets::secrets_of;
use confd_templates::render::redact::{Secrets, is_instance, name_of, variable_evidence};
use confd_templates::render::tree::Scope;
use store_client::mirror::Snapshot;

use crate::settings::confdir::CompiledResource;
use crate::system::keyring;

/// Prints the redacted diff against the file on disk. Returns whether they differ.
pub(super) fn print_diff(
    disk: &dyn Disk,
    compiled: &CompiledResource,
    secrets: &Secrets,
    text: &[u8],
) -> Result<bool, Fault> {
    let parts = split(&compiled.resource, text).unwrap_or_default();
    let mut changes = false;
    for (part, text) in parts {
        let difference = files::diff(disk, part, &text.unwrap_or_default())?;
        if let Some(difference) = &difference {
            let display_text = secrets.redact_diff(difference);
            agent::output::Stream::Stdout.print(colourize(&display_text, has_colours()));
            changes = true;
        }
    }
    Ok(changes)
}

/// Finds the secrets of many resources. Those with the same view share one look at its keys.
#[derive(Default)]
pub(crate) struct SecretsFinder {
    /// The last keys, their view, whether they are Vault's, and their secrets.
    last: Option<(Snapshot, Scope, bool, Secrets)>,
}

impl SecretsFinder {
    /// The secrets among the keys and variables that a resource may see.
    pub(crate) fn secrets(&mut self, compiled: &CompiledResource, snapshot: &Snapshot) -> Secrets {
        let (resource, scope) = (&compiled.resource, compiled.resource.scope());
        let is_vault = resource.other_backends.as_deref() == Some("vault");
        self.last.take_if(|(keys, view, was_vault, _)| {
            !keys.is_clone_of(snapshot) || *view != scope || *was_vault != is_vault
        });
        let (.., of_keys) = self.last.get_or_insert_with(|| {
            let found = secrets_of_keys(&resource.prefix, &scope, snapshot, is_vault);
            (snapshot.clone(), scope, is_vault, found)
        });
        let vars = serde_json::Value::Object(resource.vars.clone()).to_string();
        Secrets::from_pairs([("", vars.as_str())].into_iter())
            .with_known(of_keys)
            .with_values(keyring::secrets())
    }
}

/// The secrets of a view, and those of the environment.
fn secrets_of_keys(prefix: &str, scope: &Scope, snapshot: &Snapshot, is_vault: bool) -> Secrets {
    let roots: Vec<String> = scope.roots().collect();
    let values = || {
        let entries = roots
            .iter()
            .flat_map(|root| snapshot.prefix(root.as_bytes()));
        entries
            .filter_map(|(key, entry)| Some((scope.path(key)?, str::from_utf8(&entry.value).ok()?)))
    };
    // Examining the whole text of thousands of records would delay the agent.
    let keys = || {
        values().filter_map(|(path, value)| {
            let has_options = || value.contains("auth\"") || value.contains("headers\"");
            (!is_instance(value) || has_options()).then(|| (name_of(prefix, path, value), value))
        })
    };
    let is_bare = |value: &str| value.contains(r#""tags":[],"meta":{}"#);
    let mut of_records = Vec::new();
    for (_, value) in values().filter(|(_, value)| is_instance(value) && !is_bare(value)) {
        if let Ok(record) = Record::from_json(value.as_bytes()) {
            of_records.extend(secrets_of(&record).map(|(_, secret)| secret.to_owned()));
        }
    }
    let environment: Vec<(String, String)> = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .filter(|(name, value)| variable_evidence(name, value).is_some())
        .collect();
    let others = environment
        .iter()
        .map(|(name, value)| (name.clone(), value.as_str()));
    // Values from Vault are secret regardless of their key.
    let of_vault = keys()
        .filter(|_| is_vault)
        .map(|(_, value)| value.to_owned());
    Secrets::from_pairs(keys().chain(others)).with_values(of_vault.chain(of_records))
}

/// Whether stdout is a terminal and `NO_COLOR` is unset or empty (no-color.org).
pub(crate) fn has_colours() -> bool {
    use std::io::IsTerminal as _;
    std::io::stdout().is_terminal()
        && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

/// Colours removed lines red, added lines green and hunk headers cyan.
pub(crate) fn colourize(difference: &str, colours: bool) -> String {
    if !colours {
        return difference.to_owned();
    }
    let colour = |line: &str| match line.as_bytes() {
        [b'-', b'-', b'-', ..] | [b'+', b'+', b'+', ..] => Some("1"),
        [b'-', ..] => Some("31"),
        [b'+', ..] => Some("32"),
        [b'@', ..] => Some("36"),
        _ => None,
    };
    difference
        .lines()
        .map(|line| match colour(line) {
            Some(code) => format!("\x1b[{code}m{line}\x1b[0m\n"),
            None => format!("{line}\n"),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_have_their_colours() {
        let text = "--- a\n+++ b\n@@ -1 +1 @@\n-x\n+y\n z\n";
        assert_eq!(colourize(text, false), text);
        assert_eq!(
            colourize(text, true),
            "\x1b[1m--- a\x1b[0m\n\x1b[1m+++ b\x1b[0m\n\x1b[36m@@ -1 +1 @@\x1b[0m\n\x1b[31m-x\x1b[0m\n\x1b[32m+y\x1b[0m\n z\n"
        );
    }
}
