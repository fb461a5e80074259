//! [pure] Guesses whether a `SERVICE_*` variable is an application's secret instead of an attribute for its record. Many
//! applications use that prefix for their own settings, and every reader of the registry sees a record's attributes.
//!
//! Either the name or the value is enough. A value of hexadecimal digits is not, because commits and ids look the same.

/// A word that ends in one of these names a secret, as `jwtsecret` and `appkey` do. So does its plural.
const SECRET_ENDINGS: [&str; 11] = [
    "authorization",
    "credential",
    "key",
    "mnemonic",
    "passphrase",
    "passwd",
    "password",
    "salt",
    "secret",
    "seedphrase",
    "token",
];
/// These are too short to count as a part of a word.
const SECRET_WORDS: [&str; 8] = ["cred", "hmac", "jwt", "pass", "pat", "psk", "pw", "pwd"];
/// Abbreviations of "password", which also end a joined name such as `dbpass` or `rootpw`.
const PASSWORD_ENDINGS: [&str; 3] = ["pass", "pw", "pwd"];
/// Before "pass", these make an ordinary word.
const ORDINARY_PASSES: &str =
    "band com first high low multi one over second single sur tres two under";
/// Coolify generates a random value for each variable that begins with one of these words.
const GENERATORS: [&str; 3] = ["base64", "hex", "realbase64"];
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
/// As the last word, these say something about a secret without being it: `token_ttl`, `password_file`.
const PROPERTIES: &str = "algorithm audience days dir enabled endpoint expiration expires expiry file header host hours id issuer length \
                          lifetime limit method minutes mode name path port prefix required seconds size timeout ttl type uri url version";
/// As the last word, these name a value that is public although it may be random.
const IDENTIFIERS: [&str; 6] = ["checksum", "commit", "digest", "id", "revision", "version"];
/// Generated secrets have at least 20 characters, or about 120 bits. Shorter words cannot be told from names.
const RANDOM_BYTES_MIN: usize = 20;

/// `key` is the variable's name in lower case, without its prefix and port.
pub(super) fn looks_secret(key: &str, value: &str) -> bool {
    let words = words(key);
    // nginx's `proxy_pass` names a server. With another value, the name means a proxy's password.
    if words.ends_with(&["proxy", "pass"]) && is_host_and_port(value) {
        return false;
    }
    let is_public = words.last().is_some_and(|last| IDENTIFIERS.contains(last))
        // A wallet's address is one word, unlike a webhook's.
        || (words.last() == Some(&"address") && !value.contains(is_separator))
        || (0..words.len()).any(|at| is_harmless_key(&words, at));
    (names_secret(&words) && may_be_secret(value))
        || (words.last() == Some(&"auth") && value.contains(':') && may_be_secret(value))
        || contains_credentials(value)
        || (!is_public && value.split(is_separator).any(is_random))
}

/// Whether a URL, connection string, command line, header or JSON text has a password or the like in it.
pub(crate) fn contains_credentials(text: &str) -> bool {
    let is_secret_pair = |pair: &str| {
        let Some((name, value)) = pair.split_once('=').or_else(|| pair.split_once("\":")) else {
            return false;
        };
        let value = value.trim_matches([' ', '"', '[', ']', '}']);
        names_secret(&words(&name.to_lowercase())) && may_be_secret(value)
    };
    text.contains("PRIVATE KEY-----")
        || text.starts_with("Bearer ")
        || text.split([' ', ',']).any(has_login)
        || has_secret_flag(text)
        || text.split([';', '&', '?', ',', '{', '\n']).any(|part| {
            // libpq separates its pairs with spaces, which JSON allows within one.
            if part.contains("\":") {
                is_secret_pair(part)
            } else {
                part.split(' ').any(is_secret_pair)
            }
        })
}

/// Finds `--password x`.
fn has_secret_flag(text: &str) -> bool {
    let arguments = text.split_whitespace();
    arguments
        .clone()
        .zip(arguments.skip(1))
        .any(|(flag, value)| {
            flag.starts_with('-')
                && !flag.contains('=')
                && !value.starts_with('-')
                && names_secret(&words(&flag.to_lowercase()))
                && may_be_secret(value)
        })
}

fn is_host_and_port(value: &str) -> bool {
    value.split_once(':').is_some_and(|(host, port)| {
        let is_name = |char: char| char.is_ascii_alphanumeric() || "-._".contains(char);
        host.chars().all(is_name) && port.parse::<u16>().is_ok()
    })
}

fn is_separator(char: char) -> bool {
    !char.is_ascii_alphanumeric()
}

fn words(name: &str) -> Vec<&str> {
    let words = name.split(is_separator);
    words.filter(|word| !word.is_empty()).collect()
}

fn names_secret(words: &[&str]) -> bool {
    let is_secret = |(at, word): (usize, &&str)| {
        let word = word.trim_end_matches(|char: char| char.is_ascii_digit());
        let mut forms = [word, word.strip_suffix('s').unwrap_or(word)].into_iter();
        let is_listed = forms.any(|form| {
            SECRET_WORDS.contains(&form) || SECRET_ENDINGS.iter().any(|end| form.ends_with(end))
        });
        (is_listed || is_joined_password(word)) && !is_harmless_key(words, at)
    };
    match words {
        // Vault's AppRole calls its password so.
        [.., "secret", "id"] => true,
        // A wallet's keys derive from these.
        [.., "seed" | "recovery", "phrase"] | [.., "wallet", "seed"] => true,
        [first, ..] if GENERATORS.contains(first) => true,
        // The other words name an application, such as `supertokens`.
        [] | ["fqdn" | "name", ..] => false,
        [.., last] if PROPERTIES.split(' ').any(|property| property == *last) => false,
        _ => words.iter().enumerate().any(is_secret),
    }
}

fn is_joined_password(word: &str) -> bool {
    // Only "bypass" is common at the end of a joined name. `airflowpass` is a password.
    let is_ordinary = word.strip_suffix("pass").is_some_and(|stem| {
        stem.ends_with("by") || ORDINARY_PASSES.split(' ').any(|known| known == stem)
    });
    !is_ordinary && PASSWORD_ENDINGS.iter().any(|end| word.ends_with(end))
}

fn is_harmless_key(words: &[&str], at: usize) -> bool {
    let kind = match words[at].strip_suffix("key") {
        Some("") => words[..at].last().copied(),
        kind => kind,
    };
    kind.is_some_and(|kind| HARMLESS_KEYS.contains(&kind))
}

/// A switch, a plain address or the path of a file is no secret, whatever its name.
fn may_be_secret(value: &str) -> bool {
    let is_switch = ["", "true", "false", "yes", "no", "on", "off", "none"]
        .iter()
        .any(|word| value.eq_ignore_ascii_case(word));
    let is_address = value.starts_with("http://") || value.starts_with("https://");
    let has_extension = [".pem", ".key", ".json"]
        .iter()
        .any(|end| value.ends_with(end));
    let is_file = value.starts_with("/run/secrets/") || (value.contains('/') && has_extension);
    !(is_switch || is_address || is_file)
}

/// `scheme://user:password@host`, also without a scheme, or with a key in place of user and password as for Sentry.
fn has_login(word: &str) -> bool {
    let after_scheme = word.split_once("://").map(|(_, rest)| rest);
    let Some((login, host)) = after_scheme.unwrap_or(word).rsplit_once('@') else {
        return false;
    };
    match login.split_once(':') {
        _ if host.starts_with("sha256:") => false,
        Some(("mailto" | "sip", _)) => false,
        Some((user, password)) => {
            // In `host:80/@name`, the sign belongs to the path.
            let is_port =
                (password.split_once('/')).is_some_and(|(port, _)| port.parse::<u16>().is_ok());
            !user.contains('/') && !password.is_empty() && !is_port
        }
        None => after_scheme.is_some() && !login.contains('/') && login.len() >= RANDOM_BYTES_MIN,
    }
}

/// In random letters and digits, six of ten neighbours differ in kind. In a name such as `OrderProcessingServiceV2`, three
/// do, and digits come only at the end.
fn is_random(word: &str) -> bool {
    let kind = |byte: &u8| (byte.is_ascii_digit(), byte.is_ascii_uppercase());
    let bytes = word.as_bytes();
    let changes = bytes.windows(2);
    let changes = changes.filter(|pair| kind(&pair[0]) != kind(&pair[1]));
    let stem = word.trim_end_matches(|char: char| char.is_ascii_digit());
    bytes.len() >= RANDOM_BYTES_MIN
        && bytes.iter().any(u8::is_ascii_lowercase)
        && bytes.iter().any(u8::is_ascii_uppercase)
        && stem.contains(|char: char| char.is_ascii_digit())
        && changes.count() * 10 >= bytes.len() * 4
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lines of `table` for which the guess is not `expected`.
    fn misjudged(table: &str, expected: bool) -> Vec<&str> {
        let is_wrong = |line: &&str| {
            let (name, value) = line.split_once('=').unwrap();
            looks_secret(&name.to_lowercase(), value) != expected
        };
        table.lines().map(str::trim).filter(is_wrong).collect()
    }

    #[test]
    fn a_name_or_a_value_reveals_a_secret() {
        let table = r#"KEY=x
            PASSWORD_POSTGRES=x
            ROLE_KEY_ASYMMETRIC=x
            JWTSECRET=x
            API_KEYS=a,b
            TOKEN2=x
            DB_PASS=1234
            DBPASS=x
            DBPWD=x
            ADMINPASS=x
            SMTPPASS2=x
            USERPASS=x
            ROOTPW=x
            PROXY_PASS=x
            DB_PASS=summer:2024
            WALLET_MNEMONIC=apple river stone
            SEED_PHRASE=apple river stone
            WALLET_SEED=x
            PAT=x
            OPTS=-v --password x
            HOOK_ADDRESS=https://chat.test/q7RzK2mVx9LpT4wYb8NcD3fH
            ACCOUNT_CREDENTIALS=x
            SECRET_ID=6a174c20-f6de-a53c-74d2-6018fcceff64
            HEX_64_APP=0a1b
            BASIC_AUTH=ann:x
            DB_DSN=mongodb://ann:x@mongo:27017
            CACHE_URL=redis://:x@redis
            DB=ann:x@tcp(db:3306)/shop
            SENTRY=https://0123456789abcdef0123456789abcdef@sentry.test/1
            DB=Server=db;User Id=ann;Password=x
            DB=host=db password=x dbname=shop
            FEED_URL=https://feed.test/a?page=1&api_key=x
            ACCOUNT={"type": "account", "private_key": "x"}
            CHECK_HEADER={"Authorization":["Basic eA=="]}
            UPSTREAM=Bearer x
            IDENTITY=-----BEGIN EC PRIVATE KEY-----
            WEBHOOK_URL=https://chat.test/T1/B2/q7RzK2mVx9LpT4wYb8NcD3fH
            PASSWORD_HOST=q7RzK2mVx9LpT4wYb8NcD3fH"#;
        assert_eq!(misjudged(table, true), [""; 0]);
    }

    #[test]
    fn harmless_attributes_stay() {
        let table = r#"REGION=us-east-1
            KEY=
            VERSION=1.2.3
            COMMIT=379abb252621f34b318190bd49b614aed9818716
            INSTANCE=6a174c20-f6de-a53c-74d2-6018fcceff64
            CLIENT_ID=q7RzK2mVx9LpT4wYb8NcD3fH
            PUBLIC_KEY=q7RzK2mVx9LpT4wYb8NcD3fH
            CLASS=MyOrderProcessingServiceV2
            IMAGE=shop:1@sha256:379abb25
            ROUTING_KEY=orders.created
            KEYSPACE=shop
            KEYCLOAK_REALM=shop
            BYPASS=cache
            CACHEBYPASS=images
            COMPASS=north
            OVERPASS=eu
            PASSIVE=ftp
            PASSTHROUGH=tls
            PROXY_PASS=backend:80
            WALLET_ADDRESS=GuUdPHj3dnafbFvF2gMscCVAMCd4NvSE5ktsrbdAvT4E
            SEED_NODES=a,b
            COMPAT=v1
            OPTS=--password-file /p --token --key /certs/a.pem
            NOTE=the password is elsewhere
            AUTHOR=ann@shop.test
            CONTACT=mailto:ann@shop.test
            AUTH=basic
            AUTH=http://auth:8080
            TOKEN=http://token:8080
            TOKEN_TTL=3600
            REQUIRE_TOKEN=true
            PASSWORD_FILE=/etc/password
            KEY=/certs/shop.pem
            FQDN_SUPERTOKENS=login.shop.test
            URL_PASSBOLT=https://shop.test:8443/@ann?tab=keys
            REPOSITORY=ssh://git@git.test/shop
            DB_URL=postgres://db:5432/shop?sslmode=require
            CHECK_HEADER={"X-Probe":["1"]}"#;
        assert_eq!(misjudged(table, false), [""; 0]);
    }
}
