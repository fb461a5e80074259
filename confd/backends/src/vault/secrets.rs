//! Pure: Converts Vault secrets to keys. A secret whose only field is `value` becomes that string, as in the original
//! confd. Any other secret becomes its JSON plus one key per field, as in confd's fork.

use bytes::Bytes;
use serde_json::{Map, Value};

use crate::diff::Keys;

/// The mount of a secrets engine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Mount {
    /// With a trailing slash and no leading one.
    pub(super) path: String,
    /// Whether the engine is KV 2, whose secrets are read under `data/`.
    pub(super) versioned: bool,
}

impl Mount {
    /// Parses the response of `sys/internal/ui/mounts/<path>`.
    pub(super) fn read(response: &Value) -> Option<Self> {
        let data = response.get("data")?;
        let path = data.get("path")?.as_str()?.trim_matches('/');
        let version = data.pointer("/options/version");
        Some(Self {
            path: format!("{path}/"),
            versioned: version.and_then(Value::as_str) == Some("2"),
        })
    }

    /// Whether the path is inside this mount.
    pub(super) fn contains(&self, path: &str) -> bool {
        format!("{path}/").starts_with(&self.path)
    }

    /// The mount as a resource with this path sees it. A resource's own path that already has `data/` or `metadata/` is read
    /// verbatim, as in the original. Folders that a listing finds may have these names.
    pub(super) fn seen_from(mut self, root: &str) -> Self {
        let first = root
            .strip_prefix(&self.path)
            .and_then(|rest| rest.split('/').next());
        self.versioned &= !matches!(first, Some("data" | "metadata"));
        self
    }

    /// The API path of a secret, and whether the response must be unwrapped from KV 2's envelope.
    pub(super) fn secret(&self, path: &str) -> (String, bool) {
        match self.relative_path(path) {
            Some(rest) => (format!("{}data/{rest}", self.path), true),
            None => (path.to_owned(), false),
        }
    }

    /// The API path that lists the children of `path`.
    pub(super) fn list(&self, path: &str) -> String {
        match self.relative_path(path) {
            Some(rest) => format!("{}metadata/{rest}", self.path),
            None => path.to_owned(),
        }
    }

    /// The path relative to the mount, if `data/` or `metadata/` must be inserted before it.
    fn relative_path<'a>(&self, path: &'a str) -> Option<&'a str> {
        self.versioned
            .then(|| path.strip_prefix(&self.path).unwrap_or_default())
    }
}

/// Adds the keys of a secret. `path` has a leading slash.
pub(super) fn insert_secret(path: &str, secret: &Map<String, Value>, keys: &mut Keys) {
    if let (1, Some(Value::String(text))) = (secret.len(), secret.get("value")) {
        keys.insert(Bytes::from(path.to_owned()), Bytes::from(text.clone()));
        return;
    }
    let mut json = Value::Object(secret.clone());
    // Sort as Go does, and so that reordered fields do not count as a change.
    json.sort_all_objects();
    keys.insert(Bytes::from(path.to_owned()), Bytes::from(json.to_string()));
    flatten(path, secret, keys);
}

fn flatten(path: &str, values: &Map<String, Value>, keys: &mut Keys) {
    for (name, value) in values {
        let path = format!("{path}/{}", name.trim_matches('/'));
        let text = match value {
            Value::Object(inner) => {
                flatten(&path, inner, keys);
                continue;
            }
            Value::Null => continue,
            Value::String(text) => text.clone(),
            Value::Bool(_) | Value::Number(_) | Value::Array(_) => value.to_string(),
        };
        keys.insert(Bytes::from(path), Bytes::from(text));
    }
}

/// Adds only the keys at and below `path`, which names a field of the secret.
pub(super) fn insert_field(
    secret_path: &str,
    secret: &Map<String, Value>,
    path: &str,
    keys: &mut Keys,
) {
    let mut fields = Keys::new();
    flatten(secret_path, secret, &mut fields);
    let is_selected = |key: &[u8]| {
        let rest = key.strip_prefix(path.as_bytes());
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(b"/"))
    };
    keys.extend(fields.into_iter().filter(|(key, _)| is_selected(key)));
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn secrets_are_flattened_into_keys() {
        for (secret, expected) in [
            (json!({"value": "text"}), vec![("/s/a", "text")]),
            (
                json!({"value": "text", "more": "x"}),
                vec![
                    ("/s/a", r#"{"more":"x","value":"text"}"#),
                    ("/s/a/more", "x"),
                    ("/s/a/value", "text"),
                ],
            ),
            (
                json!({"db": {"user": "u", "port": 5}, "on": true}),
                vec![
                    ("/s/a", r#"{"db":{"port":5,"user":"u"},"on":true}"#),
                    ("/s/a/db/port", "5"),
                    ("/s/a/db/user", "u"),
                    ("/s/a/on", "true"),
                ],
            ),
            (
                json!({"hosts": ["a", "b"], "none": null}),
                vec![
                    ("/s/a", r#"{"hosts":["a","b"],"none":null}"#),
                    ("/s/a/hosts", r#"["a","b"]"#),
                ],
            ),
            (
                json!({"value": 7}),
                vec![("/s/a", r#"{"value":7}"#), ("/s/a/value", "7")],
            ),
            (json!({}), vec![("/s/a", "{}")]),
        ] {
            let mut keys = Keys::new();
            insert_secret("/s/a", secret.as_object().unwrap(), &mut keys);
            let shown: Vec<_> = keys
                .iter()
                .map(|(key, value)| {
                    (
                        std::str::from_utf8(key).unwrap(),
                        std::str::from_utf8(value).unwrap(),
                    )
                })
                .collect();
            assert_eq!(shown, expected, "{secret}");
        }
    }

    #[test]
    fn a_path_may_name_a_field() {
        let secret = json!({"db": {"user": "u"}, "dba": "x", "value": "v"});
        for (path, expected) in [
            ("/s/a/db", vec![("/s/a/db/user", "u")]),
            ("/s/a/value", vec![("/s/a/value", "v")]),
            ("/s/a/none", vec![]),
        ] {
            let mut keys = Keys::new();
            insert_field("/s/a", secret.as_object().unwrap(), path, &mut keys);
            let expected = expected.into_iter();
            let expected: Keys = expected
                .map(|(key, value)| (key.into(), value.into()))
                .collect();
            assert_eq!(keys, expected, "{path}");
        }
    }

    #[test]
    fn paths_of_both_versions() {
        let mount = |versioned| Mount {
            path: "secret/".to_owned(),
            versioned,
        };
        for (versioned, path, secret, list) in [
            (
                false,
                "secret/app/db",
                ("secret/app/db", false),
                "secret/app/db",
            ),
            (
                true,
                "secret/app/db",
                ("secret/data/app/db", true),
                "secret/metadata/app/db",
            ),
            (true, "secret", ("secret/data/", true), "secret/metadata/"),
            (
                true,
                "secret/data/app",
                ("secret/data/app", false),
                "secret/data/app",
            ),
        ] {
            let mount = mount(versioned).seen_from(path);
            let (at, wrapped) = mount.secret(path);
            assert_eq!((at.as_str(), wrapped), secret);
            assert_eq!(mount.list(path), list);
        }
        assert!(mount(true).contains("secret/a") && mount(true).contains("secret"));
        assert!(!mount(true).contains("secrets/a"));
    }

    #[test]
    fn mount_path_and_kv_version_are_parsed() {
        let answer = json!({"data": {"path": "kv/team/", "options": {"version": "2"}}});
        let mount = Mount::read(&answer).unwrap();
        assert_eq!((mount.path.as_str(), mount.versioned), ("kv/team/", true));
        let answer = json!({"data": {"path": "old/", "options": null}});
        assert!(!Mount::read(&answer).unwrap().versioned);
        assert_eq!(Mount::read(&json!({"errors": []})), None);
    }
}
