//! Data that earlier commits and releases left on disk, as after a power cut. Every later version must work with it. An archive has
//! the data folder of a store, and since 521edd2 also registrations in every layout and the folders of a confd.
//! Since 3bd33fb it has routes and their locks too, and later a policy. Since 0.8 it has a shared name, and the state of a confd that
//! was running. `dev/scripts/kept.sh` made them, and describes their content.

use std::path::Path;
use std::process::Command;

use catalog::overrides::Override;
use catalog::record::Record;
use end_to_end::agents::Agent;
use end_to_end::store::{Store, StoreKind};
use end_to_end::wait;
use serde_json::Value;

use super::MUSTER;

/// The prefix of the paths in an archive, in place of the folder it was made in.
const FOLDER: &str = "/FOLDER";

/// The prefix of the records with routes.
const ROUTED: &str = "/routed";

#[test]
fn data_folders_of_earlier_versions_still_work() {
    let kept = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cluster/faults/kept");
    let archives: Vec<_> = std::fs::read_dir(kept)
        .expect("the folder of archives")
        .map(|entry| entry.expect("an entry").path())
        .collect();
    assert!(!archives.is_empty());
    let (mut with_agents, mut with_routes, mut with_policies, mut with_journals) = (0, 0, 0, 0);
    for archive in archives {
        let folder = tempfile::tempdir().expect("a folder");
        let unpacked = Command::new("tar")
            .arg("--extract")
            .arg("--file")
            .arg(&archive)
            .arg("--directory")
            .arg(folder.path())
            .status();
        assert!(unpacked.expect("tar runs").success(), "{archive:?}");
        let data = folder.path().join("data");
        let mut store = Store::prepare(StoreKind::Muster(MUSTER.into())).with_data(&data);
        store.restart();
        assert_data_is_usable(&store);
        if folder.path().join("confd").exists() {
            with_agents += 1;
            registrations_go_on(&store, folder.path());
            assert_files_render(&store, folder.path());
        }
        if folder.path().join("running").exists() {
            with_journals += 1;
            assert_shared_name_is_stored(&store);
            assert_killed_confd_resumes(&store, folder.path());
        }
        if !store
            .client()
            .keys("/muster/policies/")
            .expect("the keys")
            .is_empty()
        {
            with_policies += 1;
            policy_and_guarded_route_are_read(&store);
        }
        if !store.client().keys(ROUTED).expect("the keys").is_empty() {
            with_routes += 1;
            routes_keep_their_owners_and_passwords(&store, folder.path());
        }
        // It also works with the data that it has written since.
        store.kill();
        store.restart();
        let written = store.client().run(&["get", "/kept/new"]);
        assert_eq!(written, "/kept/new\nnow\n");
    }
    assert!(with_agents > 0, "no archive has registrations");
    assert!(with_routes > 0, "no archive has routes");
    assert!(with_policies > 0, "no archive has policies");
    assert!(with_journals > 0, "no archive has confd's journal");
}

fn policy_and_guarded_route_are_read(store: &Store) {
    for (words, expected) in [
        (["policy", "show", "office"], "allow: 10.0.0.0/8"),
        (
            ["routes", "--prefix", ROUTED],
            "shop.test/office (IP allowlist)",
        ),
    ] {
        let mut command = Command::new(MUSTER);
        let output = command
            .args(words)
            .args(["--endpoints", &store.endpoint()])
            .output();
        let printed = String::from_utf8(output.expect("muster runs").stdout).expect("text");
        assert!(printed.contains(expected), "{printed}");
    }
}

/// All that the script has written is there, and more can be.
fn assert_data_is_usable(store: &Store) {
    let client = store.client();
    let value = |words: &[&str]| client.run(&[&["get", "--print-value-only"], words].concat());
    assert_eq!(value(&["/kept/versions"]), "second\n");
    let keys = client.keys("/kept/many/").expect("the keys");
    assert_eq!(keys.len(), 180);
    assert_eq!(value(&["/kept/many/180"]), "180\n");
    assert_eq!(client.run(&["get", "/kept/gone"]), "");
    // History: it was written before anything else.
    assert_eq!(value(&["/kept/versions", "--rev=2"]), "first\n");
    assert_eq!(value(&["/kept/gone", "--rev=4"]), "x\n");
    let leases = client.run(&["lease", "list"]);
    let leases = leases.lines().skip(1);
    let output: Vec<String> = leases
        .map(|lease| client.run(&["lease", "timetolive", lease, "--keys"]))
        .collect();
    let is_kept = |output: &String| {
        output.contains("granted with TTL(9000000000s)") && output.contains("/kept/leased")
    };
    assert!(output.iter().any(is_kept), "{output:?}");
    let output = client.run(&["user", "get", "kept"]);
    assert!(output.contains("Roles: kept"), "{output}");
    let output = client.run(&["role", "get", "kept"]);
    assert!(output.contains("[/kept/, /kept0)"), "{output}");
    assert_eq!(client.run(&["put", "/kept/new", "now"]), "OK\n");
}

/// A registrator knows the records of each layout as its own: those of a service that is gone leave, the others stay.
fn registrations_go_on(store: &Store, folder: &Path) {
    // Where the keys of each layout begin, and where those of the service that stays do. The other one is over UDP, which the
    // layout for gRPC leaves out.
    const LAYOUTS: [(&str, &str); 6] = [
        ("/services/", "/services/web/"),
        ("/old/", "/old/web/"),
        ("/own/", "/own/web/"),
        ("/skydns/", "/skydns/local/kept/web/"),
        ("traefik/http/", "traefik/http/"),
        ("grpc/", "grpc/web/"),
    ];
    let client = store.client();
    let of_web = LAYOUTS.map(|(_, web)| client.keys(web).expect("the keys"));
    assert!(of_web.iter().all(|keys| keys.len() == 1), "{of_web:?}");
    let dns = client.keys("/services/dns/").expect("the keys");
    assert_eq!(dns.len(), 1);

    let web = "services:\n- {name: web, address: 10.0.0.9, port: 80, id: web-1, tags: [a, b], meta: {k: v}, weight: 5}\n";
    // The lease goes with the node and its time to live. That the earlier agent has ended cannot be seen on another machine.
    let agent = Agent::registrator_of_file(MUSTER, folder, &store.endpoint(), web).with(&[
        "--ttl",
        "24h",
        "--takeover",
        "--layout",
        "native,registrator=/old,skydns=kept.local,grpc,traefik",
        "--layout-template",
        "/own/{{ name }}/{{ instance }} = {{ address }}:{{ port }}",
    ]);
    let _agent = agent.started();
    wait::until("only the service that is left", wait::LONG, || {
        for (root, web) in LAYOUTS {
            let keys = client.keys(root)?;
            if keys.len() != 1 || !keys[0].starts_with(web) {
                return Err(format!("{keys:?}"));
            }
        }
        Ok(())
    });
    let now = LAYOUTS.map(|(_, web)| client.keys(web).expect("the keys"));
    assert_eq!(now, of_web);
}

/// Stored records give the same routes, and a stored lock holds its route against a new claim while the owner is down.
fn routes_keep_their_owners_and_passwords(store: &Store, folder: &Path) {
    // Whether a service's claim counts, and whether it has basic auth.
    let claim = |service: &str, path: &str| {
        let output = Command::new(MUSTER)
            .args(["routes", "--json", "--prefix", ROUTED])
            .args(["--endpoints", &store.endpoint()])
            .output()
            .expect("muster runs");
        let routes: Vec<Value> = serde_json::from_slice(&output.stdout).expect("a list");
        let mut of_host = routes.iter().filter(|route| route["host"] == "shop.test");
        let found = of_host.find(|route| route["service"] == service && route["path"] == path);
        found.map(|route| (route["why"].is_null(), route["auth"] == true))
    };
    assert_eq!(claim("shop", "/"), Some((true, false)));
    assert_eq!(claim("admin", "/admin"), Some((true, true)));

    let client = store.client();
    assert_eq!(client.run(&["del", "--prefix", "/routed/shop/"]), "1\n");
    let rival = "services: [{name: rival, address: 10.0.0.7, port: 80, route: 'shop.test,shop.test/free'}]\n";
    let _agent = Agent::registrator_of_file(MUSTER, folder, &store.endpoint(), rival)
        .with(&["--ttl", "24h", "--takeover", "--prefix", ROUTED])
        .started();
    wait::until(
        "the rival to get only the free route",
        wait::LONG,
        || match (claim("rival", "/"), claim("rival", "/free")) {
            (Some((false, _)), Some((true, _))) => Ok(()),
            other => Err(format!("{other:?}")),
        },
    );
    let lock = client.run(&[
        "get",
        "--print-value-only",
        "/muster/routes/routed/shop.test/",
    ]);
    assert!(lock.contains("\"service\":\"shop\""), "{lock}");
}

/// A confd knows which content its service runs on, so it reloads nothing; it follows the next change, and can go back to the
/// earlier version's files.
fn assert_files_render(store: &Store, folder: &Path) {
    let confdir = folder.join("confd");
    replace_folder(&confdir, &["conf.d/web.yaml", "state/state.json"], folder);
    let run = |words: &[&str]| {
        let agent = Agent::confd_flags(MUSTER, &confdir, &store.endpoint(), words);
        let output = agent.command().output().expect("confd runs");
        assert!(output.status.success(), "{words:?}: {output:?}");
    };
    let read = |file: &str| std::fs::read_to_string(folder.join("out").join(file)).expect("text");
    run(&["--onetime"]);
    assert_eq!(
        (read("web.conf"), read("reloads")),
        ("second\n".into(), "reloaded\n".into())
    );
    assert_eq!(
        store.client().run(&["put", "/kept/versions", "third"]),
        "OK\n"
    );
    run(&["--onetime"]);
    assert_eq!(read("web.conf"), "third\n");
    assert_eq!(read("reloads"), "reloaded\n".repeat(2));
    run(&["rollback", "web"]);
    assert_eq!(read("web.conf"), "second\n");
}

/// Puts `folder` in the place of [`FOLDER`] in these files of `confdir`.
fn replace_folder(confdir: &Path, files: &[&str], folder: &Path) {
    let here = folder.display().to_string();
    for file in files {
        let file = confdir.join(file);
        let text = std::fs::read_to_string(&file).expect("the kept file exists");
        assert!(text.contains(FOLDER), "{text}");
        std::fs::write(&file, text.replace(FOLDER, &here)).expect("written");
    }
}

fn value(store: &Store, key: &str) -> String {
    store.client().run(&["get", "--print-value-only", key])
}

/// The key of the name that two Compose projects shared is readable, and so are the records of both.
fn assert_shared_name_is_stored(store: &Store) {
    let stored = value(store, "/muster/overrides/container/n2/shared:db");
    serde_json::from_str::<Override>(&stored).expect("an override");
    let keys = store.client().keys("/routed/db/").expect("the keys");
    let mut projects: Vec<String> = keys
        .iter()
        .map(|key| Record::from_json(value(store, key).as_bytes()).expect("a record"))
        .filter_map(|record| record.container?.project)
        .collect();
    projects.sort();
    assert_eq!(projects, ["prod", "staging"]);
}

/// The store has a setting that the service has rejected. Only the journal has the accepted file, and only the saved inputs have
/// the setting with which that file can follow its instances.
fn assert_killed_confd_resumes(store: &Store, folder: &Path) {
    let confdir = folder.join("running");
    let files = [
        "conf.d/app.yaml",
        "conf.d/many.yaml",
        "conf.d/shop.yaml",
        "state/addresses.json",
        "state/inputs.json",
        "state/state.journal",
        "state/state.json",
    ];
    replace_folder(&confdir, &files, folder);
    let confd = |words: &[&str]| Agent::confd_flags(MUSTER, &confdir, &store.endpoint(), words);
    let run = |words: &[&str]| {
        let output = confd(words).command().output().expect("confd runs");
        assert!(output.status.success(), "{words:?}: {output:?}");
        String::from_utf8(output.stdout).expect("text")
    };
    let read = |file: &str| std::fs::read_to_string(confdir.join("out").join(file)).expect("text");
    let history = run(&["history", "app"]);
    let is_second = |line: &str| line.contains("generation    2") && line.contains("in place");
    assert!(history.lines().any(is_second), "{history}");
    run(&["clear-addresses"]);
    assert_eq!(read("shop"), "239.0.0.1:80\n");

    let key = &store.client().keys("/services/web/").expect("the keys")[0];
    let moved = value(store, key).replace("10.0.0.9", "10.0.0.8");
    assert_eq!(store.client().run(&["put", key, moved.trim()]), "OK\n");
    let _confd = confd(&["--watch"]).started();
    wait::until("the new address", wait::LONG, || {
        let text = read("app");
        (text == "8 10.0.0.8\n").then_some(()).ok_or(text)
    });
}
