//! Pure: Lets a template compute with a value in `vars` that is kept as text so that it prints as written, such as `1.50`.

use serde_json::{Map, Value};

use confd_templates::render::engine::Rendered;

/// Each candidate costs one more render. A resource with more of them has to convert its values with `float`.
const CANDIDATES_MAX: usize = 32;

/// Repeats a failed render with such values as numbers. Only those that the template needs as numbers stay converted,
/// each with a note. Returns `None` if that does not help.
pub(super) fn render_with_numbers(
    vars: &Map<String, Value>,
    render: impl Fn(Map<String, Value>) -> Rendered,
) -> Option<Rendered> {
    let mut candidates = Vec::new();
    convert(&mut Value::Object(vars.clone()), &mut |text| {
        candidates.push(text.to_owned());
        false
    });
    if candidates.is_empty() || candidates.len() > CANDIDATES_MAX {
        return None;
    }
    let attempt = |chosen: &[bool]| {
        let (mut vars, mut chosen) = (vars.clone(), chosen.iter());
        for value in vars.values_mut() {
            convert(value, &mut |_| chosen.next() == Some(&true));
        }
        Some(render(vars)).filter(|rendered| rendered.result.is_ok())
    };
    let mut chosen = vec![true; candidates.len()];
    let mut best = attempt(&chosen)?;
    let mut notes = Vec::new();
    for (at, text) in candidates.iter().enumerate() {
        chosen[at] = false;
        match attempt(&chosen) {
            Some(rendered) => best = rendered,
            None => {
                chosen[at] = true;
                notes.push(format!(
                    "vars: the template computes with {text}, so it is a number and does not print as written"
                ));
            }
        }
    }
    best.notes.extend(notes);
    Some(best)
}

/// Visits the texts that stand for numbers, in document order, and converts those that `choose` accepts.
fn convert(value: &mut Value, choose: &mut dyn FnMut(&str) -> bool) {
    match value {
        Value::String(text) => {
            let number = syntax::yaml::inexact_number(text);
            if let Some(Ok(number @ Value::Number(_))) = number.map(serde_json::to_value)
                && choose(text)
            {
                *value = number;
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| convert(item, choose)),
        Value::Object(map) => map.values_mut().for_each(|item| convert(item, choose)),
        _ => {}
    }
}
