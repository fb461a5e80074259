//! What a release says about itself: its tag, its commit and its licence notices. The scripts run in small source trees.

use std::path::{Path, PathBuf};
use std::process::Command;

use end_to_end::docker::Engine;
use end_to_end::programs;

use crate::packaging::{MUSTER, output_of};

/// A temporary source tree with some of this one's files.
fn tree_with(files: &[&str]) -> tempfile::TempDir {
    let tree = tempfile::tempdir().unwrap();
    let mut copy = Command::new("cp");
    copy.arg("--parents").args(files).arg(tree.path());
    output_of(copy.current_dir(programs::source()));
    tree
}

fn shell(folder: &Path, line: &str) -> String {
    let mut shell = Command::new("sh");
    output_of(shell.args(["-ec", line]).current_dir(folder))
}

#[test]
fn a_tag_must_match_the_version_and_have_changes() {
    let tree = tree_with(&["dev/scripts/release-tag.sh", "dev/scripts/version.sh"]);
    let changes = "# Changes\n## 1.2.0\nnew\n### Upgrading\nstep\n## 1.1.10\nold\n";
    std::fs::write(tree.path().join("CHANGELOG.md"), changes).unwrap();
    for (version, words, expected) in [
        ("1.2.0", "v1.2.0", Ok("prerelease=false\n")),
        ("1.2.0-rc1", "v1.2.0-rc1", Ok("prerelease=true\n")),
        ("1.2.0", "v1.2.0 --notes", Ok("new\n### Upgrading\nstep\n")),
        ("1.2.0", "v1.2.0-rc1", Err("does not match version 1.2.0")),
        ("1.2.0-rc1", "v1.2.0", Err("does not match")),
        ("1.2.0", "1.2.0", Err("does not match")),
        ("1.1.1", "v1.1.1", Err("no section for 1.1.1")),
    ] {
        let manifest = format!("[workspace.package]\nversion = \"{version}\"\n");
        std::fs::write(tree.path().join("Cargo.toml"), manifest).unwrap();
        let mut script = Command::new(tree.path().join("dev/scripts/release-tag.sh"));
        let output = script.args(words.split(' ')).output().unwrap();
        let stdout = String::from_utf8_lossy(&output.stdout);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.success(), expected.is_ok(), "{output:?}");
        assert_eq!(stdout, expected.unwrap_or_default(), "{words}");
        assert!(stderr.contains(expected.err().unwrap_or("")), "{stderr}");
    }
}

#[test]
fn the_earlier_commit_is_the_last_release_unless_another_is_named() {
    let resolve = |name: &str| {
        let script = ". dev/scripts/earlier-tree.sh; resolve $0 2>&1 || echo failed";
        let mut bash = Command::new("bash");
        bash.args(["-euo", "pipefail", "-c", script, name]);
        output_of(bash.current_dir(programs::source()))
    };
    for (name, start) in [
        ("", "085dc9f2"),
        ("521edd2", "521edd2"),
        ("0.50", "error: commit 0.50 not found\nhint: "),
    ] {
        assert!(resolve(name).starts_with(start), "{}", resolve(name));
    }
}

#[test]
fn the_help_lists_every_target_within_100_columns() {
    let help = shell(programs::source(), "make --no-print-directory help");
    let targets = shell(programs::source(), "sed -n 's/^.PHONY: //p' Makefile");
    assert!(targets.contains("arm64"));
    for target in targets.lines() {
        assert!(help.contains(&format!("  make {target} ")), "{target}");
    }
    for line in help.lines() {
        assert!(line.chars().count() <= 100, "{line}");
    }
}

/// The tree has nothing to build, so any later step would fail with another message.
#[test]
fn an_image_is_not_built_without_an_engine_or_a_base() {
    let tree = tree_with(&["dev/scripts/image.sh"]);
    let engine = Engine::of_machine();
    let without_nginx = engine.build_web_image().unwrap();
    for (address, base, cause) in [
        ("unix:///missing.sock", "", "no Docker engine answers"),
        (
            &engine.address(),
            "127.0.0.1:1/nginx",
            "the base image 127.0.0.1:1/nginx is missing",
        ),
        (&engine.address(), &without_nginx, "cannot be the base"),
    ] {
        let mut script = Command::new(tree.path().join("dev/scripts/image.sh"));
        script.args(["--base", base]).env("DOCKER_HOST", address);
        let output = script.output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{stderr}");
        assert!(stderr.contains(cause), "{stderr}");
        assert!(stderr.contains("\nhint: "), "{stderr}");
    }
}

fn workflow(name: &str) -> serde_yaml::Value {
    let file = programs::source().join(".github/workflows").join(name);
    serde_yaml::from_str(&std::fs::read_to_string(file).unwrap()).unwrap()
}

#[test]
fn the_scheduled_workflow_runs_existing_targets_and_tiers() {
    let weekly = workflow("weekly.yml");
    assert!(weekly["on"]["schedule"][0]["cron"].is_string());
    let commands = weekly["jobs"]["check"]["strategy"]["matrix"]["command"].clone();
    let commands: Vec<String> = serde_yaml::from_value(commands).unwrap();
    for command in &commands {
        let recipe = shell(programs::source(), &format!("{command} --dry-run"));
        if let Some((_, rest)) = recipe.split_once("tier.sh '") {
            let (tiers, _) = rest.split_once('\'').unwrap();
            let line = format!("bash -c '. dev/scripts/profiles.sh; filter_of {tiers}'");
            shell(programs::source(), &line);
        }
    }
    for command in [
        "make advisories",
        "make arm64",
        "make systems",
        "make test-all MUSTER_TEST_ENGINE=current",
        "make tier TIER=exotic",
        "make tier TIER=images",
        "make tier TIER=peers",
        "make tier TIER=repeat-podman",
        "make upgrade-fleet",
    ] {
        assert!(commands.iter().any(|known| known == command), "{command}");
    }
}

#[test]
fn the_release_workflow_builds_only_after_the_tag_check_and_the_tests() {
    let jobs = &workflow("release.yml")["jobs"];
    let check_tag = jobs["tag"]["steps"][1]["run"].as_str().unwrap();
    assert!(check_tag.starts_with("dev/scripts/release-tag.sh "));
    assert_eq!(jobs["check"]["needs"], "tag");
    assert_eq!(jobs["check"]["uses"], "./.github/workflows/check.yml");
    assert!(workflow("check.yml")["on"].get("workflow_call").is_some());
    assert_eq!(jobs["build"]["needs"], "check");
    assert_eq!(jobs["publish"]["needs"][1], "build");
}

#[test]
fn the_release_workflow_attests_the_files_before_it_publishes_them() {
    let job = &workflow("release.yml")["jobs"]["publish"];
    for permission in ["id-token", "attestations"] {
        assert_eq!(job["permissions"][permission], "write");
    }
    let steps = job["steps"].as_sequence().unwrap();
    let attests = |step: &serde_yaml::Value| step["with"]["subject-path"] == "release/*";
    let publishes = |step: &serde_yaml::Value| {
        let script = step["run"].as_str().unwrap_or_default();
        script.contains("gh release create") && script.ends_with(" release/*\n")
    };
    assert!(steps.iter().position(attests).unwrap() < steps.iter().position(publishes).unwrap());
}

#[test]
fn the_release_workflow_attests_only_where_github_allows_it() {
    let job = &workflow("release.yml")["jobs"]["publish"];
    let condition = job["env"]["CAN_ATTEST"].as_str().unwrap();
    assert!(condition.contains("!github.event.repository.private"));
    for step in job["steps"].as_sequence().unwrap() {
        let action = step["uses"].as_str().unwrap_or_default();
        let is_conditional = step["if"] == "env.CAN_ATTEST == 'true'";
        assert_eq!(is_conditional, action.contains("attest"), "{step:?}");
    }
}

#[test]
fn the_release_workflow_publishes_the_book_only_after_a_full_release() {
    let jobs = &workflow("release.yml")["jobs"];
    let (book, pages) = (&jobs["book"], &jobs["pages"]);
    assert_eq!(book["needs"][1], "publish");
    assert_eq!(book["if"], "needs.tag.outputs.prerelease == 'false'");
    assert_eq!(pages["needs"], "book");

    let steps = book["steps"].as_sequence().unwrap();
    let builds = |step: &serde_yaml::Value| step["run"] == "make book";
    let uploads = |step: &serde_yaml::Value| step["with"]["path"] == "target/book/";
    assert!(steps.iter().position(builds).unwrap() < steps.iter().position(uploads).unwrap());
    let settings = std::fs::read_to_string(programs::source().join("book.toml")).unwrap();
    assert!(settings.contains("build-dir = \"target/book\""));

    for (_, access) in book["permissions"].as_mapping().unwrap() {
        assert_eq!(access.as_str(), Some("read"));
    }
    assert_eq!(pages["permissions"].as_mapping().unwrap().len(), 2);
    for permission in ["pages", "id-token"] {
        assert_eq!(pages["permissions"][permission], "write");
    }
}

#[test]
fn the_files_of_a_release_name_the_images_that_the_workflow_publishes() {
    let workflow = programs::source().join(".github/workflows/release.yml");
    let workflow = std::fs::read_to_string(workflow).unwrap();
    for text in [
        "MUSTER_REPOSITORY: ghcr.io/${{ github.repository }}",
        "image=ghcr.io/${GITHUB_REPOSITORY,,}\n",
        "--tag \"$image:$GITHUB_REF_NAME$1\"",
        "publish -nginx nginx",
    ] {
        assert!(workflow.contains(text), "{text}");
    }
    let work = tempfile::tempdir().unwrap();
    let script = programs::source().join("dev/scripts/release.sh");
    // A stub with the program's output, which is quick to pack.
    let line = format!(
        r#"printf '#!/bin/sh\nexec {MUSTER} "$@"\n' >program; chmod +x program
        MUSTER_REPOSITORY=ghcr.io/Ann/muster {} --binary "$PWD/program" --out "$PWD/out" >/dev/null
        tar -xzf out/*.tar.gz; cd muster-*/
        grep -rh 'image: .*muster:' deploy/compose deploy/kubernetes docs/start/compose.md"#,
        script.display()
    );
    let images = shell(work.path(), &line);
    let image = format!("ghcr.io/ann/muster:v{}", env!("CARGO_PKG_VERSION"));
    assert!(images.lines().all(|line| line.contains(&image)), "{images}");
    let with_nginx = format!("${{MUSTER_NGINX_IMAGE:-{image}-nginx}}");
    assert_eq!(images.matches(&with_nginx).count(), 3, "{images}");
}

/// The compiled `build.rs`.
struct BuildScript(PathBuf);

impl BuildScript {
    /// The values that follow `cargo::KEY=` in its output.
    fn values(&self, tree: &Path, key: &str) -> Vec<String> {
        let output = output_of(Command::new(&self.0).current_dir(tree));
        let prefix = format!("cargo::{key}=");
        let values = output.lines().filter_map(|line| line.strip_prefix(&prefix));
        values.map(str::to_owned).collect()
    }

    fn commit(&self, tree: &Path) -> String {
        self.values(tree, "rustc-env=MUSTER_COMMIT").concat()
    }
}

#[test]
fn the_commit_is_named_truthfully_in_a_clone_an_archive_and_a_copy() {
    let work = tempfile::tempdir().unwrap();
    let script = BuildScript(work.path().join("build"));
    let mut rustc = Command::new("rustc");
    rustc.args(["--edition=2024", "build.rs", "-o"]);
    output_of(rustc.arg(&script.0).current_dir(programs::source()));
    let tree = tree_with(&[
        ".git-archive",
        ".gitattributes",
        "Cargo.lock",
        "Cargo.toml",
        "build.rs",
        "src/main.rs",
    ]);
    let tree = tree.path();
    assert_eq!(script.commit(tree), "unknown");

    let head = shell(
        tree,
        "git init -q; git add .; git -c user.name=a -c user.email=a@example.org commit -qm first
         git rev-parse --short=12 HEAD",
    );
    shell(tree, "touch README.md src/main.rs~ src/main_tests.rs");
    assert_eq!(script.commit(tree), head);
    let watched = script.values(tree, "rerun-if-changed");
    assert!(watched.iter().all(|path| tree.join(path).exists()));
    for path in [".git/HEAD", ".git/refs/heads"] {
        assert!(watched.iter().any(|one| one == path), "{watched:?}");
    }

    // Both lie inside the clone, which must not lend them its commit.
    shell(
        tree,
        "git archive --prefix=archive/ HEAD | tar -x; cp -R archive copy; cp .git-archive copy",
    );
    let archive = tree.join("archive");
    let expected = format!("{head} (source archive, not checked for changes)");
    assert_eq!(script.commit(&archive), expected);
    assert_eq!(script.commit(&tree.join("copy")), "unknown");
    let build = |tree| script.values(tree, "rustc-env=MUSTER_BUILD");
    let clean = build(tree);
    assert_eq!(build(&archive), clean);

    for change in [
        "echo >>src/main.rs",
        "rm src/main.rs",
        "mkdir -p up/fleet/src; touch up/fleet/src/new.rs",
    ] {
        shell(tree, &format!("git checkout -q .; {change}"));
        let expected = format!("{head} (with uncommitted changes)");
        assert_eq!(script.commit(tree), expected, "{change}");
        assert_ne!(build(tree), clean, "{change}");
    }
}

#[test]
fn the_version_ends_with_the_commit() {
    let printed = output_of(Command::new(MUSTER).arg("version"));
    let words = Vec::from_iter(printed.lines().filter_map(|line| line.split(' ').next()));
    assert_eq!(words, ["muster", "etcd", "build", "commit"]);
    assert!(printed.ends_with(env!("MUSTER_COMMIT")), "{printed}");
}

#[test]
fn the_notices_have_a_text_for_each_linked_crate_and_name_no_other() {
    let notices = shell(programs::source(), "dev/scripts/notices.sh");
    let crates = notices.split("\n\n").nth(2).unwrap();
    let names = Vec::from_iter(crates.lines().map(|line| line.split(':').next().unwrap()));
    for name in &names {
        let mentions = notices.matches(&format!("\n{name}: ")).count();
        assert!(mentions >= 2, "{name} is listed without a text");
    }
    let has = |name: &str| names.iter().any(|one| one.split(' ').next() == Some(name));
    assert!(has("tokio") && has("ring"), "{names:?}");
    // One of the workspace, one for tests, and one for another system.
    assert!(!has("catalog") && !has("proptest") && !has("windows-sys"));
    for text in [
        "Copyright (c) Tokio Contributors",
        // From a subfolder of a crate.
        "Microsoft Corporation, Daan Leijen",
        "The Rust Project Developers",
        "GNU LESSER GENERAL PUBLIC LICENSE",
    ] {
        assert!(notices.contains(text), "{text}");
    }
    assert!(!notices.contains("registry/src"), "a local path");
}
