//! Pure: muster's own CA for private names, and the stand-in for names without a certificate. The keys are derived from
//! the sealing key and signatures are deterministic (RFC 6979). So all front ends make the same certificates, byte for
//! byte, and nothing is stored.
//!
//! A name therefore has its certificate in the same reload as its route.

use std::collections::{BTreeMap, BTreeSet};

use catalog::certificate::{PRIVATE_DOMAINS, is_private};
use catalog::hash::fnv_1a;
use p256::ecdsa::signature::Signer as _;
use p256::ecdsa::{DerSignature, SigningKey};
use p256::pkcs8::EncodePrivateKey as _;
use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer, KeyUsagePurpose, NameConstraints,
    PKCS_ECDSA_P256_SHA256, SignatureAlgorithm,
};
use ring::digest::{SHA256, digest};
use time::OffsetDateTime;

use crate::bundle::Bundle;
use crate::pem;
use crate::sealing::SealingKey;

/// The common name and issuer of the stand-in.
pub const STAND_IN_ISSUER: &str = "muster stand-in";
/// The CA's common name, before the id of the sealing key.
pub const LOCAL_ISSUER: &str = "muster local CA";

const DAY: i64 = 86_400;
/// All leaves are replaced when a period begins.
const PERIOD_SECONDS: i64 = 120 * DAY;
/// A leaf begins this long before its period, for clients whose clock is behind.
const BACKDATE_SECONDS: i64 = 5 * DAY;
/// Apple's systems refuse more than 398 days.
const LIFETIME_SECONDS: i64 = 365 * DAY;
/// 2020 to 2120, for the CA and the stand-in.
const FIXED_VALIDITY: (i64, i64) = (1_577_836_800, 4_733_510_400);
/// Up to this many names have a leaf each, and a leaf has about this many names. haproxy loads every leaf at each reload.
const LEAVES_MIN: usize = 32;
/// Keeps the PEM of a leaf below 4 KiB, nginx's limit for a word.
const NAMES_BYTES_MAX: usize = 2000;
/// A name's tag and length in DER.
const NAME_HEADER_BYTES: usize = 4;
const SERIAL_BYTES: usize = 16;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("sign a local certificate: {0}")]
pub struct SignError(String);

fn failed(error: impl std::fmt::Display) -> SignError {
    SignError(error.to_string())
}

/// The CA's certificate in PEM. It is valid only for [`PRIVATE_DOMAINS`] and `further`. Subject and key do not depend on
/// `further`, so a copy that is already trusted stays valid for its own domains.
pub fn certificate(key: &SealingKey, further: &[String]) -> Result<String, SignError> {
    let further = further.iter().map(String::as_str);
    let domains = BTreeSet::from_iter(further.chain(PRIVATE_DOMAINS));
    let domains = Vec::from_iter(domains.into_iter().map(str::to_owned));
    let mut params = authority_params(key, &domains)?;
    let addresses = [
        CidrSubnet::V4([0; 4], [0; 4]),
        CidrSubnet::V6([0; 16], [0; 16]),
    ];
    params.name_constraints = Some(NameConstraints {
        permitted_subtrees: domains.into_iter().map(GeneralSubtree::DnsName).collect(),
        excluded_subtrees: addresses.map(GeneralSubtree::IpAddress).into(),
    });
    let signed = params.self_signed(&Key::derive(key, "authority")?);
    Ok(pem::encode(pem::CERTIFICATE, signed.map_err(failed)?.der()))
}

/// Whether a local CA's certificate belongs to the sealing key with this id.
#[must_use]
pub fn is_of_key(pem: &str, id: &str) -> bool {
    crate::leaf::Leaf::from_pem(pem)
        .is_some_and(|authority| authority.issuer == format!("{LOCAL_ISSUER} {id}"))
}

/// A certificate of one name for a server outside the proxy, followed by `issuer`, the CA's certificate. It has a key of its
/// own, because the key of the proxy's leaves would let that server pose as every other private name.
pub fn exported(key: &SealingKey, issuer: &str, name: &str, now: i64) -> Result<Bundle, SignError> {
    let authority = Authority {
        leaf_key: Key::derive(key, &format!("exported {name}"))?,
        ..Authority::new(key)?
    };
    let names = [name.to_owned()];
    let leaf = authority.sign("muster exported certificate", &names, period(now).0)?;
    let chain = format!("{}{issuer}", leaf.chain);
    Bundle::from_pem(&chain, leaf.secret_key_pem(), LOCAL_ISSUER).map_err(failed)
}

/// Signs leaves. They all have one key, which is not the CA's.
pub(crate) struct Authority {
    issuer: Issuer<'static, Key>,
    leaf_key: Key,
}

impl Authority {
    pub(crate) fn new(key: &SealingKey) -> Result<Self, SignError> {
        Ok(Self {
            issuer: Issuer::new(authority_params(key, &[])?, Key::derive(key, "authority")?),
            leaf_key: Key::derive(key, "leaf")?,
        })
    }

    /// The leaf of the period that begins at `start`.
    pub(crate) fn leaf(&self, names: &[String], start: i64) -> Result<Bundle, SignError> {
        self.sign("muster local certificate", names, start)
    }

    fn sign(&self, subject: &str, names: &[String], start: i64) -> Result<Bundle, SignError> {
        let begin = start - BACKDATE_SECONDS;
        let validity = (begin, begin + LIFETIME_SECONDS);
        let mut params = leaf_params(subject, names, validity)?;
        params.use_authority_key_identifier_extension = true;
        let signed = params.signed_by(&self.leaf_key, &self.issuer);
        self.bundle(&signed.map_err(failed)?)
    }

    /// A self-signed certificate that no client accepts.
    pub(crate) fn stand_in(&self) -> Result<Bundle, SignError> {
        let names = ["stand-in.invalid".to_owned()];
        let params = leaf_params(STAND_IN_ISSUER, &names, FIXED_VALIDITY)?;
        self.bundle(&params.self_signed(&self.leaf_key).map_err(failed)?)
    }

    fn bundle(&self, signed: &rcgen::Certificate) -> Result<Bundle, SignError> {
        let chain = pem::encode(pem::CERTIFICATE, signed.der());
        Bundle::from_pem(&chain, &self.leaf_key.pem, LOCAL_ISSUER).map_err(failed)
    }
}

/// The start of the period that contains `now`, and of the next one.
pub(crate) fn period(now: i64) -> (i64, i64) {
    let start = now - now.rem_euclid(PERIOD_SECONDS);
    (start, start + PERIOD_SECONDS)
}

/// Divides names among leaves, so that a new name usually changes one leaf. Names of further domains stay apart from the
/// others: a client that trusts an earlier copy of the CA refuses their whole leaf.
pub(crate) fn groups(names: &[&str]) -> Vec<Vec<String>> {
    let count = (names.len() / LEAVES_MIN).next_power_of_two();
    let mut buckets: BTreeMap<_, Vec<Vec<String>>> = BTreeMap::new();
    for (at, name) in names.iter().enumerate() {
        let bucket = match names.len() <= LEAVES_MIN {
            true => at as u64,
            false => fnv_1a(name.bytes()) % count.max(LEAVES_MIN) as u64,
        };
        let groups = buckets.entry((is_private(name, &[]), bucket)).or_default();
        let fits = |group: &[String]| {
            let sizes = group.iter().map(|one| one.len() + NAME_HEADER_BYTES);
            sizes.sum::<usize>() + name.len() <= NAMES_BYTES_MAX
        };
        match groups.last_mut() {
            Some(group) if fits(group) => group.push((*name).to_owned()),
            _ => groups.push(vec![(*name).to_owned()]),
        }
    }
    buckets.into_values().flatten().collect()
}

fn authority_params(key: &SealingKey, domains: &[String]) -> Result<CertificateParams, SignError> {
    let subject = format!("{LOCAL_ISSUER} {}", key.id());
    let mut params = params(&subject, domains, FIXED_VALIDITY)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    Ok(params)
}

fn leaf_params(
    subject: &str,
    names: &[String],
    validity: (i64, i64),
) -> Result<CertificateParams, SignError> {
    let mut params = params(subject, names, validity)?;
    let names = names.iter().map(|name| name.as_str().try_into());
    let names = names.map(|name| name.map(rcgen::SanType::DnsName));
    params.subject_alt_names = names.collect::<Result<_, _>>().map_err(failed)?;
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    Ok(params)
}

fn params(
    subject: &str,
    names: &[String],
    (begin, end): (i64, i64),
) -> Result<CertificateParams, SignError> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, subject);
    params.not_before = OffsetDateTime::from_unix_timestamp(begin).map_err(failed)?;
    params.not_after = OffsetDateTime::from_unix_timestamp(end).map_err(failed)?;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    // Firefox refuses two certificates with one issuer and serial number.
    let content = format!("{subject} {begin} {}", names.join(" "));
    let hash = digest(&SHA256, content.as_bytes());
    params.serial_number = Some(hash.as_ref()[..SERIAL_BYTES].to_vec().into());
    Ok(params)
}

struct Key {
    secret: SigningKey,
    public: Vec<u8>,
    pem: String,
}

impl Key {
    fn derive(key: &SealingKey, purpose: &str) -> Result<Self, SignError> {
        // One in 2^32 values is no scalar of the curve.
        let mut tries = (0..8).map(|at| key.derive(&format!("{purpose} {at}")));
        let secret = tries.find_map(|bytes| SigningKey::from_slice(&bytes).ok());
        let secret = secret.ok_or_else(|| failed("the sealing key gives no signing key"))?;
        let point = secret.verifying_key().to_sec1_point(false);
        let der = secret.to_pkcs8_der().map_err(failed)?;
        Ok(Self {
            public: point.as_bytes().to_vec(),
            pem: pem::encode("PRIVATE KEY", der.as_bytes()),
            secret,
        })
    }
}

impl rcgen::PublicKeyData for Key {
    fn der_bytes(&self) -> &[u8] {
        &self.public
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

impl rcgen::SigningKey for Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        let signature: Result<DerSignature, _> = self.secret.try_sign(message);
        let signature = signature.map_err(|_| rcgen::Error::RingUnspecified)?;
        Ok(signature.as_bytes().to_vec())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustls::client::WebPkiServerVerifier;
    use rustls::client::danger::ServerCertVerifier as _;
    use rustls::pki_types::UnixTime;

    use super::*;
    use crate::leaf::Leaf;

    const NOW: i64 = 1_800_000_000;

    fn key(digit: &str) -> SealingKey {
        SealingKey::parse(&digit.repeat(64)).unwrap()
    }

    fn is_accepted(authority: &str, host: &str, now: i64) -> bool {
        let signer = Authority::new(&key("1")).unwrap();
        let bundle = signer.leaf(&[host.to_owned()], period(NOW).0).unwrap();
        let mut roots = rustls::RootCertStore::empty();
        let root = Leaf::from_pem(authority).unwrap();
        roots.add(root.der.into()).unwrap();
        let provider = transport::tls::crypto_provider();
        let verifier = WebPkiServerVerifier::builder_with_provider(roots.into(), provider.into());
        let now = UnixTime::since_unix_epoch(Duration::from_secs(now.cast_unsigned()));
        let (leaf, name) = (bundle.leaf.der.into(), host.try_into().unwrap());
        let verifier = verifier.build().unwrap();
        let verdict = verifier.verify_server_cert(&leaf, &[], &name, &[], now);
        verdict.is_ok()
    }

    #[test]
    fn the_authority_is_valid_only_for_private_domains() {
        let plain = certificate(&key("1"), &[]).unwrap();
        let wider = certificate(&key("1"), &["lan".to_owned()]).unwrap();
        let other = certificate(&key("2"), &[]).unwrap();
        for (authority, host, expected) in [
            (&plain, "localhost", true),
            (&plain, "a.home.arpa", true),
            (&plain, "nas.lan", false),
            (&wider, "nas.lan", true),
            (&wider, "a.test", true),
            (&wider, "example.com", false),
            (&other, "localhost", false),
        ] {
            assert_eq!(is_accepted(authority, host, NOW), expected, "{host}");
        }
    }

    #[test]
    fn a_leaf_is_valid_around_its_whole_period_and_for_at_most_398_days() {
        let authority = certificate(&key("1"), &[]).unwrap();
        let (start, next) = period(NOW);
        assert!(is_accepted(&authority, "a.test", start - DAY));
        assert!(is_accepted(&authority, "a.test", next + 200 * DAY));
        assert!(!is_accepted(&authority, "a.test", start + 390 * DAY));
    }

    #[test]
    fn one_sealing_key_always_gives_the_same_bytes() {
        let make = || {
            let signer = Authority::new(&key("1")).unwrap();
            let leaf = signer.leaf(&["*.a.test".to_owned()], 0);
            (certificate(&key("1"), &[]), leaf, signer.stand_in())
        };
        assert_eq!(make(), make());
    }

    #[test]
    fn many_names_share_few_leaves_that_fit_into_a_word_of_nginx() {
        let divide = |count: usize, label: &str| {
            let names = Vec::from_iter((0..count).map(|at| format!("{label}{at}.test")));
            groups(&Vec::from_iter(names.iter().map(String::as_str)))
        };
        assert_eq!(divide(32, "a").len(), 32);
        let (before, after) = (divide(1000, "a"), divide(1001, "a"));
        assert_eq!((before.len(), before.concat().len()), (32, 1000));
        assert_eq!(after.iter().filter(|one| !before.contains(one)).count(), 1);
        let long = divide(1000, &format!("{0}.{0}.{0}.a", "a".repeat(63)));
        let largest = long.iter().max_by_key(|group| group.concat().len());
        let leaf = Authority::new(&key("1")).unwrap().leaf(largest.unwrap(), 0);
        assert!(leaf.unwrap().chain.len() < 4000);
    }

    #[test]
    fn an_exported_certificate_is_stable_and_shares_its_key_with_no_other() {
        let issuer = certificate(&key("1"), &[]).unwrap();
        let export = |name: &str, now| exported(&key("1"), &issuer, name, now).unwrap();
        let first = export("mqtt.test", PERIOD_SECONDS);
        assert!(first.chain.ends_with(&issuer) && first.leaf.names == ["mqtt.test"]);
        assert_eq!(export("mqtt.test", PERIOD_SECONDS + DAY), first);
        assert_ne!(export("mqtt.test", 2 * PERIOD_SECONDS), first);
        let of_proxy = Authority::new(&key("1")).unwrap().stand_in().unwrap();
        for other in [export("mail.test", PERIOD_SECONDS), of_proxy] {
            assert_ne!(other.secret_key_pem(), first.secret_key_pem());
        }
    }
}
