//! Pure: Values in `vars` that a template may read differently than their author meant: unquoted numbers that are kept
//! as text, and words such as `no`, which are true. Finds them and words the warnings.

use serde_json::{Map, Value};
use template_runtime::conditions::{Operand, Usage, operands};

use crate::resource::Resource;

/// The only key of a table that stands for a [`WrittenNumber`] while a resource file is parsed.
const MARK: &str = "\0number";

/// Texts that read like "false".
const NEGATIVES: [&str; 3] = ["no", "off", "false"];

/// An unquoted number that is text, because it would not print as written.
#[derive(Debug, Clone, PartialEq)]
pub struct WrittenNumber {
    /// Keys and list positions below `vars`.
    path: Vec<String>,
    text: String,
    /// Null for `.inf` and `.nan`.
    number: Value,
}

/// Marks the texts of a document that are numbers in `typed`, the same document read with YAML's types.
pub(super) fn mark_numbers(exact: &mut Value, typed: &Value) {
    match exact {
        Value::String(text) if !typed.is_string() => {
            *exact = serde_json::json!({MARK: [text, typed]});
        }
        Value::Array(items) => items
            .iter_mut()
            .enumerate()
            .for_each(|(at, item)| mark_numbers(item, &typed[at])),
        Value::Object(map) => map
            .iter_mut()
            .for_each(|(name, item)| mark_numbers(item, &typed[name])),
        _ => {}
    }
}

/// Turns the marks in `vars` back into texts, and returns them.
pub(super) fn take_numbers(vars: &mut Value) -> Vec<WrittenNumber> {
    let mut found = Vec::new();
    visit(vars, &mut Vec::new(), &mut |path, value| {
        if let Some(text) = value[MARK][0].as_str().map(str::to_owned) {
            let number = value[MARK][1].clone();
            *value = text.as_str().into();
            found.push(WrittenNumber {
                path: path.to_vec(),
                text,
                number,
            });
        }
    });
    found
}

/// Calls `action` for a value and then for everything in it.
fn visit(value: &mut Value, path: &mut Vec<String>, action: &mut dyn FnMut(&[String], &mut Value)) {
    action(path, value);
    let inner: Vec<(String, &mut Value)> = match value {
        Value::Array(items) => (0..).map(|at: usize| at.to_string()).zip(items).collect(),
        Value::Object(map) => map
            .iter_mut()
            .map(|(name, item)| (name.clone(), item))
            .collect(),
        _ => return,
    };
    for (name, item) in inner {
        path.push(name);
        visit(item, path, action);
        path.pop();
    }
}

/// The paths of those that are zero.
pub(super) fn zeros(numbers: &[WrittenNumber]) -> Vec<Vec<String>> {
    let zeros = numbers.iter().filter(|one| one.is_zero());
    zeros.map(|one| one.path.clone()).collect()
}

impl WrittenNumber {
    fn is_zero(&self) -> bool {
        self.number.as_f64() == Some(0.0)
    }

    fn warning(&self) -> String {
        let (name, text) = (self.path.join("."), &self.text);
        let spelling = self.number.to_string();
        let number = match syntax::yaml::inexact_number(&spelling) {
            _ if self.number.is_null() => "write null for no value".to_owned(),
            None => format!("write {spelling} for the number"),
            Some(_) => "apply the filter `float` for the number".to_owned(),
        };
        let (truth, quoted) = match self.is_zero() {
            true => (" and is false in a condition", ", which is true"),
            false => ("", ""),
        };
        format!(
            "vars.{name}: {text} prints as written{truth}, but is text for ==, json_encode and other filters: \
             {number}, or \"{text}\" for the text{quoted}"
        )
    }
}

/// The warnings about a file's `vars`, given the sources of its Tera template and the text of its resource.
pub fn warnings(resource: &Resource, sources: &[&str], resource_text: &str) -> Vec<String> {
    let negatives = negatives(&resource.vars);
    if negatives.is_empty() && resource.written_numbers.is_empty() {
        return Vec::new();
    }
    let operands: Vec<Operand<'_>> = sources.iter().flat_map(|source| operands(source)).collect();
    let is_read = |number: &&WrittenNumber| {
        let path = keys(&number.path);
        let mut read = operands
            .iter()
            .filter_map(|one| one.names.strip_prefix(&["vars"]));
        read.any(|names| names.iter().zip(&path).all(|(name, key)| name == key))
    };
    let numbers = resource.written_numbers.iter().filter(is_read);
    let tested = negatives.iter().filter(|(path, text)| {
        let is_quoted = ['"', '\'']
            .iter()
            .any(|quote| resource_text.contains(&format!("{quote}{text}{quote}")));
        is_taken_for_flag(&keys(path), is_quoted, &operands)
    });
    let tested = tested.map(|(path, text)| {
        format!(
            "vars.{}: {text} is text, so it is true where the template tests it: write false, without quotes",
            path.join(".")
        )
    });
    numbers.map(WrittenNumber::warning).chain(tested).collect()
}

/// A path without its list positions.
fn keys(path: &[String]) -> Vec<&str> {
    let keys = path.iter().filter(|key| key.parse::<usize>().is_err());
    keys.map(String::as_str).collect()
}

fn negatives(vars: &Map<String, Value>) -> Vec<(Vec<String>, String)> {
    let mut found = Vec::new();
    visit(
        &mut vars.clone().into(),
        &mut Vec::new(),
        &mut |path, value| {
            let is_negative =
                |text: &&str| NEGATIVES.iter().any(|word| word.eq_ignore_ascii_case(text));
            found.extend(
                value
                    .as_str()
                    .filter(is_negative)
                    .map(|text| (path.to_vec(), text.to_owned())),
            );
        },
    );
    found
}

/// Whether the template tests the value for truth, and nothing shows that it expects a text: a comparison, a filter, or
/// quotes around a value that it also prints.
fn is_taken_for_flag(path: &[&str], is_quoted: bool, operands: &[Operand<'_>]) -> bool {
    let is_match = |operand: &&Operand<'_>| match operand.names.as_slice() {
        ["vars", rest @ ..] => rest == path,
        // A field of a loop's variable.
        [_, rest @ ..] => !rest.is_empty() && rest.len() < path.len() && path.ends_with(rest),
        [] => false,
    };
    let mut uses = operands.iter().filter(is_match);
    let expects_text = |one: &Operand<'_>| match one.usage {
        Usage::Tested => one.is_converted,
        Usage::Compared => true,
        Usage::Other => is_quoted,
    };
    !uses.clone().any(expects_text) && uses.any(|one| one.usage == Usage::Tested)
}
