//! Reads policies from the text of a file: muster's own YAML, a configuration of Traefik in YAML or TOML, or
//! the snippets of a Caddyfile. The caller reads the files and the environment.

use std::collections::BTreeMap;

use serde_yaml::Value;
use syntax::yaml::{self, Scalars};

use super::{Definitions, ENTRY_POINT, Fields, Policy, canonical_name};
use crate::rules::routes::caddy::directive;
use crate::rules::routes::effects::Effects;
use crate::rules::routes::{Claims, HEADER_LABELS, ROUTE_LABELS, native, static_config};

/// Stands for a variable that is not set, before its name. It is valid in every kind of YAML and TOML string.
pub(crate) const UNSET: &str = "muster-unset-variable-";
const USERS_FILE: &str = "basicauth.usersfile";
/// 100: a name is part of a key and of messages.
const NAME_BYTES_MAX: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Yaml,
    Toml,
    Caddyfile,
}

/// What a file refers to.
pub struct Outside<'a> {
    /// The value of an environment variable.
    pub variable: &'a dyn Fn(&str) -> Option<String>,
    /// The text of the file of a `usersFile`.
    pub users: &'a dyn Fn(&str) -> Result<String, String>,
}

#[derive(Debug, Default)]
pub struct Parsed {
    pub policies: BTreeMap<String, Policy>,
    /// The sections that hold no policies.
    pub unused: Vec<String>,
    /// The policies that lack a variable or a file, with the reason.
    pub incomplete: BTreeMap<String, String>,
    /// Whether it is a static configuration of Traefik.
    pub has_entry_points: bool,
    /// Whether it is a Compose file. The caller reads its services, and adds their policies.
    pub is_compose: bool,
}

pub fn parse(text: &str, format: Format, outside: &Outside<'_>) -> Result<Parsed, String> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let text = &with_variables(&text, format, outside);
    let mut parsed = Parsed::default();
    match format {
        Format::Caddyfile => parsed.read_caddyfile(text)?,
        Format::Yaml => {
            let document = yaml::parse(text, &|_| Scalars::Text);
            parsed.read_document(&document.map_err(|error| yaml::describe(&error, text))?)?;
        }
        Format::Toml => {
            let table = text.parse::<toml::Table>().map_err(|error| {
                // The error's own text quotes the line, which may hold a secret.
                let before = text.bytes().take(error.span().map_or(0, |span| span.start));
                let line = before.filter(|byte| *byte == b'\n').count() + 1;
                format!("line {line}: {}", error.message())
            })?;
            parsed
                .read_document(&serde_yaml::to_value(table).map_err(|error| error.to_string())?)?;
        }
    }
    for (name, policy) in &mut parsed.policies {
        if let Err(reason) = complete(policy, outside) {
            parsed.incomplete.insert(name.clone(), reason);
        }
    }
    parsed
        .policies
        .retain(|name, _| !parsed.incomplete.contains_key(name));
    Ok(parsed)
}

/// Replaces Traefik's `{{ env "NAME" }}`, or Caddy's `{$NAME}` and `{$NAME:default}`.
fn with_variables(text: &str, format: Format, outside: &Outside<'_>) -> String {
    let pattern = match format {
        Format::Caddyfile => r"\{\$([A-Za-z0-9_]+)(?::([^}]*))?\}",
        _ => r#"\{\{-? *env +\\?["`]([A-Za-z0-9_]+)\\?["`] *-?\}\}"#,
    };
    let value = |found: &regex::Captures<'_>| {
        let default = found.get(2).map(|default| default.as_str().to_owned());
        let value = (outside.variable)(&found[1]).or(default);
        value.unwrap_or_else(|| format!("{UNSET}{}", &found[1]))
    };
    regex::Regex::new(pattern).map_or_else(
        |_| text.to_owned(),
        |regex| regex.replace_all(text, value).into_owned(),
    )
}

/// Reads the users of a `usersFile` into the policy. Fails if that file or a variable is missing.
fn complete(policy: &mut Policy, outside: &Outside<'_>) -> Result<(), String> {
    // The settings of a snippet's `tls` are not used, and often name the variable of a DNS provider's token.
    for directive in policy
        .snippet
        .iter_mut()
        .flatten()
        .filter(|one| one.name == "tls")
    {
        let settings = directive.block.iter_mut();
        settings
            .filter(|one| one.arguments != ["internal"])
            .for_each(directive::Directive::clear_values);
        for argument in directive
            .arguments
            .iter_mut()
            .filter(|text| text.contains(UNSET))
        {
            argument.clear();
        }
    }
    // Without the policy `default`, routes would not ask for client certificates.
    for value in policy.tls.iter_mut().flat_map(Fields::values_mut) {
        *value = value.replace(UNSET, "$");
    }
    if let Some((_, rest)) = policy.lines().join("\n").split_once(UNSET) {
        let name = rest
            .split(|char: char| !char.is_ascii_alphanumeric() && char != '_')
            .next();
        return Err(format!(
            "the variable {} is not set",
            name.unwrap_or_default()
        ));
    }
    if let Some(path) = policy.middleware.remove(USERS_FILE) {
        let text = (outside.users)(&path)?;
        let users = policy
            .middleware
            .entry("basicauth.users".to_owned())
            .or_default();
        let lines = text.lines().map(str::trim).chain([users.as_str()]);
        let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        *users = lines.collect::<Vec<_>>().join(",");
    }
    Ok(())
}

impl Parsed {
    fn entry(&mut self, name: &str) -> Result<&mut Policy, String> {
        let name = canonical_name(name);
        let stem = name
            .strip_suffix("@docker")
            .or(name.strip_suffix(ENTRY_POINT));
        let stem = stem.unwrap_or(&name);
        let is_plain = |char: char| char.is_ascii_alphanumeric() || "-_.".contains(char);
        if !(1..=NAME_BYTES_MAX).contains(&stem.len()) || !stem.chars().all(is_plain) {
            return Err(format!(
                "the name {name:?} must be 1 to 100 letters, digits and -_."
            ));
        }
        Ok(self.policies.entry(name).or_default())
    }

    fn read_caddyfile(&mut self, text: &str) -> Result<(), String> {
        for section in directive::from_caddyfile(text)? {
            match section
                .name
                .strip_prefix('(')
                .and_then(|name| name.strip_suffix(')'))
            {
                Some(name) => {
                    if self.entry(name)?.snippet.replace(section.block).is_some() {
                        return Err(format!("it defines {name} twice"));
                    }
                }
                None if section.name.is_empty() => self.unused.push("global options".to_owned()),
                None => self.unused.push(section.name),
            }
        }
        Ok(())
    }

    /// Reads the entry points in Traefik's static configuration.
    fn read_entry_points(&mut self, all: &Value) -> Result<(), String> {
        for (name, settings) in entries(all, "entrypoints")? {
            let mut settings_by_key = fields(settings, &format!("entrypoints.{name}"))?;
            settings_by_key.insert("http.tls.domains".to_owned(), domains(settings).join(","));
            if let Some(policy) = static_config::policy(&settings_by_key) {
                *self.entry(&format!("{name}{ENTRY_POINT}"))? = policy;
            }
        }
        self.has_entry_points = true;
        self.unused
            .push("entrypoints, except for their middlewares, redirections and TLS".to_owned());
        Ok(())
    }

    /// Adds the entry points in the flags and variables of a Compose file's Traefik.
    pub(crate) fn add_entry_points(
        &mut self,
        env: &[String],
        outside: &Outside<'_>,
    ) -> Result<(), String> {
        // A wildcard that is not known must not cost the entry point its middlewares.
        let (unknown, env): (Vec<String>, Vec<String>) = env.iter().cloned().partition(|pair| {
            pair.contains(UNSET) && pair.to_ascii_uppercase().contains("_HTTP_TLS_DOMAINS")
        });
        if !unknown.is_empty() {
            self.unused
                .push("TLS domains with a variable that is not set".to_owned());
        }
        for (name, policy) in static_config::of_environment(&env) {
            if let Some(reason) = self.add(&name, policy, outside)? {
                self.incomplete.insert(name.replace(UNSET, "$"), reason);
            }
        }
        Ok(())
    }

    /// Adds a policy from a Compose file, or returns the variable or file that it lacks.
    pub(crate) fn add(
        &mut self,
        name: &str,
        mut policy: Policy,
        outside: &Outside<'_>,
    ) -> Result<Option<String>, String> {
        if name.contains(UNSET) {
            return Ok(Some("a variable in its name is not set".to_owned()));
        }
        if let Err(reason) = complete(&mut policy, outside) {
            return Ok(Some(reason));
        }
        match self.entry(name)?.join(policy) {
            true => Ok(None),
            false => Err(format!("two services define {name} differently")),
        }
    }

    fn read_document(&mut self, document: &Value) -> Result<(), String> {
        for (section, value) in entries(document, "the file")? {
            if section == "policies" {
                for (name, options) in entries(value, "policies")? {
                    check_entry_point(&name)?;
                    self.entry(&name)?.options = own_options(options)
                        .map_err(|reason| format!("policy {name}: {reason}"))?;
                }
                continue;
            }
            if section == "entrypoints" {
                self.read_entry_points(value)?;
                continue;
            }
            if section == "services" && value.is_mapping() {
                self.is_compose = true;
                continue;
            }
            if !["http", "tls"].contains(&section.as_str()) {
                self.unused.push(section);
                continue;
            }
            for (part, value) in entries(value, &section)? {
                let path = format!("{section}.{part}");
                if !["http.middlewares", "tls.options"].contains(&path.as_str()) {
                    self.unused.push(path);
                    continue;
                }
                for (name, value) in entries(value, &path)? {
                    let fields = fields(value, &format!("{path}.{name}"))?;
                    match section.as_str() {
                        "tls" => self.entry(&name)?.tls = Some(fields),
                        _ => self.entry(&name)?.middleware = fields,
                    }
                }
            }
        }
        Ok(())
    }
}

/// The names in the `domains` at any depth of an entry point's settings.
fn domains(value: &Value) -> Vec<&str> {
    let mut names = Vec::new();
    for (key, value) in value.as_mapping().into_iter().flatten() {
        let list = value
            .as_sequence()
            .map_or(std::slice::from_ref(value), Vec::as_slice);
        match key.as_str() {
            Some("main" | "sans") => names.extend(list.iter().filter_map(Value::as_str)),
            _ => names.extend(list.iter().flat_map(domains)),
        }
    }
    names
}

/// The entries of a mapping, with lower-case keys.
fn entries<'a>(value: &'a Value, path: &str) -> Result<BTreeMap<String, &'a Value>, String> {
    let mapping = match value {
        Value::Null => return Ok(BTreeMap::new()),
        Value::Mapping(mapping) => mapping,
        _ => return Err(format!("{path} must be a mapping of names to settings")),
    };
    let mut all = BTreeMap::new();
    for (key, value) in mapping {
        let key = key
            .as_str()
            .ok_or_else(|| format!("{path} has a template or a key that is not text"))?;
        if all.insert(key.trim().to_ascii_lowercase(), value).is_some() {
            return Err(format!("{path} has {key} twice"));
        }
    }
    Ok(all)
}

/// Flattens a mapping into the form of labels: keys joined with dots, and lists with commas.
fn fields(value: &Value, path: &str) -> Result<Fields, String> {
    let scalar = |value: &Value| match value {
        Value::String(text) => Some(text.trim().to_owned()),
        Value::Bool(flag) => Some(flag.to_string()),
        Value::Number(number) => Some(number.to_string()),
        Value::Null => Some(String::new()),
        _ => None,
    };
    let mut all = Fields::new();
    for (key, value) in entries(value, path)? {
        let text = match value {
            Value::Mapping(mapping) if mapping.is_empty() => Some("true".to_owned()),
            Value::Mapping(_) => {
                let below = fields(value, &format!("{path}.{key}"))?.into_iter();
                all.extend(below.map(|(field, text)| (format!("{key}.{field}"), text)));
                continue;
            }
            Value::Sequence(items) => items
                .iter()
                .map(scalar)
                .collect::<Option<Vec<_>>>()
                .map(|items| items.join(",")),
            other => scalar(other),
        };
        // Only plug-ins have lists of mappings. An empty value is invalid for every protection.
        all.insert(key, text.unwrap_or_default());
    }
    Ok(all)
}

/// No label names the policy of an entry point, so a mistyped name would leave its routers open.
fn check_entry_point(name: &str) -> Result<(), String> {
    let (point, suffix) = name.split_at(name.rfind('@').unwrap_or(name.len()));
    match syntax::spelling::nearest(suffix, [ENTRY_POINT].into_iter()) {
        Some(known) if known != suffix => Err(format!(
            "policy {name}: {suffix} is unknown; did you mean {point}{known}?"
        )),
        _ => Ok(()),
    }
}

/// Reads a policy in muster's own form. Unlike a file for another proxy, it must be valid in full.
fn own_options(value: &Value) -> Result<Fields, String> {
    let options = fields(value, "it")?;
    if options.is_empty() {
        return Err("it has no options".to_owned());
    }
    let is_known = |key: &str| {
        ROUTE_LABELS.contains(&key) || HEADER_LABELS.iter().any(|kind| key.starts_with(kind))
    };
    if let Some(key) = options.keys().find(|key| !is_known(key)) {
        return Err(
            match syntax::spelling::nearest(key, ROUTE_LABELS.into_iter()) {
                Some(name) => format!("the option {key} is unknown; did you mean {name}?"),
                None => format!(
                    "the option {key} is unknown; expected one of {}",
                    ROUTE_LABELS.join(", ")
                ),
            },
        );
    }
    // Another policy may arrive later.
    let mut own = options.clone();
    own.remove("policy");
    let mut effects = Effects::default();
    native::apply(
        "options",
        &own,
        &Definitions::default(),
        &mut effects,
        &mut Claims::default(),
        0,
    )?;
    match effects.options.access.closed_reason() {
        Some(reason) => Err(reason.trim_start_matches("options.").to_owned()),
        None => Ok(options),
    }
}
