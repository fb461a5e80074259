//! A request on a kept connection skips nginx's tests of the guard's flags, unless an old worker could have taken it.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use end_to_end::{programs, wait};

use super::super::site::{Shape, Site};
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
    wait::until("one worker", wait::LONG, || match workers(&site)[..] {
        [_] => Ok(()),
        ref all => Err(all.join(" ")),
    });
    site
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
fn a_further_request_tests_no_flag_and_keeps_the_options_of_its_route() {
    let site = site_with_password(&[]);
    let mut stream = kept(&site, "members.test", PASSWORD);
    raise_flags(&site);
    assert_eq!(finish(begin(&site, "members.test")), "closed");
    let head = ask(&mut stream, "members.test", PASSWORD);
    assert!(head.starts_with("HTTP/1.1 200"), "{head}");
    assert!(head.to_lowercase().contains("x-label: yes"), "{head}");
    let head = ask(&mut stream, "members.test", "");
    assert!(head.starts_with("HTTP/1.1 401"), "{head}");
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
    let flags = site.folder().unwrap().join("ended");
    wait::until("the guard's flag", wait::LONG, || {
        let count = std::fs::read_dir(&flags).map_or(0, Iterator::count);
        (count > 0).then_some(()).ok_or_else(String::new)
    });
    stream.write_all(after.as_bytes()).unwrap();
    assert_eq!(status(stream), "closed");
}

#[test]
fn a_further_request_that_began_before_a_reload_does_not_reach_an_ended_container() {
    let head = "GET / HTTP/1.1\r\nHost: gone.test\r\nConnection: close\r\n";
    assert_closed_across_a_reload(Site::new(Shape::Up, "nginx"), head, "\r\n");
}

#[test]
#[ignore = "run by `make peers`"]
fn newest_nginx_keeps_an_idle_connection_from_an_ended_container() {
    let program = programs::peer("nginx/bin/nginx");
    let mut site = Site::new(Shape::Up, "nginx");
    site.prelude = format!("PATH='{}':$PATH", program.parent().unwrap().display());
    let request = "GET / HTTP/1.1\r\nHost: gone.test\r\nConnection: close\r\n\r\n";
    assert_closed_across_a_reload(site, "", request);
}
