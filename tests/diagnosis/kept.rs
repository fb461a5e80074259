//! Data folders with each format of the list of dead or expected containers. `dev/scripts/kept-dead.sh` describes their content.

use std::process::Command;

use end_to_end::fake_engine::FakeEngine;
use end_to_end::{programs, wait};
use serde_json::Value;

use crate::grants::store::{await_text, run};
use crate::packaging::output_of;
use crate::routes::node::Node;

#[test]
fn the_list_of_a_release_tells_a_crashed_container_from_a_stopped_one() {
    open_folder_of("efe5979");
}

#[test]
fn the_first_list_of_expectations_does_so_too() {
    open_folder_of("c96a181");
}

#[test]
fn the_expectations_of_version_0_6_do_so_too() {
    open_folder_of("615a3b4");
}

#[test]
fn the_expectations_of_version_0_7_do_so_too() {
    open_folder_of("6208f88");
}

#[test]
fn the_expectations_of_version_0_8_do_so_too() {
    open_folder_of("085dc9f");
}

fn open_folder_of(commit: &str) {
    let (engine, mut node) = (FakeEngine::start(), Node::new("h1", Some("nginx")));
    let docker_host = format!("--docker-host={}", engine.address());
    node.flags[0].clone_from(&docker_host);
    let folder = node.data().with_file_name("");
    let mut tar = Command::new("tar");
    tar.args(["--no-same-owner", "-xzf"])
        .arg(programs::source().join(format!("tests/diagnosis/kept/{commit}.tar.gz")));
    output_of(tar.current_dir(&folder));
    let containers = std::fs::read(folder.join("containers.json")).unwrap();
    for container in serde_json::from_slice::<Vec<Value>>(&containers).unwrap() {
        assert_eq!(container["State"]["ExitCode"], 137);
        engine.put(container);
    }

    node.start();
    await_text(&node, "services", "problem: crashed.test");
    await_text(&node, &format!("explain crashed.test {docker_host}"), "137");
    await_text(&node, "routes stopped", "stopped.test");
    let services = run(&node, "services").unwrap();
    assert!(!services.contains("problem: stopped.test"), "{services}");
}

#[test]
fn a_damaged_list_is_reported_and_replaced() {
    let (engine, mut node) = (FakeEngine::start(), Node::new("h1", None));
    node.flags[0] = format!("--docker-host={}", engine.address());
    node.start();
    node.stop();
    let file = node.data().join("expected-h1.json");
    std::fs::write(&file, r#"{"version":1,"contai"#).unwrap();
    node.start();
    let process = node.process.as_mut().unwrap();
    process.wait_line("expected-h1.json: the list is damaged", wait::LONG);
    wait::until("a new list", wait::LONG, || {
        let text = std::fs::read(&file).unwrap();
        serde_json::from_slice::<Value>(&text).map_err(|error| error.to_string())
    });
}
