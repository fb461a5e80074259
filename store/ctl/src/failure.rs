//! Command failures: an `Error:` line on stderr, an optional hint, and one of etcdctl's exit statuses, which scripts
//! rely on.

use std::process::ExitCode;

use store_client::connect::clock_hint;
use store_client::failure::TlsProblem;
use store_client::retry::FailureKind;
use store_proto::error::EtcdError;
use store_utl::Exit;
use tonic::Status;

use crate::channel::Outcome;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    message: Option<String>,
    hint: Option<String>,
    status: u8,
    /// Whether a retry may succeed.
    is_transient: bool,
    /// The store's error, if it is a known one.
    cause: Option<EtcdError>,
}

impl Failure {
    fn new(line: impl Into<String>, exit: Exit) -> Self {
        Self {
            message: Some(line.into()),
            hint: None,
            status: exit.status(),
            is_transient: false,
            cause: None,
        }
    }

    pub fn error(line: impl Into<String>) -> Self {
        Self::new(line, Exit::Error)
    }

    /// A failure whose messages have already been printed.
    pub fn already_reported() -> Self {
        Self {
            message: None,
            hint: None,
            status: Exit::Error.status(),
            is_transient: false,
            cause: None,
        }
    }

    pub const fn with_exit(mut self, exit: Exit) -> Self {
        self.status = exit.status();
        self
    }

    pub fn bad_connection(line: impl Into<String>) -> Self {
        Self::new(line, Exit::BadConnection)
    }

    /// Invalid input on stdin.
    pub fn invalid_input(line: impl Into<String>) -> Self {
        Self::new(line, Exit::InvalidInput)
    }

    /// An unsupported format or flag value.
    pub fn bad_feature(line: impl Into<String>) -> Self {
        Self::new(line, Exit::BadFeature)
    }

    /// A watch or transfer ended early.
    pub fn interrupted(line: impl Into<String>) -> Self {
        Self::new(line, Exit::Interrupted)
    }

    pub fn io(line: impl Into<String>) -> Self {
        Self::new(line, Exit::Io)
    }

    pub fn bad_arguments(line: impl Into<String>) -> Self {
        Self::new(line, Exit::BadArguments)
    }

    pub fn transient(line: impl Into<String>) -> Self {
        Self::error(line).into_transient()
    }

    pub fn into_transient(mut self) -> Self {
        self.is_transient = true;
        self
    }

    pub const fn is_transient(&self) -> bool {
        self.is_transient
    }

    pub fn is(&self, error: EtcdError) -> bool {
        self.cause == Some(error)
    }

    /// The failure of a child process, with the child's exit status.
    pub fn from_child(line: impl Into<String>, status: u8) -> Self {
        Self {
            status,
            ..Self::error(line)
        }
    }

    /// Wraps the message as `what (message)`.
    pub fn context(mut self, operation: &str) -> Self {
        self.message = self.message.map(|line| format!("{operation} ({line})"));
        self
    }

    /// Sets the hint. Appends advice if the hint is a known TLS error.
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        let hint = hint.into();
        self.hint = Some(match tls_advice(&hint) {
            Some(more) => format!("{hint}: {more}"),
            None => hint,
        });
        self
    }

    /// The message and hint on one line.
    pub fn one_line(&self) -> String {
        match &self.hint {
            Some(hint) => format!("{self} ({hint})"),
            None => self.to_string(),
        }
    }

    /// Prints the failure and returns its exit status.
    pub fn report(&self) -> ExitCode {
        if let Some(line) = &self.message {
            eprintln!("Error: {line}");
        }
        if let Some(hint) = &self.hint {
            eprintln!("hint: {hint}");
        }
        ExitCode::from(self.status)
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
        TlsProblem::Validity => clock_hint(reason),
    }
}

impl From<store_utl::Failure> for Failure {
    fn from(failure: store_utl::Failure) -> Self {
        Self {
            message: Some(failure.message),
            hint: failure.hint,
            status: failure.exit.status(),
            is_transient: false,
            cause: None,
        }
    }
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        let mut failure = Self::error(status.message());
        failure.cause = EtcdError::of(status.message());
        failure.is_transient = FailureKind::from_status(&status).may_resume();
        match Outcome::from_status(&status) {
            Some(Outcome::NotApplied(reason)) => return failure.hint(reason),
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
        match diagnostics::causes(&status).last().map(ToString::to_string) {
            Some(cause) if tls_advice(&cause).is_some() => failure.hint(cause),
            Some(cause) => failure.hint(format!(
                "{cause}: check that --endpoints points to a store and uses the right scheme (http:// or https://)"
            )),
            None if failure.is(EtcdError::UserEmpty) => {
                failure.hint("authentication is enabled: log in with --user NAME")
            }
            None => failure,
        }
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(self.message.as_deref().unwrap_or_default())
    }
}
