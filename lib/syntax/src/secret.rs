//! Recognizes secrets in text that is shown: by the name of a key or setting, and by their place in a URL.

use std::ops::Range;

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
/// Ends of ordinary words that end with `pass`.
const ORDINARY_ENDS: &[&str] = &["bypass", "compass", "overpass", "surpass", "underpass"];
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

/// Whether a name or path suggests a secret. `pass` and `pwd` count only at the end of a word: `DB_PASS`, `requirepass`.
#[must_use]
pub fn is_secret(name: &str) -> bool {
    let lower = name.to_ascii_lowercase();
    SECRET_PARTS.iter().any(|part| lower.contains(part))
        || ((lower.contains("pass") || lower.contains("pwd"))
            && name.split('/').any(has_short_word))
}

fn has_short_word(name: &str) -> bool {
    let without = |name: String, directive: &&str| name.replace(directive, " ");
    let words = words(&DIRECTIVES.iter().fold(name.to_owned(), without));
    words.iter().enumerate().any(|(at, word)| {
        let is_ordinary = ORDINARY_ENDS.iter().any(|end| word.ends_with(end));
        let is_verb = words
            .get(at + 1)
            .is_some_and(|next| OBJECTS.contains(&&**next));
        word.ends_with("pwd") || (word.ends_with("pass") && !is_ordinary && !is_verb)
    })
}

/// The words of `DB_PASS2` or `dbPass`, in lower case.
fn words(name: &str) -> Vec<String> {
    let (mut spaced, mut previous) = (String::new(), ' ');
    for char in name.chars() {
        if char.is_ascii_uppercase() && previous.is_ascii_lowercase() {
            spaced.push(' ');
        }
        spaced.push(char.to_ascii_lowercase());
        previous = char;
    }
    let words = spaced.split(|char: char| !char.is_alphabetic());
    Vec::from_iter(words.filter(|word| !word.is_empty()).map(str::to_owned))
}

/// The positions of the passwords in the URLs of `text`, in order: `//user:PASSWORD@host` and `?password=PASSWORD`.
#[must_use]
pub fn url_passwords(text: &str) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    let mut pieces = text.split("://");
    let mut start = pieces.next().map_or(0, str::len);
    for piece in pieces {
        start += "://".len();
        let end = piece.find(|char: char| char.is_whitespace() || char == '"');
        let url = &piece[..end.unwrap_or(piece.len())];
        let login = login_password(url);
        let mut at = login.as_ref().map_or(0, |login| login.end);
        found.extend(login.map(|login| start + login.start..start + login.end));
        // The first part is the host and the path.
        for (number, part) in url[at..].split(['?', '&', ';']).enumerate() {
            if let Some((name, value)) = part.split_once('=')
                && number > 0
                && is_secret(name)
            {
                let from = start + at + name.len() + 1;
                found.push(from..from + value.trim_end_matches(['\'', ',']).len());
            }
            at += part.len() + 1;
        }
        start += piece.len();
    }
    if found.is_empty() {
        found = connection_passwords(text);
    }
    found.retain(|range| !range.is_empty());
    found
}

/// The same for `host=h password=PASSWORD`, `Server=h;Pwd=PASSWORD;` and `user:PASSWORD@tcp(host)`.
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
                found.push(start + name.len() + 1..start + word.len());
            }
            _ => {}
        }
        follows_option = (follows_option || word.contains('=')) && !piece.ends_with('\n');
        start += piece.len();
    }
    found
}

/// Replaces each of the [`url_passwords`] with `mark`.
#[must_use]
pub fn hide_url_passwords(text: &str, mark: &str) -> String {
    let (mut shown, mut at) = (String::with_capacity(text.len()), 0);
    for password in url_passwords(text) {
        shown.extend([&text[at..password.start], mark]);
        at = password.end;
    }
    shown + &text[at..]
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_words_count_only_where_they_name_a_password() {
        let secret = "/s/DB_PASS /db/pass /db/pass/host dbPass PGPASS requirepass MYSQL_PWD rootpwd pass2 \
                      DB_PASS_PROD smtp.pass PROXY_PASS /proxy/pass /a/Password X-Auth-Token";
        for name in secret.split(' ') {
            assert!(is_secret(name), "{name}");
        }
        let harmless = "bypass proxy_cache_bypass proxy_pass /nginx/proxy_pass proxy_pass_header fastcgi_pass \
                        ProxyPassReverse passHostHeader ssl-passthrough PASS_THROUGH passive compass passport /db/user";
        for name in harmless.split(' ') {
            assert!(!is_secret(name), "{name}");
        }
    }

    #[test]
    fn only_the_password_of_a_url_is_hidden() {
        for (text, expected) in [
            ("postgres://u:pw@db/x", "postgres://u:*@db/x"),
            ("redis://:12345@h:1/a@b", "redis://:*@h:1/a@b"),
            ("a://me@x.org:p@s:ö@h?to=a@b", "a://me@x.org:*@h?to=a@b"),
            ("a://u:p/w#?@[::1]:1", "a://u:*@[::1]:1"),
            ("\"a://u:1@h,b://v:2@i\" c@d", "\"a://u:*@h,b://v:*@i\" c@d"),
            ("'a://h/x?user=u&password=p'", "'a://h/x?user=u&password=*'"),
            ("host=h password=p user=u", "host=h password=* user=u"),
            ("Server=h;Pwd=p;", "Server=h;Pwd=*;"),
            ("u:p@tcp(h:3306)/db", "u:*@tcp(h:3306)/db"),
            ("a://h:1;pwd=p@q;user=u", "a://h:1;pwd=*;user=u"),
        ] {
            assert_eq!(hide_url_passwords(text, "*"), expected);
        }
        for text in [
            "https://registry:443/@scope/name",
            "ssh://git@host:22/a",
            "http://[::1]:80/@a",
            "http://h/a:b@c?bypass=1",
            "http://h:80 me@x.org",
            "a://u:@h ://",
        ] {
            assert_eq!(hide_url_passwords(text, "*"), text);
        }
    }
}
