//! Pure: Parses and validates the keys of one resource.
//! Each error names the line of the invalid key.

use std::path::{Path, PathBuf};
use std::time::Duration;

use confd_templates::render::engine::EngineName;
use confd_templates::render::relayed::Way;
use serde_json::{Map, Value};
use syntax::duration::NO_LIMIT;
use syntax::spelling;

use super::{
    Account, KEYS, Layer, MissingKeys, OnMissing, Resource, ResourceError, is_toml, original, stem,
};
use crate::defaults::{Defaults, KeyOrigin};
use crate::for_each;
use crate::format::Format;
use crate::reload::default_interval;
use crate::vars::{self, WrittenNumber};

/// Longest accepted duration. More than a day is most likely a wrong suffix.
const DURATION_MAX: Duration = Duration::from_secs(24 * 60 * 60);

pub(super) struct Fields<'a> {
    pub(super) file: &'a str,
    pub(super) text: &'a str,
    pub(super) map: Map<String, Value>,
    pub(super) warnings: Vec<String>,
}

/// The kind of backend that a resource with these `layers` reads.
fn origin(defaults: &Defaults, layers: &[Layer]) -> KeyOrigin {
    match layers {
        [] => defaults.origin,
        [Layer::Inline(settings)] => {
            let name = settings.get("backend").and_then(Value::as_str);
            KeyOrigin::from_backend(name.unwrap_or_default())
        }
        _ => KeyOrigin::Store,
    }
}

impl Fields<'_> {
    pub(super) fn resource(mut self, defaults: &Defaults) -> Result<Resource, ResourceError> {
        if let Some(files) = self.map.remove("files") {
            return self.set(files, defaults);
        }
        let lenient = is_toml(self.file);
        let mut src = self.required("src")?;
        let dest = PathBuf::from(self.required("dest")?);
        // TOML allows a relative path; `confdir.rs` resolves it against the working directory.
        if !(dest.is_absolute() || lenient) || dest.file_name().is_none() {
            return Err(self.fault("dest", "is not the absolute path of a file"));
        }
        if lenient {
            src = original::source(&src);
        } else if Path::new(&src).is_absolute() || src.split('/').any(|part| part == "..") {
            return Err(self
                .fault("src", "leaves the template directory")
                .with_hint("templates are looked up below the template directory"));
        }
        let mut prefix = defaults.effective_prefix(&self.text("prefix")?.unwrap_or_default());
        let given = self.quiet_min()?;
        let quiet_first = given.unwrap_or(defaults.quiet_first);
        let quiet_min = given.unwrap_or(defaults.quiet_min);
        // The default maximum grows with the minimum.
        let quiet_max = self
            .duration("quiet_max")?
            .unwrap_or_else(|| defaults.quiet_max_for(quiet_min));
        if quiet_max < quiet_min {
            return Err(self.fault("quiet_max", "is less than quiet_min"));
        }
        let for_each = self.for_each(&dest)?;
        let layers = self.layers()?;
        let mut keys = self.keys()?;
        let origin = origin(defaults, &layers);
        if origin == KeyOrigin::Environment {
            // If no variable's key can start with the prefix, it is never stripped, so make it part of the keys.
            if original::normalize_env_key(&prefix) != prefix {
                let prefix = std::mem::take(&mut prefix);
                keys.iter_mut()
                    .for_each(|key| *key = format!("{prefix}/{key}"));
            }
            keys.iter_mut()
                .for_each(|key| *key = original::normalize_env_key(key));
        }
        let (vars, written_numbers) = self.vars()?;
        let (reload_cmd, reload) = (self.command("reload_cmd")?, self.reload(defaults)?);
        let interval = default_interval(reload.as_ref(), reload_cmd.as_deref());
        Ok(Resource {
            name: stem(self.file).to_owned(),
            engine: self.engine()?,
            src,
            dest,
            files: Vec::new(),
            layers,
            keys,
            prefix,
            reach: self.reach()?,
            lenient,
            matches_prefixes: lenient && origin != KeyOrigin::Store,
            other_backends: None,
            definition: None,
            mode: self.mode()?,
            secrecy: super::Secrecy::Undecided,
            state_dir: None,
            owner: self.account("uid", "owner")?,
            group: self.account("gid", "group")?,
            check_cmd: self.command("check_cmd")?,
            check_wrap: self.check_wrap()?,
            reload_cmd,
            reload,
            verify_cmd: self.command("verify_cmd")?,
            verify_url: self.url("verify_url")?,
            verify_hash: self.url("verify_hash")?,
            rollback: self.flag("rollback")?.unwrap_or(true),
            check_cmd_timeout: self.timeout("check_cmd_timeout", defaults.check_cmd_timeout)?,
            reload_cmd_timeout: self.timeout("reload_cmd_timeout", defaults.reload_cmd_timeout)?,
            quiet_first,
            quiet_min,
            quiet_max,
            splay: self.duration("splay")?.unwrap_or(defaults.splay),
            min_reload_interval: self.duration("min_reload_interval")?.unwrap_or(interval),
            guard: self.guard()?,
            for_each,
            on_missing: self.on_missing()?,
            expanded_from: None,
            selected: None,
            deleted: false,
            missing_keys: self.missing_keys()?,
            output_format: self.output_format()?,
            trim_blocks: self.flag("trim_blocks")?.unwrap_or(true),
            vars,
            written_numbers,
            warnings: std::mem::take(&mut self.warnings),
        })
    }

    fn engine(&self) -> Result<Option<EngineName>, ResourceError> {
        match self.text("engine")?.as_deref() {
            None => Ok(None),
            Some("tera") => Ok(Some(EngineName::Tera)),
            Some("gotmpl") => Ok(Some(EngineName::GoTemplates)),
            Some("consul-template") => Ok(Some(EngineName::ConsulTemplate)),
            Some(other) => Err(self
                .fault("engine", &format!("{other:?} is not known"))
                .with_hint("known: tera, gotmpl, consul-template")),
        }
    }

    fn reach(&self) -> Result<Way, ResourceError> {
        let given = self.text("reach")?.unwrap_or_default();
        match given.trim().to_ascii_lowercase().as_str() {
            "" | "host" => Ok(Way::Direct),
            "fleet" => Ok(Way::Loopback),
            _ => Err(self
                .fault("reach", &format!("{given:?} is not known"))
                .with_hint("known: host, fleet")),
        }
    }

    fn for_each(&self, dest: &Path) -> Result<Option<String>, ResourceError> {
        let path = self.text("for_each")?.filter(|path| !path.is_empty());
        match (&path, for_each::has_placeholder(&dest.to_string_lossy())) {
            (Some(_), false) => Err(self
                .fault("dest", "is the same for every name of for_each")
                .with_hint("add {{name}} to the path")),
            (None, true) => Err(self
                .fault("dest", "contains {{name}}, but for_each is not set")
                .with_hint("set for_each to the path that contains the names")),
            _ => Ok(path),
        }
    }

    fn on_missing(&self) -> Result<OnMissing, ResourceError> {
        let known = match self.text("on_missing")?.as_deref() {
            None => return Ok(OnMissing::default()),
            Some("delete") => OnMissing::Delete,
            Some("empty") => OnMissing::Empty,
            Some("keep") => OnMissing::Keep,
            Some(other) => {
                return Err(self
                    .fault("on_missing", &format!("{other:?} is not known"))
                    .with_hint("known: delete, empty, keep"));
            }
        };
        match self.map.contains_key("for_each") {
            true => Ok(known),
            false => Err(self
                .fault("on_missing", "requires for_each")
                .with_hint("use missing_keys to handle missing keys")),
        }
    }

    fn missing_keys(&self) -> Result<MissingKeys, ResourceError> {
        match self.map.get("missing_keys") {
            None | Some(Value::Null) => Ok(MissingKeys::Fail),
            Some(Value::String(word)) if word == "error" => Ok(MissingKeys::Fail),
            Some(Value::String(word)) if word == "keep" => Ok(MissingKeys::Keep),
            Some(Value::Object(map)) if map.len() == 1 => match map.get("default") {
                Some(Value::String(text)) => Ok(MissingKeys::Default(text.clone())),
                _ => Err(self.unknown_policy()),
            },
            Some(_) => Err(self.unknown_policy()),
        }
    }

    fn unknown_policy(&self) -> ResourceError {
        self.fault("missing_keys", "is not a valid policy")
            .with_hint("known: error, keep, {default: TEXT}")
    }

    /// confd's fork calls this setting `debounce`.
    fn quiet_min(&self) -> Result<Option<Duration>, ResourceError> {
        match (self.duration("quiet_min")?, self.duration("debounce")?) {
            (Some(_), Some(_)) => Err(self
                .fault("debounce", "cannot be combined with its synonym quiet_min")
                .with_hint("keep one of them")),
            (own, fork) => Ok(own.or(fork)),
        }
    }

    fn output_format(&self) -> Result<Option<Format>, ResourceError> {
        let Some(name) = self.text("output_format")?.filter(|name| !name.is_empty()) else {
            return Ok(None);
        };
        match Format::from_name(&name) {
            Some(format) => Ok(Some(format)),
            None => Err(self
                .fault("output_format", &format!("{name:?} is not known"))
                .with_hint(format!("known: {}", Format::NAMES.join(", ")))),
        }
    }

    pub(super) fn reject_unknown(&self) -> Result<(), ResourceError> {
        let Some(unknown) = self.map.keys().find(|key| !KEYS.contains(&key.as_str())) else {
            return Ok(());
        };
        let error = ResourceError::new(&self.location(unknown), format!("unknown key {unknown:?}"));
        if matches!(unknown.as_str(), "source" | "destination" | "contents") {
            return Err(error.with_hint(
                "in place of consul-template's source and destination, write src, dest and `engine: consul-template`; see \
                 docs/migrate/from-confd.md#from-consul-template",
            ));
        }
        Err(match spelling::nearest(unknown, KEYS.iter().copied()) {
            Some(suggestion) => error.with_hint(format!("did you mean {suggestion:?}?")),
            None => error.with_hint(format!("known: {}", KEYS.join(", "))),
        })
    }

    /// Finds the `file:line` of a key by text search, because the parsers do not keep positions.
    fn location(&self, key: &str) -> String {
        let at = self.text.lines().position(|line| {
            let line = line.trim_start().trim_start_matches(['"', '\'']);
            line.strip_prefix(key).is_some_and(|rest| {
                rest.trim_start_matches(['"', '\''])
                    .trim_start()
                    .starts_with(['=', ':'])
            })
        });
        at.map_or_else(
            || self.file.to_owned(),
            |line| format!("{}:{}", self.file, line + 1),
        )
    }

    pub(super) fn fault(&self, key: &str, problem: &str) -> ResourceError {
        ResourceError::new(&self.location(key), format!("{key} {problem}"))
    }

    fn text(&self, key: &str) -> Result<Option<String>, ResourceError> {
        match self.map.get(key) {
            None | Some(Value::Null) => Ok(None),
            Some(Value::String(text)) if text.contains('\0') => {
                Err(self.fault(key, "contains a NUL byte"))
            }
            Some(Value::String(text)) => Ok(Some(text.clone())),
            Some(_) => Err(self.fault(key, "is not text")),
        }
    }

    fn required(&self, key: &str) -> Result<String, ResourceError> {
        match self.text(key)? {
            Some(text) if !text.is_empty() => Ok(text),
            Some(_) => Err(self.fault(key, "is empty")),
            None => Err(ResourceError::new(self.file, format!("{key} is missing"))),
        }
    }

    pub(super) fn command(&self, key: &str) -> Result<Option<String>, ResourceError> {
        Ok(self.text(key)?.filter(|command| !command.trim().is_empty()))
    }

    /// Rejects a wrapper that would check nothing: one that omits the staged file, or that `check_cmd` does not use.
    fn check_wrap(&self) -> Result<Option<String>, ResourceError> {
        let Some(wrap) = self.command("check_wrap")? else {
            return Ok(None);
        };
        let names = |text: &str, names: &[&str]| {
            let mut inner = text
                .split("{{")
                .skip(1)
                .filter_map(|rest| rest.split("}}").next());
            inner.any(|inner| names.contains(&inner.trim().trim_start_matches('.')))
        };
        let check = self.command("check_cmd")?.unwrap_or_default();
        match () {
            () if !names(&wrap, &["src", "set"]) => Err(self
                .fault("check_wrap", "does not include the staged file")
                .with_hint("use {{src}} for the path of the staged file")),
            () if !names(&check, &["wrap"]) => Err(self
                .fault("check_wrap", "is not used by check_cmd")
                .with_hint("use {{wrap}} in check_cmd, like \"nginx -t -c {{wrap}}\"")),
            () => Ok(Some(wrap)),
        }
    }

    fn flag(&self, key: &str) -> Result<Option<bool>, ResourceError> {
        match self.map.get(key) {
            None => Ok(None),
            Some(Value::Bool(flag)) => Ok(Some(*flag)),
            Some(_) => Err(self.fault(key, "is neither true nor false")),
        }
    }

    fn keys(&mut self) -> Result<Vec<String>, ResourceError> {
        let list = match self.map.get("keys") {
            None | Some(Value::Null) => Vec::new(),
            Some(Value::String(key)) => vec![Value::from(key.as_str())],
            Some(Value::Array(list)) => list.clone(),
            Some(_) => return Err(self.fault("keys", "is not a list of paths")),
        };
        if list.is_empty() {
            self.warnings
                .push("keys is empty: the template sees no keys and never changes".to_owned());
        }
        for key in list.iter().filter_map(Value::as_str) {
            if let Some((start, _)) = without_star(key).split_once('*') {
                let folder = start.rsplit_once('/').map_or("", |(folder, _)| folder);
                self.warnings.push(format!(
                    "keys has {key}, but takes no patterns: write {folder}/ for all keys below it"
                ));
            }
        }
        list.into_iter()
            .map(|key| match key {
                Value::String(key) => Ok(without_star(&key).to_owned()),
                _ => Err(self.fault("keys", "contains a value that is not text")),
            })
            .collect()
    }

    fn layers(&self) -> Result<Vec<Layer>, ResourceError> {
        let list = match self.map.get("backends") {
            None | Some(Value::Null) => return Ok(Vec::new()),
            Some(Value::Array(list)) => list.clone(),
            Some(one) => vec![one.clone()],
        };
        let is_valid =
            |letter: char| letter.is_ascii_alphanumeric() || letter == '-' || letter == '_';
        let layers = list.into_iter().map(|layer| match layer {
            Value::String(name) if !name.is_empty() && name.chars().all(is_valid) => {
                Ok(Layer::Named(name))
            }
            Value::Object(settings) => Ok(Layer::Inline(settings)),
            _ => Err(self
                .fault("backends", "is not a list of backends")
                .with_hint("each item must be the NAME of a [backends.NAME] in confd.toml, or a table of settings")),
        });
        layers.collect()
    }

    fn vars(&self) -> Result<(Map<String, Value>, Vec<WrittenNumber>), ResourceError> {
        let mut given = self.map.get("vars").cloned().unwrap_or_default();
        let numbers = vars::take_numbers(&mut given);
        match given {
            Value::Null => Ok(Default::default()),
            Value::Object(vars) => Ok((vars, numbers)),
            _ => Err(self.fault("vars", "is not a table of values")),
        }
    }

    /// Parses quoted octal digits. confd reads "644" as decimal, which sets 01204. That is never intended, so it means
    /// 0644 here, with a warning. A bare number is rejected because its base is ambiguous.
    fn mode(&mut self) -> Result<Option<u32>, ResourceError> {
        const HINT: &str = "write octal digits in quotes, like \"0644\"";
        let text = match self.map.get("mode") {
            None | Some(Value::Null) => return Ok(None),
            Some(Value::String(text)) if text.is_empty() => return Ok(None),
            Some(Value::String(text)) => text.clone(),
            Some(_) => return Err(self.fault("mode", "is a bare number").with_hint(HINT)),
        };
        let digits = text.strip_prefix("0o").unwrap_or(&text);
        match u32::from_str_radix(digits, 8) {
            Ok(mode) if mode <= 0o7777 => {
                if !text.starts_with('0') {
                    let location = self.location("mode");
                    self.warnings.push(format!(
                        "{location}: mode {text:?} is read as octal 0{text}; confd would read it as a decimal number"
                    ));
                }
                Ok(Some(mode))
            }
            _ => Err(self.fault("mode", "is not a file mode").with_hint(HINT)),
        }
    }

    /// A number wins over a name, as in confd's fork.
    fn account(&self, id: &str, name: &str) -> Result<Option<Account>, ResourceError> {
        match self.map.get(id) {
            None | Some(Value::Null) => {}
            Some(value) => {
                return match value.as_u64().and_then(|number| u32::try_from(number).ok()) {
                    Some(number) => Ok(Some(Account::Id(number))),
                    None => Err(self
                        .fault(id, "is not a number")
                        .with_hint(format!("use {name:?} to give a name"))),
                };
            }
        }
        let given = match self.map.get(name) {
            Some(Value::Number(number)) if is_toml(self.file) => Some(number.to_string()),
            _ => self.text(name)?,
        };
        Ok(given
            .filter(|name| !name.is_empty())
            .map(|name| match name.parse() {
                Ok(number) => Account::Id(number),
                Err(_) => Account::Name(name),
            }))
    }

    fn timeout(&self, key: &str, default: Duration) -> Result<Duration, ResourceError> {
        match self.duration(key)? {
            Some(Duration::ZERO) if is_toml(self.file) => Ok(NO_LIMIT),
            Some(Duration::ZERO) => Err(self.fault(key, "is zero")),
            other => Ok(other.unwrap_or(default)),
        }
    }

    fn duration(&self, key: &str) -> Result<Option<Duration>, ResourceError> {
        let Some(value) = self.map.get(key) else {
            return Ok(None);
        };
        let parsed = match value {
            Value::String(text) => syntax::duration::parse(text).ok(),
            Value::Number(number) if number.as_u64() == Some(0) => Some(Duration::ZERO),
            _ => None,
        };
        match parsed {
            Some(duration) if duration <= DURATION_MAX => Ok(Some(duration)),
            Some(_) => Err(self.fault(key, "is longer than a day")),
            None => Err(self
                .fault(key, "is not a duration")
                .with_hint("write it like \"50ms\", \"2s\" or \"1m30s\"")),
        }
    }
}

/// `/hosts/*` means `/hosts/`, as in most backends of confd and its fork.
fn without_star(key: &str) -> &str {
    key.strip_suffix('*')
        .filter(|folder| folder.ends_with('/'))
        .unwrap_or(key)
}
