//! A real etcd behind a relay that sometimes replaces its responses, and permissions that are revoked and restored.

use end_to_end::store::{Store, StoreKind};

use super::Fixture;
use super::relay::{Mode, Relay};

#[test]
fn etcd_failures_keep_the_last_good_file() {
    use Mode::*;
    let store = Store::start(StoreKind::Etcd);
    let folder = tempfile::tempdir().unwrap();
    let (client, relay) = (store.client(), Relay::over_tls(store.port(), folder.path()));
    let flags = format!(
        "--endpoints https://{} --cacert {}/ca.pem",
        relay.address,
        folder.path().display()
    );
    let rows = [
        (Refuses(8, "etcdserver: too many requests"), "busy"),
        (Refuses(14, "etcdserver: no leader"), "unreachable"),
        (Refuses(7, "etcdserver: permission denied"), "refused"),
        (Refuses(3, "etcdserver: user name is empty"), "refused"),
        (Html, "unreachable"),
        (CutShort(40), "unreachable"),
        (Stalls(0), "unreachable"),
        (Expired, "unreachable"),
    ];
    let running = relay.play(&flags, &rows, |value| {
        for key in ["/app/a", "/app/b"] {
            let _ = client.run(&["put", key, &value.to_string()]);
        }
    });
    // All keys are deleted at once, and the store confirms that none is left.
    let _ = client.run(&["del", "--prefix", "/app"]);
    running.confdir.becomes("out", "");
}

#[test]
fn revoked_etcd_permissions_keep_the_file_until_they_are_restored() {
    let store = Store::start(StoreKind::Etcd);
    let (client, relay) = (store.client(), Relay::start(store.port()));
    let grant = ["role", "grant-permission", "reader", "read", "--prefix"];
    for line in [
        &["user", "add", "root:word"][..],
        &["user", "grant-role", "root", "root"],
        &["role", "add", "reader"],
        &[&grant[..], &["/app"]].concat()[..],
        &[&grant[..], &["/more"]].concat()[..],
        &["user", "add", "nora:word"],
        &["user", "grant-role", "nora", "reader"],
        &["auth", "enable"],
    ] {
        let _ = client.run(line);
    }
    let root = |words: &[&str]| drop(client.run(&[&["--user", "root:word"], words].concat()));
    let set = |value: &str| {
        for key in ["/app/a", "/more/a"] {
            root(&["put", key, value]);
        }
    };
    set("1");
    let flags = format!("--endpoints http://{} --user nora:word", relay.address);
    let start = |before: &str| {
        let fixture = Fixture::prepared(|confdir| {
            let template = "{% for pair in gets(pattern='/more/*') %}{{ pair.value }}{% endfor %}";
            confdir.add("more", "/more", template, "");
            std::fs::write(confdir.output("more"), before).unwrap();
        });
        fixture.started(&flags, "/app", "")
    };
    let running = start("");
    let read = |fixture: &Fixture, app: &str, more: &str| {
        fixture.confdir.becomes("out", &format!("{app} "));
        fixture.confdir.becomes("more", more);
    };
    read(&running, "1", "1");

    // One of two prefixes: the other still delivers.
    root(&["role", "revoke-permission", "reader", "--prefix", "/more"]);
    relay.set_mode(Mode::Healthy);
    running.assert_reports("refused", "one prefix");
    set("2");
    read(&running, "2", "1");
    let starting = start("kept");
    starting.assert_reports("refused", "one prefix at the start");
    read(&starting, "2", "kept");

    // Both.
    root(&["role", "revoke-permission", "reader", "--prefix", "/app"]);
    relay.set_mode(Mode::Healthy);
    running.assert_reports("refused", "both prefixes");
    set("3");
    read(&running, "2", "1");

    root(&[&grant[..], &["/app"]].concat());
    root(&[&grant[..], &["/more"]].concat());
    for fixture in [&running, &starting] {
        read(fixture, "3", "3");
    }
    set("4");
    read(&running, "4", "4");
}
