//! The error of a request over a [`crate::link::Link`]: a message in etcdctl's words, and a hint.
//! The caller chooses the exit status from its [`Kind`].

use store_proto::error::EtcdError;
use tonic::Status;

use crate::access::socket_hint;
use crate::connect::certificate_hint;
use crate::endpoint::Endpoint;
use crate::failure::{HANG_UP, HANG_UP_HINT, TlsProblem};
use crate::password::PasswordError;
use crate::retry::FailureKind;

/// The timeout message of etcd's clients.
pub const DEADLINE_EXCEEDED: &str = "context deadline exceeded";

/// The hint of muster's own commands when nothing answers at the store's address.
pub const START_HINT: &str = "start muster with `sudo systemctl start muster` or `muster up --proxy`; if it runs elsewhere, set --endpoints or MUSTER_ENDPOINTS";

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    pub message: String,
    pub hint: Option<String>,
    pub kind: Kind,
    /// The store's error, if it is a known one.
    pub cause: Option<EtcdError>,
    /// The other end kept closing the connection without a response.
    pub is_hang_up: bool,
    /// No response came before the deadline.
    pub is_timeout: bool,
    /// Set if no endpoint accepted a connection: the same failure as muster's own commands report it.
    pub unanswered: Option<Box<agent::Failure>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Failed,
    /// A retry may succeed.
    Transient,
    /// The user lacks a permission.
    Forbidden,
    /// The options are invalid.
    Settings,
    /// The store refused the login or did not answer it.
    Login,
    /// Another client holds the lock, and the caller does not wait.
    Held,
}

/// The effect of a request that got no response. Attached as the source of the returned status.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Outcome {
    /// The request was not applied, or it was a read.
    #[error("{0}")]
    NotApplied(String),
    /// The same, because the other end kept closing the connection.
    #[error("{HANG_UP}; {HANG_UP_HINT}")]
    HungUp,
    /// A write that may or may not have been applied.
    #[error("{0}")]
    Unknown(String),
}

impl Error {
    pub(crate) fn new(kind: Kind, message: impl Into<String>) -> Self {
        let message = message.into();
        Self {
            cause: EtcdError::of(&message),
            message,
            hint: None,
            is_hang_up: false,
            is_timeout: false,
            unanswered: None,
            kind,
        }
    }

    pub(crate) fn timeout(kind: Kind) -> Self {
        Self {
            is_timeout: true,
            ..Self::new(kind, DEADLINE_EXCEEDED)
        }
    }

    /// No endpoint accepted a connection. `reason` is the last failure, as `ENDPOINT: CAUSE` if it has a cause.
    pub(crate) fn unanswered(endpoints: &[Endpoint], reason: String) -> Self {
        let addresses: Vec<String> = endpoints.iter().map(Endpoint::to_string).collect();
        let cause = reason.find(": ").map_or("", |at| &reason[at..]);
        let addresses = addresses.join(", ").replace("http://", "");
        let message = format!("muster does not answer at {addresses}{cause}");
        let hint = (tls_advice(cause).map(str::to_owned))
            .or_else(|| endpoints.first().and_then(socket_hint))
            .unwrap_or_else(|| START_HINT.to_owned());
        // No deadline has kept this user out.
        let as_etcd = match endpoints.first().and_then(crate::local::denial_hint) {
            Some(remedy) => Self::failed(reason).hint(remedy),
            None => Self::timeout(Kind::Failed).hint(reason),
        };
        Self {
            unanswered: Some(Box::new(agent::Failure::new(message).hint(hint))),
            ..as_etcd
        }
    }

    pub fn failed(message: impl Into<String>) -> Self {
        Self::new(Kind::Failed, message)
    }

    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(with_tls_advice(hint.into()));
        self
    }

    #[must_use]
    pub fn is(&self, error: EtcdError) -> bool {
        self.cause == Some(error)
    }
}

impl From<PasswordError> for Error {
    fn from(error: PasswordError) -> Self {
        Self::new(Kind::Settings, error.to_string()).hint(error.hint())
    }
}

impl From<etcd_client::Error> for Error {
    fn from(error: etcd_client::Error) -> Self {
        match error {
            etcd_client::Error::GRpcStatus(status) => status.into(),
            other => Self::new(Kind::Transient, other.to_string()),
        }
    }
}

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        let mut failure = Self::failed(status.message());
        failure.is_timeout = status.code() == tonic::Code::DeadlineExceeded;
        failure.kind = match FailureKind::from_status(&status) {
            FailureKind::Forbidden => Kind::Forbidden,
            kind if kind.may_resume() => Kind::Transient,
            _ => Kind::Failed,
        };
        match std::error::Error::source(&status).and_then(|source| source.downcast_ref::<Outcome>())
        {
            Some(Outcome::NotApplied(reason)) => return failure.hint(reason),
            Some(Outcome::HungUp) => {
                failure.is_hang_up = true;
                return failure.hint(Outcome::HungUp.to_string());
            }
            Some(Outcome::Unknown(reason)) => {
                let unknown_outcome =
                    "the request may or may not have been applied: check before retrying";
                return failure.hint(match reason == status.message() {
                    true => unknown_outcome.to_owned(),
                    false => format!("{reason}: {unknown_outcome}"),
                });
            }
            None => {}
        }
        // Only transport errors have a source. Their own message is vague, so use the root cause.
        match agent::causes(&status).last().map(ToString::to_string) {
            Some(cause) if tls_advice(&cause).is_some() => failure.hint(cause),
            Some(cause) => failure.hint(format!(
                "{cause}: check that --endpoints points to a store and uses the right scheme (http:// or https://)"
            )),
            None if failure.is(EtcdError::NotSupportedForLearner) => failure.hint(
                "this member only keeps a copy: ask a voter; in a fleet, no voter answers, and `muster hosts` shows what to do",
            ),
            None if failure.is(EtcdError::UserEmpty) => {
                failure.hint("authentication is enabled: log in with --user NAME")
            }
            None => failure,
        }
    }
}

/// Appends advice if `hint` is a known TLS error.
#[must_use]
pub fn with_tls_advice(hint: String) -> String {
    match tls_advice(&hint) {
        Some(advice) => format!("{hint}: {advice}"),
        None => hint,
    }
}

/// Returns advice for TLS errors with a known fix.
fn tls_advice(reason: &str) -> Option<&'static str> {
    match TlsProblem::of(reason)? {
        TlsProblem::UnknownIssuer => {
            Some("pass the CA that signed the store's certificate with --cacert")
        }
        TlsProblem::CertificateRequired => {
            Some("the store requires a client certificate: set --cert and --key")
        }
        _ => certificate_hint(reason),
    }
}
