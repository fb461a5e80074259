//! Parses and validates a v2 keys request.
//! Its fields come from the form body and the query string.

use percent_encoding::percent_decode_str;
use syntax::flags::boolean;

use crate::error::{Code, Error};
use crate::path::Path;

/// The HTTP method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// GET or HEAD.
    Get,
    Put,
    Post,
    Delete,
}

/// A parsed request.
#[derive(Clone, Debug)]
pub struct Params {
    pub verb: Verb,
    pub path: Path,
    /// The value, empty if none is given.
    pub value: String,
    /// Time to live in seconds; `None` never expires.
    pub ttl: Option<u64>,
    /// The request is for a directory.
    pub dir: bool,
    /// Include all descendants.
    pub recursive: bool,
    /// Wait for a change.
    pub wait: bool,
    /// With `wait`: keep sending changes after the first.
    pub stream: bool,
    /// The first index to watch; 0 watches from now.
    pub wait_index: u64,
    /// Make the read linearizable.
    pub quorum: bool,
    /// Change the time to live only.
    pub refresh: bool,
    /// Precondition: the node must exist (true) or must not exist (false).
    pub prev_exist: Option<bool>,
    /// Precondition on the current value.
    pub prev_value: Option<String>,
    /// Precondition on the modified index; 0 matches any.
    pub prev_index: u64,
    /// Omit the nodes from a successful write's response.
    pub no_value_on_success: bool,
}

impl Params {
    /// Parses a request. `raw` is the percent-encoded path after `/v2/keys`. `fields` holds the form body, then the
    /// query string; the first occurrence of a field wins.
    pub fn parse(verb: Verb, raw: &str, fields: &[&str]) -> Result<Self, Error> {
        let form = Form::parse(fields)?;
        let decoded = percent_decode(raw)?;
        let prev_index = form.number("prevIndex", Code::IndexNotANumber)?;
        let wait_index = form.number("waitIndex", Code::IndexNotANumber)?;
        let recursive = form.flag("recursive")?;
        form.flag("sorted")?;
        let wait = form.flag("wait")?;
        let dir = form.flag("dir")?;
        let quorum = form.flag("quorum")?;
        let stream = form.flag("stream")?;
        if wait && verb != Verb::Get {
            let cause = "\"wait\" can only be used with GET requests";
            return Err(Error::without_index(Code::InvalidField, cause));
        }
        let prev_value = form.get("prevValue").map(str::to_owned);
        if prev_value.as_deref() == Some("") {
            let cause = "\"prevValue\" cannot be empty";
            return Err(Error::without_index(Code::PrevValueRequired, cause));
        }
        let no_value_on_success = form.flag("noValueOnSuccess")?;
        let ttl = match form.get("ttl") {
            None | Some("") => None,
            Some(_) => Some(form.number("ttl", Code::TtlNotANumber)?),
        };
        let prev_exist = match form.get("prevExist") {
            None | Some("") => None,
            Some(text) => {
                let cause = "invalid value for prevExist";
                Some(boolean(text).map_err(|_| Error::without_index(Code::InvalidField, cause))?)
            }
        };
        let refresh = form.flag("refresh")?;
        if refresh && form.get("value").is_some() {
            let cause = "A value was provided on a refresh";
            return Err(Error::without_index(Code::RefreshValue, cause));
        }
        if refresh && ttl.is_none() {
            return Err(Error::without_index(
                Code::RefreshTtlRequired,
                "No TTL value set",
            ));
        }
        Ok(Self {
            verb,
            path: Path::parse(&decoded),
            value: form.get("value").unwrap_or_default().to_owned(),
            ttl,
            dir,
            recursive,
            wait,
            stream,
            wait_index,
            quorum,
            refresh,
            prev_exist,
            prev_value,
            prev_index,
            no_value_on_success,
        })
    }
}

/// Fields in order.
struct Form(Vec<(String, String)>);

impl Form {
    fn parse(texts: &[&str]) -> Result<Self, Error> {
        let mut fields = Vec::new();
        for text in texts {
            for pair in text.split(['&', ';']).filter(|pair| !pair.is_empty()) {
                let pair = pair.replace('+', " ");
                let (name, value) = pair.split_once('=').unwrap_or((&pair, ""));
                fields.push((percent_decode(name)?, percent_decode(value)?));
            }
        }
        Ok(Self(fields))
    }

    fn get(&self, name: &str) -> Option<&str> {
        let found = self.0.iter().find(|(found, _)| found == name);
        found.map(|(_, value)| value.as_str())
    }

    fn number(&self, name: &str, code: Code) -> Result<u64, Error> {
        match self.get(name) {
            None | Some("") => Ok(0),
            Some(text) if text.bytes().all(|byte| byte.is_ascii_digit()) => {
                text.parse().map_err(|_| invalid(name, code))
            }
            Some(_) => Err(invalid(name, code)),
        }
    }

    fn flag(&self, name: &str) -> Result<bool, Error> {
        match self.get(name) {
            None | Some("") => Ok(false),
            Some(text) => boolean(text).map_err(|_| invalid(name, Code::InvalidField)),
        }
    }
}

fn invalid(name: &str, code: Code) -> Error {
    Error::without_index(code, format!("invalid value for {name:?}"))
}

/// Fails on an invalid escape, as Go does.
fn percent_decode(text: &str) -> Result<String, Error> {
    for (at, _) in text.match_indices('%') {
        let escape = &text.as_bytes()[at..text.len().min(at + 3)];
        if !matches!(escape, [_, high, low] if high.is_ascii_hexdigit() && low.is_ascii_hexdigit())
        {
            let cause = format!("invalid URL escape {:?}", String::from_utf8_lossy(escape));
            return Err(Error::without_index(Code::InvalidForm, cause));
        }
    }
    Ok(percent_decode_str(text).decode_utf8_lossy().into_owned())
}
