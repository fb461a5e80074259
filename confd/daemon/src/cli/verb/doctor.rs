//! `confd doctor`: lists the settings of an existing setup that behave differently than in the original confd or its
//! fork. It only reads the configuration files and templates.

use std::collections::BTreeMap;
use std::path::Path;

use confd_decide::agent::Fault;
use confd_templates::render::engine::EngineName;

use super::print;
use crate::settings::confdir::{self, CompiledResource};
use crate::settings::config::{BackendKind, Config};

/// Resource keys that behave differently, with an explanation. Each is reported once per file, in this order.
const RESOURCE_KEYS: &[(&str, &str)] = &[
    (
        "owner",
        "is set here; the original ignores it, its fork sets it",
    ),
    (
        "group",
        "is set here; the original ignores it, its fork sets it",
    ),
    (
        "min_reload_interval",
        "delays a reload here until the interval is over; the fork drops it, and the service stays on the old file",
    ),
    (
        "debounce",
        "delays a change by at most quiet_max here; the fork restarts the delay with each change",
    ),
    (
        "reload_cmd",
        "is retried here until it succeeds, even after a restart, and runs once for all changed files that share it; confd runs it for each file and does not retry",
    ),
    (
        "check_cmd",
        "times out after 30 seconds here, and its process group is killed; the original has no timeout",
    ),
];

/// The same for keys of `confd.toml`.
const FILE_KEYS: &[(&str, &str)] = &[
    (
        "interval",
        "sets how often every file is compared with its render here; keys are watched, or polled at least this often if the backend cannot watch",
    ),
    ("watch", "is always enabled here, except with --onetime"),
    (
        "prefix",
        "replaces a resource's prefix, as in the original; the fork joins them (--prefix-rule join)",
    ),
    (
        "client_insecure",
        "has no effect: certificates are always verified; pass the CA as client_cakeys",
    ),
];

/// Differences that apply to every setup.
const GENERAL_DIFFERENCES: &[&str] = &[
    "flags override the environment, which overrides confd.toml, as confd documents; in confd's code the file overrides flags",
    "a file keeps its owner and mode unless the resource sets them; confd makes its own user the owner",
    "an invalid resource does not stop the others; the original exits",
    "template functions also accept keys without the leading slash",
];

const ETCD: &str = "backend etcd reads v3 keys, like etcdv3; in confd 0.16 it read v2 keys, which etcd stores separately and muster does not";

const FILES: &str = "backend file reads YAML 1.2, where yes, no, on, off, 010 and 1_000 are strings and 1.10 stays as written; confd reads YAML 1.1 and converts them to true, false, 8, 1000 and 1.1";

/// Prints the report. Differences do not affect the exit code.
pub(super) fn run(config: &Config) -> Result<u8, Fault> {
    print(&report(config));
    Ok(0)
}

fn report(config: &Config) -> String {
    let mut out = String::from("For every set-up:\n");
    for line in GENERAL_DIFFERENCES {
        out.push_str(&format!("  {line}\n"));
    }
    if config.is_etcd() {
        out.push_str(&format!("  {ETCD}\n"));
    }
    if let BackendKind::Files(_) = config.backend {
        out.push_str(&format!("  {FILES}\n"));
    }
    if let Some(file) = config.settings_file()
        && let Ok(text) = agent::input::read_text(&file)
    {
        let name = file.strip_prefix(&config.confdir).unwrap_or(&file);
        add_section(
            &name.display().to_string(),
            &find_differences(&text, FILE_KEYS),
            &mut out,
        );
    }
    for (name, text) in resources(&config.confdir.join("conf.d"), "") {
        let mut lines = find_differences(&text, RESOURCE_KEYS);
        lines.extend(mode(&text));
        add_section(&format!("conf.d/{name}"), &lines, &mut out);
    }
    let compiled = confdir::load(&config.confdir, &config.defaults).unwrap_or_default();
    let templates = config.confdir.join("templates");
    let lines = compiled
        .values()
        .flat_map(|one| template_differences(one.as_ref(), &templates));
    add_section("templates", &lines.collect::<Vec<_>>(), &mut out);
    out
}

/// The Tera templates of a TOML resource, or the reason why one of its existing templates is refused.
fn template_differences(
    compiled: Result<&CompiledResource, &Fault>,
    templates: &Path,
) -> Vec<String> {
    match compiled {
        Ok(compiled) => {
            let parts = compiled.resource.parts().iter();
            parts
                .filter(|part| part.lenient && part.engine == Some(EngineName::Tera))
                .map(|part| {
                    format!(
                        "{} is rendered as Tera here; confd reads every template as Go. To choose, set engine = \"tera\" or engine = \"gotmpl\"",
                        part.src
                    )
                })
                .collect()
        }
        Err(fault) => {
            let location = fault.location.as_ref();
            let exists = location.is_some_and(|at| templates.join(&at.file).is_file());
            let hint = fault.hint.as_ref().map(|hint| format!("; {hint}"));
            Vec::from_iter(exists.then(|| format!("{}{}", fault.message, hint.unwrap_or_default())))
        }
    }
}

fn add_section(name: &str, lines: &[String], out: &mut String) {
    if !lines.is_empty() {
        out.push_str(&format!("{name}:\n"));
        for line in lines {
            out.push_str(&format!("  {line}\n"));
        }
    }
}

/// Finds the line that sets `key`; returns its number and the value.
fn value<'a>(text: &'a str, key: &str) -> Option<(usize, &'a str)> {
    text.lines().enumerate().find_map(|(at, line)| {
        let rest = line.trim_start().strip_prefix(key)?.trim_start();
        let value = rest.strip_prefix(['=', ':'])?;
        Some((at + 1, value.trim()))
    })
}

fn find_differences(text: &str, keys: &[(&str, &str)]) -> Vec<String> {
    let found = keys.iter().filter_map(|(key, difference)| {
        let (line, _) = value(text, key)?;
        Some(format!("line {line}: {key} {difference}"))
    });
    found.collect()
}

/// confd parses a mode without a leading zero as decimal.
fn mode(text: &str) -> Option<String> {
    let (line, value) = value(text, "mode")?;
    let digits = value.trim_matches(['"', '\'']);
    let number: u32 = digits.parse().ok().filter(|_| !digits.starts_with('0'))?;
    Some(format!(
        "line {line}: mode {digits} is octal here, 0{digits}; confd reads it as a decimal number and sets {:#05o}",
        number & 0o7777
    ))
}

/// Reads the resource files below a directory. Skips unreadable ones, which `lint` reports.
pub(super) fn resources(directory: &Path, prefix: &str) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        let name = format!("{prefix}{}", entry.file_name().to_string_lossy());
        if entry.path().is_dir() && prefix.matches('/').count() < 8 {
            found.extend(resources(&entry.path(), &format!("{name}/")));
        } else if confd_decide::resource::is_resource_file(&name)
            && let Ok(text) = agent::input::read_text(entry.path())
        {
            found.insert(name, text);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::config::Args;

    #[test]
    fn doctor_checks_the_config_file_and_backend_in_use() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("other.toml");
        std::fs::write(&path, "interval = 60\n").unwrap();
        std::fs::write(home.path().join("confd.toml"), "watch = true\n").unwrap();
        let report = |file: Option<&Path>, backend: Option<&str>| {
            let args = Args {
                confdir: Some(home.path().to_owned()),
                config_file: file.map(Path::to_owned),
                backend: backend.map(str::to_owned),
                ..Args::default()
            };
            report(&args.resolve().unwrap())
        };
        let named = report(Some(&path), Some("etcdv3"));
        assert!(named.contains("other.toml:\n  line 1: interval"), "{named}");
        assert!(
            !named.contains("confd.toml:\n") && !named.contains(ETCD),
            "{named}"
        );
        let beside = report(None, None);
        assert!(beside.contains("confd.toml:\n  line 1: watch"), "{beside}");
        assert!(beside.contains(ETCD) && report(None, Some("etcd")).contains(ETCD));
    }

    #[test]
    fn differences_are_found_with_their_lines() {
        let text = "[template]\nsrc = \"a\"\nmode = \"644\"\n  owner = \"www\"\nowners = 1\n";
        assert_eq!(
            mode(text).as_deref(),
            Some(
                "line 3: mode 644 is octal here, 0644; confd reads it as a decimal number and sets 0o1204"
            )
        );
        assert_eq!(mode("mode = \"0644\"\n"), None);
        assert_eq!(mode("model: 5\n"), None);
        let lines = find_differences(text, RESOURCE_KEYS);
        assert_eq!(lines.len(), 1, "{lines:?}");
        assert!(lines[0].starts_with("line 4: owner is set here"));
    }
}
