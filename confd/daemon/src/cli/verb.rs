//! confd's subcommands, such as `diff`, `render`, `lint` and `history`, and their shared helpers.
//! Only `rollback` and `clear-addresses` change a destination file.

pub mod additions;
mod adopt;
mod cases;
mod checks;
mod clearing;
pub mod diff;
mod doctor;
mod excerpt;
mod findings;
mod history;
mod init;
pub(super) mod layout;
mod lint;
mod migration;
mod rendering;

use std::process::ExitCode;
use std::sync::Arc;

use agent::failure::FAILED;
use agent::{Failure, chain};
use confd_decide::agent::{Fault, Output};
use confd_decide::for_each;
use confd_decide::output::render;
use confd_decide::plan::Manifest;
use confd_decide::rehearsal;
use confd_decide::resource::is_named;
use confd_decide::saved_keys::with_ended_down;
use confd_templates::render::engine::Globals;
use confd_templates::render::tree::Scope;
use store_client::mirror::{Event, KeyRange, Snapshot};

use crate::daemon::run;
use crate::daemon::run::instances::Instances;
use crate::daemon::run::preview::SecretsFinder;
use crate::daemon::run::redact_output::hide;
use crate::settings::confdir::{CompiledResource, CompiledResources};
use crate::settings::config::{Config, Request, Verb};
use crate::settings::layers;

/// Exit code: a file would change.
const EXIT_PENDING: u8 = 2;

/// The configuration for `confd dev`: an agent that prints diffs and writes nothing.
pub(crate) fn preview(config: Config) -> Config {
    Config {
        noop: true,
        onetime: false,
        state_dir: None,
        request: None,
        ..config
    }
}

/// Runs the subcommand and returns its exit code.
pub(crate) async fn run(request: &Request, config: &Config) -> ExitCode {
    if matches!(
        request.verb,
        Verb::Diff | Verb::Render | Verb::CheckMigration
    ) {
        warn_of_layout(config);
    }
    let result = match request.verb {
        Verb::Init if let Some(file) = &request.from => Box::pin(adopt::run(config, file)).await,
        Verb::Init => init::run(config),
        Verb::Diff => diff::run(config, request).await,
        Verb::Render => rendering::run(config, request.explain).await,
        Verb::Lint => lint::run(config).await,
        Verb::Test => cases::run(config, request.json),
        Verb::Doctor => doctor::run(config),
        Verb::CheckMigration => migration::run(config).await,
        Verb::Schema => {
            let schema = match config.only.as_deref() {
                Some("confd") => crate::settings::config::schema(),
                _ => confd_decide::resource::schema(),
            };
            let schema = serde_json::to_string_pretty(&schema);
            print(&(schema.unwrap_or_default() + "\n"));
            Ok(0)
        }
        // `dev` runs the agent instead, see `preview`.
        Verb::Dev => Ok(0),
        Verb::History => history::run(config, request.json),
        Verb::Rollback => history::roll_back(config, request.to).await,
        Verb::ClearAddresses => clearing::run(config),
    };
    result.map_or_else(
        |fault| {
            print_error(config, &fault);
            ExitCode::from(FAILED)
        },
        ExitCode::from,
    )
}

/// Warns of a `--confdir` whose resources confd does not find.
pub(super) fn warn_of_layout(config: &Config) {
    if config.only.is_none() && config.env_from.is_none() {
        for warning in layout::warnings(&config.confdir) {
            eprintln!("warning: {warning}");
        }
    }
}

/// Prints a fault with the lines of the file that it is about.
fn print_error(config: &Config, fault: &Fault) {
    let message = match excerpt::excerpt(&config.confdir, fault.location.as_deref()) {
        Some(snippet) => format!("{}\n{}", fault.message, snippet.trim_end_matches('\n')),
        None => fault.message.clone(),
    };
    // The caller decides the exit status.
    let _ = Failure::new(message)
        .maybe_hint(fault.hint.clone())
        .report();
}

fn print_note(text: &str) {
    eprintln!("note: {text}");
}

/// Loads the selected resources, including invalid ones with their errors.
pub(super) fn compiled_resources(config: &Config) -> Result<CompiledResources, Fault> {
    let compiled_resources =
        run::load(config).map_err(|error| Fault::new(chain(&error)).maybe_hint(error.hint()))?;
    match &config.only {
        Some(only) if compiled_resources.is_empty() => {
            Err(Fault::new(format!("there is no resource {only:?}"))
                .with_hint(layout::name_hint(config, only)))
        }
        _ => Ok(compiled_resources),
    }
}

/// Replaces each set with its selected files, named `set/file`.
fn flatten_sets(compiled_resources: CompiledResources) -> CompiledResources {
    let flattened = compiled_resources
        .into_iter()
        .flat_map(|(name, compiled)| match compiled {
            Ok(compiled) if !compiled.files.is_empty() => {
                let named = |part: CompiledResource| (part.resource.name.clone(), Ok(part));
                let selected = compiled.resource.selected.as_ref();
                let files = compiled.files.into_iter().map(named);
                files
                    .filter(|(name, _)| selected.is_none_or(|selected| is_named(name, selected)))
                    .collect()
            }
            compiled => vec![(name, compiled)],
        });
    flattened.collect()
}

/// Reads the resources' keys at one revision. If only some backends respond, prints a note and returns their keys;
/// [`render_redacted`] then fails for the resources that need the others.
pub(crate) async fn snapshot(
    config: &Config,
    compiled_resources: &CompiledResources,
) -> Result<Snapshot, Fault> {
    let valid = compiled_resources.values().flatten();
    let ranges = valid
        .flat_map(|compiled| for_each::ranges(&compiled.resource))
        .chain(layers::optional_ranges(
            config,
            compiled_resources.values().flatten(),
        ))
        .collect();
    let rest = Arc::from(run::backend(config));
    let resources = compiled_resources
        .values()
        .flatten()
        .map(|compiled| &*compiled.resource);
    let (ranges, seed) = (KeyRange::normalise(ranges), std::process::id().into());
    let reads_only_files = layers::reads_only_files(config, resources.clone());
    let mut source = layers::open(&rest, config, resources, ranges, seed);
    let is_complete = |keys: &Snapshot| {
        let mut valid = compiled_resources.values().flatten();
        valid.all(|compiled| scope(compiled).may_render(keys))
    };
    let (mut part, mut status) = (None, source.status());
    let complete = async {
        loop {
            match std::future::poll_fn(|context| source.poll_next(context)).await {
                Some(Event::Listed { snapshot, .. } | Event::Advanced { snapshot, .. }) => {
                    if is_complete(&snapshot) {
                        return Some(snapshot);
                    }
                    part = Some(snapshot);
                }
                None => return None,
            }
        }
    };
    let outcome = tokio::select! {
        // All arms only wait.
        outcome = tokio::time::timeout(config.startup_timeout, complete) => outcome,
        Ok(failed) = status.wait_for(|status| status.error.is_some()), if reads_only_files => {
            return Err(Fault::new(failed.error.clone().unwrap_or_default()).maybe_hint(failed.hint.clone()));
        }
    };
    let problem = match outcome {
        Ok(Some(snapshot)) => {
            // The agent makes the same check before it renders.
            let boot = agent::process::boot_id();
            let mut snapshot = with_ended_down(boot, snapshot, place::is_present);
            if let Some(containers) = &config.containers {
                containers.complete(&mut snapshot);
            }
            return Ok(snapshot);
        }
        Ok(None) => "the backend has stopped".to_owned(),
        Err(_) => status.borrow().error.clone().unwrap_or_default(),
    };
    let hint = status.borrow().hint.clone();
    let message = format!("no keys within {:?}: {problem}", config.startup_timeout);
    // A partial snapshot must at least contain the names of all `for_each` resources.
    let has_names = |keys: &Snapshot| {
        let mut valid = compiled_resources.values().flatten();
        valid.all(|compiled| compiled.resource.for_each.is_none() || scope(compiled).is_read(keys))
    };
    match part.filter(has_names) {
        Some(part) => {
            print_note(&message);
            Ok(part)
        }
        None => Err(Fault::new(message).maybe_hint(hint)),
    }
}

/// Expands `for_each` resources, including the deleted names that the manifest records.
fn expand_for_each(
    compiled_resources: CompiledResources,
    snapshot: &Snapshot,
    manifest: &Manifest,
) -> CompiledResources {
    let mut instances = Instances::default();
    instances.load(compiled_resources);
    instances.expand(Some(snapshot), manifest)
}

/// Like [`expand_for_each`], but fails if the command line names a file that its `for_each` lacks.
fn expand_selected(
    compiled_resources: CompiledResources,
    snapshot: &Snapshot,
    manifest: &Manifest,
) -> Result<CompiledResources, Fault> {
    let bases = compiled_resources.values().flatten();
    let selected = bases
        .filter_map(|compiled| compiled.resource.selected.clone())
        .next();
    let expanded = expand_for_each(compiled_resources, snapshot, manifest);
    match selected {
        Some(name) if expanded.is_empty() => Err(unknown_file(&name)),
        _ => Ok(expanded),
    }
}

/// The error for a name such as `sites/a`, if the `for_each` of `sites` has no `a`.
pub(super) fn unknown_file(name: &str) -> Fault {
    Fault::new(format!("there is no resource {name:?}"))
        .with_hint("`for_each` has a file only for the names below its path")
}

fn scope(compiled: &CompiledResource) -> Scope {
    compiled.resource.scope()
}

/// The findings of a rehearsal, with secrets redacted. It looks up no name and reads no file.
fn rehearse(
    compiled: &CompiledResource,
    snapshot: &Snapshot,
    finder: &mut SecretsFinder,
) -> rehearsal::Findings {
    let env = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let globals = Globals {
        env: Arc::new(env.collect()),
        hostname: "sample".to_owned(),
        timer: Some(run::time_limit()),
        ..Globals::default()
    };
    let found = rehearsal::findings(&compiled.resource, &*compiled.template, snapshot, &globals);
    let hidden = finder.secrets(compiled, snapshot);
    rehearsal::Findings {
        error: found.error.map(|text| hidden.redact(&text)),
        warnings: found
            .warnings
            .iter()
            .map(|text| hidden.redact(text))
            .collect(),
    }
}

/// Renders a resource and redacts secrets in its error.
fn render_redacted(
    compiled: &CompiledResource,
    snapshot: &Snapshot,
    globals: &Globals,
    finder: &mut SecretsFinder,
) -> Output {
    if !scope(compiled).may_render(snapshot) {
        let fault = Fault::new(format!(
            "resource {}: its backends were not read",
            compiled.resource.name
        ));
        return Output {
            result: Err(fault),
            reads: Default::default(),
            notes: Vec::new(),
            waits_for: None,
        };
    }
    let mut output = render(&compiled.resource, &*compiled.template, snapshot, globals);
    if let Err(fault) = &mut output.result {
        hide(fault, &finder.secrets(compiled, snapshot));
    }
    output
}

/// Writes to stdout in one call.
fn print(text: &str) {
    print_bytes(text.as_bytes());
}

fn print_bytes(content: &[u8]) {
    agent::output::Stream::Stdout.print(content);
}
