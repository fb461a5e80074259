//! The verbs of the command line, and their flags.

use std::path::PathBuf;

use confd_decide::child::Settings;

use super::{Args, ConfigError, File};
use crate::settings::env_from::EnvFrom;

/// A command that runs instead of the agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Verb {
    /// Write a first resource, template and fixture for nginx (the default), haproxy or env, a program's environment;
    /// or adopt your own configuration; overwrites nothing
    Init,
    /// Show what would change in the files, with secrets redacted; exits 0 if nothing, 2 on changes, 1 if there are
    /// only errors
    Diff,
    /// Print what a resource renders to; with --explain also where each value comes from
    Render,
    /// Report errors and warnings in resources and templates; exits 1 on errors, otherwise 0
    Lint,
    /// Render the fixtures in tests/*.yaml without a store; exits 0 if all match, otherwise 1
    Test,
    /// List the generations of each file that its service accepted
    History,
    /// Report where this setup behaves differently than under the original confd, and why
    Doctor,
    /// Render the existing configuration directory NAME with the current keys and explain the differences from the
    /// installed files; changes nothing and runs no command; exits 0 without differences, 2 with differences, 1 if
    /// there are only errors
    CheckMigration,
    /// Print the JSON Schema of resource files, for editors; `schema confd` prints that of confd.yaml and confd.toml
    Schema,
    /// Show what would change whenever keys, templates or resources are saved, and change nothing
    Dev,
    /// Restore an earlier generation and keep it until the keys, template or resource change
    Rollback,
    /// Overwrite the addresses of containers in the rendered files with unreachable ones; run it at boot, before the
    /// engine and the services that read those files
    ClearAddresses,
}

/// A command with its flags.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    pub verb: Verb,
    /// For `render`: also show where values come from.
    pub explain: bool,
    /// For `diff`: also run the checks on the new files.
    pub check: bool,
    /// For `diff`, `lint`, `test` and `history`: print JSON.
    pub json: bool,
    /// For `rollback`: the generation to restore.
    pub to: Option<u64>,
    /// For `init`: the configuration to adopt.
    pub from: Option<PathBuf>,
}

impl Args {
    /// The program of `--exec`. Refuses `--onetime` beside it, which would skip the program. A run by hand may still put that flag
    /// over the settings of a running confd: those of its file, or with `--accept-loss` also its variables.
    pub(super) fn child(
        &self,
        file: &File,
        env_from: Option<&EnvFrom>,
    ) -> Result<Option<Settings>, ConfigError> {
        let is_skipped = file.flag("onetime")?
            || (self.onetime && self.exec.exec.is_some() && !self.accept_loss);
        match self.exec.settings(file, env_from)? {
            Some(_) if is_skipped && self.verb.is_none() => Err(ConfigError::ExecWithOnetime),
            // `render` shows the variables without a program.
            None if env_from.is_some() && self.verb.is_none() => Err(ConfigError::Value {
                option: "--env-from",
                value: self.exec.env_from.join(","),
                problem: "requires --exec",
            }),
            child => Ok(child),
        }
    }

    /// One warning for each flag that has no effect with this command.
    pub(super) fn misplaced_flags(&self, is_store: bool) -> Vec<String> {
        let flags = [
            (
                self.file.is_some() && is_store,
                "--file has no effect without --backend file",
            ),
            (
                self.explain && self.verb != Some(Verb::Render),
                "--explain has no effect without `muster confd render`",
            ),
            (
                self.check && self.verb != Some(Verb::Diff),
                "--check has no effect without `muster confd diff`",
            ),
            (
                self.json
                    && !matches!(
                        self.verb,
                        Some(Verb::Diff | Verb::Lint | Verb::Test | Verb::History)
                    ),
                "--json has no effect without `muster confd diff`, `lint`, `test` or `history`",
            ),
            (
                self.from.is_some() && self.verb != Some(Verb::Init),
                "--from has no effect without `muster confd init`",
            ),
            (
                self.to.is_some() && self.verb != Some(Verb::Rollback),
                "--to has no effect without `muster confd rollback`",
            ),
        ];
        let misplaced = flags.into_iter().filter(|(is_misplaced, _)| *is_misplaced);
        misplaced.map(|(_, text)| text.to_owned()).collect()
    }
}
