//! Pure: Scans Tera and Go template sources for calls that read keys, and extracts their literal paths.

use std::collections::BTreeMap;

use crate::render::engine::EngineName;

/// What a call reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// One key.
    Key,
    /// The keys of a pattern.
    Pattern,
    /// Names below a path.
    Names,
    /// The whole subtree below a path.
    Tree,
    /// Host state or the time, so the output may change without a key change.
    Host,
}

/// A call in a template.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call {
    /// Name of the template.
    pub file: String,
    /// 1-based.
    pub line: usize,
    pub function: &'static str,
    pub kind: Kind,
    /// The path, if it is a single string literal.
    pub path: Option<String>,
    /// It returns only instances that are up, although its file reads their state and has no other source of instances.
    pub lacks_states: bool,
}

/// The functions of both languages that read keys or host state.
const FUNCTIONS: &[(&str, Kind)] = &[
    ("get", Kind::Key),
    ("getv", Kind::Key),
    ("exists", Kind::Key),
    ("json", Kind::Key),
    ("cget", Kind::Key),
    ("cgetv", Kind::Key),
    ("gets", Kind::Pattern),
    ("getvs", Kind::Pattern),
    ("cgets", Kind::Pattern),
    ("cgetvs", Kind::Pattern),
    ("ls", Kind::Names),
    ("lsdir", Kind::Names),
    ("exists_dir", Kind::Names),
    ("tree", Kind::Tree),
    ("services", Kind::Tree),
    ("service_names", Kind::Tree),
    ("routes", Kind::Tree),
    ("routing", Kind::Tree),
    ("lookup_ip", Kind::Host),
    ("lookupIP", Kind::Host),
    ("lookupIPV4", Kind::Host),
    ("lookupIPV6", Kind::Host),
    ("lookup_srv", Kind::Host),
    ("lookupSRV", Kind::Host),
    ("interface_ip", Kind::Host),
    ("lookupIfaceIPV4", Kind::Host),
    ("lookupIfaceIPV6", Kind::Host),
    ("file_exists", Kind::Host),
    ("fileExists", Kind::Host),
    ("now", Kind::Host),
    (GO_TIME, Kind::Host),
    ("serviceNames", Kind::Tree),
    // consul-template's.
    ("key", Kind::Key),
    ("keyExists", Kind::Key),
    ("keyOrDefault", Kind::Key),
    ("key_or_default", Kind::Key),
    ("safeLs", Kind::Names),
    ("safeTree", Kind::Tree),
    ("service", Kind::Tree),
    ("timestamp", Kind::Host),
];

/// This Go function takes no arguments and its result has methods: `datetime.Format "2006"`.
const GO_TIME: &str = "datetime";

/// Finds all reading calls in `sources`, ordered by file and line.
pub fn calls<'a>(
    engine: EngineName,
    sources: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Vec<Call> {
    let sources: BTreeMap<&str, &str> = sources.into_iter().collect();
    let mut found = Vec::new();
    let go = engine != EngineName::Tera;
    for (file, text) in sources {
        let tags = tags(text);
        let line_ends: Vec<usize> = text.match_indices('\n').map(|(at, _)| at).collect();
        let line_at = |offset: usize| line_ends.partition_point(|end| *end < offset) + 1;
        let lacks_states = engine != EngineName::ConsulTemplate && lacks_states(&tags, go);
        for (start, tag) in tags {
            for (at, function, kind) in function_names(tag) {
                // Go's `json` parses a string and reads no key. Tera filters read no keys either.
                let filter = tag[..at].trim_end().ends_with('|');
                if (go && matches!(function, "json" | "routing")) || (!go && filter) {
                    continue;
                }
                let rest = &tag[at + function.len()..];
                let argument = if go
                    && matches!(
                        function,
                        GO_TIME | "routes" | "service" | "services" | "serviceNames"
                    ) {
                    Some(None)
                } else if engine == EngineName::ConsulTemplate {
                    // The path often comes from a pipe.
                    Some(go_argument(rest).flatten())
                } else if go {
                    go_argument(rest)
                } else {
                    tera_argument(rest)
                };
                let Some(path) = argument else { continue };
                let named = matches!(
                    function,
                    "services" | "service_names" | "routes" | "routing"
                );
                found.push(Call {
                    file: file.to_owned(),
                    line: line_at(start + at),
                    function,
                    kind,
                    path: path.filter(|_| !named),
                    lacks_states: lacks_states && function == "services",
                });
            }
            for (at, path) in if go { Vec::new() } else { key_tests(tag) } {
                found.push(Call {
                    file: file.to_owned(),
                    line: line_at(start + at),
                    function: "is key",
                    kind: Kind::Key,
                    path,
                    lacks_states: false,
                });
            }
        }
    }
    found
}

/// Whether a file reads the field `state`, and has no call that returns instances in other states than `up`.
fn lacks_states(tags: &[(usize, &str)], is_go: bool) -> bool {
    let reads_state = |tag: &str| {
        [".state", "\"state\"", "'state'"]
            .iter()
            .any(|form| tag.contains(form))
    };
    let has_states = |tag: &str| {
        function_names(tag).into_iter().any(|(at, function, _)| {
            let rest = &tag[at + function.len()..];
            match function {
                "services" if is_go => {
                    let arguments = rest.split([')', '|']).next().unwrap_or_default();
                    arguments.trim_end_matches('-').split_whitespace().count() > 1
                }
                "services" => rest
                    .replace(' ', "")
                    .replace(".state", "")
                    .contains("state="),
                other => matches!(other, "routes" | "routing" | "json"),
            }
        })
    };
    tags.iter().any(|(_, tag)| reads_state(tag)) && !tags.iter().any(|(_, tag)| has_states(tag))
}

/// The size of all tags with their delimiters, which decides the memory of a parser.
pub fn tag_bytes(text: &str) -> usize {
    tags(text)
        .iter()
        .map(|(_, tag)| tag.len() + "{{}}".len())
        .sum()
}

/// The offset and contents of each `{{ … }}` and `{% … %}` tag.
fn tags(text: &str) -> Vec<(usize, &str)> {
    let mut found = Vec::new();
    let mut at = 0;
    while let Some(open) = text[at..].find('{').map(|found| at + found) {
        let close = match text.as_bytes().get(open + 1) {
            Some(b'{') => "}}",
            Some(b'%') => "%}",
            _ => {
                at = open + 1;
                continue;
            }
        };
        let start = open + 2;
        let end = text[start..]
            .find(close)
            .map_or(text.len(), |end| start + end);
        if !text[start..]
            .trim_start_matches('-')
            .trim_start()
            .starts_with("/*")
        {
            found.push((start, &text[start..end]));
        }
        at = end;
    }
    found
}

/// Finds the function names in a tag, skipping string literals.
fn function_names(tag: &str) -> Vec<(usize, &'static str, Kind)> {
    let mut found = Vec::new();
    let mut quote: Option<char> = None;
    let mut word: Option<usize> = None;
    // The appended space terminates the last word.
    for (at, char) in tag.char_indices().chain([(tag.len(), ' ')]) {
        if let Some(end) = quote {
            quote = (char != end).then_some(end);
            continue;
        }
        let part = char.is_alphanumeric() || char == '_' || char == '.' || char == '$';
        match (word, part) {
            (None, true) => word = Some(at),
            (Some(start), false) => {
                // Ignore method calls on the function's result.
                let called = tag[start..at].split('.').next();
                let function = FUNCTIONS.iter().find(|(name, _)| Some(*name) == called);
                found.extend(function.map(|(name, kind)| (start, *name, *kind)));
                word = None;
            }
            _ => {}
        }
        if matches!(char, '"' | '\'' | '`') {
            quote = Some(char);
        }
    }
    found
}

/// Finds Tera's `"/a" is key` and `"/a" is not key`. Returns the offset of each, with its path if it is a literal.
fn key_tests(tag: &str) -> Vec<(usize, Option<String>)> {
    let found = tag.match_indices(" key").filter_map(|(at, word)| {
        let suffix = tag[at + word.len()..].chars().next();
        if suffix.is_some_and(|char| char.is_alphanumeric() || matches!(char, '_' | '=')) {
            return None;
        }
        let before = tag[..at].trim_end();
        let before = before.strip_suffix(" not").unwrap_or(before).trim_end();
        let before = before.strip_suffix(" is")?.trim_end();
        let text = ['"', '\'', '`'].into_iter().find_map(|quote| {
            let (rest, text) = before.strip_suffix(quote)?.rsplit_once(quote)?;
            (!rest.trim_end().ends_with('~')).then_some(text)
        });
        Some((at + 1, text.map(str::to_owned)))
    });
    found.collect()
}

/// The first argument of a Go call: `Some(None)` if it is not a literal, `None` if this is not a call.
fn go_argument(rest: &str) -> Option<Option<String>> {
    let rest = rest.strip_prefix([' ', '\t', '\n'])?.trim_start();
    match rest.chars().next()? {
        quote @ ('"' | '`') => Some(literal(&rest[1..], quote)),
        '$' | '(' | '.' => Some(None),
        _ => None,
    }
}

/// The first argument of a Tera call. The result is as for [`go_argument`].
fn tera_argument(rest: &str) -> Option<Option<String>> {
    let inner = rest.trim_start().strip_prefix('(')?;
    let Some(open) = inner.find(['"', '\'', '`', ')']) else {
        return Some(None);
    };
    let (head, quote) = (&inner[..open], inner[open..].chars().next()?);
    if quote == ')' || head.contains('~') || head.contains(',') {
        return Some(None);
    }
    let text = literal(&inner[open + 1..], quote);
    let suffix = text
        .as_ref()
        .and_then(|text| inner.get(open + text.len() + 2..));
    // A literal that is concatenated with `~` is only part of the path.
    let joined = suffix.is_none_or(|suffix| suffix.trim_start().starts_with('~'));
    Some(text.filter(|_| !joined))
}

fn literal(rest: &str, quote: char) -> Option<String> {
    let text = &rest[..rest.find(quote)?];
    (!text.contains('\\')).then(|| text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(file: &str, text: &str) -> Vec<String> {
        let calls = calls(EngineName::select(file, None), [(file, text)]);
        let shown = calls.iter().map(|call| {
            let path = call.path.as_deref().unwrap_or("?");
            format!("{}:{} {path}", call.line, call.function)
        });
        shown.collect()
    }

    #[test]
    fn calls_of_both_languages_are_found() {
        let go = "get \"/no\"\n{{getv \"/a\"}} {{if exists \"/b\"}}\n{{range gets (printf \"/c/%s\" .)}}{{end}}\n\
            {{- getv $x \"default\" }}{{/* getv \"/comment\" */}}{{json (getv \"/d\")}}{{printf \"getv %s\" .}}";
        assert_eq!(
            shown("x.tmpl", go),
            [
                "2:getv /a",
                "2:exists /b",
                "3:gets ?",
                "4:getv ?",
                "4:getv /d"
            ]
        );
        let tera = "{{ getv(key=\"/a\") }}{% for p in gets(pattern='/b/*') %}\n{{ getv(key='/c/' ~ name) }}\
            {{ getv(key=name, default='x') }}{{ services(name='web') }}{{ json(key='/j') }}{{ x | get(key='n') }}";
        let found = shown("x.tera", tera);
        assert_eq!(
            found,
            [
                "1:getv /a",
                "1:gets /b/*",
                "2:getv ?",
                "2:getv ?",
                "2:services ?",
                "2:json /j"
            ]
        );
        let outside = "{{datetime.Format \"2006\"}}{{(datetime).Year}}{{.datetime}}{{$datetime}}\n{{lookupSRV \"\" \"\" \"x\"}}\
            {{lookupIfaceIPV4 \"eth0\"}}{{cgetv \"/s\"}}{{range cgets \"/s/*\"}}";
        assert_eq!(
            shown("x.tmpl", outside),
            [
                "1:datetime ?",
                "1:datetime ?",
                "2:lookupSRV ",
                "2:lookupIfaceIPV4 eth0",
                "2:cgetv /s",
                "2:cgets /s/*"
            ]
        );
        let outside = "{{ now() }}{{ now.x }}{{ now(format='%Y') }}{{ lookup_srv(name='x') }}{{ interface_ip(name='eth0') }}";
        assert_eq!(
            shown("x.tera", outside),
            [
                "1:now ?",
                "1:now %Y",
                "1:lookup_srv x",
                "1:interface_ip eth0"
            ]
        );
        let tests = "{% if '/a' is key and name is not key %}{{ f(key='/k') }}{% if '/b/' ~ '/c' is key %}{{ x is keyed }}";
        assert_eq!(
            shown("x.tera", tests),
            ["1:is key /a", "1:is key ?", "1:is key ?"]
        );
        assert!(shown("x.tera", "{{ unclosed getv(").len() <= 1);
        assert!(shown("x.tera", "{ {% { getv").is_empty());
    }
}
