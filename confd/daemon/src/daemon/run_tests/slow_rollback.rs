//! A supervised service exits on a new file while a step is slow. A named pipe in the state folder stands for a slow disk.

use confd_deliver::supervisor::SupervisorCommand;
use confd_templates::render::hash::ContentHash;
use rustix::fs::{CWD, FileType, Mode, mknodat};

use super::service::supervise_script;
use super::*;

/// Notes the value of each start, and exits on a bad one.
const SERVICE: &str = r#"cd "$1"; value=$(cat out/app); printf '%s ' "$value" >>starts
[ "$value" = good ] && exec sleep 60"#;
/// Twice the longest first backoff.
const DISK_DELAY: Duration = Duration::from_secs(1);

pub(super) async fn await_file(
    fixture: &Fixture,
    name: &str,
    is_wanted: impl Fn(&str) -> bool,
) -> String {
    let deadline = Instant::now() + LONG;
    loop {
        let text = fixture.read(name);
        if is_wanted(&text) {
            return text;
        }
        assert!(Instant::now() < deadline, "{name}: {text}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

pub(super) async fn await_starts(fixture: &Fixture, count: usize) -> String {
    await_file(fixture, "starts", |starts| {
        starts.split_whitespace().count() >= count
    })
    .await
}

/// An agent and its service.
pub(super) struct Supervised {
    pub(super) agent: Agent,
    order: mpsc::Sender<SupervisorCommand>,
}

impl Supervised {
    pub(super) async fn start(fixture: &Fixture, script: &str) -> Self {
        Self::with_signal(fixture, script, None).await
    }

    pub(super) async fn with_signal(
        fixture: &Fixture,
        script: &str,
        signal: Option<&'static str>,
    ) -> Self {
        let (agent, order) = supervise_script(fixture, script, signal).await;
        Self { agent, order }
    }

    pub(super) async fn on_good_value(fixture: &Fixture, script: &str) -> Self {
        fixture.template("app", "{{ getv(key='/a') }}");
        fixture.memory.put(&[("/a", "good")]);
        let running = Self::start(fixture, script).await;
        wait_for(&running.agent, "start", |status| status.ready).await;
        await_starts(fixture, 1).await;
        await_file(fixture, &copy_of("good"), |copy| copy == "good").await;
        running
    }

    pub(super) async fn await_rollback(&self) {
        let is_back = |status: &Status| resource(status, "app").rolled_back == 1;
        wait_for(&self.agent, "rollback", is_back).await;
    }

    pub(super) async fn stop(self) {
        self.order.send(SupervisorCommand::Stop).await.unwrap();
        self.order.closed().await;
        self.agent.stop().await;
    }
}

fn copy_of(content: &str) -> String {
    format!("state/generations/{}", ContentHash::of(content.as_bytes()))
}

/// Makes the file block until the test opens it.
fn block(fixture: &Fixture, name: &str) -> PathBuf {
    mknodat(CWD, fixture.path("pipe"), FileType::Fifo, Mode::RWXU, 0).unwrap();
    std::fs::rename(fixture.path("pipe"), fixture.path(name)).unwrap();
    fixture.path(name)
}

/// Starts the service on a good value, and lets `change` apply a bad one. Returns the starts up to the rollback.
async fn starts_around(fixture: &Fixture, script: &str, change: impl AsyncFnOnce()) -> String {
    let running = Supervised::on_good_value(fixture, script).await;
    change().await;
    running.await_rollback().await;
    let starts = await_starts(fixture, 3).await;
    running.stop().await;
    starts
}

#[tokio::test]
async fn a_restart_waits_until_the_old_file_is_back() {
    for extra in ["", "verify_cmd: grep good {{dest}} || sleep 60"] {
        let fixture = Fixture::new();
        fixture.resource("app", extra);
        let change = async || {
            let copy = block(&fixture, &copy_of("good"));
            fixture.memory.put(&[("/a", "bad")]);
            await_starts(&fixture, 2).await;
            tokio::time::sleep(DISK_DELAY).await;
            std::thread::spawn(move || std::fs::write(copy, "good").unwrap());
        };
        let starts = starts_around(&fixture, SERVICE, change).await;
        assert_eq!(starts, "good bad good ", "{extra}");
    }
}

#[tokio::test]
async fn a_hanging_write_delays_neither_the_status_nor_the_rollback() {
    let fixture = Fixture::new();
    fixture.resource("app", "");
    let running = Supervised::on_good_value(&fixture, SERVICE).await;
    let copy = block(&fixture, &format!("{}.new", copy_of("bad")));
    fixture.memory.put(&[("/a", "bad")]);
    running.await_rollback().await;
    assert_eq!(await_starts(&fixture, 3).await, "good bad good ");
    std::thread::spawn(move || std::fs::read(copy));
    running.stop().await;
    let bad = format!("\"bad\": \"{}\"", ContentHash::of(b"bad"));
    assert!(fixture.read("state/state.json").contains(&bad));
}

#[tokio::test]
async fn the_next_agent_finishes_a_rollback_before_it_starts_the_service() {
    for extra in ["", "verify_cmd: grep good {{dest}} || sleep 60"] {
        let fixture = Fixture::new();
        fixture.resource("app", extra);
        let running = Supervised::on_good_value(&fixture, SERVICE).await;
        let copy = block(&fixture, &copy_of("good"));
        fixture.memory.put(&[("/a", "bad")]);
        // This returns when the rollback reads the copy.
        let open = tokio::task::spawn_blocking(|| std::fs::File::create(copy).unwrap());
        let pipe = open.await.unwrap();
        running.stop().await;
        assert_eq!(fixture.read("out/app"), "bad");
        fixture.write(&copy_of("good"), "good");
        let running = Supervised::start(&fixture, SERVICE).await;
        assert_eq!(await_starts(&fixture, 3).await, "good bad good ", "{extra}");
        let is_back =
            |status: &Status| status.ready && resource(status, "app").state == Phase::RolledBack;
        wait_for(&running.agent, "rollback", is_back).await;
        running.stop().await;
        drop(pipe);
    }
}

#[tokio::test]
async fn a_rollback_does_not_wait_for_the_workers_of_a_dead_nginx() {
    // The service dies of SIGHUP. Under nohup it would ignore that signal, unless its parent has a handler.
    let _handler = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::hangup());
    let fixture = Fixture::new();
    let pid = fixture.path("pid").display().to_string();
    let driver =
        format!("reload: {{driver: nginx, pid_file: {pid}, command: '', proof_timeout: 1m}}");
    // The service has no workers, so the driver alone would not find it ready.
    fixture.resource("app", &format!("{driver}\nverify_cmd: 'true'"));
    // Like nginx, it writes its PID file only if it accepts its configuration.
    let script = format!("grep -q good \"$1/out/app\" && echo $$ >{pid}\n{SERVICE}");
    let change = async || fixture.memory.put(&[("/a", "bad")]);
    let starts = starts_around(&fixture, &script, change).await;
    assert_eq!(starts, "good bad good ");
}
