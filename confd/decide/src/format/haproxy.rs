//! Pure: Checks the structure of a haproxy configuration: every line is in a section, quotes are closed, and each
//! server has a unique name and an address. Keywords are left to `haproxy -c`.

use std::collections::BTreeSet;

use super::Fault;
use crate::reload::haproxy::{is_section, split_words};

pub(super) fn check(text: &str) -> Result<(), Fault> {
    let (mut section, mut servers) = (None, BTreeSet::new());
    for (at, line) in text.lines().enumerate() {
        let fault = |cause: String| Err((at + 1, cause));
        // Server lines in `peers` and `ring` sections follow different rules.
        let is_proxy = matches!(section.as_deref(), Some("backend" | "listen"));
        let words = match split_words(line) {
            Ok(words) => words,
            Err(cause) => return fault(cause),
        };
        match words.as_slice() {
            [] => {}
            // Preprocessor directives such as `.if` may appear anywhere.
            [first, ..] if first.starts_with('.') => {}
            [first, ..] if is_section(first) => {
                section = Some(first.clone());
                servers.clear();
            }
            [first, ..] if section.is_none() => {
                return fault(format!("{first:?} is outside any section"));
            }
            [server, rest @ ..] if is_proxy && server == "server" => match rest {
                [name, _, ..] if servers.insert(name.clone()) => {}
                [name, _, ..] => return fault(format!("server {name} is defined twice")),
                _ => return fault("a server without a name or an address".to_owned()),
            },
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_check_validates_structure_but_not_semantics() {
        let good = "# all\nglobal\n  log stdout format raw local0\ndefaults\n  mode http\nbackend a\n  server x 10.0.0.1:80\n\
            peers p\n  bind :1\n  server here\n\
            backend b\n  server x 10.0.0.2:80 check # 'one\n  http-request deny if { path \"/a b\" }\n";
        assert_eq!(check(good), Ok(()));
        for (text, line, part) in [
            ("\n  server x 10.0.0.1:80\n", 2, "outside any section"),
            ("backend a\n  server x\n", 2, "without a name or an address"),
            ("backend a\n  server x :1\n  server x :2\n", 3, "twice"),
            ("backend a\n  description \"x\n", 2, "a quote is not closed"),
        ] {
            let (found, cause) = check(text).unwrap_err();
            assert!(
                found == line && cause.contains(part),
                "{text:?}: {found}: {cause}"
            );
        }
    }
}
