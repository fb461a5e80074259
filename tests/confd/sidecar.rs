//! A program under `--exec` gets its variables from keys, runs as a shell would run it, and gets confd's signals.

use std::os::unix::fs::PermissionsExt as _;

use end_to_end::agents::Agent;
use end_to_end::process::Signal;
use end_to_end::wait;

use super::init::run;
use super::{Fixture, muster};

/// Notes its start and each SIGUSR2 with the value of `N`. Its end needs a reader of its output.
const PROGRAM: &str = "cd \"$(dirname \"$0\")/out\"\ntrap 'echo signal $N >> seen' USR2\n\
    trap 'sleep 0.1; echo stopping; echo end >> seen; exit' TERM\n\
    echo start $N >> seen\nwhile :; do sleep 0.05; done\n";

/// `HERE` in a flag is the agent's folder.
fn start(fixture: &Fixture, flags: &[&str]) -> Agent {
    fixture.confdir.write("program", PROGRAM);
    let here = fixture.confdir.path().to_string_lossy();
    let flags = flags.iter().map(|flag| flag.replace("HERE", &here));
    flags
        .fold(fixture.agent(), |agent, flag| agent.with(&[&flag]))
        .started()
}

#[test]
fn keys_become_variables_and_a_bad_one_changes_nothing() {
    let mut fixture = Fixture::new(muster());
    let (home, endpoint) = (fixture.confdir.path().to_owned(), fixture.store.endpoint());
    let shell = |line: &str| run(&home, &format!("env MUSTER_ENDPOINTS={endpoint} {line}"));
    fixture.confdir.write(
        "app.env",
        "N=1\ndb.pem=\"a\\\\\n\\\"b\\\"\"\nAPI_KEY='$(touch ran) `x` '\n",
    );
    assert_eq!(shell("muster config apply /app/ app.env").0, 0);
    fixture.put("/all/N", "0");
    let command =
        "--exec=cd HERE/out; [ $N != ten ] && printenv N db_pem API_KEY > seen && sleep 600";
    let mut agent = start(&fixture, &["--env-from=/all", "--env-from=/app/", command]);
    let has = |fixture: &Fixture, number: &str, key: &str| {
        fixture
            .confdir
            .becomes("seen", &format!("{number}\na\\\n\"b\"\n{key}\n"));
    };
    has(&fixture, "1", "$(touch ran) `x` ");
    fixture.await_status(r#""state":"current""#);

    fixture.confdir.write("key", "hunter2-hunter2\n");
    let (status, text) = shell("muster config set --watch 1s --from-file /app/API_KEY=- < key");
    assert!(
        status == 0 && text.contains("applied") && !text.contains("hunter2"),
        "{text}"
    );
    has(&fixture, "1", "hunter2-hunter2");
    for (arguments, expected) in [
        ("--from-file /app/API_KEY=/dev/null", "is empty"),
        ("/app/PATH=/tmp", "/app/PATH would set PATH"),
        ("/app/db/pem=1", "/app/db.pem and /app/db/pem"),
        ("/app/N=ten", "exit status: 1"),
    ] {
        let (status, text) = shell(&format!("muster config set {arguments}"));
        assert!(status == 1 && text.contains(expected), "{text}");
    }
    fixture.put("/app/N", "2");
    has(&fixture, "2", "hunter2-hunter2");
    let files = std::fs::read_dir(home.join("state/env-from")).expect("the folder");
    let modes = files
        .flatten()
        .map(|file| file.metadata().expect("a file").permissions().mode() & 0o777);
    assert_eq!(modes.collect::<Vec<_>>(), [0o600]);
    assert!(!agent.process().lines().concat().contains("hunter2"));

    agent.stop();
    fixture.store.kill();
    std::fs::remove_file(fixture.confdir.output("seen")).expect("a file");
    agent.start();
    has(&fixture, "2", "hunter2-hunter2");
    agent.stop();
}

#[test]
fn a_changed_variable_restarts_the_program_and_a_changed_file_signals_it() {
    for more in ["", "reload_cmd: 'true'"] {
        let fixture = Fixture::new(muster());
        fixture
            .confdir
            .add("env", "/n", "N={{ getv(key='/n') }}\n", more);
        fixture
            .confdir
            .add("file", "/file", "{{ getv(key='/file', default='') }}", "");
        fixture.put("/n", "1");
        let flags = [
            "--exec=sh HERE/program",
            "--exec-env=HERE/out/env",
            "--exec-signal=USR2",
        ];
        let mut agent = start(&fixture, &flags);
        fixture.confdir.becomes("seen", "start 1\n");
        fixture.put("/n", "2");
        fixture.confdir.becomes("seen", "start 1\nend\nstart 2\n");
        fixture.put("/file", "new");
        fixture
            .confdir
            .becomes("seen", "start 1\nend\nstart 2\nsignal 2\n");
        agent.stop();
    }
}

#[test]
fn signals_reach_the_program_of_any_command_line() {
    let fixture = Fixture::new(muster());
    for line in [
        "N=1 sh HERE/program",
        "cd HERE && export N=1; sh program",
        "(N=1 sh HERE/program; true) | cat",
    ] {
        fixture.confdir.write("out/seen", "");
        let mut agent = start(&fixture, &["--exec", line]);
        fixture.confdir.becomes("seen", "start 1\n");
        agent.process().signal(Signal::USR2);
        fixture.confdir.becomes("seen", "start 1\nsignal 1\n");
        agent.stop();
        let seen = fixture.confdir.rendered("seen");
        assert_eq!(seen.as_deref(), Some("start 1\nsignal 1\nend\n"), "{line}");
    }
}

#[test]
fn a_confd_that_has_to_kill_its_program_fails() {
    let fixture = Fixture::new(muster());
    let command = "--exec=trap '' TERM; echo deaf; sleep 600";
    let mut agent = start(&fixture, &[command, "--exec-kill-timeout=100ms"]);
    agent.process().wait_line("deaf", wait::LONG);
    agent.process().signal(Signal::TERM);
    assert_eq!(agent.process().wait_exit(wait::LONG).code(), Some(137));
}
