//! The data folders of released fleets, with certificates, a grant and a log of settings. `dev/scripts/kept-fleet.sh` made them, and
//! describes their content.

use std::fs;
use std::net::Ipv4Addr;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use end_to_end::agents::Agent;
use end_to_end::etcdctl::{Etcdctl, Release};
use end_to_end::fake_engine::{self, FakeEngine};
use end_to_end::process::Process;
use end_to_end::{programs, wait};
use serde_json::{Value, json};

use super::Host;
use crate::dns::dig;
use crate::grants::store::{folder, refused, run};

/// The releases whose archives also have a holder, a reservation and backups.
const WITH_BACKUPS: [&str; 5] = ["544432e", "efe5979", "615a3b4", "6208f88", "085dc9f"];

/// Ends the proxies of these data folders, which outlive a killed muster.
struct Proxies(Vec<PathBuf>);

impl Drop for Proxies {
    fn drop(&mut self) {
        for folder in &self.0 {
            let mut stop = Command::new(env!("CARGO_BIN_EXE_muster"));
            let _ = stop
                .args(["up", "--proxy-stop", "--data-dir"])
                .arg(folder)
                .output();
        }
    }
}

/// Waits until both routes are served with the certificates that clients of the earlier release trusted.
fn assert_certificates_are_served(host: &Host, kept: &Path) {
    for (name, trusted) in [
        ("kept.localhost", "authority.pem"),
        ("kept.example.com", "imported.pem"),
    ] {
        wait::until(&format!("{name} at {}", host.name), wait::LONG, || {
            let mut curl = Command::new("curl");
            curl.args([
                "-sS",
                "--noproxy",
                "*",
                "-o",
                "/dev/null",
                "-w",
                "%{http_code}",
                "--cacert",
            ]);
            curl.arg(kept.join(trusted)).arg("--connect-to");
            curl.args([
                format!("::{}:21443", host.address),
                format!("https://{name}/"),
            ]);
            let output = curl.output().expect("curl runs");
            // The route exists, and its instance does not listen.
            (output.stdout == b"502")
                .then_some(())
                .ok_or(format!("{output:?}"))
        });
    }
}

/// Starts the registrator that wrote the route's record. A loopback address in a record is valid for one boot of its host.
fn restart_registrator(host: &Host, folder: &Path) -> Process {
    let services = folder.join("services.yaml");
    let route = "kept.example.com,kept.localhost";
    let text =
        format!("services: [{{name: kept, address: 127.38.0.1, port: 1, route: '{route}'}}]");
    fs::write(&services, text).expect("written");
    let mut command = Command::new(env!("CARGO_BIN_EXE_muster"));
    command.args([
        "registrator",
        "--docker-host=none",
        "--node=h1",
        "--takeover",
    ]);
    command.arg("--services").arg(services);
    Process::spawn(
        "registrator",
        command.env("MUSTER_ENDPOINTS", &host.endpoint),
    )
}

fn assert_grant_holds(host: &Host) {
    let sockets = folder(host, "shop");
    let endpoint = format!("unix://{}/store.sock", sockets.display());
    let client = Etcdctl::new(Release::V3_5, &endpoint);
    let read = || client.try_run(&["get", "--print-value-only", "/shop/workers"]);
    assert_eq!(wait::until("the grant's socket", wait::LONG, read), "8\n");
    assert_eq!(client.run(&["put", "/jobs/a", "1"]), "OK\n");
    refused(client.try_run(&["put", "/shop/a", "1"]), "--write /shop/");
    refused(client.try_run(&["get", "/other/a"]), "--read /other/");
    wait::until("the service's socket", wait::LONG, || {
        UnixStream::connect(sockets.join("kept.sock")).map_err(|error| error.to_string())
    });
    let shown = run(host, "grant show shop").expect("the grant");
    for right in [
        "register  job\n",
        "route     job.test\n",
        "connect   kept\n",
    ] {
        assert!(shown.contains(right), "{shown}");
    }
}

fn assert_settings_roll_back(host: &Host) {
    let log = run(host, "config log --json").expect("the log");
    let log: Value = serde_json::from_str(&log).expect("JSON");
    let entries = log["changes"].as_array().expect("a list").iter();
    let entries = entries.map(|entry| json!([entry["number"], entry["user"], entry["message"]]));
    assert_eq!(
        Value::from_iter(entries),
        json!([[2, "ann", "sale"], [1, "ann", "first"]])
    );
    let log = run(host, "config log").expect("the log");
    let edits = "- /shop/password=[redacted]\n    - /shop/workers=4\n    + /shop/workers=8\n";
    assert!(log.contains(edits), "{log}");
    run(host, "config rollback 2").expect("a rollback");
    assert_eq!(host.get("/shop/workers"), "4");
    assert_eq!(host.get("/shop/password"), "hunter2");
}

/// One test, because the archives have the same addresses.
#[test]
fn a_released_fleet_starts_with_its_routes_and_certificates() {
    open("7e2970a", |_| {});
    open("b24c510", |hosts| {
        hosts.into_iter().for_each(assert_grant_holds);
        assert_settings_roll_back(hosts[1]);
    });
    for release in WITH_BACKUPS {
        open(release, |hosts| {
            hosts.into_iter().for_each(assert_grant_holds);
            assert_settings_roll_back(hosts[1]);
            assert_single_services_keep_their_places(hosts[0]);
        });
        assert_backups_restore_by_one_recipe(release);
    }
}

/// A new copy of each service is kept out, by the kept holder and the kept reservation. The worker that wrote
/// the reservation has left the fleet, so it binds only that host.
fn assert_single_services_keep_their_places(host: &Host) {
    let engine = FakeEngine::start();
    for (number, name) in [(2, "db"), (3, "queue")] {
        let (id, address) = (number.to_string().repeat(64), format!("127.38.1.{number}"));
        let mut copy = fake_engine::container(&id, name, &address, None);
        copy["Config"]["Labels"] = json!({"muster.name": name, "muster.single": "true"});
        engine.put(copy);
    }
    let program = env!("CARGO_BIN_EXE_muster");
    let _registrator =
        Agent::registrator_at(program, &engine.address(), &host.endpoint, "w1").started();
    for problem in ["is a second copy", "h2/db-1", "w1/queue-1"] {
        wait::until(problem, wait::LONG, || {
            let services = run(host, "services")?;
            services.contains(problem).then_some(()).ok_or(services)
        });
    }
}

#[test]
fn the_backups_of_a_release_open_with_their_certificates() {
    WITH_BACKUPS.into_iter().for_each(assert_backups_open);
}

fn assert_backups_open(release: &str) {
    let kept = unpack(release);
    for name in ["alone", "fleet"] {
        let (mut host, backup) = (Host::new("h1"), kept.path().join("backups").join(name));
        let mut restore = host.command(&["utl", "snapshot", "restore", "--data-dir"]);
        restore
            .arg(host.data().join("store"))
            .arg(backup.join("store.db"));
        let mut tar = Command::new("tar");
        tar.arg("-xf")
            .arg(backup.join("keys.tar"))
            .arg("-C")
            .arg(host.data())
            .arg("sealing.key");
        for mut command in [restore, tar] {
            assert!(command.status().expect("it runs").success(), "{command:?}");
        }
        assert_starts_with_certificates(&mut host, kept.path());
    }
}

fn assert_starts_with_certificates(host: &mut Host, kept: &Path) {
    host.start();
    let authority = fs::read_to_string(kept.join("authority.pem")).expect("the CA");
    assert_eq!(
        run(host, "certs trust --print").as_deref(),
        Ok(authority.trim())
    );
    let listed = run(host, "certs").expect("the certificates");
    assert!(listed.contains("kept.example.com"), "{listed}");
}

fn recover(host: &Host, from: &Path) -> Result<String, String> {
    host.try_ask(&["recover", "--yes", "--from", from.to_str().expect("text")])
}

/// The fleet's backup has the addresses of the archives.
fn assert_backups_restore_by_one_recipe(release: &str) {
    let kept = unpack(release);
    for (name, text) in [
        ("alone", "without a fleet"),
        ("fleet", "Its hosts are h1, h2"),
    ] {
        let mut host = Host::new("h1");
        let said = recover(&host, &kept.path().join("backups").join(name)).expect("a restore");
        assert!(
            said.contains(text) && !said.contains("is missing"),
            "{said}"
        );
        assert_starts_with_certificates(&mut host, kept.path());
        assert_eq!(
            sealing_key(&host.data()),
            sealing_key(&kept.path().join("h1"))
        );
        host.put("new", "written");
    }
}

fn sealing_key(data: &Path) -> Vec<u8> {
    fs::read(data.join("sealing.key")).expect("a key")
}

#[test]
fn a_damaged_backup_is_refused_before_anything_is_replaced() {
    let (kept, mut host) = (unpack("544432e"), Host::new("other"));
    host.start();
    host.stop();
    let (own, key) = (
        sealing_key(&host.data()),
        sealing_key(&kept.path().join("h1")),
    );
    let [alone, fleet] = ["backups/alone", "backups/fleet"].map(|name| kept.path().join(name));
    for (file, marks) in [
        (alone.join("store.db"), vec![&b"CERTIFICATE"[..]]),
        (alone.join("keys.tar"), vec![&key[..], b"sealing.key"]),
        (
            fleet.join("keys.tar"),
            vec![&b"store_generation"[..], b"BEGIN PRIVATE"],
        ),
    ] {
        let whole = fs::read(&file).unwrap();
        let flipped = marks.iter().map(|mark| {
            let mut bytes = whole.clone();
            bytes[whole
                .windows(mark.len())
                .position(|one| one == *mark)
                .unwrap()] ^= 1;
            bytes
        });
        for bytes in flipped.chain([Vec::new(), whole[..1024].to_vec(), vec![0; whole.len()]]) {
            fs::write(&file, bytes).unwrap();
            let refusal = recover(&host, file.parent().unwrap()).unwrap_err();
            assert!(
                refusal.contains(file.file_name().unwrap().to_str().unwrap()),
                "{refusal}"
            );
            assert!(!refusal.contains("pass --skip-hash-check"), "{refusal}");
            let left = ["store", "set-aside", "fleet", "store.restoring"]
                .map(|name| host.data().join(name).exists());
            assert_eq!(left, [true, false, false, false]);
            assert_eq!(sealing_key(&host.data()), own);
        }
        fs::write(&file, whole).unwrap();
    }
    let refusal = recover(&host, kept.path()).unwrap_err();
    assert!(refusal.contains("the folder of one backup"), "{refusal}");
    let said = recover(&host, &alone.join("store.db")).unwrap();
    assert!(said.contains("certificates is missing"), "{said}");
    let aside = set_aside(&recover(&host, &alone).unwrap());
    assert_eq!(
        [host.data(), aside].map(|data| sealing_key(&data)),
        [key, own]
    );
}

/// The folder that the output of `muster recover` names.
fn set_aside(output: &str) -> PathBuf {
    let (_, rest) = output.split_once("The replaced data is in ").expect(output);
    rest.split_once(". It stays").expect(output).0.into()
}

#[test]
fn the_newest_writes_outlast_a_second_restore() {
    let (kept, mut host) = (unpack("544432e"), Host::new("other"));
    host.start();
    host.put("newest", "written");
    host.stop();
    let backup = kept.path().join("backups/alone");
    let [first, second] = [(); 2].map(|()| set_aside(&recover(&host, &backup).unwrap()));
    assert_ne!(first, second);
    // The manual's way back.
    fs::rename(host.data().join("store"), kept.path().join("restored")).unwrap();
    for name in ["store", "sealing.key"] {
        fs::rename(first.join(name), host.data().join(name)).unwrap();
    }
    host.start();
    assert_eq!(host.get("newest"), "written");
}

fn unpack(release: &str) -> tempfile::TempDir {
    let archive = programs::source().join(format!("tests/fleet/kept/{release}.tar.gz"));
    let kept = tempfile::tempdir().expect("a folder");
    let mut tar = Command::new("tar");
    tar.args(["--no-same-owner", "-xzf"]).arg(archive);
    tar.arg("-C").arg(kept.path());
    assert!(tar.status().expect("tar runs").success());
    kept
}

/// Starts the fleet of a release, and runs the checks that only this release has data for.
fn open(release: &str, check: impl FnOnce([&Host; 2])) {
    let kept = unpack(release);
    // Declared first, so that it is dropped after the hosts.
    let mut proxies = Proxies(Vec::new());
    let [mut h1, mut h2] = [1, 2].map(|number| {
        let address = Ipv4Addr::new(127, 38, 0, number);
        let mut host = Host::new(&format!("h{number}")).with(&[
            "--without=registrator",
            "--proxy=nginx",
            &format!("--proxy-listen={address}:21380,{address}:21443"),
            &format!("--dns={address}:21353"),
        ]);
        (host.address, host.endpoint) = (address, format!("http://{address}:21390"));
        fs::rename(kept.path().join(&host.name), host.data()).expect("moved");
        proxies.0.push(host.data());
        host
    });
    // Without the voter, the second host has only its saved copies.
    h2.start();
    assert!(dig("+short -p 21353 @127.38.0.2 kept.muster.internal").contains("127.38.0.1"));
    assert_certificates_are_served(&h2, kept.path());
    h1.start();
    h1.await_votes("h1=voter h2=copy");
    h2.put("new", "written");
    assert_eq!(h1.get("new"), "written");
    check([&h1, &h2]);
    let records = run(&h1, "ctl get --prefix /services/kept/").expect("the records");
    assert!(records.contains(r#""host":"kept.localhost""#), "{records}");
    let _registrator = restart_registrator(&h1, kept.path());
    for host in [&mut h2, &mut h1] {
        assert_certificates_are_served(host, kept.path());
        assert!(!host.data().join("set-aside").exists());
        host.stop();
    }
}
