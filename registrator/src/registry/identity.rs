//! The identity of an agent process, stored in the presence key
//! so that another agent can look it up in the process table, or ask the engine about its container.

use std::sync::Arc;
use std::time::Duration;

use agent::clock::unix_nanos;
use agent::process::{Stat, boot_id, namespace};
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::registry::RegistryError;
use crate::rules::container::Run;
use crate::system::own_container::{self, OwnContainer};

/// Prefix of the presence keys.
pub(crate) const PREFIX: &str = "/muster/agents/";

/// The state and the last start time of a container: `Ok(None)` if it does not exist, and an error if the engine does not answer.
type Inspected = Result<Option<(Run, Option<i64>)>, String>;

/// Asks the engine about the container with an id.
#[derive(Clone)]
pub(crate) struct ContainerLookup(
    pub(crate) Arc<dyn Fn(String) -> BoxFuture<'static, Inspected> + Send + Sync>,
);

impl std::fmt::Debug for ContainerLookup {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("ContainerLookup")
    }
}

/// Identifies a process across PID reuse and reboots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    /// Host name, for messages.
    pub(super) host: String,
    pub(super) pid: u32,
    /// The kernel's boot id.
    boot: String,
    /// The PID namespace in which `pid` is valid.
    namespace: String,
    /// Start time in clock ticks since boot; detects a reused PID.
    ticks: u64,
    /// Tells two agents of one process apart.
    nonce: u64,
    /// Whether it registers only the services of a file, as a sidecar does.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) lacks_engine: bool,
    /// The container in which the process runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    container: Option<OwnContainer>,
    /// When the agent started, on the wall clock.
    #[serde(default)]
    started_nanos: i64,
}

impl Identity {
    /// Whether the value of a presence key names this process.
    pub(super) fn is_in(&self, value: &[u8]) -> bool {
        serde_json::from_slice::<Self>(value).is_ok_and(|found| found == *self)
    }

    /// This process.
    #[must_use]
    pub(crate) fn current(nonce: u64) -> Self {
        let pid = std::process::id();
        Self {
            host: rustix::system::uname()
                .nodename()
                .to_string_lossy()
                .into_owned(),
            pid,
            boot: boot_id().to_owned(),
            namespace: namespace().to_owned(),
            ticks: started_at(pid).unwrap_or(0),
            nonce,
            lacks_engine: false,
            container: own_container::find(),
            started_nanos: unix_nanos(),
        }
    }

    /// Whether the process has exited; `None` if it is not visible from `own`.
    pub(super) fn has_exited(&self, own: &Self) -> Option<bool> {
        let visible =
            !self.boot.is_empty() && self.boot == own.boot && self.namespace == own.namespace;
        // A process has one agent for one node, so an earlier one of this process is gone.
        visible.then(|| self.pid == own.pid || started_at(self.pid) != Some(self.ticks))
    }

    /// Whether the engine shows that the process has ended with its container.
    pub(super) async fn has_ended_with_container(
        &self,
        own: &Self,
        lookup: Option<&ContainerLookup>,
    ) -> bool {
        let (Some(container), Some(ContainerLookup(inspect))) = (&self.container, lookup) else {
            return false;
        };
        match inspect(container.id.clone()).await {
            Ok(Some((Run::Stopped | Run::Restarting, _))) => true,
            // This process runs in a later run of the same container. The engine may note a start only after the process
            // has begun, so this comparison would not be safe for another container.
            Ok(Some((_, started_nanos))) => {
                let is_own = own
                    .container
                    .as_ref()
                    .is_some_and(|own| own.id == container.id);
                is_own && started_nanos > Some(self.started_nanos)
            }
            // It was removed, unless it belongs to another engine than the one that was asked.
            Ok(None) => match &own.container {
                Some(ours) if self.boot == own.boot && ours.folder == container.folder => {
                    matches!(inspect(ours.id.clone()).await, Ok(Some(_)))
                }
                _ => false,
            },
            Err(_) => false,
        }
    }

    /// Succeeds if this process may replace `other` as the agent of `node`: `other` has exited, or `takeover` is set
    /// (which is then cleared). If `other` is not visible from here, the caller must wait for its session to expire.
    pub(super) async fn may_replace(
        &self,
        other: &Self,
        node: &str,
        takeover: &mut bool,
        ttl: Duration,
        lookup: Option<&ContainerLookup>,
    ) -> Result<(), RegistryError> {
        if std::mem::take(takeover) {
            tracing::warn!("taking over from process {} on {}", other.pid, other.host);
            return Ok(());
        }
        let has_exited = match other.has_exited(self) {
            Some(has_exited) => has_exited,
            None => other.has_ended_with_container(self, lookup).await,
        };
        if has_exited {
            return Ok(());
        }
        Err(other.node_taken(node, ttl))
    }

    /// The error for an agent that finds this process active for `node`. It retries after a third of the TTL.
    pub(super) fn node_taken(&self, node: &str, ttl: Duration) -> RegistryError {
        RegistryError::NodeTaken {
            node: node.to_owned(),
            pid: self.pid,
            host: self.host.clone(),
            retry_after: ttl / 3,
        }
    }
}

/// The start time of a running process.
fn started_at(pid: u32) -> Option<u64> {
    let stat = Stat::of(pid.cast_signed())?;
    (!stat.has_ended).then_some(stat.started)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn has_exited_detects_dead_agents_and_reused_pids() {
        let own = Identity::current(1);
        assert!(
            own.ticks > 0 && !own.boot.is_empty() && !own.namespace.is_empty(),
            "{own:?}"
        );
        let mut other = own.clone();
        other.nonce = 2;
        assert_eq!(
            other.has_exited(&own),
            Some(true),
            "an earlier agent of this process"
        );
        let mut child = std::process::Command::new("sleep")
            .arg("60")
            .spawn()
            .unwrap();
        other.pid = child.id();
        other.ticks = started_at(other.pid).unwrap();
        assert_eq!(other.has_exited(&own), Some(false));
        let mut reused = other.clone();
        reused.ticks += 1;
        assert_eq!(
            reused.has_exited(&own),
            Some(true),
            "the number belongs to another process"
        );
        child.kill().unwrap();
        child.wait().unwrap();
        assert_eq!(other.has_exited(&own), Some(true));
        other.boot = "another".into();
        assert_eq!(other.has_exited(&own), None);
    }

    /// An agent that started at time 10, in a container of the engine with this folder.
    fn in_container(id: &str, folder: &str, boot: &str) -> Identity {
        Identity {
            boot: boot.to_owned(),
            container: Some(OwnContainer {
                id: id.to_owned(),
                folder: folder.to_owned(),
            }),
            started_nanos: 10,
            ..Identity::current(1)
        }
    }

    fn engine() -> ContainerLookup {
        ContainerLookup(Arc::new(|id| {
            let (run, started_nanos) = match id.as_str() {
                "restarted" => (Run::Running, 20),
                "running" => (Run::Running, 5),
                "paused" => (Run::Paused, 5),
                "stopped" => (Run::Stopped, 5),
                "unanswered" => return Box::pin(async { Err("no answer".to_owned()) }),
                _ => return Box::pin(async { Ok(None) }),
            };
            Box::pin(async move { Ok(Some((run, Some(started_nanos)))) })
        }))
    }

    #[tokio::test]
    async fn a_predecessor_has_ended_only_if_its_own_engine_shows_that() {
        for (own, (id, folder, boot), expected) in [
            ("restarted", ("restarted", "here", "now"), true),
            ("restarted", ("restarted", "here", "before"), true),
            ("running", ("stopped", "here", "now"), true),
            ("running", ("removed", "here", "now"), true),
            // Two agents in the network of one container have that one's id.
            ("running", ("running", "here", "now"), false),
            ("running", ("restarted", "here", "now"), false),
            ("running", ("paused", "here", "now"), false),
            ("running", ("unanswered", "here", "now"), false),
            ("running", ("unknown", "there", "now"), false),
            ("running", ("unknown", "here", "other"), false),
            // Both agents watch an engine that does not run them.
            ("foreign", ("unknown", "here", "now"), false),
        ] {
            let (own, other) = (
                in_container(own, "here", "now"),
                in_container(id, folder, boot),
            );
            let has_ended = other.has_ended_with_container(&own, Some(&engine())).await;
            assert_eq!(has_ended, expected, "{other:?} seen from {own:?}");
        }
    }
}
