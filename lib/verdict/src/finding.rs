//! One thing that is wrong or worth knowing. Its kind and subject stay the same through an incident, while its text may change.
//! The texts hold names that containers and workers have chosen, so a view makes them printable.

use std::fmt;

use catalog::agent::line;
use serde::{Deserialize, Serialize};

use crate::Cause;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Finding {
    /// Empty if it is not known.
    pub service: String,
    pub text: String,
    /// What to do; may be empty.
    pub hint: String,
    pub kind: Kind,
    /// Empty if the kind has only one.
    pub subject: String,
    pub severity: Severity,
    /// One word under which `muster doctor` lists it.
    #[serde(skip)]
    pub check: &'static str,
    /// The containers that its text names as the reason.
    #[serde(skip)]
    pub containers: Vec<ContainerName>,
    /// Whether it only repeats a certain [`Cause`] in the calls of its service.
    #[serde(skip)]
    pub is_effect: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ContainerName {
    pub host: String,
    pub name: String,
}

impl ContainerName {
    pub(crate) fn new(host: &str, name: &str) -> Self {
        Self {
            host: host.to_owned(),
            name: name.to_owned(),
        }
    }
}

impl fmt::Display for ContainerName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {}", line(&self.name), line(&self.host))
    }
}

/// Each variant says what the subject is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(into = "&str")]
pub enum Kind {
    /// A host whose container engine does not answer.
    Engine,
    /// A host that the others do not reach.
    Host,
    /// A host outside a fleet that expects services and has no status.
    LostHost,
    /// A front end that runs on an outdated file.
    FrontEnd,
    Route,
    /// A route whose clients get errors.
    Traffic,
    /// `HOST/NAME` of a container that has failed.
    Container,
    /// `HOST/NAME` of a container that does not get the route that it asks for.
    Label,
    /// A service that its callers do not reach.
    Call,
    /// A service that the user's own proxy reads, and that has no instance for it.
    Unserved,
    /// A single service with a second copy, or without a holder.
    Single,
    /// `HOST/PROJECT:SERVICE` of an unfinished update.
    Update,
    /// A service that works, but is probably not meant so.
    Doubt,
    /// A host whose containers an operator has taken out of traffic.
    Drain,
    /// `HOST/AGENT` of an agent that reports an error.
    Agent,
    /// `HOST/RESOURCE` of a file that may send requests to old addresses, or that shows a secret to all users.
    File,
    /// One that no code asks for, by its name. Any subject.
    Other(&'static str),
}

/// Ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// A check has passed.
    Ok,
    /// A check did not run because a required input is missing.
    Skipped,
    /// Intended, passing or harmless.
    Note,
    /// A person should look.
    Warning,
    /// muster itself does not work, or is about to fail.
    #[serde(rename = "wrong")]
    Error,
}

impl Finding {
    /// A finding without its texts.
    pub(crate) fn of(kind: Kind, subject: &str) -> Self {
        let severity = match kind {
            Kind::Doubt | Kind::Drain | Kind::Agent => Severity::Note,
            _ => Severity::Warning,
        };
        Self::new(kind.check(), severity, "").about(kind, line(subject))
    }

    /// A finding whose text is the container, its host and `predicate`.
    pub(crate) fn of_container(kind: Kind, (host, name): (&str, &str), predicate: &str) -> Self {
        let container = ContainerName::new(host, name);
        Self {
            text: format!("{container} {predicate}"),
            containers: vec![container],
            ..Self::of(kind, &format!("{host}/{name}"))
        }
    }

    /// The result of a check. Its kind is the check's name.
    fn new(check: &'static str, severity: Severity, text: impl Into<String>) -> Self {
        Self {
            service: String::new(),
            text: text.into(),
            hint: String::new(),
            kind: Kind::Other(check),
            subject: String::new(),
            severity,
            check,
            containers: Vec::new(),
            is_effect: false,
        }
    }

    pub fn ok(check: &'static str, text: impl Into<String>) -> Self {
        Self::new(check, Severity::Ok, text)
    }

    pub fn skipped(check: &'static str, reason: impl Into<String>) -> Self {
        Self::new(check, Severity::Skipped, reason)
    }

    pub fn note(check: &'static str, text: impl Into<String>) -> Self {
        Self::new(check, Severity::Note, text)
    }

    pub fn warning(check: &'static str, text: impl Into<String>, hint: impl Into<String>) -> Self {
        Self {
            hint: hint.into(),
            ..Self::new(check, Severity::Warning, text)
        }
    }

    pub fn error(check: &'static str, text: impl Into<String>, hint: impl Into<String>) -> Self {
        Self {
            severity: Severity::Error,
            ..Self::warning(check, text, hint)
        }
    }

    #[must_use]
    pub fn about(mut self, kind: impl Into<Kind>, subject: impl Into<String>) -> Self {
        (self.kind, self.subject) = (kind.into(), subject.into());
        self
    }

    pub(crate) fn of_service(kind: Kind, service: &str) -> Self {
        Self {
            service: line(service),
            ..Self::of(kind, service)
        }
    }

    /// The host in its subject.
    #[must_use]
    pub fn host(&self) -> Option<&str> {
        match self.kind {
            Kind::Engine | Kind::Host | Kind::LostHost | Kind::Drain => Some(&self.subject),
            Kind::FrontEnd
            | Kind::Container
            | Kind::Label
            | Kind::Update
            | Kind::Agent
            | Kind::File => self.subject.split_once('/').map(|(host, _)| host),
            _ => None,
        }
    }

    /// Whether its text names this container as the reason.
    #[must_use]
    pub fn names(&self, host: &str, name: &str) -> bool {
        let mut containers = self.containers.iter();
        containers.any(|container| container.host == host && container.name == name)
    }

    /// Whether a list of services shows it. The errors of agents and files belong to `muster agents`.
    #[must_use]
    pub fn concerns_services(&self) -> bool {
        !matches!(self.kind, Kind::Agent | Kind::File)
    }

    /// Whether it is a warning or worse.
    #[must_use]
    pub fn is_warning(&self) -> bool {
        self.severity >= Severity::Warning
    }
}

impl Kind {
    const fn check(self) -> &'static str {
        match self {
            Self::Engine => "engine",
            Self::Host | Self::FrontEnd | Self::Route | Self::Label => "routes",
            Self::LostHost => "hosts",
            Self::Traffic => "traffic",
            Self::Container => "containers",
            Self::Call => "calls",
            Self::Single => "single",
            Self::Update => "updates",
            Self::Doubt | Self::Unserved => "services",
            Self::Drain => "drain",
            Self::Agent | Self::File => "agents",
            Self::Other(name) => name,
        }
    }
}

impl From<&'static str> for Kind {
    fn from(name: &'static str) -> Self {
        Self::Other(name)
    }
}

impl From<Cause> for Finding {
    fn from(cause: Cause) -> Self {
        Self {
            text: cause.text,
            hint: cause.hint,
            ..Self::of_service(Kind::Call, &cause.service)
        }
    }
}

/// The name in JSON and metrics. A route whose errors end in a crash has had one incident.
impl From<Kind> for &'static str {
    fn from(kind: Kind) -> Self {
        match kind {
            Kind::Engine => "engine",
            Kind::Host | Kind::LostHost => "host",
            Kind::FrontEnd => "proxy",
            Kind::Route | Kind::Traffic => "route",
            Kind::Container => "container",
            Kind::Label => "label",
            Kind::Call => "call",
            Kind::Single => "single",
            Kind::Update => "update",
            Kind::Doubt | Kind::Unserved => "service",
            Kind::Drain => "drain",
            Kind::Agent => "agent",
            Kind::File => "file",
            Kind::Other(name) => name,
        }
    }
}
