//! `muster certs import`, `delete`, `trust` and `untrust`, and the refusals of the `--acme` flags.

use std::process::Command;

use end_to_end::authority::{Authority, Holder};
use end_to_end::browser::{Browser, DESKTOP, LARGE_PHONE};
use end_to_end::pebble::Release;
use serde_json::json;

use super::{Host, MUSTER, SHOP, claim};

/// Imports a new certificate for `name` that ends in 30 days.
pub(super) fn import(host: &Host, name: &str) {
    let folder = tempfile::tempdir().unwrap();
    let holder = Holder {
        hosts: &[name],
        ..Holder::default()
    };
    let pair = Authority::new(folder.path(), "Old CA").issue("site", holder);
    let key = host.data().join("sealing.key");
    let [certificate, private, key] =
        [&pair.certificate, &pair.key, &key].map(|path| path.to_str().unwrap());
    let (status, text) = host.certs(&["import", certificate, private, "--sealing-key", key]);
    assert!(
        status == 0 && text.starts_with(&format!("{name}: imported")),
        "{text}"
    );
}

#[test]
fn an_imported_certificate_is_served_instead_of_an_order_until_it_is_deleted() {
    let host = Host::started(&json!({}), &[]);
    import(&host, "*.example.com");
    claim(&host.store, "shop", &[SHOP, "example.org"]);
    host.serves("example.org");
    let row = host.row("*.example.com", |row| row["proxies"] != json!([]));
    assert_eq!([&row["source"], &row["issuer"]], ["imported", "Old CA"]);
    assert_eq!(host.pebble.counts(), (1, 1));
    let other = host.folder.path().join("other.key");
    std::fs::write(&other, "5".repeat(64)).unwrap();
    let (status, text) = host.certs(&["import", "certs", "--sealing-key", other.to_str().unwrap()]);
    assert!(
        status == 1 && text.contains("no proxy has the sealing key"),
        "{text}"
    );
    let browser = Browser::start();
    the_web_ui_shows_each_source_and_a_failed_order(&host, &browser);
    assert_eq!(host.certs(&["delete", "*.example.com"]).0, 0);
    host.serves(SHOP);
    browser.wait("main .certificate", "Source ACME Issuer Pebble");
    assert_eq!(host.certs(&["delete", "*.example.com"]).0, 1);
    assert_eq!(browser.console_errors(), [""; 0]);
}

/// Ends on the page of the route that has the imported certificate.
fn the_web_ui_shows_each_source_and_a_failed_order(host: &Host, browser: &Browser) {
    host.pebble.point("elsewhere.example.org", "127.0.0.9");
    claim(&host.store, "blog", &["elsewhere.example.org"]);
    browser.open(&format!("{}/ui/#/certificates", host.store));
    browser.wait("main .certificates", "*.example.com imported Old CA until");
    browser.wait("main .certificates", "ok example.org ACME Pebble");
    browser.wait(
        "main tbody:nth-of-type(1)",
        "problem elsewhere.example.org ACME",
    );
    browser.wait("main .problem", "the CA cannot reach port 80 of this name");
    browser.wait("header nav a.marked", "Certificates");
    for size in [LARGE_PHONE, DESKTOP] {
        browser.resize(size);
        browser.screenshot(&format!("acme-{}", size.0));
    }
    browser.run(&format!("location.hash = '#/route/{SHOP}'"));
    browser.wait("main .certificate", "Source imported Issuer Old CA");
}

/// Runs in a mount namespace with copies of the system's store, and prints what curl and Chromium make of the page.
const TRUST: &str = r#"set -e
mkdir certs; mount --bind certs /etc/ssl/certs
for folder in /usr/local/share/ca-certificates /usr/share/ca-certificates /etc/ca-certificates/update.d; do mount -t tmpfs none $folder; done
cp "$OTHER_CA" /usr/local/share/ca-certificates/other.crt
mkdir -p .mozilla/firefox/a.default; certutil -N --empty-password -d sql:.mozilla/firefox/a.default
visit() {
    curl -s --noproxy '*' "$URL" | grep -q greeter && echo "$1: curl accepts" || echo "$1: curl refuses"
    # Chromium aborts a load when an interface or its own verifier changes.
    for _ in 1 2 3 4 5; do
        chromium --headless --no-sandbox --disable-gpu --disable-quic --no-first-run --disable-background-networking --no-proxy-server \
            --disable-component-update --disable-sync --user-data-dir="$PWD/$1" --dump-dom "$URL" >page 2>errors || true
        grep -q 'failed: net::ERR_.*_CHANGED' errors || break
    done
    tail -n 3 errors >&2
    grep -q greeter page && echo "$1: Chromium accepts"
    grep -q ERR_CERT_AUTHORITY_INVALID errors && echo "$1: Chromium warns"
    echo "$1: Firefox has $(certutil -L -d sql:.mozilla/firefox/a.default | grep -c muster)"
}
"$0" certs trust >said; "$0" certs trust >said; visit trusted
grep -q 'Warning: Java ignores' said
test "$(grep -c 'also trusts' said)" = 0
cp "$OTHER_CA" /usr/local/share/ca-certificates/muster-local-ca-01234567.crt
"$0" certs trust >said; grep -q 'also trusts .*muster-local-ca-01234567.crt' said
"$0" certs untrust >said; visit untrusted
"#;

#[test]
fn curl_and_chromium_accept_a_local_name_only_while_the_ca_is_trusted() {
    let mut host = Host::prepare(Release::Distribution, &json!({}));
    host.start(&mut host.command());
    claim(&host.store, "greeter", &["hello.localhost"]);
    host.row("hello.localhost", |row| row["source"] == "local");
    let home = tempfile::tempdir().unwrap();
    let mut command = Command::new("unshare");
    command
        .args(["--map-root-user", "--mount", "sh", "-c", TRUST, MUSTER])
        .current_dir(&home);
    command
        .env_clear()
        .env("PATH", std::env::var("PATH").unwrap())
        .env("HOME", home.path());
    command.env("MUSTER_ENDPOINTS", &host.store).env(
        "URL",
        format!("https://hello.localhost:{}/", host.https.port()),
    );
    let output = command
        .env("OTHER_CA", host.pebble.root())
        .output()
        .unwrap();
    let expected = "trusted: curl accepts\ntrusted: Chromium accepts\ntrusted: Firefox has 1\n\
                    untrusted: curl refuses\nuntrusted: Chromium warns\nuntrusted: Firefox has 0\n";
    assert_eq!(
        String::from_utf8_lossy(&output.stdout),
        expected,
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

#[test]
fn a_ca_that_is_not_limited_to_private_names_is_not_trusted() {
    let mut host = Host::prepare(Release::Distribution, &json!({}));
    host.start(host.command().arg("--private-domains=bank.example.com"));
    claim(&host.store, "greeter", &["hello.localhost"]);
    host.row("hello.localhost", |row| row["source"] == "local");
    // The system's store is hidden, in case the refusal is missing.
    let trust = || {
        let mut command = Command::new("unshare");
        let script = "mount -t tmpfs none /usr/local/share && exec \"$0\" certs trust";
        command.args(["--map-root-user", "--mount", "sh", "-c", script, MUSTER]);
        let output = command
            .env("HOME", host.folder.path())
            .env("MUSTER_ENDPOINTS", &host.store)
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(1));
        String::from_utf8(output.stderr).unwrap()
    };
    assert!(trust().contains("the CA may also sign for \"bank.example.com\""));
    let (status, text) = host.certs(&["trust", "--print"]);
    assert!(
        status == 0 && text.contains("warning: the CA may also sign for \"bank.example.com\""),
        "{text}"
    );
    let (key, status) = host
        .client()
        .pairs("/muster/status/confd/")
        .unwrap()
        .remove(0);
    let mut status: serde_json::Value = serde_json::from_str(&status).unwrap();
    let _ = Authority::new(host.folder.path(), "muster local CA 1234abcd");
    let unlimited =
        std::fs::read_to_string(host.folder.path().join("muster local CA 1234abcd.pem"));
    status["resources"][0]["proxy"]["authority"] = unlimited.unwrap().into();
    host.start(
        Command::new(MUSTER)
            .args([
                "up",
                "--without=registrator,confd",
                "--listen-client-urls",
                &host.store,
                "--data-dir",
            ])
            .arg(host.folder.path().join("empty")),
    );
    super::echo::put_value(&host.store, &key, &status);
    let (status, text) = host.certs(&["trust", "--print"]);
    assert!(
        status == 1 && text.contains("not that of a CA for private names only"),
        "{text}"
    );
}

#[test]
fn invalid_acme_flags_are_refused_at_the_start() {
    const DIRECTORY: &str = "--acme-directory=https://127.0.0.1:9/dir";
    for (flags, text) in [
        (&["--acme=ann", DIRECTORY][..], "is not an email address"),
        (&[DIRECTORY], "no effect without --acme"),
        (
            &["--acme=a@mail.example.com", "--acme-domains=corp"],
            "no certificates below corp",
        ),
        (
            &["--acme=a@example.com", DIRECTORY, "--acme-domains=10.0.0.1"],
            "is not a domain",
        ),
        (
            &[
                "--acme=a@example.com",
                "--acme-directory=http://127.0.0.1:9/dir",
            ],
            "is not an https URL",
        ),
        (
            &["--acme=a@example.com", DIRECTORY, "--acme-ca=missing.pem"],
            "missing.pem",
        ),
        (
            &["--acme=a@example.com", DIRECTORY, "--acme-eab=only-an-id"],
            "a key id, a colon and a base64 key",
        ),
        (
            &["--acme=a@example.com", DIRECTORY, "--acme-dns=route53"],
            "neither cloudflare nor an executable file",
        ),
        (
            &["--acme=a@example.com", DIRECTORY, "--acme-dns=cloudflare"],
            "CF_DNS_API_TOKEN",
        ),
        (
            &["--acme=a@example.com", DIRECTORY],
            "--acme needs --sealing-key",
        ),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let mut command = Command::new(MUSTER);
        command
            .args([
                "confd",
                "--confdir=.",
                "--state-dir=state",
                "--endpoints=127.0.0.1:9",
            ])
            .args(flags);
        let output = command.env_clear().current_dir(&folder).output().unwrap();
        let printed = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.code() == Some(2) && printed.contains(text),
            "{flags:?}: {printed}"
        );
    }
}
