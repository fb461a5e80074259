//! Secrets that their form gives away: logins in URLs, private keys, password hashes, vendors' tokens and generated words.

use std::net::Ipv6Addr;
use std::ops::Range;

use super::values::{has_digit, has_public_form, is_placeholder, lists};
use super::{merged, names_secret, pieces};

/// Generated secrets have at least 20 characters, or about 120 bits. Shorter words cannot be told from names.
const RANDOM_BYTES_MIN: usize = 20;
/// 128 bits.
const HEX_BYTES_MIN: usize = 32;
/// The beginnings of the hashes of crypt(3) and htpasswd.
const HASH_PREFIXES: &[&str] = &[
    "$1$", "$2a$", "$2b$", "$2x$", "$2y$", "$5$", "$6$", "$y$", "$apr1$", "$argon2", "{SHA}",
    "{SSHA}",
];
/// The beginning of a token of `muster invite`.
pub const INVITATION_PREFIX: &str = "muster1_";
/// A shorter word after `Bearer` belongs to a sentence.
const TOKEN_BYTES_MIN: usize = 8;
/// The beginnings of tokens that no ordinary word has: Stripe, GitHub, GitLab, Slack, DigitalOcean, Docker Hub, Shopify, Grafana,
/// Tailscale, age, Anthropic, OpenAI and PyPI.
const VENDOR_PREFIXES: &str = "sk_live_ sk_test_ rk_live_ rk_test_ whsec_ ghp_ gho_ ghu_ ghs_ ghr_ github_pat_ glpat- glrt- xoxb- xoxp- xoxa- \
                               dop_v1_ dckr_pat_ shpat_ shpss_ glsa_ tskey- AGE-SECRET-KEY- sk-ant- sk-proj- pypi-AgE";
/// Those that need a long word with a digit after them: OpenAI, Hugging Face, npm, SendGrid, Vault and Mailgun.
const SHORT_VENDOR_PREFIXES: &str = "sk- hf_ npm_ SG. hvs. key-";
/// The beginnings of the hashes in a Content-Security-Policy and in an `integrity` attribute.
const DIGEST_PREFIXES: [&str; 3] = ["sha256-", "sha384-", "sha512-"];

/// The positions of passwords in URLs and connection strings, private keys, password hashes, invitations and bearer tokens, in order.
#[must_use]
pub fn credentials(text: &str) -> Vec<Range<usize>> {
    // Every render is searched. `contains` is many times faster than the searches that return positions.
    let mut found = Vec::new();
    if text.contains("://") {
        found.extend(url_passwords(text));
    }
    if may_have_connection_password(text) {
        found.extend(connection_passwords(text));
    }
    if text.contains("-----BEGIN ") {
        found.extend(private_keys(text));
    }
    for (at, _) in text.match_indices('$').chain(text.match_indices('{')) {
        if HASH_PREFIXES
            .iter()
            .any(|prefix| text[at..].starts_with(prefix))
        {
            found.extend(word_at(text, at, "./$+={}", RANDOM_BYTES_MIN));
        }
    }
    if text.contains("Bearer ") {
        for (at, scheme) in text.match_indices("Bearer ") {
            let token = word_at(text, at + scheme.len(), "-._~+/=", TOKEN_BYTES_MIN);
            found.extend(token.filter(|token| !is_about_tokens(&text[token.clone()])));
        }
    }
    if text.contains(INVITATION_PREFIX) {
        for (at, prefix) in text.match_indices(INVITATION_PREFIX) {
            found.extend(word_at(text, at + prefix.len(), "-_", RANDOM_BYTES_MIN));
        }
    }
    found.retain(|range| !is_placeholder(&text[range.clone()]));
    merged(found)
}

/// Whether the text after `Bearer` goes on as a sentence or as a challenge.
pub(super) fn is_about_tokens(rest: &str) -> bool {
    let word = rest.split([' ', '.', '=']).next().unwrap_or_default();
    lists("authentication authorization realm token tokens", word)
        && !rest[word.len()..]
            .trim_start_matches('.')
            .starts_with(char::is_alphanumeric)
}

/// The tokens that begin with a vendor's prefix, whatever their case and length.
pub(super) fn vendor_tokens(text: &str) -> impl Iterator<Item = Range<usize>> {
    let is_border = |char: char| !char.is_ascii_alphanumeric() && !"_-.".contains(char);
    pieces(text, is_border).filter_map(|(start, word)| {
        let rest = |prefixes: &str| prefixes.split(' ').find_map(|one| word.strip_prefix(one));
        let is_long = |rest: &str| {
            let mut parts = rest.split(['_', '-', '.']);
            parts.any(|part| part.len() >= RANDOM_BYTES_MIN && has_digit(part))
        };
        let is_token = word.contains(['_', '-', '.'])
            && (rest(VENDOR_PREFIXES).is_some_and(|rest| !rest.is_empty())
                || rest(SHORT_VENDOR_PREFIXES).is_some_and(is_long));
        is_token.then_some(start..start + word.len())
    })
}

/// The letters, digits and `signs` from `start` on, if there are enough.
fn word_at(text: &str, start: usize, signs: &str, bytes_min: usize) -> Option<Range<usize>> {
    let is_part = |char: char| char.is_ascii_alphanumeric() || signs.contains(char);
    let end = text.len() - text[start..].trim_start_matches(is_part).len();
    (end - start >= bytes_min).then_some(start..end)
}

/// PEM blocks. A block that is cut off ends with its string or with the text.
fn private_keys(text: &str) -> impl Iterator<Item = Range<usize>> {
    text.match_indices("-----BEGIN ").filter_map(|(start, _)| {
        let rest = text[start..].split('"').next()?;
        let mut parts = rest.split_inclusive("-----").skip(1);
        let label = parts.next().filter(|label| label.contains("PRIVATE KEY"))?;
        let length = "-----".len() + label.len() + parts.take(2).map(str::len).sum::<usize>();
        Some(start..start + rest[..length].trim_end_matches(['\\', '\n']).len())
    })
}

/// The positions of the passwords in the URLs of `text`, in order: `//user:PASSWORD@host` and `?password=PASSWORD`.
fn url_passwords(text: &str) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    let mut pieces = text.split("://");
    let mut start = pieces.next().map_or(0, str::len);
    for piece in pieces {
        start += "://".len();
        let end = piece.find(|char: char| char.is_whitespace() || char == '"');
        let url = &piece[..end.unwrap_or(piece.len())];
        let login = login_password(url).or_else(|| login_key(url));
        let mut at = login.as_ref().map_or(0, |login| login.end);
        found.extend(login.map(|login| start + login.start..start + login.end));
        // The first part is the host and the path.
        for (number, part) in url[at..].split(['?', '&', ';']).enumerate() {
            if let Some((name, value)) = part.split_once('=')
                && number > 0
                && names_secret(name, value)
            {
                let from = start + at + name.len() + 1;
                found.push(from..from + value.trim_end_matches(['\'', ',', '\\']).len());
            }
            at += part.len() + 1;
        }
        start += piece.len();
    }
    found
}

/// A quick test for [`connection_passwords`]: both `password` and `pwd` end in `d`.
fn may_have_connection_password(text: &str) -> bool {
    ["d=", "D=", "@tcp("].iter().any(|sign| text.contains(sign))
}

/// Like [`url_passwords`], for `host=h password=PASSWORD`, `Server=h;Pwd=PASSWORD;` and `user:PASSWORD@tcp(host)`.
fn connection_passwords(text: &str) -> Vec<Range<usize>> {
    let is_border = |char: char| char.is_whitespace() || ";\"'".contains(char);
    let (mut found, mut start, mut follows_option) = (Vec::new(), 0, false);
    for piece in text.split_inclusive(is_border) {
        let word = piece.trim_end_matches(is_border);
        let login = word
            .split_once("@tcp(")
            .and_then(|(login, _)| Some((login.find(':')?, login.len())));
        match (login, word.split_once('=')) {
            (Some((colon, end)), _) => found.push(start + colon + 1..start + end),
            (None, Some((name, _)))
                if follows_option && ["password", "pwd"].contains(&&*name.to_ascii_lowercase()) =>
            {
                found.push(start + name.len() + 1..start + word.trim_end_matches('\\').len());
            }
            _ => {}
        }
        follows_option = (follows_option || word.contains('=')) && !piece.ends_with('\n');
        start += piece.len();
    }
    found
}

/// `url` begins after `://`. People often leave a `/` or `@` in a password unescaped, so it may contain both.
fn login_password(url: &str) -> Option<Range<usize>> {
    let (user, rest) = url.split_once(':')?;
    let after_port = rest.trim_start_matches(|char: char| char.is_ascii_digit());
    let is_port = after_port.len() < rest.len() && after_port.starts_with(['/', '?', ',', ';']);
    let is_ipv6 = user.starts_with('[') && !user.contains(']');
    if is_port || is_ipv6 || user.contains(['/', '?']) {
        return None;
    }
    let first = rest.find('@')?;
    let host_end = rest[first..].find(['/', '?']);
    let length = rest[..host_end.map_or(rest.len(), |end| first + end)].rfind('@')?;
    Some(user.len() + 1..user.len() + 1 + length)
}

/// A key in place of user and password, as for Sentry.
fn login_key(url: &str) -> Option<Range<usize>> {
    let (login, _) = url.split_once('@')?;
    (login.len() >= RANDOM_BYTES_MIN && !login.contains(['/', ':'])).then_some(0..login.len())
}

/// The passwords in `user:PASSWORD@host` without a scheme.
pub(super) fn bare_logins(text: &str) -> impl Iterator<Item = Range<usize>> {
    pieces(text, is_border).filter_map(|(start, word)| {
        let is_other = ["://", "@sha256:", "mailto:"]
            .iter()
            .any(|part| word.contains(part));
        let has_scheme = |(scheme, _)| lists("acct npm serviceAccount sip sips xmpp", scheme);
        // unbound writes an IPv6 address and its port so: `2001:db8::1@853`.
        let is_address = |(address, _): (&str, &str)| address.parse::<Ipv6Addr>().is_ok();
        let password = login_password(word).filter(|_| {
            !is_other
                && !word.split_once(':').is_some_and(has_scheme)
                && !word.split_once('@').is_some_and(is_address)
        })?;
        Some(start + password.start..start + password.end)
    })
}

pub(super) fn is_hex_key(value: &str) -> bool {
    let value = value.trim();
    value.len() >= HEX_BYTES_MIN && value.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The words with a random part outside the `known` secrets. The whole word counts, because Base64 has signs in it.
pub(super) fn generated(text: &str, known: &[Range<usize>]) -> Vec<Range<usize>> {
    let has_random = |(start, word): &(usize, &str)| {
        pieces(word, |char| !char.is_ascii_alphanumeric()).any(|(at, part)| {
            is_random(part) && !known.iter().any(|range| range.contains(&(start + at)))
        })
    };
    let is_public = |word: &str| {
        let word = word.trim_start_matches('\'');
        has_public_form(word) || DIGEST_PREFIXES.iter().any(|one| word.starts_with(one))
    };
    let words = pieces(text, is_border).filter(|word| has_random(word) && !is_public(word.1));
    words
        .map(|(start, word)| start..start + word.trim_end_matches('\\').len())
        .collect()
}

fn is_border(char: char) -> bool {
    char.is_whitespace() || ",\"".contains(char)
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
