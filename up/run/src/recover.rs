//! `muster recover`: continues with this host's store member, or restores a backup.

use std::io::{IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};

use agent::Failure;
use clap::Parser as _;
use fleet::{Command, Outcome, Restore};

use crate::running::Running;

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  muster recover                                   on a surviving member, while its muster runs
  muster recover --from /var/backups/muster/NAME   restore a backup")]
pub struct RecoverArgs {
    /// Restore a backup's folder with store.db and keys.tar, or only a file of `muster ctl snapshot save`; stop `muster up` first
    #[arg(long, value_name = "SNAPSHOT")]
    from: Option<PathBuf>,
    /// Do not ask
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    running: Running,
}

pub async fn run(args: &RecoverArgs) -> Result<(), Failure> {
    if let Some(backup) = &args.from {
        return restore(backup, args).await;
    }
    if let Outcome::Recovery { silent, revision } = args
        .running
        .ask(Command::Recover { confirmed: false })
        .await?
    {
        let silent = if silent.is_empty() {
            "the lost voters".to_owned()
        } else {
            silent.join(", ")
        };
        println!("This host continues as the only voter, with its copy at revision {revision}.");
        println!(
            "Later writes that only {silent} had are lost, also if those hosts are only cut off and come back."
        );
    }
    confirm(args.yes)?;
    args.running
        .ask(Command::Recover { confirmed: true })
        .await?;
    println!("recovered; remove the hosts that will not come back with `muster hosts remove NAME`");
    Ok(())
}

async fn restore(backup: &Path, args: &RecoverArgs) -> Result<(), Failure> {
    let (snapshot, archive) = match backup.is_dir() {
        true => (backup.join("store.db"), Some(backup.join("keys.tar"))),
        false => (backup.to_owned(), None),
    };
    if archive.is_some() && matches!(snapshot.try_exists(), Ok(false)) {
        return Err(
            Failure::new(format!("{} has no store.db", backup.display())).hint(
                "name the folder of one backup, such as /var/backups/muster/2026-12-29T00-14-07Z",
            ),
        );
    }
    let restored = fleet::restore(
        &args.running.folder()?,
        archive.as_deref(),
        |folder| unpack(&snapshot, folder),
        |restore| {
            describe(restore);
            confirm(args.yes)
        },
    )
    .await?;
    if let Some(folder) = &restored.set_aside {
        println!(
            "The replaced data is in {}. It stays until you delete that folder.",
            folder.display()
        );
    }
    match restored.foreign {
        None if restored.hosts.is_empty() => println!("restored; start `muster up`"),
        None => println!("restored; start `muster up`, and the other hosts follow by themselves"),
        Some(ip) => println!(
            "restored, but this machine does not have the host's saved address, {ip}\nUnless that address still \
             leads here, start `muster up` with --fleet-address and this machine's address. The other hosts then \
             follow by themselves."
        ),
    }
    Ok(())
}

fn describe(restore: &Restore) {
    if restore.hosts.is_empty() {
        println!(
            "The backup is of a host without a fleet. This host is rolled back to it, and every later write is lost."
        );
    } else {
        println!(
            "No host that this one reaches has a majority. The whole fleet is rolled back to this backup, and every \
             later write is lost."
        );
        println!(
            "Its hosts are {}. Any other host must join again.",
            restore.hosts.join(", ")
        );
    }
    if !restore.copies.is_empty() {
        println!(
            "A copy of the store still runs on {}. To keep its writes, run `muster recover` there instead, without --from.",
            restore.copies.join(", ")
        );
    }
    if restore.lacks_key {
        println!(
            "The sealing key of the backup's certificates is missing. To keep them, give --from a folder whose keys.tar \
             has that key, or start `muster up` with --sealing-key."
        );
    }
}

/// The restore of `muster utl`, which raises the revision, so that no agent takes old data for new.
fn unpack(snapshot: &Path, folder: &Path) -> Result<(), Failure> {
    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        restore: store_utl::Restore,
    }
    let words = [
        "restore".as_ref(),
        "--data-dir".as_ref(),
        folder,
        "--".as_ref(),
        snapshot,
    ];
    let line = Line::try_parse_from(words).map_err(|error| Failure::usage_error(&error))?;
    line.restore.unpack()
}

fn confirm(is_confirmed: bool) -> Result<(), Failure> {
    if is_confirmed {
        return Ok(());
    }
    let mut answer = String::new();
    if std::io::stdin().is_terminal() {
        print!("Continue? [y/N] ");
        std::io::stdout().flush()?;
        std::io::stdin().read_line(&mut answer)?;
    }
    let is_yes = ["y", "yes"].contains(&answer.trim().to_ascii_lowercase().as_str());
    is_yes
        .then_some(())
        .ok_or_else(|| Failure::new("nothing was changed").hint("answer yes, or add --yes"))
}
