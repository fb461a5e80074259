//! One thing that is wrong or worth knowing. Its kind and subject stay the same through an incident, while its text may change.
//! The texts hold names that containers and workers have chosen, so a view makes them printable.

use catalog::agent::line;
use serde::Serialize;

use crate::Cause;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Finding {
    /// Empty if it is not known.
    pub service: String,
    pub text: String,
    pub hint: String,
    pub kind: Kind,
    pub subject: String,
    pub severity: Severity,
}

/// Each variant says what the subject is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(into = "&str")]
pub enum Kind {
    /// A host whose container engine does not answer.
    Engine,
    /// A host that the others do not reach.
    Host,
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
    /// A single service with a second copy, or without a holder.
    Single,
    /// `HOST/PROJECT:SERVICE` of an unfinished update.
    Update,
    /// A service that works, but is probably not meant so.
    Doubt,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Intended, passing or harmless.
    Note,
    /// A person should look.
    Warning,
}

impl Finding {
    /// A finding without its texts.
    pub(crate) fn of(kind: Kind, subject: &str) -> Self {
        Self {
            service: String::new(),
            text: String::new(),
            hint: String::new(),
            kind,
            subject: line(subject),
            severity: match kind {
                Kind::Doubt => Severity::Note,
                _ => Severity::Warning,
            },
        }
    }

    pub(crate) fn of_service(kind: Kind, service: &str) -> Self {
        Self {
            service: line(service),
            ..Self::of(kind, service)
        }
    }

    #[must_use]
    pub fn is_warning(&self) -> bool {
        self.severity == Severity::Warning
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
            Kind::Host => "host",
            Kind::FrontEnd => "front-end",
            Kind::Route | Kind::Traffic => "route",
            Kind::Container => "container",
            Kind::Label => "label",
            Kind::Call => "call",
            Kind::Single => "single",
            Kind::Update => "update",
            Kind::Doubt => "doubt",
        }
    }
}
