//! Invalid user input: the valid part of the container is registered, the fault is reported in the usual places and logged once,
//! and other containers are not affected.

#![allow(clippy::unwrap_used, reason = "a test's own harness")]

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::process::Command;

use catalog::layout::Layout;
use end_to_end::docker::OWNER_LABEL;
use end_to_end::{http, programs, wait};
use serde_json::Value;

use crate::fixture::{Container, EXITS_ON_TERM, Fixture, IMAGE, Running};

/// Larger than etcd's request limit, 1.5 MiB.
const HUGE_BYTES: usize = 2 << 20;

/// How many keys of a container there are, below both layouts.
fn keys_of(fixture: &Fixture, container: &Container) -> usize {
    let all = [
        fixture.keys_below("/native/"),
        fixture.keys_below("/skydns/"),
    ]
    .concat();
    all.iter()
        .filter(|(key, _)| key.contains(&container.id[..12]))
        .count()
}

fn named(container: &Container) -> String {
    let name = container.inspect("{{.Name}}");
    name.trim_start_matches('/').to_owned()
}

#[test]
fn invalid_input_is_skipped_and_reported_once() {
    let fixture = Fixture::new();
    let mut config = fixture.config();
    config.rules.layouts = ["native=/native", "skydns=bad.local"]
        .map(|text| Layout::parse(text, "").unwrap())
        .into();
    config.listen = Some(([127, 0, 0, 1], 0).into());
    config.resync = std::time::Duration::from_secs(1);
    let agent = Running::start(config).ready();
    let good = fixture.container(&[], EXITS_ON_TERM);
    // Labels, how many of the two keys remain, and the reported fault.
    let cases: [(&[&str], usize, &str); 11] = [
        (&["muster.weight=heavy"], 2, "muster.weight"),
        (&["muster.enable=perhaps"], 2, "muster.enable"),
        (&["muster.gate=perhaps"], 2, "muster.gate"),
        (
            &["muster.ports.web.port=99999"],
            2,
            "is not a port such as 80",
        ),
        (
            &["SERVICE_80_IGNORE=perhaps"],
            0,
            "SERVICE_80_IGNORE=perhaps is not a boolean",
        ),
        (&["muster.nmae=x"], 2, "did you mean muster.name?"),
        (&["muster.tags={{ nothing.there }}"], 2, "nothing"),
        (&["muster.name=___"], 1, "not written under /skydns/"),
        (&["muster.name=a/b"], 1, "not written under /native"),
        (
            &[
                "muster.name=mine",
                "SERVICE_COLOUR=blue",
                "muster.meta.colour=red",
            ],
            2,
            "SERVICE_COLOUR=blue is overridden",
        ),
        (&["muster.layout=native,nothing"], 1, "nothing"),
    ];
    let mut bad: Vec<(Container, usize, &str)> = Vec::new();
    for (labels, keys, reported) in cases {
        let options: Vec<String> = labels
            .iter()
            .map(|label| format!("--label={label}"))
            .collect();
        let options: Vec<&str> = options.iter().map(String::as_str).collect();
        bad.push((fixture.container(&options, EXITS_ON_TERM), keys, reported));
    }
    // A value that no store would take, and one that is not UTF-8.
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("labels");
    let line = "x".repeat(1000);
    let huge: String = (0..HUGE_BYTES / 1000)
        .map(|number| format!("SERVICE_HUGE_{number}={line}\n"))
        .collect();
    std::fs::write(&file, huge).unwrap();
    let file = format!("--label-file={}", file.display());
    bad.push((
        fixture.container(&[&file], EXITS_ON_TERM),
        1,
        "its value would have",
    ));
    let noise = with_noise(&fixture);
    for (container, keys, reported) in &bad {
        let name = named(container);
        let explained = wait::until("the fault to be reported", wait::LONG, || {
            let answer = http::get(agent.listening(), &format!("/explain/{name}"))?;
            if answer.body.contains(reported) && keys_of(&fixture, container) == *keys {
                Ok(answer.body)
            } else {
                Err(format!("want {keys} keys, {reported}: {}", answer.body))
            }
        });
        assert!(explained.contains(&name), "{explained}");
        agent.shows(reported, |status| {
            format!("{:?} {:?}", status.faults, status.skipped).contains(reported)
        });
    }
    wait::until("the keys of the others", wait::LONG, || {
        match (keys_of(&fixture, &good), keys_of(&fixture, &noise)) {
            (2, 2) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    // Looks go by that find the same again, and a restart: the log has it once.
    let looks = agent.status().counts.lists;
    bad[0].0.docker(&["restart"]);
    wait::until("more looks", wait::LONG, || {
        match agent.status().counts.lists {
            now if now >= looks + 3 => Ok(()),
            now => Err(now.to_string()),
        }
    });
    wait::until("it to be back", wait::LONG, || {
        match keys_of(&fixture, &bad[0].0) {
            2 => Ok(()),
            other => Err(other.to_string()),
        }
    });
    for (container, _, reported) in &bad[1..] {
        let path = format!("/journal/{}", named(container));
        let journal = http::get(agent.listening(), &path).unwrap().body;
        let entries: Vec<Value> = serde_json::from_str(&journal).unwrap();
        let telling = entries
            .iter()
            .filter(|entry| entry["text"].as_str().unwrap().contains(reported));
        assert_eq!(telling.count(), 1, "{reported} in {journal}");
    }
    let metrics = http::get(agent.listening(), "/metrics").unwrap().body;
    let of = |name: &str| -> u64 {
        let line = metrics
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        line.unwrap().parse().unwrap()
    };
    let reported = of("muster_registrator_faults") + of("muster_registrator_skipped");
    assert!(reported >= bad.len() as u64, "{metrics}");
}

/// A container whose environment is not UTF-8, as a command line may give it.
fn with_noise(fixture: &Fixture) -> Container {
    let mut command = Command::new(programs::system("docker"));
    command.env("DOCKER_HOST", fixture.engine.address());
    command.args(["run", "--detach", "--label"]);
    command.arg(format!("{OWNER_LABEL}={}", std::process::id()));
    command
        .arg("--label")
        .arg(format!("SERVICE_NAME={}", fixture.service));
    command
        .arg("--env")
        .arg(OsStr::from_bytes(b"SERVICE_NOISE=\xff\xfe"));
    let output = command
        .args([IMAGE, "sh", "-c", EXITS_ON_TERM])
        .output()
        .unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stderr}");
    let id = String::from_utf8(output.stdout).unwrap().trim().to_owned();
    fixture.adopt(id)
}
