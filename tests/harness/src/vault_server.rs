//! A real Vault of the test's own, which keeps its data in memory. `kv/` keeps one version of a secret, and `secret/` many.

use std::net::SocketAddr;
use std::process::Command;

use serde_json::{Value, json};

use crate::process::Process;
use crate::{http, port, programs, wait};

/// The server. Its methods panic if it refuses a request.
pub struct VaultServer {
    address: SocketAddr,
    root: String,
    unseal_key: String,
    _process: Process,
    _folder: tempfile::TempDir,
}

impl VaultServer {
    /// An unsealed server. Its policy `reader` may read and list both mounts.
    #[must_use]
    pub fn start() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let address = SocketAddr::from(([127, 0, 0, 1], port::free()));
        let settings = json!({
            "storage": {"inmem": {}},
            "listener": {"tcp": {"address": address.to_string(), "tls_disable": true}},
            "api_addr": format!("http://{address}"),
            "disable_mlock": true,
            "disable_clustering": true,
        });
        let path = folder.path().join("vault.json");
        std::fs::write(&path, settings.to_string()).expect("written");
        let mut command = Command::new(programs::vault());
        command.env_clear().env("HOME", folder.path());
        let process = Process::spawn("vault", command.args(["server", "-config"]).arg(path));
        wait::until("Vault", wait::LONG, || http::get(address, "/v1/sys/init"));
        let mut server = Self {
            address,
            root: String::new(),
            unseal_key: String::new(),
            _process: process,
            _folder: folder,
        };
        let keys = server.call(
            "PUT sys/init",
            &json!({"secret_shares": 1, "secret_threshold": 1}),
        );
        let text = |value: &Value| value.as_str().expect("text").to_owned();
        (server.root, server.unseal_key) = (text(&keys["root_token"]), text(&keys["keys"][0]));
        server.unseal();
        server.call("POST sys/mounts/kv", &json!({"type": "kv"}));
        server.call(
            "POST sys/mounts/secret",
            &json!({"type": "kv", "options": {"version": "2"}}),
        );
        let rights = json!({"capabilities": ["read", "list"]});
        let policy = json!({"path": {"kv/*": rights, "secret/*": rights}}).to_string();
        server.call("PUT sys/policies/acl/reader", &json!({"policy": policy}));
        wait::until("the versioned mount", wait::LONG, || {
            server.try_call("GET secret/config", &Value::Null)
        });
        server
    }

    /// Where its HTTP API is.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The token that may do everything.
    #[must_use]
    pub fn root(&self) -> &str {
        &self.root
    }

    /// Sends a request as root. `what` is a method, and a path below `/v1/`.
    ///
    /// # Errors
    /// The status and the body of a refusal.
    pub fn try_call(&self, what: &str, body: &Value) -> Result<Value, String> {
        let (what, body) = (what.replacen(' ', " /v1/", 1), body.to_string());
        let text = format!(
            "{what} HTTP/1.0\r\nHost: vault\r\nX-Vault-Token: {}\r\nContent-Length: {}\r\n\r\n{body}",
            self.root,
            body.len()
        );
        let response = http::request_within(self.address, &text, wait::LONG)?;
        match response.status {
            200..300 => Ok(serde_json::from_str(&response.body).unwrap_or_default()),
            status => Err(format!("{status} {}", response.body)),
        }
    }

    /// Like [`Self::try_call`], for a request that must succeed.
    #[track_caller]
    pub fn call(&self, what: &str, body: &Value) -> Value {
        self.try_call(what, body).expect(what)
    }

    /// Writes a secret with one field, `value`.
    pub fn put(&self, path: &str, value: &str) {
        let secret = json!({"value": value});
        match path.strip_prefix("secret/") {
            Some(rest) => self.call(
                &format!("POST secret/data/{rest}"),
                &json!({"data": secret}),
            ),
            None => self.call(&format!("POST {path}"), &secret),
        };
    }

    /// Makes it refuse all requests.
    pub fn seal(&self) {
        self.call("PUT sys/seal", &json!({}));
    }

    /// Returns once it serves.
    pub fn unseal(&self) {
        self.call("PUT sys/unseal", &json!({"key": self.unseal_key}));
        wait::until("an active Vault", wait::LONG, || {
            self.try_call("GET sys/mounts", &Value::Null)
        });
    }
}
