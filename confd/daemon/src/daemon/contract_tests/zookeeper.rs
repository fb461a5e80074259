//! A real ZooKeeper: behind a relay, and with a node that may not be read for a while.

use ::zookeeper::{Acl, Client, CreateMode, Options};
use end_to_end::zookeeper::ZooKeeper;
use tokio::runtime::Runtime;

use super::Fixture;
use super::relay::{Mode, Relay};

#[test]
fn zookeeper_failures_keep_the_last_good_file() {
    use Mode::*;
    let server = ZooKeeper::start();
    let runtime = Runtime::new().unwrap();
    let (servers, options) = (server.address().to_string(), Options::default());
    let client = runtime
        .block_on(Client::connect(&servers, &options))
        .unwrap();
    for path in ["/app", "/app/a", "/app/b"] {
        let made = client.create(path, b"", Acl::Open, CreateMode::Persistent);
        runtime.block_on(made).unwrap();
    }
    let relay = Relay::start(server.address().port());
    let rows = [
        // A server without a quorum, and one past its limit of connections, closes the connection silently.
        (CutShort(0), "unreachable"),
        // The session has begun, and one of the two nodes was read.
        (CutShort(300), "unreachable"),
        (Stalls(300), "unreachable"),
        (Html, "unreachable"),
    ];
    let flags = format!("--backend zookeeper --node {}", relay.address);
    relay.play(&flags, &rows, |value| {
        let mut step = client.transaction();
        for path in ["/app/a", "/app/b"] {
            step.delete(path, -1);
            step.create(
                path,
                value.to_string().as_bytes(),
                Acl::Open,
                CreateMode::Persistent,
            );
        }
        runtime.block_on(step.commit()).unwrap();
    });
}

#[test]
fn an_unreadable_node_keeps_the_last_good_file() {
    let server = ZooKeeper::start();
    let runtime = Runtime::new().unwrap();
    let options = Options {
        user: Some(("owner".to_owned(), "secret".to_owned())),
        ..Options::default()
    };
    let servers = server.address().to_string();
    let client = runtime.block_on(Client::connect(&servers, &options));
    let client = client.unwrap();
    let make = |path: &str, value: &[u8]| {
        let made = client.create(path, value, Acl::Open, CreateMode::Persistent);
        runtime.block_on(made).unwrap();
    };
    // In one step, so that the node is always there.
    let replace = |value: &[u8], access| {
        let mut step = client.transaction();
        step.delete("/app/b", -1);
        step.create("/app/b", value, access, CreateMode::Persistent);
        runtime.block_on(step.commit()).unwrap();
    };
    make("/app", b"");
    make("/app/a", b"1");
    make("/app/b", b"1");
    let flags = format!("--backend zookeeper --node {servers}");
    let running = Fixture::start(&flags, "/app", "");
    running.confdir.becomes("out", "1 1 ");
    replace(b"2", Acl::CreatorOnly);
    running.assert_reports("refused", "a node of another user");
    let starting = Fixture::start(&flags, "/app", "1 1 ");
    starting.assert_reports("refused", "the same at the start");
    assert_eq!([running.file(), starting.file()], ["1 1 ", "1 1 "]);
    replace(b"3", Acl::Open);
    running.confdir.becomes("out", "1 3 ");
    starting.confdir.becomes("out", "1 3 ");
}
