//! The names of keys, variables, headers and settings that suggest a secret.
//! Some names always do. Others, such as `key`, have harmless uses, so the other words and the value count too.

/// A name that contains one of these is secret.
const SECRET_PARTS: &[&str] = &[
    "password",
    "passwd",
    "passphrase",
    "secret",
    "token",
    "private",
    "credential",
    "apikey",
    "api_key",
    "api-key",
];
/// Ordinary words that end with `pass`. So is each word that ends with `bypass`.
const ORDINARY_PASSES: &[&str] = &["compass", "overpass", "surpass", "underpass"];
/// Directives of nginx and Apache that pass a request on. In capitals, `PROXY_PASS` is more often a proxy's password.
const DIRECTIVES: &[&str] = &[
    "proxy_pass",
    "fastcgi_pass",
    "grpc_pass",
    "memcached_pass",
    "scgi_pass",
    "uwsgi_pass",
    "ProxyPass",
];
/// Before one of these words, `pass` is a verb: `passHostHeader`.
const OBJECTS: &[&str] = &[
    "access", "env", "header", "headers", "host", "request", "through",
];
/// A word that ends in one of these may name a secret, as `appkey` does. So may its plural.
const SECRET_ENDINGS: &[&str] = &[
    "authorization",
    "key",
    "licence",
    "license",
    "mnemonic",
    "pw",
    "salt",
    "seedphrase",
];
/// These are too short to count as a part of a word.
const SECRET_WORDS: &[&str] = &[
    "cred", "hmac", "jwt", "pass", "pat", "pin", "pincode", "psk", "pwd",
];
/// Coolify generates a random value for each variable that begins with one of these words.
const GENERATORS: &[&str] = &["base64", "hex", "realbase64"];
/// Keys that open nothing, as in `public_key` and `routingkey`.
const HARMLESS_KEYS: [&str; 8] = [
    "cache",
    "partition",
    "pub",
    "public",
    "publishable",
    "routing",
    "shard",
    "sort",
];
/// As the last word, these say something about a secret without being it: `key_size`, `jwt_issuer`.
const PROPERTIES: &str = "algorithm audience days dir enabled endpoint expiration expires expiry file header host hours id issuer length \
                          lifetime limit method minutes mode name path port prefix required seconds size timeout ttl type uri url version";
/// As the last word, these name a value that is public although it may be random.
const IDENTIFIERS: [&str; 6] = ["checksum", "commit", "digest", "id", "revision", "version"];
/// Words in the name of a hexadecimal value that opens nothing.
const HASHES: &str = "build checksum commit digest etag fingerprint guid hash image instance md ref release rev sha tag thumbprint uuid version";
/// The beginnings of certificates and public keys.
const PUBLIC_FORMS: &[&str] = &[
    "-----BEGIN CERTIFICATE",
    "-----BEGIN PUBLIC KEY",
    "ssh-ed25519 ",
    "ssh-rsa ",
    "ecdsa-sha2-",
];
/// `auth=basic` names a method. A longer value may be a token.
const AUTH_BYTES_MIN: usize = 8;

/// Whether the name or path suggests that this whole value is a secret.
#[must_use]
pub fn names_secret(name: &str, value: &str) -> bool {
    names_password(name) || (may_be_secret(value) && may_name_secret(name, value))
}

/// Whether the name suggests a secret whatever its value. `pass` and `pwd` count only at the end of a word: `DB_PASS`,
/// `requirepass`.
pub(super) fn names_password(name: &str) -> bool {
    let lower = name.to_ascii_lowercase();
    SECRET_PARTS.iter().any(|part| lower.contains(part))
        || ((lower.contains("pass") || lower.contains("pwd"))
            && name.split('/').any(has_short_word))
}

fn has_short_word(name: &str) -> bool {
    let spaced = spaced(name);
    let words = words(&spaced);
    words.iter().enumerate().any(|(at, word)| {
        let is_ordinary = word.ends_with("bypass") || ORDINARY_PASSES.contains(word);
        let is_verb = words.get(at + 1).is_some_and(|next| OBJECTS.contains(next));
        word.ends_with("pwd") || (word.ends_with("pass") && !is_ordinary && !is_verb)
    })
}

fn may_name_secret(name: &str, value: &str) -> bool {
    let leaf = name.rsplit('/').next().unwrap_or_default();
    let first = leaf.split(['_', '-', '.']).next().unwrap_or_default();
    if GENERATORS
        .iter()
        .any(|word| first.eq_ignore_ascii_case(word))
    {
        return true;
    }
    let spaced = spaced(name);
    let words = words(&spaced);
    let is_listed = |word: &str| {
        SECRET_WORDS.contains(&word) || SECRET_ENDINGS.iter().any(|end| word.ends_with(end))
    };
    match words[..] {
        // A wallet's keys derive from these.
        [.., "seed" | "recovery", "phrase"] | [.., "wallet", "seed"] => true,
        [.., "auth"] if is_login_or_token(value) => true,
        [.., "cookie"] if value.contains('=') => true,
        [.., last] if PROPERTIES.split(' ').any(|property| property == last) => false,
        _ => words.iter().enumerate().any(|(at, word)| {
            (is_listed(word) || word.strip_suffix('s').is_some_and(is_listed))
                && !is_harmless_key(&words, at)
        }),
    }
}

/// An object or a list has names and forms of its own.
fn is_login_or_token(value: &str) -> bool {
    !value.starts_with(['{', '[']) && (value.contains(':') || value.len() >= AUTH_BYTES_MIN)
}

/// Whether the value is public although it may look random.
pub(super) fn is_public(name: &str, value: &str) -> bool {
    let spaced = spaced(name);
    let words = words(&spaced);
    has_public_form(value)
        || words.last().is_some_and(|last| IDENTIFIERS.contains(last))
        // A wallet's address is one word, unlike a webhook's.
        || (words.last() == Some(&"address") && value.chars().all(char::is_alphanumeric))
        || (0..words.len()).any(|at| is_harmless_key(&words, at))
}

/// Whether the name explains why the value is hexadecimal.
pub(super) fn is_hash(name: &str, value: &str) -> bool {
    let is_listed = |word: &&str| HASHES.split(' ').any(|hash| hash == *word);
    is_public(name, value) || words(&spaced(name)).iter().any(is_listed)
}

fn is_harmless_key(words: &[&str], at: usize) -> bool {
    let kind = match words[at].strip_suffix("key") {
        Some("") => words[..at].last().copied(),
        kind => kind,
    };
    kind.is_some_and(|kind| HARMLESS_KEYS.contains(&kind))
}

/// A switch, a plain address or the path of a file is no key.
fn may_be_secret(value: &str) -> bool {
    let is_switch = ["", "true", "false", "yes", "no", "on", "off", "none"]
        .iter()
        .any(|word| value.eq_ignore_ascii_case(word));
    let is_address = value.starts_with("http://") || value.starts_with("https://");
    let has_extension = [".pem", ".key", ".json"]
        .iter()
        .any(|end| value.ends_with(end));
    let is_file = value.starts_with("/run/secrets/") || (value.contains('/') && has_extension);
    !(is_switch || is_address || is_file || has_public_form(value))
}

fn has_public_form(value: &str) -> bool {
    PUBLIC_FORMS.iter().any(|form| value.starts_with(form))
}

/// `DB_PASS2` or `dbPass` in lower case and without [`DIRECTIVES`], ready for [`words`].
fn spaced(name: &str) -> String {
    let (mut spaced, mut previous) = (String::with_capacity(name.len()), ' ');
    let directives = DIRECTIVES
        .iter()
        .filter(|directive| name.contains(**directive));
    let name = directives.fold(name.to_owned(), |name, directive| {
        name.replace(directive, " ")
    });
    for char in name.chars() {
        if char.is_ascii_uppercase() && previous.is_ascii_lowercase() {
            spaced.push(' ');
        }
        spaced.push(char.to_ascii_lowercase());
        previous = char;
    }
    spaced
}

fn words(spaced: &str) -> Vec<&str> {
    let words = spaced.split(|char: char| !char.is_alphabetic());
    words.filter(|word| !word.is_empty()).collect()
}
