//! With many files, a change costs only the renders and reloads that it needs, and slow commands delay no other resource.

use std::net::SocketAddr;

use end_to_end::{http, port, wait};

use super::{Fixture, GREETING, muster};

/// One file for each key below `/sites`, with this reload command.
fn add_sites(fixture: &Fixture, count: usize, reload: &str) {
    let puts: Vec<_> = (0..count)
        .map(|number| format!("put /sites/s{number} first\n"))
        .collect();
    let script = format!("\n{}\n\n", puts.concat());
    let (status, _, errors) = fixture.client.output_with_input(&["txn"], &script);
    assert_eq!(status, 0, "{errors}");
    let dest = fixture.confdir.output("{{name}}");
    let resource = serde_json::json!({"src": "site.tera", "dest": dest, "for_each": "/sites", "keys": ["/sites/"],
        "reload_cmd": reload, "reload_cmd_timeout": "1h"});
    let template = "{{ getv(key='/sites/' ~ vars.each) }}";
    fixture.confdir.write("templates/site.tera", template);
    fixture
        .confdir
        .write("conf.d/sites.yaml", &resource.to_string());
}

/// Waits until all files together have had this many passes.
#[track_caller]
fn await_passes(status: SocketAddr, expected: usize) {
    wait::until(&format!("{expected} passes"), wait::LONG, || {
        let metrics = http::get(status, "/metrics")?.body;
        let lines = metrics
            .lines()
            .filter(|line| line.starts_with("confd_resource_passes_total"));
        let counts = lines.filter_map(|line| line.rsplit(' ').next()?.parse::<usize>().ok());
        let passes: usize = counts.sum();
        (passes == expected).then_some(()).ok_or(passes.to_string())
    });
}

#[track_caller]
fn await_reloads(fixture: &Fixture, expected: usize) {
    wait::until(&format!("{expected} reloads"), wait::LONG, || {
        let log = fixture.log();
        (log.lines().count() >= expected).then_some(()).ok_or(log)
    });
}

#[test]
fn a_first_run_reloads_once_and_a_change_renders_only_its_file() {
    const FILES: usize = 120;
    let fixture = Fixture::new(muster());
    add_sites(&fixture, FILES, &fixture.wait_for_log("reload"));
    let status = SocketAddr::from(([127, 0, 0, 1], port::free()));
    let agent = fixture.agent().with(&["--listen", &status.to_string()]);
    let mut agent = agent.started();
    await_reloads(&fixture, 1);
    await_passes(status, FILES);

    fixture.put("/sites/s7", "second");
    fixture.confdir.becomes("s7", "second");
    await_reloads(&fixture, 2);
    await_passes(status, FILES + 1);
    agent.stop();
    assert_eq!(fixture.log(), "reload\nreload\n");
}

#[test]
fn eight_slow_reloads_delay_no_other_resource() {
    const FILES: usize = 8;
    let fixture = Fixture::new(muster());
    let hold = fixture.confdir.path().join("hold");
    fixture.confdir.write("hold", "");
    let reload = format!(
        "{}; while [ -e {} ]; do sleep 0.1; done # {{{{dest}}}}",
        fixture.wait_for_log("reload"),
        hold.display()
    );
    add_sites(&fixture, FILES, &reload);
    fixture.put("/name", "first");
    fixture.confdir.add("greeting", "/name", GREETING, "");
    let mut agent = fixture.agent().started();
    await_reloads(&fixture, FILES);

    fixture.put("/name", "second");
    fixture.confdir.becomes("greeting", "hello second\n");
    std::fs::remove_file(hold).unwrap();
    agent.stop();
    assert_eq!(fixture.log().lines().count(), FILES);
}
