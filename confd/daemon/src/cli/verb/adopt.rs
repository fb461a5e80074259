//! `confd init --from FILE`: writes a template and a resource for each file of a proxy's configuration that has containers as
//! servers. `confd_decide::adoption` decides what changes, and `adopt/proxy.rs` how the proxy is checked and reloaded.

mod proxy;

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use catalog::grant::RECORDS;
use confd_decide::adoption::{self, Containers, Finding, Plan, Registry};
use confd_decide::agent::Fault;
use confd_decide::format::Format;
use confd_decide::reload::haproxy::is_haproxy;
use confd_decide::resource::Definition;
use confd_templates::render::engine::{Globals, shell_quote};
use store_client::mirror::Snapshot;

use self::proxy::Proxy;
use super::init::{NewFile, create_all, existing, write_fault};
use crate::daemon::run;
use crate::daemon::run::preview::{SecretsFinder, colourize, has_colours};
use crate::settings::confdir::{CompiledResource, compile_saved};
use crate::settings::config::{CONFDIR_DEFAULT, Config};

/// The results for one file of the proxy.
struct Adopted {
    name: String,
    /// Of the original.
    mode: u32,
    template: String,
    resource: String,
    /// Between the original and the render, without secrets.
    difference: String,
}

pub(super) async fn run(config: &Config, from: &Path) -> Result<u8, Fault> {
    let containers = config.containers.as_deref();
    let containers = containers.ok_or_else(|| Fault::new("--from needs the backend store"))?;
    refuse_live_folder(&config.confdir, containers)?;
    let unreadable = |error| Fault::new(format!("read {}: {error}", from.display()));
    let file = from.canonicalize().map_err(unreadable)?;
    let content = std::fs::read(&file).map_err(unreadable)?;
    let proxy = if is_haproxy(&String::from_utf8_lossy(&content)) {
        Proxy::haproxy(&file, content)
    } else {
        Proxy::nginx(&file)
    };
    let proxy = proxy.map_err(|cause| {
        let cause = syntax::secret::hide("", &cause);
        Fault::new(cause).with_hint(
            "nothing was written; the proxy's own check, `nginx -t` or `haproxy -c`, may say more",
        )
    })?;

    let probe = compile(config, "probe", "", &resource("probe", "/probe", ""))?;
    let mut keys = Snapshot::default();
    if containers.has_registrator {
        keys = super::snapshot(config, &[("probe".to_owned(), Ok(probe.clone()))].into()).await?;
    }
    containers.complete(&mut keys);
    let globals = run::globals(config);
    let interfaces = if_addrs::get_if_addrs().unwrap_or_default();
    let addresses = interfaces.iter().map(if_addrs::Interface::ip).collect();
    let registry = Registry::new(
        &containers.endpoints,
        addresses,
        (&keys, probe.resource.scope()),
        &globals,
    );
    let plan = plan(&proxy, &registry);
    super::print(&report(&plan));

    let (mut all, mut names) = (Vec::new(), BTreeSet::new());
    for (path, content) in &proxy.files {
        let text = String::from_utf8_lossy(content);
        if let Some(template) = plan.template(path, &text) {
            let name = unique_name(&proxy, path, &mut names);
            all.push(adopt(
                config,
                &proxy,
                (path, &text),
                (name, template),
                (&keys, &globals),
            )?);
        }
    }
    if all.is_empty() {
        return Err(nothing_adopted(&file, &plan));
    }
    let target = containers
        .confdirs
        .iter()
        .find(|folder| folder.starts_with('/'));
    let target = Path::new(target.map_or(CONFDIR_DEFAULT, String::as_str));
    write(&config.confdir, target, &all)?;
    for adopted in &all {
        super::print(&format!(
            "\n{}",
            colourize(&adopted.difference, has_colours())
        ));
    }
    proxy.notes.iter().for_each(|note| super::print_note(note));
    super::print(&next_step(
        &config.confdir,
        target,
        containers.has_registrator,
    ));
    Ok(0)
}

/// A running confd would replace the proxy's file before the user has seen the difference.
fn refuse_live_folder(folder: &Path, containers: &Containers) -> Result<(), Fault> {
    let resolved = |path: &Path| {
        path.canonicalize()
            .or_else(|_| std::path::absolute(path))
            .ok()
    };
    let mut announced = containers.confdirs.iter().map(Path::new);
    if run::is_watched(folder)
        || announced.any(|other| other.is_absolute() && resolved(other) == resolved(folder))
    {
        let message = format!(
            "a running confd reads {}, and would replace the proxy's file at once",
            folder.display()
        );
        return Err(Fault::new(message).with_hint("choose another folder with --confdir DIR, and copy the files when you have read the difference"));
    }
    Ok(())
}

fn plan(proxy: &Proxy, registry: &Registry<'_>) -> Plan {
    if proxy.format == Format::Haproxy
        && let Some((path, content)) = proxy.files.first_key_value()
    {
        return adoption::haproxy::adopt(path, &String::from_utf8_lossy(content), registry);
    }
    let files = proxy.files.iter().map(|(path, content)| {
        let file = adoption::nginx::File {
            text: str::from_utf8(content).ok(),
            short_name: short_name(path),
        };
        (path.clone(), file)
    });
    adoption::nginx::adopt(&proxy.tree, &files.collect::<BTreeMap<_, _>>(), registry)
}

/// `shop.example` for `/etc/nginx/conf.d/shop.example.conf`.
fn short_name(path: &str) -> String {
    let name = path.rsplit('/').next().unwrap_or_default();
    let name = name.trim_end_matches(".conf").trim_end_matches(".cfg");
    name.replace(
        |char: char| !char.is_ascii_alphanumeric() && char != '.',
        "-",
    )
}

fn unique_name(proxy: &Proxy, path: &str, taken: &mut BTreeSet<String>) -> String {
    let (program, file) = (proxy.program(), short_name(path));
    let base = if file.starts_with(program) {
        file
    } else {
        format!("{program}-{file}")
    };
    let (mut name, mut number) = (base.clone(), 1);
    while !taken.insert(name.clone()) {
        number += 1;
        name = format!("{base}-{number}");
    }
    name
}

/// A text in YAML.
fn quoted(text: &str) -> String {
    let is_plain = text.starts_with('/')
        && text
            .chars()
            .all(|char| char.is_ascii_alphanumeric() || "/._-".contains(char));
    if is_plain {
        text.to_owned()
    } else {
        serde_json::Value::from(text).to_string()
    }
}

fn resource(name: &str, dest: &str, settings: &str) -> String {
    format!(
        "src: {name}.tera\ndest: {}\nkeys: [{RECORDS}]\n{settings}",
        quoted(dest)
    )
}

fn compile(
    config: &Config,
    name: &str,
    template: &str,
    resource: &str,
) -> Result<CompiledResource, Fault> {
    let definition = Definition {
        file: format!("{name}.yaml"),
        text: resource.into(),
        name: name.to_owned(),
        templates: [(format!("{name}.tera"), template.as_bytes().to_vec())].into(),
    };
    compile_saved(&config.confdir, &definition, &config.defaults)
}

/// Renders the template as the agent will, before anything is written.
fn adopt(
    config: &Config,
    proxy: &Proxy,
    (path, original): (&str, &str),
    (name, template): (String, String),
    (keys, globals): (&Snapshot, &Globals),
) -> Result<Adopted, Fault> {
    let metadata =
        std::fs::metadata(path).map_err(|error| Fault::new(format!("read {path}: {error}")))?;
    let mode = metadata.permissions().mode() & 0o777;
    // Without a mode, confd would close a file with a password to the other users who read it today.
    let settings = format!("mode: \"{mode:04o}\"\n{}", proxy.settings(path));
    let resource = resource(&name, path, &settings);
    let compiled = compile(config, &name, &template, &resource)?;
    let mut finder = SecretsFinder::default();
    let rendered = super::render_redacted(&compiled, keys, globals, &mut finder).result?;
    proxy
        .format
        .check_bytes(&rendered)
        .map_err(|cause| Fault::new(format!("the template of {path} is invalid: {cause}")))?;
    let rendered = String::from_utf8_lossy(&rendered);
    // No context: the user's own lines may have secrets that no rule recognises.
    let difference = similar::TextDiff::from_lines(original, &*rendered)
        .unified_diff()
        .context_radius(0)
        .header(path, &format!("{path} (rendered)"))
        .to_string();
    let difference = finder.secrets(&compiled, keys).redact_diff(&difference);
    Ok(Adopted {
        name,
        mode,
        template,
        resource,
        difference: difference
            .split_inclusive('\n')
            .map(|line| syntax::secret::hide("", line))
            .collect(),
    })
}

fn report(plan: &Plan) -> String {
    let row = |Finding {
                   file,
                   line,
                   address,
                   result,
               }: &Finding| {
        let (word, detail) = match result {
            Ok(service) => ("adopted", service),
            Err(reason) => ("stays", reason),
        };
        // The part before an `@` may be a password.
        let address = address.rsplit('@').next().unwrap_or_default();
        [word, &format!("{file}:{line}"), address, detail]
            .map(|cell| cell.replace(char::is_control, "?"))
    };
    let rows: Vec<_> = plan.findings.iter().map(row).collect();
    let mut lines = agent::table::align(&rows);
    if !plan.labels.is_empty() {
        lines.push("\nOnly their images name these containers. With these labels, the names last, and no other container joins them:".to_owned());
        let rows = plan
            .labels
            .iter()
            .map(|(owner, label)| [format!("  {label}"), format!("on the {owner}")]);
        lines.extend(agent::table::align(&rows.collect::<Vec<_>>()));
    }
    lines
        .iter()
        .flat_map(|line| [line.as_str(), "\n"])
        .collect()
}

fn nothing_adopted(file: &Path, plan: &Plan) -> Fault {
    let Some(Finding {
        file,
        line,
        result: Err(reason),
        ..
    }) = plan.findings.first()
    else {
        return Fault::new(format!(
            "{} passes no requests to a server, so nothing was written",
            file.display()
        ))
        .with_hint("name nginx's main file or a site's, or the file with haproxy's backends");
    };
    Fault::new(format!(
        "no server can be adopted, so nothing was written; {file}:{line}: {reason}"
    ))
    .with_hint("start the containers, or follow the advice above, and run this again")
}

/// `target` is the folder into which the user will copy the files.
fn write(folder: &Path, target: &Path, all: &[Adopted]) -> Result<(), Fault> {
    let templates = all.iter().map(|adopted| {
        (
            format!("templates/{}.tera", adopted.name),
            &adopted.template,
            Some(adopted.mode),
        )
    });
    let resources = all.iter().map(|adopted| {
        (
            format!("conf.d/{}.yaml", adopted.name),
            &adopted.resource,
            None,
        )
    });
    let (mut files, mut copies): (Vec<NewFile<'_>>, Vec<PathBuf>) = Default::default();
    for (path, text, mode) in templates.chain(resources) {
        files.push((folder.join(&path), text, mode));
        copies.push(target.join(path));
    }
    if let Some(taken) = existing(files.iter().map(|(path, ..)| path).chain(&copies)) {
        return Err(
            taken.with_hint("edit that file, or remove it to adopt the configuration again")
        );
    }
    create_all(&files).map_err(|error| write_fault(folder, &error))?;
    let lines = files
        .iter()
        .map(|(path, ..)| format!("wrote {}\n", path.display()));
    super::print(&format!("\n{}", lines.collect::<String>()));
    Ok(())
}

fn next_step(folder: &Path, target: &Path, is_running: bool) -> String {
    let quoted = |path: &Path| shell_quote(&path.to_string_lossy()).unwrap_or_default();
    let mut text =
        "\nThe proxy's files are unchanged. From the next step on, edit the templates instead.\n"
            .to_owned();
    if folder.canonicalize().ok() != target.canonicalize().ok() {
        text += &format!(
            "To let muster keep the files up to date:\n  cp -r {}/. {}\n",
            quoted(folder),
            quoted(target)
        );
    }
    if !is_running {
        text += "No muster runs on this host. Start `muster up` without --proxy, so that it renders the templates.\n";
    }
    text
}
