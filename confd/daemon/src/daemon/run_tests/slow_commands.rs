//! A supervised service exits while a command of its resource runs. The test decides when the command ends.

use super::slow_rollback::{Supervised, await_file, await_starts};
use super::*;

/// Notes the value of each start. It fails on a bad value, on one whose data is missing, and at SIGUSR1.
/// At SIGUSR2 it exits with 0 and leaves its child.
const SERVICE: &str = r#"cd "$1"; value=$(cat out/app); trap 'exit 1' USR1; trap 'exit 0' USR2; echo $$ >pid
if [ "$value" = bad ] || [ "$value" = hungry -a ! -e data ]; then printf '%s ' "$value" >>starts; exit 1; fi
sleep 60 &
printf '%s ' "$value" >>starts; wait"#;
/// Also ends when a failed test removes its folder.
const GATE: &str = "until [ -e open -o ! -e out ]; do sleep 0.02; done";

/// Starts the service with a command that runs in the fixture's folder.
async fn serve(fixture: &Fixture, setting: &str, command: &str) -> Supervised {
    let home = fixture.path("");
    let command = format!("cd {}; {command}", home.display());
    fixture.resource("app", &format!("{setting}: {command:?}"));
    Supervised::on_good_value(fixture, SERVICE).await
}

async fn await_return(fixture: &Fixture, from: &str) {
    await_file(fixture, "starts", |starts| {
        starts.contains(&format!("{from} good "))
    })
    .await;
}

async fn await_value(fixture: &Fixture, running: &Supervised, value: &str) -> Status {
    let hash = Some(confd_templates::render::hash::ContentHash::of(value.as_bytes()).to_string());
    let status = wait_for(&running.agent, value, |status| {
        resource(status, "app").reloaded == hash
    })
    .await;
    await_file(fixture, "starts", |starts| {
        starts.ends_with(&format!("{value} "))
    })
    .await;
    status
}

#[tokio::test]
async fn the_old_file_returns_while_the_reload_command_runs() {
    // A command that names its file is not shared.
    for file in ["out/app", "{{dest}}"] {
        let fixture = Fixture::new();
        let command = format!("grep -q bad {file} && kill -USR1 $(cat pid); {GATE}");
        let running = serve(&fixture, "reload_cmd", &command).await;
        fixture.memory.put(&[("/a", "bad")]);
        await_return(&fixture, "bad").await;
        assert_eq!(
            resource(&running.agent.status().borrow(), "app").state,
            Phase::Working
        );
        fixture.write("open", "");
        running.await_rollback().await;
        assert!(fixture.read("starts").ends_with("bad good "));
        running.stop().await;
    }
}

#[tokio::test]
async fn a_command_that_stops_the_service_runs_once_and_keeps_its_file() {
    for signal in ["TERM", "USR1", "USR2"] {
        let fixture = Fixture::new();
        let command = format!("kill -{signal} $(cat pid); {GATE}; cat out/app >>data");
        let running = serve(&fixture, "reload_cmd", &command).await;
        fixture.memory.put(&[("/a", "hungry")]);
        // Three restarts take longer than a rollback would wait.
        assert_eq!(
            await_starts(&fixture, 4).await,
            "good hungry hungry hungry "
        );
        fixture.write("data", "");
        await_starts(&fixture, 5).await;
        fixture.write("open", "");
        await_value(&fixture, &running, "hungry").await;
        assert_eq!(fixture.read("data"), "hungry");
        running.stop().await;
    }
}

#[tokio::test]
async fn a_child_that_a_reload_has_orphaned_is_no_daemon() {
    let fixture = Fixture::new();
    let running = serve(
        &fixture,
        "reload_cmd",
        "grep -q bad out/app && kill -USR2 $(cat pid)",
    )
    .await;
    fixture.memory.put(&[("/a", "bad")]);
    running.await_rollback().await;
    await_return(&fixture, "bad").await;
    running.stop().await;
}

#[tokio::test]
async fn a_change_that_ends_during_the_shutdown_stays_on_trial() {
    let fixture = Fixture::new();
    // The command ends a second after the service, while the agent waits for its steps.
    let running = serve(
        &fixture,
        "reload_cmd",
        "echo >began; while kill -0 $(cat pid) && grep -q bad out/app; do sleep 0.02; done; sleep 1",
    )
    .await;
    fixture.memory.put(&[("/a", "bad")]);
    await_file(&fixture, "began", |text| !text.is_empty()).await;
    running.stop().await;
    let running = Supervised::start(&fixture, SERVICE).await;
    await_return(&fixture, "bad").await;
    running.stop().await;
}

#[tokio::test]
async fn the_old_file_returns_while_a_newer_one_is_checked() {
    let fixture = Fixture::new();
    let command = format!(
        "if grep -q newer {{{{src}}}}; then [ -e killed ] || {{ touch killed; kill -USR1 $(cat pid); }}; {GATE}; cat {{{{src}}}} >>seen; fi"
    );
    let running = serve(&fixture, "check_cmd", &command).await;
    fixture.memory.put(&[("/a", "late")]);
    await_value(&fixture, &running, "late").await;
    fixture.memory.put(&[("/a", "newer")]);
    await_return(&fixture, "late").await;
    fixture.write("open", "");
    await_value(&fixture, &running, "newer").await;
    assert_eq!(fixture.read("starts"), "good late good newer ");
    assert_eq!(
        fixture.read("seen"),
        "newer",
        "the first check is cancelled"
    );
    running.stop().await;
}

#[tokio::test]
async fn a_fatal_value_stays_out_if_the_reload_of_the_old_one_fails() {
    let fixture = Fixture::new();
    // With the old value, the command fails once the service is back.
    let command = "cat out/app >>runs; grep -q bad out/app && exit; until grep -q 'good good' starts; do sleep 0.02; done; sleep 0.2; false";
    let running = serve(&fixture, "reload_cmd", command).await;
    fixture.memory.put(&[("/a", "bad")]);
    wait_for(&running.agent, "reload", |status| {
        resource(status, "app").reloads == 1
    })
    .await;
    let pid = rustix::process::Pid::from_raw(fixture.read("pid").trim().parse().unwrap());
    rustix::process::kill_process(pid.unwrap(), rustix::process::Signal::USR1).unwrap();
    let runs = await_file(&fixture, "runs", |runs| runs.len() > "badgood".len()).await;
    assert!(runs.starts_with("badgoodgood"), "{runs}");
    running.stop().await;
}
