//! Pure: Updates a running haproxy through its runtime API when only server lines differ. `backends.rs` finds the backends in
//! which two files differ, and `servers.rs` the commands for each. Any change that the API cannot express with certainty
//! falls back to a reload, which is always correct. Source: haproxy's management guide, "Unix Socket commands".

mod backends;
mod servers;

pub use self::backends::{Backend, changed_backends, for_guard};
pub use self::servers::{Ledger, States, parse_states, without_user_timeout};

/// Section keywords (haproxy's configuration manual, up to 3.5).
const SECTIONS: &[&str] = &[
    "global",
    "defaults",
    "frontend",
    "backend",
    "listen",
    "peers",
    "resolvers",
    "userlist",
    "mailers",
    "cache",
    "program",
    "ring",
    "http-errors",
    "fcgi-app",
    "log-forward",
    "log-profile",
    "crt-store",
    "traces",
    "acme",
    "healthcheck",
    "loggers",
    "http-hardening",
    "namespace_list",
];

/// Concatenates the old and the new files of a set, as haproxy does with several files. Other files, such as
/// certificates and maps, are skipped; it is an error if one of them changed.
pub fn concatenate<'a>(
    files: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<(String, String), String> {
    let (mut before, mut after) = (String::new(), String::new());
    for (old, new) in files {
        if is_configuration(new) {
            before = before + old + "\n";
            after = after + new + "\n";
        } else if old != new {
            return Err("a file other than the configuration has changed".to_owned());
        }
    }
    Ok((before, after))
}

/// Whether the text starts with a section or a preprocessor directive.
fn is_configuration(text: &str) -> bool {
    let mut lines = text.lines().map(split_words);
    let first = lines.find(|line| !matches!(line, Ok(words) if words.is_empty()));
    let first = first.and_then(Result::ok);
    first.is_some_and(|words| is_section(&words[0]) || words[0].starts_with('.'))
}

/// Tells a configuration of haproxy from one of nginx, also if it has errors.
pub fn is_haproxy(text: &str) -> bool {
    text.lines()
        .flat_map(split_words)
        .any(|words| match &words[..] {
            [section] => section == "global" || section == "defaults",
            [section, name, rest @ ..] if !words.concat().contains([';', '{']) => match section
                .as_str()
            {
                "frontend" | "backend" => true,
                // nginx's `listen` has a port, or may lack its `;` by mistake.
                "listen" => {
                    rest.len() < 3 && name.starts_with(char::is_alphabetic) && !name.contains(':')
                }
                _ => false,
            },
            _ => false,
        })
}

pub(crate) fn is_section(word: &str) -> bool {
    SECTIONS.contains(&word)
}

/// Splits a line into words, removing quotes and comments. Fails on an unclosed quote or a trailing backslash.
pub(crate) fn split_words(line: &str) -> Result<Vec<String>, String> {
    let mut found = Vec::new();
    let mut word: Option<String> = None;
    let mut chars = line.chars();
    while let Some(char) = chars.next() {
        match char {
            '#' if word.is_none() => break,
            ' ' | '\t' | '\r' => found.extend(word.take()),
            '\\' => match chars.next() {
                Some(next) => word.get_or_insert_default().push(next),
                None => return Err("a line ends in a backslash".to_owned()),
            },
            '"' | '\'' => {
                let word = word.get_or_insert_default();
                loop {
                    match chars.next() {
                        Some(end) if end == char => break,
                        Some('\\') if char == '"' => word.extend(chars.next()),
                        Some(inner) => word.push(inner),
                        None => return Err("a quote is not closed".to_owned()),
                    }
                }
            }
            char => word.get_or_insert_default().push(char),
        }
    }
    found.extend(word);
    Ok(found)
}

#[cfg(test)]
#[path = "haproxy_tests.rs"]
mod tests;
