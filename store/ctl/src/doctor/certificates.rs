//! Checks the expiry of certificates, both in files and as presented by the members.
//! A chain is rated by the certificate that expires first.

use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use store_transport::Stream;
use store_transport::tls::certificate::Certificate;

use super::finding::Finding;
use crate::connect;
use crate::flags::Globals;

const CHECK: &str = "certificate";

/// Seconds.
const DAY: i64 = 24 * 60 * 60;
/// 30 days: the store's own warning threshold, and enough time to renew.
const SOON_DAYS: i64 = 30;
/// 3 days: a weekend.
const NOW_DAYS: i64 = 3;

/// Checks the certificates in a file and reports the earliest expiry.
pub(super) fn of_file(kind: &str, path: &Path) -> Finding {
    let name = format!("{kind} {}", path.display());
    match Certificate::from_file(path) {
        Ok(all) => evaluate_chain(&name, &all),
        Err(error) => {
            let cause = std::error::Error::source(&error);
            let cause = cause.map_or_else(String::new, |cause| format!(": {cause}"));
            let advice = error.hint().to_owned();
            Finding::wrong(CHECK, format!("{error}{cause}"), advice)
        }
    }
}

/// Checks the certificate chain presented at a TLS URL.
pub(super) async fn shown_at(url: &str, globals: &Globals) -> Finding {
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
        Err(why) => Finding::wrong(
            CHECK,
            format!("{name}: {why}"),
            "replace that member's certificate",
        ),
    }
}

fn evaluate_chain(name: &str, all: &[Certificate]) -> Finding {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.map_or(0, |now| i64::try_from(now.as_secs()).unwrap_or(i64::MAX));
    let begins = all.iter().map(|one| one.not_before).max();
    let ends = all.iter().map(|one| one.not_after).min();
    match (begins, ends) {
        (Some(begins), Some(ends)) => evaluate(name, begins - now, ends - now),
        _ => Finding::wrong(
            CHECK,
            format!("{name}: no certificate found"),
            "configure a certificate",
        ),
    }
}

/// `begins` and `ends` in seconds from now.
fn evaluate(name: &str, begins: i64, ends: i64) -> Finding {
    let days = ends.div_euclid(DAY);
    const RENEW: &str = "replace the file: the store reloads it without a restart";
    if begins > 0 {
        return Finding::wrong(
            CHECK,
            format!("{name} is not valid for another {} days", begins / DAY),
            "check the clocks of this machine and of the issuer",
        );
    }
    if ends <= 0 {
        Finding::wrong(CHECK, format!("{name} expired {} days ago", -days), RENEW)
    } else if days < NOW_DAYS {
        Finding::wrong(CHECK, format!("{name} expires in {days} days"), RENEW)
    } else if days < SOON_DAYS {
        Finding::warning(CHECK, format!("{name} expires in {days} days"), RENEW)
    } else {
        Finding::fine(CHECK, format!("{name} is valid for {days} days"))
    }
}

/// Keeps the paths that are set and not empty. A missing file is reported later, by [`of_file`].
pub(super) fn given<'p>(
    named: impl IntoIterator<Item = (&'static str, Option<&'p PathBuf>)>,
) -> Vec<(&'static str, &'p PathBuf)> {
    let given = named
        .into_iter()
        .filter_map(|(kind, path)| Some((kind, path?)));
    given
        .filter(|(_, path)| path.as_path() != Path::new(""))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::finding::Severity;

    #[test]
    fn what_ends_soon_is_warned_of() {
        for (begins, ends, state) in [
            (-1, 31 * DAY, Severity::Fine),
            (-1, 30 * DAY - 1, Severity::Warning),
            (-1, 3 * DAY - 1, Severity::Wrong),
            (-1, 0, Severity::Wrong),
            (-1, -5 * DAY, Severity::Wrong),
            (DAY, 90 * DAY, Severity::Wrong),
        ] {
            let found = evaluate("a", begins, ends);
            assert_eq!(found.state, state, "{found}");
        }
    }
}
