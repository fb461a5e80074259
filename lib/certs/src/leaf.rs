//! Pure: The facts of one X.509 certificate that decide where and when it is served. Verifies no signature.

use catalog::certificate::covers;
use catalog::route::{ANY_HOST, Route};
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::oid_registry as oid;
use x509_parser::prelude::{FromDer as _, X509Certificate, X509Name};
use x509_parser::public_key::PublicKey;

use crate::pem;

/// OpenSSL's security level 2, the default of current systems, refuses shorter keys.
const RSA_BITS_MIN: usize = 2048;
/// How the issuers of Let's Encrypt's staging environment are named. No client trusts them.
const STAGING_ISSUERS: [&str; 2] = ["(STAGING)", "Fake LE"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeyKind {
    Ecdsa,
    Rsa,
    Other,
}

impl KeyKind {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Ecdsa => "ecdsa",
            Self::Rsa => "rsa",
            Self::Other => "other",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leaf {
    pub der: Vec<u8>,
    /// Canonical host names, which no proxy reads as syntax. They may begin with `*.`.
    pub names: Vec<String>,
    /// The issuer's common name, or else its organisation, without control characters.
    pub issuer: String,
    /// Start of validity, in Unix seconds.
    pub not_before: i64,
    /// End of validity, in Unix seconds.
    pub not_after: i64,
    pub key_kind: KeyKind,
    pub is_authority: bool,
    /// The content of `subjectPublicKey`.
    pub(crate) public_key: Vec<u8>,
    /// Why a proxy or its clients refuse it.
    pub(crate) weakness: Option<String>,
    subject: Party,
    signer: Party,
}

/// A subject or an issuer.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Party {
    name: Vec<u8>,
    key_id: Option<Vec<u8>>,
}

impl Leaf {
    /// `None` if this is no certificate.
    #[must_use]
    pub fn parse(der: &[u8]) -> Option<Self> {
        let (rest, parsed) = X509Certificate::from_der(der).ok()?;
        let (mut listed, mut subject_id, mut signer_id) = (Vec::new(), None, None);
        for extension in parsed.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::SubjectAlternativeName(all) => {
                    listed.extend(all.general_names.iter().filter_map(|name| match name {
                        GeneralName::DNSName(name) => Some(*name),
                        _ => None,
                    }));
                }
                ParsedExtension::SubjectKeyIdentifier(id) => subject_id = Some(id.0.to_vec()),
                ParsedExtension::AuthorityKeyIdentifier(id) => {
                    signer_id = id.key_identifier.as_ref().map(|id| id.0.to_vec());
                }
                _ => {}
            }
        }
        if listed.is_empty() {
            // `openssl req -x509` marks a server's certificate as a CA too; the name tells them apart.
            let is_host =
                |name: &&str| !parsed.is_ca() || name.contains('.') || *name == "localhost";
            listed.extend(common_name(parsed.subject()).filter(is_host));
        }
        let hosts = listed.iter().filter_map(|name| Route::new(name, "/").ok());
        let organisation = || parsed.issuer().iter_organization().next()?.as_str().ok();
        let issuer = common_name(parsed.issuer()).or_else(organisation);
        let party = |name: &X509Name<'_>, key_id| Party {
            name: name.as_raw().to_vec(),
            key_id,
        };
        Some(Self {
            der: der[..der.len() - rest.len()].to_vec(),
            names: hosts
                .map(|route| route.host)
                .filter(|host| host != ANY_HOST)
                .collect(),
            issuer: issuer.unwrap_or_default().replace(char::is_control, "?"),
            not_before: parsed.validity().not_before.timestamp(),
            not_after: parsed.validity().not_after.timestamp(),
            key_kind: match parsed.public_key().parsed() {
                Ok(PublicKey::RSA(_)) => KeyKind::Rsa,
                Ok(PublicKey::EC(_)) => KeyKind::Ecdsa,
                _ => KeyKind::Other,
            },
            is_authority: parsed.is_ca(),
            public_key: parsed.public_key().subject_public_key.data.to_vec(),
            weakness: weakness(&parsed),
            subject: party(parsed.subject(), subject_id),
            signer: party(parsed.issuer(), signer_id),
        })
    }

    /// The first certificate of a PEM text.
    #[must_use]
    pub fn from_pem(text: &str) -> Option<Self> {
        Self::parse(
            &pem::blocks(text)
                .find(|block| block.label == pem::CERTIFICATE)?
                .der?,
        )
    }

    #[must_use]
    pub fn to_pem(&self) -> String {
        pem::encode(pem::CERTIFICATE, &self.der)
    }

    #[must_use]
    pub fn covers(&self, host: &str) -> bool {
        self.names.iter().any(|name| covers(name, host))
    }

    #[must_use]
    pub fn is_valid_at(&self, now: i64) -> bool {
        (self.not_before..=self.not_after).contains(&now)
    }

    /// Whether clients may trust its issuer: it is neither self-signed nor from a staging CA.
    #[must_use]
    pub fn may_be_trusted(&self) -> bool {
        !STAGING_ISSUERS
            .iter()
            .any(|mark| self.issuer.starts_with(mark))
            && !self.is_issued_by(self)
    }

    /// The domains that a CA is limited to. `None` if it may also sign for other names or for addresses.
    #[must_use]
    pub fn permitted_domains(&self) -> Option<Vec<String>> {
        let (_, parsed) = X509Certificate::from_der(&self.der).ok()?;
        let constraints = parsed.name_constraints().ok()??.value;
        let excludes_all = |bytes| {
            let mut excluded = constraints.excluded_subtrees.iter().flatten();
            excluded.any(|tree| tree.base == GeneralName::IPAddress(&[0; 32][..bytes]))
        };
        let domains = constraints
            .permitted_subtrees
            .as_ref()?
            .iter()
            .map(|tree| match tree.base {
                GeneralName::DNSName(domain) => Some(domain.to_owned()),
                _ => None,
            });
        let domains: Vec<String> = domains.collect::<Option<_>>()?;
        (excludes_all(8) && excludes_all(32) && !domains.is_empty()).then_some(domains)
    }

    /// Whether it names `other` as its issuer.
    pub(crate) fn is_issued_by(&self, other: &Self) -> bool {
        let ids = self
            .signer
            .key_id
            .as_ref()
            .zip(other.subject.key_id.as_ref());
        self.signer.name == other.subject.name && ids.is_none_or(|(named, own)| named == own)
    }
}

fn common_name<'a>(name: &'a X509Name<'_>) -> Option<&'a str> {
    name.iter_common_name().next()?.as_str().ok()
}

fn weakness(parsed: &X509Certificate<'_>) -> Option<String> {
    if let Ok(PublicKey::RSA(key)) = parsed.public_key().parsed()
        && key.key_size() < RSA_BITS_MIN
    {
        let bits = key.key_size();
        return Some(format!(
            "its RSA key has {bits} bits, and proxies need {RSA_BITS_MIN}"
        ));
    }
    let algorithm = &parsed.public_key().algorithm;
    let curve = algorithm
        .parameters
        .as_ref()
        .and_then(|one| one.as_oid().ok());
    let curves = [
        oid::OID_EC_P256,
        oid::OID_NIST_EC_P384,
        oid::OID_NIST_EC_P521,
    ];
    if algorithm.algorithm == oid::OID_KEY_TYPE_EC_PUBLIC_KEY
        && !curve.is_some_and(|curve| curves.contains(&curve))
    {
        return Some("its curve is not P-256, P-384 or P-521, so clients refuse it".to_owned());
    }
    if let Ok(Some(usage)) = parsed.extended_key_usage()
        && !(usage.value.server_auth || usage.value.any)
    {
        return Some("it is not for servers".to_owned());
    }
    // The last one is ECDSA with SHA-1.
    let weak = [
        oid::OID_PKCS1_MD5WITHRSAENC,
        oid::OID_PKCS1_SHA1WITHRSA,
        oid::OID_SHA1_WITH_RSA,
        x509_parser::der_parser::oid!(1.2.840.10045.4.1),
    ];
    (parsed.subject() != parsed.issuer() && weak.contains(&parsed.signature_algorithm.algorithm))
        .then(|| "it is signed with MD5 or SHA-1, which proxies refuse".to_owned())
}
