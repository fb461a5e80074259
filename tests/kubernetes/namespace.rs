//! A Kubernetes namespace for one test, with the `kubectl` commands that the tests need.

use std::net::SocketAddr;
use std::process::Command;
use std::time::SystemTime;

use end_to_end::wait;
use serde_json::Value;

use super::TIMEOUT;
use crate::packaging::shipped;

/// Deleted with its content when dropped.
pub(super) struct Namespace(String);

impl Namespace {
    pub(super) fn create(name: &str) -> Self {
        let namespace = Self::of_guide(name);
        namespace.kubectl(&["create", "namespace", name]);
        namespace
    }

    /// A namespace that the guide's commands create.
    pub(super) fn of_guide(name: &str) -> Self {
        // Without this check, the tests would use whichever cluster the developer's kubectl knows.
        assert!(
            std::env::var_os("MUSTER_TEST_CLUSTER").is_some(),
            "this test needs the cluster of dev/scripts/kubernetes.sh\nhint: run `make tier TIER=kubernetes`"
        );
        Self(name.to_owned())
    }

    /// Returns the output, or the error output if the command fails.
    pub(super) fn try_kubectl(&self, words: &[&str]) -> Result<String, String> {
        let mut command = Command::new("kubectl");
        let output = command.args(["--namespace", &self.0]).args(words).output();
        let output = output.map_err(|error| format!("kubectl: {error}"))?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() {
            Ok(text(&output.stdout))
        } else {
            Err(text(&output.stderr))
        }
    }

    #[track_caller]
    pub(super) fn kubectl(&self, words: &[&str]) -> String {
        let output = self.try_kubectl(words);
        output.unwrap_or_else(|error| panic!("kubectl {words:?}: {error}"))
    }

    /// Applies a shipped file as it is. A warning of Pod Security fails the test.
    pub(super) fn apply(&self, file: &str) {
        let path = shipped("kubernetes").join(file);
        self.kubectl(&[
            "apply",
            "--warnings-as-errors",
            "-f",
            path.to_str().unwrap(),
        ]);
    }

    pub(super) fn get(&self, object: &str) -> Value {
        serde_json::from_str(&self.kubectl(&["get", object, "--output=json"])).unwrap()
    }

    pub(super) fn shell(&self, pod: &str, container: &str, line: &str) {
        self.kubectl(&["exec", pod, "-c", container, "--", "sh", "-c", line]);
    }

    /// The cluster address and first port of a Service.
    pub(super) fn service(&self, name: &str) -> SocketAddr {
        let spec = &self.get(&format!("service/{name}"))["spec"];
        let address = spec["clusterIP"].as_str().unwrap();
        let port = &spec["ports"][0]["port"];
        format!("{address}:{port}").parse().unwrap()
    }

    /// The pods of an application, including those that are being stopped.
    pub(super) fn pods(&self, app: &str) -> Vec<Value> {
        let all = self.get("pods");
        let is_of_app = |pod: &&Value| pod["metadata"]["labels"]["app.kubernetes.io/name"] == app;
        let all = all["items"].as_array().unwrap();
        all.iter().filter(is_of_app).cloned().collect()
    }

    /// Waits until the application has exactly this many pods, and all of them are ready.
    #[track_caller]
    pub(super) fn wait_for_pods(&self, app: &str, count: usize) -> Vec<Value> {
        self.wait_for_pods_other_than(app, count, &[])
    }

    #[track_caller]
    fn wait_for_pods_other_than(&self, app: &str, count: usize, old: &[Value]) -> Vec<Value> {
        let uid = |pod: &Value| pod["metadata"]["uid"].clone();
        let is_new = |pod: &Value| old.iter().all(|old| uid(old) != uid(pod));
        wait::until(&format!("{count} ready pods of {app}"), TIMEOUT, || {
            let pods = self.pods(app);
            let is_done =
                pods.len() == count && pods.iter().all(|pod| is_ready(pod) && is_new(pod));
            let names = pods.iter().map(name_of).collect::<Vec<_>>().join(" ");
            is_done.then_some(pods).ok_or(names)
        })
    }

    /// Waits until a Service sends requests to this many pods.
    #[track_caller]
    pub(super) fn wait_for_endpoints(&self, service: &str, count: usize) {
        wait::until(&format!("{count} endpoints of {service}"), TIMEOUT, || {
            let subsets = &self.get(&format!("endpoints/{service}"))["subsets"];
            let ready = subsets[0]["addresses"].as_array().map_or(0, Vec::len);
            (ready == count).then_some(()).ok_or(subsets.to_string())
        });
    }

    #[track_caller]
    pub(super) fn wait_for_log(&self, pod: &Value, container: &str, text: &str) {
        wait::until(
            &format!("{text} in the log of {container}"),
            TIMEOUT,
            || {
                let log = self.try_kubectl(&["logs", name_of(pod), "-c", container])?;
                log.contains(text).then_some(()).ok_or(log)
            },
        );
    }

    /// Runs a rolling update, and returns when the last old pod is gone.
    #[track_caller]
    pub(super) fn roll(&self, kind: &str, app: &str) {
        let old = self.pods(app);
        self.kubectl(&["rollout", "restart", kind, app]);
        self.wait_for_pods_other_than(app, old.len(), &old);
    }

    /// Makes kubelet update the mounted ConfigMaps and Secrets now: it does so whenever a pod's description changes.
    pub(super) fn refresh_volumes(&self) {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis();
        let annotation = format!("refreshed={now}");
        self.kubectl(&["annotate", "pods", "--all", "--overwrite", &annotation]);
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let logs = "logs --selector=app.kubernetes.io/name --all-containers --prefix --ignore-errors --timestamps --tail=25";
            for line in ["get pods --output=wide", "events --types=Warning", logs] {
                let (Ok(text) | Err(text)) = self.try_kubectl(&line.split(' ').collect::<Vec<_>>());
                eprintln!("{text}");
            }
        }
        // Waits for the pods, so that their end does not fall into the next test's measurements. The namespace takes longer.
        let _ = self.try_kubectl(&["delete", "namespace", &self.0, "--wait=false"]);
        let _ = self.try_kubectl(&["wait", "--for=delete", "pods", "--all", "--timeout=300s"]);
    }
}

pub(super) fn name_of(pod: &Value) -> &str {
    pod["metadata"]["name"].as_str().unwrap()
}

pub(super) fn is_ready(pod: &Value) -> bool {
    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    pod["metadata"]["deletionTimestamp"].is_null()
        && conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

/// How often the pod's containers and sidecars have restarted.
pub(super) fn restarts(pod: &Value) -> u64 {
    let lists =
        ["initContainerStatuses", "containerStatuses"].map(|key| pod["status"][key].as_array());
    let statuses = lists.into_iter().flatten().flatten();
    statuses
        .filter_map(|status| status["restartCount"].as_u64())
        .sum()
}
