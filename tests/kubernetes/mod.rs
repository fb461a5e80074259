//! The files of `deploy/kubernetes/` and their guide, on the real cluster that `make tier TIER=kubernetes` starts with
//! `dev/scripts/kubernetes.sh`. The tests run on its node, one at a time, and print how many requests failed in each event.

mod namespace;
mod requests;

use std::process::Command;
use std::time::Duration;

use end_to_end::{programs, wait};
use serde_json::{Value, json};

use self::namespace::{Namespace, is_ready, name_of, restarts};
use self::requests::{Target, measure, without_failures};
use crate::guides::script::{self, Block, Kind, Shell};
use crate::packaging::output_of;

/// For each step. Kubernetes may take 90 s to update a mounted Secret, and the machine may be busy.
const TIMEOUT: Duration = Duration::from_secs(300);
/// How often each event is measured.
const RUNS: usize = 3;

/// A store, the application and the proxy with its sidecar.
struct Site {
    namespace: Namespace,
    /// The application through nginx, whose upstream confd writes.
    front: Target,
    /// The control: the application through its Kubernetes Service.
    control: Target,
}

impl Site {
    fn start(name: &str) -> Self {
        let namespace = Namespace::create(name);
        namespace.apply("store.yaml");
        namespace.wait_for_pods("muster-store", 3);
        namespace.apply("register.yaml");
        namespace.apply("sidecar.yaml");
        namespace.wait_for_pods("front", 2);
        let site = Self::of(namespace);
        site.wait_for_instances(2);
        site
    }

    fn of(namespace: Namespace) -> Self {
        Self {
            front: Target::get("nginx with confd", namespace.service("front")),
            control: Target::get("Kubernetes Service", namespace.service("web")),
            namespace,
        }
    }

    /// Waits until the application has this many pods, and requests reach exactly those.
    #[track_caller]
    fn wait_for_instances(&self, count: usize) {
        let pods = self.namespace.wait_for_pods("web", count);
        self.wait_for_responses_of(&pods);
    }

    #[track_caller]
    fn wait_for_responses_of(&self, pods: &[Value]) {
        for proxy in self.namespace.pods("front") {
            let address = format!("{}:8080", proxy["status"]["podIP"].as_str().unwrap());
            Target::get("one nginx", address.parse().unwrap()).wait_for_responses_of(pods);
        }
        self.front.wait_for_responses_of(pods);
        self.control.wait_for_responses_of(pods);
    }

    #[track_caller]
    fn without_failures(&self, event: &str, act: impl FnOnce()) {
        without_failures(event, &[&self.front, &self.control], act);
    }

    fn scale(&self, workload: &str, replicas: usize) {
        self.namespace
            .kubectl(&["scale", workload, &format!("--replicas={replicas}")]);
    }

    fn update_application(&self) {
        self.namespace.roll("deployment", "web");
        self.wait_for_instances(2);
    }

    /// Kills the sidecar of each proxy in turn, and waits until that pod is ready again.
    fn kill_confd(&self) {
        for pod in self.namespace.pods("front") {
            let name = name_of(&pod);
            self.namespace
                .shell(name, "nginx", "kill -KILL $(pidof muster)");
            wait::until("a ready pod with a new confd", TIMEOUT, || {
                let now = self.namespace.get(&format!("pod/{name}"));
                let is_back = restarts(&now) == restarts(&pod) + 1 && is_ready(&now);
                is_back.then_some(()).ok_or(now["status"].to_string())
            });
            self.namespace.wait_for_endpoints("front", 2);
        }
    }

    /// Replaces the template in the ConfigMap.
    fn set_template(&self, template: &str) {
        let patch = json!({"data": {"nginx.conf.tera": template}}).to_string();
        self.namespace
            .kubectl(&["patch", "configmap/front-confd", "--patch", &patch]);
        self.namespace.refresh_volumes();
    }

    /// Makes the template invalid, first for confd and then for nginx's check, and calls `act` while each error is reported.
    fn with_invalid_templates(&self, act: impl Fn(&str)) {
        let config_map = self.namespace.get("configmap/front-confd");
        let valid = config_map["data"]["nginx.conf.tera"].as_str().unwrap();
        for (line, error) in [
            ("{{ no_such_function() }}", "no_such_function"),
            ("no_such_directive;", "unknown directive"),
        ] {
            self.without_failures(&format!("the template gets `{line}`"), || {
                self.set_template(&format!("{valid}{line}\n"));
                for pod in self.namespace.pods("front") {
                    self.namespace.wait_for_log(&pod, "confd", error);
                }
            });
            act(line);
        }
    }
}

#[test]
fn the_cluster_enforces_pod_security_and_cannot_change_the_kernel() {
    let namespace = Namespace::create("security");
    let plain_pod = ["run", "plain", "--image=nginx:stable", "--dry-run=server"];
    let refusal = wait::until("a refusal by Pod Security", TIMEOUT, || {
        // A new namespace first lacks its service account.
        let refusal = namespace.try_kubectl(&plain_pod).unwrap_err();
        if refusal.contains("PodSecurity") {
            Ok(refusal)
        } else {
            Err(refusal)
        }
    });
    assert!(refusal.contains("restricted"), "{refusal}");
    for path in ["/proc/sys/vm", "/proc/sys/kernel", "/proc/sys/fs", "/sys"] {
        let flags = rustix::fs::statvfs(path).unwrap().f_flag;
        let is_read_only = flags.contains(rustix::fs::StatVfsMountFlags::RDONLY);
        assert!(is_read_only, "{path}");
    }
}

#[test]
fn no_request_fails_in_a_rolling_update() {
    let site = Site::start("updates");
    let namespace = &site.namespace;
    namespace.apply("exec.yaml");
    namespace.wait_for_pods("front-exec", 2);
    let exec = Target::get("nginx under --exec", namespace.service("front-exec"));
    exec.wait_for_responses_of(&namespace.pods("web"));
    let writes = Target::put("writes to the store", namespace.service("muster-store"));
    let all = [&site.front, &exec, &site.control];
    for _ in 0..RUNS {
        without_failures("update of the application", &all, || {
            site.update_application();
        });
        without_failures("update of the proxies", &all, || {
            std::thread::scope(|scope| {
                scope.spawn(|| namespace.roll("deployment", "front"));
                namespace.roll("deployment", "front-exec");
            });
        });
        let with_writes = [&site.front, &exec, &site.control, &writes];
        without_failures("update of the store", &with_writes, || {
            namespace.roll("statefulset", "muster-store");
        });
    }
}

#[test]
fn no_request_fails_when_confd_restarts_and_a_pod_starts_without_the_store() {
    let site = Site::start("outage");
    for _ in 0..RUNS {
        site.without_failures("confd restarts without the store", || {
            site.scale("statefulset/muster-store", 0);
            site.namespace.wait_for_pods("muster-store", 0);
            site.kill_confd();
        });
        site.without_failures("a pod starts before the store returns", || {
            site.scale("deployment/web", 3);
            let pods = site.namespace.wait_for_pods("web", 3);
            site.control.wait_for_responses_of(&pods);
            site.scale("statefulset/muster-store", 3);
            site.wait_for_instances(3);
        });
        let pods = site.namespace.pods("web");
        assert_eq!(pods.iter().map(restarts).sum::<u64>(), 0);
        site.without_failures("a pod is deleted", || {
            site.scale("deployment/web", 2);
            site.wait_for_instances(2);
        });
    }
}

#[test]
fn a_pod_whose_check_fails_leaves_the_upstream_and_returns() {
    let site = Site::start("check");
    let pods = site.namespace.pods("web");
    let failing = name_of(&pods[0]);
    for _ in 0..RUNS {
        // Until a check notices the 503, both ways still send requests to the pod.
        let failures = measure("a pod answers 503", &[&site.front, &site.control], || {
            site.namespace.shell(failing, "web", "rm /tmp/ready");
            site.wait_for_responses_of(&pods[1..]);
        });
        assert!(failures.iter().all(|failed| !failed.is_empty()));
        site.without_failures("the pod recovers", || {
            site.namespace.shell(failing, "web", "touch /tmp/ready");
            site.wait_for_responses_of(&pods);
        });
    }
    let pods = site.namespace.pods("web");
    assert_eq!(pods.iter().map(restarts).sum::<u64>(), 0);
}

#[test]
fn an_invalid_template_leaves_the_pods_serving_when_confd_restarts() {
    let site = Site::start("template");
    site.with_invalid_templates(|line| {
        site.without_failures(&format!("confd restarts with `{line}`"), || {
            site.kill_confd();
        });
    });
}

#[test]
fn an_invalid_template_keeps_the_instances_current() {
    let site = Site::start("instances");
    site.with_invalid_templates(|line| {
        site.without_failures(&format!("update of the application with `{line}`"), || {
            site.update_application();
        });
    });
}

#[test]
fn the_guide_works_as_written() {
    const GUIDE: &str = "guides/kubernetes.md";
    let namespace = Namespace::of_guide("muster");
    let mut blocks = script::blocks(&script::document(GUIDE), None);
    // The replacement of a member survives an apply in its middle.
    let removal = |block: &Block| block.commands.contains("member remove");
    let apply = Block {
        kind: Kind::Run,
        line: 0,
        commands: "kubectl apply -f deploy/kubernetes/store.yaml".to_owned(),
        expected: Vec::new(),
    };
    blocks.insert(blocks.iter().position(removal).unwrap(), apply);
    let mut shell = Shell::start(&[]);
    std::os::unix::fs::symlink(
        programs::source().join("deploy"),
        shell.work().join("deploy"),
    )
    .unwrap();
    shell.run_all(GUIDE, &blocks, TIMEOUT);
    output_of(Command::new("docker").args(["rm", "--force", "web-1"]));

    // The guide has changed confd's password. After the store's restart, only the new one lets confd follow the pods.
    let site = Site::of(namespace);
    site.namespace.refresh_volumes();
    site.namespace.roll("statefulset", "muster-store");
    site.scale("deployment/web", 3);
    site.wait_for_instances(3);
    for app in ["front", "front-exec", "muster-store"] {
        let pods = site.namespace.pods(app);
        assert_eq!(pods.iter().map(restarts).sum::<u64>(), 0, "{app}");
    }
}
