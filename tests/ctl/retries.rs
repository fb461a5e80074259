//! `muster ctl` retries like etcd's client: a failed request is retried on another member, or a moment later. Over TLS, with a
//! user, and with as many endpoints as there are members.

use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use end_to_end::authority::{Authority, Holder, Pair};
use end_to_end::process::{Process, Signal};
use end_to_end::{port, wait};
use tempfile::TempDir;

use super::{Outcome, outcome};

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");
const READY: &str = "ready to serve client requests";
/// Far beyond the usual duration: a test must not fail because the machine is busy.
const TIMEOUT: &str = "--command-timeout=60s";

fn text(path: &Path) -> &str {
    path.to_str().expect("a path in UTF-8")
}

/// Members that serve their clients over TLS.
struct Cluster {
    folder: TempDir,
    authority: Authority,
    shown: Pair,
    /// Ports for clients and for members.
    ports: Vec<(u16, u16)>,
    processes: Vec<Option<Process>>,
}

impl Cluster {
    fn start(members: usize) -> Self {
        let folder = tempfile::tempdir().expect("temporary folder");
        let mut authority = Authority::new(folder.path(), "authority");
        let shown = authority.issue("server", Holder::default());
        let mut cluster = Self {
            folder,
            authority,
            shown,
            ports: (0..members).map(|_| (port::free(), port::free())).collect(),
            processes: (0..members).map(|_| None).collect(),
        };
        for member in 0..members {
            cluster.spawn(member);
        }
        for member in 0..members {
            cluster.wait(member);
        }
        cluster
    }

    fn spawn(&mut self, member: usize) {
        let peer = |port: u16| format!("http://127.0.0.1:{port}");
        let all = self.ports.iter().enumerate();
        let all: Vec<String> = all
            .map(|(number, (_, port))| format!("m{number}={}", peer(*port)))
            .collect();
        let (client, own) = self.ports[member];
        let mut command = Command::new(MUSTER);
        command
            .args(["store", "--bcrypt-cost=4", "--client-cert-auth"])
            .arg(format!("--name=m{member}"))
            .arg("--data-dir")
            .arg(self.folder.path().join(format!("m{member}")))
            .arg(format!("--listen-client-urls=https://127.0.0.1:{client}"))
            .arg(format!(
                "--advertise-client-urls=https://127.0.0.1:{client}"
            ))
            .arg(format!("--listen-peer-urls={}", peer(own)))
            .arg(format!("--initial-advertise-peer-urls={}", peer(own)))
            .arg(format!("--initial-cluster={}", all.join(",")))
            .arg(format!("--trusted-ca-file={}", self.trust()))
            .arg(format!("--cert-file={}", text(&self.shown.certificate)))
            .arg(format!("--key-file={}", text(&self.shown.key)));
        let process = Process::spawn(format!("m{member}"), &mut command);
        self.processes[member] = Some(process);
    }

    fn wait(&mut self, member: usize) {
        let process = self.processes[member].as_mut().expect("started");
        process.wait_line(READY, wait::LONG);
    }

    fn restart(&mut self, member: usize) {
        let mut process = self.processes[member].take().expect("started");
        process.signal(Signal::TERM);
        process.wait_exit(wait::LONG);
        self.spawn(member);
        self.wait(member);
    }

    fn trust(&self) -> String {
        text(&self.folder.path().join("authority.pem")).to_owned()
    }

    /// A certificate in that name.
    fn caller(&mut self, name: &str) -> Caller {
        let holder = Holder {
            name,
            ..Holder::default()
        };
        let pair = self.authority.issue(name, holder);
        let endpoints: Vec<String> = self
            .ports
            .iter()
            .map(|(client, _)| format!("https://127.0.0.1:{client}"))
            .collect();
        Caller {
            flags: vec![
                TIMEOUT.to_owned(),
                format!("--endpoints={}", endpoints.join(",")),
                format!("--cacert={}", self.trust()),
                format!("--cert={}", text(&pair.certificate)),
                format!("--key={}", text(&pair.key)),
            ],
        }
    }
}

/// The caller's credentials and endpoints.
struct Caller {
    flags: Vec<String>,
}

impl Caller {
    fn outcome(&self, line: &str) -> Outcome {
        let mut command = Command::new(MUSTER);
        command.env_clear().arg("ctl").args(&self.flags);
        command.args(line.split(' '));
        outcome(command, "")
    }

    #[track_caller]
    fn run_all(&self, lines: &str) {
        for line in lines.lines() {
            let (status, out, err) = self.outcome(line);
            assert_eq!(status, 0, "{line}: {} {err}", String::from_utf8_lossy(&out));
        }
    }
}

const USERS: &str = "user add root:secret
user grant-role root root
role add writer
role grant-permission writer readwrite k --prefix
user add writer:pw
user grant-role writer writer
auth enable";

/// Ends the puts, also when the concurrent action fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Puts keys until `over`, and gives those that failed.
fn failures(caller: &Caller, more: &str, over: &AtomicBool) -> (usize, Vec<Outcome>) {
    let (mut count, mut failed) = (0, Vec::new());
    while !over.load(Ordering::Relaxed) {
        let output = caller.outcome(&format!("put k{count} {count}{more}"));
        count += 1;
        if output.0 != 0 {
            failed.push(output);
        }
    }
    (count, failed)
}

#[test]
fn writes_go_on_while_every_member_restarts() {
    let mut cluster = Cluster::start(3);
    let caller = cluster.caller("nobody");
    caller.run_all("role add root");
    caller.run_all(USERS);
    let over = AtomicBool::new(false);
    let (count, failed) = std::thread::scope(|scope| {
        let puts = scope.spawn(|| failures(&caller, " --user writer:pw", &over));
        let stop = Stop(&over);
        for member in 0..3 {
            cluster.restart(member);
        }
        drop(stop);
        puts.join().expect("the puts end")
    });
    assert!(count > 0);
    assert!(failed.is_empty(), "{} of {count}: {failed:?}", failed.len());
}

/// Each of these changes the revision of users and roles, and a request that was under way meanwhile is refused for it.
#[test]
fn writes_by_a_certificate_go_on_while_users_change() {
    const CHANGES: usize = 40;
    let mut cluster = Cluster::start(1);
    let (root, writer) = (cluster.caller("root"), cluster.caller("writer"));
    root.run_all("role add root");
    root.run_all(USERS);
    let over = AtomicBool::new(false);
    let (count, failed) = std::thread::scope(|scope| {
        let puts = scope.spawn(|| failures(&writer, "", &over));
        let stop = Stop(&over);
        for number in 0..CHANGES {
            root.run_all(&format!("user add u{number}:p\nuser delete u{number}"));
        }
        drop(stop);
        puts.join().expect("the puts end")
    });
    assert!(count > 0);
    assert!(failed.is_empty(), "{} of {count}: {failed:?}", failed.len());
}
