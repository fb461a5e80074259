//! Loads the configuration directory: resources from `conf.d/` and templates from `templates/`. Each resource is
//! compiled separately, so an error in one does not affect the others.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use confd_decide::agent::{Fault, LoadedResource};
use confd_decide::defaults::Defaults;
use confd_decide::for_each::FILES_MAX;
use confd_decide::format::Format;
use confd_decide::reader::Reader;
use confd_decide::resource::{self, Definition, Part, Resource};
use confd_decide::vars;
use confd_templates::render::calls::tag_bytes;
use confd_templates::render::engine::{self, CompileOptions, EngineName, Sources, Template};
use confd_templates::render::hash::ContentHash;
use confd_templates::render::{mistakes, usage};

use crate::settings::language;

/// 2 MiB in the tags of one template, such as 90,000 calls of `getv`. A parser takes up to 170 times that much memory.
const TAG_BYTES_MAX: usize = 2 << 20;
/// Maximum depth of subdirectories. This also stops symlink loops.
const DEPTH_MAX: usize = 8;

/// A resource ready to be rendered.
#[derive(Clone)]
pub struct CompiledResource {
    pub resource: Arc<Resource>,
    pub template: Arc<dyn Template>,
    /// Hash of the resource file and all templates that it uses.
    pub version: ContentHash,
    /// The files of a set, in the resource's order; empty for a single file.
    pub files: Vec<CompiledResource>,
}

impl CompiledResource {
    /// The files of a set, or just `self` for a single file.
    pub fn parts(&self) -> &[Self] {
        match self.files.is_empty() {
            true => std::slice::from_ref(self),
            false => &self.files,
        }
    }
}

impl std::fmt::Debug for CompiledResource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Unit({} {:?})", self.resource.name, self.version)
    }
}

impl From<&CompiledResource> for LoadedResource {
    fn from(unit: &CompiledResource) -> Self {
        Self {
            resource: unit.resource.clone(),
            version: unit.version,
        }
    }
}

/// All resources by name, each compiled or with its error.
pub type CompiledResources = BTreeMap<String, Result<CompiledResource, Fault>>;

/// Returns an error if the directory exists but has no `conf.d`, which the original confd rejects.
pub fn missing(confdir: &Path) -> Option<ConfdirError> {
    let path = confdir.join("conf.d");
    let source = std::fs::metadata(&path).err()?;
    let is_match = source.kind() == io::ErrorKind::NotFound && confdir.exists();
    is_match.then_some(ConfdirError { path, source })
}

/// Loads all resources. A missing directory counts as empty. Fails only if `conf.d` or `templates` cannot be listed.
pub fn load(confdir: &Path, defaults: &Defaults) -> Result<CompiledResources, ConfdirError> {
    let path = confdir.join("templates");
    let (sources, unreadable) = sources(&path)?;
    let mut folder = Templates {
        path,
        sources,
        unreadable,
    };
    let mut units = CompiledResources::new();
    let files = files(&confdir.join("conf.d"))?;
    let has_toml = files.keys().any(|name| name.ends_with("toml"));
    let mut strays = Vec::new();
    for (name, path) in files {
        if !name
            .rsplit('/')
            .next()
            .is_some_and(resource::is_resource_file)
        {
            continue;
        }
        if has_toml && is_stray(&name, &path) {
            strays.push(format!(
                "conf.d/{name} is ignored: it has neither src nor dest"
            ));
            continue;
        }
        let text = if units.len() < FILES_MAX {
            read(&path)
        } else {
            Err(format!("conf.d exceeds the limit of {FILES_MAX} resources"))
        };
        let parts = text
            .map_err(|problem| Fault::new(format!("resource {name}: {problem}")))
            .and_then(|text| match resource::parse_all(&name, &text, defaults) {
                Ok(parts) => Ok((Arc::<str>::from(text), parts)),
                Err(error) => Err(unparsed(error, &text)),
            });
        let stem = name
            .rsplit_once('.')
            .map_or(name.as_str(), |(stem, _)| stem);
        let parts: Vec<(String, Result<CompiledResource, Fault>)> = match parts {
            Ok((text, parts)) => parts
                .into_iter()
                .map(|part| {
                    (
                        part.name.clone(),
                        folder.build((&name, &text), part, defaults),
                    )
                })
                .collect(),
            Err(fault) => vec![(stem.to_owned(), Err(fault))],
        };
        for (short, unit) in parts {
            // If both `a.toml` and `a.yaml` exist, the later one keeps its extension.
            let key = if units.contains_key(&short) {
                short.replacen(stem, &name, 1)
            } else {
                short
            };
            units.insert(key, unit);
        }
    }
    reject_duplicates(&mut units);
    if let Some(first) = units
        .values_mut()
        .flatten()
        .next()
        .filter(|_| !strays.is_empty())
    {
        Arc::make_mut(&mut first.resource).warnings.extend(strays);
    }
    Ok(units)
}

/// Compiles a resource from its saved texts instead of the folder's.
pub fn compile_saved(
    confdir: &Path,
    definition: &Definition,
    defaults: &Defaults,
) -> Result<CompiledResource, Fault> {
    let Definition {
        file,
        text,
        name,
        templates,
    } = definition;
    let mut folder = Templates {
        path: confdir.join("templates"),
        sources: templates.clone(),
        unreadable: BTreeMap::new(),
    };
    let parts = resource::parse_all(file, text, defaults)?;
    let part = parts.into_iter().find(|part| part.name == *name);
    let part = part.ok_or_else(|| Fault::new(format!("{file} has no resource {name:?}")))?;
    folder.build((file, text), part, defaults)
}

/// The folder `templates`.
struct Templates {
    path: PathBuf,
    sources: Sources,
    /// The files that cannot be read, each with the reason.
    unreadable: BTreeMap<String, String>,
}

impl Templates {
    /// Compiles one of the resources of the file with this name and text.
    fn build(
        &mut self,
        (file, text): (&str, &Arc<str>),
        part: Part,
        defaults: &Defaults,
    ) -> Result<CompiledResource, Fault> {
        let mut resource = part
            .resource
            .map_err(|error| unparsed(error, &part.source))?;
        if resource.lenient {
            resolve_paths(
                &mut resource,
                &self.path,
                &mut self.sources,
                &mut self.unreadable,
            );
        }
        add_hidden(
            &resource,
            &self.path,
            &mut self.sources,
            &mut self.unreadable,
        );
        let sources = &self.sources;
        language::select(&mut resource, sources)?;
        if std::path::absolute(self.path.join(&resource.src)).is_ok_and(|src| src == resource.dest)
        {
            let warning = "dest is the template itself, so a render overwrites it";
            resource.warnings.push(warning.to_owned());
        }
        let source_text = format!("{}\0{}", defaults.fingerprint(), part.source);
        let reader = Some(Box::new(Reader::of(&resource)));
        let mut compiled = compile_resource(resource, &source_text, sources, &self.unreadable)
            .map_err(|fault| Fault { reader, ..fault })?;
        add_warnings(&mut compiled, sources, &part.source);
        let used = compiled
            .parts()
            .iter()
            .flat_map(|part| part.template.files().iter().chain([&part.resource.src]));
        let templates =
            used.filter_map(|name| Some((name.clone(), engine::source(sources, name)?.to_vec())));
        let definition = Definition {
            file: file.to_owned(),
            text: text.clone(),
            name: part.name,
            templates: templates.collect(),
        };
        Arc::make_mut(&mut compiled.resource).definition = Some(Arc::new(definition));
        Ok(compiled)
    }
}

/// Adds the warnings about the template, and about `vars`, which only Tera reads. Those of a set's files also go to the
/// set, for the log.
fn add_warnings(compiled: &mut CompiledResource, sources: &Sources, resource_text: &str) {
    let resource = &compiled.resource;
    let mut warnings = Vec::new();
    if !resource.is_set() && EngineName::select(&resource.src, resource.engine) == EngineName::Tera
    {
        let used = compiled.template.files().iter();
        let used: Vec<&str> = used
            .filter_map(|name| str::from_utf8(engine::source(sources, name)?).ok())
            .collect();
        warnings = vars::warnings(resource, &used, resource_text);
        for name in compiled.template.files() {
            let text = sources.get(name).and_then(|text| str::from_utf8(text).ok());
            let found = usage::findings(text.unwrap_or_default(), used.len() == 1);
            // A render reports the errors itself.
            let found = found.iter().filter(|one| !one.is_error);
            warnings.extend(found.map(|one| format!("{name}:{}: {}", one.line, one.text)));
        }
    }
    if !resource.is_set() {
        warnings.extend(mistakes::warnings(&resource.src, resource.engine, sources));
    }
    for part in &mut compiled.files {
        let known = part.resource.warnings.len();
        add_warnings(part, sources, resource_text);
        let new = part.resource.warnings[known..].iter();
        let new: Vec<String> = new
            .filter(|one| !warnings.contains(*one))
            .cloned()
            .collect();
        warnings.extend(new);
    }
    Arc::make_mut(&mut compiled.resource)
        .warnings
        .extend(warnings);
}

/// Whether this is a YAML file with other content than a resource. The original confd reads only TOML, so its folders
/// may hold such files. An empty file may be a resource that is being saved.
fn is_stray(name: &str, path: &Path) -> bool {
    let is_other = |text: String| {
        let mut words = text.split(|char: char| !char.is_alphanumeric() && char != '_');
        !text.trim().is_empty() && !words.any(|word| matches!(word, "src" | "dest"))
    };
    !name.ends_with("toml") && read(path).is_ok_and(is_other)
}

/// Completes a TOML resource from the file system: makes `dest` absolute, and loads a template that is outside the
/// template directory or whose name starts with a dot.
fn resolve_paths(
    resource: &mut Resource,
    templates: &Path,
    sources: &mut Sources,
    unreadable: &mut BTreeMap<String, String>,
) {
    // Fails only without a working directory. Writing the file reports the error then.
    if let Ok(dest) = std::path::absolute(&resource.dest) {
        resource.dest = dest;
    }
    for part in &mut resource.files {
        resolve_paths(part, templates, sources, unreadable);
    }
    let path = templates.join(&resource.src);
    if sources.contains_key(&resource.src) || !path.is_file() {
        return;
    }
    match read_template(&path) {
        Ok(text) => drop(sources.insert(resource.src.clone(), text)),
        Err(problem) => drop(unreadable.insert(resource.src.clone(), problem)),
    }
}

/// Loads the templates that the listing skips for a leading dot, if a resource names them, or a template has their name in quotes.
fn add_hidden(
    resource: &Resource,
    templates: &Path,
    sources: &mut Sources,
    unreadable: &mut BTreeMap<String, String>,
) {
    let is_hidden = |name: &str| {
        let mut parts = name.split('/');
        parts.clone().any(|part| part.starts_with('.'))
            && parts.all(|part| !matches!(part, "" | ".."))
    };
    let resources = resource.files.iter().chain([resource]);
    let mut wanted: Vec<String> = resources.map(|one| one.src.clone()).collect();
    let mut seen = BTreeSet::new();
    while let Some(name) = wanted.pop() {
        if !seen.insert(name.clone()) {
            continue;
        }
        if is_hidden(&name) && !sources.contains_key(&name) && templates.join(&name).is_file() {
            match read_template(&templates.join(&name)) {
                Ok(text) => drop(sources.insert(name.clone(), text)),
                Err(problem) => drop(unreadable.insert(name.clone(), problem)),
            }
        }
        let text = sources.get(&name).map_or(&[][..], Vec::as_slice);
        let pieces = text
            .split(|byte| b"\"'`".contains(byte))
            .flat_map(str::from_utf8);
        let names = pieces.filter(|piece| {
            sources.contains_key(*piece) || (is_hidden(piece) && !piece.contains('\n'))
        });
        wanted.extend(names.map(str::to_owned));
    }
}

fn unparsed(error: resource::ResourceError, text: &str) -> Fault {
    Fault {
        reader: Some(Box::new(Reader::guess(text))),
        ..error.into()
    }
}

/// Keeps only the resource named `only`, or else the resources from the file of that name, or else the set or `for_each` that has
/// a file of that name.
pub(crate) fn retain_only(units: &mut CompiledResources, only: &str) {
    if units.contains_key(only) {
        return units.retain(|name, _| name == only);
    }
    // `only` has had its extension stripped, but a resource's name may include one.
    let is_match = |name: &str| resource::without_extension(name) == only;
    let is_within = |name: &str| {
        name.strip_prefix(only)
            .is_some_and(|rest| rest.starts_with('/'))
    };
    let may_have_file = |name: &str, compiled: &mut Result<CompiledResource, Fault>| {
        if !only
            .strip_prefix(name)
            .is_some_and(|rest| rest.starts_with('/'))
        {
            return false;
        }
        let Ok(compiled) = compiled else {
            return true;
        };
        Arc::make_mut(&mut compiled.resource).selected = Some(only.to_owned());
        let mut files = compiled.files.iter();
        compiled.resource.for_each.is_some()
            || files.any(|file| resource::is_named(&file.resource.name, only))
    };
    units.retain(|name, compiled| {
        is_match(name) || is_within(name) || may_have_file(name, compiled)
    });
}

/// Compiles a resource that muster generates instead of reading it from a file.
pub(crate) fn built_in(
    name: &str,
    text: &str,
    sources: &Sources,
    defaults: &Defaults,
) -> Result<CompiledResource, Fault> {
    let resource = resource::parse(&format!("{name}.yaml"), text, defaults)?;
    compile_resource(resource, text, sources, &BTreeMap::new())
}

/// Marks a resource as failed if another has the same destination. Between two TOML resources, the later one wins.
pub(crate) fn reject_duplicates(units: &mut CompiledResources) {
    let resources = |units: &CompiledResources| -> Vec<Resource> {
        let valid = units.values().flatten();
        valid.map(|unit| (*unit.resource).clone()).collect()
    };
    for (earlier, later) in resource::overwritten(&resources(units)) {
        units.remove(&earlier);
        if let Some(Ok(unit)) = units.get_mut(&later) {
            let warning = format!("resource {earlier:?} has the same dest and is left out");
            Arc::make_mut(&mut unit.resource).warnings.push(warning);
        }
    }
    let resources = resources(units);
    for (name, error) in resource::duplicates(&resources) {
        units.insert(name, Err(error.into()));
    }
}

/// Makes the resource that writes the `--exec-env` file validate its output as `NAME=value` lines.
pub(crate) fn require_env_format(units: &mut CompiledResources, file: &Path) {
    let Ok(file) = std::path::absolute(file) else {
        return;
    };
    let valid = units.values_mut().flatten();
    for unit in valid {
        let files = unit.files.iter_mut().map(|part| &mut part.resource);
        for resource in files.chain([&mut unit.resource]) {
            if resource.dest == file && resource.output_format.is_none() {
                Arc::make_mut(resource).output_format = Some(Format::Env);
            }
        }
    }
}

/// Compiles the templates of a resource or set. `source_text` is the resource's source text, for the version hash.
fn compile_resource(
    resource: Resource,
    source_text: &str,
    sources: &Sources,
    unreadable: &BTreeMap<String, String>,
) -> Result<CompiledResource, Fault> {
    if let Some(problem) = unreadable.get(&resource.src) {
        return Err(Fault::new(format!("template {}: {problem}", resource.src)));
    }
    let options = CompileOptions {
        trim_blocks: resource.trim_blocks,
    };
    let language = EngineName::select(&resource.src, resource.engine);
    let template = engine::for_file(&resource.src, resource.engine)
        .compile(&resource.src, sources, &options)
        .map_err(|error| mistakes::explain(error, language, sources));
    let template = match resource.engine {
        Some(EngineName::ConsulTemplate) => template?,
        _ if sources.contains_key(&resource.src) => template.map_err(engine::with_ctmpl_hint)?,
        _ => template?,
    };
    let mut all = source_text.as_bytes().to_vec();
    for file in template.files() {
        all.push(0);
        all.extend(file.bytes());
        all.push(0);
        all.extend(engine::source(sources, file).unwrap_or_default());
    }
    let parts = resource.files.iter().cloned();
    let files: Vec<CompiledResource> = parts
        .map(|part| compile_resource(part, source_text, sources, unreadable))
        .collect::<Result<_, _>>()?;
    for part in &files {
        all.extend(part.version.to_string().bytes());
    }
    Ok(CompiledResource {
        resource: Arc::new(resource),
        template: template.into(),
        version: ContentHash::of(&all),
        files,
    })
}

/// All template sources by name, and those that cannot be read with the reason.
fn sources(directory: &Path) -> Result<(Sources, BTreeMap<String, String>), ConfdirError> {
    let (mut sources, mut unreadable) = (Sources::new(), BTreeMap::new());
    for (name, path) in files(directory)? {
        match read_template(&path) {
            Ok(text) => {
                sources.insert(name, text);
            }
            Err(problem) => {
                unreadable.insert(name, problem);
            }
        }
    }
    Ok((sources, unreadable))
}

/// A Go template may be in any encoding that extends ASCII, and stays as it is. Only UTF-16 must be converted.
fn read_template(path: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = agent::input::read(path).map_err(|error| error.to_string())?;
    if let [0xff, 0xfe, ..] | [0xfe, 0xff, ..] = bytes[..] {
        bytes = syntax::textfile::decode(bytes)
            .map_err(|error| error.to_string())?
            .into_bytes();
    }
    if bytes.len() > TAG_BYTES_MAX && tag_bytes(&String::from_utf8_lossy(&bytes)) > TAG_BYTES_MAX {
        return Err(format!(
            "has more than the limit of {} MiB in its tags; write a loop over keys instead",
            TAG_BYTES_MAX >> 20
        ));
    }
    Ok(bytes)
}

fn read(path: &Path) -> Result<String, String> {
    agent::input::read_text(path).map_err(|error| error.to_string())
}

/// Lists regular files by relative path, following symlinks. Skips names that start with a dot, such as editor files
/// and the `..data` of mounted volumes.
fn files(directory: &Path) -> Result<BTreeMap<String, PathBuf>, ConfdirError> {
    let mut found = BTreeMap::new();
    walk(directory, "", 0, &mut found).map_err(|source| ConfdirError {
        path: directory.to_owned(),
        source,
    })?;
    Ok(found)
}

fn walk(
    directory: &Path,
    prefix: &str,
    depth: usize,
    found: &mut BTreeMap<String, PathBuf>,
) -> io::Result<()> {
    let entries = match std::fs::read_dir(directory) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    };
    for entry in entries {
        let path = entry?.path();
        let Some(name) = path
            .file_name()
            .and_then(|name| name.to_str())
            .filter(|name| !name.starts_with('.'))
        else {
            continue;
        };
        // Skip entries that were removed after the listing.
        let Ok(meta) = std::fs::metadata(&path) else {
            continue;
        };
        let name = format!("{prefix}{name}");
        if meta.is_file() {
            found.insert(name, path);
        } else if meta.is_dir() && depth < DEPTH_MAX {
            walk(&path, &format!("{name}/"), depth + 1, found)?;
        }
    }
    Ok(())
}

/// A configuration directory that cannot be listed.
#[derive(Debug, thiserror::Error)]
#[error("read configuration directory {}", path.display())]
pub struct ConfdirError {
    path: PathBuf,
    #[source]
    source: io::Error,
}

impl ConfdirError {
    pub fn hint(&self) -> Option<String> {
        Some("confd needs to read conf.d and templates below --confdir".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(path: &Path, text: &[u8]) {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }

    fn resource(src: &str, dest: &str) -> Vec<u8> {
        format!("src: {src}\ndest: {dest}\nkeys: [/]\n").into_bytes()
    }

    #[test]
    fn one_bad_file_does_not_stop_the_others() {
        let home = tempfile::tempdir().unwrap();
        let conf = |name: &str| home.path().join("conf.d").join(name);
        let template = |name: &str| home.path().join("templates").join(name);
        write(&template("good.tera"), b"{{ 1 }}");
        write(&template("bad.tera"), b"\n{{ nope( }}");
        write(&template("binary.tera"), &[0xff]);
        write(&template("x.tmpl"), b"{{getz \"/a\"}}");
        write(&conf("a.yaml"), &resource("good.tera", "/d/a"));
        write(
            &conf("sub/b.toml"),
            b"[template]\nsrc = \"good.tera\"\ndest = \"/d/b\"\nkeys = [\"/\"]\n",
        );
        write(&conf("bad.yaml"), &resource("bad.tera", "/d/c"));
        write(&conf("binary.yaml"), &resource("binary.tera", "/d/d"));
        write(&conf("go.yaml"), &resource("x.tmpl", "/d/e"));
        write(&conf("missing.yaml"), &resource("god.tera", "/d/f"));
        write(&conf("twice.yaml"), &resource("good.tera", "/d/a"));
        write(&conf("notes.txt"), b"not a resource");
        write(&conf(".hidden.yaml"), b"not a resource");
        let units = load(home.path(), &Defaults::default()).unwrap();
        let shown: Vec<String> = units
            .iter()
            .map(|(name, unit)| match unit {
                Ok(_) => name.clone(),
                Err(fault) => format!("{name}: {}", fault.message),
            })
            .collect();
        assert_eq!(
            shown,
            [
                "a",
                "bad: template bad.tera:2:10: found `}}` but expected identifier",
                "binary: template binary.tera: is not UTF-8 in line 1; save it as UTF-8",
                "go: template x.tmpl:1:3: function \"getz\" not defined",
                "missing: template god.tera: template \"god.tera\" does not exist",
                "sub/b",
                "twice: resource twice: dest /d/a belongs to resource \"a\" already",
            ]
        );
    }

    #[test]
    fn a_hidden_template_is_read_if_it_is_named() {
        let home = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("a.tmpl", r#"{{include "b.tmpl" .}}"#),
            ("b.tmpl", r#"{{include ".part.tmpl" .}}"#),
            (".part.tmpl", r#"{{include ".parts/inner.tmpl"}}"#),
            (".parts/inner.tmpl", "text"),
            (".main.tera", "{% include '.part.tera' %}"),
            (".part.tera", "text"),
            ("outside.tmpl", r#"{{include "../.outside"}}"#),
            ("../.outside", "text"),
        ] {
            write(&home.path().join("templates").join(name), text.as_bytes());
        }
        for (src, files) in [
            ("a.tmpl", Some(4)),
            (".main.tera", Some(2)),
            ("outside.tmpl", None),
        ] {
            write(&home.path().join("conf.d/a.yaml"), &resource(src, "/d/a"));
            let units = load(home.path(), &Defaults::default()).unwrap();
            let found = units["a"].as_ref().map(|unit| unit.template.files().len());
            assert_eq!(found.ok(), files, "{src}: {units:?}");
        }
    }

    #[test]
    fn a_leading_byte_order_mark_is_stripped() {
        let home = tempfile::tempdir().unwrap();
        let file = home.path().join("a.tera");
        for (bytes, text) in [
            (&b"\xEF\xBB\xBFa"[..], "a"),
            (b"a\xEF\xBB\xBF", "a\u{feff}"),
            (b"\xEF\xBB\xBF", ""),
        ] {
            write(&file, bytes);
            assert_eq!(read(&file).unwrap(), text);
        }
    }

    #[test]
    fn the_version_covers_the_resource_and_its_templates_only() {
        let home = tempfile::tempdir().unwrap();
        let version = || {
            load(home.path(), &Defaults::default()).unwrap()["a"]
                .as_ref()
                .unwrap()
                .version
        };
        write(
            &home.path().join("templates/a.tera"),
            b"{% include 'part.tera' %}",
        );
        write(&home.path().join("templates/part.tera"), b"one");
        write(
            &home.path().join("conf.d/a.yaml"),
            &resource("a.tera", "/d/a"),
        );
        let first = version();
        write(&home.path().join("templates/other.tera"), b"{% bad");
        assert_eq!(version(), first);
        write(&home.path().join("templates/part.tera"), b"two");
        assert_ne!(version(), first);
    }

    #[test]
    fn an_empty_confdir_has_no_resources() {
        assert!(
            load(Path::new("/nonexistent/confd"), &Defaults::default())
                .unwrap()
                .is_empty()
        );
    }
}
