//! The configuration file: YAML whose keys are the names of the flags.
//! An unknown key is reported with its line and the closest known name.

use std::path::{Path, PathBuf};

use serde::Deserialize;
use syntax::yaml::{self, Scalars};

use super::{Args, ConfigError};

/// The options that are booleans or numbers.
const TYPED: [&str; 8] = [
    "internal",
    "route-fall-through",
    "explicit",
    "opt-in",
    "allow-scripts",
    "publish-status",
    "ttl",
    "resync",
];

/// Declares each option of the file once: its key, the field of [`Args`] that it fills, and its type.
macro_rules! options {
    ($($key:literal => $field:ident $(in $group:ident)?: $type:ty,)*) => {
        #[derive(Debug, Default, Deserialize)]
        #[serde(deny_unknown_fields, default)]
        pub(super) struct File {
            $(#[serde(rename = $key)] $field: $type,)*
        }

        pub(crate) const NAMES: [&str; [$($key),*].len()] = [$($key),*];

        impl File {
            /// Returns `args` with the file's values in the flags that were not given.
            pub(super) fn merge_into(self, mut args: Args) -> Args {
                $(self.$field.fill(&mut args$(.$group)?.$field);)*
                args
            }
        }
    };
}

options! {
    "docker-host" => docker_host: Option<Text>,
    "docker-ssh-config" => docker_ssh_config: Option<PathBuf>,
    "endpoints" => endpoints in connection: Option<Text>,
    "user" => user in connection: Option<Text>,
    "password" => password in connection: Option<Text>,
    "password-file" => password_file in connection: Option<PathBuf>,
    "cacert" => cacert in connection: Option<PathBuf>,
    "cert" => cert in connection: Option<PathBuf>,
    "key" => key in connection: Option<PathBuf>,
    "ttl" => ttl: Option<Text>,
    "layout" => layout: Option<Text>,
    "prefix" => prefix: Option<Text>,
    "gate" => gate in selection: Option<Text>,
    "gate-timeout" => gate_timeout in selection: Option<Text>,
    "node" => node: Option<Text>,
    "node-id" => node_id: Option<Text>,
    "ip" => ip: Option<Text>,
    "internal" => internal: Option<bool>,
    "resync" => resync: Option<Text>,
    "on-stop" => on_stop: Option<Text>,
    "listen" => listen: Option<Text>,
    "explicit" => explicit in selection: Option<bool>,
    "opt-in" => opt_in in selection: Option<bool>,
    "labels" => labels: Option<Text>,
    "require-traefik-enable" => require_traefik_enable: Option<bool>,
    "traefik-entry-points" => traefik_entry_points: Option<Text>,
    "filter" => filter in selection: Option<Text>,
    "tags" => tags: Option<Text>,
    "service-prefix" => service_prefix: Option<Text>,
    "use-ip-from-label" => use_ip_from_label in selection: Option<Text>,
    "network" => network in selection: Option<Text>,
    "prefer" => prefer in selection: Option<Text>,
    "interface" => interface in selection: Option<Text>,
    "family" => family in selection: Option<Text>,
    "deregister" => deregister: Option<Text>,
    "registry" => registry: Option<Text>,
    "allow-scripts" => allow_scripts in selection: Option<bool>,
    "file-sd" => file_sd: Option<PathBuf>,
    "routes" => routes: Option<Text>,
    "route-hold" => route_hold: Option<Text>,
    "route-fall-through" => route_fall_through: Option<bool>,
    "services" => services in selection: Option<PathBuf>,
    "layout-template" => layout_template: Vec<String>,
    "publish-status" => publish_status: Option<bool>,
}

/// How a value from the file combines with its flag.
trait Fill<Flag> {
    fn fill(self, flag: &mut Flag);
}

impl<T: Into<U>, U> Fill<Option<U>> for Option<T> {
    fn fill(self, flag: &mut Option<U>) {
        if flag.is_none() {
            *flag = self.map(Into::into);
        }
    }
}

impl Fill<bool> for Option<bool> {
    fn fill(self, flag: &mut bool) {
        *flag |= self.unwrap_or(false);
    }
}

/// `--layout` and `--endpoints` replace the file's list.
impl Fill<Vec<String>> for Option<Text> {
    fn fill(self, flag: &mut Vec<String>) {
        if flag.is_empty() {
            flag.extend(self.map(String::from));
        }
    }
}

/// `--layout-template` adds to the file's templates.
impl Fill<Self> for Vec<String> {
    fn fill(self, flag: &mut Self) {
        flag.extend(self);
    }
}

/// A flag's value in the file: a string, a number, or a list, which is joined with commas.
#[derive(Debug)]
struct Text(String);

impl From<Text> for String {
    fn from(text: Text) -> Self {
        text.0
    }
}

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(TextVisitor)
    }
}

struct TextVisitor;

impl<'de> serde::de::Visitor<'de> for TextVisitor {
    type Value = Text;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a string, a number or a list of them")
    }

    fn visit_str<E>(self, text: &str) -> Result<Text, E> {
        Ok(Text(text.to_owned()))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Text, E> {
        Ok(Text(number.to_string()))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Text, E> {
        Ok(Text(number.to_string()))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Text, E> {
        Ok(Text(number.to_string()))
    }

    fn visit_seq<A: serde::de::SeqAccess<'de>>(self, mut list: A) -> Result<Text, A::Error> {
        let mut parts = Vec::new();
        while let Some(Text(part)) = list.next_element()? {
            parts.push(part);
        }
        Ok(Text(parts.join(",")))
    }
}

pub(super) fn read_file(path: &Path) -> Result<File, ConfigError> {
    let text = agent::input::read_text(path);
    let text = text.map_err(|source| ConfigError::Read {
        path: path.to_owned(),
        source,
    })?;
    if text.trim().is_empty() {
        return Ok(File::default());
    }
    parse(&text).map_err(|source| match unknown_name(&text) {
        Some(name) => ConfigError::Unknown {
            path: path.to_owned(),
            line: line_of(&text, &name),
            suggestion: syntax::spelling::nearest(&name, NAMES.into_iter()),
            name,
        },
        None => ConfigError::File {
            path: path.to_owned(),
            lookalike: {
                let line = source.location().map_or(usize::MAX, |at| at.line());
                syntax::textfile::lookalike(&text, line)
            },
            source: Box::new(source),
        },
    })
}

/// Parses the file. Values stay as written, as they do in flags.
fn parse(text: &str) -> Result<File, serde_yaml::Error> {
    let select = |path: &[&str]| match path {
        [name] if TYPED.contains(name) => Scalars::Typed,
        _ => Scalars::Text,
    };
    let document = yaml::parse(text, &select)?;
    // Only an error from the text has a line number.
    serde_yaml::from_value(document)
        .map_err(|error| serde_yaml::from_str::<File>(text).err().unwrap_or(error))
}

/// The first key of the file that is not an option.
fn unknown_name(text: &str) -> Option<String> {
    let options: serde_yaml::Mapping = yaml::from_str(text).ok()?;
    let mut names = options.keys().filter_map(serde_yaml::Value::as_str);
    names.find(|name| !NAMES.contains(name)).map(str::to_owned)
}

/// The line, counted from 1, on which an option is set; 1 when it is written in another style.
fn line_of(text: &str, name: &str) -> usize {
    let sets = |line: &str| {
        let rest = line
            .trim_start()
            .trim_start_matches(['"', '\'', '{'])
            .strip_prefix(name);
        rest.is_some_and(|rest| {
            rest.trim_start_matches(['"', '\''])
                .trim_start()
                .starts_with(':')
        })
    };
    text.lines().position(sets).map_or(1, |index| index + 1)
}
