//! Reports the routes' certificates that `muster certs` shows with a problem.

use store_ctl::connect::link;
use store_ctl::flags::Globals;
use verdict::Finding;

use crate::certificates::{PREFIX_DEFAULT, survey};
use catalog::text::plural;

const CHECK: &str = "https";
/// `muster certs` has the rest.
const SHOWN_MAX: usize = 10;

/// Reports nothing where there is no certificate, or no permission to look.
pub(super) async fn check(globals: &Globals) -> Vec<Finding> {
    let Ok(link) = link(globals).await else {
        return Vec::new();
    };
    let mut rows = survey::rows(&link, PREFIX_DEFAULT)
        .await
        .unwrap_or_default();
    rows.retain(|row| row.is_routed);
    rows.sort_by_key(|row| !row.has_expired);
    let problems = rows.iter().filter_map(|row| {
        let detail =
            format!("{}: {}", row.name, row.problem.as_ref()?).replace(char::is_control, "?");
        let finding = if row.has_expired {
            Finding::error
        } else {
            Finding::warning
        };
        Some(finding(CHECK, detail, hint(row.source)).about(CHECK, &row.name))
    });
    let mut found: Vec<Finding> = problems.take(SHOWN_MAX).collect();
    if found.is_empty() && !rows.is_empty() {
        found.push(Finding::ok(
            CHECK,
            format!(
                "no problem with the {} of routes",
                plural(rows.len(), "certificate")
            ),
        ));
    }
    found
}

/// muster renews only the certificates that it has ordered.
fn hint(source: &str) -> &'static str {
    match source {
        "imported" => "`muster certs` lists all, and `muster certs import` replaces this one",
        "file" => {
            "`muster certs` lists all; replace this one's file in the proxy's certificate folder"
        }
        _ => "`muster certs` lists all, and `muster certs renew NAME` orders one now",
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_an_ordered_certificate_can_be_renewed() {
        for (source, advice) in [
            ("acme", "certs renew"),
            ("imported", "certs import"),
            ("file", "certificate folder"),
        ] {
            assert!(super::hint(source).contains(advice), "{source}");
        }
    }
}
