//! nginx tests the guard's flags at every request, also on a connection that has had one. Which connections an old worker
//! keeps depends on the version of nginx, so these tests run on several.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;

use end_to_end::{port, programs, wait};

use super::super::site::{Shape, Site, read};
use super::tls_client::{Protocol, TlsClient};
use super::{begin, finish, guard, status, workers};

/// The user `a` with the password `b`.
const USER: &str = "a:{SHA}6dcfXufJLW3J6S/9rRe4vUlBj5g=";
const PASSWORD: &str = "Authorization: Basic YTpi\r\n";

/// Sends a HEAD request, and returns the response's head.
fn ask(stream: &mut TcpStream, host: &str, headers: &str) -> String {
    stream.set_read_timeout(Some(wait::LONG)).unwrap();
    let request = format!("HEAD / HTTP/1.1\r\nHost: {host}\r\n{headers}\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    let (mut head, mut byte) = (String::new(), [0]);
    while !head.ends_with("\r\n\r\n") && stream.read_exact(&mut byte).is_ok() {
        head.push(byte[0].into());
    }
    head
}

/// A connection that has had a request.
fn kept(site: &Site, host: &str, headers: &str) -> TcpStream {
    let mut stream = TcpStream::connect(site.address).unwrap();
    assert!(ask(&mut stream, host, headers).starts_with("HTTP/1.1 200"));
    stream
}

/// Starts nginx with the route `members.test`, which has a password, and waits until no old worker is left.
fn site_with_password(flags: &[&str]) -> Site {
    let mut site = Site::new(Shape::Up, "nginx");
    site.mount_one_processor();
    site.start(flags);
    site.labels = vec![
        ("muster.route.auth", USER.to_owned()),
        ("muster.route.response-header.X-Label", "yes".to_owned()),
    ];
    site.run_container("members");
    site.answers("members.test", 401);
    await_one_worker(&site);
    site
}

/// Waits until no old worker is left, and returns the PID of the current one.
fn await_one_worker(site: &Site) -> String {
    wait::until("one worker", wait::LONG, || match &workers(site)[..] {
        [worker] => Ok(worker.clone()),
        all => Err(all.join(" ")),
    })
}

/// Raises the flag of each worker, which the guard does only for an old one.
fn raise_flags(site: &Site) {
    let folder = site.folder().unwrap().join("ended");
    std::fs::create_dir_all(&folder).unwrap();
    for pid in workers(site) {
        std::fs::write(folder.join(pid), "").unwrap();
    }
}

#[test]
fn a_further_request_keeps_the_options_of_its_route_and_tests_the_flags() {
    let site = site_with_password(&[]);
    let mut stream = kept(&site, "members.test", PASSWORD);
    let head = ask(&mut stream, "members.test", PASSWORD);
    assert!(head.starts_with("HTTP/1.1 200"), "{head}");
    assert!(head.to_lowercase().contains("x-label: yes"), "{head}");
    let head = ask(&mut stream, "members.test", "");
    assert!(head.starts_with("HTTP/1.1 401"), "{head}");
    raise_flags(&site);
    assert_eq!(finish(begin(&site, "members.test")), "closed");
    assert_eq!(ask(&mut stream, "members.test", PASSWORD), "");
}

#[test]
fn a_further_request_skips_no_addition() {
    let additions = tempfile::tempdir().unwrap();
    std::fs::create_dir(additions.path().join("nginx")).unwrap();
    let rule = "if ($http_x_refuse) { return 418; }";
    std::fs::write(additions.path().join("nginx/location.conf"), rule).unwrap();
    let site = site_with_password(&["--proxy-include", additions.path().to_str().unwrap()]);
    let mut stream = kept(&site, "members.test", PASSWORD);
    let head = ask(&mut stream, "members.test", "X-Refuse: 1\r\n");
    assert!(head.starts_with("HTTP/1.1 418"), "{head}");
}

fn await_flag(site: &Site) {
    let flags = site.folder().unwrap().join("ended");
    wait::until("the guard's flag", wait::LONG, || {
        let count = std::fs::read_dir(&flags).map_or(0, Iterator::count);
        (count > 0).then_some(()).ok_or_else(String::new)
    });
}

fn site_with_nginx(nginx: &Path) -> Site {
    let mut site = Site::new(Shape::Up, "nginx");
    site.prelude = format!("PATH='{}':$PATH", nginx.parent().unwrap().display());
    site
}

/// Sends `before` on a kept connection, ends its container behind a reload, and sends `after`.
fn assert_closed_across_a_reload(mut site: Site, before: &str, after: &str) {
    site.start(&[]);
    site.follows("gone");
    guard(&site, 0);
    let mut stream = kept(&site, "gone.test", "");
    stream.write_all(before.as_bytes()).unwrap();
    site.follows("later");
    site.end_container("gone");
    site.answers("gone.test", 503);
    await_flag(&site);
    stream.write_all(after.as_bytes()).unwrap();
    assert_eq!(status(stream), "closed");
}

#[test]
fn a_further_request_that_began_before_a_reload_does_not_reach_an_ended_container() {
    let head = "GET / HTTP/1.1\r\nHost: gone.test\r\nConnection: close\r\n";
    assert_closed_across_a_reload(Site::new(Shape::Up, "nginx"), head, "\r\n");
}

#[test]
fn newest_nginx_keeps_an_idle_connection_from_an_ended_container() {
    let site = site_with_nginx(&programs::peer("nginx/bin/nginx"));
    let request = "GET / HTTP/1.1\r\nHost: gone.test\r\nConnection: close\r\n\r\n";
    assert_closed_across_a_reload(site, "", request);
}

/// Opens connections before a reload, with the TLS handshake before or after it. Their container then ends, and one with an
/// IP allowlist takes its address. nginx before 1.27.1 `keeps_late_http2`: it overlooks such a connection at the reload.
fn assert_no_connection_reaches_the_next_container(nginx: &Path, keeps_late_http2: bool) {
    const HOST: &str = "gone.test";
    const PROTOCOLS: [Protocol; 2] = [Protocol::Http1, Protocol::Http2];
    let mut site = site_with_nginx(nginx);
    let https = SocketAddr::from(([127, 0, 0, 1], port::free()));
    site.listen = format!("{},{https}", site.address);
    site.mount_one_processor();
    site.start(&[]);
    site.follows("gone");
    guard(&site, 0);
    let authority = site.run(&["certs", "trust", "--print"]);
    let connect = |protocol| TlsClient::connect(https, HOST, protocol, &authority);
    wait::until("the route's certificate", wait::LONG, || {
        let is_served = connect(Protocol::Http2).is_served();
        is_served.then_some(()).ok_or_else(String::new)
    });
    let worker = await_one_worker(&site);

    // The worker accepts connections in order, so it has the first four once it has served the others.
    let mut silent = PROTOCOLS.map(connect);
    let mut late = PROTOCOLS.map(connect);
    let mut early = PROTOCOLS.map(connect);
    assert_eq!(early.each_mut().map(TlsClient::is_served), [true; 2]);
    site.follows("later");
    wait::until("the worker to become an old one", wait::LONG, || {
        let title = read(Path::new(&format!("/proc/{worker}/cmdline")));
        title.contains("shutting down").then_some(()).ok_or(title)
    });
    let served = late.each_mut().map(TlsClient::is_served);
    assert_eq!(served, [true, keeps_late_http2]);

    site.end_container("gone");
    site.labels = vec![("muster.route.allow", "192.0.2.0/24".to_owned())];
    site.run_container("office");
    site.answers("office.test", 403);
    site.answers(HOST, 503);
    await_flag(&site);
    for (handshake, clients) in [
        ("before the reload", &mut early),
        ("after the reload", &mut late),
        ("after the container's end", &mut silent),
    ] {
        for (protocol, client) in PROTOCOLS.iter().zip(clients) {
            assert!(
                !client.is_served(),
                "the other container has answered over {protocol:?}, with the handshake {handshake}"
            );
        }
    }
}

#[test]
fn debian_12s_nginx_passes_no_request_to_the_next_container_at_an_address() {
    assert_no_connection_reaches_the_next_container(&programs::nginx_of_debian("bookworm"), true);
}

#[test]
fn debian_13s_nginx_passes_no_request_to_the_next_container_at_an_address() {
    assert_no_connection_reaches_the_next_container(&programs::nginx_of_debian("trixie"), true);
}

#[test]
fn newest_nginx_passes_no_request_to_the_next_container_at_an_address() {
    assert_no_connection_reaches_the_next_container(&programs::peer("nginx/bin/nginx"), false);
}
