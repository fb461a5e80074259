//! The proxy's guard, while muster is away. The service keeps answering on the address of a container that has ended, so a
//! status of 200 means that a request reached the stranger.

mod kept_connections;
mod tls_client;

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use end_to_end::docker::{Engine, Spec};
use end_to_end::process::{Signal, kill_by_pid};
use end_to_end::{http, port, wait, web};
use rustix::process::kill_process;

use super::site::{Shape, Site, container_id, read};
use super::traffic::{self, HOST};
use super::{KEEP, PROXIES};

/// Waits for a guard other than `earlier`, and returns its PID.
fn guard(site: &Site, earlier: i32) -> i32 {
    wait::until("a guard", wait::LONG, || {
        let text = read(&site.folder().ok_or("no folder")?.join("guard.pid"));
        text.parse().ok().filter(|pid| *pid != earlier).ok_or(text)
    })
}

fn await_end(pid: i32) {
    wait::until("the guard to end", wait::LONG, || {
        agent::process::run_name(pid).map_or(Ok(()), Err)
    });
}

/// The number of haproxy's old workers in which a route is closed.
fn closed_in_old_workers(master: &Path, route: &str) -> std::io::Result<usize> {
    let ask = |command: &str| {
        let mut stream = UnixStream::connect(master)?;
        writeln!(stream, "{command}")?;
        stream.shutdown(Shutdown::Write)?;
        std::io::read_to_string(stream)
    };
    let processes = ask("show proc")?;
    let old = processes.split_once("# old workers").unwrap_or_default().1;
    let pids = old
        .lines()
        .filter_map(|line| line.split(' ').next()?.parse::<u32>().ok());
    let lists = pids.filter_map(|pid| ask(&format!("@!{pid} show acl /dev/null")).ok());
    Ok(lists.filter(|list| list.contains(route)).count())
}

fn await_closed(master: &Path, route: &str) {
    wait::until(
        "the guard's notice to the old worker",
        wait::LONG,
        || match closed_in_old_workers(master, route) {
            Ok(1..) => Ok(()),
            other => Err(format!("{other:?}")),
        },
    );
}

/// Opens a connection, and sends a request without its last line.
fn begin(site: &Site, host: &str) -> TcpStream {
    let mut stream = TcpStream::connect(site.address).unwrap();
    write!(stream, "GET / HTTP/1.0\r\nHost: {host}\r\n").unwrap();
    stream
}

fn finish(mut stream: TcpStream) -> String {
    stream.write_all(b"\r\n").unwrap();
    status(stream)
}

fn status(stream: TcpStream) -> String {
    stream.set_read_timeout(Some(wait::LONG)).unwrap();
    let response = std::io::read_to_string(stream).unwrap_or_default();
    response.split(' ').nth(1).unwrap_or("closed").to_owned()
}

/// Starts a server that answers nothing, and returns its port and the connections that have a request.
fn holding_server() -> (u16, Receiver<TcpStream>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (port, (accepted, held)) = (listener.local_addr().unwrap().port(), channel());
    std::thread::spawn(move || {
        // haproxy's checks send no request.
        let has_request =
            |mut one: &TcpStream| one.read(&mut [0; 4096]).is_ok_and(|bytes| bytes > 0);
        let mut all = listener.incoming().flatten().filter(has_request);
        all.try_for_each(|stream| accepted.send(stream))
    });
    (port, held)
}

/// Sends requests until the holding server has one, and returns both of its connections.
fn held_request(site: &Site, host: &str, held: &Receiver<TcpStream>) -> (TcpStream, TcpStream) {
    wait::until("a request at the holding server", wait::LONG, || {
        let mut stream = begin(site, host);
        stream.write_all(b"\r\n").unwrap();
        stream
            .set_read_timeout(Some(Duration::from_secs(1)))
            .unwrap();
        match stream.peek(&mut [0]) {
            Ok(_) => Err("another server answered".to_owned()),
            Err(_) => Ok((stream, held.recv_timeout(wait::LONG).unwrap())),
        }
    })
}

/// nginx answers 502 for a route whose servers are all down, and haproxy 503.
fn assert_taken_out(site: &Site, host: &str) {
    site.answers(host, if site.proxy == "nginx" { 502 } else { 503 });
    site.answers(HOST, 200);
}

#[test]
fn an_ended_container_gets_no_requests_however_muster_is_away_and_returns_with_it() {
    for (shape, proxy) in [Shape::Confd, Shape::Up].into_iter().zip(PROXIES) {
        let mut site = Site::new(shape, proxy);
        site.start(&[KEEP]);
        let mut last = 0;
        for signal in [Signal::TERM, Signal::KILL, Signal::STOP] {
            site.follows("gone");
            let current = guard(&site, last);
            await_end(std::mem::replace(&mut last, current));
            match signal == Signal::STOP {
                true => site.muster.as_mut().unwrap().signal(signal),
                false => site.end(signal),
            }
            site.end_container("gone");
            assert_taken_out(&site, "gone.test");
            match signal == Signal::STOP {
                true => site.muster.as_mut().unwrap().signal(Signal::CONT),
                false => site.start(&[KEEP]),
            }
        }
        site.follows("gone");

        kill_by_pid(last.cast_unsigned());
        last = guard(&site, last);
        site.end(Signal::TERM);
        assert!(site.stop_proxy().status.success());
        await_end(last);
    }
}

#[test]
fn an_ended_container_of_a_protected_route_gets_no_requests() {
    for proxy in PROXIES {
        let mut site = Site::new(Shape::Up, proxy);
        site.start(&[KEEP]);
        site.labels = vec![("muster.route.allow", "127.0.0.1/32".to_owned())];
        site.follows("gone");
        guard(&site, 0);
        site.end(Signal::TERM);
        site.end_container("gone");
        assert_taken_out(&site, "gone.test");
    }
}

#[test]
fn a_container_that_haproxy_has_got_ahead_of_its_file_is_guarded() {
    let programs = tempfile::tempdir().unwrap();
    let (wrapper, pause) = (
        programs.path().join("haproxy"),
        programs.path().join("pause"),
    );
    let script = format!(
        "#!/bin/sh\nwhile [ \"$1\" = -c ] && [ -e {} ]; do sleep 0.1; done\nPATH=${{PATH#*:}}:/usr/sbin exec haproxy \"$@\"\n",
        pause.display()
    );
    std::fs::write(&wrapper, script).unwrap();
    std::fs::set_permissions(&wrapper, PermissionsExt::from_mode(0o755)).unwrap();
    let mut site = Site::new(Shape::Up, "haproxy");
    site.prelude = format!("PATH={}:$PATH", programs.path().display());
    site.start(&[KEEP]);
    site.follows("pair");
    guard(&site, 0);
    let (port, held) = holding_server();
    let (file, address) = (
        site.folder().unwrap().join("haproxy.cfg"),
        format!(":{port} "),
    );
    wait::until("the first instance in the file", wait::LONG, || {
        let listed = site.run(&["agents"]);
        let is_settled = listed.contains("current") && read(&file).contains("pair.test");
        is_settled.then_some(()).ok_or(listed)
    });

    std::fs::write(&pause, "").unwrap();
    site.run_instance("gone", ("pair", port));
    drop(held_request(&site, "pair.test", &held));
    site.end(Signal::KILL);
    assert!(!read(&file).contains(&address));
    site.end_container("gone");
    // From here on, that address answers like a stranger.
    std::thread::spawn(move || {
        for mut stream in held {
            let _ = write!(
                stream,
                "HTTP/1.1 418 Stranger\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
            );
        }
    });
    site.answers("pair.test", 200);

    std::fs::remove_file(&pause).unwrap();
    site.start(&[KEEP]);
    site.follows("later");
    wait::until("the end of the list", wait::LONG, || {
        let list = read(&file.with_added_extension("ahead"));
        list.is_empty().then_some(()).ok_or(list)
    });
}

#[test]
fn a_connection_from_before_a_reload_does_not_reach_an_ended_container() {
    for proxy in PROXIES {
        let mut site = Site::new(Shape::Up, proxy);
        site.start(&[]);
        site.follows("gone");
        guard(&site, 0);
        let (old_route, other_route) = (begin(&site, "gone.test"), begin(&site, HOST));
        // A further route needs a reload with both proxies.
        site.follows("later");
        site.end_container("gone");
        site.answers("gone.test", 503);
        let folder = site.folder().unwrap();
        match proxy {
            "nginx" => wait::until("the guard's flag", wait::LONG, || {
                let flags = std::fs::read_dir(folder.join("ended")).map_or(0, Iterator::count);
                (flags > 0).then_some(()).ok_or_else(String::new)
            }),
            _ => await_closed(&folder.join("master.sock"), "gone.test"),
        }
        assert_eq!([finish(old_route), finish(other_route)], ["closed", "200"]);
    }
}

/// The PIDs of the proxy's workers.
fn workers(site: &Site) -> Vec<String> {
    let master = site.master().as_raw_nonzero();
    let children = read(Path::new(&format!("/proc/{master}/task/{master}/children")));
    children.split_whitespace().map(str::to_owned).collect()
}

/// Whether a worker of the proxy may open no more files.
fn has_limited_worker(site: &Site) -> bool {
    workers(site).iter().any(|pid| {
        let limits = read(Path::new(&format!("/proc/{pid}/limits")));
        let files = limits.split_once("Max open files").unwrap_or_default().1;
        files.split_whitespace().next() == Some("0")
    })
}

fn await_limited_worker(site: &Site) {
    wait::until("a limited worker", wait::LONG, || {
        has_limited_worker(site)
            .then_some(())
            .ok_or_else(String::new)
    });
}

#[test]
fn a_request_that_waits_for_its_login_is_not_sent_to_an_ended_container() {
    let mut site = Site::new(Shape::Up, "nginx");
    site.start(&[]);
    guard(&site, 0);
    let (port, held) = holding_server();
    site.labels = vec![(
        "muster.route.forward-auth",
        format!("http://127.0.0.1:{port}/"),
    )];
    site.run_container("members");
    site.labels.clear();
    let (client, mut login) = held_request(&site, "members.test", &held);
    site.follows("later");
    site.end_container("members");
    await_limited_worker(&site);
    write!(login, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").unwrap();
    assert_eq!(status(client), "503");
    site.answers(HOST, 200);
}

/// Waits until the guard has read a file with this many servers, and so has finished its earlier steps.
fn await_servers(site: &Site, count: usize) {
    wait::until("the guard's list of servers", wait::LONG, || {
        let text = read(&site.folder().unwrap().join("guard.json"));
        let state: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
        let found = state["current"].as_array().map(Vec::len);
        (found == Some(count)).then_some(()).ok_or(text)
    });
}

#[test]
fn a_waiting_request_is_stopped_before_the_next_container_listens() {
    let mut site = Site::new(Shape::Up, "nginx");
    site.start(&[]);
    guard(&site, 0);
    let (port, held) = holding_server();
    site.run_instance("slow", ("pair", port));
    site.run_instance("gone", ("pair", port::free()));
    site.follows("barrier");
    await_servers(&site, 4);
    let _request = held_request(&site, "pair.test", &held);
    site.end_container("gone");
    await_servers(&site, 3);
    let mut strangers = Vec::new();
    wait::until("the guard's flag", wait::LONG, || {
        let spec = Spec::web("stranger").label("muster.enable", "false");
        strangers.push(web::start_with(&Engine::of_machine(), &spec));
        let flags = std::fs::read_dir(site.folder().unwrap().join("ended"));
        flags.map(drop).map_err(|error| error.to_string())
    });
    site.end_container("barrier");
    await_servers(&site, 2);
    assert!(has_limited_worker(&site));
}

#[test]
fn a_response_under_way_does_not_close_the_other_routes_of_haproxy() {
    let mut site = Site::new(Shape::Up, "haproxy");
    site.start(&[]);
    site.follows("pair");
    guard(&site, 0);
    let (port, held) = holding_server();
    site.run_instance("slow", ("pair", port));
    let (client, mut upstream) = held_request(&site, "pair.test", &held);
    write!(upstream, "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\npart").unwrap();
    client.set_read_timeout(Some(wait::LONG)).unwrap();
    client.peek(&mut [0]).unwrap();
    let other_route = begin(&site, HOST);
    site.follows("later");
    site.end_container("pair");
    let master = site.folder().unwrap().join("master.sock");
    await_closed(&master, "pair.test");
    // The guard has finished that step when it acts on a further container.
    site.end_container("later");
    site.answers("later.test", 503);
    assert!(!has_limited_worker(&site));
    assert_eq!(finish(other_route), "200");
}

#[test]
fn a_request_that_waits_for_another_instance_is_not_repeated_to_an_ended_container() {
    for proxy in PROXIES {
        let mut site = Site::new(Shape::Up, proxy);
        // The guard leaves a worker without a waiting request alone.
        site.mount_one_processor();
        site.start(&[]);
        site.follows("pair");
        guard(&site, 0);
        let (port, held) = holding_server();
        site.run_instance("slow", ("pair", port));
        let mut upstreams = [(); 2].map(|()| held_request(&site, "pair.test", &held));
        let other_route = begin(&site, HOST);
        site.follows("later");
        assert!(!has_limited_worker(&site));
        site.end_container("pair");
        await_limited_worker(&site);
        // A client then asks a current worker. It would not after an error.
        let folder = site.folder().unwrap();
        wait::until("the guard's note of that worker", wait::LONG, || {
            let state = read(&folder.join("guard.json"));
            (state.ends_with('}') && !state.contains(r#""limited":[]"#))
                .then_some(())
                .ok_or(state)
        });
        assert_eq!(finish(other_route), "closed");
        site.run(&[
            "drain",
            &container_id("slow"),
            "--docker-host",
            &site.docker_host,
        ]);
        wait::until("the drain to count both requests", wait::LONG, || {
            let status = site.run(&["ctl", "get", "--prefix", "/muster/status/confd/"]);
            let count = format!(r#""drained":{{"127.0.0.1:{port}":2}}"#);
            status.contains(&count).then_some(()).ok_or(status)
        });
        write!(
            upstreams[0].1,
            "HTTP/1.1 201 Late\r\nContent-Length: 0\r\n\r\n"
        )
        .unwrap();
        let statuses = upstreams.map(|(client, upstream)| {
            drop(upstream);
            status(client)
        });
        let failure = if proxy == "nginx" { "500" } else { "503" };
        assert_eq!(statuses, ["201", failure]);
        site.answers(HOST, 200);
    }
}

#[test]
fn the_guard_also_works_on_a_file_with_additions() {
    for (proxy, name, text) in [
        ("nginx", "server.conf", "add_header X-Added yes;"),
        (
            "haproxy",
            "frontend.cfg",
            "http-response set-header X-Added yes",
        ),
    ] {
        let additions = tempfile::tempdir().unwrap();
        std::fs::create_dir(additions.path().join(proxy)).unwrap();
        std::fs::write(additions.path().join(proxy).join(name), text).unwrap();
        let mut site = Site::new(Shape::Up, proxy);
        site.start(&[KEEP, "--proxy-include", additions.path().to_str().unwrap()]);
        site.follows("gone");
        let response = http::get_from(site.address, "gone.test", "/").unwrap();
        assert_eq!(response.header("X-Added"), Some("yes"));
        guard(&site, 0);
        site.end(Signal::TERM);
        site.end_container("gone");
        assert_taken_out(&site, "gone.test");
    }
}

#[test]
fn nginx_that_cannot_load_its_file_closes_only_the_route_of_a_reused_address() {
    // Its master rejects a missing file, and sleeps until a pipe has a writer.
    for is_slow in [false, true] {
        let mut site = Site::new(Shape::Up, "nginx");
        let folder = tempfile::tempdir().unwrap();
        let (additions, included) = (folder.path().join("nginx"), folder.path().join("included"));
        std::fs::create_dir(&additions).unwrap();
        std::fs::write(&included, "").unwrap();
        let snippet = format!("ssl_password_file {};\n", included.display());
        std::fs::write(additions.join("http.conf"), snippet).unwrap();
        site.start(&[KEEP, "--proxy-include", folder.path().to_str().unwrap()]);
        site.follows("gone");
        await_servers(&site, 2);
        site.end(Signal::TERM);
        std::fs::remove_file(&included).unwrap();
        if is_slow {
            let made = Command::new("mkfifo").arg(&included).status();
            assert!(made.unwrap().success());
        }

        site.end_container("gone");
        wait::until(
            "the end of the stranger's answers",
            wait::LONG,
            || match http::get_from(site.address, "gone.test", "/") {
                Ok(response) if response.status == 200 => Err("it answers".to_owned()),
                _ => Ok(()),
            },
        );
        site.answers(HOST, 200);
        if is_slow {
            std::fs::write(&included, "").unwrap();
            assert_taken_out(&site, "gone.test");
        }
    }
}

#[test]
fn a_slow_reload_does_not_close_a_route_whose_workers_have_no_ended_container() {
    let mut site = Site::new(Shape::Up, "nginx");
    site.mount_one_processor();
    site.start(&[]);
    site.labels = vec![("muster.route.allow", "127.0.0.1/32".to_owned())];
    site.follows("pair");
    let port = traffic::service();
    site.run_instance("gone", ("pair", port));
    await_servers(&site, 3);
    let file = site.folder().unwrap().join("nginx.cfg");
    let await_file = |what: &str, is_wanted: &dyn Fn(&str) -> bool| {
        wait::until(what, wait::LONG, || {
            is_wanted(&read(&file))
                .then_some(())
                .ok_or_else(String::new)
        });
    };
    site.follows("barrier");
    let before = workers(&site);

    site.muster.as_mut().unwrap().signal(Signal::STOP);
    site.end_container("gone");
    await_file("the guard's edit", &|text| {
        text.contains(&format!(":{port} down"))
    });
    wait::until("only workers of the edited file", wait::LONG, || {
        let now = workers(&site);
        let is_replaced = !now.is_empty() && now.iter().all(|pid| !before.contains(pid));
        is_replaced.then_some(()).ok_or_else(|| now.join(" "))
    });
    site.answers("pair.test", 200);

    let master = site.master();
    kill_process(master, Signal::STOP).unwrap();
    site.muster.as_mut().unwrap().signal(Signal::CONT);
    await_file("confd's next file", &|text| {
        !text.contains(&format!(":{port} "))
    });
    // The guard gives a reload 2 s.
    let failure = wait::try_until(
        "a failure",
        Duration::from_secs(3),
        || match http::get_from(site.address, "pair.test", "/").map(|response| response.status) {
            Ok(200) => Err(String::new()),
            other => Ok(other),
        },
    );
    kill_process(master, Signal::CONT).unwrap();
    assert_eq!(failure.ok(), None);
}
