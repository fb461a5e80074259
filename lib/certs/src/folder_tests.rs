//! Reads folders as the usual ACME clients write them and as people arrange them, and chooses among what was found.

use std::path::Path;
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::json;
use tempfile::TempDir;
use time::OffsetDateTime;

use crate::choice::Index;
use crate::folder::{self, Found};
use crate::pem;

const HOST: &str = "shop.example.com";
const NOW: i64 = 1_800_000_000;
const DAY: i64 = 86_400;

/// A leaf from an intermediate CA, in PEM.
struct Issued {
    leaf: String,
    issuer: String,
    key: String,
}

fn issue(issuer_name: &str, host: &str, days: std::ops::Range<i64>) -> Issued {
    let authority = |name: &str| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
    };
    let root = CertifiedIssuer::self_signed(
        authority("Root X1"),
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
    )
    .unwrap();
    let issuer = CertifiedIssuer::signed_by(
        authority(issuer_name),
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
        &root,
    )
    .unwrap();
    let mut params = CertificateParams::new([host.to_owned()]).unwrap();
    let time = |days| OffsetDateTime::from_unix_timestamp(NOW + days * DAY).unwrap();
    (params.not_before, params.not_after) = (time(days.start), time(days.end));
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    Issued {
        leaf: params.signed_by(&key, &issuer).unwrap().pem(),
        issuer: issuer.pem(),
        key: key.serialize_pem(),
    }
}

type Files<'a> = &'a [(&'a str, &'a [u8])];

fn read(files: Files<'_>) -> (Found, TempDir) {
    let home = tempfile::tempdir().unwrap();
    for (name, bytes) in files {
        let path = home.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, bytes).unwrap();
    }
    (folder::read(home.path()).unwrap(), home)
}

fn der(text: &str) -> Vec<u8> {
    pem::blocks(text).next().unwrap().der.unwrap()
}

#[test]
fn every_layout_gives_the_certificate_with_its_full_chain() {
    let Issued { leaf, issuer, key } = issue("R11", HOST, -1..9);
    let (full, account) = (
        format!("{leaf}{issuer}"),
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
            .unwrap()
            .serialize_pem(),
    );
    let entry = json!({"domain": {"main": HOST}, "certificate": STANDARD.encode(&full), "key": STANDARD.encode(&key), "Store": "default"});
    let traefik = json!({"le": {"Account": {"PrivateKey": "AAAA"}, "Certificates": [entry]}, "unused": {"Account": null, "Certificates": null}}).to_string();
    let traefik_1 = json!({"Email": "", "Certificates": [{"Certificate": STANDARD.encode(&full), "Key": STANDARD.encode(&key)}]}).to_string();
    let joined = format!("{}{}{key}", leaf.trim_end(), issuer.trim_end());
    let reversed = format!("{key}{issuer}{leaf}");
    let windows = format!("\u{feff}Bag Attributes\n\n{full}{key}").replace('\n', "\r\n");
    let utf_16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let ders = [&leaf, &issuer, &key].map(|text| der(text));
    let [leaf, issuer, key, full, account] =
        [&leaf, &issuer, &key, &full, &account].map(String::as_bytes);
    let layouts: [(&str, Files<'_>); 13] = [
        (
            "certbot",
            &[
                ("live/s/cert.pem", leaf),
                ("live/s/chain.pem", issuer),
                ("live/s/fullchain.pem", full),
                ("live/s/privkey.pem", key),
                ("live/README", b"text"),
                ("accounts/a/directory/1/private_key.json", b"{}"),
            ],
        ),
        (
            "acme.sh",
            &[
                ("s_ecc/s.cer", leaf),
                ("s_ecc/ca.cer", issuer),
                ("s_ecc/fullchain.cer", full),
                ("s_ecc/s.key", key),
                ("s_ecc/s.conf", b"Le=1"),
                ("ca/a/directory/account.key", account),
            ],
        ),
        (
            "lego",
            &[
                ("certificates/s.crt", full),
                ("certificates/s.issuer.crt", issuer),
                ("certificates/s.key", key),
                ("certificates/s.json", b"{}"),
                ("accounts/a/b/keys/b.key", account),
            ],
        ),
        (
            "acme-companion",
            &[
                ("s.crt", full),
                ("s.key", key),
                ("s.chain.pem", issuer),
                ("s/cert.pem", leaf),
                ("s/key.pem", key),
                (
                    "dhparam.pem",
                    b"-----BEGIN DH PARAMETERS-----\nAAAA\n-----END DH PARAMETERS-----\n",
                ),
            ],
        ),
        (
            "Caddy",
            &[
                ("caddy/certificates/acme-v02/s/s.crt", full),
                ("caddy/certificates/acme-v02/s/s.key", key),
                ("caddy/acme/acme-v02/users/a/a.key", account),
            ],
        ),
        ("Traefik", &[("acme.json", traefik.as_bytes())]),
        ("Traefik 1", &[("acme.json", traefik_1.as_bytes())]),
        (
            "two folders",
            &[
                ("certs/S.CRT", leaf),
                ("certs/s.ca-bundle", issuer),
                ("private/other.key", key),
            ],
        ),
        ("no line break", &[("a.pem", joined.as_bytes())]),
        ("issuer first", &[("a.pem", reversed.as_bytes())]),
        ("byte-order mark", &[("a.pem", windows.as_bytes())]),
        ("UTF-16", &[("a.pem", &utf_16)]),
        (
            "DER",
            &[
                ("a.der", &ders[0]),
                ("b.cer", &ders[1]),
                ("c.key", &ders[2]),
            ],
        ),
    ];
    for (name, files) in layouts {
        let (found, _home) = read(files);
        let chains = Vec::from_iter(
            found
                .bundles
                .iter()
                .map(|bundle| bundle.to_secret_pem().into_bytes()),
        );
        assert!(found.faults.is_empty(), "{name}: {:?}", found.faults);
        assert_eq!(chains, [[full, key].concat()], "{name}");
    }
}

fn openssl(folder: &Path, words: &str) {
    let output = Command::new("openssl")
        .args(words.split(' '))
        .current_dir(folder)
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{words}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
}

#[test]
fn an_unusable_file_is_named_with_its_cause_and_the_others_are_read() {
    let (good, foreign) = (
        issue("R11", HOST, -1..9),
        issue("R11", "other.example.com", -1..9),
    );
    let cut = format!("{}{}", foreign.leaf, &foreign.issuer[..200]);
    let (_, home) = read(&[
        ("good.crt", good.leaf.as_bytes()),
        ("good.key", good.key.as_bytes()),
        ("foreign.crt", foreign.leaf.as_bytes()),
        ("foreign.key", good.key.as_bytes()),
        ("cut.pem", cut.as_bytes()),
        ("empty.pem", b""),
    ]);
    std::os::unix::fs::symlink(".", home.path().join("loop")).unwrap();
    for words in [
        "req -x509 -nodes -newkey rsa:1024 -subj /CN=weak.test -keyout weak.key -out weak.crt",
        "req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-521 -subj /CN=large.test -keyout large.key -out large.crt",
        "req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=java.test -keyout java.tmp -out java.crt",
        "req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:secp256k1 -subj /CN=odd.test -keyout odd.key -out odd.crt",
        "req -x509 -key good.key -subj /CN=client.test -addext extendedKeyUsage=clientAuth -out client.crt",
        "req -x509 -key good.key -subj /CN=old.test -sha1 -CA large.crt -CAkey large.key -out sha1.crt",
        "req -x509 -key good.key -subj /CN=shop.example.com -days 36500 -out placeholder.crt",
        "ec -no_public -in java.tmp -out java.tmp2",
        "pkcs8 -topk8 -nocrypt -in java.tmp2 -out java.key",
        "pkey -in good.key -aes128 -passout pass:secret -out encrypted.key",
        "pkcs12 -export -in good.crt -inkey good.key -passout pass: -out site.pfx",
    ] {
        openssl(home.path(), words);
    }
    let found = folder::read(home.path()).unwrap();
    let mut names = Vec::from_iter(
        found
            .bundles
            .iter()
            .map(|bundle| bundle.leaf.names.concat()),
    );
    names.sort();
    assert_eq!(names, ["java.test", "large.test", HOST, HOST]);
    let chosen = Index::new(&found.bundles).choose(HOST, NOW);
    assert_eq!(
        chosen[0].leaf.issuer, "R11",
        "not the self-signed one that lasts longer"
    );
    let expected = [
        ("client.crt", "not for servers"),
        ("odd.crt", "curve"),
        ("sha1.crt", "SHA-1"),
        ("cut.pem", "cut off"),
        ("empty.pem", "no certificate or key"),
        ("encrypted.key", "encrypted"),
        ("foreign.crt", "no readable private key"),
        ("site.pfx", "PKCS #12"),
        ("weak.crt", "1024 bits"),
    ];
    assert_eq!(found.faults.len(), expected.len(), "{:?}", found.faults);
    for (file, cause) in expected {
        assert!(
            found.faults[&home.path().join(file)].contains(cause),
            "{:?}",
            found.faults
        );
    }
}

#[test]
fn the_valid_certificate_that_lasts_longest_is_chosen() {
    let cases: [(&[_], &str); 6] = [
        (
            &[("expired", HOST, -9..-1), ("valid", HOST, -1..9)],
            "valid",
        ),
        (&[("future", HOST, 1..99), ("valid", HOST, -1..9)], "valid"),
        (
            &[
                ("expired", HOST, -9..-1),
                ("wildcard", "*.example.com", -1..9),
            ],
            "wildcard",
        ),
        (
            &[("longer", HOST, -1..9), ("shorter", HOST, -1..8)],
            "longer",
        ),
        (
            &[("(STAGING) R11", HOST, -1..99), ("valid", HOST, -1..9)],
            "valid",
        ),
        (
            &[
                ("older", HOST, -9..-2),
                ("newer", HOST, -9..-1),
                ("other", "*.com", -1..9),
            ],
            "newer",
        ),
    ];
    for (certificates, expected) in cases {
        let texts = certificates
            .iter()
            .map(|(issuer, host, days)| issue(issuer, host, days.clone()));
        let text: String = texts.map(|one| one.leaf + one.key.as_str()).collect();
        let (found, _home) = read(&[("all.pem", text.as_bytes())]);
        let chosen = Index::new(&found.bundles).choose(HOST, NOW);
        assert_eq!(
            Vec::from_iter(chosen.iter().map(|bundle| bundle.leaf.issuer.as_str())),
            [expected]
        );
    }
}
