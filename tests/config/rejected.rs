//! A change is taken back, and the stored values are fatal.

use std::time::Duration;

use end_to_end::process::Signal;
use end_to_end::wait;

use super::{PROGRAM, Shop};

/// One copy with one file, because two files that fail together would each be tried again.
fn shop() -> Shop {
    let shop = Shop::new(1);
    shop.await_starts(&["4"]);
    std::fs::remove_file(shop.copies[0].folder.path().join("conf.d/go.yaml")).unwrap();
    await_status(&shop, |status| !status.contains(r#""go""#));
    shop
}

fn await_status(shop: &Shop, is_wanted: fn(&str) -> bool) {
    wait::until("the agent's status", wait::LONG, || {
        let found = shop.ok("ctl get --prefix /muster/status/confd/");
        is_wanted(&found).then_some(()).ok_or(found)
    });
}

/// Interrupts the change once the program has had these starts.
fn interrupt(shop: &Shop, setting: &str, starts: &str) {
    let mut change = shop.spawn(&format!("config set {setting} --watch 1m"));
    shop.await_starts(&[starts]);
    change.signal(Signal::INT);
    assert!(!change.wait_exit(wait::LONG).success());
}

#[test]
fn a_value_that_was_rolled_back_is_not_applied_again() {
    let shop = shop();
    shop.ok("ctl put /shop/workers ten");
    await_status(&shop, |status| status.contains("rolled-back"));
    shop.expect(1, "config set /shop/workers=h1 --watch 1m", &["has exited"]);
    shop.await_starts(&["4 ten 4 h1 4"]);
    interrupt(&shop, "/shop/workers=8", "4 ten 4 h1 4 8");
    shop.await_starts(&["4 ten 4 h1 4 8 4"]);
    shop.ok("config set /shop/workers=8 --watch 300ms");
    shop.await_starts(&["4 ten 4 h1 4 8 4 8"]);
}

#[test]
fn a_new_file_that_was_removed_is_removed_again() {
    let shop = shop();
    let folder = &shop.copies[0].folder;
    folder.write(
        "program",
        &PROGRAM.replace("cat out/app", "cat out/site || cat out/app"),
    );
    shop.ok("ctl put /shop/site ten");
    folder.add_raw("site", "/shop/", "{{ getv(key='/shop/site') }}", "");
    await_status(&shop, |status| status.contains("rolled-back"));
    interrupt(&shop, "/shop/site=8", "4 ten 4 8");
    shop.await_starts(&["4 ten 4 8 4"]);
    assert_eq!(folder.rendered("site"), None);
}

#[test]
fn a_rollback_does_not_return_to_a_value_that_was_never_stored() {
    let shop = shop();
    let mut change = shop.spawn("config set /shop/workers=8 --watch 1m");
    shop.await_starts(&["4 8"]);
    // A rollback would skip a value that the program had for less time than it then takes to exit.
    let folder = &shop.copies[0].folder;
    folder.stays("app", "8", Duration::from_millis(500));
    shop.ok("ctl put /shop/workers ten");
    assert!(!change.wait_exit(wait::LONG).success());
    await_status(&shop, |status| status.contains("rolled-back"));
    folder.becomes("app", "4");
}
