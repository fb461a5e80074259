//! Basic authentication of a route: user names with htpasswd hashes. Hashes are validated strictly, so a plain password
//! is never stored and no proxy rejects its file. Messages never quote the input, which may be a password.

use std::collections::BTreeMap;

/// 32: haproxy computes every user's hash at each reload.
const USERS_MAX: usize = 32;
const NAME_BYTES_MAX: usize = 64;
/// Up to 10: a proxy computes the hash for each request and serves nothing else on that thread meanwhile.
const BCRYPT_COSTS: [&str; 7] = ["04", "05", "06", "07", "08", "09", "10"];

/// The hash formats of htpasswd's options `-B`, `-m`, `-s`, and `-2` or `-5`.
pub const HASH_KINDS: [&str; 4] = ["bcrypt", "apr1", "sha1", "sha-crypt"];

/// The users who may use a route. At least one is valid.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Auth {
    /// Hashes by user name. Not validated when read from the registry; [`Auth::users`] skips invalid entries.
    users: BTreeMap<String, String>,
}

impl Auth {
    /// `None` if none of them can log in.
    pub(super) fn from_stored(users: BTreeMap<String, String>) -> Option<Self> {
        Some(Self { users }).filter(|auth| !auth.users(&HASH_KINDS).is_empty())
    }

    pub(super) fn into_stored(self) -> BTreeMap<String, String> {
        self.users
    }

    /// Parses `user:hash` entries, separated by commas or line breaks.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut users = BTreeMap::new();
        let entries = text.split([',', '\n']).map(str::trim);
        for (number, entry) in (1..).zip(entries.filter(|entry| !entry.is_empty())) {
            let (name, hash) = entry.split_once(':').unwrap_or(("", ""));
            let reason = if !is_name(name) {
                "is not user:hash with a name of letters, digits and ._@+-"
            } else if hash.contains("$$") {
                "contains $$, which only a Compose file needs"
            } else if kind(hash).is_none() {
                "has no supported hash; create one with `htpasswd -nB USER` (cost 10 at most), and write each $ as $$ in a Compose file"
            } else if users.len() == USERS_MAX {
                "exceeds the limit of 32 users"
            } else if users.insert(name.to_owned(), hash.to_owned()).is_some() {
                "repeats a user name"
            } else {
                continue;
            };
            return Err(format!("entry {number} {reason}"));
        }
        Self::from_stored(users).ok_or_else(|| "it lists no user".to_owned())
    }

    /// The valid `(name, hash)` pairs whose hash is of one of these [`HASH_KINDS`].
    #[must_use]
    pub fn users(&self, kinds: &[impl AsRef<str>]) -> Vec<(&str, &str)> {
        let all = self.users.iter().take(USERS_MAX);
        all.map(|(name, hash)| (name.as_str(), hash.as_str()))
            .filter(|(name, hash)| {
                is_name(name) && kinds.iter().any(|one| kind(hash) == Some(one.as_ref()))
            })
            .collect()
    }

    /// Names the users who cannot log in through a proxy that checks only these kinds.
    #[must_use]
    pub fn locked_out(&self, kinds: &[impl AsRef<str>]) -> Option<String> {
        let accepted = self.users(kinds);
        let all = self.users(&HASH_KINDS).into_iter();
        let names: Vec<String> = all
            .filter(|user| !accepted.contains(user))
            .filter_map(|(name, hash)| Some(format!("{name} ({})", kind(hash)?)))
            .collect();
        (!names.is_empty()).then(|| format!("cannot check the hash of {}", names.join(", ")))
    }
}

fn is_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len()) && consists_of(name, "._@+-")
}

fn consists_of(text: &str, punctuation: &str) -> bool {
    text.chars()
        .all(|char| char.is_ascii_alphanumeric() || punctuation.contains(char))
}

/// The kind of a well-formed hash (crypt(5); Apache documentation, "Password Formats").
fn kind(hash: &str) -> Option<&'static str> {
    let [bcrypt, apr1, sha1, sha_crypt] = HASH_KINDS;
    if let Some(digest) = hash.strip_prefix("{SHA}") {
        let digest = digest.strip_suffix('=')?;
        return (digest.len() == 27 && consists_of(digest, "+/")).then_some(sha1);
    }
    let parts: Vec<&str> = hash.split('$').collect();
    let ["", id, setting, digest] = parts[..] else {
        return None;
    };
    let kind = match (id, setting.len(), digest.len()) {
        ("2a" | "2b" | "2y", _, 53) if BCRYPT_COSTS.contains(&setting) => bcrypt,
        ("apr1", 1..=8, 22) => apr1,
        ("5", 1..=16, 43) | ("6", 1..=16, 86) => sha_crypt,
        _ => return None,
    };
    consists_of(hash, "$./").then_some(kind)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) const ANN: &str = "ann:$2y$05$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a";

    #[test]
    fn only_hashes_are_accepted_and_messages_quote_nothing() {
        for (text, part) in [
            (" ", "no user"),
            ("secret", "is not user:hash"),
            ("ann:secret", "entry 1 has no supported hash"),
            ("ann:{PLAIN}secret", "no supported hash"),
            (&format!("{ANN},bob:secret"), "entry 2"),
            (&format!("{ANN}\n{ANN}"), "repeats"),
            (&format!("a {ANN}"), "is not user:hash"),
            (&ANN.replace('$', "$$"), "only a Compose file"),
            (&ANN.replace("$05", "$31"), "cost 10 at most"),
            (&ANN.replace('/', ";"), "no supported hash"),
        ] {
            let why = Auth::parse(text).unwrap_err();
            assert!(why.contains(part) && !why.contains("secret"), "{why}");
        }
        let auth = Auth::parse(&format!("{ANN}\r\n\n")).unwrap();
        assert_eq!(auth.locked_out(&["bcrypt"]), None);
        assert!(
            auth.locked_out(&["sha1"])
                .unwrap()
                .ends_with("ann (bcrypt)")
        );
    }
}
