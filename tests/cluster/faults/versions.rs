//! Members go to another version one after the other, as the operator page describes, and back again, under traffic: each version
//! works with the other's logs, snapshots and messages.
//!
//! `make upgrade-fleet` has the program of the last release built, and this test run with it. Without one, a copy of the
//! program acts as another version and reports the next number.

use std::path::{Path, PathBuf};
use std::process::Command;

use end_to_end::cluster::Cluster;
use end_to_end::process::Signal;
use end_to_end::{http, wait};
use tempfile::TempDir;

use super::{MUSTER, Scenario, WRITES_BETWEEN_FAULTS, scenario};

/// Names the program of an earlier version.
const EARLIER: &str = "MUSTER_EARLIER";

/// More than a leader keeps of its log for an absent member (32 MiB): that member is sent a snapshot.
const MISSED_MEGABYTES: usize = 40;

/// A program, and the version that it reports.
struct Version {
    program: PathBuf,
    number: String,
}

impl Version {
    fn of(program: &Path) -> Self {
        let output = Command::new(program).arg("--version").output();
        let printed = output.unwrap_or_else(|cause| panic!("{}: {cause}", program.display()));
        let printed = String::from_utf8_lossy(&printed.stdout).into_owned();
        let number = printed.trim().strip_prefix("muster ");
        Self {
            program: program.to_owned(),
            number: number.expect("its name and version").to_owned(),
        }
    }

    /// The one to begin with.
    fn other(folder: &TempDir) -> Self {
        if let Some(program) = std::env::var_os(EARLIER) {
            return Self::of(Path::new(&program));
        }
        let own = env!("CARGO_PKG_VERSION");
        let [major, minor, patch] = own.split('.').collect::<Vec<_>>()[..] else {
            panic!("{own} is not a version");
        };
        // The same length, or the program would not be one any more.
        let minor: u32 = minor.parse().expect("a number");
        let near = if minor % 10 == 9 {
            minor - 1
        } else {
            minor + 1
        };
        let change = format!("s/{}/{major}.{near}.{patch}/g", own.replace('.', r"\."));
        let program = folder.path().join("muster");
        std::fs::copy(MUSTER, &program).expect("copy the program");
        let done = Command::new("sed")
            .env("LC_ALL", "C")
            .args(["--in-place", &change])
            .arg(&program)
            .status();
        assert!(done.expect("sed runs").success());
        let other = Self::of(&program);
        assert_eq!(other.number, format!("{major}.{near}.{patch}"));
        other
    }
}

/// Runs the upgrade check, as operators should, until it passes. Returns its output.
fn may_go_to(cluster: &Cluster, to: &Version) -> String {
    let endpoint = cluster.address(0).to_string();
    wait::until("muster upgrade --check", wait::LONG, || {
        let output = Command::new(MUSTER)
            .env_clear()
            .args(["upgrade", "--check", "--to", &to.number])
            .args(["--endpoints", &endpoint])
            .output()
            .map_err(|cause| cause.to_string())?;
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        match output.status.code() {
            Some(0 | 1) => Ok(stdout),
            _ => Err(format!("{stdout}{output:?}")),
        }
    })
}

/// Another program for one member after the other, the leader's last.
fn bring(run: &mut Scenario, from: &Version, to: &Version) {
    let leader = run.leader();
    let mut order = run.cluster.others(leader);
    order.push(leader);
    for (done, member) in order.into_iter().enumerate() {
        let output = may_go_to(&run.cluster, to);
        let mixed = done > 0 && from.number != to.number;
        // Two builds of one version have a line of their own.
        let versions = output.replace("different builds run side by side", "");
        assert_eq!(versions.contains("run side by side"), mixed, "{output}");
        run.cluster.process(member).signal(Signal::TERM);
        let ended = run.cluster.process(member).wait_exit(wait::LONG);
        assert!(ended.success(), "{ended}");
        run.traffic.more(WRITES_BETWEEN_FAULTS);
        if done == 0 {
            // By members of the other version.
            run.traffic.pad_log(MISSED_MEGABYTES);
        }
        run.cluster.run_by(member, &to.program);
        run.cluster.restart(member);
        run.all_recover();
        let metrics = http::get(run.cluster.address(member), "/metrics").expect("its metrics");
        let line = format!("muster_build_info{{version=\"{}\"}} 1", to.number);
        assert!(metrics.body.lines().any(|had| had == line), "{line}");
    }
}

#[test]
fn members_that_go_to_another_version_and_back() {
    let folder = tempfile::tempdir().expect("a folder");
    let (other, own) = (Version::other(&folder), Version::of(Path::new(MUSTER)));
    scenario("versions", || {
        // Each member finds both a snapshot and a log of the other version on its disk.
        let cluster = Cluster::prepare(&other.program, 3)
            .with_option("--snapshot-count=50")
            .with_option("--snapshot-catchup-entries=5");
        let mut run = Scenario::start(cluster);
        let client = run.cluster.client_of(&run.cluster.all());
        for words in [
            &["role", "add", "kept"][..],
            &["user", "add", "kept", "--no-password"],
            &["user", "grant-role", "kept", "kept"],
        ] {
            let _ = client.run(words);
        }
        bring(&mut run, &other, &own);
        bring(&mut run, &own, &other);
        for member in run.cluster.all() {
            let output = run.cluster.client(member).run(&["user", "get", "kept"]);
            assert!(output.contains("Roles: kept"), "{output}");
        }
        run
    });
}
