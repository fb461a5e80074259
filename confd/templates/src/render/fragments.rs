//! Pure: The text that each item of a loop gave in the last render, so that the next render runs only the items that differ.
//! `engine/fragments.rs` connects this with the loops of the shipped proxy templates.
//!
//! ```text
//!   items     a  b  c            the loop runs only b, and writes   ITEM_MARK b' END_MARK
//!   last      a  b  c  d         the assembled text is              a b' c
//! ```

use std::collections::BTreeMap;
use std::ops::Range;

use tera::Value;

/// What a loop writes before each item, and after the last. No value that the shipped templates print may have a NUL.
pub(crate) const ITEM_MARK: &str = "\0[";
pub(crate) const END_MARK: &str = "\0]";

/// The fields that tell the items of a loop apart: those of a host, a route and a process. They only speed up the search.
const NAME_FIELDS: [&str; 3] = ["name", "id", "flag"];

/// To run this many items of a loop again costs less than to index all by their names.
const MISSES_MAX: usize = 3;

/// One render's text, and the place of each item in it.
#[derive(Default)]
pub(crate) struct Fragments {
    /// All that the items' texts depend on, besides the item.
    shared: Vec<Value>,
    text: Vec<u8>,
    /// In the order in which the loops have run.
    loops: Vec<Vec<(Value, Range<usize>)>>,
}

/// A render in progress.
#[derive(Default)]
pub(crate) struct Assembly {
    shared: Vec<Value>,
    last: Fragments,
    /// Each item has its place in the last text, if it is unchanged.
    loops: Vec<Vec<(Value, Option<Range<usize>>)>>,
}

impl Assembly {
    pub(crate) fn new(shared: Vec<Value>, last: Fragments) -> Self {
        let last = Some(last).filter(|last| are_same(&last.shared, &shared));
        Self {
            shared,
            last: last.unwrap_or_default(),
            loops: Vec::new(),
        }
    }

    /// Begins the next loop, and returns the items that it has to run.
    pub(crate) fn changed(&mut self, items: &[Value]) -> Vec<Value> {
        let last = self.last.loops.get(self.loops.len());
        let last = last.map_or(&[][..], Vec::as_slice);
        let (mut next, mut misses, mut positions) = (0, 0, None);
        let mut find = |item: &Value| {
            let is_at = |at: &usize| last.get(*at).is_some_and(|(old, _)| is_same(old, item));
            // Most items follow the same item as before.
            let at = (next..=next + MISSES_MAX).find(is_at).or_else(|| {
                misses += 1;
                if misses <= MISSES_MAX {
                    return None;
                }
                let positions: &BTreeMap<_, _> = positions.get_or_insert_with(|| {
                    let all = last.iter().enumerate().rev();
                    all.map(|(at, (old, _))| (name(old), at)).collect()
                });
                positions.get(&name(item)).copied().filter(is_at)
            })?;
            next = at + 1;
            Some(last[at].1.clone())
        };
        let found: Vec<_> = items
            .iter()
            .map(|item| (item.clone(), find(item)))
            .collect();
        let changed = found.iter().filter(|(_, place)| place.is_none());
        let changed = changed.map(|(item, _)| item.clone()).collect();
        self.loops.push(found);
        changed
    }

    /// Replaces the marks in the template's output with the unchanged items. Fails if the output has other marks than those
    /// of its loops.
    pub(crate) fn finish(self, output: &[u8]) -> Option<Fragments> {
        let mut pieces = str::from_utf8(output).ok()?.split('\0');
        let mut text = Vec::with_capacity(output.len().max(self.last.text.len()));
        text.extend(pieces.next()?.as_bytes());
        let mut after = |mark: &str| Some(pieces.next()?.strip_prefix(&mark[1..])?.as_bytes());
        let mut loops = Vec::new();
        for items in self.loops {
            let mut places = Vec::with_capacity(items.len());
            for (item, last_place) in items {
                let start = text.len();
                text.extend_from_slice(match last_place {
                    Some(place) => &self.last.text[place],
                    None => after(ITEM_MARK)?,
                });
                places.push((item, start..text.len()));
            }
            text.extend_from_slice(after(END_MARK)?);
            loops.push(places);
        }
        pieces.next().is_none().then_some(Fragments {
            shared: self.shared,
            text,
            loops,
        })
    }
}

impl Fragments {
    pub(crate) fn text(&self) -> &[u8] {
        &self.text
    }
}

fn name(item: &Value) -> Option<&str> {
    let mut fields = NAME_FIELDS.iter();
    fields.find_map(|field| item.get_from_path(field)?.as_str())
}

/// Whether both print the same. An unchanged route is the same map in memory, which spares the comparison of its fields.
fn is_same(one: &Value, other: &Value) -> bool {
    if let Some((one, other)) = one.as_map().zip(other.as_map()) {
        let mut pairs = one.iter().zip(other);
        std::ptr::eq(one, other)
            || (one.len() == other.len()
                && pairs.all(|(one, other)| one.0 == other.0 && is_same(one.1, other.1)))
    } else if let Some((one, other)) = one.as_array().zip(other.as_array()) {
        are_same(one, other)
    } else {
        // A safe string stands for a zero.
        one == other && one.is_safe() == other.is_safe()
    }
}

fn are_same(one: &[Value], other: &[Value]) -> bool {
    one.len() == other.len()
        && one
            .iter()
            .zip(other)
            .all(|(one, other)| is_same(one, other))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Renders the names in one loop. Returns the names that were run.
    fn render(last: &mut Fragments, shared: &str, names: &str) -> String {
        let item = |name| Value::from_serializable(&BTreeMap::from([("name", name)]));
        let items: Vec<Value> = names.split(' ').map(item).collect();
        let mut assembly = Assembly::new(vec![shared.into()], std::mem::take(last));
        let changed = assembly.changed(&items);
        let changed: Vec<&str> = changed.iter().filter_map(name).collect();
        let body = changed.iter().map(|name| format!("{ITEM_MARK}{name} "));
        let output = format!("<{}{END_MARK}>", body.collect::<Vec<_>>().concat());
        *last = assembly.finish(output.as_bytes()).unwrap();
        assert_eq!(last.text(), format!("<{names} >").as_bytes());
        changed.join(" ")
    }

    #[test]
    fn only_new_items_are_run_until_a_shared_value_changes() {
        let last = &mut Fragments::default();
        assert_eq!(render(last, "", "a b c d e"), "a b c d e");
        assert_eq!(render(last, "", "a x b e y"), "x y");
        assert_eq!(render(last, "", "1 2 3 y e a"), "1 2 3");
        assert_eq!(render(last, "other", "e a"), "e a");
    }

    #[test]
    fn a_value_cannot_pass_for_a_mark() {
        let mut assembly = Assembly::default();
        assembly.changed(&["a".into()]);
        let output = format!("{ITEM_MARK}a{END_MARK}{END_MARK}");
        assert!(assembly.finish(output.as_bytes()).is_none());
    }
}
