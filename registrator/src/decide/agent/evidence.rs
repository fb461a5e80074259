//! What the agent has observed of one container, and from which its expectation follows. Only a [`Fact`] changes the evidence.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fact {
    /// The container has run for some seconds or, as a site, has listened (see `ports.rs`); has passed a health check; has started
    /// with a restart policy; or has replaced a container that had worked.
    Worked,
    /// Another container has taken over all its work.
    Replaced,
    /// The agent is able to see whether the container listens.
    PortsVisible,
    Started,
    Exited,
    /// The request may come from an operator or from the engine's shutdown. The events are the same in both cases, but an engine
    /// that is shutting down no longer accepts new connections.
    StopRequested {
        at_nanos: i64,
    },
    StoppedByOperator,
    /// The container has survived the request to stop, or has ended for another reason.
    StopRefuted,
    /// The engine has ended before it confirmed the stop.
    StoppedWithEngine,
}

#[derive(Debug, Default)]
pub(super) struct Evidence {
    has_worked: bool,
    /// This is remembered, because the container's ports are no longer registered after a request to stop.
    was_checked: bool,
    /// Whether an event has reported the end of the last run. No such event arrives if a shutdown cuts the container off.
    was_seen_exiting: bool,
    stop: Option<Stop>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stop {
    Unconfirmed { at_nanos: i64 },
    ByOperator,
}

impl Evidence {
    pub(super) fn record(&mut self, fact: Fact) {
        match fact {
            Fact::Worked => self.has_worked = true,
            Fact::Replaced => self.has_worked = false,
            Fact::PortsVisible => self.was_checked = true,
            Fact::Started | Fact::StoppedWithEngine => {
                (self.stop, self.was_seen_exiting) = (None, false);
            }
            Fact::Exited => self.was_seen_exiting = true,
            Fact::StopRequested { at_nanos } => {
                self.stop.get_or_insert(Stop::Unconfirmed { at_nanos });
            }
            Fact::StoppedByOperator => self.stop = Some(Stop::ByOperator),
            Fact::StopRefuted => self.stop = None,
        }
    }

    pub(super) const fn has_worked(&self) -> bool {
        self.has_worked
    }

    pub(super) const fn was_checked(&self) -> bool {
        self.was_checked
    }

    pub(super) const fn was_seen_exiting(&self) -> bool {
        self.was_seen_exiting
    }

    /// Whether there is a request to stop, confirmed or not.
    pub(super) const fn is_stopped(&self) -> bool {
        self.stop.is_some()
    }

    pub(super) fn is_stopped_by_operator(&self) -> bool {
        self.stop == Some(Stop::ByOperator)
    }

    /// The wall time of a request to stop that is not confirmed yet.
    pub(super) const fn unconfirmed_stop_nanos(&self) -> Option<i64> {
        match self.stop {
            Some(Stop::Unconfirmed { at_nanos }) => Some(at_nanos),
            _ => None,
        }
    }
}
