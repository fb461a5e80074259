//! `confd history` and `confd rollback`: what services were proven to run on, and back to it by hand.

use std::fmt::Write as _;

use diagnostics::chain;

use crate::daemon::run::requests::{self, GoBack};
use crate::daemon::run::{copies, services};
use crate::decide::agent::Fault;
use crate::decide::each;
use crate::decide::plan::Book;
use crate::deliver::disk::OsDisk;
use crate::deliver::generations::Generations;
use crate::deliver::state::StateFile;
use crate::render::hash::ContentHash;
use crate::settings::confdir::{Unit, Units};
use crate::settings::config::Config;

/// Characters of a hash that are shown: enough to tell ten apart.
const HASH_CHARS: usize = 12;

/// Shows the generations of each file.
pub(super) fn run(config: &Config) -> Result<u8, Fault> {
    let (_, book, generations) = open(config)?;
    let units = files(config, &book)?;
    let mut out = String::new();
    for (name, unit) in &units {
        let Ok(unit) = unit else { continue };
        let dest = &unit.resource.dest;
        // Writing to a string does not fail.
        let _ = writeln!(out, "{name}: {}", dest.display());
        let Some(record) = book.record(dest) else {
            let _ = writeln!(out, "  nothing was put in place yet");
            continue;
        };
        let mut found = 0;
        for good in record.good.iter().rev() {
            // What cannot be gone back to is no help.
            let Ok(content) = generations.content(good.hash) else {
                continue;
            };
            found += 1;
            let mut marks = Vec::new();
            if record.applied == Some(good.hash) {
                marks.push("in place");
            }
            if record.reloaded == Some(good.hash) {
                marks.push("running");
            }
            let origin = match good.revision {
                0 => "before us".to_owned(),
                revision => format!("revision {revision}"),
            };
            let line = format!(
                "  generation {:>4}  {}  {origin}  {} bytes  {}",
                good.number,
                short(good.hash),
                content.len(),
                marks.join(", ")
            );
            let _ = writeln!(out, "{}", line.trim_end());
        }
        if found == 0 {
            let why = match unit.resource.is_served() {
                true => "nothing to go back to yet",
                false => "no copies are kept: no service is told of it or proven to run on it",
            };
            let _ = writeln!(out, "  {why}");
        }
        if let Some(bad) = record.bad {
            let _ = writeln!(out, "  taken back       {}", short(bad));
        }
    }
    super::say(&out);
    Ok(0)
}

/// The resources that are asked about; those with a file for each name as the files that there are.
fn files(config: &Config, book: &Book) -> Result<Units, Fault> {
    let Some(only) = &config.only else {
        return Ok(made(super::units(config)?, book));
    };
    let all = Config {
        only: None,
        ..config.clone()
    };
    let loaded = super::units(&all)?;
    let is_whole = loaded.contains_key(only);
    let mut units = made(loaded, book);
    let inner = format!("{only}/");
    match units.remove(only) {
        Some(unit) => units = [(only.clone(), unit)].into(),
        None => units.retain(|name, _| is_whole && name.starts_with(&inner)),
    }
    match units.is_empty() && !is_whole {
        // It says so.
        true => super::units(config),
        false => Ok(units),
    }
}

fn made(units: Units, book: &Book) -> Units {
    let each = units.into_iter().flat_map(|(name, unit)| match unit {
        Ok(base) if base.resource.for_each.is_some() => {
            let made = each::made(&base.resource, book).into_iter();
            let made = made.map(|(part, one)| {
                let unit = Unit {
                    resource: each::resource(&base.resource, &part, &one).into(),
                    ..base.clone()
                };
                (part, Ok(unit))
            });
            made.collect()
        }
        unit => vec![(name, unit)],
    });
    each.collect()
}

fn short(hash: ContentHash) -> String {
    hash.to_string().chars().take(HASH_CHARS).collect()
}

fn open(config: &Config) -> Result<(StateFile, Book, Generations), Fault> {
    let failed = |error: std::io::Error| Fault {
        message: format!("open the state directory: {}", chain(&error)),
        hint: Some("--state-dir names it".to_owned()),
    };
    let (state, book) = StateFile::open(config.state_dir.clone()).map_err(failed)?;
    let generations = Generations::open(config.state_dir.clone()).map_err(failed)?;
    Ok((state, book, generations))
}

/// Puts older content back and tells the service: by the agent if one runs, else here.
pub(super) async fn roll_back(config: &Config, to: Option<u64>) -> Result<u8, Fault> {
    let mut units = files(
        config,
        &StateFile::read(config.state_dir.as_deref()).unwrap_or_default(),
    )?;
    let whole = config.only.as_ref();
    let exact = whole.filter(|name| units.contains_key(*name));
    // What is named without an ending that its file has, or after a file with one resource.
    let only = units.keys().next().filter(|_| units.len() == 1);
    let Some(name) = exact.or(whole.and(only)).cloned() else {
        return Err(Fault {
            message: "which resource?".to_owned(),
            hint: Some(
                "confd rollback RESOURCE [--to GENERATION]; of for_each with the name, like sites/a"
                    .to_owned(),
            ),
        });
    };
    let request = GoBack {
        name: name.clone(),
        to,
    };
    let answer = match &config.state_dir {
        Some(state) => requests::ask(state, &request).await,
        None => None,
    };
    let answer = match answer {
        Some(answer) => answer.map_err(|message| Fault {
            message,
            hint: Some("`confd history` shows what can be gone back to".to_owned()),
        })?,
        None => {
            let unit = units.remove(&name).unwrap_or_else(|| {
                Err(Fault {
                    message: "which resource?".to_owned(),
                    hint: None,
                })
            })?;
            alone(config, &unit, to).await?
        }
    };
    super::say(&format!("{name}: {answer}\n"));
    Ok(0)
}

/// Without an agent: the next one finds it in the book.
async fn alone(config: &Config, unit: &Unit, to: Option<u64>) -> Result<String, Fault> {
    let (state, mut book, generations) = open(config)?;
    let dest = &unit.resource.dest;
    let (bad, good) = book.way_back(dest, to).map_err(|message| Fault {
        message,
        hint: Some("`confd history` shows what can be gone back to".to_owned()),
    })?;
    let save = |book: &Book| {
        state.save(book).map_err(|error| Fault {
            message: format!("save the state: {error}"),
            hint: None,
        })
    };
    book.doubt(dest);
    save(&book)?;
    copies::restore(&OsDisk, &generations, &unit.resource, good.hash, || {})?;
    services::reload(&unit.resource, None).await.0?;
    services::verify(&unit.resource).await.0?;
    book.roll_back(dest, bad, good, true);
    book.blame(dest, unit.version);
    save(&book)?;
    Ok(format!("back at generation {}", good.number))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::decide::plan::Owner;

    #[test]
    fn files_of_names_are_known_by_them() {
        let home = tempfile::tempdir().unwrap();
        for folder in ["conf.d", "templates"] {
            std::fs::create_dir(home.path().join(folder)).unwrap();
        }
        let write = |name: &str, text: &str| std::fs::write(home.path().join(name), text).unwrap();
        write("templates/a.tera", "x");
        write("conf.d/web.yaml", "src: a.tera\ndest: /web\nkeys: [/]\n");
        let sites = "src: a.tera\ndest: /sites/{{name}}\nfor_each: /sites\nkeys: [/]\n";
        write("conf.d/sites.yaml", sites);
        let mut book = Book::default();
        for name in ["a", "b"] {
            let owner = Owner {
                resource: "sites".to_owned(),
                name: name.to_owned(),
            };
            book.own(&Path::new("/sites").join(name), &owner);
        }
        for (only, expected) in [
            (None, Some(&["sites/a", "sites/b", "web"][..])),
            (Some("sites"), Some(&["sites/a", "sites/b"])),
            (Some("sites/a"), Some(&["sites/a"])),
            (Some("web"), Some(&["web"])),
            (Some("sites/c"), None),
            (Some("site"), None),
        ] {
            let mut config = Config::new(Vec::new(), home.path().to_owned());
            config.only = only.map(str::to_owned);
            let found = files(&config, &book);
            let found = found
                .ok()
                .map(|units| units.into_keys().collect::<Vec<_>>());
            let expected = expected.map(|names| names.iter().map(ToString::to_string).collect());
            assert_eq!(found, expected, "{only:?}");
        }
    }
}
