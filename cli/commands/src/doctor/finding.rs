//! Pure: prints a finding as a line, in the format of `registrator doctor`, or as JSON.
//! A line shows a note as a passed check whose text begins with `note:`.

use serde_json::{Value, json};
use verdict::{Finding, Severity};

use crate::overview::table::printable;

/// The kind of a finding from a brief measurement, which any busy moment can cause.
pub(crate) const LOAD: &str = "load";

/// The checks that may have hundreds of findings, and how many of each severity the text shows.
const SHORTENED: [&str; 4] = ["routes", "containers", "traffic", "engine"];
const SHOWN_MAX: usize = 5;
/// The findings that are left out are still named if they are no more than this.
const NAMED_MAX: usize = 10;

/// The word at the start of a line, and the word in the alert timer's message.
pub(super) const fn words(severity: Severity) -> (&'static str, &'static str) {
    match severity {
        Severity::Ok | Severity::Note => ("ok", "ok"),
        Severity::Skipped => ("-", "skipped"),
        Severity::Warning => ("WARN", "warning"),
        Severity::Error => ("WRONG", "wrong"),
    }
}

pub(super) fn to_json(finding: &Finding) -> Value {
    json!({
        "what": finding.check,
        "kind": finding.kind,
        "subject": printable(&finding.subject),
        "ok": !finding.is_warning(),
        "severity": finding.severity,
        "detail": printable(&finding.text),
        "advice": printable(&finding.hint),
    })
}

fn lines(finding: &Finding) -> String {
    let (label, check) = (words(finding.severity).0, finding.check);
    let is_note = finding.severity == Severity::Note;
    let prefix = if is_note { "note: " } else { "" };
    let detail = printable(&finding.text);
    let mut text = format!("{label:<6} {check:<12} {prefix}{detail}\n");
    if !finding.hint.is_empty() {
        text += &format!("{:<19} → {}\n", "", printable(&finding.hint));
    }
    text
}

/// Shortens each long run of findings with one check and severity, so that notes never displace a warning.
pub(super) fn to_text(found: &[Finding]) -> String {
    let are_alike = |first: &Finding, next: &Finding| {
        SHORTENED.contains(&first.check)
            && (first.check, first.severity) == (next.check, next.severity)
    };
    let mut text = String::new();
    for run in found.chunk_by(are_alike) {
        let (shown, rest) = run.split_at(run.len().min(SHOWN_MAX));
        text.extend(shown.iter().map(lines));
        if let Some(next) = rest.first() {
            let subjects: Vec<&str> = rest.iter().map(|finding| &*finding.subject).collect();
            let (label, check) = (words(next.severity).0, next.check);
            text += &format!(
                "{label:<6} {check:<12} {}; --json lists all\n",
                and_more(&subjects)
            );
        }
    }
    text
}

/// Such as `and 2 more (h1/mailer, h1/worker)`.
pub(super) fn and_more(subjects: &[&str]) -> String {
    let count = subjects.len();
    // The routes of a dead engine all have its host as their subject.
    let is_repeated = |(at, subject)| subjects[..at].contains(subject);
    if count > NAMED_MAX || subjects.contains(&"") || subjects.iter().enumerate().any(is_repeated) {
        format!("and {count} more")
    } else {
        format!("and {count} more ({})", printable(&subjects.join(", ")))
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
        assert_eq!(lines(&fine), "ok     disk         fast\n");
        let wrong = Finding::error("quota", "full", "delete something");
        assert_eq!(
            lines(&wrong),
            "WRONG  quota        full\n                    → delete something\n"
        );
        assert_eq!(to_json(&wrong)["ok"], false);
        assert_eq!(to_json(&Finding::skipped("x", "y"))["ok"], true);
    }

    #[test]
    fn a_note_has_a_prefix_in_a_line_and_a_severity_in_json() {
        let note = Finding::note("drain", "h1");
        assert_eq!(lines(&note), "ok     drain        note: h1\n");
        let expected = json!({"what": "drain", "kind": "drain", "subject": "", "ok": true,
            "severity": "note", "detail": "h1", "advice": ""});
        assert_eq!(to_json(&note), expected);
    }

    #[test]
    fn notes_displace_no_warning_and_the_last_warnings_are_named() {
        let mut found = vec![Finding::note("containers", "old"); 20];
        let dead = |number| {
            Finding::warning("containers", "dead", "").about("container", format!("h1/w{number}"))
        };
        found.extend((1..=7).map(dead));
        let text = to_text(&found);
        assert_eq!(text.matches("dead").count(), SHOWN_MAX, "{text}");
        assert!(
            text.contains("ok     containers   and 15 more; --json"),
            "{text}"
        );
        assert!(
            text.ends_with("WARN   containers   and 2 more (h1/w6, h1/w7); --json lists all\n"),
            "{text}"
        );
    }

    #[test]
    fn findings_that_share_a_subject_are_only_counted() {
        assert_eq!(and_more(&["h1", "h1", "h1"]), "and 3 more");
    }

    #[test]
    fn bytes_have_a_unit() {
        assert_eq!(bytes(1023), "1023 B");
        assert_eq!(bytes(1536), "1.5 KiB");
        assert_eq!(bytes(2 << 30), "2.0 GiB");
    }
}
