//! The Keys view: secrets, the search, and unsaved edits.

use std::process::Command;

use end_to_end::browser::{Browser, DESKTOP, LARGE_PHONE, key};
use end_to_end::store::{Store, StoreKind};
use serde_json::json;

use super::{MISFITS, MUSTER, go, run_commands};

const LOG: &str = "/muster-config/log/shop/@0000000001";

/// Notes whether a secret has been in the document, however briefly.
const OBSERVER: &str = "window.hasLeaked = false; new MutationObserver(() => (hasLeaked ||= document.body.innerHTML.includes('hunter')))
    .observe(document.body, { subtree: true, childList: true, characterData: true, attributes: true })";

#[test]
fn secrets_are_hidden_until_asked_for_and_a_search_needs_no_slash() {
    let store = Store::start(StoreKind::Muster(MUSTER.into()));
    let mut change = Command::new(MUSTER);
    change.args([
        "config",
        "set",
        "/shop/password=hunter1",
        "/shop/workers=4",
        "--now",
    ]);
    let output = change
        .env("MUSTER_ENDPOINTS", store.endpoint())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    run_commands(
        &store,
        &[
            &["put", "/shop/password", "hunter2"],
            &[
                "put",
                "/shop/app",
                r#"{"limit":1,"db":"postgres://ann:hunter3@db"}"#,
            ],
            &[
                "put",
                "/shop/app",
                r#"{"limit":2,"db":"postgres://ann:hunter4@db"}"#,
            ],
            &["put", "/old/token", "hunter5"],
            &["del", "/old/token"],
            &["put", "/wiki/title", "<b>plain"],
        ],
    );
    let browser = Browser::start();
    browser.open(&format!("{}/ui/#/key//wiki/title", store.endpoint()));
    browser.run(OBSERVER);
    browser.wait("main .value", "<b>plain");
    assert_eq!(browser.text("main [data-do=reveal]"), "");
    for (key, selector, text) in [
        (
            "/shop/app",
            ".diff",
            r#"+ "limit": 2, "db": "postgres://ann:[redacted]@db""#,
        ),
        ("/old/token", ".value", "[redacted]"),
        (LOG, ".value", r#""new": "[redacted]""#),
        ("/shop/password", ".history", "Only a hidden secret"),
    ] {
        go(&browser, &format!("key/{key}"));
        browser.wait("main .detail h2", key);
        browser.wait(&format!("main {selector}"), text);
    }
    assert_eq!(browser.run("return hasLeaked"), false);
    browser.screenshot("secret");
    browser.click("main [data-do=reveal]");
    browser.wait("main .history .diff", "- hunter1 + hunter2");

    // Another view ends that. A value that cannot be checked stays hidden too.
    go(&browser, "store");
    browser.wait("main", "Members");
    browser.run("hasLeaked = false; history.back()");
    browser.wait("main .value", "[redacted]");
    browser.fail_requests(Some("report"));
    go(&browser, "key//shop/app");
    browser.wait("main [data-do=reveal]", "Show secrets");
    browser.wait("main .detail", "checking for secrets");
    browser.wait("#link", "out of date");
    browser.fail_requests(None);
    browser.wait("main .value", "[redacted]@db");
    assert_eq!(browser.run("return hasLeaked"), false);

    go(&browser, "keys/");
    browser.wait("main .entries", "/wiki/");
    browser.press("/shop");
    browser.wait_true("document.querySelector('main .entries').textContent === '/muster-config/log/shop/1 key/shop/3 keys'");
    browser.click("main .entries li:last-child a");
    browser.wait("main .entries", "workers");
    browser.resize(LARGE_PHONE);
    browser.click("main .entries a");
    browser.wait_empty("main .entries");
    browser.press("/WORK");
    browser.wait_true("document.querySelectorAll('main .entries li').length === 1");
    browser.wait("main .entries", "workers");
    browser.click("main .entries a");
    browser.wait("main .detail h2", "/shop/workers");
    assert_eq!(browser.console_errors(), [""; 0]);
}

/// Begins in the form of `/config/app`, which has "one and a half" and has lost against another client's "two". Ends with that value.
pub(super) fn an_edit_outlasts_a_conflict_and_other_views(
    browser: &Browser,
    root: &impl Fn(&[&str]) -> String,
) {
    let has_text =
        || browser.wait_true("document.querySelector('main textarea')?.value === 'one and a half'");
    browser.wait("main form .value", "two");
    browser.press(key::ESCAPE.to_string());
    browser.wait("main .detail", "Choose a key");
    browser.wait("main .entries", "app unsaved");
    browser.click("main .entries a");
    has_text();
    for (view, seen) in [
        ("key//other", "revision"),
        ("store", "Members"),
        ("keys//config/", "app unsaved"),
    ] {
        go(browser, view);
        browser.wait("main", seen);
    }
    go(browser, "key//config/app");
    has_text();
    let is_unload_stopped =
        "return !dispatchEvent(new Event('beforeunload', { cancelable: true }))";
    assert_eq!(browser.run(is_unload_stopped), true);
    for size in [LARGE_PHONE, DESKTOP] {
        browser.resize(size);
        browser.wait("main form .value", "two");
        assert_eq!(browser.run(MISFITS), json!([]), "{size:?}");
        browser.screenshot(&format!("conflict-{}", size.0));
    }
    browser.wait("main button[type=submit]", "Overwrite");
    browser.click("main button[type=submit]");
    browser.wait_empty("main form");
    assert_eq!(
        root(&["get", "/config/app", "--print-value-only"]),
        "one and a half\n"
    );

    // Cancel discards the text.
    let _ = root(&["put", "/config/app", "\u{feff}two"]);
    browser.wait("main .value", "two");
    browser.click("main button[data-do=edit]");
    browser.wait_true("document.activeElement.matches('textarea')");
    browser.press("no ");
    browser.click("main button[data-do=leave]");
    browser.wait_empty("main form");
    assert_eq!(browser.run(is_unload_stopped), false);
}
