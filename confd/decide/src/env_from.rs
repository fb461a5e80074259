//! Pure: The template of `--env-from`, which turns the keys below some prefixes into the variables of a program.
//! Its output is a `.env` file in [`DIALECT`]. Errors name keys, and never a value.

use std::collections::{BTreeMap, BTreeSet};

use confd_templates::render::engine::{Globals, Rendered, Template, TemplateError};
use confd_templates::render::tree::Reader;
use syntax::dotenv::Dialect;

use crate::command_line::is_variable;

/// The name of the resource, and of its template.
pub const NAME: &str = "env-from";
/// In double quotes, this dialect can hold any text.
pub const DIALECT: Dialect = Dialect::Settings;

/// The variables with which the loader, a shell or a common interpreter finds its code. No prefix stands for a family, because
/// applications have names such as `LD_SDK_KEY`. `ENV` is harmless: only an interactive shell reads it.
const CODE_VARIABLES: [&str; 23] = [
    "PATH",
    "LD_PRELOAD",
    "LD_LIBRARY_PATH",
    "LD_AUDIT",
    "GCONV_PATH",
    "BASH_ENV",
    "BASHOPTS",
    "SHELLOPTS",
    "PS4",
    "IFS",
    "CDPATH",
    "NODE_OPTIONS",
    "NODE_PATH",
    "PYTHONPATH",
    "PYTHONHOME",
    "PERL5OPT",
    "PERL5LIB",
    "RUBYOPT",
    "RUBYLIB",
    "CLASSPATH",
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "_JAVA_OPTIONS",
];

#[derive(Debug)]
pub struct Variables {
    /// Later ones override earlier ones.
    prefixes: Vec<String>,
    /// Empty.
    files: BTreeSet<String>,
}

impl Variables {
    pub fn new(prefixes: Vec<String>) -> Self {
        let files = BTreeSet::new();
        Self { prefixes, files }
    }

    fn text(&self, reader: &mut Reader) -> Result<Vec<u8>, TemplateError> {
        let mut values = BTreeMap::new();
        for prefix in &self.prefixes {
            let folder = prefix.trim_end_matches('/');
            let pairs = reader.descendants(folder).map_err(error)?;
            if pairs.is_empty() {
                reader.note(format!(
                    "there is no key below {folder}/, so it gives no variable"
                ));
            }
            let mut keys = BTreeMap::new();
            for (path, value) in pairs {
                let (key, name) = (
                    format!("{folder}{path}"),
                    path[1..].replace(['/', '.', '-'], "_"),
                );
                check(&key, &name, &value)?;
                if let Some(other) = keys.insert(name.clone(), key.clone()) {
                    let message =
                        format!("the keys {other} and {key} both give the variable {name}");
                    return Err(error(message).with_hint("delete or rename one of them"));
                }
                values.insert(name, value);
            }
        }
        let lines = values.iter().map(|(name, value)| {
            let value = value.replace('\\', "\\\\").replace('"', "\\\"");
            format!(
                "{name}=\"{}\"\n",
                value.replace('\n', "\\n").replace('\r', "\\r")
            )
        });
        Ok(lines.collect::<String>().into_bytes())
    }
}

impl Template for Variables {
    fn render(&self, mut reader: Reader, _: &Globals) -> Rendered {
        let result = self.text(&mut reader);
        let log = reader.finish();
        Rendered {
            result,
            reads: log.reads,
            notes: log.notes,
            missing_key: None,
            is_over_limit: false,
        }
    }

    fn files(&self) -> &BTreeSet<String> {
        &self.files
    }
}

fn check(key: &str, name: &str, value: &str) -> Result<(), TemplateError> {
    let (message, hint) = if !is_variable(name) {
        (
            format!("the key {key:?} gives no valid name of a variable"),
            "use letters, digits and _ . - /, and begin with no digit",
        )
    } else if CODE_VARIABLES.contains(&name) {
        (
            format!("the key {key} would set {name}, which chooses the code that runs"),
            "delete the key, and set the variable in the container or at the start of --exec",
        )
    } else if value.contains('\0') {
        (
            format!("the value of {key} has a NUL character"),
            "no variable can hold that; store the value in base64",
        )
    } else {
        return Ok(());
    };
    Err(error(message).with_hint(hint))
}

fn error(message: impl std::fmt::Display) -> TemplateError {
    TemplateError::in_file(NAME, message.to_string())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use confd_templates::render::tree::Scope;
    use store_client::mirror::{KeyState, Snapshot};

    use super::*;

    fn variables(keys: &[(&str, &[u8])]) -> Result<Vec<(String, String)>, String> {
        let entries = keys.iter().map(|(key, value)| {
            let state = KeyState {
                value: Bytes::copy_from_slice(value),
                create_revision: 1,
                mod_revision: 1,
            };
            (Bytes::from((*key).to_owned()), state)
        });
        let prefixes = vec!["/z/".to_owned(), "/a".to_owned()];
        let reader = Reader::new(
            Snapshot::from_entries(1, entries.collect()),
            Scope::new("", &prefixes),
        );
        let result = Variables::new(prefixes)
            .render(reader, &Globals::default())
            .result;
        let text = String::from_utf8(result.map_err(|error| error.message)?).unwrap();
        let entries = syntax::dotenv::entries(&text, DIALECT).map(Result::unwrap);
        Ok(entries
            .map(|entry| (entry.name.to_owned(), entry.value.unwrap()))
            .collect())
    }

    #[test]
    fn names_keep_their_case_and_a_later_prefix_wins() {
        let found = variables(&[
            ("/z/db/max-size.mb", b"1"),
            ("/z/ENV", b"old"),
            ("/a/ENV", b"new"),
            ("/a/LD_SDK_KEY", b""),
            ("/a", b"the prefix itself"),
            ("/ab/c", b"a neighbour"),
        ]);
        let expected = [("ENV", "new"), ("LD_SDK_KEY", ""), ("db_max_size_mb", "1")];
        assert_eq!(
            found.unwrap(),
            expected.map(|(name, value)| (name.to_owned(), value.to_owned()))
        );
    }

    #[test]
    fn an_error_names_the_keys_and_no_value() {
        for (key, value, expected) in [
            (
                "/a/b-c",
                &b"secret"[..],
                "the keys /a/b-c and /a/b_c both give the variable b_c",
            ),
            ("/a/d", b"sec\0ret", "the value of /a/d has a NUL character"),
            ("/a/d", b"secret\xff", "the value of /a/d is not UTF-8 text"),
            (
                "/a/d=e",
                b"secret",
                "the key \"/a/d=e\" gives no valid name of a variable",
            ),
            (
                "/z/LD/PRELOAD",
                b"secret",
                "the key /z/LD/PRELOAD would set LD_PRELOAD, which chooses the code that runs",
            ),
        ] {
            assert_eq!(
                variables(&[("/a/b_c", b"1"), (key, value)]),
                Err(expected.to_owned())
            );
        }
    }

    proptest::proptest! {
        #[test]
        fn any_text_comes_back_unchanged(value in r#"[an0$`'"\\ #=\t\r\né\u{a0}]{0,12}"#) {
            assert_eq!(variables(&[("/a/b", value.as_bytes())]), Ok(vec![("b".to_owned(), value)]));
        }
    }
}
