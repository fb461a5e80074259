//! [pure] The health gate: derives the state of a container's records from the engine's `HEALTHCHECK`, and decides
//! whether to register them yet. A container without a health check always passes.

use std::fmt;
use std::str::FromStr;

use catalog::overrides::{Overrides, Stage};
use catalog::record::State;

use crate::rules::container::{Container, Health};

/// The health check policy, and how long to wait for a first result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Gate {
    pub policy: Policy,
    /// Milliseconds after its start at which a container whose check has neither passed nor failed
    /// is taken for healthy; `None` waits as long as the engine does. The engine's first check is
    /// only due after one interval, so the agent runs it earlier if it may.
    pub timeout_ms: Option<u64>,
}

/// How a health check affects registration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Policy {
    /// The check is ignored.
    Off,
    /// Registered only while healthy. This is the default: it respects the check, and consumers need not understand
    /// states.
    #[default]
    Wait,
    /// Registered at once, with the check's result as state. Layouts without states hold it only
    /// while it is healthy.
    Mark,
}

/// Label with a policy for one container.
const POLICY_LABEL: &str = "muster.gate";
/// Label with a timeout for one container, such as `10s`.
const TIMEOUT_LABEL: &str = "muster.gate.timeout";

/// The gate's decision about a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GateDecision {
    /// State of the container's records.
    pub state: State,
    /// The reason, if the container must not be registered.
    pub blocked_reason: Option<String>,
    /// Whether a first pass of the container's check would change the decision.
    pub awaits_check: bool,
    /// Milliseconds until the timeout changes the decision.
    pub reevaluate_ms: Option<u64>,
    /// Invalid labels; the agent's settings apply instead.
    pub warnings: Vec<String>,
}

impl GateDecision {
    /// Also blocks a container that `muster deploy` holds back, and passes one whose first check that command has run.
    #[must_use]
    pub fn during_update(
        mut self,
        container: &Container,
        node: &str,
        overrides: &Overrides,
    ) -> Self {
        if self.state == State::Starting && overrides.is_checked(node, &container.id) {
            (self.state, self.blocked_reason) = (State::Up, None);
            self.awaits_check = false;
        }
        let stage = overrides.stage(node, (&container.name, &container.id));
        if let Some((Stage::Held, _)) = stage {
            self.awaits_check = false;
            if self.blocked_reason.is_none() {
                self.state = State::Starting;
                self.blocked_reason = Some("`muster deploy` holds it back".to_owned());
            }
        }
        self
    }
}

impl Gate {
    /// Returns the policy from the container's label, or the agent's default.
    #[must_use]
    pub fn policy_of(self, container: &Container) -> Policy {
        let label = container.labels.get(POLICY_LABEL);
        label
            .and_then(|text| text.parse().ok())
            .unwrap_or(self.policy)
    }

    /// Evaluates the gate at Unix time `now_nanos`. The container's labels override this gate's settings.
    #[must_use]
    pub fn evaluate(mut self, container: &Container, now_nanos: i64) -> GateDecision {
        let mut warnings = Vec::new();
        if let Some(text) = container.labels.get(POLICY_LABEL) {
            match text.parse() {
                Ok(policy) => self.policy = policy,
                Err(UnknownPolicy) => warnings.push(format!(
                    "label {POLICY_LABEL}: {text:?} is not off, wait or mark; using the agent's policy {}",
                    self.policy
                )),
            }
        }
        if let Some(text) = container.labels.get(TIMEOUT_LABEL) {
            match syntax::duration::parse_setting_ms(text) {
                Some(ms) => self.timeout_ms = Some(ms),
                None => warnings.push(format!(
                    "label {TIMEOUT_LABEL}: {text:?} is not a duration such as 10s"
                )),
            }
        }
        let mut gate = GateDecision {
            state: State::Up,
            blocked_reason: None,
            awaits_check: false,
            reevaluate_ms: None,
            warnings,
        };
        let Some(health) = container.health.filter(|_| self.policy != Policy::Off) else {
            return gate;
        };
        match health {
            Health::Healthy => {}
            Health::Unhealthy => {
                gate.state = State::Down;
                gate.blocked_reason = Some("its health check fails".to_owned());
            }
            Health::Starting => {
                let left_ms = self.timeout_ms.map(|timeout_ms| {
                    let ran =
                        now_nanos.saturating_sub(container.started_nanos.unwrap_or(now_nanos));
                    timeout_ms.saturating_sub(u64::try_from(ran / 1_000_000).unwrap_or(0))
                });
                if left_ms != Some(0) {
                    gate.state = State::Starting;
                    let check = container.setup.pending_check.as_ref();
                    let interval = check.map(|check| {
                        format!(
                            "; the engine runs it every {}",
                            syntax::duration::format(check.interval)
                        )
                    });
                    gate.blocked_reason = Some(format!(
                        "its health check has not passed yet{}",
                        interval.unwrap_or_default()
                    ));
                    gate.awaits_check = true;
                    gate.reevaluate_ms = left_ms;
                }
            }
        }
        if self.policy == Policy::Mark {
            gate.blocked_reason = None;
        }
        gate
    }
}

/// The error for an unknown policy name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnknownPolicy;

impl FromStr for Policy {
    type Err = UnknownPolicy;

    fn from_str(text: &str) -> Result<Self, UnknownPolicy> {
        match text.trim() {
            "off" => Ok(Self::Off),
            "wait" => Ok(Self::Wait),
            "mark" => Ok(Self::Mark),
            _ => Err(UnknownPolicy),
        }
    }
}

impl fmt::Display for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Off => "off",
            Self::Wait => "wait",
            Self::Mark => "mark",
        })
    }
}

#[cfg(test)]
#[path = "gate_tests.rs"]
mod tests;
