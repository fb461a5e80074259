//! `muster ctl`: etcdctl's commands and the recipes.

use std::ffi::OsString;
use std::process::ExitCode;

use crate::recipes::Recipe;

pub type Cli = store_ctl::Cli<Recipe>;

/// Runs a command line (without the program name) and returns its exit status.
pub async fn run(args: Vec<OsString>) -> ExitCode {
    Box::pin(store_ctl::run::<Recipe>(args)).await
}

#[cfg(test)]
mod tests;
