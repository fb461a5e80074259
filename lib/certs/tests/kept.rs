//! What earlier versions stored still opens, and their sealing key still gives the CA that users have trusted.
//! `kept/` has a folder for each format version.

#![expect(clippy::unwrap_used, reason = "a fault in a test ends it")]

use catalog::certificate::Stored;
use catalog::certificate::order::{Account, Order};
use certs::{Bundle, SealingKey, Supply};
use serde_json::{Value, json};

fn key() -> SealingKey {
    SealingKey::parse(include_str!("kept/1/test-secret.txt")).unwrap()
}

#[test]
fn a_certificate_of_version_1_opens() {
    let stored: Stored = serde_json::from_str(include_str!("kept/1/certificate.json")).unwrap();
    let bundle = Bundle::open(&stored, &key(), "kept").unwrap();
    assert_eq!(bundle.leaf.names, ["kept.example.com"]);
}

#[test]
fn a_sealing_key_gives_the_same_local_ca_as_in_version_1() {
    let authority = certs::authority::certificate(&key(), &[]).unwrap();
    assert_eq!(authority, include_str!("kept/1/authority.pem"));
}

/// Hosts of two versions must serve the same bytes. The file has the id and the chain of each certificate that version 0.6 signed
/// at that time, and an id also covers the private key.
#[test]
fn the_local_ca_signs_the_same_certificates_as_in_version_1() {
    let now = 1_800_000_000;
    let supply = Supply::new(Some(key()), Vec::new());
    let signed = supply.sign(&["*.kept.test", "kept.localhost"], now);
    let signed = signed.unwrap().unwrap();
    let issuer = include_str!("kept/1/authority.pem");
    let exported = certs::authority::exported(&key(), issuer, "mqtt.test", now).unwrap();
    let of_proxy = signed.leaves.iter().chain([&signed.stand_in]);
    let bundles = of_proxy.map(|bundle| &**bundle).chain([&exported]);
    let lines = bundles.flat_map(|bundle| [&*bundle.id, "\n", &bundle.chain]);
    assert_eq!(
        lines.collect::<String>(),
        include_str!("kept/1/local-certificates.txt")
    );
}

#[test]
fn an_order_and_an_account_of_version_1_keep_every_field() {
    let texts = [
        include_str!("kept/1/order.json"),
        include_str!("kept/1/account.json"),
    ];
    let order: Order = serde_json::from_str(texts[0]).unwrap();
    let account: Account = serde_json::from_str(texts[1]).unwrap();
    for (text, read) in texts.into_iter().zip([json!(order), json!(account)]) {
        let kept: Value = serde_json::from_str(text).unwrap();
        for (field, value) in kept.as_object().unwrap() {
            assert_eq!(&read[field], value, "{field}");
        }
    }
}
