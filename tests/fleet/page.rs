//! The web page on a worker, which may read only a part of the store.

use end_to_end::browser::Browser;

use super::Host;

#[test]
fn a_workers_page_shows_the_routes_and_hosts() {
    let (mut member, mut worker) = (Host::new("m"), Host::new("w"));
    member.start();
    worker.join(&member.invite(&["--worker"]));
    let browser = Browser::start();
    browser.open(&format!("{}/ui/", worker.endpoint));
    browser.wait("main", "No container claims a host name");
    member.put("/muster/routes/services/a.test/", r#"{"service":"shop"}"#);
    browser.wait("main table.routes", "failing a.test shop");
    browser.press("3");
    browser.wait("main [data-key=m]", "member, leader");
    browser.wait("main [data-key=w]", "worker");
    browser.press("4");
    browser.wait("main", "no permission to read /muster/certificates/");
    browser.press("5");
    browser.wait("main .members", "leader muster");
    assert_eq!(browser.text("#banner"), "");
    assert_eq!(browser.console_errors(), Vec::<String>::new());
}
