//! A member shows its clients no state before it has caught up once, and needs no majority for that afterwards.

use std::net::SocketAddr;
use std::path::Path;
use std::thread;
use std::time::Duration;

use end_to_end::cluster::Cluster;
use end_to_end::{http, wait};

use super::{MUSTER, put, status_of};

/// A serializable read of all keys.
const RANGE: &str = r#"{"key":"AA==","range_end":"AA==","serializable":true}"#;

fn post(address: SocketAddr, rpc: &str, headers: &str, body: &str) -> String {
    let request = format!(
        "POST /v3/{rpc} HTTP/1.1\r\nHost: {address}\r\n{headers}Content-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    );
    wait::until("a response", wait::LONG, || {
        http::request(address, &request)
    })
    .body
}

/// Checks that the member answers only for its own health.
fn assert_is_catching_up(cluster: &Cluster, member: usize) {
    let address = cluster.address(member);
    for (rpc, body) in [
        ("kv/range", RANGE),
        ("watch", r#"{"create_request":{"key":"AA=="}}"#),
        ("lease/leases", "{}"),
        ("maintenance/hash", "{}"),
        ("maintenance/snapshot", "{}"),
    ] {
        let response = post(address, rpc, "Grpc-Timeout: 50m\r\n", body);
        assert!(response.contains(r#""code":4"#), "{rpc}: {response}");
    }
    let read = ["get", "a", "--consistency=s", "--command-timeout=300ms"];
    let refused = cluster
        .client(member)
        .try_run(&read)
        .expect_err("a refusal");
    assert!(refused.contains("deadline exceeded"), "{refused}");
    let status = post(address, "maintenance/status", "", "{}");
    assert!(status.contains("catching up"), "{status}");
    for (path, status) in [
        ("/livez", 200),
        ("/health?serializable=true", 200),
        ("/health", 503),
        ("/readyz?exclude=linearizable_read", 503),
    ] {
        assert_eq!(status_of(cluster, member, path), status, "{path}");
    }
}

/// Adds member 1 where the leader can send it nothing, until it is restarted with its right flags.
fn add_unreachable(cluster: &mut Cluster, more: &[&str]) {
    let url = format!("--peer-urls={}", cluster.peer_url(1));
    let _ = cluster
        .client(0)
        .run(&[&["member", "add", "m1", &url], more].concat());
    cluster.list(1, true);
    let elsewhere = format!("--listen-peer-urls={}", cluster.peer_url(2));
    cluster.spawn_with(1, &["--initial-cluster-state=existing", &elsewhere]);
    cluster.wait_ready_to_elect(1);
}

fn one_of_three() -> Cluster {
    let mut cluster = Cluster::prepare(Path::new(MUSTER), 3);
    cluster.list(1, false);
    cluster.list(2, false);
    cluster.restart(0);
    cluster
}

#[test]
fn an_added_member_answers_once_it_has_caught_up_and_then_without_a_majority() {
    for more in [&[][..], &["--learner"]] {
        let mut cluster = one_of_three();
        put(&cluster, &[0], "a", "1");
        add_unreachable(&mut cluster, more);
        assert_is_catching_up(&cluster, 1);
        let address = cluster.address(1);
        let first = thread::spawn(move || {
            wait::until("a read", wait::LONG, || {
                let response = post(address, "kv/range", "", RANGE);
                let is_served = response.contains("header");
                is_served.then_some(response.clone()).ok_or(response)
            })
        });
        cluster.spawn_with(1, &["--initial-cluster-state=existing"]);
        let first = first.join().unwrap();
        assert!(first.contains(r#""count":"1""#), "{first}");

        cluster.kill(0);
        cluster.spawn_with(1, &["--initial-cluster-state=existing"]);
        let alone = post(address, "kv/range", "", RANGE);
        assert!(alone.contains(r#""count":"1""#), "{alone}");
        assert_eq!(status_of(&cluster, 1, "/readyz/serializable_read"), 200);
    }
}

#[test]
fn an_initial_member_without_data_lists_its_peers_and_holds_back_reads() {
    let mut cluster = Cluster::prepare(Path::new(MUSTER), 2).with_option("--enable-v2");
    cluster.spawn(0);
    cluster.wait_ready_to_elect(0);
    assert_is_catching_up(&cluster, 0);
    let address = cluster.address(0);
    let members = post(address, "cluster/member/list", "", "{}");
    assert!(members.contains(&cluster.peer_url(1)), "{members}");
    let v2 = http::ask(address, "GET /v2/keys/a", "", Duration::from_millis(300));
    assert_eq!(v2.ok().map(|response| response.body), None);
    let read = [
        "get",
        "a",
        "--consistency=s",
        "-wjson",
        "--command-timeout=2m",
    ];
    let mut held = cluster.client(0).spawn(&read);
    cluster.restart(1);
    held.wait_line(r#"{"header""#, wait::LONG);
}
