//! The log of changes: its text, its page, its bound, its readers and its stored form.

use end_to_end::browser::Browser;
use end_to_end::store::StoreKind;
use end_to_end::wait;

use super::Shop;

#[test]
fn the_log_hides_secrets_notes_other_writes_and_rolls_back() {
    let shop = Shop::new(1);
    let printed = shop.ok("config set /shop/workers=8 /shop/password=hunter2 /shop/url=db://hunter2@x -m <b>sale --watch 300ms");
    shop.await_starts(&["4 8"]);
    shop.ok("ctl put /shop/workers 9");
    shop.await_starts(&["4 8 9"]);
    let texts = [
        "ann@",
        "<b>sale",
        "+ /shop/password=[redacted]",
        "+ /shop/workers=8\n    note: /shop/workers was later written",
    ];
    let log = shop.expect(0, "config log /shop/", &texts);
    assert_eq!(log.matches("note:").count(), 1);
    assert!(
        printed.contains(
            "note: muster has not tested whether the program that confd configures on h1"
        ),
        "{printed}"
    );
    let values = "/shop/password=[redacted]\n/shop/url=db://[redacted]@x\n/shop/workers=9\n";
    assert_eq!(
        [shop.ok("config get"), shop.ok("config get /shop")],
        [values; 2]
    );
    for line in ["config get /shop/wrokers", "config unset /shop/wrokers"] {
        shop.expect(1, line, &["did you mean /shop/workers?"]);
    }
    assert_eq!(
        shop.ok("config get /shop/workers --json"),
        "{\"/shop/workers\":\"9\"}\n"
    );
    assert!(
        ![printed, log, shop.ok("config log --json")]
            .concat()
            .contains("hunter2")
    );
    shop.expect(
        1,
        "config rollback 1",
        &["/shop/workers has been changed again", "--force"],
    );
    shop.expect(
        0,
        "config rollback 1 --force --watch 300ms",
        &["applied    h1"],
    );
    shop.await_starts(&["4 8 9 4"]);
    assert_eq!(shop.ok("ctl get --prefix /shop/"), "/shop/workers\n4\n");

    let _change = shop.spawn("config set /shop/workers=16 --watch 10m");
    let browser = Browser::start();
    browser.open(&format!("{}/ui/#/changes", shop.store.endpoint()));
    for (number, text) in [
        (3, "on 0 of 1 agent"),
        (2, "rollback of 1"),
        (1, "<b>sale"),
        (1, "+ /shop/url=db://[redacted]@x"),
    ] {
        browser.wait(&format!("tbody[data-key='{number}']"), text);
    }
    browser.screenshot("changes");
    assert_eq!(browser.console_errors(), [""; 0]);
}

#[test]
fn the_web_ui_shows_the_lines_of_the_log_also_after_a_failed_read() {
    let shop = Shop::new(0);
    shop.ok("config set /shop/motd=a\nb /shop/workers=8 --now");
    shop.ok("config set /shop/motd=a\n\nb --now");
    let browser = Browser::start();
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_muster"));
    command.env_clear().args([
        "ui",
        "--listen",
        "127.0.0.1:0",
        "--endpoints",
        &shop.store.endpoint(),
    ]);
    let mut served = end_to_end::process::Process::spawn("muster ui", &mut command);
    browser.open(&served.wait_line("http://", wait::LONG));
    browser.wait("#link", "live");
    // The keys of the values begin with /muster-config/.
    browser.fail_requests(Some("L211c3Rlci1jb25maWcv"));
    browser.run("location.hash = '#/changes'");
    browser.wait("#banner", "A request has failed");
    browser.fail_requests(None);
    browser.wait(
        "tbody[data-key='2']",
        r#"- /shop/motd="a\nb" + /shop/motd="a\n\nb""#,
    );
    browser.wait("tbody[data-key='1'] .status", "written");
    browser.wait_empty("#banner");

    shop.ok("ctl put /shop/workers 9");
    browser.wait("tbody[data-key='1'] .status", "overwritten");
    let log = shop.ok("config log");
    let printed: Vec<&str> = log
        .lines()
        .filter_map(|line| line.strip_prefix("    "))
        .collect();
    assert_eq!(browser.text("td.diff > *"), printed.join("\n"));

    browser.press("/workers=8");
    browser.wait_empty("tbody[data-key='2']");
    browser.wait("tbody[data-key='1']", "+ /shop/workers=8");
    assert_eq!(browser.console_errors(), [""; 0]);
}

#[test]
fn keys_salts_and_private_keys_are_redacted() {
    let shop = Shop::new(1);
    let file = tempfile::NamedTempFile::with_suffix(".yaml").unwrap();
    let values = r#"{stripe_key: hunter1, access_key: hunter2, APP_KEY: hunter3, signing_salt: hunter4, sort_key: name,
        tls: "-----BEGIN PRIVATE KEY-----\nhunter5\n-----END PRIVATE KEY-----\n"}"#;
    std::fs::write(&file, values).unwrap();
    let printed = shop.ok(&format!(
        "config apply /s/ {} --watch 300ms",
        file.path().display()
    ));
    for text in [
        printed,
        shop.ok("config get /s/"),
        shop.ok("config get /s/ --json"),
        shop.ok("config log"),
    ] {
        assert!(!text.contains("hunter") && text.contains("name"), "{text}");
        assert_eq!(text.matches("[redacted]").count(), 5, "{text}");
    }
}

#[test]
fn short_names_and_urls_are_redacted_also_in_an_earlier_entry() {
    let shop = Shop::new(0);
    for line in include_str!("kept/log-1.txt").lines() {
        let line = line.replace(r#""4""#, r#""a://u:hunter2@h""#);
        shop.ok(&format!("ctl put {line}"));
    }
    let set = "config set /s/DB_PASS=x /s/pwd=y /s/URL=postgres://u:pw@db/x /s/bypass=on /s/proxy_pass=http://a --now";
    let texts = [
        "/s/DB_PASS=[redacted]",
        "/s/pwd=[redacted]",
        "/s/URL=postgres://u:[redacted]@db/x",
        "/s/bypass=on",
        "/s/proxy_pass=http://a",
    ];
    shop.expect(0, set, &texts);
    shop.expect(0, "config log", &texts);
    shop.expect(0, "config log", &["/shop/workers=a://u:[redacted]@h"]);
    // The page prints this field.
    let shown = r#""shown":[null,"postgres://u:[redacted]@db/x"]"#;
    shop.expect(0, "ctl get --prefix /muster-config/log/s/", &[shown]);
}

/// The first entry is in the stored form of version 1.
#[test]
fn a_stored_entry_is_read_and_dropped_after_a_hundred_changes() {
    let shop = Shop::new(0);
    for line in include_str!("kept/log-1.txt").lines() {
        shop.ok(&format!("ctl put {line}"));
    }
    shop.ok("ctl put /muster/config/log/0000000100 {}");
    shop.ok("ctl compact 4");
    shop.expect(0, "config log", &["1  2026-11-20T09:12:44.120Z  ann@h1  sale\n    - /shop/workers=2\n    + /shop/workers=4"]);
    shop.expect(0, "config rollback 1", &["change 101 is written"]);
    shop.assert_stored("2");
    assert!(
        !shop
            .ok("ctl get --prefix --keys-only /muster")
            .contains("0000000001")
    );
}

#[test]
fn on_etcd_with_users_the_rights_of_the_manual_suffice_and_others_see_no_value() {
    let mut shop = Shop::on(StoreKind::Etcd, 0);
    let writer = "/shop/ /muster/config/ /muster/overrides/ /muster-config/proposed/shop/ /muster-config/log/shop/";
    for (name, read, write) in [
        ("root", "", ""),
        (
            "agent",
            "/shop/ /muster/config/order /muster-config/proposed/shop/",
            "/muster/status/",
        ),
        ("half", "/shop/ /muster/", "/muster/status/"),
        ("old", "/shop/", "/muster/status/"),
        ("writer", "/muster/status/ /services/", writer),
    ] {
        for line in [
            format!("user add {name}:x"),
            format!("role add {name}"),
            format!("user grant-role {name} {name}"),
        ] {
            shop.ok(&format!("ctl {line}"));
        }
        for (kind, prefixes) in [("read", read), ("readwrite", write)] {
            prefixes.split_whitespace().for_each(|prefix| {
                drop(shop.ok(&format!(
                    "ctl role grant-permission {name} {kind} {prefix} --prefix"
                )));
            });
        }
    }
    shop.ok("ctl auth enable");
    for user in ["agent:x", "half:x", "old:x"] {
        shop.add(&["--user", user]);
    }
    wait::until("three statuses", wait::LONG, || {
        let found = shop.ok("ctl get --user root:x --prefix --print-value-only /muster/status/");
        (found.lines().count() == 3).then_some(()).ok_or(found)
    });
    shop.await_starts(&["4"; 3]);
    shop.expect(
        1,
        "config set /shop/workers=5 --user half:x",
        &["may not write"],
    );
    let texts = [
        "applied    h1",
        "read /muster-config/proposed/shop/ --prefix",
        "read /muster/config/order",
    ];
    shop.expect(
        0,
        "config set /shop/workers=many --watch 0 --user writer:x",
        &texts,
    );
    shop.await_starts(&["4 many"; 3]);
    shop.expect(0, "config log --user writer:x", &["writer@", "=many"]);
    shop.expect(
        0,
        "config log --user half:x",
        &["/shop/workers: this user may not read the values"],
    );
    assert!(
        !shop
            .ok("ctl get --prefix /muster/ --user half:x")
            .contains("many")
    );
}
