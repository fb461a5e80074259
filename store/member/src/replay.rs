//! Rebuilds a stopped member's state from its snapshot and all later entries, for offline tools.
//! A starting member does not use this: it learns what is committed from its hard state and its peers.

use store_machine::Machine;
use store_machine::command::Command;
use store_machine::revision::Index;

use crate::apply::clock_term;
use crate::proposals::command_in;
use crate::record::{Entry, EntryKind, Recovered};

/// A log entry could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("read entry {index} of the log: expected {expected}")]
pub struct ReplayError {
    index: u64,
    expected: &'static str,
}

/// Applies all entries after `recovered.mark` to `machine`, which must hold the state at that mark.
///
/// This includes entries not known to be committed. Every acknowledged write is in a log, and for a write that was
/// still in flight either outcome is valid.
pub fn replay(machine: &mut Machine, recovered: &Recovered) -> Result<(), ReplayError> {
    if let Some(members) = recovered.bootstrap_members() {
        machine.bootstrap(members);
    }
    for entry in &recovered.entries {
        if entry.index <= machine.applied().0 {
            continue;
        }
        let index = Index(entry.index);
        match command_of(entry)? {
            // Like a running member, skip a lease decision that was made in one term and logged in another.
            Some(command) if clock_term(&command).is_none_or(|term| term == entry.term) => {
                let _ = machine.apply(index, command);
            }
            _ => machine.skip_entry(index),
        }
    }
    Ok(())
}

fn command_of(entry: &Entry) -> Result<Option<Command>, ReplayError> {
    let damaged = |expected| ReplayError {
        index: entry.index,
        expected,
    };
    let bytes = match entry.kind {
        EntryKind::Normal if entry.body.is_empty() => return Ok(None),
        EntryKind::Normal => command_in(&entry.body).ok_or_else(|| damaged("a command"))?,
        EntryKind::MembersJoint => match crate::changes::change_in(&entry.body) {
            Some(bytes) => bytes,
            None => return Ok(None),
        },
        EntryKind::Members | EntryKind::Bootstrap => return Ok(None),
    };
    let command = Command::decode(bytes).map_err(|error| damaged(error.expected))?;
    Ok(Some(command))
}
