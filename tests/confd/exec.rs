//! A program that confd supervises is kept up on its last good files, and no status hides that it is down.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use end_to_end::agents::Agent;
use end_to_end::{http, port, wait};

use super::{Fixture, MUSTER, muster};

/// Takes a number from its environment or, also at SIGUSR1, from its file, and exits a moment later on anything else.
const PROGRAM: &str = "cd \"$1\"\nload() {\n  [ \"$2\" = env ] || . out/app\n  \
    case $N in *[a-z]*) sleep 0.3; echo >> exits; exit 73;; esac\n  echo $$ $N > running\n}\n\
    trap 'load \"$@\"' USR1\nload \"$@\"\nwhile :; do sleep 0.05; done\n";
const TEMPLATE: &str = "N={{ getv(key='/n') }}\n";

fn agent(fixture: &Fixture, reads: &str) -> Agent {
    agent_of(MUSTER, fixture, reads)
}

fn agent_of(binary: &str, fixture: &Fixture, reads: &str) -> Agent {
    fixture.confdir.write("program", PROGRAM);
    let folder = fixture.confdir.path().display();
    let command = format!("sh {folder}/program {folder} {reads}");
    let agent = Agent::confd(binary, fixture.confdir.path(), &fixture.store.endpoint());
    let agent = agent.with(&["--exec", &command]);
    match reads {
        "env" => agent.with(&["--exec-env", &format!("{folder}/out/app")]),
        _ => agent.with(&["--exec-signal", "USR1"]),
    }
}

/// The number that the program runs with.
fn running(folder: &Path) -> Option<String> {
    let text = std::fs::read_to_string(folder.join("running")).ok()?;
    let (pid, number) = text.trim().split_once(' ')?;
    Path::new("/proc")
        .join(pid)
        .exists()
        .then(|| number.to_owned())
}

#[track_caller]
fn runs_with(fixture: &Fixture, number: &str, limit: Duration) {
    wait::until("the program to run", limit, || {
        match running(fixture.confdir.path()) {
            Some(found) if found == number => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

fn exits(fixture: &Fixture, count: usize) {
    wait::until("the program to exit", wait::LONG, || {
        let text =
            std::fs::read_to_string(fixture.confdir.path().join("exits")).unwrap_or_default();
        if text.lines().count() >= count {
            Ok(())
        } else {
            Err(text)
        }
    });
}

/// A `verify_url` that succeeds while the program runs.
fn verify_url(fixture: &Fixture) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address");
    let folder = fixture.confdir.path().to_owned();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _ = stream.read(&mut [0; 4096]);
            let status = if running(&folder).is_some() { 200 } else { 503 };
            let _ = write!(
                stream,
                "HTTP/1.1 {status} x\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
            );
        }
    });
    format!("verify_url: http://{address}/")
}

fn muster_says(words: &[&str]) -> (bool, String) {
    let output = Command::new(MUSTER)
        .args(words)
        .output()
        .expect("muster runs");
    (
        output.status.success(),
        String::from_utf8_lossy(&output.stdout).into_owned(),
    )
}

#[track_caller]
fn agents_show(fixture: &Fixture, text: &str) -> String {
    wait::until("the published status", wait::LONG, || {
        let (_, page) = muster_says(&["agents", "--endpoints", &fixture.store.endpoint()]);
        if page.contains(text) {
            Ok(page)
        } else {
            Err(page)
        }
    })
}

#[test]
fn a_program_that_exits_after_a_change_is_back_within_five_seconds() {
    for (reads, is_verified) in [
        ("env", true),
        ("env", false),
        ("file", true),
        ("file", false),
    ] {
        let fixture = Fixture::new(muster());
        let more = if is_verified {
            verify_url(&fixture)
        } else {
            String::new()
        };
        fixture.confdir.add("app", "/n", TEMPLATE, &more);
        fixture.put("/n", "1");
        let mut agent = agent(&fixture, reads).started();
        runs_with(&fixture, "1", wait::LONG);
        agents_show(&fixture, "current");
        std::fs::remove_file(fixture.confdir.path().join("running")).expect("a file");
        let changed = Instant::now();
        fixture.put("/n", "ten");
        exits(&fixture, 1);
        runs_with(&fixture, "1", Duration::from_secs(5));
        eprintln!(
            "{reads}, verified {is_verified}: back {:.1?} after the change",
            changed.elapsed()
        );
        assert_eq!(fixture.confdir.rendered("app").as_deref(), Some("N=1\n"));
        agents_show(&fixture, "rolled-back");
        fixture.put("/n", "2");
        runs_with(&fixture, "2", wait::LONG);
        agent.stop();
    }
}

/// Like [`PROGRAM`] for the files `a`, `b` and `c`, but it takes 3 s to fail.
const SLOW_PROGRAM: &str = "cd \"$1\"\nload() {\n  rm -f running\n  N=$(cat out/a out/b out/c | tr -d '\\n')\n  \
    case $N in *[a-z]*) sleep 3; echo exit >> journal; echo >> exits; exit 73;; esac\n  echo $N >> journal\n  echo $$ $N > running\n}\n\
    trap load USR1\nload\nwhile :; do sleep 0.05; done\n";

/// Starts [`SLOW_PROGRAM`] on the values 1. Each file has its part of the list `/all`.
fn slow_program(flags: &[&str], is_c_verified: bool) -> (Fixture, Agent) {
    let fixture = Fixture::new(muster());
    for (at, name) in ["a", "b", "c"].into_iter().enumerate() {
        let template = format!("{{{{ getv(key='/all') | split(pat=',') | nth(n={at}) }}}}\n");
        let more = (is_c_verified && name == "c").then(|| verify_url(&fixture));
        fixture
            .confdir
            .add(name, "/all", &template, &more.unwrap_or_default());
    }
    fixture.put("/all", "1,1,1");
    fixture.confdir.write("program", SLOW_PROGRAM);
    let folder = fixture.confdir.path().display();
    let command = format!("sh {folder}/program {folder}");
    let agent = fixture
        .agent()
        .with(&["--exec", &command])
        .with(flags)
        .started();
    runs_with(&fixture, "111", wait::LONG);
    (fixture, agent)
}

/// Waits for the first exit, and asserts that the program runs again without a second one.
#[track_caller]
fn returns_at_once(fixture: &Fixture) {
    // The next trial can replace that run within a tenth of a second.
    let next = wait::until("the step after the first exit", wait::LONG, || {
        let text = std::fs::read_to_string(fixture.confdir.path().join("journal")).expect("a file");
        let next = text
            .lines()
            .skip_while(|line| *line != "exit")
            .nth(1)
            .map(str::to_owned);
        next.ok_or(text)
    });
    assert_eq!(next, "111");
}

#[test]
fn files_that_changed_together_are_rolled_back_together_and_the_good_ones_return() {
    std::thread::scope(|scope| {
        for is_c_verified in [false, true] {
            scope.spawn(move || {
                let (fixture, mut agent) = slow_program(&["--exec-signal", "USR1"], is_c_verified);
                fixture.put("/all", "2,x,2");
                returns_at_once(&fixture);
                exits(&fixture, 2);
                runs_with(&fixture, "212", wait::LONG);
                agents_show(&fixture, "rolled-back");
                agent.stop();
            });
        }
    });
}

#[test]
fn a_program_that_fails_slowly_returns_to_content_that_it_has_outlasted() {
    let (fixture, mut agent) = slow_program(&["--exec-env", "/dev/null"], false);
    fixture.put("/all", "x,1,1");
    fixture.confdir.becomes("a", "x\n");
    wait::until("the start", wait::LONG, || {
        running(fixture.confdir.path()).map_or(Ok(()), Err)
    });
    fixture.put("/all", "y,1,1");
    returns_at_once(&fixture);
    agent.stop();
}

#[test]
fn no_status_hides_a_crash_loop() {
    let fixture = Fixture::new(muster());
    fixture.confdir.add("app", "/n", TEMPLATE, "");
    fixture.put("/n", "ten");
    let mut agent = agent(&fixture, "env").started();
    exits(&fixture, 2);
    let (is_healthy, text) = muster_says(&["health"]);
    assert!(
        !is_healthy && text.contains("confd: the --exec service has exited (exit status: 73)"),
        "{text}"
    );
    let page = agents_show(&fixture, "exit status: 73");
    assert!(
        page.contains("retrying") && !page.contains("current"),
        "{page}"
    );
    agent.stop();

    let address = SocketAddr::from(([127, 0, 0, 1], port::free()));
    let mut agent = agent.with(&["--listen", &address.to_string()]).started();
    let is_ready = |status| {
        wait::until("readiness to follow", wait::LONG, || {
            match http::get(address, "/readyz")? {
                answer if answer.status == 200 && status == 200 => Ok(()),
                answer if answer.status == status && answer.body.contains("exit status: 73") => {
                    Ok(())
                }
                answer => Err(answer.body),
            }
        });
    };
    is_ready(503);
    fixture.put("/n", "1");
    is_ready(200);
    agent.stop();
}

#[test]
fn a_program_starts_on_its_last_good_file() {
    let mut fixture = Fixture::new(muster());
    let template = "N={{ getv(key='/n') | must_match(pat='^([0-9]+|ten)$') }}\n";
    fixture.confdir.add("app", "/n", template, "");
    fixture.put("/n", "1");
    let mut agent = agent(&fixture, "env").started();
    agents_show(&fixture, "current");
    let mut restart = |fixture: &mut Fixture, change: &dyn Fn(&mut Fixture)| {
        agent.stop();
        change(fixture);
        agent.start();
        runs_with(fixture, "1", Duration::from_secs(30));
    };
    // The template rejects the first value, and the program the second.
    restart(&mut fixture, &|fixture| fixture.put("/n", "x"));
    restart(&mut fixture, &|fixture| fixture.put("/n", "ten"));
    agents_show(&fixture, "rolled-back");
    restart(&mut fixture, &|fixture| {
        fixture.confdir.add("app", "/n", "{% if %}", "");
    });
    restart(&mut fixture, &|fixture| {
        fixture.confdir.add("app", "/n", template, "");
        fixture.store.kill();
        std::fs::remove_file(fixture.confdir.output("app")).expect("a file");
    });
    fixture.store.restart();
    fixture.put("/n", "2");
    runs_with(&fixture, "2", wait::LONG);
    agent.stop();
}

#[test]
fn a_monitoring_period_of_the_last_release_goes_on() {
    let earlier = std::env::var("MUSTER_EARLIER").expect("`make upgrade-fleet` sets it");
    let fixture = Fixture::new(muster());
    let is_monitored = |expected: bool| {
        wait::until("the state", wait::LONG, || {
            let state = std::fs::read_to_string(fixture.confdir.path().join("state/state.json"));
            let state = state.map_err(|error| error.to_string())?;
            let is_expected = state.contains("\"unproven\": {") == expected;
            is_expected.then_some(()).ok_or(state)
        });
    };
    fixture.confdir.add("app", "/n", TEMPLATE, "");
    fixture.put("/n", "1");
    let mut old = agent_of(&earlier, &fixture, "env").started();
    agents_show(&fixture, "current");
    is_monitored(false);
    fixture.put("/n", "2");
    runs_with(&fixture, "2", wait::LONG);
    is_monitored(true);
    old.stop();

    let new = agent(&fixture, "env");
    let failing = PROGRAM.replace("*[a-z]*", "2");
    fixture.confdir.write("program", &failing);
    let mut new = new.started();
    exits(&fixture, 1);
    runs_with(&fixture, "1", wait::LONG);
    agents_show(&fixture, "rolled-back");
    new.stop();
}

#[test]
fn a_quoted_variable_may_have_several_lines() {
    let fixture = Fixture::new(muster());
    let template = "A=\"x\" # y\nKEY=\"{{ getv(key='/n') }}\"\nB=$z\n";
    fixture.confdir.add("app", "/n", template, "");
    let pem = "-----BEGIN KEY-----\nMIIB\nAQ==\n-----END KEY-----\n";
    fixture.put("/n", pem);
    let out = fixture.confdir.output("");
    let out = out.display();
    let command = format!("sh -c 'printenv A KEY B > {out}/seen; exec sleep 600'");
    let flags = ["--exec", &command, "--exec-env", &format!("{out}/app")];
    let mut agent = fixture.agent().with(&flags).started();
    let expected = format!("\"x\" # y\n{pem}\n$z\n");
    fixture.confdir.becomes("seen", &expected);
    agent.stop();
}

/// Like a server, it fails while an earlier copy runs. That copy has its own session, and ends with the folder.
const DAEMON: &str = "cd \"$1\"\n[ -s daemon ] && echo >> exits && exit 1\n\
    setsid sh -c 'echo $$ > daemon; while [ -e daemon ]; do sleep 0.1; done' >/dev/null 2>&1 &\n\
    until [ -s daemon ]; do sleep 0.02; done\n";

#[test]
fn a_program_that_goes_into_the_background_is_named_and_no_change_is_blamed() {
    let fixture = Fixture::new(muster());
    fixture.confdir.add("app", "/n", TEMPLATE, "");
    fixture.confdir.write("program", DAEMON);
    fixture.put("/n", "1");
    let folder = fixture.confdir.path();
    let command = format!("sh {0}/program {0}", folder.display());
    let mut agent = fixture.agent().with(&["--exec", &command]).started();
    exits(&fixture, 1);
    fixture.put("/n", "2");
    fixture.confdir.becomes("app", "N=2\n");
    let read = |name| std::fs::read_to_string(folder.join(name)).expect("a file");
    exits(&fixture, read("exits").len() + 2);
    assert_eq!(fixture.confdir.rendered("app").as_deref(), Some("N=2\n"));
    let pid = read("daemon").trim().to_owned();
    let cause = format!("it went into the background as process {pid}; keep it in the foreground");
    let page = agents_show(&fixture, &cause);
    assert!(!page.contains("rolled-back"), "{page}");

    fixture.confdir.write("program", "exec sleep 600");
    std::fs::remove_file(folder.join("daemon")).expect("a file");
    wait::until(
        "confd to reap the daemon",
        wait::LONG,
        || match Path::new("/proc").join(&pid).exists() {
            true => Err(pid.clone()),
            false => Ok(()),
        },
    );
    agent.stop();
}

#[test]
fn a_proxy_with_only_its_driver_is_ready_once_it_has_workers() {
    // All listen on a Unix socket, because an open port would be enough.
    for (command, driver, template) in [
        (
            "nginx -e stderr -c HERE/out/app",
            "{driver: nginx, pid_file: HERE/pid}",
            "daemon off; pid HERE/pid; events {} http { access_log off; server { listen unix:HERE/web; } }\n",
        ),
        (
            "nginx -e stderr -c HERE/out/app -g 'master_process off;'",
            "{driver: nginx, pid_file: HERE/pid}",
            "daemon off; pid HERE/pid; events {} http { access_log off; server { listen unix:HERE/web; } }\n",
        ),
        (
            "haproxy -W -db -S HERE/master -f HERE/out/app",
            "{driver: haproxy_master, socket: HERE/master}",
            "global\n maxconn 9\nfrontend web\n bind HERE/web\n",
        ),
    ] {
        let fixture = Fixture::new(muster());
        let here = |text: &str| text.replace("HERE", &fixture.confdir.path().to_string_lossy());
        let more = here(&format!("reload: {driver}\nreload_cmd_timeout: 1s"));
        fixture.confdir.add("app", "/n", &here(template), &more);
        let program = format!("until [ -e HERE/go ]; do sleep 0.05; done; exec {command}");
        fixture.confdir.write("program", &here(&program));
        let address = SocketAddr::from(([127, 0, 0, 1], port::free()));
        let flags = [
            "--exec",
            &here("sh HERE/program"),
            "--listen",
            &address.to_string(),
        ];
        let mut agent = fixture.agent().with(&flags).started();
        let readiness = || http::get(address, "/readyz").expect("an answer").status;
        agents_show(&fixture, "does not answer");
        assert_eq!(readiness(), 503);
        fixture.confdir.write("go", "");
        agents_show(&fixture, "current");
        assert_eq!(readiness(), 200);
        agent.stop();
    }
}
