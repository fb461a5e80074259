//! The messages between the agents and the members.

use store_member::input::Token;
use store_member::response::{Body, Failure, Header};

use crate::agents::{AgentEvent, Agents, ask_of};
use crate::host::Lifecycle;
use crate::invariants::Check;
use crate::queue::Event;
use crate::world::World;

impl World {
    /// An event of an agent or its environment.
    pub(super) fn handle_agent_event(&mut self, agent_event: AgentEvent) -> Check {
        let Some(mut agents) = self.agents.take() else {
            return Ok(());
        };
        let done = agents.handle(self, agent_event);
        for (at, event) in agents.take_queue() {
            self.queue.push(at, event);
        }
        self.agents = Some(agents);
        done
    }

    /// An agent's request arrives at a member.
    pub(super) fn ask(&mut self, host: usize, ask: usize) {
        let input = self.agents.as_mut().and_then(|agents| agents.input(ask));
        if let Some(input) = input {
            self.deliver(host, input);
        }
    }

    /// Whether an answer is to an agent; it is on its way then.
    pub(super) fn agent_answered(
        &mut self,
        token: Token,
        header: Header,
        outcome: &Result<Body, Failure>,
    ) -> bool {
        let Some(ask) = ask_of(token) else {
            return false;
        };
        let Some(agents) = &self.agents else {
            return true;
        };
        let alive = match outcome {
            Ok(Body::KeepAlive(seconds)) => Some(*seconds).filter(|seconds| *seconds > 0),
            Ok(Body::Applied(store_machine::reply::Reply::LeaseGrant { ttl_seconds, .. })) => {
                Some(*ttl_seconds)
            }
            _ => None,
        };
        if let (Some(seconds), Some((lease, asked))) = (alive, agents.lease_of(ask)) {
            self.leases.on_answer(lease, seconds, asked);
        }
        if self.net.is_fault_free || !self.rng.per_mille(self.plan.drop) {
            let delay = self.client_delay();
            let answered = AgentEvent::Answered {
                ask,
                header,
                outcome: outcome.clone(),
            };
            self.after(delay, Event::Agents(answered));
        }
        true
    }

    /// Stops injecting faults into agents and repairs the existing ones.
    pub(crate) fn end_agent_faults(&mut self) {
        let Some(agents) = &mut self.agents else {
            return;
        };
        agents.end_faults(self.now);
        for (at, event) in agents.take_queue() {
            self.queue.push(at, event);
        }
    }

    /// Agents that have converged write nothing any more: transactions ordered so far.
    pub(crate) fn agents_ordered(&self) -> usize {
        self.agents.as_ref().map_or(0, Agents::ordered)
    }

    /// Files that agents have put in place.
    pub(crate) fn agents_placed(&self) -> u64 {
        self.agents.as_ref().map_or(0, Agents::placed)
    }

    /// Changes of settings that were tried and written.
    pub(crate) fn settings_changed(&self) -> u64 {
        self.agents.as_ref().map_or(0, |agents| agents.settings)
    }

    /// Hosts a client may try.
    pub(crate) fn used_hosts(&self) -> Vec<usize> {
        let used = |place: &usize| {
            self.hosts[*place].lifecycle == Lifecycle::Runs
                && (!self.net.is_fault_free || self.is_member(*place))
        };
        (0..self.hosts.len()).filter(used).collect()
    }
}
