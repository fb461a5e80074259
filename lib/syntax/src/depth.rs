//! The limit on nesting, and the error for a key that exceeds it.
//! The store accepts a key of any depth, so code that nests keys or values must check the limit first.

/// Levels of a nested listing or value. Building, printing and dropping one take stack for each level, and 200 levels
/// fit on the 2 MiB stack of a worker thread.
pub const DEPTH_MAX: usize = 200;

/// `serde_json` reads 127 levels, and each directory in the JSON of etcd v2 takes two.
const JSON_DEPTH_MAX: usize = 127;

/// The characters that a message shows of each end of a long key.
const END_CHARS: usize = 40;

/// A key that cannot be nested.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the key {shown} is nested deeper than the limit of {limit} levels")]
pub struct TooDeep {
    shown: String,
    limit: usize,
}

impl TooDeep {
    /// For a key that exceeds [`DEPTH_MAX`].
    #[must_use]
    pub fn new(key: &str) -> Self {
        Self {
            shown: shorten(key),
            limit: DEPTH_MAX,
        }
    }

    /// For a tree in the JSON of etcd v2, on one line, that failed to parse. `error` and `column` are `serde_json`'s.
    /// `field` holds a node's key, and the top directory is an object at `top_depth`. Returns `None` for other errors.
    #[must_use]
    pub fn in_v2_json(
        json: &str,
        error: &str,
        column: usize,
        field: &str,
        top_depth: usize,
    ) -> Option<Self> {
        if !error.starts_with("recursion limit exceeded") {
            return None;
        }
        let (_, rest) = json
            .get(..column)?
            .rsplit_once(&format!("\"{field}\":\""))?;
        let (directory, _) = rest.split_once("\",\"")?;
        Some(Self {
            shown: shorten(&format!("{directory}/…")),
            limit: (JSON_DEPTH_MAX - top_depth) / 2,
        })
    }
}

/// Whether a path has more than [`DEPTH_MAX`] levels. A leading slash is optional.
#[must_use]
pub fn is_too_deep(path: &str) -> bool {
    let names = path.strip_prefix('/').unwrap_or(path);
    names.split('/').nth(DEPTH_MAX).is_some()
}

/// Keeps both ends of a long key, and escapes control characters.
fn shorten(key: &str) -> String {
    let head_end = key.char_indices().nth(END_CHARS);
    let tail_start = key.char_indices().nth_back(END_CHARS - 1);
    let short = match (head_end, tail_start) {
        (Some((head, _)), Some((tail, _))) if head < tail => {
            format!("{}…{}", &key[..head], &key[tail..])
        }
        _ => key.to_owned(),
    };
    short.escape_debug().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_counts_names() {
        for (levels, expected) in [(1, false), (DEPTH_MAX, false), (DEPTH_MAX + 1, true)] {
            let path = "/a".repeat(levels);
            assert_eq!(is_too_deep(&path), expected, "{levels}");
            assert_eq!(is_too_deep(&path[1..]), expected, "{levels}");
        }
    }

    #[test]
    fn a_long_key_is_shown_by_its_ends_on_one_line() {
        assert_eq!(shorten("/a\n/b"), "/a\\n/b");
        let whole = "é".repeat(2 * END_CHARS);
        assert_eq!(shorten(&whole), whole);
        let middle = "/é".repeat(18);
        assert_eq!(
            shorten(&format!("/app{}/end", "/é".repeat(100_000))),
            format!("/app{middle}…{middle}/end")
        );
    }
}
