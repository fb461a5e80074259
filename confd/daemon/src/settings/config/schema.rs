//! The JSON Schema (draft 2020-12) of `confd.yaml` and `confd.toml`, for editors.

use serde_json::{Map, Value, json};

use super::file::{BACKEND_KEYS, FILE_KEYS};

/// The schema of one key.
fn key(name: &str) -> Value {
    let text = |description: &str, example: &str| json!({"type": "string", "description": description, "examples": [example]});
    let flag = |description: &str| json!({"type": "boolean", "description": description, "examples": [true]});
    let time = |description: &str, example: &str| json!({"type": ["string", "integer"], "description": description, "examples": [example]});
    let list = |description: &str, example: &str| json!({"type": ["string", "array"], "items": {"type": "string"}, "description": description, "examples": [[example]]});
    match name {
        "confdir" => text("Directory with conf.d/ and templates/", "/etc/confd"),
        "prefix" => text("Key prefix for all resources", "/production"),
        "prefix_rule" => json!({
            "enum": ["replace", "join"], "examples": ["join"],
            "description": "How prefix combines with a resource's own prefix [replace]",
        }),
        "interval" => time(
            "How often every file is compared with its render; 0 turns it off [600s]",
            "10m",
        ),
        "watch" => flag("Keep watching for changes, which is the default"),
        "onetime" => flag("Render everything once and exit"),
        "noop" => flag("Show what would change, change nothing"),
        "sync-only" => flag("Write files, but run neither checks nor reloads"),
        "keep_stage_file" => flag("Leave staged files that did not pass their check"),
        "failure_mode" => json!({
            "enum": ["best-effort", "fail-fast"], "examples": ["fail-fast"],
            "description": "With onetime, whether to continue after a resource fails [best-effort]",
        }),
        "quiet_min" => time(
            "Time to wait for further changes [50ms, and none for the first after a quiet time]",
            "2s",
        ),
        "quiet_max" => time(
            "Maximum delay of a change while more keep arriving [1s]",
            "5s",
        ),
        "splay" => time(
            "Maximum extra delay of a change, different on each host [0s]",
            "10s",
        ),
        "check_cmd_timeout" => time("Timeout of check_cmd [30s]", "10s"),
        "reload_cmd_timeout" => time("Timeout of reload_cmd [60s]", "2m"),
        "startup_timeout" => time("How long onetime waits for the store [30s]", "10s"),
        "log_format" => json!({
            "enum": ["text", "json"], "examples": ["json"], "description": "Log format [text]",
        }),
        "log-level" => json!({
            "enum": ["error", "warn", "info", "debug", "trace"], "examples": ["debug"],
            "description": "Log level [info]",
        }),
        "state_dir" => text(
            "Directory for the state of applied files",
            "/var/lib/muster/confd",
        ),
        "secret_keyring" => text(
            "Armored PGP secret keys for decrypting values",
            "/etc/confd/secring.gpg",
        ),
        "listen" => text(
            "Address for /livez, /readyz, /status and /metrics",
            "127.0.0.1:9190",
        ),
        "stale_max" => time(
            "Fail /readyz while a file has been stale for longer than this [ready once all files were applied]",
            "5m",
        ),
        "publish_status" => flag("Publish this agent's status in the store [true]"),
        "status_name" => text("Host name in the status key", "web-1"),
        "backends" => json!({
            "type": "object", "additionalProperties": {"$ref": "#/$defs/backend"},
            "description": "Backends that resources name",
            "examples": [{"base": {"backend": "file", "file": ["/etc/confd/base.yaml"]}}],
        }),
        "exec" => text(
            "Command of the service that confd supervises",
            "nginx -g 'daemon off;'",
        ),
        "exec_signal" => text(
            "Signal sent to the service when a file changes [HUP]",
            "USR1",
        ),
        "exec_kill_timeout" => time(
            "How long the service may take to stop [10s at a restart]",
            "30s",
        ),
        "exec_env" => text(
            "File of NAME=value lines for the service's environment",
            "/run/confd/app.env",
        ),
        "env_from" => list(
            "Prefixes whose keys become the service's variables",
            "/app/",
        ),
        "backend" => json!({
            "enum": super::access::BACKENDS, "examples": ["consul"], "description": "Where keys come from [store]",
        }),
        "nodes" | "endpoints" => list(
            "Addresses of the backend's servers",
            "http://127.0.0.1:2379",
        ),
        "scheme" => text("URL scheme for nodes without one", "https"),
        "file" => list(
            "Files and directories of the file backend; later ones win",
            "/etc/confd/keys.yaml",
        ),
        "filter" => text(
            "Pattern for the file names to read in directories [*]",
            "*.yaml",
        ),
        "basic_auth" => flag("No effect: user and password are used whenever they are set"),
        "client_insecure" => flag("No effect"),
        "username" => text("User", "confd"),
        "password" => text("Password", "secret"),
        "client_cakeys" => text(
            "CA certificates to verify the server (PEM)",
            "/etc/confd/ca.pem",
        ),
        "client_cert" => text("Client certificate (PEM)", "/etc/confd/cert.pem"),
        "client_key" => text("Key of the client certificate (PEM)", "/etc/confd/key.pem"),
        "auth_token" => text("Token for Consul or Vault", "token"),
        "auth_type" => json!({
            "enum": ["token", "app-role", "app-id", "userpass", "github", "kubernetes", "cert"],
            "examples": ["app-role"], "description": "Vault auth method",
        }),
        "app_id" => text("With app-id: the application ID", "shop"),
        "user_id" => text("With app-id: the user ID", "web-1"),
        "role_id" => text("With app-role and kubernetes: the role", "web"),
        "secret_id" => text("With app-role: the role's secret", "secret"),
        "path" => text("Where the auth type is mounted", "approle"),
        "separator" => text("Path separator in Redis keys [/]", ":"),
        "srv_domain" => text("Domain whose SRV records name the servers", "example.com"),
        "srv_record" => text(
            "Full name of the SRV record",
            "_etcd-client._tcp.example.com",
        ),
        "table" => text("Table of the dynamodb backend; not supported", "t"),
        "poll_interval" => time(
            "Poll interval for backends without change notifications [10s]",
            "1m",
        ),
        "accept_partial" => flag(
            "Treat the keys visible in Consul, Vault or files as complete, even if some may be hidden",
        ),
        // Unreachable: a test checks that every key has a schema.
        _ => Value::Bool(true),
    }
}

pub(crate) fn schema() -> Value {
    let forms = |keys: &[&str]| -> Map<String, Value> {
        keys.iter()
            .map(|name| ((*name).to_owned(), key(name)))
            .collect()
    };
    json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": "confd.yaml, confd.toml",
        "description": "How confd works and where keys come from",
        "type": "object",
        "properties": forms(&[FILE_KEYS, BACKEND_KEYS].concat()),
        "additionalProperties": false,
        "$defs": {"backend": {
            "type": "object",
            "properties": forms(BACKEND_KEYS),
            "additionalProperties": false,
        }},
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::config::Args;

    #[test]
    fn every_key_has_a_schema_with_a_valid_example() {
        let home = tempfile::tempdir().unwrap();
        let schema = schema();
        for name in [FILE_KEYS, BACKEND_KEYS].concat() {
            let form = &schema["properties"][name];
            assert!(form["description"].is_string(), "{name}");
            let mut config = json!({name: form["examples"][0].clone()});
            // Some keys are valid only with a certain backend or together with other keys.
            let beside = match name {
                "backend" | "table" | "auth_type" | "client_cert" | "client_key"
                | "client_cakeys" => {
                    continue;
                }
                "exec_signal" | "exec_kill_timeout" | "exec_env" | "env_from" => {
                    json!({"exec": "x"})
                }
                "file" | "filter" => json!({"backend": "file", "file": ["/x"]}),
                _ => json!({}),
            };
            for (key, value) in beside.as_object().unwrap() {
                config[key] = value.clone();
            }
            let path = home.path().join("confd.yaml");
            std::fs::write(&path, config.to_string()).unwrap();
            let args = Args {
                confdir: Some(home.path().to_owned()),
                ..Args::default()
            };
            let read = args.resolve();
            assert!(read.is_ok(), "{config}: {:?}", read.err());
        }
    }
}
