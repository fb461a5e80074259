//! `muster config`: tries a change of settings on the agents before it writes the keys, and keeps a log of the changes.
//!
//! `decide/rollout.rs` chooses the agents' turns, `decide/proposal.rs` builds the transactions, and `change.rs` performs both.
//! The agents' side is in confd's `decide/change.rs`.

mod args;
mod change;
pub mod decide;
mod history;
mod report;
mod store;
mod survey;

use std::io::Read as _;
use std::path::Path;
use std::process::ExitCode;

use agent::Failure;

pub use self::args::Args;
use self::args::{Action, Manner};
use self::decide::input::{self, Wanted};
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
    let wanted = match action {
        Action::Set { pairs, unset, .. } => input::arguments(pairs, unset)?,
        Action::Unset { keys, .. } => input::arguments(&[], keys)?,
        Action::Apply { prefix, file, .. } => {
            input::file(prefix, &file.to_string_lossy(), read(file)?)?
        }
        Action::Rollback { .. } | Action::Log { .. } => Wanted::new(),
    };
    let store = Store::open(&manner.connection).await?;
    if let Action::Apply { prefix, .. } = action {
        let others = Vec::from_iter(
            store
                .names(&input::folder(prefix))
                .await?
                .into_iter()
                .filter(|key| !wanted.contains_key(key)),
        );
        if let Some(first) = others.first() {
            report.note(format!("the file lacks {} stored key(s), such as {first}; they stay until `muster config unset`", others.len()));
        }
    }
    let (proposal, message) = match action {
        Action::Rollback { number, force, .. } => (
            history::reverse(&store, *number, *force).await?,
            format!("rollback of {number}"),
        ),
        _ => (store.propose(&wanted).await?, String::new()),
    };
    change::run(
        &store,
        proposal,
        manner.message.as_ref().unwrap_or(&message),
        manner,
        report,
    )
    .await
}

fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    let read = match path.to_str() {
        Some("-") => std::io::stdin()
            .take(FILE_BYTES_MAX + 1)
            .read_to_end(&mut bytes),
        _ => std::fs::File::open(path)
            .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)),
    };
    match read.map_err(|error| Failure::during(&format!("read {}", path.display()), &error))? as u64
    {
        0..=FILE_BYTES_MAX => Ok(bytes),
        _ => Err(Failure::new(format!(
            "{} is larger than {} MiB",
            path.display(),
            FILE_BYTES_MAX >> 20
        ))),
    }
}
