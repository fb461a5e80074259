//! Pure: consul-template's functions for keys.
//! Its paths have no leading slash, and a listed pair has its key relative to the listed folder.

use std::collections::BTreeMap;

use gotemplate::{Layout, Map, Text, Type, Value};
use syntax::depth::{TooDeep, is_too_deep};

use super::super::arguments::{Arguments, Function, error_with_hint, function, string};
use super::super::functions::{read, read_error};
use super::{ANY, Result, STRING, STRINGS, field, pointer, reject_selectors};

const PAIR: Layout = Layout {
    name: "dependency.KeyPair",
    fields: &["Path", "Key", "Value"],
};

pub(super) const FUNCTIONS: &[Function] = &[
    function("key", STRING, key),
    function("keyExists", STRING, |args| {
        let path = path(args)?;
        read(|reader| Ok(reader.exists(&path).into()))
    }),
    function("keyOrDefault", STRINGS, key_or_default),
    // Its name in early versions.
    function("key_or_default", STRINGS, key_or_default),
    function("ls", STRING, |args| list(args, children)),
    function("tree", STRING, |args| list(args, descendants)),
    function("safeLs", STRING, |args| safe_list(args, children)),
    function("safeTree", STRING, |args| safe_list(args, descendants)),
    function("byKey", ANY, by_key),
    function("explode", ANY, explode),
];

/// Values by their keys relative to a folder.
type Pairs = BTreeMap<String, Value>;

/// Reads a folder, whose path has a slash at both ends.
type Listing = fn(&str) -> Result<Pairs>;

fn path(args: &Arguments<'_>) -> Result<String> {
    let path = args.text(0)?;
    // A path from `ls` must lead to its key, even if it looks like a query.
    if path.contains(['@', '?'])
        && !read(|reader| Ok(reader.exists(&path) || reader.exists_dir(&path)))?
    {
        reject_selectors(&path, &['@', '?'])?;
    }
    Ok(path.into_owned())
}

fn key(args: &Arguments<'_>) -> Result {
    let path = path(args)?;
    if path.is_empty() {
        return Ok("".into());
    }
    let pair = read(|reader| reader.get(&path)).map_err(|failure| {
        error_with_hint(
            failure.message,
            "the resource's `keys` must include it. For an optional key, use keyOrDefault; to read every missing key as \
             empty, add `missing_keys: {default: \"\"}` to the resource",
        )
    })?;
    Ok((&*pair.value).into())
}

/// An empty value counts as missing.
fn key_or_default(args: &Arguments<'_>) -> Result {
    let path = path(args)?;
    let found = read(|reader| Ok(reader.find(&path)))?.filter(|pair| !pair.value.is_empty());
    Ok(found.map_or_else(|| args.value(1).clone(), |pair| (&*pair.value).into()))
}

fn list(args: &Arguments<'_>, listing: Listing) -> Result {
    let path = path(args)?;
    if path.is_empty() {
        return Ok(Value::list([]));
    }
    let names = path.split('/').filter(|name| !name.is_empty());
    let folder = String::from_iter(names.flat_map(|name| [name, "/"]));
    let pairs = listing(&format!("/{folder}"))?.into_iter();
    let pairs = pairs.map(|(key, value)| {
        pointer(
            &PAIR,
            [string(format!("{folder}{key}")), string(key), value],
        )
    });
    Ok(Value::list(Vec::from_iter(pairs)))
}

/// Fails for an empty folder, so that the file stays as it is.
fn safe_list(args: &Arguments<'_>, listing: Listing) -> Result {
    let pairs = Some(list(args, listing)?).filter(Value::is_true);
    pairs.ok_or_else(|| format!("there are no keys below {:?}", args.display(0)).into())
}

fn children(folder: &str) -> Result<Pairs> {
    let mut pattern = String::new();
    for char in folder.chars() {
        pattern.extend("*?[\\".contains(char).then_some('\\'));
        pattern.push(char);
    }
    let pairs = read(|reader| reader.gets(&format!("{pattern}*")))?;
    let pairs = pairs.iter().filter_map(|pair| {
        let key = pair
            .key
            .strip_prefix(folder)
            .filter(|key| !key.is_empty())?;
        Some((key.to_owned(), (&*pair.value).into()))
    });
    Ok(pairs.collect())
}

fn descendants(folder: &str) -> Result<Pairs> {
    let pairs = read(|reader| reader.descendants(folder))?.into_iter();
    let pairs = pairs.map(|(path, value)| (path.trim_matches('/').to_owned(), value.into()));
    Ok(pairs.collect())
}

/// Groups pairs by their first folder, and drops those without one.
fn by_key(args: &Arguments<'_>) -> Result {
    let mut groups: BTreeMap<Text, BTreeMap<Text, Value>> = BTreeMap::new();
    for item in args.list(0)?.items() {
        if let Some((folder, key)) = field(item, "Key")?.text(0)?.split_once('/') {
            let (path, value) = (field(item, "Path")?, field(item, "Value")?);
            let pair = pointer(
                &PAIR,
                [path.value(0).clone(), string(key), value.value(0).clone()],
            );
            groups
                .entry(folder.as_bytes().into())
                .or_default()
                .insert(key.as_bytes().into(), pair);
        }
    }
    let groups = groups
        .into_iter()
        .map(|(folder, pairs)| (folder, Value::map(pairs)));
    Ok(Value::Map(Map::new(
        &Type::Map(&Type::Any),
        groups.collect(),
    )))
}

fn explode(args: &Arguments<'_>) -> Result {
    let mut pairs = Pairs::new();
    for item in args.list(0)?.items() {
        let key = field(item, "Key")?.display(0);
        if is_too_deep(&format!("/{key}")) {
            let path = field(item, "Path").map_or(key, |path| format!("/{}", path.display(0)));
            return Err(read_error(&TooDeep::new(&path).into()));
        }
        pairs.insert(key, field(item, "Value")?.value(0).clone());
    }
    nest(pairs)
}

/// Recurses for each level of a key, so the caller must limit the depth.
fn nest(pairs: Pairs) -> Result {
    let mut map: BTreeMap<Text, Value> = BTreeMap::new();
    let mut folders: BTreeMap<String, Pairs> = BTreeMap::new();
    for (key, value) in pairs {
        match key.split_once('/') {
            Some((name, rest)) => folders
                .entry(name.to_owned())
                .or_default()
                .insert(rest.to_owned(), value),
            None => map.insert(key.as_bytes().into(), value),
        };
    }
    for (name, pairs) in folders {
        if map.insert(name.as_bytes().into(), nest(pairs)?).is_some() {
            return Err(format!("{name:?} is both a key and a folder").into());
        }
    }
    Ok(Value::map(map))
}
