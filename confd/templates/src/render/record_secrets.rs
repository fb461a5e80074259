//! Pure: The secrets in a record's metadata, tags and routes.
//! A template gets whole records and mostly prints their addresses, so such a secret counts only if the output contains it.

use std::collections::BTreeSet;
use std::sync::Arc;

use aho_corasick::{AhoCorasick, AhoCorasickKind};
use catalog::record::Record;
use syntax::secret::secrets;

use crate::render::engine::encoded_forms;

/// A shorter secret is likely to be in an output by chance.
const DISTINCT_BYTES_MIN: usize = 4;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordSecret {
    pub service: String,
    /// The name of its attribute or header, or `tag`.
    pub field: String,
    /// The secret as it is, quoted and encoded.
    forms: BTreeSet<String>,
    /// The same text may be there for another reason, as with the password `postgres`. So the output must have `field` too.
    is_ambiguous: bool,
}

pub(crate) type RecordSecrets = Arc<[Arc<RecordSecret>]>;

/// Each secret of a record, after the name of its field.
pub fn secrets_of(record: &Record) -> impl Iterator<Item = (&str, &str)> {
    let options = move || record.routes.iter().map(|route| &route.options);
    let logins = move || options().filter_map(|options| options.access.login());
    let maps = options()
        .flat_map(|options| [&options.request_headers, &options.response_headers])
        .chain(logins().map(|login| &login.request_headers))
        .chain([&record.meta]);
    let fields = (maps.flatten().map(|(name, value)| (name.as_str(), value)))
        .chain(logins().map(|login| ("uri", &login.uri)))
        .chain(record.tags.iter().map(|tag| ("tag", tag)));
    fields.flat_map(|(field, value)| {
        let ranges = secrets(field, value).into_iter();
        ranges.map(move |range| (field, &value[range]))
    })
}

impl RecordSecret {
    pub(crate) fn all_of(record: &Record) -> RecordSecrets {
        let found = secrets_of(record).map(|(field, secret)| Self::new(record, field, secret));
        found.map(Arc::new).collect()
    }

    fn new(record: &Record, field: &str, secret: &str) -> Self {
        let mut forms = encoded_forms(secret);
        forms.insert(secret.to_owned());
        forms.retain(|form| !form.is_empty());
        Self {
            service: record.name.clone(),
            field: field.to_owned(),
            forms,
            is_ambiguous: secret.len() < DISTINCT_BYTES_MIN
                || [&record.name, &record.node, &record.port.to_string()]
                    .iter()
                    .any(|public| *public == secret),
        }
    }
}

/// The first secret that the text has as a word of its own: `1234` is not in the port `51234`.
pub fn first_in<'a>(lists: &'a [RecordSecrets], text: &str) -> Option<&'a RecordSecret> {
    let all = lists.iter().flat_map(|list| list.iter());
    let forms = all.flat_map(|secret| secret.forms.iter().map(move |form| (form, &**secret)));
    let (forms, owners): (Vec<_>, Vec<_>) = forms
        .filter(|(_, secret)| !secret.is_ambiguous || text.contains(&secret.field))
        .unzip();
    let first = *owners.first()?;
    let kind = Some(AhoCorasickKind::NoncontiguousNFA);
    let Ok(finder) = AhoCorasick::builder().kind(kind).build(forms) else {
        return Some(first);
    };
    let mut found = finder.find_overlapping_iter(text);
    let word = found.find(|found| {
        !text[..found.start()].ends_with(char::is_alphanumeric)
            && !text[found.end()..].starts_with(char::is_alphanumeric)
    })?;
    Some(owners[word.pattern().as_usize()])
}
