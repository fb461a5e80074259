//! The names of keys, variables, headers and settings that suggest a secret.
//!
//! A name needs a *noun* such as `password` or `key`. If the name ends with the noun, the value is the secret itself, even a
//! short or numeric one. Other names often describe a secret, as `password_min_length` does, so their other words and the
//! kind of value count too.

use super::values::{self, has_digit, is_quantity, lists};

/// Nouns that count anywhere in a word: `jwtsecret`, `PASSWORDPROD`.
const PARTS: [(&str, Class); 6] = [
    ("password", Class::Password),
    ("passwd", Class::Password),
    ("passphrase", Class::Password),
    ("secret", Class::Password),
    ("credential", Class::Password),
    ("token", Class::Token),
];
/// After one of [`PARTS`], these begin the rest of an ordinary word: `tokenizer`, `passwordless`, `secretary`.
const ORDINARY_SUFFIXES: [&str; 6] = ["ar", "is", "iz", "less", "omics", "santa"];
/// Nouns that count at the end of a word: `requirepass`, `appkey`.
const ENDINGS: [(&str, Class); 10] = [
    ("pass", Class::Password),
    ("pw", Class::Password),
    ("pwd", Class::Password),
    ("authorization", Class::Key),
    ("key", Class::Key),
    ("mnemonic", Class::Key),
    ("salt", Class::Key),
    ("seedphrase", Class::Key),
    ("licence", Class::Licence),
    ("license", Class::Licence),
];
/// Nouns that count only as whole words.
const WORDS: [(&str, Class); 7] = [
    ("pin", Class::Password),
    ("pincode", Class::Password),
    ("psk", Class::Password),
    ("cred", Class::Key),
    ("hmac", Class::Key),
    ("jwt", Class::Key),
    ("pat", Class::Key),
];
/// Words that only end like a noun. So does each word that ends with `bypass`.
const ORDINARY_WORDS: &str = "basalt compass donkey hockey hotkey jockey monkey overpass sankey surpass turkey turnkey underpass \
                              valkey whiskey";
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
const OBJECTS: &str = "access env header headers host request through";
/// Coolify generates a random value for each variable that begins with one of these words.
const GENERATORS: &str = "base64 hex realbase64";
/// Keys that open nothing, as in `public_key` and `routingkey`.
const PUBLIC_KEYS: &str = "cache partition pub public publishable routing shard sort";
/// Keys that open nothing if their value is short or has no digit. Azure calls a secret its primary key.
const LOOKUP_KEYS: &str = "business composite context dedup feature field flag foreign group idempotency index join label leader level lock \
                           log lookup map message meta modifier natural object order parent primary project property queue range row \
                           shortcut surrogate tag time toggle topology translation unique";
/// In a name's last part, these say that a number is a limit.
const LIMITS: &str = "max maximum min minimum num per";
/// Before a noun, these make `1` a switch and `/forgot` a page: `ALLOW_EMPTY_PASSWORD`, `forgot_password`.
const VERBS: &str = "allow ask change check disable empty enable enforce force forgot generate has hide is lost need no prompt random \
                     remember require reset save send show skip use validate verify with";
/// As the last word, these name a number about a secret: `key_size`, `token_ttl`.
const MEASURES: &str = "age attempts bits budget bytes capacity chars complexity cost count days delay digits duration entropy \
                        expiration expire expires expiry grace history hours interval iterations leeway len length lifespan lifetime \
                        limit millis minutes ms period port rate retries rounds score sec seconds secs size strength threshold \
                        timeout ttl validity version window workers";
/// As the last word, these name a text about a secret: `jwt_issuer`, `secret_name`.
const PROPERTIES: &str = "alg algo algorithm algorithms alias arn audience charset checking class color colour curve description \
                          deserializer dir directory enabled encoding endpoint exchange field file filename format hasher header \
                          host id ids issuer label location message method mode model name namespace notice param path pattern \
                          placeholder policy prefix ref regex regexp region required roles schedule scheme scope scopes separator \
                          serializer subject suffix template title type uri url username";
/// The same, but each could also say whose secret it is, as in `PASSWORD_BACKEND`. So the value must have no digit.
const TOPICS: &str = "attribute backend claim column command converter delimiter driver engine env from helper hint level link page plugin \
                      prompt provider realm rotation source stdin storage store strategy symbol theme usage validator validators var";
/// The same for tokens, keys and licences. After `password`, these do say whose it is.
const OWNERS: &str = "cookie domain email holder manager master owner server service user";
/// After a noun, these name a feature: `password_reset`.
const FEATURES: &str =
    "change expiry policy require requirements reset rotation rules scanning strength validation";
/// After a noun in a folder, these name a program or its feature: `/secret-service/`.
const PROGRAMS: &str = "checker generator pusher recovery santa server service sharing";
/// After a noun, these leave its meaning as it is: `/token-prod/`.
const STAGES: &str = "dev live prod production staging test";
/// As the last word, these name a value that is public although it may be random.
const IDENTIFIERS: &str = "checksum commit digest id integrity revision version";
/// Words in the name of a hexadecimal value that opens nothing.
const HASHES: &str = "build checksum commit digest etag fingerprint guid hash image instance md ref release rev sha tag thumbprint uuid version";
/// `auth=basic` names a method. A longer value may be a token.
const AUTH_BYTES_MIN: usize = 8;
/// A generated key has at least 20 characters.
const KEY_BYTES_MIN: usize = 20;
/// Only the end of a longer name counts, because each noun looks at all words.
const NAME_BYTES_MAX: usize = 512;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Class {
    /// A person may have chosen it, so it may be a number or a word.
    Password,
    Token,
    /// Like a token, but its noun has many harmless meanings.
    Key,
    Licence,
}

/// A word of a name, in lower case.
struct Word<'a> {
    text: &'a str,
    /// The number of slashes before it.
    depth: usize,
}

/// A noun and the words around it.
struct Noun<'a> {
    class: Class,
    stem: &'static str,
    is_plural: bool,
    /// The rest of its word, or else the word before it: `public` in `publickey` and in `public_key`.
    kind: &'a str,
    /// The word after it in the same part of the path, or empty.
    next: &'a str,
    /// The name ends with it.
    is_last: bool,
    /// It is in a folder of the path.
    is_folder: bool,
    /// All words of the name.
    words: &'a [Word<'a>],
    /// The words of the path's last part.
    leaf: &'a [Word<'a>],
}

/// Whether the name or path suggests that this whole value is a secret.
#[must_use]
pub fn names_secret(name: &str, value: &str) -> bool {
    let value = value.trim().trim_matches(['"', '\'']);
    let spaced = spaced(name);
    let words = words(&spaced);
    let is_named = match &texts(&words)[..] {
        // A wallet's keys derive from these.
        [.., "seed" | "recovery", "phrase"] | [.., "wallet", "seed"] => !values::is_url(value),
        [.., "auth"] => is_login_or_token(value),
        [.., "cookie"] => value.contains('=') && !values::is_url(value),
        _ => false,
    };
    (is_named || is_generated(name, value) || nouns(&words).any(|noun| noun.is_secret(value)))
        && !values::is_never_secret(value)
}

/// Whether [`names_secret`] may hold for some value.
pub(super) fn may_name_secret(name: &str) -> bool {
    let spaced = spaced(name);
    let words = words(&spaced);
    let is_named = |word: &Word<'_>| lists("auth cookie phrase seed", word.text);
    words.last().is_some_and(is_named)
        || generator(name).is_some()
        || nouns(&words).next().is_some()
}

/// Whether the name has a noun that is rare at the start of a sentence, unlike `key`.
pub(super) fn names_password(name: &str) -> bool {
    let spaced = spaced(name);
    nouns(&words(&spaced)).any(|noun| {
        (matches!(noun.class, Class::Password | Class::Token) && noun.stem != "pin")
            || noun.kind == "api"
    })
}

/// Whether the name is that of an account, and the value is `user:password`.
pub(super) fn names_login(name: &str, value: &str) -> bool {
    let Some((user, password)) = value.split_once(':') else {
        return false;
    };
    let is_user = |char: char| char.is_alphanumeric() || "._-@+\\".contains(char);
    let has_form = user.starts_with(char::is_alphabetic)
        && user.chars().all(is_user)
        && !password.contains(char::is_whitespace)
        && !values::is_url(value)
        && !values::is_host_and_port(value)
        && !values::is_never_secret(password)
        && !values::is_never_secret(value);
    // Not `www-data:www-data`, `app:1000` or `arn:aws:iam::1:root`.
    let is_unlike_group = || {
        password.contains(char::is_alphabetic)
            && password.contains(|char: char| !char.is_alphabetic() && !"-_.".contains(char))
            && !password
                .split(',')
                .next()
                .is_some_and(|first| first.contains([':', '@']))
            && user != password
    };
    has_form && account_word(name).is_some_and(|is_login| is_login || is_unlike_group())
}

/// Whether [`names_login`] may hold for some value.
pub(super) fn may_name_login(name: &str) -> bool {
    account_word(name).is_some()
}

/// For a name that ends with a word for an account: whether that word implies a password.
fn account_word(name: &str) -> Option<bool> {
    let spaced = spaced(name);
    let last = words(&spaced).last()?.text;
    let is_login = lists("login logins logon userinfo", last);
    (is_login || lists("account accounts admin user users", last)).then_some(is_login)
}

impl Noun<'_> {
    fn is_secret(&self, value: &str) -> bool {
        let is_harmless = if values::is_url(value) {
            !self.names_secret_url(value)
        } else if self.is_last {
            self.is_harmless_itself(value)
        } else if self.is_collection() {
            self.is_harmless_member(value)
        } else {
            self.is_description(value)
        };
        !is_harmless && !self.has_harmless_kind(value)
    }

    fn last(&self) -> &str {
        self.leaf.last().map_or("", |word| word.text)
    }

    fn leaf_has(&self, list: &str) -> bool {
        self.leaf.iter().any(|word| lists(list, word.text))
    }

    /// A folder whose keys are secrets under any names: `/passwords/ann`, Vault's `/secret/`.
    fn is_collection(&self) -> bool {
        let is_store = lists("secret pass", self.stem) && self.next.is_empty();
        self.is_folder && (self.is_plural || is_store) && !self.is_in_program()
    }

    /// Whether its folder is named after a program or feature, and so says nothing about the keys in it.
    fn is_in_program(&self) -> bool {
        let is_open_ended = self.class != Class::Password && !self.is_plural;
        self.is_folder
            && !self.next.is_empty()
            && (lists(FEATURES, self.next)
                || lists(PROGRAMS, self.next)
                || (is_open_ended && !lists(STAGES, self.next)))
    }

    /// A webhook's path is its secret.
    fn names_secret_url(&self, url: &str) -> bool {
        let is_adjective = self.is_last || self.is_collection() || lists("url uri", self.next);
        self.stem == "secret" && is_adjective && url.trim_end_matches('/').matches('/').count() > 2
    }

    fn has_harmless_kind(&self, value: &str) -> bool {
        let is_plain = value.len() < KEY_BYTES_MIN || !has_digit(value);
        match (self.kind, self.stem) {
            (kind, "key") => {
                lists(PUBLIC_KEYS, kind)
                    || (lists(LOOKUP_KEYS, kind) && is_plain)
                    || is_for_browsers(self.words)
                    || values::is_field(value)
            }
            ("server", "token") | ("allow" | "with", "credential") => {
                self.is_plural && self.is_last && !has_digit(value) && !value.contains([',', ':'])
            }
            // The words of a language model, and the names of Kubernetes' objects.
            ("bos" | "eos" | "pad" | "stop", "token") | ("existing" | "pull", "secret") => is_plain,
            _ => self.class == Class::Licence && values::is_licence(value),
        }
    }

    /// For a name that ends with the noun.
    fn is_harmless_itself(&self, value: &str) -> bool {
        let has_verb = self.leaf_has(VERBS);
        if has_verb && (lists("0 1 y n", value) || values::is_mode(value) || values::is_path(value))
        {
            return true;
        }
        let is_tiny = values::digits(value).is_some_and(|digits| digits <= 2);
        match (self.class, self.stem) {
            // A pin of a circuit.
            (_, "pin") => is_tiny,
            (_, "credential") => values::is_mode(value) || values::is_file_name(value),
            (_, "private") if value.len() < KEY_BYTES_MIN && !has_digit(value) => true,
            (Class::Password, _) => self.is_plural && is_tiny,
            _ => {
                let is_count = self.is_plural || self.leaf_has(LIMITS);
                (self.is_plural && lists(LIMITS, self.kind))
                    || (is_quantity(value) && (is_count || values::digits(value).is_none()))
                    || is_tiny
                    || values::is_method(value)
                    || values::is_host_and_port(value)
                    || values::is_file_name(value)
                    || values::is_mode(value)
            }
        }
    }

    /// For a key in a collection, where `host` may also be the name of a password.
    fn is_harmless_member(&self, value: &str) -> bool {
        let is_guarded = matches!(self.class, Class::Password | Class::Token);
        let is_property = lists(MEASURES, self.last()) || lists(PROPERTIES, self.last());
        let is_number = lists(MEASURES, self.last())
            || (self.class != Class::Password && self.leaf_has(LIMITS));
        (is_property && !(is_guarded && has_digit(value))) || (is_number && is_quantity(value))
    }

    /// For any other name in which words follow the noun.
    fn is_description(&self, value: &str) -> bool {
        let (last, is_password) = (self.last(), self.class == Class::Password);
        // Vault and Consul call a password so.
        if (self.stem, self.next, last) == ("secret", "id", "id") {
            return false;
        }
        // `api_key_prod` is an `api_key`.
        if self.next == last && (lists(STAGES, last) || lists("new old value", last)) {
            return self.is_harmless_itself(value);
        }
        // Nothing says whose key `key_layout` is.
        let is_bare =
            self.stem == "key" && self.leaf.first().is_some_and(|word| word.text == "key");
        let is_feature = lists(FEATURES, self.next);
        let is_topic = is_feature || lists(TOPICS, last) || (!is_password && lists(OWNERS, last));
        let digits_max = if self.leaf_has(LIMITS) { 3 } else { 2 };
        let is_pin = values::digits(value).is_some_and(|digits| digits > digits_max);
        self.is_in_program()
            || lists(MEASURES, last)
            || lists(PROPERTIES, last)
            || ((is_topic || (is_bare && value.len() < KEY_BYTES_MIN)) && !has_digit(value))
            || (is_quantity(value) && (is_feature || !is_password || !is_pin))
            || values::is_mode(value)
            || values::is_method(value)
            || values::is_path(value)
            || values::is_host_and_port(value)
    }
}

fn nouns<'a>(words: &'a [Word<'a>]) -> impl Iterator<Item = Noun<'a>> {
    let depth = words.last().map_or(0, |last| last.depth);
    let leaf = &words[words.partition_point(|word| word.depth < depth)..];
    words.iter().enumerate().filter_map(move |(at, word)| {
        let next = words.get(at + 1).filter(|next| next.depth == word.depth);
        let next = next.map_or("", |next| next.text);
        let (singular, (stem, class)) = [Some(word.text), word.text.strip_suffix('s')]
            .into_iter()
            .flatten()
            .find_map(|text| Some((text, noun_of(text, next)?)))?;
        let kind = match &singular[..singular.len() - stem.len()] {
            "" => words[..at].last().map_or("", |before| before.text),
            kind => kind,
        };
        Some(Noun {
            class,
            stem,
            is_plural: singular != word.text,
            kind,
            next,
            is_last: at + 1 == words.len(),
            is_folder: word.depth < depth,
            words,
            leaf,
        })
    })
}

/// The noun with which a word in the singular ends.
fn noun_of(word: &str, next: &str) -> Option<(&'static str, Class)> {
    // Alone, it stands for a private key. `private_network` is no secret.
    if word == "private" && (next.is_empty() || lists("jwk pem seed", next)) {
        return Some(("private", Class::Key));
    }
    let mut endings = PARTS.into_iter().chain(ENDINGS);
    let noun = endings.find(|(stem, _)| word.ends_with(stem));
    let noun = noun.or_else(|| WORDS.into_iter().find(|(stem, _)| word == *stem))?;
    let is_verb = word == "pass" && lists(OBJECTS, next);
    (!is_verb && !word.ends_with("bypass") && !lists(ORDINARY_WORDS, word)).then_some(noun)
}

/// The rest of a name that begins like those of Coolify's generated values.
fn generator(name: &str) -> Option<&str> {
    let leaf = name.rsplit('/').next()?;
    let (first, rest) = leaf.split_once(['_', '-', '.']).unwrap_or((leaf, ""));
    lists(GENERATORS, first).then_some(rest)
}

/// `HEX_64_APP`, but not `hex_color=#fff`.
fn is_generated(name: &str, value: &str) -> bool {
    generator(name).is_some_and(|rest| {
        (rest.starts_with(|char: char| char.is_ascii_digit()) || value.len() >= KEY_BYTES_MIN)
            && !values::is_url(value)
    })
}

/// An object or a list has names and forms of its own.
fn is_login_or_token(value: &str) -> bool {
    let is_harmless = value.starts_with(['{', '['])
        || value == "password"
        || values::is_mode(value)
        || values::is_method(value)
        || values::is_url(value)
        || values::is_path(value)
        || values::is_host_and_port(value);
    !is_harmless && (value.contains(':') || value.len() >= AUTH_BYTES_MIN)
}

/// A captcha's site key, or a variable that Next.js or Nuxt puts into its pages.
fn is_for_browsers(words: &[Word<'_>]) -> bool {
    let words = texts(words);
    let is_captcha = |word: &&str| word.ends_with("captcha") || *word == "turnstile";
    match words[..] {
        [.., "site", "key"] | [.., "sitekey"] => words.iter().any(is_captcha),
        _ => (words.windows(2)).any(|pair| matches!(pair, ["next" | "nuxt", "public"])),
    }
}

/// Whether the value is public although it may look random.
pub(super) fn is_public(name: &str, value: &str) -> bool {
    let spaced = spaced(name);
    let words = words(&spaced);
    let last = words.last().map_or("", |last| last.text);
    values::has_public_form(value)
        || lists(IDENTIFIERS, last)
        // A wallet's address is one word, unlike a webhook's.
        || (last == "address" && value.chars().all(char::is_alphanumeric))
        || is_for_browsers(&words)
        || nouns(&words).any(|noun| noun.stem == "key" && lists(PUBLIC_KEYS, noun.kind))
}

/// Whether the name explains why the value is hexadecimal.
pub(super) fn is_hash(name: &str, value: &str) -> bool {
    let is_listed = |word: &Word<'_>| lists(HASHES, word.text);
    is_public(name, value) || words(&spaced(name)).iter().any(is_listed)
}

/// `DB_PASS2`, `dbPass` or `passwordfile` in lower case, with spaces in it and without [`DIRECTIVES`], ready for [`words`].
fn spaced(name: &str) -> String {
    let name = &name[name.ceil_char_boundary(name.len().saturating_sub(NAME_BYTES_MAX))..];
    let (mut spaced, mut previous) = (String::with_capacity(name.len()), ' ');
    let directives = DIRECTIVES
        .iter()
        .filter(|directive| name.contains(**directive));
    let name = directives.fold(name.to_owned(), |name, directive| {
        name.replace(directive, " ")
    });
    for (at, char) in name.char_indices() {
        if (char.is_ascii_uppercase() && previous.is_ascii_lowercase())
            || (PARTS.iter().any(|(part, _)| spaced.ends_with(part)) && is_new_word(&name[at..]))
        {
            spaced.push(' ');
        }
        spaced.push(char.to_ascii_lowercase());
        previous = char;
    }
    spaced
}

/// Whether the text after one of [`PARTS`] is neither its plural nor the rest of an ordinary word.
fn is_new_word(rest: &str) -> bool {
    let length = rest.find(|char: char| !char.is_ascii_alphabetic());
    let rest = &rest[..length.unwrap_or(rest.len())];
    let is_plural = rest == "S"
        || (rest.strip_prefix('s')).is_some_and(|more| !more.starts_with(char::is_lowercase));
    let rest = rest.to_ascii_lowercase();
    !is_plural && !ORDINARY_SUFFIXES.iter().any(|one| rest.starts_with(one))
}

fn words(spaced: &str) -> Vec<Word<'_>> {
    let parts = spaced.split('/').enumerate();
    let words = parts.flat_map(|(depth, part)| {
        let texts = part.split(|char: char| !char.is_alphabetic());
        texts.map(move |text| Word { text, depth })
    });
    words.filter(|word| !word.text.is_empty()).collect()
}

fn texts<'a>(words: &[Word<'a>]) -> Vec<&'a str> {
    words.iter().map(|word| word.text).collect()
}
