//! Reads policies from files and folders, for `muster policy apply` and `lint --policies`.
//! `rules/routes/policy/file.rs` parses each file, and `verb/compose.rs` the services of a Compose file.

use std::path::{Path, PathBuf};

use super::verb::compose::{self, Service};
use crate::rules::routes::policy::file::{self, Format, Outside, Parsed, UNSET};
use crate::rules::routes::policy::{self, ENTRY_POINT};
use crate::rules::routes::static_config;

/// 8: bounds the search in a folder with a cycle of links.
const DEPTH_MAX: usize = 8;

/// Reads all files. Fails if one cannot be read or parsed, or if two define one name differently.
pub fn read(paths: &[PathBuf]) -> Result<Parsed, String> {
    let mut files = Vec::new();
    for path in paths {
        collect(path, 0, &mut files)
            .map_err(|error| format!("read {}: {error}", path.display()))?;
    }
    let mut all = Parsed::default();
    let parsed = files
        .iter()
        .map(|path| Ok((path.clone(), read_file(path)?)));
    let mut parsed = parsed.collect::<Result<Vec<_>, String>>()?;
    if let Some(path) = static_file(&parsed) {
        let mut one = parse(&path, &text(&path)?)?;
        one.policies.retain(|name, _| name.ends_with(ENTRY_POINT));
        one.incomplete.retain(|name, _| name.ends_with(ENTRY_POINT));
        parsed.push((path, one));
    }
    for (path, one) in parsed {
        let shown = path.display();
        for (name, policy) in one.policies {
            if !all.policies.entry(name.clone()).or_default().join(policy) {
                return Err(format!("{shown}: another file defines {name} differently"));
            }
        }
        all.incomplete.extend(one.incomplete);
        all.is_compose |= one.is_compose;
        all.has_entry_points |= one.has_entry_points;
        if !one.unused.is_empty() {
            all.unused
                .push(format!("{shown}: {}", one.unused.join(", ")));
        }
    }
    all.policies
        .retain(|name, _| !all.incomplete.contains_key(name));
    Ok(all)
}

fn read_file(path: &Path) -> Result<Parsed, String> {
    let text = text(path)?;
    let mut parsed = parse(path, &text)?;
    if parsed.is_compose && format(path) != Some(Format::Toml) {
        let services = compose::read_at(path, &text, |name| format!("{UNSET}{name}"))?;
        add_services(&mut parsed, &services, path)
            .map_err(|reason| format!("{}: {reason}", path.display()))?;
    }
    Ok(parsed)
}

/// Adds Traefik's entry points, and the middlewares and snippets in the labels of the proxy's own service.
fn add_services(parsed: &mut Parsed, services: &[Service], path: &Path) -> Result<(), String> {
    let outside = Outside {
        variable: &|_| None,
        users: &|named| users(named, path),
    };
    for service in services {
        parsed.add_entry_points(&service.environment(), &outside)?;
    }
    let (proxies, others): (Vec<&Service>, Vec<&Service>) =
        services.iter().partition(|one| one.is_replaced_proxy());
    let labels = others.iter().flat_map(|one| one.labels.values());
    let values = labels.chain(proxies.iter().flat_map(|one| one.env.values()));
    let words: Vec<&str> = values
        .flat_map(|text| text.split([',', ' ', '@']))
        .collect();
    for (_, name, policy) in proxies
        .iter()
        .flat_map(|one| policy::in_labels(&one.labels))
    {
        let Some(reason) = parsed.add(&name, policy, &outside).unwrap_or_else(Some) else {
            continue;
        };
        let (name, stem) = (name.replace(UNSET, "$"), name.trim_end_matches("@docker"));
        // The password of the proxy's own dashboard is usually in a variable, and no longer needed.
        match words.iter().any(|word| word.eq_ignore_ascii_case(stem)) {
            true => _ = parsed.incomplete.insert(name, reason),
            false => parsed.unused.push(format!("{name} ({reason})")),
        }
    }
    let rest =
        "services, except for Traefik's entry points and the labels of the proxy's own service";
    parsed.unused.push(rest.to_owned());
    Ok(())
}

/// Parses the text of the file at `path`, without the services of a Compose file.
pub(crate) fn parse(path: &Path, text: &str) -> Result<Parsed, String> {
    let outside = Outside {
        variable: &|name| std::env::var(name).ok(),
        users: &|named| users(named, path),
    };
    let format = format(path).unwrap_or_else(|| guess(text));
    file::parse(text, format, &outside).map_err(|reason| format!("{}: {reason}", path.display()))
}

/// Traefik's static configuration beside a file of middlewares or one folder above, unless entry points are given. Its
/// entry points may be what applies those middlewares.
fn static_file(given: &[(PathBuf, Parsed)]) -> Option<PathBuf> {
    let has_entry_points = |one: &Parsed| {
        one.has_entry_points || one.policies.keys().any(|name| name.ends_with(ENTRY_POINT))
    };
    if given.iter().any(|(_, one)| has_entry_points(one)) {
        return None;
    }
    let dynamic = given.iter().filter(|(_, one)| {
        let mut policies = one.policies.values();
        policies.any(|policy| !policy.middleware.is_empty() || policy.tls.is_some())
    });
    let folders = dynamic.filter_map(|(path, _)| path.parent());
    let folders = folders.flat_map(|folder| [folder.to_owned(), folder.join("..")]);
    let mut files = folders.flat_map(|folder| static_config::FILES.map(|name| folder.join(name)));
    files.find(|path| path.is_file())
}

/// In a folder, only files with a known name count, as for Traefik's file provider.
fn collect(path: &Path, depth: usize, files: &mut Vec<PathBuf>) -> std::io::Result<()> {
    if !path.is_dir() {
        files.extend((depth == 0 || format(path).is_some()).then(|| path.to_owned()));
    } else if depth < DEPTH_MAX {
        let mut entries = std::fs::read_dir(path)?.collect::<Result<Vec<_>, _>>()?;
        entries.retain(|entry| !entry.file_name().to_string_lossy().starts_with('.'));
        entries.sort_by_key(std::fs::DirEntry::path);
        for entry in entries {
            collect(&entry.path(), depth + 1, files)?;
        }
    }
    Ok(())
}

fn format(path: &Path) -> Option<Format> {
    let name = path.file_name()?.to_string_lossy().to_ascii_lowercase();
    match name.rsplit('.').next()? {
        "yaml" | "yml" => Some(Format::Yaml),
        "toml" => Some(Format::Toml),
        "caddy" | "caddyfile" => Some(Format::Caddyfile),
        _ => None,
    }
}

/// The format of a file whose name does not tell it.
fn guess(text: &str) -> Format {
    let mut lines = text.lines().map(str::trim);
    let found = lines.find_map(|line| match line {
        _ if ["[http", "[tls", "[entry"]
            .iter()
            .any(|start| line.starts_with(start)) =>
        {
            Some(Format::Toml)
        }
        _ => (line.starts_with('(') && line.ends_with('{')).then_some(Format::Caddyfile),
    });
    found.unwrap_or(Format::Yaml)
}

fn text(path: &Path) -> Result<String, String> {
    agent::input::read_text(path).map_err(|error| format!("read {}: {error}", path.display()))
}

/// Reads a `usersFile`. Its path is usually one inside Traefik's container, so the end of that path is also looked for
/// beside `config` and one folder above.
fn users(named: &str, config: &Path) -> Result<String, String> {
    let named = Path::new(named);
    let folder = config.parent().unwrap_or(Path::new(""));
    let parts: Vec<_> = named.iter().filter(|part| *part != "/").collect();
    let ends = (0..parts.len()).map(|start| parts[start..].iter().collect::<PathBuf>());
    let near = ends.flat_map(|end| [folder.join(&end), folder.join("..").join(end)]);
    let absolute = named.is_absolute().then(|| named.to_owned());
    match absolute.into_iter().chain(near).find(|path| path.is_file()) {
        Some(path) => text(&path),
        None => Err(format!(
            "its usersFile {} is not found; copy it next to {}",
            named.display(),
            config.display()
        )),
    }
}

#[cfg(test)]
#[path = "policy_files_tests.rs"]
mod tests;
