//! The tutorial for one host, from its first command to its last.

use std::process::Command;

use end_to_end::programs;

use crate::guides::host;
use crate::guides::script::{blocks, document, fences};

const DOCUMENT: &str = "start/quickstart.md";

#[test]
fn every_quickstart_command_prints_its_documented_output() {
    let text = document(DOCUMENT);
    let fences = fences(&text);
    let (_, _, start) = fences
        .iter()
        .find(|(info, ..)| *info == "sh start")
        .expect("a block that starts muster");
    let left = host::walk(DOCUMENT, start.trim(), blocks(&text, None));
    assert_eq!(left, 0, "the quickstart leaves something behind");
}

/// The build takes minutes and is not repeated here: the test uses a dry run of the Makefile.
#[test]
fn the_program_is_built_where_the_quickstart_looks_for_it() {
    let text = document(DOCUMENT);
    let fences = fences(&text);
    let (_, _, commands) = fences
        .iter()
        .find(|(info, ..)| *info == "sh build")
        .expect("a block that builds");
    assert!(commands.starts_with("make build\n"), "{commands}");
    assert!(commands.contains("$PWD/target/release:"), "{commands}");
    let output = Command::new("make")
        .args(["--dry-run", "build"])
        .current_dir(programs::source())
        .output()
        .expect("make runs");
    let output = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(
        output.contains("cargo build --release -p muster"),
        "{output}"
    );
}
