//! Inserts calls of the filters in `hooks.rs` into the source of a Tera template, wherever it can repeat work or build
//! a larger value. The output stays the same.
//!
//! ```text
//! {% for x in xs %}        {% for x in xs %}{% if 0|__step %}{% endif %}     also components, blocks and includes
//! {% set a = b ~ c %}      {% set a = (b|__keep1 ~ c)|__keep0 %}
//! [a, b]   {"k": a}        [a, b]|__keep2   {"k": a}|__keep3
//! [f(a=x) for x in xs]     [(f(a=x))|__item4 for x in xs]|__keep4
//! a | replace(…)           a | __replace(…)
//! ```
//!
//! Tera writes the text of a `set` block, a filter section or a component's body into a buffer of its own. There each
//! write is counted too.
//!
//! Tera has no hook for loops or memory, a thread cannot be killed, and a process per render would need a copy of the
//! keys.

use crate::conditions::{Usage, operands};
use crate::hooks::GROWING_FILTERS;
use crate::tags::{Kind, Token, tokenize, tokens};

/// Maximum `elif` of an `if` and those around it. Tera limits other nesting itself, but its parser recurses for each
/// `elif`.
const BRANCHES_MAX: usize = 1000;

/// After these words, `[` starts a list and not a subscript.
pub(crate) const KEYWORDS: [&str; 9] =
    ["in", "and", "or", "not", "if", "elif", "else", "is", "for"];

/// Checks what Tera's parser does not. The error has the offset of the tag and a message.
pub fn check_nesting(source: &str) -> Result<(), (usize, String)> {
    let (mut open, mut branches) = (Vec::new(), 0);
    for (kind, piece) in tokenize(source) {
        if kind != Kind::Statement {
            continue;
        }
        match tokens(source, piece.clone()).first().map(|word| word.text) {
            Some("if") => open.push(branches),
            Some("elif") => branches += 1,
            Some("endif") => branches = open.pop().unwrap_or(0),
            _ => {}
        }
        if branches >= BRANCHES_MAX {
            let message = format!("more than {BRANCHES_MAX} branches of one `if`");
            return Err((piece.start, message));
        }
    }
    Ok(())
}

/// The insertions into one source, ordered by their offsets.
#[derive(Debug, Default)]
pub struct Insertions(Vec<(usize, String)>);

impl Insertions {
    /// Insertions at one offset keep their order.
    pub(crate) fn new(mut insertions: Vec<(usize, String)>) -> Self {
        insertions.sort_by_key(|(at, _)| *at);
        Self(insertions)
    }

    /// Maps an offset in the instrumented source to the original one.
    pub fn original_offset(&self, offset: usize) -> usize {
        let mut inserted = 0;
        for (at, text) in &self.0 {
            if offset < at + inserted + text.len() {
                return (offset - inserted).min(*at);
            }
            inserted += text.len();
        }
        offset - inserted
    }

    pub(crate) fn apply(&self, source: &str) -> String {
        let (mut text, mut copied) = (String::new(), 0);
        for (at, insertion) in &self.0 {
            text.extend([&source[copied..*at], insertion]);
            copied = *at;
        }
        text + &source[copied..]
    }
}

/// The insertions that pass each value which is tested for truth through the filter `condition`.
pub(crate) fn condition_filters(source: &str, condition: Option<&str>) -> Vec<(usize, String)> {
    let Some(filter) = condition else {
        return Vec::new();
    };
    let operands = operands(source).into_iter();
    let tested = operands.filter(|operand| operand.usage == Usage::Tested);
    tested
        .map(|operand| (operand.end, format!("|{filter} ")))
        .collect()
}

/// Returns the insertions for the valid sources of one template, and the number of sites for `__keep` and `__item`.
/// `condition` names a filter for the values that are tested for truth.
pub(crate) fn instrument(sources: &[&str], condition: Option<&str>) -> (Vec<Insertions>, usize) {
    let scan_all = |counts_all_writes| {
        let mut scanner = Scanner {
            counts_all_writes,
            ..Scanner::default()
        };
        let all = sources
            .iter()
            .map(|source| scanner.source(source, condition));
        (all.collect::<Vec<_>>(), scanner)
    };
    let (mut insertions, mut scanner) = scan_all(false);
    if scanner.captures_a_call {
        (insertions, scanner) = scan_all(true);
    }
    (insertions, scanner.sites)
}

#[derive(Default)]
struct Scanner {
    counts_all_writes: bool,
    /// The output of a component, block or include goes into a buffer, so any write may.
    captures_a_call: bool,
    sites: usize,
    insertions: Vec<(usize, String)>,
    /// Number of enclosing tags that write into a buffer.
    captures: usize,
    /// Number of enclosing blocks and component definitions.
    bodies: usize,
    /// The source extends another one, so it allows no other tags at its top level.
    is_child: bool,
}

/// An unclosed bracket, brace or parenthesis in a tag.
#[derive(Default)]
struct Group {
    /// Offset after the opening token.
    start: usize,
    is_braces: bool,
    /// It builds a list or map.
    is_collection: bool,
    /// It contains a name, so it is not a constant.
    has_name: bool,
    /// Set for a list comprehension.
    site: Option<usize>,
    has_condition: bool,
}

impl Scanner {
    fn source(&mut self, source: &str, condition: Option<&str>) -> Insertions {
        // First, so that the filter comes before other insertions at its offset.
        self.insertions.extend(condition_filters(source, condition));
        let pieces = tokenize(source);
        let statements = pieces.iter().filter(|(kind, _)| *kind == Kind::Statement);
        let mut first_words =
            statements.flat_map(|(_, tag)| tokens(source, tag.clone()).first().copied());
        self.is_child = first_words
            .next()
            .is_some_and(|word| word.text == "extends");
        // Text is counted at the next tag.
        let mut text_bytes = 0;
        for (kind, piece) in pieces {
            if kind == Kind::Text {
                text_bytes += piece.len();
                continue;
            }
            let tag = tokens(source, piece);
            let Some(first) = tag.first() else { continue };
            if kind == Kind::Statement && matches!(first.text, "raw" | "endraw") {
                continue;
            }
            if text_bytes > 0 && self.counts_writes() {
                self.insert_before(kind, first.start, &format!("{text_bytes}|__text"));
            }
            text_bytes = 0;
            match kind {
                Kind::Expression => self.write(source, &tag),
                _ => self.statement(&tag),
            }
        }
        if text_bytes > 0 && self.counts_writes() {
            // A last `{` would join the hook's braces.
            let end = source.strip_suffix('{').unwrap_or(source).len();
            self.insert(end, format!("{{{{{text_bytes}|__text}}}}"));
        }
        Insertions::new(std::mem::take(&mut self.insertions))
    }

    fn counts_writes(&self) -> bool {
        self.captures > 0 || (self.counts_all_writes && (self.bodies > 0 || !self.is_child))
    }

    fn insert(&mut self, at: usize, text: impl Into<String>) {
        self.insertions.push((at, text.into()));
    }

    /// Inserts a hook before a tag. It takes over the tag's opening delimiter, which may trim whitespace.
    fn insert_before(&mut self, kind: Kind, at: usize, hook: &str) {
        match kind {
            Kind::Expression => self.insert(at, format!("{hook}}}}}{{{{ ")),
            _ => self.insert(at, format!("if {hook} %}}{{% endif %}}{{% ")),
        }
    }

    fn new_site(&mut self) -> usize {
        self.sites += 1;
        self.sites - 1
    }

    fn keep(&mut self, at: usize) {
        let site = self.new_site();
        self.insert(at, format!("|__keep{site} "));
    }

    /// Handles `{{ … }}`.
    fn write(&mut self, source: &str, tag: &[Token<'_>]) {
        let (first, last) = (tag[0], tag[tag.len() - 1]);
        let calls = component_calls(tag);
        let is_one_call = calls == 1 && first.text == "<" && last.text == ">";
        self.captures_a_call |= calls > 0 && (!is_one_call || self.captures > 0);
        if is_one_call || !self.counts_writes() {
            return self.expression(tag);
        }
        let is_path = |token: &Token<'_>| {
            token.text == "." || (token.is_word() && !KEYWORDS.contains(&token.text))
        };
        if tag.iter().all(is_path) {
            // Tera names an undefined variable only if the tag holds nothing else.
            let path = &source[first.start..last.end()];
            return self.insert(last.end(), format!("}}}}{{{{{path}|__written "));
        }
        self.insert(first.start, "(");
        self.expression(tag);
        self.insert(last.end(), ")|__write ");
    }

    /// Handles `{% … %}`.
    fn statement(&mut self, tag: &[Token<'_>]) {
        let end = tag[tag.len() - 1].end();
        let text_at = |at: usize| tag.get(at).map_or("", |token| token.text);
        let step_after = " %}{% if 0|__step %}{% endif ";
        self.captures_a_call |= component_calls(tag) > 0 && text_at(0) != "component";
        match text_at(0) {
            "for" => {
                self.expression(&tag[1..]);
                self.insert(end, step_after);
            }
            "if" | "elif" => self.expression(tag),
            "set" | "set_global" if text_at(2) == "=" => self.assignment(&tag[3..]),
            "set" | "set_global" => {
                self.captures += 1;
                self.expression(tag);
                self.insert(end, "|__release ");
                self.keep(end);
            }
            "filter" => {
                self.captures += 1;
                self.filter_name(&tag[1..]);
                self.expression(tag);
            }
            "<" if text_at(1) != "/" => {
                self.captures_a_call |= self.captures > 0;
                self.captures += 1;
                self.expression(tag);
            }
            "<" | "endset" | "endfilter" => self.captures = self.captures.saturating_sub(1),
            "component" | "block" => {
                self.captures_a_call |= self.captures > 0;
                self.bodies += 1;
                self.insert(end, step_after);
            }
            "endcomponent" | "endblock" => self.bodies = self.bodies.saturating_sub(1),
            "include" => {
                self.captures_a_call |= self.captures > 0;
                self.insert_before(Kind::Statement, tag[0].start, "0|__step");
            }
            _ => {}
        }
    }

    fn assignment(&mut self, value: &[Token<'_>]) {
        let builds = value.iter().any(|token| matches!(token.text, "~" | "|"));
        let (true, Some(first), Some(last)) = (builds, value.first(), value.last()) else {
            return self.expression(value);
        };
        self.insert(first.start, "(");
        self.expression(value);
        self.insert(last.end(), ")");
        self.keep(last.end());
    }

    /// Redirects the filter at the start of `rest` if it can multiply the size of its input.
    fn filter_name(&mut self, rest: &[Token<'_>]) {
        let is_growing =
            |name: &&Token<'_>| GROWING_FILTERS.iter().any(|(known, _)| *known == name.text);
        if let Some(name) = rest.first().filter(is_growing) {
            self.insert(name.start, "__");
        }
    }

    fn expression(&mut self, tag: &[Token<'_>]) {
        let mut groups = vec![Group::default()];
        for (at, token) in tag.iter().enumerate() {
            let before = at.checked_sub(1).map(|at| tag[at]);
            match token.text {
                "[" | "{" | "(" => groups.push(Group {
                    start: token.end(),
                    is_braces: token.text == "{",
                    is_collection: token.text == "[" && !before.is_some_and(ends_operand),
                    ..Group::default()
                }),
                "]" | "}" | ")" if groups.len() > 1 => {
                    let group = groups.pop().unwrap_or_default();
                    self.close(&group, *token);
                    if let Some(outer) = groups.last_mut() {
                        outer.has_name |= group.has_name;
                    }
                }
                "~" if !before.is_some_and(Token::is_string) => self.keep(token.start),
                "|" => self.filter_name(&tag[at + 1..]),
                _ if before.is_some_and(|before| before.text == ".") && !is_spread(&tag[..at]) => {}
                _ => {
                    if let Some(group) = groups.last_mut() {
                        self.in_group(group, *token);
                    }
                }
            }
        }
    }

    fn in_group(&mut self, group: &mut Group, token: Token<'_>) {
        group.has_name |= token.is_word();
        self.captures_a_call |= token.text == "super";
        match token.text {
            // Braces without a colon hold an argument of a component.
            ":" if group.is_braces => group.is_collection = true,
            "for" if group.is_collection && group.site.is_none() => {
                let site = self.new_site();
                group.site = Some(site);
                self.insert(group.start, "(");
                self.insert(token.start, format!(")|__item{site} "));
            }
            "if" if group.site.is_some() && !group.has_condition => {
                group.has_condition = true;
                self.insert(token.end(), " (");
            }
            _ => {}
        }
    }

    fn close(&mut self, group: &Group, token: Token<'_>) {
        if group.has_condition {
            self.insert(token.start, ")|__step");
        }
        match group.site {
            Some(site) => self.insert(token.end(), format!("|__keep{site} ")),
            None if group.is_collection && group.has_name => self.keep(token.end()),
            None => {}
        }
    }
}

/// Whether a `[` after this token is a subscript.
fn ends_operand(token: Token<'_>) -> bool {
    let is_name = token.is_word() && !KEYWORDS.contains(&token.text);
    let is_number = token.text.starts_with(|first: char| first.is_ascii_digit());
    is_name || is_number || token.is_string() || matches!(token.text, ")" | "]" | "}" | "?")
}

/// Whether the tokens end with `...`.
fn is_spread(tokens: &[Token<'_>]) -> bool {
    matches!(tokens, [.., before, _] if before.text == ".")
}

/// Number of calls such as `<name … />`.
fn component_calls(tag: &[Token<'_>]) -> usize {
    let pairs = tag.windows(2);
    pairs
        .filter(|pair| pair[0].text == "/" && pair[1].text == ">")
        .count()
}
