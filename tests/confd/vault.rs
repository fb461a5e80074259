//! confd against a real Vault.

use std::net::SocketAddr;
use std::process::Command;

use end_to_end::confdir::Confdir;
use end_to_end::nginx::Nginx;
use end_to_end::process::Process;
use end_to_end::vault_server::VaultServer;
use end_to_end::{port, wait};
use serde_json::{Value, json};

use super::MUSTER;

/// A confd that prints the `values` of the secrets below `folder` into `out`.
fn confd(node: SocketAddr, login: &str, folder: &str, values: &str) -> (Confdir, Process) {
    let confdir = Confdir::new();
    let get = |name: &str| format!("{{{{ getv(key='{folder}{name}', default='-') }}}}");
    let template: String = values.split(' ').map(get).collect();
    confdir.add("out", folder, &template, "");
    let mut command = Command::new(MUSTER);
    let flags = format!("confd --backend vault --node http://{node} --poll-interval 200ms {login}");
    command
        .args(flags.split(' '))
        .arg("--confdir")
        .arg(confdir.path());
    command.arg("--state-dir").arg(confdir.path().join("state"));
    let process = Process::spawn("confd", &mut command);
    (confdir, process)
}

#[test]
fn a_proxy_need_not_pass_list_and_its_own_errors_empty_no_file() {
    let (vault, prefix) = (VaultServer::start(), Confdir::new());
    vault.put("kv/app/a", "1");
    vault.put("kv/app/more/b", "2");
    let main = format!(
        "pid nginx.pid;\nevents {{}}\nhttp {{ access_log off; server {{ listen 127.0.0.1:PORT; location / {{\n\
         if ($request_method = LIST) {{ return 405 '{{\"code\":405}}'; }}\n\
         if (-f {0}/405$uri) {{ return 405 '{{\"code\":405}}'; }}\n\
         if (-f {0}/404$uri) {{ return 404 '{{\"code\":404}}'; }}\n\
         proxy_pass http://{1}; }} }} }}\n",
        prefix.path().display(),
        vault.address()
    );
    let proxy = Nginx::start(prefix.path(), &format!("user root;\n{main}"), port::free());
    let login = format!("--auth-token {}", vault.root());
    let (confdir, mut process) = confd(proxy.address(), &login, "/kv/app/", "a more/b");
    confdir.becomes("out", "12");
    for status in ["405", "404"] {
        let folder = prefix.path().join(status).join("v1/kv/app");
        std::fs::create_dir_all(&folder).expect("a folder");
        std::fs::write(folder.join("more"), "").expect("written");
        process.wait_line(&format!("status {status}"), wait::LONG);
        assert_eq!(confdir.rendered("out").as_deref(), Some("12"));
        std::fs::remove_file(folder.join("more")).expect("removed");
    }
    vault.call("DELETE kv/app/more/b", &Value::Null);
    confdir.becomes("out", "1-");
}

#[test]
fn folders_named_data_and_metadata_are_read() {
    let vault = VaultServer::start();
    for (path, value) in [("data/a", "1"), ("metadata/b", "2"), ("other/c", "3")] {
        vault.put(&format!("secret/{path}"), value);
    }
    let login = format!("--auth-token {}", vault.root());
    let (confdir, _process) = confd(
        vault.address(),
        &login,
        "/secret/",
        "data/a metadata/b other/c",
    );
    confdir.becomes("out", "123");
    let (verbatim, _process) = confd(
        vault.address(),
        &login,
        "/secret/data/other/c",
        "/data/value",
    );
    verbatim.becomes("out", "3");
}

#[test]
fn the_usual_policy_for_a_folder_needs_no_slash_in_the_keys() {
    let vault = VaultServer::start();
    vault.put("secret/app/a", "1");
    let policy = r#"path "secret/data/app/*" { capabilities = ["read"] }
        path "secret/metadata/app/*" { capabilities = ["list"] }"#;
    vault.call("PUT sys/policies/acl/reader", &json!({"policy": policy}));
    let login = approle_flags(&add_role(&vault, json!({})), &new_secret_id(&vault));
    let (confdir, _process) = confd(vault.address(), &login, "/secret/app", "/a");
    confdir.becomes("out", "1");
}

/// Creates an AppRole that may read the secrets, and returns its id.
fn add_role(vault: &VaultServer, mut settings: Value) -> Value {
    vault.call("POST sys/auth/approle", &json!({"type": "approle"}));
    settings["token_policies"] = json!(["reader"]);
    vault.call("POST auth/approle/role/app", &settings);
    vault.call("GET auth/approle/role/app/role-id", &Value::Null)["data"]["role_id"].take()
}

fn new_secret_id(vault: &VaultServer) -> Value {
    vault.call("POST auth/approle/role/app/secret-id", &json!({}))["data"]["secret_id"].take()
}

fn approle_flags(role: &Value, secret: &Value) -> String {
    format!("--auth-type app-role --role-id {role} --secret-id {secret}").replace('"', "")
}

#[test]
fn a_token_outlasts_a_seal_at_the_time_of_its_renewal() {
    const PERIOD: u64 = 24;
    let vault = VaultServer::start();
    vault.put("kv/app/a", "1");
    let role = add_role(
        &vault,
        json!({"token_period": PERIOD, "secret_id_num_uses": 1}),
    );
    let by_role = approle_flags(&role, &new_secret_id(&vault));
    let created = vault.call(
        "POST auth/token/create",
        &json!({"period": PERIOD.to_string(), "policies": ["reader"]}),
    );
    let by_token = format!("--auth-token {}", created["auth"]["client_token"]).replace('"', "");
    let mut agents =
        [by_token, by_role].map(|login| confd(vault.address(), &login, "/kv/app/", "a"));
    for (confdir, _) in &agents {
        confdir.becomes("out", "1");
    }
    // Both tokens exist by now, so they expire before this time unless they are renewed.
    let expiry = std::time::Instant::now() + std::time::Duration::from_secs(PERIOD + 1);
    // A long outage would slow confd's retries down, so the seal comes shortly before the renewal is due.
    std::thread::sleep(std::time::Duration::from_secs(PERIOD * 2 / 3 - 4));
    vault.seal();
    for (_, process) in &mut agents {
        process.wait_line("cannot extend the token", wait::LONG);
    }
    vault.unseal();
    std::thread::sleep(expiry.saturating_duration_since(std::time::Instant::now()));
    vault.put("kv/app/a", "2");
    for (confdir, _) in &agents {
        confdir.becomes("out", "2");
    }
}

#[test]
fn an_expired_secret_id_does_not_lock_the_role_for_other_hosts() {
    let vault = VaultServer::start();
    vault.put("kv/app/a", "1");
    let role = add_role(&vault, json!({}));
    let expired = approle_flags(&role, &json!("expired"));
    let (confdir, mut process) = confd(vault.address(), &expired, "/kv/app/", "a");
    process.wait_line("sys/locked-users", wait::LONG);
    // Each new set of keys opens the backend again.
    for number in 0..6 {
        confdir.add(
            &format!("more{number}"),
            &format!("/kv/more{number}/"),
            "text",
            "",
        );
        std::thread::sleep(std::time::Duration::from_millis(500));
    }
    // A script that starts confd until it succeeds.
    process.kill();
    for start in 0..6 {
        let mut command = Command::new(MUSTER);
        let flags = format!(
            "confd --onetime --backend vault --node http://{} {expired}",
            vault.address()
        );
        command
            .args(flags.split(' '))
            .arg("--confdir")
            .arg(confdir.path());
        command.arg("--state-dir").arg(confdir.path().join("state"));
        let reason = if start < 2 {
            "sys/locked-users"
        } else {
            "vault-refusals"
        };
        Process::spawn("confd", &mut command).wait_line(reason, wait::LONG);
    }
    let valid = approle_flags(&role, &new_secret_id(&vault));
    let (other, _process) = confd(vault.address(), &valid, "/kv/app/", "a");
    other.becomes("out", "1");
}
