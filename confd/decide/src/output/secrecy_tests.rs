//! The secrets that a render finds in keys and records.

use serde_json::{Value, json};
use syntax::secret::Evidence::{self, Strong, Weak};

use super::kept_tests::{compiled, record, snapshot};
use super::*;

const JSON: &str = "{{ services() | json_encode }}";
const ADDRESSES: &str = "{% for instance in services() %}{{ instance.name }} \
                         {{ instance.address }}:{{ instance.port }}{% endfor %}";

fn found(source: &str, template: &str, keys: &[(&str, &str)]) -> Option<(Evidence, String)> {
    let resource = format!("{{src: {source}, dest: /d, keys: [/]}}");
    let (resource, template) = compiled([&resource, template]);
    let keys = keys.iter().map(|&(key, value)| (key.into(), value.into()));
    let keys = snapshot(&keys.collect());
    let output = render(&resource, &*template, &keys, &Globals::default());
    output.result.unwrap();
    let secret = output.reads.secret_files.into_values().next()?;
    Some((secret.evidence, secret.source))
}

fn header(name: &str, value: &str) -> Value {
    json!({"routes": [{"host": "a.test", "path": "/", "options": {"request_headers": {name: value}}}]})
}

#[test]
fn the_key_with_the_best_evidence_is_named() {
    let keys = [
        ("/app/max_tokens", "4096"),
        ("/app/stripe", "sk_live_abc"),
        ("/app/x/password", "1234"),
    ];
    for (count, expected) in [
        (1, None),
        (2, Some((Weak, "key /app/stripe".to_owned()))),
        (3, Some((Strong, "key /app/x/password".to_owned()))),
    ] {
        let template = "{{ getvs(pattern='/app/*') }} {{ getvs(pattern='/app/*/*') }}";
        assert_eq!(found("t.tera", template, &keys[..count]), expected);
    }
}

#[test]
fn the_secret_of_a_record_counts_if_the_output_contains_it() {
    let meta = |name: &str, value: &str| json!({"meta": {name: value}});
    let encoded =
        "{% for instance in services() %}{{ instance.meta.password | b64_encode }}{% endfor %}";
    for (fields, template, field) in [
        (header("x-api-key", "hunter22"), JSON, Some("x-api-key")),
        (header("x-api-key", "hunter22"), ADDRESSES, None),
        (header("x-stage", "live"), JSON, None),
        (meta("password", "a\"b<c"), JSON, Some("password")),
        (meta("password", "hunter22"), encoded, Some("password")),
        (meta("max_tokens", "4096"), JSON, None),
        (json!({"tags": ["token=abc123"]}), JSON, Some("tag")),
        // These are in a list of addresses for another reason.
        (meta("password", "postgres"), ADDRESSES, None),
        (meta("password", "postgres"), JSON, Some("password")),
        (meta("password", "post"), ADDRESSES, None),
        (meta("password", "10"), ADDRESSES, None),
        (meta("password", "10"), JSON, Some("password")),
    ] {
        let value = record("postgres", "a", "here", &[fields]);
        let keys = [("/services/postgres/a", value.as_str())];
        let expected = field.map(|field| (Weak, format!("{field} of service postgres")));
        assert_eq!(found("t.tera", template, &keys), expected, "{value}");
    }
}

#[test]
fn a_record_counts_however_the_template_reads_it() {
    let value = record("web", "a", "here", &[header("x-api-key", "hunter22")]);
    for (source, template) in [
        ("t.tmpl", "{{toJson services}}"),
        ("t.tmpl", r#"{{getv "/services/web/a"}}"#),
        ("t.tmpl", r#"{{getvs "/services/*/*"}}"#),
        (
            "t.tmpl",
            r#"{{range gets "/services/web/*"}}{{.Value}}{{end}}"#,
        ),
        ("t.tera", "{{ services(name='web') | json_encode }}"),
        ("t.tera", "{{ tree(prefix='/services') | json_encode }}"),
    ] {
        let secret = found(source, template, &[("/services/web/a", &value)]);
        assert_eq!(secret.map(|secret| secret.0), Some(Weak), "{template}");
    }
}
