//! Beside the built-in proxy, a custom template starts from the saved keys, unless they lack its keys. Keys that the store
//! refuses leave the state folder.

use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use end_to_end::{port, wait};

use super::{Fixture, GREETING, muster};

/// Longer than confd waits for the store at its start.
const START: Duration = Duration::from_secs(1);

#[test]
fn a_start_uses_only_saved_keys_that_are_complete_and_still_allowed() {
    let mut fixture = Fixture::new(muster());
    fixture.put("/name", "saved");
    fixture.put("/services/note", "kept");
    fixture.confdir.add("greeting", "/name", GREETING, "");
    let note = "{{ getv(key='/services/note') }}";
    fixture.confdir.add("note", "/services/", note, "");
    let listen = format!("127.0.0.1:{}", port::free());
    let flags = ["--proxy", "haproxy", "--proxy-listen", &listen];
    let mut agent = fixture.agent().with(&flags).started();
    let confdir = &fixture.confdir;
    confdir.becomes("greeting", "hello saved\n");
    confdir.becomes("note", "kept");
    agent.stop();
    let file = confdir.path().join("state/proxy-keys.json");
    let saved = std::fs::read_to_string(&file).unwrap();
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let remove_files = || {
        for name in ["greeting", "note"] {
            std::fs::remove_file(confdir.output(name)).unwrap();
        }
    };

    fixture.store.kill();
    remove_files();
    agent.start();
    confdir.becomes("greeting", "hello saved\n");
    confdir.becomes("note", "kept");
    agent.stop();

    // Version 0.7 named no ranges, and saved only the proxy's keys.
    let mut older: serde_json::Value = serde_json::from_str(&saved).unwrap();
    older.as_object_mut().unwrap().remove("ranges").unwrap();
    older["keys"]
        .as_object_mut()
        .unwrap()
        .remove("/name")
        .unwrap();
    std::fs::write(&file, older.to_string()).unwrap();
    confdir.add("greeting", "/name", "{{ exists(key='/name') }}", "");
    std::fs::remove_file(confdir.output("note")).unwrap();
    agent.start();
    confdir.becomes("note", "kept");
    confdir.stays("greeting", "hello saved\n", START);
    fixture.store.restart();
    confdir.becomes("greeting", "true");
    agent.stop();

    for line in [
        "user add root:secret",
        "user grant-role root root",
        "auth enable",
    ] {
        let _ = fixture.client.run(&line.split(' ').collect::<Vec<_>>());
    }
    assert!(file.exists());
    agent.start();
    wait::until("the saved keys to be deleted", wait::LONG, || {
        (!file.exists()).then_some(()).ok_or_else(String::new)
    });
    agent.stop();
    assert!(!file.exists());
}

#[test]
fn the_saved_inputs_have_only_keys_that_confd_may_still_read() {
    let fixture = Fixture::new(muster());
    let run = |line: &str| {
        let words = ["--user", "root:secret"].into_iter().chain(line.split(' '));
        let (status, _, errors) = fixture
            .client
            .output_with_input(&words.collect::<Vec<_>>(), "");
        assert_eq!(status, 0, "{line}: {errors}");
    };
    let grant = |path: &str| {
        run(&format!(
            "role grant-permission reader read {path} --prefix"
        ));
    };
    let revoke = |path: &str| run(&format!("role revoke-permission reader {path} --prefix"));
    fixture.put("/services/web/1", "instance");
    for name in ["a", "b"] {
        fixture.put(&format!("/{name}/value"), &format!("value of {name}"));
        let dest = fixture.confdir.output(name);
        let resource = serde_json::json!({"src": format!("{name}.tera"), "dest": dest, "keys": ["/services/", format!("/{name}/")]});
        let template = format!("{{{{ getv(key='/{name}/value') ~ getv(key='/services/web/1') }}}}");
        let confdir = &fixture.confdir;
        confdir.write(&format!("templates/{name}.tera"), &template);
        confdir.write(&format!("conf.d/{name}.yaml"), &resource.to_string());
    }
    for line in [
        "user add root:secret",
        "user grant-role root root",
        "user add reader:secret",
        "role add reader",
        "user grant-role reader reader",
        "auth enable",
    ] {
        run(line);
    }
    let await_saved = |expected: [bool; 2]| {
        wait::until(&format!("the values {expected:?}"), wait::LONG, || {
            let file = fixture.confdir.path().join("state/inputs.json");
            let saved = std::fs::read_to_string(file).unwrap_or_default();
            let found = ["value of a", "value of b"].map(|value| saved.contains(value));
            (found == expected).then_some(()).ok_or(saved)
        });
    };
    let paths = ["/services/", "/a/", "/b/"];
    paths.into_iter().for_each(grant);
    let login = ["--username", "reader:secret"];
    let mut agent = fixture.agent().with(&login).started();
    await_saved([true, true]);
    // An open watch outlasts its permission, so confd is restarted.
    for (revoked, expected) in [(&paths[2..], [true, false]), (&paths[..2], [false, false])] {
        agent.stop();
        revoked.iter().copied().for_each(revoke);
        agent.start();
        await_saved(expected);
    }
    paths.into_iter().for_each(grant);
    await_saved([true, true]);
    agent.stop();
}
