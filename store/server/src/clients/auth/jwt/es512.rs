//! ES512 tokens: ECDSA on P-521 with SHA-512 (RFC 7518, section 3.4).
//! Implemented here because etcd supports this method and `jsonwebtoken` does not.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{DecodingKey, EncodingKey};
use p521::SecretKey;
use p521::ecdsa::signature::{Signer as _, Verifier as _};
use p521::ecdsa::{Signature, SigningKey, VerifyingKey};
use p521::pkcs8::DecodePrivateKey as _;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::JwtError;
use super::keys::{P521, curve_key, key};
use crate::config::auth::JwtConfig;

/// The name used in the flag and in the token header.
pub(super) const METHOD: &str = "ES512";

pub(super) struct Es512 {
    /// `None` if the store only verifies tokens.
    signs: Option<SigningKey>,
    checks: VerifyingKey,
}

/// The JWT header.
#[derive(Serialize, Deserialize)]
struct Head<'t> {
    alg: &'t str,
    #[serde(default)]
    typ: &'t str,
}

impl Es512 {
    pub(super) fn load(config: &JwtConfig) -> Result<Self, JwtError> {
        let private = config.private_key.as_ref();
        let signs = private.map(|path| key(config, path, |pem| signing(&curve_key(P521, pem)?)));
        let public = config.public_key.as_ref();
        let given = public.map(|path| {
            key(config, path, |pem| {
                checking(&DecodingKey::from_ec_pem(pem)?)
            })
        });
        let (signs, given) = (signs.transpose()?, given.transpose()?);
        let point = |key: &VerifyingKey| key.to_encoded_point(false);
        let checks = match (signs.as_ref().map(VerifyingKey::from), given) {
            (Some(own), Some(given)) if point(&own) != point(&given) => {
                return Err(JwtError::Mismatch);
            }
            (Some(checks), _) | (None, Some(checks)) => checks,
            (None, None) => return Err(JwtError::Missing),
        };
        Ok(Self { signs, checks })
    }

    pub(super) fn sign(&self, claims: &impl Serialize) -> Option<String> {
        let signs = self.signs.as_ref()?;
        let head = Head {
            alg: METHOD,
            typ: "JWT",
        };
        let (head, claims) = (
            serde_json::to_vec(&head).ok()?,
            serde_json::to_vec(claims).ok()?,
        );
        let signed = format!("{}.{}", BASE64.encode(head), BASE64.encode(claims));
        let signature: Signature = signs.try_sign(signed.as_bytes()).ok()?;
        Some(format!("{signed}.{}", BASE64.encode(signature.to_bytes())))
    }

    pub(super) fn claims<C: DeserializeOwned>(&self, token: &str) -> Option<C> {
        let (signed, signature) = token.rsplit_once('.')?;
        let (head, claims) = signed.split_once('.')?;
        let head = BASE64.decode(head).ok()?;
        if serde_json::from_slice::<Head<'_>>(&head).ok()?.alg != METHOD {
            return None;
        }
        let signature = Signature::from_slice(&BASE64.decode(signature).ok()?).ok()?;
        self.checks.verify(signed.as_bytes(), &signature).ok()?;
        serde_json::from_slice(&BASE64.decode(claims).ok()?).ok()
    }
}

fn signing(key: &EncodingKey) -> jsonwebtoken::errors::Result<SigningKey> {
    let secret = SecretKey::from_pkcs8_der(key.as_bytes());
    let signs = secret
        .ok()
        .and_then(|key| SigningKey::from_bytes(&key.to_bytes()).ok());
    signs.ok_or_else(|| ErrorKind::InvalidEcdsaKey.into())
}

fn checking(key: &DecodingKey) -> jsonwebtoken::errors::Result<VerifyingKey> {
    let checks = VerifyingKey::from_sec1_bytes(key.try_get_as_bytes()?);
    checks.map_err(|_| ErrorKind::InvalidEcdsaKey.into())
}
