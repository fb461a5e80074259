//! Pure: Has the shipped proxy templates run their loops over routes, hosts and processes only for the items that have changed
//! (`render/fragments.rs`). The templates do not show this, and a user's template or part is always run as a whole.
//!
//! So in a shipped template, the body of such a loop may read only its item, `vars`, and the part of `proxy` that [`shared`] keeps.

use template_runtime::tags::tokenize;
use tera::{Kwargs, State, TeraResult, Value};

use super::frame::with_frame;
use crate::render::fragments::{END_MARK, ITEM_MARK};

pub(super) const FILTER: &str = "__changed";

/// The fields of `routing()` whose loops are kept.
const LISTS: [&str; 4] = ["routes", "hosts", "upstreams", "processes"];
/// Other fields that change with single routes.
const TABLES: [&str; 2] = ["log_names", "log_addresses"];

/// The insertions for one source: the filter and the marks of each kept loop.
pub(super) fn insertions(source: &str) -> Vec<(usize, String)> {
    let (mut found, mut open) = (Vec::new(), Vec::new());
    for (_, tag) in tokenize(source) {
        let words: Vec<&str> = source[tag.clone()].split_ascii_whitespace().collect();
        match words.as_slice() {
            ["{%", "for", _, "in", list, "%}"]
                if (list.strip_prefix("proxy.")).is_some_and(|list| LISTS.contains(&list)) =>
            {
                open.push(true);
                found.push((tag.end - "%}".len(), format!("| {FILTER} ")));
                found.push((tag.end, ITEM_MARK.to_owned()));
            }
            ["{%" | "{%-", "for", ..] => open.push(false),
            ["{%" | "{%-", "endfor", ..] => {
                let is_kept = open.pop() == Some(true);
                found.extend(is_kept.then(|| (tag.end, END_MARK.to_owned())));
            }
            _ => {}
        }
    }
    found
}

#[expect(clippy::unnecessary_wraps, reason = "Tera's filters return a result")]
pub(super) fn changed(items: &[Value], _: Kwargs, _: &State) -> TeraResult<Vec<Value>> {
    Ok(with_frame(|frame| frame.assembly.changed(items)).unwrap_or_default())
}

/// What the items of a proxy share. `kind` names its program.
pub(super) fn shared(kind: &str, vars: &Value, proxy: &Value) -> Vec<Value> {
    let fields = proxy.as_map().into_iter().flatten();
    let kept = fields.filter_map(|(name, value)| match name.as_str()? {
        name if LISTS.contains(&name) => Some(value.is_truthy().into()),
        name if TABLES.contains(&name) => None,
        // The name of their list changes with each new host.
        "certificates" => value.get_from_path("default").cloned(),
        _ => Some(value.clone()),
    });
    [kind.into(), vars.clone()]
        .into_iter()
        .chain(kept)
        .collect()
}
