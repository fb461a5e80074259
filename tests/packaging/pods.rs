//! Pods of the manifests as containers of this machine's engine: they run as a Kubernetes node would run a pod's description, as
//! far as the shipped manifests use it. They reach each other by the names that Services would give them.

use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use end_to_end::docker::{Container, Engine, Spec};
use end_to_end::{http, programs, wait};
use serde_json::Value;

use crate::packaging::TIMEOUT;
use crate::packaging::images::Images;

/// The prefix of network names; the pid of the test and a number come after.
const PREFIX: &str = "muster-test-pods-";

/// Where pods reach each other.
pub(crate) struct Network {
    engine: Engine,
    name: String,
    images: Images,
}

impl Network {
    pub(crate) fn new() -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let engine = Engine::of_machine();
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        if number == 0 {
            sweep(&engine);
        }
        let name = format!("{PREFIX}{}-{number}", std::process::id());
        engine.run(&["network", "create", &name]).unwrap();
        Self {
            engine,
            name,
            images: Images::made(),
        }
    }

    /// A web server on it that no pod has anything to do with.
    pub(crate) fn web(&self) -> Container {
        let spec = Spec::of(&self.images.web);
        self.engine
            .start(&spec.option("--network").option(&self.name))
    }

    fn image(&self, named: &str) -> &str {
        match named.split(':').next() {
            Some("muster") => &self.images.muster,
            Some("nginx") => &self.images.nginx,
            _ => panic!("there is no image {named} here"),
        }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        let _ = self.engine.run(&["network", "rm", &self.name]);
    }
}

/// Removes the networks of runs whose process has exited.
fn sweep(engine: &Engine) {
    let filter = format!("name=^{PREFIX}");
    let listed = engine.run(&[
        "network",
        "ls",
        "--filter",
        &filter,
        "--format",
        "{{.Name}}",
    ]);
    for name in listed.unwrap_or_default().lines() {
        let pid = name
            .strip_prefix(PREFIX)
            .and_then(|rest| rest.split('-').next());
        if pid.is_some_and(|pid| !Path::new("/proc").join(pid).exists()) {
            let _ = engine.run(&["network", "rm", name]);
        }
    }
}

/// The volumes of a pod, folders of this machine. They outlive it, as claimed volumes do.
pub(crate) struct Volumes(tempfile::TempDir);

impl Volumes {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    /// The folder of a volume: root's, and writable for the pod's group.
    fn folder(&self, name: &str, group: &Value) -> PathBuf {
        let folder = self.0.path().join(name);
        if !folder.exists() {
            let made = programs::as_root("install")
                .args(["--directory", "--mode=2775", "--owner=0"])
                .arg(format!("--group={group}"))
                .arg(&folder)
                .status();
            assert!(made.unwrap().success(), "{}", folder.display());
        }
        folder
    }

    /// The folder of a ConfigMap.
    fn of_files(&self, name: &str, files: &[(String, String)]) -> PathBuf {
        let folder = self.0.path().join(name);
        for (place, text) in files {
            let file = folder.join(place);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, text).unwrap();
        }
        folder
    }
}

impl Drop for Volumes {
    fn drop(&mut self) {
        // Their content belongs to the pod's user.
        let _ = programs::as_root("rm")
            .arg("-rf")
            .arg(self.0.path())
            .status();
    }
}

/// A pod that runs.
pub(crate) struct Pod {
    /// In the order in which they are to end: its own, its sidecars, and the container that holds its namespaces.
    containers: Vec<Container>,
    description: Value,
    pub(crate) address: String,
}

impl Pod {
    /// Starts the pod `name` of a workload (Deployment, StatefulSet) of the manifest: sidecars first, each when the one before
    /// has started up, and then its own containers.
    #[track_caller]
    pub(crate) fn start(
        network: &Network,
        objects: &[Value],
        workload: &Value,
        name: &str,
        volumes: &Volumes,
    ) -> Self {
        let description = workload["spec"]["template"]["spec"].clone();
        let mut holder = Spec::of(&network.images.muster)
            .option("--network")
            .option(&network.name)
            .option("--hostname")
            .option(name)
            .arg("pause");
        for alias in names(objects, name) {
            holder = holder.option("--network-alias").option(&alias);
        }
        let holder = network.engine.start(&holder);
        let mut pod = Self {
            address: holder.address(),
            containers: vec![holder],
            description: description.clone(),
        };
        let list = |key: &str| description[key].as_array().cloned().unwrap_or_default();
        for container in list("initContainers") {
            assert_eq!(container["restartPolicy"], "Always", "a sidecar");
            pod.run(network, objects, &container, name, volumes);
            pod.wait_for(&container, "startupProbe");
        }
        for container in list("containers") {
            pod.run(network, objects, &container, name, volumes);
        }
        pod
    }

    fn run(
        &mut self,
        network: &Network,
        objects: &[Value],
        container: &Value,
        name: &str,
        volumes: &Volumes,
    ) {
        let holder = self.containers.last().unwrap();
        let shared = format!("container:{}", holder.id());
        let security = &self.description["securityContext"];
        let group = &security["fsGroup"];
        let user = format!("{}:{}", security["runAsUser"], security["runAsGroup"]);
        let mut options = vec![
            format!("--network={shared}"),
            format!("--user={user}"),
            format!("--group-add={group}"),
            // The node's probes count, not the image's.
            "--no-healthcheck".to_owned(),
        ];
        if self.description["shareProcessNamespace"] == true {
            options.push(format!("--pid={shared}"));
        }
        let own = &container["securityContext"];
        if own["readOnlyRootFilesystem"] == true {
            options.push("--read-only".to_owned());
        }
        if own["allowPrivilegeEscalation"] == false {
            options.push("--security-opt=no-new-privileges".to_owned());
        }
        for capability in words(&own["capabilities"]["drop"]) {
            options.push(format!("--cap-drop={capability}"));
        }
        if let Some(memory) = container["resources"]["limits"]["memory"].as_str() {
            // 256Mi there is 256m here.
            let memory = memory.trim_end_matches('i').to_lowercase();
            options.push(format!("--memory={memory}"));
        }
        for mount in container["volumeMounts"].as_array().into_iter().flatten() {
            let text = |key: &str| mount[key].as_str().unwrap();
            let at = text("mountPath");
            let name = text("name");
            options.push(match self.config_map(objects, name) {
                Some(files) => format!(
                    "--volume={}:{at}:ro",
                    volumes.of_files(name, &files).display()
                ),
                None => format!("--volume={}:{at}", volumes.folder(name, group).display()),
            });
        }
        for variable in container["env"].as_array().into_iter().flatten() {
            if let Some(value) = variable["value"].as_str() {
                options.push(format!(
                    "--env={}={value}",
                    variable["name"].as_str().unwrap()
                ));
            }
        }
        let mut command = words(&container["command"]);
        command.extend(words(&container["args"]));
        if container["command"].is_array() {
            options.push(format!("--entrypoint={}", command.remove(0)));
        }
        let image = network.image(container["image"].as_str().unwrap());
        let spec = options
            .iter()
            .fold(Spec::of(image), |spec, option| spec.option(option));
        let spec = command.iter().fold(spec, |spec, word| {
            spec.arg(&with_variables(word, container, name))
        });
        // Before those that began earlier.
        self.containers.insert(0, network.engine.start(&spec));
    }

    /// The files of the ConfigMap behind a volume, by their places in it, where it is one.
    fn config_map(&self, objects: &[Value], volume: &str) -> Option<Vec<(String, String)>> {
        let volumes = self.description["volumes"].as_array()?;
        let map = &volumes.iter().find(|one| one["name"] == *volume)?["configMap"];
        let name = map["name"].as_str()?;
        let is_it = |one: &&Value| one["kind"] == "ConfigMap" && one["metadata"]["name"] == *name;
        let data = &objects.iter().find(is_it).unwrap()["data"];
        let items = map["items"].as_array().unwrap().iter();
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let file = |item: &Value| (text(&item["path"]), text(&data[text(&item["key"])]));
        Some(items.map(file).collect())
    }

    /// Waits until all of its own containers are ready, according to their probes.
    #[track_caller]
    pub(crate) fn is_ready(&self) {
        for container in self.description["containers"].as_array().unwrap() {
            self.wait_for(container, "readinessProbe");
        }
    }

    /// Where a port of one of its containers is reached.
    pub(crate) fn port(&self, name: &str) -> SocketAddr {
        let all = ["initContainers", "containers"].map(|key| self.description[key].as_array());
        let ports = all
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|one| one["ports"].as_array());
        let port = ports.flatten().find(|port| port["name"] == *name).unwrap();
        format!("{}:{}", self.address, port["containerPort"])
            .parse()
            .unwrap()
    }

    #[track_caller]
    fn wait_for(&self, container: &Value, probe: &str) {
        let probe = &container[probe];
        let what = format!("{}: {probe}", container["name"]);
        wait::until(&what, TIMEOUT, || {
            let answered = if let Some(get) = probe["httpGet"].as_object() {
                let address = self.port(get["port"].as_str().unwrap());
                http::get(address, get["path"].as_str().unwrap()).and_then(|answer| {
                    match answer.status {
                        200 => Ok(()),
                        _ => Err(answer.body),
                    }
                })
            } else {
                let address = self.port(probe["tcpSocket"]["port"].as_str().unwrap());
                TcpStream::connect(address)
                    .map(drop)
                    .map_err(|cause| cause.to_string())
            };
            answered.map_err(|reason| format!("{reason}\n{}", self.logs()))
        });
    }

    /// The last words of all its containers.
    pub(crate) fn logs(&self) -> String {
        let logs = self.containers.iter().map(Container::logs);
        logs.collect::<Vec<_>>().join("\n---\n")
    }

    /// Ends it as a node does: its own containers first, and its sidecars behind them.
    pub(crate) fn end(self) {
        let grace = self.description["terminationGracePeriodSeconds"]
            .as_u64()
            .unwrap_or(30);
        for container in &self.containers {
            container.docker(&["stop", "--time", &grace.to_string()]);
            assert_eq!(
                container.inspect("{{.State.ExitCode}}").unwrap(),
                "0",
                "{}",
                container.logs()
            );
        }
    }
}

/// The names that the manifest's Services give a pod. All that they select are pods of one kind here.
fn names(objects: &[Value], pod: &str) -> Vec<String> {
    let services = objects.iter().filter(|object| object["kind"] == "Service");
    let name = |service: &Value| {
        let name = service["metadata"]["name"].as_str().unwrap();
        match service["spec"]["clusterIP"] == "None" {
            true => format!("{pod}.{name}"),
            false => name.to_owned(),
        }
    };
    services.map(name).collect()
}

/// A word of a command, with the pod's variables expanded.
fn with_variables(word: &str, container: &Value, pod: &str) -> String {
    let variables = container["env"].as_array().into_iter().flatten();
    let of_pod = variables
        .filter(|variable| variable["valueFrom"]["fieldRef"]["fieldPath"] == "metadata.name");
    of_pod.fold(word.to_owned(), |word, variable| {
        word.replace(&format!("$({})", variable["name"].as_str().unwrap()), pod)
    })
}

fn words(list: &Value) -> Vec<String> {
    let list = list.as_array().into_iter().flatten();
    list.map(|word| word.as_str().unwrap().to_owned()).collect()
}
