//! Pure: A template resource: which template, which keys, which file, and what to run when it changes.
//!
//! Read from `conf.d/*.yaml` (the keys at the top level or under `template:`) and from confd's own `conf.d/*.toml`
//! (under `[template]`). In YAML unknown keys are refused, so a misspelt `reload_cmd` cannot be ignored silently; in TOML
//! they are a warning, see `original.rs`. A bad file does not affect the others.

mod fields;
mod files;
mod guards;
mod multiple;
mod original;
mod reloads;
mod schema;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Map, Value};

use self::fields::Fields;
pub use self::multiple::{Part, parse_all};
pub use self::reloads::socket_file;
pub use self::schema::schema;
use confd_templates::render::engine::{EngineName, Sources};
use confd_templates::render::hash::ContentHash;
use confd_templates::render::reads::Secret;
use confd_templates::render::relayed::Way;
use confd_templates::render::tree::Scope;
use syntax::yaml::{self, Scalars};

use crate::defaults::Defaults;
use crate::format::Format;
use crate::guard::Guard;
use crate::plan::Owner;
use crate::reload::Driver;
use crate::vars::{self, WrittenNumber};

/// Whether a file without a `mode` is closed to other users.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Secrecy {
    /// Not until a render reads a secret; see [`crate::secrecy`].
    Undecided,
    Secret(Secret),
    /// Never, as under the original confd, whose users read such files as other users.
    Ignored,
}

/// A managed file, or a set of files.
#[derive(Debug, Clone, PartialEq)]
pub struct Resource {
    /// Name of the resource file without its extension; identifies it in status and logs.
    pub name: String,
    /// Template, relative to the template directory.
    pub src: String,
    /// Template language; `None` derives it from the file extension or, in TOML, the content (`confd/daemon/src/settings/language.rs`).
    pub engine: Option<EngineName>,
    /// Absolute path of the file to write. For a set, the first file, which also identifies the set in the manifest.
    pub dest: PathBuf,
    /// The files of a set, each with its own settings; empty for a single file.
    pub files: Vec<Resource>,
    /// The resource's backends; later ones override earlier ones. Empty means the global backend.
    pub layers: Vec<Layer>,
    /// Paths, relative to the prefix, that the template may read.
    pub keys: Vec<String>,
    /// Prefix of all keys, stripped for the template. Empty or like `/production`.
    pub prefix: String,
    /// How the instances of other hosts are reached.
    pub reach: Way,
    /// Permission bits to set; `None` keeps those of the existing file, or 0644 for a new one, but see `secrecy`.
    pub mode: Option<u32>,
    pub secrecy: Secrecy,
    /// The state folder in which confd records the mode of a file before it closes the file; see `modes.rs`.
    pub state_dir: Option<PathBuf>,
    /// Owner to set; `None` keeps that of the existing file.
    pub owner: Option<Account>,
    /// Group to set; `None` keeps that of the existing file.
    pub group: Option<Account>,
    /// Shell command that checks the staged file before it replaces the old one.
    pub check_cmd: Option<String>,
    /// A complete configuration that includes the staged file `{{src}}`; `check_cmd` gets its path as `{{wrap}}`.
    pub check_wrap: Option<String>,
    /// Shell command that makes the service read the new file.
    pub reload_cmd: Option<String>,
    /// Built-in alternative to `reload_cmd`.
    pub reload: Option<Driver>,
    /// Shell command that proves that the service runs on the new file.
    pub verify_cmd: Option<String>,
    /// URL that returns a 2xx status when the service runs on the new file.
    pub verify_url: Option<String>,
    /// URL that returns the config hash of the file that the service runs on, see [`crate::output`].
    pub verify_hash: Option<String>,
    /// Whether rejected content is rolled back.
    pub rollback: bool,
    pub check_cmd_timeout: Duration,
    /// Applies separately to `reload_cmd` and `verify_cmd`.
    pub reload_cmd_timeout: Duration,
    /// Delay of the first change after an idle period; zero unless `quiet_min` was set.
    pub quiet_first: Duration,
    /// Time to wait for more changes after each later change; 0 renders at once.
    pub quiet_min: Duration,
    /// Maximum delay of a change. Invariant: at least `quiet_min`.
    pub quiet_max: Duration,
    /// Upper bound of an additional random delay, which differs per pass and per host.
    pub splay: Duration,
    /// Minimum time between two reloads. Changes during the interval are combined into one reload at its end.
    pub min_reload_interval: Duration,
    /// Creates one file per name below this path; `dest` must contain `{{name}}`. See [`crate::for_each`].
    pub for_each: Option<String>,
    pub on_missing: OnMissing,
    /// The `for_each` resource and the name that this resource was expanded from.
    pub expanded_from: Option<Owner>,
    /// The name of one file of this set or `for_each`, if the command line selects only that file.
    pub selected: Option<String>,
    /// The `for_each` name was deleted, so `on_missing` applies to the file.
    pub deleted: bool,
    /// Limits how many servers a group may lose at once.
    pub guard: Option<Guard>,
    pub missing_keys: MissingKeys,
    /// The format that the rendered text must parse as.
    pub output_format: Option<Format>,
    /// Lines that hold only block tags leave nothing in the output.
    pub trim_blocks: bool,
    /// User-defined values, available to the template as `vars`.
    pub vars: Map<String, Value>,
    /// The texts in `vars` that were written as numbers.
    pub written_numbers: Vec<WrittenNumber>,
    /// The resource is in confd's TOML format, so mistakes that confd tolerates are only warnings.
    pub lenient: bool,
    /// `keys` are string prefixes, so `/a` also matches `/ab`, as in confd's env and file backends.
    pub matches_prefixes: bool,
    /// The names of its backends, if none of them is a store. Such backends need not hold a registry of services.
    pub other_backends: Option<String>,
    /// Settings that are accepted but probably mistakes, one line each.
    pub warnings: Vec<String>,
    /// Set if it was loaded from the configuration folder.
    pub definition: Option<Arc<Definition>>,
}

/// The texts from which a resource can be compiled again.
#[derive(Debug, PartialEq, Eq)]
pub struct Definition {
    /// The path below `conf.d`.
    pub file: String,
    pub text: Arc<str>,
    /// Selects one of the file's resources.
    pub name: String,
    /// The templates that it uses.
    pub templates: Sources,
}

impl Resource {
    /// The files of a set, or the resource itself if it is a single file.
    pub fn parts(&self) -> &[Self] {
        match self.files.is_empty() {
            true => std::slice::from_ref(self),
            false => &self.files,
        }
    }

    /// Whether it is several files that are switched together.
    pub fn is_set(&self) -> bool {
        !self.files.is_empty()
    }

    /// Whether the resource or one of its files has a `check_cmd`.
    pub fn is_checked(&self) -> bool {
        let whole = std::iter::once(self);
        whole.chain(&self.files).any(|one| one.check_cmd.is_some())
    }

    /// The check for a resource that has none, if its file is the whole configuration of the nginx that it reloads. Of
    /// several `-c`, nginx uses the last.
    pub fn implied_check_cmd(&self) -> Option<String> {
        let Some(Driver::Nginx(settings)) = &self.reload else {
            return None;
        };
        let names_file = settings.command.contains(self.dest.to_str()?);
        (names_file && !self.is_checked() && !self.is_set())
            .then(|| format!("{} -t -c {{{{src}}}}", settings.command))
    }

    /// The namespace that holds the keys of its backends, see [`Scope::in_space`].
    pub fn space(&self) -> String {
        if self.layers.is_empty() {
            return String::new();
        }
        let names: Vec<String> = self.layers.iter().map(Layer::name).collect();
        // Sorts before every path.
        format!("({})", names.join(","))
    }

    /// The keys that the template may read.
    pub fn scope(&self) -> Scope {
        let space = self.space();
        match self.matches_prefixes {
            true => Scope::from_prefixes(&space, &self.prefix, &self.keys),
            false => Scope::in_space(&space, &self.prefix, &self.keys),
        }
    }

    /// Whether the file must be deleted.
    pub fn is_removed(&self) -> bool {
        self.deleted && self.on_missing == OnMissing::Delete
    }

    pub fn has_reload(&self) -> bool {
        self.reload_cmd.is_some() || self.reload.is_some()
    }

    /// Whether `reload_cmd` may do more than signal and wait.
    pub fn has_reload_script(&self) -> bool {
        !self
            .reload_cmd
            .as_deref()
            .is_none_or(crate::reload::command::only_signals)
    }

    /// Identifies a shared reload: resources with the same driver or command have the same one. `None` if the reload depends
    /// on the individual file.
    pub fn group(&self) -> Option<String> {
        match (&self.reload, &self.reload_cmd) {
            _ if self.has_runtime_api() => None,
            (Some(driver), _) => Some(format!("{driver:?}")),
            (None, Some(command)) if !command.contains("{{") => Some(command.clone()),
            _ => None,
        }
    }

    /// Whether its driver changes servers without a reload, for which it compares with the running configuration.
    pub fn has_runtime_api(&self) -> bool {
        matches!(self.reload, Some(Driver::HaproxyRuntime { .. }))
    }

    pub fn is_verified(&self) -> bool {
        self.verify_cmd.is_some() || self.verify_url.is_some() || self.verify_hash.is_some()
    }

    /// Whether it names a URL, or a driver that needs a running nginx or haproxy.
    pub fn should_answer(&self) -> bool {
        match &self.reload {
            _ if self.verify_url.is_some() || self.verify_hash.is_some() => true,
            Some(Driver::Nginx(nginx)) => !nginx.may_be_absent,
            Some(Driver::HaproxyMaster { may_be_absent, .. }) => !may_be_absent,
            Some(Driver::HaproxyRuntime { .. }) => true,
            _ => false,
        }
    }

    /// Whether the resource reloads or verifies a service.
    pub fn has_service(&self) -> bool {
        self.has_reload() || self.is_verified()
    }
}

/// A backend that a resource selects.
#[derive(Clone, PartialEq)]
pub enum Layer {
    /// Refers to a backend defined in `confd.toml`.
    Named(String),
    /// Inline settings, with the same keys as in `confd.toml`.
    Inline(Map<String, Value>),
}

impl Layer {
    /// A unique name for the backend.
    pub fn name(&self) -> String {
        match self {
            Self::Named(name) => name.clone(),
            // The settings may hold secrets.
            Self::Inline(settings) => {
                let text = Value::Object(settings.clone()).to_string();
                let hash = String::from(ContentHash::of(text.as_bytes()));
                format!("own-{}", &hash[..16])
            }
        }
    }
}

impl std::fmt::Debug for Layer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.name())
    }
}

/// The action for the file of a deleted `for_each` name.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum OnMissing {
    /// Delete the file and reload the service.
    #[default]
    Delete,
    /// Empty the file and reload the service.
    Empty,
    /// Leave the file unchanged.
    Keep,
}

/// The policy for a missing key when the template gives no default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum MissingKeys {
    /// Fail the render: the file is unchanged and reported as stale.
    #[default]
    Fail,
    /// Leave the file unchanged until the key exists, without an error.
    Keep,
    /// Use this value.
    Default(String),
}

impl MissingKeys {
    pub fn value(&self) -> Option<&str> {
        match self {
            Self::Default(text) => Some(text),
            Self::Fail | Self::Keep => None,
        }
    }
}

/// A user or group, by name or number. Names are looked up when a file is written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Account {
    Id(u32),
    /// Name in the system's account files.
    Name(String),
}

/// A resource file that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("resource {location}: {message}")]
pub struct ResourceError {
    /// `file`, `file:line` or `file:line:column`.
    pub location: String,
    pub message: String,
    pub hint: Option<String>,
}

impl ResourceError {
    fn new(location: &str, message: impl Into<String>) -> Self {
        Self {
            location: location.to_owned(),
            message: message.into(),
            hint: None,
        }
    }

    fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    pub fn hint(&self) -> Option<String> {
        self.hint.clone()
    }
}

/// Keys a resource may have.
const KEYS: &[&str] = &[
    "src",
    "engine",
    "dest",
    "files",
    "backends",
    "keys",
    "prefix",
    "reach",
    "mode",
    "uid",
    "gid",
    "owner",
    "group",
    "check_cmd",
    "check_wrap",
    "reload_cmd",
    "reload",
    "verify_cmd",
    "verify_url",
    "verify_hash",
    "rollback",
    "check_cmd_timeout",
    "reload_cmd_timeout",
    "quiet_min",
    "quiet_max",
    "debounce",
    "splay",
    "min_reload_interval",
    "guard",
    "for_each",
    "on_missing",
    "missing_keys",
    "output_format",
    "trim_blocks",
    "vars",
];

/// True for the files of `conf.d` that are read as resources.
pub fn is_resource_file(name: &str) -> bool {
    !name.starts_with('.')
        && (is_toml(name) || [".yaml", ".yml"].iter().any(|end| name.ends_with(end)))
}

/// confd accepts any name that ends in `toml`, even without the dot.
fn is_toml(file: &str) -> bool {
    file.ends_with("toml")
}

/// Strips a resource file's extension.
pub fn without_extension(name: &str) -> &str {
    let extensions = [".toml", ".yaml", ".yml"];
    let short = extensions
        .iter()
        .find_map(|extension| name.strip_suffix(extension));
    short.unwrap_or(name)
}

/// Whether `given`, a name on the command line whose extension was stripped, stands for `name`.
pub fn is_named(name: &str, given: &str) -> bool {
    name == given || without_extension(name) == given
}

/// Parses a file with one resource, using `defaults` for omitted settings. Stops at the first error.
pub fn parse(file: &str, text: &str, defaults: &Defaults) -> Result<Resource, ResourceError> {
    from_document(file, text, document(file, text)?, defaults)
}

fn document(file: &str, text: &str) -> Result<Value, ResourceError> {
    if is_toml(file) {
        toml_document(file, text)
    } else {
        yaml_document(file, text)
    }
}

fn from_document(
    file: &str,
    text: &str,
    document: Value,
    defaults: &Defaults,
) -> Result<Resource, ResourceError> {
    let mut warnings = Vec::new();
    let document = match is_toml(file) {
        true => original::normalize_keys(document, &mut warnings),
        false => document,
    };
    let fields = Fields {
        file,
        text,
        map: template_table(file, document)?,
        warnings,
    };
    fields.reject_unknown()?;
    fields.resource(defaults)
}

fn toml_document(file: &str, text: &str) -> Result<Value, ResourceError> {
    let table: toml::Table = toml::from_str(text).map_err(|error| {
        let at = error.span().map_or(text.len(), |span| span.start);
        let line = text[..at].matches('\n').count() + 1;
        let location = location_at(file, text, at);
        ResourceError {
            hint: syntax::textfile::lookalike(text, line),
            ..ResourceError::new(&location, format!("not TOML: {}", error.message()))
        }
    })?;
    serde_json::to_value(table).map_err(|error| ResourceError::new(file, error.to_string()))
}

fn yaml_document(file: &str, text: &str) -> Result<Value, ResourceError> {
    let select = |path: &[&str]| match path.contains(&"vars") {
        true => Scalars::Exact,
        false => Scalars::Typed,
    };
    let read = |select: yaml::Select<'_>| {
        yaml::parse_with_repeats(text, select).and_then(serde_yaml::from_value::<Value>)
    };
    let document = read(&select).and_then(|mut document| {
        vars::mark_numbers(&mut document, &read(&|_| Scalars::Typed)?);
        Ok(document)
    });
    document.map_err(|error| {
        let location = match error.location() {
            Some(at) => format!("{file}:{}:{}", at.line(), at.column()),
            None => file.to_owned(),
        };
        let line = error.location().map_or(usize::MAX, |at| at.line());
        let hint = syntax::textfile::lookalike(text, line);
        let cause = if hint.is_some() {
            error.to_string()
        } else {
            yaml::describe(&error, text)
        };
        ResourceError {
            hint,
            ..ResourceError::new(&location, format!("not YAML: {cause}"))
        }
    })
}

fn location_at(file: &str, text: &str, offset: usize) -> String {
    let head = text.get(..offset).unwrap_or(text);
    let line_start = head.rfind('\n').map_or(0, |newline| newline + 1);
    format!(
        "{file}:{}:{}",
        head.matches('\n').count() + 1,
        head[line_start..].chars().count() + 1
    )
}

/// The table with the resource's keys: under `template`, or in YAML also at the top.
fn template_table(file: &str, document: Value) -> Result<Map<String, Value>, ResourceError> {
    let Value::Object(mut top) = document else {
        return Err(ResourceError::new(file, "is not a table of keys")
            .with_hint("it needs at least src, dest and keys"));
    };
    if let Some(inner) = top.remove("template") {
        // confd's fork uses this section for a per-resource backend.
        let backend = top.remove("backend");
        if let Some(other) = top.keys().next() {
            return Err(
                ResourceError::new(file, format!("unknown section {other:?}"))
                    .with_hint("put all keys of a resource under \"template\""),
            );
        }
        return match inner {
            Value::Object(mut inner) => {
                if let Some(backend) = backend
                    && inner.insert("backends".to_owned(), backend).is_some()
                {
                    return Err(ResourceError::new(
                        file,
                        "backends cannot be combined with [backend]",
                    )
                    .with_hint("keep one of them"));
                }
                Ok(inner)
            }
            _ => Err(ResourceError::new(
                file,
                "\"template\" is not a table of keys",
            )),
        };
    }
    if is_toml(file) {
        return Err(ResourceError::new(file, "has no [template] section"));
    }
    Ok(top)
}

fn stem(file: &str) -> &str {
    file.rsplit_once('.').map_or(file, |(stem, _)| stem)
}

/// Maps each TOML resource to a later TOML resource with the same destination. confd writes both, so the later one
/// wins.
pub fn overwritten(resources: &[Resource]) -> BTreeMap<String, String> {
    let mut last: BTreeMap<&Path, &str> = BTreeMap::new();
    let mut lost = BTreeMap::new();
    let theirs = resources.iter().filter(|one| one.lenient && !one.is_set());
    for resource in theirs {
        if let Some(earlier) = last.insert(&resource.dest, &resource.name) {
            lost.insert(earlier.to_owned(), resource.name.clone());
        }
    }
    lost
}

/// Finds resources with the same destination. The later one gets an error.
pub fn duplicates(resources: &[Resource]) -> BTreeMap<String, ResourceError> {
    let mut first: BTreeMap<&Path, &str> = BTreeMap::new();
    let mut losers = BTreeMap::new();
    for resource in resources {
        let dests = || resource.parts().iter().map(|part| part.dest.as_path());
        let conflict = dests().find_map(|dest| Some((dest, *first.get(dest)?)));
        if let Some((dest, owner)) = conflict {
            let error = ResourceError::new(
                &resource.name,
                format!(
                    "dest {} belongs to resource {owner:?} already",
                    dest.display()
                ),
            );
            losers.insert(resource.name.clone(), error);
        } else {
            first.extend(dests().map(|dest| (dest, resource.name.as_str())));
        }
    }
    losers
}

#[cfg(test)]
#[path = "resource_tests.rs"]
mod tests;
