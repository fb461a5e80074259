//! The output of both forms of `confd lint`: one line for each finding, and the numbers of errors and warnings.

use catalog::text::plural;
use serde_json::{Value, json};

use crate::settings::config::Config;

pub(super) struct Finding {
    /// The resource that it is about, if any.
    pub(super) resource: Option<String>,
    pub(super) severity: Severity,
    pub(super) text: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Severity {
    Error,
    Warning,
    /// The set-up may be right, depending on something that `lint` cannot see.
    Note,
}

impl Severity {
    pub(super) const fn error_if(is_error: bool) -> Self {
        if is_error { Self::Error } else { Self::Warning }
    }

    const fn as_str(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warning => "warning",
            Self::Note => "note",
        }
    }
}

/// `checked` counts what was checked, such as `2 resources`. Returns whether there is no error.
pub(super) fn print(config: &Config, checked: &str, findings: &[Finding]) -> bool {
    let count = |severity| {
        findings
            .iter()
            .filter(|finding| finding.severity == severity)
            .count()
    };
    let (errors, warnings) = (count(Severity::Error), count(Severity::Warning));
    let mut out = String::new();
    if config.request.as_ref().is_some_and(|request| request.json) {
        let list = findings.iter().map(|finding| {
            json!({"resource": finding.resource, "severity": finding.severity.as_str(), "text": finding.text})
        });
        let list: Value = list.collect();
        out = json!({"errors": errors, "warnings": warnings, "findings": list}).to_string();
    } else {
        for finding in findings {
            out.extend(finding.resource.iter().map(|name| format!("{name}: ")));
            out.push_str(&format!(
                "{}: {}\n",
                finding.severity.as_str(),
                finding.text
            ));
        }
        let (errors, warnings) = (plural(errors, "error"), plural(warnings, "warning"));
        out.push_str(&format!("{checked}: {errors}, {warnings}"));
    }
    super::print(&(out + "\n"));
    errors == 0
}
