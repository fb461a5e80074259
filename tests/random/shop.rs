//! The application: which program runs where, whom it calls, and each host's Compose file.

use std::time::Duration;

use serde_json::{Value, json};

/// The first three are members and front ends.
pub(super) const HOSTS: [usize; 4] = [0, 1, 2, WORKER];
pub(super) const MEMBERS: [usize; 3] = [0, 1, 2];
pub(super) const WORKER: usize = 3;

/// Each program with its hosts, and the service that it calls through a link. A caller's grant has its name.
/// `pub` and `vault` run outside Compose, on Docker's default bridge.
pub(super) const PROGRAMS: [(&str, &[usize], Option<&str>); 7] = [
    ("web", &[0, 1, WORKER], Some("api")),
    ("api", &[1, 2], Some("db")),
    ("db", &[2], None),
    ("queue", &[WORKER], Some("db")),
    ("conf", &[0, 1], None),
    ("pub", &[0, 1], None),
    ("vault", &[2], None),
];

/// The services whose route is `NAME.test`.
pub(super) const ROUTED: [&str; 4] = ["web", "conf", "pub", "vault"];

pub(super) fn name(host: usize) -> String {
    format!("h{}", host + 1)
}

pub(super) fn hosts_of(service: &str) -> &'static [usize] {
    PROGRAMS.iter().find(|one| one.0 == service).unwrap().1
}

pub(super) fn callee(service: &str) -> Option<&'static str> {
    PROGRAMS.iter().find(|one| one.0 == service)?.2
}

/// The time that a version such as `v3-7s-good` takes to listen. The first version takes none.
pub(super) fn start_time(version: &str) -> Duration {
    let seconds = version
        .split('-')
        .find_map(|word| word.strip_suffix('s')?.parse().ok());
    Duration::from_secs(seconds.unwrap_or(0))
}

/// The program outside Compose.
pub(super) fn tenant(host: usize) -> Option<&'static str> {
    (["pub", "vault"].into_iter()).find(|one| hosts_of(one).contains(&host))
}

pub(super) fn composed(host: usize) -> impl Iterator<Item = &'static str> {
    let all = PROGRAMS.iter().filter(move |one| one.1.contains(&host));
    all.map(|one| one.0)
        .filter(move |one| Some(*one) != tenant(host))
}

/// The flags of `muster grant add`.
pub(super) fn rights(grant: &str) -> String {
    let hosts = Vec::from_iter(hosts_of(grant).iter().map(|&host| name(host))).join(",");
    match callee(grant) {
        Some(service) => format!("--connect {service} --hosts {hosts}"),
        None => "--read /shop/".to_owned(),
    }
}

/// The files of the test and of this machine that each container needs.
pub(super) struct Mounts {
    pub(super) common: Vec<String>,
    /// The host's `/var/lib`.
    pub(super) lib: String,
}

/// `WEB` and `API` are the versions, and `WEB_ORDER` and `API_ORDER` the orders of their updates.
pub(super) fn compose_file(host: usize, mounts: &Mounts) -> String {
    let container = |volume: Option<String>, command: &str| {
        json!({"image": "shop", "pull_policy": "never", "restart": "unless-stopped", "stop_grace_period": "2s",
            "command": command, "volumes": Vec::from_iter(mounts.common.iter().cloned().chain(volume))})
    };
    let grant = |name: &str| Some(format!("{}/muster/grants/{name}:/muster:ro", mounts.lib));
    let mut services = json!({});
    for role in composed(host) {
        let mut one = match role {
            "db" => container(Some("orders:/data".to_owned()), PROGRAM),
            "conf" => container(grant(role), &format!("{SIDECAR} '{PROGRAM}'")),
            _ => container(None, PROGRAM),
        };
        one["environment"] = json!({"ROLE": role, "HOST": name(host)});
        if role != "queue" {
            one["expose"] = json!([8080]);
            one["labels"] = json!({"muster.name": role});
        }
        if ROUTED.contains(&role) {
            one["labels"]["muster.route"] = format!("{role}.test").into();
        }
        if let Some(service) = callee(role) {
            let link = format!("{role}-link");
            services[&link] = container(
                grant(role),
                &format!("muster link {service} --listen :8080"),
            );
            one["environment"]["CALLEE"] = link.into();
        }
        match role {
            "db" => one["labels"]["muster.single"] = "true".into(),
            "web" | "api" => make_updatable(&mut one, role),
            _ => {}
        }
        if role == "web" {
            let mut job = container(None, PROGRAM);
            job["restart"] = "no".into();
            job["image"] = one["image"].clone();
            job["environment"] =
                json!({"ROLE": "migrate", "HOST": name(host), "VERSION": "${WEB}"});
            services["migrate"] = job;
            one["depends_on"] = json!({"migrate": {"condition": "service_completed_successfully"}});
        }
        services[role] = one;
    }
    json!({"name": "shop", "services": services, "volumes": {"orders": {}}}).to_string()
}

pub(super) const PROGRAM: &str = "/usr/bin/python3 -S /shop.py";
const SIDECAR: &str = "muster confd --confdir /journal/sidecar --state-dir /tmp/state --exec-env /tmp/shop.env --exec";

fn make_updatable(service: &mut Value, role: &str) {
    let version = format!("${{{}}}", role.to_uppercase());
    service["image"] = format!("shop:{version}").into();
    service["environment"]["VERSION"] = version.into();
    service["deploy"] = json!({"update_config": {"order": format!("${{{}_ORDER}}", role.to_uppercase()), "monitor": "6s"}});
}
