//! The web page: its embedded files (`page/`) and their HTTP responses. The page fetches its data from the server's
//! JSON gateway (`/v3/…`), so it grants no extra access, and has `page/report.rs` judge that data. The store receives it
//! as a function, [`for_store`].

mod agents;
mod changes;
mod grants;
mod hosts;
mod options;
mod problem;
mod report;
mod routes;
mod secrets;
mod services;

use bytes::Bytes;
use http::header::{
    ALLOW, CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, IF_NONE_MATCH, LOCATION,
    REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use http::{HeaderName, HeaderValue, Method, Request, Response, StatusCode};

use self::report::ReportError;

/// URL prefix of the page's files. The page expects the gateway at `../v3/`.
pub(crate) const PATH_PREFIX: &str = "/ui/";

/// Content security policy: the page may contact only its own origin. Trusted Types prevent strings from the store from
/// being parsed as markup.
const POLICY: HeaderValue = HeaderValue::from_static(
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
     form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
);

const JSON: HeaderValue = HeaderValue::from_static("application/json");
const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// Path of the session information, the only file that the server generates.
pub(crate) const SESSION: &str = "/ui/session.json";

/// The only path that takes a POST.
const REPORT: &str = "/ui/report";

struct File {
    name: &'static str,
    kind: &'static str,
    text: &'static str,
}

macro_rules! file {
    ($name:literal, $kind:expr) => {
        File {
            name: $name,
            kind: $kind,
            text: include_str!(concat!("../page/", $name)),
        }
    };
}

const FILES: &[File] = &[
    file!("index.html", HTML),
    file!("page.css", CSS),
    file!("icon.svg", "image/svg+xml"),
    file!("page.js", SCRIPT),
    file!("account.js", SCRIPT),
    file!("agents.js", SCRIPT),
    file!("bytes.js", SCRIPT),
    file!("certificates.js", SCRIPT),
    file!("chain.js", SCRIPT),
    file!("changes.js", SCRIPT),
    file!("diff.js", SCRIPT),
    file!("dom.js", SCRIPT),
    file!("draft.js", SCRIPT),
    file!("find.js", SCRIPT),
    file!("freshness.js", SCRIPT),
    file!("gateway.js", SCRIPT),
    file!("grants.js", SCRIPT),
    file!("history.js", SCRIPT),
    file!("hosts.js", SCRIPT),
    file!("journal.js", SCRIPT),
    file!("key.js", SCRIPT),
    file!("keyboard.js", SCRIPT),
    file!("keys.js", SCRIPT),
    file!("level.js", SCRIPT),
    file!("link.js", SCRIPT),
    file!("login.js", SCRIPT),
    file!("mirror.js", SCRIPT),
    file!("banner.js", SCRIPT),
    file!("registry.js", SCRIPT),
    file!("overview.js", SCRIPT),
    file!("report.js", SCRIPT),
    file!("route.js", SCRIPT),
    file!("routes.js", SCRIPT),
    file!("service.js", SCRIPT),
    file!("services.js", SCRIPT),
    file!("state.js", SCRIPT),
    file!("store.js", SCRIPT),
    file!("survey.js", SCRIPT),
    file!("traffic.js", SCRIPT),
    file!("place.js", SCRIPT),
    file!("secrets.js", SCRIPT),
    file!("plot.js", SCRIPT),
    file!("value.js", SCRIPT),
    file!("format.js", SCRIPT),
];

/// Whether `path` belongs to the page.
#[must_use]
pub(crate) fn matches_path(path: &str) -> bool {
    path.starts_with(PATH_PREFIX) || path == "/ui"
}

/// Serves the page from a member. The session has no login: the page queries that member, as the user who logs in.
pub fn for_store(request: &Request<Bytes>) -> Response<Bytes> {
    let session = concat!(r#"{"version":""#, env!("CARGO_PKG_VERSION"), r#""}"#);
    serve(request, Bytes::from_static(session.as_bytes()))
}

/// Serves a file of the page, or a report. `session` is a JSON object with the optional fields `version` (the member's),
/// `members` (every member can be queried), `user` and `token` (an existing login).
pub(crate) fn serve(request: &Request<Bytes>, session: Bytes) -> Response<Bytes> {
    let mut response = Response::new(Bytes::new());
    let headers = response.headers_mut();
    let fixed: [(HeaderName, HeaderValue); 4] = [
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
        (REFERRER_POLICY, HeaderValue::from_static("no-referrer")),
        // Browsers may cache the files but must revalidate them on each use.
        (CACHE_CONTROL, HeaderValue::from_static("no-cache")),
    ];
    headers.extend(fixed);
    if request.method() == Method::POST && request.uri().path() == REPORT {
        let now = agent::clock::unix_seconds();
        let (status, body) = match report::report(request.body(), now) {
            Ok(report) => (StatusCode::OK, report),
            Err(error) => {
                let status = match error {
                    ReportError::Malformed(_) => StatusCode::BAD_REQUEST,
                    ReportError::TooLarge(..) => StatusCode::PAYLOAD_TOO_LARGE,
                };
                (status, serde_json::json!({"message": error.to_string()}))
            }
        };
        headers.insert(CONTENT_TYPE, JSON);
        *response.status_mut() = status;
        *response.body_mut() = body.to_string().into();
        return response;
    }
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        headers.insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
        *response.status_mut() = StatusCode::METHOD_NOT_ALLOWED;
        return response;
    }
    let path = request.uri().path();
    let Some(name) = path.strip_prefix(PATH_PREFIX) else {
        headers.insert(LOCATION, HeaderValue::from_static(PATH_PREFIX));
        *response.status_mut() = StatusCode::PERMANENT_REDIRECT;
        return response;
    };
    if path == SESSION {
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        headers.insert(CONTENT_TYPE, JSON);
        *response.body_mut() = session;
        return response;
    }
    let name = if name.is_empty() { "index.html" } else { name };
    let Some(file) = FILES.iter().find(|file| file.name == name) else {
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
        *response.status_mut() = StatusCode::NOT_FOUND;
        *response.body_mut() = Bytes::from_static(b"File not found.\n");
        return response;
    };
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(file.kind));
    let tag = format!("\"{:08x}\"", crc32c::crc32c(file.text.as_bytes()));
    let is_known = request
        .headers()
        .get(IF_NONE_MATCH)
        .is_some_and(|cached| cached.as_bytes() == tag.as_bytes());
    if let Ok(tag) = HeaderValue::try_from(tag) {
        headers.insert(ETAG, tag);
    }
    if is_known {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
    } else {
        *response.body_mut() = Bytes::from_static(file.text.as_bytes());
    }
    response
}

#[cfg(test)]
mod tests;
