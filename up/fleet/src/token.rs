//! The token that `muster invite` prints: whom to ask, how to recognise them, and the secret.
//!
//! `muster1_`, then URL-safe base64 of: the fleet's id, the role, the secret, each contact (host id, port, address length,
//! address), and a checksum, which tells a damaged token from a wrong one.

use std::net::{IpAddr, SocketAddr};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use catalog::fleet::HOST_ID_BYTES;
use catalog::fleet::Role;
pub(crate) use catalog::hash::hex;
use ring::digest::{SHA256, digest};

const PREFIX: &str = "muster1_";
pub(crate) const FLEET_ID_BYTES: usize = 8;
pub(crate) const SECRET_BYTES: usize = 16;
const CHECKSUM_BYTES: usize = 4;

/// A member that a joining host may ask.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contact {
    pub id: String,
    pub socket: SocketAddr,
}

#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    /// Hex.
    pub fleet: String,
    pub role: Role,
    /// Hex.
    pub secret: String,
    pub contacts: Vec<Contact>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("this is not a token: a token begins with {PREFIX}")]
    NoToken,
    #[error("the token was made by another version of muster")]
    Version,
    #[error("the token is cut off or mistyped")]
    Damaged,
}

impl Token {
    #[must_use]
    pub fn encode(&self) -> String {
        let mut bytes = unhex(&self.fleet);
        bytes.push(u8::from(self.role == Role::Member));
        bytes.extend(unhex(&self.secret));
        for contact in &self.contacts {
            bytes.extend(unhex(&contact.id));
            bytes.extend(contact.socket.port().to_be_bytes());
            match contact.socket.ip() {
                IpAddr::V4(ip) => bytes.extend([4].into_iter().chain(ip.octets())),
                IpAddr::V6(ip) => bytes.extend([16].into_iter().chain(ip.octets())),
            }
        }
        let checksum = digest(&SHA256, &bytes);
        bytes.extend(&checksum.as_ref()[..CHECKSUM_BYTES]);
        format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }

    /// Ignores white space, as from a wrapped line, and quotes.
    pub fn parse(text: &str) -> Result<Self, TokenError> {
        let is_noise = |one: char| one.is_whitespace() || ['"', '\'', '\u{feff}'].contains(&one);
        let text = text.replace(is_noise, "");
        let Some(encoded) = text.strip_prefix(PREFIX) else {
            let version = text
                .strip_prefix("muster")
                .and_then(|rest| rest.split_once('_'));
            let is_token = version.is_some_and(|(number, _)| number.parse::<u8>().is_ok());
            return Err(if is_token {
                TokenError::Version
            } else {
                TokenError::NoToken
            });
        };
        let bytes = URL_SAFE_NO_PAD.decode(encoded).ok();
        bytes
            .and_then(|bytes| Self::decode(&bytes))
            .ok_or(TokenError::Damaged)
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (mut rest, checksum) = bytes.split_last_chunk::<CHECKSUM_BYTES>()?;
        if !digest(&SHA256, rest).as_ref().starts_with(checksum) {
            return None;
        }
        let fleet = hex(rest.split_off(..FLEET_ID_BYTES)?);
        let role = match rest.split_off_first()? {
            1 => Role::Member,
            _ => Role::Worker,
        };
        let secret = hex(rest.split_off(..SECRET_BYTES)?);
        let mut contacts = Vec::new();
        while !rest.is_empty() {
            let id = hex(rest.split_off(..HOST_ID_BYTES)?);
            let port = u16::from_be_bytes(rest.split_off(..2)?.try_into().ok()?);
            let ip = match rest.split_off_first()? {
                4 => IpAddr::from(<[u8; 4]>::try_from(rest.split_off(..4)?).ok()?),
                _ => IpAddr::from(<[u8; 16]>::try_from(rest.split_off(..16)?).ok()?),
            };
            let socket = SocketAddr::new(ip, port);
            contacts.push(Contact { id, socket });
        }
        (!contacts.is_empty()).then_some(Self {
            fleet,
            role,
            secret,
            contacts,
        })
    }

    /// The id of its invitation.
    #[must_use]
    pub fn id(&self) -> String {
        invitation_id(&self.secret)
    }
}

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Token({})", self.id())
    }
}

/// Names an invitation without revealing its secret.
#[must_use]
pub(crate) fn invitation_id(secret: &str) -> String {
    hex(&digest(&SHA256, secret.as_bytes()).as_ref()[..4])
}

pub(crate) fn unhex(text: &str) -> Vec<u8> {
    hex::decode(text).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token() -> Token {
        let contact = |id: &str, socket: &str| Contact {
            id: id.repeat(HOST_ID_BYTES),
            socket: socket.parse().unwrap(),
        };
        Token {
            fleet: "01".repeat(FLEET_ID_BYTES),
            role: Role::Worker,
            secret: "fe".repeat(SECRET_BYTES),
            contacts: vec![contact("a1", "10.0.0.1:4380"), contact("b2", "[fd00::2]:9")],
        }
    }

    #[test]
    fn a_token_is_read_also_when_wrapped_or_quoted() {
        let text = token().encode();
        let wrapped = format!("\u{feff}'{}\r\n  {}'\r\n", &text[..40], &text[40..]);
        for text in [text, wrapped] {
            assert_eq!(Token::parse(&text), Ok(token()));
        }
    }

    #[test]
    fn every_cut_and_every_changed_character_is_noticed() {
        let text = token().encode();
        for at in PREFIX.len()..text.len() {
            let other = if &text[at..=at] == "A" { "B" } else { "A" };
            let changed = format!("{}{other}{}", &text[..at], &text[at + 1..]);
            for bad in [&text[..at], &changed] {
                assert_eq!(Token::parse(bad), Err(TokenError::Damaged), "{bad}");
            }
        }
    }

    #[test]
    fn other_texts_are_told_from_tokens_of_other_versions() {
        assert_eq!(Token::parse("SWMTKN-1-abc"), Err(TokenError::NoToken));
        assert_eq!(Token::parse("muster2_abc"), Err(TokenError::Version));
    }
}
