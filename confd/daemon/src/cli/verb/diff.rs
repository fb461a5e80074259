//! `confd diff`: shows what the next pass would change in each file, as a unified diff or as JSON.
//! Secrets are redacted.

use std::path::{Path, PathBuf};

use confd_decide::agent::Fault;
use confd_decide::secrecy::marked;
use confd_deliver::disk::OsDisk;
use confd_deliver::files;
use confd_deliver::state::StateFile;
use confd_templates::render::engine::Globals;
use confd_templates::render::engine::Location;
use serde::Serialize;
use store_client::mirror::Snapshot;

use super::checks::{self, Check, Checked};
use super::{EXIT_PENDING, FAILED};
use crate::daemon::run;
use crate::daemon::run::preview::{SecretsFinder, colourize, has_colours};
use crate::settings::confdir::{CompiledResource, CompiledResources};
use crate::settings::config::{Config, Request};

/// The effect that a pass would have on a file.
#[derive(Debug, Serialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum Outcome {
    Same,
    Changes {
        difference: String,
    },
    Waits {
        key: String,
    },
    Fault {
        message: String,
        hint: Option<String>,
        #[serde(skip)]
        place: Option<Box<Location>>,
    },
}

/// Resource name, destination and outcome.
pub type FileOutcome = (String, Option<PathBuf>, Outcome);

/// One element of the JSON output.
#[derive(Serialize)]
struct Row<'a> {
    resource: &'a str,
    dest: Option<&'a Path>,
    #[serde(flatten)]
    outcome: &'a Outcome,
    #[serde(skip_serializing_if = "Option::is_none")]
    check: Option<&'a Check>,
}

pub(super) async fn run(config: &Config, request: &Request) -> Result<u8, Fault> {
    let whole = super::compiled_resources(config)?;
    let files = super::flatten_sets(whole.clone());
    let snapshot = super::snapshot(config, &files).await?;
    let found = compare_all(config, files, &snapshot)?;
    let mut checked = Vec::new();
    if request.check {
        let whole = super::expand_for_each(whole, &snapshot, &Default::default());
        checked = checks::run(&whole, &snapshot, &run::globals(config)).await;
    }
    if request.json {
        let rows = found.iter().map(|(resource, dest, outcome)| Row {
            resource,
            dest: dest.as_deref(),
            outcome,
            check: (checked
                .iter()
                .find(|one| dest.iter().any(|dest| one.dests.contains(dest))))
            .map(|one| &one.check),
        });
        let text = serde_json::to_string_pretty(&rows.collect::<Vec<_>>());
        super::print(&(text.unwrap_or_default() + "\n"));
    } else {
        for (name, _, outcome) in &found {
            print_outcome(config, name, outcome);
        }
        checked.iter().for_each(Checked::print);
    }
    // A script that accepts pending changes must not pass a file that was never checked.
    let has_failed = checked.iter().any(Checked::has_failed)
        || (request.check
            && found
                .iter()
                .any(|(.., outcome)| matches!(outcome, Outcome::Fault { .. })));
    Ok(if has_failed { FAILED } else { status(&found) })
}

/// The exit code. A pending change takes precedence over an error.
pub(super) fn status(found: &[FileOutcome]) -> u8 {
    let any =
        |predicate: fn(&Outcome) -> bool| found.iter().any(|(_, _, outcome)| predicate(outcome));
    match () {
        () if any(|outcome| matches!(outcome, Outcome::Changes { .. })) => EXIT_PENDING,
        () if any(|outcome| matches!(outcome, Outcome::Fault { .. })) => FAILED,
        () => 0,
    }
}

/// The effect of a pass on each file. `muster upgrade --check` reads it too.
pub async fn outcomes(config: &Config) -> Result<Vec<FileOutcome>, Fault> {
    let compiled_resources = super::flatten_sets(super::compiled_resources(config)?);
    let snapshot = super::snapshot(config, &compiled_resources).await?;
    compare_all(config, compiled_resources, &snapshot)
}

fn compare_all(
    config: &Config,
    compiled_resources: CompiledResources,
    snapshot: &Snapshot,
) -> Result<Vec<FileOutcome>, Fault> {
    // The manifest records the files of deleted `for_each` names.
    let manifest = StateFile::read(config.state_dir.as_deref()).unwrap_or_else(|error| {
        super::print_note(&format!(
            "skipping the files of deleted for_each names: cannot read the state directory: {error}"
        ));
        Default::default()
    });
    let compiled_resources = super::expand_selected(compiled_resources, snapshot, &manifest)?;
    let globals = run::globals(config);
    let mut finder = SecretsFinder::default();
    let found = compiled_resources.into_iter().map(|(name, compiled)| {
        let dest = compiled
            .as_ref()
            .ok()
            .map(|compiled| compiled.resource.dest.clone());
        let outcome =
            compiled.and_then(|compiled| compare(&compiled, snapshot, &globals, &mut finder));
        let fault = |Fault {
                         message,
                         hint,
                         location,
                         ..
                     }| Outcome::Fault {
            message,
            hint,
            place: location,
        };
        (name, dest, outcome.unwrap_or_else(fault))
    });
    Ok(found.collect())
}

fn compare(
    compiled: &CompiledResource,
    snapshot: &Snapshot,
    globals: &Globals,
    finder: &mut SecretsFinder,
) -> Result<Outcome, Fault> {
    let mut resource = compiled.resource.clone();
    let text = match resource.deleted {
        true => Default::default(),
        false => {
            let output = super::render_redacted(compiled, snapshot, globals, finder);
            for note in &output.notes {
                let note = finder.secrets(compiled, snapshot).redact(note);
                eprintln!("warning: {}: {note}", resource.name);
            }
            if let Some(key) = output.waits_for {
                return Ok(Outcome::Waits { key });
            }
            resource = marked(&resource, &output.reads.secret_files).into();
            output.result?
        }
    };
    let mut difference = files::diff(&OsDisk, &resource, &text)?;
    if resource.is_removed() {
        difference = match files::is_missing(&OsDisk, &resource.dest)? {
            true => None,
            false => {
                let lines = difference.unwrap_or_default();
                Some(format!("{lines}{} is removed\n", resource.dest.display()))
            }
        };
    }
    Ok(difference.map_or(Outcome::Same, |text| Outcome::Changes {
        difference: finder.secrets(compiled, snapshot).redact_diff(&text),
    }))
}

fn print_outcome(config: &Config, name: &str, outcome: &Outcome) {
    match outcome {
        Outcome::Same => {}
        Outcome::Changes { difference } => super::print(&colourize(difference, has_colours())),
        Outcome::Waits { key } => {
            super::print_note(&format!(
                "{name} waits: key {key} does not exist, the file stays as it is"
            ));
        }
        Outcome::Fault {
            message,
            hint,
            place: location,
        } => super::print_error(
            config,
            &Fault {
                hint: hint.clone(),
                location: location.clone(),
                ..Fault::new(format!("{name}: {message}"))
            },
        ),
    }
}

#[cfg(test)]
mod tests {
    use confd_decide::plan::Owner;

    use super::*;
    use crate::settings::config::BackendKind;

    #[tokio::test]
    async fn diff_distinguishes_removed_waiting_and_failed_files() {
        let home = tempfile::tempdir().unwrap();
        for folder in ["conf.d", "templates"] {
            std::fs::create_dir(home.path().join(folder)).unwrap();
        }
        let write = |name: &str, text: &str| std::fs::write(home.path().join(name), text).unwrap();
        let dest = home.path().join("site-old");
        write("site-old", "port 1\n");
        write("templates/a.tera", "{{ getv(key='/no/such') }}");
        let here = home.path().display();
        let late = format!("src: a.tera\ndest: {here}/late\nkeys: [/]\n");
        write("conf.d/bad.yaml", &late.replace("late", "bad"));
        write("conf.d/late.yaml", &format!("{late}missing_keys: keep\n"));
        let sites = format!(
            "src: a.tera\ndest: {here}/site-{{{{name}}}}\nfor_each: /no/sites\nkeys: [/]\n"
        );
        write("conf.d/sites.yaml", &sites);
        let mut config = Config::new(Vec::new(), home.path().to_owned());
        config.backend = BackendKind::Environment;
        config.state_dir = Some(home.path().join("state"));
        let (state, mut manifest) = StateFile::open(config.state_dir.clone()).unwrap();
        let owner = Owner {
            resource: "sites".to_owned(),
            name: "old".to_owned(),
        };
        manifest.set_owner(&dest, &owner);
        state.save(&manifest).unwrap();
        let found = outcomes(&config).await.unwrap();
        let [(_, _, bad), (_, _, late), (name, _, old)] = &found[..] else {
            panic!("{found:?}");
        };
        assert!(matches!(bad, Outcome::Fault { .. }), "{bad:?}");
        assert!(matches!(late, Outcome::Waits { key } if key == "/no/such"));
        let Outcome::Changes { difference } = old else {
            panic!("{old:?}");
        };
        assert_eq!(name, "sites/old");
        assert!(difference.contains("-port 1\n") && difference.ends_with("site-old is removed\n"));
        for (range, expected) in [(0..3, EXIT_PENDING), (0..2, FAILED), (1..2, 0)] {
            assert_eq!(status(&found[range]), expected);
        }
        assert!(dest.exists());
    }
}
