//! Pure: Checks that rendered output parses as the resource's `output_format`.
//! The check covers syntax only and needs no external program.

mod haproxy;
mod nginx;
mod toml;

use std::fmt;

use syntax::dotenv::{self, Dialect};

pub use self::nginx::EMPTY_UPSTREAM_HINT;
pub(crate) use self::nginx::empty_upstream;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// JSON, one value.
    Json,
    /// YAML, any number of documents.
    Yaml,
    Toml,
    /// XML: matching tags and well-formed attributes; no schema validation.
    Xml,
    /// The block and directive structure of nginx.
    Nginx,
    /// The section and line structure of haproxy.
    Haproxy,
    /// `NAME=value` on each line, as for `--exec-env`.
    Env,
}

/// Line number and message.
type Fault = (usize, String);

/// Like [`Format::check`], with the line apart from the message.
pub fn check_haproxy(text: &str) -> Result<(), (usize, String)> {
    haproxy::check(text)
}

impl Format {
    /// Valid values of `output_format`, including the spellings of confd's fork.
    pub const NAMES: &'static [&'static str] = &[
        "json", "yaml", "yml", "toml", "xml", "nginx", "haproxy", "env",
    ];

    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "json" => Some(Self::Json),
            "yaml" | "yml" => Some(Self::Yaml),
            "toml" => Some(Self::Toml),
            "xml" => Some(Self::Xml),
            "nginx" => Some(Self::Nginx),
            "haproxy" => Some(Self::Haproxy),
            "env" => Some(Self::Env),
            _ => None,
        }
    }

    /// Like [`Format::check`], and also requires UTF-8.
    pub fn check_bytes(self, output: &[u8]) -> Result<(), String> {
        let text = std::str::from_utf8(output);
        text.map_err(|_| format!("the output is not {self}: it is not UTF-8 text"))
            .and_then(|text| self.check(text))
    }

    /// Parses the text. The error is one line and includes the position.
    pub fn check(self, text: &str) -> Result<(), String> {
        let fault = |cause: &dyn fmt::Display| {
            let cause = cause.to_string();
            let first = cause.trim().lines().next().unwrap_or_default();
            format!("the output is not {self}: {first}")
        };
        match self {
            Self::Json => serde_json::from_str::<serde::de::IgnoredAny>(text)
                .map(drop)
                .map_err(|error| fault(&error)),
            Self::Yaml => {
                syntax::yaml::check_nesting(text).map_err(|cause| fault(&cause))?;
                serde_yaml::Deserializer::from_str(text)
                    .try_for_each(|document| {
                        serde::Deserialize::deserialize(document).map(|serde::de::IgnoredAny| ())
                    })
                    .map_err(|error| fault(&error))
            }
            Self::Env => dotenv::entries(text, Dialect::Literal)
                .try_for_each(|entry| entry.map(drop))
                .map_err(|cause| fault(&cause)),
            Self::Toml | Self::Xml | Self::Nginx | Self::Haproxy => {
                let read = match self {
                    Self::Toml => toml::check,
                    Self::Nginx => nginx::check,
                    Self::Haproxy => haproxy::check,
                    _ => xml,
                };
                read(text).map_err(|(line, cause)| fault(&format_args!("{cause} in line {line}")))
            }
        }
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Json => "JSON",
            Self::Yaml => "YAML",
            Self::Toml => "TOML",
            Self::Xml => "XML",
            Self::Nginx => "a valid nginx configuration",
            Self::Haproxy => "a valid haproxy configuration",
            Self::Env => "a valid environment file",
        })
    }
}

/// Checks that the text is well-formed XML.
fn xml(text: &str) -> Result<(), Fault> {
    use quick_xml::events::Event;
    let mut reader = quick_xml::Reader::from_str(text);
    let config = reader.config_mut();
    config.check_comments = true;
    let line = |reader: &quick_xml::Reader<&[u8]>| {
        let at = usize::try_from(reader.error_position()).unwrap_or_default();
        text.as_bytes()
            .get(..at)
            .map_or(1, |head| head.split(|byte| *byte == b'\n').count())
    };
    let (mut depth, mut roots) = (0_usize, 0_usize);
    loop {
        let event = reader.read_event();
        match event {
            Err(error) => return Err((line(&reader), error.to_string())),
            Ok(Event::Eof) if depth > 0 => {
                return Err((line(&reader), "an element is not closed".to_owned()));
            }
            Ok(Event::Eof) if roots != 1 => {
                return Err((1, format!("{roots} root elements instead of one")));
            }
            Ok(Event::Eof) => return Ok(()),
            Ok(Event::Start(tag) | Event::Empty(tag))
                if tag.attributes().any(|attribute| attribute.is_err()) =>
            {
                return Err((line(&reader), "malformed attribute".to_owned()));
            }
            Ok(Event::Start(_)) => {
                roots += usize::from(depth == 0);
                depth += 1;
            }
            Ok(Event::Empty(_)) => roots += usize::from(depth == 0),
            Ok(Event::End(_)) => depth -= 1,
            Ok(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_checks_accept_valid_text_and_reject_invalid_text() {
        let table: &[(&str, &str, Option<&str>)] = &[
            ("json", "{\"a\": [1]}\n", None),
            ("json", "{\"a\": [1]\n", Some("not JSON: EOF")),
            ("json", "", Some("not JSON: EOF")),
            ("json", "{} {}", Some("not JSON: trailing")),
            ("yaml", "a: 1\n---\nb: [2]\n", None),
            ("yml", "a: [1\n", Some("not YAML: ")),
            ("toml", "a = 1\n[b]\nc = \"d\"\n", None),
            ("toml", "a = 1\nb\n", Some("in line 2")),
            (
                "xml",
                "<?xml version=\"1.0\"?>\n<a b=\"c\"><d/>x</a>\n",
                None,
            ),
            ("xml", "<a>\n<b></a>", Some("in line 2")),
            ("xml", "<a>", Some("not closed")),
            ("xml", "<a/><b/>", Some("2 root elements")),
            ("xml", "just text", Some("0 root elements")),
            ("xml", "<a b=c/>", Some("attribute")),
            ("nginx", "events {}\n", None),
            (
                "nginx",
                "events {",
                Some("is not a valid nginx configuration: events is not closed in line 1"),
            ),
            ("haproxy", "global\n", None),
            ("haproxy", "healthcheck web\n  type httpchk\n", None),
            ("env", "A=1\n", None),
            ("env", "A=1\nexport B=2\n", Some("line 2 is not NAME=value")),
            (
                "haproxy",
                "bind :80\n",
                Some("outside any section in line 1"),
            ),
        ];
        for (name, text, expected) in table {
            let result = Format::from_name(name).unwrap().check(text);
            match (&result, expected) {
                (Ok(()), None) => {}
                (Err(message), Some(part)) => {
                    assert!(message.contains(part), "{text:?}: {message}");
                }
                _ => panic!("{name} {text:?}: {result:?}"),
            }
        }
        for name in Format::NAMES {
            assert!(Format::from_name(name).is_some());
        }
        assert_eq!(Format::from_name("ini"), None);
    }
}
