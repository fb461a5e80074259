//! Grants with real containers: the shipped examples, and the tutorial with PostgreSQL and Redis.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::Stdio;
use std::time::{Duration, Instant};

use end_to_end::host::Host;
use end_to_end::net::Net;
use end_to_end::process::Signal;
use end_to_end::{programs, wait};

use crate::guides::script::{document, fences, first_missing, spaced};
use crate::hosts::capture::Capture;
use crate::hosts::page::Page;
use crate::hosts::projects::Projects;
use crate::hosts::{MUSTER, await_status, await_voters, hosts_in, json};

/// Waits until a command prints a text, whether it succeeds or not.
#[track_caller]
pub(crate) fn await_text(host: &Host, line: &str, wanted: &str) {
    wait::until(wanted, wait::LONG, || {
        let text = host
            .try_run(&format!("{line} 2>&1"))
            .unwrap_or_else(|text| text);
        text.contains(wanted).then_some(()).ok_or(text)
    });
}

#[test]
fn the_examples_run_on_a_worker_without_flags_for_the_connection() {
    let net = Net::new(2);
    let [mut member, mut worker] = hosts_in(&net);
    let projects = Projects::start_on(&mut worker);
    let example = |name| {
        std::fs::read_to_string(
            programs::source().join(format!("deploy/compose/grants/{name}.yml")),
        )
        .unwrap()
    };
    let names = ["sidecar", "exec", "register", "etcdctl", "library"];
    // These start before muster.
    for name in &names[..3] {
        projects.up(&worker, name, &example(name));
    }
    await_text(
        &worker,
        "docker logs sidecar-confd",
        "check that `muster up` runs on this host",
    );
    member.start("muster up --proxy nginx --without registrator");
    member.muster().wait_line("muster is up", wait::LONG);
    worker.start(&format!(
        "muster up --join {}",
        member.run("muster invite --quiet --worker")
    ));
    worker.muster().wait_line("muster is up", wait::LONG);
    let authority = "muster certs trust --print";
    assert_eq!(worker.run(authority), member.run(authority));
    member.run("muster grant add shop --read /other/ --hosts h2");
    await_text(
        &worker,
        "docker logs exec-app",
        "`muster grant add shop --read /shop/`",
    );
    for text in names.iter().map(example) {
        for line in text.lines().filter_map(|line| line.strip_prefix("#   ")) {
            member.run(&line.replace("grant add", "grant add --hosts h2"));
        }
    }
    for name in &names[3..] {
        projects.up(&worker, name, &example(name));
        assert_eq!(
            worker.run(&format!("docker wait {name}-job")),
            "0",
            "{}",
            worker.run(&format!("docker logs {name}-job 2>&1"))
        );
        assert_eq!(
            member.run(&format!("muster ctl get --print-value-only /jobs/{name}")),
            "done"
        );
    }
    for greeting in ["hello", "changed"] {
        member.run(&format!("muster ctl put /shop/greeting {greeting}"));
        for name in &names[..2] {
            await_text(
                &worker,
                &format!("docker logs {name}-app"),
                &format!("GREETING={greeting}"),
            );
        }
    }
    await_text(
        &member,
        "muster ctl get --prefix /muster/status/confd/h2/shop:",
        r#""node":"h2""#,
    );

    await_text(&member, "curl -si http://api.localhost/", "HTTP/1.1 200");
    for (words, reason) in [
        ("shop-db", "`muster grant add api --register shop-db`"),
        (
            "shop-api --route bank.test",
            "`muster grant add api --route bank.test",
        ),
        ("shop-api --address 127.0.0.1", "registers only itself"),
        ("shop-api --address 172.17.0.1", "registers only itself"),
    ] {
        await_text(
            &worker,
            &format!(
                "docker exec register-register muster ctl service register --port 2379 {words} -- true"
            ),
            reason,
        );
    }
    await_text(
        &worker,
        "docker exec register-register muster ctl get --prefix /services/shop-api/",
        "may not read",
    );
    member.run("muster grant add api --replace --register shop-api");
    assert_eq!(
        member.run("muster ctl get --prefix /services/shop-api/"),
        ""
    );
    member.run("muster grant add api --route api.localhost");
    await_text(&member, "curl -si http://api.localhost/", "HTTP/1.1 200");
    worker.run("docker restart -t 0 register-app");
    await_text(
        &worker,
        "docker logs register-register",
        "no longer has the address",
    );
    await_text(&member, "curl -si http://api.localhost/", "HTTP/1.1 200");
    member.run("muster drain node/h2 --wait");
    await_text(&member, "curl -si http://api.localhost/", "HTTP/1.1 503");
}

#[test]
fn one_host_without_a_proxy_links_a_named_service_and_warns_of_an_open_store() {
    const DATA: &str = "services: {plain: {image: redis}, named: {image: redis, labels: [muster.name=cache], expose: [7000]}}";
    const APP: &str = "services: {cache: {image: muster, command: 'link cache:6379 --listen :6379', volumes: ['/var/lib/muster/grants/app:/muster:ro']}}";
    let net = Net::new(1);
    let [mut host] = hosts_in(&net);
    let projects = Projects::start_on(&mut host);
    host.start("muster up --listen-client-urls http://127.0.0.1:2379,http://172.17.0.1:2379");
    host.muster().wait_line(
        "every container can write to it at 172.17.0.1:2379",
        wait::LONG,
    );
    await_text(
        &host,
        "muster doctor",
        "containers can write to the store at 172.17.0.1:2379",
    );
    host.run("muster grant add app --connect cache:6379");
    projects.up(&host, "app", APP);
    await_text(
        &host,
        "docker exec app-cache muster health",
        "no instance of cache is registered",
    );
    host.try_run("docker exec app-cache muster health")
        .unwrap_err();
    projects.up(&host, "data", DATA);
    await_text(&host, "docker exec app-cache muster health", "link: runs");
    await_text(
        &host,
        "docker exec app-cache redis-cli -h cache ping",
        "PONG",
    );
    // This host's DNS server would answer for the unpublished port.
    await_text(&host, "muster explain redis", "served, weight 100");
    for (service, reason) in [
        ("redis", "only from its image"),
        ("cache", "as in cache:6379"),
    ] {
        let refusal = host
            .try_run(&format!("muster grant add app --connect {service}"))
            .unwrap_err();
        assert!(refusal.contains(reason), "{refusal}");
    }
    projects.up(
        &host,
        "same",
        "services: {one: {image: redis, labels: [muster.name=redis]}}",
    );
    await_text(
        &host,
        "muster grant add app --connect redis",
        "link redis --listen :6379",
    );
    await_text(
        &host,
        "muster explain redis",
        "data-plain on h1, port 6379: left out",
    );
}

/// Returns the number of commands that change something, and the file of the database's host.
fn follow_tutorial(hosts: &[Host], projects: &[Projects]) -> (usize, String) {
    let (page, mut commands, mut files, mut question) =
        (document("start/three-services.md"), 0, Vec::new(), None);
    for (info, _, text) in fences(&page) {
        for (host, projects) in hosts
            .iter()
            .zip(projects)
            .filter(|(host, _)| info.contains(&host.name))
        {
            if info.starts_with("yaml") {
                projects.write(host, "compose", &text);
                files.push(text.clone());
            } else if text.starts_with("muster explain") {
                question = Some((host, text.clone()));
            } else {
                commands += text
                    .lines()
                    .map(|line| host.run(&line.replace("docker compose", "docker-compose -p shop")))
                    .collect::<Vec<_>>()
                    .len();
            }
        }
        if let Some((host, line)) = question.take_if(|_| info == "text") {
            wait::until(&line, wait::LONG, || {
                let printed = Vec::from_iter(host.try_run(&line)?.lines().map(str::to_owned));
                first_missing(&Vec::from_iter(text.lines().map(spaced)), &printed)
                    .map_or(Ok(()), |_| Err(printed.join("\n")))
            });
        }
    }
    (commands, files.remove(0))
}

/// `LINK_IDLE_SECONDS=1200` adds the idle time, which is too long for each run.
#[test]
fn the_tutorial_connects_three_hosts_and_a_database_session_lasts() {
    let net = Net::new(3);
    let mut hosts = hosts_in::<3>(&net);
    let projects = hosts.each_mut().map(Projects::start_on);
    let mut page = Page::read(&hosts);
    page.follow_to("muster up", &mut hosts);
    hosts[0].muster().wait_line("muster is up", wait::LONG);
    page.follow_to("muster hosts", &mut hosts);
    let (commands, database) = follow_tutorial(&hosts, &projects);
    assert_eq!(commands, 5);

    let capture = Capture::start(&net);
    await_text(
        &hosts[0],
        "curl -sS http://shop.localhost/",
        "from-the-database\nfrom-the-cache",
    );
    hosts[1]
        .run(r#"docker exec compose-api psql -Atc "select repeat('from-the-database', 50000)""#);
    capture.assert_free_of(
        &[b"from-the-database".to_vec(), b"from-the-cache".to_vec()],
        &hosts[1],
        &hosts[0],
    );
    assert_eq!(hosts[2].run("docker port compose-db"), "");

    projects[1].up(&hosts[1], "other", "services: {api: {image: example/api}}");
    let link = hosts[1].run("docker exec compose-db hostname -i");
    for (container, target, reaches) in [
        ("compose-api", &*link, true),
        ("other-api", &link, false),
        ("other-api", "db", false),
    ] {
        let tried = hosts[1].try_run(&format!(
            "docker exec -e RES_OPTIONS=attempts:1 {container} pg_isready -h {target}"
        ));
        assert_eq!(tried.is_ok(), reaches, "{container} to {target}: {tried:?}");
    }

    let mut psql = hosts[1]
        .command("docker exec -i compose-api psql -At")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let (mut input, mut output) = (
        psql.stdin.take().unwrap(),
        BufReader::new(psql.stdout.take().unwrap()).lines(),
    );
    let mut backend = move || {
        input.write_all(b"select pg_backend_pid();\n").unwrap();
        output.next().map(Result::unwrap)
    };
    let first = backend().unwrap();
    disturb(&net, &mut hosts, |event| {
        assert_eq!(backend().as_ref(), Some(&first), "after {event}");
    });
    drop(backend);
    assert!(psql.wait().unwrap().success());

    // The service moves to h1, where it waits with a worse priority.
    projects[0].up(
        &hosts[0],
        "moved",
        &database.replace("=shop-cache", "=shop-cache, muster.priority=20"),
    );
    await_text(
        &hosts[1],
        "muster explain shop-cache",
        "moved-cache on h1, port 6379: gets connections",
    );
    await_text(
        &hosts[0],
        "docker exec moved-cache redis-cli set place moved-here",
        "OK",
    );
    hosts[2].run("docker rm --force compose-cache");
    let removed = Instant::now();
    assert_eq!(
        hosts[1].run("docker exec compose-api redis-cli -h cache get place"),
        "moved-here"
    );
    println!(
        "the first connection after the move was answered within {:?}",
        removed.elapsed()
    );
}

fn disturb(net: &Net, hosts: &mut [Host; 3], mut check: impl FnMut(&str)) {
    let record = json(
        &hosts[0],
        "muster ctl get --prefix --print-value-only /services/web/",
    )
    .unwrap();
    for number in 0..100 {
        let (mut other, route) = (record.clone(), format!("r{number}.test"));
        (other["instance"], other["routes"][0]["host"]) = ("other".into(), route.clone().into());
        hosts[0].run(&format!("muster ctl put /services/web/other '{other}'"));
        await_status(&hosts[1], &route, 200);
    }
    check("100 route changes");

    let copy = hosts[0].folder().join("upgraded");
    hosts[0].run(&format!("cp {MUSTER} {}", copy.display()));
    for event in ["a restart", "an upgrade"] {
        hosts[1..]
            .iter_mut()
            .for_each(|host| host.stop(Signal::TERM));
        hosts[0]
            .try_run("muster ctl put /a b --command-timeout 1s")
            .unwrap_err();
        await_text(&hosts[0], "muster traffic", "not included: h2");
        check("an outage of the store");
        for host in &mut hosts[1..] {
            host.start("muster up --proxy");
            host.muster().wait_line("muster is up", wait::LONG);
            host.install(&copy);
        }
        await_voters(&hosts[0]);
        await_text(
            &hosts[0],
            "curl -sS http://shop.localhost/",
            "from-the-database",
        );
        check(event);
    }
    for host in &hosts[1..] {
        wait::until("the new relay beside the old", wait::LONG, || {
            (host.processes(&["muster-relay"]).len() == 2)
                .then_some(())
                .ok_or_else(String::new)
        });
    }

    net.isolate(2);
    std::thread::sleep(Duration::from_secs(20));
    net.heal();
    check("a gap of 20 s");
    let idle = std::env::var("LINK_IDLE_SECONDS").map_or(0, |text| text.parse().unwrap());
    std::thread::sleep(Duration::from_secs(idle));
    check("the idle time");
}
