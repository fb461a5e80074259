//! Pure: Encodes the files of a set as one text. The agent then treats a set like a single file: it has one hash, one
//! saved copy and one rollback.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use confd_templates::render::octets;

use crate::resource::Resource;

/// Content by destination, encoded as in `octets.rs`; `None` means that the file must not exist.
type Files<'a> = BTreeMap<Cow<'a, str>, Option<Cow<'a, str>>>;

/// One file of a resource and its content.
pub type Part<'a> = (&'a Resource, Option<Cow<'a, [u8]>>);

/// Encodes the files as one text.
pub fn bundle<'a>(files: impl IntoIterator<Item = (&'a Path, Option<&'a [u8]>)>) -> String {
    let files: Files<'a> = files
        .into_iter()
        .map(|(dest, text)| (dest.to_string_lossy(), text.map(octets::text)))
        .collect();
    // Serializing a map with string keys cannot fail.
    serde_json::to_string(&files).unwrap_or_default()
}

/// Splits a resource's content into its files. Returns `None` if the text is not a bundle of exactly these files.
pub fn split<'a>(resource: &'a Resource, text: &'a [u8]) -> Option<Vec<Part<'a>>> {
    if !resource.is_set() {
        return Some(vec![(resource, Some(Cow::Borrowed(text)))]);
    }
    let mut files: BTreeMap<String, Option<String>> = serde_json::from_slice(text).ok()?;
    let parts = resource.files.iter().map(|part| {
        let text = files.remove(part.dest.to_string_lossy().as_ref())?;
        Some((
            part,
            text.map(|text| Cow::Owned(octets::bytes(&text).into_owned())),
        ))
    });
    let parts: Vec<_> = parts.collect::<Option<_>>()?;
    files.is_empty().then_some(parts)
}

/// The plain text of all files, one after another.
pub fn joined(resource: &Resource, text: &Arc<[u8]>) -> Arc<[u8]> {
    if !resource.is_set() {
        return text.clone();
    }
    let parts = split(resource, text).into_iter().flatten();
    Vec::from_iter(parts.filter_map(|(_, text)| text))
        .join(&b'\n')
        .into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::defaults::Defaults;
    use crate::resource::parse;

    #[test]
    fn a_bundle_splits_into_the_content_of_each_file() {
        let set = "keys: [/]\nfiles: [{src: b, dest: /b}, {src: a, dest: /a}]\n";
        let set = parse("web.yaml", set, &Defaults::default()).unwrap();
        let (a, b) = (Path::new("/a"), Path::new("/b"));
        let text = bundle([(b, Some(&b"line\n\"x\"\n"[..])), (a, None)]);
        assert_eq!(
            text,
            bundle([(a, None), (b, Some(&b"line\n\"x\"\n"[..]))]),
            "one order"
        );
        let parts = split(&set, text.as_bytes()).unwrap();
        let shown: Vec<_> = parts
            .iter()
            .map(|(part, text)| (part.name.as_str(), text.as_deref()))
            .collect();
        assert_eq!(
            shown,
            [("web/b", Some(&b"line\n\"x\"\n"[..])), ("web/a", None)]
        );
        // Another set's, or that of a single file.
        for other in [
            bundle([(a, None)]),
            "x".to_owned(),
            bundle([(a, None), (b, None), (Path::new("/c"), None)]),
        ] {
            assert!(split(&set, other.as_bytes()).is_none(), "{other}");
        }
        let single = "src: a\ndest: /a\nkeys: [/]\n";
        let single = parse("a.yaml", single, &Defaults::default()).unwrap();
        assert_eq!(
            split(&single, b"x").unwrap()[0].1.as_deref(),
            Some(&b"x"[..])
        );
    }
}
