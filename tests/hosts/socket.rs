//! Who reaches the store of a `muster up` that has no `--listen-client-urls`.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use end_to_end::host::Host;
use end_to_end::net::Net;
use end_to_end::process::Signal;
use end_to_end::wait;

use super::{MUSTER, hosts_in};
use crate::grants::containers::await_text;

const SOCKET: &str = "/run/muster-up/store.sock";
const UP: &str = "muster up --without registrator,confd";

/// The arguments of `as` for each kind of user: the id, and the further groups.
const ROOT: &str = "as 0 0";
const NOBODY: &str = "as 65534 65534";
const ANN: &str = "as 1500 1500";
const OPERATOR: &str = "as 1501 1600";
const RESOLVER: &str = "as 1502 1601";

/// Gives each host the command `as USER GROUPS COMMAND…`, with the host's own groups and `/tmp`.
fn hosts_with_users<const N: usize>(net: &Net) -> [Host; N] {
    let hosts = hosts_in::<N>(net);
    let script = format!(
        "#!/bin/sh\nset -e; user=$1 groups=$2; shift 2\n\
         mount -n --bind {MUSTER} /run/bin/muster; mount -n --bind /run/group /etc/group; mount -n --bind /run/tmp /tmp\n\
         cd /tmp; export HOME=/tmp/$user PATH=/run/bin:/usr/sbin:/usr/bin:/sbin:/bin\n\
         exec setpriv --reuid $user --regid $user --groups $groups \"$@\"\n"
    );
    for host in &hosts {
        let path = host.folder().join("bin/as");
        fs::write(&path, &script).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        let groups = "docker:x:1600:\nmuster-resolver:x:1601:\n";
        fs::write(host.folder().join("run/group"), groups).unwrap();
        host.run("sh -c 'chmod 755 /run; mkdir -m 1777 /run/tmp /run/bin; touch /run/bin/muster'");
    }
    hosts
}

fn start(host: &mut Host, line: &str) {
    host.start(line);
    host.muster().wait_line("muster is up", wait::LONG);
}

fn read(host: &Host, user: &str) -> Result<String, String> {
    host.try_run(&format!(
        "{user} muster ctl --dial-timeout 1s --command-timeout 3s get --print-value-only /shop/password"
    ))
}

/// The user gets no key from the socket or the port, and each refusal names the socket and the group.
#[track_caller]
fn assert_refused(host: &Host, user: &str, socket: &str) {
    let curl = "curl -sS --fail-with-body http://127.0.0.1:2379";
    for line in [
        "muster ctl --dial-timeout 1s get /shop/password".to_owned(),
        "muster routes".to_owned(),
        // Another spelling of the address leads to the port, as every other etcd client goes there.
        "muster ctl --endpoints [::ffff:127.0.0.1]:2379 put /muster/policies/open {}".to_owned(),
        format!(r#"{curl}/v3/kv/range -d '{{"key": "AA==", "range_end": "AA=="}}'"#),
        format!("{curl}/v2/keys/shop/password"),
        format!("{curl}/metrics/../v2/keys/shop/password --path-as-is"),
        format!("{curl}/ui/"),
    ] {
        let refusal = host.try_run(&format!("{user} {line}")).unwrap_err();
        assert!(
            refusal.contains(socket) && refusal.contains("group docker"),
            "{refusal}"
        );
        assert!(!refusal.contains("hunter2"), "{refusal}");
        assert!(!refusal.contains("deadline exceeded"), "{refusal}");
    }
}

#[test]
fn only_root_and_the_group_docker_reach_the_store_alone_and_in_a_fleet() {
    let net = Net::new(2);
    let [mut first, mut second] = hosts_with_users(&net);
    start(&mut first, &format!("{ROOT} {UP}"));
    first.muster().wait_line("run `muster ui`", wait::LONG);
    first.run("muster ctl put /shop/password hunter2");
    let check = |host: &Host| {
        let line = format!("{OPERATOR} muster ctl get /shop/password");
        await_text(host, &line, "hunter2");
        assert_refused(host, NOBODY, SOCKET);
        for page in ["readyz", "metrics"] {
            host.run(&format!("{NOBODY} curl -fsS http://127.0.0.1:2379/{page}"));
        }
        host.run(&format!(
            "curl -fsS --unix-socket {SOCKET} http://localhost/ui/"
        ));
    };
    check(&first);

    let token = first.run("muster invite --quiet");
    start(&mut second, &format!("{ROOT} {UP} --join {token}"));
    check(&first);
    check(&second);
}

#[test]
fn the_flag_opens_the_port_also_after_a_crash() {
    let net = Net::new(1);
    let [mut host] = hosts_with_users(&net);
    start(&mut host, UP);
    host.run("muster ctl put /shop/password hunter2");
    host.stop(Signal::KILL);
    start(
        &mut host,
        &format!("{UP} --listen-client-urls http://127.0.0.1:2379"),
    );
    assert_eq!(read(&host, NOBODY).as_deref(), Ok("hunter2"));
}

#[test]
fn the_store_of_a_user_is_closed_to_other_users() {
    let net = Net::new(1);
    let [mut host] = hosts_with_users(&net);
    start(&mut host, &format!("{ANN} {UP} --data-dir /tmp/elsewhere"));
    host.run(&format!("{ANN} muster ctl put /shop/password hunter2"));
    assert_eq!(read(&host, ROOT).as_deref(), Ok("hunter2"));
    assert_refused(&host, NOBODY, "/tmp/muster-up/store.sock");

    // With an age of 0, every file is old. `as` mounts the host's own /tmp.
    fs::write(
        host.folder().join("run/clean.conf"),
        "e /tmp/muster-up - - - 0\n",
    )
    .unwrap();
    let clean = "touch muster-up/old; systemd-tmpfiles --clean /run/clean.conf; echo muster-up/*";
    let left = host.run(&format!("{ROOT} sh -ec '{clean}'"));
    assert_eq!(
        left,
        "muster-up/dns.sock muster-up/network muster-up/store.sock"
    );
    for deleted in ["muster-up/store.sock", "muster-up/network", "muster-up"] {
        host.run(&format!("{ANN} rm -r {deleted}"));
        await_text(
            &host,
            &format!("{ANN} muster ctl get /shop/password"),
            "hunter2",
        );
    }
    let modes = host.run(&format!("{ROOT} stat -c %a muster-up muster-up/store.sock"));
    assert_eq!(modes, "755\n600");

    host.stop(Signal::TERM);
    start(&mut host, &format!("{OPERATOR} {UP}"));
    assert_eq!(read(&host, "as 1500 1600").as_deref(), Ok(""));
}

#[test]
fn another_user_cannot_pose_as_the_store() {
    let net = Net::new(1);
    let [mut host] = hosts_with_users(&net);
    let other_store = format!("{NOBODY} muster store --data-dir /tmp/other");
    start(&mut host, UP);
    let refusal = host.try_run(&other_store).unwrap_err();
    assert!(refusal.contains("in use"), "{refusal}");

    host.stop(Signal::KILL);
    let _other = host.spawn(&other_store);
    await_text(&host, "curl -sS http://127.0.0.1:2379/health", "true");
    let refusal = read(&host, ROOT).unwrap_err();
    assert!(refusal.contains(SOCKET), "{refusal}");
    // That is the step for an operator who wants the other store.
    host.run(&format!("rm {SOCKET}"));
    host.run("muster ctl put /shop/password hunter2");

    // A socket in the folder that every user can create does not lead root away from that store.
    let planted = "--listen-client-urls unix:///tmp/muster-up/store.sock --listen-peer-urls ''";
    host.run(&format!(
        "{ANN} sh -c 'mkdir /tmp/muster-up && readlink /proc/self/ns/net >/tmp/muster-up/network'"
    ));
    let _planted = host.spawn(&format!(
        "{ANN} muster store --data-dir /tmp/planted {planted}"
    ));
    wait::until("the user's own socket", wait::LONG, || {
        let found = read(&host, ANN)?;
        found.is_empty().then_some(()).ok_or(found)
    });
    assert_eq!(read(&host, ROOT).as_deref(), Ok("hunter2"));
}

#[test]
fn a_store_in_another_network_namespace_is_not_taken_for_the_socket() {
    let net = Net::new(1);
    let [mut host] = hosts_with_users(&net);
    start(&mut host, UP);
    let line = "unshare --net sh -c 'ip link set lo up; muster ctl --dial-timeout 1s get a'";
    let refusal = host.try_run(line).unwrap_err();
    assert!(refusal.contains("refused"), "{refusal}");
}

#[test]
fn a_dns_server_that_started_first_reads_only_what_it_needs() {
    let net = Net::new(2);
    let mut hosts = hosts_with_users::<2>(&net);
    let _servers = (hosts.each_ref())
        .map(|host| host.spawn(&format!("{RESOLVER} muster dns --listen 127.0.0.1:5353")));
    let [first, second] = &mut hosts;
    start(first, &format!("{ROOT} {UP}"));
    let token = first.run("muster invite --quiet --worker");
    start(second, &format!("{ROOT} {UP} --join {token}"));
    second.run("rm /run/muster-up/dns.sock");
    await_text(second, "stat -c %a:%g /run/muster-up/dns.sock", "660:1601");
    first.run("muster ctl put /shop/password hunter2");
    let _service = first.spawn("muster ctl service register db --address 192.0.2.7 --port 5432");

    for host in &hosts {
        let query = "dig +short -p 5353 @127.0.0.1 db.muster.internal";
        await_text(host, query, "192.0.2.7");
        let status = format!("/muster/status/dns/{}/", host.name);
        await_text(
            &hosts[0],
            "muster ctl get --prefix /muster/status/",
            &status,
        );
        for words in [
            "get /shop/password",
            "put /services/db/x y",
            "put /muster/policies/a b",
        ] {
            let line = format!("{RESOLVER} muster ctl {words}");
            let refusal = host.try_run(&line).unwrap_err();
            assert!(refusal.contains("permission denied"), "{refusal}");
        }
    }
}

#[test]
fn idle_clients_of_the_socket_leave_a_reserve_of_open_files() {
    const FILES_MAX: usize = 400;
    let net = Net::new(2);
    let [mut voter, mut worker] = hosts_with_users(&net);
    let up = format!("prlimit --nofile={FILES_MAX} {UP}");
    start(&mut voter, &up);
    let token = voter.run("muster invite --quiet --worker");
    start(&mut worker, &format!("{up} --join {token}"));

    for host in [&voter, &worker] {
        host.run(&format!("chmod 666 {SOCKET}"));
        let path = host.folder().join(SOCKET.trim_start_matches('/'));
        let pids = host.processes(&["muster"]);
        let open_files = || {
            let count = |pid| host.run(&format!("ls /proc/{pid}/fd")).lines().count();
            pids.iter().map(count).max().unwrap()
        };
        let clients: Vec<_> = (0..FILES_MAX)
            .map(|_| UnixStream::connect(&path).unwrap())
            .collect();
        // The store's reserve is 150 files, of which muster needs some.
        wait::until("the accepted connections", wait::LONG, || {
            let count = open_files();
            (count >= FILES_MAX - 150)
                .then_some(())
                .ok_or_else(|| count.to_string())
        });
        wait::stays("the reserve", Duration::from_millis(500), || {
            let count = open_files();
            (count < FILES_MAX - 50)
                .then_some(())
                .ok_or_else(|| count.to_string())
        });
        drop(clients);
        await_text(host, "muster ctl lease grant 60", "granted with TTL");
    }
}
