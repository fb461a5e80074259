//! Reads the labels, variables and ports of a Compose file's services as Compose does. `extends` and `include` are not
//! followed. `syntax` expands `${NAME}` and reads the environment files.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::io::ErrorKind::{IsADirectory, NotFound};
use std::path::Path;

use catalog::route::Auth;
use serde_yaml::Value;
use syntax::dotenv::{self, Dialect};
use syntax::interpolation::{Expander, STAND_IN};
use syntax::yaml::{self, Scalars};

use crate::cli::policy_files;
use crate::rules::container::{Binding, Port};
use crate::rules::routes::policy::{ENTRY_POINT, Policy};
use crate::rules::routes::static_config;

/// Beginnings of the labels and variables that are checked.
const CHECKED: [&str; 10] = [
    "ACME_",
    "LETSENCRYPT_",
    "muster.",
    "traefik.",
    "caddy",
    "SERVICE_",
    "VIRTUAL_",
    "HTTPS_METHOD",
    "NETWORK_ACCESS",
    "ENABLE_HTTP_",
];
/// A valid value of each kind that labels have.
const GUESSES: [&str; 6] = [
    "true",
    "1s",
    "10.0.0.1",
    "https://a.test/",
    "a:$2y$05$abcdefghijklmnopqrstuuabcdefghijklmnopqrstuvwxyz01232",
    "",
];

/// What a Compose file refers to.
pub(in crate::cli) struct Surroundings<'a> {
    /// A variable of the process.
    pub(in crate::cli) variable: &'a dyn Fn(&str) -> Option<String>,
    /// The text of a file, by its path from the Compose file's folder.
    pub(in crate::cli) file: &'a dyn Fn(&str) -> io::Result<String>,
    /// Replaces a variable that is not set, given its name.
    pub(in crate::cli) stand_in: fn(&str) -> String,
}

impl<'a> Surroundings<'a> {
    fn expander(&self) -> Expander<'a> {
        let mut expander = Expander::new(self.variable);
        expander.stand_in = self.stand_in;
        expander
    }

    /// Keeps text that Compose would reject.
    fn expand(&self, text: &str) -> String {
        let expanded = self.expander().expand(text);
        expanded.unwrap_or_else(|_| text.to_owned())
    }
}

/// A stand-in with which most labels are valid.
pub(in crate::cli) fn valid_stand_in(_name: &str) -> String {
    STAND_IN.to_owned()
}

/// A volume of a service.
#[derive(Clone, Debug)]
pub(in crate::cli) struct Mount {
    pub(in crate::cli) source: String,
    pub(in crate::cli) target: String,
    /// Both, as the file has them.
    pub(in crate::cli) written: String,
}

impl Mount {
    fn new(volume: &Value, surroundings: &Surroundings<'_>) -> Option<Self> {
        let long = |key: &str| volume[key].as_str().unwrap_or_default();
        let both = format!("{}:{}", long("source"), long("target"));
        let written = volume.as_str().map_or(both, str::to_owned);
        let expanded = surroundings.expander().expand(&written).ok()?;
        let mut parts = expanded.split(':').map(str::to_owned);
        Some(Self {
            source: parts.next()?,
            target: parts.next()?,
            written,
        })
    }
}

#[derive(Clone, Debug, Default)]
pub(in crate::cli) struct Service {
    pub(in crate::cli) name: String,
    /// The service's name, unless the file sets one.
    pub(in crate::cli) container_name: String,
    /// The last part of the image's name, without its tag.
    pub(super) image: String,
    pub(in crate::cli) mounts: Vec<Mount>,
    pub(in crate::cli) labels: BTreeMap<String, String>,
    pub(in crate::cli) env: BTreeMap<String, String>,
    pub(in crate::cli) ports: Vec<Port>,
    /// Those under `ports` that name a single port of the host.
    pub(super) published: BTreeMap<Port, Vec<Binding>>,
    /// The policies of the entry points in a static configuration of Traefik that it mounts.
    pub(in crate::cli) entry_points: BTreeMap<String, Policy>,
    /// What Compose would reject or change.
    pub(in crate::cli) faults: Vec<String>,
    /// What could not be checked.
    pub(in crate::cli) warnings: Vec<String>,
    /// The labels and variables whose value has a variable that is not set.
    unknown: BTreeSet<(Section, String)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Section {
    Labels,
    Environment,
}

impl Section {
    /// Its key, the key that lists its files, and the word for one entry.
    fn words(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::Labels => ("labels", "label_file", "label"),
            Self::Environment => ("environment", "env_file", "variable"),
        }
    }
}

/// Reads all services of `text`, which is the file at `path`.
pub(in crate::cli) fn read_at(
    path: &Path,
    text: &str,
    stand_in: fn(&str) -> String,
) -> Result<Vec<Service>, String> {
    let folder = path.parent().unwrap_or(Path::new(""));
    let surroundings = Surroundings {
        variable: &|name| std::env::var(name).ok(),
        file: &|name| agent::input::read_text(folder.join(name)),
        stand_in,
    };
    read(text, &surroundings).map_err(|reason| format!("{}: {reason}", path.display()))
}

/// Reads all services. The process's variables win over those in `.env`.
pub(in crate::cli) fn read(
    text: &str,
    surroundings: &Surroundings<'_>,
) -> Result<Vec<Service>, String> {
    let parse =
        |scalars| yaml::parse(text, &|_| scalars).map_err(|error| yaml::describe(&error, text));
    let (file, typed) = (parse(Scalars::Text)?, parse(Scalars::Typed)?);
    let services = file.get("services").and_then(Value::as_mapping);
    let services = services.ok_or("it has no services")?;
    let (defaults, errors) = match (surroundings.file)(".env") {
        Ok(text) => dotenv::variables(&text, surroundings.variable),
        // Python's virtual environments are folders with that name.
        Err(error) if matches!(error.kind(), NotFound | IsADirectory) => {
            (BTreeMap::new(), Vec::new())
        }
        Err(error) => return Err(format!("read .env: {error}")),
    };
    let variable =
        |name: &str| (surroundings.variable)(name).or_else(|| defaults.get(name).cloned());
    let surroundings = Surroundings {
        variable: &variable,
        ..*surroundings
    };
    let services = services.iter().map(|(name, settings)| {
        let exposed = strings(&settings["expose"])
            .filter_map(|text| Port::parse(&Expander::new(&variable).expand(text).ok()?));
        let mut service = Service {
            name: name.as_str().unwrap_or_default().to_owned(),
            container_name: settings["container_name"]
                .as_str()
                .or(name.as_str())
                .unwrap_or_default()
                .to_owned(),
            image: image_name(&surroundings.expand(settings["image"].as_str().unwrap_or_default())),
            ports: exposed.collect(),
            published: published(&settings["ports"], &surroundings),
            ..Service::default()
        };
        service.report_lines(".env", &errors);
        for section in [Section::Labels, Section::Environment] {
            let (key, files, _) = section.words();
            service.read_files(section, &settings[files], &surroundings);
            for (entry, value) in pairs(&settings[key]) {
                service.check_number(section, entry, value, &typed["services"][name][key][entry]);
                service.add(section, entry, value, &surroundings);
            }
        }
        let swarm = pairs(&settings["deploy"]["labels"]).into_iter();
        let swarm = Vec::from_iter(swarm.map(|(name, _)| surroundings.expand(name)));
        service.faults.extend(unread_labels(&swarm, &service.labels));
        for pair in static_config::variables(&arguments(&settings["command"], &surroundings)) {
            let (name, value) = pair.split_once('=').unwrap_or_default();
            service.env.insert(name.to_owned(), value.to_owned());
        }
        for volume in settings["volumes"].as_sequence().into_iter().flatten() {
            if let Some(mount) = Mount::new(volume, &surroundings) {
                service.read_static_config(&mount, &surroundings);
                service.mounts.push(mount);
            }
        }
        for (key, value) in [("extends", &settings["extends"]), ("include", &file["include"])] {
            let text = format!("`{key}` is not followed; lint the output of `docker compose config` to check all labels");
            service.warnings.extend((!value.is_null()).then_some(text));
        }
        service
    });
    Ok(services.collect())
}

impl Service {
    /// Whether it is a Traefik or a Caddy that muster replaces, so that its labels go away with it.
    pub(in crate::cli) fn is_replaced_proxy(&self) -> bool {
        let env = self.environment();
        let is_traefik = self.image == "traefik"
            || !self.entry_points.is_empty()
            || self
                .env
                .keys()
                .any(|name| name.starts_with(static_config::VARIABLE));
        (is_traefik && !static_config::reads_the_store(&env))
            || self.image.contains("caddy-docker-proxy")
    }

    pub(in crate::cli) fn environment(&self) -> Vec<String> {
        let all = self.env.iter();
        all.map(|(name, value)| format!("{name}={value}")).collect()
    }

    /// Reads the entry points if the volume is Traefik's static configuration, or its folder.
    fn read_static_config(&mut self, mount: &Mount, surroundings: &Surroundings<'_>) {
        let (source, target, written) = (&*mount.source, &*mount.target, &mount.written);
        let name = target.rsplit('/').next().unwrap_or_default();
        let candidates = match target.trim_end_matches('/') {
            "/etc/traefik" => static_config::FILES
                .map(|name| (format!("{source}/{name}"), name))
                .into(),
            _ if static_config::FILES.contains(&name) => vec![(source.to_owned(), name)],
            _ => return,
        };
        let parsed = candidates.iter().find_map(|(path, name)| {
            policy_files::parse(name.as_ref(), &(surroundings.file)(path).ok()?).ok()
        });
        match parsed {
            Some(parsed) => {
                let all = parsed.policies.into_iter();
                self.entry_points.extend(all.filter(|(name, _)| name.ends_with(ENTRY_POINT)));
            }
            None => self.warnings.push(format!(
                "{}: Traefik's static configuration cannot be read from the volume {written}. If its entry points have \
                 middlewares, their routes are open until you run `muster policy apply` on that file",
                self.name
            )),
        }
    }

    /// Gives each unknown value the guess with the fewest faults, so that the remaining faults are the file's own.
    pub(in crate::cli) fn guess(&mut self, count_faults: &dyn Fn(&Self) -> usize) {
        // A router reports only its first fault, so no single guess would reduce the count.
        for (label, value) in &mut self.labels {
            let is_unknown = self.unknown.contains(&(Section::Labels, label.clone()));
            if is_unknown && label.ends_with(".rule") && !value.contains('(') {
                "Host(`a.test`)".clone_into(value);
            } else if is_unknown && label.to_ascii_lowercase().ends_with(".entrypoints") {
                "web".clone_into(value);
            }
        }
        for (section, name) in &self.unknown.clone() {
            for guess in GUESSES {
                let mut other = self.clone();
                other
                    .entries(*section)
                    .insert(name.clone(), guess.to_owned());
                if count_faults(&other) < count_faults(self) {
                    *self = other;
                }
            }
        }
    }

    fn entries(&mut self, section: Section) -> &mut BTreeMap<String, String> {
        match section {
            Section::Labels => &mut self.labels,
            Section::Environment => &mut self.env,
        }
    }

    /// `files` is a path, or a list of paths and of mappings with `path`.
    fn read_files(&mut self, section: Section, files: &Value, surroundings: &Surroundings<'_>) {
        let files = files
            .as_sequence()
            .map_or(std::slice::from_ref(files), Vec::as_slice);
        for file in files {
            let Some(path) = file.as_str().or(file["path"].as_str()) else {
                continue;
            };
            let expanded = Expander::new(surroundings.variable).expand(path);
            match (surroundings.file)(expanded.as_deref().unwrap_or(path)) {
                Ok(text) if file["format"].as_str() == Some("raw") => {
                    let entries = dotenv::entries(&text, Dialect::Literal).flatten();
                    let entries = entries.filter_map(|one| Some((one.name.to_owned(), one.value?)));
                    self.entries(section).extend(entries);
                }
                Ok(text) => {
                    let (entries, errors) = dotenv::variables(&text, surroundings.variable);
                    self.report_lines(path, &errors);
                    self.entries(section).extend(entries);
                }
                Err(_) if file["required"].as_str() == Some("false") => {}
                Err(error) => self
                    .warnings
                    .push(format!("{}: read {path}: {error}", self.name)),
            }
        }
    }

    /// Reports the first invalid line of an environment file.
    fn report_lines(&mut self, path: &str, errors: &[dotenv::Error]) {
        let report = |error| format!("{path}: {error}, so it is not checked");
        self.warnings.extend(errors.first().map(report));
    }

    /// Reports a number that Compose would rewrite, such as `1.10` to `1.1`.
    fn check_number(&mut self, section: Section, name: &str, text: Option<&str>, typed: &Value) {
        if let (Value::Number(number), Some(text)) = (typed, text)
            && (name.starts_with("muster.") || name.starts_with("SERVICE_"))
            && number.to_string() != text
        {
            let (_, _, kind) = section.words();
            self.faults.push(format!(
                "{kind} {name}: Compose reads {text} as the number {number}; put it in quotes"
            ));
        }
    }

    fn add(
        &mut self,
        section: Section,
        name: &str,
        value: Option<&str>,
        surroundings: &Surroundings<'_>,
    ) {
        let (_, _, kind) = section.words();
        // A variable without a value is passed through, if it is set.
        if value.is_none() && section == Section::Environment {
            self.env
                .extend((surroundings.variable)(name).map(|value| (name.to_owned(), value)));
            return;
        }
        let (mut of_name, mut of_value) = (surroundings.expander(), surroundings.expander());
        let name = of_name.expand(name).unwrap_or_else(|_| name.to_owned());
        let written = value.unwrap_or_default();
        let mut expanded = of_value.expand(written);
        if Auth::parse(written).is_ok() && expanded.as_deref() != Ok(written) {
            self.faults.push(format!(
                "{kind} {name}: write each $ as $$ in a Compose file"
            ));
            // The supposed variables are parts of the hash, which must not be printed.
            of_value.unset.clear();
            expanded = Ok(written.to_owned());
        }
        if CHECKED.iter().any(|start| name.starts_with(start)) {
            if let Err(reason) = &expanded {
                self.faults.push(format!("{kind} {name}: {reason}"));
            }
            if expanded.is_err() || !of_value.unset.is_empty() {
                self.unknown.insert((section, name.clone()));
            }
            self.warnings.extend(of_name.unset.union(&of_value.unset).map(|name| {
                format!("variable {name} is not set here or in .env, so the values that use it are not checked")
            }));
        }
        let value = expanded.unwrap_or_else(|_| (surroundings.stand_in)(&name));
        self.entries(section).insert(name, value);
    }
}

/// Reports a setting that is only among `swarm`, the names under `deploy.labels`.
pub(super) fn unread_labels(swarm: &[String], labels: &BTreeMap<String, String>) -> Option<String> {
    let is_setting = |name: &&String| CHECKED.iter().any(|start| name.starts_with(start));
    let name = swarm
        .iter()
        .filter(is_setting)
        .find(|name| !labels.contains_key(*name))?;
    Some(format!(
        "deploy.labels is not read, because no container gets those labels; move {name} and the like to `labels`"
    ))
}

/// Reads `8080:80`, `127.0.0.1:8080:80/udp` and the long form. The host's address is not kept.
fn published(ports: &Value, surroundings: &Surroundings<'_>) -> BTreeMap<Port, Vec<Binding>> {
    let read = |entry: &Value| {
        let long = || {
            let (outer, inner) = (entry["published"].as_str()?, entry["target"].as_str()?);
            let proto = entry["protocol"].as_str().unwrap_or("tcp");
            Some(format!("{outer}:{inner}/{proto}"))
        };
        let text = surroundings.expand(&entry.as_str().map(str::to_owned).or_else(long)?);
        let mut parts = text.rsplit(':');
        let inner = Port::parse(parts.next()?)?;
        let binding = Binding {
            address: std::net::Ipv4Addr::UNSPECIFIED.into(),
            port: Port::parse(parts.next()?)?.number,
        };
        Some((inner, vec![binding]))
    };
    let entries = ports.as_sequence().into_iter().flatten();
    entries.filter_map(read).collect()
}

/// `traefik` for `docker.io/library/traefik:3.7@sha256:…`.
fn image_name(image: &str) -> String {
    let name = image.rsplit('/').next().unwrap_or_default();
    name.split([':', '@']).next().unwrap_or_default().to_owned()
}

/// The words of a `command`. Compose expands a line before it splits it.
fn arguments(command: &Value, surroundings: &Surroundings<'_>) -> Vec<String> {
    let line = surroundings.expand(command.as_str().unwrap_or_default());
    let list = strings(command).map(|word| surroundings.expand(word));
    let words = line.split_whitespace().map(str::to_owned).chain(list);
    words.map(|word| word.replace(['"', '\''], "")).collect()
}

/// The entries of a mapping, or of a list of `name=value`.
fn pairs(value: &Value) -> Vec<(&str, Option<&str>)> {
    let mapping = value.as_mapping().into_iter().flatten();
    let mapping = mapping.filter_map(|(name, value)| Some((name.as_str()?, value.as_str())));
    let list = strings(value).map(|pair| match pair.split_once('=') {
        Some((name, value)) => (name, Some(value)),
        None => (pair, None),
    });
    mapping.chain(list).collect()
}

fn strings(list: &Value) -> impl Iterator<Item = &str> {
    list.as_sequence()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
}
