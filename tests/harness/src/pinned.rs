//! Hosts of a fleet without a join: a key and a certificate in the data folder, and the entry for the table of hosts.

use std::fs;
use std::net::IpAddr;
use std::path::Path;

use rcgen::{CertificateParams, DnType, KeyPair, PublicKeyData as _};
use serde_json::{Value, json};

/// Writes the files below `data`. Returns the key and the value of the entry of a member without a relay.
///
/// # Panics
/// When the files cannot be made.
#[must_use]
pub fn member(data: &Path, name: &str, address: IpAddr) -> (String, Value) {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let bytes = key.der_bytes()[1..17].try_into().expect("16 bytes");
    let id = format!("{:032x}", u128::from_be_bytes(bytes));
    let names = ["", "*."].map(|start| format!("{start}{id}.fleet.invalid"));
    let mut params = CertificateParams::new(names).expect("names");
    params.distinguished_name.push(DnType::CommonName, &id);
    let certificate = params.self_signed(&key).expect("signed").pem();
    fs::create_dir_all(data.join("fleet")).expect("a folder");
    fs::write(data.join("fleet/host.key"), key.serialize_pem()).expect("written");
    fs::write(data.join("fleet/host.pem"), &certificate).expect("written");
    let entry = json!({"version": 1, "id": id, "name": name, "role": "member", "address": address, "port": 1,
        "certificate": certificate, "joined_at": ""});
    (format!("/muster/fleet/hosts/{name}"), entry)
}
