//! The lists of routes and services: their search, the place that the URL keeps, the times of events, and a report that fails.

use end_to_end::browser::{Browser, key};
use end_to_end::store::{Store, StoreKind};
use serde_json::{Value, json};

use super::{MUSTER, SHOP, go, run_commands};

/// Stores the instance `app-NUMBER` of the service and the route `sNUMBER.test`.
fn register(store: &Store, number: u8, state: &str, time: &str) {
    let mut record: Value = serde_json::from_str(SHOP).unwrap();
    record["name"] = format!("s{number}").into();
    record["address"] = format!("10.0.1.{number}").into();
    record["addresses"][0]["address"] = record["address"].clone();
    record["container"]["name"] = format!("app-{number}").into();
    record["routes"][0]["host"] = format!("s{number}.test").into();
    record["meta"] = json!({"api_token": "hunter2"});
    (record["state"], record["updated_at"]) = (state.into(), time.into());
    run_commands(
        store,
        &[&[
            "put",
            &format!("/services/s{number}/n4-1"),
            &record.to_string(),
        ]],
    );
}

fn await_place(browser: &Browser, hash: &str, search: &str, rows: usize) {
    browser.wait_true(&format!(
        "location.hash === '{hash}' && document.querySelector('#search').value === '{search}' && \
         document.querySelectorAll('main tbody').length === {rows}"
    ));
}

#[test]
fn the_url_keeps_the_search_the_filter_and_the_position() {
    let store = Store::start(StoreKind::Muster(MUSTER.into()));
    for number in 10..30 {
        register(&store, number, "up", "");
    }
    let browser = Browser::start();
    browser.open(&format!("{}/ui/#/routes", store.endpoint()));
    await_place(&browser, "#/routes", "", 20);
    browser.press("/10.0.1.17");
    await_place(&browser, "#/routes?q=10.0.1.17", "10.0.1.17", 1);
    browser.press(format!("{}https://S19.test:8443/cart?id=1", key::ESCAPE));
    browser
        .wait_true("document.querySelector('main table.routes th a')?.textContent === 's19.test'");
    browser.press(format!("{}app-23", key::ESCAPE));
    let is_back = || await_place(&browser, "#/routes?q=app-23", "app-23", 1);
    for way_back in [
        "history.back()",
        "document.querySelector('.crumbs a').click()",
    ] {
        is_back();
        browser.click("main [data-key='s23.test/'] a.row");
        browser.wait("main", "Options");
        assert_eq!(
            browser.run("return document.title"),
            "s23.test · routes · muster"
        );
        browser.run(way_back);
    }
    is_back();
    browser.reload();
    is_back();

    go(&browser, "services");
    await_place(&browser, "#/services", "", 20);
    browser.run("addEventListener('scroll', () => (window.hasScrolled = scrollY === 300)); scrollTo(0, 300)");
    browser.wait_true("window.hasScrolled");
    browser.reload();
    browser.wait_true("scrollY === 300");

    register(&store, 12, "draining", "");
    browser.run("scrollTo(0, 0)");
    browser.click("main .summary [data-name=draining]");
    browser.reload();
    await_place(&browser, "#/services?only=draining", "", 1);
    register(&store, 12, "up", "");
    browser.wait("main .summary [aria-pressed=true]", "0 draining");
    browser.click("main .summary [data-name=draining]");
    await_place(&browser, "#/services", "", 20);

    go(&browser, "service/s12");
    browser.wait("main .instances", "api_token [redacted]");
    browser.press("/nothing");
    browser.wait("main section", "No results for “nothing”");
    assert_eq!(browser.console_errors(), [""; 0]);
}

#[test]
fn an_earlier_event_is_dated_before_the_next_and_a_failed_report_is_not_live() {
    let store = Store::start(StoreKind::Muster(MUSTER.into()));
    let [first, second] = ["2020-01-01T10:00:00.000Z", "2020-01-01T10:05:00.000Z"];
    register(&store, 1, "up", first);
    run_commands(&store, &[&["del", "/services/s1/n4-1"]]);
    register(&store, 1, "up", second);
    let browser = Browser::start();
    browser.open(&format!("{}/ui/#/routes", store.endpoint()));
    browser.wait("main aside li:nth-child(3)", "new");
    browser.wait("main aside li:nth-child(2) time", "before 20");
    let times = browser
        .run("return [...document.querySelectorAll('aside time')].map((time) => time.dateTime)");
    assert_eq!(times, json!([second, second, first]));

    browser.wait("#link", "live");
    browser.fail_requests(Some("report"));
    register(&store, 1, "down", second);
    browser.wait("#link", "out of date");
    browser.wait(
        "#banner",
        "The data shown may be out of date. no response (refused); retrying",
    );
    browser.fail_requests(None);
    browser.wait("main table.routes", "failing s1.test");
    browser.wait("#link", "live");

    // The marks of the tabs need a report too.
    browser.fail_requests(Some("report"));
    go(&browser, "store");
    browser.wait("#link", "out of date");
    browser.fail_requests(None);
    browser.wait_empty("#banner");
    assert_eq!(browser.console_errors(), [""; 0]);
}
