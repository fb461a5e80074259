//! Compose is the specification: one site gets each change from `docker compose up`, another from `muster deploy`.
//! The intended differences are in `docs/reference/deploy-rules.md`. `MUSTER_TEST_SEEDS=FROM..TO` chooses the generated projects.
//!
//! Every version is good, so each run must succeed. The applications listen after 0 to 10 s, and only one has a health check.

use std::fmt::Write as _;
use std::time::Duration;

use end_to_end::wait;
use serde_json::{Value, json};

use super::site::{Site, docker};

/// A start of 2 s would give the five errors that count against a version.
const CLIENT_PAUSE: Duration = Duration::from_millis(400);
const CLIENTS: &[&str] = &["GET /"];
const NO_CLIENTS: &[&str] = &[];

const PROJECT: &str = r"
services:
  db:
    <<: *app
    environment: {VERSION: '${DB:-db1}', START_SECONDS: 2}
    volumes: [/data, 'shared:/shared']
    healthcheck: {test: [CMD, wget, -q, -O, /dev/null, 'http://127.0.0.1:8080/'], interval: 5s}
    networks: {default: {aliases: [sql]}}
  migrate:
    <<: *app
    command: [job, migrate]
    environment: [VERSION]
    volumes: ['./journal:/journal']
    depends_on: {db: {condition: service_healthy}}
  seed:
    <<: *app
    profiles: [seed]
    command: [job, seed]
    volumes: ['./journal:/journal']
    depends_on: {migrate: {condition: service_completed_successfully}}
  api:
    image: $NAME-built
    build: {context: ., args: [NAME]}
    pull_policy: never
    environment: {VERSION: api, CALLS: sql, START_SECONDS: 3}
    deploy: {update_config: {order: start-first, monitor: 1s}}
    depends_on:
      migrate: {condition: service_completed_successfully}
      seed: {condition: service_completed_successfully, required: false}
  web:
    <<: *app
    labels: *routed
    environment: {VERSION: , CALLS: backend, START_SECONDS: 4}
    links: ['api:backend']
    configs: [note]
    secrets: [key]
    post_start: [{command: [sh, -c, 'echo $$VERSION >/hooked']}]
  worker:
    <<: *app
    environment: {VERSION: worker}
    volumes: ['./journal:/journal']
    pre_start: [{command: [job, hook]}]
    depends_on: {db: {condition: service_started, restart: true}}
  sidecar:
    <<: *app
    command: [sleep, '9999']
    stop_grace_period: 0s
    network_mode: service:db
volumes: {shared: {}}
configs: {note: {content: 'note of $VERSION'}}
secrets: {key: {environment: VERSION}}
";

struct Pair {
    by_compose: Site,
    by_muster: Site,
}

impl Pair {
    fn new() -> Self {
        Self {
            by_compose: Site::with_stand_ins(),
            by_muster: Site::with_stand_ins(),
        }
    }

    fn sites(&self) -> [&Site; 2] {
        [&self.by_compose, &self.by_muster]
    }

    /// `flags` are those that `up` and `deploy` have in common.
    #[track_caller]
    fn apply(&self, file: &str, variables: &str, flags: &str, requests: &[&str]) {
        self.sites()
            .iter()
            .for_each(|site| site.write_project(file));
        let mut output = String::new();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                self.by_compose
                    .compose(&format!("{variables} up -d --wait {flags}"))
            });
            self.by_muster.under_paced(requests, CLIENT_PAUSE, || {
                output = self
                    .by_muster
                    .deploy(&format!("{variables} --yes {flags}"), 0, &[]);
            });
        });
        // Compose does not wait for the route. It answers once all the services behind it listen.
        let site = &self.by_compose;
        wait::until("the route", wait::LONG, || {
            site.ask(site.fronts[0], "GET /")
        });
        wait::until("the same state", wait::LONG, || {
            let [expected, found] = self.sites().map(state);
            let difference = format!(
                "{variables} {flags}\n{file}\n{output}\nCompose: {expected:#}\nmuster: {found:#}"
            );
            (expected == found && found["route"].is_string())
                .then_some(())
                .ok_or(difference)
        });
        let rehearsal = self
            .by_muster
            .compose(&format!("{variables} --dry-run up --no-start"));
        assert!(!rehearsal.contains("Recreate"), "{rehearsal}");
        self.by_muster
            .assert_tidy(self.by_compose.containers().len());
    }
}

/// What users and applications see of a project, without its name.
fn state(site: &Site) -> Value {
    let ids = site.containers();
    let words = Vec::from_iter(
        ["inspect"]
            .into_iter()
            .chain(ids.iter().map(String::as_str)),
    );
    let inspected: Vec<Value> = serde_json::from_str(&docker(&words)).expect("JSON");
    let mut containers = Vec::from_iter(inspected.iter().map(describe));
    containers.sort_by_key(Value::to_string);
    let mut journal = site.journal();
    // Only `depends_on` orders them, and it leaves the hook free.
    journal.sort_by_key(|line| line.starts_with("hook"));
    let route = site.ask(site.fronts[0], "GET /").ok();
    let all = json!({"containers": containers, "journal": journal, "route": route});
    serde_json::from_str(&all.to_string().replace(&site.name, "NAME")).expect("JSON")
}

fn describe(found: &Value) -> Value {
    let id = found["Id"].as_str().expect("an id");
    let (config, sorted) = (&found["Config"], |mut all: Vec<String>| {
        all.sort();
        all
    });
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let mut labels = config["Labels"].as_object().cloned().unwrap_or_default();
    labels.retain(|name, _| !name.starts_with("com.docker.compose.") || name.ends_with(".service"));
    let networks = found["NetworkSettings"]["Networks"]
        .as_object()
        .into_iter()
        .flatten();
    let look = "cat /built /data/first /note /run/secrets/key /hooked 2>/dev/null; wget -q -O - http://127.0.0.1:8080/ 2>&1; true";
    json!({
        "labels": labels,
        "image": config["Image"],
        "command": config["Cmd"],
        "variables": sorted(list(&config["Env"]).iter().map(Value::to_string).collect()),
        "mounts": sorted(list(&found["Mounts"]).iter().map(|one| one["Destination"].to_string()).collect()),
        "networks": Vec::from_iter(networks.map(|(name, _)| name)),
        "state": [found["State"]["Status"], found["State"]["ExitCode"]],
        "inside": (found["State"]["Running"] == true).then(|| docker(&["exec", id, "sh", "-c", look])),
    })
}

#[test]
fn jobs_builds_orphans_dependents_hooks_profiles_and_files_end_as_under_compose() {
    let pair = Pair::new();
    let build = |text: &str| {
        let file = format!("ARG NAME\nFROM $NAME-app\nRUN echo -n {text} >/built\n");
        pair.sites()
            .iter()
            .for_each(|site| site.write("Dockerfile", &file));
    };
    build("1");
    pair.apply(PROJECT, "VERSION=v1", "", CLIENTS);
    build("2");
    pair.apply(
        PROJECT,
        "VERSION=v1 COMPOSE_PROFILES=seed",
        "--build",
        NO_CLIENTS,
    );
    pair.apply(PROJECT, "VERSION=v2 DB=db2", "", CLIENTS);
    let renamed = PROJECT.replace("  web:", "  site:");
    pair.apply(
        &renamed,
        "VERSION=v3 DB=db2",
        "--remove-orphans",
        NO_CLIENTS,
    );
    assert_eq!(state(&pair.by_muster)["route"], "v3(api2(db2))");
}

/// Three services, each of which calls the one before. `shape` chooses their settings, and `versions` their variables.
fn generate(shape: u64, versions: u64) -> String {
    let mut file =
        "services:\n  job: {<<: *app, command: [job, job], volumes: ['./journal:/journal']}\n"
            .to_owned();
    for number in 0..3 {
        let pick = |place: u64, choices: &[&str]| {
            let index = (shape >> (16 * number + 4 * place)) % 16;
            choices[index as usize % choices.len()].to_owned()
        };
        let order = pick(0, &["", "", "order: start-first,", "order: stop-first,"]);
        let settings = match order.contains("start") {
            // Its anonymous volume would start empty.
            true => pick(1, &["", "scale: 2,", "volumes: ['data:/data'],"]),
            false => pick(
                1,
                &[
                    "",
                    "scale: 2,",
                    "volumes: [/data],",
                    "container_name: $NAME-sN,",
                ],
            ),
        };
        let (calls, needs) = match number {
            0 => (
                String::new(),
                "job: {condition: service_completed_successfully}".to_owned(),
            ),
            _ => (
                format!("s{}", number - 1),
                format!(
                    "s{}: {{condition: service_started, restart: {}}}",
                    number - 1,
                    pick(2, &["false", "true"])
                ),
            ),
        };
        let start = pick(3, &["0", "1", "2", "3", "5", "7", "10"]);
        let (labels, version) = (
            if number == 2 { "*routed" } else { "{}" },
            (versions >> number) & 1,
        );
        let settings = settings
            .replace("sN", &format!("s{number}"))
            .replace("data:", &format!("data{number}:"));
        writeln!(
            file,
            "  s{number}: {{image: $NAME-app, {settings} labels: {labels}, environment: {{VERSION: v{version}, CALLS: '{calls}', START_SECONDS: {start}}}, \
             depends_on: {{{needs}}}, deploy: {{update_config: {{{order} monitor: 1s}}}}}}"
        )
        .expect("a string");
    }
    file + "volumes: {data0: {}, data1: {}, data2: {}}"
}

#[test]
fn generated_projects_end_as_under_compose() {
    let seeds = std::env::var("MUSTER_TEST_SEEDS").unwrap_or_else(|_| "1..3".to_owned());
    let (from, to) = seeds.split_once("..").expect("FROM..TO");
    let pair = Pair::new();
    for seed in from.parse::<u64>().unwrap()..to.parse().unwrap() {
        let mixed = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let shape = mixed ^ (mixed >> 29);
        println!("seed {seed}");
        let (first, then) = if seed % 2 == 0 {
            (CLIENTS, NO_CLIENTS)
        } else {
            (NO_CLIENTS, CLIENTS)
        };
        pair.apply(&generate(shape, 0), "", "", first);
        pair.apply(&generate(shape, 1 + (shape >> 48) % 7), "", "", then);
        for site in pair.sites() {
            site.compose("down --volumes");
        }
    }
}
