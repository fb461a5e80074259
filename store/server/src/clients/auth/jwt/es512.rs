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
    signing_key: Option<SigningKey>,
    verifying_key: VerifyingKey,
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
        let signing_key =
            private.map(|path| key(config, path, |pem| to_signing_key(&curve_key(P521, pem)?)));
        let public = config.public_key.as_ref();
        let configured = public.map(|path| {
            key(config, path, |pem| {
                to_verifying_key(&DecodingKey::from_ec_pem(pem)?)
            })
        });
        let (signing_key, configured) = (signing_key.transpose()?, configured.transpose()?);
        let point = |key: &VerifyingKey| key.to_sec1_point(false);
        let verifying_key = match (signing_key.as_ref().map(VerifyingKey::from), configured) {
            (Some(own), Some(configured)) if point(&own) != point(&configured) => {
                return Err(JwtError::Mismatch);
            }
            (Some(verifying_key), _) | (None, Some(verifying_key)) => verifying_key,
            (None, None) => return Err(JwtError::Missing),
        };
        Ok(Self {
            signing_key,
            verifying_key,
        })
    }

    pub(super) fn sign(&self, claims: &impl Serialize) -> Option<String> {
        let signing_key = self.signing_key.as_ref()?;
        let head = Head {
            alg: METHOD,
            typ: "JWT",
        };
        let (head, claims) = (
            serde_json::to_vec(&head).ok()?,
            serde_json::to_vec(claims).ok()?,
        );
        let signed = format!("{}.{}", BASE64.encode(head), BASE64.encode(claims));
        let signature: Signature = signing_key.try_sign(signed.as_bytes()).ok()?;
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
        self.verifying_key
            .verify(signed.as_bytes(), &signature)
            .ok()?;
        serde_json::from_slice(&BASE64.decode(claims).ok()?).ok()
    }
}

fn to_signing_key(key: &EncodingKey) -> jsonwebtoken::errors::Result<SigningKey> {
    let secret = SecretKey::from_pkcs8_der(key.as_bytes());
    let signing_key = secret
        .ok()
        .and_then(|key| SigningKey::from_bytes(&key.to_bytes()).ok());
    signing_key.ok_or_else(|| ErrorKind::InvalidEcdsaKey.into())
}

fn to_verifying_key(key: &DecodingKey) -> jsonwebtoken::errors::Result<VerifyingKey> {
    let verifying_key = VerifyingKey::from_sec1_bytes(key.try_get_as_bytes()?);
    verifying_key.map_err(|_| ErrorKind::InvalidEcdsaKey.into())
}
