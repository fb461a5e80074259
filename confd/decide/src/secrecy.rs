//! Pure: Finds the files whose render has read a secret. `modes.rs` decides what that does to their modes.

use bstr::ByteSlice as _;
use confd_templates::render::reads::{Read, ReadSet, Secret, SecretFiles};
use confd_templates::render::record_secrets;
use confd_templates::render::redact::is_instance;
use confd_templates::render::tree::Scope;
use store_client::mirror::Snapshot;
use syntax::secret::{Evidence, credentials, evidence};

use crate::resource::{Resource, Secrecy};

/// The secret with the best evidence that a render has read or written, if the mode depends on the render.
pub(super) fn find_secret(
    resource: &Resource,
    snapshot: &Snapshot,
    reads: &ReadSet,
    text: &[u8],
) -> Option<Secret> {
    if resource.mode.is_some() || resource.secrecy != Secrecy::Undecided {
        return None;
    }
    let text = text.to_str_lossy();
    let of_vars = (resource.vars.iter()).filter_map(|(name, value)| of_var(name, value));
    let scope = resource.scope();
    let of_keys = reads
        .entries()
        .filter(|read| reads.has_tree_of_keys || !matches!(read, Read::Tree(_)))
        .filter_map(|read| of_keys(&resource.prefix, &scope, snapshot, read));
    let of_text = std::iter::once_with(|| {
        (!credentials(&text).is_empty()).then(|| Secret::strong("credentials in its text"))
    });
    let all = reads.secret.iter().cloned().chain(of_vars).chain(of_keys);
    strongest(all.chain(of_text.flatten())).or_else(|| {
        let secret = record_secrets::first_in(&reads.record_secrets, &text)?;
        Some(Secret {
            evidence: Evidence::Weak,
            source: format!("{} of service {}", secret.field, secret.service),
        })
    })
}

/// Stops at the first with strong evidence.
fn strongest(mut secrets: impl Iterator<Item = Secret>) -> Option<Secret> {
    let first = secrets.next()?;
    if first.evidence == Evidence::Strong {
        return Some(first);
    }
    let strong = secrets.find(|secret| secret.evidence == Evidence::Strong);
    strong.or(Some(first))
}

/// Only texts count: `pass_credentials: true` is a switch.
fn of_var(path: &str, value: &serde_json::Value) -> Option<Secret> {
    match value {
        serde_json::Value::String(text) => Some(Secret {
            evidence: evidence(path, text)?,
            source: format!("vars.{}", path.replace('/', ".")),
        }),
        serde_json::Value::Array(list) => {
            strongest(list.iter().filter_map(|item| of_var(path, item)))
        }
        serde_json::Value::Object(map) => strongest(
            map.iter()
                .filter_map(|(name, item)| of_var(&format!("{path}/{name}"), item)),
        ),
        _ => None,
    }
}

/// Instances do not count here, or one container's password would close every list of addresses.
fn of_keys(prefix: &str, scope: &Scope, snapshot: &Snapshot, read: Read<'_>) -> Option<Secret> {
    let limit = match read {
        Read::Names(_) => return None,
        Read::Key(_) => 1,
        Read::Tree(_) | Read::Pattern(_) => usize::MAX,
    };
    let start = scope.key(&read.literal_prefix());
    let keys = snapshot.prefix(start.as_bytes()).take(limit);
    let settings = keys.filter(|(_, entry)| !str::from_utf8(&entry.value).is_ok_and(is_instance));
    strongest(settings.filter_map(|(key, entry)| {
        let path = scope.path(key).filter(|path| read.covers(path))?;
        let name = format!("{prefix}{path}");
        Some(Secret {
            evidence: evidence(&name, &String::from_utf8_lossy(&entry.value))?,
            source: format!("key {name}"),
        })
    }))
}

/// The resource with [`Secrecy::Secret`] for those of its files that [`ReadSet::secret_files`] names.
pub fn marked(resource: &Resource, secret_files: &SecretFiles) -> Resource {
    let mut marked = resource.clone();
    marked.files = resource
        .files
        .iter()
        .map(|file| self::marked(file, secret_files))
        .collect();
    if let Some(secret) = secret_files.get(&resource.dest) {
        marked.secrecy = Secrecy::Secret(secret.clone());
    }
    marked
}
