//! The sealing key, which keeps private keys unreadable in the store, its log and its backups. It lives in a file outside
//! the store. A sealed text is the key's id, a colon, and base64 of a nonce and the ChaCha20-Poly1305 ciphertext.

use std::fmt;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use agent::atomic_file;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use catalog::hash::hex;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use ring::rand::{SecureRandom as _, SystemRandom};

/// 128 bits in hexadecimal digits.
const SECRET_CHARS_MIN: usize = 32;
const KEY_BYTES: usize = 32;
const ID_BYTES: usize = 4;

#[derive(Clone, PartialEq, Eq)]
pub struct SealingKey {
    secret: String,
    id: String,
}

#[derive(Debug, thiserror::Error)]
pub enum KeyFileError {
    #[error("read the sealing key {}", .0.display())]
    Read(PathBuf, #[source] io::Error),
    #[error("create the sealing key {}", .0.display())]
    Create(PathBuf, #[source] io::Error),
    #[error("the sealing key {} must be one line of text with at least {SECRET_CHARS_MIN} characters", .0.display())]
    Content(PathBuf),
}

impl KeyFileError {
    #[must_use]
    pub fn hint(&self) -> &'static str {
        "restore the file from your backup; `openssl rand -hex 32` prints a new key"
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SealError {
    #[error("its private key was sealed with the sealing key {sealed}, and this host has {own}")]
    OtherKey { sealed: String, own: String },
    #[error("its sealed private key is damaged")]
    Damaged,
    #[error("the system gave no random numbers")]
    Random,
}

impl SealingKey {
    /// `None` unless the text, without surrounding white space, is one line of sufficient length.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let secret = text.trim();
        let is_line = secret.len() >= SECRET_CHARS_MIN && !secret.contains(char::is_control);
        is_line.then(|| Self {
            secret: secret.to_owned(),
            id: hex(&derive(secret, "id")[..ID_BYTES]),
        })
    }

    pub fn read(path: &Path) -> Result<Self, KeyFileError> {
        let bytes =
            agent::input::read(path).map_err(|error| KeyFileError::Read(path.to_owned(), error))?;
        let text = syntax::textfile::decode(bytes).unwrap_or_default();
        Self::parse(&text).ok_or_else(|| KeyFileError::Content(path.to_owned()))
    }

    /// Creates the file with a random key if it does not exist. Never replaces one.
    pub fn read_or_create(path: &Path) -> Result<Self, KeyFileError> {
        if path.symlink_metadata().is_err() {
            create(path).map_err(|error| KeyFileError::Create(path.to_owned(), error))?;
        }
        Self::read(path)
    }

    /// Names the key without revealing it.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// A secret for another purpose. Every holder of this key derives the same one.
    #[must_use]
    pub fn derive(&self, purpose: &str) -> [u8; KEY_BYTES] {
        derive(&self.secret, purpose)
    }

    pub fn seal(&self, text: &str) -> Result<String, SealError> {
        let mut nonce = [0; NONCE_LEN];
        let filled = SystemRandom::new().fill(&mut nonce);
        filled.map_err(|_| SealError::Random)?;
        let mut bytes = text.as_bytes().to_vec();
        self.cipher()?
            .seal_in_place_append_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::empty(),
                &mut bytes,
            )
            .map_err(|_| SealError::Damaged)?;
        let encoded = STANDARD.encode([&nonce[..], &bytes].concat());
        Ok(format!("{}:{encoded}", self.id))
    }

    pub fn open(&self, sealed: &str) -> Result<String, SealError> {
        let is_id =
            |id: &str| id.len() == 2 * ID_BYTES && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        let parts = sealed.split_once(':').filter(|(id, _)| is_id(id));
        let (id, encoded) = parts.ok_or(SealError::Damaged)?;
        if id != self.id {
            return Err(SealError::OtherKey {
                sealed: id.to_owned(),
                own: self.id.clone(),
            });
        }
        let cipher = self.cipher()?;
        let open = || {
            let mut bytes = STANDARD.decode(encoded).ok()?;
            let (nonce, rest) = bytes.split_at_mut_checked(NONCE_LEN)?;
            let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
            let text = cipher.open_in_place(nonce, Aad::empty(), rest).ok()?;
            String::from_utf8(text.to_vec()).ok()
        };
        open().ok_or(SealError::Damaged)
    }

    fn cipher(&self) -> Result<LessSafeKey, SealError> {
        let key = UnboundKey::new(&CHACHA20_POLY1305, &self.derive("seal"));
        key.map(LessSafeKey::new).map_err(|_| SealError::Damaged)
    }
}

impl fmt::Debug for SealingKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SealingKey({})", self.id)
    }
}

fn derive(secret: &str, purpose: &str) -> [u8; KEY_BYTES] {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
    let mut derived = [0; KEY_BYTES];
    derived.copy_from_slice(hmac::sign(&key, purpose.as_bytes()).as_ref());
    derived
}

/// The file appears complete or not at all, and only its owner can read it.
fn create(path: &Path) -> io::Result<()> {
    let mut secret = [0; KEY_BYTES];
    let filled = SystemRandom::new().fill(&mut secret);
    filled.map_err(|_| io::Error::other(SealError::Random))?;
    let folder = atomic_file::folder_of(path);
    std::fs::create_dir_all(folder)?;
    // A random name, because several processes may create the key at once.
    let mut staged = tempfile::NamedTempFile::new_in(folder)?;
    writeln!(staged, "{}", hex(secret))?;
    atomic_file::commit_new(staged, path)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn key(digit: &str) -> SealingKey {
        SealingKey::parse(&digit.repeat(64)).unwrap()
    }

    #[test]
    fn a_sealed_text_opens_only_unchanged_and_with_its_key() {
        let sealed = key("1").seal("secret").unwrap();
        assert_eq!(key("1").open(&sealed).unwrap(), "secret");
        assert_ne!(sealed, key("1").seal("secret").unwrap());
        assert!(matches!(
            key("2").open(&sealed),
            Err(SealError::OtherKey { .. })
        ));
        for damaged in [&sealed[..sealed.len() - 4], &sealed[..13], "", "x:y"] {
            assert_eq!(key("1").open(damaged), Err(SealError::Damaged), "{damaged}");
        }
    }

    #[test]
    fn a_key_file_is_created_once_and_read_as_an_editor_saves_it() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("a/sealing.key");
        let created = SealingKey::read_or_create(&file).unwrap();
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        let text = std::fs::read_to_string(&file).unwrap();
        std::fs::write(&file, format!("\u{feff}{}\r\n\r\n", text.trim())).unwrap();
        assert_eq!(SealingKey::read_or_create(&file).unwrap(), created);
        assert!(!format!("{created:?}").contains(text.trim()));
        std::fs::write(&file, "").unwrap();
        assert!(matches!(
            SealingKey::read_or_create(&file),
            Err(KeyFileError::Content(_))
        ));
    }
}
