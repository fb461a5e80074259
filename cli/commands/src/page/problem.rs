//! Pure: a finding as the web UI draws it.

use serde::Serialize;
use verdict::Finding;

use crate::overview::table::{Tone, printable};

/// Has the texts of `muster doctor`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Problem {
    pub(super) tone: Tone,
    pub(super) text: String,
    /// What to do; may be empty.
    pub(super) hint: String,
}

impl Problem {
    pub(super) fn new(tone: Tone, text: &str, hint: &str) -> Self {
        Self {
            tone,
            text: printable(text),
            hint: printable(hint),
        }
    }

    pub(super) fn all<'a>(findings: impl IntoIterator<Item = &'a Finding>) -> Vec<Self> {
        findings.into_iter().map(Self::from).collect()
    }

    pub(super) fn is_bad(&self) -> bool {
        self.tone == Tone::Bad
    }
}

impl From<&Finding> for Problem {
    fn from(finding: &Finding) -> Self {
        let tone = if finding.is_warning() {
            Tone::Bad
        } else {
            Tone::Warn
        };
        Self::new(tone, &finding.text, &finding.hint)
    }
}
