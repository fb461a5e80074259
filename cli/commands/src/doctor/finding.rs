//! The result of one check, printed in the same line format as `registrator doctor`.
//! The worst severity determines the exit status.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The kind of a finding from a brief measurement, which any busy moment can cause.
pub(crate) const LOAD: &str = "load";

/// Ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Severity {
    Ok,
    /// The check did not run because a required input is missing.
    Skipped,
    /// Works, but is degraded or will fail eventually.
    Warning,
    /// Does not work, or is about to fail.
    #[serde(rename = "wrong")]
    Error,
}

impl Severity {
    /// As in JSON.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Skipped => "skipped",
            Self::Warning => "warning",
            Self::Error => "wrong",
        }
    }

    /// As at the start of a line.
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Skipped => "-",
            Self::Warning => "WARN",
            Self::Error => "WRONG",
        }
    }
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Finding {
    /// Name of the check, one word.
    pub(crate) check: &'static str,
    /// With `subject`, identifies a problem from one run to the next, whatever its text. By default, the check's name.
    pub(crate) kind: &'static str,
    /// The route, host or file; empty if the kind has only one.
    pub(crate) subject: String,
    pub(crate) state: Severity,
    pub(crate) detail: String,
    /// Suggested fix; may be empty.
    pub(crate) advice: String,
}

impl Finding {
    fn new(check: &'static str, state: Severity, detail: impl Into<String>) -> Self {
        Self {
            check,
            kind: check,
            subject: String::new(),
            state,
            detail: detail.into(),
            advice: String::new(),
        }
    }

    pub(crate) fn ok(check: &'static str, detail: impl Into<String>) -> Self {
        Self::new(check, Severity::Ok, detail)
    }

    /// `detail` gives the reason for skipping the check.
    pub(crate) fn skipped(check: &'static str, detail: impl Into<String>) -> Self {
        Self::new(check, Severity::Skipped, detail)
    }

    pub(crate) fn warning(
        check: &'static str,
        detail: impl Into<String>,
        advice: impl Into<String>,
    ) -> Self {
        Self::new(check, Severity::Warning, detail).with_advice(advice)
    }

    pub(crate) fn error(
        check: &'static str,
        detail: impl Into<String>,
        advice: impl Into<String>,
    ) -> Self {
        Self::new(check, Severity::Error, detail).with_advice(advice)
    }

    pub(crate) fn about(mut self, kind: &'static str, subject: impl Into<String>) -> Self {
        (self.kind, self.subject) = (kind, subject.into());
        self
    }

    fn with_advice(mut self, advice: impl Into<String>) -> Self {
        self.advice = advice.into();
        self
    }

    pub(crate) fn to_json(&self) -> Value {
        json!({
            "what": self.check,
            "kind": self.kind,
            "subject": self.subject,
            "ok": self.state <= Severity::Skipped,
            "state": self.state.name(),
            "detail": self.detail,
            "advice": self.advice,
        })
    }
}

impl std::fmt::Display for Finding {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let state = self.state.label();
        writeln!(formatter, "{state:<6} {:<12} {}", self.check, self.detail)?;
        if !self.advice.is_empty() {
            writeln!(formatter, "{:<19} → {}", "", self.advice)?;
        }
        Ok(())
    }
}

/// Formats a byte count with a binary unit.
pub(crate) fn bytes(count: u64) -> String {
    const UNITS: [(&str, u64); 3] = [("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    match UNITS.iter().find(|(_, size)| count >= *size) {
        Some((unit, size)) => format!("{:.1} {unit}", count as f64 / *size as f64),
        None => format!("{count} B"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finding_is_a_line_and_its_advice_another() {
        let fine = Finding::ok("disk", "fast");
        assert_eq!(fine.to_string(), "ok     disk         fast\n");
        let wrong = Finding::error("quota", "full", "delete something");
        assert_eq!(
            wrong.to_string(),
            "WRONG  quota        full\n                    → delete something\n"
        );
        assert_eq!(wrong.to_json()["ok"], false);
        assert_eq!(Finding::skipped("x", "y").to_json()["ok"], true);
    }

    #[test]
    fn bytes_have_a_unit() {
        assert_eq!(bytes(1023), "1023 B");
        assert_eq!(bytes(1536), "1.5 KiB");
        assert_eq!(bytes(2 << 30), "2.0 GiB");
    }
}
