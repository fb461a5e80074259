//! The check that a run of the tests leaves no process behind, with the worker processes of nginx.

use std::path::Path;
use std::process::Command;

use end_to_end::nginx::Nginx;
use end_to_end::process::Process;
use end_to_end::{programs, wait};

const CONFIGURATION: &str = "daemon off; pid nginx.pid; events {}";

/// The id of the only child of a process.
fn await_child(pid: u32) -> String {
    wait::until("a worker process", wait::LONG, || {
        let children = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap();
        let child = children.split_whitespace().next();
        child.map(str::to_owned).ok_or_else(String::new)
    })
}

#[test]
fn a_left_worker_process_fails_the_run_and_those_of_others_do_not() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    for folder in &folders {
        std::fs::write(folder.path().join("nginx.conf"), CONFIGURATION).unwrap();
    }
    let other = Process::spawn("nginx", &mut Nginx::command(folders[0].path()));
    let other_worker = Path::new("/proc").join(await_child(other.pid()));
    let run = |line: &str| {
        let mut script = Command::new(programs::source().join("dev/scripts/no-leftovers.sh"));
        script.env("MUSTER_LEFTOVER_SECONDS", "0");
        script.args(["sh", "-c", line]).output().unwrap()
    };
    assert_eq!(run("true").status.code(), Some(0));
    assert_eq!(run("exit 3").status.code(), Some(3));

    let output = run(&format!(
        "env -i {} >/dev/null 2>&1 &
        until worker=$(tr -d ' ' </proc/$!/task/$!/children) && grep -qs worker /proc/$worker/cmdline; do sleep 0.01; done
        kill -KILL $!; wait $!; printf $worker",
        Nginx::call(folders[1].path())
    ));
    let [worker, report] = [&output.stdout, &output.stderr].map(|one| String::from_utf8_lossy(one));
    let named = Vec::from_iter(report.lines().filter(|line| line.contains("nginx: worker")));
    assert_eq!(output.status.code(), Some(1), "{report}");
    assert_eq!(named.len(), 1, "{report}");
    assert!(named[0].starts_with(&format!("  {worker}, ")), "{report}");

    assert!(other_worker.exists());
    drop(other);
    assert!(!other_worker.exists(), "dropping nginx leaves its worker");
}
