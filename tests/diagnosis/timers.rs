//! The scripts of the package's timers, and the disk that `doctor` watches for them.

use std::fs;
use std::path::{Path, PathBuf};

use end_to_end::host::Host;
use end_to_end::net::Net;
use end_to_end::process::Signal;
use end_to_end::small_disk::SmallDisk;
use end_to_end::wait;
use serde_json::json;

use crate::grants::containers::await_text;
use crate::hosts::hosts_in;
use crate::packaging::shipped;

fn script(name: &str, variables: &str) -> String {
    format!(
        "env {variables} {}",
        shipped(&format!("systemd/{name}.sh")).display()
    )
}

fn start(host: &mut Host) {
    host.start("muster up --without registrator");
    host.muster().wait_line("muster is up", wait::LONG);
}

fn backups(folder: &Path) -> Vec<PathBuf> {
    let mut all = Vec::from_iter(
        fs::read_dir(folder)
            .unwrap()
            .map(|entry| entry.unwrap().path()),
    );
    all.sort();
    all
}

#[test]
fn a_backup_keeps_the_last_ones_also_on_a_full_disk_and_restores_a_fleet() {
    let (net, disk) = (Net::new(1), SmallDisk::new(256));
    let [mut host] = hosts_in(&net);
    start(&mut host);
    host.run("muster invite --quiet");
    host.run("muster ctl put /shop/greeting hello");
    let root = disk.mount().join("my backups");
    for name in ["2001-01-01T00-00-00Z", "2002-01-01T00-00-00Z", "notes"] {
        fs::create_dir_all(root.join(name)).unwrap();
    }
    let settings = format!(
        "MUSTER_BACKUP_DIR='{}' MUSTER_BACKUP_KEEP=2",
        root.display()
    );
    host.run(&script(
        "backup",
        &format!(r#"{settings} MUSTER_BACKUP_HOOK='cp -r "$1" away'"#),
    ));
    let kept = backups(&root);
    assert!(
        kept.len() == 3 && kept[0].ends_with("2002-01-01T00-00-00Z") && kept[2].ends_with("notes"),
        "{kept:?}"
    );

    disk.fill();
    let refusal = host.try_run(&script("backup", &settings)).unwrap_err();
    assert!(refusal.contains("are kept"), "{refusal}");
    assert_eq!(backups(&root), kept);
    let refusal = host
        .try_run(&script("backup", "MUSTER_BACKUP_KEEP=0"))
        .unwrap_err();
    assert!(refusal.contains("a number from 1"), "{refusal}");

    host.stop(Signal::TERM);
    host.crash();
    for line in [
        "rm -r /var/lib/muster",
        "mkdir /var/lib/muster",
        "tar -C /var/lib/muster -xf away/keys.tar",
        "muster recover --from away/store.db --yes",
    ] {
        host.run(line);
    }
    start(&mut host);
    await_text(&host, "muster ctl get /shop/greeting", "hello");
}

#[test]
fn the_watch_tells_each_change_once_and_repeats_a_failed_message() {
    let net = Net::new(1);
    let [host] = hosts_in(&net);
    // This stands in for `muster doctor`, whose verdict on a busy machine is not predictable.
    let program = host.folder().join("doctor");
    let real = crate::hosts::MUSTER;
    fs::write(
        &program,
        format!("#!/bin/sh\n[ $2 = --json ] || exec {real} \"$@\"\ncat report\nexit 1\n"),
    )
    .unwrap();
    host.run("chmod +x doctor");
    host.install(&program);
    let failing = |count, name| {
        let detail = format!("{count} requests to {name} failed");
        json!([{"what": "traffic", "kind": "route", "subject": name, "severity": "warning", "detail": detail, "advice": "a hint"}]).to_string()
    };
    let first = "muster on h1: warning\nWARN   traffic      4 requests to h2 failed\n                    → a hint";
    let crash = "muster on h1: wrong\nWRONG  doctor       ended with status 1: a crash";
    // Without a number, the default time applies.
    for (seconds, report, command, expected) in [
        ("0", "[]".to_owned(), "cat", Ok("")),
        ("", failing(2, "h2"), "cat", Ok("")),
        ("soon", failing(2, "h2"), "cat", Err(())),
        ("0", failing(3, "h2"), "false", Err(())),
        ("0", failing(4, "h2"), "cat", Ok(first)),
        ("0", failing(17, "h2"), "cat", Ok("")),
        (
            "0",
            failing(17, "h3"),
            "echo $MUSTER_VERDICT",
            Ok("warning"),
        ),
        (
            "0",
            "[]".to_owned(),
            "cat",
            Ok("muster on h1: ok\nended  traffic      h3"),
        ),
        ("0", "[]".to_owned(), "cat", Ok("")),
        ("0", "a crash".to_owned(), "cat", Ok(crash)),
    ] {
        fs::write(host.folder().join("report"), &report).unwrap();
        let told = host.try_run(&script(
            "watch",
            &format!("MUSTER_WATCH_SECONDS={seconds} MUSTER_WATCH_COMMAND='{command}'"),
        ));
        assert_eq!(told.as_deref().map_err(drop), expected, "{report}");
        // As after a reboot.
        host.run("rm -rf /run/muster-watch");
    }
}

#[test]
fn doctor_warns_of_the_default_folders_disk_before_it_is_full() {
    let (net, disk) = (Net::new(1), SmallDisk::new(256));
    let [mut host] = hosts_in(&net);
    let lib = host.folder().join("lib");
    fs::remove_dir(&lib).unwrap();
    std::os::unix::fs::symlink(disk.mount(), &lib).unwrap();
    start(&mut host);
    await_text(&host, "muster doctor", "ok     disk ");
    let text = host.try_run("muster doctor").unwrap_or_else(|text| text);
    assert!(
        text.contains(" free in /var/lib/muster") && !text.contains("prefixes"),
        "{text}"
    );
    let free: u64 = host
        .run("df --output=avail -k /var/lib | tail -1")
        .parse()
        .unwrap();
    host.run(&format!("fallocate -l {}K /var/lib/filler", free - 20_000));
    let watch = script(
        "watch",
        "MUSTER_WATCH_SECONDS=1 MUSTER_WATCH_FLAGS=--keys-max=5 MUSTER_WATCH_COMMAND=cat",
    );
    await_text(&host, &watch, "WARN   disk ");
    disk.fill();
    await_text(&host, &watch, "WRONG  disk ");
}
