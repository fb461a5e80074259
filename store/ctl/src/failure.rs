//! Command failures: an `Error:` line on stderr, an optional hint, and one of etcdctl's exit statuses, which scripts
//! rely on.

use std::process::ExitCode;

use store_client::error::{Error, Kind, with_tls_advice};
use store_proto::error::EtcdError;
use store_utl::Exit;
use tonic::Status;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    report: agent::Failure,
    /// Whether a retry may succeed.
    is_transient: bool,
    /// The store's error, if it is a known one.
    cause: Option<EtcdError>,
    is_hang_up: bool,
    /// The user lacks a permission.
    is_forbidden: bool,
    /// See [`Error::unanswered`].
    unanswered: Option<Box<agent::Failure>>,
}

impl Failure {
    fn new(line: impl Into<String>, exit: Exit) -> Self {
        exit.failure(line).into()
    }

    pub fn error(line: impl Into<String>) -> Self {
        Self::new(line, Exit::Error)
    }

    /// A failure whose messages have already been printed.
    pub fn already_reported() -> Self {
        Self::error("")
    }

    pub const fn with_exit(mut self, exit: Exit) -> Self {
        self.report.status = exit.status();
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

    /// Whether the other end kept closing the connection without a response.
    pub const fn is_hang_up(&self) -> bool {
        self.is_hang_up
    }

    /// Whether the settings, the login or the permissions are wrong, so that waiting for the store would not help.
    pub fn is_refusal(&self) -> bool {
        self.is_forbidden
            || self.is(EtcdError::AuthFailed)
            || self.is(EtcdError::UserEmpty)
            || self.report.status == Exit::BadArguments.status()
    }

    pub fn is(&self, error: EtcdError) -> bool {
        self.cause == Some(error)
    }

    /// The failure of a child process, with the child's exit status.
    pub fn from_child(line: impl Into<String>, status: u8) -> Self {
        agent::Failure::new(line).with_status(status).into()
    }

    /// Wraps the message as `what (message)`.
    pub fn context(mut self, operation: &str) -> Self {
        self.report.message = format!("{operation} ({self})");
        self
    }

    /// Sets the hint. Appends advice if the hint is a known TLS error.
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.report.hint = Some(with_tls_advice(hint.into()));
        self
    }

    /// The message and hint on one line.
    pub fn one_line(&self) -> String {
        match &self.report.hint {
            Some(hint) => format!("{self} ({hint})"),
            None => self.to_string(),
        }
    }

    /// Prints the failure and returns its exit status.
    pub fn report(&self) -> ExitCode {
        self.report.report_as_etcd()
    }

    /// The failure in muster's words, if no endpoint accepted a connection.
    pub fn unanswered(&self) -> Option<&agent::Failure> {
        self.unanswered.as_deref()
    }

    /// Like [`Self::report`], for muster's own commands.
    pub fn report_as_muster(&self) -> ExitCode {
        match self.unanswered() {
            Some(failure) => failure.clone().with_status(self.report.status).report(),
            None => self.report(),
        }
    }
}

impl From<agent::Failure> for Failure {
    fn from(report: agent::Failure) -> Self {
        Self {
            report,
            is_transient: false,
            cause: None,
            is_hang_up: false,
            is_forbidden: false,
            unanswered: None,
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let exit = match error.kind {
            Kind::Failed | Kind::Forbidden | Kind::Transient | Kind::Held => Exit::Error,
            Kind::Settings => Exit::BadArguments,
            Kind::Login => Exit::BadConnection,
        };
        let try_hint =
            || (error.kind == Kind::Held).then(|| "omit --try to wait for it".to_owned());
        Self {
            report: exit
                .failure(error.message)
                .maybe_hint(error.hint.or_else(try_hint)),
            is_transient: error.kind == Kind::Transient,
            cause: error.cause,
            is_hang_up: error.is_hang_up,
            is_forbidden: error.kind == Kind::Forbidden,
            unanswered: error.unanswered,
        }
    }
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        Error::from(status).into()
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.report.message)
    }
}
