//! The store through a grant's socket, and the folder that holds it. `services.rs` covers the sockets of services.

mod model;

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::Command;

use end_to_end::etcdctl::{Etcdctl, RELEASES, Release};
use end_to_end::process::Process;
use end_to_end::{port, wait};

use crate::fleet::Host;

pub(crate) fn run(host: &Host, line: &str) -> Result<String, String> {
    host.try_run(&Vec::from_iter(line.split(' ')))
}

#[track_caller]
pub(crate) fn refused(result: Result<String, String>, reason: &str) {
    let text = result.unwrap_err();
    assert!(text.contains(reason), "no {reason:?} in {text}");
}

/// Waits until a command prints a text, whether it succeeds or not.
#[track_caller]
pub(crate) fn await_text(host: &Host, line: &str, wanted: &str) {
    wait::until(wanted, wait::LONG, || {
        let text = run(host, line).unwrap_or_else(|text| text);
        text.contains(wanted).then_some(()).ok_or(text)
    });
}

pub(crate) fn folder(host: &Host, grant: &str) -> PathBuf {
    host.data().join("grants").join(grant)
}

/// Waits for the socket.
fn endpoint(host: &Host, grant: &str) -> String {
    let path = folder(host, grant).join("store.sock");
    wait::until("the socket", wait::LONG, || {
        UnixStream::connect(&path).map_err(|error| error.to_string())
    });
    format!("unix://{}", path.display())
}

fn etcdctl(host: &Host, grant: &str) -> Etcdctl {
    Etcdctl::new(Release::V3_5, &endpoint(host, grant))
}

/// Sends a request for a key to the JSON gateway.
fn post(host: &Host, grant: &str, path: &str, key: &str) -> String {
    let mut socket = UnixStream::connect(folder(host, grant).join("store.sock")).unwrap();
    let body = format!(r#"{{"key":"{key}"}}"#);
    let head = format!(
        "Host: localhost\r\nConnection: close\r\nContent-Length: {}",
        body.len()
    );
    write!(socket, "POST {path} HTTP/1.1\r\n{head}\r\n\r\n{body}").unwrap();
    std::io::read_to_string(socket).unwrap()
}

fn single() -> Host {
    let mut host = Host::new("h1");
    host.start();
    host
}

#[test]
fn etcdctl_has_the_same_rights_on_a_voter_a_member_and_a_worker() {
    let mut hosts = [single(), Host::new("h2"), Host::new("w")];
    for (at, flags) in [(1, &[][..]), (2, &["--worker"])] {
        let token = hosts[0].invite(flags);
        hosts[at].join(&token);
    }
    run(
        &hosts[1],
        "grant add shop --read /shop --write /jobs/ --hosts h1,h2,W",
    )
    .unwrap();
    run(&hosts[0], "grant add members --read /").unwrap();
    refused(
        run(&hosts[2], "grant add own --read / --hosts w"),
        "worker w may not write",
    );
    assert!(!folder(&hosts[2], "members").exists());
    hosts[0].put("/shop/a", "1");
    for (host, release) in hosts.iter().zip(RELEASES.into_iter().cycle()) {
        let client = Etcdctl::new(release, &endpoint(host, "shop"));
        let _ = client.run(&["endpoint", "health"]);
        assert_eq!(client.keys("/shop/").unwrap(), ["/shop/a"]);
        assert_eq!(
            client
                .run(&["lock", "/jobs/lock", "/bin/echo", "held"])
                .trim(),
            "held"
        );
        refused(
            client.try_run(&["put", "/shop/a", "2"]),
            "`muster grant add shop --write /shop/`",
        );
        refused(
            client.try_run(&["get", "/shop-admin/a"]),
            "`muster grant add shop --read /shop-admin/`",
        );
        for words in [&["lock", "/x/y", "/bin/true"], &["elect", "/x/y", "me"]] {
            refused(
                client.try_run(words),
                "`muster grant add shop --write /x/y/`",
            );
        }
        for prefix in ["v3", "v3beta"] {
            // The keys are /shop/a and /x.
            let read = |key| post(host, "shop", &format!("/{prefix}/kv/range"), key);
            assert!(read("L3Nob3AvYQ==").contains(r#""count":"1""#), "{prefix}");
            assert!(read("L3g=").contains("may not read /x"), "{prefix}");
        }
        refused(
            client.try_run(&["member", "list"]),
            "not allowed through a grant",
        );
    }
    refused(
        etcdctl(&hosts[0], "members").try_run(&["get", "--prefix", "/muster/fleet/invitations/"]),
        "muster's own",
    );

    let client = etcdctl(&hosts[2], "shop");
    let [mut lost, mut kept] =
        ["/shop/", "/jobs/"].map(|prefix| client.spawn(&["watch", "--rev=1", "--prefix", prefix]));
    lost.wait_line("/shop/a", wait::LONG);
    kept.wait_line("/jobs/lock", wait::LONG);
    run(&hosts[0], "grant add shop --replace --write /jobs/").unwrap();
    hosts[0].put("/shop/later", "secret");
    hosts[0].put("/jobs/later", "open");
    kept.wait_line("/jobs/later", wait::LONG);
    lost.wait_exit(wait::LONG);
    assert!(!lost.tail().contains("secret"), "{}", lost.tail());
}

#[test]
fn a_worker_that_lacks_a_mounted_grant_is_named_and_can_be_added() {
    let [member, mut worker] = [single(), Host::new("w")];
    worker.join(&member.invite(&["--worker"]));
    run(&member, "grant add shop --read /shop/ --connect db").unwrap();
    // As Docker does for a container's mount.
    fs::create_dir_all(folder(&worker, "shop")).unwrap();
    let remedy = "grant add shop --hosts w";
    for (host, line) in [
        (&member, "grant list"),
        (&member, "doctor"),
        (&worker, "doctor"),
    ] {
        await_text(host, line, &format!("`muster {remedy}`"));
    }
    await_text(&member, "doctor", "no instance of db is registered");
    assert!(!folder(&worker, "shop").join("store.sock").exists());

    refused(run(&member, "grant add shop --hosts h1"), "--replace");
    assert!(run(&member, remedy).unwrap().contains("all members, w"));
    member.put("/shop/a", "1");
    let mut later = Host::new("h2");
    later.join(&member.invite(&[]));
    for host in [&member, &worker, &later] {
        assert_eq!(etcdctl(host, "shop").keys("/shop/").unwrap(), ["/shop/a"]);
    }

    // The folder that a revoked grant leaves behind is no problem.
    run(&member, "grant add shop --replace --read /shop/ --hosts h1").unwrap();
    assert!(!folder(&worker, "shop").join("store.sock").exists());
    let listed = run(&member, "grant list").unwrap();
    assert!(!listed.contains("not among its hosts"), "{listed}");
}

#[test]
fn a_folder_is_adopted_repaired_and_keeps_its_inode() {
    let mut host = Host::new("h1");
    let (shop, victim) = (folder(&host, "shop"), host.data().with_file_name("victim"));
    fs::create_dir_all(shop.join("store.sock")).unwrap();
    fs::write(&victim, "kept").unwrap();
    symlink(&victim, shop.join("grant.json")).unwrap();
    let inode = fs::metadata(&shop).unwrap().ino();
    host.start();
    run(&host, "grant add shop --write /shop/").unwrap();
    let _ = etcdctl(&host, "shop").run(&["put", "/shop/a", "1"]);

    symlink(&victim, shop.join("planted")).unwrap();
    fs::rename(shop.join("planted"), shop.join("store.sock")).unwrap();
    fs::set_permissions(&shop, fs::Permissions::from_mode(0o700)).unwrap();
    await_text(&host, "grant list", "mount the folder with :ro");
    let modes = [shop.parent().unwrap(), &shop, &shop.join("store.sock")]
        .map(|path| fs::symlink_metadata(path).unwrap().mode() & 0o777);
    assert_eq!(modes, [0o700, 0o755, 0o666]);
    assert_eq!(fs::read_to_string(&victim).unwrap(), "kept");

    host.put("/muster/grants/rights/../out", r#"{"version":1}"#);
    await_text(&host, "grant list", "../out its stored value is damaged");
    host.kill();
    host.start();
    assert_eq!(etcdctl(&host, "shop").keys("/shop/").unwrap(), ["/shop/a"]);
    run(&host, "grant remove shop").unwrap();
    assert!(!shop.join("store.sock").exists() && !host.data().join("out").exists());
    run(&host, "grant add shop --read /shop/").unwrap();
    assert_eq!(etcdctl(&host, "shop").keys("/shop/").unwrap(), ["/shop/a"]);
    assert_eq!(fs::metadata(&shop).unwrap().ino(), inode);
}

#[test]
fn a_grant_that_floods_or_fills_the_store_leaves_the_others_working() {
    let host = single();
    run(&host, "grant add loud --write /loud/").unwrap();
    run(&host, "grant add calm --write /calm/").unwrap();
    let (loud, calm, large) = (
        etcdctl(&host, "loud"),
        etcdctl(&host, "calm"),
        "x".repeat(1 << 20),
    );
    let operator = Etcdctl::new(Release::V3_5, &host.endpoint);
    for number in 0..63 {
        assert_eq!(
            operator
                .output_with_input(&["put", &format!("/loud/{number}")], &large)
                .0,
            0
        );
    }
    let (_, _, refusal) = loud.output_with_input(&["put", "/loud/more"], &large);
    assert!(refusal.contains("at most 64 MiB"), "{refusal}");
    assert_eq!(loud.run(&["del", "--prefix", "/loud/"]).trim(), "63");

    let connect = |_| {
        let mut socket = UnixStream::connect(folder(&host, "loud").join("store.sock")).unwrap();
        std::io::Write::write_all(
            &mut socket,
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0",
        )
        .unwrap();
        socket
    };
    let _flood = Vec::from_iter((0..300).map(connect));
    await_text(
        &host,
        "grant show loud",
        "256 connections to the store, and further ones wait",
    );
    let _ = calm.run(&["put", "/calm/a", "1"]);
}

#[test]
fn a_grant_that_cannot_work_is_refused_with_the_remedy() {
    let mut host = single();
    for (words, reason) in [
        ("../etc --read /a/", "lower-case letters"),
        ("shop", "needs --read"),
        ("shop --read /a/*", "no wildcard"),
        ("shop --write /muster/fleet/", "muster's own"),
        ("shop --read /a/ --hosts h9", "`muster hosts` lists them"),
        (
            &format!("shop --connect {}", "x".repeat(100)),
            "too long for the path of its socket",
        ),
    ] {
        refused(run(&host, &format!("grant add {words}")), reason);
    }
    assert_eq!(run(&host, "grant list --json").unwrap(), "[]");

    host.endpoint = format!("http://127.0.0.1:{}", port::free());
    let mut command = Command::new(&host.program);
    command.args([
        "store",
        "--listen-client-urls",
        &host.endpoint,
        "--advertise-client-urls",
        &host.endpoint,
        "--data-dir",
    ]);
    let _external = Process::spawn("store", command.arg(host.data().with_file_name("external")));
    await_text(
        &host,
        "grant add shop --connect db",
        "etcd's users and roles",
    );
}

#[test]
fn authentication_cannot_lock_out_the_agents_of_up() {
    let mut host = Host::new("h1").with(&["--without=confd", "--docker-host=unix:///nonexistent"]);
    host.start();
    run(&host, "ctl user add root:secret").unwrap();
    refused(run(&host, "ctl auth enable"), "`muster grant`");
    run(&host, "ctl put /still open").unwrap();
}

#[test]
fn a_sidecar_may_delay_only_the_drains_of_records_that_it_reads() {
    let host = single();
    run(&host, "grant add shop --read /services/web/").unwrap();
    let client = etcdctl(&host, "shop");
    let granted = client.run(&["lease", "grant", "30"]);
    let lease = granted.split(' ').nth(1).unwrap();
    let announce = |prefix: &str| {
        let status = format!(
            r#"{{"agent":"confd","version":1,"node":"h1","program":"","since":"","confdir":"","revision":1,"resources":[],
            "listings":{{"app":{{"prefixes":["{prefix}"]}}}}}}"#
        );
        let key = "/muster/status/confd/h1/shop:app";
        client.try_run(&["put", "--lease", lease, key, &status])
    };
    announce("/services/web/").unwrap();
    refused(announce("/services/"), "records that it reads");
}
