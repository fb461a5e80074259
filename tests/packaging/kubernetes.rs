//! The manifests fit Kubernetes' own schemas, and the pods that they describe work: containers of this machine's engine run as a
//! node would run them, by the same commands, as the same user, on the same read-only file systems.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Output};

use end_to_end::agents::Agent;
use end_to_end::confdir::Confdir;
use end_to_end::etcdctl::{Etcdctl, Release};
use end_to_end::process::Process;
use end_to_end::store::{Store, StoreKind};
use end_to_end::{http, port, programs, wait, web};
use serde_json::Value;

use crate::packaging::pods::{Network, Pod, Volumes};
use crate::packaging::{MUSTER, TIMEOUT, shipped};

/// The first version that starts a sidecar as one.
const VERSION: &str = "1.29";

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
    let mut command = Command::new(programs::system("nginx"));
    command.args(["-e", "stderr", "-g", "daemon off;", "-c"]);
    let mut nginx = Process::spawn("nginx", command.arg(confdir.output("nginx.conf")));
    wait::until("nginx", TIMEOUT, || http::get(address, "/"));
    confdir.write(
        "templates/nginx.conf.tera",
        &format!("{template}mistake;\n"),
    );
    nginx.wait_line("unknown directive", TIMEOUT);
    confdir.becomes("nginx.conf", &good);
    confd.stop();
}

fn client(pod: &Pod) -> Etcdctl {
    Etcdctl::new(Release::V3_5, &format!("http://{}", pod.port("client")))
}

/// Requests through the front end reach exactly these servers.
#[track_caller]
fn answer(front: &Pod, servers: &[&end_to_end::docker::Container]) {
    let expected: std::collections::BTreeSet<String> = servers
        .iter()
        .map(|one| one.short_id().to_owned())
        .collect();
    wait::until("the servers to answer", TIMEOUT, || {
        web::are_behind(front.port("http"), &expected)
            .map_err(|reason| format!("{reason}\n{}", front.logs()))
    });
}

/// All members of the store are replaced one after the other, as by a rolling update: each comes back at another address, with its
/// own data. A front end beside them finds the registered services.
#[test]
#[ignore = "run by `make long`"]
fn the_pods_are_a_cluster_and_its_front_end() {
    let network = Network::new();
    let store = objects("store.yaml");
    let set = kind(&store, "StatefulSet");
    let name = |at: usize| format!("{}-{at}", set["metadata"]["name"].as_str().unwrap());
    assert_eq!(set["spec"]["replicas"], 3);
    let volumes = [(); 3].map(|()| Volumes::new());
    let start = |at: usize| Pod::start(&network, &store, set, &name(at), &volumes[at]);
    let mut members: Vec<Pod> = (0..3).map(start).collect();
    for member in &members {
        member.is_ready();
    }
    assert_eq!(client(&members[0]).run(&["put", "/a", "1"]), "OK\n");

    let sidecar = objects("sidecar.yaml");
    let files = Volumes::new();
    let front = Pod::start(
        &network,
        &sidecar,
        kind(&sidecar, "Deployment"),
        "front",
        &files,
    );
    front.is_ready();
    let servers = [network.web(), network.web()];
    let register = |server: &end_to_end::docker::Container| {
        let endpoints: Vec<String> = members
            .iter()
            .map(|member| member.port("client").to_string())
            .collect();
        let mut command = Command::new(MUSTER);
        command
            .args(["ctl", "service", "register", "web", "--port", "8080"])
            .args(["--address", &server.address(), "--id", server.short_id()])
            .args(["--endpoints", &endpoints.join(",")]);
        Process::spawn("muster ctl service register", &mut command)
    };
    let first = register(&servers[0]);
    answer(&front, &[&servers[0]]);
    let second = register(&servers[1]);
    answer(&front, &[&servers[0], &servers[1]]);
    drop((first, second));

    for at in (0..3).rev() {
        let member = members.remove(at);
        let address = member.address.clone();
        member.end();
        let value = format!("without {at}");
        wait::until("the other members to keep serving", TIMEOUT, || {
            client(&members[0]).try_run(&["put", "/a", &value])
        });
        // Its address belongs to another container by the time it comes back.
        let _other = network.web();
        members.insert(at, start(at));
        assert_ne!(members[at].address, address, "somewhere else");
        members[at].is_ready();
        let output = client(&members[at]).run(&["get", "/a", "--print-value-only"]);
        assert_eq!(output, format!("{value}\n"));
    }

    // One loses its volume, and is replaced as the manifest describes.
    let name = name(2);
    members.remove(2).end();
    let first = client(&members[0]);
    let listed = first.run(&["member", "list"]);
    let lost = listed.lines().find(|line| line.contains(&name)).unwrap();
    // The other members have just restarted, and changes need stable connections.
    let change =
        |words: &[&str]| wait::until("a healthy cluster", TIMEOUT, || first.try_run(words));
    change(&["member", "remove", lost.split(',').next().unwrap()]);
    let url = format!("--peer-urls=http://{name}.muster-store-peers:2380");
    change(&["member", "add", &name, &url]);
    let exists = with_state(set, "existing");
    let empty = Volumes::new();
    let replaced = Pod::start(&network, &store, &exists, &name, &empty);
    replaced.is_ready();
    let output = client(&replaced).run(&["get", "/a", "--print-value-only"]);
    assert_eq!(output, "without 0\n");
    front.end();
}

/// The manifest after `kubectl set env`.
fn with_state(set: &Value, state: &str) -> Value {
    let mut set = set.clone();
    let variables = &mut set["spec"]["template"]["spec"]["containers"][0]["env"];
    let variables = variables.as_array_mut().unwrap();
    let named = |one: &&mut Value| one["name"] == "ETCD_INITIAL_CLUSTER_STATE";
    variables.iter_mut().find(named).unwrap()["value"] = state.into();
    set
}
