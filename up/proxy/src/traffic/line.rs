//! Pure: Reads the line that a proxy writes for a request. haproxy has a second log format only for the structured data of
//! RFC 5424, and nginx imitates as much of that as is read here:
//!
//! ```text
//! <70>1 TIME - haproxy PID - [muster@0 c="MARK BACKEND 200 12 --GET/asset SERVER"] the usual line
//! <70>1 "MARK ROUTE 200 0.012 -GET 10.0.0.1:80, 10.0.0.2:80"
//! ```
//!
//! The method follows haproxy's termination state, and `/asset` marks the request for an icon, a style sheet or the like. `/IP` names a
//! private sender that passes on a public client's address. All three are optional.

use std::net::IpAddr;

/// nginx's status for a client that has left before the response.
const CLIENT_LEFT: u16 = 499;
const FORBIDDEN: u16 = 403;
/// A server's usual status for a method that it does not know.
const NOT_IMPLEMENTED: u16 = 501;
/// The methods of browsers and APIs. A scanner tries others too.
const USUAL_METHODS: [&str; 6] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE"];
/// A client that leaves sooner has changed its mind.
const PATIENCE_MS: u32 = 1000;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Request<'a> {
    pub(super) route: &'a str,
    /// The last one that was tried.
    pub(super) server: &'a str,
    /// 0 for 1xx, up to 4 for 5xx.
    pub(super) class: u8,
    /// `None` after a 101, when it would be the life of a WebSocket.
    pub(super) duration_ms: Option<u32>,
    pub(super) outcome: Outcome,
    /// Whether it asks for a static file, which often works while all pages fail.
    pub(super) is_asset: bool,
    /// The sender, if it has passed on a public client's address and got 403.
    pub(super) forwarder: Option<IpAddr>,
}

/// What a request shows about the health of its instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// A status below 500.
    Answered,
    /// A 5xx.
    Failed,
    /// The client has waited for a response, and given up.
    Abandoned,
    /// The client has left at once, or has got a 501 for an unusual method.
    Inconclusive,
}

impl<'a> Request<'a> {
    /// An abandoned request that the proxy still holds. Its line follows when it ends, so only the verdict counts it now.
    pub(super) fn unlogged(route: &'a str, server: &'a str) -> Self {
        Self {
            route,
            server,
            class: (CLIENT_LEFT / 100) as u8 - 1,
            duration_ms: None,
            outcome: Outcome::Abandoned,
            is_asset: false,
            forwarder: None,
        }
    }
}

/// Whether the line has the facility `uucp`, at any level. An operator's own log is unlikely to use it.
pub(crate) fn is_for_counter(line: &str) -> bool {
    matches!(
        line.as_bytes(),
        [b'<', b'6', b'4'..=b'9', b'>', b'1', ..] | [b'<', b'7', b'0' | b'1', b'>', b'1', ..]
    )
}

pub(super) fn parse<'a>(line: &'a str, mark: &str) -> Option<Request<'a>> {
    let (quoted, _) = line
        .split_once('"')?
        .1
        .strip_prefix(mark)?
        .split_once('"')?;
    let mut words = quoted.split_ascii_whitespace();
    let (route, status, duration, end) =
        (words.next()?, words.next()?, words.next()?, words.next()?);
    // haproxy logs -1 without a response, 503 if the client left while it connected, and 400 if it reset its stream.
    let status = match status.parse() {
        Ok(status @ 100..) if !matches!(end.get(..2), Some("CC" | "CQ" | "CH")) => status,
        _ => CLIENT_LEFT,
    };
    // nginx has seconds with three decimals.
    let digits = duration.chars().filter_map(|char| char.to_digit(10));
    let ms = digits.fold(0, |ms: u32, digit| {
        ms.saturating_mul(10).saturating_add(digit)
    });
    let (end, kind) = end.split_once('/').unwrap_or((end, ""));
    let (kind, sender) = kind.split_once('/').unwrap_or((kind, kind));
    let is_unusual = || end.len() > 2 && !USUAL_METHODS.iter().any(|method| end.ends_with(method));
    let outcome = match status {
        CLIENT_LEFT if ms >= PATIENCE_MS => Outcome::Abandoned,
        CLIENT_LEFT => Outcome::Inconclusive,
        NOT_IMPLEMENTED if is_unusual() => Outcome::Inconclusive,
        500.. => Outcome::Failed,
        _ => Outcome::Answered,
    };
    Some(Request {
        route,
        outcome,
        is_asset: kind == "asset",
        forwarder: (status == FORBIDDEN).then(|| sender.parse().ok()).flatten(),
        // An internal redirect, as to an error page, adds a colon and the servers of that page.
        server: words
            .take_while(|word| *word != ":")
            .last()
            .unwrap_or_default(),
        class: (status / 100).min(5) as u8 - 1,
        duration_ms: (status >= 200).then_some(ms),
    })
}
