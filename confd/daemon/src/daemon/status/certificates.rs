//! Pure: The metrics of the certificates that proxies serve. The local CA's are left out, since they renew themselves.

use agent::metrics::{Exposition, Kind};
use confd_templates::render::reads::Expiry;

use super::Status;

/// A resource reports the certificates with the least of their lifetime left. An alert needs no others.
const CERTIFICATES_MAX: usize = 100;

impl Status {
    /// `now` is in Unix seconds.
    pub(super) fn add_certificate_metrics(&self, text: &mut Exposition, now: i64) {
        let left = |one: &Expiry| {
            let lifetime = (one.not_after - one.not_before).max(1);
            ((one.not_after - now) as f64 / lifetime as f64).clamp(0.0, 1.0)
        };
        let mut all = Vec::new();
        for resource in &self.resources {
            let https = resource.routing.iter().flat_map(|one| &one.read.https);
            let mut own = Vec::from_iter(https.flat_map(|https| &https.expiries));
            own.sort_by(|a, b| left(a).total_cmp(&left(b)));
            all.extend(own.into_iter().take(CERTIFICATES_MAX).map(|one| {
                let name = ("resource", &*resource.name);
                ([name, ("host", &*one.host), ("key", one.key)], one)
            }));
        }
        let name = "confd_certificate_expiry_timestamp_seconds";
        text.metric(name, Kind::Gauge, "When a served certificate ends");
        for (labels, one) in &all {
            text.sample(name, labels, one.not_after);
        }
        let name = "confd_certificate_lifetime_left_ratio";
        let help = "Fraction of a served certificate's lifetime that is left";
        text.metric(name, Kind::Gauge, help);
        for (labels, one) in &all {
            text.sample(name, labels, format!("{:.4}", left(one)));
        }
    }
}
