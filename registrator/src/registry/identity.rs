//! The identity of an agent process, stored in the presence key
//! so that another agent can look it up in the process table.

use std::time::Duration;

use agent::process::{Stat, boot_id, namespace};
use serde::{Deserialize, Serialize};

use crate::registry::RegistryError;

/// Prefix of the presence keys.
pub(crate) const PREFIX: &str = "/muster/agents/";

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
}

impl Identity {
    /// Whether the value of a presence key names this process.
    pub(super) fn is_in(&self, value: &[u8]) -> bool {
        serde_json::from_slice::<Self>(value).is_ok_and(|found| found == *self)
    }

    /// This process.
    #[must_use]
    pub(crate) fn current(nonce: u64) -> Self {
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        let pid = std::process::id();
        Self {
            host: host.trim().to_owned(),
            pid,
            boot: boot_id().to_owned(),
            namespace: namespace().to_owned(),
            ticks: started_at(pid).unwrap_or(0),
            nonce,
            lacks_engine: false,
        }
    }

    /// Whether the process has exited; `None` if it is not visible from `own`.
    pub(super) fn has_exited(&self, own: &Self) -> Option<bool> {
        let visible =
            !self.boot.is_empty() && self.boot == own.boot && self.namespace == own.namespace;
        // A process has one agent for one node, so an earlier one of this process is gone.
        visible.then(|| self.pid == own.pid || started_at(self.pid) != Some(self.ticks))
    }

    /// Succeeds if this process may replace `other` as the agent of `node`: `other` has exited, or `takeover` is set
    /// (which is then cleared). If `other` is not visible from here, the caller must wait for its session to expire.
    pub(super) fn may_replace(
        &self,
        other: &Self,
        node: &str,
        takeover: &mut bool,
        ttl: Duration,
    ) -> Result<(), RegistryError> {
        if std::mem::take(takeover) {
            tracing::warn!("taking over from process {} on {}", other.pid, other.host);
            return Ok(());
        }
        if other.has_exited(self) == Some(true) {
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
}
