//! Pure: Redacts secrets from displayed output, wherever a template has put them and however it has quoted them.
//! `syntax::secret` defines a secret.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use aho_corasick::{AhoCorasick, AhoCorasickKind};
use syntax::secret::{self, Evidence, REDACTED, credentials, hide_credentials, names_secret};

use crate::render::engine::encoded_forms;

/// Shorter values are not redacted, because they would match too much unrelated text.
const LENGTH_MIN: usize = 4;

/// The secret values of one resource.
#[derive(Debug, Clone, Default)]
pub struct Secrets {
    /// Resources that read the same keys share a set.
    sets: Vec<Arc<Values>>,
}

/// Raw and escaped forms of secrets.
#[derive(Debug)]
struct Values {
    all: BTreeSet<String>,
    /// Built at the first search. `None` if the values are too large for it.
    finder: OnceLock<Option<AhoCorasick>>,
}

impl Values {
    /// Every occurrence, including those that overlap. Without a finder, the whole text counts as secret.
    fn find(&self, text: &str) -> Vec<Range<usize>> {
        let finder = self.finder.get_or_init(|| {
            // The default, a DFA, takes up to a kilobyte for each byte of a value.
            let kind = Some(AhoCorasickKind::NoncontiguousNFA);
            AhoCorasick::builder().kind(kind).build(&self.all).ok()
        });
        match finder {
            Some(finder) => finder
                .find_overlapping_iter(text)
                .map(|found| found.range())
                .collect(),
            None => std::iter::once(0..text.len()).collect(),
        }
    }
}

/// The text before and after a secret in a line.
type Context<'a> = (&'a str, &'a str);

/// The contexts of a diff, grouped by their lengths. Each has its rank.
#[derive(Default)]
struct Contexts<'a>(BTreeMap<(usize, usize), BTreeMap<Context<'a>, usize>>);

impl<'a> Contexts<'a> {
    fn new(all: impl Iterator<Item = Context<'a>>) -> Self {
        let mut contexts = Self::default();
        for (rank, (head, tail)) in all.enumerate() {
            let group = contexts.0.entry((head.len(), tail.len())).or_default();
            group.entry((head, tail)).or_insert(rank);
        }
        contexts
    }

    /// The first context that the line has around some other text.
    fn around<'l>(&self, line: &'l str) -> Option<Context<'l>> {
        let fitting = self
            .0
            .iter()
            .filter(|((head, tail), _)| line.len() > head + tail);
        let found = fitting.filter_map(|((head, tail), group)| {
            let context = (line.get(..*head)?, line.get(line.len() - tail..)?);
            Some((*group.get(&context)?, context))
        });
        found.min().map(|(_, context)| context)
    }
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
        Self::default().with_forms(encoded_urls).with_values(values)
    }

    /// Adds more secret values.
    #[must_use]
    pub fn with_values(self, extra: impl IntoIterator<Item = String>) -> Self {
        let extra = extra.into_iter().collect::<Vec<_>>();
        let lines = extra.iter().flat_map(|value| value.lines());
        let mut all = BTreeSet::new();
        for line in lines {
            let value = line.trim();
            if value.len() >= LENGTH_MIN {
                all.extend(encoded_forms(value));
                all.insert(value.to_owned());
            }
        }
        self.with_forms(all)
    }

    fn with_forms(mut self, all: BTreeSet<String>) -> Self {
        if !all.is_empty() {
            let finder = OnceLock::new();
            self.sets.push(Arc::new(Values { all, finder }));
        }
        self
    }

    fn find(&self, text: &str) -> Vec<Range<usize>> {
        self.sets.iter().flat_map(|set| set.find(text)).collect()
    }

    /// Adds the secrets of `other`.
    #[must_use]
    pub fn with_known(mut self, other: &Self) -> Self {
        self.sets.extend_from_slice(&other.sets);
        self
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
        let added = difference.lines().filter_map(|line| line.strip_prefix('+'));
        let contexts = Contexts::new(added.flat_map(|line| self.secret_contexts(line)));
        let mut out = String::with_capacity(difference.len());
        // A private key spans lines.
        for line in hide_credentials(difference).split_inclusive('\n') {
            let body = line.trim_end_matches('\n');
            let old = body.strip_prefix('-').filter(|_| !body.starts_with("---"));
            match old.and_then(|old| contexts.around(old)) {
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
    fn secret_contexts<'a>(&self, line: &'a str) -> impl Iterator<Item = Context<'a>> + use<'a> {
        let mut found = self.find(line);
        found.sort_by_key(|at| Reverse(at.len()));
        let contexts = found
            .into_iter()
            .map(|at| (&line[..at.start], &line[at.end..]));
        contexts.filter(|(head, _)| !head.trim_start().is_empty())
    }

    /// Redacts the known values and all credentials, not settings with secret names. For text that is not a configuration file.
    pub fn redact_values(&self, text: &str) -> String {
        let mut found = self.find(text);
        found.sort_by_key(|at| at.start);
        let (mut out, mut end) = (String::with_capacity(text.len()), 0);
        for at in found {
            // Overlapping values share one mark.
            if let Some(before) = text.get(end..at.start) {
                out.extend([before, REDACTED]);
            }
            end = end.max(at.end);
        }
        out.push_str(&text[end..]);
        hide_credentials(&out)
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
pub fn name_of(prefix: &str, path: &str, value: &str) -> String {
    if is_instance(value) {
        String::new()
    } else {
        format!("{prefix}{path}")
    }
}

/// The evidence of a secret in an environment variable. `PWD` and `DB_PASSWORD_FILE` are paths, which errors must be able to name.
pub fn variable_evidence(name: &str, value: &str) -> Option<Evidence> {
    let is_path = matches!(name, "PWD" | "OLDPWD") || name.ends_with("_FILE");
    secret::evidence(name, value).filter(|_| !is_path)
}

/// Whether the value looks like a record or an instance's address.
pub fn is_instance(value: &str) -> bool {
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
            ("secret_word x;", "secret_word [redacted];"),
            ("server_tokens off;", "server_tokens off;"),
            ("user shop\nport 80\n", "user shop\nport 80\n"),
            ("# about tokens\n", "# about tokens\n"),
            ("password\n", "password\n"),
        ] {
            assert_eq!(secrets.redact(text), expected);
        }
    }

    #[test]
    fn no_part_of_overlapping_values_is_shown() {
        let values = ["abcdef", "defghijk", "ghij"].map(str::to_owned);
        let secrets = Secrets::default().with_values(values);
        assert_eq!(
            secrets.redact_values("é abcdefghijk é ghijghij"),
            "é [redacted] é [redacted][redacted]"
        );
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
