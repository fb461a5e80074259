//! Pure: Explains the reads of a render that found nothing, and names the nearest key or service.
//! Such a read is no error, but often a misspelling.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use store_client::mirror::Snapshot;
use syntax::depth::is_too_deep;
use syntax::spelling::nearest;

use crate::render::reads::{Read, ReadSet};
use crate::render::tree::Scope;

/// A loop can miss once for each item. Later misses are not reported.
const MISSES_MAX: usize = 10;

/// The starts of the keys that would have been found, had they been written without their leading slash. Such keys lie
/// outside every resource's `keys`. `prefix` is the resource's.
pub fn unslashed_starts(
    reads: &ReadSet,
    snapshot: &Snapshot,
    scope: &Scope,
    prefix: &str,
) -> Vec<String> {
    let misses = misses(reads, snapshot, scope).into_iter();
    let starts = misses.map(|(_, start)| {
        format!("{prefix}{start}")
            .trim_start_matches('/')
            .to_owned()
    });
    starts.filter(|start| !start.is_empty()).collect()
}

/// `prefix` is the resource's, and `unslashed` has keys that begin with one of the [`unslashed_starts`].
pub fn warnings(
    reads: &ReadSet,
    snapshot: &Snapshot,
    scope: &Scope,
    prefix: &str,
    unslashed: &[String],
) -> Vec<String> {
    let paths = LazyCell::new(|| paths(snapshot, scope));
    let misses = misses(reads, snapshot, scope).into_iter();
    let warnings = misses.filter_map(|(read, start)| {
        let is_meant = |key: &&String| {
            let slashed = format!("/{key}");
            scope.path(slashed.as_bytes()).is_some_and(|path| read.covers(path))
        };
        if let Some(key) = unslashed.iter().find(is_meant) {
            return Some(format!(
                "there is no key /{key}, but there is {key}; confd reads only keys that start with a slash, so write \
                 it as /{key}"
            ));
        }
        let path = start.trim_end_matches('/');
        let near = nearest_path(path, &paths);
        let inner = starting(&paths, &format!("{path}/"))
            .next()
            .map(str::to_owned);
        let advice = match (&near, inner) {
            _ if path.contains("{{") => {
                "; tags do not nest: write the name alone, and join texts with ~".to_owned()
            }
            (_, Some(inner)) if matches!(read, Read::Key(_)) => {
                format!("; it is a folder, with keys such as {inner}")
            }
            (_, Some(inner)) => {
                format!("; there is {inner}, and each * of a pattern matches one level")
            }
            (Some(near), _) => format!("; did you mean {near}?"),
            _ if !prefix.is_empty() => format!("; the prefix {prefix} is put before every path"),
            _ => String::new(),
        };
        match read {
            // An optional key is normal, also beside a similar one that the template reads too.
            Read::Key(_) => {
                let is_read =
                    near.is_some_and(|near| reads.entries().any(|read| read.covers(&near)));
                (!advice.is_empty() && !is_read).then(|| format!("there is no key {path}{advice}"))
            }
            Read::Pattern(glob) => Some(format!("no key matches {}{advice}", glob.text())),
            _ if !reads.registries.iter().any(|root| path.starts_with(root)) => {
                Some(format!("there is no key below {path}/{advice}"))
            }
            // `confd/decide/src/rehearsal.rs` reports this.
            _ if !scope.reaches_below(path) => None,
            _ if advice.is_empty() => Some(format!(
                "no instance is registered below {path}/; `muster services` lists the names"
            )),
            _ => Some(format!("no instance is registered below {path}/{advice}")),
        }
    });
    warnings.collect()
}

fn paths<'a>(snapshot: &'a Snapshot, scope: &Scope) -> BTreeSet<&'a str> {
    let keys = snapshot.iter();
    keys.filter_map(|(key, _)| scope.path(key)).collect()
}

/// The reads that found nothing, each with the text that a matching path begins with.
fn misses<'a>(reads: &'a ReadSet, snapshot: &Snapshot, scope: &Scope) -> Vec<(Read<'a>, String)> {
    let wanted = reads.entries().filter(|read| !reads.is_tag_query(*read));
    let misses = wanted.filter_map(|read| {
        let start = read.literal_prefix();
        let is_found = snapshot
            .prefix(scope.key(&start).as_bytes())
            .any(|(key, _)| scope.path(key).is_some_and(|path| read.covers(path)));
        (!is_found).then_some((read, start))
    });
    misses.take(MISSES_MAX).collect()
}

fn starting<'a>(paths: &'a BTreeSet<&'a str>, start: &'a str) -> impl Iterator<Item = &'a str> {
    let later = paths.range(start..).copied();
    later.take_while(move |path| path.starts_with(start))
}

/// Corrects the path name by name. A name may also lack a part, as `web` does for `shop-web` or `web-80`.
fn nearest_path(path: &str, paths: &BTreeSet<&str>) -> Option<String> {
    // Each level costs a search with the whole path so far.
    if is_too_deep(path) {
        return None;
    }
    let mut found = String::new();
    for name in path.split('/').skip(1) {
        let folder = format!("{found}/");
        let names =
            starting(paths, &folder).filter_map(|path| path[folder.len()..].split('/').next());
        let names = BTreeSet::from_iter(names);
        let is_alike = |known: &&str| known.split('-').any(|part| part.eq_ignore_ascii_case(name));
        let near = nearest(name, names.iter().copied())
            .or_else(|| names.iter().copied().find(is_alike))?;
        found = format!("{folder}{near}");
    }
    (found != path).then_some(found)
}
