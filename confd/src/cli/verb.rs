//! What people ask of confd beside running it: what would change, why a file reads as it does, what is wrong with
//! resources and templates, and what was in place before. None of it changes a file but `rollback`.

mod cases;
mod difference;
mod doctor;
mod excerpt;
mod history;
mod lint;
mod migration;
mod rendering;

use std::process::ExitCode;
use std::sync::Arc;

use diagnostics::chain;
use store_client::mirror::{Event, KeyRange, Snapshot};

use crate::daemon::run;
use crate::daemon::run::instances::Instances;
use crate::daemon::run::redact_output::hide_in;
use crate::decide::agent::{Fault, Output};
use crate::decide::each;
use crate::decide::output::render;
use crate::decide::plan::Book;
use crate::render::engine::Globals;
use crate::render::tree::Scope;
use crate::settings::confdir::{Unit, Units};
use crate::settings::config::{Config, Request, Verb};
use crate::settings::layers;

/// A fault was found, or something could not be done.
const FAILED: u8 = 1;
/// A file would change.
const PENDING: u8 = 2;

/// The configuration of an agent that shows what it would change and leaves no trace.
pub(crate) fn preview(config: Config) -> Config {
    Config {
        noop: true,
        onetime: false,
        state_dir: None,
        request: None,
        ..config
    }
}

/// Does what was asked and gives the exit status.
pub(crate) async fn run(request: &Request, config: &Config) -> ExitCode {
    let result = match request.verb {
        Verb::Diff => difference::run(config, request.json).await,
        Verb::Render => rendering::run(config, request.explain).await,
        Verb::Lint => lint::run(config),
        Verb::Test => cases::run(config),
        Verb::Doctor => doctor::run(config),
        Verb::CheckMigration => migration::run(config).await,
        Verb::Schema => {
            let schema = match config.only.as_deref() {
                Some("confd") => crate::settings::config::schema(),
                _ => crate::decide::resource::schema(),
            };
            let schema = serde_json::to_string_pretty(&schema);
            say(&(schema.unwrap_or_default() + "\n"));
            Ok(0)
        }
        // It is the agent itself, see `preview`.
        Verb::Dev => Ok(0),
        Verb::History => history::run(config),
        Verb::Rollback => history::roll_back(config, request.to).await,
    };
    result.map_or_else(
        |fault| {
            complain(config, &fault);
            ExitCode::from(FAILED)
        },
        ExitCode::from,
    )
}

#[expect(clippy::print_stderr, reason = "what a person asked for failed")]
fn complain(config: &Config, fault: &Fault) {
    eprintln!("error: {}", fault.message);
    if let Some(place) = excerpt::excerpt(&config.confdir, &fault.message) {
        eprint!("{place}");
    }
    if let Some(hint) = &fault.hint {
        eprintln!("hint: {hint}");
    }
}

#[expect(clippy::print_stderr, reason = "beside what a person asked for")]
fn remark(text: &str) {
    eprintln!("note: {text}");
}

/// The resources that are asked about, the faulty ones with their fault.
fn units(config: &Config) -> Result<Units, Fault> {
    let units = run::load(config).map_err(|error| Fault {
        message: chain(&error),
        hint: error.hint(),
    })?;
    match &config.only {
        Some(only) if units.is_empty() => Err(Fault {
            message: format!("there is no resource {only:?}"),
            hint: Some(
                "resources are named by their file in conf.d, without its ending".to_owned(),
            ),
        }),
        _ => Ok(units),
    }
}

/// Each file by itself: those of a set stand as `set/file`.
fn single(units: Units) -> Units {
    let each = units.into_iter().flat_map(|(name, unit)| match unit {
        Ok(unit) if !unit.files.is_empty() => {
            let named = |part: Unit| (part.resource.name.clone(), Ok(part));
            unit.files.into_iter().map(named).collect()
        }
        unit => vec![(name, unit)],
    });
    each.collect()
}

/// All keys of some resources at one revision. If only some of their backends are there, those of these, and a word about it:
/// see [`rendered`].
pub(crate) async fn snapshot(config: &Config, units: &Units) -> Result<Snapshot, Fault> {
    let good = units.values().flatten();
    let ranges = good.flat_map(|unit| each::ranges(&unit.resource)).collect();
    let rest = Arc::from(run::backend(config));
    let resources = units.values().flatten().map(|unit| &*unit.resource);
    let (ranges, chance) = (KeyRange::normalise(ranges), std::process::id().into());
    let mut source = layers::open(&rest, config, resources, ranges, chance);
    let is_whole = |keys: &Snapshot| {
        let mut good = units.values().flatten();
        good.all(|unit| scope(unit).may_render(keys))
    };
    let mut part = None;
    let whole = async {
        loop {
            match std::future::poll_fn(|context| source.poll_next(context)).await {
                Some(Event::Listed { snapshot, .. } | Event::Advanced { snapshot, .. }) => {
                    if is_whole(&snapshot) {
                        return Some(snapshot);
                    }
                    part = Some(snapshot);
                }
                None => return None,
            }
        }
    };
    let problem = match tokio::time::timeout(config.startup_timeout, whole).await {
        Ok(Some(snapshot)) => return Ok(snapshot),
        Ok(None) => "it has ended".to_owned(),
        Err(_) => source.status().borrow().error.clone().unwrap_or_default(),
    };
    let hint = source.status().borrow().hint.clone();
    let message = format!("no keys within {:?}: {problem}", config.startup_timeout);
    // Without its names nothing can be said of a resource that makes a file for each.
    let is_named = |keys: &Snapshot| {
        let mut good = units.values().flatten();
        good.all(|unit| unit.resource.for_each.is_none() || scope(unit).is_read(keys))
    };
    match part.filter(is_named) {
        Some(part) => {
            remark(&message);
            Ok(part)
        }
        None => Err(Fault { message, hint }),
    }
}

/// The resources that those with a file for each name come to, with those that the book knows of names that are gone.
fn expanded(units: Units, snapshot: &Snapshot, book: &Book) -> Units {
    let mut instances = Instances::default();
    instances.load(units);
    instances.make(Some(snapshot), book)
}

fn scope(unit: &Unit) -> Scope {
    unit.resource.scope()
}

/// A fault says no secrets.
fn rendered(unit: &Unit, snapshot: &Snapshot, globals: &Globals) -> Output {
    if !scope(unit).may_render(snapshot) {
        let fault = Fault {
            message: format!(
                "resource {}: its backends were not read",
                unit.resource.name
            ),
            hint: None,
        };
        return Output {
            result: Err(fault),
            reads: Default::default(),
            notes: Vec::new(),
            waits_for: None,
        };
    }
    let mut output = render(&unit.resource, &*unit.template, snapshot.clone(), globals);
    if let Err(fault) = &mut output.result {
        hide_in(fault, unit, snapshot);
    }
    output
}

/// Writes the answer in one piece; a reader that went away has heard enough.
fn say(text: &str) {
    say_bytes(text.as_bytes());
}

/// The same for the content of a file, which need not be text.
fn say_bytes(content: &[u8]) {
    use std::io::Write as _;
    let _ = std::io::stdout().lock().write_all(content);
}
