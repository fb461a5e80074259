//! A real Redis: behind a relay, with rights that end and return, and as a replica that has no copy yet.

use end_to_end::port;
use end_to_end::redis::Redis;

use super::Fixture;
use super::relay::{Mode, Relay};

const NOTIFYING: [&str; 2] = ["--notify-keyspace-events", "KA"];

fn put(server: &Redis, value: usize) {
    let value = value.to_string();
    server.execute(&["MSET", "/app/a", &value, "/app/b", &value]);
}

#[test]
fn redis_failures_keep_the_last_good_file() {
    use Mode::*;
    let server = Redis::start(&NOTIFYING);
    let folder = tempfile::tempdir().unwrap();
    let relay = Relay::over_tls(server.address().port(), folder.path());
    let flags = format!(
        "--backend redis --node rediss://{} --cacert {}/ca.pem",
        relay.address,
        folder.path().display()
    );
    let scan = |answer| Instead("SCAN", answer);
    let rows = [
        (scan("-NOAUTH Authentication required.\r\n"), "refused"),
        (scan("-LOADING Redis is loading the dataset\r\n"), "busy"),
        (scan("-MASTERDOWN Link with MASTER is down\r\n"), "busy"),
        (scan("-BUSY Redis is busy running a script\r\n"), "busy"),
        // Empty pages whose cursor never gets to the end.
        (scan("*2\r\n$1\r\n7\r\n*0\r\n"), "invalid"),
        // One of two names, then silence.
        (
            scan("*2\r\n$1\r\n0\r\n*2\r\n$6\r\n/app/a\r\n"),
            "unreachable",
        ),
        (Html, "invalid"),
        (CutShort(200), "unreachable"),
        (Expired, "unreachable"),
    ];
    relay.play(&flags, &rows, |value| put(&server, value));
}

#[test]
fn revoked_redis_permissions_keep_the_file_until_they_are_restored() {
    let server = Redis::start(&NOTIFYING);
    let allow = |keys| {
        server.execute(&[
            "ACL",
            "SETUSER",
            "nora",
            "on",
            ">word",
            "+@all",
            "&*",
            "resetkeys",
            keys,
        ]);
    };
    allow("~/app/*");
    put(&server, 1);
    let flags = format!(
        "--backend redis --node {} --user nora:word",
        server.address()
    );
    let running = Fixture::start(&flags, "/app", "");
    running.confdir.becomes("out", "1 1 ");
    for (value, keys) in [(2, "~/app/a"), (3, "~/other")] {
        let before = running.file();
        allow(keys);
        server.execute(&["SET", "/app/b", &value.to_string()]);
        let starting = Fixture::start(&flags, "/app", &before);
        for fixture in [&running, &starting] {
            fixture.assert_reports("refused", keys);
            assert_eq!(fixture.file(), before, "{keys}");
        }
        allow("~/app/*");
        for fixture in [&running, &starting] {
            fixture.confdir.becomes("out", &format!("1 {value} "));
        }
    }
}

#[test]
fn a_replica_without_a_copy_empties_no_file() {
    let replica = Redis::start(&["--replicaof", "127.0.0.1", &port::free().to_string()]);
    let flags = format!("--backend redis --node {}", replica.address());
    let fixture = Fixture::start(&flags, "/app", "1 1 ");
    fixture.assert_reports("unconfirmed", "a replica that never reached its primary");
    assert_eq!(fixture.file(), "1 1 ");
    let primary = Redis::start(&["--repl-diskless-sync-delay", "0"]);
    put(&primary, 2);
    replica.execute(&[
        "REPLICAOF",
        "127.0.0.1",
        &primary.address().port().to_string(),
    ]);
    fixture.confdir.becomes("out", "2 2 ");
    // A replica that follows its primary may show that nothing is left.
    primary.execute(&["FLUSHALL"]);
    fixture.confdir.becomes("out", "");
}

#[test]
fn a_swapped_database_and_disabled_notifications_are_seen_before_the_next_full_read() {
    let server = Redis::start(&NOTIFYING);
    put(&server, 2);
    server.execute(&["SWAPDB", "0", "1"]);
    put(&server, 1);
    let flags = format!(
        "--backend redis --node {} --poll-interval 1s",
        server.address()
    );
    let started = std::time::Instant::now();
    let fixture = Fixture::start(&flags, "/app", "");
    fixture.confdir.becomes("out", "1 1 ");
    server.execute(&["SWAPDB", "0", "1"]);
    fixture.confdir.becomes("out", "2 2 ");
    server.execute(&["CONFIG", "SET", "notify-keyspace-events", ""]);
    for value in [3, 4] {
        put(&server, value);
        fixture.confdir.becomes("out", &format!("{value} {value} "));
    }
    assert!(
        started.elapsed().as_secs() < 60,
        "only the periodic full read saw the changes"
    );
}
