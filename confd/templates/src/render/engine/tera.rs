//! Pure: The Tera 2 engine. Autoescaping is off and an undefined variable is an error. Functions read keys through
//! [`super::frame`].

use std::collections::BTreeSet;
use std::sync::OnceLock;

use template_runtime::Insertions;
use tera::{Context, ErrorKind, Value};

use super::frame::{self, Frame, FrameGuard};
use super::limits::limited;
use super::lines::Trimmed;
use super::{
    CompileOptions, Engine, Globals, Location, Rendered, Sources, Template, TemplateError, filters,
    fragments, functions, parts, zeros,
};
use crate::render::tree::Reader;

/// Maximum include depth. More than 16 is a mistake, and includes are followed here before Tera can report a cycle.
const INCLUDE_DEPTH_MAX: usize = 16;

#[derive(Debug, Clone, Copy)]
pub struct Tera;

struct Compiled {
    plain: Program,
    /// For a resource with zeros. Compiled on demand, so that other templates pay nothing for their conditions.
    with_zeros: OnceLock<Result<Program, TemplateError>>,
    name: String,
    sources: Vec<(String, Trimmed)>,
    files: BTreeSet<String>,
    /// See [`parts::is_shipped`].
    is_shipped: bool,
}

struct Program {
    tera: tera::Tera,
    /// What the limits have added to each source.
    insertions: Vec<Insertions>,
}

impl Program {
    fn new(
        name: &str,
        sources: &[(String, Trimmed)],
        has_zeros: bool,
        is_shipped: bool,
    ) -> Result<Self, TemplateError> {
        let mut tera = tera::Tera::new();
        tera.autoescape_on(Vec::<&'static str>::new());
        functions::register(&mut tera);
        filters::register(&mut tera);
        tera.register_filter(zeros::FILTER, zeros::condition);
        let texts: Vec<(&str, &str)> = sources
            .iter()
            .map(|(name, source)| (name.as_str(), source.text.as_str()))
            .collect();
        let condition = has_zeros.then_some(zeros::FILTER);
        let insertions = if is_shipped {
            tera.register_filter(fragments::FILTER, fragments::changed);
            template_runtime::compile_trusted(&mut tera, &texts, condition, fragments::insertions)
        } else {
            template_runtime::compile_with_conditions(&mut tera, &texts, condition)
        };
        let insertions = insertions.map_err(|error| fault(name, sources, &[], &error))?;
        Ok(Self { tera, insertions })
    }
}

impl Engine for Tera {
    fn compile(
        &self,
        name: &str,
        sources: &Sources,
        options: &CompileOptions,
    ) -> Result<Box<dyn Template>, TemplateError> {
        let mut used = Vec::new();
        collect_sources(name, name, sources, options, 0, &mut used)?;
        let files: BTreeSet<String> = used.iter().map(|(name, _)| name.clone()).collect();
        let is_shipped = parts::is_shipped(sources, name, files.iter().map(String::as_str));
        Ok(Box::new(Compiled {
            plain: Program::new(name, &used, false, is_shipped)?,
            with_zeros: OnceLock::new(),
            name: name.to_owned(),
            sources: used,
            files,
            is_shipped,
        }))
    }
}

/// Collects a template and everything it includes or extends. Parents come after their children; Tera accepts any
/// order.
fn collect_sources(
    name: &str,
    included_by: &str,
    sources: &Sources,
    options: &CompileOptions,
    depth: usize,
    used: &mut Vec<(String, Trimmed)>,
) -> Result<(), TemplateError> {
    if used.iter().any(|(used_name, _)| used_name == name) {
        return Ok(());
    }
    if depth > INCLUDE_DEPTH_MAX {
        return Err(TemplateError::in_file(
            included_by,
            format!("includes are nested more than {INCLUDE_DEPTH_MAX} levels deep"),
        ));
    }
    let Some(source) = parts::source(sources, name) else {
        let error =
            TemplateError::in_file(included_by, format!("template {name:?} does not exist"));
        return Err(
            match syntax::spelling::nearest(name, sources.keys().map(String::as_str)) {
                Some(candidate) => error.with_hint(format!("did you mean {candidate:?}?")),
                None => error.with_hint("templates are looked up below the template directory"),
            },
        );
    };
    // Strip a byte-order mark: programs that read the rendered file may not expect one.
    let source = syntax::textfile::decode(source)
        .map_err(|reason| TemplateError::in_file(name, reason.to_string()))?;
    // The built-in parts are written for trimming, whatever the resource says of its own files.
    let trimmed = if options.trim_blocks || !sources.contains_key(name) {
        Trimmed::new(&source)
    } else {
        Trimmed::unchanged(&source)
    };
    template_runtime::check_nesting(&trimmed.text).map_err(|(at, message)| TemplateError {
        location: Location::new(name, Some(trimmed.original_position(at))),
        message,
        hint: None,
    })?;
    let inner = referenced_templates(&trimmed.text);
    used.push((name.to_owned(), trimmed));
    for inner in inner {
        collect_sources(&inner, name, sources, options, depth + 1, used)?;
    }
    Ok(())
}

/// Names after `{% include` and `{% extends`. Tera allows only literal names there.
fn referenced_templates(text: &str) -> Vec<String> {
    let mut names = Vec::new();
    for tag in text.split("{%").skip(1) {
        let tag = tag.trim_start_matches('-').trim_start();
        for keyword in ["include", "extends"] {
            let Some(rest) = tag.strip_prefix(keyword) else {
                continue;
            };
            let rest = rest.trim_start();
            if let Some(quote) = rest
                .chars()
                .next()
                .filter(|char| matches!(char, '"' | '\'' | '`'))
                && let Some((name, _)) = rest[1..].split_once(quote)
            {
                names.push(name.to_owned());
            }
        }
    }
    names
}

impl Compiled {
    /// Completes the output of a shipped template with the unchanged items of its loops.
    fn assemble(&self, output: Vec<u8>, globals: &Globals) -> Result<Vec<u8>, TemplateError> {
        if !self.is_shipped {
            return Ok(output);
        }
        let assembly = frame::with_frame(|frame| std::mem::take(&mut frame.assembly));
        let fragments = (assembly.and_then(|assembly| assembly.finish(&output)))
            .ok_or_else(|| TemplateError::in_file(&self.name, "a value has a NUL character"))?;
        let text = fragments.text().to_vec();
        globals.kept.keep_fragments(fragments);
        Ok(text)
    }
}

impl Template for Compiled {
    fn render(&self, reader: Reader, globals: &Globals) -> Rendered {
        let mut context = Context::new();
        let (program, vars) = if globals.zeros.is_empty() {
            let vars = Value::try_from_serializable(&globals.vars);
            (Ok(&self.plain), vars.unwrap_or_else(|_| Value::none()))
        } else {
            let compile = || Program::new(&self.name, &self.sources, true, self.is_shipped);
            let paths: Vec<&[String]> = globals.zeros.iter().map(Vec::as_slice).collect();
            let vars = zeros::marked(&globals.vars.clone().into(), &paths);
            (self.with_zeros.get_or_init(compile).as_ref(), vars)
        };
        context.insert_value("vars", vars);
        limited(globals, || {
            let slot = FrameGuard::enter(reader, globals.clone());
            let result = program.map_err(Clone::clone).and_then(|program| {
                template_runtime::render(&program.tera, &self.name, &context)
                    .map_err(|error| fault(&self.name, &self.sources, &program.insertions, &error))
            });
            let result = result.and_then(|output| self.assemble(output, globals));
            Rendered::new(result, slot.empty())
        })
    }

    fn files(&self) -> &BTreeSet<String> {
        &self.files
    }

    fn optional_prefixes(&self) -> Vec<&'static str> {
        let calls = |function: &'static str| {
            let sources = self.sources.iter();
            sources.flat_map(move |(_, source)| source.text.split(function).skip(1))
        };
        let mut route_calls = calls("routes(").chain(calls("routing("));
        let all = [
            (
                route_calls.clone().next().is_some(),
                catalog::route::lock::PREFIX,
            ),
            (
                route_calls.any(|call| call.contains("certificate_folder"))
                    || calls("routing(").any(|call| call.contains("https=")),
                catalog::certificate::SERVED_PREFIX,
            ),
        ];
        let given = all.into_iter().filter(|(is_read, _)| *is_read);
        given.map(|(_, prefix)| prefix).collect()
    }
}

/// Runs `call` with the current render's frame.
pub(super) fn with_frame<T>(
    call: impl FnOnce(&mut Frame) -> Result<T, tera::Error>,
) -> Result<T, tera::Error> {
    frame::with_frame(call)
        .unwrap_or_else(|| Err(tera::Error::message("called outside of a render")))
}

/// Converts Tera's report into a one-line error with its position in the original source.
fn fault(
    name: &str,
    sources: &[(String, Trimmed)],
    insertions: &[Insertions],
    error: &tera::Error,
) -> TemplateError {
    match error.kind() {
        ErrorKind::SyntaxError(report) | ErrorKind::RenderingError(report) => {
            let (message, hint) = split_hint(report.message());
            let mut files = sources.iter().zip(insertions);
            let file = files.find(|((name, _), _)| name == report.filename());
            let at = report.span().range.start;
            let at = file.map_or(at, |(_, insertions)| insertions.original_offset(at));
            let location = format_location(sources, report.filename(), |source| {
                Some(source.original_position(at))
            });
            TemplateError {
                location,
                message,
                hint,
            }
        }
        other => unknown_name(name, sources, &other.to_string()),
    }
}

/// Finds the position in the original source.
fn format_location(
    sources: &[(String, Trimmed)],
    file: &str,
    find: impl FnOnce(&Trimmed) -> Option<(usize, usize)>,
) -> Location {
    let source = sources.iter().find(|(name, _)| name == file);
    Location::new(file, source.and_then(|(_, source)| find(source)))
}

/// Parses an error about an unknown name. Tera detects these when it links the templates, and returns only formatted
/// text:
/// ```text
/// error: Unknown function `getz`
///  --> t.tera:1:4
/// ```
fn unknown_name(name: &str, sources: &[(String, Trimmed)], text: &str) -> TemplateError {
    let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let message = lines
        .next()
        .unwrap_or("cannot be compiled")
        .trim_start_matches("error: ");
    let location = lines.find_map(|line| {
        let (rest, column) = line.strip_prefix("--> ")?.rsplit_once(':')?;
        let (file, line) = rest.rsplit_once(':')?;
        let (line, column) = (line.parse().ok()?, column.parse().ok()?);
        Some(format_location(sources, file, |source| {
            source
                .offset(line, column)
                .map(|at| source.original_position(at))
        }))
    });
    let (message, hint) = split_hint(message);
    let suggestion = message.split('`').nth(1).and_then(|unknown| {
        let known: &[&str] = match message.as_str() {
            text if text.contains("function") => functions::NAMES,
            text if text.contains("filter") => filters::NAMES,
            _ => &[],
        };
        syntax::spelling::nearest(unknown, known.iter().copied())
    });
    let hint = suggestion
        .map(|candidate| format!("did you mean `{candidate}`?"))
        .or(hint);
    TemplateError {
        location: location.unwrap_or_else(|| Location::new(name, None)),
        message,
        hint,
    }
}

/// Splits a Tera message into a message and a hint. The message loses its initial capital and its final full stop.
fn split_hint(message: &str) -> (String, Option<String>) {
    let (head, hint) = match message.split_once(functions::HINT_MARK) {
        Some((head, hint)) => (head, Some(hint.to_owned())),
        None => match message.split_once(". Available ") {
            Some((head, known)) => {
                let known = known.split_once(": ").map_or(known, |(_, known)| known);
                (head, Some(format!("known here: {known}")))
            }
            None => (message, None),
        },
    };
    let head = head
        .lines()
        .next()
        .unwrap_or("cannot be rendered")
        .trim()
        .trim_end_matches('.');
    let mut chars = head.chars();
    let message = match chars.next() {
        // Lowercase an ordinary first word, but not a name such as `JSON`.
        Some(first) if chars.as_str().starts_with(|next: char| next.is_lowercase()) => {
            first.to_lowercase().chain(chars).collect()
        }
        _ => head.to_owned(),
    };
    (message, hint)
}

#[cfg(test)]
#[path = "tera_tests.rs"]
mod tests;
