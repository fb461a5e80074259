//! Pure: Follows the values of a Tera source from their calls through `set` and `for`, without a render, so it also sees the
//! branches that sample data does not reach. It finds text that serves as a boolean, and names that never exist.
//! A value whose origin it does not recognise gets no finding.

use std::collections::BTreeSet;

use template_runtime::conditions::skip_group;
use template_runtime::tags::{Kind, Token, tokenize, tokens};

/// The fields of `services()`, also those that only some records have.
const INSTANCE_FIELDS: [&str; 25] = [
    "name",
    "instance",
    "address",
    "port",
    "hostport",
    "state",
    "node",
    "weight",
    "priority",
    "tags",
    "meta",
    "proto",
    "port_name",
    "addresses",
    "id",
    "key",
    "health",
    "container",
    "origin",
    "routes",
    "protected_routes",
    "guarded_routes",
    "prefixed_routes",
    "updated_at",
    "version",
];
/// The words that can begin an expression without having been set.
const GIVEN: [&str; 12] = [
    "vars",
    "loop",
    "not",
    "true",
    "True",
    "false",
    "False",
    "none",
    "None",
    "null",
    "self",
    "__tera_context",
];

#[derive(Debug, PartialEq, Eq)]
pub struct Finding {
    /// From 1.
    pub line: usize,
    /// The render fails whenever it gets here.
    pub is_error: bool,
    pub text: String,
}

/// A function's or filter's call.
#[derive(Debug)]
pub(crate) struct Call<'s> {
    pub(crate) line: usize,
    pub(crate) name: &'s str,
    pub(crate) is_filter: bool,
    /// Each name, with its value if that is a state in quotes.
    pub(crate) arguments: Vec<(&'s str, Option<&'s str>)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Item {
    Text,
    /// A result of `tree()`: its fields are texts or further trees.
    Tree,
    Branch,
    Pair,
    Instance,
    Unknown,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Value<'s> {
    item: Item,
    is_list: bool,
    /// Tells the uses of one value from those of others: its call or loop, and then its fields.
    path: Vec<&'s str>,
}

/// One expression.
struct Use<'s> {
    offset: usize,
    value: Value<'s>,
    is_tested: bool,
    /// It has a `default` or the like, so it may be undefined.
    is_guarded: bool,
    /// It only gets a name.
    is_assigned: bool,
    /// The text of the finding if it never exists.
    absence: Option<String>,
}

#[derive(Default)]
struct Walk<'s> {
    /// The newest last.
    names: Vec<(&'s str, Value<'s>)>,
    /// The names of each open loop.
    loops: Vec<Vec<&'s str>>,
    uses: Vec<Use<'s>>,
    /// All names that the source ever sets; `None` if others may exist.
    declared: Option<BTreeSet<&'s str>>,
}

/// `is_alone`: no other file gives this one a variable.
pub fn findings(source: &str, is_alone: bool) -> Vec<Finding> {
    let tags = tags(source);
    let has_components = tags.iter().any(|(_, tag)| text(tag, 0) == "component");
    let mut walk = Walk {
        declared: (is_alone && !has_components)
            .then(|| tags.iter().flat_map(|(_, tag)| declared(tag)).collect()),
        ..Walk::default()
    };
    for (kind, tag) in &tags {
        walk.tag(*kind, tag);
    }
    // A text that is also printed or compared is tested for being empty, and so is a folder.
    let (mut printed, mut guarded) = (BTreeSet::new(), BTreeSet::new());
    for one in &walk.uses {
        let path = &one.value.path[..];
        printed.extend((1..path.len()).map(|end| &path[..end]));
        if one.is_tested || one.is_guarded {
            guarded.extend((1..=path.len()).map(|end| &path[..end]));
        } else if !one.is_assigned {
            printed.insert(path);
        }
    }
    let (mut found, mut seen) = (Vec::new(), BTreeSet::new());
    for one in &walk.uses {
        let (value, path) = (&one.value, &one.value.path[..]);
        let is_text = matches!(value.item, Item::Text | Item::Branch) && !value.is_list;
        let (is_error, text) = match &one.absence {
            Some(text) => (!guarded.contains(path), text.clone()),
            None if is_text && one.is_tested && !printed.contains(path) => (
                false,
                "a value is text, so \"false\" counts as true; add `| parse_bool`, or compare it"
                    .to_owned(),
            ),
            None => continue,
        };
        if seen.insert(path) {
            let line = line_at(source, one.offset);
            found.push(Finding {
                line,
                is_error,
                text,
            });
        }
    }
    found
}

/// The calls with arguments. Of those with the same names, only the first.
pub(crate) fn calls(source: &str) -> Vec<Call<'_>> {
    let (mut found, mut seen) = (Vec::new(), BTreeSet::new());
    for (_, tag) in tags(source) {
        for at in (0..tag.len()).filter(|at| tag[*at].is_word() && text(&tag, at + 1) == "(") {
            let before = text(&tag, at.wrapping_sub(1));
            let (end, mut next, mut arguments) = (skip_group(&tag, at + 1), at + 2, Vec::new());
            while next + 2 < end {
                if matches!(text(&tag, next - 1), "(" | ",")
                    && text(&tag, next + 1) == "="
                    && text(&tag, next + 2) != "="
                {
                    let is_literal =
                        tag[next + 2].is_string() && matches!(text(&tag, next + 3), "," | ")");
                    let literal =
                        (is_literal && tag[next].text == "state").then_some(tag[next + 2].text);
                    arguments.push((tag[next].text, literal));
                }
                next = step(&tag, next);
            }
            let (name, is_filter) = (tag[at].text, matches!(before, "|" | "filter"));
            let is_call = !matches!(before, "component" | "is" | ".") && !arguments.is_empty();
            if is_call && seen.insert((name, is_filter, arguments.clone())) {
                let line = line_at(source, tag[at].start);
                found.push(Call {
                    line,
                    name,
                    is_filter,
                    arguments,
                });
            }
        }
    }
    found
}

impl<'s> Walk<'s> {
    fn tag(&mut self, kind: Kind, tag: &[Token<'s>]) {
        let keyword = if kind == Kind::Statement {
            text(tag, 0)
        } else {
            ""
        };
        match keyword {
            "endfor" => {
                let names = self.loops.pop().unwrap_or_default();
                self.unbind(&names);
            }
            "component" | "endcomponent" => self.names.clear(),
            _ => {}
        }
        // A comprehension names its items after their use.
        let inner = (1..tag.len()).filter(|at| tag[*at].text == "for");
        let inner: Vec<_> = inner.flat_map(|at| self.bind_loop(tag, at)).collect();
        let is_assignment = matches!(keyword, "set" | "set_global");
        let first = match keyword {
            "" => 0,
            "for" => tag.iter().position(|token| token.text == "in").unwrap_or(0) + 1,
            _ => 1 + usize::from(is_assignment),
        };
        let mut assigned = Value::unknown();
        for start in first..tag.len() {
            if let Some((mut one, end)) = self.expression(tag, start) {
                one.is_assigned = is_assignment && start == 3 && end == tag.len();
                if one.is_assigned {
                    assigned = one.value.clone();
                }
                self.uses.push(one);
            }
        }
        self.unbind(&inner);
        if is_assignment {
            self.assign(text(tag, 1), assigned);
        } else if keyword == "for" {
            let names = self.bind_loop(tag, 0);
            self.loops.push(names);
        }
    }

    /// Either assignment may count if they are in two branches, so a second one must agree with the first.
    fn assign(&mut self, name: &'s str, value: Value<'s>) {
        match self.names.iter_mut().rfind(|(known, _)| *known == name) {
            Some((_, old)) if (old.item, old.is_list) != (value.item, value.is_list) => {
                *old = Value::unknown();
            }
            Some((_, old)) => *old = value,
            None => self.names.push((name, value)),
        }
    }

    /// Binds and returns the names of the `for` at this position.
    fn bind_loop(&mut self, tag: &[Token<'s>], at: usize) -> Vec<&'s str> {
        let names = loop_names(tag, at);
        let over = self.expression(tag, at + 2 * names.len() + 1);
        let over = over.filter(|(_, end)| matches!(text(tag, *end), "" | "if" | "]"));
        let over = over.map_or_else(Value::unknown, |(one, _)| one.value);
        for (index, name) in names.iter().enumerate() {
            let item = match (over.is_list, over.item, index) {
                (true, item, 0) if names.len() == 1 => item,
                (false, Item::Tree | Item::Branch, 1) => Item::Branch,
                _ => Item::Unknown,
            };
            let last = if index + 1 == names.len() {
                "*"
            } else {
                "*name"
            };
            let path = [&over.path[..], &[last]].concat();
            self.names.push((
                name,
                Value {
                    item,
                    is_list: false,
                    path,
                },
            ));
        }
        names
    }

    fn unbind(&mut self, names: &[&str]) {
        for name in names {
            if let Some(at) = self.names.iter().rposition(|(known, _)| known == name) {
                self.names.remove(at);
            }
        }
    }

    /// The variable or call at `start` with its fields and filters, and the position after them.
    fn expression(&self, tag: &[Token<'s>], start: usize) -> Option<(Use<'s>, usize)> {
        let (first, next) = (
            tag.get(start).filter(|token| token.is_word())?,
            text(tag, start + 1),
        );
        let before = text(tag, start.wrapping_sub(1));
        if matches!(before, "." | "|" | "for" | "is")
            || (next == "=" && text(tag, start + 2) != "=")
        {
            return None;
        }
        let (mut absence, mut at) = (None, start + 1);
        let mut value = if next == "(" {
            at = skip_group(tag, at);
            Value::of_call(&tag[start..at])?
        } else if let Some((_, value)) = self.names.iter().rfind(|(name, _)| *name == first.text) {
            value.clone()
        } else {
            let is_read = next == "." || (start == 0 && matches!(next, "" | "|"));
            let declared = self
                .declared
                .as_ref()
                .filter(|_| !GIVEN.contains(&first.text));
            let declared = declared.filter(|names| !names.contains(first.text))?;
            absence = is_read.then(|| undefined(first.text, declared));
            Value {
                path: vec![first.text],
                ..Value::unknown()
            }
        };
        let mut is_guarded = false;
        loop {
            let name = text(tag, at + 1);
            at = match text(tag, at) {
                "?" => {
                    is_guarded = true;
                    at + 1
                }
                "." => {
                    if absence.is_none() {
                        absence = value.enter(name);
                    }
                    at + 2
                }
                "[" => {
                    let end = skip_group(tag, at);
                    value.index(&tag[at..end]);
                    end
                }
                "|" => {
                    is_guarded |= name == "default" && absence.is_some();
                    value.filter(name);
                    if text(tag, at + 2) == "(" {
                        skip_group(tag, at + 2)
                    } else {
                        at + 2
                    }
                }
                _ => break,
            };
        }
        let after = [at, at + 1, at + 2].map(|at| text(tag, at));
        is_guarded |= matches!(
            after,
            ["is", "defined" | "undefined", _] | ["is", "not", "defined" | "undefined"]
        ) || (absence.is_some()
            && matches!(after[0], "or" | "and" | "is" | "=" | "!"));
        let one = Use {
            offset: first.start,
            value,
            is_tested: is_tested(tag, start, at),
            is_guarded,
            is_assigned: false,
            absence,
        };
        Some((one, at))
    }
}

impl<'s> Value<'s> {
    const fn unknown() -> Self {
        Self {
            item: Item::Unknown,
            is_list: false,
            path: Vec::new(),
        }
    }

    fn of_call(call: &[Token<'s>]) -> Option<Self> {
        let (item, is_list) = match text(call, 0) {
            "getv" | "env" => (Item::Text, false),
            "getvs" => (Item::Text, true),
            "get" => (Item::Pair, false),
            "gets" => (Item::Pair, true),
            "tree" => (Item::Tree, false),
            "services" => (Item::Instance, true),
            _ => return None,
        };
        // The first argument tells two calls apart.
        let words = call.iter().map(|token| token.text);
        let path = words
            .take_while(|word| !matches!(*word, "," | ")"))
            .collect();
        Some(Self {
            item,
            is_list,
            path,
        })
    }

    /// Returns the text of a finding if the field never exists.
    fn enter(&mut self, field: &'s str) -> Option<String> {
        let known: &[&str] = match self.item {
            Item::Instance if !self.is_list => &INSTANCE_FIELDS,
            Item::Pair if !self.is_list => &["key", "value"],
            _ => &[],
        };
        self.item = match (self.item, field) {
            _ if self.is_list => Item::Unknown,
            (Item::Tree | Item::Branch, _) => Item::Branch,
            (Item::Pair, "value") => Item::Text,
            (Item::Instance, "meta") => Item::Tree,
            _ => Item::Unknown,
        };
        self.is_list = false;
        self.path.push(field);
        (!known.is_empty() && !known.contains(&field)).then(|| {
            let hint = match syntax::spelling::nearest(field, known.iter().copied()) {
                Some(near) if field.len() > 2 => format!("did you mean `{near}`?"),
                _ => format!("known: {}", known.join(", ")),
            };
            format!("field `{field}` does not exist; {hint}")
        })
    }

    /// `group` has the brackets.
    fn index(&mut self, group: &[Token<'s>]) {
        match group {
            [_, key, _] if key.is_string() => {
                _ = self.enter(key.text.trim_matches(['"', '\'', '`']));
            }
            [_, _, _] if self.is_list && text(group, 1) != ":" => self.filter("first"),
            [_, _, _] if matches!(self.item, Item::Tree | Item::Branch) => _ = self.enter("*"),
            _ => self.item = Item::Unknown,
        }
    }

    fn filter(&mut self, name: &str) {
        match name {
            "default" if matches!(self.item, Item::Text | Item::Branch | Item::Tree) => {}
            "lower" | "upper" | "trim" | "sort" | "reverse" | "unique" => {}
            "first" | "last" | "nth" if self.is_list => {
                self.is_list = false;
                self.path.push("*");
            }
            "get" if matches!(self.item, Item::Tree | Item::Branch) => self.item = Item::Branch,
            _ => self.item = Item::Unknown,
        }
    }
}

/// Whether the tokens from `start` up to `end` are a condition. In `a or "b"`, `a` is the result too.
fn is_tested(tag: &[Token<'_>], start: usize, end: usize) -> bool {
    let earlier = tag[..start].iter().rev().map(|token| token.text);
    let mut earlier = earlier.skip_while(|word| *word == "(");
    let is_in_condition = || {
        let mut words = tag[..start].iter().rev().map(|token| token.text);
        words
            .find(|word| matches!(*word, "if" | "elif" | "else"))
            .is_some_and(|word| word != "else")
    };
    let is_after_operator = match earlier.next() {
        Some("if" | "elif" | "not") => true,
        Some("and" | "or") => is_in_condition(),
        _ => false,
    };
    let later = tag.iter().skip(end).map(|token| token.text);
    let mut later = later.skip_while(|word| *word == ")");
    is_after_operator && matches!(later.next(), None | Some("and" | "or" | "else" | "]" | ","))
}

fn undefined(name: &str, declared: &BTreeSet<&str>) -> String {
    let hint = match syntax::spelling::nearest(name, declared.iter().copied().chain(["vars"])) {
        Some(near) => format!("did you mean `{near}`?"),
        None => format!("read a key with getv(key=…), or the resource's `vars` with vars.{name}"),
    };
    format!("variable `{name}` is never set; {hint}")
}

/// The names that a tag sets.
fn declared<'s>(tag: &[Token<'s>]) -> Vec<&'s str> {
    let names = (0..tag.len()).flat_map(|at| match tag[at].text {
        "for" => loop_names(tag, at),
        "set" | "set_global" => vec![text(tag, at + 1)],
        _ => Vec::new(),
    });
    names.collect()
}

fn loop_names<'s>(tag: &[Token<'s>], at: usize) -> Vec<&'s str> {
    let second = (text(tag, at + 2) == ",").then(|| text(tag, at + 3));
    std::iter::once(text(tag, at + 1)).chain(second).collect()
}

fn tags(source: &str) -> Vec<(Kind, Vec<Token<'_>>)> {
    let pieces = tokenize(source)
        .into_iter()
        .filter(|(kind, _)| *kind != Kind::Text);
    pieces
        .map(|(kind, piece)| (kind, tokens(source, piece)))
        .collect()
}

/// The token at this position, or nothing beyond the tag.
fn text<'s>(tag: &[Token<'s>], at: usize) -> &'s str {
    tag.get(at).map_or("", |token| token.text)
}

/// The position after a token, or after the group that it opens.
fn step(tag: &[Token<'_>], at: usize) -> usize {
    match text(tag, at) {
        "(" | "[" | "{" => skip_group(tag, at),
        _ => at + 1,
    }
}

fn line_at(source: &str, offset: usize) -> usize {
    source[..offset].matches('\n').count() + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `E` for each error, and `W` for each warning.
    fn severities(source: &str) -> String {
        let found = findings(source, true);
        found
            .iter()
            .map(|one| if one.is_error { 'E' } else { 'W' })
            .collect()
    }

    #[test]
    fn text_in_a_condition_is_found_however_it_was_read() {
        for source in [
            "{% if not getv(key='/a', default='false') %}",
            "{% set t = tree(prefix='/a') %}{% if t.b.on %}{{ t.b.port }}",
            "{% set t = tree(prefix='/a') %}{% if t.on is defined and t['on'] %}",
            "{% for name, t in tree(prefix='/a') %}{% if t.on | default(value=false) %}{{ name }}",
            "{% set a = getv(key='/a') | lower %}{% set b = a %}{{ 1 if vars.x and (b) else 2 }}",
            "{% for one in gets(pattern='/*') %}{% if one.value %}{{ one.key }}",
            "{{ [1 for one in getvs(pattern='/*') if one] }}",
            "{% if env(name='DEBUG') %}",
            "{% for name, on in tree(prefix='/a') %}{% if on %}{{ name }}",
            "{% for s in services() %}{% if s.meta.canary %}{{ s.port }}",
        ] {
            assert_eq!(severities(source), "W", "{source}");
        }
    }

    #[test]
    fn a_name_that_never_exists_is_an_error_unless_it_is_guarded() {
        for (source, expected) in [
            (
                "{% for s in services() | sort(attribute='id') %}{% if vars.a %}{{ s.ip }}{{ s.ip }}",
                "E",
            ),
            ("{% set all = services() %}{{ all[0].host }}", "E"),
            ("{% set one = get(key='/a') %}{{ one.Value }}", "E"),
            (
                "{% for instance in services() %}{{ instnace.port }}{{ port }}",
                "EE",
            ),
            (
                "{% for s in services() %}{% if s.healthy %}{{ s.ip | default(value='') }}",
                "WW",
            ),
            ("{% if port is defined %}{{ port }}", "W"),
        ] {
            assert_eq!(severities(source), expected, "{source}");
        }
    }

    #[test]
    fn correct_templates_have_no_finding() {
        for source in [
            "{% if getv(key='/a') | parse_bool %}{% elif getv(key='/b') == 'on' %}{% elif (getv(key='/c')) != '' %}",
            "{% set a = getv(key='/a', default='') %}{% if a %}{{ a }}",
            "{{ getv(key='/a', default='') or 'b' }}",
            "{% set a = getv(key='/a') %}{% set a = a | parse_bool %}{% if a %}",
            "{% set t = tree(prefix='/a') %}{% if t and t.b %}{% for k, v in t.b %}{{ v }}",
            "{% set t = tree(prefix='/a') %}{% if t.b and t.b.on | parse_bool %}",
            "{% if services() and getvs(pattern='/*') and json(key='/a') and exists(key='/a') %}",
            "{% for s in services() %}{{ s.health?.since }}{{ loop.index }}{% endfor %}{% for s in vars.a %}{{ s.ip }}",
            "{% for s in services() %}{{ [s.ip for s in vars.a] }}{{ s.meta.ip }}",
            "{% for k, all in services() | group_by(attribute='name') %}{{ all.x }}{{ k.y }}",
            "{% set a = services() | first %}{% component b(a) %}{{ a.ip }}{{ body }}",
            "{# {{ a }} #}{% raw %}{{ a.b }}{% endraw %}{{ 1.5 }}{{ true }}{{ now() }}{% else %}{{ }}{{ ( }}{% for %}",
        ] {
            assert_eq!(findings(source, true), [], "{source}");
        }
    }

    #[test]
    fn every_field_of_a_full_record_is_known() {
        let instance = "{name: a, address: 10.0.0.1, port: 80, route: a.test}";
        let instance: crate::render::fixture::Instance = serde_yaml::from_str(instance).unwrap();
        let record = serde_json::to_value(instance.record().unwrap()).unwrap();
        for field in record.as_object().unwrap().keys() {
            assert!(INSTANCE_FIELDS.contains(&field.as_str()), "{field}");
        }
    }
}
