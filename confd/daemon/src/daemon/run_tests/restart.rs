//! A service starts again on files that have not changed.

use super::slow_rollback::{Supervised, await_file, await_starts};
use super::*;

const SERVICE: &str = r#"cd "$1"; echo $$ >pid; printf '%s ' "$(cat out/app)" >>starts
grep -q fatal out/app && { touch unwell; exit 1; }; exec sleep 60"#;

/// Leaves the file `good`, and `stored` in the store. Returns a second agent, whose service fails its verification.
async fn restart_unwell(fixture: &Fixture, stored: &str) -> Supervised {
    let running = serve(fixture, "grep good out/app && [ ! -e unwell ]").await;
    if stored == "bad" {
        fixture.memory.put(&[("/a", stored)]);
        running.await_rollback().await;
    }
    running.stop().await;
    if stored == "nothing" {
        fixture.memory.remove("/a");
    }
    fixture.write("unwell", "");
    fixture.write("starts", "");
    let running = Supervised::start(fixture, SERVICE).await;
    assert_unverified(&running).await;
    running
}

async fn assert_unverified(running: &Supervised) {
    let status = wait_for(&running.agent, "a verdict", |status| {
        status.service_failure.is_none()
            && (status.ready || resource(status, "app").state == Phase::Retrying)
    })
    .await;
    assert!(!status.ready);
    let stale = resource(&status, "app").stale.clone();
    assert_eq!(stale.unwrap().step, "verify");
}

/// Starts the service with a verification that runs in the fixture's folder.
async fn serve(fixture: &Fixture, command: &str) -> Supervised {
    let command = format!("cd {}; {command}", fixture.path("").display());
    fixture.resource(
        "app",
        &format!("verify_cmd: {command:?}\nmissing_keys: keep"),
    );
    Supervised::on_good_value(fixture, SERVICE).await
}

#[tokio::test]
async fn an_unchanged_file_is_ready_only_after_its_verification() {
    for (stored, state) in [
        ("good", Phase::Current),
        ("bad", Phase::RolledBack),
        ("nothing", Phase::Waiting),
    ] {
        let fixture = Fixture::new();
        let running = restart_unwell(&fixture, stored).await;
        std::fs::remove_file(fixture.path("unwell")).unwrap();
        let status = wait_for(&running.agent, "ready", |status| status.ready).await;
        let app = resource(&status, "app");
        assert_eq!(app.state, state);
        assert!(app.stale.as_ref().is_none_or(|one| one.step != "verify"));
        assert_eq!((app.replaced, app.reloads, app.rolled_back), (0, 0, 0));
        assert_eq!(await_starts(&fixture, 1).await, "good ");
        running.stop().await;
    }
}

#[tokio::test]
async fn a_bad_change_is_rolled_back_before_the_start_is_verified() {
    let fixture = Fixture::new();
    let running = restart_unwell(&fixture, "good").await;
    fixture.memory.put(&[("/a", "bad")]);
    std::fs::remove_file(fixture.path("unwell")).unwrap();
    running.await_rollback().await;
    assert_eq!(fixture.read("out/app"), "good");
    running.stop().await;
}

#[tokio::test]
async fn a_change_does_not_wait_for_the_verification_of_the_start() {
    let fixture = Fixture::new();
    let command = "if [ -e unwell ] && grep good out/app; then echo >began; while [ -e unwell ]; do sleep 0.02; done; fi";
    serve(&fixture, command).await.stop().await;
    fixture.write("unwell", "");
    let running = Supervised::start(&fixture, SERVICE).await;
    await_file(&fixture, "began", |text| !text.is_empty()).await;
    fixture.memory.put(&[("/a", "better")]);
    let status = wait_for(&running.agent, "ready", |status| status.ready).await;
    assert_eq!(resource(&status, "app").failed, 0);
    assert_eq!(fixture.read("out/app"), "better");
    std::fs::remove_file(fixture.path("unwell")).unwrap();
    running.stop().await;
}

#[tokio::test]
async fn a_service_that_has_exited_is_ready_only_after_its_verification() {
    for starts in ["good good ", "good fatal good "] {
        let fixture = Fixture::new();
        let running = serve(&fixture, "grep fatal out/app && sleep 60; [ ! -e unwell ]").await;
        if starts.contains("fatal") {
            fixture.memory.put(&[("/a", "fatal")]);
        } else {
            fixture.write("unwell", "");
            let pid = rustix::process::Pid::from_raw(fixture.read("pid").trim().parse().unwrap());
            rustix::process::kill_process(pid.unwrap(), rustix::process::Signal::KILL).unwrap();
        }
        wait_for(&running.agent, "exit", |status| !status.ready).await;
        assert_unverified(&running).await;
        std::fs::remove_file(fixture.path("unwell")).unwrap();
        wait_for(&running.agent, "ready", |status| status.ready).await;
        assert_eq!(fixture.read("starts"), starts);
        running.stop().await;
    }
}

#[tokio::test]
async fn a_service_that_a_change_restarts_is_not_ready_before_its_verification() {
    let fixture = Fixture::new();
    let running = serve(&fixture, "while [ -e unwell ]; do sleep 0.02; done").await;
    fixture.write("unwell", "");
    fixture.memory.put(&[("/a", "better")]);
    let status = wait_for(&running.agent, "restart", |status| {
        resource(status, "app").reloads == 1
    })
    .await;
    assert_eq!(
        (status.ready, resource(&status, "app").state),
        (false, Phase::Waiting)
    );
    std::fs::remove_file(fixture.path("unwell")).unwrap();
    wait_for(&running.agent, "ready", |status| status.ready).await;
    running.stop().await;
}

/// Returns a URL that answers with the file `out/app`, and with status 500 while the file `unwell` exists.
fn url_of_file(fixture: &Fixture) -> String {
    use std::io::{BufRead as _, BufReader, Write as _};
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let (file, unwell) = (fixture.path("out/app"), fixture.path("unwell"));
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            BufReader::new(&stream)
                .lines()
                .map_while(Result::ok)
                .find(String::is_empty);
            let status = if unwell.exists() { 500 } else { 200 };
            let body = std::fs::read_to_string(&file).unwrap_or_default();
            let _ = write!(stream, "HTTP/1.0 {status} X\r\n\r\n{body}");
        }
    });
    url
}

#[tokio::test]
async fn a_service_that_starts_on_an_edited_hash_is_ready() {
    let fixture = Fixture::new();
    let url = url_of_file(&fixture);
    fixture.resource("app", &format!("verify_hash: {url}\nmissing_keys: keep"));
    fixture.template("app", "{{ getv(key='/a') }}{{ config_hash() }}");
    fixture.memory.put(&[("/a", " ")]);
    for _ in 0..2 {
        let running = Supervised::start(&fixture, SERVICE).await;
        wait_for(&running.agent, "ready", |status| status.ready).await;
        running.stop().await;
        fixture.memory.remove("/a");
        fixture.write("out/app", "mine");
    }
}

#[tokio::test]
async fn a_service_must_answer_on_a_kept_file_that_was_never_rendered() {
    let fixture = Fixture::new();
    let url = url_of_file(&fixture);
    fixture.resource(
        "app",
        &format!("verify_url: {url}\nmissing_keys: keep\nreload_cmd_timeout: 1s"),
    );
    fixture.template("app", "{{ getv(key='/a') }}");
    fixture.write("unwell", "");
    fixture.write("out/app", "from the image");
    let running = Supervised::start(&fixture, SERVICE).await;
    assert_unverified(&running).await;
    std::fs::remove_file(fixture.path("unwell")).unwrap();
    wait_for(&running.agent, "ready", |status| status.ready).await;
    running.stop().await;
}

#[tokio::test]
async fn a_command_that_has_only_succeeded_after_a_reload_is_reported_but_withholds_no_readiness() {
    let fixture = Fixture::new();
    let mark = fixture.path("mark").display().to_string();
    fixture.resource(
        "app",
        &format!("reload_cmd: touch {mark}\nverify_cmd: test -e {mark}"),
    );
    fixture.template("app", "{{ getv(key='/a') }}");
    fixture.memory.put(&[("/a", "good")]);
    let running = Supervised::start(&fixture, SERVICE).await;
    assert_unverified(&running).await;
    fixture.memory.put(&[("/a", "better")]);
    wait_for(&running.agent, "ready", |status| status.ready).await;
    running.stop().await;
    // A success that the last reload has caused proves nothing.
    let running = Supervised::start(&fixture, SERVICE).await;
    let is_current =
        |status: &Status| status.ready && resource(status, "app").state == Phase::Current;
    wait_for(&running.agent, "the success", is_current).await;
    running.stop().await;

    std::fs::remove_file(&mark).unwrap();
    assert_only_reported(&fixture).await;
}

#[tokio::test]
async fn beside_a_reload_script_a_url_decides_only_if_it_succeeded_at_the_first_start() {
    for needs_script in [true, false] {
        let fixture = Fixture::new();
        let url = url_of_file(&fixture);
        let unwell = fixture.path("unwell").display().to_string();
        fixture.resource(
            "app",
            &format!("reload_cmd: rm {unwell}\nverify_url: {url}\nreload_cmd_timeout: 2s"),
        );
        fixture.template("app", "{{ getv(key='/a') }}");
        fixture.memory.put(&[("/a", "good")]);
        if needs_script {
            fixture.write("unwell", "");
        }
        let running = Supervised::start(&fixture, SERVICE).await;
        if needs_script {
            assert_unverified(&running).await;
            fixture.memory.put(&[("/a", "better")]);
        }
        wait_for(&running.agent, "ready", |status| status.ready).await;
        running.stop().await;
        fixture.write("unwell", "");
        if needs_script {
            assert_only_reported(&fixture).await;
        } else {
            assert_withheld(&fixture).await;
        }
    }
}

async fn assert_withheld(fixture: &Fixture) {
    let running = Supervised::start(fixture, SERVICE).await;
    assert_unverified(&running).await;
    running.stop().await;
}

/// Starts the service, whose verification fails. Asserts that the failure is reported but withholds no readiness.
async fn assert_only_reported(fixture: &Fixture) {
    let running = Supervised::start(fixture, SERVICE).await;
    let has_failed =
        |status: &Status| status.ready && resource(status, "app").state == Phase::Retrying;
    let status = wait_for(&running.agent, "ready, with the failure", has_failed).await;
    let app = resource(&status, "app");
    let stale = app.stale.clone().unwrap();
    assert_eq!(
        (stale.step, stale.is_advisory, app.reloads),
        ("verify", true, 0)
    );
    running.stop().await;
}

#[tokio::test]
async fn a_mark_that_a_reload_script_left_before_the_first_start_proves_nothing() {
    let fixture = Fixture::new();
    let mark = fixture.path("mark").display().to_string();
    fixture.resource(
        "app",
        &format!("reload_cmd: touch {mark}\nverify_cmd: test -e {mark}"),
    );
    fixture.write("mark", "");
    let running = Supervised::on_good_value(&fixture, SERVICE).await;
    running.stop().await;
    std::fs::remove_file(&mark).unwrap();
    assert_only_reported(&fixture).await;
}

#[tokio::test]
async fn a_verification_that_needs_a_signal_withholds_no_readiness_after_a_restart() {
    let script = "cd \"$1\"; trap 'touch mark' USR1; echo up >starts; while :; do sleep 0.02; done";
    let fixture = Fixture::new();
    let mark = fixture.path("mark").display().to_string();
    fixture.resource(
        "app",
        &format!("verify_cmd: until test -e {mark}; do sleep 0.02; done\nreload_cmd_timeout: 2s"),
    );
    fixture.template("app", "{{ getv(key='/a') }}");
    fixture.memory.put(&[("/a", "good")]);
    let running = Supervised::with_signal(&fixture, script, Some("USR1")).await;
    await_starts(&fixture, 1).await;
    assert_unverified(&running).await;
    fixture.memory.put(&[("/a", "better")]);
    wait_for(&running.agent, "ready", |status| status.ready).await;
    running.stop().await;
    std::fs::remove_file(&mark).unwrap();
    assert_only_reported(&fixture).await;
}

#[tokio::test]
async fn a_changed_verification_decides_once_a_start_has_passed_it() {
    let fixture = Fixture::new();
    serve(&fixture, "true").await.stop().await;
    let unwell = fixture.path("unwell").display().to_string();
    fixture.resource("app", &format!("verify_cmd: test ! -e {unwell}"));
    fixture.write("unwell", "");
    assert_only_reported(&fixture).await;

    std::fs::remove_file(&unwell).unwrap();
    let running = Supervised::start(&fixture, SERVICE).await;
    let is_current =
        |status: &Status| status.ready && resource(status, "app").state == Phase::Current;
    wait_for(&running.agent, "the success", is_current).await;
    running.stop().await;
    fixture.write("unwell", "");
    assert_withheld(&fixture).await;
}

#[tokio::test]
async fn an_error_at_the_url_of_the_hash_is_an_answer_on_a_kept_file() {
    let fixture = Fixture::new();
    let url = url_of_file(&fixture);
    fixture.resource("app", &format!("verify_hash: {url}\nmissing_keys: keep"));
    fixture.template("app", "{{ getv(key='/a') }}{{ config_hash() }}");
    fixture.write("unwell", "");
    fixture.write("out/app", "from the image");
    let running = Supervised::start(&fixture, SERVICE).await;
    let status = wait_for(&running.agent, "ready", |status| status.ready).await;
    assert_eq!(resource(&status, "app").stale, None);
    running.stop().await;
}

#[tokio::test]
async fn a_command_beside_a_url_is_reported_on_a_file_that_was_never_rendered() {
    let fixture = Fixture::new();
    let url = url_of_file(&fixture);
    fixture.resource(
        "app",
        &format!("verify_url: {url}\nverify_cmd: exit 1\nmissing_keys: keep"),
    );
    fixture.template("app", "{{ getv(key='/a') }}");
    fixture.write("out/app", "from the image");
    assert_only_reported(&fixture).await;
}
