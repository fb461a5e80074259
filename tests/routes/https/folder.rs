//! The folder of `--proxy-certs`: bad files among good ones, changes, and the passing of time.

use std::fs;
use std::path::Path;

use end_to_end::authority::Pair;
use end_to_end::wait;
use serde_json::json;

use super::{DAY, Issuer, claim, read};
use crate::routes::fronts::{Front, Kind};

fn start(proxy: &'static str, hosts: &[&str]) -> Front {
    Front::start(Kind::BuiltIn(proxy), false, |endpoint| {
        let routes = hosts.iter().map(|host| json!({"host": host}));
        claim(endpoint, "web", &Vec::from_iter(routes));
    })
}

fn put(file: &Path, pair: &Pair) {
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(file, read(&pair.certificate) + &read(&pair.key)).unwrap();
}

fn skips_bad_files(proxy: &'static str) {
    let (good, bad) = ("good.example.com", "bad.example.com");
    let (mut front, mut issuer) = (start(proxy, &[good, bad]), Issuer::new());
    let folder = front.file("certificates");
    front.end();
    put(&folder.join("good.pem"), &issuer.ecdsa("good", good));
    put(&folder.join("weak.pem"), &issuer.weak("weak", bad));
    let short = issuer.with_key("short", bad, "rsa:1024");
    put(&folder.join("short.pem"), &short);
    front.start_again();
    let logs = |front: &mut Front, text: &str| front.process.wait_line(text, wait::LONG);
    logs(&mut front, "short.pem: its RSA key has 1024 bits");
    logs(&mut front, "weak.pem for bad.example.com is left out");
    assert_eq!(front.presents(good, &[]), "good");
    let answer = front.curl("http://bad.example.com/", &[]);
    assert_eq!(answer.summary(), "web GET /");

    // A file that turns bad keeps its last good certificate.
    put(&folder.join("good.pem"), &issuer.weak("no", good));
    logs(&mut front, "good.pem for good.example.com is left out");
    front.follows("one");
    assert_eq!(front.presents(good, &[]), "good");
    put(&folder.join("good.pem"), &issuer.ecdsa("renewed", good));
    front.comes_to_present(good, "renewed");
    let keyless = issuer.ecdsa("keyless", good).certificate;
    fs::copy(keyless, folder.join("good.pem")).unwrap();
    logs(&mut front, "good.pem: no readable private key");
    fs::rename(&folder, front.file("away")).unwrap();
    logs(&mut front, "keeping the last certificates");
    front.follows("two");
    assert_eq!(front.presents(good, &[]), "renewed");
    assert_eq!(front.lines_with("weak.pem for"), 1);

    put(&folder.join("bad.pem"), &issuer.ecdsa("mended", bad));
    front.comes_to_present(bad, "mended");
}

#[test]
fn nginx_serves_the_good_certificates_beside_bad_files() {
    skips_bad_files("nginx");
}

#[test]
fn haproxy_serves_the_good_certificates_beside_bad_files() {
    skips_bad_files("haproxy");
}

fn follows_links_and_time(proxy: &'static str) {
    let host = "shop.example.com";
    let (front, mut issuer) = (start(proxy, &[host]), Issuer::new());
    let (folder, target) = (front.file("certificates"), front.file("target.pem"));
    put(&target, &issuer.ecdsa("linked", host));
    fs::create_dir_all(folder.join("a/b/c")).unwrap();
    std::os::unix::fs::symlink(&target, folder.join("a/b/c/shop.pem")).unwrap();
    front.comes_to_present(host, "linked");
    put(&target, &issuer.ecdsa("rewritten", host));
    front.comes_to_present(host, "rewritten");

    let mut add = |name: &str, seconds| {
        let pair = issuer.authority.issue_for(name, &[host], seconds);
        put(&folder.join(format!("{name}.pem")), &pair);
    };
    add("expired", -9 * DAY..-DAY);
    add("future", DAY..99 * DAY);
    add("soon", 4..9 * DAY);
    front.comes_to_present(host, "soon");
}

#[test]
fn nginx_follows_linked_files_and_a_certificate_that_begins() {
    follows_links_and_time("nginx");
}

#[test]
fn haproxy_follows_linked_files_and_a_certificate_that_begins() {
    follows_links_and_time("haproxy");
}

/// As acme.sh stores them: the leaf alone, its issuer, and both together.
const ACME_SH: &str = "set -e; mkdir shop.example.com_ecc; cd shop.example.com_ecc
    new='openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256'
    $new -subj /CN=root -keyout ../root.key -out ../root.cer
    $new -subj /CN=issuer -CA ../root.cer -CAkey ../root.key -keyout ../ca.key -out ca.cer
    $new -subj /CN=shop -CA ca.cer -CAkey ../ca.key -keyout shop.example.com.key -out shop.example.com.cer \
        -addext subjectAltName=DNS:shop.example.com -addext basicConstraints=CA:FALSE
    cat shop.example.com.cer ca.cer >fullchain.cer
    cp ../root.cer ../ca.pem; mv ../shop.example.com_ecc ../certificates";

#[test]
fn the_folder_of_acme_sh_is_served_with_its_chain() {
    for proxy in ["nginx", "haproxy"] {
        let front = start(proxy, &["shop.example.com"]);
        let mut command = std::process::Command::new("sh");
        command.args(["-c", ACME_SH]).current_dir(front.file(""));
        assert!(command.output().unwrap().status.success());
        wait::until("a valid chain", wait::LONG, || {
            let found = front.curl("https://shop.example.com/", &[]).summary();
            (found == "web GET /").then_some(()).ok_or(found)
        });
    }
}
