//! Pure: Why an attempt failed, in plain words, and whom the failure concerns.

use std::time::Duration;

use catalog::agent::line;

const PROBLEM_PREFIX: &str = "urn:ietf:params:acme:error:";
/// The wait after a limit for which the CA names none.
const LIMIT_DEFAULT: Duration = Duration::from_secs(3_600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// The order is lost.
    Order,
    /// The order can be continued later.
    Step,
    /// No name can be ordered.
    Authority,
    /// The CA no longer accepts the account.
    Account,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    pub(crate) scope: Scope,
    /// A summary, a colon and the details.
    pub(crate) text: String,
    pub(crate) retry_after: Option<Duration>,
}

impl Fault {
    pub(crate) fn new(scope: Scope, summary: &str, detail: &str) -> Self {
        Self {
            scope,
            text: line(&format!(
                "{summary}: {}",
                detail.replace(char::is_control, " ")
            )),
            retry_after: None,
        }
    }

    /// Explains a problem document (RFC 8555, section 6.7) that concerns `name`.
    pub(crate) fn from_problem(name: &str, kind: &str, detail: &str, status: u16) -> Self {
        let kind = kind.trim_start_matches(PROBLEM_PREFIX);
        if kind == "rateLimited" || status == 429 {
            // Only the text tells a limit of the account from one of the name.
            let is_own = detail.contains("exact set")
                || (!name.is_empty() && detail.contains(registered_domain(name)));
            let scope = if is_own {
                Scope::Step
            } else {
                Scope::Authority
            };
            return Self {
                retry_after: Some(LIMIT_DEFAULT),
                ..Self::new(scope, "a limit of the CA is reached", detail)
            };
        }
        let is_deactivated =
            detail.to_lowercase().contains("account") && detail.contains("deactivated");
        let (scope, summary) = match kind {
            _ if status == 503 => (Scope::Authority, "the CA is unavailable"),
            "accountDoesNotExist" => (Scope::Account, "the CA does not know the account"),
            "unauthorized" if is_deactivated => (Scope::Account, "the account is deactivated"),
            "dns" => (Scope::Order, "the CA found no DNS record for this name"),
            "connection" => (
                Scope::Order,
                "the CA cannot reach port 80 of this name; check its DNS record and the firewall",
            ),
            "unauthorized" | "incorrectResponse" | "tls" => (
                Scope::Order,
                "the CA got a wrong answer; check that this name points to a front end",
            ),
            "caa" => (Scope::Order, "a CAA record of the domain forbids this CA"),
            "rejectedIdentifier" => (
                Scope::Order,
                "the CA does not issue certificates for this name",
            ),
            "externalAccountRequired" => (Scope::Authority, "the CA needs --acme-eab"),
            _ if status >= 500 || kind == "badNonce" => {
                (Scope::Step, "the CA has an internal error")
            }
            _ => (Scope::Order, "the CA refused"),
        };
        Self::new(scope, summary, detail)
    }

    /// Whether `earlier` already gave this reason. Details such as tokens change with every attempt.
    pub(crate) fn repeats(&self, earlier: Option<&str>) -> bool {
        earlier.is_some_and(|text| text.split(':').next() == self.text.split(':').next())
    }
}

/// The domain that was probably bought: `example.com`, or `example.co.uk`.
pub(crate) fn registered_domain(name: &str) -> &str {
    let labels: Vec<&str> = name.rsplit('.').take(3).collect();
    let count = match labels[..] {
        [top, second, _] if top.len() == 2 && second.len() <= 3 => 3,
        _ => 2,
    };
    let start = name.rmatch_indices('.').nth(count - 1);
    &name[start.map_or(0, |(at, _)| at + 1)..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_concerns_one_name_only_if_the_ca_says_so() {
        for (detail, scope) in [
            (
                "too many new orders (300) from this account in the last 3h0m0s",
                Scope::Authority,
            ),
            (
                "too many certificates (50) already issued for \"example.co.uk\"",
                Scope::Step,
            ),
            (
                "too many certificates (5) already issued for this exact set of identifiers",
                Scope::Step,
            ),
            (
                "too many failed authorizations (5) for \"a.example.co.uk\"",
                Scope::Step,
            ),
        ] {
            let kind = format!("{PROBLEM_PREFIX}rateLimited");
            let fault = Fault::from_problem("a.example.co.uk", &kind, detail, 429);
            assert_eq!(
                (fault.scope, fault.retry_after),
                (scope, Some(LIMIT_DEFAULT)),
                "{detail}"
            );
        }
        assert_eq!(registered_domain("*.a.example.com"), "example.com");
    }
}
