//! Pure: Redacts secrets from displayed output, wherever a template has put them and however it has quoted them.
//! `syntax::secret` defines a secret.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use syntax::secret::{self, REDACTED, credentials, hide_credentials, names_secret};

use crate::render::engine::encoded_forms;

/// Shorter values are not redacted, because they would match too much unrelated text.
const LENGTH_MIN: usize = 4;

/// The secret values of one resource.
#[derive(Debug, Clone, Default)]
pub struct Secrets {
    /// Raw and escaped forms. Longest first, so that replacing one value cannot break up a longer one.
    values: Vec<String>,
}

impl Secrets {
    /// Collects the secrets from key-value pairs, including those inside JSON values.
    pub fn from_pairs<'a>(pairs: impl Iterator<Item = (impl AsRef<str>, &'a str)>) -> Self {
        let (mut values, mut encoded_urls) = (BTreeSet::new(), BTreeSet::new());
        for (key, value) in pairs {
            let key = key.as_ref();
            let secrets = secret::secrets(key, value);
            // An encoding such as Base64 changes the password together with the URL around it.
            if !credentials(value).is_empty() {
                let is_hidden = |form: &String| credentials(form).is_empty();
                encoded_urls.extend(encoded_forms(value).into_iter().filter(is_hidden));
            }
            if value.starts_with(['{', '['])
                && let Ok(json) = serde_json::from_str(value)
            {
                secrets_in(&json, key, &mut values);
            }
            let parts = secrets.into_iter().chain(credentials(value));
            values.extend(parts.map(|at| value[at].to_owned()));
        }
        let known = Self {
            values: Vec::from_iter(encoded_urls),
        };
        known.with_values(values)
    }

    /// Adds more secret values.
    #[must_use]
    pub fn with_values(self, extra: impl IntoIterator<Item = String>) -> Self {
        let extra = extra.into_iter().collect::<Vec<_>>();
        let lines = extra.iter().flat_map(|value| value.lines());
        let mut all: BTreeSet<String> = self.values.into_iter().collect();
        for line in lines {
            let value = line.trim();
            if value.len() >= LENGTH_MIN {
                all.extend(encoded_forms(value));
                all.insert(value.to_owned());
            }
        }
        let mut values: Vec<String> = all.into_iter().collect();
        values.sort_by_key(|value| std::cmp::Reverse(value.len()));
        Self { values }
    }

    /// Adds the secrets of `other`.
    #[must_use]
    pub fn with_known(mut self, other: &Self) -> Self {
        self.values.extend_from_slice(&other.values);
        self.with_values([])
    }

    /// Redacts the secret values and the values of settings with secret names.
    pub fn redact(&self, text: &str) -> String {
        hide_credentials(text)
            .split_inclusive('\n')
            .map(|line| self.redact_line(line))
            .collect()
    }

    /// Redacts the value of a key.
    pub fn redact_key(&self, key: &str, value: &str) -> String {
        self.redact(&secret::hide(key, value))
    }

    /// Redacts a diff. An old secret is recognized by having the same surrounding text as a secret in an added line.
    pub fn redact_diff(&self, difference: &str) -> String {
        let contexts: Vec<(&str, &str)> = difference
            .lines()
            .filter_map(|line| line.strip_prefix('+'))
            .flat_map(|line| self.secret_contexts(line))
            .collect();
        let mut out = String::with_capacity(difference.len());
        // A private key spans lines.
        for line in hide_credentials(difference).split_inclusive('\n') {
            let body = line.trim_end_matches('\n');
            let old = body.strip_prefix('-').filter(|_| !body.starts_with("---"));
            let context = old.and_then(|old| {
                contexts.iter().find(|(head, tail)| {
                    old.len() > head.len() + tail.len()
                        && old.starts_with(head)
                        && old.ends_with(tail)
                })
            });
            match context {
                Some((head, tail)) => {
                    out.push_str(&self.redact_line(&format!("-{head}{REDACTED}{tail}\n")));
                }
                None => out.push_str(&self.redact_line(line)),
            }
        }
        out
    }

    /// The text before and after each secret in a line. A secret at the start of the line is skipped: it has too little
    /// context.
    fn secret_contexts<'a>(&'a self, line: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.values.iter().filter_map(|value| {
            let (head, tail) = line.split_once(value.as_str())?;
            (!head.trim().is_empty()).then_some((head, tail))
        })
    }

    /// Redacts the known values and all credentials, not settings with secret names. For text that is not a configuration file.
    pub fn redact_values(&self, text: &str) -> String {
        let hide = |text: String, value: &String| match text.contains(value.as_str()) {
            true => text.replace(value.as_str(), REDACTED),
            false => text,
        };
        hide_credentials(&self.values.iter().fold(text.to_owned(), hide))
    }

    fn redact_line(&self, line: &str) -> String {
        let line = self.redact_values(line);
        match secret::setting(&line) {
            Some(at) => format!("{}{REDACTED}{}", &line[..at.start], &line[at.end..]),
            None => line,
        }
    }
}

/// Adds the strings with a secret name, without JSON's escapes. `path` holds the names that lead to `json`.
fn secrets_in(json: &serde_json::Value, path: &str, values: &mut BTreeSet<String>) {
    match json {
        serde_json::Value::String(text) if names_secret(path, text) => {
            values.insert(text.clone());
        }
        serde_json::Value::Object(map) => {
            for (name, value) in map {
                secrets_in(value, &format!("{path}/{name}"), values);
            }
        }
        serde_json::Value::Array(list) => {
            for value in list {
                secrets_in(value, path, values);
            }
        }
        _ => {}
    }
}

/// The name by which a key's value is examined. The key of an instance has the names of a service and a container, such as
/// `token-api`, which say nothing about its value.
pub(crate) fn name_of(prefix: &str, path: &str, value: &str) -> String {
    if is_instance(value) {
        String::new()
    } else {
        format!("{prefix}{path}")
    }
}

/// Whether an environment variable has a secret. `PWD` and `DB_PASSWORD_FILE` are paths, which errors must be able to name.
pub(crate) fn is_secret_variable(name: &str, value: &str) -> bool {
    !matches!(name, "PWD" | "OLDPWD") && !name.ends_with("_FILE") && secret::has_secret(name, value)
}

/// Whether the value looks like a record or an instance's address.
pub(crate) fn is_instance(value: &str) -> bool {
    value.parse::<SocketAddr>().is_ok()
        || (value.starts_with('{') && value.contains("\"port_name\""))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use store_client::mirror::{KeyState, Snapshot};

    use super::*;
    use crate::render::engine::{CompileOptions, Engine, Globals, GoTemplates, Tera};
    use crate::render::tree::{Reader, Scope};

    fn secrets() -> Secrets {
        let pairs = [
            ("/db/password", "hunter22"),
            ("/db/user", "shop"),
            ("/cfg", r#"{"api_key": "k-123456", "port": 80}"#),
            ("/token", "x"),
        ];
        Secrets::from_pairs(pairs.into_iter())
    }

    #[test]
    fn values_and_names_are_hidden_and_the_rest_stays() {
        let secrets = secrets();
        for (text, expected) in [
            ("url db://shop:hunter22@h\n", "url db://shop:[redacted]@h\n"),
            ("key k-123456;\nx\n", "key [redacted];\nx\n"),
            ("password = other # c\n", "password = [redacted]\n"),
            (
                "  \"auth_token\": \"abc\",\n",
                "  \"auth_token\": \"[redacted]\",\n",
            ),
            ("DB_PASS=x\n", "DB_PASS=[redacted]\n"),
            ("proxy_pass http://a;", "proxy_pass http://a;"),
            (
                "proxy_pass http://u:x@a;",
                "proxy_pass http://u:[redacted]@a;",
            ),
            ("secret_file x;", "secret_file [redacted];"),
            ("user shop\nport 80\n", "user shop\nport 80\n"),
            ("# about tokens\n", "# about tokens\n"),
            ("password\n", "password\n"),
        ] {
            assert_eq!(secrets.redact(text), expected);
        }
    }

    /// Renders a template with `secret` as the value of `/pw`.
    fn made(name: &str, engine: &dyn Engine, text: &str, secret: &str) -> String {
        let sources = [(name.to_owned(), text.as_bytes().to_vec())].into();
        let options = CompileOptions { trim_blocks: true };
        let template = engine.compile(name, &sources, &options).unwrap();
        let entry = KeyState {
            value: Bytes::copy_from_slice(secret.as_bytes()),
            create_revision: 1,
            mod_revision: 1,
        };
        let snapshot = Snapshot::from_entries(1, [(Bytes::from_static(b"/pw"), entry)].into());
        let reader = Reader::new(snapshot, Scope::new("", &["/".to_owned()]));
        let rendered = template.render(reader, &Globals::default());
        rendered.text().unwrap().to_owned()
    }

    #[test]
    fn a_secret_is_hidden_however_it_is_written() {
        let secret = r#"it's "<5=>" & c\o/é"#;
        let hidden = Secrets::from_pairs([("/password", secret)].into_iter());
        let tera = [
            "json_quote",
            "yaml_quote",
            "toml_quote",
            "nginx_quote",
            "haproxy_arg",
            "shell_quote",
            "json_encode",
            "b64_encode",
        ];
        let tera = tera.map(|filter| {
            let text = format!("{{{{ getv(key='/pw') | {filter} }}}}");
            (filter, made("a.tera", &Tera, &text, secret))
        });
        let go = [
            "jsonQuote",
            "nginxQuote",
            "shellQuote",
            "toJson",
            "base64Encode",
            "printf \"%q\"",
            "html",
            "js",
            "urlquery",
        ];
        let go = go.map(|function| {
            let text = format!("{{{{ getv \"/pw\" | {function} }}}}");
            (function, made("a.tmpl", &GoTemplates, &text, secret))
        });
        for (filter, text) in tera.into_iter().chain(go) {
            let shown = hidden.redact(&text);
            let shown = shown.trim_matches(['"', '\'']);
            assert_eq!(shown, REDACTED, "{filter}: {text}");
        }
    }

    #[test]
    fn the_password_of_a_url_is_hidden_where_a_template_has_moved_it() {
        let hidden = Secrets::from_pairs([("/url", "db://u:hunter22@h")].into_iter());
        assert_eq!(hidden.redact("login u hunter22"), "login u [redacted]");
        assert_eq!(hidden.redact("ZGI6Ly91Omh1bnRlcjIyQGg="), REDACTED);
    }

    #[test]
    fn a_removed_line_hides_the_secret_that_has_not_changed() {
        assert_eq!(
            secrets().redact_diff("-a k-123456 old-one;\n+a k-123456 hunter22;\n"),
            "-a [redacted] [redacted];\n+a [redacted] [redacted];\n"
        );
    }

    #[test]
    fn the_old_secret_in_the_place_of_the_new_one_is_hidden() {
        let difference = "--- /f\n+++ /f\n@@ -1,2 +1,2 @@\n-url db://shop:old-one@h\n+url db://shop:hunter22@h\n x\n";
        assert_eq!(
            secrets().redact_diff(difference),
            "--- /f\n+++ /f\n@@ -1,2 +1,2 @@\n-url db://shop:[redacted]@h\n+url db://shop:[redacted]@h\n x\n"
        );
    }
}
