//! Pure: The JSON Schema (draft 2020-12) of a resource file, for completion and validation in editors. Rules that it
//! cannot express, such as `quiet_max` >= `quiet_min`, are checked only by the parser.

use serde_json::{Map, Value, json};

use super::KEYS;
use super::files::FILE_KEYS;
use crate::format::Format;
use crate::reload::{Driver, SIGNALS};

/// Pattern of a duration.
const DURATION_PATTERN: &str = r"^(0|([0-9]+(\.[0-9]+)?(us|µs|ms|s|m|h))+)$";

fn text(description: &str, example: &str) -> Value {
    json!({"type": "string", "minLength": 1, "description": description, "examples": [example]})
}

fn path(description: &str, example: &str) -> Value {
    json!({"type": "string", "pattern": "^/.*[^/]$", "description": description, "examples": [example]})
}

fn duration(description: &str, example: &str) -> Value {
    json!({"type": ["string", "integer"], "pattern": DURATION_PATTERN, "maximum": 0, "minimum": 0, "description": description,
           "examples": [example]})
}

fn flag(description: &str, default: bool) -> Value {
    json!({"type": "boolean", "default": default, "description": description, "examples": [!default]})
}

fn one_of(description: &str, known: &[&str]) -> Value {
    json!({"enum": known, "description": description, "examples": [known.first()]})
}

/// The schema of one key.
fn key(name: &str) -> Value {
    match name {
        "src" => text("Template path, relative to templates/", "web.conf.tera"),
        "dest" => path(
            "Absolute path of the file to write",
            "/etc/nginx/conf.d/web.conf",
        ),
        "files" => json!({
            "type": "array", "minItems": 1,
            "description": "Several files that are checked and switched together, in place of src and dest",
            "items": {
                "type": "object", "additionalProperties": false, "required": ["src", "dest"],
                "properties": FILE_KEYS.iter().map(|name| ((*name).to_owned(), key(name))).collect::<Map<_, _>>(),
            },
            "examples": [[{"src": "a.tera", "dest": "/etc/a"}, {"src": "b.tera", "dest": "/etc/b"}]],
        }),
        "engine" => one_of(
            "Template language; by default .tmpl is a Go template and anything else is Tera",
            &["tera", "gotmpl", "consul-template"],
        ),
        "keys" => json!({
            "description": "Paths the template may read; a trailing slash selects only the keys below the path",
            "oneOf": [{"type": "string"}, {"type": "array", "items": {"type": "string"}}],
            "examples": [["/services/web"]],
        }),
        "backends" => json!({
            "description": "Backends to read, later ones overriding earlier ones: names of [backends.NAME] in confd.toml, or inline settings",
            "oneOf": [{"type": "string"}, {"type": "object"},
                      {"type": "array", "items": {"type": ["string", "object"]}}],
            "examples": [["base", {"backend": "redis", "nodes": ["127.0.0.1:6379"]}]],
        }),
        "prefix" => text(
            "Prefix of all keys; the template sees them without it",
            "/production",
        ),
        "mode" => json!({
            "type": "string", "pattern": "^(0o)?[0-7]{0,5}$",
            "description": "Permission bits as quoted octal digits; by default the file keeps its mode",
            "examples": ["0644"],
        }),
        "uid" | "gid" => json!({
            "type": "integer", "minimum": 0, "maximum": u32::MAX, "examples": [0],
            "description": "Numeric owner or group; by default the file keeps its current one",
        }),
        "owner" | "group" => text("Owner or group by name", "root"),
        "check_cmd" => text(
            "Command that checks the staged file {{src}} before it replaces {{dest}}",
            "nginx -t -c {{src}}",
        ),
        "check_wrap" => text(
            "Complete configuration that includes the staged file {{src}}; check_cmd gets its path as {{wrap}}",
            "events {} http { include {{src}}; }",
        ),
        "reload_cmd" => text(
            "Command that reloads the service; retried until it succeeds",
            "systemctl reload nginx",
        ),
        "reload" => driver(),
        "verify_cmd" => text(
            "Command that verifies that the service runs on the new file",
            "pgrep nginx",
        ),
        "verify_url" => json!({
            "type": "string", "pattern": "^https?://[^/]+", "examples": ["http://127.0.0.1:8080/health"],
            "description": "URL that returns a 2xx status when the service runs on the new file",
        }),
        "verify_hash" => json!({
            "type": "string", "pattern": "^https?://[^/]+", "examples": ["http://127.0.0.1:8080/config-hash"],
            "description": "URL that returns the config_hash() of the file that the service runs on",
        }),
        "rollback" => flag("Roll back content that the service rejects", true),
        "check_cmd_timeout" => duration("Timeout of check_cmd [30s]", "10s"),
        "reload_cmd_timeout" => duration("Timeout of reload_cmd and of verify_cmd [60s]", "2m"),
        "quiet_min" => duration(
            "Time to wait for more changes [50ms; no wait for the first change after an idle period]",
            "200ms",
        ),
        "quiet_max" => duration("Maximum delay of a change [1s]", "5s"),
        "debounce" => duration("Synonym of quiet_min, from confd's fork", "2s"),
        "splay" => duration(
            "Maximum additional random delay, different on each host [0s]",
            "30s",
        ),
        "min_reload_interval" => duration("Shortest time between two reloads", "10s"),
        "guard" => json!({
            "description": "Reject a file in which a group would lose too many servers at once",
            "oneOf": [{"type": "boolean"}, {
                "type": "object", "additionalProperties": false,
                "properties": {
                    "lose_max": {"type": ["string", "integer"], "description": "Largest share of servers that may be removed, like 50%"},
                    "keep_min": {"type": "integer", "minimum": 1, "description": "Fewest servers that may be left"},
                    "gone_max": {"type": ["string", "integer"], "description": "Largest share of upstreams that may be removed, like 20%"},
                },
            }],
            "examples": [{"lose_max": "50%", "keep_min": 2, "gone_max": "20%"}],
        }),
        "for_each" => text(
            "Create one file per name below this path; dest must contain {{name}}",
            "/sites",
        ),
        "reach" => one_of(
            "With fleet, other hosts' instances get loopback addresses of this host's relay [host]",
            &["host", "fleet"],
        ),
        "on_missing" => one_of(
            "Action for the file of a deleted for_each name [delete]",
            &["delete", "empty", "keep"],
        ),
        "missing_keys" => json!({
            "description": "Policy for a missing key when the template gives no default [error]",
            "oneOf": [{"enum": ["error", "keep"]}, {
                "type": "object", "additionalProperties": false, "required": ["default"],
                "properties": {"default": {"type": "string"}},
            }],
            "examples": ["keep", {"default": ""}],
        }),
        "output_format" => one_of("Format that the output must parse as", Format::NAMES),
        "trim_blocks" => flag(
            "Lines with block tags only leave nothing in the output",
            true,
        ),
        "vars" => json!({
            "type": "object", "description": "User-defined values, available to the template as vars", "examples": [{"port": 80}],
        }),
        // A test checks that every key has a schema.
        _ => Value::Bool(true),
    }
}

/// Returns the number of required settings of a driver, and the schemas of all its settings, required ones first.
fn settings(driver: &str) -> (usize, Vec<(&'static str, Value)>) {
    let absent = || {
        one_of(
            "Whether a service that has not started yet is an error [fault]",
            &["fault", "fine"],
        )
    };
    let signal = || one_of("Signal to send [HUP]", SIGNALS);
    let socket = || path("Socket file", "/run/haproxy/admin.sock");
    match driver {
        "signal" => (
            1,
            vec![
                ("pid_file", path("PID file of the process", "/run/x.pid")),
                ("signal", signal()),
                ("absent", absent()),
            ],
        ),
        "systemd" => (
            1,
            vec![
                ("unit", text("Unit", "nginx.service")),
                (
                    "action",
                    one_of(
                        "The systemctl command to run [reload]",
                        &["reload", "restart", "try-restart", "reload-or-restart"],
                    ),
                ),
            ],
        ),
        "docker" => (
            1,
            vec![
                (
                    "label",
                    text("Selects all running containers with this label", "role=lb"),
                ),
                (
                    "action",
                    one_of("Action for the containers", &["signal", "restart"]),
                ),
                ("signal", signal()),
                (
                    "socket",
                    path(
                        "Socket of the engine, in place of --docker-host",
                        "/var/run/docker.sock",
                    ),
                ),
            ],
        ),
        "http" => (
            1,
            vec![
                (
                    "url",
                    json!({"type": "string", "pattern": "^https?://[^/]+", "description": "URL to request",
                           "examples": ["http://127.0.0.1:9090/-/reload"]}),
                ),
                ("method", text("Method [POST]", "POST")),
            ],
        ),
        "nginx" => (
            0,
            vec![
                ("pid_file", path("nginx's pid file", "/run/nginx.pid")),
                ("command", text("Command that runs nginx", "nginx")),
                ("absent", absent()),
                (
                    "proof_timeout",
                    duration("Time to wait for new workers [10s]", "5s"),
                ),
                (
                    "handover",
                    one_of(
                        "fast retires old workers as soon as the new ones run [nginx]",
                        &["nginx", "fast"],
                    ),
                ),
            ],
        ),
        "haproxy_master" => (1, vec![("socket", socket()), ("absent", absent())]),
        "haproxy_runtime" => (
            1,
            vec![
                ("socket", socket()),
                (
                    "master",
                    path("Master socket, for reloads", "/run/haproxy/master.sock"),
                ),
            ],
        ),
        _ => (0, Vec::new()),
    }
}

fn driver() -> Value {
    let forms: Vec<Value> = Driver::NAMES
        .iter()
        .map(|name| {
            let (needed, keys) = settings(name);
            let required: Vec<&str> = keys.iter().take(needed).map(|(key, _)| *key).collect();
            let properties: Map<String, Value> = keys
                .into_iter()
                .map(|(key, form)| (key.to_owned(), form))
                .collect();
            // The outer schema below validates `driver` itself.
            let mut properties = properties;
            properties.insert("driver".to_owned(), Value::Bool(true));
            json!({
                "if": {"properties": {"driver": {"const": name}}},
                "then": {"properties": properties, "required": required, "additionalProperties": false},
            })
        })
        .collect();
    json!({
        "type": "object",
        "description": "Built-in driver that reloads the service and confirms the reload",
        "required": ["driver"],
        "properties": {"driver": {"enum": Driver::NAMES}},
        "allOf": forms,
        "examples": [{"driver": "haproxy_master", "socket": "/run/haproxy/master.sock"}],
    })
}

pub fn schema() -> Value {
    let keys: Map<String, Value> = KEYS
        .iter()
        .map(|name| ((*name).to_owned(), key(name)))
        .collect();
    json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": "confd resource",
        "description": "A managed file: its template, its keys, and the commands to run when it changes",
        "if": {"type": "object", "required": ["template"]},
        "then": {
            "properties": {"template": {"anyOf": [
                {"$ref": "#/$defs/resource"},
                {"type": "array", "items": {"$ref": "#/$defs/resource"}, "minItems": 1},
            ]}},
            "additionalProperties": false,
        },
        "else": {"$ref": "#/$defs/resource"},
        "$defs": {"resource": {
            "type": "object",
            "oneOf": [{"required": ["src", "dest"]}, {"required": ["files"]}],
            "properties": keys,
            "additionalProperties": false,
        }},
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::defaults::Defaults;
    use crate::resource::{Resource, ResourceError, parse};

    /// Parses a resource with these keys.
    fn read(keys: &[(&str, &Value)]) -> Result<Resource, ResourceError> {
        let mut resource = json!({"src": "a.tera", "dest": "/etc/a", "keys": ["/a"]});
        for (key, value) in keys {
            resource[*key] = (*value).clone();
            if *key == "files" {
                resource["src"].take();
                resource["dest"].take();
            }
        }
        parse("a.yaml", &resource.to_string(), &Defaults::default())
    }

    #[test]
    fn every_key_has_a_schema_with_valid_examples() {
        let schema = schema();
        let keys = &schema["$defs"]["resource"]["properties"];
        for name in KEYS {
            let form = &keys[*name];
            assert!(form["description"].is_string(), "{name}");
            let examples = form["examples"].as_array().unwrap();
            assert!(!examples.is_empty(), "{name}");
            for example in examples {
                let each = (json!("/sites"), json!("/etc/{{name}}"));
                let mut keys = vec![(*name, example)];
                if matches!(*name, "for_each" | "on_missing") {
                    keys.extend([("for_each", &each.0), ("dest", &each.1)]);
                }
                let check = json!("check {{wrap}}");
                if *name == "check_wrap" {
                    keys.push(("check_cmd", &check));
                }
                read(&keys).unwrap_or_else(|error| panic!("{name}: {error}"));
            }
        }
    }

    #[test]
    fn every_driver_accepts_exactly_the_keys_in_its_schema() {
        for name in Driver::NAMES {
            let (needed, keys) = settings(name);
            let mut table = json!({"driver": name});
            for (key, form) in &keys {
                table[*key] = form["examples"][0].clone();
            }
            let good = read(&[("reload", &table)]);
            good.unwrap_or_else(|error| panic!("{name}: {error}"));
            for (key, _) in &keys[..needed] {
                let mut less = table.clone();
                less.as_object_mut().unwrap().remove(*key);
                assert!(read(&[("reload", &less)]).is_err(), "{name} without {key}");
            }
            table["more"] = json!("x");
            let error = read(&[("reload", &table)]).unwrap_err();
            for (key, _) in &keys {
                let hint = error.hint.clone().unwrap_or_default();
                assert!(hint.contains(key), "{name}: {hint} lacks {key}");
            }
        }
    }

    #[test]
    fn times_are_written_as_the_parser_reads_them() {
        let pattern = regex::Regex::new(DURATION_PATTERN).unwrap();
        for (text, good) in [
            ("50ms", true),
            ("1m30s", true),
            ("1.5s", true),
            ("0", true),
            ("2", false),
            ("s", false),
            ("5 s", false),
        ] {
            assert_eq!(pattern.is_match(text), good, "{text}");
            let value = json!(text);
            if text != "0" {
                let read = read(&[("check_cmd_timeout", &value)]);
                assert_eq!(read.is_ok(), good, "{text}");
            }
        }
    }
}
