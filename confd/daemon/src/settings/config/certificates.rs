//! Flags for the certificates that a proxy gets from the store and from the local CA. `muster up` has them too.

use std::path::{Path, PathBuf};

use catalog::route::{ANY_HOST, Route};
use certs::SealingKey;

use super::{Config, ConfigError};

/// The name of the sealing key in the data or state folder.
const KEY_NAME: &str = "sealing.key";

#[derive(Debug, Clone, Default, clap::Args)]
pub struct CertificateArgs {
    /// File with the secret that opens the private keys in the store and defines the local CA; the same for all
    /// proxies [default: sealing.key in the data folder of `up`, or in the state folder of `confd --proxy`]
    #[arg(long, value_name = "FILE", env = "MUSTER_SEALING_KEY", value_parser = |text: &str| Ok::<_, String>(PathBuf::from(text)))]
    pub sealing_key: Option<PathBuf>,
    /// Further domains whose names answer only private clients and get certificates from the local CA,
    /// comma-separated [always: localhost, internal, test, home.arpa]
    #[arg(long, value_name = "DOMAINS", env = "MUSTER_PRIVATE_DOMAINS")]
    pub private_domains: Option<String>,
}

impl CertificateArgs {
    /// The file that the flag names. An empty variable names none.
    #[must_use]
    pub fn key_file(&self) -> Option<&Path> {
        let file = self.sealing_key.as_deref();
        file.filter(|file| !file.as_os_str().is_empty())
    }

    /// A file that is named is never created: a mistyped name would start a second CA.
    pub(super) fn key(&self) -> Result<Option<SealingKey>, ConfigError> {
        Ok(self.key_file().map(SealingKey::read).transpose()?)
    }

    pub(super) fn domains(&self) -> Result<Vec<String>, ConfigError> {
        let given = self.private_domains.as_deref().unwrap_or_default();
        let words = given.split(|char: char| char == ',' || char.is_whitespace());
        let domain = |word: &str| {
            let name = word.trim_start_matches("*.").trim_start_matches('.');
            let host = Route::new(name, "/").ok().map(|route| route.host);
            let is_address = |host: &str| host.chars().all(|one| one == '.' || one.is_numeric());
            host.filter(|host| host != ANY_HOST && !is_address(host))
                .ok_or_else(|| ConfigError::Value {
                    option: "--private-domains",
                    value: word.to_owned(),
                    problem: "is not a domain like lan or corp.example.com",
                })
        };
        words.filter(|word| !word.is_empty()).map(domain).collect()
    }
}

/// Reads or creates the sealing key in `folder`. A failure is logged and stops nothing, because plain HTTP and the
/// certificates of a folder need no key.
pub fn own_sealing_key(folder: &Path) -> Option<SealingKey> {
    let key = SealingKey::read_or_create(&folder.join(KEY_NAME));
    key.inspect_err(|error| {
        tracing::warn!(
            error = %agent::chain(error),
            hint = error.hint(),
            "going on without the local CA and the certificates in the store"
        );
    })
    .ok()
}

impl Config {
    /// Uses the sealing key of the state folder, unless one was given.
    #[must_use]
    pub fn with_own_sealing_key(mut self) -> Self {
        if self.sealing_key.is_none() {
            self.sealing_key = self.state_dir.as_deref().and_then(own_sealing_key);
        }
        self
    }

    /// Uses the sealing key in `folder`, unless one was given. Creates none.
    #[must_use]
    pub fn with_existing_sealing_key(mut self, folder: &Path) -> Self {
        let existing = || SealingKey::read(&folder.join(KEY_NAME)).ok();
        self.sealing_key = self.sealing_key.take().or_else(existing);
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_domains_are_made_canonical_and_invalid_ones_refused() {
        let parse = |text: &str| {
            let args = CertificateArgs {
                private_domains: Some(text.to_owned()),
                sealing_key: None,
            };
            args.domains().ok().map(|all| all.join(" "))
        };
        let found = parse(".LAN, *.corp.example.com,\r\n");
        assert_eq!(found.as_deref(), Some("lan corp.example.com"));
        for bad in ["*", ".", "10.0.0.1", "a/b", "lan:443"] {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }
}
