//! Checks the expiry of certificates, both in files and as presented by the members.
//! A chain is rated by the certificate that expires first.

use std::path::{Path, PathBuf};

use transport::Stream;
use transport::tls::certificate::Certificate;

use store_ctl::connect;
use store_ctl::flags::Globals;
use verdict::{Finding, Severity};

const CHECK: &str = "certificate";

/// Seconds.
const DAY: i64 = 24 * 60 * 60;
/// 30 days: the store's own warning threshold, and enough time to renew.
const WARNING_DAYS: i64 = 30;
/// 3 days: a weekend.
const ERROR_DAYS: i64 = 3;

/// Checks the certificates in a file and reports the earliest expiry.
pub(super) fn check_file(kind: &str, path: &Path) -> Finding {
    let name = format!("{kind} {}", path.display());
    match Certificate::from_file(path) {
        Ok(all) => evaluate_chain(&name, &all),
        Err(error) => {
            let cause = std::error::Error::source(&error);
            let cause = cause.map_or_else(String::new, |cause| format!(": {cause}"));
            let advice = error.hint().to_owned();
            Finding::error(CHECK, format!("{error}{cause}"), advice).about(CHECK, name)
        }
    }
}

/// Checks the certificate chain presented at a TLS URL.
pub(super) async fn check_url(url: &str, globals: &Globals) -> Finding {
    let name = format!("presented at {url}");
    let stream = match connect::stream(url, globals, true).await {
        Ok(Stream::Tls(stream)) => stream,
        Ok(Stream::Plain(_)) => {
            return Finding::skipped(CHECK, format!("{name}: none (TLS is off)"));
        }
        // Peer ports require a client certificate, which this command may not have.
        Err(failure) => return Finding::skipped(CHECK, format!("{name}: {failure}")),
    };
    let (_, session) = stream.get_ref();
    let chain = session.peer_certificates().unwrap_or_default();
    let all: Result<Vec<Certificate>, String> =
        chain.iter().map(|der| Certificate::parse(der)).collect();
    match all {
        Ok(all) => evaluate_chain(&name, &all),
        Err(reason) => Finding::error(
            CHECK,
            format!("{name}: {reason}"),
            "replace that member's certificate",
        )
        .about(CHECK, name),
    }
}

fn evaluate_chain(name: &str, all: &[Certificate]) -> Finding {
    let now = agent::clock::unix_seconds();
    let not_before = all.iter().map(|certificate| certificate.not_before).max();
    let not_after = all.iter().map(|certificate| certificate.not_after).min();
    match (not_before, not_after) {
        (Some(not_before), Some(not_after)) => evaluate(name, not_before - now, not_after - now),
        _ => Finding::error(
            CHECK,
            format!("{name}: no certificate found"),
            "configure a certificate",
        )
        .about(CHECK, name),
    }
}

/// `starts_in` and `expires_in` in seconds from now.
fn evaluate(name: &str, starts_in: i64, expires_in: i64) -> Finding {
    let days = expires_in.div_euclid(DAY);
    const RENEW: &str = "replace the file: the store reloads it without a restart";
    if starts_in > 0 {
        return Finding::error(
            CHECK,
            format!("{name} is not valid for another {} days", starts_in / DAY),
            "check the clocks of this machine and of the issuer",
        )
        .about(CHECK, name);
    }
    if expires_in <= 0 {
        Finding::error(CHECK, format!("{name} expired {} days ago", -days), RENEW)
            .about(CHECK, name)
    } else if days < ERROR_DAYS {
        Finding::error(CHECK, format!("{name} expires in {days} days"), RENEW).about(CHECK, name)
    } else if days < WARNING_DAYS {
        Finding::warning(CHECK, format!("{name} expires in {days} days"), RENEW).about(CHECK, name)
    } else {
        Finding::ok(CHECK, format!("{name} is valid for {days} days"))
    }
}

/// Checks this client's files and the chains presented at `urls`. Returns the findings that need attention.
pub(crate) async fn expiring(urls: Vec<String>, globals: &Globals) -> Vec<Finding> {
    let files = configured_paths([
        ("of this client", globals.connection.cert.as_ref()),
        (
            "authorities of this client",
            globals.connection.cacert.as_ref(),
        ),
    ]);
    let mut found = Vec::from_iter(files.into_iter().map(|(kind, path)| check_file(kind, path)));
    for url in urls {
        if url.starts_with("https:") || url.starts_with("unixs:") {
            found.push(check_url(&url, globals).await);
        }
    }
    found.retain(|finding| finding.severity >= Severity::Warning);
    found
}

/// Keeps the paths that are set and not empty. A missing file is reported later, by [`check_file`].
pub(super) fn configured_paths<'p>(
    named: impl IntoIterator<Item = (&'static str, Option<&'p PathBuf>)>,
) -> Vec<(&'static str, &'p PathBuf)> {
    let configured = named
        .into_iter()
        .filter_map(|(kind, path)| Some((kind, path?)));
    configured
        .filter(|(_, path)| path.as_path() != Path::new(""))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_near_or_outside_their_validity_limits_are_reported() {
        for (begins, ends, state) in [
            (-1, 31 * DAY, Severity::Ok),
            (-1, 30 * DAY - 1, Severity::Warning),
            (-1, 3 * DAY - 1, Severity::Error),
            (-1, 0, Severity::Error),
            (-1, -5 * DAY, Severity::Error),
            (DAY, 90 * DAY, Severity::Error),
        ] {
            let found = evaluate("a", begins, ends);
            assert_eq!(found.severity, state, "{found:?}");
        }
    }
}
