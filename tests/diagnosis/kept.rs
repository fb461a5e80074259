//! A release's data folder with its list of dead containers. `dev/scripts/kept-dead.sh` made it, and describes its content.

use std::process::Command;

use end_to_end::fake_engine::FakeEngine;
use end_to_end::programs;
use serde_json::Value;

use crate::grants::store::{await_text, run};
use crate::packaging::output_of;
use crate::routes::node::Node;

#[test]
fn the_list_of_a_release_tells_a_crashed_container_from_a_stopped_one() {
    let (engine, mut node) = (FakeEngine::start(), Node::new("h1", Some("nginx")));
    let docker_host = format!("--docker-host={}", engine.address());
    node.flags[0].clone_from(&docker_host);
    let folder = node.data().with_file_name("");
    let mut tar = Command::new("tar");
    tar.args(["--no-same-owner", "-xzf"])
        .arg(programs::source().join("tests/diagnosis/kept/efe5979.tar.gz"));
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
