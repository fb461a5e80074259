//! Pure: Converts key ranges to prefixes and paths, for backends without range queries.

use store_client::mirror::KeyRange;

/// The common prefix of all keys in a range. It may also match keys outside the range.
pub(super) fn key_prefix(range: &KeyRange) -> String {
    let start = &range.start[..];
    let common = match &range.end {
        // An unbounded range has no common prefix.
        None => 0,
        Some(end) => {
            let same = start.iter().zip(end.iter()).take_while(|(a, b)| a == b);
            let same = same.count();
            // In a range like `/a/` to `/a0`, the end is the first key without the prefix `/a/`.
            let next = start.get(same).map(|byte| byte.saturating_add(1));
            let differs_in_last_byte = start.len() == same + 1 && end.len() == same + 1;
            same + usize::from(differs_in_last_byte && end.get(same).copied() == next)
        }
    };
    // Drop an incomplete UTF-8 character at the end.
    let mut common = common;
    loop {
        match std::str::from_utf8(&start[..common]) {
            Ok(text) => return text.to_owned(),
            Err(error) => common = error.valid_up_to(),
        }
    }
}

/// The path whose subtree contains all keys of a range; the root is `/`.
pub(super) fn root(range: &KeyRange) -> String {
    let start = range.start.as_ref();
    let tree = start.strip_suffix(b"/").unwrap_or(start);
    let end = [tree, b"0"].concat();
    let is_tree = range.end.as_ref().is_some_and(|bound| bound[..] == end[..]);
    let path = match std::str::from_utf8(tree) {
        Ok(path) if is_tree => path.to_owned(),
        _ => {
            let key_prefix = key_prefix(range);
            let slash = key_prefix.rfind('/').unwrap_or(0);
            key_prefix[..slash].to_owned()
        }
    };
    match path.as_str() {
        "" => "/".to_owned(),
        _ => path,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn between(start: &str, end: &str) -> KeyRange {
        KeyRange {
            start: start.to_owned().into(),
            end: Some(end.to_owned().into()),
        }
    }

    #[test]
    fn ranges_convert_to_a_key_prefix_and_a_root_path() {
        for (range, starts, path) in [
            (KeyRange::tree("/app/db"), "/app/db", "/app/db"),
            (KeyRange::tree("/app/db/"), "/app/db/", "/app/db"),
            (KeyRange::tree("/"), "/", "/"),
            (KeyRange::prefix(b""), "", "/"),
            (KeyRange::prefix(b"/a/b"), "/a/b", "/a"),
            (between("/app/a", "/app/c0"), "/app/", "/app"),
            (between("/a", "/c0"), "/", "/"),
            (KeyRange::tree("/ä"), "/ä", "/ä"),
            (between("/é", "/ê0"), "/", "/"),
        ] {
            assert_eq!(key_prefix(&range), starts, "{range:?}");
            assert_eq!(root(&range), path, "{range:?}");
        }
    }

    #[test]
    fn keys_in_a_range_start_with_its_prefix_and_root() {
        let keys = ["/a", "/a/b", "/a/b/c", "/a-b", "/ab", "/b", "/a/bc"];
        for range in [
            KeyRange::tree("/a"),
            KeyRange::tree("/a/"),
            KeyRange::tree("/a/b"),
            between("/a/b", "/ab0"),
        ] {
            for key in keys.iter().filter(|key| range.contains(key.as_bytes())) {
                assert!(key.starts_with(&key_prefix(&range)), "{key} {range:?}");
                // Keys that sort between a directory and its contents are in the range but not in the subtree.
                if !key.starts_with("/a-") {
                    assert!(key.starts_with(root(&range).trim_end_matches('/')), "{key}");
                }
            }
        }
    }
}
