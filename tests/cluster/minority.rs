//! What commands and agents say while only a minority of the members runs.

use std::path::Path;
use std::process::Command;

use end_to_end::agents::Agent;
use end_to_end::cluster::Cluster;
use end_to_end::{http, port, wait};

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");
const TEXT: &str = "no majority: 1 of 3 members answer";

#[test]
fn commands_and_agents_count_the_members_that_answer() {
    let mut cluster = Cluster::start(Path::new(MUSTER), 3);
    cluster.kill(1);
    cluster.kill(2);
    let all = [0, 1, 2].map(|member| format!("http://{}", cluster.address(member)));
    let listen = format!("127.0.0.1:{}", port::free());
    let mut dns = Agent::dns(MUSTER, &listen, &all[0], "off").started();
    dns.process().wait_line(TEXT, wait::LONG);
    for line in [
        "explain shop.test --docker-host none",
        "explain shop.muster.internal",
        "services --command-timeout 2s",
        "ctl get a --user a:b --command-timeout 2s",
    ] {
        wait::until(line, wait::LONG, || {
            let mut command = Command::new(MUSTER);
            command.args(line.split(' '));
            let output = command.args(["--endpoints", &all.join(",")]).output();
            let printed = String::from_utf8_lossy(&output.expect("it runs").stderr).into_owned();
            printed.contains(TEXT).then_some(()).ok_or(printed)
        });
    }
}

#[test]
fn a_comparison_without_an_operation_needs_a_majority() {
    let mut cluster = Cluster::start(Path::new(MUSTER), 3);
    let (address, compare) = (cluster.address(0), r#""compare":[{"key":"aw=="}]"#);
    let status = |more: &str| {
        let body = format!("{{{compare}{more}}}");
        let response = http::ask(address, "POST /v3/kv/txn", &body, wait::LONG);
        response.expect("a response").status
    };
    assert_eq!(status(""), 200);
    cluster.kill(1);
    cluster.kill(2);
    let stale_read = r#","success":[{"requestRange":{"key":"aw==","serializable":true}}]"#;
    assert_eq!([status(stale_read), status("")], [200, 503]);
}
