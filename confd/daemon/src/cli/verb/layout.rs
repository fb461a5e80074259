//! Explains why confd does not find a resource: a wrong `--confdir`, a file in the wrong place, or a misspelt name.
//! The loader accepts all of these, because a folder may be filled later.

use std::path::Path;

use confd_decide::resource::is_resource_file;

use crate::daemon::run;
use crate::settings::config::Config;

/// Endings that do not mark a backup or a disabled resource.
const WRONG_EXTENSIONS: [&str; 5] = ["conf", "cfg", "json", "tera", "tmpl"];

pub(super) fn warnings(confdir: &Path) -> Vec<String> {
    let folder = confdir.join("conf.d");
    if let Some((problem, advice)) = missing(confdir) {
        return vec![format!("{problem}; {advice}")];
    }
    let files = names(&folder);
    let is_read = |name: &String| is_resource_file(name) || folder.join(name).is_dir();
    let has_resources = files.iter().any(is_read);
    let is_suspect = |name: &str| {
        name.rsplit_once('.')
            .is_none_or(|(_, end)| WRONG_EXTENSIONS.contains(&end))
    };
    let ignored = files
        .iter()
        .filter(|name| !is_read(name) && (!has_resources || is_suspect(name)));
    let mut found = Vec::from_iter(ignored.map(|name| {
        format!("conf.d/{name} is ignored: a resource's name ends in .yaml or .toml, and templates go into templates/")
    }));
    if files.is_empty() {
        found.push(format!(
            "{} has no resource; `muster confd init` writes one",
            folder.display()
        ));
    }
    found
}

/// The problem and the advice, if the folder has no `conf.d`.
pub(in crate::cli) fn missing(confdir: &Path) -> Option<(String, String)> {
    if confdir.join("conf.d").is_dir() {
        return None;
    }
    let problem = if confdir.exists() {
        "has no folder conf.d"
    } else {
        "does not exist"
    };
    let advice = match nearest_confdir(confdir) {
        Some(near) => format!("did you mean --confdir {near}?"),
        None => "resources go into conf.d/ and templates into templates/; `muster confd init` writes both".to_owned(),
    };
    Some((format!("--confdir {} {problem}", confdir.display()), advice))
}

/// The hint for a name that selects no resource.
pub(super) fn name_hint(config: &Config, name: &str) -> String {
    if Path::new(name).join("conf.d").is_dir() {
        return format!("for a folder, write --confdir {name}");
    }
    let all = run::load(&Config {
        only: None,
        ..config.clone()
    })
    .unwrap_or_default();
    let rule = "a resource's name is its file name in conf.d without the extension";
    match syntax::spelling::nearest(name, all.keys().map(String::as_str)) {
        Some(near) => format!("did you mean {near:?}?"),
        None if all.is_empty() => warnings(&config.confdir)
            .pop()
            .unwrap_or_else(|| rule.to_owned()),
        None => format!(
            "{rule}; known: {}",
            Vec::from_iter(all.into_keys()).join(", ")
        ),
    }
}

/// A folder with `conf.d`: one with a similar name, the parent, or one in the working directory.
fn nearest_confdir(confdir: &Path) -> Option<String> {
    let parent = confdir.parent()?;
    let mut siblings = names(&Path::new(".").join(parent));
    siblings.retain(|name| parent.join(name).join("conf.d").is_dir());
    let name = confdir.file_name().unwrap_or_default().to_string_lossy();
    let near = syntax::spelling::nearest(&name, siblings.iter().map(String::as_str));
    let near = near.map(|name| parent.join(name)).into_iter();
    let mut all = near.chain([".".into(), parent.to_owned(), "confd".into()]);
    let found = all.find(|path| path.join("conf.d").is_dir())?;
    Some(found.display().to_string())
}

/// The sorted names in a folder, without hidden ones.
fn names(folder: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let mut names =
        Vec::from_iter(entries.filter_map(|entry| entry.file_name().into_string().ok()));
    names.retain(|name| !name.starts_with('.'));
    names.sort();
    names
}
