//! Pure: hides the secrets in the values that the web UI shows. `syntax::secret` defines a secret.

use catalog::change::log::Edits;
use catalog::change::{PROPOSED_PREFIX, Proposed, VALUES_PREFIX};
use serde_json::{Value, json};
use syntax::secret::{REDACTED, hide, secrets};

use crate::overview::redacted;

/// A shorter secret is not looked for in the other values of a change, where it would match unrelated text.
const REPEATED_BYTES_MIN: usize = 4;

/// The value of a key without its secrets; `None` if it has none.
pub(super) fn hidden(key: &str, value: &str) -> Option<String> {
    let shown = of_change(key, value).unwrap_or_else(|| {
        // A JSON string may hold a whole file, whose line breaks and quotes are escaped.
        let decoded = serde_json::from_str::<Value>(value).ok().and_then(|json| {
            let shown = redacted("", json.clone());
            (shown != json).then(|| shown.to_string())
        });
        hide(key, decoded.as_deref().unwrap_or(value))
    });
    (shown != value).then_some(shown)
}

/// `muster config` keeps the values of settings below its own keys, and each is a secret if it is one under the setting's key.
fn of_change(key: &str, value: &str) -> Option<String> {
    if let Some(setting) = key.strip_prefix(PROPOSED_PREFIX) {
        let proposed: Proposed = serde_json::from_str(value).ok()?;
        let shown = hidden(setting, &proposed.value?)?;
        return Some(json!({"value": shown, "existed": proposed.existed}).to_string());
    }
    key.strip_prefix(VALUES_PREFIX)?;
    let stored: Edits = serde_json::from_str(value).ok()?;
    let mut shown = stored.clone();
    hide_edits(&mut shown);
    (shown != stored).then(|| json!(shown).to_string())
}

/// Hides the secrets in all values of a change, also where another of its keys repeats them.
pub(super) fn hide_edits(edits: &mut Edits) {
    let mut repeated = Vec::new();
    for (key, edit) in &*edits {
        for value in edit.old.iter().chain(&edit.new) {
            let parts = secrets(key, value)
                .into_iter()
                .filter(|part| part.len() >= REPEATED_BYTES_MIN);
            repeated.extend(parts.map(|part| value[part].to_owned()));
        }
    }
    repeated.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
    for (key, edit) in edits {
        let values = [
            &mut edit.old,
            &mut edit.new,
            &mut edit.shown.0,
            &mut edit.shown.1,
        ];
        for value in values.into_iter().flatten() {
            let replace = |text: String, secret: &String| text.replace(secret, REDACTED);
            *value = repeated.iter().fold(hide(key, value), replace);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_hidden_in_values_in_documents_and_in_the_keys_of_changes() {
        let edit =
            |new: &str| json!({"old": null, "new": new, "revision": 0, "shown": [null, "x"]});
        let log = json!({"/shop/secrets/db": edit("hunter2"), "/shop/motd": edit("say hunter2")});
        for (key, value) in [
            ("/shop/password", "hunter2".to_owned()),
            ("/shop/url", "postgres://ann:hunter2@db".to_owned()),
            (
                "/shop/app",
                json!({"name": "a", "api_key": "hunter2"}).to_string(),
            ),
            (
                "/shop/app",
                json!({"file": "a: 1\npassword: hunter2\n"}).to_string(),
            ),
            ("/muster-config/log/shop/@0000000001", log.to_string()),
            (
                "/muster-config/proposed/shop/DB_PASS",
                json!({"value": "hunter2", "existed": false}).to_string(),
            ),
        ] {
            let shown = hidden(key, &value).unwrap_or(value);
            assert!(
                !shown.contains("hunter2") && shown.contains(REDACTED),
                "{key}: {shown}"
            );
        }
        let harmless = json!({"/shop/workers": edit("8")}).to_string();
        assert_eq!(
            hidden("/muster-config/log/shop/@0000000002", &harmless),
            None
        );
        assert_eq!(
            hidden("/shop/app", r#"{"limit": 12345678901234567890123}"#),
            None
        );
    }
}
