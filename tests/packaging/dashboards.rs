//! Dashboards and alerts in a real Prometheus, in a container, that looks at running parts, set up by the file that is shipped:
//! every panel shows something, under the names its legend speaks of, and no alert is one that cannot be worked out.

use std::net::SocketAddr;

use end_to_end::docker::{Container, Engine, Spec};
use end_to_end::{http, port, wait};
use serde_json::Value;

use crate::packaging::monitoring::{PARTS, Running};
use crate::packaging::{TIMEOUT, images, shipped};

/// Panels that show nothing here: this registrator has no engine, and so no events.
const QUIET: [&str; 1] = ["Events"];

/// A Prometheus on the host's own network.
struct Prometheus {
    address: SocketAddr,
    _container: Container,
    _image: images::Prometheus,
    _settings: tempfile::TempDir,
}

impl Prometheus {
    /// With the shipped settings, but for where the parts are and how often they are looked at.
    fn of(running: &Running) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let address: SocketAddr = ([127, 0, 0, 1], port::free()).into();
        let text = std::fs::read_to_string(shipped("monitoring/prometheus.yml")).unwrap();
        let mut settings: Value = serde_yaml::from_str(&text).unwrap();
        settings["global"] =
            serde_json::json!({"scrape_interval": "1s", "evaluation_interval": "1s"});
        for job in settings["scrape_configs"].as_array_mut().unwrap() {
            let part = job["job_name"]
                .as_str()
                .unwrap()
                .trim_start_matches("muster-");
            let targets: Vec<String> = running
                .addresses(part)
                .iter()
                .map(SocketAddr::to_string)
                .collect();
            job["static_configs"] = serde_json::json!([{"targets": targets}]);
        }
        let file = folder.path().join("prometheus.yml");
        std::fs::write(&file, settings.to_string()).unwrap();
        let image = images::Prometheus::made();
        let rules = shipped("monitoring/rules");
        let spec = Spec::of(&image.0)
            .option("--network=host")
            .option(&format!(
                "--volume={}:/etc/prometheus.yml:ro",
                file.display()
            ))
            // Beside the settings, as the file specifies.
            .option(&format!("--volume={}:/etc/rules:ro", rules.display()))
            .arg("/usr/sbin/prometheus")
            .arg("--config.file=/etc/prometheus.yml")
            .arg("--storage.tsdb.path=/tmp/data")
            .arg(&format!("--web.listen-address={address}"));
        Self {
            address,
            _container: Engine::of_machine().start(&spec),
            _image: image,
            _settings: folder,
        }
    }

    fn ask(&self, path: &str) -> Result<Value, String> {
        let answer = http::get(self.address, path)?;
        let body: Value = serde_json::from_str(&answer.body).map_err(|_| answer.body.clone())?;
        match body["status"] == "success" {
            true => Ok(body["data"].clone()),
            false => Err(answer.body),
        }
    }

    /// The series that an expression comes to now.
    fn series(&self, expression: &str) -> Result<Vec<Value>, String> {
        let coded: String = expression
            .bytes()
            .map(|byte| format!("%{byte:02X}"))
            .collect();
        let data = self.ask(&format!("/api/v1/query?query={coded}"))?;
        Ok(data["result"].as_array().cloned().unwrap_or_default())
    }
}

/// The current fault of a panel's query, if any.
fn fault(prometheus: &Prometheus, part: &str, target: &Value) -> Option<String> {
    let expression = target["expr"].as_str().unwrap();
    let asked = expression
        .replace(
            "$job",
            &format!("muster-{}", part.replace("traffic", "confd")),
        )
        .replace("$route", ".*")
        .replace("$instance", ".*")
        .replace("$__rate_interval", "1m");
    let series = match prometheus.series(&asked) {
        Ok(series) if series.is_empty() => return Some(format!("nothing for {asked}")),
        Ok(series) => series,
        Err(reason) => return Some(reason),
    };
    let legend = target["legendFormat"].as_str().unwrap_or_default();
    let named = legend
        .split("{{")
        .skip(1)
        .filter_map(|rest| rest.split_once("}}"));
    let missing = named
        .map(|(label, _)| label)
        .find(|label| series.iter().any(|one| one["metric"][label].is_null()));
    missing.map(|label| format!("no label {label} for {asked}"))
}

#[test]
fn every_panel_shows_something() {
    let running = Running::start();
    let prometheus = Prometheus::of(&running);
    let mut lines = Vec::new();
    for part in PARTS {
        let file = shipped(&format!("monitoring/dashboards/{part}.json"));
        let board: Value = serde_json::from_str(&std::fs::read_to_string(file).unwrap()).unwrap();
        for panel in board["panels"].as_array().unwrap() {
            let title = panel["title"].as_str().unwrap().to_owned();
            for target in panel["targets"].as_array().into_iter().flatten() {
                lines.push((part, title.clone(), target.clone()));
            }
        }
    }
    let client = running.client();
    wait::until("every panel to show something", TIMEOUT, || {
        let _ = client.try_run(&["put", "a", "b"]);
        // There is no such lease: a call that fails.
        let _ = client.try_run(&["lease", "revoke", "1"]);
        running.send_requests()?;
        let mut faults = Vec::new();
        for (part, title, target) in &lines {
            if !QUIET.contains(&&**title) {
                faults.extend(
                    fault(&prometheus, part, target)
                        .map(|fault| format!("{part}, {title}: {fault}")),
                );
            }
        }
        match faults.is_empty() {
            true => Ok(()),
            false => Err(format!("{faults:#?}")),
        }
    });
    wait::until("every alert to be worked out", TIMEOUT, || {
        let groups = prometheus.ask("/api/v1/rules")?["groups"].clone();
        let groups = groups.as_array().ok_or("no groups")?;
        let rules = groups.iter().filter_map(|group| group["rules"].as_array());
        let rules: Vec<&Value> = rules.flatten().collect();
        let unhealthy: Vec<_> = rules.iter().filter(|rule| rule["health"] != "ok").collect();
        match rules.len() > 20 && unhealthy.is_empty() {
            true => Ok(()),
            false => Err(format!("{} rules; {unhealthy:#?}", rules.len())),
        }
    });
}
