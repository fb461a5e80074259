//! `defrag` on the data folder of a stopped member. It only validates the folder.
//! The command exists so that scripts written for etcdutl keep working.

use std::path::PathBuf;

use agent::Failure;
use clap::Args;
use store_wal::{RealDisk, Wal};

/// `defrag --data-dir DIR`
#[derive(Debug, Args)]
pub(crate) struct Defrag {
    /// Data folder of the member
    #[arg(long)]
    data_dir: Option<PathBuf>,
}

impl Defrag {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let Some(dir) = self.data_dir else {
            return Err(Failure::new("required flag(s) \"data-dir\" not set"));
        };
        let display = dir.display();
        match Wal::identity(&RealDisk, &dir) {
            Ok(Some(_)) => {
                println!(
                    "finished defragmenting directory {display}: there was nothing to do, because the state is kept \
                     in memory and the log frees its space automatically"
                );
                Ok(())
            }
            Ok(None) => Err(
                Failure::new(format!("{display} is not the data folder of a member"))
                    .hint("pass the folder that the store was started with (--data-dir)"),
            ),
            Err(error) => {
                Err(Failure::during("open the data folder", &error).maybe_hint(error.hint()))
            }
        }
    }
}
