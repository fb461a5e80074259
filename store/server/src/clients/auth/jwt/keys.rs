//! Loads JWT keys from files.
//! Signs and verifies tokens with them.

use std::ops::RangeInclusive;
use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use jsonwebtoken::jwk::{AlgorithmParameters, Jwk};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, EncodingKey, Header, Validation};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::JwtError;
use super::es512::{self, Es512};
use crate::config::auth::JwtConfig;

/// With a modulus of another size, the `rsa` crate would sign tokens and then refuse each of them.
const RSA_BYTES: RangeInclusive<usize> = 128..=1024;

/// The keys for one signing method.
pub(super) enum Keys {
    /// A method that `jsonwebtoken` supports.
    Common {
        method: Algorithm,
        /// `None` if the store only verifies tokens.
        signing_key: Option<EncodingKey>,
        verifying_key: DecodingKey,
    },
    Es512(Box<Es512>),
}

impl Keys {
    pub(super) fn load(config: &JwtConfig) -> Result<Self, JwtError> {
        if config.method == es512::METHOD {
            return Ok(Self::Es512(Box::new(Es512::load(config)?)));
        }
        let method: Algorithm = config.method.parse().map_err(|_| JwtError::Method {
            method: config.method.clone(),
        })?;
        let signing_key = match &config.private_key {
            Some(path) => Some(key(config, path, |bytes| private_key(method, bytes))?),
            None => None,
        };
        let derived = match &signing_key {
            Some(signing_key) => Some(Jwk::from_encoding_key(signing_key, method).map_err(
                |source| JwtError::Key {
                    path: config.private_key.clone().unwrap_or_default(),
                    method: config.method.clone(),
                    source,
                },
            )?),
            None => None,
        };
        let public = match &config.public_key {
            // The HS methods sign and verify with the same secret.
            Some(path) if !is_shared(method) => {
                Some(key(config, path, |bytes| public_key(method, bytes))?)
            }
            _ => None,
        };
        if method.family() == AlgorithmFamily::Rsa {
            let of_public = |key| Jwk::from_decoding_key(key, None).ok();
            let mut all = (public.iter().map(of_public)).chain(derived.clone().map(Some));
            if !all.all(|jwk| jwk.as_ref().is_some_and(has_usable_size)) {
                return Err(JwtError::RsaSize);
            }
        }
        let verifying_key = match (public, derived) {
            (Some(public), Some(derived)) => {
                let same = Jwk::from_decoding_key(&public, Some(method))
                    .is_ok_and(|jwk| jwk.algorithm == derived.algorithm);
                if !same {
                    return Err(JwtError::Mismatch);
                }
                public
            }
            (Some(public), None) => public,
            (None, Some(derived)) => {
                DecodingKey::from_jwk(&derived).map_err(|_| JwtError::Mismatch)?
            }
            (None, None) => return Err(JwtError::Missing),
        };
        Ok(Self::Common {
            method,
            signing_key,
            verifying_key,
        })
    }

    /// A signed token; `None` without a private key.
    pub(super) fn sign(&self, claims: &impl Serialize) -> Option<String> {
        match self {
            Self::Common {
                method,
                signing_key,
                ..
            } => jsonwebtoken::encode(&Header::new(*method), claims, signing_key.as_ref()?).ok(),
            Self::Es512(keys) => keys.sign(claims),
        }
    }

    /// Returns the claims if the signature is valid. The caller checks the validity period.
    pub(super) fn claims<C: DeserializeOwned>(&self, token: &str) -> Option<C> {
        match self {
            Self::Common {
                method,
                verifying_key,
                ..
            } => {
                let mut validation = Validation::new(*method);
                validation.validate_exp = false;
                validation.required_spec_claims.clear();
                validation.validate_aud = false;
                let token = jsonwebtoken::decode(token, verifying_key, &validation);
                token.ok().map(|token| token.claims)
            }
            Self::Es512(keys) => keys.claims(token),
        }
    }
}

const fn is_shared(method: Algorithm) -> bool {
    matches!(
        method,
        Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512
    )
}

fn has_usable_size(key: &Jwk) -> bool {
    let AlgorithmParameters::RSA(parameters) = &key.algorithm else {
        return false;
    };
    let modulus = URL_SAFE_NO_PAD.decode(&parameters.n);
    modulus.is_ok_and(|modulus| RSA_BYTES.contains(&modulus.len()))
}

/// Reads a key from its file.
pub(super) fn key<K>(
    config: &JwtConfig,
    path: &PathBuf,
    parse: impl FnOnce(&[u8]) -> jsonwebtoken::errors::Result<K>,
) -> Result<K, JwtError> {
    let bytes = agent::input::read(path).map_err(|source| JwtError::Read {
        path: path.clone(),
        source,
    })?;
    if bytes.is_empty() {
        return Err(JwtError::Missing);
    }
    parse(&bytes).map_err(|source| JwtError::Key {
        path: path.clone(),
        method: config.method.clone(),
        source,
    })
}

fn private_key(method: Algorithm, bytes: &[u8]) -> jsonwebtoken::errors::Result<EncodingKey> {
    use Algorithm as A;
    match method {
        A::RS256 | A::RS384 | A::RS512 | A::PS256 | A::PS384 | A::PS512 => {
            EncodingKey::from_rsa_pem(bytes)
        }
        A::ES256 => curve_key(P256, bytes),
        A::ES384 => curve_key(P384, bytes),
        A::EdDSA => EncodingKey::from_ed_pem(bytes),
        _ => EncodingKey::from_secret(bytes),
    }
}

fn public_key(method: Algorithm, bytes: &[u8]) -> jsonwebtoken::errors::Result<DecodingKey> {
    use Algorithm as A;
    match method {
        A::ES256 | A::ES384 => DecodingKey::from_ec_pem(bytes),
        A::EdDSA => DecodingKey::from_ed_pem(bytes),
        _ => DecodingKey::from_rsa_pem(bytes),
    }
}

/// `AlgorithmIdentifier` of a key on a curve: ecPublicKey, then the curve.
const P256: &[u8] = &[
    0x30, 0x13, 6, 7, 0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1, 6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1,
    7,
];
const P384: &[u8] = &[
    0x30, 0x10, 6, 7, 0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1, 6, 5, 0x2b, 0x81, 4, 0, 0x22,
];
pub(super) const P521: &[u8] = &[
    0x30, 0x10, 6, 7, 0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1, 6, 5, 0x2b, 0x81, 4, 0, 0x23,
];

/// Parses an EC private key in SEC 1 or PKCS#8 format.
pub(super) fn curve_key(curve: &[u8], pem: &[u8]) -> jsonwebtoken::errors::Result<EncodingKey> {
    match sec1_to_pkcs8(curve, pem) {
        Some(der) => Ok(EncodingKey::from_ec_der(&der)),
        None => EncodingKey::from_ec_pem(pem),
    }
}

/// Converts SEC 1, which OpenSSL writes, to PKCS#8, which `jsonwebtoken` reads. PKCS#8 adds an envelope that names the
/// curve (RFC 5208, RFC 5915).
fn sec1_to_pkcs8(curve: &[u8], pem: &[u8]) -> Option<Vec<u8>> {
    const BEGIN: &str = "-----BEGIN EC PRIVATE KEY-----";
    const END: &str = "-----END EC PRIVATE KEY-----";
    let text = std::str::from_utf8(pem).ok()?;
    let (_, rest) = text.split_once(BEGIN)?;
    let (body, _) = rest.split_once(END)?;
    let body: String = body.split_whitespace().collect();
    let sec1 = STANDARD.decode(body).ok()?;
    let version: &[u8] = &[2, 1, 0];
    let content = [version, curve, &der(0x04, &sec1)].concat();
    Some(der(0x30, &content))
}

/// A DER value of less than 64 KiB.
fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    let [high, low] = u16::try_from(content.len())
        .unwrap_or(u16::MAX)
        .to_be_bytes();
    let head = match (high, low) {
        (0, 0..=0x7f) => vec![tag, low],
        (0, _) => vec![tag, 0x81, low],
        _ => vec![tag, 0x82, high, low],
    };
    [&head, content].concat()
}
