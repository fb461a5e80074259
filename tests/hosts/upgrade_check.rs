//! `muster upgrade --check` beside running agents. They run this build under another name, so a difference comes from
//! something that they have not noticed: a file that was edited, or a change while they are stopped.

use std::path::Path;

use end_to_end::host::Host;
use end_to_end::net::Net;
use end_to_end::played_engine::PlayedEngine;
use end_to_end::process::Signal;
use end_to_end::wait;

use super::{MUSTER, await_instances, hosts_in};

const SECRET: &str = "correct-horse-battery";

/// Makes a link to the binary the host's `muster`, and gives it a folder `confd` whose template needs the agent's
/// environment. The link lasts as long as the returned folder.
fn install_earlier(host: &Host) -> tempfile::TempDir {
    let folder =
        tempfile::tempdir_in(Path::new(MUSTER).parent().expect("a folder")).expect("a folder");
    let earlier = folder.path().join("muster");
    std::fs::hard_link(MUSTER, &earlier).expect("a link");
    host.install(&earlier);
    let write = |name: &str, text: &str| {
        let path = host.folder().join(name);
        std::fs::create_dir_all(path.parent().expect("a folder")).expect("a folder");
        std::fs::write(path, text).expect("a file");
    };
    let dest = host.folder().join("out/app.conf");
    let resource = format!(
        "src: app.tera\ndest: {}\nkeys: [/services]\n",
        dest.display()
    );
    write("confd/conf.d/app.yaml", &resource);
    write(
        "confd/templates/app.tera",
        "password {{ env(name='DB_PASSWORD') }}\n{% for instance in services() %}{{ instance.hostport }}\n{% endfor %}",
    );
    write("confd/confd.toml", "");
    write(
        "additions/nginx/shop.test.location.conf",
        "add_header X-Shop 1;\n",
    );
    host.run("install -d -m 777 out");
    host.run("chmod 755 .");
    folder
}

/// The exit status of this build's check, and its output with single spaces.
fn check(host: &Host, flags: &str) -> (Option<i32>, String) {
    let mut command = host.command(&format!(
        "env -C / -u DOCKER_HOST '{MUSTER}' upgrade --check {flags}"
    ));
    let output = command.output().expect("muster runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(!text.contains(SECRET), "{text}");
    let words: Vec<_> = text.split(' ').filter(|word| !word.is_empty()).collect();
    (output.status.code(), words.join(" "))
}

#[track_caller]
fn assert_has(output: &str, texts: &[&str]) {
    for text in texts {
        assert!(output.contains(text), "no {text:?} in\n{output}");
    }
}

#[track_caller]
fn await_no_change(host: &Host, files: &str) {
    let texts = [
        "no service or route would change (1 key compared)".to_owned(),
        format!("no file or mode would change ({files} compared)"),
    ];
    wait::until("a check without a change", wait::LONG, || {
        let output = check(host, "").1;
        let is_complete = texts.iter().all(|text| output.contains(text));
        is_complete.then_some(()).ok_or(output)
    });
}

#[test]
fn the_check_finds_the_settings_of_up_and_names_a_file_and_its_mode() {
    let net = Net::new(1);
    let [mut host] = hosts_in(&net);
    let _earlier = install_earlier(&host);
    let mut engine = PlayedEngine::start(&mut host);
    engine.run("shop");
    host.start(&format!(
        "env DB_PASSWORD={SECRET} muster up --proxy --confdir confd --proxy-include additions"
    ));
    await_instances(&host, "shop.test", &["h1"]);
    await_no_change(&host, "2 files");
    let own = host
        .try_run("muster upgrade --check")
        .expect_err("one voter is a warning");
    assert_has(&own, &["not checked, because it already runs this binary"]);

    host.run("sed -i 2s/^/old/ out/app.conf");
    host.run("chmod 644 out/app.conf");
    let files = || {
        host.run("sh -c 'ls -l --full-time out /run/muster/proxy-*/lock /run/muster/proxy-*/*.cfg'")
    };
    let before = files();
    let (status, output) = check(&host, "--diff");
    assert_eq!(status, Some(1), "{output}");
    let changed = "out/app.conf would change: 1 line added, 1 removed; mode 0644 -> 0600";
    assert_has(
        &output,
        &[
            changed,
            "1 other file would stay the same",
            "\n+172.17.0.2:8080\n",
        ],
    );
    assert_eq!(files(), before);
}

#[test]
fn the_check_names_the_services_and_routes_of_separate_agents_and_has_only_their_rights() {
    let net = Net::new(1);
    let [mut host] = hosts_in(&net);
    let _earlier = install_earlier(&host);
    let mut engine = PlayedEngine::start(&mut host);
    engine.run("shop");
    let _store = host.spawn("muster store");
    std::fs::write(
        host.folder().join("registrator.yaml"),
        "internal: true\nttl: 10m\n",
    )
    .expect("a file");
    let mut registrator = host.spawn("muster registrator --config registrator.yaml");
    let _confd = host.spawn(&format!(
        "env DB_PASSWORD={SECRET} CONFD_CONFDIR=confd setpriv --reuid 65534 --regid 65534 --clear-groups \
         muster confd --state-dir out/state"
    ));
    await_no_change(&host, "1 file");

    registrator.signal(Signal::STOP);
    engine.restart("store", 1);
    let records = host.run("muster ctl get --prefix /services/");
    let output = check(&host, "").1;
    let texts = [
        "WARN services shop would lose shop-1 at 172.17.0.2:8080",
        "WARN services store would get store-1 at",
        "WARN routes shop.test would no longer lead to shop-1",
        "WARN routes store.test would lead to store-1",
    ];
    assert_has(&output, &texts);
    assert_eq!(host.run("muster ctl get --prefix /services/"), records);

    // Root could read this file.
    host.run("chmod 0 confd/confd.toml");
    drop(engine);
    let (status, output) = check(&host, "");
    assert_eq!(status, Some(3), "{output}");
    let texts = [
        "this binary would not start with its settings",
        "Permission denied",
        "services and routes could not be checked",
    ];
    assert_has(&output, &texts);
}
