//! Measures a YAML or JSON text while it is read, and stops at the first limit. No value is built and no alias is
//! expanded, so a small text that stands for gigabytes is refused at once.

use std::collections::BTreeMap;
use std::ffi::{CStr, CString};
use std::ops::ControlFlow;

use super::events::{self, Event};

/// 128: `serde_yaml` reads no deeper, but notices only after it has parsed the whole text.
const DEPTH_MAX: usize = 128;
/// The parser compares each `%TAG` line with all earlier ones, before it reports any.
const TAG_DIRECTIVES_MAX: usize = 100;
/// What all aliases of a text may repeat. Each limit stands for about 100 to 200 MiB of memory.
const REPEATED_MAX: Size = Size {
    items: 1_000_000,
    bytes: 64 << 20,
};

/// An amount of content, with its aliases expanded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    /// Names, values, lists and mappings.
    pub items: usize,
    /// The text of names, values and tags.
    pub bytes: usize,
}

impl Size {
    /// For a reader that takes a file of any length.
    pub const ANY: Self = Self {
        items: usize::MAX,
        bytes: usize::MAX,
    };

    fn add(&mut self, other: Self) {
        self.items += other.items;
        self.bytes += other.bytes;
    }

    /// The part of `limit` that this exceeds, in words.
    fn excess(self, limit: Self) -> Option<String> {
        if self.items > limit.items {
            return Some(format!("{} names and values", limit.items));
        }
        (self.bytes > limit.bytes).then(|| format!("{} MiB of text", limit.bytes >> 20))
    }
}

/// A complete or partly read value.
#[derive(Clone, Copy, Default)]
struct Extent {
    size: Size,
    /// Levels of lists and mappings; 0 for a scalar.
    depth: usize,
}

struct Anchor {
    /// `None` until its value has ended.
    extent: Option<Extent>,
    /// An earlier anchor has the same name.
    is_redefined: bool,
    is_used: bool,
}

#[derive(Default)]
struct Meter {
    total: Size,
    /// The part of `total` that aliases add.
    repeated: Size,
    /// The lists and mappings that have not ended, each with its position in `anchors`.
    open: Vec<(Extent, Option<usize>)>,
    anchors: Vec<Anchor>,
    /// The latest position in `anchors` for each name.
    names: BTreeMap<CString, usize>,
}

/// Fails if the text exceeds `size_max`, or the limits of depth and aliases. Invalid syntax is left to the reader.
pub fn check(text: &str, size_max: Size) -> Result<(), String> {
    let mut meter = Meter::default();
    measure(text, |event| {
        meter.count(event).and_then(|()| meter.judge(size_max))
    })
}

/// Like [`check`], for a text whose syntax is only checked, so that no alias is ever expanded.
pub fn check_nesting(text: &str) -> Result<(), String> {
    let mut meter = Meter::default();
    measure(text, |event| match event {
        Event::Open { .. } => meter.start(None, 0, 1),
        Event::Close => meter.count(event),
        _ => Ok(()),
    })
}

fn measure(
    text: &str,
    mut count: impl FnMut(&Event<'_>) -> Result<(), String>,
) -> Result<(), String> {
    let starts_line =
        |at: usize| at == 0 || text[..at].ends_with(['\n', '\r', '\u{85}', '\u{2028}', '\u{2029}']);
    if text
        .match_indices("%TAG")
        .filter(|(at, _)| starts_line(*at))
        .count()
        > TAG_DIRECTIVES_MAX
    {
        return Err(format!(
            "the file exceeds the limit of {TAG_DIRECTIVES_MAX} %TAG lines"
        ));
    }
    let text = crate::textfile::json_as_yaml(text);
    let problem = events::read(&text, |line, event| match count(&event) {
        Ok(()) => ControlFlow::Continue(()),
        Err(problem) => ControlFlow::Break(format!("line {line}: {problem}")),
    });
    problem.map_or(Ok(()), Err)
}

impl Meter {
    fn count(&mut self, event: &Event<'_>) -> Result<(), String> {
        match *event {
            Event::Document => {
                self.anchors.clear();
                self.names.clear();
            }
            Event::Scalar { anchor, bytes } => {
                self.start(anchor, bytes, 0)?;
                self.end();
            }
            Event::Open { anchor, bytes } => self.start(anchor, bytes, 1)?,
            Event::Close => self.end(),
            Event::Alias(name) => self.repeat(name)?,
        }
        Ok(())
    }

    fn judge(&self, size_max: Size) -> Result<(), String> {
        if let Some(limit) = self.total.excess(size_max) {
            return Err(match self.repeated.items {
                0 => format!("the file exceeds the limit of {limit}"),
                _ => format!("the file and what its aliases repeat exceed the limit of {limit}"),
            });
        }
        let excess = self.repeated.excess(REPEATED_MAX);
        excess.map_or(Ok(()), |limit| {
            Err(format!("what aliases repeat exceeds the limit of {limit}"))
        })
    }

    fn start(&mut self, anchor: Option<&CStr>, bytes: usize, depth: usize) -> Result<(), String> {
        self.check_depth(depth)?;
        let size = Size { items: 1, bytes };
        self.total.add(size);
        let position = anchor.map(|name| self.define(name)).transpose()?;
        self.open.push((Extent { size, depth }, position));
        Ok(())
    }

    fn end(&mut self) {
        let Some((extent, anchor)) = self.open.pop() else {
            return;
        };
        if let Some(position) = anchor {
            self.anchors[position].extent = Some(extent);
        }
        self.nest(extent);
    }

    fn define(&mut self, name: &CStr) -> Result<usize, String> {
        let position = self.anchors.len();
        self.anchors.push(Anchor {
            extent: None,
            is_redefined: self.names.insert(name.to_owned(), position).is_some(),
            is_used: false,
        });
        self.check_redefinition(position.saturating_sub(1))?;
        Ok(position)
    }

    fn repeat(&mut self, name: &CStr) -> Result<(), String> {
        // The reader reports an unknown name.
        let Some(&position) = self.names.get(name) else {
            return Ok(());
        };
        self.anchors[position].is_used = true;
        self.check_redefinition(position)?;
        let extent = self.anchors[position].extent;
        let extent = extent.ok_or("an alias repeats the value that contains it")?;
        self.check_depth(extent.depth)?;
        self.total.add(extent.size);
        self.repeated.add(extent.size);
        self.nest(extent);
        Ok(())
    }

    fn nest(&mut self, inner: Extent) {
        if let Some((outer, _)) = self.open.last_mut() {
            outer.size.add(inner.size);
            outer.depth = outer.depth.max(inner.depth + 1);
        }
    }

    fn check_depth(&self, more: usize) -> Result<(), String> {
        if self.open.len() + more > DEPTH_MAX {
            return Err(format!("nesting exceeds the limit of {DEPTH_MAX} levels"));
        }
        Ok(())
    }

    /// `serde_yaml` gives the aliases of a redefined name the value of the next anchor: in `[&a 1, &a 2, *a, &b 3]`, it
    /// reads `*a` as 3.
    fn check_redefinition(&self, position: usize) -> Result<(), String> {
        let anchor = &self.anchors[position];
        if anchor.is_redefined && anchor.is_used && position + 1 < self.anchors.len() {
            return Err("two anchors up to here have the same name; rename one".to_owned());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_is_counted_with_its_aliases() {
        let text = "a: &x [bc, {d: e}]\nf: *x\n";
        let size = |items, bytes| check(text, Size { items, bytes });
        assert_eq!(size(13, 10), Ok(()));
        assert!(size(12, 10).unwrap_err().contains("line 2: the file and"));
        assert!(size(13, 9).unwrap_err().contains("MiB of text"));
    }

    #[test]
    fn each_limit_is_named() {
        let nested = |levels, inner| format!("{}{inner}{}", "[".repeat(levels), "]".repeat(levels));
        let doubling = (1..64).map(|to| format!("- &n{to} [*n{0}, *n{0}]\n", to - 1));
        let long = format!("[&a {}{}]", "x".repeat(1 << 16), ", *a".repeat(1025));
        for (text, problem) in [
            (nested(128, "1"), ""),
            (nested(129, ""), "128 levels"),
            (
                format!("[&a {}, {}]", nested(64, ""), nested(64, "*a")),
                "128 levels",
            ),
            (
                format!("[\"\\ud83d\\ude00\", {}]", nested(128, "")),
                "128 levels",
            ),
            (format!("a\n---\n{}", nested(129, "")), "line 3: nesting"),
            (
                format!("- &n0 x\n{}", String::from_iter(doubling)),
                "1000000 names and values",
            ),
            ("%TAG !a! b\r".repeat(101), "100 %TAG lines"),
            (long, "64 MiB of text"),
            ("&a [*a]".to_owned(), "contains it"),
            ("[&a 1, &a 2, *a, &b 3]".to_owned(), "same name"),
            ("[&a 1, &a 2, &b 3, *a]".to_owned(), "same name"),
            ("[&a 1, *a, &a 2, *a]".to_owned(), ""),
            ("[&a 1, &a 2, &b 3, *b]".to_owned(), ""),
            ("[*unknown, {".to_owned(), ""),
        ] {
            let found = check(&text, Size::ANY).err().unwrap_or_default();
            let is_expected = found.contains(problem) && found.is_empty() == problem.is_empty();
            assert!(is_expected, "{text:.40}: {found}");
        }
    }
}
