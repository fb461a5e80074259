//! A single host that runs for years, on the mock engine: jobs, history, leftover drains and a new host name.

use std::time::{SystemTime, UNIX_EPOCH};

use catalog::timestamp::format_millis;
use end_to_end::confdir::Confdir;
use end_to_end::fake_engine::{self, FakeEngine};
use end_to_end::process::Process;
use end_to_end::{port, wait};
use serde_json::{Value, json};

use crate::fleet::Host;
use crate::grants::store::{await_text, run};

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");
const STATUS_KEY: &str = "/muster/status/registrator/h1";
/// The jobs that run at a time. Their events fit into the engine's queue.
const JOBS_AT_ONCE: usize = 50;

fn id(number: usize) -> String {
    format!("{number:012x}{:052x}", 0)
}

/// A container that has just started, and exposes port 80.
fn container(number: usize, name: &str, labels: Value) -> Value {
    let address = format!("172.30.{}.{}", number / 250 % 250, 2 + number % 250);
    let mut container = fake_engine::container(&id(number), name, &address, None);
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("a clock");
    container["State"]["StartedAt"] = format_millis(now.as_millis() as u64).into();
    container["Config"]["Labels"] = labels;
    container
}

fn start(engine: &FakeEngine, number: usize, container: Value) {
    engine.put(container);
    engine.emit_action("start", &id(number));
}

fn remove(engine: &FakeEngine, number: usize) {
    engine.remove(&id(number));
    engine.emit_action("die", &id(number));
    engine.emit_action("destroy", &id(number));
}

/// A container that runs for a short time. Only one without a port is a job of `docker compose run`, which has no instance.
fn job(number: usize, has_port: bool) -> Value {
    let labels = json!({"com.docker.compose.project": "shop", "com.docker.compose.service": "task",
        "com.docker.compose.oneoff": if has_port { "False" } else { "True" }});
    let mut job = container(number, &format!("shop-task-run-{number}"), labels);
    if !has_port {
        job["Config"]["ExposedPorts"] = json!({});
        job["NetworkSettings"]["Ports"] = json!({});
    }
    job
}

fn host_on(engine: &FakeEngine, flags: &[&str]) -> Host {
    let mut host = Host::new("h1").with(flags);
    host.flags
        .push(format!("--docker-host={}", engine.address()));
    host.start();
    host
}

fn store_status(host: &Host) -> Value {
    let text = run(host, "ctl endpoint status -w json").expect("the status");
    serde_json::from_str::<Value>(&text).expect("JSON")[0]["Status"].take()
}

#[test]
fn a_job_without_an_instance_is_not_in_the_published_status() {
    let engine = FakeEngine::start();
    let host = host_on(&engine, &["--without=confd", "--ip=192.0.2.1"]);
    // Its service has a route and publishes its port, but the job publishes none.
    let mut job = job(1, true);
    job["Config"]["Labels"]["com.docker.compose.oneoff"] = "True".into();
    job["Config"]["Labels"]["muster.route"] = "shop.test".into();
    start(&engine, 1, job);
    let mut web = container(2, "web", json!({}));
    web["NetworkSettings"]["Ports"]["80/tcp"] = json!([{"HostIp": "0.0.0.0", "HostPort": "8000"}]);
    start(&engine, 2, web);

    await_text(&host, &format!("ctl get {STATUS_KEY}"), r#""instances":1"#);
    let status = host.get(STATUS_KEY);
    assert!(status.contains(r#""containers":1,"#), "{status}");
    assert!(!status.contains("shop-task"), "{status}");
}

#[test]
fn doctor_warns_of_a_script_check_until_muster_up_may_run_it() {
    let engine = FakeEngine::start();
    let mut host = host_on(&engine, &["--without=confd", "--internal"]);
    let labels = json!({"muster.check.script": "false", "muster.check.fall": "1"});
    start(&engine, 1, container(1, "checked", labels));
    let doctor = format!("doctor --docker-host {}", engine.address());
    let warning = "WARN   containers   the muster.check.script of checked on h1 does not run";
    await_text(&host, &doctor, warning);
    await_text(&host, "ctl get --prefix /services/", r#""state":"up""#);

    host.stop();
    host.flags
        .extend(["--allow-scripts", "--gate=mark"].map(str::to_owned));
    host.start();
    await_text(&host, "ctl get --prefix /services/", r#""state":"down""#);
    wait::until("the warning to end", wait::LONG, || {
        let status = host.get(STATUS_KEY);
        (status.contains(r#""allow-scripts""#) && !status.contains("refused_scripts"))
            .then_some(())
            .ok_or(status)
    });
}

#[test]
fn doctor_names_a_guessed_port_and_the_labels_of_the_udp_recipe_select_another() {
    let (engine, confdir) = (FakeEngine::start(), Confdir::new());
    let recipes = include_str!("../../docs/guides/template-recipes.md");
    let (_, recipe) = recipes.split_once("## TCP and UDP").expect("the recipe");
    let block = |language: &str| {
        let (_, rest) = recipe
            .split_once(&format!("```{language}\n"))
            .expect("a block");
        rest.split_once("```").expect("its end").0
    };
    confdir.add("stream", "/services/", block("jinja"), "");
    let folder = format!("--confdir={}", confdir.path().display());
    let host = host_on(&engine, &[&folder, "--internal"]);
    let resolver = |number: usize, labels: Value| {
        let mut resolver = container(number, &format!("resolver-{number}"), labels);
        resolver["Config"]["ExposedPorts"] = json!({"53/tcp": {}, "53/udp": {}, "80/tcp": {}});
        resolver
    };
    start(&engine, 1, resolver(1, json!({"muster.name": "dns"})));
    let note = "a template uses the service dns, which stands for its port 80, and not for 53, 53/udp; select the port with the label";
    // On another host of a fleet, `doctor` does not see the container.
    for engine in [&FakeEngine::start(), &engine] {
        let doctor = format!("doctor --docker-host {}", engine.address());
        await_text(&host, &doctor, note);
        let text = run(&host, &doctor).unwrap_or_else(|text| text);
        assert_eq!(text.matches("stands for its port").count(), 1, "{text}");
    }

    let labels = block("yaml")
        .lines()
        .filter_map(|line| line.trim().split_once(": "));
    let labels = labels.map(|(name, value)| (name, value.trim_matches('"')));
    start(&engine, 2, resolver(2, labels.collect()));
    wait::until("the server", wait::LONG, || {
        let text = confdir.rendered("stream").unwrap_or_default();
        text.contains("server 172.30.0.4:53;")
            .then_some(())
            .ok_or(text)
    });
}

#[test]
fn a_drain_goes_with_its_container_unless_it_can_still_apply_or_expires() {
    let engine = FakeEngine::start();
    let host = host_on(&engine, &["--without=confd", "--internal"]);
    let names = ["stopped", "weighted", "maintained", "leased", "removed"];
    for (number, name) in names.iter().enumerate() {
        start(&engine, number, container(number, name, json!({})));
    }
    for (verb, number, rest) in [
        ("drain", 0, ""),
        ("weight", 1, " 5"),
        ("drain", 1, ""),
        ("maintenance", 2, ""),
        ("drain", 3, " --for 1h"),
        ("drain", 4, ""),
    ] {
        // The mock engine finds a container only by its id.
        let (id, engine) = (id(number), engine.address());
        let flags = format!(
            "--node h1 --docker-host {engine} --endpoints {}",
            host.endpoint
        );
        let line = format!("registrator {verb} {id}{rest} {flags}");
        run(&host, &line).expect("an override");
    }
    let mut stopped = container(0, "stopped", json!({}));
    (stopped["State"]["Status"], stopped["State"]["Running"]) = ("exited".into(), false.into());
    engine.put(stopped);
    engine.emit_action("die", &id(0));
    (1..names.len()).for_each(|number| remove(&engine, number));

    let await_left = |expected: &[&str]| {
        wait::until("the overrides", wait::LONG, || {
            let keys = run(&host, "ctl get --prefix --keys-only /muster/overrides/")?;
            let left = keys
                .split_whitespace()
                .filter_map(|key| key.rsplit('/').next());
            (left.eq(expected.iter().copied()))
                .then_some(())
                .ok_or(keys.clone())
        });
    };
    // `web` is the host's claim to the name of the image.
    await_left(&["leased", "maintained", "web", "stopped", "weighted"]);
    engine.remove(&id(0));
    engine.emit_action("destroy", &id(0));
    await_left(&["leased", "maintained", "web", "weighted"]);
}

#[test]
fn a_renamed_host_keeps_its_single_service_and_takes_no_other() {
    let (engine, host) = (FakeEngine::start(), Host::new("unused"));
    let labels = json!({"muster.name": "db", "muster.single": "true"});
    engine.put(container(1, "db", labels));
    let other = r#"{"host":"elsewhere","container":"cache"}"#;
    for name in ["before", "after"] {
        engine.report_name(name);
        let mut command = std::process::Command::new(MUSTER);
        command.args(["up", "--internal", "--without=confd"]);
        command.args(["--listen-client-urls", &host.endpoint]);
        command.args(["--docker-host", &engine.address(), "--data-dir"]);
        let mut process = Process::spawn(name, command.arg(host.data()));
        let holder = format!(r#"{{"host":"{name}","container":"db"}}"#);
        await_text(&host, "ctl get /muster/overrides/single/db", &holder);
        wait::until("the record", wait::LONG, || {
            let values = run(&host, "ctl get --prefix --print-value-only /services/db/")?;
            let mut records = values.lines().flat_map(serde_json::from_str::<Value>);
            let is_up = records.any(|record| record["node"] == name && record["state"] == "up");
            is_up.then_some(()).ok_or(values.clone())
        });
        if name == "before" {
            host.put("/muster/overrides/single/cache", other);
        }
        assert_eq!(host.get("/muster/overrides/single/cache"), other);
        process.signal(end_to_end::process::Signal::TERM);
        process.wait_exit(wait::LONG);
    }
}

/// A host whose store is from before the short history.
fn upgraded_host() -> Host {
    let mut host = Host::new("old");
    host.start();
    host.stop();
    std::fs::remove_file(host.data().join("short-history")).expect("a new folder has the file");
    host.start();
    host
}

#[test]
fn a_host_that_joins_keeps_as_much_history_as_its_fleet() {
    let mut new = Host::new("new");
    new.start();
    for (founder, is_short) in [(new, true), (upgraded_host(), false)] {
        let mut joiner = Host::new("joiner");
        joiner.start();
        joiner.stop();
        joiner.join(&founder.invite(&[]));
        for host in [&founder, &joiner] {
            let file = host.data().join("short-history");
            assert_eq!(file.exists(), is_short, "{}", host.name);
        }
    }
}

#[test]
fn only_a_new_folder_without_keys_of_users_compacts_its_history_early() {
    let (old, mut used, mut new) = (upgraded_host(), Host::new("used"), Host::new("new"));
    let value = "x".repeat(120 << 10);
    (0..560).for_each(|_| old.put("/muster/big", &value));
    for (host, key) in [(&mut used, "/big"), (&mut new, "/muster/big")] {
        host.start();
        (0..150).for_each(|_| host.put(key, &value));
    }
    // The store checks its history once a minute, and the other two have started earlier.
    wait::until("a compaction", std::time::Duration::from_secs(300), || {
        let size = store_status(&new)["dbSize"].as_u64();
        (size < Some(8 << 20))
            .then_some(())
            .ok_or(format!("{size:?}"))
    });
    for (host, key) in [(&old, "/muster/big"), (&used, "/big")] {
        let line = format!("ctl get {key} --rev 2 --print-value-only");
        assert_eq!(run(host, &line).as_ref(), Ok(&value), "{}", host.name);
    }
    await_text(&old, "doctor", "--auto-compaction-retention 1h");
}

/// `RUNS` sets another number. One job in a hundred has a port, and so an instance.
#[test]
fn a_hundred_thousand_jobs_leave_the_host_small() {
    let runs = std::env::var("RUNS").map_or(100_000, |runs| runs.parse().expect("a number"));
    let engine = FakeEngine::start();
    for number in 0..20 {
        let name = format!("site{number}");
        let labels = json!({"muster.name": name, "muster.route": format!("{name}.test")});
        engine.put(container(number, &name, labels));
    }
    let listen = format!("--proxy-listen=127.0.0.1:{}", port::free());
    let mut host = host_on(&engine, &["--proxy=nginx", &listen]);
    await_text(&host, &format!("ctl get {STATUS_KEY}"), r#""instances":20"#);
    let measure = |done: usize| {
        let backup = host.data().join("backup.db");
        run(&host, &format!("ctl snapshot save {}", backup.display())).expect("a backup");
        let backup_kib = std::fs::metadata(backup).expect("the backup").len() >> 10;
        let allocated_kib = host.process.as_ref().expect("it runs").anonymous_kib();
        let revision = &store_status(&host)["header"]["revision"];
        println!(
            "{done} runs: {allocated_kib} KiB allocated, backup of {backup_kib} KiB, revision {revision}"
        );
        assert!(allocated_kib < 64 << 10 && backup_kib < 32 << 10);
    };
    for done in (0..runs).step_by(JOBS_AT_ONCE) {
        if done % 20_000 == 0 {
            measure(done);
        }
        let (numbers, before) = (100 + done..100 + done + JOBS_AT_ONCE, engine.counts());
        for number in numbers.clone() {
            start(&engine, number, job(number, number % 100 == 0));
        }
        wait::until("the inspections", wait::LONG, || {
            let inspected = engine.counts().inspections - before.inspections;
            (inspected >= JOBS_AT_ONCE)
                .then_some(())
                .ok_or(inspected.to_string())
        });
        numbers.for_each(|number| remove(&engine, number));
    }
    assert_eq!(engine.counts().lost, 0);
    measure(runs);
    host.stop();
}
