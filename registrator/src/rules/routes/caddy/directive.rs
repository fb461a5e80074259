//! Caddy's directives as a tree, from the labels of caddy-docker-proxy or from a Caddyfile
//! (Caddy documentation, "Caddyfile Concepts").

use serde::{Deserialize, Serialize};

/// 16: deeper nesting of blocks is a mistake.
const DEPTH_MAX: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Directive {
    /// Its name in messages: the label without the site, or the names of the blocks around it.
    pub(super) key: String,
    pub(crate) name: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) arguments: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) block: Vec<Directive>,
}

impl Directive {
    /// The key of its first label: a block needs no label of its own.
    pub(super) fn first_key(&self) -> &str {
        match self.block.first() {
            Some(first) if self.arguments.is_empty() => first.first_key(),
            _ => &self.key,
        }
    }

    /// Removes the arguments at and below it.
    pub(crate) fn clear_values(&mut self) {
        self.arguments.clear();
        self.block.iter_mut().for_each(Self::clear_values);
    }

    /// Fills in the arguments of an `import`.
    pub(super) fn with_arguments(&self, values: &[String]) -> Self {
        let fill = |word: &String| {
            let numbered = values.iter().enumerate();
            numbered.fold(word.clone(), |word, (number, value)| {
                let word = word.replace(&format!("{{args[{number}]}}"), value);
                word.replace(&format!("{{args.{number}}}"), value)
            })
        };
        let arguments = self.arguments.iter().flat_map(|word| match word.as_str() {
            "{args[:]}" => values.to_vec(),
            _ => vec![fill(word)],
        });
        Self {
            key: self.key.clone(),
            name: fill(&self.name),
            arguments: arguments.collect(),
            block: self
                .block
                .iter()
                .map(|one| one.with_arguments(values))
                .collect(),
        }
    }
}

pub(super) fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Strips the ordering prefix or suffix from a directive: `0_handle`, `handle_1`.
fn strip_order(name: &str) -> &str {
    let name = match name.split_once('_') {
        Some((order, rest)) if is_number(order) => rest,
        _ => name,
    };
    match name.rsplit_once('_') {
        Some((rest, order)) if is_number(order) => rest,
        _ => name,
    }
}

/// Builds the tree from the labels below a site, such as `handle.reverse_proxy`.
pub(super) fn from_labels<'a>(labels: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<Directive> {
    let mut root = Directive::default();
    for (key, value) in labels {
        let (mut node, mut end) = (&mut root, 0);
        for segment in key.splitn(DEPTH_MAX, '.') {
            end += segment.len() + 1;
            let key = &key[..end - 1];
            let at = node
                .block
                .iter()
                .position(|one| one.key == key)
                .unwrap_or_else(|| {
                    node.block.push(Directive {
                        key: key.to_owned(),
                        name: strip_order(segment).to_owned(),
                        ..Directive::default()
                    });
                    node.block.len() - 1
                });
            node = &mut node.block[at];
        }
        node.arguments = lines(value)
            .into_iter()
            .flat_map(|(_, words)| words)
            .collect();
    }
    root.block
}

/// Parses a Caddyfile. Its sites and snippets are directives with a block.
pub(crate) fn from_caddyfile(text: &str) -> Result<Vec<Directive>, String> {
    let mut open = vec![Directive::default()];
    for (number, mut words) in lines(text) {
        let opens = words.pop_if(|word| word == "{").is_some();
        let one = if words == ["}"] && !opens {
            open.pop().unwrap_or_default()
        } else if words.iter().any(|word| word == "{" || word == "}") || open.len() > DEPTH_MAX {
            return Err(format!(
                "line {number}: a block must open at the end of a line and close on its own line"
            ));
        } else {
            let mut words = words.into_iter();
            let name = words.next().unwrap_or_default();
            let around = open.iter().skip(2).map(|one| one.name.as_str());
            let one = Directive {
                key: around.chain([name.as_str()]).collect::<Vec<_>>().join("."),
                name,
                arguments: words.collect(),
                block: Vec::new(),
            };
            if opens {
                open.push(one);
                continue;
            }
            one
        };
        let parent = open
            .last_mut()
            .ok_or_else(|| format!("line {number}: no block is open"))?;
        parent.block.push(one);
    }
    match open.pop() {
        Some(root) if open.is_empty() => Ok(root.block),
        _ => Err("a closing brace is missing".to_owned()),
    }
}

/// The words of each line that has any, with its number. Quotes and `{{ … }}` hold a word together.
fn lines(text: &str) -> Vec<(usize, Vec<String>)> {
    let mut all: Vec<(usize, Vec<String>)> = Vec::new();
    let (mut rest, mut number) = (text, 1);
    while let Some(first) = rest.chars().next() {
        let (word, length) = match first {
            '#' => (None, rest.find('\n').unwrap_or(rest.len())),
            _ if first.is_whitespace() => (None, first.len_utf8()),
            '"' | '`' => {
                let mut is_escaped = false;
                let end = rest[1..].find(|char| {
                    let ends = char == first && !is_escaped;
                    is_escaped = char == '\\' && first == '"' && !is_escaped;
                    ends
                });
                let inner = &rest[1..end.map_or(rest.len(), |end| end + 1)];
                (
                    Some(inner.replace("\\\"", "\"")),
                    rest.len().min(inner.len() + 2),
                )
            }
            _ => {
                let mut ends = rest.match_indices(char::is_whitespace).map(|(at, _)| at);
                let end = ends.find(|at| {
                    rest[*at..].starts_with('\n')
                        || rest[..*at].rfind("{{") <= rest[..*at].rfind("}}")
                });
                let word = &rest[..end.unwrap_or(rest.len())];
                (Some(word.to_owned()), word.len())
            }
        };
        match (word, all.last_mut()) {
            (Some(word), Some((line, words))) if *line == number => words.push(word),
            (Some(word), _) => all.push((number, vec![word])),
            (None, _) => {}
        }
        let start = number;
        number += rest[..length].matches('\n').count();
        // A quoted word may span lines, and its directive continues after it.
        if let Some((line, _)) = all
            .last_mut()
            .filter(|(line, _)| *line == start && first != '\n')
        {
            *line = number;
        }
        rest = &rest[length..];
    }
    all
}
