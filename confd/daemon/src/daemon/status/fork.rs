//! Pure: Compatibility with the monitoring endpoints of confd's fork (abtreece/confd 0.41, `--metrics-addr`): its
//! readiness pages, and those of its metrics that apply here.

use agent::metrics::{Exposition, Kind};
use confd_decide::agent::Phase;
use serde_json::json;

use super::Status;

impl Status {
    /// `/ready`: fails with the reason if the backend is unreachable.
    pub(crate) fn backend(&self) -> Result<(), String> {
        match &self.source.endpoint {
            Some(_) => Ok(()),
            None => {
                let reason = self.source.error.as_deref().unwrap_or("not connected yet");
                Err(format!("backend unhealthy: {reason}"))
            }
        }
    }

    /// `/ready/detailed`: the same in JSON; `now` is the time in the form of RFC 3339.
    pub(crate) fn detailed_readiness(&self, now: &str) -> String {
        let backend = self.backend();
        let endpoint = self.source.endpoint.as_deref().unwrap_or_default();
        json!({
            "healthy": backend.is_ok(),
            "message": backend.err().unwrap_or_else(|| "connected".to_owned()),
            "duration_ms": 0,
            "details": {"endpoint": endpoint, "revision": self.source.revision.to_string()},
            "checked_at": now,
        })
        .to_string()
    }

    pub(super) fn add_fork_metrics(&self, text: &mut Exposition) {
        let usable = self
            .resources
            .iter()
            .filter(|one| one.state != Phase::Broken);
        text.labelled(
            "confd_backend_healthy",
            Kind::Gauge,
            "1 while the backend can be reached",
            [(
                [("backend", self.source.backend)],
                u64::from(self.source.endpoint.is_some()),
            )],
        );
        text.single(
            "confd_templates_loaded",
            Kind::Gauge,
            "Resources that can be used",
            usable.count() as u64,
        );
        let ended = self.resources.iter().flat_map(|one| {
            [
                (
                    [("dest", one.dest.as_str()), ("status", "success")],
                    one.passes.saturating_sub(one.failed),
                ),
                (
                    [("dest", one.dest.as_str()), ("status", "error")],
                    one.failed,
                ),
            ]
        });
        text.labelled(
            "confd_template_process_total",
            Kind::Counter,
            "Passes by their outcome",
            ended,
        );
        text.labelled(
            "confd_file_sync_total",
            Kind::Counter,
            "Files put in place, by destination",
            self.resources
                .iter()
                .map(|one| ([("dest", one.dest.as_str())], one.replaced)),
        );
        let replaced: u64 = self.resources.iter().map(|one| one.replaced).sum();
        text.single(
            "confd_file_changed_total",
            Kind::Counter,
            "Files put in place, in total",
            replaced,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::daemon::status::Resource;

    #[test]
    fn the_fork_s_pages_and_metrics() {
        let mut status = Status::default();
        assert_eq!(
            status.backend(),
            Err("backend unhealthy: not connected yet".to_owned())
        );
        status.source.backend = "env";
        status.source.endpoint = Some("http://a:1".to_owned());
        status.resources = vec![Resource {
            dest: "/d".to_owned(),
            state: Phase::Current,
            passes: 5,
            failed: 2,
            replaced: 1,
            ..Resource::default()
        }];
        assert_eq!(status.backend(), Ok(()));
        let page: serde_json::Value =
            serde_json::from_str(&status.detailed_readiness("now")).unwrap();
        assert_eq!(
            (&page["healthy"], &page["checked_at"]),
            (&true.into(), &"now".into())
        );
        let metrics = status.to_metrics();
        for line in [
            "confd_backend_healthy{backend=\"env\"} 1",
            "confd_templates_loaded 1",
            "confd_template_process_total{dest=\"/d\",status=\"success\"} 3",
            "confd_template_process_total{dest=\"/d\",status=\"error\"} 2",
            "confd_file_sync_total{dest=\"/d\"} 1",
            "confd_file_changed_total 1",
        ] {
            assert!(
                metrics.lines().any(|have| have == line),
                "{line}\n{metrics}"
            );
        }
    }
}
