//! confd against a real Vault.

use std::net::SocketAddr;
use std::process::Command;

use end_to_end::confdir::Confdir;
use end_to_end::nginx::Nginx;
use end_to_end::process::Process;
use end_to_end::vault_server::VaultServer;
use end_to_end::{port, wait};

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
    vault.call("DELETE kv/app/more/b", &serde_json::Value::Null);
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
