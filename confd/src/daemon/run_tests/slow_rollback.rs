//! A supervised service exits on a new file while the disk is slow. A named pipe in the state folder stands for that disk.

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

/// Applies a bad value while the saved copy `name` blocks, until `release` has opened it. Returns the starts so far.
async fn starts_with_slow_copy(name: &str, extra: &str, release: fn(PathBuf)) -> String {
    let fixture = Fixture::new();
    fixture.template("app", "{{ getv(key='/a') }}");
    fixture.resource("app", extra);
    fixture.memory.put(&[("/a", "good")]);
    let (agent, order) = supervise_script(&fixture, SERVICE, None).await;
    wait_for(&agent, "start", |status| status.ready).await;
    await_starts(&fixture, 1).await;

    let copy = fixture.path("state/generations").join(name);
    mknodat(CWD, fixture.path("pipe"), FileType::Fifo, Mode::RWXU, 0).unwrap();
    std::fs::rename(fixture.path("pipe"), &copy).unwrap();
    fixture.memory.put(&[("/a", "bad")]);
    await_starts(&fixture, 2).await;
    tokio::time::sleep(DISK_DELAY).await;
    std::thread::spawn(move || release(copy));

    let is_back = |status: &Status| resource(status, "app").rolled_back == 1;
    wait_for(&agent, "rollback", is_back).await;
    let starts = await_starts(&fixture, 3).await;
    order.send(SupervisorCommand::Stop).await.unwrap();
    agent.stop().await;
    starts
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
