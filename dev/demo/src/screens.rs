//! What the demo says and does, one function for each screen. An error is a failed check.

use std::path::Path;

use parts::http;

use crate::deployment::Deployment;
use crate::terminal::{cat, command, say};
use crate::{Screen, client, files};

pub(crate) const SCREENS: [Screen<Deployment>; 4] = [
    ("Each container gets a record under a lease", registration),
    ("A template follows the records", rendered_file),
    ("An update loses no request", update),
    ("A bad setting is rolled back", bad_setting),
];

fn registration(demo: &mut Deployment) -> Result<(), String> {
    say("Start two containers of a shop. Labels name the service and its address.");
    let [name, route, ..] = demo.options(1);
    command(&format!(
        "docker run -d {name} \\\n      {route} …    # twice"
    ));
    demo.add(2, 1)?;

    say("The registrator has written a record for each into the store.");
    let words = format!("ctl get --prefix /services/{}/ -w fields", demo.service);
    command(&format!("muster {words} | grep -E 'Key|Lease'"));
    let lease = print_records(&demo.ask(&words)?)?;

    say("It keeps renewing their lease. If this host dies, the records expire.");
    succeed(demo, &format!("ctl lease timetolive {lease:016x}"))?;

    say("nginx already serves their address.");
    curl(demo, "shop v1")
}

fn rendered_file(demo: &mut Deployment) -> Result<(), String> {
    say("confd renders nginx's configuration, and any template of your own.");
    cat(demo.work_dir.path(), files::TEMPLATE)?;
    cat(demo.work_dir.path(), files::UPSTREAM)?;

    say("One container stops, and its line goes.");
    let container = demo.containers.remove(0);
    command(&format!("docker stop {}", container.short_id()));
    container.try_docker(&["stop"])?;
    demo.settle()?;
    cat(demo.work_dir.path(), files::UPSTREAM)
}

fn update(demo: &mut Deployment) -> Result<(), String> {
    say("A client now sends GETs and POSTs. Start two containers of version 2.");
    without_loss(demo, |demo| {
        command("docker run -d --env=VERSION=2 …    # twice");
        demo.add(2, 2)?;
        say("Drain the old one. It finishes its requests before it is removed.");
        let old = demo.containers.remove(0);
        let id = old.short_id();
        succeed(demo, &format!("drain {id} --unless-last --then remove"))?;
        demo.settle()?;
        curl(demo, "shop v2")
    })?;
    say("`muster deploy` does this for a Compose project, and takes a bad version back.");
    Ok(())
}

fn bad_setting(demo: &mut Deployment) -> Result<(), String> {
    say(
        "In each container, confd gives the shop its port from the key /shop/port.\n\
         A word in that key makes the shop exit. muster tries it on one copy first.",
    );
    without_loss(demo, |demo| {
        if demo.show("config set /shop/port=eighty")?.0 {
            return Err("the bad setting was accepted".to_owned());
        }
        demo.settle()?;
        say("That copy serves again. The other kept running, and the key is unchanged.");
        match succeed(demo, "ctl get /shop/port --print-value-only")?.trim() {
            "8080" => Ok(()),
            other => Err(format!("the key has the value {other}")),
        }
    })
}

pub(crate) fn things_to_try(demo: &Deployment) {
    say("The demo stays up until Ctrl-C, which removes its containers. Things to try:");
    print_exports(&demo.program, &demo.endpoint);
    println!("  muster config set /shop/name=bakery");
    println!("  curl {}", demo.url());
    println!("  muster traffic");
    println!("  docker run -d {}", demo.options(3).join(" \\\n      "));
    println!("The web page is at {}/ui/", demo.endpoint);
}

/// Makes a change under requests, and fails if one of them does.
fn without_loss(
    demo: &mut Deployment,
    change: impl FnOnce(&mut Deployment) -> Result<(), String>,
) -> Result<(), String> {
    let route = demo.route.clone();
    let (result, count) = client::during(demo.proxy, &route, || change(demo));
    result?;
    let (answered, failed) = (count.answered, count.failures.len());
    say(&format!(
        "The client's requests meanwhile: {answered} answered, {failed} failed."
    ));
    match count.failures.first() {
        Some(first) => Err(format!("{failed} requests failed, the first with {first}")),
        None => Ok(()),
    }
}

fn succeed(demo: &Deployment, words: &str) -> Result<String, String> {
    match demo.show(words)? {
        (true, output) => Ok(output),
        (false, _) => Err(format!("`muster {words}` failed")),
    }
}

/// Prints the keys and leases in the output of `ctl get -w fields`, and returns the last lease.
pub(crate) fn print_records(fields: &str) -> Result<u64, String> {
    let is_shown = |line: &&str| line.starts_with("\"Key\"") || line.starts_with("\"Lease\"");
    let lines = Vec::from_iter(fields.lines().filter(is_shown));
    println!("{}", lines.join("\n"));
    let lease = lines
        .last()
        .and_then(|line| line.rsplit(' ').next()?.parse().ok());
    (lease.filter(|lease| *lease != 0))
        .ok_or_else(|| format!("the records have no lease:\n{fields}"))
}

pub(crate) fn print_exports(program: &Path, endpoint: &str) {
    let folder = program.parent().unwrap_or(program).display();
    println!("  export PATH=\"{folder}:$PATH\" MUSTER_ENDPOINTS={endpoint}");
}

fn curl(demo: &Deployment, expected: &str) -> Result<(), String> {
    command(&format!("curl {}", demo.url()));
    let body = http::get_from(demo.proxy, &demo.route, "/")?.body;
    print!("{body}");
    match body.starts_with(expected) {
        true => Ok(()),
        false => Err(format!("expected an answer from {expected}")),
    }
}
