//! What `muster services`, `routes`, `agents`, `hosts` and `status` share. The files of those names here are pure: they
//! build rows from records, with `now` passed in. `follow.rs`, `poll.rs`, `fleet.rs` and `survey.rs` query the store, and
//! `screen.rs` prints.

pub(crate) mod agents;
pub(crate) mod connections;
pub(crate) mod fleet;
pub(crate) mod follow;
pub(crate) mod hosts;
mod hosts_page;
pub(crate) mod poll;
pub(crate) mod routes;
pub(crate) mod screen;
pub(crate) mod services;
pub(crate) mod status;
pub(crate) mod survey;
pub(crate) mod table;
pub(crate) mod traffic;
mod view;

use std::process::ExitCode;

use agent::clock::unix_nanos;
use clap::Args;
use store_ctl::failure::Failure;
use store_ctl::flags::Globals;

use self::screen::Screen;
use self::view::Filtered;

/// Output flags.
#[derive(Clone, Debug, Args)]
pub(crate) struct OutputArgs {
    /// Print JSON; with --watch, an object for each change
    #[arg(long)]
    json: bool,
    /// Keep showing changes: redraws on a terminal, prints one line per change to a pipe
    #[arg(long)]
    watch: bool,
    #[command(flatten)]
    globals: Globals,
}

impl OutputArgs {
    pub(crate) fn is_json(&self) -> bool {
        self.json || self.globals.is_json()
    }

    pub(crate) async fn ready(self) -> Result<(Globals, Screen, bool), Failure> {
        let globals = self.globals.ready().await?;
        let json = self.json || globals.is_json();
        Ok((globals, Screen::new(json, self.watch), self.watch))
    }
}

/// Lets `muster routes ls` list all rows. The word stays a filter if it selects any, because it may be a name.
pub(crate) async fn accept_list_word<V: Filtered>(
    view: &mut V,
    globals: &Globals,
) -> Result<(), Failure> {
    if !matches!(&view.filter()[..], [word] if word == "list" || word == "ls") {
        return Ok(());
    }
    let selected = view.list(&follow::rows(view, globals).await?, unix_nanos());
    if selected.as_array().is_some_and(Vec::is_empty) {
        view.filter().clear();
    } else {
        eprintln!(
            "note: only the matches of {:?} are shown; omit that word to list all",
            view.filter()[0]
        );
    }
    Ok(())
}

/// Prints a view once, or until interrupted. `field` has a row's name in JSON, and `kind` says what that is the name of.
pub(crate) async fn show<V: Filtered>(
    mut view: V,
    output: OutputArgs,
    (kind, field): (&str, &str),
) -> Result<ExitCode, Failure> {
    let is_json = output.is_json();
    let (globals, mut screen, watch) = output.ready().await?;
    accept_list_word(&mut view, &globals).await?;
    if watch {
        follow::live(&view, &globals, screen).await?;
        return Ok(ExitCode::SUCCESS);
    }
    let rows = follow::rows(&view, &globals).await?;
    screen.print_all(&view, &rows)?;
    // A script gets an empty list.
    if is_json || view.filter().is_empty() || view.list(&rows, 0)[0].is_object() {
        return Ok(ExitCode::SUCCESS);
    }
    let name = std::mem::take(view.filter()).swap_remove(0);
    let all = view.list(&follow::rows(&view, &globals).await?, 0);
    let names = all
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|row| row[field].as_str());
    let hint = syntax::spelling::suggestion(&name, names)
        .unwrap_or_else(|| "omit the name to list all".to_owned());
    Err(Failure::error(format!("no {kind} matches {name:?}")).hint(hint))
}

/// Redacts the secrets in the strings of a JSON value. `name` is that of the value's field.
pub(crate) fn redacted(name: &str, mut value: serde_json::Value) -> serde_json::Value {
    if let Some(text) = value.as_str() {
        return syntax::secret::hide(name, text).into();
    }
    for item in value.as_array_mut().into_iter().flatten() {
        *item = redacted(name, item.take());
    }
    for (name, field) in value.as_object_mut().into_iter().flatten() {
        *field = redacted(name, field.take());
    }
    value
}
