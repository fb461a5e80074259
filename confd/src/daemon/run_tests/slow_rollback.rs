//! A supervised service exits on a new file while a step is slow. A named pipe in the state folder stands for a slow disk.

use rustix::fs::{CWD, FileType, Mode, mknodat};

use super::service::supervise_script;
use super::*;
use crate::deliver::supervisor::SupervisorCommand;
use crate::render::hash::ContentHash;

/// Notes the value of each start, and exits on a bad one.
const SERVICE: &str = r#"cd "$1"; value=$(cat out/app); printf '%s ' "$value" >>starts
[ "$value" = good ] && exec sleep 60"#;
/// Twice the longest first backoff.
const DISK_DELAY: Duration = Duration::from_secs(1);

async fn await_starts(fixture: &Fixture, count: usize) -> String {
    let deadline = Instant::now() + LONG;
    loop {
        let starts = fixture.read("starts");
        if starts.split_whitespace().count() >= count {
            return starts;
        }
        assert!(Instant::now() < deadline, "{starts}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Starts the service on a good value, and lets `change` apply a bad one. Returns the starts up to the rollback.
async fn starts_around(fixture: &Fixture, script: &str, change: impl AsyncFnOnce()) -> String {
    fixture.template("app", "{{ getv(key='/a') }}");
    fixture.memory.put(&[("/a", "good")]);
    let (agent, order) = supervise_script(fixture, script, None).await;
    wait_for(&agent, "start", |status| status.ready).await;
    await_starts(fixture, 1).await;
    change().await;
    let is_back = |status: &Status| resource(status, "app").rolled_back == 1;
    wait_for(&agent, "rollback", is_back).await;
    let starts = await_starts(fixture, 3).await;
    order.send(SupervisorCommand::Stop).await.unwrap();
    agent.stop().await;
    starts
}

/// The saved copy `name` blocks until `release` has opened it.
async fn starts_with_slow_copy(name: &str, extra: &str, release: fn(PathBuf)) -> String {
    let fixture = Fixture::new();
    fixture.resource("app", extra);
    let change = async || {
        let copy = fixture.path("state/generations").join(name);
        mknodat(CWD, fixture.path("pipe"), FileType::Fifo, Mode::RWXU, 0).unwrap();
        std::fs::rename(fixture.path("pipe"), &copy).unwrap();
        fixture.memory.put(&[("/a", "bad")]);
        await_starts(&fixture, 2).await;
        tokio::time::sleep(DISK_DELAY).await;
        std::thread::spawn(move || release(copy));
    };
    starts_around(&fixture, SERVICE, change).await
}

#[tokio::test]
async fn a_restart_waits_until_the_old_file_is_back() {
    let name = ContentHash::of(b"good").to_string();
    for extra in ["", "verify_cmd: grep good {{dest}} || sleep 60"] {
        let release = |copy| std::fs::write(copy, "good").unwrap();
        let starts = starts_with_slow_copy(&name, extra, release).await;
        assert_eq!(starts, "good bad good ", "{extra}");
    }
}

#[tokio::test]
async fn a_restart_waits_for_an_agent_that_has_not_seen_the_exit() {
    // The agent's own thread saves the copy of the new file.
    let name = format!("{}.new", ContentHash::of(b"bad"));
    let release = |copy| drop(std::fs::read(copy).unwrap());
    let starts = starts_with_slow_copy(&name, "", release).await;
    assert_eq!(starts, "good bad good ");
}

#[tokio::test]
async fn a_rollback_does_not_wait_for_the_workers_of_a_dead_nginx() {
    // The service dies of SIGHUP. Under nohup it would ignore that signal, unless its parent has a handler.
    let _handler = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::hangup());
    let fixture = Fixture::new();
    let pid = fixture.path("pid").display().to_string();
    let driver =
        format!("reload: {{driver: nginx, pid_file: {pid}, command: '', proof_timeout: 1m}}");
    fixture.resource("app", &driver);
    // Like nginx, it writes its PID file only if it accepts its configuration.
    let script = format!("grep -q good \"$1/out/app\" && echo $$ >{pid}\n{SERVICE}");
    let change = async || fixture.memory.put(&[("/a", "bad")]);
    let starts = starts_around(&fixture, &script, change).await;
    assert_eq!(starts, "good bad good ");
}
