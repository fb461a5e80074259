//! Classifies a failed store call for an agent: retry, reconnect, take a new lease, or report it.
//! Builds on the table of etcd errors in `retry.rs`.

use etcd_client::Error;
use store_proto::error::EtcdError;

use crate::retry::FailureKind;

/// What to do after a failed call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// The member is unreachable or has no leader: reconnect, possibly to another member. The outcome of a write is
    /// unknown.
    Unreachable,
    /// A temporary rejection (too many requests, no space, a recent auth change): retry later on the same connection.
    Busy,
    /// The lease is gone: take it again and write everything again.
    LeaseGone,
    /// Wrong credentials or missing permissions: report it and retry slowly.
    Forbidden,
    /// The request is invalid and a retry would fail too: report it.
    Refused,
}

/// Classifies an `etcd-client` error with the table in [`crate::retry`].
#[must_use]
pub fn classify(error: &Error) -> Class {
    match error {
        // The client renews its token with the password that it connected with. Only a new connection reads the password
        // file again, and reports a password that is still wrong.
        _ if is_refused_login(error) => Class::Unreachable,
        Error::GRpcStatus(status) => FailureKind::from_status(status).into(),
        Error::InvalidArgs(_) | Error::InvalidUri(_) | Error::Utf8Error(_) => Class::Refused,
        Error::LeaseKeepAliveError(text) if EtcdError::LeaseNotFound.matches(text) => {
            Class::LeaseGone
        }
        _ => Class::Unreachable,
    }
}

impl From<FailureKind> for Class {
    fn from(meaning: FailureKind) -> Self {
        match meaning {
            FailureKind::NotExecuted
            | FailureKind::Learner
            | FailureKind::Unknown
            | FailureKind::Broken
            | FailureKind::Damaged => Self::Unreachable,
            FailureKind::Busy | FailureKind::AuthOutdated | FailureKind::Full => Self::Busy,
            FailureKind::LeaseGone => Self::LeaseGone,
            FailureKind::Unauthenticated | FailureKind::Forbidden => Self::Forbidden,
            FailureKind::Refused => Self::Refused,
        }
    }
}

/// Prefixes of rustls' certificate validity errors. The rest contains a number of seconds, which would make each
/// repetition look like a new error.
const VALIDITY_ERRORS: [&str; 2] = ["certificate not valid yet", "certificate expired"];

/// A TLS error with a known fix. The libraries between rustls and us pass on only its text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsProblem {
    Expired,
    NotValidYet,
    /// The store finds the client's certificate expired, or not valid yet.
    OwnExpired,
    /// A certificate without extensions, which rustls does not accept.
    Version1,
    /// The certificate does not list the endpoint's name. Go also accepts a wildcard before a single label; rustls does not.
    OtherName,
    UnknownIssuer,
    CertificateRequired,
}

impl TlsProblem {
    #[must_use]
    pub fn of(message: &str) -> Option<Self> {
        let texts = [
            ("UnknownIssuer", Self::UnknownIssuer),
            ("CertificateRequired", Self::CertificateRequired),
            ("CertificateExpired", Self::OwnExpired),
            ("UnsupportedCertVersion", Self::Version1),
            ("not valid for name", Self::OtherName),
            (VALIDITY_ERRORS[0], Self::NotValidYet),
            (VALIDITY_ERRORS[1], Self::Expired),
        ];
        let found = texts.into_iter().find(|(text, _)| message.contains(text));
        found.map(|(_, problem)| problem)
    }
}

/// Whether the store has refused the name or the password.
pub(crate) fn is_refused_login(error: &Error) -> bool {
    matches!(error, Error::GRpcStatus(status) if EtcdError::AuthFailed.matches(status.message()))
}

/// Whether the store knows the caller, who lacks a permission.
#[must_use]
pub fn is_denial(error: &Error) -> bool {
    EtcdError::PermissionDenied.matches(&describe(error))
}

/// Whether a denial states its own reason, as that of a fleet's worker does. No role can lift it.
#[must_use]
pub fn is_restriction(error: &Error) -> bool {
    describe(error).starts_with("etcdserver: permission denied: ")
}

/// The one reason for all forms of `is_hang_up`, which alternate by chance. Each new reason would be logged again.
pub const HANG_UP: &str = "the connection was closed without an answer";
pub const HANG_UP_HINT: &str = "if `muster up` runs there, it reaches no voter, and `muster recover` says what to do; \
    otherwise check the scheme, http:// or https://";

/// Whether a reason says that the other end has closed the connection.
pub(crate) fn is_hang_up(reason: &str) -> bool {
    let reason = reason.to_ascii_lowercase();
    let forms = [
        "broken pipe",
        "connection reset",
        "connection closed",
        "connection was not ready",
    ];
    !reason.contains("tls") && forms.iter().any(|form| reason.contains(form))
}

/// The store's error message as one line, without the client's wrappers.
#[must_use]
pub fn describe(error: &Error) -> String {
    let mut line = error_line(error);
    for reason in VALIDITY_ERRORS {
        if let Some(at) = line.find(reason) {
            line.truncate(at + reason.len());
        }
    }
    line
}

fn error_line(error: &Error) -> String {
    match error {
        Error::GRpcStatus(status) if !status.message().is_empty() => {
            // The transport's cause ("connection refused") is in the sources.
            agent::join(status.message().to_owned(), agent::causes(status))
        }
        Error::TransportError(cause) => agent::chain(cause),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_outside_the_protocol() {
        for (error, class) in [
            (Error::InvalidArgs("x".into()), Class::Refused),
            (
                Error::LeaseKeepAliveError("lease not found".into()),
                Class::LeaseGone,
            ),
            (
                Error::LeaseKeepAliveError("channel closed".into()),
                Class::Unreachable,
            ),
            (Error::WatchError("x".into()), Class::Unreachable),
            (
                Error::IoError(std::io::ErrorKind::BrokenPipe.into()),
                Class::Unreachable,
            ),
        ] {
            assert_eq!(classify(&error), class, "{error}");
            assert!(!describe(&error).is_empty());
        }
    }

    #[test]
    fn an_expired_certificate_error_has_a_stable_text() {
        let text = |seconds: u32| {
            let text =
                format!("invalid peer certificate: certificate expired: {seconds} seconds ago");
            describe(&Error::IoError(std::io::Error::other(text)))
        };
        assert_eq!(text(1), text(2));
        assert!(text(1).ends_with("certificate expired"), "{}", text(1));
    }
}
