//! [pure] The inputs of an update's state machine, and the effects that the machine asks the shell to perform. The shell performs
//! the effects of a step in order. The result of the last effect is the next input.

use std::time::Duration;

use agent::Failure;
use catalog::overrides::Stage;

use super::observation::Observation;
use super::options::Peer;

#[derive(Debug)]
pub(crate) enum Input {
    Start,
    /// Continues the rollback that a killed run has left unfinished. This input replaces `Start`.
    ResumeRollback,
    /// The last effect has been performed.
    Done,
    /// The last effect has failed because of the containers or the Compose file.
    Failed(Failure),
    /// The result of [`Effect::SaveRestorePoint`]. No restore point is saved if the old image is gone.
    Saved {
        has_restore_point: bool,
    },
    /// The new containers have been started. This is the first input if the containers were already running.
    Created {
        peers: Vec<Peer>,
        has_data: bool,
        restarts: u64,
    },
    Observed(Box<Observation>),
    /// The last effect was not performed, because the new version may have changed the data. The text says which.
    DataChanged(String),
    /// The user has pressed Ctrl-C. This input has no effects; the machine reacts when the next input arrives.
    Interrupted,
    /// A caller was restarted, perhaps for another service's update. This input has no effects.
    CallerRestarted,
    /// Accepts the new version of a pending update.
    Finish,
    /// Rolls a pending update back.
    RollBack(Failure),
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    Say(String),
    Sleep(Duration),
    /// Pauses briefly, and answers with [`Input::Observed`].
    Observe(Focus),
    /// Sets how much traffic each version gets.
    Stage {
        old: Stage,
        new: Stage,
    },
    /// Starts the new containers beside the old containers, without traffic. Answers with [`Input::Created`] or [`Input::Failed`].
    StartBeside,
    /// Answers with [`Input::Saved`] or [`Input::Failed`].
    SaveRestorePoint,
    DiscardRestorePoint,
    /// Queues new requests, and drains the running containers.
    QueueRequests,
    ReleaseRequests,
    /// Lets Compose replace the old containers. Answers like [`Self::StartBeside`].
    Replace,
    /// Reloads each nginx in the project that may have the service's address.
    ReloadCallers,
    RestartCaller(String),
    StopOld,
    RemoveOld,
    /// Starts the named containers of the old version again, without traffic, and sets the new version's stage to `new`. May
    /// answer with [`Input::Failed`].
    RestartOld {
        names: Vec<String>,
        new: Stage,
    },
    /// Creates the old containers from the restore point, without starting them. May answer with [`Input::Failed`], and
    /// if it checks the data, with [`Input::DataChanged`].
    RecreateOld {
        checks_data: bool,
    },
    /// Removes the new containers, and starts the recreated containers without traffic. Answers like [`Self::RecreateOld`]. It
    /// checks the data once the new containers have stopped, and starts them again if it has changed.
    StartRecreated {
        checks_data: bool,
    },
    AdmitRecreated,
    /// Gives a new container only a second to stop, unless the container has a volume or a stop timeout.
    StopNewQuickly,
    RemoveNew,
    /// Deletes the override that would put the new containers on standby if this run were killed.
    ClearUnproven,
    ShowNewLogs,
    ShowOldLogs,
    /// Removes the stages, so that only the registrator controls the containers' records. Releases the requests that still wait.
    Close,
    End(Outcome),
}

/// Selects the containers that an observation lists as `old` and `new`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Focus {
    /// Both versions, with their callers and the results of the test requests.
    Update,
    /// Both versions during a rollback.
    Rollback,
    /// `new` lists the containers of the old version that a rollback has started.
    Returning,
    /// `old` lists the containers of the new version that a rollback is draining.
    Leaving,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Finished,
    /// The new version serves, and can still be rolled back. The result depends on the update of a caller if `awaits_caller` is
    /// set, and otherwise on the updates of the other services with the same image.
    Pending {
        awaits_caller: bool,
    },
    /// The old version has kept running, or was restored.
    RolledBack(Failure),
    /// The new version has failed, and was not replaced by the old version.
    Failed(Failure),
    /// The new version keeps running, because a rollback might damage the service's data. The next run resumes the update.
    Left(Failure),
}

impl Outcome {
    /// A failure makes the command exit with status 1.
    pub(crate) fn into_failure(self) -> Option<Failure> {
        match self {
            Self::Finished | Self::Pending { .. } => None,
            Self::RolledBack(failure) | Self::Failed(failure) | Self::Left(failure) => {
                Some(failure)
            }
        }
    }
}
