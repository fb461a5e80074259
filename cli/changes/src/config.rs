//! `muster config`: tries a change of settings on the agents before it writes the keys, and keeps a log of the changes.
//!
//! `decide/rollout.rs` chooses the agents' turns, `decide/proposal.rs` builds the transactions, and `change.rs` performs both.
//! The agents' side is in confd's `decide/change.rs`.

mod args;
mod change;
pub mod decide;
mod history;
mod probes;
mod report;
mod store;
mod survey;
mod values;

use std::path::Path;
use std::process::ExitCode;

use agent::Failure;
use catalog::text::plural;

pub use self::args::Args;
use self::args::{Action, Manner};
use self::decide::input::{self, File};
use self::decide::proposal::Proposal;
use self::report::Report;
use self::store::Store;

/// A file may hold more than one change can, because only the keys that differ are written.
const FILE_BYTES_MAX: u64 = 8 << 20;

pub async fn run(args: &Args) -> Result<ExitCode, Failure> {
    let manner = match &args.action {
        Action::Log {
            prefix,
            json,
            connection,
        } => {
            history::print(&Store::open(connection).await?, prefix, *json).await?;
            return Ok(ExitCode::SUCCESS);
        }
        Action::Get {
            prefix,
            json,
            connection,
        } => {
            values::print(&Store::open(connection).await?, prefix, *json).await?;
            return Ok(ExitCode::SUCCESS);
        }
        Action::Set { manner, .. }
        | Action::Unset { manner, .. }
        | Action::Apply { manner, .. }
        | Action::Rollback { manner, .. } => manner,
    };
    let mut report = Report::new(manner.json);
    let result = Box::pin(perform(&args.action, manner, &mut report)).await;
    report.finish(result)
}

async fn perform(
    action: &Action,
    manner: &Manner,
    report: &mut Report,
) -> Result<report::Outcome, Failure> {
    let mut file = File::default();
    match action {
        Action::Set {
            pairs,
            from_file,
            unset,
            ..
        } => {
            let mut pairs = pairs.clone();
            for argument in from_file {
                pairs.push(input::pair_from_file(argument, |path| {
                    read(Path::new(path))
                })?);
            }
            file.wanted = input::arguments(&pairs, unset)?;
        }
        Action::Unset { keys, .. } => file.wanted = input::arguments(&[], keys)?,
        Action::Apply {
            prefix, file: path, ..
        } => {
            file = input::file(prefix, &path.to_string_lossy(), read(path)?)?;
            file.escape_warnings().for_each(|text| report.note(text));
        }
        Action::Rollback { .. } | Action::Get { .. } | Action::Log { .. } => {}
    }
    let store = Store::open(&manner.connection).await?;
    let (proposal, message) = match action {
        Action::Rollback { number, force, .. } => (
            history::reverse(&store, *number, *force).await?,
            format!("rollback of {number}"),
        ),
        Action::Apply {
            prefix,
            prune_lists,
            ..
        } => (
            propose_file(&store, &input::folder(prefix), file, *prune_lists, report).await?,
            String::new(),
        ),
        _ => (store.propose(&file.wanted).await?, String::new()),
    };
    if let Action::Unset { keys, .. } = action
        && let Some(key) = keys.first().filter(|_| proposal.edits.is_empty())
    {
        return Err(values::unknown(&store, key).await);
    }
    change::run(
        &store,
        proposal,
        manner.message.as_ref().unwrap_or(&message),
        manner,
        report,
    )
    .await
}

async fn propose_file(
    store: &Store,
    folder: &str,
    mut file: File,
    prunes_lists: bool,
    report: &mut Report,
) -> Result<Proposal, Failure> {
    if prunes_lists {
        let (surplus, _) = file.lacks(store.names(folder).await?);
        let deletions = input::collect(surplus.into_iter().map(|key| (key, None)));
        file.wanted.extend(deletions.map_err(Failure::new)?);
    }
    let proposal = store.propose(&file.wanted).await?;
    // Read after the proposal, which no longer holds if a later change lengthens a list.
    let (surplus, mut others) = file.lacks(store.names(folder).await?);
    let lists = surplus.iter().filter_map(|key| file.list_of(key)).collect();
    file.refuse(&surplus, &store.lists(lists).await?)?;
    others.extend(surplus);
    if let Some(first) = others.first() {
        report.note(format!(
            "the file lacks {}, such as {first}; they stay until `muster config unset`",
            plural(others.len(), "stored key")
        ));
    }
    Ok(proposal)
}

fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    let read = match path.to_str() {
        Some("-") => agent::input::read_stream(std::io::stdin(), FILE_BYTES_MAX),
        _ => agent::input::read_at_most(path, FILE_BYTES_MAX),
    };
    read.map_err(|error| Failure::during(&format!("read {}", path.display()), &error))
}
