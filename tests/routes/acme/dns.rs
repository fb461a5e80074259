//! DNS-01 and wildcards, through a command and through a mock of Cloudflare's API.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt as _;
use std::sync::{Arc, Mutex};

use end_to_end::pebble::Release;
use end_to_end::{http, wait};
use serde_json::{Value, json};

use super::gate::{read_request, response};
use super::{Host, SHOP, claim};

const WILDCARD: &str = "*.example.com";
const ZONE: &str = "/client/v4/zones/023e105f4ecef8ad9ca31a8372d0c353/dns_records";

#[test]
fn a_wildcard_is_validated_through_a_command_and_covers_its_hosts() {
    let mut host = Host::started(&json!({}), &[]);
    claim(&host.store, "all", &[WILDCARD]);
    host.problem(WILDCARD, "needs --acme-dns");
    let (folder, dns) = (host.folder.path().to_owned(), host.pebble.dns);
    let script = format!(
        r#"#!/bin/sh
cd "$(dirname "$0")"
[ -e mended ] || {{ echo 'the provider refuses the token' >&2; exit 3; }}
echo "$1 $2" >>calls
[ "$1" = present ] && path=set-txt || path=clear-txt
curl -sf --noproxy '*' -d "{{\"host\": \"$2\", \"value\": \"$3\"}}" http://{dns}/$path
"#
    );
    std::fs::write(folder.join("hook"), script).unwrap();
    std::fs::set_permissions(folder.join("hook"), std::fs::Permissions::from_mode(0o755)).unwrap();
    let mut command = host.with_acme(&host.pebble.directory());
    host.start(
        command
            .arg("--acme-dns-wait=0s")
            .arg("--acme-dns")
            .arg(folder.join("hook")),
    );
    host.problem(
        WILDCARD,
        "the command of --acme-dns failed: exit status: 3, the provider refuses the token",
    );
    std::fs::write(folder.join("mended"), "").unwrap();
    host.serves("any.example.com");
    claim(&host.store, "shop", &[SHOP, "example.com"]);
    host.serves("example.com");
    host.serves(SHOP);
    assert_eq!(host.pebble.counts(), (2, 2));
    let calls = "present _acme-challenge.example.com.\ncleanup _acme-challenge.example.com.\n";
    assert_eq!(
        std::fs::read_to_string(folder.join("calls")).unwrap(),
        calls.repeat(2)
    );
}

#[test]
fn a_txt_record_that_the_ca_does_not_see_is_named_as_the_cause() {
    let host = Host::started(&json!({}), &["--acme-dns=/bin/true", "--acme-dns-wait=0s"]);
    claim(&host.store, "shop", &[SHOP]);
    let row = host.row(SHOP, |row| row["problem"].is_string());
    let problem = row["problem"].as_str().unwrap();
    assert!(
        problem.contains("did not find the TXT record") && problem.contains("--acme-dns-wait"),
        "{problem}"
    );
}

/// Cloudflare's calls "List Zones", and "List", "Create" and "Delete DNS Record", for an account with `example.com` and a
/// pending `example.org`.
fn cloudflare(dns: SocketAddr, records: Arc<Mutex<BTreeMap<String, Value>>>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let answer = move |head: &str, body: &str| -> Result<Value, (&str, u32, &str)> {
        if !head.contains("authorization: Bearer the-token\r\n") {
            return Err(("403 Forbidden", 10_000, "Authentication error"));
        }
        let mut words = head.split(' ');
        let (method, target) = (words.next().unwrap(), words.next().unwrap());
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let mut records = records.lock().unwrap();
        match (method, path) {
            ("GET", "/client/v4/zones") if query == "name=example.com" => Ok(
                json!([{"id": ZONE.split('/').nth(4), "name": "example.com", "status": "active"}]),
            ),
            ("GET", "/client/v4/zones") if query == "name=example.org" => Ok(
                json!([{"id": "9a7806061c88ada191ed06f989cc3dac", "name": "example.org", "status": "pending"}]),
            ),
            ("GET", "/client/v4/zones") => Ok(json!([])),
            ("GET", ZONE) => {
                let is_asked = |one: &&Value| {
                    query
                        .split('&')
                        .any(|pair| pair.strip_prefix("name=") == one["name"].as_str())
                };
                Ok(records.values().filter(is_asked).cloned().collect())
            }
            ("POST", ZONE) => {
                let (mut record, id) = (
                    serde_json::from_str::<Value>(body).unwrap(),
                    format!("id{}", records.len()),
                );
                assert!(
                    record["type"] == "TXT" && record["ttl"].as_u64() >= Some(60),
                    "{record}"
                );
                record["id"] = id.as_str().into();
                let [name, content] =
                    ["name", "content"].map(|field| record[field].as_str().unwrap());
                let txt = json!({"host": format!("{name}."), "value": content.trim_matches('"')});
                http::ask(dns, "POST /set-txt", &txt.to_string(), wait::LONG).unwrap();
                Ok(records.entry(id).or_insert(record).clone())
            }
            ("DELETE", _) if path.starts_with(ZONE) => records
                .remove(&path[ZONE.len() + 1..])
                .ok_or(("404 Not Found", 81_044, "Record does not exist.")),
            _ => Err(("404 Not Found", 7_003, "No route for that URI")),
        }
    };
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let Some((head, body)) = read_request(&stream) else {
                continue;
            };
            let (status, body) = match answer(&head, &body) {
                Ok(result) => (
                    "200 OK",
                    json!({"success": true, "errors": [], "messages": [], "result": result}),
                ),
                Err((status, code, message)) => (
                    status,
                    json!({"success": false, "errors": [{"code": code, "message": message}], "result": null}),
                ),
            };
            let _ = stream.write_all(response(status, &body.to_string()).as_bytes());
        }
    });
    address
}

#[test]
fn cloudflare_validates_its_active_zones_and_other_names_use_http() {
    let mut host = Host::prepare(Release::Distribution, &json!({}));
    let foreign = json!({"id": "foreign", "type": "TXT", "name": "_acme-challenge.apps.example.com", "content": "\"other\""});
    let records = Arc::new(Mutex::new(BTreeMap::from([(
        "foreign".to_owned(),
        foreign,
    )])));
    let api = cloudflare(host.pebble.dns, records.clone());
    let token = host.folder.path().join("token");
    let mut command = host.with_acme(&host.pebble.directory());
    command
        .args(["--acme-dns=cloudflare", "--acme-dns-wait=0s"])
        .env("CF_DNS_API_TOKEN_FILE", &token);
    command.env("CLOUDFLARE_BASE_URL", format!("http://{api}/client/v4"));
    std::fs::write(&token, "wrong").unwrap();
    host.start(&mut command);
    claim(&host.store, "apps", &["*.apps.example.com"]);
    host.problem(
        "*.apps.example.com",
        "the request to Cloudflare failed: status 403, Authentication error",
    );
    std::fs::write(&token, "\u{feff}the-token\r\n").unwrap();
    host.start(&mut command);
    claim(&host.store, "shop", &["shop.example.org"]);
    host.serves("one.apps.example.com");
    host.serves("shop.example.org");
    assert_eq!(Vec::from_iter(records.lock().unwrap().keys()), ["foreign"]);
    assert_eq!(host.pebble.counts(), (2, 2));
}
