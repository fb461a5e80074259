//! Reads a configuration of nginx with the files that it includes, and finds the main file that includes another one.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use confd_templates::render::directives::{self, Directive};
use confd_templates::render::glob::Glob;

pub(crate) const MAIN_DEFAULT: &str = "/etc/nginx/nginx.conf";
/// Real configurations have three levels of includes. The limit ends a cycle.
const DEPTH_MAX: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct NginxFiles {
    /// Each `include` is replaced with its files' directives, unless a file cannot be read.
    pub(crate) tree: Vec<Directive>,
    /// By their paths without links, which are also the directives' `file`.
    pub(crate) contents: BTreeMap<String, Vec<u8>>,
}

impl NginxFiles {
    /// Relative includes begin at `root`, the main file's folder. An error names the file and the line.
    pub(crate) fn read(file: &Path, root: &Path) -> Result<Self, String> {
        let mut files = Self::default();
        let tree = files.file(file, root, 0)?;
        files.tree = tree.ok_or_else(|| format!("cannot read {}", file.display()))?;
        Ok(files)
    }

    pub(crate) fn has(&self, file: &Path) -> bool {
        let path = file.canonicalize();
        path.is_ok_and(|path| self.contents.contains_key(&*path.to_string_lossy()))
    }

    fn file(
        &mut self,
        file: &Path,
        root: &Path,
        depth: usize,
    ) -> Result<Option<Vec<Directive>>, String> {
        let path = file.canonicalize().ok().filter(|path| path.is_file());
        let Some((content, path)) = path.and_then(|path| Some((std::fs::read(&path).ok()?, path)))
        else {
            return Ok(None);
        };
        let name = path.to_string_lossy().into_owned();
        let tree = directives::parse(&String::from_utf8_lossy(&content), Some(&name));
        let tree = tree.map_err(|(line, cause)| format!("{name}:{line}: {cause}"))?;
        self.contents.insert(name, content);
        self.expand(tree, root, depth).map(Some)
    }

    fn expand(
        &mut self,
        block: Vec<Directive>,
        root: &Path,
        depth: usize,
    ) -> Result<Vec<Directive>, String> {
        let mut expanded = Vec::new();
        for mut directive in block {
            if directive.name() != "include" {
                if let Some(inner) = directive.block.take() {
                    directive.block = Some(self.expand(inner, root, depth)?);
                }
                expanded.push(directive);
                continue;
            }
            if depth == DEPTH_MAX {
                let (file, line) = (directive.file.unwrap_or_default(), directive.line);
                return Err(format!("{file}:{line}: the includes form a cycle"));
            }
            for file in matches(&root.join(directive.word(1))) {
                let included = self.file(&file, root, depth + 1)?;
                expanded.extend(included.unwrap_or_else(|| vec![directive.clone()]));
            }
        }
        Ok(expanded)
    }
}

/// The main files that may include `file`, the likeliest first.
pub(crate) fn main_candidates(file: &Path) -> impl Iterator<Item = PathBuf> {
    let beside = file
        .ancestors()
        .skip(1)
        .map(|folder| folder.join("nginx.conf"));
    beside
        .chain([MAIN_DEFAULT.into()])
        .filter(|main| main.is_file())
}

/// The sorted paths that match a pattern. As in glob(3), a wildcard skips hidden files.
pub(crate) fn matches(pattern: &Path) -> Vec<PathBuf> {
    let (mut paths, mut has_wildcard) = (vec![PathBuf::new()], false);
    for part in pattern.components().map(Component::as_os_str) {
        let text = part.to_string_lossy();
        let Some(glob) = Glob::parse(&text)
            .ok()
            .filter(|_| text.contains(['*', '?', '[']))
        else {
            paths.iter_mut().for_each(|path| path.push(part));
            continue;
        };
        has_wildcard = true;
        let entries = paths.iter().flat_map(std::fs::read_dir).flatten().flatten();
        let entries = entries.filter(|entry| {
            let name = entry.file_name().to_string_lossy().into_owned();
            glob.matches(&name) && (text.starts_with('.') || !name.starts_with('.'))
        });
        paths = entries.map(|entry| entry.path()).collect();
    }
    paths.retain(|path| !has_wildcard || path.exists());
    paths.sort();
    paths
}

/// The value of a flag such as `-c` in a command line without quotes.
pub(crate) fn flag<'a>(command: &'a str, name: &str) -> Option<&'a str> {
    let mut words = command.split(' ').skip_while(|word| *word != name);
    words.nth(1).map(|value| value.trim_matches(['\'', '"']))
}
