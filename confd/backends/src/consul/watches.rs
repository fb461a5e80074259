//! [pure] Groups key prefixes into a bounded number of blocking queries. A Consul agent accepts 200 connections per
//! client address (`limits.http_max_conns_per_client`), and other programs on the host share that limit.

use std::ops::Range;

/// 8 gives most setups one query per prefix and uses 4 % of Consul's connection limit.
pub(super) const WATCHES_MAX: usize = 8;

/// One blocking query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Watch {
    /// The common prefix of its folders.
    pub(super) key_prefix: String,
    /// Indexes into the sorted list of folders.
    pub(super) folders: Range<usize>,
}

impl Watch {
    /// Whether the query covers one folder. Its response then contains the keys themselves.
    pub(super) fn is_single(&self) -> bool {
        self.folders.len() == 1
    }
}

/// Plans the queries for sorted prefixes. The neighbours with the longest common prefix share a query.
pub(super) fn plan(key_prefixes: &[&str]) -> Vec<Watch> {
    let shared = key_prefixes.windows(2).enumerate();
    let mut cuts: Vec<(usize, usize)> = shared
        .map(|(at, pair)| (common_prefix(pair[0], pair[1]).len(), at + 1))
        .collect();
    cuts.sort_unstable();
    let mut cuts: Vec<usize> = cuts.into_iter().map(|(_, at)| at).collect();
    cuts.truncate(WATCHES_MAX - 1);
    cuts.sort_unstable();
    let starts = std::iter::once(0).chain(cuts.iter().copied());
    let ends = cuts.iter().copied().chain([key_prefixes.len()]);
    starts
        .zip(ends)
        .filter(|(start, end)| start < end)
        .map(|(start, end)| Watch {
            // In a sorted list, the common prefix of the first and last item is common to all.
            key_prefix: common_prefix(key_prefixes[start], key_prefixes[end - 1]).to_owned(),
            folders: start..end,
        })
        .collect()
}

fn common_prefix<'a>(one: &'a str, other: &str) -> &'a str {
    let same = one
        .char_indices()
        .zip(other.chars())
        .find(|((_, a), b)| a != b);
    let end = same.map_or(one.len().min(other.len()), |((at, _), _)| at);
    &one[..end]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_prefixes_get_one_watch_each_and_many_share_watches() {
        assert!(plan(&[]).is_empty());
        let few = plan(&["app/", "db/", "dns/"]);
        let shown: Vec<&str> = few.iter().map(|watch| &*watch.key_prefix).collect();
        assert_eq!(shown, ["app/", "db/", "dns/"]);
        assert!(few.iter().all(Watch::is_single));

        let mut many: Vec<String> = (0..250).map(|n| format!("services/{n:03}/")).collect();
        many.push("web/".to_owned());
        let names: Vec<&str> = many.iter().map(String::as_str).collect();
        let watches = plan(&names);
        assert_eq!(watches.len(), WATCHES_MAX);
        assert_eq!(watches[WATCHES_MAX - 1].key_prefix, "web/");
        // Exactly one query covers each folder.
        let mut next = 0;
        for watch in &watches {
            assert_eq!(watch.folders.start, next);
            next = watch.folders.end;
            for name in &names[watch.folders.clone()] {
                assert!(name.starts_with(&watch.key_prefix), "{name}: {watch:?}");
            }
        }
        assert_eq!(next, names.len());
    }

    #[test]
    fn characters_stay_whole() {
        for (one, other, same) in [
            ("a/é", "a/è", "a/"),
            ("a", "a/b", "a"),
            ("a/b", "a", "a"),
            ("", "a", ""),
            ("é", "é", "é"),
        ] {
            assert_eq!(common_prefix(one, other), same);
        }
    }
}
