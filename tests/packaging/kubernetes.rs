//! The manifests fit the schemas of the oldest Kubernetes that they support, and the sidecar's resource protects nginx.
//! `tests/kubernetes/` runs the manifests on a real cluster.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Output};

use end_to_end::agents::Agent;
use end_to_end::confdir::Confdir;
use end_to_end::process::{Process, Signal};
use end_to_end::store::{Store, StoreKind};
use end_to_end::{http, port, programs, wait};
use serde_json::Value;

use crate::packaging::{MUSTER, TIMEOUT, shipped};

/// The first version in which a `preStop` hook can sleep without a shell.
const VERSION: &str = "1.30";

fn manifests() -> Vec<std::path::PathBuf> {
    let folder = std::fs::read_dir(shipped("kubernetes")).unwrap();
    let mut files: Vec<_> = folder.map(|file| file.unwrap().path()).collect();
    files.sort();
    assert!(files.len() >= 2, "{files:?}");
    files
}

fn validate(file: &Path) -> Output {
    Command::new("python3")
        .args(["-m", "kubernetes_validate", "--strict", "-k", VERSION])
        .arg(file)
        .env(
            "PYTHONPATH",
            programs::client_packages("kubernetes_validate"),
        )
        .output()
        .unwrap_or_else(|error| panic!("python3: {error} (make deps installs it)"))
}

/// The objects of a manifest.
fn objects(name: &str) -> Vec<Value> {
    use serde::Deserialize as _;
    let text = std::fs::read_to_string(shipped("kubernetes").join(name)).unwrap();
    serde_yaml::Deserializer::from_str(&text)
        .map(|document| Value::deserialize(document).unwrap())
        .collect()
}

fn kind<'a>(objects: &'a [Value], kind: &str) -> &'a Value {
    let found = objects.iter().find(|object| object["kind"] == kind);
    found.unwrap_or_else(|| panic!("no {kind}"))
}

#[test]
fn every_manifest_fits_the_schema() {
    for file in manifests() {
        let output = validate(&file);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{}: {stderr}", file.display());
        // The validator can fail.
        let invalid = tempfile::NamedTempFile::with_suffix(".yaml").unwrap();
        let text = std::fs::read_to_string(&file).unwrap();
        std::fs::write(invalid.path(), text.replace("metadata:", "metadatum:")).unwrap();
        assert!(!validate(invalid.path()).status.success());
    }
}

/// The test cluster's network ignores policies, so this compares the policy with the manifests.
#[test]
fn the_network_policy_admits_only_members_and_the_shipped_clients() {
    let store = objects("store.yaml");
    let policy = &kind(&store, "NetworkPolicy")["spec"];
    let labels = |workload: &Value| workload["spec"]["template"]["metadata"]["labels"].clone();
    let member = labels(kind(&store, "StatefulSet"));
    assert_eq!(policy["podSelector"]["matchLabels"], member);
    let open_ports = |labels: &Value| -> Vec<u64> {
        let selects = |peer: &Value| {
            let wanted = peer["podSelector"]["matchLabels"].as_object().unwrap();
            wanted.iter().all(|(name, value)| labels[name] == *value)
        };
        let rules = policy["ingress"].as_array().unwrap().iter();
        let rules = rules.filter(|rule| {
            rule["from"]
                .as_array()
                .is_none_or(|peers| peers.iter().any(selects))
        });
        let ports = rules.flat_map(|rule| rule["ports"].as_array().unwrap());
        ports.map(|port| port["port"].as_u64().unwrap()).collect()
    };
    assert_eq!(open_ports(&Value::Null), [2381]);
    assert_eq!(open_ports(&member), [2379, 2380, 2381]);
    for file in ["register.yaml", "sidecar.yaml", "exec.yaml"] {
        let client = labels(kind(&objects(file), "Deployment"));
        assert_eq!(open_ports(&client), [2379, 2381], "{file}");
    }
}

/// The sidecar's resource and template, with this machine's nginx.
#[test]
fn the_sidecar_leaves_no_file_on_which_nginx_cannot_restart() {
    let (store, confdir) = (
        Store::start(StoreKind::Muster(MUSTER.into())),
        Confdir::new(),
    );
    let (sidecar, folder) = (objects("sidecar.yaml"), confdir.path().join("out"));
    let address = SocketAddr::from(([127, 0, 0, 1], port::free()));
    let file = |name: &str| {
        let text = kind(&sidecar, "ConfigMap")["data"][name].as_str().unwrap();
        let own = format!(" {}/", folder.display());
        let text = text.replace(" /tmp/", &own).replace(" /config/", &own);
        text.replace("0.0.0.0:8080", &address.to_string())
    };
    let template = file("nginx.conf.tera");
    confdir.write("conf.d/nginx.yaml", &file("nginx.yaml"));
    confdir.write("templates/nginx.conf.tera", &template);
    let mut confd = Agent::confd(MUSTER, confdir.path(), &store.endpoint()).started();
    let good = wait::until("the first file", TIMEOUT, || {
        confdir.rendered("nginx.conf").ok_or_else(String::new)
    });
    // nginx does not run, and rejects nothing.
    confdir.write(
        "templates/nginx.conf.tera",
        &format!("{template}mistake;\n"),
    );
    confd.process().wait_line("unknown directive", TIMEOUT);
    assert_eq!(confdir.rendered("nginx.conf"), Some(good));
    let mut command = Command::new(programs::system("nginx"));
    command.args(["-e", "stderr", "-g", "daemon off;", "-c"]);
    let mut nginx = Process::spawn("nginx", command.arg(confdir.output("nginx.conf")));
    wait::until("nginx", TIMEOUT, || http::get(address, "/"));
    confd.stop();

    // The node crashes, and the init container runs again.
    nginx.signal(Signal::TERM);
    nginx.wait_exit(TIMEOUT);
    confdir.write("out/nginx.pid", &nginx.pid().to_string());
    confdir.write(
        "templates/nginx.conf.tera",
        &format!("{template}# changed\n"),
    );
    let first = &kind(&sidecar, "Deployment")["spec"]["template"]["spec"]["initContainers"][0];
    let script = first["command"][2].as_str().unwrap();
    let script = script
        .replace("muster", MUSTER)
        .replace(" /config/", &format!(" {}/", folder.display()));
    let once = Agent::confd(MUSTER, confdir.path(), &store.endpoint())
        .with(&["--onetime"])
        .command();
    let output = Command::new("sh")
        .args(["-c", &script, "sh"])
        .args(once.get_args())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(
        confdir
            .rendered("nginx.conf")
            .unwrap()
            .contains("# changed")
    );
}
