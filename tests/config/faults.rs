//! Changes that meet other writers, other agents, their own death and a lost store. All end with one state.

use end_to_end::agents::Agent;
use end_to_end::confdir::Confdir;
use end_to_end::process::Signal;
use end_to_end::{port, wait};

use super::{MUSTER, Shop};

/// Stays on its first agent.
const SLOW: &str = "config set /shop/workers=8 --watch 10m";

#[test]
fn a_second_change_is_refused_and_a_plain_write_wins() {
    let shop = Shop::new(2);
    let mut change = shop.spawn(SLOW);
    shop.await_starts(&["4 8", "4"]);
    shop.expect(
        1,
        "config set /other/a=1",
        &["ann@", "began another change"],
    );
    shop.expect(0, "config log", &["in progress, on 0 of 2 agents"]);
    shop.ok("ctl put /shop/workers 6");
    change.wait_line("/shop/workers was written some other way", wait::LONG);
    assert_eq!(change.wait_exit(wait::LONG).code(), Some(1));
    shop.await_starts(&["4 8 6", "4 6"]);
}

#[test]
fn the_agents_return_when_the_command_is_killed_or_the_store_is_lost() {
    let (killed, mut lost) = (Shop::new(2), Shop::new(2));
    let mut changes = [&killed, &lost].map(|shop| shop.spawn(SLOW));
    killed.await_starts(&["4 8", "4"]);
    lost.await_starts(&["4 8", "4"]);
    changes[0].kill();
    lost.store.kill();
    changes[1].wait_line(
        "the agents return to the stored values by themselves",
        wait::LONG,
    );
    assert_eq!(changes[1].wait_exit(wait::LONG).code(), Some(1));
    killed.await_starts(&["4 8 4", "4"]);
    lost.await_starts(&["4 8 4", "4"]);
    assert_eq!(killed.ok("ctl get --prefix /muster-config/"), "");
    killed.assert_stored("4");
}

#[test]
fn a_silent_agent_holds_the_change_and_one_that_starts_meanwhile_gets_a_turn() {
    let mut shop = Shop::new(2);
    shop.copies[1].agent.process().signal(Signal::STOP);
    shop.expect(
        1,
        "config set /shop/workers=8 --timeout 2s",
        &["failed     h2", "has not answered after 2s"],
    );
    let mut change = shop.spawn("config set /shop/workers=8 --watch 300ms");
    change.wait_line("checked    h1", wait::LONG);
    change.signal(Signal::HUP);
    shop.add(&[]);
    change.wait_line("checked    h3", wait::LONG);
    shop.await_starts(&["4"; 3]);
    shop.copies[1].agent.process().signal(Signal::CONT);
    change.wait_line("applied    h3", wait::LONG);
    assert!(change.wait_exit(wait::LONG).success(), "{}", change.tail());
    shop.await_starts(&["4 8"; 3]);
}

#[test]
fn a_change_repairs_failing_agents_and_names_an_older_one() {
    let mut shop = Shop::new(0);
    shop.ok("ctl put /shop/workers ten");
    shop.add(&[]);
    shop.await_agents();
    let older = r#"{"agent":"confd","version":1,"node":"old","program":"0.2.0","since":"","confdir":"/c","revision":1,"resources":[{"name":"a","dest":"/a","state":"current","revision":1}]}"#;
    shop.ok(&format!("ctl put /muster/status/confd/old/c {older}"));
    shop.expect(
        0,
        "config set /shop/workers=10 --watch 0",
        &["skipped    old (/c): it is older", "applied    h1"],
    );
    shop.expect(1, "config set /other/a=1", &["no agent could try", "--now"]);
    shop.ok("config set /other/a=1 --now");
}

#[test]
fn a_change_says_once_that_it_cannot_see_the_responses_of_a_front_end() {
    const NOTE: &str = "note: 5xx responses may go unseen: this store cannot ask the proxies";
    let shop = Shop::new(1);
    let notes = |flags: &str| {
        let printed = shop.ok(&format!("config set /shop/workers={flags}"));
        printed.matches(NOTE).count()
    };
    assert_eq!(notes("5 --watch 2500ms"), 0);

    let (folder, listen) = (Confdir::new(), format!("127.0.0.1:{}", port::free()));
    let mut front_end = Agent::confd(MUSTER, folder.path(), &shop.store.endpoint())
        .with(&["--proxy", "nginx", "--proxy-listen", &listen])
        .started();
    wait::until("the front end's status", wait::LONG, || {
        let found = shop.ok("ctl get --prefix /muster/status/confd/");
        found.contains(&listen).then_some(()).ok_or(found)
    });
    // The last two judge no response anyway.
    let found = ["6 --watch 2500ms", "7 --watch 1s", "8 --dry-run"].map(notes);
    front_end.stop();
    assert_eq!(found, [1, 0, 0]);
}

#[test]
fn containers_that_the_engine_does_not_list_are_not_restarted() {
    let shop = Shop::new(0);
    let folder = Confdir::new();
    let socket = folder.path().join("engine.sock");
    let reload = format!(
        "reload: {{driver: docker, label: shop, action: restart, socket: {}}}",
        socket.display()
    );
    folder.add_raw("app", "/shop/", "{{ getv(key='/shop/workers') }}", &reload);
    let _agent = Agent::confd(MUSTER, folder.path(), &shop.store.endpoint()).started();
    wait::until("the agent's status", wait::LONG, || {
        let found = shop.ok("ctl get --prefix /muster/status/confd/");
        found.contains("/shop/").then_some(()).ok_or(found)
    });
    shop.expect(
        1,
        "config set /shop/workers=8 --dry-run",
        &["Docker does not answer at", "no key was changed"],
    );
}
