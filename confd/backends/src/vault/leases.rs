//! Pure: Recognises secrets that Vault creates on each read, and decides how long to use them
//! (<https://developer.hashicorp.com/vault/docs/concepts/lease>).

use std::time::Duration;

use serde_json::Value;

/// The lifetime of a secret that must not be read at every poll.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Lease {
    /// The id to renew; `None` if the secret can only be replaced.
    pub(super) id: Option<String>,
    /// The lifetime at creation; zero if it has no end.
    ttl: Duration,
}

impl Lease {
    /// Returns `None` for a stored secret. KV 1 reports a `lease_duration` too, but only as a hint and without an id.
    pub(super) fn read(path: &str, response: &Value) -> Option<Self> {
        let seconds = response["lease_duration"].as_u64();
        if let Some(id) = response["lease_id"].as_str().filter(|id| !id.is_empty()) {
            return Some(Self {
                id: (response["renewable"] == true).then(|| id.to_owned()),
                ttl: lifetime(seconds.unwrap_or(0)),
            });
        }
        // Identity tokens and Google Cloud access tokens are created without a lease, and state their own lifetime.
        let data = &response["data"];
        let is_created =
            seconds == Some(0) && data["token"].is_string() && !path.starts_with("cubbyhole/");
        let ttl = data["token_ttl"].as_u64().or(data["ttl"].as_u64());
        let ttl = ttl.filter(|ttl| is_created && *ttl > 0)?;
        Some(Self {
            id: None,
            ttl: lifetime(ttl),
        })
    }

    /// The time from creation to the first renewal or replacement. The last third is left for retries and the reload.
    pub(super) fn due_after(&self) -> Option<Duration> {
        (!self.ttl.is_zero()).then(|| self.ttl * 2 / 3)
    }

    /// The time from a renewal to the next one. `None` if the secret nears its maximum lifetime and must be replaced.
    pub(super) fn due_after_renewal(&self, response: &Value) -> Option<Duration> {
        let granted = lifetime(response["lease_duration"].as_u64()?);
        (granted * 2 > self.ttl).then(|| granted * 2 / 3)
    }
}

/// Caps the server's number, so that adding it to the clock cannot overflow.
fn lifetime(seconds: u64) -> Duration {
    Duration::from_secs(seconds.min(u32::MAX.into()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_secrets_that_a_read_creates_have_a_lease() {
        let token = json!({"token": "t", "ttl": 30});
        for (path, id, seconds, data, due) in [
            ("database/creds/a", "x", 90, json!({}), Some(60)),
            ("identity/oidc/token/a", "", 0, token.clone(), Some(20)),
            (
                "gcp/token/a",
                "",
                0,
                json!({"token": "t", "token_ttl": 60}),
                Some(40),
            ),
            ("database/static-creds/a", "", 0, json!({"ttl": 30}), None),
            ("kv/a", "", 2_764_800, token.clone(), None),
            ("cubbyhole/a", "", 0, token, None),
        ] {
            let response = json!({"lease_id": id, "lease_duration": seconds, "data": data});
            let found = Lease::read(path, &response).and_then(|lease| lease.due_after());
            assert_eq!(found, due.map(Duration::from_secs), "{path}");
        }
    }
}
