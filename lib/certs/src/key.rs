//! Pure: A private key as it was found, and whether it belongs to a certificate.

use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::PrivateKeyDer;
use x509_parser::der_parser::parse_der;
use x509_parser::prelude::{FromDer as _, SubjectPublicKeyInfo};

use crate::leaf::{KeyKind, Leaf};
use crate::pem;

/// The start of an RSA public key's encoding has lengths, and its end the exponent. The bytes between are the modulus.
const RSA_MODULUS_MARGIN_BYTES: usize = 16;

pub(crate) struct PrivateKey {
    der: PrivateKeyDer<'static>,
    /// The content of the matching `subjectPublicKey`; `None` for a size or curve that we cannot compute with.
    pub(crate) public: Option<Vec<u8>>,
}

impl PrivateKey {
    /// Reads PKCS #8, PKCS #1 or SEC1.
    pub(crate) fn parse(der: &[u8]) -> Option<Self> {
        let (rest, _) = parse_der(der).ok()?;
        let der = PrivateKeyDer::try_from(&der[..der.len() - rest.len()]).ok()?;
        Some(Self {
            public: public_by_rustls(&der).or_else(|| public_by_curve(der.secret_der())),
            der: der.clone_key(),
        })
    }

    pub(crate) fn matches(&self, leaf: &Leaf) -> bool {
        if let Some(public) = &self.public {
            return *public == leaf.public_key;
        }
        // Such a key, as of P-521 or of 8,192 bits, contains its public half.
        let margin = match leaf.key_kind {
            KeyKind::Rsa => RSA_MODULUS_MARGIN_BYTES,
            KeyKind::Ecdsa | KeyKind::Other => 0,
        };
        let end = leaf.public_key.len().saturating_sub(margin);
        let public = leaf.public_key.get(margin..end).unwrap_or_default();
        let contains = || {
            self.der
                .secret_der()
                .windows(public.len())
                .any(|part| part == public)
        };
        !public.is_empty() && contains()
    }

    pub(crate) fn to_pem(&self) -> String {
        let label = match self.der {
            PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
            PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
            _ => "PRIVATE KEY",
        };
        pem::encode(label, self.der.secret_der())
    }
}

fn public_by_rustls(der: &PrivateKeyDer<'_>) -> Option<Vec<u8>> {
    let key = any_supported_type(der).ok()?;
    let info = key.public_key()?;
    let (_, info) = SubjectPublicKeyInfo::from_der(&info).ok()?;
    Some(info.subject_public_key.data.to_vec())
}

/// For EC keys without their public half, as Java writes them.
fn public_by_curve(der: &[u8]) -> Option<Vec<u8>> {
    use p256::pkcs8::DecodePrivateKey as _;
    let small = p256::SecretKey::from_pkcs8_der(der).ok();
    let large = || p384::SecretKey::from_pkcs8_der(der).ok();
    let point = small.map(|key| key.public_key().to_sec1_bytes());
    let point = point.or_else(|| Some(large()?.public_key().to_sec1_bytes()));
    point.map(Vec::from)
}
