//! The manual's recipe moves PostgreSQL between hosts, while a client writes.

use std::collections::BTreeSet;

use end_to_end::host::Host;
use end_to_end::net::Net;
use end_to_end::process::Signal;
use end_to_end::wait;

use super::{start_fleet, tutorial_file};
use crate::grants::containers::await_text;
use crate::guides::script::{document, fences};
use crate::hosts::hosts_in;
use crate::hosts::projects::Projects;

/// Prints each number that the database has acknowledged.
const WRITER: &str = r#"docker exec app-api sh -c 'n=0; until [ -e /tmp/stop ]; do n=$((n+1)); psql -qc "insert into orders values ($n)" 2>/dev/null && echo $n; sleep 0.1; done'"#;

fn follow_recipe(host: &Host) {
    let page = document("guides/single.md");
    let blocks = fences(&page).into_iter();
    for (.., text) in blocks.filter(|(info, ..)| *info == format!("sh {}", host.name)) {
        // The stand-in keeps its data elsewhere.
        let text = text
            .replace("/var/lib/postgresql", "/tmp/data")
            .replace("/var/lib", "/tmp");
        for line in text.lines() {
            let line = line.replace("docker compose", "docker-compose -p shop -f shop.yml");
            host.run(&format!("sh -c '{line}'"));
        }
    }
}

#[test]
fn a_second_copy_gets_no_write_and_the_recipe_moves_the_database_without_a_split_write() {
    let net = Net::new(3);
    let [mut new, _, mut old] = hosts_in(&net);
    let [on_new, on_old] = [&mut new, &mut old].map(Projects::start_on);
    start_fleet(&mut [&mut new, &mut old], "");
    let database = tutorial_file("h3");
    on_old.up(&old, "shop", &database);
    on_new.up(&new, "app", &tutorial_file("h2"));
    await_text(
        &new,
        "docker exec app-api psql -c 'create table if not exists orders (n int)'",
        "CREATE TABLE",
    );
    let mut writer = new.spawn(WRITER);
    let await_writes = |writer: &end_to_end::process::Process| {
        let wanted = writer.lines().len() + 5;
        wait::until("more writes", wait::LONG, || {
            (writer.lines().len() >= wanted)
                .then_some(())
                .ok_or(writer.tail())
        });
    };

    // A link prefers its own host, so this copy would get every connection.
    on_new.up(&new, "staging", &database);
    let problem = "staging-db on h1 is a second copy of shop-db and gets no connections: that service belongs to h3/shop/db";
    await_text(&old, "muster doctor", problem);
    await_text(&old, "muster services", problem);
    new.muster()
        .wait_line("it is a second copy of shop-db", wait::LONG);
    await_writes(&writer);
    assert!(
        new.try_run("muster services shop-db --move-to h1")
            .unwrap_err()
            .contains("still runs in h3/shop")
    );

    let scale = |count| {
        old.run(&format!(
            "docker-compose -p shop -f scaled.yml up --detach --no-recreate --scale db={count} db"
        ))
    };
    old.run("sh -c 'grep -v container_name shop.yml >scaled.yml'");
    scale(2);
    await_text(
        &old,
        "muster doctor",
        "gets no connections: only the first replica does",
    );
    await_writes(&writer);
    scale(1);

    let twin = "twin.yml";
    let scaled = std::fs::read_to_string(old.folder().join("scaled.yml")).unwrap();
    std::fs::write(old.folder().join(twin), scaled.replace(" db:", " twin:")).unwrap();
    old.run(&format!(
        "docker-compose -p shop -f {twin} up --detach twin"
    ));
    await_text(
        &old,
        "muster doctor",
        "1 on h3 is a second copy of shop-db and gets no connections: that service belongs to h3/shop/db",
    );
    await_writes(&writer);
    old.run(&format!(
        "docker-compose -p shop -f {twin} rm --stop --force twin"
    ));

    // The holder stays through its own absence, and through a restart of the store.
    old.run("docker stop shop-db");
    new.stop(Signal::TERM);
    new.start("muster up --proxy nginx");
    await_text(
        &new,
        "muster explain shop-db",
        "shop-db has no instance; it last ran on h3",
    );
    await_text(&new, "muster doctor", problem);
    new.try_run("docker exec app-api psql -c 'select 1'")
        .unwrap_err();
    old.run("docker start shop-db");
    await_writes(&writer);
    new.run("docker-compose -p staging -f staging.yml down");

    follow_recipe(&old);
    std::fs::copy(old.folder().join("data.tar"), new.folder().join("data.tar")).unwrap();
    on_new.write(&new, "shop", &database);
    follow_recipe(&new);
    old.run("docker start shop-db");
    await_text(
        &new,
        "muster doctor",
        "shop-db on h3 is a second copy of shop-db",
    );
    await_writes(&writer);
    new.run("docker exec app-api touch /tmp/stop");
    writer.wait_exit(wait::LONG);

    let rows = new.run("docker exec app-api psql -Atc 'select n from orders'");
    let rows = BTreeSet::from_iter(rows.lines());
    let lost = Vec::from_iter(
        writer
            .lines()
            .into_iter()
            .filter(|line| !rows.contains(&**line)),
    );
    assert_eq!(lost, [""; 0]);
}
