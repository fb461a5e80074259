//! Decrypts values in the format of the `crypt` tool: gzip inside a PGP message inside base64. Runs GnuPG in a
//! temporary home directory, with the armored secret keyring that confd 0.14 to 0.16 accept.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;

use confd_templates::render::hash::ContentHash;

/// Decrypted values by the hash of keyring and message, cached because each takes GnuPG 0.1 s. Also used for redaction.
static DECRYPTED: Mutex<BTreeMap<ContentHash, String>> = Mutex::new(BTreeMap::new());
/// The cache is cleared when it reaches this size.
const DECRYPTED_MAX: usize = 10_000;

/// Imports the keys, decrypts the message, and stops the agent that GnuPG leaves running.
const SCRIPT: &str = r#"gpg --batch --quiet --import "$KEYRING" >&2 &&
gpg --batch --quiet --pinentry-mode loopback --passphrase '' --decrypt "$GNUPGHOME/message" | gzip -dc
status=$?
gpgconf --kill all
exit $status"#;

/// Decrypts a value. The error is a one-line message.
pub(crate) fn open(keyring: &Path, sealed: &str) -> Result<String, String> {
    let keys = agent::input::read(keyring)
        .map_err(|error| format!("read the keyring {}: {error}", keyring.display()))?;
    let hash = ContentHash::of(&[&keys[..], sealed.as_bytes()].concat());
    if let Some(decrypted) = decrypted().get(&hash) {
        return Ok(decrypted.clone());
    }
    // Go skips line breaks.
    let message = STANDARD
        .decode(sealed.replace(['\r', '\n'], ""))
        .map_err(|error| format!("the value is not sealed: illegal base64 data: {error}"))?;
    let home = TempHome::new(&hash)
        .map_err(|error| format!("create a home directory for GnuPG: {error}"))?;
    let text = run(keyring, &home.0, &message)?;
    let mut decrypted = decrypted();
    if decrypted.len() >= DECRYPTED_MAX {
        decrypted.clear();
    }
    decrypted.insert(hash, text.clone());
    Ok(text)
}

/// All cached plaintexts, for redaction.
pub(crate) fn secrets() -> Vec<String> {
    decrypted().values().cloned().collect()
}

fn decrypted() -> parking_lot::MutexGuard<'static, BTreeMap<ContentHash, String>> {
    DECRYPTED.lock()
}

/// A private temporary directory, removed on drop.
struct TempHome(PathBuf);

impl TempHome {
    fn new(hash: &ContentHash) -> std::io::Result<Self> {
        // Keep the name short: GnuPG's socket paths are limited to 108 bytes.
        let name = format!("muster-{}-{}", std::process::id(), &hash.to_string()[..8]);
        let path = std::env::temp_dir().join(name);
        std::fs::DirBuilder::new().mode(0o700).create(&path)?;
        Ok(Self(path))
    }
}

impl Drop for TempHome {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

fn run(keyring: &Path, home: &Path, message: &[u8]) -> Result<String, String> {
    let message_path = home.join("message");
    let written = std::fs::File::create(&message_path).and_then(|mut file| file.write_all(message));
    written.map_err(|error| format!("write {}: {error}", message_path.display()))?;
    let output = Command::new("/bin/sh")
        .args(["-c", SCRIPT])
        .env("GNUPGHOME", home)
        .env("KEYRING", keyring)
        .stdin(Stdio::null())
        .output()
        .map_err(|error| format!("run GnuPG: {error}"))?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        let line = stderr.lines().find(|line| !line.trim().is_empty());
        return Err(format!(
            "cannot decrypt the value: {}",
            line.unwrap_or("GnuPG failed without a message")
        ));
    }
    String::from_utf8(output.stdout).map_err(|_| "the decrypted value is not UTF-8 text".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sealed_value_is_opened_with_its_key_only() {
        let folder = tempfile::tempdir().unwrap();
        let make = r#"cd "$GNUPGHOME" && chmod 700 . &&
            gpg --batch --quiet --pinentry-mode loopback --passphrase '' --quick-generate-key nora default default never &&
            gpg --batch --export-secret-keys --armor nora > keys.asc &&
            printf 'word\n' | gzip | gpg --batch --quiet --trust-model always -r nora --encrypt | base64 > sealed
            status=$?; gpgconf --kill all; exit $status"#;
        let made = Command::new("/bin/sh")
            .args(["-c", make])
            .env("GNUPGHOME", folder.path())
            .status()
            .unwrap();
        assert!(made.success(), "gpg is needed: dev/scripts/deps.sh");
        let keyring = folder.path().join("keys.asc");
        let sealed = std::fs::read_to_string(folder.path().join("sealed")).unwrap();
        assert_eq!(open(&keyring, &sealed).as_deref(), Ok("word\n"));
        assert!(secrets().contains(&"word\n".to_owned()));
        let error = open(&keyring, "plain text").unwrap_err();
        assert!(error.contains("not sealed"), "{error}");
        let other = folder.path().join("sealed");
        let error = open(&other, &sealed).unwrap_err();
        assert!(error.contains("gpg: "), "{error}");
        let error = open(Path::new("/no/such"), &sealed).unwrap_err();
        assert!(error.starts_with("read the keyring /no/such"), "{error}");
    }
}
