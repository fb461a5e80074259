//! Percent-encoding for URLs and forms (RFC 3986, section 2.1).
//! Unreserved characters stay as they are.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

const COMPONENT: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');
const PATH: &AsciiSet = &COMPONENT.remove(b'/');

/// Encodes a query value, a form value or one path segment.
#[must_use]
pub fn component(text: &str) -> String {
    utf8_percent_encode(text, COMPONENT).to_string()
}

/// Encodes a path and keeps its slashes.
#[must_use]
pub fn path(text: &str) -> String {
    utf8_percent_encode(text, PATH).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_characters_are_encoded() {
        assert_eq!(
            component("a=http://h:1,a=é"),
            "a%3Dhttp%3A%2F%2Fh%3A1%2Ca%3D%C3%A9"
        );
        assert_eq!(path("a b/-_.~?"), "a%20b/-_.~%3F");
    }
}
