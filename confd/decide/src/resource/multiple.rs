//! Pure: Parses all resources of a file: usually one, several if `template` is a list (`[[template]]`). They share the
//! file's backend section, but an error in one does not affect the others.

use std::path::Path;

use serde_json::Value;

use super::{Resource, ResourceError, document, from_document, stem};
use crate::defaults::Defaults;

/// Most resources per file. Bounded because each one scans the whole text for line numbers.
const RESOURCES_MAX: usize = 1000;

/// One of the resources of a file.
#[derive(Debug)]
pub struct Part {
    /// The file name without its extension. In a list, followed by the destination's file name or the position.
    pub name: String,
    /// The text that the resource was parsed from.
    pub source: String,
    pub resource: Result<Resource, ResourceError>,
}

/// Parses a resource file, using `defaults` for omitted settings. Fails only if the file as a whole is invalid.
pub fn parse_all(file: &str, text: &str, defaults: &Defaults) -> Result<Vec<Part>, ResourceError> {
    let mut document = document(file, text)?;
    let list = document
        .get_mut("template")
        .filter(|inner| inner.is_array());
    let Some(Value::Array(tables)) = list.map(Value::take) else {
        return Ok(vec![Part {
            name: stem(file).to_owned(),
            source: text.to_owned(),
            resource: from_document(file, text, document, defaults),
        }]);
    };
    if tables.is_empty() || tables.len() > RESOURCES_MAX {
        let problem = format!(
            "\"template\" lists {} resources, expected 1 to {RESOURCES_MAX}",
            tables.len()
        );
        return Err(ResourceError::new(file, problem)
            .with_hint("use for_each to create a file for each name below a path"));
    }
    let texts = sections(text, tables.len());
    let mut parts: Vec<Part> = Vec::new();
    for (at, (table, text)) in tables.into_iter().zip(texts).enumerate() {
        let name = name(file, &table, at, &parts);
        let mut own = document.clone();
        own["template"] = table;
        let source = own.to_string();
        let resource = from_document(file, &text, own, defaults);
        parts.push(Part {
            resource: resource.map(|resource| with_name(resource, &name)),
            name,
            source,
        });
    }
    Ok(parts)
}

/// Names a resource after its destination file, or after its position if it has several files or the name is taken.
fn name(file: &str, table: &Value, at: usize, before: &[Part]) -> String {
    let dest = table.get("dest").and_then(Value::as_str);
    let kept = dest.filter(|dest| !dest.contains("{{"));
    let kept = kept.and_then(|dest| Path::new(dest).file_name()?.to_str());
    let by_file = kept.map(|kept| format!("{}/{kept}", stem(file)));
    by_file
        .filter(|name| before.iter().all(|part| part.name != *name))
        .unwrap_or_else(|| format!("{}/{}", stem(file), at + 1))
}

fn with_name(mut resource: Resource, name: &str) -> Resource {
    for part in &mut resource.files {
        let file = part.dest.file_name().unwrap_or_default().to_string_lossy();
        part.name = format!("{name}/{file}");
    }
    resource.name = name.to_owned();
    resource
}

/// Returns the text of each resource with its line numbers preserved. If the sections cannot be found, as in YAML, each
/// resource gets the whole text.
fn sections(text: &str, count: usize) -> Vec<String> {
    let is_header = |line: &str| line.trim_start().starts_with("[[template]]");
    if text.lines().filter(|line| is_header(line)).count() != count {
        return vec![text.to_owned(); count];
    }
    let mut sections = vec![String::new(); count];
    let mut headers_seen = 0;
    for (at, line) in text.lines().enumerate() {
        if is_header(line) {
            // Blank lines replace the earlier sections.
            sections[headers_seen] = "\n".repeat(at);
            headers_seen += 1;
        }
        if let Some(section) = headers_seen
            .checked_sub(1)
            .and_then(|at| sections.get_mut(at))
        {
            section.push_str(line);
            section.push('\n');
        }
    }
    sections
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_several_resources_with_their_own_faults() {
        let text = "[[template]]\nsrc = \"a.tmpl\"\ndest = \"/etc/a.conf\"\nkeys = [\"/a\"]\n\
            [[template]]\nsrc = \"b.tmpl\"\ndest = \"/srv/a.conf\"\nkeys = [\"/b\"]\n[template.vars]\nport = 1\n\n\
            [[template]]\nsrc = \"c.tmpl\"\ndest = \"/etc/c.conf\"\nkeys = 5\n\
            [backend]\nbackend = \"env\"\n";
        let parts = parse_all("sub/web.toml", text, &Defaults::default()).unwrap();
        let shown: Vec<String> = parts
            .iter()
            .map(|part| match &part.resource {
                Ok(resource) => {
                    assert_eq!((&resource.name, resource.layers.len()), (&part.name, 1));
                    format!("{}: {}", part.name, resource.src)
                }
                Err(error) => format!("{}: {error}", part.name),
            })
            .collect();
        assert_eq!(shown[..2], ["sub/web/a.conf: a.tmpl", "sub/web/2: b.tmpl"]);
        assert!(
            shown[2].starts_with("sub/web/c.conf: resource sub/web.toml:15"),
            "{shown:?}"
        );
        assert_ne!(parts[0].source, parts[1].source);
        let yaml = "template:\n- {src: a.tera, dest: /a, keys: [/]}\n- files: [{src: b.tera, dest: /b}]\n  keys: [/]\n";
        let parts = parse_all("web.yaml", yaml, &Defaults::default()).unwrap();
        let set = parts[1].resource.as_ref().unwrap();
        assert_eq!(
            (parts[0].name.as_str(), set.files[0].name.as_str()),
            ("web/a", "web/2/b")
        );
        let one = parse_all(
            "a.yaml",
            "src: a\ndest: /a\nkeys: [/]\n",
            &Defaults::default(),
        );
        assert_eq!(one.unwrap()[0].name, "a");
        assert!(parse_all("a.yaml", "template: []\n", &Defaults::default()).is_err());
    }
}
